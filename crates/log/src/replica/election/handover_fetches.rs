//! Combines the fetches of [`super::handover`] into one request for each broker. A controlled shutdown hands over thousands of partitions
//! at once, and a round trip for each would keep the last of them without a leader for seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::env::Tasks;
use crate::replica::following::leader_endpoint::{
    FetchedFrom, FetchedPartition, FollowerFetchRequest, LeaderEndpoint,
};
use crate::replica::stream::delay_window::{DelayWindow, Delivery};
use crate::types::{Ms, NodeId, PartitionIndex, TopicId};

/// How long a new leader waits for each response of the previous one, and the previous one for the next request, besides the time that
/// the records take at [`BYTES_PER_MS_MIN`].
pub(super) const RESPONSE_WAIT: Duration = Duration::from_secs(3);
/// Acknowledged records are lost if a response times out, so it may take as long as on a link of 2 Mbit/s.
const BYTES_PER_MS_MIN: u64 = 250;
/// Responses are sized to take this long, which is many round trips even on a long link.
const RESPONSE_TIME: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MIN: u64 = 256 << 10;
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

/// The `bytes_max` of each fetch is the largest batch that it may return, or zero if it returns no records.
type Queue = BTreeMap<(TopicId, PartitionIndex), (FetchedFrom, oneshot::Sender<FetchedPartition>)>;

/// The handovers of a broker.
#[derive(Default)]
pub(in crate::replica) struct HandoverFetches {
    /// The partitions for the next request to each broker. A broker has an entry for as long as a task sends requests to it.
    queues: Mutex<BTreeMap<NodeId, Queue>>,
    /// The size of each broker's next response, and when its last one arrived.
    response_sizes: Mutex<BTreeMap<NodeId, (DelayWindow, Instant)>>,
    /// When the response in flight from each broker times out, if it has records.
    transfer_deadlines: Mutex<BTreeMap<NodeId, Instant>>,
    /// When the last response to a new leader has arrived there at the latest.
    last_read: AtomicI64,
}

impl HandoverFetches {
    /// Records that a new leader has read from this broker, and gets a response of up to `bytes`.
    pub(in crate::replica) fn note_read(&self, now: Ms, bytes: u32) {
        self.last_read.fetch_max(now + (u64::from(bytes) / BYTES_PER_MS_MIN) as Ms, Ordering::Relaxed);
    }

    /// True while records from `node` are under way. Its other fetches wait behind them.
    pub(super) fn is_transferring(&self, node: NodeId) -> bool {
        self.transfer_deadlines.lock().get(&node).is_some_and(|deadline| Instant::now() < *deadline)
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
            let sent_at = Instant::now();
            let mut size = self.take_response_size(node, sent_at);
            let bytes_max = size.bytes() as u32;
            let request = FollowerFetchRequest {
                session_id: 0,
                session_epoch: -1,
                wait_ms_max: 0,
                bytes_min: 1,
                bytes_max: bytes_max.cast_signed(),
                partitions: waiting
                    .values()
                    .map(|(from, _)| FetchedFrom { bytes_max, ..from.clone() })
                    .collect(),
                forgotten: Vec::new(),
            };
            let mut deadline = sent_at + RESPONSE_WAIT;
            if let Some(batch) = waiting.values().map(|(from, _)| from.bytes_max).max().filter(|it| *it > 0) {
                deadline += Duration::from_millis(u64::from(batch.max(bytes_max)) / BYTES_PER_MS_MIN);
                self.transfer_deadlines.lock().insert(node, deadline);
            }
            let Ok(Ok(response)) = timeout_at(deadline, endpoint.fetch(&request)).await else {
                self.transfer_deadlines.lock().remove(&node);
                continue;
            };
            // The fetches that have waited behind this response get their own time.
            self.transfer_deadlines
                .lock()
                .entry(node)
                .and_modify(|it| *it = (*it).min(Instant::now() + RESPONSE_WAIT));
            let in_flight = response.partitions.iter().map(|it| it.records.len() as u64).sum();
            size.on_delivery(Delivery { sent_at, in_flight }, RESPONSE_TIME, Instant::now());
            self.response_sizes.lock().insert(node, (size, Instant::now()));
            for fetched in response.partitions {
                if let Some((_, sender)) = waiting.remove(&(fetched.topic_id, fetched.partition)) {
                    let _handover_has_ended = sender.send(fetched);
                }
            }
        }
    }

    /// The size begins at the minimum again after a failure or a pause, because the load on the link may have changed.
    fn take_response_size(&self, node: NodeId, now: Instant) -> DelayWindow {
        match self.response_sizes.lock().remove(&node) {
            Some((size, at)) if now < at + RESPONSE_WAIT => size,
            _ => DelayWindow::new(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MIN..=RESPONSE_BYTES_MAX),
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
