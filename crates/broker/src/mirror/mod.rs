//! Copies topics and group offsets from another cluster, and switches clients over. See `docs/architecture/mirroring.md`.
//!
//! Each partition's leader runs [`copy`] and [`forward`]. One broker per mirror, its coordinator, runs [`sync`] and [`groups`]. None of
//! them stores state of its own, so another broker can take over at any point.

mod check;
mod context;
pub(crate) mod copy;
pub mod forward;
pub(crate) mod groups;
pub(crate) mod relay;
mod scan_turns;
mod service;
pub(crate) mod source;
mod stale_broker;
mod sync;

pub use context::LocalCluster;
pub(crate) use context::MirrorContext;
pub use service::Mirroring;
