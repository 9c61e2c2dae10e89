//! Carries out what was decided for streams groups: records, deadlines, and what is not in the topic.

use std::collections::{BTreeMap, BTreeSet};

use super::command::{DescribedStreamsGroup, StreamsBeat, StreamsHeartbeat};
use super::description::Described;
use super::heartbeat::{self, Decided};
use super::live::Live;
use super::state::StreamsGroup;
use super::{description, settings, step, topics};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::modern::timers::{Watch, Watches};
use crate::coordinator::group::modern::{LEAVE_EPOCH, LEAVE_STATIC_EPOCH, MemberState};
use crate::coordinator::group::record::check_sizes;
use crate::coordinator::group::shard::GroupShard;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::group::timers::{Timer, Timers};
use crate::coordinator::shard::{Cx, Output};
use crate::types::{ErrorCode, Ms, Rng};

/// Of all streams groups of a shard.
pub type Lives = BTreeMap<GroupId, Live>;

/// What a change to a streams group may touch.
pub(in super::super) struct Turn<'a, 'c> {
    pub(in super::super) timers: &'a mut Timers,
    pub(in super::super) watches: &'a mut Watches,
    pub(in super::super) live: &'a mut Lives,
    pub(in super::super) cx: &'a mut Cx<'c, GroupConfigs>,
    pub(in super::super) out: &'a mut Output<GroupShard>,
}

impl Turn<'_, '_> {
    /// A member's heartbeat. `group` is the group as it is; none if there is none.
    pub(in super::super) fn heartbeat(
        &mut self,
        group: Option<&StreamsGroup>,
        beat: &StreamsHeartbeat,
    ) -> Result<Box<StreamsBeat>, Refusal> {
        let id = &beat.group;
        let leaves = beat.epoch == LEAVE_EPOCH || beat.epoch == LEAVE_STATIC_EPOCH;
        let mut live = self.live.remove(id).unwrap_or_default();
        let decided = match (leaves, group) {
            (false, _) => heartbeat::heartbeat(group, &mut live, beat, self.cx),
            (true, Some(group)) => heartbeat::leave(group, &mut live, beat, self.cx),
            (true, None) => Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {id} not found."))),
        };
        let max_batch_bytes = self.cx.max_batch_bytes;
        let decided = decided.and_then(|of| check_sizes(&of.records, max_batch_bytes).map(|()| of));
        if decided.is_ok() || group.is_some() {
            self.live.insert(id.clone(), live);
        }
        let Decided { records, beat: told, revokes_in, replaces, starts_in } = decided?;
        self.out.records.extend(records);
        if let Some(old) = &replaces {
            self.watches.forget(self.timers, id, old);
        }
        if beat.epoch == LEAVE_EPOCH {
            let is_last = group.is_some_and(|group| group.members().len() == 1);
            self.gone(id, &beat.member, is_last);
        } else {
            self.touch(id, &beat.member);
        }
        if let Some(revokes_in) = revokes_in {
            self.watch_revoking(id, &beat.member, revokes_in);
        }
        if let (Some(delay), Some(live)) = (starts_in, self.live.get_mut(id)) {
            self.timers.set(&mut live.starting, self.cx.monotonic + delay, Timer::Start(id.clone()));
        }
        Ok(Box::new(told))
    }

    /// Begins a member's session anew.
    fn touch(&mut self, id: &GroupId, member: &MemberId) {
        let at = self.cx.monotonic + settings::session_timeout_ms(self.cx, id);
        self.watches.set(self.timers, id, member, Watch::Session, at);
    }

    fn watch_revoking(&mut self, id: &GroupId, member: &MemberId, revokes_in: Option<Ms>) {
        match revokes_in {
            Some(revokes_in) => {
                let at = self.cx.monotonic + revokes_in;
                self.watches.set(self.timers, id, member, Watch::Rebalance, at);
            }
            None => self.watches.cancel(self.timers, id, member, Watch::Rebalance),
        }
    }

