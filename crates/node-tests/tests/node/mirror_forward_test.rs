//! Produces to a mirrored topic. The test plays the source's leader, and copies batches back itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::test_node::{name, on_a_node, produce, soon};
use crate::client::test_server::serve;
use crate::env::{Net as _, Tasks};
use crate::mirror::forward::Forwarder;
use crate::replica::Partition;
use crate::schema::api::api_versions_response::ApiVersion;
use crate::schema::api::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use crate::schema::api::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use crate::schema::api::{ApiVersionsResponse, MetadataResponse, ProduceRequest, ProduceResponse};
use crate::schema::messages::mirror::AlterMirrorRequest;
use crate::schema::mirror::{
    BrokerChange, MirrorChange, MirrorCommand, MirrorCommandResult, MirrorOptions, SourceAccess,
    SourceConfig, SourceTopic, TopicAction, TopicState,
};
use crate::schema::text;
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::{ErrorCode, Offset};
use crate::wire::batch::{BatchHeader, set_base_offset};
use crate::wire::frame;
use crate::wire::header::encode_response;
use crate::wire::records::BatchBuilder;

const SOURCE_PORT: u16 = 9999;
const NOW: i64 = 1_700_000_000_000;

type Written = Result<Offset, ErrorCode>;
type Forwarded = (Bytes, oneshot::Sender<Written>);

async fn respond(mut request: Bytes, cluster_id: &str, forwarded: mpsc::Sender<Forwarded>) -> Bytes {
    let (key, version, id) = (request.get_i16(), request.get_i16(), request.get_i32());
    let client_id_bytes = usize::from(request.get_u16());
    request.advance(client_id_bytes + 1);
    let mut out = BytesMut::new();
    let begun = frame::begin(&mut out);
    encode_response(&mut out, i16::from(key != 18), id);
    let encoded = match key {
        18 => {
            let apis = [0, 3].map(|key| ApiVersion { api_key: key, max_version: 9, ..Default::default() });
            ApiVersionsResponse { api_keys: apis.to_vec(), ..Default::default() }
                .encode(&mut out, version)
                .map_err(anyhow::Error::from)
        }
        3 => {
            let broker =
                MetadataResponseBroker::default().with_host(text("localhost")).with_port(SOURCE_PORT.into());
            let topic = MetadataResponseTopic::default()
                .with_name(Some(name("m")))
                .with_partitions(vec![MetadataResponsePartition::default()]);
            let response = MetadataResponse::default().with_cluster_id(Some(text(cluster_id)));
            response.with_brokers(vec![broker]).with_topics(vec![topic]).encode(&mut out, version)
        }
        _ => {
            let request = ProduceRequest::decode(&mut request, version).unwrap();
            assert_eq!(request.acks, -1);
            let (reply, result) = oneshot::channel();
            drop(
                forwarded.try_send((request.topic_data[0].partition_data[0].records.clone().unwrap(), reply)),
            );
            let partition = match result.await {
                Ok(Ok(offset)) => PartitionProduceResponse::default().with_base_offset(offset),
                Ok(Err(error)) => PartitionProduceResponse::default().with_error_code(error.code()),
                // An invalid frame size ends the connection.
                Err(_) => return Bytes::from_static(&[0xff; 4]),
            };
            let topic = TopicProduceResponse::default()
                .with_name(name("m"))
                .with_partition_responses(vec![partition]);
            ProduceResponse::default().with_responses(vec![topic]).encode(&mut out, version)
        }
    };
    encoded.unwrap();
    frame::finish(&mut out, begun, 0).unwrap();
    out.freeze()
}

fn finish(builder: BatchBuilder) -> Vec<u8> {
    let mut builder = builder.leader_epoch(0);
    builder.append(NOW, None, Some(b"value"));
    builder.finish()
}

fn batch(sequence: i32) -> Vec<u8> {
    finish(BatchBuilder::new(0).producer(1 << 50, 0, sequence))
}

async fn alter(admin: &mut Client, change: MirrorChange) {
    let command = MirrorCommand { mirror: "dr".to_owned(), validate_only: false, change };
    let response = admin.call(0, &AlterMirrorRequest::new(&command, 10_000)).await.unwrap();
    assert_eq!(response.result::<MirrorCommandResult>().unwrap().rejected, BTreeMap::new());
}

struct Rig {
    admin: Client,
    producer: Client,
    partition: Arc<Partition>,
    forwarder: Arc<Forwarder>,
    forwarded: mpsc::Receiver<Forwarded>,
    cluster_id: Arc<Mutex<&'static str>>,
}

