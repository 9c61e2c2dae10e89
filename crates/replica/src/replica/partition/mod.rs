//! One partition on this broker: its role, its log and its high watermark.
//!
//! This file has the partition's identity, lock and lifetime. `leading` has its roles and the ISR, `append` the way of a record to the high
//! watermark, and `read` the fetches. Everything that must stay consistent is in [`State`], behind one lock, with fields that are private
//! to this module. Syncs run outside of the lock, but writes do not: `lock` handles those that hang.
//!
//! Other features, such as repair, tiering and mirroring, are types that borrow a partition. It calls them only through
//! [`super::shared::PartitionHooks`].

mod access;
mod append;
mod append_types;
pub(super) mod follower_reads;
mod high_watermark;
mod leading;
mod lock;
mod read;
mod read_types;
mod state;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::timeout;

use self::lock::PartitionLock;
use super::election::deferred_elections::DeferredElection;
use super::log_dirs::move_state::Move;
use super::roles::QueuePlace;
use super::settings::PartitionSettings;
use super::shared::{DirQueues, DirWork, Shared};
use super::state::{CommittedOffsets, PublishedOffsets, PublishedRole, SchemaRules};
use super::stats::{TopicTraffic, Traffic};
use super::tiering::RemoteLog;
use crate::config::topic::Durability;
use crate::env::block_in_place;
use crate::metadata::MetadataImage;
use crate::metadata::topics::directory;
use crate::schema::mirror::{MirroredTopic, TopicState};
use crate::storage::dir::LogDir;
use crate::storage::{Log, StorageError};
use crate::types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName, TopicPartition};

pub use append_types::{Acks, Append, AppendError, Appended, TxnBegin, TxnEnd, Verification};
pub(super) use lock::LOCK_ATTEMPTS;
pub(super) use read::SessionRead;
pub(super) use read_types::{Deferred, fault_code, read_error_code, verified_read_error_code};
pub use read_types::{FollowerRead, Isolation, PartitionRead, Rack, Read};
pub(super) use state::{Role, State, may_be_fetched_again};

/// How long the end of a sync is waited for when the log is to be closed. A disk that hangs longer has failed.
const SYNC_WAIT: Duration = Duration::from_secs(10);

/// How often a wait for the lock checks whether a move holds it.
const MOVE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A partition that this broker holds a replica of.
pub struct Partition {
    shared: Arc<Shared>,
    topic: TopicName,
    topic_id: TopicId,
    index: PartitionIndex,
    lock: Arc<PartitionLock>,
    /// Changes only under the lock.
    settings: ArcSwap<PartitionSettings>,
    /// The topic's mirroring entry, unless it is stopped. Changes only under the lock.
    mirrored: ArcSwapOption<MirroredTopic>,
    schema_rules: SchemaRules,
    published_offsets: PublishedOffsets,
    /// Notified of each follower fetch, which may report a new log start offset.
    starts: Notify,
    /// Notified when a sync ends, for the thread that closes the log.
    sync_ended: Condvar,
    traffic: Arc<TopicTraffic>,
    /// The bytes from producers and to consumers since the balancer last collected them.
    recent_traffic: [AtomicU64; 2],
    /// Set once the topic has been tiered.
    remote: OnceLock<Arc<RemoteLog>>,
    queue_place: QueuePlace,
    deferred_election: Mutex<DeferredElection>,
    is_fetching_paused: AtomicBool,
}

