//! The public API: the modules of the inner crates, with the items that programs may rely on.
//!
//! Items are exported by name, so what an inner crate makes `pub` for another stays internal. The `pub(crate)` globs give the rest of
//! this crate those internal items under the same paths. `tests/public_paths.rs` imports every released path.
#![allow(unused_imports)] // Some of the globs serve only the simulator or the tests.

pub mod api;
pub mod client;
pub mod config;
pub mod controller;
pub mod coordinator;
pub mod env;
pub mod metadata;
pub mod quorum;
pub mod replica;
pub mod schema;
pub mod security;
pub mod server;
pub mod share_partition;
pub mod storage;
pub mod telemetry;
pub mod types;
pub mod wire;
