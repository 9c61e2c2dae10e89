//! WriteTxnMarkers: a transaction coordinator has transactions ended in partitions that this broker leads (KIP-98, KIP-1228).
//!
//! The answer comes when every marker is replicated. A marker of `__consumer_offsets` goes through the group coordinator,
//! which writes it in the order of its own records and lets the offsets of the transaction count.
//!
//! A coordinator that gets no answer sends its markers again, perhaps to another leader, and what it sent first may arrive long
//! after, out of the buffers of a broker that was stopped or of a network that was cut. Before transaction version 2 all
//! transactions of a producer have one epoch, so such a marker would end the next of them: what that one has written and
//! committed until then would be judged by the fate of the one before. So our brokers number their requests and name leader
//! epochs, and what is late is refused. Kafka's do neither, and are believed.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::{join, join_all};
use kafka_protocol::messages::{ProducerId as WireProducerId, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::coordinator::runtime::Refused;
use crate::metadata::MetadataImage;
use crate::replica::{Acks, Partition, ProduceWaitSlot, TxnEnd};
use crate::schema::api::write_txn_markers_request::WritableTxnMarker;
use crate::schema::api::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use crate::schema::api::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{BrokerEpoch, ErrorCode, LeaderEpoch, Ms, NodeId, PartitionIndex, ProducerId};
use crate::wire::control::EndTxnMarker;

/// How long replicas may take: `request.timeout.ms` of Kafka's brokers. The coordinator tries again.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(30);
/// The same for requests of our own brokers, which have markers of many transactions in one and wait ten seconds for the answer. It has to come
/// in that time, or those that are replicated are not known to be, and wait for one that is not as long as that takes.
const REPLICAS_WAIT_MAX_OF_MANY: Duration = Duration::from_secs(8);
/// How often the partitions of unfinished markers are checked for a hung disk.
const HANG_CHECK: Duration = Duration::from_millis(250);

/// Key 27.
pub struct WriteTxnMarkers;

impl Api for WriteTxnMarkers {
    type Request = WriteTxnMarkersRequest;
    type Response = WriteTxnMarkersResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        // Administrators abort hanging transactions with ALTER (KIP-664); coordinators have CLUSTER_ACTION.
        if !cx.is_allowed(Operation::Alter, Resource::Cluster)
            && !cx.authorize(Operation::ClusterAction, Resource::Cluster)
        {
            return denied(&request);
        }
        // Any client can claim a broker epoch, so the principal must be that of a node too.
        let is_of_coordinator = request.sender_epoch != -1 && cx.has_node_principal();
        let response = write_markers(&cx.broker, request).await;
        if !is_of_coordinator {
            audit_markers(cx, &response);
        }
        response
    }
}

fn audit_markers(cx: &RequestContext, response: &WriteTxnMarkersResponse) {
    for marker in &response.markers {
        for topic in &marker.topics {
            let (producer, name) = (marker.producer_id.0, topic.name.as_str());
            let written = topic.partitions.iter().filter(|it| it.error_code == 0);
            cx.audit_changes(written.map(|it| {
                format!("end the transaction of producer {producer} in {name}-{}", it.partition_index)
            }));
        }
    }
}

/// Reports `CLUSTER_AUTHORIZATION_FAILED` for every partition.
fn denied(request: &WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let mut all = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            all.extend(topic.partition_indexes.iter().map(|&partition| Written {
                producer_id: marker.producer_id.0,
                topic: topic.name.clone(),
                partition,
                error: ErrorCode::ClusterAuthorizationFailed,
            }));
        }
    }
    response(&all)
}

