//! The bodies of DescribeMirrors and CheckMirrorSource.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{AbortedTransaction, GroupLocation, Mirror, MirrorOptions, MirroredTopic, SourceAccess};
use crate::types::{LeaderEpoch, Ms, NodeId, Offset, PartitionIndex, TopicId};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MirrorQuery {
    /// `None` selects all mirrors, and also the stopped topics of deleted mirrors.
    pub mirror: Option<String>,
    /// `None` selects all topics.
    pub topics: Option<Vec<String>>,
}

/// One broker's metadata, and the progress of the work that it does itself. A client merges the reports of all brokers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BrokerMirrorReport {
    pub metadata_offset: Offset,
    pub mirrors: Vec<MirrorReport>,
    pub topics: Vec<TopicReport>,
    /// The broker serves ReadMirrorSource and DescribeLogGaps. An older release would close the connection.
    #[serde(default)]
    pub supports_verification: bool,
    /// The broker hides its copies from the cluster that they come from, so that opposite mirrors may both copy ACLs.
    #[serde(default)]
    pub supports_opposite_mirrors: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorReport {
    pub mirror: Mirror,
    /// The broker that syncs topics, settings, ACLs and groups.
    pub coordinator: Option<NodeId>,
    /// Set by that broker only.
    pub sync: Option<SyncStatus>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TopicReport {
    pub name: String,
    pub topic: MirroredTopic,
    pub partition_count: i32,
    /// The partitions that this broker leads.
    pub partitions: Vec<PartitionStatus>,
}

/// A leader's progress. `None` means unknown. Times are ages, so that the reader's clock does not matter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub partition: i32,
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// The source's high watermark at the last contact.
    pub source_end: Option<Offset>,
    pub contact_age_ms: Option<Ms>,
    /// How long ago the copy last had all of the source's records, or else the age of the last copied record.
    pub lag_ms: Option<Ms>,
    pub bytes_per_second: u64,
    /// Offsets per second by which the lag shrinks.
    pub catch_up_rate: Option<f64>,
    /// The time since the source's end last grew by a batch that was not forwarded, or since this leader began to watch.
    pub quiet_ms: Option<Ms>,
    pub open_transactions: Vec<AbortedTransaction>,
    /// The number of offsets that this leader has skipped because the source had deleted them, and the last such range.
    #[serde(default)]
    pub skipped_offsets: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_gap: Option<Range<Offset>>,
    /// The error that the leader is retrying.
    pub error: Option<String>,
    /// Set when the leader has finished its part of `Draining`, `Sealing`, `Fenced` or `Truncating`.
    pub done: Option<StepDone>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepDone {
    pub generation: i64,
    /// The committed end of the log. In `Sealing` it excludes the abort markers.
    pub offset: Offset,
    pub aborted: Vec<AbortedTransaction>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SyncStatus {
    /// The time since the last complete sync of topics, and of groups.
    pub topics_age_ms: Option<Ms>,
    pub groups_age_ms: Option<Ms>,
    /// The time since the last ACL sync began, if it found nothing to add or remove.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settled_acls_age_ms: Option<Ms>,
    /// The errors that are being retried.
    pub errors: Vec<SyncError>,
    /// The one of `errors` that keeps the ACLs from being copied. An older release omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acl_error: Option<SyncError>,
    /// The reason, by name, for each selected source topic that is not mirrored.
    pub skipped_topics: BTreeMap<String, String>,
    /// The number of offsets, by topic, that the source has gained since a promotion.
    pub written_after_promotion: BTreeMap<String, i64>,
    /// What the pending or last abandoned promotion waited for, by topic.
    pub promotion_blockers: BTreeMap<String, SyncError>,
    /// SCRAM users of the source that this cluster lacks.
    pub missing_users: Vec<String>,
    /// The source's memberships in groups of users that this cluster lacks, as `USER in Group:NAME`, if the mirror copies ACLs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_memberships: Vec<String>,
    /// The memberships that only this cluster has, in the groups that the copied ACLs name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_memberships: Vec<String>,
    pub groups: Vec<GroupStatus>,
    /// The topics that are read at the source by a group that the user may not describe.
    #[serde(default)]
    pub read_by_hidden_groups: Vec<String>,
    /// The report omits copies that the user may not describe.
    #[serde(default)]
    pub has_hidden_topics: bool,
    /// The selected groups, by name, with offsets that are not copied.
    #[serde(default)]
    pub skipped_groups: BTreeMap<String, SkippedGroup>,
    /// The number of offsets, by topic, that the source has above a high watermark that stands still. No consumer can read them yet.
    #[serde(default)]
    pub above_high_watermark: BTreeMap<String, i64>,
    /// The groups, by name, whose offsets on the source's copies of local topics are not copied back.
    #[serde(default)]
    pub groups_not_copied_back: BTreeMap<String, SkippedGroup>,
    #[serde(default)]
    pub schemas: SchemaComparison,
}

impl SyncStatus {
    /// What an operator must do because a mirror does not copy the lists of users in groups.
    pub fn membership_notes(&self) -> impl Iterator<Item = String> {
        let notes = [
            (
                "Add these memberships of the source with `ottla users join`, or neither their grants nor their denials apply",
                &self.missing_memberships,
            ),
            (
                "The source lacks these memberships. If they were revoked there, remove them with `ottla users leave`",
                &self.extra_memberships,
            ),
        ];
        notes
            .into_iter()
            .filter(|it| !it.1.is_empty())
            .map(|(note, all)| format!("{note}: {}", all.join(", ")))
    }
}

/// How the source's schema registry relates to this cluster's, if neither is a copy of the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemaComparison {
    /// The number of ids that name one schema at the source and another one here.
    pub clashes: usize,
    /// The first few of those ids.
    pub first_ids: Vec<i32>,
    /// Why the last comparison failed. The other fields are then those of the one before.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedGroup {
    pub reason: String,
    /// The topics whose offsets are missing or stale. It is empty if the source does not report them.
    pub topics: Vec<String>,
}

/// A failure of a mirror's coordinator. A response has it as one text, which becomes the `summary` of its reader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct SyncError {
    /// Every user of the report may see it.
    pub summary: String,
    /// It may name any topic of the mirror.
    pub cause: Option<String>,
    /// The cause names a group.
    pub names_group: bool,
}

