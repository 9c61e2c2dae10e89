//! The disk space that a log directory holds back for the writes that free space. See docs/architecture/shortages.md.
//!
//! The reserve is a file without content, whose length is the space that it holds. A write that frees space and finds the disk full
//! shortens the file, and is repeated. The file then grows again over whatever the write has left, so that no other writer gets it.
//!
//! # Invariants
//!
//! * Appends are rejected from before the file is shortened until it has its whole size again.
//! * A [`Purpose`] never takes the part that the later steps of a deletion or an upload need.
//!
//! The file is never synced, and an error of its own never fails the log directory: the next start allocates it again.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::LogDir;
use crate::config::internal_topics::REMOTE_LOG_METADATA;
use crate::env::File;
use crate::env::disk::OpenMode;
use crate::storage::fault::{StorageError, is_disk_full};

/// Kafka and older releases ignore it, like every file in a log directory that they do not know.
const RESERVE_FILE: &str = "ottla-reserve";

const BLOCK_BYTES: u64 = 4096;
/// The size of the reserve in a directory without logs.
const BASE_BYTES: u64 = 4 << 20;
/// A roll takes a block for each index and for the producer snapshot, and a log has a line in each checkpoint.
const BYTES_PER_LOG: u64 = 4 * BLOCK_BYTES;
const BYTES_MAX: u64 = 64 << 20;
/// Added once the directory has had [tails](crate::storage::tail).
const TAIL_BYTES: u64 = 16 << 20;
/// The reserve takes at most one in so many bytes of its file system, unless that is less than [`BYTES_MIN`].
const DISK_SHARE: u64 = 16;
const BYTES_MIN: u64 = 1 << 20;
/// The first release for a write. XFS creates no file with less free space, although it then uses one block.
const RELEASE_BYTES: u64 = 256 << 10;
/// A complete reserve is checked after so many ticks, because an operator may have removed the file.
const CHECK_TICKS: u32 = 60;

/// Why a write may use the reserve. Each purpose may use more of it than those above it, whose work it completes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage) enum Purpose {
    /// Appends that were accepted into a tail before the disk was full. They hold back the high watermark, and with it any deletion
    /// of their segment.
    Tail,
    /// A roll, so that the active segment can be uploaded.
    UploadRoll,
    /// An append to `__remote_log_metadata`, which every upload needs.
    RemoteLogMetadata,
    /// The files of a log that must be written before one of its segments is deleted or evicted.
    Deletion,
    /// A checkpoint or a rename in the log directory.
    Checkpoint,
}

impl Purpose {
    /// The part of a reserve of `bytes` that this purpose must leave.
    fn floor(self, bytes: u64) -> u64 {
        let eighths = match self {
            Purpose::Tail => 6,
            Purpose::UploadRoll => 5,
            Purpose::RemoteLogMetadata => 3,
            Purpose::Deletion => 1,
            Purpose::Checkpoint => 0,
        };
        whole_blocks(bytes / 8 * eighths)
    }
}

#[derive(Default)]
pub(super) struct Reserve {
    /// True while a part is released, or could not be allocated for lack of space.
    is_short: AtomicBool,
    /// True while there is a reserve, and no append to `__remote_log_metadata` has exhausted its part.
    takes_remote_log_metadata: AtomicBool,
    /// `None` until [`LogDir::enable_reserve`]. It is locked during calls on the file, but not during the write that borrows.
    state: Mutex<Option<State>>,
}

struct State {
    /// The largest size on this file system.
    limit: u64,
    /// The length of the file when it was last opened.
    held: u64,
    has_had_tails: bool,
    /// The writes that are being repeated with released space. The file does not grow meanwhile.
    borrowers: usize,
    ticks_since_check: u32,
    has_warned: bool,
}

impl State {
    /// The size that the purposes divide among themselves.
    fn shared_bytes(&self, logs: usize) -> u64 {
        (BASE_BYTES + BYTES_PER_LOG * logs as u64).min(BYTES_MAX).min(self.limit)
    }