/// Writes markers to partitions that this broker leads. The caller's task makes no disk call, and no append begins once the returned
/// future has completed or has been dropped.
pub async fn write_markers(broker: &Broker, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let is_of_many = request.sender_epoch != -1;
    let deadline = Instant::now() + if is_of_many { REPLICAS_WAIT_MAX_OF_MANY } else { REPLICAS_WAIT_MAX };
    let fence = RetryFence {
        sender: (request.sender_epoch, request.number),
        senders: broker.marker_senders.clone(),
        image: Arc::clone(&broker.metadata),
        abandoned: CancellationToken::new(),
    };
    let _abandon = fence.abandoned.clone().drop_guard();
    let writing = Writing { broker, deadline, fence };
    let (mut all, mut of_groups) = (Vec::new(), Vec::new());
    let mut by_dir: BTreeMap<usize, Vec<Marker>> = BTreeMap::new();
    let in_time = writing.fence.check();
    for marker in &request.markers {
        for topic in &marker.topics {
            let replicas = broker.replicas.topic(&topic.name);
            for (at, &index) in topic.partition_indexes.iter().enumerate() {
                let end = txn_end(marker, topic.leader_epochs.get(at).copied());
                // Also for one that is elsewhere: the coordinator then looks for its leader.
                let found = replicas.as_ref().and_then(|topic| topic.partition(index).ok());
                let found = in_time.and(found.ok_or(ErrorCode::UnknownTopicOrPartition));
                let error = found.as_ref().err().copied().unwrap_or(ErrorCode::RequestTimedOut);
                match found.map(|partition| Marker { position: all.len(), partition, end }) {
                    Ok(marker) if **topic.name == *CONSUMER_OFFSETS => of_groups.push(marker),
                    Ok(marker) => by_dir.entry(marker.partition.log_dir_index()).or_default().push(marker),
                    Err(_) => {}
                }
                all.push(Written {
                    producer_id: end.producer_id,
                    topic: topic.name.clone(),
                    partition: index,
                    error,
                });
            }
        }
    }
    let (in_dirs, in_groups) = join(
        join_all(by_dir.into_values().map(|markers| writing.write_in_dir(markers.into()))),
        join_all(of_groups.iter().map(|marker| writing.write_for_groups(marker))),
    )
    .await;
    for (position, error) in in_dirs.into_iter().flatten().chain(in_groups) {
        all[position].error = error;
    }
    for written in all.iter_mut().filter(|written| written.error == ErrorCode::None) {
        // It may have been stopped for so long that another leads by now and has nothing of it.
        if let Err(no_lease) = broker.replicas.check_lease(&written.topic, written.partition) {
            written.error = no_lease;
        }
    }
    response(&all)
}

fn txn_end(marker: &WritableTxnMarker, in_epoch: Option<LeaderEpoch>) -> TxnEnd {
    TxnEnd {
        producer_id: marker.producer_id.0,
        producer_epoch: marker.producer_epoch,
        marker: EndTxnMarker {
            commit: marker.transaction_result,
            coordinator_epoch: marker.coordinator_epoch,
        },
        txn_version: i16::from(marker.transaction_version),
        in_epoch,
    }
}

/// The last request of each broker, by what it says of itself.
#[derive(Clone, Default)]
pub struct MarkerSenders {
    last: Arc<Mutex<BTreeMap<NodeId, (BrokerEpoch, i64)>>>,
}

// The public API promises this trait. Each entry changes in one assignment, so a panic leaves it valid.
impl std::panic::UnwindSafe for MarkerSenders {}

impl MarkerSenders {
    /// True if the broker with the epoch `sender` has sent something after request `number` already, or has another epoch by
    /// now. A sender without an epoch, -1, is never late.
    fn is_late(&self, image: &MetadataImage, sender: BrokerEpoch, number: i64) -> bool {
        if sender == -1 {
            return false;
        }
        let Some(sender) = image.brokers().iter().find(|broker| broker.epoch == sender) else { return true };
        let this = (sender.epoch, number);
        let mut all = self.last.lock();
        let last = all.entry(sender.id).or_insert(this);
        *last = this.max(*last);
        let is_late = this < *last;
        if is_late {
            tracing::info!(
                "Rejected delayed transaction markers from broker {} (request {number})",
                sender.id
            );
        }
        is_late
    }
}

/// One partition's marker.
struct Written {
    producer_id: ProducerId,
    topic: WireTopicName,
    partition: PartitionIndex,
    error: ErrorCode,
}

/// A marker for a replica on this broker.
struct Marker {
    /// Its position among the request's results.
    position: usize,
    partition: Arc<Partition>,
    end: TxnEnd,
}

impl Marker {
    /// Fails if the partition is stalled or its log directory hangs. The coordinator retries.
    fn check_writable(&self) -> Result<(), ErrorCode> {
        self.partition.check_writable(Acks::All).unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    fn hangs(&self) -> bool {
        // A stuck lock is noticed only by an attempt to take it.
        self.partition.is_responsive();
        matches!(self.partition.check_writable(Acks::All), Some(Err(_)))
    }
}

/// Rejects the markers of a request that a retry may have overtaken. An append can block for long, so each one checks this.
#[derive(Clone)]
struct RetryFence {
    /// The sender's broker epoch and its number for the request.
    sender: (BrokerEpoch, i64),
    senders: MarkerSenders,
    image: Arc<ArcSwap<MetadataImage>>,
    /// Cancelled once the caller no longer waits. It may retry from then on.
    abandoned: CancellationToken,
}

impl RetryFence {
    fn check(&self) -> Result<(), ErrorCode> {
        if self.abandoned.is_cancelled() {
            return Err(ErrorCode::RequestTimedOut);
        }
        let is_late = self.senders.is_late(&self.image.load(), self.sender.0, self.sender.1);
        if is_late { Err(ErrorCode::StaleBrokerEpoch) } else { Ok(()) }
    }
}

/// Blocks while the disk hangs.
fn append_all(markers: &[Marker], fence: &RetryFence, now: Ms) -> (Vec<ErrorCode>, ProduceWaitSlot) {
    let mut wait = ProduceWaitSlot::default();
    let mut append = |at, marker: &Marker| {
        marker.check_writable()?;
        let appended =
            marker.partition.append_marker_in_time(&marker.end, || fence.check(), now, at, &mut wait);
        appended.map_err(|refused| refused.code)
    };
    let errors = markers.iter().enumerate().map(|(at, it)| append(at, it).err().unwrap_or(ErrorCode::None));
    (errors.collect(), wait)
}

/// A request in progress.
struct Writing<'a> {
    broker: &'a Broker,
    deadline: Instant,
    fence: RetryFence,
}