impl SyncError {
    pub fn new(summary: impl Into<String>, cause: String) -> SyncError {
        SyncError { summary: summary.into(), cause: Some(cause), names_group: false }
    }
}

impl std::fmt::Display for SyncError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.summary)?;
        self.cause.as_ref().map_or(Ok(()), |cause| write!(f, ": {cause}"))
    }
}

impl From<String> for SyncError {
    fn from(summary: String) -> SyncError {
        SyncError { summary, ..SyncError::default() }
    }
}

impl From<SyncError> for String {
    fn from(error: SyncError) -> String {
        error.to_string()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupStatus {
    pub group: String,
    pub location: GroupLocation,
    /// The mirrored topics that it reads.
    pub topics: Vec<String>,
    pub source_members: u32,
    pub local_members: u32,
    /// The partitions whose source offset is ahead of the copy.
    pub clamped_partitions: u32,
    /// The partitions in which a `Local` group has not moved on from the source's offset, so that it must not be ahead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unmoved_partitions: BTreeMap<TopicId, Vec<PartitionIndex>>,
    pub error: Option<String>,
}

/// Asks a broker to connect to a source and to check its rights there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceCheck {
    pub mirror: String,
    /// `None` uses the stored settings of `mirror`.
    pub source: Option<SourceAccess>,
    pub options: MirrorOptions,
    /// Also checks the right to write.
    pub for_forwarding: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SourceCheckResult {
    pub cluster_id: String,
    /// The partition count of each selected topic.
    pub topics: BTreeMap<String, i32>,
    /// Selected topics whose name is taken in this cluster by a topic outside the mirror.
    pub conflicts: Vec<String>,
    /// Each of these prevents mirroring, such as a missing right.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}
