//! The write-ahead journal of a log directory: one sync makes the small appends of all its logs durable.
//!
//! An append is written to its segment and copied into the journal's buffer. [`Journal::commit`] writes the buffer as one frame and syncs
//! it. The segments are synced later, by a checkpoint, which then frees the journal's space. After a crash, [`replay`] writes the entries
//! back into the segments before any log is opened.
//!
//! # Invariants
//!
//! * An entry continues bytes that are durable, in the segment or in earlier entries, and the segment has a durable name.
//! * Entries are revoked durably before the bytes that they describe are truncated or replaced.
//! * The journal may reject any append. The log then syncs its own files.

mod format;
pub(super) mod replay;
mod scan;
mod writer;

use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::fault::StorageError;
use crate::env::{Disk, File};
use crate::types::{FastMap, Ms, Offset, TopicPartition};
use format::{FRAME_BYTES_MAX, HEADERS_BYTES, frame_bytes};
use writer::Writer;

pub(super) use format::Placement;

/// Appends are rejected while this much waits for a commit, which leaves the rest of a frame to revocations.
const BUFFER_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;
/// A buffer that has grown beyond this is freed after its commit.
const KEPT_BUFFER_BYTES_MAX: usize = 1 << 20;

/// Counts the buffers. An entry is durable once [`Journal::committed`] has reached the round that it was added in.
pub(super) type Round = u64;

/// The limits of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalConfig {
    /// `log.journal.bytes`: the size of both files together.
    pub(crate) bytes: u64,
    /// `log.journal.max.append.bytes`: the most that one log may have uncommitted.
    pub(crate) append_bytes_max: u32,
    /// Entries of this age cause a checkpoint.
    pub(crate) checkpoint_after_ms: Ms,
}

/// What one generation holds of a log.
#[derive(Clone, Debug)]
pub(super) struct Journaled {
    /// The base offsets of the segments, ascending, and the handles that wrote them. A deleted segment must not keep its disk space.
    pub(super) segments: SmallVec<[(Offset, Weak<dyn File>); 1]>,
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
}

#[derive(Default)]
struct State {
    buffer: Vec<u8>,
    /// The round of `buffer`.
    round: Round,
    active: Generation,
    /// The generation whose checkpoint is in progress.
    sealed: Option<Generation>,
    last_revocation: Round,
    /// Set when a write failed: the generation that was active then. Nothing is written until it has been retired.
    stalled_in: Option<u64>,
}

impl State {
    fn generations(&mut self) -> impl Iterator<Item = &mut Generation> {
        self.sealed.iter_mut().chain([&mut self.active])
    }
}

/// The files, and a buffer to swap with the one that is being filled.
struct Output {
    writer: Writer,
    spare: Vec<u8>,
}

/// See the module. `output` is locked before `state`, and is held while the disk is waited for.
pub(super) struct Journal {
    config: JournalConfig,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: Mutex<State>,
    output: Mutex<Output>,
    committed: AtomicU64,
    /// Mirrors `State::stalled_in` for readers without the lock.
    is_stalled: AtomicBool,
    /// A write or sync failed for another reason than a full disk. The files are not touched again.
    is_failed: AtomicBool,
}

