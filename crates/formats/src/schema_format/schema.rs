//! What the registry, the broker and the tools need of a parsed schema, whatever its format.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::limits::Budget;
use super::search::{self, KeyLevel, Normalization, Search, SearchKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaType {
    Avro,
    Json,
    Protobuf,
}

impl SchemaType {
    pub const ALL: [SchemaType; 3] = [SchemaType::Json, SchemaType::Protobuf, SchemaType::Avro];

    /// The value of `schemaType` in requests and records.
    pub fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Json => "JSON",
            SchemaType::Protobuf => "PROTOBUF",
        }
    }

    pub fn from_name(name: &str) -> Option<SchemaType> {
        SchemaType::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }
}

/// A schema's text and everything that it refers to. A parser reads nothing else.
#[derive(Clone, Copy)]
pub struct SchemaSource<'a> {
    pub text: &'a str,
    /// Direct and indirect references, each name once and after the schemas that it refers to.
    pub references: &'a [ReferencedSchema],
    /// Skips the checks that older registries lack, such as those of Avro defaults, so that their schemas stay usable.
    pub is_stored: bool,
}

#[derive(Clone, Debug)]
pub struct ReferencedSchema {
    /// The Avro full name, the import path or the `$ref` URL.
    pub name: String,
    pub text: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrintStyle {
    /// The text that is stored, and that gives a schema its identity.
    Canonical,
    /// The stored text with `normalize=true`.
    Normalized,
    /// `format=serialized`: a base64 `FileDescriptorProto`. Other formats print the canonical text.
    Serialized,
    /// `format=resolved`: an Avro schema with its references inlined. Other formats print the canonical text.
    Resolved,
}

/// `compatibilityPolicy`, which only JSON Schema uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompatibilityPolicy {
    Strict,
    Lenient,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    #[error("{0}")]
    Invalid(String),
    /// The message names the limit.
    #[error("{0}")]
    LimitExceeded(String),
}

/// One reason why a reader cannot read a writer's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// Confluent's `errorType`, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// A sentence that names the field, in terms of the reader's and the writer's schema.
    pub description: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PayloadError {
    /// `field` is a path such as `items[2].price`, and is empty for the whole payload. `reason` quotes no value, because it is logged.
    Invalid { field: String, reason: String },
    /// The payload may be valid. The caller can try again with a larger [`Budget`].
    BudgetExhausted,
}

impl fmt::Display for PayloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PayloadError::Invalid { field, reason } if field.is_empty() => f.write_str(reason),
            PayloadError::Invalid { field, reason } => write!(f, "field {field}: {reason}"),
            PayloadError::BudgetExhausted => f.write_str("checking the payload exceeds the work limit"),
        }
    }
}

/// A parsed schema. `message` is the index path of a Protobuf message, and the other formats ignore it.
pub trait Schema: Any + Send + Sync {
    fn schema_type(&self) -> SchemaType;

    fn print(&self, style: PrintStyle) -> String;

    /// The text that a new version stores.
    fn stored_text(&self, normalization: Normalization) -> String {
        let is_plain = normalization == Normalization::Off;
        self.print(if is_plain { PrintStyle::Canonical } else { PrintStyle::Normalized })
    }

    /// The text that an earlier ottla stored for the same request, if it differs and records mean the same under both.
    fn earlier_text(&self, _normalization: Normalization) -> Option<String> {
        None
    }

    /// What a request with this schema searches for, best match first. Each key is computed when it is taken.
    fn search_keys(&self, search: Search) -> Box<dyn Iterator<Item = SearchKey> + '_> {
        search::symmetric_keys(self, search)
    }

    /// The key of this schema as a stored version, if the format has that level. [`KeyLevel::Text`] needs no parsed schema.
    fn key(&self, level: KeyLevel) -> Option<String>;

    /// The names that `confluent:reserved` applies to.
    fn top_level_fields(&self) -> BTreeSet<String>;

    /// An estimate of the heap memory that this holds, for caches.
    fn memory_bytes(&self) -> usize;

    /// The name that the record name strategies use: the full name, or the `title` of a JSON schema.
    fn record_name(&self, message: &[u32]) -> Option<&str>;

    /// The index path of the Protobuf message with this full or simple name.
    fn find_message(&self, _name: &str) -> Option<Vec<u32>> {
        None
    }

    /// Why this schema cannot read what `writer` wrote. The list is empty if it can. A writer of another format is an error.
    fn incompatibilities(
        &self,
        writer: &dyn Schema,
        policy: CompatibilityPolicy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError>;

    /// Checks a payload without its framing.
    fn validate(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<(), PayloadError>;

    /// Converts a payload to one line of JSON, which [`Schema::encode`] accepts.
    fn decode(&self, message: &[u32], payload: &[u8], budget: &mut Budget) -> Result<String, PayloadError>;

    /// Converts JSON to a payload without framing. Unknown fields are errors where the payload could not keep them.
    fn encode(&self, message: &[u32], json: &str, budget: &mut Budget) -> Result<Vec<u8>, PayloadError>;
}
