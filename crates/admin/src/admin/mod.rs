//! A Kafka client for the command-line tools. It also works against Apache Kafka, except where it calls a private RPC.
//!
//! [`AdminClient`] connects, negotiates versions and finds leaders and coordinators. Each other module has the operations on one kind of
//! resource, and returns data instead of printing it.

pub mod acls;
pub mod activity;
pub mod apply;
pub mod balance;
mod client;
pub mod cluster;
pub mod configs;
pub mod consumer;
pub mod data_loss;
pub mod dead_letters;
pub mod deleted_topics;
pub mod doubts;
pub mod elections;
mod error;
pub mod explain;
mod failover;
pub mod features;
mod fetching;
pub mod group_control;
mod group_member;
pub mod group_offsets;
pub mod groups;
pub mod health;
pub mod items;
mod leaders;
pub mod log_dirs;
pub mod mirrors;
pub mod offsets_file;
mod offsets_topic;
pub mod partition_states;
pub mod producer;
pub mod proxy;
pub mod queues;
pub mod quotas;
pub mod rack_loss;
pub mod reassignment;
pub mod record;
pub mod redeliver;
pub(crate) mod rejections;
pub mod requests;
mod routing;
pub mod runbooks;
#[cfg(feature = "schema-registry")]
pub mod schemas;
pub mod segment_scan;
mod settings;
pub mod share_consumer;
pub mod share_reader;
pub mod source_config;
pub mod text;
pub mod throttles;
pub mod topic_policy;
pub mod topics;
pub mod transactions;
pub mod user_groups;
pub mod users;
pub mod voters;

pub use client::{AdminClient, CLIENT_SOFTWARE_NAME, DEFAULT_CLIENT_ID, Dialed, Dialer, Target};
pub use error::{AdminError, KafkaError};
pub use routing::CoordinatorKind;
pub use settings::{Address, ClientSettings};

pub use crate::config::units;
