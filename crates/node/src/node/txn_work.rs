//! Does in the world what transaction coordinators want done: has markers written to the partitions of transactions that
//! end, and gets producer ids.
//!
//! Each led partition of `__transaction_state` has a worker. It asks its shard for work, and says what is done; what is not
//! done when it dies, or when the shard could not write down that it is, the shard gives out again. Markers for partitions
//! that this broker leads are written at once. For other brokers, what several workers have for one goes in one request;
//! one at a time is under way to each broker.
//!
//! Before work is given out again, nothing of it may be under way any more: an end that comes late could end the next
//! transaction of a producer whose transactions do not have epochs of their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::{ProducerId as WireProducerId, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::api::Broker;
use crate::api::transactions::write_markers;
use crate::client::Backoff;
use crate::coordinator::runtime::Refused;
use crate::coordinator::shard::Producer;
use crate::coordinator::txn::command::{Markers, MarkersWritten, Work};
use crate::coordinator::txn::pending::{self, route};
use crate::coordinator::txn::state::Partitions;
use crate::coordinator::txn::{Command, EPOCH_MAX, Reply};
use crate::metadata::MetadataImage;
use crate::schema::api::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::schema::api::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use crate::types::{
    CollectBTree, ErrorCode, LeaderEpoch, NodeId, PartitionIndex, Rng, TopicName, TransactionVersion,
};

/// The version of WriteTxnMarkers that brokers use.
const VERSION: i16 = 2;
/// The lane of these calls.
const LANE: &str = "transaction-markers";
/// How long one broker may take to answer, replicas included, before its partitions may be led elsewhere by now. It waits for replicas a
/// little less than that.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How often a request without a response is checked for markers that were sent elsewhere.
const ABANDONED_CHECK: Duration = Duration::from_millis(250);
/// Markers that wait for one broker; further ones wait to wait.
const QUEUED_MAX: usize = 1024;
/// The first wait before a marker that could not be written is tried again.
const RETRY_FIRST: Duration = Duration::from_millis(10);
/// The longest.
const RETRY_MAX: Duration = Duration::from_millis(500);
/// How long a worker rests before it asks a shard again that could not answer.
const REST: Duration = Duration::from_millis(50);

/// The workers of one broker.
pub(super) struct TxnWorkers {
    channels: Arc<MarkerChannels>,
    running: Mutex<BTreeMap<PartitionIndex, (LeaderEpoch, CancellationToken)>>,
    rng: Mutex<Rng>,
}

impl TxnWorkers {
    /// Nobody works yet.
    pub(super) fn new(broker: &Arc<Broker>, rng: Rng) -> TxnWorkers {
        let channels = MarkerChannels { broker: Arc::clone(broker), queues: Mutex::default() };
        TxnWorkers { channels: Arc::new(channels), running: Mutex::default(), rng: Mutex::new(rng) }
    }

    /// This broker coordinates `partition` in `epoch`.
    fn begin(&self, partition: PartitionIndex, epoch: LeaderEpoch) {
        let stop = CancellationToken::new();
        let mut running = self.running.lock();
        if let Some((known, before)) = running.get(&partition) {
            if *known >= epoch {
                return;
            }
            before.cancel();
        }
        running.insert(partition, (epoch, stop.clone()));
        drop(running);
        let rng = Mutex::new(self.rng.lock().split());
        let worker = Worker { channels: Arc::clone(&self.channels), partition, epoch, rng };
        self.channels.broker.tasks.spawn("transaction worker", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = worker.run() => {}
            }
        });
    }

    /// This broker does not coordinate `partition` any more.
    fn end(&self, partition: PartitionIndex, epoch: Option<LeaderEpoch>) {
        let mut running = self.running.lock();
        if running.get(&partition).is_some_and(|(known, _)| epoch.is_none_or(|epoch| *known < epoch))
            && let Some((_, stop)) = running.remove(&partition)
        {
            stop.cancel();
        }
    }

    /// Follows who coordinates what: after the coordinator itself, which works only when it is asked to.
    pub(super) fn follow(&self, partition: PartitionIndex, led: bool, epoch: Option<LeaderEpoch>) {
        match epoch {
            Some(epoch) if led => self.begin(partition, epoch),
            epoch => self.end(partition, epoch),
        }
    }
}

