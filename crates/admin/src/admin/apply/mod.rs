//! Reconciles topics, users and their groups, ACLs, quotas, group settings and broker defaults with files, and exports them as such a file.
//!
//! `sources` finds the files, `document` parses their text, and `manifest` and `strimzi` read the desired state from it. `plan` and `settings` compare
//! that with the cluster and validate the resulting changes; `scope`, `prune` and `lockout` limit what it deletes. Only
//! [`Change::execute`] alters the cluster. A [replication factor](Change::replication_factor) is left to the caller, because it can take hours.

mod change;
mod document;
mod export;
mod fields;
mod kustomization;
mod lockout;
mod manifest;
mod plan;
mod prune;
mod replication;
mod scope;
mod settings;
mod sources;
mod strimzi;
mod topic_policy;
mod user_groups;

pub use change::{Change, Difference};
pub use export::Export;
pub use manifest::{Manifest, Secrets};
pub use plan::{Plan, Planner};
pub use prune::is_streams_topic;
pub use sources::{FILE_BYTES_MAX, Sources};

use super::AdminError;

/// A place in one of the [`Sources`]. Lines and columns start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    file: usize,
    pub line: usize,
    pub column: usize,
}

impl Position {
    fn error(self, why: impl Into<String>) -> ApplyError {
        ApplyError { at: Some(self), cause: AdminError::Usage(why.into()) }
    }
}

/// A failure before the first change. It has a position if the file is the cause.
#[derive(Debug)]
pub struct ApplyError {
    pub at: Option<Position>,
    pub cause: AdminError,
}

impl From<AdminError> for ApplyError {
    fn from(cause: AdminError) -> ApplyError {
        ApplyError { at: None, cause }
    }
}

#[cfg(test)]
#[path = "apply_test.rs"]
mod tests;
