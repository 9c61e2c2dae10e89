//! Avro schemas and Avro's binary encoding.
//!
//! The `apache-avro` crate does not serve here. Its compatibility verdicts differ from Confluent's: it ignores type aliases, passes narrowed
//! enums and unions as partly compatible, and fails a changed decimal scale. Its limits on depth and allocation are process-wide, where we
//! need a work budget for each request. A schema's identity also depends on the exact text that Avro's Java library prints.

mod compatibility;
#[cfg(test)]
mod compatibility_test;
mod decode;
mod defaults;
mod encode;
mod error;
mod java_json;
mod logical;
mod model;
mod parser;
#[cfg(test)]
mod parser_test;
#[cfg(test)]
mod payload_test;
mod print;
#[cfg(test)]
mod property_test;
mod reader;
#[cfg(test)]
mod support_test;
mod validate;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::limits::Budget;
use super::schema::{
    CompatibilityPolicy, Incompatibility, PayloadError, PrintStyle, Schema, SchemaError, SchemaSource,
    SchemaType,
};
use super::search::{KeyLevel, Normalization, Origin, Search, SearchKey, symmetric_keys};
use model::{AvroSchema, Kind, Node};

pub(super) fn parse(source: SchemaSource<'_>) -> Result<Arc<dyn Schema>, SchemaError> {
    Ok(Arc::new(parser::parse(source)?))
}

pub(super) fn count_values(text: &str) -> usize {
    super::json_text::count_values(&java_json::blank_comments(text))
}

impl Schema for AvroSchema {
    fn schema_type(&self) -> SchemaType {
        SchemaType::Avro
    }

    fn print(&self, style: PrintStyle) -> String {
        print::schema(self, style)
    }

    fn search_keys(&self, search: Search) -> Box<dyn Iterator<Item = SearchKey> + '_> {
        // In one of our versions, the loss would hide a change of a default.
        let after_confluent = std::iter::once_with(move || {
            let key =
                (search.normalization != Normalization::Off).then(|| print::meaning_after_confluent(self))?;
            Some(SearchKey { level: KeyLevel::Meaning, key, origin: Some(Origin::Foreign) })
        });
        Box::new(symmetric_keys(self, search).chain(after_confluent.flatten()))
    }

    fn key(&self, level: KeyLevel) -> Option<String> {
        match level {
            KeyLevel::Spelling => Some(self.print(PrintStyle::Canonical)),
            KeyLevel::Meaning => Some(print::meaning(self)),
            KeyLevel::Text | KeyLevel::Normalized | KeyLevel::Unmarked => None,
        }
    }

    fn top_level_fields(&self) -> BTreeSet<String> {
        match &self.nodes[self.root].kind {
            Kind::Record { fields, .. } => fields.iter().map(|it| it.name.clone()).collect(),
            _ => BTreeSet::new(),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.nodes.iter().map(Node::memory_bytes).sum()
    }

    fn record_name(&self, _message: &[u32]) -> Option<&str> {
        self.nodes[self.root].name.as_ref().map(|name| &*name.full)
    }

    fn incompatibilities(
        &self,
        writer: &dyn Schema,
        _policy: CompatibilityPolicy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        match (writer as &dyn Any).downcast_ref() {
            Some(writer) => compatibility::compare(self, writer, budget),
            None => Err(SchemaError::Invalid(format!(
                "an AVRO schema cannot read {} data",
                writer.schema_type().name()
            ))),
        }
    }

    fn validate(&self, _message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<(), PayloadError> {
        validate::validate(self, payload, budget).map_err(|error| *error)
    }

    fn decode(&self, _message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<String, PayloadError> {
        decode::decode(self, payload, budget).map_err(|error| *error)
    }

    fn encode(&self, _message: &[u32], json: &str, budget: &mut Budget) -> Result<Vec<u8>, PayloadError> {
        encode::encode(self, json, budget).map_err(|error| *error)
    }
}
