//! Protobuf schemas: protox-parse reads the text, and prost-reflect resolves names and converts payloads.
//!
//! Both crates trust their input, so `source`, `outline` and `wire` check it first. A descriptor is printed and parsed
//! again, so that a schema behaves the same before and after it is stored as text.

mod builtin;
mod compatibility;
mod json;
mod link;
mod literal;
mod options;
mod outline;
mod print;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod wire;

use std::any::Any;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::FileDescriptorProto;

use self::print::Order;
use self::table::{MessageTable, Tables};
use super::limits::SCHEMA_BYTES_MAX;
use super::{
    Budget, CompatibilityPolicy, Incompatibility, PayloadError, PrintStyle, Schema, SchemaError,
    SchemaSource, SchemaType,
};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

struct ProtobufSchema {
    canonical: String,
    /// The whole file, with qualified type names and with its options as written.
    file: FileDescriptorProto,
    /// The file's outline, in a pool with its imports.
    linked: FileDescriptor,
    tables: Tables,
    memory_bytes: usize,
}

pub(super) fn parse(source: SchemaSource<'_>) -> Result<Arc<dyn Schema>, SchemaError> {
    let mut file = match source::decode_base64(source.text) {
        Some(descriptor) => source::parse_text(&descriptor_to_text(&descriptor, source)?)?,
        None => source::parse_text(source.text)?,
    };
    let (linked, pool_bytes) = link::link(&file, source)?;
    let tables = Tables::new(&linked)?;
    let canonical = print::print(&file, Order::Declared);
    if !source.is_stored {
        check_printed(&canonical)?;
    }
    link::qualify(&mut file, &linked)?;
    let memory_bytes = pool_bytes + 16 * canonical.len();
    Ok(Arc::new(ProtobufSchema { canonical, file, linked, tables, memory_bytes }))
}

fn descriptor_to_text(descriptor: &[u8], source: SchemaSource<'_>) -> Result<String, SchemaError> {
    let (linked, _) = link::link(&source::parse_descriptor(descriptor)?, source)?;
    Ok(print::print(&options::from_descriptor(descriptor, &linked)?, Order::Declared))
}

/// Printing can enlarge a schema, and a stored text beyond the limits could not be parsed again.
fn check_printed(text: &str) -> Result<(), SchemaError> {
    check_limit(text.len(), SCHEMA_BYTES_MAX, "bytes when it is printed")?;
    source::prepare_text(text).map(drop)
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<(), SchemaError> {
    if count > limit {
        return Err(SchemaError::LimitExceeded(format!("the schema exceeds the limit of {limit} {unit}")));
    }
    Ok(())
}

fn invalid(message: &str) -> SchemaError {
    SchemaError::Invalid(printable(message))
}

/// Shortens and escapes a message that quotes foreign text.
fn printable(message: &str) -> String {
    let mut out = String::new();
    for c in message.chars().take(600) {
        match c {
            '\'' | '"' | '\\' => out.push(c),
            _ => out.extend(c.escape_debug()),
        }
    }
    out
}

fn full_name(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

impl ProtobufSchema {
    fn normalized(&self) -> Result<String, SchemaError> {
        let text = print::print(&options::normalize(&self.file, &self.linked)?, Order::Sorted);
        check_printed(&text).map(|()| text)
    }

    /// The message that an index path names. Where clients disagree about that, the payload decides.
    fn message(
        &self,
        path: &[u32],
        payload: &[u8],
        budget: &mut Budget,
    ) -> Result<&MessageTable, PayloadError> {
        match self.tables.candidates(path) {
            [Some(first), Some(second)] if first.descriptor != second.descriptor => {
                let mut misfit = |message| {
                    wire::validate(&self.tables, message, payload, budget)
                        .map_or(u64::MAX, |it| it.unknown_fields)
                };
                Ok(if misfit(first) <= misfit(second) { first } else { second })
            }
            [first, second] => first.or(second).ok_or_else(|| no_message(path)),
        }
    }
}

fn no_message(path: &[u32]) -> PayloadError {
    wire::malformed(&format!("the schema has no message with the index path {path:?}"))
}

impl Schema for ProtobufSchema {
    fn schema_type(&self) -> SchemaType {
        SchemaType::Protobuf
    }

    fn print(&self, style: PrintStyle) -> String {
        match style {
            PrintStyle::Canonical | PrintStyle::Resolved => self.canonical.clone(),
            // A schema stays usable if only its normal form, or the work on its options, exceeds a limit.
            PrintStyle::Normalized => self.normalized().unwrap_or_else(|_| self.canonical.clone()),
            PrintStyle::Serialized => BASE64_STANDARD.encode(
                options::to_descriptor(&self.file, &self.linked)
                    .unwrap_or_else(|_| self.file.encode_to_vec()),
            ),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    fn record_name(&self, message: &[u32]) -> Option<&str> {
        Some(self.tables.at_path(message)?.descriptor.full_name())
    }

    fn find_message(&self, name: &str) -> Option<Vec<u32>> {
        let name = name.trim_start_matches('.');
        let suffix = format!(".{name}");
        let found = (self.linked.parent_pool().all_messages())
            .filter(|it| it.parent_file() == self.linked && !it.is_map_entry())
            .filter(|it| it.full_name() == name || it.full_name().ends_with(&suffix))
            .min_by_key(|it| it.full_name().len())?;
        // A descriptor's path alternates between field numbers and indexes.
        Some(found.path().iter().skip(1).step_by(2).map(|&index| index as u32).collect())
    }

    fn incompatibilities(
        &self,
        writer: &dyn Schema,
        _: CompatibilityPolicy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        let writer = (writer as &dyn Any).downcast_ref::<ProtobufSchema>();
        let writer = writer.ok_or_else(|| invalid("the writer's schema is not a Protobuf schema"))?;
        compatibility::compare(&self.linked, &writer.linked, budget)
    }

    fn validate(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<(), PayloadError> {
        wire::validate(&self.tables, self.message(message, payload, budget)?, payload, budget).map(drop)
    }

    fn decode(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<String, PayloadError> {
        json::decode(&self.tables, self.message(message, payload, budget)?, payload, budget)
    }

    fn encode(&self, message: &[u32], json: &str, budget: &mut Budget) -> Result<Vec<u8>, PayloadError> {
        json::encode(
            &self.tables,
            self.tables.at_path(message).ok_or_else(|| no_message(message))?,
            json,
            budget,
        )
    }
}
