//! What a source tells a mirror about the things that it has copied itself, so that opposite mirrors do not copy each other's copies.
//!
//! Kafka and older releases ignore these requests, and return everything as their own.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Ms, Offset, PartitionIndex, TopicId};

/// In a Metadata request for all topics and in DescribeAcls, the id of the sender's cluster. The response omits the copies of that
/// cluster's topics and ACLs.
const OMIT_COPIES_TAG: i32 = 10_009;
/// In a group of an OffsetFetch response, its [`OffsetOrigins`] as JSON.
pub const OFFSET_ORIGINS_TAG: i32 = 10_010;
/// The member epoch with which OffsetFetch asks for [`OFFSET_ORIGINS_TAG`]. Without a member id, any negative epoch means an admin client.
pub const OFFSET_ORIGINS_EPOCH: i32 = -10_010;

/// The tagged fields of a request whose response omits what was copied from `cluster_id`.
pub fn omit_copies_of(cluster_id: &str) -> BTreeMap<i32, Bytes> {
    BTreeMap::from([(OMIT_COPIES_TAG, Bytes::copy_from_slice(cluster_id.as_bytes()))])
}

/// The reverse of [`omit_copies_of`].
pub fn omitted_cluster(tagged_fields: &BTreeMap<i32, Bytes>) -> Option<&str> {
    std::str::from_utf8(tagged_fields.get(&OMIT_COPIES_TAG)?).ok()
}

/// Where the offsets of one group come from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OffsetOrigins {
    /// The sources of this cluster's mirrors.
    pub mirrored_clusters: BTreeSet<String>,
    /// The clusters whose group of this name the group has followed.
    pub followed_clusters: BTreeSet<String>,
    /// By topic, the offsets that a mirror has copied back from a copy of the topic.
    pub copied_back: BTreeMap<String, BTreeSet<PartitionIndex>>,
    /// By topic, the offsets that clients have committed on copies.
    pub commits_on_copies: BTreeMap<String, CommitsOnCopy>,
    /// By topic, the time since each commit on a writable topic. It is empty unless the group has followed another cluster's.
    pub commit_ages_ms: BTreeMap<String, BTreeMap<PartitionIndex, Ms>>,
    /// The originals of the copies that `commits_on_copies` omits, because the user may not describe them.
    pub hidden_originals: BTreeSet<TopicId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitsOnCopy {
    /// The id of the topic in the cluster that it is copied from.
    pub original: TopicId,
    /// The time since each commit. Ages can be compared between clusters whose clocks differ.
    pub ages_ms: BTreeMap<PartitionIndex, Ms>,
}

impl OffsetOrigins {
    /// True if the offset may have come from `cluster_id`, which therefore must not copy it.
    pub fn is_copied_from(&self, cluster_id: &str, topic: &str, partition: PartitionIndex) -> bool {
        self.mirrored_clusters.contains(cluster_id)
            && self.copied_back.get(topic).is_some_and(|it| it.contains(&partition))
    }
}

/// What DescribeShareGroupOffsets adds for backups and mirrors. Only ottla's own clients get it, as the message of a group without an error.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShareOrigins {
    /// By topic, the start offsets that the response reports as -1, because no record has been acknowledged yet.
    pub initial_offsets: BTreeMap<String, BTreeMap<PartitionIndex, Offset>>,
    /// The clusters whose share group of this name the group has followed.
    pub followed_clusters: BTreeSet<String>,
    /// The copies from which members have fetched, each with the id of its original.
    pub used_copies: BTreeMap<String, TopicId>,
}
