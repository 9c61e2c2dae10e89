//! Shortages of descriptors, threads and kernel memory, which pass and say nothing about a disk.
//!
//! A system call that fails for such a reason has changed nothing, so the call itself is the one place where a retry is always safe. Disk
//! calls therefore wait the shortage out, and a truncation, a recovery or a vote is never left half done. Code that serves a request and can
//! abandon its work runs in [`failing_fast`], and gets the error instead. An fsync is never retried.
#![allow(clippy::disallowed_methods)] // This is the place the bans point to.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::time::Instant;

use crate::telemetry::rate_limit::RateLimit;

/// Retries that directly follow the release of a descriptor, which another thread may take first.
const IMMEDIATE_RETRIES_MAX: u32 = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How often a warning about the whole process is logged.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_secs(30);

static LAST_WARNING: Mutex<Option<(Instant, String)>> = Mutex::new(None);

/// Logs that a limit of the process was reached, and keeps the message for [`recent_warning`].
pub(super) fn warn(message: String) {
    tracing::warn!("{message}");
    *LAST_WARNING.lock() = Some((Instant::now(), message));
}

/// The last warning, unless a lasting shortage would have repeated it by now.
pub fn recent_warning() -> Option<String> {
    let (at, message) = LAST_WARNING.lock().clone()?;
    (at.elapsed() < 2 * WARNING_INTERVAL).then_some(message)
}

/// The resource that has run out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    ProcessDescriptors,
    SystemDescriptors,
    Memory,
    Threads,
}

impl Shortage {
    /// Classifies the error of a file or socket call. `EAGAIN` is a shortage only where a thread is created.
    pub fn of(error: &io::Error) -> Option<Shortage> {
        match Errno::from_io_error(error)? {
            Errno::MFILE => Some(Shortage::ProcessDescriptors),
            Errno::NFILE => Some(Shortage::SystemDescriptors),
            Errno::NOMEM | Errno::NOBUFS => Some(Shortage::Memory),
            _ => None,
        }
    }

    /// Logs the limit that was reached.
    pub(super) fn report(self) {
        static WARNINGS: [RateLimit; 4] = [const { RateLimit::once_per(WARNING_INTERVAL) }; 4];
        if !WARNINGS[self as usize].allow() {
            return;
        }
        let cause = match self {
            Shortage::ProcessDescriptors => {
                &format!("Too many open files: raise {}", super::open_files::describe_limit())
            }
            Shortage::SystemDescriptors => "Too many open files in system: raise fs.file-max",
            Shortage::Memory => "Cannot allocate memory: raise the memory limit (MemoryMax, ulimit -v)",
            Shortage::Threads => {
                "Cannot create a thread: raise the limit on threads (TasksMax, ulimit -u) or vm.max_map_count"
            }
        };
        warn(format!("{cause}. Work resumes without a restart when the shortage ends"));
    }
}

/// Where scopes are nested, the greatest applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    None,
    FailingFast,
    Waiting,
}

thread_local! {
    static SCOPE: Cell<Scope> = const { Cell::new(Scope::None) };
}

fn within<T>(scope: Scope, work: impl FnOnce() -> T) -> T {
    struct Restore(Scope);
    impl Drop for Restore {
        fn drop(&mut self) {
            SCOPE.set(self.0);
        }
    }
    let _outer = Restore(SCOPE.replace(scope.max(SCOPE.get())));
    work()
}

/// Runs `work`, in which opening a file or directory fails during a shortage. It must be safe to repeat after any such failure.
pub fn failing_fast<T>(work: impl FnOnce() -> T) -> T {
    within(Scope::FailingFast, work)
}

/// Runs `work`, which waits out a shortage even inside or around [`failing_fast`].
pub fn waiting<T>(work: impl FnOnce() -> T) -> T {
    within(Scope::Waiting, work)
}

/// True if a disk may return a shortage to its current caller.
pub(crate) fn may_fail() -> bool {
    SCOPE.get() == Scope::FailingFast
}

/// Repeats `call`, which needs a descriptor, during a shortage. `release` closes another descriptor if it can.
pub(super) fn retry_open<T>(
    release: impl Fn() -> bool,
    mut call: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut retries = 0u32;
    loop {
        let result = call();
        let Some(shortage) = result.as_ref().err().and_then(Shortage::of) else { return result };
        shortage.report();
        retries = retries.saturating_add(1);
        if shortage != Shortage::Memory && release() && retries <= IMMEDIATE_RETRIES_MAX {
            continue;
        }
        if may_fail() {
            return result;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Repeats `call`, which needs no descriptor, until the shortage ends.
#[inline]
pub(super) fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match call() {
        Err(error) if Shortage::of(&error).is_some() => waiting(|| retry_open(|| false, call)),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_after(errno: Errno) -> io::Result<()> {
        let mut first = Some(errno);
        retry_open(|| false, || first.take().map_or(Ok(()), |errno| Err(errno.into())))
    }

    #[test]
    fn only_a_caller_that_can_abandon_its_work_sees_a_shortage() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            assert!(failing_fast(|| open_after(errno)).is_err());
            open_after(errno).unwrap();
            waiting(|| failing_fast(|| open_after(errno))).unwrap();
            failing_fast(|| waiting(|| open_after(errno))).unwrap();
        }
    }

    #[test]
    fn other_errors_are_not_retried() {
        for errno in [Errno::IO, Errno::NOSPC, Errno::AGAIN] {
            assert!(open_after(errno).is_err());
        }
    }
}
