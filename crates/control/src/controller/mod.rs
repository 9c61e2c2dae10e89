//! The brain of the cluster, on the quorum's leader.
//!
//! [`decide`] turns a [`command::Command`] and the image into records (pure); [`service`] has them committed through
//! `quorum` and answers. Only the active controller decides; what it decided is applied everywhere alike. [`active`] is the
//! way to it, from wherever one is.

mod access_command;
pub mod active;
mod bound_command;
pub mod command;
pub mod decide;
mod disk_space;
mod events;
pub mod gone;
pub mod liveness;
mod mirror_events;
mod outage;
pub mod placement;
mod rack_watch;
#[cfg(any(test, feature = "sim"))]
#[path = "registration_test.rs"]
pub mod registration;
pub mod remote;
pub mod service;
mod stalls;
mod taken;
mod waits;

pub use access_command::AccessCommand;
pub use active::{ActiveController, Asker};
pub use bound_command::BoundCommand;
pub use command::{ApiError, Command, Reply};
pub use decide::Rules;
pub use events::ControllerStats;
pub use service::{ControllerConfig, ControllerError, ControllerHandle, start};
