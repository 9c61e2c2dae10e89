//! Decides the calls of a mirror's coordinator.

use std::collections::{BTreeMap, BTreeSet};

use super::rpc::{
    ByPartition, GroupWrite, GroupsResult, LocalGroup, OffsetsWrite, Position, ShardCall, StoredOffset,
    UnheldGroup,
};
use super::withheld::{Withheld, subscribes};
use super::{Accuracy, GroupMirror, MirrorPhase, hold, new_copies, origin, state};
use crate::coordinator::group::activity::NON_MEMBER_ACTIVE_MS;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::{GroupShard, Soft};
use crate::coordinator::group::state::{ClassicMetadata, CommittedOffset, GroupId, Hard};
use crate::coordinator::group::{control, offsets, summary};
use crate::coordinator::shard::{Cx, Output};
use crate::metadata::Topic;
use crate::schema::mirror::{TopicState, TopicVersion};
use crate::types::{CollectBTree, Ms, NodeId, Offset, PartitionIndex, TopicId};

pub(super) const TOPIC_CHANGED: &str = "the state of a topic has just changed";
const GROUP_CHANGED: &str = "the group has just changed in this cluster";
pub(super) const TOO_LARGE: &str = "a record exceeds max.message.bytes of __consumer_offsets";

pub(super) struct MirrorCall<'a, 'c> {
    pub(super) mirror: &'a str,
    pub(super) hard: &'a Hard,
    pub(super) soft: &'a mut Soft,
    pub(super) cx: &'a mut Cx<'c, GroupConfigs>,
    pub(super) out: &'a mut Output<GroupShard>,
}

pub fn handle(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    (mirror, sender): (&str, NodeId),
    call: ShardCall,
    out: &mut Output<GroupShard>,
) -> GroupsResult {
    if cx.cluster.mirror_coordinator(mirror) != Some(sender) {
        return GroupsResult::failed(format!("broker {sender} does not coordinate the mirror"));
    }
    let (mut shard, mut result) = (MirrorCall { mirror, hard, soft, cx, out }, GroupsResult::default());
    match call {
        ShardCall::List => {
            let groups = hard.mirrors().filter(|(_, it)| it.state_in(mirror).is_some());
            result.names = groups.map(|(id, _)| id.to_string()).collect();
        }
        ShardCall::Describe(names) => {
            for name in names {
                let group = shard.describe(&name.as_str().into());
                result.groups.insert(name, group);
            }
        }
        ShardCall::Write(writes) => {
            for (name, write) in writes {
                let outcome = shard.write(&name.as_str().into(), write);
                add_outcome(&mut result, name, outcome);
            }
        }
        ShardCall::CopyOffsets(writes) => {
            for (name, write) in writes {
                let outcome = shard.copy_offsets(&name.as_str().into(), write);
                add_outcome(&mut result, name, outcome);
            }
        }
        ShardCall::CopyBack(writes) => {
            for (name, write) in writes {
                let outcome = shard.copy_back(&name.as_str().into(), write);
                let outcome =
                    outcome.map(|it| result.conflicts.extend((!it.is_empty()).then(|| (name.clone(), it))));
                add_outcome(&mut result, name, outcome);
            }
        }
        ShardCall::Rewind(topics) => result.error = shard.rewind(&topics).err().map(str::to_owned),
        ShardCall::SyncedUntil(created_at) => {
            let (image, all) = (shard.cx.cluster, &mut shard.soft.mirror_holds.synced_until);
            all.retain(|name, _| image.mirror(name).is_some());
            let known = all.entry(mirror.to_owned()).or_default();
            *known = created_at.max(*known);
        }
    }
    result
}

fn add_outcome(result: &mut GroupsResult, name: String, outcome: Result<(), &str>) {
    match outcome {
        Ok(()) => result.names.push(name),
        Err(why) => _ = result.rejected.insert(name, why.to_owned()),
    }
}

impl MirrorCall<'_, '_> {
    pub(super) fn state(&self, id: &str) -> Option<&GroupMirror> {
        self.hard.mirror(id)?.state_in(self.mirror)
    }

