//! One pass over a set of groups: read them here, then at the source, then the local log bounds, and write what differs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::brokers::LocalBrokers;
use super::copy_back;
use super::history::GroupHistory;
use super::plan::{AgreedOffsets, GroupPlan, Planner, each, record_written, topics_with_high_offsets};
use super::source_groups::{Listing, SourceEnds, SourceGroup, SourceGroups, SourceReader};
use crate::admin::AdminError;
use crate::coordinator::group::mirror::rpc::{ByPartition, LocalGroup, Position, ShardCall};
use crate::coordinator::group::mirror::{GroupMirror, MirrorPhase};
use crate::schema::mirror::{GroupLocation, GroupStatus, NameMatcher, SkippedGroup};
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, TopicId};

const BATCH_GROUPS: usize = 500;
const CONCURRENT_BATCHES: usize = 8;
const OWN_GROUP: &str =
    "this cluster has its own group of that name. To copy the source's offsets, delete the group here";
const STALE: &str = "its offsets at the source differ, and are not copied because it was also used here. To copy them, \
                     stop it here and run `ottla groups delete-offsets`";

pub(super) struct Round<'a> {
    pub(super) brokers: LocalBrokers<'a>,
    /// `None` in a round that must not wait for the source.
    pub(super) source: Option<(SourceReader<'a>, &'a Listing)>,
    pub(super) selected: &'a NameMatcher,
    /// `None` in a round that writes nothing back.
    pub(super) agreed: Option<&'a Mutex<BTreeMap<String, AgreedOffsets>>>,
    pub(super) histories: &'a Mutex<BTreeMap<String, GroupHistory>>,
    /// A monotonic time.
    pub(super) now: Ms,
}

#[derive(Default)]
pub(super) struct GroupOutcome {
    /// `None` if the mirror does not track the group.
    pub(super) status: Option<GroupStatus>,
    /// True if the hold may end soon.
    pub(super) is_waiting: bool,
    /// The reason for each topic whose offsets may differ from the source's. `None` stands for any topic.
    pub(super) blockers: BTreeMap<Option<TopicId>, String>,
    /// `None` if the source has not returned the group, which leaves an earlier result valid.
    pub(super) skipped: Option<Option<SkippedGroup>>,
    /// The same for the offsets on the source's copies of local topics.
    pub(super) not_copied_back: Option<Option<SkippedGroup>>,
}

impl GroupOutcome {
    pub(super) fn is_held(&self) -> bool {
        self.status.as_ref().is_some_and(|it| it.location == GroupLocation::Source)
    }
}

/// An error means that the group's local coordinator did not respond.
pub(super) type Outcomes = BTreeMap<String, Result<GroupOutcome, String>>;

