//! What consumers, scans and producers know about keys and values that have a schema. `admin::schemas` implements it.

use futures_util::future::LocalBoxFuture;

use super::{NewRecord, StoredRecord};
use crate::admin::AdminError;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    pub const BOTH: [RecordPart; 2] = [RecordPart::Key, RecordPart::Value];

    pub fn name(self) -> &'static str {
        if self == RecordPart::Key { "key" } else { "value" }
    }

    pub fn of<'a>(self, record: &StoredRecord<'a>) -> Option<&'a [u8]> {
        if self == RecordPart::Key { record.key } else { record.value }
    }

    pub(crate) fn of_new(self, record: &mut NewRecord) -> &mut Option<Vec<u8>> {
        if self == RecordPart::Key { &mut record.key } else { &mut record.value }
    }
}

/// The schema with which a key or value was decoded. A record names it by id or by GUID.
#[derive(serde::Serialize)]
pub struct SchemaLabel {
    pub id: Option<i32>,
    pub guid: Option<String>,
    #[serde(rename = "type")]
    pub schema_type: &'static str,
    /// The name of the Avro record or Protobuf message, or the title of the JSON schema.
    pub name: Option<String>,
}

#[derive(Default)]
pub enum Decoded {
    /// The part is null, or the decoder was not asked for it.
    #[default]
    Skipped,
    NoSchemaId,
    Failed(String),
    Json(String, SchemaLabel),
}

impl Decoded {
    pub fn json(&self) -> Option<&str> {
        if let Decoded::Json(json, _) = self { Some(json) } else { None }
    }

    pub fn error(&self) -> Option<&str> {
        match self {
            Decoded::NoSchemaId => Some("it has no schema id"),
            Decoded::Failed(why) => Some(why),
            Decoded::Skipped | Decoded::Json(..) => None,
        }
    }
}

/// Records are borrowed from a batch in synchronous code. A reader therefore stops at a record that is not ready, loads its schemas,
/// and continues with the same response.
pub trait Decoder {
    fn is_ready(&self, topic: &str, record: &StoredRecord<'_>) -> bool;

    /// Makes the record ready at which the reader stopped. Returns false if there is none.
    fn load(&self) -> LocalBoxFuture<'_, Result<bool, AdminError>>;

    /// The key and the value of a record that is ready.
    fn decode(&self, topic: &str, record: &StoredRecord<'_>) -> [Decoded; 2];

    /// Why schemas that may exist could not be read: the registry failed, or denied access.
    fn problem(&self) -> Option<AdminError>;
}

pub trait Encoder {
    fn part(&self) -> RecordPart;

    /// Replaces the JSON text in its part of `record`, unless that is null. `name` is that of the [`SchemaLabel`] of the input.
    fn encode(&self, record: &mut NewRecord, name: Option<&str>) -> Result<(), String>;
}
