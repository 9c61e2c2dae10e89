//! Runs expensive jobs on a bounded number of threads.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::memory_release::MemoryReleaser;
use super::quotas::Tenant;
use crate::env::Tasks;
use crate::schema_registry::state::RegistryError;
use crate::security::lanes::Lanes;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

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
}

/// A queue for the jobs of clients. No principal gets its last thread.
pub(super) struct SharedQueue {
    queue: ComputeQueue,
    lanes: Lanes,
    releaser: Arc<MemoryReleaser>,
}

impl SharedQueue {
    pub(super) fn new(
        tasks: &Tasks,
        threads_per_principal: usize,
        releaser: &Arc<MemoryReleaser>,
    ) -> SharedQueue {
        SharedQueue {
            queue: ComputeQueue::new(tasks, threads_per_principal + 1),
            lanes: Lanes::new(threads_per_principal),
            releaser: Arc::clone(releaser),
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
        let releaser = Arc::clone(&self.releaser);
        let job = move || {
            let (_lane, _running, began) = (lane, releaser.track_job(), Instant::now());
            let result = job();
            tenant.record_cpu_time(began.elapsed());
            result
        };
        self.queue.run(job).await
    }
}

async fn acquire(threads: Arc<Semaphore>) -> Result<OwnedSemaphorePermit, RegistryError> {
    timeout(QUEUE_TIMEOUT, threads.acquire_owned()).await.ok().and_then(Result::ok).ok_or_else(|| {
        let message = format!("The schema registry is overloaded: no thread was free for {QUEUE_TIMEOUT:?}");
        RegistryError::new(RegistryError::TIMEOUT, message)
    })
}