impl Partition {
    /// A partition without a role. `high_watermark` is the checkpointed one.
    pub(super) fn new(
        shared: Arc<Shared>,
        (topic, topic_id, index): (TopicName, TopicId, PartitionIndex),
        log: Log,
        high_watermark: Option<Offset>,
        settings: PartitionSettings,
    ) -> Arc<Partition> {
        assert_eq!(
            *log.partition(),
            TopicPartition::new(Arc::clone(&topic), index),
            "a partition has its own log"
        );
        let log_dir = Arc::clone(log.log_dir());
        let state = State::new(topic_id, log, high_watermark);
        Arc::new(Partition {
            lock: PartitionLock::new(state, log_dir, Arc::clone(&shared.dirs)),
            traffic: shared.stats.topic(topic_id, &topic),
            recent_traffic: Default::default(),
            shared,
            topic,
            topic_id,
            index,
            settings: ArcSwap::from_pointee(settings),
            mirrored: ArcSwapOption::empty(),
            schema_rules: SchemaRules::default(),
            published_offsets: PublishedOffsets::default(),
            starts: Notify::new(),
            sync_ended: Condvar::new(),
            remote: OnceLock::new(),
            queue_place: QueuePlace::default(),
            deferred_election: Mutex::default(),
            is_fetching_paused: AtomicBool::new(false),
        })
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

    /// Its settings, as they are now.
    pub fn settings(&self) -> Arc<PartitionSettings> {
        self.settings.load_full()
    }

    /// The epoch in which this broker leads. `None` if it does not, or if a queued change ends its leadership. Does not wait.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.lock.role().leader_epoch()
    }

    /// The log start offset and the log end offset; zeros if the log is given up. Waits for as long as the disk hangs.
    pub fn log_offsets(&self) -> (Offset, Offset) {
        self.lock().log_offsets()
    }

    /// [`Partition::log_offsets`] for a request, or a task that serves several log directories. Fails if the partition hangs.
    #[doc(hidden)]
    pub fn try_log_offsets(&self) -> Result<(Offset, Offset), ErrorCode> {
        Ok(self.lock_for_request()?.log_offsets())
    }

    /// True if the log is offline, in which case [`Partition::log_offsets`] can be too low. Waits for as long as the disk hangs.
    #[doc(hidden)]
    pub fn is_log_offline(&self) -> bool {
        self.lock().check_log_online().is_err()
    }

    /// The high watermark.
    pub fn high_watermark(&self) -> Offset {
        self.lock().commit.high_watermark()
    }

    /// True if this broker leads the partition.
    pub fn is_leader(&self) -> bool {
        self.leader_epoch().is_some()
    }

    /// The topic's mirroring entry, unless the topic is writable. Takes no lock.
    #[doc(hidden)]
    pub fn mirrored(&self) -> Option<Arc<MirroredTopic>> {
        self.mirrored.load_full()
    }

    #[doc(hidden)]
    pub fn traffic(&self) -> &TopicTraffic {
        &self.traffic
    }

