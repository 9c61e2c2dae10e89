//! Measures free space and unopened logs in the background, because a disk may hang.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::api::Broker;
use crate::env::Env;
use crate::replica::Partition;

const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) struct Space {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

#[derive(Default)]
pub(super) struct Disks {
    spaces: Arc<Mutex<BTreeMap<String, Space>>>,
    unmeasured: Arc<watch::Sender<Vec<Arc<Partition>>>>,
}

impl Disks {
    pub(super) fn start(&self, env: &Env, broker: &Broker) {
        for dir in broker.config.all_directories() {
            let (disk, tasks, spaces) = (Arc::clone(&env.disk), env.tasks.clone(), Arc::clone(&self.spaces));
            let name = dir.display().to_string();
            let measure = move || {
                Some(Space {
                    free_bytes: disk.free_space(&dir).ok()?,
                    total_bytes: disk.total_space(&dir).ok()?,
                })
            };
            env.tasks.spawn("disk space", async move {
                while let Some(space) = tasks.run_blocking(measure.clone()).await {
                    match space {
                        Some(space) => spaces.lock().insert(name.clone(), space),
                        None => spaces.lock().remove(&name),
                    };
                    tokio::time::sleep(INTERVAL).await;
                }
            });
        }
        let (unmeasured, tasks) = (Arc::clone(&self.unmeasured), env.tasks.clone());
        env.tasks.spawn("log sizes", async move {
            while unmeasured.subscribe().wait_for(|partitions| !partitions.is_empty()).await.is_ok() {
                let partitions = unmeasured.send_replace(Vec::new());
                tasks.run_blocking(move || partitions.iter().for_each(|it| it.measure_unopened_log())).await;
            }
        });
    }

    pub(super) fn spaces(&self) -> BTreeMap<String, Space> {
        self.spaces.lock().clone()
    }

    /// Has these logs measured for later scrapes.
    pub(super) fn measure_logs(&self, partitions: Vec<Arc<Partition>>) {
        self.unmeasured.send_replace(partitions);
    }
}
