//! Pause, resume and live seek.
//!
//! An operation first holds the group: every member is assigned nothing, and revokes its partitions as in any rebalance. Once no
//! member owns a partition, the hold becomes a pause, or the offsets are rewritten and the hold ends. Members then fetch the committed
//! offsets with their next assignment.
//!
//! Invariants:
//! * Every subscribed partition has an offset when a hold begins and when it ends, so no member applies `auto.offset.reset`.
//! * Offsets are rewritten only while no member owns a partition, in the live group and in the log.
//! * A hold expires unless its client renews it, so a client that dies leaves the group running.
//! * The records of a held group make a coordinator that ignores [`Control`] assign the partitions again.

pub(super) mod classic;
pub(super) mod fence;
mod ownership;
pub mod positions;
pub(super) mod state;
pub(super) mod steerable;
mod steps;

pub(super) use ownership::has_owners;
pub(super) use state::{Control, Phase};
pub use steps::{ControlOutcome, ControlRequest, handle};
pub(super) use steps::{expired, forget, loaded, log_paused_groups, reassign_for_mirror};

#[cfg(test)]
#[path = "shard_test.rs"]
pub(super) mod test_shard;
#[cfg(test)]
#[path = "control_test.rs"]
mod tests;
