//! One partition on this broker: its log, who leads it, and who waits for it.
//!
//! Everything that must stay consistent is behind one short lock: no call under it waits, and syncs run outside of it.
//!
//! # Rooms
//!
//! One [`Partition`] and the [`State`] behind its lock; their methods are in `append`, `read`, `sync` (which has what is appended on the
//! disk), `leading` (who leads, and who is in sync), `high_watermark` (what may be read), `transactions` and `queries` (what else one can
//! ask). What else is done to a partition stands in the folders beside this one.

mod activity;
mod append;
mod conditions;
mod high_watermark;
mod leading;
mod offset_lookups;
mod queries;
mod read;
mod status;
mod sync;
mod transactions;
mod unreadable;
mod validation;

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::following::sync_notices::SyncNotices;
use super::leading::leader::Leader;
use super::leading::quiet::{Quiet, Stir};
use super::purgatory::{FetchWaiter, WaitingFetches, WaitingProduces};
use super::settings::PartitionSettings;
use super::shared::Shared;
use super::stats::TopicTraffic;
use super::sync_schedule::SyncSchedule;
use super::tiering::RemoteLog;
use super::upkeep::damage::Damage;
use super::upkeep::moves::Move;
use crate::config::topic::Durability;
use crate::metadata::Partition as Registration;
use crate::metadata::topics::directory;
use crate::storage::dir::LogDir;
use crate::storage::{Log, ReadError, StorageError};
use crate::types::{
    ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicName, TopicPartition,
};
use high_watermark::Unread;

