//! The keys and values of `_schemas`, as Confluent, Redpanda and Karapace write them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use uuid::Uuid;

use super::command::JsonObject;
use super::contract::DataContract;
use super::settings::Mode;
use super::subject::{DEFAULT_CONTEXT, qualify};
use super::version::{Guid, SchemaVersion, StoredSchema};
use crate::schema_format::{Origin, SchemaType};

/// A deleted id is stored as a NOOP, which other registries skip, with the subject `PREFIX<id>:<context>`.
const DELETED_ID_PREFIX: &str = "__ottla_deleted_id:";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyType {
    Schema,
    Config,
    Mode,
    DeleteSubject,
    ClearSubject,
    Context,
    DeletedId,
}

impl KeyType {
    const ALL: [KeyType; 7] = [
        Self::Schema,
        Self::Config,
        Self::Mode,
        Self::DeleteSubject,
        Self::ClearSubject,
        Self::Context,
        Self::DeletedId,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Schema => "SCHEMA",
            Self::Config => "CONFIG",
            Self::Mode => "MODE",
            Self::DeleteSubject => "DELETE_SUBJECT",
            Self::ClearSubject => "CLEAR_SUBJECT",
            Self::Context => "CONTEXT",
            Self::DeletedId => "NOOP",
        }
    }

    pub(super) fn key(self, name: &str) -> Key {
        self.numbered_key(name, 0)
    }

    pub(super) fn numbered_key(self, name: &str, number: i32) -> Key {
        Key { key_type: self, name: name.into(), number }
    }

    pub(super) fn all_numbers(self, name: &str) -> RangeInclusive<Key> {
        self.key(name)..=self.numbered_key(name, i32::MAX)
    }
}

/// What a key means. Registries encode the same key in several ways, which compaction treats as different keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) key_type: KeyType,
    /// The subject, scope or context.
    pub(super) name: Arc<str>,
    /// The version or the deleted id, and otherwise 0.
    pub(super) number: i32,
}

/// How a key was encoded. Older encodings sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyEncoding {
    Other {
        seq: Option<i64>,
        magic: Option<i32>,
        bytes: Box<[u8]>,
    },
    /// Confluent's current encoding, which [`Key::encode`] writes.
    Current,
}