impl Writing<'_> {
    /// Appends the markers of one log directory and waits for the replicas. Returns the results by position; one that is missing timed out.
    async fn write_in_dir(&self, markers: Arc<[Marker]>) -> Vec<(usize, ErrorCode)> {
        let (sender, appended) = oneshot::channel();
        let (all, fence, now) = (Arc::clone(&markers), self.fence.clone(), self.broker.clock.now());
        let append = move || drop(sender.send(append_all(&all, &fence, now)));
        // The append blocks its task while the disk hangs, and the caller's task serves other transactions too.
        if self.broker.tasks.has_threads() {
            self.broker.tasks.spawn("append transaction markers", async move { append() });
        } else {
            append();
        }
        let Some(Ok((mut errors, wait))) = self.unless_hung(&markers, appended).await else {
            return Vec::new();
        };
        if let Some(wait) = wait.into_wait() {
            let in_time = self.unless_hung(&markers, wait.done()).await.is_some();
            let failures =
                if in_time { wait.failures() } else { wait.unfinished(ErrorCode::RequestTimedOut) };
            for (at, error) in failures {
                errors[at] = error;
            }
        }
        markers.iter().map(|marker| marker.position).zip(errors).collect()
    }

    /// Has the group coordinator append a marker. Its queue keeps the marker ahead of every retry.
    async fn write_for_groups(&self, marker: &Marker) -> (usize, ErrorCode) {
        let write = async {
            marker.check_writable()?;
            self.fence.check()?;
            let ended = self.broker.groups.end_transaction(marker.partition.index(), marker.end).await;
            ended.map_err(told)?.await.unwrap_or(Err(Refused::NotCoordinator)).map_err(told)
        };
        let result = self.unless_hung(std::slice::from_ref(marker), write).await;
        (marker.position, result.unwrap_or(Err(ErrorCode::RequestTimedOut)).err().unwrap_or(ErrorCode::None))
    }

    /// `None` at the deadline, or once a partition of `markers` hangs: the sender's other markers wait for this response.
    async fn unless_hung<T>(&self, markers: &[Marker], work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let check_at = self.deadline.min(Instant::now() + HANG_CHECK);
            match timeout_at(check_at, &mut work).await {
                Ok(result) => return Some(result),
                Err(_) if check_at == self.deadline || markers.iter().any(Marker::hangs) => return None,
                Err(_) => {}
            }
        }
    }
}

/// The group coordinator's refusal in the words that transaction coordinators know: all of these are tried again but for
/// what concerns the producer.
fn told(refused: Refused) -> ErrorCode {
    match refused {
        Refused::NotCoordinator | Refused::Loading => ErrorCode::NotLeaderOrFollower,
        Refused::NotAvailable => ErrorCode::NotEnoughReplicas,
        Refused::TimedOut => ErrorCode::RequestTimedOut,
        Refused::TooLarge => ErrorCode::UnknownServerError,
        Refused::Producer(error) => error,
    }
}

/// By producer, topic and partition; the later of two results for the same counts.
fn response(all: &[Written]) -> WriteTxnMarkersResponse {
    type Topics<'a> = BTreeMap<&'a StrBytes, BTreeMap<PartitionIndex, ErrorCode>>;
    let mut producers: BTreeMap<ProducerId, Topics<'_>> = BTreeMap::new();
    for written in all {
        let topics = producers.entry(written.producer_id).or_default();
        topics.entry(&written.topic.0).or_default().insert(written.partition, written.error);
    }
    let partition = |(&index, error): (&PartitionIndex, &ErrorCode)| WritableTxnMarkerPartitionResult {
        partition_index: index,
        error_code: error.code(),
    };
    let topic = |(name, partitions): (&&StrBytes, &BTreeMap<PartitionIndex, ErrorCode>)| {
        WritableTxnMarkerTopicResult {
            name: WireTopicName((*name).clone()),
            partitions: partitions.iter().map(partition).collect(),
        }
    };
    let producer = |(&id, topics): (&ProducerId, &Topics<'_>)| WritableTxnMarkerResult {
        producer_id: WireProducerId(id),
        topics: topics.iter().map(topic).collect(),
    };
    WriteTxnMarkersResponse { markers: producers.iter().map(producer).collect() }
}
