//! Compaction of this broker's logs beside their use, the dirtiest first (`log.cleaner.*`).
//!
//! Every replica is compacted by its own broker, so that the logs of two need not be the same byte for byte. What a pass does is in
//! `storage`; here is who is next, how many run side by side and how fast they may be. A log that cannot be compacted, because it is
//! damaged or the disk has no room, holds up no other: that is said once, and it is tried again after pauses that grow. One that moves to
//! another log directory is left alone until it has arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::cleaner_stats::{CleanerStats, PassStats, Recorder};
use super::held_logs::HeldLogs;
use super::indexes::IndexRebuilder;
use super::verification::verify_after;
use crate::config::Layers;
use crate::config::memory::Budget;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, Role};
use crate::storage::dir::LogDir;
use crate::storage::{CleanerMemory, CleanerStep, Cleaning, Dirty, Expiry, Log, StorageError};
use crate::types::{Ms, TopicPartition};

/// What a pass reads at once where the rate is not limited.
const STEP_BYTES_MAX: u64 = 4 << 20;
/// What it reads at once at any rate.
const STEP_BYTES_MIN: u64 = 64 << 10;
/// A pass waits for so long at most before it looks at the rate again.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// `log.cleaner.backoff.ms` may be 0, but not every log need be looked at all the time.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The shortest interval at which the other replicas are asked about logs that keep expired tombstones for them.
const HELD_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// After this long in one blocking call, a log directory no longer holds up the compaction of the others.
const STUCK_AFTER: Duration = Duration::from_secs(20);
/// How long a log rests that could not be compacted; twice as long each time.
const REST_MIN: Duration = Duration::from_secs(60);
const REST_MAX: Duration = Duration::from_secs(3600);

/// What the configuration says of compaction.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CleanerSettings {
    /// `log.cleaner.threads`: passes that run side by side.
    pub passes_max: usize,
    /// `log.cleaner.backoff.ms`: how often it is looked whether there is something to do.
    pub backoff: Duration,
    /// What one pass may take.
    pub memory: CleanerMemory,
    /// `log.cleaner.io.max.bytes.per.second`, of all passes together.
    pub bytes_per_second: f64,
}

impl From<&Layers> for CleanerSettings {
    fn from(layers: &Layers) -> CleanerSettings {
        let number = |key: &str| u64::try_from(layers.number(key)).unwrap_or(0);
        let passes = number("log.cleaner.threads");
        let memory = CleanerMemory {
            keys_bytes: layers.memory_budgets().bytes(Budget::Cleaner) as u64 / passes.max(1),
            load_factor: layers.real("log.cleaner.io.buffer.load.factor"),
            ..CleanerMemory::default()
        };
        CleanerSettings {
            passes_max: passes as usize,
            backoff: Duration::from_millis(number("log.cleaner.backoff.ms")).max(BACKOFF_MIN),
            memory,
            bytes_per_second: layers.real("log.cleaner.io.max.bytes.per.second"),
        }
    }
}

/// Which logs are being compacted, and which rest.
#[derive(Default)]
pub(in crate::replica) struct Cleaner {
    state: Mutex<State>,
    /// Told when a pass has ended.
    ended: Notify,
    /// True once no file may be touched any more. Held to read while some are.
    stopped: RwLock<bool>,
    pub(in crate::replica) held: HeldLogs,
    pub(super) stats: Recorder,
}

#[derive(Default)]
struct State {
    busy: BTreeSet<TopicPartition>,
    resting: BTreeMap<TopicPartition, Rest>,
    /// When the next bytes may be read or written.
    free_at: Option<Instant>,
    /// The blocking calls that have not returned, by number.
    calls: BTreeMap<u64, Call>,
    calls_begun: u64,
}

struct Call {
    dir: PathBuf,
    began: Instant,
    is_of_pass: bool,
}

impl State {
    fn stuck_calls(&self) -> impl Iterator<Item = &Call> {
        self.calls.values().filter(|call| call.began.elapsed() >= STUCK_AFTER)
    }
}

/// Takes a call off the list when it has returned.
struct RunningCall {
    cleaner: Arc<Cleaner>,
    number: u64,
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.cleaner.state.lock().calls.remove(&self.number);
    }
}

/// A log whose compaction is due.
struct Candidate {
    partition: Arc<Partition>,
    ratio: f64,
    dirty_bytes: u64,
}