impl KeyEncoding {
    /// Karapace's deprecated field order. Once a topic has one such key, Karapace uses that order for all, also to delete newer encodings.
    pub(super) fn is_karapaces(&self) -> bool {
        matches!(self, KeyEncoding::Other { bytes, .. } if bytes.starts_with(br#"{"subject""#))
    }
}

impl Key {
    pub(super) fn of(version: &SchemaVersion) -> Key {
        Key { key_type: KeyType::Schema, name: version.subject.clone(), number: version.version }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Key { key_type, name, number } = self;
        let fields = match key_type {
            KeyType::Schema => format!(r#""subject":{},"version":{number},"#, json!(**name)),
            KeyType::Context => format!(r#""tenant":"default","context":{},"#, json!(**name)),
            KeyType::DeletedId => {
                format!(r#""subject":{},"#, json!(format!("{DELETED_ID_PREFIX}{number}:{name}")))
            }
            _ if name.is_empty() => String::new(),
            _ => format!(r#""subject":{},"#, json!(**name)),
        };
        let magic = u8::from(*key_type == KeyType::Schema);
        format!(r#"{{"keytype":"{}",{fields}"magic":{magic}}}"#, key_type.name()).into_bytes()
    }

    /// Returns `None` for barriers and for key types that we do not use.
    pub(super) fn decode(bytes: &[u8]) -> Result<Option<(Key, KeyEncoding)>, String> {
        let json: Value =
            serde_json::from_slice(bytes).map_err(|error| format!("the key is not JSON: {error}"))?;
        let type_name = json["keytype"].as_str().ok_or("the key has no keytype")?;
        let Some(key_type) = KeyType::ALL.into_iter().find(|it| it.name() == type_name) else {
            return Ok(None);
        };
        let subject = qualify(DEFAULT_CONTEXT, json["subject"].as_str().unwrap_or_default());
        let key = match key_type {
            KeyType::Schema => {
                key_type.numbered_key(&subject, number(&json["version"]).ok_or("the key has no version")?)
            }
            KeyType::Context => key_type.key(json["context"].as_str().ok_or("the key has no context")?),
            KeyType::DeletedId => {
                match subject.strip_prefix(DELETED_ID_PREFIX).and_then(|it| it.split_once(':')) {
                    Some((id, context)) => {
                        key_type.numbered_key(context, id.parse().map_err(|_| "the key has no id")?)
                    }
                    None => return Ok(None),
                }
            }
            _ => key_type.key(&subject),
        };
        let encoding = if key.encode() == bytes {
            KeyEncoding::Current
        } else {
            KeyEncoding::Other {
                seq: json["seq"].as_i64(),
                magic: number(&json["magic"]),
                bytes: bytes.into(),
            }
        };
        Ok(Some((key, encoding)))
    }
}

/// The schema that a permanently deleted id named, unless its record was unreadable.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct DeletedId(pub(super) Option<(SchemaType, Guid)>);

impl DeletedId {
    pub(super) fn of(schema: &StoredSchema) -> DeletedId {
        DeletedId(Some((schema.schema_type, schema.guid)))
    }

    pub(super) fn names(self, schema: &StoredSchema) -> bool {
        [schema.guid, schema.earlier_guid].iter().any(|guid| self.0 == Some((schema.schema_type, *guid)))
    }

    pub(super) fn encode(self) -> String {
        let fields = self.0.map(|(schema_type, guid)| json!({"schemaType": schema_type.name(), "guid": Uuid::from_bytes(guid).to_string()}));
        fields.unwrap_or(json!({})).to_string()
    }
}

#[derive(Clone)]
pub(super) enum RecordValue {
    Schema(Arc<SchemaVersion>),
    /// The text of a JSON object, and its alias, which record validation needs without parsing.
    Config {
        json: Arc<[u8]>,
        alias: Option<Arc<str>>,
    },
    Mode(Mode),
    DeleteSubject {
        up_to_version: i32,
    },
    DeletedId(DeletedId),
    /// CONTEXT and CLEAR_SUBJECT, whose keys say everything.
    Marker,
    /// It still replaces the key's earlier record, as it does in compaction, and its id stays taken.
    Unreadable {
        id: Option<i32>,
    },
}

impl RecordValue {
    pub(super) fn decode(key: &Key, bytes: &[u8]) -> RecordValue {
        let json: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let id = number(&json["id"]).filter(|_| key.key_type == KeyType::Schema);
        let value = match key.key_type {
            _ if !json.is_object() => None,
            KeyType::Schema => decode_version(key, &json).map(|it| Self::Schema(Arc::new(it))),
            KeyType::Config => {
                let alias = json["alias"].as_str().filter(|it| !it.is_empty());
                Some(Self::Config { json: bytes.into(), alias: alias.map(Arc::from) })
            }
            KeyType::Mode => json["mode"].as_str().and_then(|it| Mode::parse(it).ok()).map(Self::Mode),
            KeyType::DeleteSubject => {
                // Redpanda writes no version, and deletes them all.
                let up_to_version = json.get("version").map_or(Some(i32::MAX), number);
                up_to_version.map(|up_to_version| Self::DeleteSubject { up_to_version })
            }
            KeyType::DeletedId => {
                Some(Self::DeletedId(DeletedId(schema_type(&json).zip(guid(&json["guid"])))))
            }
            KeyType::ClearSubject | KeyType::Context => Some(Self::Marker),
        };
        value.unwrap_or(Self::Unreadable { id })
    }
}

/// Marks a version whose text another registry has printed.
const IMPORTED_FIELD: &str = "imported";

const VERSION_FIELDS: [&str; 10] = [
    "subject",
    "version",
    "id",
    "schemaType",
    "references",
    "metadata",
    "ruleSet",
    "schema",
    "ts",
    "deleted",
];

fn decode_version(key: &Key, json: &Value) -> Option<SchemaVersion> {
    let references: Option<_> = serde_json::from_value(json["references"].clone()).ok()?;
    let contract = DataContract::new(&json["metadata"], &json["ruleSet"]);
    let schema = StoredSchema::new(
        schema_type(json)?,
        json["schema"].as_str()?,
        references.unwrap_or_default(),
        contract,
    );
    let unknown = json.as_object()?.iter().filter(|(name, _)| !VERSION_FIELDS.contains(&name.as_str()));
    // We always write `ts`. Confluent's registry writes it only together with `offset`.
    let is_own = json["ts"].is_i64() && json["offset"].is_null() && json[IMPORTED_FIELD].is_null();
    Some(SchemaVersion {
        origin: if is_own { Origin::Own } else { Origin::Foreign },
        subject: key.name.clone(),
        version: key.number,
        id: number(&json["id"])?,
        deleted: json["deleted"] == true,
        timestamp_ms: json["ts"].as_i64(),
        foreign_guid: guid(&json["guid"]).or_else(|| guid(&json["md5"])).filter(|it| *it != schema.guid),
        unknown_fields: unknown.map(|(name, value)| encode_field(name, value)).collect(),
        schema,
    })
}

pub(super) fn encode_version(version: &SchemaVersion) -> String {
    let mut fields = version.fields();
    if version.schema.schema_type == SchemaType::Avro {
        fields.remove("schemaType");
    }
    let known: String =
        VERSION_FIELDS.iter().filter_map(|name| Some(encode_field(name, fields.get(*name)?))).collect();
    format!("{{{}{}}}", known.trim_start_matches(','), version.unknown_fields)
}

/// The `unknown_fields` of a new version. With `md5`, brokers of earlier releases serve the same GUID.
pub(super) fn extra_fields(schema: &StoredSchema, origin: Origin) -> Box<str> {
    let md5 = (schema.guid != schema.earlier_guid)
        .then(|| encode_field("md5", &STANDARD.encode(schema.guid).into()));
    let imported = (origin == Origin::Foreign).then(|| encode_field(IMPORTED_FIELD, &true.into()));
    md5.into_iter().chain(imported).collect()
}

/// The value of a CONFIG or MODE record.
pub(super) fn encode_settings(scope: &str, mut fields: JsonObject) -> String {
    if !scope.is_empty() {
        fields.insert("subject".to_owned(), scope.into());
    }
    Value::Object(fields).to_string()
}

fn encode_field(name: &str, value: &Value) -> String {
    format!(",{}:{value}", json!(name))
}

fn number(value: &Value) -> Option<i32> {
    value.as_u64()?.try_into().ok()
}

fn schema_type(json: &Value) -> Option<SchemaType> {
    json["schemaType"].as_str().map_or(Some(SchemaType::Avro), SchemaType::from_name)
}

fn guid(value: &Value) -> Option<Guid> {
    let text = value.as_str()?;
    Uuid::try_parse(text).ok().map(Uuid::into_bytes).or_else(|| STANDARD.decode(text).ok()?.try_into().ok())
}
