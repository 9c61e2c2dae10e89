//! A leader's part in the switch and in the failback of a mirrored topic.
//!
//! Each step derives its progress from the log, so any leader can repeat it until it returns a result.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Partition, Role, State, fault_code};
use crate::replica::leading::leader::Local;
use crate::schema::mirror::{AbortedTransaction, MirroredTopic, StepDone, TopicState};
use crate::storage::{Log, MirrorLogError, SourceBatches, StorageError};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, ProducerId};

impl Partition {
    /// `Sealing`: aborts the open transactions, and is done when the whole log is committed. May read the disk.
    #[doc(hidden)]
    pub fn seal_mirror(self: &Arc<Self>, now: Ms) -> Result<Option<StepDone>, MirrorLogError> {
        let (mut state, topic, epoch) = self.lock_in(TopicState::Sealing)?;
        if topic.switch.as_ref().is_none_or(|switch| epoch < switch.first_local_epoch) {
            return Ok(None);
        }
        let colliding_ids = state.mirror.as_ref().map_or(0, |mirror| mirror.colliding_ids);
        let markers = state.log().mirror_copy().sealing_markers(colliding_ids, epoch, now)?;
        if !markers.is_empty() {
            return self.store(state, SourceBatches::read(&markers), LeaderEpoch::MAX, now).map(|_| None);
        }
        let Some(end) = self.agreed_end(&mut state)? else { return Ok(None) };
        let offset = state.copied_end()?;
        let aborted =
            if offset < end { state.log().aborted_transactions(offset, end)? } else { Some(Vec::new()) };
        drop(state);
        let Some(aborted) = aborted else {
            self.look_for_lost_txn_index();
            return Ok(None);
        };
        let aborted = aborted.iter().map(|txn| AbortedTransaction {
            partition: self.index,
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
        });
        Ok(Some(StepDone { generation: topic.generation, offset, aborted: aborted.collect() }))
    }

    /// `Fenced`: done when the whole log is committed, so that a consumer can save every diverged record.
    #[doc(hidden)]
    pub fn fence_mirror(&self) -> Result<Option<StepDone>, MirrorLogError> {
        let (mut state, topic, _) = self.lock_in(TopicState::Fenced)?;
        let end = self.agreed_end(&mut state)?;
        Ok(end.map(|offset| StepDone { generation: topic.generation, offset, aborted: Vec::new() }))
    }

    /// `Truncating`: removes the diverged records. Done when every replica has removed them, because an election or a tail recovery
    /// could bring them back from any replica. Blocks.
    #[doc(hidden)]
    pub fn truncate_mirror(self: &Arc<Self>) -> Result<Option<StepDone>, MirrorLogError> {
        let (mut state, topic, _) = self.lock_in(TopicState::Truncating)?;
        if let Some(offset) = state.diverged_from() {
            self.truncate_as_leader(&mut state, |log| log.mirror_copy().truncate_diverged(offset))?;
            let sync = state.log.is_dirty();
            self.unlock(state, sync);
            return Ok(None);
        }
        if let Role::Leader(leader) = &state.role
            && let Some(node) = leader.unvalidated_followers().find(|node| !leader.isr().contains(node))
        {
            return Err(MirrorLogError::Unavailable(format!(
                "waiting for replica {node} to truncate its diverged records. Start that broker, or reassign the partition"
            )));
        }
        let end = self.agreed_end(&mut state)?;
        Ok(end.map(|offset| StepDone { generation: topic.generation, offset, aborted: Vec::new() }))
    }

    /// Truncates within a leader epoch. Each follower finds the divergence with its next fetch. Blocks.
    pub(super) fn truncate_as_leader(
        &self,
        state: &mut State,
        truncate: impl FnOnce(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let truncated = truncate(state.log());
        state.log_was_cut();
        state.wake_followers();
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        state.commit.clamp_to(start..end);
        if let Role::Leader(leader) = &mut state.role {
            leader.on_truncation(end, self.shared.now());
        }
        if let Err(fault) = &truncated
            && state.log().is_offline()
        {
            self.went_offline(state, fault);
        }
        truncated
    }

    /// The log end offset, once the whole ISR has confirmed it to this leader. The high watermark alone does not show that: a follower
    /// may still have more batches from an earlier leader.
    fn agreed_end(&self, state: &mut State) -> Result<Option<Offset>, MirrorLogError> {
        let rules = self.rules(&self.settings.load());
        self.advance(state, &rules);
        let (log_end, synced) = (state.log().log_end_offset(), state.log().synced_end_offset());
        let Role::Leader(leader) = &state.role else { return Err(MirrorLogError::NotLeader) };
        if leader.check_before_append(&rules).is_err() {
            return Err(MirrorLogError::Unavailable(
                "the ISR is smaller than min.insync.replicas".to_owned(),
            ));
        }
        let (brokers, now) = (self.shared.brokers.load(), self.shared.now());
        let confirmed = leader.high_watermark(Local { log_end, synced }, &rules, &brokers, now);
        Ok((confirmed >= Some(log_end)).then_some(log_end))
    }

    fn lock_in(
        &self,
        wanted: TopicState,
    ) -> Result<(MutexGuard<'_, State>, Arc<MirroredTopic>, LeaderEpoch), MirrorLogError> {
        let state = self.lock();
        match (self.mirrored().filter(|topic| topic.state == wanted), state.leadership()) {
            (Some(topic), Ok(epoch)) => Ok((state, topic, epoch)),
            _ => Err(MirrorLogError::NotLeader),
        }
    }
}

impl State {
    /// The offset after the last batch of the source.
    pub(super) fn copied_end(&mut self) -> Result<Offset, MirrorLogError> {
        let first_local =
            self.mirror.as_ref().and_then(|it| Some(it.topic.switch.as_ref()?.first_local_epoch));
        let log = self.log_if_any().ok_or(MirrorLogError::NotLeader)?;
        let end = first_local.map_or(Ok(None), |epoch| log.end_offset_for_epoch(epoch - 1))?;
        Ok(end.map_or(log.log_end_offset(), |(_, end)| end))
    }

    /// The offset to which a failback still has to truncate this replica.
    pub(in crate::replica) fn diverged_from(&self) -> Option<Offset> {
        let offset = self.mirror.as_ref()?.offset_in(TopicState::Truncating)?;
        (offset < self.log.get()?.log_end_offset()).then_some(offset)
    }

    /// Fails while the log has diverged records, so that no follower fetches them and no consumer validates its position against them.
    pub(super) fn check_not_diverged(&self) -> Result<(), ErrorCode> {
        self.diverged_from().map_or(Ok(()), |_| Err(ErrorCode::NotLeaderOrFollower))
    }

    /// Whether a marker of the local transaction coordinator is appended. A copy has only the source's transactions. A fenced log still
    /// has local ones, which would hang if the failback were cancelled.
    pub(super) fn stores_marker_of(&mut self, producer: ProducerId) -> Result<bool, ErrorCode> {
        match self.mirror_state() {
            None | Some(TopicState::Stopped) => Ok(true),
            Some(TopicState::Fenced) => {
                self.log().mirror_copy().has_open_transaction_of(producer).map_err(fault_code)
            }
            Some(_) => Ok(false),
        }
    }
}
