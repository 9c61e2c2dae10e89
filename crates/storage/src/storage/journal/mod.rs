//! The write-ahead journal of a log directory: one sync makes the small appends of all its logs durable.
//!
//! An append is written to its segment, and then copied into the journal's buffer. [`Journal::commit`] writes the buffer as one frame and
//! syncs it. The segments are synced later, by a checkpoint, which then frees the journal's space. After a crash, [`replay`] writes the entries
//! back into the segments before any log is opened.
//!
//! # Invariants
//!
//! * An entry continues bytes that are durable, in the segment or in earlier entries, and the segment has a durable name.
//! * Entries are revoked durably before the bytes that they describe are truncated or replaced.
//! * The journal may reject any append. The log then syncs its own files.

mod commit;
mod decision;
mod format;
mod frame;
mod held;
pub(super) mod replay;
mod restore;
mod scan;
mod write_back;
mod writer;

use std::collections::VecDeque;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::fault::{StorageError, unless_full};
use super::tail::TailPool;
use crate::env::aligned::{self, AlignedBuf};
use crate::env::{Disk, File};
use crate::types::{FastMap, Ms, Offset, TopicPartition};
use format::{FRAME_BYTES_MAX, FRAME_HEADER_BYTES, HEADERS_BYTES, Header, SECTOR};
use write_back::WriteBack;
use writer::Writer;

pub(super) use commit::Commit;
pub use format::FRAMES_IN_FLIGHT_MAX;
pub(super) use format::{JournalEnd, Placement};

/// The highest limit of the appends in one commit, which leaves the rest of a frame to revocations.
const BUFFER_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;
/// The lowest such limit. Below it, too many logs would sync their own segments.
const BUFFER_BYTES_MIN: usize = 512 << 10;
/// The frames in flight, the next one, and the copy of a buffer that grows. Spare buffers are reused before another is allocated.
const BUFFERS_MAX: usize = FRAMES_IN_FLIGHT_MAX + 2;
/// So many waiting appends justify the CPU time and the write request of an overlapping commit.
const BACKLOG_APPENDS: usize = 12;
/// The longest pause between two syncs of a checkpoint. A request that needs several commits then waits behind at most one such sync.
const CHECKPOINT_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Counts the buffers. An entry is durable once [`Journal::committed`] has reached the round that it was added in.
pub type Round = u64;

/// The limits of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalConfig {
    /// `log.journal.bytes`: the size of both files together.
    pub bytes: u64,
    /// `log.journal.max.append.bytes`: the most that one log may have in one commit.
    pub append_bytes_max: u32,
    /// The directory's share of `log.tail.bytes`.
    pub tail_bytes: u64,
    /// Entries of this age cause a checkpoint.
    pub checkpoint_after_ms: Ms,
}

impl JournalConfig {
    /// The part of `tail_bytes` that is set aside for the journal's buffers: an eighth, in whole MiB.
    fn buffer_budget(&self) -> u64 {
        const MIB: u64 = 1 << 20;
        (self.tail_bytes / 8 / MIB * MIB).min((BUFFERS_MAX * BUFFER_BYTES_MAX) as u64)
    }

    /// Appends are rejected while this much waits for a commit.
    fn buffer_bytes_max(&self) -> usize {
        if self.tail_bytes == 0 {
            return BUFFER_BYTES_MAX;
        }
        // A frame also carries the zeros that its file grows by.
        let padded = self.buffer_budget() as usize / BUFFERS_MAX;
        padded.saturating_sub(writer::GROWTH_BYTES_MAX).max(BUFFER_BYTES_MIN)
    }
}

/// What one generation holds of a log.
#[derive(Clone, Debug)]
pub(super) struct Journaled {
    /// The base offsets of the segments, ascending, and the handles that wrote them. A deleted segment must not keep its disk space.
    pub(super) segments: SmallVec<(Offset, Weak<dyn File>), 1>,
    /// The offset after the last record.
    pub(super) end: Offset,
}