    pub(super) fn count_bytes_in(&self, bytes: u64) {
        self.traffic.add(Traffic::BytesIn, bytes);
        self.recent_traffic[0].fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts the bytes of a response to a consumer.
    #[doc(hidden)]
    pub fn count_bytes_out(&self, bytes: u64) {
        self.traffic.add(Traffic::BytesOut, bytes);
        self.recent_traffic[1].fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn recent_traffic(&self) -> &[AtomicU64; 2] {
        &self.recent_traffic
    }

    /// True if the log is corrupt, and has to be truncated before it can follow.
    pub(super) fn is_damaged(&self) -> bool {
        self.lock().damage.is_known()
    }

    /// Adopts the topic's mirroring state in `image`.
    pub(super) fn set_mirroring(&self, image: &MetadataImage) {
        let (topic, mut state) = (image.copied_topic(self.topic_id), self.lock());
        if state.mirror.is_current(topic.as_ref()) {
            return;
        }
        self.mirrored.store(topic.clone().filter(|it| it.state != TopicState::Stopped));
        state.mirror.update(topic, self.index, image.producer_ids_before_mirroring());
        // A consumer that waits beyond the end of the copy may now be out of range.
        state.commit.consumers().report_change();
    }

    /// Pauses the fetches of a replica that leaves the ISR for a hung disk. An idle one would rejoin at once, and block the next produce.
    pub(super) fn set_fetching_paused(&self, is_paused: bool) {
        if self.is_fetching_paused.swap(is_paused, Ordering::AcqRel) != is_paused {
            self.shared.fetch_pauses.fetch_add(1, Ordering::AcqRel);
        }
    }

    pub(super) fn is_fetching_paused(&self) -> bool {
        self.is_fetching_paused.load(Ordering::Acquire)
    }

    /// The copy of `moving` has taken the place of the log.
    pub(super) fn on_log_moved(&self, state: &mut State, moving: &Arc<Move>) {
        state.moving.end(moving);
        self.lock.set_log_dir(Arc::clone(state.log().log_dir()));
    }

    /// Takes new settings into use, from the next append on.
    pub(super) fn set_settings(self: &Arc<Self>, settings: PartitionSettings) {
        let mut state = self.lock();
        if settings.log.cleanup.compact && !self.settings.load().log.cleanup.compact {
            // A log that was compacted before may have kept expired records for other replicas.
            let was_compacted = state.log.get().is_some_and(Log::may_be_compacted);
            state.removal.request_pass_if(was_compacted);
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
        state.moving.cancel();
        state.end_waits(error);
        state
    }

    /// Removes records from the end of the log, or all of them, with `truncate`. Every truncation goes through here. Blocks.
    ///
    /// A leader truncates within its epoch: each follower finds the divergence with its next fetch.
    pub(super) fn truncate(
        &self,
        state: &mut State,
        truncate: impl FnOnce(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        state.invalidate();
        let truncated = truncate(state.log());
        // A truncation that fails may have removed some of the records.
        state.report_change_to_consumers();
        state.fit_high_watermark_to_log();
        let log = state.log.expect_open();
        let (end, is_offline) = (log.log_end_offset(), log.is_offline());
        if let Some(moving) = state.moving.current() {
            moving.log_was_cut(log.end_in_common());
        }
        if matches!(state.role, Role::Leader(_)) {
            state.wake_followers();
        }
        if let Role::Leader(leader) = &mut state.role {
            leader.on_truncation(end, self.shared.now());
            if let (Err(fault), true) = (&truncated, is_offline) {
                self.went_offline(state, fault);
            }
        }
        truncated
    }

    pub(super) fn went_offline(&self, state: &mut State, fault: &StorageError) {
        tracing::error!("Partition {} is offline on this broker: {fault}", self.name());
        // Where only what is on the disk is at fault another replica may lead, and this one be repaired.
        if !state.damage.is_known() {
            self.set_role(state, Role::Offline);
        }
        state.end_waits(ErrorCode::KafkaStorageError);
        // Of a directory that fails as a whole the heartbeats tell.
        let log_dir = self.log_dir();
        let is_alone = matches!(state.role, Role::Offline) && !log_dir.is_failed();
        if is_alone && log_dir.id().is_some() {
            self.shared.assignments.tell(self.key(), directory::LOST);
        }
    }
}

// The parts that need no lock.
impl Partition {
    pub(super) fn key(&self) -> (TopicId, PartitionIndex) {
        (self.topic_id, self.index)
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// [`Partition::settings`] for a brief use, without counting a reference.
    pub(super) fn load_settings(&self) -> Guard<Arc<PartitionSettings>> {
        self.settings.load()
    }

    pub(super) fn log_dir(&self) -> Guard<Arc<LogDir>> {
        self.lock.log_dir()
    }

    /// The threads of the partition's log directory.
    pub(super) fn dir_work(&self) -> &Arc<DirWork> {
        self.lock.dir_work()
    }

    pub(super) fn queues(&self) -> &DirQueues {
        &self.shared.queues[self.dir_work().index]
    }

    pub(super) fn queue_place(&self) -> &QueuePlace {
        &self.queue_place
    }

    pub(super) fn published_role(&self) -> &PublishedRole {
        self.lock.role()
    }

    /// `None` unless a leader is in a write, and may serve consumers.
    pub(super) fn published_offsets(&self) -> Option<CommittedOffsets> {
        self.published_offsets.get()
    }

    pub(super) fn deferred_election(&self) -> &Mutex<DeferredElection> {
        &self.deferred_election
    }

    pub(super) fn schema_rules(&self) -> &SchemaRules {
        &self.schema_rules
    }

    pub(super) fn next_follower_fetch(&self) -> Notified<'_> {
        self.starts.notified()
    }

    /// `None` unless the topic is or was tiered.
    pub(super) fn remote(&self) -> Option<&Arc<RemoteLog>> {
        self.remote.get()
    }

    pub(super) fn enabled_remote(&self) -> Option<&Arc<RemoteLog>> {
        self.remote().filter(|remote| remote.is_enabled())
    }

    pub(super) fn remote_or_init(&self, create: impl FnOnce() -> RemoteLog) -> &RemoteLog {
        self.remote.get_or_init(|| Arc::new(create()))
    }
}

// The lock. `PartitionLock` describes how each way to take it behaves during a stall.
impl Partition {
    pub(super) fn state_lock(&self) -> &Arc<PartitionLock> {
        &self.lock
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.lock.lock()
    }

    pub(super) fn lock_unless_stalled(&self) -> Option<MutexGuard<'_, State>> {
        self.lock.lock_unless_stalled()
    }

    pub(super) fn lock_for_request(&self) -> Result<MutexGuard<'_, State>, ErrorCode> {
        self.lock.lock_for_request()
    }

    pub(super) fn writing<R>(&self, call: impl FnOnce() -> R) -> R {
        self.lock.writing(call)
    }

    #[doc(hidden)]
    pub fn reading<R>(&self, call: impl FnOnce() -> R) -> R {
        self.lock.reading(call)
    }

    #[doc(hidden)]
    pub fn is_responsive(&self) -> bool {
        self.lock.is_responsive()
    }

    /// Runs `act` now, or on another task once the partition's lock is no longer stuck. Deferred calls run in no particular order.
    pub(super) fn when_responsive(self: &Arc<Self>, act: impl FnOnce(&Arc<Partition>) + Send + 'static) {
        if self.is_responsive() {
            return act(self);
        }
        let partition = Arc::clone(self);
        self.shared.tasks.spawn("deferred partition update", async move {
            loop {
                let changed = partition.dir_work().changed.notified();
                if partition.is_responsive() {
                    return act(&partition);
                }
                let _changed_or_due = timeout(Duration::from_secs(1), changed).await;
            }
        });
    }

    /// True during the last step of a move. Only then is the partition's lock held across calls to another log directory, so a wait for
    /// it does not show which disk hangs.
    pub(super) fn is_switching_dirs(&self) -> bool {
        self.queue_place.is_switching()
    }

    /// True if the last step of a move keeps the lock. Work for a whole log directory skips the partition then.
    pub(super) fn is_stalled_by_move(&self) -> bool {
        self.is_switching_dirs() && !self.is_responsive()
    }

    /// [`Partition::lock`] that returns `None` instead of waiting for the last step of a move.
    pub(super) fn lock_unless_stalled_by_move(&self) -> Option<MutexGuard<'_, State>> {
        let mut state = self.lock_unless_stalled();
        while state.is_none() && !self.is_switching_dirs() {
            state = block_in_place(|| self.lock.try_lock_for(MOVE_CHECK_INTERVAL));
        }
        state
    }

    /// Runs a write under the lock. Consumers are served without the lock if it stalls.
    pub(super) fn serving_reads<R>(&self, state: &mut State, write: impl FnOnce(&mut State) -> R) -> R {
        self.published_offsets.during(self.committed_offsets_of(state), || write(state))
    }

    fn committed_offsets_of(&self, state: &State) -> Option<CommittedOffsets> {
        let (Role::Leader(leader), Some(log)) = (&state.role, state.log.get()) else { return None };
        let high_watermark = state.commit.high_watermark();
        let may_serve =
            state.mirror.state().is_none() && !state.damage.is_known() && self.check_handover(state).is_ok();
        let last_stable = high_watermark - log.stable_lag_if_known(high_watermark).filter(|_| may_serve)?;
        let (leader_epoch, log_start) = (leader.epoch(), log.log_start_offset());
        Some(CommittedOffsets { leader_epoch, log_start, last_stable, high_watermark })
    }
}

#[cfg(test)]
#[path = "partition_test.rs"]
mod tests;
