//! The registry's errors, with Confluent's codes.

use serde::{Deserialize, Serialize};

use crate::schema_format::SchemaError;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RegistryError {
    /// The first three digits are the HTTP status.
    pub code: i32,
    pub(crate) message: String,
}

impl RegistryError {
    pub(crate) const SUBJECT_NOT_FOUND: i32 = 40401;
    pub(crate) const VERSION_NOT_FOUND: i32 = 40402;
    pub(crate) const SCHEMA_NOT_FOUND: i32 = 40403;
    pub(crate) const SUBJECT_SOFT_DELETED: i32 = 40404;
    pub(crate) const SUBJECT_NOT_SOFT_DELETED: i32 = 40405;
    pub(crate) const VERSION_SOFT_DELETED: i32 = 40406;
    pub(crate) const VERSION_NOT_SOFT_DELETED: i32 = 40407;
    pub(crate) const CONFIG_NOT_FOUND: i32 = 40408;
    pub(crate) const MODE_NOT_FOUND: i32 = 40409;
    pub(crate) const INCOMPATIBLE: i32 = 40901;
    pub(crate) const INVALID_SCHEMA: i32 = 42201;
    pub(crate) const INVALID_VERSION: i32 = 42202;
    pub(crate) const INVALID_CONFIG: i32 = 42203;
    pub(crate) const INVALID_MODE: i32 = 42204;
    pub(crate) const NOT_PERMITTED: i32 = 42205;
    pub(crate) const STILL_REFERENCED: i32 = 42206;
    pub(crate) const INVALID_SUBJECT: i32 = 42208;
    pub(crate) const TOO_LARGE: i32 = 42209;
    pub(crate) const QUOTA_EXCEEDED: i32 = 42901;
    pub(crate) const STORE: i32 = 50001;
    pub const TIMEOUT: i32 = 50002;
    pub(crate) const FORWARDING: i32 = 50003;
    pub(crate) const NO_LEADER: i32 = 50004;

    pub fn new(code: i32, message: impl Into<String>) -> RegistryError {
        RegistryError { code, message: message.into() }
    }

    pub(crate) fn status(&self) -> u16 {
        u16::try_from(if self.code < 1000 { self.code } else { self.code / 100 }).unwrap_or(500)
    }

    pub(crate) fn subject_not_found(subject: &str) -> RegistryError {
        Self::new(Self::SUBJECT_NOT_FOUND, format!("Subject {} not found.", quoted(subject)))
    }

    pub(super) fn version_not_found(version: i32) -> RegistryError {
        Self::new(Self::VERSION_NOT_FOUND, format!("Version {version} not found."))
    }

    pub(crate) fn schema_not_found() -> RegistryError {
        Self::new(Self::SCHEMA_NOT_FOUND, "Schema not found")
    }

    pub(crate) fn import_over_live_subjects() -> RegistryError {
        let message = "Cannot import since found existing subjects. Delete them, or set force=true";
        Self::new(Self::NOT_PERMITTED, message)
    }

    pub(super) fn invalid_schema(reason: &str) -> RegistryError {
        Self::new(Self::INVALID_SCHEMA, format!("Invalid schema: {reason}"))
    }

    pub(super) fn not_permitted(message: String) -> RegistryError {
        Self::new(Self::NOT_PERMITTED, message)
    }
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> RegistryError {
        match error {
            SchemaError::Invalid(reason) => Self::invalid_schema(&reason),
            SchemaError::LimitExceeded(reason) => {
                Self::new(Self::TOO_LARGE, format!("Schema is too large: {reason}"))
            }
        }
    }
}

/// Escapes and shortens foreign text for a message.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text[..text.floor_char_boundary(300)].escape_debug())
}
