//! Creates, describes and switches mirrors. See `docs/reference/mirroring.md`.

mod common_prefix;
mod diverged;
mod failback;
mod log_reader;
mod manage;
#[cfg(test)]
mod mirrors_test;
mod overview;
mod readiness;
mod record_check;
mod requests;
mod switch;
mod waiting;

use std::time::Duration;

pub use failback::{FailbackTopic, cancel_failback, failback, failback_candidates};
pub use manage::{alter, change_state, create};
pub use overview::{Lag, MirrorView, Overview, TopicView, merge};
pub use requests::{change, describe, describe_one};
pub use switch::{SwitchedTopic, failover, promote};

/// The arguments of a promotion, a failover or a failback.
pub struct SwitchRequest {
    pub mirror: String,
    /// Topic names. `None` selects the whole mirror.
    pub topics: Option<Vec<String>>,
    pub dry_run: bool,
    pub timeout: Duration,
    /// Receives a line of progress every few seconds.
    pub on_progress: fn(&str),
}
