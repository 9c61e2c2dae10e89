//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns the state that is stored in internal topics: groups and their offsets, transactions, share partitions and the metadata of
//! remote segments. It must not know of client connections or of how requests are authorized.

use ottla_control::controller;
#[cfg(test)]
use ottla_core::sim;
use ottla_core::{client, config, env, metadata, schema, security, telemetry, types, wire};
use ottla_replica::replica;
use ottla_storage::{storage, tiered};

pub mod coordinator;
pub mod share_partition;
