//! Records that have rotted on this broker's disk, where other replicas have them.
//!
//! Corruption is found by [`super::verification`] before a batch is served, by the scrubber, or by any other code that reads a log. Then
//!
//! 1. the broker takes itself out of the in-sync replicas, if there are others: the controller has one of them lead;
//! 2. it cuts its log where the damage begins, as a follower that counts for nothing, and saves the truncated records;
//! 3. it fetches the rest again, and is taken back in when it has everything.
//!
//! Nothing is cut while the broker is in sync, or eligible (KIP-966), since it might be elected with what is left. Where nobody else is
//! in sync nothing is truncated, and reads of the corrupt batch fail until another replica is. Where there is no room on the disk to cut a log, nothing is fetched for it
//! until there is some.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::metadata::topics::directory;
use crate::metadata::{NO_LEADER, Partition as Registration};
use crate::replica::following::followed::{FollowError, FollowerReplica, retract_sync_notice};
use crate::replica::leading::leader::Proposal;
use crate::replica::partition::{Partition, Role, State};
use crate::types::{LeaderEpoch, NodeId, Offset};

/// How many readers a partition keeps in mind.
const READERS: usize = 8;
/// How often a corrupt replica asks to be removed from the ELR until the metadata shows that.
const LEAVE_ELR_INTERVAL: Duration = Duration::from_secs(1);

/// Who reads: a connection, or a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reader(pub u64);

impl Reader {
    /// A follower, whichever connection it comes by.
    pub fn follower(node: NodeId) -> Reader {
        Reader(u64::MAX - u64::from(node.unsigned_abs()))
    }
}

/// What is known of damage to one partition's log.
#[derive(Default)]
pub(in crate::replica) struct Damage {
    /// Nothing is to be trusted from here on.
    from: Option<Offset>,
    /// Who was sent records last, and from which offset on.
    readers: Option<Box<[Option<(Reader, Offset)>; READERS]>>,
    /// The offset and size of reads that wait for verification.
    pub(super) to_verify: Vec<(Offset, u32)>,
    is_leaving_elr: bool,
}

impl Damage {
    pub(in crate::replica) fn is_known(&self) -> bool {
        self.from.is_some()
    }

    /// True if `reader` was sent records from `offset` on the last time too, which suggests that it rejected them. Forgets that.
    pub(in crate::replica) fn take_repeat(&mut self, reader: Reader, offset: Offset) -> bool {
        let place = self.readers.as_mut().map(|readers| &mut readers[reader.0 as usize % READERS]);
        place.is_some_and(|place| place.take_if(|last| *last == (reader, offset)).is_some())
    }

    /// `reader` is sent records from `offset` on.
    pub(in crate::replica) fn sent(&mut self, reader: Reader, offset: Offset) {
        self.readers.get_or_insert_default()[reader.0 as usize % READERS] = Some((reader, offset));
    }

    pub(in crate::replica) fn found(&mut self, at: Offset) {
        self.from = Some(self.from.map_or(at, |known| known.min(at)));
    }
}

/// True if a replica on `me` may be cut and fetched again: another broker leads, and this one can be elected for no reason that
/// its log would have to bear out.
pub(in crate::replica) fn may_be_fetched_again(registration: &Registration, me: NodeId) -> bool {
    let leader = registration.leader;
    leader != me && leader != NO_LEADER && !registration.isr.contains(&me) && !registration.elr.contains(&me)
}

impl Partition {
    /// Starts the repair if corruption was found in the log, by whichever code.
    pub(in crate::replica) fn start_repair_if_corrupt(self: &Arc<Self>, state: &mut State) {
        // The controller is told that an offline replica is lost: see `follow_again_if_damaged`.
        if matches!(state.role, Role::Offline | Role::Gone(_)) {
            return;
        }
        let found = match state.is_log_damaged() {
            true => Some(0),
            false => state.log_if_any().and_then(|log| log.corrupt_from()),
        };
        match found {
            Some(at) if state.damage.is_known() => state.damage.found(at),
            Some(at) => self.note_damage(state, at),
            None => {}
        }
    }

