//! The stored state of mirroring and the bodies of its private RPCs, all in JSON. See `docs/architecture/mirroring.md`.
//!
//! A field that a later release adds needs `#[serde(default)]`. Unknown fields are ignored.

mod commands;
mod filter;
mod gaps;
mod origins;
mod saved_topics;
mod settings;
mod state;
mod status;

pub use commands::*;
pub use filter::{NameMatcher, is_internal_topic, probe_topic};
pub use gaps::*;
pub use origins::*;
pub use saved_topics::{SAVED_KINDS, saved_topic_name, saved_topic_parts};
pub use settings::*;
pub use state::*;
pub use status::*;

/// Serialization cannot fail for these types, because the keys of their maps are strings or numbers.
pub fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// The error does not quote the input, which may hold a secret.
pub fn from_json<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| format!("unsupported JSON at column {}", error.column()))
}