fn while_forwarding<F: Future<Output = ()>>(test: impl FnOnce(Rig) -> F) {
    on_a_node(|machine, admin| async move { test(Rig::start(&machine, admin).await).await });
}

impl Rig {
    async fn start(machine: &Machine, mut admin: Client) -> Rig {
        let ((sender, forwarded), cluster_id) = (mpsc::channel(100), Arc::new(Mutex::new("source")));
        let (tasks, current_id) = (Tasks::simulated(), Arc::clone(&cluster_id));
        let listener = machine.net.listen("localhost", SOURCE_PORT).await.unwrap();
        let source = move |request| {
            let id: &'static str = *current_id.lock();
            respond(request, id, sender.clone())
        };
        tasks.spawn("source", serve(listener, tasks.clone(), source));
        let init = crate::schema::api::InitProducerIdRequest::default().with_transactional_id(None);
        while admin.call(1, &init).await.unwrap().error_code != 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let source = SourceAccess {
            bootstrap_servers: format!("localhost:{SOURCE_PORT}"),
            config: SourceConfig::default(),
        };
        alter(
            &mut admin,
            MirrorChange::Create {
                source,
                source_cluster_id: "source".to_owned(),
                options: MirrorOptions::default(),
            },
        )
        .await;
        let topic = SourceTopic {
            name: "m".to_owned(),
            source_id: None,
            partition_count: 1,
            replication_factor: 1,
            leader_epoch: 0,
            configs: BTreeMap::new(),
            ends: Vec::new(),
        };
        alter(&mut admin, MirrorChange::Broker(BrokerChange::AddTopics(vec![topic]))).await;
        let broker = &machine.node().unwrap().broker;
        soon("the topic has a leader", || broker.replicas.partition("m", 0).is_ok_and(|it| it.is_leader()))
            .await;
        let (partition, forwarder) = (
            broker.replicas.partition("m", 0).unwrap(),
            Arc::clone(machine.node().unwrap().services.mirroring().unwrap().forwarder()),
        );
        let producer =
            Client::connect(&machine.net, PORT).await.unwrap().with_patience(Duration::from_secs(60));
        let mut rig = Rig { admin, producer, partition, forwarder, forwarded, cluster_id };
        rig.change(TopicAction::Forward { enabled: true }, Some(TopicState::Forwarding)).await;
        rig
    }

    async fn change(&mut self, action: TopicAction, state: Option<TopicState>) {
        alter(&mut self.admin, MirrorChange::Topics { names: None, action }).await;
        soon("the state changes", || self.partition.mirrored().map(|it| it.state) == state).await;
    }

    async fn send(&mut self, batch: Vec<u8>) -> i32 {
        self.producer.send(9, &produce("m", -1, batch).with_timeout_ms(10_000)).await.unwrap()
    }

    async fn outcome(&mut self, id: i32) -> Written {
        let response = self.producer.receive::<ProduceRequest>(9, id).await.unwrap();
        let partition = &response.responses[0].partition_responses[0];
        if partition.error_code == 0 {
            Ok(partition.base_offset)
        } else {
            Err(ErrorCode::from_answer(partition.error_code))
        }
    }

    async fn call(&mut self, batch: Vec<u8>) -> Written {
        let id = self.send(batch).await;
        self.outcome(id).await
    }

    async fn expect(&mut self, batch: Vec<u8>) -> oneshot::Sender<Written> {
        let (records, reply) = timeout(Duration::from_secs(9), self.forwarded.recv()).await.unwrap().unwrap();
        assert_eq!(records, batch);
        assert!(self.forwarder.was_forwarded(
            self.partition.topic_id(),
            0,
            BatchHeader::new(&batch).unwrap()
        ));
        assert!(!self.forwarder.is_idle(self.partition.topic_id(), 0));
        reply
    }

    fn copy(&self, sequence: i32) {
        let mut batch = batch(sequence);
        set_base_offset(&mut batch, sequence.into());
        self.partition.append_mirrored(self.partition.leader_epoch().unwrap(), &batch, NOW).unwrap();
    }

    async fn accept(&mut self, sequence: i32, id: i32) {
        self.expect(batch(sequence)).await.send(Ok(sequence.into())).unwrap();
        self.copy(sequence);
        assert_eq!(self.outcome(id).await, Ok(sequence.into()));
    }
}

