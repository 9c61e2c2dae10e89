//! Decides whether an append is written to its segment at once, or deferred in the segment's [tail](crate::storage::tail).

use super::Log;
use crate::storage::fault::{At, StorageError};
use crate::types::{Ms, Threshold, WriteBug};

/// A tail costs memory and a few system calls, so it begins only after so many appends without a pause.
const BUSY_APPENDS: u16 = 8;
/// An interval between two appends that counts as a pause.
const PAUSE_MS: u64 = 2000;
/// After an append that could not be deferred, so many more are written at once. Producers with acks=1 and acks=all would otherwise
/// begin and end the tail all the time.
const BACKOFF_APPENDS: u16 = 256;

/// When an append has to reach the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WriteMode {
    /// Before the append returns, because it may be acknowledged then and has to survive a kill.
    #[default]
    Immediate,
    /// With the next sync of the segment, because it is not acknowledged before it is durable.
    Deferred,
}

#[derive(Default)]
pub(super) struct Deferral {
    mode: WriteMode,
    /// How many appends are written at once before the next is deferred.
    countdown: u16,
    appended_at: Ms,
}

impl Deferral {
    /// Counts an append, and returns true if it should be deferred.
    pub(super) fn admit(&mut self, now: Ms) -> bool {
        if self.is_immediate() {
            self.back_off();
            return false;
        }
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

    pub(super) fn back_off(&mut self) {
        self.countdown = Threshold::AppendsBeforeTail.or(BACKOFF_APPENDS);
    }
}

impl Log {
    /// Sets the mode of the following appends.
    #[doc(hidden)]
    pub fn set_write_mode(&mut self, mode: WriteMode) {
        self.deferral.mode = mode;
    }

    /// Writes all deferred appends, and frees their memory. Blocks.
    pub(in crate::storage) fn release_tail(&mut self) -> Result<(), StorageError> {
        let tail = self.segments.active().and_then(|active| active.tail());
        let released = tail.map_or(Ok(()), |tail| tail.release()).at(&self.path);
        self.after(released)
    }
}
