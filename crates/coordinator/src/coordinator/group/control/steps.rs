//! The steps of a pause, a resume and a seek, and their deadlines.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ownership::{has_left, owners};
use super::positions::{self, Starts};
use super::state::record;
use super::{Control, Phase, steerable};
use crate::coordinator::group::activity::entry;
use crate::coordinator::group::classic::{State, Step};
use crate::coordinator::group::command::{CommitTopic, OffsetCommit, Refusal};
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::consumer::{self, Assigned, Change, ConsumerGroup, ConsumerRecord};
use crate::coordinator::group::mirror::withheld::Withheld;
use crate::coordinator::group::modern::Partitions;
use crate::coordinator::group::offsets;
use crate::coordinator::group::record::{GroupRecord, fit_together};
use crate::coordinator::group::shard::{GroupShard, Soft};
use crate::coordinator::group::state::{ClassicMetadata, GroupId, Hard};
use crate::coordinator::group::timers::Timer;
use crate::coordinator::shard::{Cx, Output};
use crate::schema::messages::control_group::{ControlAction, OffsetWarning};
use crate::schema::messages::describe_group_activity::{AwaitedMember, MemberIdentity, RebalanceCause};
use crate::types::{CollectBTree, ErrorCode, Ms};

/// How long a hold lasts after its client's last request.
pub(super) const HOLD_LEASE_MS: Ms = 20_000;
/// How long commits stay fenced after a seek. It is the default of `max.poll.interval.ms`, which bounds the rebalance that follows.
pub(super) const FENCE_MS: Ms = 300_000;

/// One step, from a client that is authorized for it.
#[derive(Clone, Debug)]
pub struct ControlRequest {
    pub group: GroupId,
    pub action: ControlAction,
    pub token: i64,
    pub principal: Arc<str>,
    /// The new offsets of a seek. The partitions exist.
    pub topics: Vec<CommitTopic>,
    pub starts: Starts,
}

#[derive(Debug)]
pub struct ControlOutcome {
    pub token: i64,
    pub was_paused: bool,
    /// The members that keep the step from taking effect.
    pub owners: Vec<AwaitedMember>,
    pub warnings: Vec<OffsetWarning>,
    /// False for a step that only checks or waits, or that had already taken effect.
    pub has_changed: bool,
}

/// A change to one group.
struct Steering<'a, 'c> {
    id: &'a GroupId,
    hard: &'a Hard,
    soft: &'a mut Soft,
    cx: &'a mut Cx<'c, GroupConfigs>,
    out: &'a mut Output<GroupShard>,
}

