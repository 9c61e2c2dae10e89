//! The stored goals of the balancer and the bodies of its private RPCs, all in JSON. See `docs/architecture/balancing.md`.
//!
//! A field that a later release adds needs `#[serde(default)]`. Unknown fields are ignored.

mod commands;
mod state;
mod status;

pub use commands::*;
pub use state::*;
pub use status::*;
