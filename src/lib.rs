//! ottla: a Kafka server.
//!
//! # Kafka in a test
//!
//! [`testing::Cluster`] starts a broker or a cluster inside the test's process, on free ports:
//!
//! ```
//! let kafka = ottla::testing::Cluster::start(1);
//! let bootstrap_servers = kafka.bootstrap_servers(); // Pass this to any Kafka client.
//! ```
//!
//! Dropping it stops the nodes and deletes their data. See [`testing`] for settings and restarts. The other modules are the parts of
//! the server.
//!
//! This crate owns the binary, the command line and the public API. The server and the simulator are in the crates `ottla-*`, which are
//! internal and know nothing of this one. A module here has the same path in one of them, where its design is described.
//!
//! # The map
//!
//! A **produce** goes `server::connection` -> `wire::frame` -> `api::registry` -> `api::data::produce` ->
//! `replica::manager` -> `replica::partition` -> `storage::validate` -> `storage::log` -> `storage::segment`,
//! and for acks=all waits in `replica::purgatory` until the high watermark has passed it.
//!
//! A **metadata change** goes `api::topics::create_topics` -> `controller::service` -> `controller::decide` ->
//! `quorum::propose` -> commit -> `quorum::state_machine` -> `metadata::image` -> `metadata::delta` ->
//! `publish` -> `replica::roles` -> `storage::manager`.
//!
//! A **group request** goes `api::groups` -> `coordinator::routing` -> `coordinator::runtime` ->
//! `coordinator::group::shard` -> the log of `__consumer_offsets`. Classic groups rebalance in `group::classic::rebalance`;
//! members of the newer protocols go to their targets step by step, in `group::consumer::reconcile` and its like.
//!
//! An **in-sync set** shrinks or grows: `replica::leading::leader` proposes -> `replica::leading::alter_partition` ->
//! `node::isr_changes` -> `controller::service` -> `controller::decide::partitions` -> `controller::decide::change` -> commit ->
//! `replica::roles`.
//!
//! # Invariants
//!
//! * Layers point one way. Cargo enforces that between the crates, and `dev/tests/tidy.rs` within each.
//! * State that must survive changes only in `replay`/`apply`; deciding and appending come before.
//! * Time, disk, network and chance enter through [`env::Env`]. Pure folders get them as arguments.
//! * Everything from a socket or a file is foreign: bounded before it costs memory, answered with Kafka's errors.
#![warn(missing_docs)]

mod facade;

pub use facade::{
    api, client, config, controller, coordinator, env, metadata, quorum, replica, schema, security, server,
    share_partition, storage, telemetry, types, wire,
};
use ottla_admin::admin;
use ottla_backup::backup;
#[cfg(feature = "schema-registry")]
use ottla_formats::schema_format;
#[cfg(all(feature = "schema-registry", fuzzing))]
pub use ottla_formats::schema_format::fuzz as schema_fuzz;
#[cfg(feature = "sim")]
pub use ottla_sim::sim;

pub mod node;

pub mod cli;

pub mod testing;