impl Round<'_> {
    pub(super) async fn run(&self, names: &[String]) -> Outcomes {
        let mut outcomes = Outcomes::new();
        for names in names.chunks(BATCH_GROUPS * CONCURRENT_BATCHES) {
            let batches: Vec<_> = names.chunks(BATCH_GROUPS).map(|it| self.sync_batch(it)).collect();
            outcomes.extend(join_all(batches).await.into_iter().flatten());
        }
        outcomes
    }

    async fn sync_batch(&self, names: &[String]) -> Outcomes {
        let LocalBrokers { mirror, image, .. } = self.brokers;
        let mut here = self.brokers.describe(names).await;
        let read_at = Instant::now();
        let mut there = self.read_source(&here.groups).await;
        let mut topics = BTreeSet::new();
        for (name, local) in &mut here.groups {
            if let Some((group, source)) = local.unheld.as_mut().zip(there.get(name)) {
                group.has_followed |= source.has_followed;
            }
            topics.extend(there.get(name).into_iter().flat_map(|it| it.commits_on_copies.keys()));
            topics.extend(local.offsets.keys().filter(|_| local.may_follow || local.may_return));
            topics.extend(there.get(name).into_iter().flat_map(|it| &it.topics));
        }
        let bounds = self.brokers.bounds(topics).await.bounds;
        let high = there.values().flat_map(|it| topics_with_high_offsets(it, &bounds)).collect_btree();
        let source_ends = match &self.source {
            Some((reader, _)) => reader.log_ends(&high).await,
            None => SourceEnds::new(),
        };
        let planner = Planner { mirror, image, bounds: &bounds, source_ends: &source_ends };
        let (mut plans, mut writes, mut offset_writes, mut write_backs) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (name, local) in &here.groups {
            let mut histories = self.histories.lock();
            let history = histories.entry(name.clone()).or_default();
            let mut source = there.get_mut(name).filter(|it| it.error.is_none());
            if let Some(source) = &mut source {
                history.observe(local, source, &|topic| planner.writes_back(topic), self.now);
            }
            let mut plan = planner.plan(local, source.as_deref(), history);
            let new_state = plan.write.as_ref().map(|it| it.state.clone());
            let is_written = new_state.is_some() || plan.offsets_write.is_some();
            writes.extend(plan.write.take().map(|it| (name.clone(), it)));
            offset_writes.extend(plan.offsets_write.take().map(|it| (name.clone(), it)));
            plans.push((plan, new_state, is_written));
            let offsets = source.and_then(|it| self.plan_write_back(&planner, name, (local, it), history));
            write_backs.push(self.write_back(name, offsets));
        }
        let written = self.brokers.write(writes, ShardCall::Write).await;
        let mut written = written.merge(self.brokers.write(offset_writes, ShardCall::CopyOffsets).await);
        let mut not_copied_back = self.copy_back(&planner, &there, read_at).await;
        let applied = BTreeSet::from_iter(written.names);
        let write_back_errors = join_all(write_backs).await;
        let unavailable =
            format!("its coordinator is not available: {}", here.error.or(written.error).unwrap_or_default());
        let mut outcomes = Outcomes::new();
        for (((name, local), (plan, new_state, is_written)), error) in
            here.groups.iter().zip(plans).zip(write_back_errors)
        {
            let (state, rejection) = if is_written && !applied.contains(name) {
                (local.state.as_ref(), written.rejected.remove(name).or_else(|| Some(unavailable.clone())))
            } else {
                (new_state.as_ref().or(local.state.as_ref()), None)
            };
            let synced = SyncedGroup { name, local, source: there.get(name), state, plan, rejection };
            outcomes.insert(
                name.clone(),
                Ok(GroupOutcome {
                    not_copied_back: not_copied_back.remove(name),
                    ..synced.outcome(&planner, error)
                }),
            );
        }
        let missing = names.iter().filter(|it| !here.groups.contains_key(*it));
        outcomes.extend(missing.map(|it| (it.clone(), Err(unavailable.clone()))));
        outcomes
    }

    /// Returns what is not copied back for each group that the source has returned.
    async fn copy_back(
        &self,
        planner: &Planner<'_>,
        there: &SourceGroups,
        read_at: Instant,
    ) -> BTreeMap<String, Option<SkippedGroup>> {
        let (groups, elapsed_ms) =
            (there.iter().filter(|it| it.1.error.is_none()), read_at.elapsed().as_millis() as Ms);
        let writes = groups
            .clone()
            .filter_map(|(name, it)| Some((name.clone(), copy_back::plan(planner, it, elapsed_ms)?)));
        let writes: Vec<_> = writes.collect();
        let mut failed: BTreeSet<String> = writes.iter().map(|it| it.0.clone()).collect_btree();
        let result = self.brokers.write(writes, ShardCall::CopyBack).await;
        result.names.iter().for_each(|name| _ = failed.remove(name));
        let skipped = groups.map(|(name, source)| {
            let failure =
                result.rejected.get(name).or(result.error.as_ref()).filter(|_| failed.contains(name));
            (name.clone(), copy_back::skipped(planner, (name, source), &result, failure.map(String::as_str)))
        });
        skipped.collect_btree()
    }

    async fn read_source(&self, here: &BTreeMap<String, LocalGroup>) -> SourceGroups {
        let (selected, excluded): (Vec<&str>, Vec<&str>) =
            here.keys().map(String::as_str).partition(|it| self.selected.matches(it));
        let mut groups = match &self.source {
            Some((reader, listing)) => reader.read(selected, listing).await,
            None => SourceGroups::new(),
        };
        groups.extend(excluded.into_iter().map(|it| (it.to_owned(), SourceGroup::absent())));
        groups
    }

    /// The group's coordinator at the source, and the offsets to commit there.
    fn plan_write_back(
        &self,
        planner: &Planner<'_>,
        name: &str,
        (local, source): (&LocalGroup, &SourceGroup),
        history: &GroupHistory,
    ) -> Option<(NodeId, ByPartition<Position>)> {
        let mut all = self.agreed?.lock();
        let Some(coordinator) = source.coordinator.filter(|_| !local.may_follow) else {
            all.remove(name);
            return None;
        };
        let offsets = planner.write_back(local, source, history, all.entry(name.to_owned()).or_default());
        (!offsets.is_empty()).then_some((coordinator, offsets))
    }

    /// Returns the error, if there is one.
    async fn write_back(
        &self,
        name: &str,
        planned: Option<(NodeId, ByPartition<Position>)>,
    ) -> Option<String> {
        let ((reader, _), (coordinator, offsets), all) = (self.source.as_ref()?, planned?, self.agreed?);
        let result = reader.commit(coordinator, name, &offsets).await;
        if result.is_ok() {
            record_written(all.lock().entry(name.to_owned()).or_default(), &offsets);
        }
        result.err().map(|error| format!("its offsets cannot be written back to the source: {error}"))
    }
}

