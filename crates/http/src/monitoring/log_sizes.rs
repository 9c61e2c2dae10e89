//! Measures unopened logs in the background, because a disk may hang.

use std::sync::Arc;

use tokio::sync::watch;

use crate::env::Env;
use crate::replica::Partition;

#[derive(Default)]
pub(super) struct LogSizes {
    unmeasured: Arc<watch::Sender<Vec<Arc<Partition>>>>,
}

impl LogSizes {
    pub(super) fn start(&self, env: &Env) {
        let (unmeasured, tasks) = (Arc::clone(&self.unmeasured), env.tasks.clone());
        env.tasks.spawn("log sizes", async move {
            while unmeasured.subscribe().wait_for(|partitions| !partitions.is_empty()).await.is_ok() {
                let partitions = unmeasured.send_replace(Vec::new());
                tasks.run_blocking(move || partitions.iter().for_each(|it| it.measure_unopened_log())).await;
            }
        });
    }

    /// Has these logs measured for later scrapes.
    pub(super) fn measure(&self, partitions: Vec<Arc<Partition>>) {
        self.unmeasured.send_replace(partitions);
    }
}
