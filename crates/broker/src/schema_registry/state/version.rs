//! Stored schemas, their GUIDs, and the versions that hold them.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use twox_hash::XxHash3_64;

use super::command::JsonObject;
use super::contract::DataContract;
use super::guid::guids;
use super::subject::{qualify, split_subject};
use crate::schema_format::{KeyLevel, Origin, SchemaType};

pub(crate) type Guid = [u8; 16];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Reference {
    /// A reference is in the context of the subject that holds it, unless it names another.
    pub(crate) fn qualified_subject(&self, referrer: &str) -> String {
        qualify(split_subject(referrer).0, &self.subject)
    }
}

/// What an id names.
#[derive(Debug)]
pub(crate) struct StoredSchema {
    pub(crate) schema_type: SchemaType,
    pub(crate) text: Arc<str>,
    pub(crate) references: Vec<Reference>,
    pub(crate) guid: Guid,
    /// The GUID that earlier releases gave out. It differs if the schema has metadata or rules.
    pub(super) earlier_guid: Guid,
    pub(super) contract: DataContract,
    /// The hash of the schema's search key at each level.
    pub(super) key_hashes: [OnceLock<u64>; KeyLevel::COUNT],
}

/// A hash of the words of `text` that ignores their order and all punctuation. It finds likely matches without parsing.
pub(super) fn word_signature(context: &str, text: &str) -> u64 {
    let words =
        text.as_bytes().split(|it| it.is_ascii() && !it.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    words.chain([context.as_bytes()]).map(XxHash3_64::oneshot).fold(0, u64::wrapping_add)
}

/// Line breaks count, because they end comments.
fn significant_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|it| !it.is_empty())
}

impl StoredSchema {
    pub(super) fn new(
        schema_type: SchemaType,
        text: &str,
        references: Vec<Reference>,
        contract: DataContract,
    ) -> Arc<StoredSchema> {
        let (guid, earlier_guid) = guids(text, &references, &contract);
        Arc::new(StoredSchema {
            schema_type,
            text: text.into(),
            references,
            guid,
            contract,
            earlier_guid,
            key_hashes: Default::default(),
        })
    }

    /// Karapace prints a schema again, with sorted keys, whenever it writes a record. One id can therefore have several texts.
    pub(super) fn is_same_but_for_layout(&self, other: &StoredSchema) -> bool {
        let tree = |it: &StoredSchema| serde_json::from_str::<Value>(&it.text).ok();
        let has_same_text = || match self.schema_type {
            SchemaType::Protobuf => significant_lines(&self.text).eq(significant_lines(&other.text)),
            SchemaType::Avro | SchemaType::Json => tree(self).is_some_and(|it| Some(it) == tree(other)),
        };
        self.schema_type == other.schema_type
            && self.references == other.references
            && self.contract == other.contract
            && (self.text == other.text || has_same_text())
    }

    /// Compares the parts that the GUID covers.
    pub(super) fn has_same_content(&self, other: &StoredSchema) -> bool {
        self.text == other.text && self.references == other.references && self.contract == other.contract
    }
}

/// Equal GUIDs are not enough: they do not cover the type, and MD5 collisions are cheap.
impl PartialEq for StoredSchema {
    fn eq(&self, other: &StoredSchema) -> bool {
        self.schema_type == other.schema_type && self.has_same_content(other)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct SchemaVersion {
    pub(crate) subject: Arc<str>,
    pub(crate) version: i32,
    pub(crate) id: i32,
    pub(crate) deleted: bool,
    pub(crate) schema: Arc<StoredSchema>,
    pub(super) origin: Origin,
    pub(super) timestamp_ms: Option<i64>,
    /// The GUID that another registry stored, if it is not the one that we compute.
    pub(super) foreign_guid: Option<Guid>,
    /// The record's other fields as `,"name":value` each, which a soft delete writes back.
    pub(super) unknown_fields: Box<str>,
}

impl SchemaVersion {
    pub(crate) fn context(&self) -> &str {
        split_subject(&self.subject).0
    }

    pub(super) fn guids(&self) -> impl Iterator<Item = Guid> {
        self.foreign_guid.into_iter().chain([self.schema.guid, self.schema.earlier_guid])
    }

    /// The entry of the REST API.
    pub(crate) fn to_json(&self) -> JsonObject {
        let guid = uuid::Uuid::from_bytes(self.foreign_guid.unwrap_or(self.schema.guid));
        let mut entry = self.fields();
        entry.insert("guid".to_owned(), guid.to_string().into());
        entry
    }

    /// The fields that the entry and the record share.
    pub(super) fn fields(&self) -> JsonObject {
        let schema = &self.schema;
        let fields = [
            ("subject", json!(*self.subject)),
            ("version", json!(self.version)),
            ("id", json!(self.id)),
            ("schemaType", json!(schema.schema_type.name())),
            ("references", json!(Some(&schema.references).filter(|it| !it.is_empty()))),
            ("metadata", schema.contract.metadata()),
            ("ruleSet", schema.contract.rule_set()),
            ("schema", json!(*schema.text)),
            ("ts", json!(self.timestamp_ms)),
            ("deleted", json!(self.deleted)),
        ];
        fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}
