//! What the cluster metadata stores about mirrors.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::TopicVersion;
use crate::schema::restore::RestoreOrigin;
use crate::types::{LeaderEpoch, Ms, Offset, ProducerId, TopicId};

/// The most aborted transactions that the entry of one topic lists.
pub const ABORTED_MAX: usize = 10_000;

/// A link to a source cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub name: String,
    pub bootstrap_servers: String,
    /// Some advertised addresses of the source, which stand in for bootstrap servers that are down.
    #[serde(default)]
    pub source_brokers: Vec<String>,
    pub source_cluster_id: String,
    pub options: MirrorOptions,
    /// The state in which new source topics start: mirroring, paused or forwarding. `None` after a switch of the whole mirror, which ends
    /// discovery and the ACL sync.
    pub new_topics: Option<TopicState>,
    pub created_at: Ms,
}

/// The client properties for the source. They are secret: no response or log line contains a value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceConfig(pub BTreeMap<String, String>);

impl std::fmt::Debug for SourceConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// What a mirror copies, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOptions {
    pub topics: NameFilter,
    pub groups: NameFilter,
    pub copy_acls: bool,
    /// Bytes per second for the whole mirror.
    pub throttle: Option<u64>,
    /// Keeps records that the source deletes, until the local retention expires.
    pub keep_deleted: bool,
    /// The timestamp of the first record to copy. `None` copies from the log start offset.
    pub start_at: Option<Ms>,
}

/// Regular expressions that must match a whole name. An empty `include` matches every name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameFilter {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

/// The state of a mirrored topic. Only `Stopped` accepts local appends from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum TopicState {
    /// Leaders copy from the source.
    Mirroring,
    /// Leaders do not copy.
    Paused,
    /// Leaders copy, and send produced batches to the source.
    Forwarding,
    /// A promotion is pending: leaders hold produces and copy the remaining records.
    Draining,
    /// Copying has ended for good: leaders hold produces and abort open transactions.
    Sealing,
    /// The topic is writable.
    Stopped,
    /// Copying stopped for a cause that needs an operator.
    Failed,
    /// A failback has stopped the writes to a local topic, so that its diverged records can be saved.
    Fenced,
    /// Leaders truncate the diverged records of a failback.
    Truncating,
}

impl TopicState {
    /// The name in JSON and in messages.
    pub fn name(self) -> &'static str {
        match self {
            TopicState::Mirroring => "MIRRORING",
            TopicState::Paused => "PAUSED",
            TopicState::Forwarding => "FORWARDING",
            TopicState::Draining => "DRAINING",
            TopicState::Sealing => "SEALING",
            TopicState::Stopped => "STOPPED",
            TopicState::Failed => "FAILED",
            TopicState::Fenced => "FENCED",
            TopicState::Truncating => "TRUNCATING",
        }
    }

    /// True if leaders fetch from the source.
    pub fn is_copying(self) -> bool {
        matches!(self, TopicState::Mirroring | TopicState::Forwarding | TopicState::Draining)
    }

    /// True until the switch: the log gets no batch of a local leader epoch.
    pub fn is_copy(self) -> bool {
        !matches!(self, TopicState::Sealing | TopicState::Stopped)
    }
}

/// The mirroring state of a local topic, which has the source topic's name and an id of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    pub id: TopicId,
    pub mirror: String,
    pub source_cluster_id: String,
    /// `None` if the source has no topic ids.
    pub source_id: Option<TopicId>,
    pub state: TopicState,
    /// Increases with each change of `state`. A broker's command or report for another generation is void.
    pub generation: i64,
    /// When the topic joined the mirror.
    #[serde(default)]
    pub created_at: Ms,
    pub changed_at: Ms,
    /// In `Draining`, `Paused` and `Failed`: the state to return to.
    pub previous: Option<TopicState>,
    /// In `Draining`: when the promotion is abandoned.
    pub deadline: Option<Ms>,
    pub failure: Option<Failure>,
    /// The operator has accepted that the copy skips the records which the source deleted before this generation.
    pub accepts_gap: bool,
    /// The copied keys that the operator has set here. The mirror does not change them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub local_settings: BTreeSet<String>,
    /// By partition, the source's log end offset when the copy was created. The records below it are the first copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub initial_ends: Vec<Offset>,
    /// In `Sealing` and `Stopped`.
    pub switch: Option<Switch>,
    /// By partition. In `Stopped`, the end of the copied records. In `Truncating`, the offset to truncate to. Otherwise empty.
    pub offsets: Vec<Offset>,
    /// Set if the topic is a copy of a backup. It then belongs to no mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreOrigin>,
}

impl MirroredTopic {
    pub fn version(&self) -> TopicVersion {
        TopicVersion { id: self.id, generation: self.generation }
    }

    /// The state in which the topic copies, or would copy after an interruption.
    pub fn running_state(&self) -> TopicState {
        self.previous.unwrap_or(self.state)
    }

    /// The next generation, in a `state` from which the topic can return.
    pub fn interrupted(&self, state: TopicState, now: Ms) -> MirroredTopic {
        MirroredTopic { previous: Some(self.running_state()), ..self.entering(state, now) }
    }

    /// The next generation of an entry that may be outdated. It neither copies nor truncates until an operator says so.
    pub fn suspended(&self, now: Ms) -> MirroredTopic {
        match self.state {
            state if state.is_copying() => self.interrupted(TopicState::Paused, now),
            TopicState::Truncating => self.entering(TopicState::Fenced, now),
            _ => MirroredTopic { generation: self.generation + 1, ..self.clone() },
        }
    }

    /// The next generation, in `state` and without the fields that belong to the present state.
    pub fn entering(&self, state: TopicState, now: Ms) -> MirroredTopic {
        MirroredTopic {
            state,
            generation: self.generation + 1,
            changed_at: now,
            previous: None,
            deadline: None,
            failure: None,
            accepts_gap: false,
            switch: None,
            offsets: Vec::new(),
            ..self.clone()
        }
    }
}

/// How a topic stopped being a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub is_failover: bool,
    /// Every copied batch has a lower leader epoch, and no local batch has.
    pub first_local_epoch: LeaderEpoch,
    /// In `Stopped`: the transactions that a failover aborted.
    pub aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTransaction {
    pub partition: i32,
    pub producer_id: ProducerId,
    pub first_offset: Offset,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub cause: FailureCause,
    /// Names the partition and the offsets.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum FailureCause {
    SourceTruncated,
    SourceDeleted,
    SourceRecreated,
    /// Another cluster responds at the source's address.
    SourceReplaced,
    /// The source deleted records before they were copied, and the copy should have kept them.
    RecordsMissed,
    /// The copy of a compacted topic fell behind by more than `delete.retention.ms`.
    TombstonesMissed,
    /// The source returned a batch that is corrupt or has an unsupported format.
    InvalidBatch,
}

/// Which cluster a consumer group reads from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum GroupLocation {
    /// Its offsets are copied from the source, and its local members wait.
    Source,
    /// It has moved. Its offsets are not overwritten.
    Local,
}