    fn wanted_bytes(&self, logs: usize) -> u64 {
        (self.shared_bytes(logs) + if self.has_had_tails { TAIL_BYTES } else { 0 }).min(self.limit)
    }
}

impl LogDir {
    /// Allocates the reserve, or as much of it as fits, and maintains it from now on. Blocks.
    #[doc(hidden)]
    pub fn enable_reserve(&self) {
        // Some file systems report no size.
        let total = self.disk.total_space(&self.path).ok().filter(|total| *total > 0);
        let limit = total.map_or(u64::MAX, |total| whole_blocks(total / DISK_SHARE).max(BYTES_MIN));
        let state = State {
            limit,
            held: 0,
            has_had_tails: false,
            borrowers: 0,
            ticks_since_check: 0,
            has_warned: false,
        };
        let mut locked = self.reserve.state.lock();
        let state = locked.insert(state);
        self.refill_reserve(state, true);
        let floor = Purpose::RemoteLogMetadata.floor(state.shared_bytes(self.partitions()));
        self.reserve.takes_remote_log_metadata.store(state.held > floor, Ordering::Release);
    }

    /// True while appends must be rejected, because any free space belongs to the reserve.
    pub(in crate::storage) fn is_reserve_short(&self) -> bool {
        self.reserve.is_short.load(Ordering::Acquire)
    }

    /// True if the replicas of `__remote_log_metadata` in this directory can go on while it is full.
    #[doc(hidden)]
    pub fn has_reserve_for_uploads(&self) -> bool {
        self.reserve.takes_remote_log_metadata.load(Ordering::Acquire)
    }

    /// True if appends to a log of `topic` are expected to fail for lack of space.
    pub(crate) fn is_full_for(&self, topic: &str) -> bool {
        self.is_full() && !(topic == REMOTE_LOG_METADATA && self.has_reserve_for_uploads())
    }

    /// Runs `write`, and repeats it with more and more of the reserve while it finds the disk full. Blocks.
    pub(in crate::storage) fn with_reserve<T>(
        &self,
        purpose: Purpose,
        mut write: impl FnMut() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let is_full = |result: &Result<T, StorageError>| result.as_ref().is_err_and(StorageError::is_full);
        let mut result = write();
        if !is_full(&result) || self.with_reserve_state(|state| state.borrowers += 1).is_none() {
            return result;
        }
        self.note_full();
        let mut bytes = RELEASE_BYTES;
        while is_full(&result) {
            if self.with_reserve_state(|state| self.release_reserve(state, purpose, bytes)) != Some(true) {
                break;
            }
            result = write();
            bytes = bytes.saturating_mul(2);
        }
        self.with_reserve_state(|state| {
            state.borrowers -= 1;
            self.refill_reserve(state, false);
        });
        if is_full(&result)
            && purpose == Purpose::RemoteLogMetadata
            && self.reserve.takes_remote_log_metadata.swap(false, Ordering::AcqRel)
        {
            tracing::warn!(
                "The reserve of {} has no space left for {REMOTE_LOG_METADATA}. Uploads that need its replicas here wait until space is freed",
                self.path.display()
            );
            self.news.count_room_change();
        }
        result
    }

    /// Grows the reserve if it is smaller than it should be. Otherwise it rarely calls the disk.
    pub(in crate::storage) fn tick_reserve(&self) {
        self.with_reserve_state(|state| {
            state.has_had_tails |= self.tail_memory_bytes() > 0;
            state.ticks_since_check = (state.ticks_since_check + 1) % CHECK_TICKS;
            let is_check_due = state.ticks_since_check == 0;
            let is_small = state.held < state.wanted_bytes(self.partitions()) && !state.has_warned;
            if is_check_due || is_small || self.is_reserve_short() {
                self.refill_reserve(state, is_check_due);
            }
        });
    }

    fn with_reserve_state<T>(&self, act: impl FnOnce(&mut State) -> T) -> Option<T> {
        self.reserve.state.lock().as_mut().map(act)
    }

