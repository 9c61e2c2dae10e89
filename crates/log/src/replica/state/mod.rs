//! The state behind a partition's lock, as four types with private fields.
//!
//! - [`LocalLog`]: the log, and how its appends become durable.
//! - [`CommitState`]: the high watermark, and the produces and consumers that wait.
//! - [`LeaderState`]: the followers that wait for appends or skip the partition.
//! - [`FollowerState`]: what this replica may report to its leader.
//!
//! These types use neither each other nor the partition, which calls them under its lock and orders their effects.

mod commit_state;
mod follower_state;
mod leader_state;
mod local_log;
mod mirror_state;
mod session_news;
mod sync_schedule;

pub(super) use commit_state::CommitState;
pub(super) use follower_state::FollowerState;
pub(super) use leader_state::{LeaderState, PartitionChange};
pub(super) use local_log::{LocalLog, SyncOutcome, SyncRequest};
pub(super) use mirror_state::{MirrorState, PendingOffsets};
pub use session_news::SessionNews;
