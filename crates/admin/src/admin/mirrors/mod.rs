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

pub(crate) use failback::{FailbackTopic, cancel_failback, failback, failback_candidates};
pub(crate) use manage::{alter, change_state, create};
pub(crate) use overview::{Lag, MirrorView, Overview, TopicView, merge};
pub(crate) use requests::{change, describe, describe_one};
pub(crate) use switch::{SwitchedTopic, failover, promote};

/// The arguments of a promotion, a failover or a failback.
pub(crate) struct SwitchRequest {
    pub(crate) mirror: String,
    /// Topic names. `None` selects the whole mirror.
    pub(crate) topics: Option<Vec<String>>,
    pub(crate) dry_run: bool,
    pub(crate) timeout: Duration,
    /// Receives a line of progress every few seconds.
    pub(crate) on_progress: fn(&str),
}