impl Candidate {
    fn dirtier(self, other: Candidate) -> Candidate {
        if other.ratio > self.ratio { other } else { self }
    }
}

/// A log that is left alone for a while.
#[derive(Clone, Copy)]
struct Rest {
    until: Instant,
    /// How often in a row it could not be compacted.
    failures: u32,
}

/// What has become of a pass.
enum Progress {
    /// It goes on, once so many bytes are paid for.
    Going(Box<Cleaning>, u64),
    /// It has reached its end, with this result and this use of its table of keys.
    Completed((u64, u64), Expiry, f64),
    Ended(End),
}

/// How a pass has ended, if nothing was wrong.
enum End {
    /// Up to where it was to go. Bytes of the segments before and after.
    Done(u64, u64),
    /// The log was cut meanwhile, or begins to move, or it must be found out first which transactions were aborted.
    Void,
    /// The node stops.
    Stopped,
}

/// Takes a log off the list of the busy ones, however its pass ends.
struct Busy {
    cleaner: Arc<Cleaner>,
    name: TopicPartition,
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.cleaner.state.lock().busy.remove(&self.name);
        self.cleaner.ended.notify_one();
    }
}

impl Cleaner {
    /// Ends all passes where they are, and returns once no file is touched any more. Blocks.
    pub(in crate::replica) fn stop(&self) {
        *self.stopped.write() = true;
    }

    /// How many compactions of a log have failed in a row.
    pub(in crate::replica) fn failures(&self, name: &TopicPartition) -> u32 {
        self.state.lock().resting.get(name).map_or(0, |rest| rest.failures)
    }

    /// The passes that count towards `log.cleaner.threads`.
    fn busy(&self) -> usize {
        let state = self.state.lock();
        state.busy.len().saturating_sub(state.stuck_calls().filter(|call| call.is_of_pass).count())
    }

    fn is_stuck(&self, dir: &Path) -> bool {
        self.state.lock().stuck_calls().any(|call| call.dir == dir)
    }

    fn begin_call(self: &Arc<Self>, dir: &Path, is_of_pass: bool) -> RunningCall {
        let mut state = self.state.lock();
        let number = state.calls_begun;
        state.calls_begun += 1;
        state.calls.insert(number, Call { dir: dir.to_owned(), began: Instant::now(), is_of_pass });
        RunningCall { cleaner: Arc::clone(self), number }
    }

    fn is_free(&self, name: &TopicPartition) -> bool {
        let state = self.state.lock();
        !state.busy.contains(name) && state.resting.get(name).is_none_or(|rest| rest.until <= Instant::now())
    }

    fn occupy(self: &Arc<Self>, name: TopicPartition) -> Busy {
        let was_free = self.state.lock().busy.insert(name.clone());
        assert!(was_free, "a log has one pass at a time");
        Busy { cleaner: Arc::clone(self), name }
    }

    /// Forgets what is not here any more.
    fn retain(&self, is_here: impl Fn(&TopicPartition) -> bool) {
        self.state.lock().resting.retain(|name, _| is_here(name));
        self.stats.retain(is_here);
    }

    /// Draws the conclusions from how a pass has ended. True if the log could be compacted the last time, and cannot any more.
    fn conclude(&self, name: &TopicPartition, outcome: Result<End, StorageError>, backoff: Duration) -> bool {
        let mut state = self.state.lock();
        let failures = state.resting.get(name).map_or(0, |rest| rest.failures);
        let is_news = outcome.is_err() && failures == 0;
        let (pause, failures) = match outcome {
            Ok(End::Done(before, after)) => {
                tracing::info!("Compacted {name} from {before} to {after} bytes");
                state.resting.remove(name);
                return false;
            }
            Ok(End::Stopped) => return false,
            Ok(End::Void) => (backoff, failures),
            Err(fault) => {
                if is_news {
                    tracing::error!("Failed to compact {name}: {fault}. Retrying periodically");
                } else {
                    tracing::debug!("Failed to compact {name} again: {fault}");
                }
                (REST_MIN.saturating_mul(1 << failures.min(10)).min(REST_MAX), failures + 1)
            }
        };
        state.resting.insert(name.clone(), Rest { until: Instant::now() + pause, failures });
        is_news
    }

