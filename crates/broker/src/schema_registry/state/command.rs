//! Requests and their results. Brokers forward them to the leader as JSON.

use std::fmt;

use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use super::bounded_json::BoundedJson;
use super::contract::ContractJson;
use super::error::{RegistryError, quoted};
use super::version::Reference;
use crate::schema_format::limits::REFERENCES_MAX;

pub(crate) type JsonObject = Map<String, Value>;

pub(crate) const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// It has one level more than the metadata that it may hold.
pub(crate) type SettingsJson = BoundedJson<SETTINGS_BYTES_MAX, 9>;

/// The version number that stands for `latest`.
pub(crate) const LATEST: i32 = -1;

pub(crate) fn parse_version(text: &str) -> Result<i32, RegistryError> {
    let number = if text.eq_ignore_ascii_case("latest") { Some(LATEST) } else { text.parse().ok() };
    number.filter(|it| *it > 0 || *it == LATEST).ok_or_else(|| {
        let allowed = "Allowed values are between [1, 2^31-1] and the string \"latest\"";
        let message = format!("The specified version {} is not a valid version id. {allowed}", quoted(text));
        RegistryError::new(RegistryError::INVALID_VERSION, message)
    })
}

/// The body of a registration, a look-up or a compatibility test. Clients send null for any field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaRequest {
    pub(crate) schema: Option<String>,
    pub(crate) schema_type: Option<String>,
    #[serde(default, deserialize_with = "bounded_references")]
    pub(crate) references: Option<Vec<Reference>>,
    pub(crate) metadata: Option<ContractJson>,
    pub(crate) rule_set: Option<ContractJson>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
    /// These three are read only to reject them.
    pub(crate) propagate_schema_tags: Option<bool>,
    #[serde(skip_serializing)]
    pub(crate) schema_tags_to_add: Option<Vec<IgnoredAny>>,
    #[serde(skip_serializing)]
    pub(crate) schema_tags_to_remove: Option<Vec<IgnoredAny>>,
}

/// Keeps one reference more than the limit, which is enough to reject the request.
fn bounded_references<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<Reference>>, D::Error> {
    struct ReferenceList;

    impl<'de> Visitor<'de> for ReferenceList {
        type Value = Option<Vec<Reference>>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of references")
        }

        fn visit_unit<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let mut references = Vec::new();
            while let Some(reference) = seq.next_element::<Reference>()? {
                references.extend((references.len() <= REFERENCES_MAX).then_some(reference));
            }
            Ok(Some(references))
        }
    }

    input.deserialize_any(ReferenceList)
}

/// A forwarded command has the limits of its request.
fn bounded_settings<'de, D: Deserializer<'de>>(input: D) -> Result<JsonObject, D::Error> {
    match SettingsJson::deserialize(input)? {
        BoundedJson::Within(Value::Object(fields)) => Ok(fields),
        _ => Err(serde::de::Error::custom("the settings are not an object within the limits")),
    }
}

/// What the sender of a registration has found. It spares the leader the parsing, the search and the comparison, which would delay
/// every other write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Precheck {
    /// A hash of the versions and settings for which the schema is new and compatible.
    pub(super) inputs: u64,
    /// The id that the schema already has in the context.
    pub(super) shared_id: Option<i32>,
    /// The text of the new version. Without it, the leader parses the schema.
    #[serde(default)]
    pub(super) stored_text: Option<String>,
}

/// The user who set an alias, and its address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AliasSetter {
    pub(crate) principal: String,
    pub(crate) host: String,
    /// The groups that its token claimed then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<String>,
}

/// Subjects and scopes are qualified. The caller has resolved aliases, because it authorizes their targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Register {
        subject: String,
        request: SchemaRequest,
        normalize: bool,
        /// Skips the compatibility check.
        #[serde(default)]
        force: bool,
        #[serde(default)]
        precheck: Option<Precheck>,
    },
    DeleteVersion {
        subject: String,
        version: i32,
        permanent: bool,
    },
    DeleteSubject {
        subject: String,
        permanent: bool,
    },
    /// `update` is the body of the PUT request. Fields that it omits keep their values.
    SetConfig {
        scope: String,
        #[serde(deserialize_with = "bounded_settings")]
        update: JsonObject,
        #[serde(default)]
        alias_setter: Option<AliasSetter>,
    },
    DeleteConfig {
        scope: String,
    },
    SetMode {
        scope: String,
        mode: String,
        force: bool,
    },
    DeleteMode {
        scope: String,
    },
    /// Also deletes the modes of a context's subjects. It is no flag of `DeleteMode`, which an older leader would ignore.
    DeleteModes {
        scope: String,
    },
}

/// The body of the command's REST response.
pub(crate) type CommandResult = Value;
