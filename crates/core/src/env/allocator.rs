//! The global allocator of the `ottla` binary.

use std::alloc::{GlobalAlloc, Layout};
use std::sync::Arc;
use std::time::Duration;

use mimalloc::MiMalloc;
use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use tokio::time::Instant;

/// mimalloc, for use as the global allocator.
pub struct Allocator;

unsafe extern "C" {
    fn mi_collect(force: bool);
}

/// The time between two releases of free memory.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);
/// A runtime is idle if all its workers together were busy for less than this in an interval.
const IDLE_BUSY_MAX: Duration = Duration::from_secs(1);
/// How long a worker waits for the others to wake up. A request that arrives meanwhile is delayed by at most this.
const GATHER_MAX: Duration = Duration::from_millis(2);

impl Allocator {
    /// Returns the free memory of the workers of `runtime` to the operating system for as long as it runs. It needs timers.
    ///
    /// mimalloc frees a thread's pages, and purges them, only while that thread allocates a lot. An idle node would keep its peak size.
    #[doc(hidden)]
    pub fn release_periodically(runtime: &Handle) {
        let (handle, metrics) = (runtime.clone(), runtime.metrics());
        let busy = move || {
            (0..metrics.num_workers()).map(|it| metrics.worker_total_busy_duration(it)).sum::<Duration>()
        };
        runtime.spawn(async move {
            loop {
                let before = busy();
                tokio::time::sleep(RELEASE_INTERVAL).await;
                if busy().saturating_sub(before) < IDLE_BUSY_MAX {
                    on_every_worker(&handle, GATHER_MAX, release_free_pages);
                } else {
                    release_free_pages();
                }
            }
        });
    }

    /// Returns the free memory of the whole process to the operating system now, except the pages that other threads still own.
    /// mimalloc would keep it for a second or longer. Any thread that reuses the memory incurs page faults, so callers limit their rate.
    #[doc(hidden)]
    pub fn release_now() {
        // mimalloc ignores the call on a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        release_free_pages();
    }
}

/// Releases the empty pages of this thread, and purges those that any thread has released.
fn release_free_pages() {
    // SAFETY: any thread may call it at any time.
    unsafe { mi_collect(true) }
}

/// Runs `call` on each worker that starts within `wait_max`. tokio cannot address a worker, so each task occupies one until all have one.
fn on_every_worker(runtime: &Handle, wait_max: Duration, call: impl Fn() + Clone + Send + 'static) {
    let workers = runtime.metrics().num_workers();
    let missing = Arc::new((Mutex::new(workers), Condvar::new()));
    let deadline = (Instant::now() + wait_max).into_std();
    for _ in 0..workers {
        let (missing, call) = (Arc::clone(&missing), call.clone());
        runtime.spawn(async move {
            let (mut count, all_started) = (missing.0.lock(), &missing.1);
            *count -= 1;
            if *count == 0 {
                all_started.notify_all();
            }
            all_started.wait_while_until(&mut count, |count| *count > 0, deadline);
            drop(count);
            call();
        });
    }
}

// SAFETY: every call is passed on to mimalloc unchanged.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc_zeroed`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`, and mimalloc allocated the block.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `realloc`, and mimalloc allocated the block.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_sleeping_worker_is_reached() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(5).build().unwrap();
        let (sender, threads) = std::sync::mpsc::sync_channel(5);
        let call = move || {
            release_free_pages();
            sender.send(format!("{:?}", std::thread::current().id())).unwrap();
        };
        runtime.spawn(async { on_every_worker(&Handle::current(), Duration::from_secs(30), call) });
        assert_eq!(threads.iter().collect::<BTreeSet<_>>().len(), 5);
    }
}
