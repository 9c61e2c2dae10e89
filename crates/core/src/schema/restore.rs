//! The bodies of AlterRestore, and what the cluster metadata stores about a topic that is restored from a backup.
//!
//! Such a topic has the entry of a mirrored topic, without a mirror. See `docs/architecture/backup.md`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::mirror::TopicState;
use crate::types::{LeaderEpoch, Ms, Offset, TopicId};

/// Stands for the mirror in the entry of a restored topic. No mirror can have this name.
pub const RESTORE_MIRROR: &str = "(restore)";

/// DescribeConfigs reports this read-only setting for a topic that is being restored, so that a backup leaves the topic out.
pub const RESTORE_IN_PROGRESS: &str = "ottla.restore.in.progress";

/// What a topic is restored from. Every run with the same origin sends the same batches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrigin {
    /// The key of the point's manifest.
    pub point: String,
    /// The topic's name in the point.
    pub topic: String,
    /// The time that selects this point and the other points of the same restore.
    pub at: Ms,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Returns a [`RestoreTarget`].
    Describe,
    /// Returns a `MirrorCommandResult`. A change that is sent again changes only what is left to change.
    Change { change: RestoreChange, validate_only: bool },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RestoreChange {
    /// Creates read-only topics, as `Mirroring`.
    Begin(Vec<NewRestore>),
    /// From `Mirroring` to `Sealing`.
    Seal(Vec<TopicId>),
    /// From `Sealing` to `Stopped`, with the end of the restored batches in each partition.
    Finish(Vec<(TopicId, Vec<Offset>)>),
}

/// If the topic is being restored from the same point and topic already, only `configs` are applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewRestore {
    pub name: String,
    pub origin: RestoreOrigin,
    pub partition_count: i32,
    pub replication_factor: i16,
    /// The highest leader epoch of its batches.
    pub leader_epoch: LeaderEpoch,
    pub configs: BTreeMap<String, String>,
}

/// What the active controller knows about the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RestoreTarget {
    /// The brokers that can take replicas, including fenced ones.
    pub broker_count: usize,
    pub default_replication_factor: i16,
    /// The topics that the user may describe. `None` is a topic that was not created by a restore.
    pub topics: BTreeMap<String, Option<RestoredTopic>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RestoredTopic {
    pub id: TopicId,
    pub origin: RestoreOrigin,
    pub state: TopicState,
    pub replication_factor: i16,
}

/// Why a topic rejects a change.
pub fn being_restored(topic: &str) -> String {
    format!(
        "Topic {topic} is being restored from a backup, and is read-only until `ottla backup restore` has finished"
    )
}