pub fn handle(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    request: ControlRequest,
    out: &mut Output<GroupShard>,
) -> Result<ControlOutcome, Refusal> {
    let ControlRequest { group: id, action, token, principal, topics, starts } = request;
    let records_before = out.records.len();
    let control = hard.control(&id);
    let was_paused = control.is_some_and(Control::is_paused);
    let own = control.filter(|it| it.token == token);
    let mut outcome =
        ControlOutcome { token, was_paused, owners: Vec::new(), warnings: Vec::new(), has_changed: false };
    let mut steering = Steering { id: &id, hard, soft, cx, out };
    match action {
        ControlAction::Check => {
            steering.check_available()?;
            outcome.token = steering.cx.rng.next_u64().cast_signed();
        }
        ControlAction::Hold if was_paused || own.is_some() => {}
        ControlAction::Hold => {
            steering.check_available()?;
            positions::check_open_transactions(hard, steering.soft, steering.cx, &id)?;
            let partitions = positions::subscribed_partitions(hard, steering.soft, steering.cx, &id);
            positions::check(&id, &partitions, &starts)?;
            outcome.warnings =
                positions::store(&id, &partitions, &starts, steering.cx.now, &mut steering.out.records);
            tracing::info!("Revoking the partitions of group {id} for a pause or seek by {principal}");
            steering.store(Some(Control { phase: Phase::Holding, token, since: steering.cx.now, principal }));
            steering.reassign(&Withheld::All, RebalanceCause::OperatorHold);
        }
        // The response to the first attempt was lost.
        ControlAction::Seek if own.is_some_and(|it| it.phase == Phase::Fencing) => {}
        ControlAction::Wait | ControlAction::Pause | ControlAction::Seek => {
            let held = control.filter(|it| was_paused || (own.is_some() && it.is_held())).ok_or_else(|| {
                let why = "The group was resumed before this command finished, by an operator or because the command \
                           stalled. No offset was changed";
                Refusal::new(ErrorCode::InvalidRequest, why)
            })?;
            steering.set_deadline(Some(held.phase));
            outcome.owners = owners(hard, steering.soft, &id);
            if outcome.owners.is_empty() && action == ControlAction::Seek {
                outcome.warnings = steering.seek(held, &principal, topics, &starts)?;
            } else if outcome.owners.is_empty() && action == ControlAction::Pause && !was_paused {
                tracing::info!("Paused group {id} at the request of {principal}");
                steering.store(Some(Control { phase: Phase::Paused, ..held.clone() }));
            }
        }
        ControlAction::Cancel => {
            if let Some(held) = own.filter(|it| it.phase == Phase::Holding) {
                tracing::info!("Resuming group {id}: {principal} cancelled the pause or seek");
                outcome.warnings = steering.resume(held, &starts);
            }
        }
        ControlAction::Resume => match control.filter(|it| it.is_held()) {
            Some(held) => {
                tracing::info!("Resuming group {id} at the request of {principal}");
                outcome.warnings = steering.resume(held, &starts);
                outcome.was_paused = true;
            }
            None if hard.groups.contains_key(&id) => {}
            None => return Err(hard.not_found(&id, "consumer")),
        },
    }
    outcome.has_changed = steering.out.records.len() > records_before;
    Ok(outcome)
}

impl Steering<'_, '_> {
    fn check_available(&self) -> Result<(), Refusal> {
        match self.hard.control(self.id) {
            Some(control) if control.phase == Phase::Holding => {
                let why = format!(
                    "{} is pausing or seeking the group. If that command was killed, the group resumes within {} s, or at once \
                     with `ottla groups resume`",
                    control.principal,
                    HOLD_LEASE_MS / 1000
                );
                Err(Refusal::new(ErrorCode::ReassignmentInProgress, why))
            }
            _ => steerable::check(self.hard, self.soft, self.id, self.cx.now),
        }
    }

    fn store(&mut self, control: Option<Control>) {
        self.set_deadline(control.as_ref().map(|it| it.phase));
        self.out.records.push(record(self.id, control.map(Control::into_value)));
    }

    fn set_deadline(&mut self, phase: Option<Phase>) {
        let in_ms = match phase {
            Some(Phase::Holding) => Some(HOLD_LEASE_MS),
            Some(Phase::Fencing) => Some(FENCE_MS),
            Some(Phase::Paused | Phase::PausedAfterSeek) | None => None,
        };
        set_timer(self.soft, self.id, in_ms.map(|in_ms| self.cx.monotonic + in_ms));
    }