/// Does the work of one shard in one of its lives.
struct Worker {
    channels: Arc<MarkerChannels>,
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    rng: Mutex<Rng>,
}

impl Worker {
    /// Works until its task is ended, as it is once this broker does not coordinate the partition any more. A refusal does
    /// not say that: a shard that is not certain to lead refuses as well, and may be certain again in a moment.
    async fn run(self) {
        loop {
            self.work().await;
            sleep(REST).await;
        }
    }

    async fn ask(&self, command: Command) -> Result<Reply, Refused> {
        self.channels.broker.transactions.request(self.partition, command).await
    }

    /// Works until something goes wrong. Nothing is under way when it returns.
    async fn work(&self) {
        let stop = CancellationToken::new();
        let mut under_way = FuturesUnordered::new();
        let mut goes_well = true;
        let mut more = Box::pin(self.ask(Command::Work { anew: true }));
        while goes_well {
            tokio::select! {
                biased;
                Some(done) = under_way.next() => goes_well = matches!(done, Ok(())),
                work = &mut more => {
                    let work = match work {
                        Ok(Reply::Work(work)) => work,
                        Ok(other) => {
                            tracing::error!(?other, "Unexpected reply from the transaction coordinator");
                            Vec::new()
                        }
                        Err(_refused) => break,
                    };
                    under_way.extend(work.into_iter().map(|work| self.carry_out(work, stop.clone())));
                    more = Box::pin(self.ask(Command::Work { anew: false }));
                }
            }
        }
        stop.cancel();
        while under_way.next().await.is_some() {}
    }

    async fn carry_out(&self, work: Work, stop: CancellationToken) -> Result<(), Refused> {
        match work {
            Work::WriteMarkers(markers) => self.write(markers, stop).await,
            Work::GetProducerIds(count) => {
                let broker = &self.channels.broker;
                let mut ids = Vec::new();
                let mut failed = None;
                while ids.len() < count && failed.is_none() {
                    match broker.producer_ids.next(broker).await {
                        Ok(id) => ids.push(id),
                        Err(error) => failed = Some(error),
                    }
                }
                self.ask(Command::ProducerIds(failed.map_or(Ok(ids), Err))).await?;
                Ok(())
            }
        }
    }

    /// Has the markers of one transaction written.
    ///
    /// A partition that has heard of a later epoch of the producer refuses them. That cannot be while all follow the rules, so the
    /// coordinator has lost the end of its log, as by a loss of power where replicas need not sync. What the producer has open there is of
    /// a transaction that nobody knows any more: it is aborted, in the highest epoch, which no producer can have.
    async fn write(&self, markers: Markers, stop: CancellationToken) -> Result<(), Refused> {
        let ahead = self.write_to(&markers, &stop).await?;
        if ahead.is_empty() || stop.is_cancelled() {
            return Ok(());
        }
        tracing::warn!(producer = ?markers.producer, "Partitions {ahead:?} have a newer producer epoch for transactional id {} than its coordinator", markers.id);
        let producer = Producer { epoch: EPOCH_MAX, ..markers.producer };
        let (version, partitions) = (TransactionVersion::V0, Arc::new(ahead));
        let last = Markers { producer, committed: false, version, partitions, ..markers };
        self.write_to(&last, &stop).await.map(drop)
    }