    /// A member is out.
    fn gone(&mut self, id: &GroupId, member: &MemberId, is_last: bool) {
        self.watches.forget(self.timers, id, member);
        if is_last {
            forget(self.live, self.timers, id);
        } else if let Some(live) = self.live.get_mut(id) {
            live.offsets.remove(member);
            live.awaiting_resend.remove(member);
        }
    }

    /// A member did not do in time what it is watched for.
    pub(in super::super) fn out_of_time(
        &mut self,
        id: &GroupId,
        group: &StreamsGroup,
        member: &MemberId,
        watch: Watch,
    ) {
        self.watches.passed(id, member, watch);
        let Some(found) = group.members().get(member) else { return };
        if watch == Watch::Rebalance && found.current.state != MemberState::UnrevokedPartitions {
            return;
        }
        tracing::info!("Removing member {member} from streams group {id}: {}", watch.missed());
        self.out.records.extend(step::remove(id, group, member, self.cx));
        self.gone(id, member, group.members().len() == 1);
    }

    /// The first members have been waited for.
    pub(in super::super) fn start(&mut self, id: &GroupId, group: &StreamsGroup) {
        let Some(live) = self.live.get_mut(id) else { return };
        live.starting = None;
        self.out.records.extend(step::start(id, group, live, self.cx));
    }

    /// After the log was replayed: everybody has a whole session before it.
    pub(in super::super) fn loaded(&mut self, id: &GroupId, group: &StreamsGroup) {
        for (member, found) in group.members() {
            self.touch(id, member);
            if found.current.state == MemberState::UnrevokedPartitions {
                let in_ms = Ms::from(found.metadata.rebalance_timeout_ms.max(0));
                self.watch_revoking(id, member, Some(in_ms));
            }
        }
        if group.members().values().any(|member| member.metadata.endpoint.is_some()) {
            // Members know an epoch of the coordinator before this one, which must not look like one of this.
            let endpoints_epoch = new_epoch(self.cx.rng);
            self.live.insert(id.clone(), Live { endpoints_epoch, ..Live::default() });
        }
    }
}

fn new_epoch(rng: &mut Rng) -> i32 {
    (rng.next_u64() >> 34) as i32
}

/// Forgets what the topic does not say of a group.
pub(in super::super) fn forget(live: &mut Lives, timers: &mut Timers, id: &str) {
    if let Some(mut live) = live.remove(id) {
        timers.cancel(&mut live.starting);
    }
}

/// These topics have changed: groups that need them look at them again.
pub(in super::super) fn topics_changed(hard: &Hard, live: &mut Lives, changed: &BTreeSet<&str>) {
    for (id, live) in live.iter_mut().filter(|(_, live)| live.topics.is_some()) {
        let topology = hard.streams(id).and_then(|group| group.topology.as_ref());
        let required = topology.map(|topology| topics::required(topology)).unwrap_or_default();
        if required.iter().any(|name| changed.contains(&**name)) {
            live.topics = None;
        }
    }
}

/// A group in detail, or why there is none.
pub(in super::super) fn describe(
    hard: &Hard,
    live: &Lives,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
) -> Result<Box<DescribedStreamsGroup>, Refusal> {
    let group = hard.streams(id).ok_or_else(|| hard.not_found(id, "streams"))?;
    let topics = group.topology.as_ref().and_then(|topology| topics::resolve(topology, cx.cluster).ok());
    Ok(Box::new(DescribedStreamsGroup {
        group: group.clone(),
        topics: topics.filter(|topics| topics.are_ready()),
        offsets: live.get(id).map(|live| live.offsets.clone()).unwrap_or_default(),
        description: live
            .get(id)
            .and_then(|live| live.description.of(group.topology.as_ref()?.epoch))
            .cloned(),
    }))
}

/// A member describes the topology of its group.
pub(in super::super) fn describe_topology(
    hard: &Hard,
    live: &mut Lives,
    said: Described,
) -> Result<(), Refusal> {
    let group = hard.streams(&said.group).ok_or_else(|| hard.not_found(&said.group, "streams"))?;
    description::keep(group, live, said)
}