/// The entries between two checkpoints.
#[derive(Default)]
struct Generation {
    number: u64,
    /// The bytes of its frames.
    bytes: u64,
    logs: FastMap<TopicPartition, Journaled>,
    /// When a tick first found entries in it.
    since: Option<Ms>,
    is_old: bool,
    write_back: WriteBack,
}

/// Removes the records of deleted topics from the files, where retired frames would keep them until they are overwritten.
///
/// Freeing a file can stall the commits for 100 ms and more, so a replica that has only moved away causes no scrub until a topic is deleted.
#[derive(Default)]
struct Scrub {
    is_wanted: bool,
    /// The files may have records of a log that has left the directory.
    has_removed_log: bool,
    has_deleted_topic: bool,
    began_at: Option<Ms>,
    /// How many of the next checkpoints empty their file.
    files_left: u8,
}

#[derive(Default)]
struct State {
    /// Empty, or space for a frame's header and the entries of the next commit.
    buffer: AlignedBuf,
    /// The number of appends in `buffer`.
    appends: usize,
    /// The entry that is being encoded, without its batches.
    entry: Vec<u8>,
    /// The buffers of earlier commits.
    spare: Vec<AlignedBuf>,
    /// The oldest first.
    in_flight: VecDeque<Arc<Commit>>,
    /// The round of `buffer`.
    round: Round,
    active: Generation,
    /// The generation whose checkpoint is in progress.
    sealed: Option<Generation>,
    last_revocation: Round,
    /// Set when a write failed: the generation that was active then. Nothing is written until it has been retired.
    stalled_in: Option<u64>,
    /// Where the durable frames end. `None` while there are no files.
    end: Option<JournalEnd>,
    scrub: Scrub,
    was_disk_full: bool,
}

impl State {
    fn push_entry(&mut self) {
        self.buffer.pad_to(FRAME_HEADER_BYTES);
        self.buffer.extend_from_slice(&self.entry);
    }

    fn generations(&mut self) -> impl Iterator<Item = &mut Generation> {
        self.sealed.iter_mut().chain([&mut self.active])
    }

    /// Holds whenever the lock is free. `committed` is the last round that is durable.
    fn assert_invariants(&self, committed: Round) {
        let active = self.active.number;
        assert!(committed < self.round, "the open round is not durable");
        assert!(self.last_revocation <= self.round, "a revocation belongs to a round that has begun");
        assert!(
            self.in_flight.len() <= FRAMES_IN_FLIGHT_MAX,
            "replay relies on the limit of overlapping frames"
        );
        let rounds = self.in_flight.iter().map(|commit| commit.round).chain([self.round]);
        assert!(rounds.is_sorted_by(|a, b| a < b), "frames are in flight in the order of their rounds");
        assert!(
            self.sealed.as_ref().is_none_or(|it| it.number + 1 == active),
            "two files hold two generations"
        );
        assert!(
            self.end.is_none_or(|end| end.generation <= active),
            "durable frames belong to a generation that has begun"
        );
        assert!(
            self.stalled_in.is_none() || self.buffer.is_empty(),
            "no entry continues one that was not written"
        );
    }
}

/// See the module. The order of locks is `writer`, a commit's frame, `state`. Only `state` is never held during a disk call.
pub(super) struct Journal {
    config: JournalConfig,
    block_bytes: usize,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    tails: Arc<TailPool>,
    state: Mutex<State>,
    writer: Mutex<Writer>,
    committed: AtomicU64,
    /// Mirrors `State::round` for readers without the lock.
    round: AtomicU64,
    /// See [`Journal::has_backlog`].
    has_backlog: AtomicBool,
    /// Mirrors `State::stalled_in` for readers without the lock.
    is_stalled: AtomicBool,
    /// A write or sync failed for another reason than a full disk. The files are not touched again.
    is_failed: AtomicBool,
}

