//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns the metadata log with its Raft quorum, and the controller that decides what is appended to it. It must not know of
//! partition logs, the coordinators or client connections.

#[cfg(test)]
use ottla_core::sim;
use ottla_core::{client, config, env, metadata, schema, security, telemetry, types, wire};

pub mod quorum;

pub mod controller;