pub use append::{Acks, Append, AppendError, Appended, Verification};
pub(super) use conditions::ConditionState;
pub(crate) use conditions::IdleTransaction;
pub use queries::{Deleted, OffsetAsker, OffsetAt, OffsetQuery};
pub(super) use read::Deferred;
pub use read::{FollowerRead, Isolation, PartitionRead, Rack, Read};
pub(crate) use status::ReplicaStatus;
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
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    /// `None` once it is given up: deleted, or closed at the node's stop.
    log: Option<Log>,
    pub(super) role: Role,
    /// What the metadata say of the partition, as far as its role follows them; `None` until they have given it one.
    pub(super) registration: Option<Arc<Registration>>,
    /// What those who led before have to give way to until this broker serves clients as the leader; -1 where nobody did.
    led_since: Offset,
    offset_lookups: offset_lookups::OffsetLookups,
    pub(super) high_watermark: Offset,
    /// What is appended and may not be read yet.
    pub(super) unread: Unread,
    pub(super) fetches: WaitingFetches,
    /// Followers that wait for the end of the log to move.
    follower_fetches: WaitingFetches,
    /// Produces that wait for the high watermark.
    produces: WaitingProduces,
    /// Produces that wait for a sync which `flush.messages` made due.
    flushes: WaitingProduces,
    /// For those who follow the high watermark itself; made when first asked for.
    watch: Option<watch::Sender<Offset>>,
    pub(super) damage: Damage,
    /// Lists of aborted transactions, without which committed records cannot be read.
    pub(super) lost_lists: Lost,
    /// Indexes of closed segments.
    lost_index: Lost,
    pub(super) quiet: Quiet,
    schedule: SyncSchedule,
    /// Whom to tell of ended syncs, while another broker leads.
    pub(super) sync_notices: Option<Arc<SyncNotices>>,
    /// The epoch in which the leader last found this log to be the beginning of its own; -1 if the log was cut since.
    pub(super) fits_in: LeaderEpoch,
    /// How many offsets the log was behind the leader's high watermark at the last fetch.
    pub(super) follower_lag: u32,
    /// The log's way to another log directory.
    pub(super) moving: Option<Arc<Move>>,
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
        let log_dir = ArcSwap::new(Arc::clone(log.log_dir()));
        let high_watermark = high_watermark.unwrap_or(start).clamp(start, end.max(start));
        let state = State {
            high_watermark,
            log: Some(log),
            role: Role::NotLeader { leader: -1, epoch: -1 },
            registration: None,
            led_since: -1,
            offset_lookups: Default::default(),
            unread: Unread::of_opened(high_watermark, end),
            fetches: WaitingFetches::default(),
            follower_fetches: WaitingFetches::default(),
            produces: WaitingProduces::default(),
            flushes: WaitingProduces::default(),
            watch: None,
            damage: Damage::default(),
            lost_lists: Lost::Nothing,
            lost_index: Lost::Nothing,
            quiet: Quiet::new(topic_id, index),
            schedule: SyncSchedule::default(),
            sync_notices: None,
            fits_in: -1,
            follower_lag: 0,
            moving: None,
        };
        let settings = ArcSwap::from_pointee(settings);
        let (starts, state) = (Notify::new(), Mutex::new(state));
        Arc::new(Partition {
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
            state,
        })
    }

    /// A fetch gave up waiting here.
    pub fn forget_waiter(&self, waiter: &Arc<FetchWaiter>) {
        let mut state = self.lock();
        state.fetches.forget(waiter);
        state.follower_fetches.forget(waiter);
    }

    /// How many connections have fetches waiting here, or watch this partition for their session.
    pub fn waiting_fetches(&self) -> usize {
        let state = self.lock();
        state.fetches.len() + state.follower_fetches.len()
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
        self.sync_ended.wait_while_for(&mut state, |state| state.schedule.is_syncing(), SYNC_WAIT);
        state.log.take()
    }

    fn refuse_all(&self, error: ErrorCode) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.role = Role::Gone(error);
        state.end_move();
        state.end_waits(error);
        state
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Takes new settings into use, from the next append on.
    pub(super) fn set_settings(self: &Arc<Self>, settings: PartitionSettings) {
        let mut state = self.state.lock();
        if let Some(log) = &mut state.log {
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
        let sync = rules.durability == Durability::Fsync && state.is_dirty();
        self.unlock(state, sync);
    }

    pub(super) fn went_offline(&self, state: &mut State, fault: &StorageError) {
        tracing::error!("Partition {} is offline on this broker: {fault}", self.name());
        // Where only what is on the disk is at fault another replica may lead, and this one be repaired.
        if !state.damage.is_known() {
            state.role = Role::Offline;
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
        self.log.as_mut().expect("only a partition that is gone has no log")
    }

    pub(super) fn log_if_any(&mut self) -> Option<&mut Log> {
        self.log.as_mut()
    }

    /// To be called whenever records were cut off the end of the log, or all of them removed.
    pub(super) fn log_was_cut(&mut self) {
        self.fits_in = -1;
        self.fetches.report_change();
        let Some(log) = &self.log else { return };
        self.produces.cut(log.log_start_offset()..log.log_end_offset());
        self.unread.cut(log.log_end_offset());
        if let Some(moving) = &self.moving {
            moving.log_was_cut(log.end_in_common());
        }
    }

    /// What is appended and waits for the replicas goes on to wait; that this broker syncs it says nothing any more.
    fn another_leads(&mut self) {
        self.leads_no_more();
        self.fetches.wake_all();
    }

    /// The same while it is not known who does. Consumers wait until it is, as with Kafka: told now, they would ask brokers that
    /// may not know it either, be sent here again, and take their time before they ask once more.
    fn leads_no_more(&mut self) {
        self.produces.leave_undecided();
        self.flushes.fail(ErrorCode::NotLeaderOrFollower);
        self.wake_followers();
    }

    fn end_waits(&mut self, error: ErrorCode) {
        self.produces.fail(error);
        self.flushes.fail(error);
        self.fetches.wake_all();
        self.wake_followers();
    }

    fn wake_followers(&mut self) {
        self.follower_fetches.wake_all();
        self.stir(Stir::Now);
        self.watch = None;
    }
}

#[cfg(test)]
#[path = "partition_test.rs"]
mod tests;
