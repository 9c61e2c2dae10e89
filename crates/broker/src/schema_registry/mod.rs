//! A schema registry with Confluent's API, whose state is the topic `_schemas`. See `docs/architecture/schema-registry.md`.
//!
//! [`state`] replays records and decides commands, `service` reads and writes the log, [`rest`] serves the API, and [`validation`] checks
//! produced records.

pub mod rest;
mod service;
pub mod state;
pub(crate) mod validation;

pub use service::SCHEMAS_TOPIC;
pub(crate) use service::{OUTSIDE_PROTOCOL_TYPE, SchemaCache};
pub use service::{RegistryCluster, SchemaRegistry};
