//! Produces to mirrored topics: rejected, forwarded to the source, or held during a switch.
//!
//! Each partition with such produces has a [`queue`], which decides their order and outcome. A mirror's [`route`] finds the source's
//! leaders, and a [`sender`] for each leader combines the batches of all partitions. See `docs/architecture/mirror-log.md`.

mod batch;
mod producers;
mod queue;
mod recent;
mod route;
mod sender;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use self::batch::QueuedBatch;
pub(crate) use self::batch::{Outcome, ProducedBatch, timed_out};
use self::queue::PartitionQueue;
use self::recent::RecentBatches;
use self::route::Route;
use super::MirrorContext;
use crate::config::memory::Budget;
use crate::replica::{AppendError, Partition};
use crate::schema::mirror::{MirroredTopic, TopicState};
use crate::schema::restore::being_restored;
use crate::types::{ErrorCode, FastMap, PartitionIndex, TopicId};
use crate::wire::batch::BatchHeader;

/// The most memory for the queued batches of one mirror on a broker.
const MEMORY_BYTES: usize = 64 << 20;
/// What a queued batch is charged besides its records.
const BATCH_OVERHEAD_BYTES: usize = 1024;
/// During a switch, a queue has batches from two budgets.
const BATCHES_MAX: usize = 2 * MEMORY_BYTES / BATCH_OVERHEAD_BYTES;

type PartitionKey = (TopicId, PartitionIndex);

fn key_of(partition: &Partition) -> PartitionKey {
    (partition.topic_id(), partition.index())
}

pub struct Forwarder {
    context: Arc<MirrorContext>,
    /// The size of each mirror's budget in `memory`.
    budget_bytes: usize,
    memory: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    queues: RwLock<FastMap<PartitionKey, QueueHandle>>,
    /// Spares ordinary produces the lock of `queues`.
    has_queues: AtomicBool,
    routes: Mutex<BTreeMap<String, Arc<Route>>>,
    route_added: Notify,
    recent: Mutex<RecentBatches>,
}

struct QueueHandle {
    batches: mpsc::Sender<Box<QueuedBatch>>,
    is_sending: Arc<AtomicBool>,
}

impl Forwarder {
    pub(crate) fn new(context: Arc<MirrorContext>) -> Arc<Forwarder> {
        Arc::new(Forwarder {
            budget_bytes: context
                .cluster
                .layers
                .load()
                .memory_budgets()
                .bytes(Budget::MirrorForwarding)
                .min(MEMORY_BYTES),
            context,
            memory: Mutex::default(),
            queues: RwLock::default(),
            has_queues: AtomicBool::new(false),
            routes: Mutex::default(),
            route_added: Notify::new(),
            recent: Mutex::default(),
        })
    }

