//! The body of AlterMirror, which the active controller decides.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AbortedTransaction, Failure, GroupLocation, MirrorOptions, SourceConfig};
use crate::types::{LeaderEpoch, Ms, Offset, TopicId};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorCommand {
    pub mirror: String,
    pub validate_only: bool,
    pub change: MirrorChange,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MirrorChange {
    Create {
        source: SourceAccess,
        source_cluster_id: String,
        options: MirrorOptions,
    },
    Update {
        source: Option<SourceAccess>,
        options: Option<MirrorOptions>,
    },
    /// Deletes a mirror whose topics are all stopped or deleted.
    Delete,
    /// Removes what deleted mirrors have left, and lowers the feature level to 0. It ignores the mirror's name.
    Purge,
    /// Applies to the named topics, or else to the whole mirror.
    Topics {
        names: Option<Vec<String>>,
        action: TopicAction,
    },
    /// Puts existing local topics under the mirror, as `Fenced`. Each pair is a local topic id and the source's.
    Fence(Vec<(TopicId, TopicId)>),
    /// Makes `Fenced` topics ordinary topics again.
    Unfence(Vec<TopicId>),
    /// Moves `Fenced` topics to `Truncating`, with an offset for each partition.
    Truncate(Vec<(TopicVersion, Vec<Offset>)>),
    /// The changes that brokers request. They need `ClusterAction`.
    Broker(BrokerChange),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAccess {
    pub bootstrap_servers: String,
    pub config: SourceConfig,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicAction {
    Pause,
    /// Resumes a paused topic, or tries a failed one again.
    Resume {
        accept_gap: bool,
    },
    Forward {
        enabled: bool,
    },
    /// Starts `Draining`, which is abandoned after `timeout_ms`.
    Promote {
        timeout_ms: Ms,
    },
    Failover,
}

/// A local topic in the generation on which a change is based.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicVersion {
    pub id: TopicId,
    pub generation: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BrokerChange {
    AddTopics(Vec<SourceTopic>),
    Topics(Vec<(TopicVersion, TopicChange)>),
    /// Only ACLs that this mirror has added are removed.
    Acls {
        add: Vec<SourceAcl>,
        remove: Vec<SourceAcl>,
    },
    Groups(Vec<GroupChange>),
    /// The share groups that follow the source, each with its settings there. `None` forgets a group, and leaves its settings.
    ShareGroups(Vec<(String, Option<BTreeMap<String, String>>)>),
    SourceBrokers {
        found_through: String,
        addresses: Vec<String>,
    },
}

impl BrokerChange {
    /// The words before each changed name in the audit log. `None` for leader epochs and group locations, which are routine.
    pub fn audit_action(&self) -> Option<&'static str> {
        match self {
            BrokerChange::AddTopics(_) => Some("create topic"),
            BrokerChange::Topics(changes) => {
                changes.iter().any(|it| !matches!(it.1, TopicChange::RaiseEpochs(_))).then_some("alter topic")
            }
            BrokerChange::Acls { remove, .. } if remove.is_empty() => Some("add"),
            BrokerChange::Acls { add, .. } if add.is_empty() => Some("remove"),
            BrokerChange::Acls { .. } => Some("add or remove"),
            BrokerChange::ShareGroups(_) => Some("sync share group"),
            BrokerChange::Groups(_) | BrokerChange::SourceBrokers { .. } => None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    pub source_id: Option<TopicId>,
    pub partition_count: i32,
    pub replication_factor: i16,
    /// The highest leader epoch of its partitions.
    pub leader_epoch: LeaderEpoch,
    pub configs: BTreeMap<String, String>,
    /// The log end offset of each partition, or 0 where it is unknown.
    #[serde(default)]
    pub ends: Vec<Offset>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TopicChange {
    /// Increases the partition count to this.
    Grow(i32),
    /// `None` removes a setting.
    Configure(BTreeMap<String, Option<String>>),
    /// Raises the leader epoch of each partition that is not above this source epoch.
    RaiseEpochs(LeaderEpoch),
    Fail(Failure),
    /// From `Draining` to the previous state.
    AbandonPromotion,
    /// From `Draining` to `Sealing`.
    Seal,
    /// From `Sealing` to `Stopped`.
    Stop {
        offsets: Vec<Offset>,
        aborted: Vec<AbortedTransaction>,
    },
    /// From `Truncating` to `Mirroring`.
    Truncated,
}

/// An ACL binding, with the codes of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[doc(hidden)]
pub struct SourceAcl {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

/// Applies only if the stored location is `from`. `None` stands for a group that the mirror does not track.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupChange {
    pub group: String,
    pub from: Option<GroupLocation>,
    pub to: Option<GroupLocation>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MirrorCommandResult {
    /// The names of the topics or groups that changed. One that already was as requested is in neither list.
    pub changed: Vec<String>,
    /// The reason, by name, for each item that could not change. The others are applied regardless.
    pub rejected: BTreeMap<String, String>,
    /// The change did not fit into one metadata batch. Sending the command again continues it.
    pub has_more: bool,
}
