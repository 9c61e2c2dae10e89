//! The wall clock, and the clock of leases.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::Ms;

/// Tells the time of day. Only for time that leaves the process (timestamps, retention); waiting and measuring is
/// `tokio::time`'s, which never jumps.
pub trait Clock: Send + Sync {
    /// Milliseconds since the Unix epoch.
    fn now(&self) -> Ms;

    /// The time on a monotonic clock that keeps running while the machine is suspended, which `tokio::time` does not. Leases use it,
    /// because other nodes keep counting. `None` if there is no such clock.
    fn since_boot(&self) -> Option<Duration> {
        None
    }
}

/// Waits until `at`; for ever without it.
pub async fn at_or_never(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// The machine's clock.
pub(super) struct OsClock;

impl Clock for OsClock {
    #[allow(clippy::disallowed_methods)] // This is the place the ban points to.
    fn now(&self) -> Ms {
        match std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH) {
            Ok(since) => since.as_millis() as Ms,
            Err(_before_1970) => 0,
        }
    }

    fn since_boot(&self) -> Option<Duration> {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
        // On macOS this clock includes sleep. The standard library uses CLOCK_UPTIME_RAW there, which does not.
        #[cfg(not(any(target_os = "linux", target_os = "android")))]
        const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
        read_clock(CLOCK)
    }
}

pub(super) fn read_clock(clock: libc::clockid_t) -> Option<Duration> {
    let mut time = std::mem::MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: the pointer is valid for one `timespec`, which the call has initialized when it returns 0.
    let time = unsafe { (libc::clock_gettime(clock, time.as_mut_ptr()) == 0).then(|| time.assume_init()) }?;
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_leases_is_the_one_that_includes_suspend() {
        let before = OsClock.since_boot().unwrap().as_secs_f64();
        // The kernel reports CLOCK_BOOTTIME there, in hundredths of a second. Containers may shift it back to their own start.
        let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
        let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        let after = OsClock.since_boot().unwrap().as_secs_f64();
        assert!(before <= after && uptime <= after + 0.01, "{before}, {uptime}, {after}");
    }
}