    /// Counts bytes that were read and written, and says when a pass may go on.
    fn pay(&self, bytes: u64, per_second: f64) -> Instant {
        let now = Instant::now();
        let cost = Duration::try_from_secs_f64(bytes as f64 / per_second).unwrap_or(WAIT_MAX);
        let mut state = self.state.lock();
        let free_at = state.free_at.map_or(now, |at| at.max(now)) + cost.min(WAIT_MAX);
        state.free_at = Some(free_at);
        free_at
    }
}

impl ReplicaManager {
    /// Starts to compact logs. `settings` gives what the configuration says now.
    pub fn start_cleaning(
        self: &Arc<Self>,
        settings: impl Fn() -> CleanerSettings + Clone + Send + Sync + 'static,
    ) {
        let (manager, interval) = (Arc::clone(self), settings.clone());
        self.env.tasks.spawn("held tombstones", async move {
            loop {
                sleep(interval().backoff.max(HELD_INTERVAL_MIN)).await;
                manager.check_held_logs().await;
            }
        });
        let manager = Arc::clone(self);
        self.env.tasks.spawn("log cleaner", async move {
            loop {
                let CleanerSettings { passes_max, backoff, .. } = settings();
                while manager.cleaner.busy() < passes_max {
                    let Some(next) = manager.dirtiest().await else { break };
                    manager.begin_pass(next, settings.clone());
                }
                // Whichever comes first: a free place, or the time to look again.
                let _ = timeout(backoff, manager.cleaner.ended.notified()).await;
            }
        });
    }

    /// The log that is to be compacted next. A log directory whose disk hangs is left out.
    async fn dirtiest(self: &Arc<Self>) -> Option<Candidate> {
        self.cleaner.retain(|name| self.partition(&name.topic, name.partition).is_ok());
        let (mut found, mut ratio_max) = (None::<Candidate>, 0.0_f64);
        for dir in self.logs.dirs().iter().filter(|dir| !self.cleaner.is_stuck(dir.path())) {
            let (manager, dir, now) = (Arc::clone(self), Arc::clone(dir), self.env.clock.now());
            let call = self.cleaner.begin_call(dir.path(), false);
            let scan = self.env.tasks.run_blocking(move || {
                let _call = call;
                manager.dirtiest_in(&dir, now)
            });
            let Ok(Some((candidate, ratio))) = timeout(STUCK_AFTER, scan).await else { continue };
            found = found.into_iter().chain(candidate).reduce(Candidate::dirtier);
            ratio_max = ratio_max.max(ratio);
        }
        self.cleaner.stats.note_scan(ratio_max);
        found
    }

    /// The same in one log directory, and the highest dirty ratio there. Blocks.
    fn dirtiest_in(&self, dir: &Arc<LogDir>, now: Ms) -> (Option<Candidate>, f64) {
        let (mut found, mut ratio_max) = (None::<Candidate>, 0.0_f64);
        for topic in self.topics() {
            let compacted = topic.iter().filter(|partition| partition.load_settings().log.cleanup.compact);
            for partition in compacted.filter(|partition| Arc::ptr_eq(&partition.log_dir(), dir)) {
                if !self.cleaner.is_free(&partition.name()) {
                    continue;
                }
                let Some((dirty, is_due)) = dirty(partition, now) else { continue };
                let (ratio, dirty_bytes) = dirty.map_or((0.0, 0), |dirty| (dirty.ratio, dirty.bytes));
                let candidate =
                    is_due.then(|| Candidate { partition: Arc::clone(partition), ratio, dirty_bytes });
                found = found.into_iter().chain(candidate).reduce(Candidate::dirtier);
                ratio_max = ratio_max.max(ratio);
            }
        }
        (found, ratio_max)
    }