    fn seek(
        &mut self,
        held: &Control,
        principal: &str,
        topics: Vec<CommitTopic>,
        starts: &Starts,
    ) -> Result<Vec<OffsetWarning>, Refusal> {
        let withheld = Withheld::by_mirrors(self.hard, self.id);
        let names_withheld_topic = topics.iter().any(|it| withheld.contains(self.cx.cluster, it.id));
        if let Some(mirror) = self.hard.holding_mirror(self.id).filter(|_| names_withheld_topic) {
            let why = format!(
                "Mirror {mirror} copies the group's offsets. No offset was changed. Move them at the source"
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, why));
        }
        let named: BTreeSet<_> = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| (topic.id, it.index)))
            .collect_btree();
        let mut others = positions::subscribed_partitions(self.hard, self.soft, self.cx, self.id);
        others.retain(|it| !named.contains(&it.key()));
        let commit = OffsetCommit {
            producer: None,
            group: self.id.clone(),
            generation: -1,
            member: Arc::default(),
            instance_id: None,
            retention_ms: -1,
            topics,
            knows_member_epochs: true,
        };
        // The offsets of a transaction that is still open were written earlier, so they cannot replace these when it commits.
        let records = offsets::commit(self.cx, commit).map(|(records, _)| records);
        let records = records.ok().filter(|it| fit_together(it, self.cx.max_batch_bytes)).ok_or_else(|| {
            let why = "The offsets exceed max.message.bytes of __consumer_offsets. No offset was changed. Pause the \
                       group, and seek fewer partitions at a time";
            Refusal::new(ErrorCode::InvalidCommitOffsetSize, why)
        })?;
        tracing::info!("Moved {} offsets of group {} at the request of {principal}", records.len(), self.id);
        self.out.records.extend(records);
        let warnings = positions::store(self.id, &others, starts, self.cx.now, &mut self.out.records);
        self.release_departed_members();
        if held.is_paused() {
            self.store(Some(Control { phase: Phase::PausedAfterSeek, ..held.clone() }));
        } else {
            self.store(Some(Control { phase: Phase::Fencing, ..held.clone() }));
            self.reassign(&withheld, RebalanceCause::OperatorSeek);
        }
        Ok(warnings)
    }

    /// A static member that returns inherits its partitions as if it had always owned them, which would let old commits pass the fence.
    fn release_departed_members(&mut self) {
        let members = self.hard.consumer(self.id).into_iter().flat_map(ConsumerGroup::members);
        for (id, member) in members.filter(|(_, it)| has_left(it) && !it.current.assigned.is_empty()) {
            let mut current = member.current.clone();
            current.assigned = Assigned::default();
            self.change(Change::Current(id.clone(), Some(current)));
        }
    }

    fn resume(&mut self, held: &Control, starts: &Starts) -> Vec<OffsetWarning> {
        let partitions = positions::subscribed_partitions(self.hard, self.soft, self.cx, self.id);
        let warnings = positions::store(self.id, &partitions, starts, self.cx.now, &mut self.out.records);
        let fence =
            (held.phase == Phase::PausedAfterSeek).then(|| Control { phase: Phase::Fencing, ..held.clone() });
        self.store(fence);
        self.reassign(&Withheld::by_mirrors(self.hard, self.id), RebalanceCause::OperatorResume);
        warnings
    }

    fn change(&mut self, change: Change) {
        self.out.records.push(GroupRecord::Consumer(ConsumerRecord { group: self.id.clone(), change }));
    }

    /// Starts the rebalance that takes the partitions away or gives them back. If the group is empty, the retention of its offsets
    /// starts again instead, so that they do not expire as soon as a long pause ends.
    fn reassign(&mut self, withheld: &Withheld, cause: RebalanceCause) {
        let (hard, now) = (self.hard, self.cx.now);
        if let Some(group) = hard.consumer(self.id) {
            return self.reassign_consumer_group(group, withheld, cause);
        }
        let (Some(stored), Some(mut group)) = (hard.classic(self.id), self.soft.live(hard, self.id)) else {
            return;
        };
        if group.is(State::Empty) {
            let metadata = Some(ClassicMetadata { state_timestamp: Some(now), ..stored.clone() });
            self.out.records.push(GroupRecord::Group { group: self.id.clone(), metadata });
        } else {
            group.record_cause(cause, None, now);
        }
        // A rebalance that is under way has yet to assign, and does so under the new state.
        if group.is(State::Stable) {
            let mut step = Step { timers: &mut self.soft.timers, cx: self.cx, out: self.out };
            step.prepare_rebalance(&mut group, cause.summary());
        }
        self.soft.put(group);
    }

    fn reassign_consumer_group(&mut self, group: &ConsumerGroup, withheld: &Withheld, cause: RebalanceCause) {
        let now = self.cx.now;
        if group.members().len() == 0 {
            return self.change(Change::TargetEpoch(Some((group.epochs.target, now))));
        }
        let epoch = group.epochs.group + 1;
        let (topics, image) = (group.subscribed_topics(), self.cx.cluster);
        self.change(Change::Epoch(Some((epoch, consumer::metadata_hash(&topics, image, withheld)))));
        for (id, target) in group.targets() {
            let kept: Partitions = target.iter().filter(|it| !withheld.contains(image, it.0)).collect();
            if kept != *target {
                self.change(Change::Target(id.clone(), Some(kept)));
            }
        }
        // If some topics are left to assign, the next heartbeat computes their target.
        if !withheld.is_nothing() && topics.iter().all(|it| withheld.contains_name(image, it)) {
            self.change(Change::TargetEpoch(Some((epoch, group.epochs.assigned_at))));
        }
        self.soft.activity.record_epoch(
            self.hard,
            self.id,
            entry(cause, epoch, MemberIdentity::default(), now),
        );
    }
}

