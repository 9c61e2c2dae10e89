//! What a node tells of itself.

#[cfg(test)]
#[path = "lines_test.rs"]
pub(crate) mod lines;
pub mod log_level;
mod repeats;
pub(crate) mod text;

pub use repeats::Repeats;
