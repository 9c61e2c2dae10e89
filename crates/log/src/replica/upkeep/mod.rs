//! What replicas need besides, whoever leads.
//!
//! - `routine`: flushes, retention, checkpoints, closing. `cleaner`: compaction.
//! - `scrubber` looks for records that have rotted; `damage` has them fetched again.
//! - `verification` checks batches before they are served.
//! - `tail_recovery` restores a truncated log from other replicas before it leads; `successor` hands the lead over if the log is corrupt.
//! - `moves` takes replicas to other log directories; `assignments` tells the controller which they lie in.

pub(super) mod assignments;
pub(super) mod cleaner;
pub(super) mod damage;
pub(super) mod moves;
mod routine;
mod scrubber;
pub(super) mod successor;
pub(super) mod tail_recovery;
mod verification;
