//! Requests and their results. Brokers forward them to the leader as JSON.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::error::{RegistryError, quoted};
use super::version::Reference;

pub(crate) type JsonObject = Map<String, Value>;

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
    pub(crate) references: Option<Vec<Reference>>,
    pub(crate) metadata: Option<Value>,
    pub(crate) rule_set: Option<Value>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
}

/// Subjects and scopes are qualified. The caller has resolved aliases, because it authorizes their targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Register {
        subject: String,
        request: SchemaRequest,
        normalize: bool,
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
        update: JsonObject,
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
}

/// The body of the command's REST response.
pub(crate) type CommandResult = Value;
