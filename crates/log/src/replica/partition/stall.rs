//! Keeps a partition whose disk does not respond from occupying the threads of a broker.
//!
//! The partition's lock is held across disk calls. The first thread that waits too long for it marks the partition as *stalled*. From
//! then on requests wait without a thread, and after [`HUNG_AFTER_MS`] they fail with a retriable error.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::MutexGuard;
use tokio::time::{sleep, timeout};

use super::{Acks, Partition, Role, State};
use crate::config::topic::Durability;
use crate::env::block_in_place;
use crate::replica::shared::DirWork;
use crate::types::{ErrorCode, LeaderEpoch, Ms};

/// A wait for the lock that takes longer marks the partition as stalled.
const LOCK_WAIT: Duration = Duration::from_millis(100);
/// The same once another partition of the directory is stalled. One request may name many of them.
const LOCK_WAIT_DURING_STALL: Duration = Duration::from_millis(5);
/// The longest pause between two checks of a stalled partition.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(50);
/// Requests wait this long from the start of a stall, so that a slow disk causes no errors.
const HUNG_AFTER_MS: Ms = 2000;
const NOT_STALLED: Ms = Ms::MAX;
const NOT_LEADER: LeaderEpoch = LeaderEpoch::MIN;

/// What is known about a partition without its lock.
pub(in crate::replica) struct Availability {
    stalled_since: AtomicI64,
    /// The number of queued metadata changes that change who may write. While there is one, the role under the lock is outdated.
    role_changes: AtomicU32,
    /// When `role_changes` last rose from zero.
    changing_since: AtomicI64,
    /// Whether the newest metadata names this broker as the leader.
    is_assigned_leader: AtomicBool,
    /// The epoch of the role under the lock, if that is the leader's.
    leader_epoch: AtomicI32,
    /// See [`Partition::set_fetching_paused`].
    is_fetching_paused: AtomicBool,
}

impl Default for Availability {
    fn default() -> Availability {
        Availability {
            stalled_since: NOT_STALLED.into(),
            role_changes: 0.into(),
            changing_since: 0.into(),
            is_assigned_leader: false.into(),
            leader_epoch: NOT_LEADER.into(),
            is_fetching_paused: false.into(),
        }
    }
}

/// What a request needs of the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write(Acks),
}

impl Partition {
    /// The threads of the partition's log directory.
    pub(in crate::replica) fn dir_work(&self) -> &Arc<DirWork> {
        match &self.shared.dirs[..] {
            [only] => only,
            _ => self.shared.dir_work(&self.log_dir.load()),
        }
    }

