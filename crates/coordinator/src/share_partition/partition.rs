//! One partition for one share group, and the task that looks after it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::Instant;

use super::client::StateClient;
use super::dead_letters::DeadLetters;
use super::manager::SharePartitions;
use super::redelivery;
use super::settings::{CachedSettings, GroupSettings, SettingsOf};
use super::state::{AckBatch, AckId, AckType, ReleaseBackoff, ShareState};
use crate::config::property::ShareOffsetReset;
use crate::coordinator::share::ShareKey;
use crate::env::clock::at_or_never;
use crate::env::net::BoxFuture;
use crate::replica::{FetchWaiter, Isolation, OffsetAsker, OffsetQuery, Partition, WaitingFetches};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset};

/// How long the search for a group's first offset may wait for remote storage.
const REMOTE_SEARCH_MAX: std::time::Duration = std::time::Duration::from_secs(30);
/// How long after a write that failed the next one begins.
const WRITE_AGAIN: Duration = Duration::from_millis(500);
/// How long after a load that failed the next one begins.
const LOAD_AGAIN: Duration = Duration::from_millis(500);
/// Dead letters that are written at a time.
const LETTERS_MAX: usize = 8;
/// How often a share partition that stays loaded without members checks that its group still exists.
const UNUSED_CHECK: Duration = Duration::from_secs(10);

/// See the module.
pub struct SharePartition {
    key: ShareKey,
    partition: Arc<Partition>,
    /// The epoch in which this broker leads the partition: see [`SharePartition::leads_on`].
    leader_epoch: AtomicI32,
    settings: CachedSettings,
    pub(super) dead_letters: Arc<DeadLetters>,
    /// Where the monotonic clock of the state counts from.
    began: Instant,
    pub(super) inner: Mutex<Inner>,
    /// Tells the task that there is something to do.
    changed: Notify,
    /// Dead letters take turns: each may bring a whole batch of the log into memory, and there may be one for every record in flight.
    pub(super) letters: Semaphore,
}

/// What is behind the lock, which nobody holds while waiting.
pub(super) struct Inner {
    pub(super) phase: Phase,
    /// Fetches of the group that wait for anything to change here.
    pub(super) waiters: WaitingFetches,
    /// Who waits for which acknowledgement.
    acks: BTreeMap<AckId, oneshot::Sender<Result<(), ErrorCode>>>,
    /// True while a fetch reads the log: two would read the same records.
    pub(super) is_read: bool,
    /// Fetches that came by meanwhile.
    pub(super) passed_by: WaitingFetches,
    /// True once nobody of the group has a session here: it is forgotten as soon as it is at rest.
    pub(super) retires: bool,
    /// Why its state could not be loaded.
    load_error: Option<ErrorCode>,
    /// True once a position beyond the log end offset has been logged.
    pub(super) has_warned_beyond_end: bool,
    /// Since when dead letters cannot be written, and the latest cause.
    pub(super) letter_failure: Option<(Ms, String)>,
    pub(super) redeliveries: VecDeque<redelivery::Request>,
    /// The settings under which the current back-offs began.
    backoff: ReleaseBackoff,
    pub(super) check: StateCheck,
}

/// Whether the share coordinator has confirmed the loaded state. No record is acquired before, because a reset may have purged it.
#[derive(PartialEq, Eq)]
pub(super) enum StateCheck {
    Passed,
    Due,
    InFlight,
}

/// A share partition's life.
pub(super) enum Phase {
    /// Its state is being read.
    Loading,
    /// It serves.
    Active(ShareState),
    /// It is over.
    Ended(ErrorCode),
}

impl SharePartition {
    pub(super) fn new(
        key: ShareKey,
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        settings_of: SettingsOf,
        dead_letters: Arc<DeadLetters>,
        began: Instant,
    ) -> Arc<SharePartition> {
        let inner = Inner {
            phase: Phase::Loading,
            waiters: WaitingFetches::default(),
            acks: BTreeMap::new(),
            is_read: false,
            passed_by: WaitingFetches::default(),
            retires: false,
            load_error: None,
            has_warned_beyond_end: false,
            letter_failure: None,
            redeliveries: VecDeque::new(),
            backoff: ReleaseBackoff::Off,
            check: StateCheck::Passed,
        };
        Arc::new(SharePartition {
            settings: CachedSettings::new(Arc::clone(&key.group), settings_of),
            key,
            partition,
            leader_epoch: AtomicI32::new(leader_epoch),
            dead_letters,
            began,
            inner: Mutex::new(inner),
            changed: Notify::new(),
            letters: Semaphore::new(LETTERS_MAX),
        })
    }

