//! Who leads, as the metadata says, and what a leader concludes from its followers.

use std::sync::Arc;
use std::time::Duration;

use super::{FollowerRead, Partition, PartitionRead, Read, Role, State};
use crate::metadata::{NO_LEADER, Partition as Registration};
use crate::replica::leading::leader::{AfterAnswer, Altered, FollowerFetch, Leader, Proposal};
use crate::replica::state::{OffsetLookups, PartitionChange, ProducerOrder};
use crate::storage::StorageError;
use crate::telemetry::text::{counted, id_list};
use crate::types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset};

/// Long enough for an append on a healthy disk. One request can wait this long for each hung partition.
const LOCK_WAIT_DURING_HANG: Duration = Duration::from_millis(10);

impl Partition {
    /// Every change to or from [`Role::Leader`] goes through here, so that [`Partition::leader_epoch`] needs no lock.
    pub(super) fn set_role(&self, state: &mut State, role: Role) {
        let before = state.leadership().ok();
        state.role = role;
        if before.is_some() {
            let has_uncommitted = state.commit.high_watermark() < state.log_offsets().1;
            state.follower.on_step_down(has_uncommitted);
        }
        self.lock.role().publish(before, state.leadership().ok());
    }

    /// Rejects every request from here on, because the topic is deleted. The log stays open until it is given up.
    pub(in crate::replica) fn mark_deleted(&self) {
        drop(self.refuse_all(ErrorCode::UnknownTopicOrPartition));
    }

    /// Takes the role that the metadata gives this broker. What is older than what is known is passed over.
    pub(in crate::replica) fn become_what(self: &Arc<Self>, registration: &Arc<Registration>) {
        let mut state = self.lock();
        state.follow_again_if_damaged(registration, self.shared.node_id);
        let known = match &state.role {
            Role::Offline | Role::Gone(_) => return,
            Role::Leader(leader) => leader.epoch(),
            Role::NotLeader { epoch, .. } => *epoch,
        };
        if registration.leader_epoch < known {
            return;
        }
        self.count_isr_changes(&state, registration);
        state.registration = Some(Arc::clone(registration));
        self.shared.hooks.on_registration(self, &mut state);
        if registration.leader != self.shared.node_id {
            let (leader, epoch) = (registration.leader, registration.leader_epoch);
            self.set_role(&mut state, Role::NotLeader { leader, epoch });
            state.another_leads(&self.shared.undecided_deadline);
            return;
        }
        state.report_change(PartitionChange::Routine);
        match &mut state.role {
            Role::Leader(leader) if leader.epoch() == registration.leader_epoch => {
                leader.update(registration)
            }
            _ => {
                if let Err(fault) = self.become_leader(&mut state, registration) {
                    return self.went_offline(&mut state, &fault);
                }
            }
        }
        assert_eq!(
            state.leadership().ok(),
            Some(registration.leader_epoch),
            "{} leads in the epoch of its metadata",
            self.name()
        );
        self.update_rack_rule_in(&mut state);
        self.lead_no_longer_if_damaged(&mut state);
        // The controller holds the reassignment back until the log ends have been compared, and no follower may ever join the ISR.
        let is_reassigned = !registration.removing.is_empty() || !registration.adding.is_empty();
        if registration.recovering
            && is_reassigned
            && let Role::Leader(leader) = &mut state.role
            && let Some(proposal) = leader.propose_unchanged(self.shared.own_epoch())
        {
            self.shared.isr_changes.add(Arc::clone(self), proposal);
        }
        self.shared.hooks.on_leading(self, &mut state);
        let rules = self.rules(&self.settings.load());
        self.advance(&mut state, &rules);
        // What a crash of the process has left unsynced must be synced before it may be read.
        let sync = state.log.needs_sync(rules.durability);
        self.unlock(state, sync);
    }

