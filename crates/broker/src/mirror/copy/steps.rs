//! Drives the leader's part of `Sealing`, `Fenced` and `Truncating`. Nothing here waits for the source.

use std::sync::Arc;
use std::time::Duration;

use super::led_partition::LedPartition;
use super::{Copier, LedTopic, Task};
use crate::schema::mirror::TopicState;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts a task that runs until every partition in one of these states is done.
pub(super) fn start(copier: &Arc<Copier>, topics: &[Arc<LedTopic>]) -> Option<Task> {
    let stepping = topics.iter().filter(|it| {
        matches!(it.mirrored.state, TopicState::Sealing | TopicState::Fenced | TopicState::Truncating)
    });
    let pending: Vec<_> = stepping.flat_map(|it| it.partitions.values().cloned()).collect();
    (!pending.is_empty()).then(|| copier.spawn("mirror switch", run(Arc::clone(copier), pending)))
}

async fn run(copier: Arc<Copier>, mut pending: Vec<Arc<LedPartition>>) {
    while !pending.is_empty() {
        let polling = Arc::clone(&copier);
        let poll = move || {
            pending.retain(|led| !step(&polling, led));
            pending
        };
        pending = copier.context.env.tasks.run_blocking(poll).await.unwrap_or_default();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns true if the partition needs no further poll. Blocks.
fn step(copier: &Copier, led: &LedPartition) -> bool {
    let state = led.lock();
    if state.done.is_some() {
        return true;
    }
    let (topic, leader_epoch) = (Arc::clone(&state.topic), state.leader_epoch);
    drop(state);
    let result = match topic.state {
        TopicState::Sealing => led.partition.seal_mirror(copier.context.env.clock.now()),
        TopicState::Fenced => led.partition.fence_mirror(),
        TopicState::Truncating => led.partition.truncate_mirror(),
        _ => return true,
    };
    let mut state = led.lock();
    if (state.topic.generation, state.leader_epoch) != (topic.generation, leader_epoch) {
        return true;
    }
    match result {
        Ok(done) => {
            state.done = done;
            state.clear_error();
        }
        Err(error) => state.back_off(&error.to_string(), copier.now()),
    }
    state.done.is_some()
}