    /// It leaves out the offsets that were copied back, which do not show that the group is in use here.
    pub(super) fn offsets(&self, id: &str) -> impl Iterator<Item = &CommittedOffset> {
        let all =
            self.hard.offsets.of(id).into_iter().flatten().flat_map(|(_, partitions)| partitions.values());
        all.filter(|it| !origin::is_copied_back(it))
    }

    /// The group's offsets on each topic of the mirror, except those that members are assigned during its hold.
    fn own_topics(
        &self,
        id: &str,
    ) -> impl Iterator<Item = (&Topic, &BTreeMap<PartitionIndex, CommittedOffset>)> {
        let image = self.cx.cluster;
        let withheld = self.is_following(id).then(|| Withheld::by_mirrors(self.hard, id));
        self.hard.offsets.of(id).into_iter().flatten().filter_map(move |(name, partitions)| {
            let topic = image.topics().get(name)?;
            let is_own = image.mirrored_topic(topic.id)?.mirror == self.mirror
                && withheld.as_ref().is_none_or(|it| it.contains(image, topic.id));
            is_own.then_some((&**topic, partitions))
        })
    }

    /// It leaves out the topics of other mirrors, whose writes would otherwise void this mirror's.
    fn version(&self, id: &str) -> Option<Offset> {
        let offsets = self.own_topics(id).flat_map(|(_, partitions)| partitions.values());
        offsets.map(|it| it.at).chain(self.hard.mirror(id).map(|it| it.at)).max()
    }

    fn is_following(&self, id: &str) -> bool {
        self.state(id).is_some_and(GroupMirror::is_following)
    }

    /// The states in the other mirrors that hold the group.
    fn other_holds(&self, id: &str) -> impl Iterator<Item = &GroupMirror> {
        hold::states(self.hard, id).filter(|it| it.is_following() && it.mirror != self.mirror)
    }

    /// True if members subscribe to a topic of another mirror that is not ready to move the group. A deferred join may name any topic.
    fn awaits_other_mirror(&self, id: &GroupId) -> bool {
        let image = self.cx.cluster;
        self.other_holds(id).filter(|it| !it.is_ready).any(|other| {
            let is_its_topic = |name: &str| {
                image.mirrored_topic(image.topics().id_of(name)).is_some_and(|it| it.mirror == other.mirror)
            };
            hold::is_joining(self.soft, id, self.cx.monotonic)
                || subscribes(self.hard, self.soft, id, &is_its_topic)
        })
    }

    /// True if a member may own a partition of the topic.
    fn is_read(&self, id: &GroupId, topic: &Topic) -> bool {
        !Withheld::by_mirrors(self.hard, id).contains(self.cx.cluster, topic.id)
            && hold::member_count(self.hard, self.soft, id, self.cx.monotonic) > 0
            && self.soft.peek(self.hard, id, |live| offsets::is_subscribed(self.hard, id, live, &topic.name))
    }

    fn is_unused(&self, id: &GroupId) -> bool {
        hold::member_count(self.hard, self.soft, id, self.cx.monotonic) == 0
            && !self.hard.has_open_transaction(id)
            && self.hard.share(id).is_none()
    }

    fn may_follow(&self, id: &GroupId) -> bool {
        if self.hard.holding_mirror(id).is_some() {
            return self.state(id).is_some_and(|it| it.phase != MirrorPhase::Moved)
                || self.own_topics(id).next().is_none();
        }
        // An operator's seek writes offsets without a commit.
        let is_untouched = self.hard.mirror(id).is_some_and(|stored| {
            let mut offsets = self.offsets(id);
            let is_local = |it: &CommittedOffset| {
                !it.topic_id.is_nil() && self.cx.cluster.mirrored_topic(it.topic_id).is_none()
            };
            !stored.has_moved() && offsets.all(|it| it.at < stored.at || is_local(it))
        });
        self.is_unused(id) && (is_untouched || self.offsets(id).next().is_none())
    }

