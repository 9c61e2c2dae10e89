//! The group coordinator's state machine: one shard is one partition of `__consumer_offsets` (pure).
//!
//! [`state`] is what the topic says: groups as their last records have them, and committed offsets; those of open
//! transactions are in [`pending`]. [`classic`] is the live side of classic groups: joins in flight, generations not yet
//! written, sessions. [`offsets`] commits, fetches, deletes and expires offsets; [`describe`] lists and describes;
//! [`shard`] ties them to the contract of [`crate::coordinator::shard`].
//!
//! [`modern`] is what the newer protocols have in common: [`consumer`] is the one of KIP-848, with its assignors in
//! [`assign`], [`share`] that of KIP-932, [`streams`] that of KIP-1071.
//!
//! `control` pauses, resumes and seeks running groups, and `activity` keeps their recent rebalances. `mirror` holds groups that
//! follow another cluster.

pub mod activity;
pub mod assign;
pub mod classic;
pub mod command;
pub mod config;
pub mod consumer;
pub mod control;
pub mod describe;
pub mod mirror;
pub mod modern;
pub mod offsets;
pub mod pending;
pub mod record;
pub mod shard;
pub mod share;
pub mod state;
pub mod streams;
pub mod summary;
mod timers;

pub use command::{Command, Reply};
pub use config::GroupConfigs;
pub use shard::GroupShard;