    /// Applies a change of `min.insync.racks` or of its waivers.
    pub(in crate::replica) fn update_rack_rule(&self) {
        let mut state = self.lock();
        self.update_rack_rule_in(&mut state);
        self.advance(&mut state, &self.rules(&self.settings.load()));
    }

    fn update_rack_rule_in(&self, state: &mut State) {
        if let (Role::Leader(leader), Some(registration)) = (&mut state.role, &state.registration) {
            leader.set_rack_rule(self.shared.racks.load().rule(self.topic(), registration));
        }
    }

    /// Why an acks=all write is rejected, if the reason is `min.insync.racks`.
    #[doc(hidden)]
    pub fn missing_racks(&self) -> Option<String> {
        let state = self.lock_unless_stalled()?;
        let Role::Leader(leader) = &state.role else { return None };
        let rule = leader.unmet_rack_rule()?;
        let (isr, racks) = (id_list(leader.isr()), counted(rule.span(leader.isr()), "rack"));
        Some(format!("the ISR {isr} is in {racks} and min.insync.racks is {}", rule.min()))
    }

    /// Leaves an elected replica without a role while it copies records from others. Followers get UNKNOWN_LEADER_EPOCH meanwhile, and retry.
    pub(in crate::replica) fn defer_leadership(&self, state: &mut State, registration: &Arc<Registration>) {
        assert!(matches!(state.role, Role::NotLeader { .. }), "only a follower defers its leadership");
        self.count_isr_changes(state, registration);
        state.role = Role::NotLeader { leader: NO_LEADER, epoch: -1 };
        state.registration = Some(Arc::clone(registration));
    }

    /// The metadata also shows the shrinks that the controller makes when it fences a broker.
    fn count_isr_changes(&self, state: &State, after: &Registration) {
        let Some(before) = state.registration().filter(|_| after.leader == self.shared.node_id) else {
            return;
        };
        let stats = &self.shared.stats;
        stats.isr_shrinks.add(before.isr.iter().any(|id| !after.isr.contains(id)).into());
        stats.isr_expands.add(after.isr.iter().any(|id| !before.isr.contains(id)).into());
    }

    /// Begins a leader epoch.
    fn become_leader(&self, state: &mut State, registration: &Registration) -> Result<(), StorageError> {
        // Followers that have records of later epochs than this log must be told where theirs end. A log without
        // followers learns of the epoch with its first batch.
        if registration.replicas.len() > 1 && !state.mirror.is_copy() {
            state.log().begin_epoch(registration.leader_epoch)?;
        }
        // Nobody has led before the first epoch, nor between two of its own.
        let epoch = registration.leader_epoch;
        let leads_on = matches!(&state.role, Role::Leader(leader) if leader.epoch() + 1 == epoch);
        if epoch > 0 && !leads_on {
            state.offset_lookups = OffsetLookups::after_leader_change(self.shared.now());
            state.leader.begin_handover(self.shared.predecessors.begin());
        }
        // In epoch 0, batches may be in flight to the leader of a deleted topic with the same name.
        if !leads_on {
            state.producer_order = ProducerOrder::after_leader_change(self.shared.now());
        }
        let end = state.log().log_end_offset();
        let leader = Leader::begin(self.shared.node_id, registration, end, self.shared.now());
        self.set_role(state, Role::Leader(leader));
        state.follower.stop_reporting();
        Ok(())
    }

    /// That no other broker leads what this one leads: it has not been replaced, and who led before has given way.
    pub(in crate::replica) fn check_lease(&self, state: &State) -> Result<(), ErrorCode> {
        self.check_not_replaced_in(state)?;
        self.check_handover(state)
    }

    /// `NOT_LEADER_OR_FOLLOWER` while an earlier leader of this partition may still serve it.
    pub(in crate::replica) fn check_handover(&self, state: &State) -> Result<(), ErrorCode> {
        self.shared.predecessors.check_partition(state.leader.led_since(), (self.topic_id(), self.index()))
    }

