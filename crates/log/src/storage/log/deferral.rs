//! Decides whether an append is written to its segment at once, or deferred in the segment's [tail](crate::storage::tail).

use std::io::IoSlice;

use super::{Log, files};
use crate::storage::fault::{At, StorageError};
use crate::storage::files::Files;
use crate::storage::segment::BatchAt;
use crate::storage::tail::DIRECT_BYTES_MIN;
use crate::types::{Ms, Threshold, WriteBug};

/// The first append after the release of a tail has to read a block from the disk, so a tail begins only after so many large appends
/// without a pause.
const BUSY_APPENDS: u16 = 4;
/// An interval between two large appends that counts as a pause.
const PAUSE_MS: u64 = 1000;
/// After an append that could not be deferred, so many large ones are written at once. Producers with acks=1 and acks=all would otherwise
/// begin and end the tail all the time.
const BACKOFF_APPENDS: u16 = 256;

/// When an append has to reach the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WriteMode {
    /// Before the append returns, because it may be acknowledged then and has to survive a kill.
    #[default]
    Immediate,
    /// Before it is journaled or its segment is synced, because it is not acknowledged before it is durable.
    Deferred,
}

#[derive(Default)]
pub(super) struct Deferral {
    mode: WriteMode,
    /// How many large appends are written at once before one may begin a tail.
    countdown: u16,
    /// The time of the last large append.
    appended_at: Ms,
}

impl Deferral {
    /// Counts a large append, and returns true if it may begin a tail.
    fn admit(&mut self, now: Ms) -> bool {
        if std::mem::replace(&mut self.appended_at, now).abs_diff(now) >= PAUSE_MS {
            self.countdown = self.countdown.max(Threshold::AppendsBeforeTail.or(BUSY_APPENDS));
        }
        let is_admitted = self.countdown == 0;
        self.countdown = self.countdown.saturating_sub(1);
        is_admitted
    }

    pub(super) fn is_immediate(&self) -> bool {
        self.mode == WriteMode::Immediate && !WriteBug::DefersAcknowledgedAppends.is_planted()
    }

    fn back_off(&mut self) {
        self.countdown = Threshold::AppendsBeforeTail.or(BACKOFF_APPENDS);
    }
}

impl Log {
    /// Sets the mode of the following appends.
    #[doc(hidden)]
    pub fn set_write_mode(&mut self, mode: WriteMode) {
        self.deferral.mode = mode;
    }

    /// Appends `bytes` to the tail of the active segment. Returns `None` if they have to be written to its file instead.
    ///
    /// A small append joins a tail that exists, because the bytes before it may not be in the file yet.
    pub(super) fn defer(
        &mut self,
        parts: &[IoSlice<'_>],
        places: &[BatchAt],
        bytes: u64,
        now: Ms,
    ) -> Option<Result<(), StorageError>> {
        let journal = self.dir.journal().filter(|_| self.journal.is_wanted())?;
        if self.deferral.is_immediate() {
            self.deferral.back_off();
            return None;
        }
        // The removal of a tail's padding would undo `preallocate`.
        if self.config.preallocate || self.dir.is_full() {
            return None;
        }
        let large_from = DIRECT_BYTES_MIN.max(u64::from(journal.append_bytes_max()) + 1);
        let is_large = bytes >= Threshold::DirectWriteBytes.or(large_from) && self.deferral.admit(now);
        let (active, interval) = (self.segments.active()?, self.config.index_interval_bytes);
        if is_large {
            active.allow_tail(journal.tails());
        }
        let deferred = active.defer(files!(self), parts, places, interval, is_large, now);
        if is_large && deferred.is_none() {
            self.deferral.back_off();
        }
        deferred
    }

    /// Writes all deferred appends, and frees their memory. Blocks.
    pub(in crate::storage) fn release_tail(&mut self) -> Result<(), StorageError> {
        let tail = self.segments.active().and_then(|active| active.tail());
        let released = tail.map_or(Ok(()), |tail| tail.release()).at(&self.path);
        self.after(released)
    }
}