    /// Waits for as long as it takes, and hands this thread's other tasks over meanwhile. That costs a thread, so requests and tasks that
    /// serve several log directories use [`Partition::lock_for_request`] or [`Partition::lock_unless_stalled`].
    pub(in crate::replica) fn lock(&self) -> MutexGuard<'_, State> {
        self.lock_unless_stalled().unwrap_or_else(|| block_in_place(|| self.state.lock()))
    }

    pub(in crate::replica) fn lock_unless_stalled(&self) -> Option<MutexGuard<'_, State>> {
        let is_stalled = self.availability.stalled_since.load(Ordering::Acquire) != NOT_STALLED;
        if let Some(state) = self.state.try_lock() {
            if is_stalled {
                self.end_stall();
            }
            return Some(state);
        }
        if is_stalled {
            return None;
        }
        let has_others = self.dir_work().stalled_partitions.load(Ordering::Acquire) > 0;
        let state = self.state.try_lock_for(if has_others { LOCK_WAIT_DURING_STALL } else { LOCK_WAIT });
        if state.is_none() {
            self.begin_stall();
        }
        state
    }

    /// The lock for a request that cannot await. It fails once the partition hangs or another broker leads it.
    pub(in crate::replica) fn lock_for_request(&self) -> Result<MutexGuard<'_, State>, ErrorCode> {
        self.lock_until_hung(true)
    }

    /// The same for a produce. Where it waits out a hang, see [`Partition::until_writable`].
    pub(super) fn lock_for_produce(&self) -> Result<MutexGuard<'_, State>, ErrorCode> {
        self.lock_until_hung(self.shared.dirs.len() > 1)
    }

    fn lock_until_hung(&self, fails_if_hung: bool) -> Result<MutexGuard<'_, State>, ErrorCode> {
        if let Some(state) = self.lock_unless_stalled() {
            return Ok(state);
        }
        let check =
            || self.check_stall(self.availability.stalled_since.load(Ordering::Acquire), fails_if_hung);
        check()?;
        block_in_place(|| {
            loop {
                match self.state.try_lock_for(CHECK_INTERVAL_MAX) {
                    Some(state) => return Ok(state),
                    None => check()?,
                }
            }
        })
    }

    #[cold]
    fn begin_stall(&self) {
        let (since, now) = (&self.availability.stalled_since, self.shared.now());
        let Some(partition) = self.this.upgrade() else { return };
        if since.compare_exchange(NOT_STALLED, now, Ordering::AcqRel, Ordering::Acquire).is_err() {
            return;
        }
        let work = Arc::clone(self.dir_work());
        work.stalled_partitions.fetch_add(1, Ordering::AcqRel);
        let check = async move {
            let mut pause = Duration::from_millis(1);
            while partition.availability.stalled_since.load(Ordering::Acquire) == now {
                sleep(pause).await;
                pause = (pause * 2).min(CHECK_INTERVAL_MAX);
                if !partition.state.is_locked() {
                    partition.end_stall();
                }
            }
            work.stalled_partitions.fetch_sub(1, Ordering::AcqRel);
        };
        // The caller may be about to block, and a task that it spawns on its own runtime could then stay on its thread.
        self.shared.tasks.vital().spawn("stalled partition check", check);
    }

    #[cold]
    fn end_stall(&self) {
        self.availability.stalled_since.store(NOT_STALLED, Ordering::Release);
        self.dir_work().changed.notify_waiters();
    }

    /// Since when a request of this kind would have to wait for the disk, if it would.
    fn stalled_since(&self, access: Access) -> Option<Ms> {
        let (known, work) = (&self.availability, self.dir_work());
        let calls = if access == Access::Read { &work.reads } else { &work.writes };
        let mut since = known.stalled_since.load(Ordering::Acquire);
        since = since.min(calls.full_since().unwrap_or(NOT_STALLED));
        if self.has_outdated_role() && known.is_assigned_leader.load(Ordering::Acquire) {
            since = since.min(known.changing_since.load(Ordering::Acquire));
        }
        if let Access::Write(acks) = access
            && work.is_hung()
            && self.shared.dirs.len() > 1
        {
            // A produce that blocks, or waits for an fsync, holds back its connection's produces for other directories.
            let awaits_fsync = acks == Acks::All && self.settings.load().durability == Durability::Fsync;
            if work.is_io_hung.load(Ordering::Acquire) || awaits_fsync {
                since = since.min(self.shared.now() - HUNG_AFTER_MS);
            }
        }
        (since != NOT_STALLED).then_some(since)
    }

    /// Whether a request should go on waiting for a stall that began at `since`.
    fn check_stall(&self, since: Ms, fails_if_hung: bool) -> Result<(), ErrorCode> {
        let is_hung = self.shared.now().saturating_sub(since) >= HUNG_AFTER_MS;
        match self.availability.is_assigned_leader.load(Ordering::Acquire) {
            false if is_hung || self.has_outdated_role() => Err(ErrorCode::NotLeaderOrFollower),
            true if is_hung && fails_if_hung => Err(ErrorCode::KafkaStorageError),
            _ => Ok(()),
        }
    }

    async fn until_available(&self, access: Access, fails_if_hung: bool) -> Result<(), ErrorCode> {
        loop {
            let changed = self.dir_work().changed.notified();
            let Some(since) = self.stalled_since(access) else { return Ok(()) };
            self.check_stall(since, fails_if_hung)?;
            let left = since.saturating_add(HUNG_AFTER_MS) - self.shared.now();
            let wait = if left > 0 { left } else { HUNG_AFTER_MS };
            let _changed_or_due = timeout(Duration::from_millis(wait.unsigned_abs()), changed).await;
        }
    }

    /// False if a read would have to wait for the partition: see [`Partition::until_readable`]. Does not wait.
    #[doc(hidden)]
    pub fn is_readable(&self) -> bool {
        self.stalled_since(Access::Read).is_none()
    }

    /// False if the partition's lock is stuck. Tasks that visit all partitions skip it then.
    #[doc(hidden)]
    pub fn is_responsive(&self) -> bool {
        !self.state.is_locked() || self.lock_unless_stalled().is_some()
    }

    /// Waits, without a thread, for the end of a stall. Fails once the partition hangs or another broker leads it.
    #[doc(hidden)]
    pub async fn until_readable(&self) -> Result<(), ErrorCode> {
        self.until_available(Access::Read, true).await
    }

    /// `None` if a produce has to wait in [`Partition::until_writable`]. Does not wait.
    #[doc(hidden)]
    pub fn check_writable(&self, acks: Acks) -> Option<Result<(), ErrorCode>> {
        let Some(since) = self.stalled_since(Access::Write(acks)) else { return Some(Ok(())) };
        self.check_stall(since, self.shared.dirs.len() > 1).err().map(Err)
    }

    /// [`Partition::until_readable`] for a produce. With one log directory it waits out a hang, because no other produce of its
    /// connection could succeed meanwhile.
    #[doc(hidden)]
    pub async fn until_writable(&self, acks: Acks) -> Result<(), ErrorCode> {
        self.until_available(Access::Write(acks), self.shared.dirs.len() > 1).await
    }

    /// Runs `act` now, or on another task once the partition's lock is no longer stuck. Deferred calls run in no particular order.
    #[doc(hidden)]
    pub fn when_responsive(self: &Arc<Self>, act: impl FnOnce(&Arc<Partition>) + Send + 'static) {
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

    /// Calls `act` with the epoch in which this broker leads, for a subscriber of the metadata. If that takes a wait, the call is deferred.
    #[doc(hidden)]
    pub fn when_role_is_current(self: &Arc<Self>, act: impl FnOnce(Option<LeaderEpoch>) + Send + 'static) {
        if !self.availability.is_assigned_leader.load(Ordering::Acquire) {
            return act(None);
        }
        if !self.has_outdated_role() {
            return act(self.leader_epoch());
        }
        let partition = Arc::clone(self);
        self.shared.tasks.spawn("deferred role check", async move {
            let is_readable = partition.until_readable().await.is_ok();
            act(partition.leader_epoch().filter(|_| is_readable));
        });
    }

    /// Runs a call of a request thread that may read the disk.
    #[doc(hidden)]
    pub fn reading<R>(&self, call: impl FnOnce() -> R) -> R {
        let (shared, work) = (&self.shared, self.dir_work());
        work.reads.count(|| shared.now(), &work.changed, || shared.tasks.may_block(None, call))
    }

    /// Runs a blocking read on one of the threads of the partition's log directory. `None` if the node stops.
    #[doc(hidden)]
    pub async fn run_read<R: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Arc<Partition>) -> R + Send + 'static,
    ) -> Option<R> {
        let (work, partition) = (Arc::clone(self.dir_work()), Arc::clone(self));
        work.run_read(move || read(&partition)).await
    }

    /// The position of the partition's log directory in `log.dirs`.
    #[doc(hidden)]
    pub fn log_dir_index(&self) -> usize {
        self.dir_work().index
    }

    /// Runs a call of a request thread that may write to the disk. Requests take the lock first: those that only wait for it must
    /// not count against the other partitions of the directory.
    pub(in crate::replica) fn writing<R>(&self, call: impl FnOnce() -> R) -> R {
        let (shared, work) = (&self.shared, self.dir_work());
        let write = || {
            shared.note_write();
            shared.tasks.may_block(Some(work.index), call)
        };
        work.writes.count(|| shared.now(), &work.changed, write)
    }

    /// Pauses the fetches of a replica that leaves the ISR for a hung disk. An idle one would rejoin at once, and block the next produce.
    pub(in crate::replica) fn set_fetching_paused(&self, is_paused: bool) {
        if self.availability.is_fetching_paused.swap(is_paused, Ordering::AcqRel) != is_paused {
            self.shared.fetch_pauses.fetch_add(1, Ordering::AcqRel);
        }
    }

    pub(in crate::replica) fn is_fetching_paused(&self) -> bool {
        self.availability.is_fetching_paused.load(Ordering::Acquire)
    }

    /// Every change to or from [`Role::Leader`] goes through here, so that [`Partition::leader_epoch`] needs no lock.
    pub(super) fn set_role(&self, state: &mut State, role: Role) {
        let published = &self.availability.leader_epoch;
        let epoch_of = |state: &State| state.leadership().unwrap_or(NOT_LEADER);
        assert_eq!(published.load(Ordering::SeqCst), epoch_of(state), "{} published its role", self.name());
        state.role = role;
        published.store(epoch_of(state), Ordering::SeqCst);
    }

    /// The epoch in which this broker leads. `None` if it does not, or if a queued change ends its leadership. Does not wait.
    pub fn leader_epoch(&self) -> Option<LeaderEpoch> {
        let known = &self.availability;
        let is_replaced = self.has_outdated_role() && !known.is_assigned_leader.load(Ordering::Acquire);
        Some(known.leader_epoch.load(Ordering::SeqCst)).filter(|epoch| *epoch != NOT_LEADER && !is_replaced)
    }

    /// Records whether the newest metadata names this broker as the leader.
    pub(in crate::replica) fn set_assigned_leader(&self, is_leader: bool) {
        self.availability.is_assigned_leader.store(is_leader, Ordering::Release);
    }

    /// Stops the partition from serving as the leader until [`Partition::end_role_change`].
    pub(in crate::replica) fn begin_role_change(&self) {
        let known = &self.availability;
        if !self.has_outdated_role() {
            known.changing_since.store(self.shared.now(), Ordering::Release);
        }
        known.role_changes.fetch_add(1, Ordering::SeqCst);
        self.dir_work().changed.notify_waiters();
    }

    pub(in crate::replica) fn end_role_change(&self) {
        let before = self.availability.role_changes.fetch_sub(1, Ordering::SeqCst);
        assert!(before > 0, "a role change of {} ends that has not begun", self.name());
        self.dir_work().changed.notify_waiters();
    }

    /// True if this broker has published metadata that changes the partition's role, and the partition has not applied it yet.
    #[doc(hidden)]
    pub fn has_outdated_role(&self) -> bool {
        self.availability.role_changes.load(Ordering::SeqCst) > 0
    }

    /// `NOT_LEADER_OR_FOLLOWER` while the role is outdated. The next leader no longer waits for this broker then.
    pub(super) fn check_role_is_current(&self) -> Result<(), ErrorCode> {
        if self.has_outdated_role() { Err(ErrorCode::NotLeaderOrFollower) } else { Ok(()) }
    }
}