    /// Has `markers` written, however often that has to be tried. Gives back the partitions that know a later epoch.
    async fn write_to(&self, markers: &Markers, stop: &CancellationToken) -> Result<Partitions, Refused> {
        let (mut left, mut ahead) = (Partitions::clone(&markers.partitions), Partitions::new());
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let image = self.channels.broker.image();
            let routes = route(&left, &image, (self.partition, self.epoch));
            let mut written = routes.gone;
            let to = routes.to.into_iter();
            let sent = to.map(|(node, partitions)| self.write_while_led(node, markers, partitions, &image));
            for outcome in join_all(sent).await {
                for (topic, partition, error) in outcome {
                    let into = match error {
                        ErrorCode::None => &mut written,
                        ErrorCode::InvalidProducerEpoch => &mut ahead,
                        error => {
                            log_failure(markers, &topic, partition, error);
                            continue;
                        }
                    };
                    into.entry(topic).or_default().insert(partition);
                }
            }
            tracing::debug!(
                transactional_id = &*markers.id,
                committed = markers.committed,
                ?written,
                "Wrote transaction markers"
            );
            pending::remove(&mut left, &written);
            pending::remove(&mut left, &ahead);
            if !written.is_empty() {
                let (id, token, epoch) = (Arc::clone(&markers.id), markers.token, markers.producer.epoch);
                let written = MarkersWritten { id, token, epoch, partitions: written };
                self.ask(Command::MarkersWritten(written)).await?;
            }
            if left.is_empty() || stop.is_cancelled() {
                return Ok(ahead);
            }
            let wait = backoff.next(&mut self.rng.lock());
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(ahead),
                () = sleep(wait) => {}
            }
        }
    }

    /// Has `node` write the markers of `partitions`, which it leads in `image`. Fails as soon as one of them has another leader, because
    /// `node` may hang. What it still writes is harmless: each marker names its leader epoch, and one that a retry has overtaken is rejected.
    async fn write_while_led(
        &self,
        node: NodeId,
        markers: &Markers,
        partitions: Partitions,
        image: &MetadataImage,
    ) -> Outcome {
        let leader_change = async {
            let (publisher, mut offset) = (self.channels.broker.quorum.publisher(), image.offset());
            loop {
                let image = publisher.wait_for(offset + 1).await;
                let is_led =
                    |topic, index| image.topics().partition(topic, index).is_some_and(|it| it.leader == node);
                if !partitions
                    .iter()
                    .all(|(topic, indexes)| indexes.iter().all(|index| is_led(topic, *index)))
                {
                    return;
                }
                offset = image.offset();
            }
        };
        tokio::select! {
            biased;
            outcome = self.channels.write(node, marker(markers, &partitions, self.epoch, image), &partitions) => outcome,
            () = leader_change => every(&partitions, |_, _| ErrorCode::NotLeaderOrFollower),
        }
    }
}

/// Most failures pass: leaders change. One says that somebody knows better: a partition that has heard of a later coordinator, which does
/// the work itself. This one is about to learn of it.
fn log_failure(markers: &Markers, topic: &TopicName, partition: PartitionIndex, error: ErrorCode) {
    let id = &*markers.id;
    match error {
        ErrorCode::TransactionCoordinatorFenced => {
            tracing::warn!(
                ?topic,
                partition,
                "The leader rejected a transaction marker of transactional id {id}: {error}"
            );
        }
        _ => tracing::debug!(
            ?topic,
            partition,
            "Failed to write a transaction marker of transactional id {id}: {error}. Retrying"
        ),
    }
}

/// What is sent to the leader that `partitions` have in `image`, of the coordinator in `epoch`.
fn marker(
    markers: &Markers,
    partitions: &Partitions,
    epoch: LeaderEpoch,
    image: &MetadataImage,
) -> WritableTxnMarker {
    let led_in = |topic, partition| image.topics().partition(topic, partition).map_or(-1, |p| p.leader_epoch);
    let topics = partitions.iter().map(|(topic, partitions)| WritableTxnMarkerTopic {
        name: WireTopicName(StrBytes::from_string(topic.to_string())),
        partition_indexes: partitions.iter().copied().collect(),
        leader_epochs: partitions.iter().map(|&partition| led_in(topic, partition)).collect(),
    });
    WritableTxnMarker {
        producer_id: WireProducerId(markers.producer.id),
        producer_epoch: markers.producer.epoch,
        transaction_result: markers.committed,
        topics: topics.collect(),
        coordinator_epoch: epoch,
        transaction_version: i8::try_from(markers.version.level()).unwrap_or(i8::MAX),
    }
}

/// What became of each partition's marker.
type Outcome = Vec<(TopicName, PartitionIndex, ErrorCode)>;

/// One marker on its way to a broker.
struct QueuedMarker {
    marker: WritableTxnMarker,
    answer: oneshot::Sender<Arc<Result<WriteTxnMarkersResponse, String>>>,
}

/// The ways to the brokers that lead partitions of transactions.
struct MarkerChannels {
    broker: Arc<Broker>,
    queues: Mutex<BTreeMap<NodeId, mpsc::Sender<QueuedMarker>>>,
}

