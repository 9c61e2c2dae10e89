//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns the partitions of one broker: their logs on disk and in an object store, and their replication. It learns its roles from the
//! metadata image, and must not know of the quorum, the controller, the coordinators or client connections.

#[cfg(test)]
use ottla_core::sim;
use ottla_core::{client, config, env, health, metadata, publish, schema, security, telemetry, types, wire};

pub mod storage;

pub mod tiered;

pub mod replica;
