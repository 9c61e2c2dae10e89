//! One partition on this broker: its log, who leads it, and who waits for it.
//!
//! Everything that must stay consistent is behind one lock. Syncs run outside of it, but writes do not: `stall` handles those that hang.
//!
//! [`State`] combines the role with the types in [`super::state`]. The modules here have the operations that span them: `append`, `sync`,
//! `high_watermark`, `read`, `idle`, `leading` (roles and the ISR), `transactions`, `queries`, `mirroring` and `mirror_steps`.

mod activity;
mod append;
mod conditions;
mod high_watermark;
mod idle;
mod leading;
mod mirror_steps;
mod mirroring;
mod offset_lookups;
mod queries;
mod read;
mod schema_validation;
mod stall;
mod stalled_reads;
mod status;
mod sync;
mod transactions;
mod unreadable;
mod validation;

use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::leading::leader::Leader;
use super::purgatory::FetchWaiter;
use super::roles::QueuePlace;
use super::settings::PartitionSettings;
use super::shared::Shared;
use super::state::{
    CommitState, FollowerState, LeaderState, LocalLog, MirrorState, PartitionChange, PendingOffsets,
};
use super::stats::TopicTraffic;
use super::tiering::RemoteLog;
use super::upkeep::damage::Damage;
use super::upkeep::moves::Move;
use crate::config::schema_validation::SchemaValidation;
use crate::config::topic::Durability;
use crate::metadata::Partition as Registration;
use crate::metadata::topics::directory;
use crate::schema::mirror::MirroredTopic;
use crate::storage::dir::LogDir;
use crate::storage::{Log, ReadError, StorageError};
use crate::types::{
    ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};

pub use append::{Acks, Append, AppendError, Appended, Verification};
pub(super) use conditions::ConditionState;
pub use conditions::IdleTransaction;
pub use queries::{Deleted, OffsetAsker, OffsetAt, OffsetQuery};
pub(super) use read::Deferred;
pub use read::{FollowerRead, Isolation, PartitionRead, Rack, Read};
pub use status::ReplicaStatus;
pub use transactions::{TxnBegin, TxnEnd};

/// How long the end of a sync is waited for when the log is to be closed. A disk that hangs longer has failed.
const SYNC_WAIT: Duration = Duration::from_secs(10);

/// A partition that this broker holds a replica of.
pub struct Partition {
    pub(super) shared: Arc<Shared>,
    topic: TopicName,
    topic_id: TopicId,
    index: PartitionIndex,
    pub(super) settings: ArcSwap<PartitionSettings>,
    /// The log directory that the log is in.
    pub(super) log_dir: ArcSwap<LogDir>,
    /// Tells those who wait until every replica has deleted records of each fetch of a follower.
    starts: Notify,
    /// Tells whoever closes the log that a sync of it has ended.
    sync_ended: Condvar,
    traffic: Arc<TopicTraffic>,
    /// The size of the log while it is not open; -1 until a scrape has needed it.
    unopened_bytes: AtomicI64,
    /// Set once the topic has been tiered.
    pub(super) remote: OnceLock<Arc<RemoteLog>>,
    /// The entry of [`State::mirror`] unless it is stopped. It changes only under the lock.
    mirrored: ArcSwapOption<MirroredTopic>,
    schema_validation: ArcSwapOption<SchemaValidation>,
    /// Spares topics without validation the load of `schema_validation`.
    has_schema_validation: AtomicBool,
    this: Weak<Partition>,
    availability: stall::Availability,
    /// Set while the holder of the lock is in a write.
    committed_offsets: Mutex<Option<stalled_reads::CommittedOffsets>>,
    pub(super) queue_place: QueuePlace,
    /// The newest registration while the replica is elected and compares log ends. The lock is held while it takes that role.
    pub(super) tail_recovery: Mutex<Option<Arc<Registration>>>,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) log: LocalLog,
    pub(super) commit: CommitState,
    leader: LeaderState,
    pub(super) follower: FollowerState,
    pub(super) role: Role,
    mirror: Option<Box<MirrorState>>,
    /// What the metadata say of the partition, as far as its role follows them; `None` until they have given it one.
    pub(super) registration: Option<Arc<Registration>>,
    offset_lookups: offset_lookups::OffsetLookups,
    pub(super) damage: Damage,
    pub(super) upkeep: super::upkeep::ReplicaUpkeep,
    /// Lists of aborted transactions, without which committed records cannot be read.
    pub(super) lost_lists: Lost,
    /// Indexes of closed segments.
    lost_index: Lost,
    /// The log's way to another log directory.
    pub(super) moving: Option<Arc<Move>>,
    #[cfg(any(test, feature = "sim"))]
    read_count: usize,
}

