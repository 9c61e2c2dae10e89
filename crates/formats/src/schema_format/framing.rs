//! How a record names its schema, in Confluent's wire format.
//!
//! A schema id is byte 0 and a big-endian 32-bit id, or byte 1 and a 16-byte GUID. For Protobuf, the index path of the message follows.
//! Both precede the payload, or are the value of a record header. The last such header takes precedence, and the payload is then bare.

use std::fmt;

use super::limits::PAYLOAD_DEPTH_MAX;
use super::schema::SchemaType;

pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

const VARINT_BYTES_MAX: usize = 5;
/// The longest schema id with its index path.
pub const FRAMING_BYTES_MAX: usize = 17 + (1 + PAYLOAD_DEPTH_MAX) * VARINT_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaRef {
    Id(i32),
    Guid(uuid::Uuid),
}

impl SchemaRef {
    /// Its size with the magic byte.
    pub fn encoded_bytes(self) -> usize {
        match self {
            SchemaRef::Id(_) => 5,
            SchemaRef::Guid(_) => 17,
        }
    }
}

impl fmt::Display for SchemaRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaRef::Id(id) => write!(f, "schema id {id}"),
            SchemaRef::Guid(guid) => write!(f, "schema GUID {guid}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    #[error("no schema id (unknown magic byte)")]
    UnknownMagicByte,
    #[error("too short for a schema id")]
    Truncated,
    #[error("invalid Protobuf message indexes after the schema id")]
    IndexPath,
}

/// A key or value whose schema id has been read. The rest depends on the schema's format.
pub struct Framed<'a> {
    pub schema: SchemaRef,
    after_id: &'a [u8],
    /// The payload, if the id came from a header.
    bare: Option<&'a [u8]>,
}

/// A payload, and how it was framed.
pub struct Unframed<'a> {
    /// The index path of the Protobuf message. It is empty for other formats.
    pub message: Vec<u32>,
    pub payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// `header` is the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`], and `data` is its key or value.
    pub fn read(header: Option<&'a [u8]>, data: &'a [u8]) -> Result<Framed<'a>, FramingError> {
        let read = match header.unwrap_or(data) {
            [] => None,
            [0, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaRef::Id(i32::from_be_bytes(*id)), rest))
            }
            [1, rest @ ..] => rest
                .split_first_chunk()
                .map(|(guid, rest)| (SchemaRef::Guid(uuid::Uuid::from_bytes(*guid)), rest)),
            _ => return Err(FramingError::UnknownMagicByte),
        };
        let (schema, after_id) = read.ok_or(FramingError::Truncated)?;
        Ok(Framed { schema, after_id, bare: header.map(|_| data) })
    }

    pub fn unframe(&self, schema_type: SchemaType) -> Result<Unframed<'a>, FramingError> {
        let mut rest = self.after_id;
        let message = match schema_type {
            SchemaType::Protobuf => read_index_path(&mut rest).ok_or(FramingError::IndexPath)?,
            SchemaType::Avro | SchemaType::Json => Vec::new(),
        };
        Ok(Unframed { message, payload: self.bare.unwrap_or(rest) })
    }
}

/// The bytes before a payload, or the value of its header. Only Protobuf uses `message`, where an empty path means the first message.
pub fn write(schema: SchemaRef, schema_type: SchemaType, message: &[u32]) -> Vec<u8> {
    let mut out = match schema {
        SchemaRef::Id(id) => [&[0][..], &id.to_be_bytes()].concat(),
        SchemaRef::Guid(guid) => [&[1][..], guid.as_bytes()].concat(),
    };
    if schema_type == SchemaType::Protobuf {
        let path = if message == [0] { &[] } else { message };
        write_index(&mut out, path.len() as u32);
        path.iter().for_each(|index| write_index(&mut out, *index));
    }
    out
}

fn read_index_path(bytes: &mut &[u8]) -> Option<Vec<u32>> {
    match read_index(bytes)? as usize {
        0 => Some(vec![0]),
        count @ ..=PAYLOAD_DEPTH_MAX => (0..count).map(|_| read_index(bytes)).collect(),
        _ => None,
    }
}

/// Reads a zigzag varint that is not negative.
fn read_index(bytes: &mut &[u8]) -> Option<u32> {
    let length = bytes.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)? + 1;
    let zigzag = bytes[..length].iter().rev().fold(0, |high, byte| high << 7 | u64::from(byte & 0x7f));
    *bytes = &bytes[length..];
    u32::try_from(zigzag).ok().filter(|it| it & 1 == 0).map(|it| it >> 1)
}

fn write_index(out: &mut Vec<u8>, index: u32) {
    let mut zigzag = u64::from(index) << 1;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: Option<&[u8]>, data: &[u8]) -> Result<(SchemaRef, Vec<u32>, Vec<u8>), FramingError> {
        let framed = Framed::read(header, data)?;
        let unframed = framed.unframe(SchemaType::Protobuf)?;
        Ok((framed.schema, unframed.message, unframed.payload.to_vec()))
    }

    #[test]
    fn ids_and_index_paths_have_the_bytes_that_serializers_write() {
        let id = SchemaRef::Id(258);
        assert_eq!(write(id, SchemaType::Avro, &[1]), [0, 0, 0, 1, 2]);
        for (path, bytes) in [(&[0][..], &[0][..]), (&[1], &[2, 2]), (&[0, 64], &[4, 0, 0x80, 1])] {
            let prefix = write(id, SchemaType::Protobuf, path);
            assert_eq!(&prefix[5..], bytes);
            assert_eq!(read(None, &[&prefix[..], b"x"].concat()), Ok((id, path.to_vec(), b"x".to_vec())));
        }
    }

    #[test]
    fn a_header_takes_precedence_and_leaves_the_payload_bare() {
        let guid = SchemaRef::Guid(uuid::Uuid::from_u128(7));
        let header = write(guid, SchemaType::Protobuf, &[2]);
        assert_eq!(read(Some(&header), &[0; 6]), Ok((guid, vec![2], vec![0; 6])));
    }

    #[test]
    fn malformed_framing_is_an_error() {
        assert_eq!(read(None, b"plain text"), Err(FramingError::UnknownMagicByte));
        for short in [&[][..], &[0; 4], &[1; 16]] {
            assert_eq!(read(None, short), Err(FramingError::Truncated));
        }
        for path in [&[][..], &[1], &[2], &[2, 3], &[0x80; 9], &[0xfe, 0xff, 0xff, 0xff, 0x0f]] {
            assert_eq!(read(None, &[&[0; 5], path].concat()), Err(FramingError::IndexPath));
        }
    }
}
