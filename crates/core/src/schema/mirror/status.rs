//! The bodies of DescribeMirrors and CheckMirrorSource.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AbortedTransaction, GroupLocation, Mirror, MirrorOptions, MirroredTopic, SourceAccess};
use crate::types::{LeaderEpoch, Ms, NodeId, Offset};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MirrorQuery {
    /// `None` selects all mirrors, and also the stopped topics of deleted mirrors.
    pub(crate) mirror: Option<String>,
    /// `None` selects all topics.
    pub(crate) topics: Option<Vec<String>>,
}

/// One broker's metadata, and the progress of the work that it does itself. A client merges the reports of all brokers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BrokerMirrorReport {
    pub(crate) metadata_offset: Offset,
    pub(crate) mirrors: Vec<MirrorReport>,
    pub(crate) topics: Vec<TopicReport>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MirrorReport {
    pub(crate) mirror: Mirror,
    /// The broker that syncs topics, settings, ACLs and groups.
    pub(crate) coordinator: Option<NodeId>,
    /// Set by that broker only.
    pub(crate) sync: Option<SyncStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TopicReport {
    pub(crate) name: String,
    pub(crate) topic: MirroredTopic,
    pub(crate) partition_count: i32,
    /// The partitions that this broker leads.
    pub(crate) partitions: Vec<PartitionStatus>,
}

/// A leader's progress. `None` means unknown. Times are ages, so that the reader's clock does not matter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartitionStatus {
    pub(crate) partition: i32,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
    pub(crate) high_watermark: Offset,
    /// The source's high watermark at the last contact.
    pub(crate) source_end: Option<Offset>,
    pub(crate) contact_age_ms: Option<Ms>,
    /// How long ago the copy last had all of the source's records, or else the age of the last copied record.
    pub(crate) lag_ms: Option<Ms>,
    pub(crate) bytes_per_second: u64,
    /// Offsets per second by which the lag shrinks.
    pub(crate) catch_up_rate: Option<f64>,
    /// The time since the source's end last grew by a batch that was not forwarded, or since this leader began to watch.
    pub(crate) quiet_ms: Option<Ms>,
    pub(crate) open_transactions: Vec<AbortedTransaction>,
    /// The error that the leader is retrying.
    pub(crate) error: Option<String>,
    /// Set when the leader has finished its part of `Draining`, `Sealing`, `Fenced` or `Truncating`.
    pub(crate) done: Option<StepDone>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepDone {
    pub(crate) generation: i64,
    /// The committed end of the log. In `Sealing` it excludes the abort markers.
    pub(crate) offset: Offset,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SyncStatus {
    /// The time since the last complete sync of topics, and of groups.
    pub(crate) topics_age_ms: Option<Ms>,
    pub(crate) groups_age_ms: Option<Ms>,
    /// The errors that are being retried. No topic or group is named before the first colon.
    pub(crate) errors: Vec<String>,
    /// The reason, by name, for each selected source topic that is not mirrored.
    pub(crate) skipped_topics: BTreeMap<String, String>,
    /// The number of offsets, by topic, that the source has gained since a promotion.
    pub(crate) written_after_promotion: BTreeMap<String, i64>,
    /// What the pending or last abandoned promotion waited for, by topic.
    pub(crate) promotion_blockers: BTreeMap<String, String>,
    /// SCRAM users of the source that this cluster lacks.
    pub(crate) missing_users: Vec<String>,
    pub(crate) groups: Vec<GroupStatus>,
    /// The topics that are read at the source by a group that the user may not describe.
    #[serde(default)]
    pub(crate) read_by_hidden_groups: Vec<String>,
    /// The report omits copies that the user may not describe.
    #[serde(default)]
    pub(crate) has_hidden_topics: bool,
}

impl SyncStatus {
    /// The start of each error and promotion blocker that names a group.
    pub(crate) const GROUP_ERROR: &'static str = "Cannot sync a group";
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    pub(crate) group: String,
    pub(crate) location: GroupLocation,
    /// The mirrored topics that it reads.
    pub(crate) topics: Vec<String>,
    pub(crate) source_members: u32,
    pub(crate) local_members: u32,
    /// The partitions whose source offset is ahead of the copy.
    pub(crate) clamped_partitions: u32,
    pub(crate) error: Option<String>,
}

/// Asks a broker to connect to a source and to check its rights there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SourceCheck {
    pub(crate) mirror: String,
    /// `None` uses the stored settings of `mirror`.
    pub(crate) source: Option<SourceAccess>,
    pub(crate) options: MirrorOptions,
    /// Also checks the right to write.
    pub(crate) for_forwarding: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SourceCheckResult {
    pub(crate) cluster_id: String,
    /// The partition count of each selected topic.
    pub(crate) topics: BTreeMap<String, i32>,
    /// Selected topics whose name is taken in this cluster by a topic outside the mirror.
    pub(crate) conflicts: Vec<String>,
    /// Each of these prevents mirroring, such as a missing right.
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
}
