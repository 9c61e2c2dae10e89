//! Creates, describes and switches mirrors. See `docs/reference/mirroring.md`.

mod access_check;
mod common_prefix;
mod dead_letter_check;
mod diverged;
mod failback;
mod failback_check;
mod failback_effects;
mod failback_gaps;
mod failback_scope;
mod hidden_topics;
mod log_reader;
mod manage;
#[cfg(test)]
mod mirrors_test;
mod omissions;
mod overview;
mod promotion_check;
mod readiness;
mod record_check;
mod requests;
mod reverse_options;
mod saved_access;
mod share_rewind;
mod switch;
mod verify;
mod waiting;

use std::time::Duration;

pub use failback::{FailbackTopic, cancel_failback, failback, failback_candidates};
pub use manage::{alter, change_state, create};
#[doc(hidden)]
pub use omissions::FIRST_COPY_MS;
pub use overview::{Lag, MirrorView, Overview, TopicView, merge};
pub use requests::{change, describe, describe_one};
pub use switch::{SwitchedTopic, failover, promote};
pub use verify::logs::{BatchVisitor, ClusterLogs, LogRead};
pub use verify::report::{Finding, FindingKind, Progress, Verification};
pub use verify::{VerifyRequest, verify};

/// The arguments of a promotion, a failover or a failback.
pub struct SwitchRequest {
    pub mirror: String,
    /// Topic names. `None` selects the whole mirror.
    pub topics: Option<Vec<String>>,
    pub dry_run: bool,
    /// A promotion or a failback continues although its verification finds differences, or fails.
    pub accepts_differences: bool,
    /// Like `accepts_differences`, but only for the findings about ACLs.
    pub accepts_acl_differences: bool,
    pub timeout: Duration,
    /// Receives a line of progress every few seconds.
    pub on_progress: fn(&str),
}

/// The result of a promotion, a failover or a failback.
pub struct Switched<T> {
    pub topics: Vec<T>,
    /// What stays missing, stale or unchecked.
    pub warnings: Vec<String>,
}