    /// Runs a blocking part of the pass over `partition`.
    async fn in_pass<T: Send + 'static>(
        &self,
        partition: &Arc<Partition>,
        work: impl FnOnce(&Arc<Partition>) -> T + Send + 'static,
    ) -> Option<T> {
        let _call = self.cleaner.begin_call(partition.log_dir().path(), true);
        let partition = Arc::clone(partition);
        self.env.tasks.run_blocking(move || work(&partition)).await
    }

    fn begin_pass(
        self: &Arc<Self>,
        Candidate { partition, dirty_bytes, .. }: Candidate,
        settings: impl Fn() -> CleanerSettings + Send + Sync + 'static,
    ) {
        let (manager, name) = (Arc::clone(self), partition.name());
        let busy = self.cleaner.occupy(name.clone());
        self.env.tasks.spawn("log compaction", async move {
            let outcome = manager.compact(&partition, &settings).await;
            if outcome.is_err() {
                let dir = partition.log_dir().path().to_owned();
                manager.cleaner.stats.note_failure(name.clone(), dir, dirty_bytes);
            }
            let is_damaged = matches!(outcome, Err(StorageError::Corrupt { .. }));
            if let Err(StorageError::Corrupt { path, position, why }) = &outcome {
                let fault =
                    StorageError::Corrupt { path: path.clone(), position: *position, why: why.clone() };
                manager.in_pass(&partition, move |partition| verify_after(partition, &fault)).await;
            }
            let is_news = manager.cleaner.conclude(&name, outcome, settings().backoff);
            // Other logs need not wait until this one was read through, which may take hours.
            drop(busy);
            if is_damaged && is_news {
                // What others have is mended, and can be compacted the next time.
                manager.scrub_partition(&partition).await;
            }
        });
    }

    async fn compact(
        &self,
        partition: &Arc<Partition>,
        settings: &(impl Fn() -> CleanerSettings + Sync),
    ) -> Result<End, StorageError> {
        let (memory, now) = (settings().memory, self.env.clock.now());
        let begun = self.in_pass(partition, move |partition| begin_cleaning(partition, memory, now)).await;
        let Some(begun) = begun else { return Ok(End::Stopped) };
        let Some(mut pass) = begun? else { return Ok(End::Void) };
        let (started, delay_ms) = (Instant::now(), pass.dirty().delay_ms);
        let replicas = self.limit_removal(partition, &mut pass).await;
        loop {
            let rate = settings().bytes_per_second;
            let bytes = (rate as u64).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX) as u32;
            let (cleaner, now) = (Arc::clone(&self.cleaner), self.env.clock.now());
            let step = move |partition: &Arc<Partition>| {
                let is_stopped = cleaner.stopped.read();
                if *is_stopped {
                    return Ok(Progress::Ended(End::Stopped));
                }
                clean(partition, pass, bytes, now)
            };
            let Some(progress) = self.in_pass(partition, step).await else { return Ok(End::Stopped) };
            match progress? {
                Progress::Ended(end) => return Ok(end),
                Progress::Completed((bytes_read, bytes_written), expiry, buffer_utilization) => {
                    let duration = started.elapsed();
                    let stats =
                        PassStats { buffer_utilization, bytes_read, bytes_written, duration, delay_ms };
                    self.cleaner.stats.note_pass(&partition.name(), stats, settings().passes_max);
                    self.cleaner.held.note_pass(partition, expiry, replicas);
                    return Ok(End::Done(bytes_read, bytes_written));
                }
                Progress::Going(rest, moved) => {
                    pass = rest;
                    sleep_until(self.cleaner.pay(moved, rate)).await;
                }
            }
        }
    }

    #[doc(hidden)]
    pub fn cleaner_stats(&self) -> CleanerStats {
        self.cleaner.stats.report(self.logs.dirs(), self.cleaner.held.count())
    }
}

/// The uncompacted part of the log, and whether a pass is due. `None` if the log cannot be compacted now.
fn dirty(partition: &Arc<Partition>, now: Ms) -> Option<(Option<Dirty>, bool)> {
    let mut state = partition.lock();
    if matches!(*state.role(), Role::Offline | Role::Gone(_)) || state.damage.is_known() {
        return None;
    }
    if !state.admission.was_checked() {
        return None;
    }
    let high_watermark = state.commit.high_watermark();
    let (awaited, is_forced) = (state.removal.awaited(), state.removal.is_pass_due());
    let log = state.log_to_clean()?;
    // Replicas roll at different offsets. In an idle partition, the records that another replica waits for could stay in the active segment.
    let is_awaited = awaited > log.compacted_to();
    if is_awaited && log.compactor().roll_to_compact(awaited, now).unwrap_or(false) {
        drop(state);
        partition.request_sync();
        return None;
    }
    match log.dirty(high_watermark, now) {
        Ok(found) => {
            let is_due = found.is_some_and(|dirty| is_awaited || dirty.is_due(&log.config().compaction));
            Some((found, is_due || is_forced))
        }
        Err(fault) => {
            tracing::error!("Failed to complete the compaction of {}: {fault}", partition.name());
            None
        }
    }
}

