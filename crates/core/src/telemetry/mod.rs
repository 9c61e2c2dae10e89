//! What a node tells of itself.

mod histogram;
#[cfg(any(test, feature = "sim"))]
#[path = "lines_test.rs"]
pub mod lines;
pub mod log_level;
mod log_limiter;
mod meter;
pub mod rate_limit;
pub mod recent_lines;
mod repeats;
pub mod text;

pub use histogram::Histogram;
pub use log_limiter::LogLimiter;
pub use meter::{Counter, Meter};
pub use repeats::Repeats;