    /// Which partition it is, and for whom.
    pub fn key(&self) -> &ShareKey {
        &self.key
    }

    /// The partition.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The group's settings, as they are now.
    pub fn settings(&self) -> GroupSettings {
        self.settings_and_backoff().0
    }

    fn settings_and_backoff(&self) -> (GroupSettings, ReleaseBackoff) {
        self.settings.get(&self.dead_letters.layers.load(), &self.dead_letters.image.load())
    }

    /// Starts the back-off of the records whose delivery has ended, counted from `ended`, and wakes the waiting fetches. The caller has held the
    /// lock since those deliveries ended, so no fetch has seen the records.
    fn deliveries_ended(&self, inner: &mut Inner, ended: Ms) {
        if matches!(&inner.phase, Phase::Active(state) if state.has_returned_records()) {
            self.adopt_backoff(inner, self.settings_and_backoff().1);
            let Inner { phase: Phase::Active(state), backoff, .. } = inner else { return };
            state.start_backoff(*backoff, ended, self.now());
        }
        inner.waiters.wake_all();
    }

    /// Applies a shorter back-off also to the records that already wait.
    pub(super) fn adopt_backoff(&self, inner: &mut Inner, backoff: ReleaseBackoff) {
        if let Phase::Active(state) = &mut inner.phase
            && std::mem::replace(&mut inner.backoff, backoff) != backoff
        {
            state.limit_backoffs(backoff, self.now());
            self.changed.notify_one();
        }
    }

    /// Why its state could not be loaded; `None` if it was, or may still be. Whoever has waited for that is to be told, and not to
    /// wait for the next attempt, and the one after that.
    pub fn load_error(&self) -> Option<ErrorCode> {
        self.inner.lock().load_error
    }

    /// True while no record can be acquired until the share coordinator responds.
    #[doc(hidden)]
    pub fn awaits_coordinator(&self) -> bool {
        let inner = self.inner.lock();
        matches!(inner.phase, Phase::Loading) || inner.check != StateCheck::Passed
    }

