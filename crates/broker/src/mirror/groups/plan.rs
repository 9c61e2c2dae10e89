//! Decides what a round does with one group (pure).

use std::collections::{BTreeMap, BTreeSet};

use super::history::GroupHistory;
use super::source_groups::{SourceEnds, SourceGroup};
use crate::coordinator::group::mirror::rpc::{
    ByPartition, GroupWrite, LocalGroup, OffsetsWrite, Position, StoredOffset, UnheldGroup,
};
use crate::coordinator::group::mirror::{Accuracy, GroupMirror, MirrorPhase};
use crate::metadata::{MetadataImage, Partition};
use crate::schema::mirror::{GroupLocation, TopicState, TopicVersion};
use crate::types::{CollectBTree, Offset, PartitionIndex, TopicId};

/// By partition, the last offset that was known to be the same in both clusters after a group had moved.
pub(super) type AgreedOffsets = BTreeMap<(TopicId, PartitionIndex), Offset>;

pub(super) struct Planner<'a> {
    pub(super) mirror: &'a str,
    /// It must be from before the source was read, so that a switch in between voids the writes.
    pub(super) image: &'a MetadataImage,
    pub(super) bounds: &'a ByPartition<(Offset, Offset)>,
    /// For [`topics_with_high_offsets`]. They must be from after the source's offsets were read.
    pub(super) source_ends: &'a SourceEnds,
}

#[derive(Default)]
pub(super) struct GroupPlan {
    pub(super) write: Option<GroupWrite>,
    /// For a group that the mirror does not hold.
    pub(super) offsets_write: Option<OffsetsWrite>,
    /// The number of partitions whose source offset is ahead of the copy.
    pub(super) clamped: u32,
    /// True if the copy has yet to reach one of those offsets. It never reaches one beyond the end of the source's log.
    is_behind: bool,
    /// The topics whose offsets differ from the source's, and are not copied because clients have used the group here.
    pub(super) stale: BTreeSet<TopicId>,
    /// The partitions of a group that is not held in which the local offset must not be ahead of the source's.
    pub(super) unmoved: BTreeMap<TopicId, Vec<PartitionIndex>>,
    /// The topics with an offset that cannot be decided now, and the reason.
    pub(super) undecided: BTreeMap<TopicId, &'static str>,
}

pub(super) fn get<T>(values: &ByPartition<T>, topic: TopicId, index: PartitionIndex) -> Option<&T> {
    values.get(&topic)?.get(&index)
}

pub(super) fn each<T>(values: &ByPartition<T>) -> impl Iterator<Item = (TopicId, PartitionIndex, &T)> {
    values.iter().flat_map(|(topic, values)| values.iter().map(|(index, value)| (*topic, *index, value)))
}

const NO_LEADER: &str = "a partition has no leader in this cluster";
const UNSTABLE: &str = "an offset at the source is in an open transaction";

/// The topics where an offset of the group may be beyond the end of the source's log, and that would matter.
pub(super) fn topics_with_high_offsets<'a>(
    source: &'a SourceGroup,
    bounds: &'a ByPartition<(Offset, Offset)>,
) -> impl Iterator<Item = TopicId> {
    each(&source.offsets).filter_map(|(topic, index, wanted)| {
        let end = get(bounds, topic, index).map_or(0, |it| it.1);
        (wanted.offset > end && (source.members == 0 || end == 0)).then_some(topic)
    })
}

/// The source's position, moved to `offset`.
pub(super) fn position_at(offset: Offset, wanted: &Position, partition: &Partition) -> Position {
    // A Java consumer ignores metadata whose leader epoch is below that of its committed offset.
    let has_epoch = offset == wanted.offset && (0..partition.leader_epoch).contains(&wanted.epoch);
    Position { offset, epoch: if has_epoch { wanted.epoch } else { -1 }, ..wanted.clone() }
}

/// True if the local offset is the progress of the source's group in this cluster. Any other offset above the source's skips records.
fn may_be_ahead(group: &UnheldGroup, stored: &StoredOffset, is_rewound: bool) -> bool {
    group.has_followed && !stored.is_copied && !is_rewound
}