#[test]
fn old_producer_ids_transactions_and_read_only_topics_are_rejected() {
    while_forwarding(|mut rig| async move {
        assert_eq!(
            rig.call(finish(BatchBuilder::new(0).producer(0, 0, 0))).await,
            Err(ErrorCode::PolicyViolation)
        );
        let transactional = finish(BatchBuilder::new(0).producer(1 << 50, 0, 0).transactional());
        assert!(
            rig.forwarder
                .admit(&rig.partition, &transactional)
                .unwrap_err()
                .message
                .unwrap()
                .contains("transactions")
        );
        rig.change(TopicAction::Forward { enabled: false }, Some(TopicState::Mirroring)).await;
        assert_eq!(rig.call(batch(0)).await, Err(ErrorCode::PolicyViolation));
        assert!(rig.forwarded.is_empty());
    });
}

#[test]
fn a_batch_is_acknowledged_only_when_the_copy_has_it() {
    while_forwarding(|mut rig| async move {
        let id = rig.send(batch(0)).await;
        rig.expect(batch(0)).await.send(Ok(0)).unwrap();
        assert_eq!(rig.outcome(id).await, Err(ErrorCode::RequestTimedOut));
        rig.copy(0);
        // The source recognizes the retry. Then it loses the record, and reuses its offset.
        for (sequence, expected) in [(0, Ok(0)), (1, Err(ErrorCode::RequestTimedOut))] {
            let id = rig.send(batch(sequence)).await;
            rig.expect(batch(sequence)).await.send(Ok(0)).unwrap();
            assert_eq!(rig.outcome(id).await, expected);
        }
    });
}

#[test]
fn failed_batches_are_retried_in_order_and_only_known_producers_are_pipelined() {
    while_forwarding(|mut rig| async move {
        let ids = [rig.send(batch(0)).await, rig.send(batch(1)).await, rig.send(batch(2)).await];
        rig.expect(batch(0)).await.send(Err(ErrorCode::NotLeaderOrFollower)).unwrap();
        drop(rig.expect(batch(0)).await);
        rig.accept(0, ids[0]).await;
        rig.expect(batch(1)).await.send(Err(ErrorCode::NotEnoughReplicas)).unwrap();
        rig.expect(batch(2)).await.send(Err(ErrorCode::OutOfOrderSequenceNumber)).unwrap();
        rig.accept(1, ids[1]).await;
        rig.accept(2, ids[2]).await;
    });
}

#[test]
fn a_batch_without_a_sequence_is_sent_once_and_never_to_another_cluster() {
    while_forwarding(|mut rig| async move {
        let plain = || finish(BatchBuilder::new(0));
        let id = rig.send(plain()).await;
        rig.expect(plain()).await.send(Err(ErrorCode::NotLeaderOrFollower)).unwrap();
        assert_eq!(rig.outcome(id).await, Err(ErrorCode::RequestTimedOut));
        assert!(rig.forwarded.is_empty());
        rig.producer.send(9, &produce("m", 0, batch(0))).await.unwrap();
        let reply = rig.expect(batch(0)).await;
        *rig.cluster_id.lock() = "another";
        drop(reply);
        assert!(timeout(Duration::from_secs(5), rig.forwarded.recv()).await.is_err());
    });
}

#[test]
fn a_failover_appends_what_was_not_copied() {
    while_forwarding(|mut rig| async move {
        let ids = [rig.send(batch(0)).await, rig.send(batch(1)).await, rig.send(batch(2)).await];
        rig.expect(batch(0)).await.send(Ok(1)).unwrap();
        let _no_response = rig.expect(batch(1)).await;
        rig.change(TopicAction::Failover, None).await;
        for (offset, id) in (0..).zip(ids) {
            assert_eq!(rig.outcome(id).await, Ok(offset));
        }
        assert_eq!(rig.partition.high_watermark(), 3);
        assert!(!rig.forwarder.handles(&rig.partition));
    });
}

#[test]
fn a_batch_that_timed_out_is_not_overtaken_after_a_switch() {
    while_forwarding(|mut rig| async move {
        rig.change(TopicAction::Promote { timeout_ms: 60_000 }, Some(TopicState::Draining)).await;
        assert_eq!(rig.call(batch(0)).await, Err(ErrorCode::RequestTimedOut));
        rig.change(TopicAction::Failover, None).await;
        assert_eq!(rig.call(batch(1)).await, Err(ErrorCode::RequestTimedOut));
        assert_eq!((rig.call(batch(0)).await, rig.call(batch(1)).await), (Ok(0), Ok(1)));
    });
}