impl Journal {
    /// A journal without files. The directory must have none either: see [`replay`].
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, config: JournalConfig, salt: u64) -> Journal {
        let block_bytes = if disk.supports_direct(&dir) { aligned::block_bytes() } else { SECTOR };
        let header = Header { salt, generation: 0, block_bytes };
        Journal {
            config,
            block_bytes,
            tails: TailPool::new(config.tail_bytes - config.buffer_budget()),
            state: Mutex::new(State { round: 1, ..State::default() }),
            writer: Mutex::new(Writer::new(Arc::clone(&disk), dir.clone(), header, config.bytes / 2)),
            disk,
            dir,
            committed: AtomicU64::new(0),
            round: AtomicU64::new(1),
            has_backlog: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            is_failed: AtomicBool::new(false),
        }
    }

    pub(super) fn tails(&self) -> &Arc<TailPool> {
        &self.tails
    }

    /// The round that appends are added to.
    pub(super) fn round(&self) -> Round {
        self.round.load(Ordering::Relaxed)
    }

    fn next_round(&self, state: &mut State) {
        (state.round, state.appends) = (state.round + 1, 0);
        self.round.store(state.round, Ordering::Relaxed);
        self.has_backlog.store(false, Ordering::Relaxed);
    }

    /// True if so much waits that another commit should begin before those in flight have ended.
    pub(super) fn has_backlog(&self) -> bool {
        self.has_backlog.load(Ordering::Relaxed)
    }

    pub(super) fn append_bytes_max(&self) -> u32 {
        self.config.append_bytes_max
    }

    fn generation_bytes_max(&self) -> u64 {
        (self.config.bytes / 2).saturating_sub(HEADERS_BYTES.max(self.block_bytes) as u64)
    }

    /// The last round that is durable.
    pub(super) fn committed(&self) -> Round {
        self.committed.load(Ordering::Acquire)
    }

    /// True while no commit can succeed.
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Acquire)
    }

    /// Adds an entry for the batches in `parts`, which were written to `file`. Returns `None` if the journal is full.
    pub(super) fn append(
        &self,
        tp: &TopicPartition,
        file: &Arc<dyn File>,
        at: Placement,
        parts: &[IoSlice<'_>],
    ) -> Option<Round> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let state = &mut *self.state.lock();
        state.entry.clear();
        format::begin_append(&mut state.entry, tp, at, len);
        let buffered = state.buffer.len().max(FRAME_HEADER_BYTES) + state.entry.len() + len;
        let fits = state.active.bytes + buffered.next_multiple_of(self.block_bytes) as u64
            <= self.generation_bytes_max();
        if !fits || buffered > self.config.buffer_bytes_max() || state.stalled_in.is_some() {
            return None;
        }
        state.buffer.reserve(buffered, self.config.buffer_bytes_max());
        state.push_entry();
        parts.iter().for_each(|part| state.buffer.extend_from_slice(part));
        state.active.write_back.add(file, u64::from(at.position)..u64::from(at.position) + len as u64);
        state.appends += 1;
        if state.appends >= BACKLOG_APPENDS {
            self.has_backlog.store(true, Ordering::Relaxed);
        }
        match state.active.logs.get_mut(tp) {
            Some(log) => {
                debug_assert!(log.end < at.end, "{tp} was truncated without revoking its entries");
                match log.segments.last_mut().filter(|(base, _)| *base == at.segment) {
                    Some((_, writer)) if std::ptr::addr_eq(writer.as_ptr(), Arc::as_ptr(file)) => {}
                    Some((_, writer)) => *writer = Arc::downgrade(file),
                    None => log.segments.push((at.segment, Arc::downgrade(file))),
                }
                log.end = at.end;
            }
            None => {
                let log =
                    Journaled { segments: SmallVec::from([(at.segment, Arc::downgrade(file))]), end: at.end };
                state.active.logs.insert(tp.clone(), log);
            }
        }
        Some(state.round)
    }

    /// Revokes the entries of the segments of `tp` that have a base offset below `below`. Whatever of them is still needed must be
    /// durable in the segments. It takes effect with [`Journal::commit_revocations`].
    pub(super) fn revoke(&self, tp: &TopicPartition, below: Offset) {
        let state = &mut *self.state.lock();
        let mut has_entries = false;
        for generation in state.generations() {
            let Some(log) = generation.logs.get_mut(tp) else { continue };
            has_entries |= log.segments.iter().any(|(base, _)| *base < below);
            log.segments.retain(|(base, _)| *base >= below);
            if log.segments.is_empty() {
                generation.logs.remove(tp);
            }
        }
        if has_entries {
            // A stalled journal drops all its entries before it commits again, which revokes them too.
            if state.stalled_in.is_none() {
                state.entry.clear();
                format::put_revoke(&mut state.entry, tp, below);
                state.push_entry();
            }
            state.last_revocation = state.round;
        }
    }

    /// Makes all revocations durable. Blocks if one is not.
    pub(super) fn commit_revocations(&self) -> Result<(), StorageError> {
        let last = self.state.lock().last_revocation;
        if last <= self.committed() { Ok(()) } else { self.commit().map(drop) }
    }

    /// Later entries may continue those that could not be written, so none of them may be written either.
    fn stall(&self, error: &StorageError) {
        let mut state = self.state.lock();
        state.buffer.clear();
        state.stalled_in = Some(state.active.number);
        self.is_stalled.store(true, Ordering::Release);
        self.is_failed.fetch_or(!error.is_full(), Ordering::AcqRel);
    }

    fn check_not_failed(&self) -> Result<(), StorageError> {
        match self.is_failed.load(Ordering::Acquire) {
            true => Err(StorageError::Offline { path: self.dir.clone() }),
            false => Ok(()),
        }
    }

    /// Ages the entries. On a full disk they count as old at once, because a checkpoint frees their space.
    pub(super) fn tick(&self, now: Ms, is_disk_full: bool) {
        let mut state = self.state.lock();
        if state.buffer.is_empty() && state.in_flight.is_empty() {
            (state.buffer, state.spare) = Default::default();
        }
        let interval = self.config.checkpoint_after_ms.unsigned_abs();
        // Idle files keep their size and their reserve.
        let was_full = std::mem::replace(&mut state.was_disk_full, is_disk_full);
        state.scrub.is_wanted |= is_disk_full && !was_full && state.end.is_some();
        state.scrub.is_wanted |= state.scrub.has_removed_log && state.scrub.has_deleted_topic;
        if state.scrub.is_wanted && state.scrub.began_at.is_none_or(|at| now.abs_diff(at) >= interval) {
            // A checkpoint that is in progress may have passed the point where it decides.
            let files_left = 2 + u8::from(state.sealed.is_some());
            state.scrub = Scrub { began_at: Some(now), files_left, ..Scrub::default() };
        }
        let active = &mut state.active;
        if active.bytes > 0 || !active.logs.is_empty() {
            let age = now.abs_diff(*active.since.get_or_insert(now));
            active.is_old |= is_disk_full || age >= interval;
        }
    }

    /// After this and [`Journal::note_deleted_topic`], in either order, the next checkpoints empty both files. That begins at most once
    /// in the interval of the checkpoints.
    pub(super) fn note_removed_log(&self) {
        let mut state = self.state.lock();
        state.scrub.has_removed_log |= state.end.is_some();
    }

    pub(super) fn note_deleted_topic(&self) {
        self.state.lock().scrub.has_deleted_topic = true;
    }

    /// Where the durable frames end. Returns `None` before the first commit and after [`Journal::close`].
    pub(super) fn end(&self) -> Option<JournalEnd> {
        self.state.lock().end
    }

    /// [`Journal::end`], moved out of the sealed generation.
    pub(super) fn end_after_retirement(&self) -> Option<JournalEnd> {
        let state = self.state.lock();
        let generation = state.active.number;
        state.end.map(|end| end.merge(JournalEnd { generation, position: 0, sealed_position: 0, ..end }))
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        let state = self.state.lock();
        let due_at = self.generation_bytes_max() / 4 * 3;
        let is_filling = state.active.bytes >= due_at && state.active.bytes > 0;
        let is_scrubbing = state.scrub.files_left > 0;
        is_filling
            || is_scrubbing
            || state.active.is_old
            || state.sealed.is_some()
            || state.stalled_in.is_some()
    }

    /// True if appends may soon be rejected unless the sealed generation is retired.
    pub(super) fn is_short_of_room(&self) -> bool {
        let state = self.state.lock();
        state.active.bytes >= self.generation_bytes_max() / 2 || state.stalled_in.is_some()
    }

    /// The pause of a checkpoint that has synced `synced` of its `logs`, or `None` if it is behind its schedule. It should end before
    /// the active generation is a third full, and its pauses take at most a quarter of the interval between checkpoints.
    pub(super) fn checkpoint_pause(&self, synced: usize, logs: usize) -> Option<Duration> {
        let state = self.state.lock();
        let is_ahead = state.active.bytes < self.generation_bytes_max() / 3 / logs as u64 * synced as u64;
        let share = Duration::from_millis(self.config.checkpoint_after_ms.unsigned_abs() / 4 / logs as u64);
        (is_ahead && synced < logs && !share.is_zero() && state.stalled_in.is_none())
            .then(|| share.min(CHECKPOINT_PAUSE_MAX))
    }

    /// Ends the active generation, unless an earlier one still awaits [`Journal::retire_sealed`]. Blocks.
    pub(super) fn seal(&self) -> Result<(), StorageError> {
        let mut writer = self.writer.lock();
        if self.state.lock().sealed.is_some() {
            return Ok(());
        }
        // No frame may be in flight when its file is retired, or when the next generation's first frame is written.
        let begun = self.begin_frame(&mut writer, true);
        self.drain(Round::MAX).and(begun.map(drop))
    }

    /// The logs that have entries in the sealed generation, ordered by name.
    pub(super) fn sealed_logs(&self) -> Vec<(TopicPartition, Journaled)> {
        let state = self.state.lock();
        let logs = state.sealed.iter().flat_map(|sealed| &sealed.logs);
        let mut logs: Vec<_> = logs.map(|(tp, log)| (tp.clone(), log.clone())).collect();
        drop(state);
        logs.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        logs
    }

    /// Drops the sealed generation, whose entries are all durable in their segments. With `shrink`, frees its disk space. Blocks.
    pub(super) fn retire_sealed(&self, shrink: bool) -> Result<(), StorageError> {
        let mut writer = self.writer.lock();
        self.check_not_failed()?;
        let Some(number) = self.state.lock().sealed.as_ref().map(|sealed| sealed.number) else {
            return Ok(());
        };
        let is_written = self.state.lock().in_flight.iter().any(|commit| commit.end.generation <= number);
        assert!(!is_written, "no frame is in flight when its file is retired");
        let is_scrubbing = self.state.lock().scrub.files_left > 0;
        if let Err(error) = writer.retire(number, shrink || is_scrubbing) {
            self.stall(&error);
            return Err(error);
        }
        let mut state = self.state.lock();
        state.sealed = None;
        state.scrub.files_left -= u8::from(is_scrubbing);
        if state.stalled_in == Some(number) {
            // Every entry that was ever accepted is in its segment now, and none can be replayed.
            self.committed.store(state.round, Ordering::Release);
            self.next_round(&mut state);
            state.stalled_in = None;
            self.is_stalled.store(false, Ordering::Release);
        }
        state.assert_invariants(self.committed());
        Ok(())
    }

    /// Removes the files after `sync_segments` has made the segments of all entries durable. Nothing is accepted afterwards. Blocks.
    pub(super) fn close(
        &self,
        sync_segments: impl FnOnce(Vec<(TopicPartition, Journaled)>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let _writer = self.writer.lock();
        unless_full(self.drain(Round::MAX))?;
        self.check_not_failed()?;
        self.stall(&StorageError::Offline { path: self.dir.clone() });
        let mut state = self.state.lock();
        assert!(state.in_flight.is_empty(), "no frame is in flight when the files are removed");
        let newest = state.active.number;
        state.end = None;
        let logs = state.generations().flat_map(|generation| generation.logs.drain()).collect();
        drop(state);
        sync_segments(logs)?;
        writer::remove(&*self.disk, &self.dir, newest)
    }
}

#[cfg(test)]
#[path = "journal_test.rs"]
mod tests;
