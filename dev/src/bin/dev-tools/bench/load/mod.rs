//! The loads: what a client does to a broker, and what it checks while it does.

pub(crate) mod commits;
pub(crate) mod connect;
pub(crate) mod external;
pub(crate) mod fetch;
pub(crate) mod fixed_rate;
pub(crate) mod latency;
pub(crate) mod members;
pub(crate) mod produce;
pub(crate) mod queue;
pub(crate) mod rest_produce;
pub(crate) mod rest_readers;
pub(crate) mod scatter;
pub(crate) mod skewed;
pub(crate) mod transactions;

use std::io;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// What a check found wrong: the run does not count.
fn wrong(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// The result of a thread; its panic is an error like others.
fn joined<T>(thread: JoinHandle<io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|_| Err(wrong("a thread of the load panicked")))
}

pub(super) fn sleep_until(when: Instant) {
    let left = when.saturating_duration_since(Instant::now());
    if left > Duration::ZERO {
        std::thread::sleep(left);
    }
}

/// Lets timers of this thread, and of those it starts, fire on time: 50 us late is the kernel's default.
pub(super) fn fire_on_time() {
    let slack = std::num::NonZeroU64::new(1);
    let _ = rustix::thread::set_current_timer_slack(slack); // Late timers are measured and shown.
}