    /// Closes the connections of mirrors that have stopped forwarding or have new settings.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut images = self.context.images();
        loop {
            let has_routes = !self.routes.lock().is_empty();
            tokio::select! {
                biased;
                () = self.route_added.notified() => {}
                Ok(()) = images.changed(), if has_routes => {}
            }
            let image = self.context.image();
            let forwards =
                |topic: &MirroredTopic| matches!(topic.state, TopicState::Forwarding | TopicState::Draining);
            self.routes.lock().retain(|mirror, route| {
                let is_needed = route.is_current(&image)
                    && image.mirrored_topics().any(|it| it.mirror == *mirror && forwards(&it));
                if !is_needed {
                    route.retire();
                }
                is_needed
            });
            if !image.mirrored_topics().any(|it| forwards(&it)) {
                *self.recent.lock() = RecentBatches::default();
            }
        }
    }

    /// True if no batch of the partition is in flight to the source. Once the partition has left `Forwarding`, that stays so.
    pub fn is_idle(&self, topic: TopicId, partition: PartitionIndex) -> bool {
        self.queues
            .read()
            .get(&(topic, partition))
            .is_none_or(|queue| !queue.is_sending.load(Ordering::SeqCst))
    }

    /// True if this broker has recently sent the batch to the source.
    pub fn was_forwarded(&self, topic: TopicId, partition: PartitionIndex, header: BatchHeader<'_>) -> bool {
        self.recent.lock().contains((topic, partition), header)
    }

    /// True if the partition is mirrored, or still has held batches that a direct append would overtake.
    #[inline]
    pub fn handles(&self, partition: &Partition) -> bool {
        partition.mirrored().is_some()
            || (self.has_queues.load(Ordering::SeqCst) && self.queues.read().contains_key(&key_of(partition)))
    }

    /// Fails if the batch can be neither forwarded nor held.
    pub fn admit(&self, partition: &Partition, records: &[u8]) -> Result<(), AppendError> {
        if !partition.is_leader() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        partition.mirrored().map_or(Ok(()), |topic| self.check_state(partition, &topic, records))
    }

    fn check_state(
        &self,
        partition: &Partition,
        topic: &MirroredTopic,
        records: &[u8],
    ) -> Result<(), AppendError> {
        if topic.restore.is_some() {
            let message = Some(being_restored(partition.topic()));
            return Err(AppendError { message, ..ErrorCode::PolicyViolation.into() });
        }
        let why = match (topic.state, BatchHeader::new(records)) {
            (TopicState::Forwarding, Some(header)) if header.is_transactional() => {
                "transactions cannot be forwarded. Start this producer here after the promotion"
            }
            (TopicState::Forwarding, Some(header))
                if (0..self.context.image().producer_ids_before_mirroring())
                    .contains(&header.producer_id()) =>
            {
                "this producer's id is older than the mirror, and may be in use at the source. Restart the producer"
            }
            (
                TopicState::Forwarding | TopicState::Draining | TopicState::Sealing | TopicState::Stopped,
                _,
            ) => return Ok(()),
            (TopicState::Mirroring, _) => {
                "it is read-only. Write to the source cluster, turn on forwarding, or promote the topic"
            }
            (TopicState::Paused | TopicState::Failed | TopicState::Fenced | TopicState::Truncating, _) => {
                "it is read-only. Write to the source cluster"
            }
        };
        let message = format!(
            "Topic {} is {} in mirror {}: {why}",
            partition.topic(),
            topic.state.name(),
            topic.mirror
        );
        Err(AppendError { message: Some(message), ..ErrorCode::PolicyViolation.into() })
    }

    /// The memory to reserve for `batch`. A batch above the budget takes all of it.
    pub(crate) fn memory_bytes(&self, batch: &ProducedBatch<'_>) -> usize {
        batch.memory_bytes().min(self.budget_bytes)
    }

    /// The budget for [`Forwarder::memory_bytes`]. Each mirror has its own, so that a dead source cannot block the others.
    /// Stopped topics share one.
    pub fn memory(&self, partition: &Partition) -> Arc<Semaphore> {
        let topic = partition.mirrored();
        let mirror = topic.as_ref().map_or("", |it| it.mirror.as_str());
        let mut budgets = self.memory.lock();
        if let Some(budget) = budgets.get(mirror) {
            return Arc::clone(budget);
        }
        // Every permit holds a reference, so this removes only unused budgets.
        budgets.retain(|_, it| Arc::strong_count(it) > 1);
        let budget = Arc::new(Semaphore::new(self.budget_bytes));
        budgets.insert(mirror.to_owned(), Arc::clone(&budget));
        budget
    }

    /// Queues a batch behind the partition's earlier ones. It is carried out even if the receiver is dropped.
    pub(crate) fn submit(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        batch: ProducedBatch<'_>,
        memory: OwnedSemaphorePermit,
        deadline: Instant,
    ) -> oneshot::Receiver<Outcome> {
        let (batch, outcome) = QueuedBatch::new(batch, Arc::clone(partition), memory, deadline);
        let mut queues = self.queues.write();
        self.has_queues.store(true, Ordering::SeqCst);
        let handle = queues.entry(key_of(partition)).or_insert_with(|| {
            let (batches, inbox) = mpsc::channel(BATCHES_MAX);
            let is_sending = Arc::new(AtomicBool::new(false));
            let queue = PartitionQueue::new(Arc::clone(self), Arc::clone(partition), Arc::clone(&is_sending));
            self.context.env.tasks.spawn("mirror-produce-queue", queue.run(inbox));
            QueueHandle { batches, is_sending }
        });
        // The memory limit keeps the channel from filling up, so this fails only at shutdown.
        drop(handle.batches.try_send(Box::new(batch)));
        outcome
    }

    /// Removes a finished queue. False if another batch has arrived.
    fn retire(&self, partition: &Partition, inbox: &mpsc::Receiver<Box<QueuedBatch>>) -> bool {
        let mut queues = self.queues.write();
        let is_empty = inbox.is_empty();
        if is_empty {
            queues.remove(&key_of(partition));
            self.has_queues.store(!queues.is_empty(), Ordering::SeqCst);
        }
        is_empty
    }

    fn route(&self, mirror: &str) -> Option<Arc<Route>> {
        let mut routes = self.routes.lock();
        if !routes.contains_key(mirror) {
            routes.insert(mirror.to_owned(), Route::start(&self.context, mirror)?);
            self.route_added.notify_one();
        }
        routes.get(mirror).cloned()
    }
}
