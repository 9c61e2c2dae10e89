//! A schema registry with Confluent's API, whose state is the topic `_schemas`. See `docs/architecture/schema-registry.md`.
//!
//! [`state`] replays records and decides commands, `service` reads and writes the log, [`rest`] serves the API, and [`validation`] checks
//! produced records.

pub(crate) mod rest;
mod service;
pub(crate) mod state;
pub(crate) mod validation;

pub(crate) use service::{RegistryCluster, SCHEMAS_TOPIC, SchemaCache, SchemaRegistry};
