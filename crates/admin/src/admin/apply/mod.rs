//! Reconciles topics, users, ACLs and quotas with a file.
//!
//! `document` parses the text, `manifest` reads the desired state from it, and `plan` compares that with the cluster and validates the
//! resulting changes. Only [`Change::execute`] alters the cluster.

mod change;
mod document;
mod lockout;
mod manifest;
mod plan;

pub use change::{Change, Difference};
pub use manifest::{Manifest, Secrets};
pub use plan::{Plan, Planner};

use super::AdminError;

/// A place in the file. Both numbers start at 1.
#[derive(Clone, Copy, Debug)]
pub struct Position {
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
