//! Changes to consumer groups, as the shard has them carried out: with the deadlines that go with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::live::Live;
use super::member::{Member, MemberState};
use super::plan::{Effects, Plan, subscribed_topics};
use super::record::{Change, ResolvedRegex};
use super::state::ConsumerGroup;
use super::target::{TopicIds, metadata_hash};
use super::tombstones::{forget_member, record};
use super::{convert, regex, settings};
use crate::coordinator::group::classic::{ClassicGroup, MemberId};
use crate::coordinator::group::command::Command;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::modern::timers::{Watch, Watches};
use crate::coordinator::group::mirror::withheld::Withheld;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::GroupShard;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::group::timers::{Timer, Timers};
use crate::coordinator::shard::{Cx, Output};
use crate::metadata::MetadataImage;
use crate::types::{CollectBTree, Ms};

/// What a change may use.
pub(in super::super) struct Turn<'a, 'c> {
    pub(in super::super) hard: &'a Hard,
    pub(in super::super) timers: &'a mut Timers,
    pub(in super::super) watches: &'a mut Watches,
    pub(in super::super) live: &'a mut Live,
    pub(in super::super) cx: &'a mut Cx<'c, GroupConfigs>,
    pub(in super::super) out: &'a mut Output<GroupShard>,
}

/// What a group is after a change.
pub(in super::super) enum After {
    /// A consumer group.
    Consumer,
    /// All others speak the classic protocol, so the group does from now on. With `rebalance` its members have to join
    /// anew: what they have is not all there is.
    Classic {
        /// The group.
        group: Box<ClassicGroup>,
        /// See above.
        rebalance: bool,
    },
}

impl Turn<'_, '_> {
    /// A plan for `group` on top of `records`, which made it what it is.
    pub(super) fn plan<R>(
        &mut self,
        id: &GroupId,
        group: &ConsumerGroup,
        records: Vec<GroupRecord>,
        with: impl FnOnce(&mut Plan<'_, '_>) -> R,
    ) -> (R, Vec<GroupRecord>, Effects) {
        let (live, new_topics_at) = (self.live.get(id), self.live.new_topics_at);
        let effects = Effects::default();
        let has_other_subscribers = self.live.subscribers.have_changed(id);
        let mut plan = Plan {
            id,
            group,
            cx: &mut *self.cx,
            live,
            new_topics_at,
            has_other_subscribers,
            withheld: Withheld::of(self.hard, id),
            records,
            effects,
        };
        let result = with(&mut plan);
        (result, plan.records, plan.effects)
    }

    /// Carries out what was planned.
    pub(super) fn carry_out(&mut self, id: &GroupId, records: Vec<GroupRecord>, effects: Effects) {
        self.out.records.extend(records);
        for member in &effects.gone {
            self.live.subscribers.remove_member(id, member);
            self.watches.forget(self.timers, id, member);
        }
        for (member, watch, in_ms) in effects.watches {
            match in_ms {
                Some(in_ms) => self.watch(id, &member, watch, in_ms),
                None => self.watches.cancel(self.timers, id, &member, watch),
            }
        }
        if effects.fresh.is_some() {
            self.live.entry(id).fresh = effects.fresh;
        }
        if effects.resolve {
            let at = self.cx.monotonic;
            let slot = &mut self.live.entry(id).resolving;
            self.timers.set(slot, at, Timer::Regexes(id.clone()));
        }
    }

    pub(super) fn watch(&mut self, id: &GroupId, member: &MemberId, watch: Watch, in_ms: Ms) {
        let at = self.cx.monotonic + in_ms.max(0);
        self.watches.set(self.timers, id, member, watch, at);
    }

    /// Begins a member's session anew.
    pub(super) fn touch(&mut self, id: &GroupId, member: &MemberId, of: &Member) {
        let in_ms = match &of.subscription.classic {
            Some(classic) => Ms::from(classic.session_timeout_ms),
            None => settings::session_timeout_ms(self.cx, id),
        };
        self.watch(id, member, Watch::Session, in_ms);
    }

    /// Forgets what the topic does not say of a group.
    pub(in super::super) fn forget(&mut self, id: &GroupId) {
        self.watches.forget_group(self.timers, id);
        if let Some(mut live) = self.live.remove(id) {
            self.timers.cancel(&mut live.resolving);
        }
    }

    /// Takes members out. The group's epoch rises, unless all that stay speak the classic protocol and may go back to
    /// it.
    pub(in super::super) fn fence(
        &mut self,
        id: &GroupId,
        group: &ConsumerGroup,
        gone: &[MemberId],
    ) -> After {
        if gone.is_empty() {
            return After::Consumer;
        }
        if let Some(classic) = convert::downgraded_without(id, group, gone, self.cx) {
            convert::downgrade_records(id, group, &classic, true, &mut self.out.records);
            self.forget(id);
            return After::Classic { group: Box::new(classic), rebalance: true };
        }
        let mut records = Vec::new();
        for member in gone {
            forget_member(id, member, &mut records);
            self.live.subscribers.remove_member(id, member);
            self.watches.forget(self.timers, id, member);
        }
        let members: Vec<&Member> = gone.iter().filter_map(|id| group.member(id)).map(|m| &**m).collect();
        for (regex, users) in group.regex_subscribers() {
            let leaving = members.iter().filter(|m| m.subscription.regex.as_ref() == Some(regex)).count();
            if leaving == *users && group.resolved().contains_key(regex) {
                records.push(record(id, Change::Regex(regex.clone(), None)));
            }
        }
        let topics = subscribed_topics(group, &members, None);
        let metadata_hash = metadata_hash(&topics, self.cx.cluster, &Withheld::of(self.hard, id));
        let epoch = group.epochs.group + 1;
        records.push(record(id, Change::Epoch(Some((epoch, metadata_hash)))));
        if gone.len() == group.members().len() {
            // Who comes next finds nothing to wait for, as in a new group. The time is for what the group has committed.
            records.push(record(id, Change::TargetEpoch(Some((epoch, self.cx.now)))));
        }
        self.out.records.extend(records);
        After::Consumer
    }