    /// The monotonic clock.
    pub(super) fn now(&self) -> Ms {
        self.began.elapsed().as_millis() as Ms
    }

    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch.load(Ordering::Relaxed)
    }

    /// True if this broker has led the partition without a break, and does so in `epoch` now: the epoch also rises where replicas are
    /// taken away and the leader stays. With anybody else in between it would have risen by more than one.
    ///
    /// The share coordinator is told the epoch in which the state was read as before.
    pub(super) fn leads_on(&self, epoch: LeaderEpoch) -> bool {
        let known = self.leader_epoch();
        if epoch == known + 1 {
            self.leader_epoch.store(epoch, Ordering::Relaxed);
        }
        epoch <= known + 1
    }

    /// True if it is `partition` in this epoch, and not over.
    pub(super) fn is_of(&self, partition: &Arc<Partition>, epoch: LeaderEpoch) -> bool {
        Arc::ptr_eq(&self.partition, partition)
            && self.leads_on(epoch)
            && !matches!(self.inner.lock().phase, Phase::Ended(_))
    }

    /// Somebody has a session again, or nobody has one any more.
    pub(super) fn set_retires(&self, retires: bool) {
        self.inner.lock().retires = retires;
        if retires {
            self.changed.notify_one();
        }
    }

    /// Tells the task that there is something to do.
    pub(super) fn has_changed(&self) {
        self.changed.notify_one();
    }

    /// A fetch gave up waiting here.
    pub fn forget_waiter(&self, waiter: &Arc<FetchWaiter>) {
        self.partition.forget_waiter(waiter);
        let mut inner = self.inner.lock();
        inner.waiters.forget(waiter);
        inner.passed_by.forget(waiter);
    }

    /// Takes in what a member says of its records. Waits until that is kept.
    ///
    /// # Errors
    ///
    /// As [`ShareState::acknowledge`]; `INVALID_RECORD_STATE` also for locks that are to be renewed where the group does not
    /// allow that; `UNKNOWN_TOPIC_OR_PARTITION` if nothing was given out here, `NOT_LEADER_OR_FOLLOWER` and others if it
    /// cannot be kept.
    pub async fn acknowledge(&self, member: &str, batches: &[AckBatch]) -> Result<(), ErrorCode> {
        let GroupSettings { limits, may_renew, .. } = self.settings();
        if !may_renew && batches.iter().any(|batch| batch.types.contains(&AckType::Renew)) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let kept = {
            let mut inner = self.inner.lock();
            let now = self.now();
            let Inner { phase, acks, .. } = &mut *inner;
            match phase {
                Phase::Loading => return Err(ErrorCode::UnknownTopicOrPartition),
                Phase::Ended(error) => return Err(*error),
                Phase::Active(state) => match state.acknowledge(member, batches, now, &limits)? {
                    None => None,
                    Some(ack) => {
                        let (to, kept) = oneshot::channel();
                        acks.insert(ack, to);
                        Some(kept)
                    }
                },
            }
        };
        // A renewed lock changes the next deadline.
        self.changed.notify_one();
        match kept {
            None => Ok(()),
            Some(kept) => kept.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)),
        }
    }

    /// Has the share coordinator say whether it still keeps the state that is known here; if not, this ends, and is read anew.
    pub(super) fn check_state(&self) {
        let mut inner = self.inner.lock();
        let Phase::Active(state) = &mut inner.phase else { return };
        // Nobody but who knows the state may write to it.
        state.save_start();
        // While a record is acquired the group has a member, so its offsets cannot have been reset.
        if !state.has_acquired_records() {
            inner.check = StateCheck::Due;
        }
        drop(inner);
        self.changed.notify_one();
    }

    /// Takes back what a member holds that has gone away.
    pub(super) fn release_member(&self, member: &str) {
        let limits = self.settings().limits;
        let mut inner = self.inner.lock();
        let Phase::Active(state) = &mut inner.phase else { return };
        if state.release_member(member, &limits) {
            self.deliveries_ended(&mut inner, self.now());
            drop(inner);
            self.changed.notify_one();
        }
    }

    /// Ends it. Whoever waits hears of `error`.
    pub(super) fn end(&self, error: ErrorCode) {
        let mut inner = self.inner.lock();
        if matches!(inner.phase, Phase::Ended(_)) {
            return;
        }
        inner.phase = Phase::Ended(error);
        inner.redeliveries.clear();
        for (_, to) in std::mem::take(&mut inner.acks) {
            // Who has gone away is not told.
            let _gone = to.send(Err(error));
        }
        inner.waiters.wake_all();
        drop(inner);
        self.changed.notify_one();
    }

    /// Looks after it until it is over.
    pub(super) async fn run(self: Arc<Self>, of: Arc<SharePartitions>) {
        match self.load(&of).await {
            Ok(state) => {
                // The end of a back-off is not stored, so a new leader starts it again.
                let leads_since = of.leads_since(&self);
                let mut inner = self.inner.lock();
                if matches!(inner.phase, Phase::Loading) {
                    tracing::debug!(
                        "Loaded share partition {} with offsets {} to {}",
                        self.key,
                        state.start(),
                        state.end()
                    );
                    inner.phase = Phase::Active(state);
                    self.deliveries_ended(&mut inner, leads_since);
                }
            }
            Err(error) => {
                tracing::info!("Failed to load share partition {}: {error}", self.key);
                if self.is_awaited() {
                    // Members will come again at once, and have it loaded anew.
                    tokio::time::sleep(LOAD_AGAIN).await;
                }
                self.inner.lock().load_error = Some(error);
                self.end(error);
            }
        }
        self.serve(&of).await;
        if !self.inner.lock().retires {
            of.restart_backoffs(&self.key);
        }
        of.forget(&self);
    }

    async fn load(&self, of: &SharePartitions) -> Result<ShareState, ErrorCode> {
        let leader_epoch = self.leader_epoch();
        let found = loop {
            match of.states.read(&self.key, leader_epoch).await {
                Err(error) if !is_final(error) && self.is_awaited() => {
                    tracing::debug!("Share partition {} is not initialized yet: {error}", self.key);
                    tokio::time::sleep(LOAD_AGAIN).await;
                }
                found => break found.map_err(of_coordinator)?,
            }
        };
        let is_new = found.start_offset == -1;
        let start = if is_new { self.first_offset(of).await? } else { found.start_offset };
        let state = ShareState::load(found.state_epoch, leader_epoch, start, &found.batches);
        let mut state = state.map_err(|bad| {
            tracing::error!("Cannot load share partition {}: {bad}", self.key);
            ErrorCode::UnknownServerError
        })?;
        state.infer_causes(&self.settings().limits);
        if is_new {
            // Where the group begins would be somewhere else tomorrow.
            state.save_start();
        }
        Ok(state)
    }

    /// True while somebody has a session that may want it.
    fn is_awaited(&self) -> bool {
        let inner = self.inner.lock();
        matches!(inner.phase, Phase::Loading) && !inner.retires
    }

    /// Where the group begins: `share.auto.offset.reset`.
    async fn first_offset(&self, of: &SharePartitions) -> Result<Offset, ErrorCode> {
        let latest = OffsetQuery::Latest(Isolation::ReadUncommitted);
        let query = match self.settings().offset_reset {
            ShareOffsetReset::Earliest => OffsetQuery::Earliest,
            ShareOffsetReset::Latest => latest,
            ShareOffsetReset::ByDuration(ms) => {
                OffsetQuery::AtOrAfter(of.clock.now().saturating_sub(ms), Isolation::ReadUncommitted)
            }
        };
        self.partition.settled().await;
        let (partition, epoch) = (Arc::clone(&self.partition), self.leader_epoch());
        let is_remote_search = query.reads_the_disk() && partition.is_tiered();
        if is_remote_search {
            let search = partition.search_offset(
                OffsetAsker::Consumer,
                query,
                epoch,
                Instant::now() + REMOTE_SEARCH_MAX,
            );
            if let Some(at) = Box::pin(search).await? {
                return Ok(at.offset);
            }
        }
        let query = if is_remote_search { latest } else { query };
        let look_up = move |partition: &Arc<Partition>| match partition.find_offset(query, epoch)? {
            Some(at) => Ok(Some(at)),
            None => partition.find_offset(latest, epoch),
        };
        let found = partition.run_read(look_up).await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower))?;
        found.map(|at| at.offset).ok_or(ErrorCode::UnknownServerError)
    }

    async fn serve(self: &Arc<Self>, of: &Arc<SharePartitions>) {
        let mut writing: Option<BoxFuture<'static, Result<(), ErrorCode>>> = None;
        // The request that the write in flight is for, if it is for one.
        let mut redelivery = None;
        // Redeliveries and other writes alternate, so that neither starves.
        let mut may_redeliver = false;
        let (mut not_before, mut next_check) = (Instant::now(), Instant::now() + UNUSED_CHECK);
        loop {
            let may_write = writing.is_none() && not_before <= Instant::now();
            let (mut write, letters, deadline, is_unused, is_redelivery_turn) = {
                let mut inner = self.inner.lock();
                let Inner { phase: Phase::Active(state), redeliveries, retires, check, .. } = &mut *inner else {
                    return;
                };
                let letters = state.take_stored_dead_letters();
                let has_requests = may_write && !redeliveries.is_empty();
                let write = if may_write && !(has_requests && may_redeliver) { state.begin_write() } else { None };
                if write.is_some() && *check == StateCheck::Due {
                    *check = StateCheck::InFlight;
                }
                let is_redelivery_turn = has_requests && write.is_none();
                (write, letters, state.next_deadline(), *retires, is_redelivery_turn)
            };
            if is_redelivery_turn {
                (write, redelivery) = self.begin_redelivery().unzip();
                // If no request needed a write, another write may be due.
                self.changed.notify_one();
            }
            if let Some(write) = write {
                let (states, key): (Arc<StateClient>, _) = (Arc::clone(&of.states), self.key.clone());
                writing = Some(Box::pin(async move { states.write(&key, write).await }));
            }
            if !letters.is_empty() {
                of.tasks.spawn("dead letters", Arc::clone(self).write_letters(letters));
            }
            if writing.is_none() && self.retires() && of.retire(self) {
                return;
            }
            let mut wake = deadline.map(|at| self.began + Duration::from_millis(at.max(0) as u64));
            if writing.is_none() && !may_write {
                wake = Some(wake.map_or(not_before, |at| at.min(not_before)));
            }
            tokio::select! {
                biased;
                // First: where members come and go all the time, there is always something else, and no lock would end.
                () = at_or_never(wake) => self.on_deadline(),
                outcome = or_never(&mut writing) => {
                    writing = None;
                    if outcome.is_err() {
                        not_before = Instant::now() + WRITE_AGAIN;
                    }
                    may_redeliver = redelivery.is_none() && outcome.is_ok();
                    match redelivery.take() {
                        Some(request) => self.end_redelivery(request, outcome),
                        None => self.wrote(outcome),
                    }
                },
                () = at_or_never(is_unused.then_some(next_check)) => {
                    next_check = Instant::now() + UNUSED_CHECK;
                    self.check_state();
                },
                () = self.changed.notified() => {},
            }
        }
    }

    fn retires(&self) -> bool {
        let inner = self.inner.lock();
        inner.retires
            && !inner.is_read
            && inner.redeliveries.is_empty()
            && matches!(&inner.phase, Phase::Active(state) if state.is_at_rest())
    }

    /// Ends it if nobody needs it; true if so.
    pub(super) fn end_if_at_rest(&self) -> bool {
        if !self.retires() {
            return false;
        }
        self.end(ErrorCode::NotLeaderOrFollower);
        true
    }

    fn wrote(&self, outcome: Result<(), ErrorCode>) {
        if let Err(error) = outcome {
            tracing::info!("Failed to write the state of share partition {}: {error}", self.key);
        }
        {
            let mut inner = self.inner.lock();
            let Inner { phase: Phase::Active(state), acks, check, .. } = &mut *inner else { return };
            for (ack, outcome) in state.end_write(outcome.map_err(of_coordinator)) {
                if let Some(to) = acks.remove(&ack) {
                    let _gone = to.send(outcome);
                }
            }
            if *check == StateCheck::InFlight && outcome.is_ok() {
                *check = StateCheck::Passed;
            } else if *check != StateCheck::Passed {
                *check = StateCheck::Due;
                state.save_start();
            }
            self.deliveries_ended(&mut inner, self.now());
        }
        if let Err(error) = outcome
            && is_final(error)
        {
            self.end(of_coordinator(error));
        }
    }

    fn on_deadline(&self) {
        let limits = self.settings().limits;
        let now = self.now();
        let mut inner = self.inner.lock();
        let Phase::Active(state) = &mut inner.phase else { return };
        if state.on_deadline(now, &limits) {
            self.deliveries_ended(&mut inner, now);
        }
    }
}

/// True if a coordinator will not say anything else.
fn is_final(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::FencedLeaderEpoch
            | ErrorCode::FencedStateEpoch
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InvalidRequest
            | ErrorCode::GroupIdNotFound
    )
}

/// What a member is told of an error of a coordinator.
fn of_coordinator(error: ErrorCode) -> ErrorCode {
    match error {
        // Of a state that was begun anew share consumers know nothing: they are to look for the leader, and begin again there.
        ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => ErrorCode::NotLeaderOrFollower,
        // The state is not there: it was never begun, or the group was deleted.
        ErrorCode::InvalidRequest => ErrorCode::UnknownTopicOrPartition,
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => {
            ErrorCode::CoordinatorNotAvailable
        }
        other => other,
    }
}

async fn or_never<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_look_for_the_leader_after_their_position_was_begun_anew() {
        assert!(is_final(ErrorCode::FencedStateEpoch), "the state is read once more");
        assert_eq!(of_coordinator(ErrorCode::FencedStateEpoch), ErrorCode::NotLeaderOrFollower);
    }
}
