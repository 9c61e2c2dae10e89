//! Replicas that move to another log directory of this broker: AlterReplicaLogDirs (KIP-113, KIP-858).
//!
//! A copy of the log is made in the other directory while the log is used as ever: nobody waits for it, and only the move
//! looks at it. Once it has caught up, and is on the disk,
//!
//! 1. the controller is told that the replica is there, as Kafka's brokers do it: should the new disk be gone at a later start, the
//!    replica is not made anew and empty in the old directory, where the metadata would still have it;
//! 2. the copy takes the log's place ([`crate::storage::Log::give_place_to`]), which holds up the partition for some syncs, and
//!    the old log is deleted.
//!
//! What is appended between the two is on the old disk only. So the copy does not pass for the log if that disk is gone at the next
//! start: unless another replica leads, the partition waits for it, or for the operator to begin with the copy. Should the new disk be
//! out of use then, the partition waits for that one.
//!
//! A move ends early where the partition does, where a disk fails, or where a request names another directory; then the controller is told
//! again where the replica is. If the old disk has failed, others can lead because of that. The copy stays, but no start uses it by itself:
//! where there is no other replica it is for the operator to say whether it will do. What a stop of the broker interrupts begins anew
//! with the next start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::select;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};
use uuid::Uuid;

use crate::env::{Env, block_in_place};
use crate::metadata::ReplicaInDir;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, State, fault_code};
use crate::replica::shared::{DirWork, Shared};
use crate::storage::dir::LogDir;
use crate::storage::{self, Log, Manager as LogManager, StorageError};
use crate::types::{ErrorCode, Ms, Offset, PartitionIndex, TopicPartition};

/// Bytes that are copied at once.
const STEP_BYTES: u32 = 1 << 20;
/// Bytes that are copied while the partition waits, at most.
const REST_BYTES: u32 = 4 << 20;
/// Replicas that are not here yet and whose directories are remembered.
const REMEMBERED_MAX: usize = 100_000;
/// How long a request waits for a move to begin if the disk watchdog finds no hang.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often the last step of a move is tried while the partition has queued metadata changes.
const SWITCH_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long work for several partitions waits for a lock that a move may hold across a disk call.
const LOCK_WAIT: Duration = Duration::from_millis(200);

/// One replica on its way.
pub(in crate::replica) struct Move {
    from: Arc<LogDir>,
    to: Arc<LogDir>,
    /// Makes names unique.
    unique: Uuid,
    /// `None` once the move is over.
    copy: Mutex<Option<Log>>,
    /// Where the log was cut since the copy was told of it; [`Offset::MAX`] if it was not.
    cut: AtomicI64,
    /// Whoever ends the move early wakes its task, which may be waiting for its turn or for the controller.
    is_over: Notify,
    /// The controller hears, or has heard, that the replica is in `to`.
    is_told: AtomicBool,
    /// Where the copy ends, and its bytes, for those who ask.
    copied_to: AtomicI64,
    copied_bytes: AtomicU64,
}

/// What all moves of a broker share.
pub(in crate::replica) struct Moves {
    /// So many are copied side by side as there are directories; the others wait for their turn.
    turns: Semaphore,
    /// Where replicas are to be made that are not here yet.
    remembered: Mutex<BTreeMap<TopicPartition, PathBuf>>,
    /// Moves whose task has not ended, also those that were called off.
    begun: Mutex<BTreeMap<Uuid, (Arc<Partition>, Arc<Move>)>>,
    /// The moves that are in their last step: see [`Partition::is_switching_dirs`].
    switching: Mutex<BTreeMap<Uuid, (Arc<Partition>, Arc<Move>)>>,
}

/// Why a move has ended early.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error(transparent)]
    Disk(#[from] StorageError),
    #[error(transparent)]
    Copy(storage::AppendError),
    #[error("the log is corrupt at or after offset {0}")]
    Corrupt(Offset),
}

/// How far a copy has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Came {
    /// So many bytes further.
    On(u64),
    /// To the end of the log.
    ToTheEnd,
    /// Into the log's place.
    IntoPlace,
    /// Nowhere: the move is over.
    Nowhere,
}