/// Where a partition stands with files of its log that can be made anew.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lost {
    /// None is missing, as far as is known.
    Nothing,
    /// Somebody has found one missing.
    Found,
    /// It is being made anew.
    BeingMade,
}

/// What this broker is to the partition.
pub(super) enum Role {
    /// It leads.
    Leader(Leader),
    /// Another broker leads, or none.
    NotLeader { leader: NodeId, epoch: LeaderEpoch },
    /// The disk failed it, or what is on the disk is damaged.
    Offline,
    /// The topic is deleted, or the node stops.
    Gone(ErrorCode),
}

impl Role {
    fn as_leader(&mut self) -> Option<&mut Leader> {
        match self {
            Role::Leader(leader) => Some(leader),
            Role::NotLeader { .. } | Role::Offline | Role::Gone(_) => None,
        }
    }
}

impl Partition {
    /// A partition with its log, which nobody leads yet. `high_watermark` is what was written down of it.
    pub(super) fn new(
        shared: Arc<Shared>,
        (topic, topic_id, index): (TopicName, TopicId, PartitionIndex),
        log: Log,
        high_watermark: Option<Offset>,
        settings: PartitionSettings,
    ) -> Arc<Partition> {
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        assert_eq!(
            *log.partition(),
            TopicPartition::new(Arc::clone(&topic), index),
            "a partition has its own log"
        );
        let log_dir = ArcSwap::new(Arc::clone(log.log_dir()));
        let state = State {
            log: LocalLog::new(log),
            commit: CommitState::new(high_watermark, start..end),
            leader: LeaderState::new(topic_id, index),
            follower: FollowerState::new(),
            role: Role::NotLeader { leader: -1, epoch: -1 },
            mirror: None,
            registration: None,
            offset_lookups: Default::default(),
            damage: Damage::default(),
            upkeep: Default::default(),
            lost_lists: Lost::Nothing,
            lost_index: Lost::Nothing,
            moving: None,
            #[cfg(any(test, feature = "sim"))]
            read_count: 0,
        };
        let settings = ArcSwap::from_pointee(settings);
        let (starts, state) = (Notify::new(), Mutex::new(state));
        Arc::new_cyclic(|this| Partition {
            traffic: shared.stats.topic(topic_id, &topic),
            unopened_bytes: AtomicI64::new(-1),
            shared,
            topic,
            topic_id,
            index,
            settings,
            log_dir,
            starts,
            sync_ended: Condvar::new(),
            remote: OnceLock::new(),
            mirrored: ArcSwapOption::empty(),
            schema_validation: ArcSwapOption::empty(),
            has_schema_validation: AtomicBool::new(false),
            this: Weak::clone(this),
            availability: stall::Availability::default(),
            committed_offsets: Mutex::new(None),
            queue_place: QueuePlace::default(),
            tail_recovery: Mutex::new(None),
            state,
        })
    }

    /// A fetch gave up waiting here.
    pub fn forget_waiter(&self, waiter: &Arc<FetchWaiter>) {
        // A waiter that stays is dropped with the partition's next change.
        let Some(mut state) = self.lock_unless_stalled() else { return };
        state.commit.consumers().forget(waiter);
        state.leader.fetches().forget(waiter);
    }

    /// How many connections have fetches waiting here, or watch this partition for their session.
    pub fn waiting_fetches(&self) -> usize {
        let mut state = self.lock();
        state.commit.consumers().len() + state.leader.fetches().len()
    }

    /// Its settings, as they are now.
    pub fn settings(&self) -> Arc<PartitionSettings> {
        self.settings.load_full()
    }

    /// The topic's name.
    pub fn topic(&self) -> &TopicName {
        &self.topic
    }

    /// The topic's id.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The partition's number.
    pub fn index(&self) -> PartitionIndex {
        self.index
    }