    /// A member did not do in time what it is watched for.
    pub(in super::super) fn out_of_time(
        &mut self,
        id: &GroupId,
        group: &ConsumerGroup,
        member: &MemberId,
        watch: Watch,
    ) -> After {
        self.watches.passed(id, member, watch);
        let Some((member, found)) = group.entry(member) else { return After::Consumer };
        if watch == Watch::Rebalance && found.current.state != MemberState::UnrevokedPartitions {
            return After::Consumer;
        }
        tracing::info!("Removing member {member} from consumer group {id}: {}", watch.missed());
        self.fence(id, group, std::slice::from_ref(member))
    }

    /// Has the expressions of a group resolved, all at once.
    pub(in super::super) fn resolve(&mut self, id: &GroupId, group: &ConsumerGroup) {
        let at = self.cx.monotonic + regex::RETRY_MS;
        let slot = &mut self.live.entry(id).resolving;
        self.timers.set(slot, at, Timer::Regexes(id.clone()));
        let regexes = self.live.subscribers.start_resolution(id, group);
        let (id, image) = (id.clone(), self.cx.cluster.clone());
        self.out.work.push(Box::new(move || Command::Resolved(id, regex::resolve(regexes, &image))));
    }

    /// Takes in what the expressions of a group match.
    pub(in super::super) fn resolved(
        &mut self,
        id: &GroupId,
        group: &ConsumerGroup,
        resolution: regex::Resolution,
    ) {
        self.timers.cancel(&mut self.live.entry(id).resolving);
        let regex::Resolution { topics: mut matching, version } = resolution;
        let mut records = Vec::new();
        let mut topics: BTreeSet<_> =
            group.name_lists().keys().flat_map(|names| names.iter()).cloned().collect_btree();
        let mut bump = false;
        for regex in group.regex_subscribers().keys() {
            let known = group.resolved().get(regex);
            // One that somebody has come with meanwhile has its turn with the next resolution.
            let Some(found) = matching.remove(regex) else {
                topics.extend(known.into_iter().flat_map(|known| known.topics.iter().cloned()));
                continue;
            };
            let resolved = ResolvedRegex { topics: found.clone(), version, timestamp: self.cx.now };
            let resolved = record(id, Change::Regex(regex.clone(), Some(resolved)));
            if !resolved.fits(self.cx.max_batch_bytes) {
                tracing::warn!(
                    "The subscription {regex} of group {id} matches more topics than one record can hold. Use a narrower pattern"
                );
                topics.extend(known.into_iter().flat_map(|known| known.topics.iter().cloned()));
                continue;
            }
            // What matches nothing the first time changes nothing: its member's epoch stays the one it knows. Unless the member is to
            // have what another expression matched, which only a new target takes away.
            bump |= match known {
                Some(known) => known.topics != found,
                None => !found.is_empty() || has_of_another(regex, group, self.cx.cluster),
            };
            topics.extend(found);
            records.push(resolved);
        }
        let metadata_hash = metadata_hash(&topics, self.cx.cluster, &Withheld::of(self.hard, id));
        if bump || metadata_hash != group.epochs.metadata_hash {
            records.push(record(id, Change::Epoch(Some((group.epochs.group + 1, metadata_hash)))));
        }
        self.out.records.extend(records);
    }

    /// After the log was replayed: everybody has a whole session before it.
    pub(in super::super) fn loaded(&mut self, id: &GroupId, group: &ConsumerGroup) {
        for (member, found) in group.members() {
            self.touch(id, member, found);
            if !found.is_classic() && found.current.state == MemberState::UnrevokedPartitions {
                let in_ms = Ms::from(found.subscription.rebalance_timeout_ms.max(0));
                self.watch(id, member, Watch::Rebalance, in_ms);
            }
        }
    }
}

/// True if a member that uses `regex`, which matches nothing, is to have topics that it does not read.
fn has_of_another(regex: &Arc<str>, group: &ConsumerGroup, image: &MetadataImage) -> bool {
    let mut ids = TopicIds::new(image, group.resolved());
    let mut users = group.members().filter(|(_, user)| user.subscription.regex.as_ref() == Some(regex));
    users.any(|(id, user)| {
        let reads = ids.of(&user.subscription);
        group.target(id).iter().any(|(topic, _)| reads.binary_search(&topic).is_err())
    })
}
