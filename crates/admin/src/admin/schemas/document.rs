//! Schemas as requests and responses carry them.

use serde_json::{Value, json};

use super::subject;
use crate::schema_format::limits::REFERENCES_MAX;
use crate::schema_format::{SchemaType, json_text};

#[derive(Clone)]
pub struct SchemaReference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

impl SchemaReference {
    /// A reference that names no context is in that of the subject that has it.
    pub fn subject_from(&self, referrer: &str) -> String {
        subject::qualified(subject::context(referrer), &self.subject)
    }
}

impl std::fmt::Display for SchemaReference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={}:{}", self.name, self.subject, self.version)
    }
}

pub struct SchemaDocument {
    pub schema_type: SchemaType,
    pub text: String,
    pub references: Vec<SchemaReference>,
}

impl SchemaDocument {
    pub fn to_json(&self) -> Value {
        let reference =
            |it: &SchemaReference| json!({"name": it.name, "subject": it.subject, "version": it.version});
        let references: Value = self.references.iter().map(reference).collect();
        json!({"schemaType": self.schema_type.name(), "schema": self.text, "references": references})
    }

    /// The text for people. A registry stores Avro and JSON schemas on one line.
    pub fn indented(&self) -> String {
        json_text::pretty(&self.text)
    }
}

/// A registered schema. A response by id or GUID may lack the subject and the version.
pub struct SchemaEntry {
    pub subject: Option<String>,
    pub version: Option<i32>,
    pub id: Option<i32>,
    pub guid: Option<String>,
    pub document: SchemaDocument,
}

impl SchemaEntry {
    pub(super) fn from_json(json: &Value) -> Option<SchemaEntry> {
        let listed = json["references"].as_array().map_or(&[][..], Vec::as_slice);
        if listed.len() > REFERENCES_MAX {
            return None;
        }
        let mut references = Vec::new();
        for it in listed {
            let (name, subject) = (string(&it["name"])?, string(&it["subject"])?);
            references.push(SchemaReference { name, subject, version: number(&it["version"])? });
        }
        let schema_type = SchemaType::from_name(json["schemaType"].as_str().unwrap_or("AVRO"))?;
        Some(SchemaEntry {
            subject: string(&json["subject"]),
            version: number(&json["version"]),
            id: number(&json["id"]),
            guid: string(&json["guid"]),
            document: SchemaDocument { schema_type, text: string(&json["schema"])?, references },
        })
    }
}

pub(super) fn string(json: &Value) -> Option<String> {
    json.as_str().map(str::to_owned)
}

pub(super) fn number(json: &Value) -> Option<i32> {
    json.as_i64()?.try_into().ok()
}

/// The format of a schema's text, or why it is unclear. Almost any object is a valid JSON schema, so that is never the fallback.
pub fn detect_type(text: &str) -> Result<SchemaType, String> {
    // JSON after a comment or in a Markdown fence must not get the errors of the Protobuf parser.
    let first_line =
        text.lines().map(str::trim).find(|it| !it.is_empty() && !it.starts_with(['/', '*', '#', '`']));
    let json = match json_text::top_level(text) {
        Ok(json) => json,
        Err(error) if first_line.is_some_and(|it| it.starts_with(['{', '[', '"'])) => {
            return Err(format!("it is not valid JSON: {error}"));
        }
        Err(_) => return Ok(SchemaType::Protobuf),
    };
    let keywords =
        ["$schema", "$id", "$ref", "$defs", "definitions", "properties", "oneOf", "anyOf", "allOf"];
    match json["type"].as_str().unwrap_or("") {
        "record" | "enum" | "fixed" | "map" | "int" | "long" | "float" | "double" | "bytes" => {
            Ok(SchemaType::Avro)
        }
        "object" | "integer" | "number" => Ok(SchemaType::Json),
        _ if json.is_string() || json.is_array() => Ok(SchemaType::Avro),
        _ if keywords.iter().any(|it| json.get(it).is_some()) => Ok(SchemaType::Json),
        _ if json["schema"].is_string() => {
            Err("it is a request body, with the schema in its field \"schema\"".to_owned())
        }
        _ => Err("it could be Avro or JSON Schema".to_owned()),
    }
}
