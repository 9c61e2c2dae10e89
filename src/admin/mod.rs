//! A Kafka client for the command-line tools. It uses only the public protocol, so it also works against Apache Kafka.
//!
//! [`AdminClient`] connects, negotiates versions and finds leaders and coordinators. Each other module has the operations on one kind of
//! resource, and returns data instead of printing it.

mod client;
pub(crate) mod cluster;
mod error;
mod routing;
mod settings;

pub(crate) use client::{AdminClient, Target};
pub(crate) use error::{AdminError, KafkaError};
pub(crate) use routing::CoordinatorKind;
pub(crate) use settings::{Address, ClientSettings};