struct SyncedGroup<'a> {
    name: &'a str,
    local: &'a LocalGroup,
    source: Option<&'a SourceGroup>,
    /// The state after the write.
    state: Option<&'a GroupMirror>,
    plan: GroupPlan,
    rejection: Option<String>,
}

impl SyncedGroup<'_> {
    fn outcome(self, planner: &Planner<'_>, write_back_error: Option<String>) -> GroupOutcome {
        let SyncedGroup { name, local, state, plan, rejection, .. } = self;
        let source_error = self.source.and_then(|it| it.error.as_ref());
        let source = self.source.filter(|it| it.error.is_none());
        let topics = planner.topics(local, source);
        let failure = source_error.map(|it| format!("it cannot be read at the source: {it}")).or(rejection);
        let mut blockers: BTreeMap<_, _> =
            plan.undecided.iter().map(|(id, why)| (Some(*id), (*why).to_owned())).collect_btree();
        // A user who may describe the cluster lists all groups, including those that it has no right to.
        let is_denied = matches!(source_error, Some(AdminError::Kafka(it)) if it.code == ErrorCode::GroupAuthorizationFailed);
        if let Some(why) = failure.as_ref().filter(|_| local.may_follow || local.may_return || !is_denied) {
            blockers.extend(topics.iter().map(|id| (Some(*id), why.clone())));
            blockers.extend((source_error.is_some() && !is_denied).then(|| (None, why.clone())));
        }
        let was_tracked = || planner.image.group_location(planner.mirror, name).is_some();
        let is_in_both = !local.may_follow && source.map_or_else(was_tracked, |it| !it.topics.is_empty());
        let source_members =
            source.filter(|it| !it.topics.is_empty() || !it.knows_topics).map_or(0, |it| it.members);
        let is_own = local.unheld.as_ref().is_none_or(|it| !it.has_followed);
        let reads_only_local_topics = local.unheld.as_ref().is_some_and(|it| it.reads_only_local_topics);
        let uses_copies = local.unheld.as_ref().is_none_or(|it| {
            (local.members > 0 && !reads_only_local_topics) || each(&it.offsets).any(|it| !it.2.is_copied)
        });
        let stale = (!plan.stale.is_empty()).then_some(if is_own { OWN_GROUP } else { STALE });
        let conflict = match state.map(|it| it.phase) {
            _ if !is_in_both || source.is_none() => None,
            Some(MirrorPhase::Following) => None,
            Some(MirrorPhase::Moved) if source_members > 0 && !reads_only_local_topics => {
                Some("it has moved here, but has members at the source")
            }
            None if is_own && uses_copies && !reads_only_local_topics => Some(OWN_GROUP),
            _ => stale,
        };
        let skipped = match (source, &failure) {
            (Some(_), _) => Some(
                stale.map(|it| SkippedGroup { reason: it.to_owned(), topics: names(planner, &plan.stale) }),
            ),
            (None, Some(why)) if is_denied => {
                Some(Some(SkippedGroup { reason: super::printable(why), topics: names(planner, &topics) }))
            }
            (None, _) => None,
        };
        let source_members = source_members.max(source.is_some_and(|it| it.has_committer).into());
        // Open transactions are routine, and only matter to members that wait for them.
        let delay =
            plan.undecided.values().next().copied().filter(|_| local.members > 0 && source_members == 0);
        let status = planner.location(state, is_in_both).map(|location| GroupStatus {
            group: name.to_owned(),
            location,
            topics: names(planner, &topics),
            source_members,
            local_members: local.members,
            clamped_partitions: plan.clamped,
            unmoved_partitions: plan.unmoved,
            error: failure
                .or(write_back_error)
                .or(conflict.or(delay).map(str::to_owned))
                .map(|it| super::printable(&it)),
        });
        let outcome = GroupOutcome { status, blockers, skipped, ..GroupOutcome::default() };
        let may_end = local.members > 0 || state.is_some_and(|it| !it.has_copies(planner.image));
        GroupOutcome { is_waiting: outcome.is_held() && may_end, ..outcome }
    }
}

fn names(planner: &Planner<'_>, topics: &BTreeSet<TopicId>) -> Vec<String> {
    topics.iter().filter_map(|id| Some(planner.image.topics().get_by_id(*id)?.name.to_string())).collect()
}
