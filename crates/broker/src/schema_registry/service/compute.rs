//! Runs expensive jobs on a bounded number of threads.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::env::Tasks;
use crate::schema_registry::state::RegistryError;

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
        let Ok(permit) = timeout(QUEUE_TIMEOUT, Arc::clone(&self.threads).acquire_owned()).await else {
            let message =
                format!("The schema registry is overloaded: no thread was free for {QUEUE_TIMEOUT:?}");
            return Err(RegistryError::new(RegistryError::TIMEOUT, message));
        };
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