impl Moves {
    pub(in crate::replica) fn new(dirs: usize) -> Moves {
        let turns = Semaphore::new(dirs.max(1));
        Moves { turns, remembered: Mutex::default(), begun: Mutex::default(), switching: Mutex::default() }
    }

    /// The partitions that [switch](Partition::is_switching_dirs) to or from `dir`.
    pub(in crate::replica) fn switching_in(&self, dir: &LogDir) -> Vec<Arc<Partition>> {
        let switching = self.switching.lock();
        let here = switching.values().filter(|(_, it)| [it.from.path(), it.to.path()].contains(&dir.path()));
        here.map(|(partition, _)| Arc::clone(partition)).collect()
    }

    /// Where a replica that is made now was told to be.
    pub(in crate::replica) fn remembered(&self, name: &TopicPartition) -> Option<PathBuf> {
        self.remembered.lock().remove(name)
    }

    /// Has copies forget the same producers as the logs: else they know all that ever wrote, and every segment gets a snapshot of
    /// them. A copy that stays locked is skipped, because its disk may hang.
    pub(super) fn expire_producers(&self, now: Ms, expire_after: Ms) {
        let begun: Vec<_> = self.begun.lock().values().map(|(_, moving)| Arc::clone(moving)).collect();
        for moving in begun {
            if let Some(copy) = moving.copy.try_lock_for(LOCK_WAIT).as_mut().and_then(|it| it.as_mut()) {
                copy.remove_expired_producers(now, expire_after);
            }
        }
    }
}

impl Move {
    /// The directory that the metadata is to name, if not that of the log.
    pub(super) fn told_dir(&self) -> Option<&Arc<LogDir>> {
        self.is_told.load(Ordering::Acquire).then_some(&self.to)
    }

    /// The log was cut, and has nothing more in common with the copy from `at` on.
    pub(in crate::replica) fn log_was_cut(&self, at: Offset) {
        self.cut.fetch_min(at, Ordering::AcqRel);
    }

    /// Has `copy` take what it lacks of `log`, in two steps: the log is needed for the first one only.
    fn missing(&self, log: &mut Log, copy: &Log, bytes_max: u32) -> Result<storage::Missing, StorageError> {
        let cut = self.cut.swap(Offset::MAX, Ordering::AcqRel);
        log.missing_from(copy.log_end_offset(), cut, bytes_max)
    }

    fn take(&self, copy: &mut Log, missing: storage::Missing, now: Ms) -> Result<u64, MoveError> {
        let bytes = copy.take_missing(missing, now).map_err(|error| match error {
            storage::AppendError::Fault(fault) => MoveError::Disk(fault),
            refused => MoveError::Copy(refused),
        })?;
        self.copied_to.store(copy.log_end_offset(), Ordering::Relaxed);
        self.copied_bytes.store(copy.size()?, Ordering::Relaxed);
        Ok(bytes)
    }

    /// Has the copy of `name` on the disk as far as it has come. Blocks, but not the partition.
    fn sync(&self, name: &TopicPartition, now: Ms) -> Result<(), MoveError> {
        if let Some(copy) = self.copy.lock().as_mut() {
            copy.prepare_place(name)?;
            // What was removed from it is known by paths that are about to change.
            self.to.remove_doomed(now)?;
        }
        Ok(())
    }
}

impl State {
    /// The log, as long as `moving` is the move that is under way.
    fn log_on(&mut self, moving: &Arc<Move>) -> Option<&mut Log> {
        let is_on = self.moving.as_ref().is_some_and(|known| Arc::ptr_eq(known, moving));
        if is_on { self.log_if_any() } else { None }
    }

    /// The log, unless it moves: then nobody compacts it.
    pub(super) fn log_to_clean(&mut self) -> Option<&mut Log> {
        if self.moving.is_some() { None } else { self.log_if_any() }
    }

    /// See [`Partition::future_log`].
    pub(in crate::replica) fn future_log(&self) -> Option<(PathBuf, u64, Offset)> {
        let (moving, end) = (self.moving.as_ref()?, self.log.get()?.log_end_offset());
        let lag = (end - moving.copied_to.load(Ordering::Relaxed)).max(0);
        Some((moving.to.path().to_owned(), moving.copied_bytes.load(Ordering::Relaxed), lag))
    }

