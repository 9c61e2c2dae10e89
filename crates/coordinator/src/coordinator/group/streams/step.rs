//! A group as it becomes, with the records that make it so.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::assign::assign;
use super::live::{Live, Offsets};
use super::member::{Member, Metadata};
use super::record::{Change, Epoch, Topology};
use super::settings::{self, Spread};
use super::state::StreamsGroup;
use super::status::Status;
use super::tombstones::{forget_member, record};
use super::topics::{self, Topics};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::types::ErrorCode;

/// A change to one group. Nothing is copied while nothing changes.
pub(super) struct Step<'a, 'c> {
    id: &'a GroupId,
    pub(super) group: Cow<'a, StreamsGroup>,
    pub(super) cx: &'a Cx<'c, GroupConfigs>,
    pub(super) spread: Spread,
    pub(super) records: Vec<GroupRecord>,
    pub(super) status: Vec<(Status, String)>,
}

impl<'a, 'c> Step<'a, 'c> {
    pub(super) fn new(
        id: &'a GroupId,
        group: &'a StreamsGroup,
        cx: &'a Cx<'c, GroupConfigs>,
    ) -> Step<'a, 'c> {
        let spread = Spread::of(cx, id);
        Step { id, group: Cow::Borrowed(group), cx, spread, records: Vec::new(), status: Vec::new() }
    }

    pub(super) fn put(&mut self, change: Change) {
        self.group.to_mut().apply(&change);
        self.records.push(record(self.id, change));
    }

    /// Takes in who a member is. True if that asks for a new assignment.
    pub(super) fn describe_member(
        &mut self,
        id: &MemberId,
        before: Option<&Arc<Member>>,
        metadata: &Metadata,
    ) -> bool {
        let before = before.map(|member| &member.metadata);
        if before == Some(metadata) {
            return false;
        }
        self.put(Change::Member(id.clone(), Some(metadata.clone())));
        // A static member may come back as it was without anybody being disturbed.
        let nobody = Metadata::default();
        metadata.instance_id.is_none() || metadata.concerns_assignment(before.unwrap_or(&nobody))
    }

    /// The member `id` takes the place of the static member `old`.
    pub(super) fn replace(&mut self, old: &MemberId, id: &MemberId, member: &Member) {
        let target = (*self.group.target(old)).clone();
        forget_member(old).into_iter().for_each(|change| self.put(change));
        self.put(Change::Member(id.clone(), Some(member.metadata.clone())));
        self.put(Change::Target(id.clone(), Some(target)));
        self.put(Change::Current(id.clone(), Some(member.current.clone())));
    }

    /// Removes a member: it left, or did not do in time what it had to.
    pub(super) fn remove(&mut self, id: &MemberId) {
        forget_member(id).into_iter().for_each(|change| self.put(change));
        let epoch = self.group.next_epoch();
        let number = epoch.epoch;
        self.put(Change::Epoch(Some(epoch)));
        if self.group.members().is_empty() {
            // Who comes next finds a group like a new one. The time is for what the group has committed.
            self.put(Change::TargetEpoch(Some((number, self.cx.now))));
        }
    }

    /// The topology's topics as they are; `known` is what was found when they changed last.
    pub(super) fn look_at_topics(
        &self,
        topology: &Topology,
        known: Option<&Arc<Topics>>,
    ) -> Result<Arc<Topics>, Refusal> {
        match known {
            Some(topics) => Ok(Arc::clone(topics)),
            None => topics::resolve(topology, self.cx.cluster)
                .map(Arc::new)
                .map_err(|why| Refusal::new(ErrorCode::StreamsInvalidTopology, why)),
        }
    }

    /// True if the group's epoch was made for other topics or settings.
    pub(super) fn is_outdated(&self, topology: &Topology, topics: &Topics) -> bool {
        topics.hash != self.group.epochs.metadata_hash
            || validated(topology, topics) != self.group.validated_topology
            || self.spread.recorded() != self.group.settings
    }

    /// Begins an epoch, which asks for an assignment.
    pub(super) fn next_epoch(&mut self, topology: &Topology, topics: &Topics) {
        let epoch = Epoch {
            metadata_hash: topics.hash,
            validated_topology: validated(topology, topics),
            settings: self.spread.recorded(),
            ..self.group.next_epoch()
        };
        self.put(Change::Epoch(Some(epoch)));
    }

    /// Computes the target anew if the group's epoch asks for it and the last time is long enough ago. `said` is what a
    /// member has just said of its tasks' offsets.
    pub(super) fn assign(
        &mut self,
        topics: &Topics,
        offsets: &BTreeMap<MemberId, Offsets>,
        said: Option<(&MemberId, &Offsets)>,
    ) {
        let epochs = &self.group.epochs;
        let (epoch, now) = (epochs.group, self.cx.now);
        if epochs.target >= epoch {
            return;
        }
        // The first assignment waits for no interval.
        let is_first = self.group.targets().is_empty();
        if !is_first && !epochs.may_assign(now, settings::assignment_interval_ms(self.cx, self.id)) {
            let why = "Assignment delayed due to the configured assignment interval.";
            self.status.push((Status::AssignmentDelayed, why.to_owned()));
            return;
        }
        let mut targets = match topics.are_ready() {
            true => {
                let mut offsets = Cow::Borrowed(offsets);
                if let Some((member, said)) = said {
                    offsets.to_mut().insert(member.clone(), said.clone());
                }
                assign(&self.group, &offsets, topics, &self.spread)
            }
            false => BTreeMap::new(),
        };
        let members: Vec<MemberId> = self.group.members().keys().cloned().collect();
        for member in members {
            let target = targets.remove(&member).unwrap_or_default();
            if self.group.targets().get(&member).is_none_or(|had| **had != target) {
                self.put(Change::Target(member, Some(target)));
            }
        }
        self.put(Change::TargetEpoch(Some((epoch, now))));
    }
}

/// The epoch of a topology if all is there that it needs.
fn validated(topology: &Topology, topics: &Topics) -> i32 {
    if topics.are_ready() { topology.epoch } else { -1 }
}

/// The records that remove a member.
pub(in super::super) fn remove(
    id: &GroupId,
    group: &StreamsGroup,
    member: &MemberId,
    cx: &Cx<'_, GroupConfigs>,
) -> Vec<GroupRecord> {
    let mut step = Step::new(id, group, cx);
    step.remove(member);
    step.records
}

/// The first members have been waited for: the records of their assignment.
pub(in super::super) fn start(
    id: &GroupId,
    group: &StreamsGroup,
    live: &mut Live,
    cx: &Cx<'_, GroupConfigs>,
) -> Vec<GroupRecord> {
    let mut step = Step::new(id, group, cx);
    let Some(topology) = group.topology.as_ref().filter(|_| !group.members().is_empty()) else {
        return Vec::new();
    };
    match step.look_at_topics(topology, live.topics.as_ref()) {
        Ok(topics) => {
            if step.is_outdated(topology, &topics) {
                step.next_epoch(topology, &topics);
            }
            step.assign(&topics, &live.offsets, None);
            live.topics = Some(topics);
        }
        // The next heartbeat says so.
        Err(refusal) => tracing::warn!(?refusal, "Cannot initialize the topology of streams group {id}"),
    }
    step.records
}
