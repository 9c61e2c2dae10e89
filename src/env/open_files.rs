//! How many files and sockets the process may have open.

use std::os::fd::RawFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// What connections leave to the logs: one in so many.
const SPARE_SHARE: u64 = 8;
/// And no more than this.
const SPARE_MAX: u64 = 1000;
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
