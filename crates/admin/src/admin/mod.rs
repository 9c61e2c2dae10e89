//! A Kafka client for the command-line tools. It also works against Apache Kafka, except where it calls a private RPC.
//!
//! [`AdminClient`] connects, negotiates versions and finds leaders and coordinators. Each other module has the operations on one kind of
//! resource, and returns data instead of printing it.

pub(crate) mod acls;
pub(crate) mod activity;
pub(crate) mod apply;
mod balance_plan;
#[cfg(test)]
mod balance_plan_test;
mod client;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod consumer;
pub(crate) mod data_loss;
pub(crate) mod deleted_topics;
pub(crate) mod elections;
mod error;
pub(crate) mod explain;
mod failover;
pub(crate) mod features;
mod fetching;
pub(crate) mod group_control;
mod group_member;
pub(crate) mod group_offsets;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod items;
mod leaders;
pub(crate) mod log_dirs;
pub(crate) mod mirrors;
pub(crate) mod offsets_file;
pub(crate) mod partition_states;
pub(crate) mod producer;
pub(crate) mod quotas;
pub(crate) mod reassignment;
pub(crate) mod record;
pub(crate) mod rejections;
mod routing;
#[cfg(feature = "schema-registry")]
pub(crate) mod schemas;
pub(crate) mod segment_scan;
mod settings;
pub(crate) mod source_config;
pub(crate) mod text;
pub(crate) mod throttles;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod voters;

pub(crate) use client::{AdminClient, Dialed, Dialer, Target};
pub(crate) use error::{AdminError, KafkaError};
pub(crate) use routing::CoordinatorKind;
pub(crate) use settings::{Address, ClientSettings};

pub(crate) use crate::config::units;