    /// `NOT_LEADER_OR_FOLLOWER` unless the controller lease holds, or this broker leads and the other replicas confirm that.
    #[doc(hidden)]
    pub fn check_not_replaced(&self) -> Result<(), ErrorCode> {
        self.published_role().check_is_current()?;
        let Err(expired) = self.shared.lease.check() else { return Ok(()) };
        // Metadata and FindCoordinator call this, and must respond while a hung write holds the lock.
        let state = match self.shared.lease.are_requests_blocked() {
            true => self.lock.try_lock_for(LOCK_WAIT_DURING_HANG).ok_or(expired)?,
            false => self.lock_for_request().map_err(|_| expired)?,
        };
        self.check_not_replaced_in(&state)
    }

    pub(super) fn check_not_replaced_in(&self, state: &State) -> Result<(), ErrorCode> {
        self.published_role().check_is_current()?;
        let Err(expired) = self.shared.lease.check() else { return Ok(()) };
        let Role::Leader(leader) = &state.role else { return Err(expired) };
        let settings = self.settings.load();
        let rules = self.rules(&settings);
        let is_eligible = |node| state.registration.as_ref().is_some_and(|known| known.elr.contains(&node));
        let may_succeed =
            |node| settings.unclean_elections || leader.may_succeed(node, &rules) || is_eligible(node);
        self.shared.lease.check_confirmed(leader.followers().iter().map(|f| (f.node, may_succeed(f.node))))
    }

    /// Whether no other broker leads what this one leads. False if the partition hangs.
    pub fn has_lease(&self) -> bool {
        self.lock_for_request().and_then(|state| self.check_lease(&state)).is_ok()
    }

    /// True if another replica may have led, and acknowledged records, since the controller lease expired. A leader serves in that state
    /// while a majority of the brokers has no controller.
    #[doc(hidden)]
    pub fn may_be_stale(&self) -> bool {
        self.shared.lease.check().is_err()
            && self.lock_for_request().map_or(true, |state| self.may_be_stale_in(&state))
    }

    pub(super) fn may_be_stale_in(&self, state: &State) -> bool {
        let is_only_replica = matches!(&state.role, Role::Leader(leader) if leader.followers().is_empty());
        !is_only_replica && self.shared.lease.check().is_err()
    }

    /// True if this broker leads as far as it knows, and may have been replaced. Does not wait for a partition that is in use.
    pub(in crate::replica) fn is_cut_off(&self) -> bool {
        let Some(state) = self.lock.try_lock() else { return false };
        matches!(state.role, Role::Leader(_)) && self.check_not_replaced_in(&state).is_err()
    }

    /// Fails the produces that wait for the ISR, and returns their number.
    ///
    /// The next leader may have their records. `REQUEST_TIMED_OUT` says so, and idempotent producers retry with the same sequence numbers.
    /// After `NOT_LEADER_OR_FOLLOWER` librdkafka takes the records as not written, and may resend them under a new producer epoch.
    pub(in crate::replica) fn time_out_produces(&self) -> usize {
        self.lock_unless_stalled()
            .map_or(0, |mut state| state.commit.fail_uncommitted(ErrorCode::RequestTimedOut))
    }

    /// Waits until those who led before have given way.
    pub async fn until_alone(&self) {
        let since = self.lock().leader.led_since();
        self.shared.predecessors.until_settled(since, Some((self.topic_id(), self.index()))).await;
    }

    /// Takes in what a follower has said with a read that found its log to be a prefix of this one.
    pub(super) fn fetched(
        self: &Arc<Self>,
        state: &mut State,
        read: &Read<'_>,
        follower: &FollowerRead,
        found: &mut PartitionRead,
    ) {
        let log_end = state.log().log_end_offset();
        let Role::Leader(leader) = &mut state.role else { return };
        let fetch = FollowerFetch {
            node: follower.node,
            broker_epoch: follower.broker_epoch,
            offset: read.offset,
            log_start: follower.log_start,
            synced: follower.synced,
        };
        let brokers = self.shared.brokers.load();
        if let Err(error) = leader.on_fetch(&fetch, log_end, &brokers, self.shared.now()) {
            *found = PartitionRead::failed(error);
            return;
        }
        self.follower_moved(state, follower.node);
        found.high_watermark = state.commit.high_watermark();
        self.starts.notify_waiters();
    }

