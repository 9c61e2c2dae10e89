//! What a node tells of itself.

mod histogram;
#[cfg(test)]
#[path = "lines_test.rs"]
pub(crate) mod lines;
pub mod log_level;
mod meter;
mod repeats;
pub(crate) mod text;

pub(crate) use histogram::Histogram;
pub(crate) use meter::{Counter, Meter};
pub use repeats::Repeats;
