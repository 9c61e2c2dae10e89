//! What a node tells of itself.

mod histogram;
#[cfg(test)]
#[path = "lines_test.rs"]
pub(crate) mod lines;
pub mod log_level;
mod log_limiter;
mod meter;
// `api` exports the type, and the fuzzer leaves that module out.
#[cfg_attr(fuzzing, allow(unreachable_pub))]
pub(crate) mod rate_limit;
mod repeats;
pub(crate) mod text;

pub(crate) use histogram::Histogram;
pub(crate) use log_limiter::LogLimiter;
pub(crate) use meter::{Counter, Meter};
pub use repeats::Repeats;