    /// Draws the conclusions from news of a follower: a higher high watermark, or one more replica in sync.
    fn follower_moved(self: &Arc<Self>, state: &mut State, node: NodeId) {
        let rules = self.rules(&self.settings.load());
        if let (Role::Leader(leader), Some(registration)) = (&mut state.role, &state.registration)
            && !leader.isr().contains(&node)
        {
            let is_slow = self.shared.sync_latencies.keeps_out(node, registration);
            leader.set_slow_disk(node, is_slow, &rules);
            leader.check_directory(node, registration, &self.shared.brokers.load());
        }
        self.advance(state, &rules);
        // The previous leader does not ask a new ISR member for confirmation, so none may join while that leader may still serve.
        if self.check_handover(state).is_err() {
            return;
        }
        let high_watermark = state.commit.high_watermark();
        let Role::Leader(leader) = &mut state.role else { return };
        let (brokers, own) = (self.shared.brokers.load(), self.shared.own_epoch());
        if let Some(proposal) = leader.propose_expand(node, high_watermark, &rules, &brokers, own) {
            tracing::debug!("Proposing to add replica {node} to the ISR of {}", self.name());
            self.shared.isr_changes.add(Arc::clone(self), proposal);
        }
    }

    /// Takes in that the disk of a follower has caught up: ReplicaSynced. What comes from another epoch of the leader or of
    /// the broker says nothing.
    pub fn on_replica_synced(
        self: &Arc<Self>,
        node: NodeId,
        broker_epoch: BrokerEpoch,
        leader_epoch: LeaderEpoch,
        synced: Offset,
    ) {
        let mut state = self.lock();
        let State { log, role: Role::Leader(leader), .. } = &mut *state else { return };
        let Some(log) = log.get() else { return };
        let (log_end, now) = (log.log_end_offset(), self.shared.now());
        if leader.epoch() == leader_epoch && leader.on_synced(node, broker_epoch, synced, log_end, now) {
            self.follower_moved(&mut state, node);
        }
    }

    /// Looks for in-sync followers that have not kept up; due every half of `replica.lag.time.max.ms`.
    pub(in crate::replica) fn check_followers(self: &Arc<Self>) {
        let mut state = self.lock();
        let rules = self.rules(&self.settings.load());
        let State { log, role: Role::Leader(leader), .. } = &mut *state else { return };
        let Some(log) = log.get() else { return };
        if leader.followers().is_empty() {
            return;
        }
        let (end, own, now) = (log.log_end_offset(), self.shared.own_epoch(), self.shared.now());
        if let Some(proposal) = leader.propose_shrink(end, &rules, own, now) {
            self.send_shrink(leader, proposal, end);
        }
        self.lead_no_longer_if_damaged(&mut state);
        self.shared.hooks.on_leading(self, &mut state);
        // Whoever might have joined, and has held the high watermark for that, may have been silent for too long.
        self.advance(&mut state, &rules);
    }

    /// Removes the `unreachable` followers from the ISR if they hold up the high watermark. Skips a partition that is in use, because a
    /// hung disk can hold its lock: the caller repeats this for as long as the outage lasts.
    pub(in crate::replica) fn shrink_isr_without(self: &Arc<Self>, unreachable: &[NodeId]) {
        let Some(mut state) = self.lock.try_lock() else { return };
        let State { log, role: Role::Leader(leader), .. } = &mut *state else { return };
        let Some(end) = log.get().map(|log| log.log_end_offset()) else { return };
        let (rules, own) = (self.rules(&self.settings.load()), self.shared.own_epoch());
        if let Some(proposal) = leader.propose_shrink_without(unreachable, end, &rules, own) {
            self.send_shrink(leader, proposal, end);
        }
    }

