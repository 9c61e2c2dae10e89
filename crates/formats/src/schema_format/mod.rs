//! Avro, Protobuf and JSON Schema: parsing, printing, compatibility, and checking and converting payloads.
//!
//! Schemas and payloads are foreign input. Nothing here reads a file or the network, and [`limits`] bounds the memory, the stack and the work.

mod avro;
pub mod framing;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod json_schema;
pub mod json_text;
pub mod limits;
mod protobuf;
mod request_limits;
mod schema;
mod search;
#[cfg(test)]
mod search_test;

use std::sync::Arc;

pub use limits::Budget;
pub use request_limits::check_request_limits;
pub use schema::*;
pub use search::{KeyLevel, Normalization, Origin, Search, SearchKey};

fn check_bytes(source: SchemaSource<'_>) -> Result<(), SchemaError> {
    let referenced_bytes = source.references.iter().map(|it| it.text.len()).sum();
    for (count, limit, unit) in [
        (source.text.len(), limits::SCHEMA_BYTES_MAX, "bytes"),
        (source.references.len(), limits::REFERENCES_MAX, "references"),
        (referenced_bytes, limits::REFERENCED_BYTES_MAX, "bytes of referenced schemas"),
    ] {
        if count > limit {
            return Err(SchemaError::LimitExceeded(format!(
                "the schema has {count} {unit}; the limit is {limit}"
            )));
        }
    }
    Ok(())
}

pub fn parse(schema_type: SchemaType, source: SchemaSource<'_>) -> Result<Arc<dyn Schema>, SchemaError> {
    check_bytes(source)?;
    let source = SchemaSource { text: source.text.trim_start_matches('\u{feff}'), ..source };
    match schema_type {
        SchemaType::Avro => avro::parse(source),
        SchemaType::Json => json_schema::parse(source),
        SchemaType::Protobuf => protobuf::parse(source),
    }
}
