//! A Kafka client for the command-line tools. It uses only the public protocol, so it also works against Apache Kafka.
//!
//! [`AdminClient`] connects, negotiates versions and finds leaders and coordinators. Each other module has the operations on one kind of
//! resource, and returns data instead of printing it.

pub(crate) mod acls;
mod client;
pub(crate) mod configs;
mod error;
pub(crate) mod group_offsets;
pub(crate) mod groups;
pub(crate) mod items;
pub(crate) mod quotas;
mod routing;
mod settings;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;

pub(crate) use client::{AdminClient, Target};
pub(crate) use error::{AdminError, KafkaError};
pub(crate) use routing::CoordinatorKind;
pub(crate) use settings::{Address, ClientSettings};
