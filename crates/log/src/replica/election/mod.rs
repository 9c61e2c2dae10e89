//! What an elected replica does before it leads.
//!
//! - `tail_recovery` restores a truncated log from the other replicas. `deferred_elections` tracks the replicas that do not lead yet.
//! - `successor` hands the leadership over if the log is corrupt. `successions` tracks those searches.
//! - `role_change` lets other modules wait for the role.

pub(super) mod deferred_elections;
pub(super) mod role_change;
pub(super) mod successions;
pub(super) mod successor;
pub(super) mod tail_recovery;
