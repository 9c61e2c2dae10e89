//! Runs a cleanup before the process exits on SIGINT, SIGTERM or SIGHUP, whose default action skips all destructors.

use std::io;
use std::sync::atomic::{AtomicI32, Ordering};
use std::thread;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The number of the signal that was received, or 0.
static RECEIVED: AtomicI32 = AtomicI32::new(0);

extern "C" fn record(signal: libc::c_int) {
    RECEIVED.store(signal, Ordering::Relaxed);
}

pub(super) fn is_interrupted() -> bool {
    RECEIVED.load(Ordering::Relaxed) != 0
}

/// Installs the handlers. The result of `cleanup` is never dropped, so a lock that it holds keeps other threads out until the exit.
pub(super) fn on_interrupt<T: 'static>(cleanup: fn() -> T) -> io::Result<()> {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores to an atomic, which is async-signal-safe.
        if unsafe { libc::signal(signal, record as *const () as libc::sighandler_t) } == libc::SIG_ERR {
            return Err(io::Error::last_os_error());
        }
    }
    thread::spawn(move || {
        while !is_interrupted() {
            thread::sleep(POLL_INTERVAL);
        }
        let _held = cleanup();
        std::process::exit(128 + RECEIVED.load(Ordering::Relaxed));
    });
    Ok(())
}