    /// Ends the move that is under way, if one is. Its task cleans up.
    pub(in crate::replica) fn end_move(&mut self) {
        if let Some(moving) = self.moving.take() {
            moving.is_over.notify_one();
        }
    }
}

impl Partition {
    /// True during the last step of a move. Only then is the partition's lock held across calls to another log directory, so a wait for
    /// it does not show which disk hangs.
    pub(in crate::replica) fn is_switching_dirs(&self) -> bool {
        self.queue_place.is_switching()
    }

    /// True if the last step of a move keeps the lock. Work for a whole log directory skips the partition then.
    pub(in crate::replica) fn is_stalled_by_move(&self) -> bool {
        self.is_switching_dirs() && !self.is_responsive()
    }

    /// [`Partition::lock`] that returns `None` instead of waiting for the last step of a move.
    pub(in crate::replica) fn lock_unless_stalled_by_move(&self) -> Option<MutexGuard<'_, State>> {
        let mut state = self.lock_unless_stalled();
        while state.is_none() && !self.is_switching_dirs() {
            state = block_in_place(|| self.state.try_lock_for(LOCK_WAIT));
        }
        state
    }

    /// Copies a little. Blocks, but not the partition.
    fn copy_on(&self, moving: &Arc<Move>, now: Ms) -> Result<Came, MoveError> {
        let mut copy = moving.copy.lock();
        let Some(copy) = copy.as_mut() else { return Ok(Came::Nowhere) };
        // The copy checks only CRCs, and everything in it counts as verified.
        self.verify(copy.log_end_offset(), STEP_BYTES, 0, false);
        let (missing, end) = {
            let mut state = self.lock();
            let Some(log) = state.log_on(moving) else { return Ok(Came::Nowhere) };
            if let Some(from) = log.corrupt_from().filter(|&from| from >= log.log_start_offset()) {
                return Err(MoveError::Corrupt(from));
            }
            (moving.missing(log, copy, STEP_BYTES)?, log.log_end_offset())
        };
        let bytes = match moving.take(copy, missing, now) {
            // What is read while the log is cut may be anything.
            Err(MoveError::Copy(_)) if self.is_cut_since(moving) => 0,
            taken => taken?,
        };
        if copy.sync_due(now) {
            copy.sync_now()?;
        }
        Ok(if copy.log_end_offset() == end { Came::ToTheEnd } else { Came::On(bytes) })
    }

    /// True if the log was cut since the copy was told what it lacks.
    fn is_cut_since(&self, moving: &Move) -> bool {
        // Whoever cuts the log holds this until that is noted.
        let _state = self.lock();
        moving.cut.load(Ordering::Acquire) < Offset::MAX
    }

    /// Puts the copy into the log's place, unless it lacks too much. Blocks the partition as well.
    fn replace_log(&self, moving: &Arc<Move>, logs: &LogManager, now: Ms) -> Result<Came, MoveError> {
        let mut slot = moving.copy.lock();
        let Some(copy) = slot.as_mut() else { return Ok(Came::Nowhere) };
        let (from, retired) = {
            let mut state = self.lock();
            let Some(log) = state.log_on(moving) else { return Ok(Came::Nowhere) };
            let missing = moving.missing(log, copy, REST_BYTES)?;
            let bytes = moving.take(copy, missing, now)?;
            if !log.is_copied_to(copy) {
                return Ok(Came::On(bytes));
            }
            let from = Arc::clone(log.log_dir());
            log.give_place_to(copy)?;
            moving.to.id().into_iter().for_each(|id| log.register_in(id));
            state.moving = None;
            self.log_dir.store(Arc::clone(&moving.to));
            // Its name goes before the partition is used again.
            (from, slot.take().map(|old| logs.retire_source(old, moving.unique)))
        };
        // A failure is that of the directory it was in, or of the one it is in now: whoever writes there meets it.
        let outcome = moving.to.write_recovery_points();
        // Where the log is, and no more where it was, it stands how far it is compacted.
        let outcome = outcome.and_then(|()| moving.to.write_cleaned()).and_then(|()| from.write_cleaned());
        let deleted =
            retired.transpose().and_then(|old| logs.delete(old.into_iter().flatten().collect(), now));
        if let Err(fault) = outcome.and(deleted) {
            tracing::error!(
                "Moved {} to its new log directory, but the cleanup failed: {fault}",
                self.name()
            );
        }
        Ok(Came::IntoPlace)
    }

    /// The copy in another log directory, if there is one: its path, its bytes and how many records it lacks.
    pub fn future_log(&self) -> Option<(PathBuf, u64, Offset)> {
        self.lock().future_log()
    }

    /// Takes away the copy of a move that has ended early. Blocks.
    fn discard_copy(&self, moving: &Move, logs: &LogManager) -> Result<(), StorageError> {
        // Held until the copy is gone: whoever stops the node waits for that.
        let mut slot = moving.copy.lock();
        let Some(copy) = slot.take() else { return Ok(()) };
        // With the disk that the log is on it may be all that is left.
        if self.lock().log_if_any().is_some() && self.log_dir.load().is_failed() {
            copy.leave_copy();
            return Ok(());
        }
        logs.discard(copy, moving.unique)
    }
}