impl MarkerChannels {
    /// Has `marker` written by `node` to `partitions`, which are those that it names.
    async fn write(&self, node: NodeId, marker: WritableTxnMarker, partitions: &Partitions) -> Outcome {
        let producer = marker.producer_id;
        if node == self.broker.config.node_id {
            let request =
                WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() };
            return outcome(&write_markers(&self.broker, request).await, producer, partitions);
        }
        let (answer, answered) = oneshot::channel();
        let queue = self.queue(node);
        // Neither end is closed before the node is.
        if queue.send(QueuedMarker { marker, answer }).await.is_ok()
            && let Ok(answered) = answered.await
        {
            let peers = self.broker.txn_verifier.rejecting_peers();
            match &*answered {
                Ok(response) => {
                    let errors = outcome(response, producer, partitions);
                    for (_, _, error) in &errors {
                        peers.on_error_code(node, *error);
                    }
                    return errors;
                }
                Err(why) => {
                    peers.on_call_error(node, why);
                    tracing::debug!("WriteTxnMarkers request to broker {node} failed: {why}. Retrying")
                }
            }
        }
        every(partitions, |_, _| ErrorCode::NetworkException)
    }

    fn queue(&self, node: NodeId) -> mpsc::Sender<QueuedMarker> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(node).or_insert_with(|| {
            let (queue, queued) = mpsc::channel(QUEUED_MAX);
            let broker = Arc::clone(&self.broker);
            self.broker.tasks.spawn("transaction markers", async move {
                send(&broker, node, queued).await;
            });
            queue
        });
        queue.clone()
    }
}

/// Sends `node` the markers queued for it, all that are there in one request. What gets no answer in time may arrive all the
/// same, so each request says which of this broker's it is.
async fn send(broker: &Broker, node: NodeId, mut queued: mpsc::Receiver<QueuedMarker>) {
    let mut batch = Vec::new();
    let mut number = 0;
    while queued.recv_many(&mut batch, QUEUED_MAX).await > 0 {
        batch.retain(|it| !it.answer.is_closed());
        if batch.is_empty() {
            continue;
        }
        number += 1;
        let sender = broker.image().brokers().get(broker.config.node_id).map_or(-1, |own| own.epoch);
        let mut request = WriteTxnMarkersRequest { sender_epoch: sender, number, markers: Vec::new() };
        let mut answers = Vec::with_capacity(batch.len());
        for QueuedMarker { marker, answer } in batch.drain(..) {
            request.markers.push(marker);
            answers.push(answer);
        }
        let deadline = Instant::now() + ANSWER_MAX;
        let answered = Arc::new(tokio::select! {
            biased;
            answered = broker.brokers.call(node, LANE, VERSION, &request, deadline) => answered.map_err(|error| error.to_string()),
            () = until_abandoned(&answers) => Err("one of its partitions has another leader".to_owned()),
        });
        for answer in answers {
            drop(answer.send(Arc::clone(&answered))); // Whoever does not wait any more is no coordinator any more.
        }
    }
}

/// Returns once a slow request has a marker that no worker waits for. A partition with a hung disk may block the request, and the markers
/// of the broker's other partitions must not queue behind it.
async fn until_abandoned<T>(answers: &[oneshot::Sender<T>]) {
    loop {
        sleep(ABANDONED_CHECK).await;
        if answers.iter().any(oneshot::Sender::is_closed) {
            return;
        }
    }
}

/// Of an answer what concerns one producer's marker in `partitions`. What is not in it was not written.
fn outcome(response: &WriteTxnMarkersResponse, producer: WireProducerId, partitions: &Partitions) -> Outcome {
    let of_producer = response.markers.iter().filter(|marker| marker.producer_id == producer);
    let topics = of_producer.flat_map(|marker| &marker.topics);
    let all = topics.flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| ((&**topic.name, partition.partition_index), partition.error_code))
    });
    let errors: BTreeMap<(&str, PartitionIndex), i16> = all.collect_btree();
    every(partitions, |topic, partition| {
        let code = errors.get(&(topic, partition)).copied();
        code.map_or(ErrorCode::UnknownServerError, ErrorCode::from_answer)
    })
}

fn every(partitions: &Partitions, error: impl Fn(&str, PartitionIndex) -> ErrorCode) -> Outcome {
    let all = partitions.iter().flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, *p)));
    all.map(|(topic, partition)| (Arc::clone(topic), partition, error(topic, partition))).collect()
}
