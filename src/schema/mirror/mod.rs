//! The stored state of mirroring and the bodies of its private RPCs, all in JSON. See `docs/architecture/mirroring.md`.
//!
//! A field that a later release adds needs `#[serde(default)]`. Unknown fields are ignored.

mod commands;
mod state;
mod status;

pub(crate) use commands::*;
pub(crate) use state::*;
pub(crate) use status::*;
