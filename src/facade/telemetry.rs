//! What a node tells of itself.

pub use ottla_core::telemetry::Repeats;
pub(crate) use ottla_core::telemetry::*;

/// The levels of this process's log, which can change while it runs (KIP-412).
pub mod log_level {
    pub(crate) use ottla_core::telemetry::log_level::*;
    pub use ottla_core::telemetry::log_level::{Level, current, set, set_with};
}
