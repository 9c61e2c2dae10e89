//! Combines the fetches of [`super::handover`] into one request for each broker. A controlled shutdown hands over thousands of partitions
//! at once, and a round trip for each would keep the last of them without a leader for seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::env::Tasks;
use crate::replica::following::leader_endpoint::{
    FetchedFrom, FetchedPartition, FollowerFetchRequest, LeaderEndpoint,
};
use crate::types::{Ms, NodeId, PartitionIndex, TopicId};

/// How long a new leader waits for each response of the previous one, and the previous one for the next request.
pub(super) const RESPONSE_WAIT: Duration = Duration::from_secs(3);
/// A response has to arrive within [`RESPONSE_WAIT`] on a congested link too.
const RESPONSE_BYTES_MAX: i32 = 1 << 20;

type Queue = BTreeMap<(TopicId, PartitionIndex), (FetchedFrom, oneshot::Sender<FetchedPartition>)>;

/// The handovers of a broker.
#[derive(Default)]
pub(in crate::replica) struct HandoverFetches {
    /// The partitions for the next request to each broker. A broker has an entry for as long as a task sends requests to it.
    queues: Mutex<BTreeMap<NodeId, Queue>>,
    /// When a new leader last read from this broker.
    last_read: AtomicI64,
}

impl HandoverFetches {
    pub(in crate::replica) fn note_read(&self, now: Ms) {
        self.last_read.store(now, Ordering::Relaxed);
    }

    pub(super) fn last_read(&self) -> Ms {
        self.last_read.load(Ordering::Relaxed)
    }

    /// Adds a partition to the next request to `node`. The receiver fails if that request does.
    pub(super) fn fetch(
        self: &Arc<Self>,
        tasks: &Tasks,
        (node, endpoint): &(NodeId, Arc<dyn LeaderEndpoint>),
        from: FetchedFrom,
    ) -> oneshot::Receiver<FetchedPartition> {
        let (sender, receiver) = oneshot::channel();
        let mut queues = self.queues.lock();
        if !queues.contains_key(node) {
            tasks.spawn("handover fetches", Arc::clone(self).send_requests(*node, Arc::clone(endpoint)));
        }
        queues.entry(*node).or_default().insert((from.topic_id, from.partition), (from, sender));
        receiver
    }

    async fn send_requests(self: Arc<Self>, node: NodeId, endpoint: Arc<dyn LeaderEndpoint>) {
        while let Some(mut waiting) = self.take(node) {
            let request = FollowerFetchRequest {
                session_id: 0,
                session_epoch: -1,
                wait_ms_max: 0,
                bytes_min: 1,
                bytes_max: RESPONSE_BYTES_MAX,
                partitions: waiting.values().map(|(from, _)| from.clone()).collect(),
                forgotten: Vec::new(),
            };
            let Ok(Ok(response)) = timeout(RESPONSE_WAIT, endpoint.fetch(&request)).await else { continue };
            for fetched in response.partitions {
                if let Some((_, sender)) = waiting.remove(&(fetched.topic_id, fetched.partition)) {
                    let _handover_has_ended = sender.send(fetched);
                }
            }
        }
    }

    /// Returns `None`, and removes the queue, if it is empty.
    fn take(&self, node: NodeId) -> Option<Queue> {
        let mut queues = self.queues.lock();
        let queue = queues.remove(&node).filter(|queue| !queue.is_empty())?;
        queues.insert(node, Queue::new());
        Some(queue)
    }
}
