//! What `__consumer_offsets` says: groups as last written, and committed offsets. Changed by replay only.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::classic::MemberId;
use super::command::Refusal;
use super::consumer::{ConsumerGroup, ConsumerRecord};
use super::control::Control;
use super::mirror::state::StoredMirror;
use super::pending::Pending;
use super::share::{ShareGroup, ShareGroupRecord};
use super::streams::{StreamsGroup, StreamsRecord};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, PartitionIndex, ProducerId, TopicId, TopicName};

/// Name of a group; shared, since it is kept in many places.
pub type GroupId = Arc<str>;

/// The hard state of a shard.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hard {
    /// Every group there is, of any protocol. A group whose offsets are kept has an entry here.
    pub groups: BTreeMap<GroupId, Group>,
    /// Offsets committed for good.
    pub offsets: Offsets,
    /// Offsets of transactions that have not ended.
    pub pending: Pending,
}

/// A group, as the topic has it.
#[derive(Clone, Debug, PartialEq)]
pub enum Group {
    /// Speaks JoinGroup and SyncGroup, or commits offsets only.
    Classic(ClassicMetadata),
    /// Speaks the protocol of KIP-848, perhaps with members that speak the classic one.
    Consumer(Box<ConsumerGroup>),
    /// Speaks the protocol of KIP-932.
    Share(Box<ShareGroup>),
    /// Speaks the protocol of KIP-1071.
    Streams(Box<StreamsGroup>),
}

/// A classic group's last record (`GroupMetadataValue`). The default is a group that only keeps offsets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicMetadata {
    /// What the members' protocols are about, such as `consumer`; none for a group that only keeps offsets.
    pub protocol_type: Option<Arc<str>>,
    /// Number of the generation, 0 and up.
    pub generation: i32,
    /// The protocol (for consumers, the assignor) that the generation chose.
    pub protocol: Option<Arc<str>>,
    /// The member that assigns. A group that has members and no leader was a consumer group, and they have to join anew: what
    /// they have is not all there is.
    pub leader: Option<MemberId>,
    /// When the group came into its state.
    pub state_timestamp: Option<Ms>,
    /// The generation's members.
    pub members: Vec<MemberMetadata>,
}

/// A member of a classic group, as the topic has it.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberMetadata {
    /// Its id, which the coordinator made.
    pub id: MemberId,
    /// Its name across restarts, if it is a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    /// What the client calls itself.
    pub client_id: Arc<str>,
    /// Where it was, as `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// How long a rebalance waits for it.
    pub rebalance_timeout_ms: i32,
    /// How long it may stay silent.
    pub session_timeout_ms: i32,
    /// Its metadata for the chosen protocol.
    pub subscription: Bytes,
    /// What the leader gave it.
    pub assignment: Bytes,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: Offset,
    /// Leader epoch of the last record read; -1 if the client did not say (KIP-320).
    pub leader_epoch: LeaderEpoch,
    /// The client's own note.
    pub metadata: Arc<str>,
    /// When it was committed.
    pub commit_timestamp: Ms,
    /// When it expires, if the client said so (OffsetCommit 2 to 4). `Ms::MIN` is no expiry, and marks an offset that a mirror has copied.
    pub expire_timestamp: Option<Ms>,
    /// The topic's id; nil if whoever wrote the record did not know it.
    pub topic_id: TopicId,
    /// Where the record stands: the later of two wins when a transaction commits.
    pub at: Offset,
}

/// Offsets by group, topic and partition. No level is ever empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Offsets {
    groups: BTreeMap<GroupId, TopicOffsets>,
    /// The groups whose offsets an operator has frozen or moved.
    controls: BTreeMap<GroupId, Control>,
    /// The groups whose offsets a mirror copies or has copied.
    mirrors: BTreeMap<GroupId, StoredMirror>,
}

/// One group's offsets.
pub type TopicOffsets = BTreeMap<TopicName, BTreeMap<PartitionIndex, CommittedOffset>>;