    fn may_return(&self, id: &GroupId) -> bool {
        let now = self.cx.now;
        let has_committer = || match self.hard.classic(id) {
            Some(ClassicMetadata { protocol_type: None, .. }) => {
                self.offsets(id).any(|it| now.saturating_sub(it.commit_timestamp) < NON_MEMBER_ACTIVE_MS)
            }
            _ => self.soft.activity.has_non_member_committer(id, true, now),
        };
        self.state(id).is_some_and(|it| it.phase == MirrorPhase::Moved)
            && self.is_unused(id)
            && !has_committer()
    }

    fn describe(&self, id: &GroupId) -> LocalGroup {
        let is_unaffected =
            self.is_following(id) && !hold::is_waiting(self.hard, self.soft, self.cx.cluster, id);
        let members = if is_unaffected {
            hold::is_joining(self.soft, id, self.cx.monotonic).into()
        } else {
            hold::member_count(self.hard, self.soft, id, self.cx.monotonic)
        };
        LocalGroup {
            version: self.version(id),
            state: self.state(id).cloned(),
            members: members.try_into().unwrap_or(u32::MAX),
            may_follow: self.may_follow(id),
            may_return: self.may_return(id),
            offsets: self.positions(id),
            awaits_other_mirror: self.awaits_other_mirror(id),
            unheld: (!self.is_following(id)).then(|| self.describe_unheld(id)),
        }
    }

    fn describe_unheld(&self, id: &GroupId) -> UnheldGroup {
        let (record, image) = (self.hard.mirror(id), self.cx.cluster);
        let copy = |name: &str| image.mirror_copy(image.topics().id_of(name));
        let may_read_copy = |name: &str| {
            copy(name).is_some()
                && !new_copies::awaits_offsets(&self.soft.mirror_holds, image, name, self.cx.now)
        };
        let mut committed = self.hard.offsets.of(id).into_iter().flat_map(|it| it.keys());
        let mut group = UnheldGroup {
            has_followed: record.is_some(),
            has_moved: record.is_some_and(|it| it.has_moved()),
            has_other_topics: committed.any(|name| copy(name).is_some_and(|it| it.mirror != self.mirror)),
            reads_only_local_topics: summary::member_count(self.hard, self.soft, id) > 0
                && !subscribes(self.hard, self.soft, id, &may_read_copy),
            ..UnheldGroup::default()
        };
        let stored = |it: &CommittedOffset| StoredOffset {
            offset: it.offset,
            version: it.at,
            is_copied: origin::is_copied(it),
            age_ms: age_ms(it, self.cx.now),
        };
        for (topic, partitions) in self.own_topics(id) {
            let valid = partitions.iter().filter(|(_, it)| is_for(it, topic.id));
            group.offsets.insert(topic.id, valid.map(|(index, it)| (*index, stored(it))).collect_btree());
            group.subscribed.extend(self.is_read(id, topic).then_some(topic.id));
        }
        group
    }

    fn positions(&self, id: &GroupId) -> ByPartition<Position> {
        let mut positions = ByPartition::new();
        let Some(stored) = self.hard.mirror(id) else { return positions };
        let has_moved = self.state(id).is_some_and(|it| it.phase == MirrorPhase::Moved);
        for (topic, partitions) in self.own_topics(id) {
            let is_own = |it: &CommittedOffset| it.at > stored.at && !origin::is_copied(it);
            let valid =
                partitions.iter().filter(|(_, it)| is_for(it, topic.id) && (!has_moved || is_own(it)));
            positions.insert(topic.id, valid.map(|(index, it)| (*index, position(it))).collect_btree());
        }
        positions
    }

