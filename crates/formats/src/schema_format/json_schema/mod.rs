//! JSON Schema, drafts 4 to 2020-12.
//!
//! A schema and its references compile to one [`Graph`], which validation and comparison both walk under a [`Budget`]. A library
//! validator cannot be stopped at a budget. The boon crate also takes exponential time on valid payloads of a recursive `oneOf`,
//! and rejects 19.99 as a multiple of 0.01.

mod compare;
mod compare_alternatives;
mod compare_keywords;
#[cfg(test)]
mod compare_test;
mod compile;
mod documents;
mod graph;
mod messages;
mod pattern;
mod pattern_nfa;
#[cfg(test)]
mod soundness_test;
mod validate;
#[cfg(test)]
mod validate_test;
mod value;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use self::graph::Graph;
use self::value::Value;
use super::json_text::{Json, Tokens, check_syntax, compact};
use super::limits::{DECODED_BYTES_MAX, PAYLOAD_DEPTH_MAX};
use super::{
    Budget, CompatibilityPolicy, Incompatibility, KeyLevel, PayloadError, PrintStyle, Schema, SchemaError,
    SchemaSource, SchemaType,
};

struct JsonSchema {
    canonical: String,
    title: Option<String>,
    graph: Graph,
}

pub(super) fn parse(source: SchemaSource<'_>) -> Result<Arc<dyn Schema>, SchemaError> {
    let canonical = compact(source.text)?;
    let (graph, title) = compile::compile(source)?;
    Ok(Arc::new(JsonSchema { canonical, title, graph }))
}

impl Schema for JsonSchema {
    fn schema_type(&self) -> SchemaType {
        SchemaType::Json
    }

    fn print(&self, style: PrintStyle) -> String {
        if style == PrintStyle::Normalized
            && let Ok(mut json) = Json::parse(&self.canonical)
        {
            json.sort_keys();
            return json.to_string();
        }
        self.canonical.clone()
    }

    fn key(&self, level: KeyLevel) -> Option<String> {
        match level {
            KeyLevel::Spelling => Some(self.canonical.clone()),
            KeyLevel::Meaning => {
                let mut json = Json::parse(&self.canonical).ok()?;
                json.sort_keys();
                respell_fractions(&mut json);
                Some(json.to_string())
            }
            KeyLevel::Text | KeyLevel::Normalized | KeyLevel::Unmarked => None,
        }
    }

    fn top_level_fields(&self) -> BTreeSet<String> {
        match Json::parse(&self.canonical).ok().as_ref().and_then(|it| it.get("properties")) {
            Some(Json::Object(members)) => members.iter().map(|it| it.0.clone()).collect(),
            _ => BTreeSet::new(),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.canonical.len() + self.title.as_ref().map_or(0, String::len) + self.graph.memory_bytes
    }

    fn record_name(&self, _message: &[u32]) -> Option<&str> {
        self.title.as_deref()
    }

    fn incompatibilities(
        &self,
        writer: &dyn Schema,
        policy: CompatibilityPolicy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        match (writer as &dyn Any).downcast_ref::<JsonSchema>() {
            Some(writer) => compare::incompatibilities(&self.graph, &writer.graph, policy, budget),
            None => Err(SchemaError::Invalid(format!(
                "a JSON schema cannot read {} data",
                writer.schema_type().name()
            ))),
        }
    }

    fn validate(&self, _message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<(), PayloadError> {
        let value = Value::parse(payload_text(payload, budget)?, PAYLOAD_DEPTH_MAX).map_err(invalid_json)?;
        validate::validate(&self.graph, &value, budget)
    }

    /// A payload that violates the schema is decoded too, so that the user can see what is wrong with it.
    fn decode(&self, _message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<String, PayloadError> {
        let text = payload_text(payload, budget)?;
        check_syntax(text).map_err(invalid_json)?;
        Ok(Tokens::new(text).collect())
    }

    fn encode(&self, message: &[u32], json: &str, budget: &mut Budget) -> Result<Vec<u8>, PayloadError> {
        let json = json.trim_start_matches('\u{feff}');
        self.validate(message, json.as_bytes(), budget)?;
        Ok(Tokens::new(json).collect::<String>().into_bytes())
    }
}

/// Karapace stores `1e3` as `1000.0`, and finds it by `1000` too.
fn respell_fractions(json: &mut Json) {
    match json {
        Json::Number(text) if text.contains(['.', 'e', 'E']) => {
            if let Some(value) = text.parse::<f64>().ok().filter(|it| it.is_finite()) {
                let is_exact_integer = value.fract() == 0.0 && value.abs() < 1e15;
                *text = if is_exact_integer { format!("{value:.0}") } else { format!("{value:?}") }.into();
            }
        }
        Json::Array(items) => items.iter_mut().for_each(respell_fractions),
        Json::Object(members) => members.iter_mut().for_each(|it| respell_fractions(&mut it.1)),
        _ => {}
    }
}

/// Also pays for parsing the text.
fn payload_text<'a>(payload: &'a [u8], budget: &mut Budget) -> Result<&'a str, PayloadError> {
    if payload.len() > DECODED_BYTES_MAX {
        return Err(invalid_payload(format!(
            "the payload has {} bytes; the limit is {DECODED_BYTES_MAX}",
            payload.len()
        )));
    }
    budget.spend(10 + payload.len() as u64)?;
    str::from_utf8(payload).map_err(|error| invalid_payload(format!("invalid JSON: {error}")))
}

fn invalid_json(error: serde_json::Error) -> PayloadError {
    invalid_payload(format!("invalid JSON: {error}"))
}

fn invalid_payload(reason: String) -> PayloadError {
    PayloadError::Invalid { field: String::new(), reason }
}
