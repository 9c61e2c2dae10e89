//! The stored format, which `docs/reference/backup-format.md` specifies.
//!
//! A [`Manifest`] lists index pages, an [`IndexPage`] lists data objects and their chunks, and a chunk is a run of unchanged batches. Objects
//! are never overwritten. A field that a later release adds needs `#[serde(default)]`, and unknown fields are ignored.

mod checks;
mod data;
mod envelope;
mod index;
mod keys;
mod manifest;

pub use data::*;
pub use envelope::*;
pub use index::*;
pub use keys::*;
pub use manifest::*;