impl ReplicaManager {
    /// Ends all moves because the node stops. The next start begins those anew that were not called off. Blocks.
    pub(super) fn leave_moves(&self) {
        let begun = std::mem::take(&mut *self.moves.begun.lock());
        for (partition, moving) in begun.into_values() {
            let is_called_off = partition.lock().log_on(&moving).is_none();
            if is_called_off {
                if let Err(fault) = partition.discard_copy(&moving, &self.logs) {
                    tracing::error!("Failed to delete the future replica of {}: {fault}", partition.name());
                }
            } else if let Some(copy) = moving.copy.lock().take() {
                copy.leave_copy();
            }
        }
    }

    /// Has a replica lie in the log directory of this path: it moves there, stays there, or will be made there.
    ///
    /// # Errors
    ///
    /// `LOG_DIR_NOT_FOUND`; `KAFKA_STORAGE_ERROR` where a directory or the replica cannot be used; `INVALID_REPLICA_ASSIGNMENT`
    /// for a cordoned directory; `INVALID_TOPIC_EXCEPTION` for a name that is too long for a copy; and for replicas that are
    /// not here yet `UNKNOWN_TOPIC_OR_PARTITION` or `REPLICA_NOT_AVAILABLE`.
    pub fn place(&self, topic: &str, index: PartitionIndex, dir: &Path) -> Result<(), ErrorCode> {
        let (partition, to) = self.check_placement(topic, index, dir)?;
        self.move_to(&partition, to, || true)
    }

    /// [`ReplicaManager::place`] for a request thread. It returns `KAFKA_STORAGE_ERROR` if the source or the target hangs.
    #[doc(hidden)]
    pub async fn place_unless_hung(
        &self,
        topic: &str,
        index: PartitionIndex,
        dir: &Path,
    ) -> Result<(), ErrorCode> {
        if !self.env.tasks.has_threads() {
            return self.place(topic, index, dir);
        }
        let (partition, to) = self.check_placement(topic, index, dir)?;
        let (source, target) = (Arc::clone(partition.dir_work()), self.shared.dir_work(to));
        // The call outlives a request that fails, and must not begin the move then.
        let request = Arc::new(());
        let (replicas, to, waiting) = (self.arc(), Arc::clone(to), Arc::downgrade(&request));
        let begin = move || replicas.move_to(&partition, &to, || waiting.strong_count() > 0);
        self.shared.note_write();
        let begun = tokio::select! {
            biased;
            () = until_either_hangs(&source, target) => None,
            begun = tokio::time::timeout(BEGIN_TIMEOUT, target.run_write(begin)) => begun.ok().flatten(),
        };
        drop(request);
        begun.unwrap_or(Err(ErrorCode::KafkaStorageError))
    }