impl Offsets {
    /// What `group` committed for a partition.
    pub fn get(&self, group: &str, topic: &str, partition: PartitionIndex) -> Option<&CommittedOffset> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    /// All that `group` committed.
    pub fn of(&self, group: &str) -> Option<&TopicOffsets> {
        self.groups.get(group)
    }

    /// All groups that committed something.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupId, &TopicOffsets)> {
        self.groups.iter()
    }

    /// True if nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn put(
        &mut self,
        group: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
        to: CommittedOffset,
    ) {
        // Nearly always the topic is there, and needs no names of its own.
        if let Some(known) = self.groups.get_mut(group).and_then(|topics| topics.get_mut(topic)) {
            known.insert(partition, to);
            return;
        }
        let topics = self.groups.entry(group.clone()).or_default();
        topics.entry(topic.clone()).or_default().insert(partition, to);
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: PartitionIndex) {
        let Some(topics) = self.groups.get_mut(group) else { return };
        if let Some(partitions) = topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                topics.remove(topic);
            }
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
    }
}

impl Hard {
    /// The classic group of that name.
    pub fn classic(&self, group: &str) -> Option<&ClassicMetadata> {
        match self.groups.get(group) {
            Some(Group::Classic(metadata)) => Some(metadata),
            Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) | None => None,
        }
    }

    /// The consumer group of that name.
    pub fn consumer(&self, group: &str) -> Option<&ConsumerGroup> {
        match self.groups.get(group) {
            Some(Group::Consumer(group)) => Some(group),
            Some(Group::Classic(_) | Group::Share(_) | Group::Streams(_)) | None => None,
        }
    }

    /// The share group of that name.
    pub fn share(&self, group: &str) -> Option<&ShareGroup> {
        match self.groups.get(group) {
            Some(Group::Share(group)) => Some(group),
            Some(Group::Classic(_) | Group::Consumer(_) | Group::Streams(_)) | None => None,
        }
    }

    /// The streams group of that name.
    pub fn streams(&self, group: &str) -> Option<&StreamsGroup> {
        match self.groups.get(group) {
            Some(Group::Streams(group)) => Some(group),
            Some(Group::Classic(_) | Group::Consumer(_) | Group::Share(_)) | None => None,
        }
    }

    pub(super) fn control(&self, group: &str) -> Option<&Control> {
        self.offsets.controls.get(group)
    }

    pub(super) fn controls(&self) -> impl Iterator<Item = (&GroupId, &Control)> {
        self.offsets.controls.iter()
    }

    /// True if topics are withheld from the group's members, because it is paused, a pause or seek is in progress, or a mirror holds it.
    pub(super) fn is_held(&self, group: &str) -> bool {
        self.control(group).is_some_and(Control::is_held) || self.holding_mirror(group).is_some()
    }

    /// The mirror whose source the group follows.
    pub(crate) fn holding_mirror(&self, group: &str) -> Option<&str> {
        self.mirror(group)?.holder()
    }

    pub(super) fn mirror(&self, group: &str) -> Option<&StoredMirror> {
        self.offsets.mirrors.get(group)
    }

    pub(super) fn mirrors(&self) -> impl Iterator<Item = (&GroupId, &StoredMirror)> {
        self.offsets.mirrors.iter()
    }

    pub(super) fn put_mirror(&mut self, group: GroupId, mirror: Option<StoredMirror>) {
        match mirror {
            Some(mirror) => self.offsets.mirrors.insert(group, mirror),
            None => self.offsets.mirrors.remove(&group),
        };
    }

    /// True if an operator has paused the group.
    pub(crate) fn is_paused(&self, group: &str) -> bool {
        self.control(group).is_some_and(Control::is_paused)
    }

    pub(super) fn put_control(&mut self, group: GroupId, control: Option<Control>) {
        match control {
            Some(control) => self.offsets.controls.insert(group, control),
            None => self.offsets.controls.remove(&group),
        };
    }

    /// Refuses what is asked of a group that is not there, or not of this `kind`.
    pub(super) fn not_found(&self, group: &str, kind: &str) -> Refusal {
        let why = match self.groups.contains_key(group) {
            true => format!("Group {group} is not a {kind} group."),
            false => format!("Group {group} not found."),
        };
        Refusal::new(ErrorCode::GroupIdNotFound, why)
    }

    /// True if a transaction that has not ended holds an offset of that partition.
    pub fn has_pending(&self, group: &GroupId, topic: &TopicName, partition: PartitionIndex) -> bool {
        self.pending.producers(group, topic, partition).next().is_some()
    }

    /// True if a transaction that has not ended holds any offset of the group.
    pub fn has_open_transaction(&self, group: &GroupId) -> bool {
        self.pending.of(group).next().is_some()
    }

    pub(super) fn put_group(&mut self, group: &GroupId, metadata: Option<ClassicMetadata>) {
        match metadata {
            Some(metadata) => {
                self.groups.insert(group.clone(), Group::Classic(metadata));
            }
            // A tombstone that compaction has kept says nothing about a group of another protocol.
            None if self.classic(group).is_some() => self.remove_group(group),
            None => {}
        }
    }

    /// A group is no more. Offsets that it has left belong to a group that only keeps them: that is so between the records
    /// that change a group's protocol, of which a crash may leave the first ones, and nobody else would have them expire.
    fn remove_group(&mut self, group: &GroupId) {
        if self.offsets.of(group).is_some() || self.has_open_transaction(group) {
            self.groups.insert(group.clone(), Group::Classic(ClassicMetadata::default()));
        } else {
            self.groups.remove(group);
        }
    }

    pub(super) fn put_consumer(&mut self, record: &ConsumerRecord) {
        if !matches!(self.groups.get(&record.group), Some(Group::Consumer(_))) {
            if record.change.is_tombstone() {
                return;
            }
            // What keeps offsets only, or was classic before, gives way.
            self.groups.insert(record.group.clone(), Group::Consumer(Box::default()));
        }
        let Some(Group::Consumer(group)) = self.groups.get_mut(&record.group) else { return };
        if !group.apply(&record.change) {
            self.remove_group(&record.group);
        }
    }

    pub(super) fn put_share(&mut self, record: &ShareGroupRecord) {
        if !matches!(self.groups.get(&record.group), Some(Group::Share(_))) {
            if record.change.is_tombstone() {
                return;
            }
            self.groups.insert(record.group.clone(), Group::Share(Box::default()));
        }
        let Some(Group::Share(group)) = self.groups.get_mut(&record.group) else { return };
        if !group.apply(&record.change) {
            self.remove_group(&record.group);
        }
    }

    pub(super) fn put_streams(&mut self, record: &StreamsRecord) {
        if !matches!(self.groups.get(&record.group), Some(Group::Streams(_))) {
            if record.change.is_tombstone() {
                return;
            }
            self.groups.insert(record.group.clone(), Group::Streams(Box::default()));
        }
        let Some(Group::Streams(group)) = self.groups.get_mut(&record.group) else { return };
        if !group.apply(&record.change) {
            self.remove_group(&record.group);
        }
    }

    pub(super) fn put_offset(
        &mut self,
        producer: Option<ProducerId>,
        group: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
        to: Option<CommittedOffset>,
    ) {
        match to {
            Some(to) => {
                // Who commits without being a member has a group all the same: a classic one without a protocol.
                if !self.groups.contains_key(group) {
                    self.groups.insert(group.clone(), Group::Classic(ClassicMetadata::default()));
                }
                match producer {
                    Some(id) => self.pending.put(id, group, topic, partition, to),
                    None => self.offsets.put(group, topic, partition, to),
                }
            }
            None => {
                self.offsets.remove(group, topic, partition);
                self.pending.remove(group, topic, partition);
            }
        }
    }

    pub(super) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let Some(ended) = self.pending.end(producer) else { return };
        if !committed {
            return;
        }
        for (group, topics) in ended.groups {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    // An offset that was committed outside the transaction, after this one was written, stays.
                    let newer =
                        self.offsets.get(&group, &topic, partition).is_none_or(|had| had.at < offset.at);
                    if newer {
                        self.offsets.put(&group, &topic, partition, offset);
                    }
                }
            }
        }
    }
}