fn begin_cleaning(
    partition: &Arc<Partition>,
    memory: CleanerMemory,
    now: Ms,
) -> Result<Option<Box<Cleaning>>, StorageError> {
    let mut state = partition.lock();
    let high_watermark = state.commit.high_watermark();
    let is_forced = state.removal.take_pass_due();
    let Some(log) = state.log_to_clean() else { return Ok(None) };
    let begun = log.compactor().begin_pass(high_watermark, memory, now, is_forced)?;
    let awaits_txn_index = begun.is_none() && log.txn_index_job().is_some();
    state.removal.request_pass_if(is_forced && awaits_txn_index);
    if awaits_txn_index {
        state.txn_index.note_missing();
        IndexRebuilder::new(partition).queue_rebuilds(&mut state);
    }
    Ok(begun.map(Box::new))
}

/// Does the next part of a pass. Blocks, while the partition is in use.
fn clean(
    partition: &Partition,
    mut pass: Box<Cleaning>,
    bytes: u32,
    now: Ms,
) -> Result<Progress, StorageError> {
    let step = clean_some(partition, &mut pass, bytes, now);
    if !matches!(step, Ok(ControlFlow::Continue(_))) {
        partition.lock().removal.end_pass(pass.expiry().removed_below);
    }
    match step {
        Ok(ControlFlow::Continue(moved)) => Ok(Progress::Going(pass, moved)),
        Ok(ControlFlow::Break(End::Done(before, after))) => {
            pass.mark_held();
            let completed = Progress::Completed((before, after), pass.expiry(), pass.buffer_utilization());
            pass.abandon();
            Ok(completed)
        }
        Ok(ControlFlow::Break(end)) => {
            pass.abandon();
            Ok(Progress::Ended(end))
        }
        Err(fault) => {
            let is_cut = on_log(partition, |log| Ok(log.is_cut_since_begun(&pass)));
            pass.abandon();
            // What was cut off meanwhile is no fault.
            if matches!(is_cut, Ok(Some(false))) { Err(fault) } else { Ok(Progress::Ended(End::Void)) }
        }
    }
}

fn clean_some(
    partition: &Partition,
    pass: &mut Cleaning,
    bytes: u32,
    now: Ms,
) -> Result<ControlFlow<End, u64>, StorageError> {
    if partition.lock().log_to_clean().is_none() {
        return Ok(ControlFlow::Break(End::Void));
    }
    Ok(match pass.step(bytes)? {
        CleanerStep::Going(moved) => ControlFlow::Continue(moved),
        CleanerStep::Ready if swap(partition, pass, now)? => ControlFlow::Continue(0),
        CleanerStep::Ready => ControlFlow::Break(End::Void),
        CleanerStep::Ended => {
            let noted = on_log(partition, |log| {
                log.note_cleaned(pass);
                Ok(Arc::clone(log.log_dir()))
            })?;
            let Some(dir) = noted else { return Ok(ControlFlow::Break(End::Void)) };
            // If that fails the directory is offline and has said so, or full and tried again.
            let _ = dir.write_cleaned();
            let (before, after) = pass.bytes();
            ControlFlow::Break(End::Done(before, after))
        }
    })
}

/// Replaces segments with their compacted copy. Returns false if the log was truncated meanwhile, or is gone.
fn swap(partition: &Partition, pass: &mut Cleaning, now: Ms) -> Result<bool, StorageError> {
    if on_log(partition, |log| log.begin_swap(pass))? != Some(true) {
        return Ok(false);
    }
    pass.sync_names()?;
    if on_log(partition, |log| log.swap_in(pass, now))? != Some(true) {
        return Ok(false);
    }
    pass.sync_names()?;
    on_log(partition, |log| log.end_swap(now))?;
    Ok(true)
}

/// Runs `act` under the partition's lock. Returns `None` if the log is gone or is being moved.
fn on_log<T>(
    partition: &Partition,
    act: impl FnOnce(&mut Log) -> Result<T, StorageError>,
) -> Result<Option<T>, StorageError> {
    partition.lock().log_to_clean().map(act).transpose()
}

#[cfg(test)]
#[path = "cleaner_test.rs"]
mod tests;

#[cfg(test)]
#[path = "compaction_test.rs"]
mod on_three_brokers;