    pub(in crate::replica) fn note_damage(self: &Arc<Self>, state: &mut State, at: Offset) {
        state.damage.found(at);
        let (name, at) = (self.name(), at.max(0));
        let is_only_replica = state.registration.as_ref().is_some_and(|known| known.replicas.len() == 1);
        if is_only_replica && state.log_if_any().is_some_and(|log| log.is_tiered() && !log.is_offline()) {
            tracing::error!(
                "The only replica of {name} is corrupt at or after offset {at}. If remote storage has the segment, it replaces the \
                 local one within remote.log.manager.task.interval.ms. Otherwise stop the broker and run `ottla repair -p {name}`"
            );
        } else if is_only_replica {
            tracing::error!(
                "The only replica of {name} is corrupt at or after offset {at}. Fetches of corrupt batches fail with \
                 KAFKA_STORAGE_ERROR. Stop the broker and run `ottla repair` to remove them"
            );
        } else {
            tracing::error!(
                "The replica of {name} is corrupt at or after offset {at}. As soon as another replica is in the ISR, this one \
                 leaves the ISR, truncates its log and fetches the records again"
            );
        }
        self.lead_no_longer_if_damaged(state);
        let me = self.shared.node_id;
        if let Some(notices) = state.follower.notices()
            && state.registration.as_ref().is_some_and(|known| known.isr.contains(&me))
        {
            notices.found_damage((self.topic_id(), self.index()));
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

    /// Leaves the in-sync replicas as a follower. Only once nothing is fetched any more: a leader that hears sooner than this broker that it is
    /// out would take it in again, and the log would be cut while it is in sync.
    pub(in crate::replica) fn leave_if_damaged(self: &Arc<Self>) {
        let mut state = self.lock();
        // Nor is the leader told of syncs that end from here on.
        state.follower.invalidate();
        retract_sync_notice(self, &state);
        if state.must_leave_elr(self.shared.node_id)
            && !std::mem::replace(&mut state.damage.is_leaving_elr, true)
        {
            self.shared.tasks.spawn("leave the ELR", Arc::clone(self).leave_elr());
        }
        let (Role::NotLeader { .. }, Some(registration)) = (&state.role, &state.registration) else { return };
        let me = self.shared.node_id;
        if !state.damage.is_known() || !registration.isr.contains(&me) {
            return;
        }
        let isr: Vec<_> =
            registration.isr.iter().filter(|&&node| node != me).map(|&node| (node, -1)).collect();
        if !isr.is_empty() {
            let (leader_epoch, partition_epoch) = (registration.leader_epoch, registration.partition_epoch);
            let proposal = Proposal { leader_epoch, partition_epoch, isr };
            self.shared.isr_changes.add(Arc::clone(self), proposal);
        }
    }

    /// Reports the replica as lost, which removes it from the ELR. The metadata may not change otherwise: the ELR stays while the ISR is
    /// below `min.insync.replicas`, and this replica cannot join the ISR before its repair.
    async fn leave_elr(self: Arc<Self>) {
        loop {
            let partition = Arc::clone(&self);
            let report = move || {
                let mut state = partition.lock();
                let is_needed = state.must_leave_elr(partition.shared.node_id);
                state.damage.is_leaving_elr = is_needed;
                if is_needed && partition.log_dir.load().id().is_some() {
                    state.log().unregister_directory();
                    partition
                        .shared
                        .assignments
                        .tell((partition.topic_id(), partition.index()), directory::LOST);
                }
                is_needed
            };
            if self.shared.tasks.run_blocking(report).await != Some(true) {
                return;
            }
            sleep(LEAVE_ELR_INTERVAL).await;
        }
    }

    /// True if the log must be cut before it can be followed on.
    pub(in crate::replica) fn is_damaged(&self) -> bool {
        self.lock().damage.is_known()
    }

    /// Cuts a damaged log, for a follower in `epoch` that is not in sync. Its leader has deleted what lies before `leader_start`, as far as is
    /// known. Blocks for the disk.
    pub(in crate::replica) fn cut_damage(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        leader_start: Offset,
    ) -> Result<(), FollowError> {
        let mut state = FollowerReplica::new(self, epoch).lock()?;
        let Some(from) = state.damage.from else { return Ok(()) };
        if state.may_elect(self.shared.node_id) {
            return Err(FollowError::NotFollowing);
        }
        let start = state.log().log_start_offset().max(leader_start);
        let tail = if from < start { Ok(None) } else { state.log().repair().segment_tail(from) };
        // The copy can be as large as a segment, so it is written without the lock.
        drop(state);
        let saved = tail.and_then(|tail| tail.map_or(Ok(()), |tail| tail.save()));
        let mut state = FollowerReplica::new(self, epoch).lock()?;
        if state.may_elect(self.shared.node_id) {
            return Err(FollowError::NotFollowing);
        }
        if state.damage.from != Some(from) {
            drop(state);
            return self.cut_damage(epoch, leader_start);
        }
        let start = state.log().log_start_offset().max(start);
        let cut = saved.and_then(|()| state.log().repair().truncate_corrupt(from, start));
        state.log_was_cut();
        if let Err(fault) = cut {
            if fault.is_transient() {
                // What the leader has deleted goes here too, and may make some room. If the disk fails, the next attempt meets that.
                let high_watermark = state.commit.high_watermark();
                let _ = state.take_over(high_watermark, leader_start);
                return Err(FollowError::NoRoom);
            }
            self.went_offline(&mut state, &fault);
            return Err(FollowError::Disk);
        }
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        tracing::warn!(
            "Truncated the corrupt replica of {} to offset {end}; fetching the rest from the leader. Until then the \
             truncated records stay in the saved-* files of its directory",
            self.name()
        );
        state.damage = Damage::default();
        state.upkeep.admission.on_repair();
        state.commit.clamp_to(start..end);
        Ok(())
    }
}

impl State {
    /// True if the replica on `me` is corrupt, and stays eligible although another broker leads.
    fn must_leave_elr(&self, me: NodeId) -> bool {
        let is_led = matches!(self.role, Role::NotLeader { leader, .. } if leader != NO_LEADER);
        is_led && self.damage.is_known() && self.registration.as_ref().is_some_and(|it| it.elr.contains(&me))
    }

    /// Ends the repair of a leader that has evicted or deleted its corrupt segments.
    pub(in crate::replica) fn forget_evicted_damage(&mut self) {
        let Some(from) = self.damage.from.filter(|_| self.is_alone()) else { return };
        if self.log().local_start_offset().is_ok_and(|start| from < start) {
            self.damage.from = self.log().corrupt_from();
        }
    }

    /// Deletes what a repair has saved and the replica has fetched again.
    pub(super) fn release_saved(&mut self) {
        if !self.damage.is_known()
            && let Some(log) = self.log_if_any()
        {
            log.repair().release_saved();
        }
    }

    /// Has a replica on `me` that went offline because of what is on the disk follow again, once nobody counts on it any more.
    pub(in crate::replica) fn follow_again_if_damaged(&mut self, registration: &Registration, me: NodeId) {
        if matches!(self.role, Role::Offline)
            && self.is_log_damaged()
            && may_be_fetched_again(registration, me)
        {
            self.damage.found(0);
            self.role = Role::NotLeader { leader: NO_LEADER, epoch: -1 };
        }
    }

    /// True if the log is out of use because of what is on the disk, not because of the disk.
    pub(in crate::replica) fn is_log_damaged(&mut self) -> bool {
        self.log_if_any().is_some_and(|log| log.is_offline() && !log.log_dir().is_failed())
    }
}

#[cfg(test)]
#[path = "damage_test.rs"]
mod tests;