    /// Has another replica lead, if there is one in sync.
    pub(in crate::replica) fn lead_no_longer_if_damaged(self: &Arc<Self>, state: &mut State) {
        if let Role::Leader(leader) = &mut state.role
            && state.damage.is_known()
            && let Some(proposal) = leader.propose_leave(self.shared.own_epoch())
        {
            tracing::warn!(
                "Leaving the ISR of {} because this replica is corrupt, so that another broker leads",
                self.name()
            );
            self.shared.isr_changes.add(Arc::clone(self), proposal);
        }
    }

    /// Asks the controller to end the reassignment, unless another change of the ISR is pending.
    pub(in crate::replica) fn confirm_reassignment(self: &Arc<Self>, state: &mut State) {
        let proposal = state.role.as_leader().and_then(|it| it.propose_unchanged(self.shared.own_epoch()));
        if let Some(proposal) = proposal {
            self.shared.isr_changes.add(Arc::clone(self), proposal);
        }
    }

    fn send_shrink(self: &Arc<Self>, leader: &Leader, proposal: Proposal, log_end: Offset) {
        let stays = |node| proposal.isr.iter().any(|(staying, _)| *staying == node);
        let me = self.shared.node_id;
        assert_eq!(stays(me), leader.isr().contains(&me), "a leader removes only followers for their lag");
        tracing::info!(
            "Shrinking ISR of {} from {} to {}: {}",
            self.name(),
            id_list(leader.isr()),
            id_list(proposal.isr.iter().map(|(node, _)| node)),
            leader.left_out(&proposal, log_end, self.shared.now())
        );
        self.shared.isr_changes.add(Arc::clone(self), proposal);
    }

    /// Takes in what the controller says to a change of the in-sync set.
    pub(in crate::replica) fn on_isr_answer(
        &self,
        proposal: &Proposal,
        answer: Result<Altered, ErrorCode>,
    ) -> AfterAnswer {
        let mut state = self.lock();
        // A follower has asked because its records are damaged. What did not get through is in no metadata that would remind it.
        let leaves = state.damage.is_known() && state.may_elect(self.shared.node_id);
        let is_lost = matches!(answer, Err(ErrorCode::RequestTimedOut | ErrorCode::NotController));
        let Role::Leader(leader) = &mut state.role else {
            return if leaves && is_lost { AfterAnswer::SendAgain } else { AfterAnswer::Stale };
        };
        let after = leader.on_answer(proposal, answer.as_ref().map_err(|error| *error));
        match after {
            AfterAnswer::Settled => {
                tracing::debug!("The ISR of {} is now {}", self.name(), id_list(leader.isr()));
                state.report_change(PartitionChange::Routine);
                let rules = self.rules(&self.settings.load());
                self.advance(&mut state, &rules);
            }
            AfterAnswer::Replaced => {
                // The metadata may take their time, and the next leader may go on without this broker.
                let epoch = leader.epoch() + 1;
                tracing::info!(
                    "Stepping down as leader of {}: the controller reports leader epoch {epoch}",
                    self.name()
                );
                self.set_role(&mut state, Role::NotLeader { leader: NO_LEADER, epoch });
                state.leads_no_more(&self.shared.undecided_deadline);
            }
            AfterAnswer::Stale | AfterAnswer::AwaitMetadata | AfterAnswer::SendAgain => {}
        }
        after
    }

    /// The in-sync set as the controller has committed it; `None` if this broker does not lead, or the partition is stalled.
    pub fn isr(&self) -> Option<Vec<NodeId>> {
        match &self.lock_unless_stalled()?.role {
            Role::Leader(leader) => Some(leader.isr().to_vec()),
            Role::NotLeader { .. } | Role::Offline | Role::Gone(_) => None,
        }
    }
}