    /// Finds the replica and the target of a move, or remembers the target of a replica that is not here yet.
    fn check_placement(
        &self,
        topic: &str,
        index: PartitionIndex,
        dir: &Path,
    ) -> Result<(Arc<Partition>, &Arc<LogDir>), ErrorCode> {
        let name = TopicPartition::new(topic, index);
        if !LogManager::can_be_copied(&name) {
            return Err(ErrorCode::InvalidTopicException);
        }
        let to = self.logs.dir_at(dir).ok_or(ErrorCode::LogDirNotFound)?;
        let to = to.map_err(|_offline| ErrorCode::KafkaStorageError)?;
        if to.is_cordoned() {
            return Err(ErrorCode::InvalidReplicaAssignment);
        }
        match self.partition(topic, index) {
            Ok(partition) => Ok((partition, to)),
            Err(ErrorCode::KafkaStorageError) => Err(ErrorCode::KafkaStorageError),
            Err(not_here) => {
                let mut remembered = self.moves.remembered.lock();
                if remembered.len() < REMEMBERED_MAX || remembered.contains_key(&name) {
                    remembered.insert(name, dir.to_owned());
                }
                Err(match not_here {
                    ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
                    other => other,
                })
            }
        }
    }

    /// Begins a move anew that the last stop has cut short.
    pub(in crate::replica) fn go_on_moving(&self, partition: &Arc<Partition>) {
        // A copy of what is lost stays where it is, and where a directory is out of use it waits for the next start.
        let is_found = partition.lock().log_if_any().is_some_and(|log| log.is_on_disk());
        let is_future_replaceable = |log: &Log| {
            let kept = self.logs.keep_future_if_needed(log, || self.rng.lock().uuid());
            kept.inspect_err(|error| {
                tracing::error!("Cannot check the future replica of {}: {error}", log.partition())
            })
            .is_ok()
        };
        let may_resume = is_found
            && self.logs.has_all_dirs()
            && partition.lock().log_if_any().is_some_and(|log| is_future_replaceable(log));
        if may_resume
            && let Some(to) = self.logs.take_future(&partition.name(), partition.topic_id())
            && let Err(error) = self.move_to(partition, &to, || true)
        {
            tracing::error!(
                "Cannot resume the move of {} between log directories: {error}",
                partition.name()
            );
        }
    }

    /// Returns the log if it needs a new copy to get to `to`. Ends the move of a log that is there already.
    fn log_to_copy<'a>(
        &self,
        state: &'a mut State,
        to: &Arc<LogDir>,
    ) -> Result<Option<&'a mut Log>, ErrorCode> {
        if state.moving.as_ref().is_some_and(|moving| Arc::ptr_eq(&moving.to, to)) {
            return Ok(None);
        }
        let Some(log) = state.log_if_any() else { return Err(ErrorCode::ReplicaNotAvailable) };
        if log.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if Arc::ptr_eq(log.log_dir(), to) {
            state.end_move();
            return Ok(None);
        }
        // Where a directory is out of use there may be another copy in it.
        if !self.logs.has_all_dirs() {
            return Err(ErrorCode::KafkaStorageError);
        }
        Ok(state.log_if_any())
    }

    /// Begins a move, in place of one to elsewhere. That one goes on if this one cannot begin. Blocks, but not the partition.
    fn move_to(
        &self,
        partition: &Arc<Partition>,
        to: &Arc<LogDir>,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), ErrorCode> {
        let lock = || loop {
            let state = partition.state.try_lock_for(LOCK_WAIT);
            if !is_wanted() {
                return Err(ErrorCode::KafkaStorageError);
            } else if let Some(state) = state {
                return Ok(state);
            }
        };
        let (unique, mut copy, is_on_disk) = {
            let mut state = lock()?;
            let Some(log) = self.log_to_copy(&mut state, to)? else { return Ok(()) };
            let unique = self.rng.lock().uuid();
            (unique, log.mover().unwritten_copy(to, unique), log.is_on_disk())
        };
        copy.mover().create_copy(is_on_disk).map_err(fault_code)?;
        // Another request, a deletion or a disk failure may have come first meanwhile.
        let checked = lock().and_then(|mut state| {
            let Some(log) = self.log_to_copy(&mut state, to)? else { return Ok(None) };
            log.mover().stop_compaction().map_err(fault_code)?;
            let from = Arc::clone(log.log_dir());
            Ok(Some((state, from)))
        });
        let Ok(Some((mut state, from))) = checked else {
            if let Err(fault) = self.logs.discard(copy, unique) {
                tracing::error!("Failed to delete the future replica of {}: {fault}", partition.name());
            }
            return checked.map(drop);
        };
        let moving = Arc::new(Move {
            from,
            to: Arc::clone(to),
            unique,
            copy: Mutex::new(Some(copy)),
            cut: AtomicI64::new(Offset::MAX),
            is_over: Notify::new(),
            is_told: AtomicBool::new(false),
            copied_to: AtomicI64::new(0),
            copied_bytes: AtomicU64::new(0),
        });
        state.end_move();
        state.moving = Some(Arc::clone(&moving));
        self.moves.begun.lock().insert(unique, (Arc::clone(partition), Arc::clone(&moving)));
        drop(state);
        let mover = Mover {
            replicas: Arc::downgrade(&self.arc()),
            env: self.env.clone(),
            logs: Arc::clone(&self.logs),
            shared: Arc::clone(&self.shared),
            moves: Arc::clone(&self.moves),
            partition: Arc::clone(partition),
            moving,
        };
        self.env.tasks.spawn("move a replica", mover.run());
        Ok(())
    }

    /// Runs the last step of a move. Returns `None` if the partition has queued metadata changes, which would wait for both disks.
    fn switch_dirs(
        &self,
        partition: &Arc<Partition>,
        moving: &Arc<Move>,
        now: Ms,
    ) -> Option<Result<Came, MoveError>> {
        let [from, to] = [&moving.from, &moving.to].map(|dir| self.shared.dir_work(dir).index);
        {
            let _no_new_jobs = self.applied.lock();
            partition.queue_place.begin_switch((from, to), self.shared.dirs.len()).then_some(())?;
        }
        self.moves.switching.lock().insert(moving.unique, (Arc::clone(partition), Arc::clone(moving)));
        self.shared.note_write();
        let came = partition.replace_log(moving, &self.logs, now);
        self.moves.switching.lock().remove(&moving.unique);
        partition.queue_place.end_switch();
        Some(came)
    }
}

