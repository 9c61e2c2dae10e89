//! What must be done from time to time: checkpoints, retention, flushes, removal of files.
//!
//! Every second the log directories say which logs need something. They know it from what the logs told them, so a tick
//! costs nothing for logs that nobody writes to.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use crate::config::{BrokerConfig, Layers};
use crate::env::Env;
use crate::replica::ReplicaManager;
use crate::types::Ms;

/// How often to look.
const TICK: Duration = Duration::from_secs(1);

/// Starts the ticks of a node. Each log directory has its own task, so one that hangs delays no other.
pub(super) fn start(
    env: &Env,
    config: &BrokerConfig,
    layers: &Arc<ArcSwap<Layers>>,
    replicas: &Arc<ReplicaManager>,
) {
    (0..replicas.logs().dirs().len()).for_each(|dir| start_dir(env, config, layers, replicas, dir));
}

fn start_dir(
    env: &Env,
    config: &BrokerConfig,
    layers: &Arc<ArcSwap<Layers>>,
    replicas: &Arc<ReplicaManager>,
    dir: usize,
) {
    let layers = Arc::clone(layers);
    let (tasks, clock) = (env.tasks.clone(), Arc::clone(&env.clock));
    let mut maintain = replicas.dir_maintenance(dir);
    let checkpoint_every = config.replica_high_watermark_checkpoint_interval_ms;
    let producers_every = Ms::from(config.producer_id_expiration_check_interval_ms);
    env.tasks.spawn("log maintenance", async move {
        // Not by the clock, which may be set back.
        let begun = Instant::now();
        let (mut next_checkpoint, mut next_expiry) = (checkpoint_every, producers_every);
        loop {
            tokio::time::sleep(TICK).await;
            let (now, passed) = (clock.now(), begun.elapsed().as_millis() as Ms);
            let checkpoint = passed >= next_checkpoint;
            if checkpoint {
                next_checkpoint = passed + checkpoint_every;
            }
            let expire = passed >= next_expiry;
            if expire {
                next_expiry = passed + producers_every;
            }
            let expire_after = layers.load().number("producer.id.expiration.ms");
            let work = move || {
                maintain(now, checkpoint, expire.then_some(expire_after));
                maintain
            };
            let Some(returned) = tasks.run_blocking(work).await else { return };
            maintain = returned;
        }
    });
}
