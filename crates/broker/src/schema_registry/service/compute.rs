//! Runs expensive jobs on a bounded number of threads.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::quotas::Tenant;
use crate::env::{Allocator, Tasks};
use crate::schema_registry::state::RegistryError;
use crate::security::lanes::Lanes;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// A job that takes this long may have allocated megabytes. An ordinary schema takes far less time.
const LARGE_JOB: Duration = Duration::from_millis(20);

pub(super) struct ComputeQueue {
    tasks: Tasks,
    threads: Arc<Semaphore>,
}

impl ComputeQueue {
    pub(super) fn new(tasks: &Tasks, threads: usize) -> ComputeQueue {
        ComputeQueue { tasks: tasks.clone(), threads: Arc::new(Semaphore::new(threads)) }
    }

    pub(super) async fn run<R: Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        let permit = acquire(Arc::clone(&self.threads)).await?;
        // The job owns the permit, because it keeps running if its caller is cancelled.
        let job = move || {
            let _permit = permit;
            job()
        };
        let result = self.tasks.run_blocking(job).await;
        let cause = "The request was aborted: the broker is stopping, or its log reports a panic";
        result.ok_or_else(|| RegistryError::new(RegistryError::STORE, cause))
    }

    /// Also releases the free memory of the whole process at intervals, while a large job runs and its caller waits. The allocator would
    /// retain it for up to a second, so the trees that a job builds one after another would add up.
    pub(super) async fn run_with_periodic_release<R: Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        let started = Arc::new(OnceLock::<Instant>::new());
        let start = Arc::clone(&started);
        let mut running = pin!(self.run(move || {
            start.get_or_init(Instant::now);
            job()
        }));
        loop {
            if let Ok(result) = timeout(LARGE_JOB, &mut running).await {
                return result;
            }
            if started.get().is_some_and(|it| it.elapsed() >= LARGE_JOB) {
                Allocator::release_now();
            }
        }
    }
}

/// A queue for the jobs of clients. No principal gets its last thread.
pub(super) struct SharedQueue {
    queue: ComputeQueue,
    lanes: Lanes,
}

impl SharedQueue {
    pub(super) fn new(tasks: &Tasks, threads_per_principal: usize) -> SharedQueue {
        SharedQueue {
            queue: ComputeQueue::new(tasks, threads_per_principal + 1),
            lanes: Lanes::new(threads_per_principal),
        }
    }

    /// Charges the job's time to `request_percentage`. A client over that quota waits first, and holds up its principal's other jobs.
    pub(super) async fn run<R: Send + 'static>(
        &self,
        tenant: &Tenant,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RegistryError> {
        let (lane, tenant) = (acquire(self.lanes.of(tenant.principal.text())).await?, tenant.clone());
        let throttle = tenant.record_cpu_time(Duration::ZERO);
        if !throttle.is_zero() {
            sleep(throttle).await;
        }
        let job = move || {
            let (_lane, began) = (lane, Instant::now());
            let result = releasing_memory(job);
            tenant.record_cpu_time(began.elapsed());
            result
        };
        self.queue.run_with_periodic_release(job).await
    }
}

/// Runs `job`, and releases the memory that a large one has freed. A registration parses its schema in several jobs on different
/// threads, whose peaks would otherwise add up.
pub(super) fn releasing_memory<R>(job: impl FnOnce() -> R) -> R {
    let began = Instant::now();
    let result = job();
    if began.elapsed() >= LARGE_JOB {
        Allocator::release_now();
    }
    result
}

async fn acquire(threads: Arc<Semaphore>) -> Result<OwnedSemaphorePermit, RegistryError> {
    timeout(QUEUE_TIMEOUT, threads.acquire_owned()).await.ok().and_then(Result::ok).ok_or_else(|| {
        let message = format!("The schema registry is overloaded: no thread was free for {QUEUE_TIMEOUT:?}");
        RegistryError::new(RegistryError::TIMEOUT, message)
    })
}