async fn until_either_hangs(source: &DirWork, target: &DirWork) {
    select(pin!(source.until(DirWork::is_hung)), pin!(target.until(DirWork::is_hung))).await;
}

/// The task of one move.
struct Mover {
    replicas: Weak<ReplicaManager>,
    env: Env,
    logs: Arc<LogManager>,
    shared: Arc<Shared>,
    moves: Arc<Moves>,
    partition: Arc<Partition>,
    moving: Arc<Move>,
}

impl Mover {
    async fn run(self) {
        let (name, to) = (self.partition.name(), self.moving.to.path().display());
        tracing::info!("Moving {name} to log directory {to}");
        let arrived = tokio::select! {
            biased;
            () = self.moving.is_over.notified() => Ok(Came::Nowhere),
            arrived = self.arrive() => arrived,
        };
        match &arrived {
            Ok(Came::IntoPlace) => tracing::info!("Moved {name} to log directory {to}"),
            Ok(_) => tracing::info!("Cancelled the move of {name} to log directory {to}"),
            Err(error) => tracing::error!("Failed to move {name} to log directory {to}: {error}"),
        }
        if matches!(arrived, Err(MoveError::Copy(_))) {
            let from = self.moving.copied_to.load(Ordering::Relaxed);
            self.run_blocking(move |partition, _, _, _| partition.verify(from, REST_BYTES, 0, true)).await;
        }
        self.partition.start_repair_if_corrupt(&mut self.partition.lock());
        if !matches!(arrived, Ok(Came::IntoPlace)) {
            self.clean_up().await;
        }
        self.moves.begun.lock().remove(&self.moving.unique);
    }

    async fn arrive(&self) -> Result<Came, MoveError> {
        if self.catch_up_in_turn().await? == Came::Nowhere {
            return Ok(Came::Nowhere);
        }
        // If the log is lost from here on, the next start has to find the copy, also after a power loss: else it makes an empty log.
        let persisted = self.run_blocking(|partition, moving, _, _| {
            partition.lock().log_on(moving).map_or(Ok(()), |log| log.mover().persist_dir())
        });
        persisted.await.unwrap_or(Ok(()))?;
        self.sync().await?;
        self.run_blocking(|partition, moving, _, _| {
            let mut state = partition.lock();
            // Until the copy takes its place, this log is the current one whichever directory the metadata names.
            state.log_on(moving).into_iter().for_each(Log::unregister_directory);
            moving.is_told.store(true, Ordering::Release);
        })
        .await;
        let (topic, partition) = (self.partition.topic_id(), self.partition.index());
        if let Some(dir) = self.moving.to.id() {
            self.shared.assignments.tell_now(ReplicaInDir { dir, topic, partition }).await;
        }
        loop {
            self.until_disks_respond().await;
            // So that little is left to do while the partition waits.
            self.sync().await?;
            if self.catch_up().await? == Came::Nowhere {
                return Ok(Came::Nowhere);
            }
            let Some(replicas) = self.replicas.upgrade() else { return Ok(Came::Nowhere) };
            let came = self
                .run_blocking(move |partition, moving, _, now| replicas.switch_dirs(partition, moving, now));
            match came.await.unwrap_or(Some(Ok(Came::Nowhere))).transpose()? {
                None => tokio::time::sleep(SWITCH_RETRY_INTERVAL).await,
                Some(Came::On(_) | Came::ToTheEnd) => {}
                Some(over) => return Ok(over),
            }
        }
    }

