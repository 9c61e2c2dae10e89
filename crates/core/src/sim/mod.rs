//! The simulated parts of [`crate::env::Env`], which the simulator and the unit tests of every crate run on.

pub mod clock;
pub(crate) mod descriptors;
pub mod disk;
pub mod net;
pub mod store;
