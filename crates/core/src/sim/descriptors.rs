//! A shortage of file descriptors in a simulated process.

use std::io;

/// `EMFILE` on Linux and macOS.
const TOO_MANY_OPEN_FILES: i32 = 24;

/// Decides which of the calls that need a new descriptor fail. Descriptors that are already open keep working.
#[derive(Clone, Copy, Default)]
pub(crate) struct DescriptorShortage {
    /// How many calls still succeed first.
    after: u64,
    /// How many calls fail after those.
    times: u64,
    /// How many calls have failed so far.
    failures: u64,
}

impl DescriptorShortage {
    pub(crate) fn set(&mut self, after: u64, times: u64) {
        (self.after, self.times) = (after, times);
    }

    pub(crate) fn failures(&self) -> u64 {
        self.failures
    }

    /// Counts a disk call. Unless its caller has opted to fail, a real disk waits the shortage out, which here takes no time.
    pub(crate) fn allocate_for_disk(&mut self) -> io::Result<()> {
        if crate::env::shortage::may_fail() { self.allocate() } else { Ok(()) }
    }

    /// Counts a call that needs a descriptor.
    pub(crate) fn allocate(&mut self) -> io::Result<()> {
        if self.after > 0 {
            self.after -= 1;
        } else if self.times > 0 {
            self.times -= 1;
            self.failures += 1;
            return Err(io::Error::from_raw_os_error(TOO_MANY_OPEN_FILES));
        }
        Ok(())
    }
}
