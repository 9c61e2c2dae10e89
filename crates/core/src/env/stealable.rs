//! Spawns tasks that another worker thread can take over as soon as they are woken.
//!
//! tokio puts a task that the running task has woken into the worker's LIFO slot, which other workers cannot steal from. If
//! the running task then computes for long, as the controller does for a large metadata change, a woken heartbeat waits
//! although another worker is idle. `Builder::disable_lifo_slot` prevents that, but it needs `--cfg tokio_unstable`, which
//! `cargo install` does not set.
//!
//! The slot holds one task, and the next one moves it to the stealable queue and wakes an idle worker. So every wake-up among
//! these tasks is followed by an empty task. That costs an allocation per wake-up and is not meant for the data path.
#![allow(clippy::disallowed_methods)] // This is the place the ban on spawning points to.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

use super::net::BoxFuture;

thread_local! {
    /// True while this thread polls a [`Stealable`]. A wake-up by a timer or a socket needs no help: the worker is free then.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
}

/// Spawns `work` on `runtime` such that it never waits in a LIFO slot behind another task spawned by this function.
pub fn spawn_stealable<F>(runtime: &Handle, work: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let work: BoxFuture<'static, F::Output> = Box::pin(work);
    if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        return runtime.spawn(work);
    }
    let task = runtime.spawn(Stealable { work, waker: None });
    vacate_lifo_slot();
    task
}

fn vacate_lifo_slot() {
    if IS_POLLING.get()
        && let Ok(runtime) = Handle::try_current()
    {
        runtime.spawn(async {});
    }
}

struct Stealable<T> {
    work: BoxFuture<'static, T>,
    /// Created at the first poll. A spawned task keeps its waker for life.
    waker: Option<Waker>,
}

impl<T> Future for Stealable<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Stealable { work, waker } = self.get_mut();
        let waker = waker.get_or_insert_with(|| Arc::new(VacatingWaker(cx.waker().clone())).into());
        // A panic leaves the flag set until the next poll, which costs only a few empty tasks.
        IS_POLLING.set(true);
        let polled = work.as_mut().poll(&mut Context::from_waker(waker));
        IS_POLLING.set(false);
        polled
    }
}

struct VacatingWaker(Waker);

impl Wake for VacatingWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.wake_by_ref();
        vacate_lifo_slot();
    }
}

/// Checks that a task goes on while the task that woke or spawned it blocks its worker thread.
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used)] // Only tests use it.
pub fn assert_stealable(spawn: fn(BoxFuture<'static, ()>)) {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use tokio::sync::oneshot;

    /// Only a failing test waits this long.
    const PATIENCE: Duration = Duration::from_secs(20);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    let _entered = runtime.enter();
    let (wake, mut woken) = oneshot::channel::<()>();
    let (waiting, is_waiting) = sync_channel(1);
    let (ran, has_run) = sync_channel(2);
    let ran_too = ran.clone();
    spawn(Box::pin(async move {
        std::future::poll_fn(|cx| {
            let polled = Pin::new(&mut woken).poll(cx).map(drop);
            let _ = waiting.try_send(());
            polled
        })
        .await;
        ran.send("woken").unwrap();
    }));
    is_waiting.recv().unwrap();
    // A task that is woken while it still runs does not enter the slot.
    while runtime.metrics().worker_park_unpark_count(0) & runtime.metrics().worker_park_unpark_count(1) & 1
        == 0
    {
        std::thread::yield_now();
    }
    let (report, reported) = sync_channel(1);
    spawn(Box::pin(async move {
        wake.send(()).unwrap();
        let first = has_run.recv_timeout(PATIENCE).ok();
        spawn(Box::pin(async move { ran_too.send("spawned").unwrap() }));
        report.send([first, has_run.recv_timeout(PATIENCE).ok()]).unwrap();
    }));
    assert_eq!(reported.recv().unwrap(), [Some("woken"), Some("spawned")]);
}