    fn check_topics(&self, topics: &[TopicVersion]) -> Result<(), &'static str> {
        let is_current = |it: &TopicVersion| {
            self.cx.cluster.mirrored_topic(it.id).is_some_and(|own| own.generation <= it.generation)
        };
        if topics.iter().all(is_current) { Ok(()) } else { Err(TOPIC_CHANGED) }
    }

    fn check(&self, id: &GroupId, write: &GroupWrite) -> Result<(), &'static str> {
        let moves_early = write.state.phase == MirrorPhase::Moved && self.awaits_other_mirror(id);
        if write.version != self.version(id) || !(self.may_follow(id) || self.may_return(id)) || moves_early {
            return Err(GROUP_CHANGED);
        }
        self.check_topics(&write.topics)?;
        // A member that kept its partitions throughout a hold would not fetch the new offsets.
        let (hard, image) = (self.hard, self.cx.cluster);
        let has_tasks = || hard.streams(id).is_some() && hold::is_waiting(hard, self.soft, image, id);
        let has_owners = || control::has_owners(hard, self.soft, id, image, &Withheld::by_mirrors(hard, id));
        if self.releases_topics(id, &write.state) && (has_tasks() || has_owners()) {
            return Err("its members in this cluster are rebalancing");
        }
        Ok(())
    }

    /// True if members may be assigned more topics in the state `new`.
    fn releases_topics(&self, id: &GroupId, new: &GroupMirror) -> bool {
        !new.is_following()
            || self.state(id).is_some_and(|it| it.is_following() && !new.switched.is_subset(&it.switched))
    }

    fn write(&mut self, id: &GroupId, write: GroupWrite) -> Result<(), &'static str> {
        self.check(id, &write)?;
        let mut records = Vec::new();
        for (topic, positions) in write.offsets {
            let topic = self.cx.cluster.topics().get_by_id(topic).ok_or(TOPIC_CHANGED)?;
            records.extend(positions.into_iter().map(|(index, it)| self.offset_record(id, topic, index, it)));
        }
        let mut states = vec![write.state.clone()];
        if write.state.phase == MirrorPhase::Moved {
            states.extend(self.other_holds(id).filter(|it| it.is_ready).map(hold::moved));
        }
        let others = hold::states(self.hard, id).filter(|it| it.mirror != self.mirror).cloned();
        let state_record = state::record(id, others.chain([write.state.clone()]).collect(), self.cx.now);
        if !records.iter().chain([&state_record]).all(|it| it.fits(self.cx.max_batch_bytes)) {
            return Err(TOO_LARGE);
        }
        if !self.hard.groups.contains_key(id) {
            let metadata = Some(ClassicMetadata::default());
            self.out.records.push(GroupRecord::Group { group: id.clone(), metadata });
        }
        // A crash may keep only the first records. The hold must cover each copied offset, and not claim more accuracy than they have.
        let held = self.state(id).filter(|it| it.is_following());
        if held.is_some_and(|it| self.releases_topics(id, &write.state) || write.state.accuracy < it.accuracy)
        {
            self.out.records.append(&mut records);
        }
        hold::store(self.hard, self.soft, self.cx, id, states, self.out);
        self.out.records.append(&mut records);
        Ok(())
    }

    /// The group may be in use, so each offset is checked by itself, and commits of other partitions do not void the write.
    fn copy_offsets(&mut self, id: &GroupId, write: OffsetsWrite) -> Result<(), &'static str> {
        if self.is_following(id) || !self.hard.groups.contains_key(id) {
            return Err(GROUP_CHANGED);
        }
        if self.hard.share(id).is_some() {
            return Err("this cluster has a share group of that name");
        }
        self.check_topics(&write.topics)?;
        let mut records = Vec::new();
        for (topic, positions) in write.offsets {
            let topic = self.cx.cluster.topics().get_by_id(topic).ok_or(TOPIC_CHANGED)?;
            let is_read = self.is_read(id, topic);
            for (index, (version, copied)) in positions {
                let stored = self.hard.offsets.get(id, &topic.name, index).filter(|it| is_for(it, topic.id));
                if stored.map(|it| it.at) != version
                    || (is_read && stored.is_some())
                    || self.hard.has_pending(id, &topic.name, index)
                {
                    return Err(GROUP_CHANGED);
                }
                // An equal local commit only gets the mark. Its metadata may be newer than the source's.
                let kept = stored.filter(|it| it.offset == copied.offset).map(position);
                records.push(self.offset_record(id, topic, index, kept.unwrap_or(copied)));
            }
        }
        if !records.iter().all(|it| it.fits(self.cx.max_batch_bytes)) {
            return Err(TOO_LARGE);
        }
        self.out.records.append(&mut records);
        Ok(())
    }

    fn offset_record(
        &self,
        id: &GroupId,
        topic: &Topic,
        partition: PartitionIndex,
        position: Position,
    ) -> GroupRecord {
        self.marked_record(id, topic, partition, position, origin::COPIED)
    }

    pub(super) fn marked_record(
        &self,
        id: &GroupId,
        topic: &Topic,
        partition: PartitionIndex,
        position: Position,
        mark: Option<Ms>,
    ) -> GroupRecord {
        let offset = Some(CommittedOffset {
            offset: position.offset,
            leader_epoch: position.epoch,
            metadata: position.metadata.into(),
            commit_timestamp: self.cx.now,
            expire_timestamp: mark,
            topic_id: topic.id,
            at: -1,
        });
        GroupRecord::Offset { group: id.clone(), topic: topic.name.clone(), partition, offset }
    }

    fn rewind(&mut self, topics: &[TopicVersion]) -> Result<(), &'static str> {
        let (hard, image) = (self.hard, self.cx.cluster);
        let mut truncating = BTreeMap::new();
        for version in topics {
            let mirrored = image.mirrored_topic(version.id);
            let mirrored =
                mirrored.filter(|it| it.version() == *version && it.state == TopicState::Truncating);
            let (topic, mirrored) =
                image.topics().get_by_id(version.id).zip(mirrored).ok_or(TOPIC_CHANGED)?;
            truncating.insert(&topic.name, (topic, mirrored));
        }
        let mut readers: BTreeMap<&GroupId, BTreeSet<TopicId>> = BTreeMap::new();
        let mut records = Vec::new();
        // A new record also overrides the offset of a transaction that commits later.
        for (id, offsets) in hard.pending.by_producer().chain([&hard.offsets]).flat_map(|it| it.iter()) {
            for (name, partitions) in offsets {
                let Some((topic, mirrored)) = truncating.get(name) else { continue };
                readers.entry(id).or_default().insert(topic.id);
                for (&index, committed) in partitions.iter().filter(|(_, it)| is_for(it, topic.id)) {
                    let end = usize::try_from(index).ok().and_then(|at| mirrored.offsets.get(at));
                    let Some(&end) = end else { continue };
                    let kept = hard.offsets.get(id, name, index).filter(|it| it.offset <= end);
                    // An offset that stays is marked too. It is older than the switch, and must not be copied back as a commit.
                    let needs_mark = kept == Some(committed) && committed.expire_timestamp != origin::COPIED;
                    if committed.offset > end || needs_mark {
                        let truncated = Position { offset: end, epoch: -1, metadata: String::new() };
                        records.push(self.offset_record(id, topic, index, kept.map_or(truncated, position)));
                    }
                }
            }
        }
        for (id, mut topics) in readers {
            topics.extend(self.state(id).into_iter().flat_map(|it| &it.topics));
            let (phase, accuracy) = (MirrorPhase::Following, Accuracy::Provisional);
            let withheld = Withheld::by_mirrors(hard, id);
            let is_switched =
                |it: &TopicId| image.mirror_copy(*it).is_none() && !withheld.contains(image, *it);
            let switched = topics.iter().copied().filter(is_switched).collect_btree();
            let state = GroupMirror {
                mirror: self.mirror.to_owned(),
                phase,
                accuracy,
                topics,
                switched,
                is_ready: false,
            };
            hold::store(hard, self.soft, self.cx, id, vec![state], self.out);
        }
        self.out.records.append(&mut records);
        Ok(())
    }
}

pub(super) fn age_ms(committed: &CommittedOffset, now: Ms) -> Ms {
    now.saturating_sub(committed.commit_timestamp)
}

/// False for the offset of an earlier topic with the same name.
pub(super) fn is_for(committed: &CommittedOffset, topic: TopicId) -> bool {
    committed.topic_id.is_nil() || committed.topic_id == topic
}

pub(super) fn position(committed: &CommittedOffset) -> Position {
    Position {
        offset: committed.offset,
        epoch: committed.leader_epoch,
        metadata: committed.metadata.to_string(),
    }
}
