//! How many files and sockets the process may have open.

use std::os::fd::RawFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What connections leave to the logs: one in so many.
const SPARE_SHARE: u64 = 8;
/// And no more than this.
const SPARE_MAX: u64 = 1000;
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
pub(crate) fn reserve_descriptor_table() {
    let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let highest = allowed.min(RESERVED_DESCRIPTORS).saturating_sub(1) as RawFd;
    // The table keeps its size when the copy is closed. If this fails, it grows on demand.
    let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), highest);
}

/// The first descriptor that is not for connections. The lowest that is free is always given next, so nearly all are in use when that one
/// is; and a log that cannot open its next file takes its whole directory out of use.
pub(super) fn first_spare() -> RawFd {
    getrlimit(Resource::Nofile).current.map_or(RawFd::MAX, first_spare_of)
}

fn first_spare_of(allowed: u64) -> RawFd {
    let spare = (allowed / SPARE_SHARE).min(SPARE_MAX);
    RawFd::try_from(allowed - spare).unwrap_or(RawFd::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_some_files() {
        let of = [1024, 1 << 20, u64::MAX].map(first_spare_of);
        assert_eq!(of, [896, (1 << 20) - 1000, RawFd::MAX]);
    }
}
