//! Lets all requests that wait for the same records share one waiting Kafka request.
//!
//! A watcher only wakes the requests, and passes nothing on. Each then fetches with the rights and the quota of its own user. So a waiting
//! request needs no connection to a leader, and can be cancelled without losing acquired records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::call::{Call, PooledClient};
use super::limits::Quota;
use crate::admin::proxy::{Position, QueueTarget, ReadLimits, TopicRoute};
use crate::types::{NodeId, PartitionIndex, TopicId};

/// A watcher ends within this time of its last request.
const POLL_TIME: Duration = Duration::from_secs(5);

/// What requests wait for at one leader.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    Records { positions: Vec<Position>, read_committed: bool },
    Jobs { group: Arc<str>, partitions: Vec<PartitionIndex> },
}

type WatchKey = (TopicId, NodeId, Awaited);

/// Removing a sender wakes its receivers.
#[derive(Default)]
pub(super) struct Watchers(Mutex<BTreeMap<WatchKey, watch::Sender<()>>>);

/// Returns a leader that may have records or an error to report. It never returns if `awaited` is empty.
pub(super) async fn first_of(
    call: &Call,
    route: &Arc<TopicRoute>,
    awaited: Vec<(NodeId, Awaited)>,
) -> NodeId {
    if awaited.is_empty() {
        return std::future::pending().await;
    }
    let mut waits = Vec::new();
    for (leader, awaited) in awaited {
        let mut receiver = subscribe(call, route, (route.id, leader, awaited));
        waits.push(Box::pin(async move { (receiver.changed().await, leader).1 }));
    }
    select_all(waits).await.0
}

fn subscribe(call: &Call, route: &Arc<TopicRoute>, key: WatchKey) -> watch::Receiver<()> {
    let receiver = {
        let mut watchers = call.server.watchers.0.lock();
        if let Some(sender) = watchers.get(&key) {
            return sender.subscribe();
        }
        watchers.entry(key.clone()).or_default().subscribe()
    };
    let (server, route, client) =
        (Arc::clone(&call.server), Arc::clone(route), call.unchecked_client(Quota::Fetch));
    call.server.env.tasks.spawn("REST watcher", async move {
        loop {
            let has_news = Box::pin(poll(&client, &route, &key)).await || client.check_throttle().is_err();
            let mut watchers = server.watchers.0.lock();
            if has_news || watchers.get(&key).is_none_or(|it| it.receiver_count() == 0) {
                watchers.remove(&key);
                return;
            }
        }
    });
    receiver
}

/// Returns false if the leader has waited in vain.
async fn poll(client: &PooledClient, route: &TopicRoute, (_, leader, awaited): &WatchKey) -> bool {
    match awaited {
        Awaited::Records { positions, read_committed } => {
            let limits = ReadLimits {
                wait_ms: POLL_TIME.as_millis() as i32,
                bytes: 1,
                read_committed: *read_committed,
            };
            let Ok(results) = client.fetch(route, *leader, positions, limits).await else { return true };
            results.iter().any(|(_, result)| {
                !result.as_ref().is_ok_and(|it| it.records.as_ref().is_none_or(|it| it.is_empty()))
            })
        }
        Awaited::Jobs { group, partitions } => {
            let target = QueueTarget { group, route, leader: *leader, holder: "watcher" };
            client.await_available(target, partitions, POLL_TIME).await.unwrap_or(true)
        }
    }
}
