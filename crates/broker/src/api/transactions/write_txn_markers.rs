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
use std::time::Duration;

use kafka_protocol::messages::{ProducerId as WireProducerId, TopicName as WireTopicName};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::coordinator::runtime::{Refused, TxnEnded};
use crate::metadata::MetadataImage;
use crate::replica::{ProduceWaitSlot, TxnEnd};
use crate::schema::api::write_txn_markers_request::WritableTxnMarker;
use crate::schema::api::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use crate::schema::api::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{BrokerEpoch, ErrorCode, NodeId, PartitionIndex, ProducerId};
use crate::wire::control::EndTxnMarker;

/// How long replicas may take: `request.timeout.ms` of Kafka's brokers. The coordinator tries again.
const REPLICAS_WAIT_MAX: Duration = Duration::from_secs(30);
/// The same for requests of our own brokers, which have markers of many transactions in one and wait ten seconds for the answer. It has to come
/// in that time, or those that are replicated are not known to be, and wait for one that is not as long as that takes.
const REPLICAS_WAIT_MAX_OF_MANY: Duration = Duration::from_secs(8);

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

/// Writes markers to partitions that this broker leads.
pub async fn write_markers(broker: &Broker, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let is_of_many = request.sender_epoch != -1;
    let deadline = Instant::now() + if is_of_many { REPLICAS_WAIT_MAX_OF_MANY } else { REPLICAS_WAIT_MAX };
    let mut writing = Writing::default();
    // An append can block for long, and the sender may have retried the remaining partitions meanwhile.
    let mut was_late = false;
    let mut is_late = || {
        was_late =
            was_late || broker.marker_senders.is_late(&broker.image(), request.sender_epoch, request.number);
        was_late
    };
    for marker in &request.markers {
        writing.begin(broker, marker, &mut is_late).await;
    }
    writing.finish(broker, deadline).await
}

/// The last request of each broker, by what it says of itself.
#[derive(Default)]
pub struct MarkerSenders {
    last: Mutex<BTreeMap<NodeId, (BrokerEpoch, i64)>>,
}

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

#[derive(Default)]
struct Writing {
    all: Vec<Written>,
    /// What waits for replicas, by the place in `all`.
    wait: ProduceWaitSlot,
    /// What the group coordinator has not answered yet, by the place in `all`.
    groups: Vec<(usize, TxnEnded)>,
}

impl Writing {
    /// Appends one transaction's markers, unless they are late.
    async fn begin(
        &mut self,
        broker: &Broker,
        marker: &WritableTxnMarker,
        mut is_late: impl FnMut() -> bool,
    ) {
        let end = TxnEnd {
            producer_id: marker.producer_id.0,
            producer_epoch: marker.producer_epoch,
            marker: EndTxnMarker {
                commit: marker.transaction_result,
                coordinator_epoch: marker.coordinator_epoch,
            },
            txn_version: i16::from(marker.transaction_version),
            in_epoch: None,
        };
        for topic in &marker.topics {
            let replicas = broker.replicas.topic(&topic.name);
            for (at, &partition) in topic.partition_indexes.iter().enumerate() {
                let index = self.all.len();
                let end = TxnEnd { in_epoch: topic.leader_epochs.get(at).copied(), ..end };
                let found = replicas.as_ref().and_then(|topic| topic.partition(partition).ok());
                let error = match found {
                    _ if is_late() => ErrorCode::StaleBrokerEpoch,
                    // Also for one that is elsewhere: the coordinator then looks for its leader.
                    None => ErrorCode::UnknownTopicOrPartition,
                    Some(_) if **topic.name == *CONSUMER_OFFSETS => {
                        match broker.groups.end_transaction(partition, end).await {
                            Ok(ended) => {
                                self.groups.push((index, ended));
                                ErrorCode::None
                            }
                            Err(refused) => told(refused),
                        }
                    }
                    Some(partition) => {
                        let now = broker.clock.now();
                        match partition.append_marker(&end, now, index, &mut self.wait) {
                            Ok(_appended) => ErrorCode::None,
                            Err(refused) => refused.code,
                        }
                    }
                };
                self.all.push(Written {
                    producer_id: end.producer_id,
                    topic: topic.name.clone(),
                    partition,
                    error,
                });
            }
        }
    }

    /// Waits for the replicas, and says what became of each marker.
    async fn finish(mut self, broker: &Broker, deadline: Instant) -> WriteTxnMarkersResponse {
        if let Some(wait) = self.wait.into_wait() {
            let in_time = timeout_at(deadline, wait.done()).await.is_ok();
            let failures =
                if in_time { wait.failures() } else { wait.unfinished(ErrorCode::RequestTimedOut) };
            for (index, error) in failures {
                self.all[index].error = error;
            }
        }
        for (index, ended) in self.groups {
            self.all[index].error = match timeout_at(deadline, ended).await {
                Ok(Ok(Ok(()))) => ErrorCode::None,
                Ok(Ok(Err(refused))) => told(refused),
                Ok(Err(_shard_is_gone)) => told(Refused::NotCoordinator),
                Err(_too_late) => ErrorCode::RequestTimedOut,
            };
        }
        for written in self.all.iter_mut().filter(|written| written.error == ErrorCode::None) {
            // It may have been stopped for so long that another leads by now and has nothing of it.
            if let Err(no_lease) = broker.replicas.check_lease(&written.topic, written.partition) {
                written.error = no_lease;
            }
        }
        response(&self.all)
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
