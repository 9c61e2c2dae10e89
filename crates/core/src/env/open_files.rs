//! How many files and sockets the process may have open, and how they share that limit.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that every node has outside the budget: the standard streams, the runtimes, listeners and lock files.
const FIXED_DESCRIPTORS: usize = 32;
/// The upper bound of the spare descriptors, and of those that connections leave to files that do not exist yet.
const RESERVE_MAX: usize = 500;
/// A table of this many descriptors takes 256 KiB of kernel memory.
const RESERVED_DESCRIPTORS: u64 = 32_768;
/// The soft limit that macOS always grants.
const MACOS_OPEN_MAX: u64 = 10_240;

/// Allows as many as the system grants at all, as Java does for Kafka: what a shell gives at first is soon used up.
pub fn allow_all() {
    let limit = getrlimit(Resource::Nofile);
    let allow = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum: limit.maximum });
    let allowed = allow(limit.maximum).or_else(|e| match limit.current {
        // macOS reports no hard limit, but may reject a soft limit above `OPEN_MAX`. Its default is 256.
        Some(current) if current < MACOS_OPEN_MAX => allow(Some(MACOS_OPEN_MAX)),
        _ => Err(e),
    });
    if let Err(e) = allowed {
        tracing::warn!(limit = ?limit.current, "Cannot raise the limit on open files: {e}");
    }
}

/// Grows the kernel's table of descriptors once. Call it before any thread is started: in a process with threads, each doubling of the
/// table blocks the `open` or `accept` that needs it for an RCU grace period, which is 10 ms or more.
pub fn reserve_descriptor_table() {
    let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let highest = allowed.min(RESERVED_DESCRIPTORS).saturating_sub(1) as RawFd;
    // The table keeps its size when the copy is closed. If this fails, it grows on demand.
    let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest);
}

/// The soft limit. It is read each time, because `prlimit` changes it while the process runs.
fn limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

/// Names the limit for an operator.
pub(super) fn describe_limit() -> String {
    format!("the limit of {} open files (LimitNOFILE, ulimit -n)", limit())
}

/// The budget of this process.
pub(super) static BUDGET: Budget = Budget::new(limit);

/// Divides the descriptors between files and connections. Each side may use what the other leaves, and is entitled to half.
pub(super) struct Budget {
    pub(super) limit: fn() -> usize,
    /// The files in use, whether or not they have a descriptor at the moment.
    pub(super) files: AtomicUsize,
    /// Accepted and outgoing connections.
    pub(super) connections: AtomicUsize,
}

impl Budget {
    pub(super) const fn new(limit: fn() -> usize) -> Budget {
        Budget { limit, files: AtomicUsize::new(0), connections: AtomicUsize::new(0) }
    }

    /// The rest is spare, for directories, name lookups and the sockets of libraries.
    fn shared(&self) -> usize {
        let limit = (self.limit)();
        limit - (FIXED_DESCRIPTORS + (limit / 8).min(RESERVE_MAX)).min(limit / 2)
    }

    pub(super) fn open_files_max(&self) -> usize {
        let shared = self.shared();
        shared.saturating_sub(self.connections.load(Ordering::Relaxed)).max(file_reserve(shared))
    }

    /// How many spare descriptors one kind of connection may use beyond [`Budget::connections_max`].
    pub(super) fn spare_connections_max(&self) -> usize {
        ((self.limit)() / 64).clamp(2, 64)
    }

    pub(super) fn connections_max(&self) -> usize {
        let shared = self.shared();
        shared - (self.files.load(Ordering::Relaxed) + file_reserve(shared)).min(shared / 2)
    }
}

fn file_reserve(shared: usize) -> usize {
    (shared / 8).min(RESERVE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_files_nor_connections_starve_the_other() {
        let budget = Budget::new(|| 1024);
        assert_eq!((budget.open_files_max(), budget.connections_max()), (864, 756));
        budget.connections.store(756, Ordering::Relaxed);
        assert_eq!(budget.open_files_max(), 108);
        budget.files.store(5000, Ordering::Relaxed);
        assert_eq!(budget.connections_max(), 432);
        assert_eq!(Budget::new(|| 0).connections_max(), 0);
    }
}
