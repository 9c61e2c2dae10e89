//! The coordinator's part in mirroring a group. See `docs/architecture/mirroring.md`.
//!
//! Invariants:
//! * An offset is replaced only while no member owns its partition, and only if no client has committed it since the sender read it.
//! * A write applies only to the version of the group and the generations of the topics on which its sender based it.
//! * The hold is a record in the group's own partition, ordered with its offsets. The cluster metadata only reports it.

mod calls;
mod copy_back;
pub(super) mod hold;
pub mod new_copies;
pub(super) mod origin;
pub mod rpc;
pub mod share;
pub(super) mod state;
pub(super) mod withheld;

pub use calls::handle;
pub use copy_back::fetch_with_origins;
pub use state::{Accuracy, GroupMirror, MirrorPhase};

#[cfg(any(test, feature = "sim"))]
#[path = "fixture_test.rs"]
pub mod fixture;

#[cfg(test)]
#[path = "mirror_test.rs"]
mod tests;
