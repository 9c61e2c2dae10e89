//! Derives the rebalances of consumer, share and streams groups from their records. In all three a rebalance is a new group epoch, and
//! the member record beside it is the cause.

use super::{Activity, entry, identity, settle};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::modern::INITIAL_EPOCH;
use crate::coordinator::group::modern::timers::Watch;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{Group, GroupId, Hard};
use crate::coordinator::group::{consumer, share, streams};
use crate::schema::messages::describe_group_activity::{MemberIdentity, RebalanceCause, RebalanceEntry};
use crate::types::Ms;

/// What a record means for the history.
enum Change<'a> {
    Epoch(i32),
    Member(&'a MemberId, MemberIdentity),
    MemberRemoved(&'a MemberId),
    Progress,
}

fn change_of(record: &GroupRecord) -> Option<(&GroupId, Change<'_>)> {
    Some(match record {
        GroupRecord::Consumer(record) => (
            &record.group,
            match &record.change {
                consumer::Change::Epoch(Some((epoch, _))) => Change::Epoch(*epoch),
                consumer::Change::Member(id, Some(it)) => {
                    Change::Member(id, identity(id, &it.client_id, &it.client_host))
                }
                consumer::Change::Member(id, None) => Change::MemberRemoved(id),
                _ => Change::Progress,
            },
        ),
        GroupRecord::Share(record) => (
            &record.group,
            match &record.change {
                share::Change::Epoch(Some((epoch, _))) => Change::Epoch(*epoch),
                share::Change::Member(id, Some(it)) => {
                    Change::Member(id, identity(id, &it.client_id, &it.client_host))
                }
                share::Change::Member(id, None) => Change::MemberRemoved(id),
                _ => Change::Progress,
            },
        ),
        GroupRecord::Streams(record) => (
            &record.group,
            match &record.change {
                streams::Change::Epoch(Some(it)) => Change::Epoch(it.epoch),
                streams::Change::Member(id, Some(it)) => {
                    Change::Member(id, identity(id, &it.client_id, &it.client_host))
                }
                streams::Change::Member(id, None) => Change::MemberRemoved(id),
                _ => Change::Progress,
            },
        ),
        GroupRecord::Group { .. } | GroupRecord::Offset { .. } => return None,
    })
}

impl Group {
    /// A member as the log has it.
    pub(in super::super) fn member_identity(&self, id: &MemberId) -> Option<MemberIdentity> {
        match self {
            Group::Classic(group) => group
                .members
                .iter()
                .find(|it| it.id == *id)
                .map(|it| identity(id, &it.client_id, &it.client_host)),
            Group::Consumer(group) => group.member(id).map(|it| it.identity(id)),
            Group::Share(group) => group
                .members
                .get(id)
                .map(|it| identity(id, &it.subscription.client_id, &it.subscription.client_host)),
            Group::Streams(group) => group
                .members()
                .get(id)
                .map(|it| identity(id, &it.metadata.client_id, &it.metadata.client_host)),
        }
    }
}

/// True if every member of a consumer, share or streams group has its target assignment.
pub(super) fn is_settled(group: &Group) -> bool {
    match group {
        Group::Classic(_) => false,
        Group::Consumer(group) => matches!(group.state(), "Stable" | "Empty"),
        Group::Streams(group) => matches!(group.state(), "Stable" | "Empty"),
        Group::Share(group) => group.members.values().all(|it| it.epochs.current == group.epochs.group),
    }
}

impl Activity {
    /// Takes in the records of one command or deadline, before they are replayed. `missed` is the deadline that a member missed.
    pub(in super::super) fn observe(
        &mut self,
        hard: &Hard,
        records: &[GroupRecord],
        missed: Option<Watch>,
        now: Ms,
    ) {
        let (mut id, mut epoch, mut changed, mut removed) = (None, None, None, None);
        for (group, change) in records.iter().filter_map(change_of) {
            id = Some(group);
            match change {
                Change::Epoch(new) => epoch = Some(new),
                Change::Member(member, identity) => changed = Some((member, identity)),
                Change::MemberRemoved(member) => removed = Some(member),
                Change::Progress => {}
            }
        }
        let Some(id) = id else { return };
        let group = hard.groups.get(id);
        let known = |member: &MemberId| group.and_then(|group| group.member_identity(member));
        let (cause, member) = match (changed, removed) {
            (Some((member, identity)), _) if known(member).is_none() => {
                (RebalanceCause::MemberJoined, identity)
            }
            (Some((_, identity)), _) => (RebalanceCause::SubscriptionChanged, identity),
            (None, Some(member)) => (removal_cause(missed), known(member).unwrap_or_default()),
            (None, None) => (RebalanceCause::MetadataChanged, MemberIdentity::default()),
        };
        // A member that subscribes by regular expression gets its epoch only when the expression is resolved.
        let is_early_join = cause == RebalanceCause::MemberJoined && removed.is_none();
        let next_epoch = || hard.consumer(id).map_or(INITIAL_EPOCH, |it| it.epochs.group) + 1;
        match epoch.or_else(|| is_early_join.then(next_epoch)) {
            Some(epoch) => self.record_epoch(hard, id, entry(cause, epoch, member, now)),
            None if self.groups.contains_key(id) => self.record_progress(hard, id, now),
            None => {}
        }
    }

    /// A rebalance ended with the last progress before the group was found settled.
    fn record_progress(&mut self, hard: &Hard, id: &GroupId, now: Ms) {
        let history = self.history(id);
        if history.rebalances.last().is_some_and(|it| it.duration_ms < 0)
            && hard.groups.get(id).is_some_and(is_settled)
        {
            settle(&mut history.rebalances, history.progress_at);
        }
        history.progress_at = now;
    }

    pub(in super::super) fn record_epoch(&mut self, hard: &Hard, id: &GroupId, entry: RebalanceEntry) {
        self.record_progress(hard, id, entry.time_ms);
        let last = self.history(id).rebalances.last_mut();
        match last.filter(|last| last.epoch == entry.epoch && entry.member.id.is_empty()) {
            // This is the epoch of an early join.
            Some(last) => last.duration_ms = -1,
            None => self.push(id, entry),
        }
    }
}

fn removal_cause(missed: Option<Watch>) -> RebalanceCause {
    match missed {
        None => RebalanceCause::MemberLeft,
        Some(Watch::Session) => RebalanceCause::SessionTimeout,
        Some(Watch::Rebalance | Watch::Join | Watch::Sync) => RebalanceCause::RebalanceTimeout,
    }
}