impl Planner<'_> {
    fn state(&self, topic: TopicId) -> Option<TopicState> {
        self.image.mirrored_topic(topic).filter(|it| it.mirror == self.mirror).map(|it| it.state)
    }

    fn is_forwarding(&self, topic: TopicId) -> bool {
        self.state(topic) == Some(TopicState::Forwarding)
    }

    /// True if the offsets of moved groups are written back now, or were a moment ago.
    pub(super) fn writes_back(&self, topic: TopicId) -> bool {
        self.image.mirrored_topic(topic).is_some_and(|it| it.running_state() == TopicState::Forwarding)
    }

    fn versions<'t>(&self, topics: impl Iterator<Item = &'t TopicId>) -> Vec<TopicVersion> {
        topics.filter_map(|it| Some(self.image.mirrored_topic(*it)?.version())).collect()
    }

    fn partition(&self, topic: TopicId, index: PartitionIndex) -> Option<&Partition> {
        self.image.topics().partition_by_id(topic, index).map(|it| &**it)
    }

    fn log_bounds(&self, topic: TopicId, index: PartitionIndex) -> Result<(Offset, Offset), &'static str> {
        match self.state(topic) {
            Some(state) if state.is_copying() => get(self.bounds, topic, index).copied().ok_or(NO_LEADER),
            // The source may have another log by now, which only copying would notice.
            _ => Err("a topic is not being copied"),
        }
    }

    /// The end of the source's log, if `offset` is beyond it. Brokers accept such a commit, even for a partition that is gone.
    fn source_end_below(&self, topic: TopicId, index: PartitionIndex, offset: Offset) -> Option<Offset> {
        match self.source_ends.get(&topic)?.get(usize::try_from(index).ok()?) {
            Some(end) => end.filter(|end| *end < offset),
            None => Some(0),
        }
    }

    /// True if a group that has moved here works at the source again. A hold would also stop it on the copies of other mirrors.
    fn returns(&self, local: &LocalGroup, source: &SourceGroup, topics: &BTreeSet<TopicId>) -> bool {
        local.may_return
            && source.members > 0
            && local.unheld.as_ref().is_none_or(|it| !it.has_other_topics)
            && topics.iter().all(|it| self.state(*it).is_some_and(TopicState::is_copying))
    }

    /// The mirrored topics that the group reads in either cluster.
    pub(super) fn topics(&self, local: &LocalGroup, source: Option<&SourceGroup>) -> BTreeSet<TopicId> {
        let topics = local.state.iter().map(|it| &it.topics).chain(source.map(|it| &it.topics)).flatten();
        topics.copied().filter(|it| self.state(*it).is_some()).collect_btree()
    }

    /// `None` for a group that the mirror has no reason to track.
    pub(super) fn location(&self, state: Option<&GroupMirror>, is_local_too: bool) -> Option<GroupLocation> {
        match state.filter(|it| !it.is_dormant()) {
            Some(it) if it.is_following() => Some(GroupLocation::Source),
            Some(it) if it.phase == MirrorPhase::Moved || !it.has_copies(self.image) => {
                Some(GroupLocation::Local)
            }
            _ => is_local_too.then_some(GroupLocation::Local),
        }
    }

    /// `source` is `None` if the source was not asked or did not respond.
    pub(super) fn plan(
        &self,
        local: &LocalGroup,
        source: Option<&SourceGroup>,
        history: &GroupHistory,
    ) -> GroupPlan {
        let (mut plan, topics) = (GroupPlan::default(), self.topics(local, source));
        let held = local.state.as_ref().filter(|it| it.is_following());
        let begins = source
            .filter(|it| !it.topics.is_empty())
            .is_some_and(|it| local.may_follow || self.returns(local, it, &topics));
        if held.is_none() && !begins {
            let Some(group) = &local.unheld else { return plan };
            for (topic, index, stored) in each(&group.offsets) {
                if self.state(topic).is_some_and(TopicState::is_copy)
                    && !may_be_ahead(group, stored, history.is_rewound(topic, index))
                {
                    plan.unmoved.entry(topic).or_default().push(index);
                }
            }
            if let Some(source) = source {
                self.copy_unheld(group, source, history, &mut plan);
            }
            return plan;
        }
        let previous = held.map_or(Accuracy::Exact, |it| it.accuracy);
        let mut offsets = self.raise_to_log_start(local, previous, &mut plan);
        let is_in_range = plan.undecided.is_empty();
        let mut accuracy = source.map_or(previous, |it| self.copy(local, it, &mut offsets, &mut plan));
        let is_truncating = topics.iter().any(|it| self.state(*it) == Some(TopicState::Truncating));
        if is_truncating || !plan.undecided.is_empty() {
            accuracy = accuracy.max(previous);
        }
        let versions = self.versions(topics.iter());
        let mut state = GroupMirror {
            mirror: self.mirror.to_owned(),
            phase: MirrorPhase::Following,
            accuracy,
            switched: held.map(|it| it.switched.clone()).unwrap_or_default(),
            topics,
            is_ready: false,
        };
        if is_in_range || held.is_none() {
            let switched = state.topics.iter().filter(|it| self.image.mirror_copy(**it).is_none());
            state.switched = switched.copied().collect_btree();
        }
        if is_in_range && !is_truncating {
            let is_exact = !plan.is_behind && plan.undecided.is_empty();
            if !state.has_copies(self.image)
                || source.is_some_and(|it| it.topics.is_empty() && it.knows_topics)
            {
                state.phase = MirrorPhase::Released;
            } else if is_exact
                && local.members > 0
                && source.is_some_and(|it| it.members == 0 && !it.has_committer)
            {
                if held.is_none() || local.awaits_other_mirror {
                    state.is_ready = true;
                } else {
                    state.phase = MirrorPhase::Moved;
                }
            }
        }
        if !state.is_following() {
            state.switched.clear();
        }
        if !offsets.is_empty() || Some(&state) != held {
            plan.write = Some(GroupWrite { version: local.version, topics: versions, state, offsets });
        }
        plan
    }

    /// A consumer whose offset is below the log applies `auto.offset.reset`, whose default skips every record.
    fn raise_to_log_start(
        &self,
        local: &LocalGroup,
        accuracy: Accuracy,
        plan: &mut GroupPlan,
    ) -> ByPartition<Position> {
        let mut raised = ByPartition::new();
        for (topic, index, stored) in each(&local.offsets) {
            match get(self.bounds, topic, index) {
                Some(&(start, _)) if stored.offset < start => {
                    raised
                        .entry(topic)
                        .or_default()
                        .insert(index, Position { offset: start, epoch: -1, ..stored.clone() });
                }
                None if accuracy != Accuracy::Exact => _ = plan.undecided.insert(topic, NO_LEADER),
                _ => {}
            }
        }
        raised
    }

    /// Adds the source's offsets to `changed`, as far as the local logs reach.
    fn copy(
        &self,
        local: &LocalGroup,
        source: &SourceGroup,
        changed: &mut ByPartition<Position>,
        plan: &mut GroupPlan,
    ) -> Accuracy {
        let mut accuracy = Accuracy::Exact;
        plan.undecided.extend(source.unstable.iter().map(|it| (*it, UNSTABLE)));
        for (topic, index, wanted) in each(&source.offsets) {
            let source_end = self.source_end_below(topic, index, wanted.offset);
            let Some(partition) = self.partition(topic, index) else {
                plan.clamped += 1;
                plan.is_behind |= source_end.is_none();
                continue;
            };
            let stored = get(&local.offsets, topic, index);
            let (start, end) = match (self.log_bounds(topic, index), stored) {
                (Ok(bounds), _) => bounds,
                (Err(_), Some(stored)) if stored.offset == wanted.offset => continue,
                (Err(why), _) => {
                    plan.undecided.insert(topic, why);
                    accuracy = accuracy.max(Accuracy::Clamped);
                    if stored.is_some() {
                        continue;
                    }
                    (0, 0)
                }
            };
            let offset = wanted.offset.min(end).max(start);
            plan.clamped += u32::from(offset < wanted.offset);
            if offset < source_end.unwrap_or(wanted.offset) {
                plan.is_behind |= source_end.is_none() || offset == 0;
                accuracy = accuracy.max(if offset == 0 { Accuracy::Provisional } else { Accuracy::Clamped });
            }
            let position = position_at(offset, wanted, partition);
            if stored != Some(&position) {
                changed.entry(topic).or_default().insert(index, position);
            }
        }
        accuracy
    }

    /// Copies the offsets that `history` selects, for a group that is or was in use here.
    fn copy_unheld(
        &self,
        local: &UnheldGroup,
        source: &SourceGroup,
        history: &GroupHistory,
        plan: &mut GroupPlan,
    ) {
        plan.undecided.extend(source.unstable.iter().map(|it| (*it, UNSTABLE)));
        let mut offsets = ByPartition::new();
        for (topic, index, wanted) in each(&source.offsets) {
            let (stored, source_end) =
                (get(&local.offsets, topic, index), self.source_end_below(topic, index, wanted.offset));
            if !history.follows(topic, index) || (stored.is_some() && local.subscribed.contains(&topic)) {
                let log_start = get(self.bounds, topic, index).map_or(0, |it| it.0);
                let skips = |it: &StoredOffset| {
                    it.offset > wanted.offset.max(log_start)
                        && !may_be_ahead(local, it, history.is_rewound(topic, index))
                };
                if source_end.is_none() && stored.is_none_or(|it| it.offset < wanted.offset || skips(it)) {
                    plan.stale.insert(topic);
                }
                continue;
            }
            let Some(partition) = self.partition(topic, index) else { continue };
            let offset = match self.log_bounds(topic, index) {
                _ if stored.is_some_and(|it| it.offset == wanted.offset) => Ok(wanted.offset),
                // Without a hold, consumers would take a placeholder for the group's offset.
                Ok((_, 0)) if source_end.unwrap_or(wanted.offset) > 0 => {
                    Err("the copy of a partition has not started")
                }
                bounds => bounds.map(|(start, end)| wanted.offset.min(end).max(start)),
            };
            let Ok(offset) = offset.inspect_err(|why| _ = plan.undecided.insert(topic, why)) else {
                continue;
            };
            plan.clamped += u32::from(offset < wanted.offset);
            // An equal local commit is rewritten as a copy, so that it follows the source after a coordinator change too.
            if stored.is_none_or(|it| it.offset != offset || !it.is_copied) {
                let replaced = (stored.map(|it| it.version), position_at(offset, wanted, partition));
                offsets.entry(topic).or_default().insert(index, replaced);
            }
        }
        plan.offsets_write =
            (!offsets.is_empty()).then(|| OffsetsWrite { topics: self.versions(offsets.keys()), offsets });
    }

    /// The offsets of a moved group to commit at the source. Clients that assign partitions themselves may have returned there
    /// unseen, so an offset is written once, and lowered only if the source's has not changed.
    pub(super) fn write_back(
        &self,
        local: &LocalGroup,
        source: &SourceGroup,
        history: &GroupHistory,
        agreed: &mut AgreedOffsets,
    ) -> ByPartition<Position> {
        let mut offsets = ByPartition::new();
        let has_moved = local.state.as_ref().is_some_and(|it| it.phase == MirrorPhase::Moved)
            || local.unheld.as_ref().is_some_and(|it| it.has_moved);
        if !has_moved || source.is_in_use || source.coordinator.is_none() || !source.unstable.is_empty() {
            return offsets;
        }
        for (topic, index, copy) in local.unheld.iter().flat_map(|it| each(&it.offsets)) {
            let is_equal = get(&source.offsets, topic, index).is_some_and(|it| it.offset == copy.offset);
            if copy.is_copied && (is_equal || agreed.contains_key(&(topic, index))) {
                agreed.insert((topic, index), copy.offset);
            }
        }
        for (topic, index, here) in each(&local.offsets).filter(|it| self.is_forwarding(it.0)) {
            let there = get(&source.offsets, topic, index).map(|it| it.offset);
            let last = agreed.get(&(topic, index)).copied();
            if there == Some(here.offset) {
                agreed.insert((topic, index), here.offset);
            } else if !history.follows(topic, index)
                && last != Some(here.offset)
                && (there < Some(here.offset) || there == last)
            {
                // The local leader epochs are above the source's.
                offsets.entry(topic).or_default().insert(index, Position { epoch: -1, ..here.clone() });
            }
        }
        offsets
    }
}

/// Notes that the source has accepted `offsets`.
pub(super) fn record_written(agreed: &mut AgreedOffsets, offsets: &ByPartition<Position>) {
    agreed.extend(each(offsets).map(|(topic, index, it)| ((topic, index), it.offset)));
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
