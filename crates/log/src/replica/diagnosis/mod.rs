//! What replicas report to operators: metrics, `ottla explain` and the diagnosis of the cluster.

mod activity;
pub(super) mod conditions;
pub(super) mod known;
pub(super) mod status;
mod unreadable;
