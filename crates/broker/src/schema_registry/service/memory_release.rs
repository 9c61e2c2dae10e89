//! Returns free memory to the operating system while large jobs run.
//!
//! The allocator retains free memory for up to a second, so the trees that jobs build one after another would add up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::env::Tasks;

/// A job that takes this long may have allocated megabytes. An ordinary schema takes far less time.
const LARGE_JOB: Duration = Duration::from_millis(20);
/// The shortest pause between two releases. Each one costs the whole process page faults, so all jobs share this limit.
const RELEASE_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct MemoryReleaser {
    tasks: Tasks,
    release: Box<dyn Fn() + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The start times of the running jobs. Each job occupies a thread of a bounded queue.
    running: Vec<Instant>,
    has_large_job_ended: bool,
    has_task: bool,
}

/// Counts as a running job until it is dropped.
pub(super) struct RunningJob<'a> {
    releaser: &'a MemoryReleaser,
    began: Instant,
}

impl MemoryReleaser {
    pub(super) fn new(tasks: &Tasks, release: impl Fn() + Send + Sync + 'static) -> Arc<MemoryReleaser> {
        Arc::new(MemoryReleaser { tasks: tasks.clone(), release: Box::new(release), state: Mutex::default() })
    }

    /// The job itself calls this, so that its time in a queue does not count, and the cancellation of its caller has no effect.
    pub(super) fn track_job(self: &Arc<Self>) -> RunningJob<'_> {
        let began = Instant::now();
        let had_task = {
            let mut state = self.state.lock();
            state.running.push(began);
            std::mem::replace(&mut state.has_task, true)
        };
        if !had_task {
            self.tasks.spawn("schema registry memory release", Arc::clone(self).release_until_idle());
        }
        RunningJob { releaser: self, began }
    }

    async fn release_until_idle(self: Arc<Self>) {
        loop {
            sleep(RELEASE_INTERVAL).await;
            let is_due = {
                let mut state = self.state.lock();
                if state.running.is_empty() && !state.has_large_job_ended {
                    state.has_task = false;
                    return;
                }
                std::mem::take(&mut state.has_large_job_ended)
                    || state.running.iter().any(|began| began.elapsed() >= LARGE_JOB)
            };
            if is_due {
                let this = Arc::clone(&self);
                self.tasks.run_blocking(move || (this.release)()).await;
            }
        }
    }
}

impl Drop for RunningJob<'_> {
    fn drop(&mut self) {
        let mut state = self.releaser.state.lock();
        let index = state.running.iter().position(|began| *began == self.began);
        state.running.swap_remove(index.expect("a running job is listed"));
        state.has_large_job_ended |= self.began.elapsed() >= LARGE_JOB;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a releaser, and the times of its releases in milliseconds.
    fn recording_releaser() -> (Arc<MemoryReleaser>, Arc<Mutex<Vec<u128>>>) {
        let (times, began) = (Arc::new(Mutex::new(Vec::new())), Instant::now());
        let recorded = Arc::clone(&times);
        let release = move || recorded.lock().push(began.elapsed().as_millis());
        (MemoryReleaser::new(&Tasks::simulated(), release), times)
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_jobs_share_one_rate_and_the_task_ends_after_them() {
        let (releaser, times) = recording_releaser();
        for _ in 0..2 {
            let mut jobs = Vec::new();
            for _ in 0..7 {
                jobs.push(releaser.track_job());
                sleep(Duration::from_millis(10)).await;
            }
            drop(jobs);
            sleep(Duration::from_millis(930)).await;
            assert_eq!(Arc::strong_count(&releaser), 1, "the task is still running");
        }
        assert_eq!(*times.lock(), [20, 40, 60, 80, 1020, 1040, 1060, 1080]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unbroken_series_of_small_jobs_releases_nothing() {
        let (releaser, times) = recording_releaser();
        for _ in 0..100 {
            let _job = releaser.track_job();
            sleep(LARGE_JOB / 4).await;
        }
        assert!(times.lock().is_empty());
    }
}
