//! What replicas need besides, whoever leads.
//!
//! - `routine`: flushes, retention, checkpoints, closing. `cleaner`: compaction.
//! - `removal` holds tombstones until all replicas have compacted them, which `compaction_reports` finds out.
//! - `admission` checks a log before it can join the ISR.
//! - `scrubber` looks for records that have rotted; `damage` has them fetched again.
//! - `verification` checks batches before they are served.
//! - `tail_recovery` restores a truncated log from other replicas before it leads; `successor` hands the lead over if the log is corrupt.
//! - `moves` takes replicas to other log directories; `assignments` tells the controller which they lie in.
//! - `indexes` rebuilds missing indexes. `deleted_segments` finds files that were deleted under an open log.
//!
//! A feature is a type that borrows the partition. What it keeps for a whole broker is in a file of its own, which the partition may use.

pub(super) mod admission;
pub(super) mod admission_queue;
pub(super) mod assignment_queue;
mod assignments;
pub(super) mod cleaner;
pub(super) mod cleaner_stats;
mod compaction_reports;
pub(super) mod damage;
pub(super) mod deferred_elections;
mod deleted_segments;
pub(super) mod held_logs;
pub(super) mod indexes;
mod log_mover;
pub(super) mod move_registry;
pub(super) mod move_state;
pub(super) mod moves;
pub(super) mod peers;
mod removal;
pub(super) mod role_change;
mod routine;
mod scrubber;
pub(super) mod successions;
pub(super) mod successor;
pub(super) mod tail_recovery;
pub(super) mod verification;