    fn dirs(&self) -> [&DirWork; 2] {
        [&self.moving.from, &self.moving.to].map(|dir| &**self.shared.dir_work(dir))
    }

    async fn until_disks_respond(&self) {
        while let Some(hung) = self.dirs().into_iter().find(|work| work.is_hung()) {
            hung.until(|work| !work.is_hung()).await;
        }
    }

    /// A move whose disk hangs gives up its turn, so that moves between other directories continue.
    async fn catch_up_in_turn(&self) -> Result<Came, MoveError> {
        let [source, target] = self.dirs();
        let turn = loop {
            self.until_disks_respond().await;
            // It is never closed.
            let turn = self.moves.turns.acquire().await;
            if !source.is_hung() && !target.is_hung() {
                break turn;
            }
        };
        let mut copying = pin!(self.catch_up());
        tokio::select! {
            biased;
            came = &mut copying => return came,
            () = until_either_hangs(source, target) => drop(turn),
        }
        copying.await
    }

    /// Copies until the end of the log, or until the move is over.
    async fn catch_up(&self) -> Result<Came, MoveError> {
        loop {
            // Once the controller was told the replica counts where the copy is, which must not fall behind then.
            if !self.moving.is_told.load(Ordering::Acquire)
                && let Some(ms) = self.shared.throttles.moves.holds_back_for(self.shared.now())
            {
                tokio::time::sleep(Duration::from_millis(ms.unsigned_abs())).await;
                continue;
            }
            let came = self.run_blocking(|partition, moving, _, now| partition.copy_on(moving, now));
            match came.await.unwrap_or(Ok(Came::Nowhere))? {
                Came::On(bytes) => self.shared.throttles.moves.take(bytes as i64, self.shared.now()),
                over => return Ok(over),
            }
        }
    }

    /// Has the copy on the disk as far as it has come.
    async fn sync(&self) -> Result<(), MoveError> {
        let synced = self.run_blocking(|partition, moving, _, now| moving.sync(&partition.name(), now));
        synced.await.unwrap_or(Ok(()))
    }

    /// Takes away what is left of a move that has not arrived.
    async fn clean_up(&self) {
        let is_here = {
            let mut state = self.partition.lock();
            if state.log_on(&self.moving).is_some() {
                state.moving = None;
            }
            state.log_if_any().is_some()
        };
        if is_here
            && self.moving.is_told.load(Ordering::Acquire)
            && let Some(dir) = self.partition.whereabouts().0
        {
            self.shared.assignments.tell((self.partition.topic_id(), self.partition.index()), dir);
        }
        let discarded = self.run_blocking(|partition, moving, logs, _| partition.discard_copy(moving, logs));
        if let Some(Err(fault)) = discarded.await {
            tracing::error!("Failed to delete the future replica of {}: {fault}", self.partition.name());
        }
    }

    /// `None` if the node dies.
    async fn run_blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Partition>, &Arc<Move>, &LogManager, Ms) -> R + Send + 'static,
    ) -> Option<R> {
        let (partition, moving) = (Arc::clone(&self.partition), Arc::clone(&self.moving));
        let (logs, now) = (Arc::clone(&self.logs), self.env.clock.now());
        self.env.tasks.run_blocking(move || work(&partition, &moving, &logs, now)).await
    }
}

#[cfg(test)]
#[path = "moves_test.rs"]
mod tests;