#[test]
fn a_batch_is_not_forwarded_past_a_failed_one_even_if_the_copy_knows_the_producer() {
    while_forwarding(|mut rig| async move {
        let id = rig.send(batch(0)).await;
        rig.accept(0, id).await;
        let id = rig.send(batch(1)).await;
        rig.expect(batch(1)).await.send(Ok(1)).unwrap();
        assert_eq!(rig.outcome(id).await, Err(ErrorCode::RequestTimedOut));
        assert_eq!(rig.call(batch(2)).await, Err(ErrorCode::RequestTimedOut));
        assert!(rig.forwarded.is_empty());
        let ids = [rig.send(batch(1)).await, rig.send(batch(2)).await];
        for sequence in [1, 2] {
            rig.expect(batch(sequence)).await.send(Ok(sequence.into())).unwrap();
        }
        for (sequence, id) in (1..).zip(ids) {
            rig.copy(sequence);
            assert_eq!(rig.outcome(id).await, Ok(sequence.into()));
        }
    });
}

#[test]
fn a_failed_batch_that_the_copy_has_does_not_block_the_next() {
    while_forwarding(|mut rig| async move {
        let id = rig.send(batch(0)).await;
        rig.expect(batch(0)).await.send(Ok(0)).unwrap();
        assert_eq!(rig.outcome(id).await, Err(ErrorCode::RequestTimedOut));
        rig.copy(0);
        let id = rig.send(batch(1)).await;
        rig.accept(1, id).await;
    });
}

#[test]
fn a_retry_does_not_wait_for_the_copy_of_a_later_batch() {
    while_forwarding(|mut rig| async move {
        let id = rig.send(batch(0)).await;
        rig.accept(0, id).await;
        // With acks=0 it has no response that would delay the retry's.
        rig.producer.send(9, &produce("m", 0, batch(1))).await.unwrap();
        rig.expect(batch(1)).await.send(Ok(1)).unwrap();
        let id = rig.send(batch(0)).await;
        rig.expect(batch(0)).await.send(Ok(0)).unwrap();
        assert_eq!(rig.outcome(id).await, Ok(0));
    });
}

#[test]
fn a_queue_stops_waiting_for_a_batch_that_is_not_retried() {
    while_forwarding(|mut rig| async move {
        rig.change(TopicAction::Promote { timeout_ms: 60_000 }, Some(TopicState::Draining)).await;
        assert_eq!(rig.call(batch(0)).await, Err(ErrorCode::RequestTimedOut));
        rig.change(TopicAction::Failover, None).await;
        for sequence in [1, 2, 2, 1] {
            assert_eq!(rig.call(batch(sequence)).await, Err(ErrorCode::RequestTimedOut));
        }
        assert_eq!((rig.call(batch(1)).await, rig.call(batch(2)).await), (Ok(0), Ok(1)));
    });
}

#[test]
fn held_batches_are_forwarded_when_the_promotion_is_abandoned() {
    while_forwarding(|mut rig| async move {
        rig.change(TopicAction::Promote { timeout_ms: 3000 }, Some(TopicState::Draining)).await;
        let ids = [rig.send(batch(0)).await, rig.send(batch(1)).await];
        assert!(timeout(Duration::from_secs(1), rig.forwarded.recv()).await.is_err());
        assert!(rig.forwarder.is_idle(rig.partition.topic_id(), 0));
        rig.accept(0, ids[0]).await;
        rig.accept(1, ids[1]).await;
    });
}

#[test]
fn a_produce_waits_for_memory() {
    while_forwarding(|mut rig| async move {
        let all = rig.forwarder.memory(&rig.partition).try_acquire_many_owned(64 << 20).unwrap();
        assert_eq!(rig.call(batch(0)).await, Err(ErrorCode::RequestTimedOut));
        let id = rig.send(batch(0)).await;
        assert!(timeout(Duration::from_secs(1), rig.forwarded.recv()).await.is_err());
        drop(all);
        rig.accept(0, id).await;
        assert!(rig.forwarder.memory(&rig.partition).try_acquire_many_owned(64 << 20).is_ok());
    });
}

#[test]
fn a_produce_with_scarce_request_memory_waits_only_briefly_for_the_forwarder() {
    super::test_node::on_a_node_with(&["queued.max.request.bytes=1"], |machine, admin| async move {
        let mut rig = Rig::start(&machine, admin).await;
        let _all = rig.forwarder.memory(&rig.partition).try_acquire_many_owned(64 << 20).unwrap();
        let mut large = BatchBuilder::new(0);
        large.append(NOW, None, Some(&[0; 20_000]));
        let outcome = timeout(Duration::from_millis(500), rig.call(large.finish())).await;
        assert_eq!(outcome, Ok(Err(ErrorCode::RequestTimedOut)));
    });
}