    /// The topic's name with the partition's number.
    pub fn name(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.index)
    }

    /// Gives the log up: the topic is deleted. From here on every request is refused with `error`.
    pub(super) fn give_up_log(&self, error: ErrorCode) -> Option<Log> {
        self.refuse_all(error).log.take()
    }

    /// Gives the log up to be closed: the node stops. One that is just being synced could not be closed in order, so that is
    /// waited for. Blocks.
    pub(super) fn give_up_log_to_close(&self) -> Option<Log> {
        let mut state = self.refuse_all(ErrorCode::NotLeaderOrFollower);
        self.sync_ended.wait_while_for(&mut state, |state| state.log.is_syncing(), SYNC_WAIT);
        state.log.take()
    }

    fn refuse_all(&self, error: ErrorCode) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        self.set_role(&mut state, Role::Gone(error));
        state.end_move();
        state.end_waits(error);
        state
    }

    /// Takes new settings into use, from the next append on.
    pub(super) fn set_settings(self: &Arc<Self>, settings: PartitionSettings) {
        let mut state = self.lock();
        if settings.log.cleanup.compact && !self.settings.load().log.cleanup.compact {
            state.on_compaction_enabled();
        }
        if let Some(log) = state.log.get_mut() {
            log.set_config(Arc::clone(&settings.log));
            if settings.durability != Durability::Fsync
                && let Err(fault) = log.stop_journaling()
            {
                self.went_offline(&mut state, &fault);
            }
        }
        let rules = self.rules(&settings);
        self.settings.store(Arc::new(settings));
        // Fewer in-sync replicas may be enough now.
        self.advance(&mut state, &rules);
        // What was appended while the disk did not count may be waited for.
        let sync = state.log.needs_sync(rules.durability);
        self.unlock(state, sync);
    }

    pub(super) fn went_offline(&self, state: &mut State, fault: &StorageError) {
        tracing::error!("Partition {} is offline on this broker: {fault}", self.name());
        // Where only what is on the disk is at fault another replica may lead, and this one be repaired.
        if !state.damage.is_known() {
            self.set_role(state, Role::Offline);
        }
        state.end_waits(ErrorCode::KafkaStorageError);
        // Of a directory that fails as a whole the heartbeats tell.
        let log_dir = self.log_dir.load();
        let is_alone = matches!(state.role, Role::Offline) && !log_dir.is_failed();
        if is_alone && log_dir.id().is_some() {
            self.shared.assignments.tell((self.topic_id, self.index), directory::LOST);
        }
    }
}

/// What a fault of the disk is to a client.
pub(super) fn fault_code(fault: StorageError) -> ErrorCode {
    tracing::error!("Failed to read a log: {fault}");
    ErrorCode::KafkaStorageError
}

/// What a read that has failed is to a client.
fn read_error_code(error: ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        ReadError::Fault(fault) => fault_code(fault),
    }
}

impl State {
    /// True if `me` is in sync, or eligible (KIP-966), as the metadata have it: it may be elected.
    pub(super) fn may_elect(&self, me: NodeId) -> bool {
        self.registration.as_ref().is_some_and(|known| known.isr.contains(&me) || known.elr.contains(&me))
    }

    /// The log of a partition that has a role: [`State::leadership`] was asked before.
    pub(super) fn log(&mut self) -> &mut Log {
        self.log.expect_open()
    }

    pub(super) fn log_if_any(&mut self) -> Option<&mut Log> {
        self.log.get_mut()
    }

    /// To be called whenever records were cut off the end of the log, or all of them removed.
    pub(super) fn log_was_cut(&mut self) {
        self.follower.invalidate();
        self.commit.consumers().report_change();
        let Some(log) = self.log.get() else { return };
        self.commit.on_truncation(log.log_start_offset()..log.log_end_offset());
        if let Some(moving) = &self.moving {
            moving.log_was_cut(log.end_in_common());
        }
    }

    /// What is appended and waits for the replicas goes on to wait; that this broker syncs it says nothing any more.
    fn another_leads(&mut self) {
        self.leads_no_more();
        self.commit.consumers().wake_all();
    }

    /// The same while it is not known who does. Consumers wait until it is, as with Kafka: told now, they would ask brokers that
    /// may not know it either, be sent here again, and take their time before they ask once more.
    fn leads_no_more(&mut self) {
        assert!(
            !matches!(self.role, Role::Leader(_)),
            "the role changes before the waiting requests are woken"
        );
        if let Some(mirror) = &mut self.mirror {
            mirror.pending = PendingOffsets::default();
        }
        self.commit.on_leadership_lost();
        self.wake_followers();
    }

    fn end_waits(&mut self, error: ErrorCode) {
        self.commit.fail_all(error);
        self.wake_followers();
    }

    fn wake_followers(&mut self) {
        self.leader.fetches().wake_all();
        self.report_change(PartitionChange::Urgent);
        self.commit.close_subscriptions();
    }
}

#[cfg(test)]
#[path = "partition_test.rs"]
mod tests;
