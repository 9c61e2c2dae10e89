//! Decides what a round does with one group (pure).

use std::collections::{BTreeMap, BTreeSet};

use super::source_groups::SourceGroup;
use crate::coordinator::group::mirror::rpc::{ByPartition, GroupWrite, LocalGroup, Position};
use crate::coordinator::group::mirror::{Accuracy, GroupMirror, MirrorPhase};
use crate::metadata::MetadataImage;
use crate::schema::mirror::{GroupLocation, TopicState};
use crate::types::{CollectBTree, Offset, PartitionIndex, TopicId};

/// By partition, the last offset that was known to be the same in both clusters after a group had moved.
pub(super) type AgreedOffsets = BTreeMap<(TopicId, PartitionIndex), Offset>;

pub(super) struct Planner<'a> {
    pub(super) mirror: &'a str,
    /// It must be from before the source was read, so that a switch in between voids the writes.
    pub(super) image: &'a MetadataImage,
    pub(super) bounds: &'a ByPartition<(Offset, Offset)>,
}

#[derive(Default)]
pub(super) struct GroupPlan {
    pub(super) write: Option<GroupWrite>,
    /// The number of partitions whose source offset is ahead of the copy.
    pub(super) clamped: u32,
    /// The topics with an offset that cannot be decided now, and the reason.
    pub(super) undecided: BTreeMap<TopicId, &'static str>,
}

fn get<T>(values: &ByPartition<T>, topic: TopicId, index: PartitionIndex) -> Option<&T> {
    values.get(&topic)?.get(&index)
}

fn each<T>(values: &ByPartition<T>) -> impl Iterator<Item = (TopicId, PartitionIndex, &T)> {
    values.iter().flat_map(|(topic, values)| values.iter().map(|(index, value)| (*topic, *index, value)))
}

const NO_LEADER: &str = "a partition has no leader in this cluster";

impl Planner<'_> {
    fn state(&self, topic: TopicId) -> Option<TopicState> {
        self.image.mirrored_topic(topic).filter(|it| it.mirror == self.mirror).map(|it| it.state)
    }

    fn is_forwarding(&self, topic: TopicId) -> bool {
        self.state(topic) == Some(TopicState::Forwarding)
    }

    /// The mirrored topics that the group reads in either cluster.
    pub(super) fn topics(&self, local: &LocalGroup, source: Option<&SourceGroup>) -> BTreeSet<TopicId> {
        let topics = local.state.iter().map(|it| &it.topics).chain(source.map(|it| &it.topics)).flatten();
        topics.copied().filter(|it| self.state(*it).is_some()).collect_btree()
    }

    /// `None` for a group that the mirror has no reason to track.
    pub(super) fn location(&self, state: Option<&GroupMirror>, is_local_too: bool) -> Option<GroupLocation> {
        match state {
            Some(it) if it.is_following() => Some(GroupLocation::Source),
            Some(it) if it.phase == MirrorPhase::Moved || !it.has_copies(self.image) => {
                Some(GroupLocation::Local)
            }
            _ => is_local_too.then_some(GroupLocation::Local),
        }
    }

    /// `source` is `None` if the source was not asked or did not respond.
    pub(super) fn plan(&self, local: &LocalGroup, source: Option<&SourceGroup>) -> GroupPlan {
        let (mut plan, topics) = (GroupPlan::default(), self.topics(local, source));
        let held = local.state.as_ref().filter(|it| it.is_following());
        let begins = source.filter(|it| !it.topics.is_empty()).is_some_and(|it| {
            local.may_follow
                || (local.may_return && it.members > 0 && topics.iter().all(|it| self.is_forwarding(*it)))
        });
        if held.is_none() && !begins {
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
        let versions =
            topics.iter().filter_map(|it| Some(self.image.mirrored_topic(*it)?.version())).collect();
        let mut state =
            GroupMirror { mirror: self.mirror.to_owned(), phase: MirrorPhase::Following, accuracy, topics };
        if is_in_range && !is_truncating {
            let is_exact = plan.clamped == 0 && plan.undecided.is_empty();
            if !state.has_copies(self.image)
                || source.is_some_and(|it| it.topics.is_empty() && it.knows_topics)
            {
                state.phase = MirrorPhase::Released;
            } else if is_exact && local.members > 0 && source.is_some_and(|it| it.members == 0) {
                state.phase = MirrorPhase::Moved;
            }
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
        plan.undecided.extend(
            source.unstable.iter().map(|it| (*it, "an offset at the source is in an open transaction")),
        );
        for (topic, index, wanted) in each(&source.offsets) {
            let Some(partition) = self.image.topics().get_by_id(topic).and_then(|it| it.partition(index))
            else {
                plan.clamped += 1;
                continue;
            };
            let stored = get(&local.offsets, topic, index);
            let bounds = match self.state(topic) {
                Some(state) if state.is_copying() => get(self.bounds, topic, index).ok_or(NO_LEADER),
                // The source may have another log by now, which only copying would notice.
                _ => Err("a topic is not being copied"),
            };
            let (start, end) = match (bounds, stored) {
                (Ok(bounds), _) => *bounds,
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
            if offset < wanted.offset {
                plan.clamped += 1;
                accuracy = accuracy.max(if offset == 0 { Accuracy::Provisional } else { Accuracy::Clamped });
            }
            // A Java consumer ignores metadata whose leader epoch is below that of its committed offset.
            let has_epoch = offset == wanted.offset && (0..partition.leader_epoch).contains(&wanted.epoch);
            let position =
                Position { offset, epoch: if has_epoch { wanted.epoch } else { -1 }, ..wanted.clone() };
            if stored != Some(&position) {
                changed.entry(topic).or_default().insert(index, position);
            }
        }
        accuracy
    }

    /// The offsets of a moved group to commit at the source. Clients that assign partitions themselves may have returned there
    /// unseen, so an offset is written once, and lowered only if the source's has not changed.
    pub(super) fn write_back(
        &self,
        local: &LocalGroup,
        source: &SourceGroup,
        agreed: &mut AgreedOffsets,
    ) -> ByPartition<Position> {
        let mut offsets = ByPartition::new();
        let has_moved = local.state.as_ref().is_some_and(|it| it.phase == MirrorPhase::Moved);
        if !has_moved || source.members > 0 || source.coordinator.is_none() || !source.unstable.is_empty() {
            return offsets;
        }
        for (topic, index, here) in each(&local.offsets).filter(|it| self.is_forwarding(it.0)) {
            let there = get(&source.offsets, topic, index).map(|it| it.offset);
            let last = agreed.get(&(topic, index)).copied();
            if there == Some(here.offset) {
                agreed.insert((topic, index), here.offset);
            } else if last != Some(here.offset) && (there < Some(here.offset) || there == last) {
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