    /// The file is not kept open, or removing it would free nothing.
    fn open_reserve(&self, state: &mut State) -> io::Result<Arc<dyn File>> {
        state.held = 0;
        let file = self.disk.open(&self.path.join(RESERVE_FILE), OpenMode::Create)?;
        state.held = file.len()?;
        Ok(file)
    }

    /// Releases up to `bytes`. Returns false if `purpose` has used all that it may.
    fn release_reserve(&self, state: &mut State, purpose: Purpose, bytes: u64) -> bool {
        let Ok(file) = self.open_reserve(state) else { return false };
        let kept = state.held.saturating_sub(bytes).max(purpose.floor(state.shared_bytes(self.partitions())));
        if kept >= state.held {
            return false;
        }
        self.reserve.is_short.store(true, Ordering::Release);
        file.set_len(kept).is_ok()
    }

    /// Grows the file as far as the disk allows. With `checks`, also allocates what it has already, because a copy of it may be sparse.
    fn refill_reserve(&self, state: &mut State, checks: bool) {
        if state.borrowers > 0 {
            return;
        }
        let wanted = state.wanted_bytes(self.partitions());
        let grown = self.open_reserve(state).and_then(|file| {
            if checks && state.held > 0 {
                // A full XFS rejects this even if no block is missing.
                let _best_effort = file.allocate(0, state.held);
            }
            grow(&*file, &mut state.held, wanted, self.is_reserve_short())
        });
        let lacks_space = grown.as_ref().is_err_and(is_disk_full);
        self.reserve.is_short.store(lacks_space, Ordering::Release);
        match grown {
            Ok(()) => {
                assert!(state.held >= wanted, "appends resume only with a complete reserve");
                self.reserve.takes_remote_log_metadata.store(true, Ordering::Release);
                state.has_warned = false;
            }
            Err(_) if lacks_space => self.note_full(),
            Err(error) => {
                if !std::mem::replace(&mut state.has_warned, true) {
                    tracing::warn!(
                        "Cannot allocate {}: {error}. Retention and deletions may fail if this disk fills up",
                        self.path.join(RESERVE_FILE).display()
                    );
                }
            }
        }
    }
}

fn whole_blocks(bytes: u64) -> u64 {
    bytes / BLOCK_BYTES * BLOCK_BYTES
}

/// Grows `file` from `held` to `wanted` bytes. If the disk is full before that, the file has taken every free block.
///
/// A failed allocation is expensive, because the file system flushes to find space. So a disk that `was_full` is asked for one block first.
fn grow(file: &dyn File, held: &mut u64, wanted: u64, was_full: bool) -> io::Result<()> {
    let (mut end, mut outcome) = (*held, Ok(()));
    let (mut step, mut has_failed) = (if was_full { BLOCK_BYTES } else { wanted }, false);
    while end < wanted && outcome.is_ok() {
        let bytes = step.min(wanted - end);
        match allocate(file, end, bytes) {
            Ok(()) => (end, step) = (end + bytes, if has_failed { step } else { 2 * step }),
            Err(error) if is_disk_full(&error) && bytes > BLOCK_BYTES => {
                (step, has_failed) = (whole_blocks(bytes / 2).max(BLOCK_BYTES), true);
            }
            Err(error) => outcome = Err(error),
        }
    }
    if end > *held {
        file.set_len(end)?;
        *held = end;
    }
    outcome
}

/// Writes zeros where the file system or the backend cannot allocate.
fn allocate(file: &dyn File, offset: u64, bytes: u64) -> io::Result<()> {
    match file.allocate(offset, bytes) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let zeros = vec![0; RELEASE_BYTES as usize];
            (offset..offset + bytes).step_by(zeros.len()).try_for_each(|at| {
                let len = zeros.len().min((offset + bytes - at) as usize);
                file.write_at(at, &[IoSlice::new(&zeros[..len])])
            })
        }
        allocated => allocated,
    }
}