/// Starts the rebalance after a change of what mirrors withhold. It changes nothing while an operator holds the group too.
pub(in super::super) fn reassign_for_mirror(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    id: &GroupId,
    withheld: &Withheld,
    out: &mut Output<GroupShard>,
) {
    if !hard.control(id).is_some_and(Control::is_held) {
        Steering { id, hard, soft, cx, out }.reassign(withheld, RebalanceCause::Other);
    }
}

fn set_timer(soft: &mut Soft, id: &GroupId, at: Option<Ms>) {
    let mut slot = soft.control_timers.remove(id).flatten();
    soft.timers.cancel(&mut slot);
    if let Some(at) = at {
        soft.timers.set(&mut slot, at, Timer::Control(id.clone()));
        soft.control_timers.insert(id.clone(), slot);
    }
}

/// Ends a hold whose client is gone, or the fence after a seek.
pub(in super::super) fn expired(
    hard: &Hard,
    soft: &mut Soft,
    cx: &mut Cx<'_, GroupConfigs>,
    id: &GroupId,
    out: &mut Output<GroupShard>,
) {
    match hard.control(id) {
        Some(held) if held.phase == Phase::Holding => {
            tracing::warn!(
                "Resuming group {id} with unchanged offsets: the pause or seek by {} sent no request for {} s",
                held.principal,
                HOLD_LEASE_MS / 1000
            );
            Steering { id, hard, soft, cx, out }.resume(held, &Starts::new());
        }
        _ => forget(hard, soft, id, out),
    }
}

/// Removes the control record of a group, if it has one.
pub(in super::super) fn forget(hard: &Hard, soft: &mut Soft, id: &GroupId, out: &mut Output<GroupShard>) {
    set_timer(soft, id, None);
    out.records.extend(hard.control(id).map(|_| record(id, None)));
}

/// Gives each hold and fence its full time again after a failover.
pub(in super::super) fn loaded(hard: &Hard, soft: &mut Soft, cx: &mut Cx<'_, GroupConfigs>) {
    let out = &mut Output::default();
    for (id, control) in hard.controls() {
        // A coordinator that ignores the record may have deleted the group.
        let phase = if hard.groups.contains_key(id) { control.phase } else { Phase::Holding };
        Steering { id, hard, soft, cx, out }.set_deadline(Some(phase));
    }
    log_paused_groups(hard, cx.now);
}

/// Reminds the operator of groups that consume nothing.
pub(in super::super) fn log_paused_groups(hard: &Hard, now: Ms) {
    for (id, control) in hard.controls().filter(|(_, control)| control.is_paused()) {
        tracing::info!(
            "Group {id} is paused: {} paused it {} s ago. Resume it with `ottla groups resume`",
            control.principal,
            now.saturating_sub(control.since).max(0) / 1000
        );
    }
}
