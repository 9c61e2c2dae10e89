//! A `FileDescriptorProto` in its binary form. Its tree takes 250 bytes for each declaration, so it exists only while it is read.

use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};

use super::invalid;
use crate::schema_format::SchemaError;

/// The numbers of these fields in `descriptor.proto`.
const MESSAGE_TYPE: u32 = 4;
const FIELD: u32 = 2;
const NESTED_TYPE: u32 = 3;
const ONEOF_DECL: u32 = 8;

/// Frees the tree, so that the next step can use its memory.
pub(super) fn encode_file(file: FileDescriptorProto) -> Vec<u8> {
    file.encode_to_vec()
}

/// Allocates the common lists at their final size. prost would double a long list, and give a short one four items.
/// The recursion is unchecked, so `bytes` must encode a file that has passed the limits of `source`.
pub(super) fn decode_file(bytes: &[u8]) -> Result<FileDescriptorProto, SchemaError> {
    let decode = || -> Result<_, DecodeError> {
        let fields = split_fields(bytes)?;
        let mut file =
            FileDescriptorProto { message_type: list_for(&fields, MESSAGE_TYPE), ..Default::default() };
        for field in fields {
            match (field.number, field.content) {
                (MESSAGE_TYPE, Some(content)) => file.message_type.push(decode_message(content)?),
                _ => file.merge(field.bytes)?,
            }
        }
        Ok(file)
    };
    decode().map_err(|it| invalid(&it.to_string()))
}

fn decode_message(bytes: &[u8]) -> Result<DescriptorProto, DecodeError> {
    let fields = split_fields(bytes)?;
    let mut message = DescriptorProto {
        field: list_for(&fields, FIELD),
        nested_type: list_for(&fields, NESTED_TYPE),
        oneof_decl: list_for(&fields, ONEOF_DECL),
        ..Default::default()
    };
    for field in fields {
        match (field.number, field.content) {
            (NESTED_TYPE, Some(content)) => message.nested_type.push(decode_message(content)?),
            _ => message.merge(field.bytes)?,
        }
    }
    Ok(message)
}

fn list_for<T>(fields: &[EncodedField<'_>], number: u32) -> Vec<T> {
    Vec::with_capacity(fields.iter().filter(|it| it.number == number).count())
}

pub(super) struct EncodedField<'a> {
    pub(super) number: u32,
    /// The key and the value.
    pub(super) bytes: &'a [u8],
    /// The value after its length, if it has one.
    pub(super) content: Option<&'a [u8]>,
}

pub(super) fn split_fields(mut message: &[u8]) -> Result<Vec<EncodedField<'_>>, DecodeError> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let start = message;
        let (number, wire_type) = encoding::decode_key(&mut message)?;
        let mut value = message;
        encoding::skip_field(wire_type, number, &mut message, DecodeContext::default())?;
        let length = (wire_type == WireType::LengthDelimited)
            .then(|| encoding::decode_varint(&mut value))
            .transpose()?;
        let bytes = &start[..start.len() - message.len()];
        fields.push(EncodedField { number, bytes, content: length.map(|it| &value[..it as usize]) });
    }
    Ok(fields)
}
