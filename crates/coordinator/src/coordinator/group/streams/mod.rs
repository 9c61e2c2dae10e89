//! Streams groups (KIP-1071): the coordinator gives out the tasks of a Kafka Streams application.
//!
//! [`state`] is what the topic says of a group, [`member`] of a member, [`record`] how it stands there. Who joins brings the
//! application's topology; [`topics`] looks what it needs of the cluster. A [`heartbeat`] becomes a [`step`]: who the member
//! is, the group's epoch, the target ([`assign`]) where the epoch asks for one, and the member's way there ([`reconcile`]).
//! [`live`] is what is not in the topic, with the [`description`] of the topology; [`endpoints`] tells members where each other's state is found.

mod assign;
pub mod command;
pub mod description;
pub mod endpoints;
pub(super) mod heartbeat;
pub mod live;
pub mod member;
pub(super) mod offsets;
mod reconcile;
pub mod record;
#[cfg(test)]
mod resend_test;
mod said;
mod settings;
pub mod state;
mod status;
pub(super) mod step;
pub mod tasks;
pub(super) mod tombstones;
pub mod topics;
pub mod turn;

/// Kafka's name for the assignor that there is.
pub const ASSIGNOR: &str = "sticky";

pub use record::{Change, StreamsRecord, Topology};
pub use settings::StreamsConfigs;
pub use state::StreamsGroup;
pub use status::Status;