impl Journal {
    /// A journal without files. The directory must have none either: see [`replay`].
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, config: JournalConfig, salt: u64) -> Journal {
        let writer = Writer::new(Arc::clone(&disk), dir.clone(), salt, config.bytes / 2);
        Journal {
            config,
            disk,
            dir,
            state: Mutex::new(State { round: 1, ..State::default() }),
            output: Mutex::new(Output { writer, spare: Vec::new() }),
            committed: AtomicU64::new(0),
            is_stalled: AtomicBool::new(false),
            is_failed: AtomicBool::new(false),
        }
    }

    pub(super) fn append_bytes_max(&self) -> u32 {
        self.config.append_bytes_max
    }

    fn generation_bytes_max(&self) -> u64 {
        (self.config.bytes / 2).saturating_sub(HEADERS_BYTES as u64)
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
        let before = state.buffer.len();
        format::begin_append(&mut state.buffer, tp, at, len);
        let buffered = state.buffer.len() + len;
        let fits = state.active.bytes + frame_bytes(buffered) as u64 <= self.generation_bytes_max();
        if !fits || buffered > BUFFER_BYTES_MAX || state.stalled_in.is_some() {
            state.buffer.truncate(before);
            return None;
        }
        parts.iter().for_each(|part| state.buffer.extend_from_slice(part));
        match state.active.logs.get_mut(tp) {
            Some(log) => {
                match log.segments.last_mut().filter(|(base, _)| *base == at.segment) {
                    Some((_, writer)) if std::ptr::addr_eq(writer.as_ptr(), Arc::as_ptr(file)) => {}
                    Some((_, writer)) => *writer = Arc::downgrade(file),
                    None => log.segments.push((at.segment, Arc::downgrade(file))),
                }
                log.end = at.end;
            }
            None => {
                let log = Journaled {
                    segments: SmallVec::from_buf([(at.segment, Arc::downgrade(file))]),
                    end: at.end,
                };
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
                format::put_revoke(&mut state.buffer, tp, below);
            }
            state.last_revocation = state.round;
        }
    }

    /// Makes all revocations durable. Blocks if one is not.
    pub(super) fn commit_revocations(&self) -> Result<(), StorageError> {
        let last = self.state.lock().last_revocation;
        if last <= self.committed() { Ok(()) } else { self.commit().map(drop) }
    }

    /// Makes everything durable that was added before the call. Returns false if that took no write. Blocks.
    pub(super) fn commit(&self) -> Result<bool, StorageError> {
        self.write_buffer(&mut self.output.lock(), false)
    }

    /// With `seal`, later entries belong to the next generation.
    fn write_buffer(&self, output: &mut Output, seal: bool) -> Result<bool, StorageError> {
        self.check_not_failed()?;
        let (generation, round, logs) = {
            let state = &mut *self.state.lock();
            let (generation, round, logs) = (state.active.number, state.round, state.active.logs.len());
            if seal {
                let next = Generation { number: generation + 1, ..Generation::default() };
                state.sealed = Some(std::mem::replace(&mut state.active, next));
            }
            if state.stalled_in.is_some() {
                return Err(StorageError::Full { path: writer::path_of(&self.dir, generation) });
            }
            if state.buffer.is_empty() {
                return Ok(false);
            }
            if !seal {
                state.active.bytes += frame_bytes(state.buffer.len()) as u64;
            }
            std::mem::swap(&mut state.buffer, &mut output.spare);
            state.round += 1;
            (generation, round, logs)
        };
        let written = output.writer.write(generation, &output.spare, logs);
        output.spare.clear();
        output.spare.shrink_to(KEPT_BUFFER_BYTES_MAX);
        match &written {
            Ok(()) => self.committed.store(round, Ordering::Release),
            Err(error) => self.stall(error),
        }
        written.map(|()| true)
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
        let active = &mut state.active;
        if active.bytes > 0 || !active.logs.is_empty() {
            let age = now.abs_diff(*active.since.get_or_insert(now));
            active.is_old |= is_disk_full || age >= self.config.checkpoint_after_ms.unsigned_abs();
        }
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        let state = self.state.lock();
        let is_filling = state.active.bytes >= self.generation_bytes_max() / 4 * 3 && state.active.bytes > 0;
        is_filling || state.active.is_old || state.sealed.is_some() || state.stalled_in.is_some()
    }

    /// Ends the active generation, unless an earlier one still awaits [`Journal::retire_sealed`]. Blocks.
    pub(super) fn seal(&self) -> Result<(), StorageError> {
        let mut output = self.output.lock();
        let is_sealed = self.state.lock().sealed.is_some();
        if is_sealed { Ok(()) } else { self.write_buffer(&mut output, true).map(drop) }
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
        let mut output = self.output.lock();
        self.check_not_failed()?;
        let Some(number) = self.state.lock().sealed.as_ref().map(|sealed| sealed.number) else {
            return Ok(());
        };
        if let Err(error) = output.writer.retire(number, shrink) {
            self.stall(&error);
            return Err(error);
        }
        let mut state = self.state.lock();
        state.sealed = None;
        if state.stalled_in == Some(number) {
            // Every entry that was ever accepted is in its segment now, and none can be replayed.
            self.committed.store(state.round, Ordering::Release);
            (state.round, state.stalled_in) = (state.round + 1, None);
            self.is_stalled.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Removes the files after `sync_segments` has made the segments of all entries durable. Nothing is accepted afterwards. Blocks.
    pub(super) fn close(
        &self,
        sync_segments: impl FnOnce(Vec<(TopicPartition, Journaled)>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let _output = self.output.lock();
        self.check_not_failed()?;
        self.stall(&StorageError::Offline { path: self.dir.clone() });
        let mut state = self.state.lock();
        let newest = state.active.number;
        let logs = state.generations().flat_map(|generation| generation.logs.drain()).collect();
        drop(state);
        sync_segments(logs)?;
        writer::remove(&*self.disk, &self.dir, newest)
    }
}

#[cfg(test)]
#[path = "journal_test.rs"]
mod tests;
