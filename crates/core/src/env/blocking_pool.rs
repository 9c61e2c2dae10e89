//! Keeps tokio's pool for blocking calls working during a shortage of threads.
//!
//! While the pool has a thread, tokio queues a call for which it cannot create another. Without one it drops the call and panics, which
//! would end the calling task for good.
#![allow(clippy::disallowed_methods)] // This is the place the bans point to.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::shortage::Shortage;

/// After this an idle thread exits. tokio uses idle threads in turn, so after a burst it keeps one for each call within this time.
#[doc(hidden)]
pub const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_secs(2);
/// Shorter than [`BLOCKING_THREAD_IDLE_MAX`].
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(1500);
/// Each failed attempt prints tokio's panic message.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps one thread in the pool for as long as the runtime runs.
pub(super) fn keep_one_thread(runtime: &Handle) {
    runtime.spawn(async {
        loop {
            queue(&Handle::current(), || {});
            sleep(KEEP_ALIVE_INTERVAL).await;
        }
    });
}

/// Queues `call`. If the pool has no thread, it runs as soon as one can be created.
pub(super) fn start(runtime: &Handle, call: impl FnOnce() + Send + 'static) {
    let call = Mutex::new(Some(call));
    let shared = move || {
        let call = call.lock().take();
        call.expect("tokio runs only the attempt that it accepts")();
    };
    start_shared(runtime, Arc::new(shared));
}

/// The call is shared, so that it survives an attempt that tokio drops. It is not generic, so that tokio's task machinery is compiled once.
fn start_shared(runtime: &Handle, call: Arc<dyn Fn() + Send + Sync>) {
    let attempt = move |runtime: &Handle| {
        let call = Arc::clone(&call);
        queue(runtime, move || call())
    };
    if attempt(runtime) {
        return;
    }
    runtime.spawn(async move {
        loop {
            Shortage::Threads.report();
            sleep(RETRY_INTERVAL).await;
            if attempt(&Handle::current()) {
                return;
            }
        }
    });
}

/// [`start`] with a receiver for the result, which fails if `call` panics or the runtime shuts down.
pub(super) fn run<R: Send + 'static>(
    runtime: &Handle,
    call: impl FnOnce() -> R + Send + 'static,
) -> oneshot::Receiver<R> {
    let (sender, result) = oneshot::channel();
    start(runtime, move || drop(sender.send(call())));
    result
}

/// Runs a call that blocks, in a task that cannot await. Another thread takes over the other tasks of this one meanwhile.
pub fn block_in_place<R>(call: impl FnOnce() -> R) -> R {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

fn queue(runtime: &Handle, call: impl FnOnce() + Send + 'static) -> bool {
    catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(call)))).is_ok()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_call_runs_once_a_thread_can_be_created() {
        let attempts = AtomicU32::new(0);
        // tokio asks for the name where it creates the thread.
        let name = move || {
            assert!(attempts.fetch_add(1, Ordering::Relaxed) > 0, "no thread is available");
            "blocking".to_owned()
        };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().thread_name_fn(name).build().unwrap();
        assert_eq!(runtime.block_on(run(runtime.handle(), || 7)), Ok(7));
    }
}
