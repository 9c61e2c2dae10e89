//! Transactions on a node that serves: the requests of producers, consumers and coordinators, with a coordinator of the
//! test's own.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, GroupId, ProducerId, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::test_node::{
    self, AN_HOUR_MS, connection_info, make_synced_topic, make_topic, name, on_a_node, open_listener, soon,
};
use crate::api::transactions::{TxnOffsetCommit, WriteTxnMarkers};
use crate::api::{Api, RequestContext};
use crate::coordinator::routing::{CONSUMER_OFFSETS, TRANSACTION_STATE, partition_for};
use crate::coordinator::runtime::Refused;
use crate::coordinator::txn::command as txn;
use crate::coordinator::txn::state::State;
use crate::coordinator::txn::{Command, Reply};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::node::Node;
use crate::schema::api::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use crate::schema::api::describe_producers_request::TopicRequest;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use crate::schema::api::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::schema::api::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, DescribeProducersRequest, FetchRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, InitProducerIdRequest, ListTransactionsRequest,
    OffsetFetchRequest, ProduceRequest, TxnOffsetCommitRequest, WriteTxnMarkersRequest,
};
use crate::schema::messages::ListOffsetsRequest;
use crate::schema::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use crate::server::RequestMemory;
use crate::sim::client::Client;
use crate::types::{ErrorCode, PartitionIndex, TransactionVersion};
use crate::wire::records::BatchBuilder;

/// The coordinator: what it was asked, and what it will say of each partition; nothing is wrong with those of whom it has
/// nothing to say.
#[derive(Clone, Default)]
struct Coordinator {
    asked: Arc<Mutex<Vec<AddPartitionsToTxnRequest>>>,
    answers: Arc<Mutex<VecDeque<ErrorCode>>>,
}

impl Coordinator {
    fn on(node: &Node) -> Coordinator {
        let coordinator = Coordinator::default();
        let here = coordinator.clone();
        node.broker.txn_verifier.coordinate_here(Arc::new(move |_node, _lane, request| {
            let answer = here.answer(&request);
            here.asked.lock().push(request);
            Box::pin(async move { Ok(answer) })
        }));
        coordinator
    }

    fn answer(&self, request: &AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
        let error = self.answers.lock().pop_front().unwrap_or(ErrorCode::None);
        let results = request.transactions.iter().map(|transaction| {
            let topics = transaction.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|&index| {
                    AddPartitionsToTxnPartitionResult::default()
                        .with_partition_index(index)
                        .with_partition_error_code(error.code())
                });
                AddPartitionsToTxnTopicResult::default()
                    .with_name(topic.name.clone())
                    .with_results_by_partition(partitions.collect())
            });
            AddPartitionsToTxnResult::default()
                .with_transactional_id(transaction.transactional_id.clone())
                .with_topic_results(topics.collect())
        });
        AddPartitionsToTxnResponse::default().with_results_by_transaction(results.collect())
    }

    fn will_say(&self, errors: &[ErrorCode]) {
        self.answers.lock().extend(errors);
    }

    fn asked(&self) -> Vec<AddPartitionsToTxnRequest> {
        std::mem::take(&mut self.asked.lock())
    }
}

fn id(id: &'static str) -> TransactionalId {
    TransactionalId(StrBytes::from_static_str(id))
}

/// What a handler that is not in the registry yet is called with.
fn cx(node: &Node, api_key: i16, version: i16) -> RequestContext {
    RequestContext {
        broker: Arc::clone(&node.broker),
        connection: connection_info(),
        api_key,
        version,
        correlation_id: 0,
        client_id: StrBytes::default(),
        cost: 0,
        budget: None,
    }
}

fn batch(producer: i64, epoch: i16, sequence: i32) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0).producer(producer, epoch, sequence).transactional();
    batch.append(1_700_000_000_000, None, Some(b"value"));
    batch.finish()
}

fn produce(transactional_id: Option<TransactionalId>, batch: Vec<u8>, acks: i16) -> ProduceRequest {
    test_node::produce("t", acks, batch).with_transactional_id(transactional_id)
}

/// The error and the base offset that a produce is answered with.
async fn produced(client: &mut Client, version: i16, request: &ProduceRequest) -> (ErrorCode, i64) {
    let answer = client.call(version, request).await.expect("an answer");
    let partition = &answer.responses[0].partition_responses[0];
    (ErrorCode::from_code(partition.error_code).expect("an error of Kafka's"), partition.base_offset)
}

async fn end(node: &Node, topic: &str, partition: i32, producer: i64, epoch: i16, commit: bool) -> ErrorCode {
    answer_to(node, marker(topic, partition, producer, epoch, commit)).await
}

fn marker(topic: &str, partition: i32, producer: i64, epoch: i16, commit: bool) -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic {
        name: name(topic),
        partition_indexes: vec![partition],
        ..WritableTxnMarkerTopic::default()
    };
    let marker = WritableTxnMarker {
        producer_id: ProducerId(producer),
        producer_epoch: epoch,
        transaction_result: commit,
        topics: vec![topic],
        coordinator_epoch: 5,
        transaction_version: 2,
    };
    WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() }
}

async fn answer_to(node: &Node, request: WriteTxnMarkersRequest) -> ErrorCode {
    let producer = request.markers[0].producer_id;
    let answer = WriteTxnMarkers::handle(&cx(node, 27, 2), request).await;
    assert_eq!(answer.markers[0].producer_id, producer);
    let partition = &answer.markers[0].topics[0].partitions[0];
    ErrorCode::from_code(partition.error_code).expect("an error of Kafka's")
}

#[test]
fn a_transactional_produce_needs_an_id_and_a_coordinator_that_agrees() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let without_id = produce(None, batch(7, 0, 0), -1);
        let answer = produced(&mut client, 12, &without_id).await;
        assert_eq!(answer, (ErrorCode::TransactionalIdAuthorizationFailed, -1));
        let first = produce(Some(id("x")), batch(7, 0, 0), -1);
        for version in [9, 11, 12] {
            let answer = produced(&mut client, version, &first).await;
            assert_eq!(answer, (ErrorCode::NotEnoughReplicas, -1), "there is no coordinator");
        }
        make_topic(&mut client, TRANSACTION_STATE).await;
        let coordinator = Coordinator::on(node);
        let refusal = ErrorCode::TransactionAbortable;
        for (version, told) in [(10, ErrorCode::InvalidTxnState), (11, refusal), (12, refusal)] {
            coordinator.will_say(&[refusal]);
            assert_eq!(produced(&mut client, version, &first).await, (told, -1), "in version {version}");
            let asked = coordinator.asked();
            assert_eq!(asked.len(), 1);
            let transaction = &asked[0].transactions[0];
            assert_eq!(transaction.verify_only, version < 12, "in version {version}");
            assert_eq!((&*transaction.transactional_id.0, transaction.producer_id.0), ("x", 7));
            assert_eq!((&**transaction.topics[0].name, &*transaction.topics[0].partitions), ("t", &[0][..]));
        }
        // The last transaction is still being ended: asked again, but only for who may begin the next at once.
        let busy = ErrorCode::ConcurrentTransactions;
        coordinator.will_say(&[busy]);
        assert_eq!(produced(&mut client, 11, &first).await, (ErrorCode::NotEnoughReplicas, -1));
        assert_eq!(coordinator.asked().len(), 1);
        coordinator.will_say(&[busy; 100]);
        assert_eq!(produced(&mut client, 12, &first).await, (busy, -1));
        let asked = coordinator.asked().len();
        assert!((3..20).contains(&asked), "{asked} times in a tenth of a second");
        coordinator.answers.lock().clear();
        coordinator.will_say(&[busy, busy]);
        assert_eq!(produced(&mut client, 12, &first).await, (ErrorCode::None, 0));
        assert_eq!(coordinator.asked().len(), 3);
        // From here on the partition knows; what is sent again is known too.
        let second = produce(Some(id("x")), batch(7, 0, 1), -1);
        assert_eq!(produced(&mut client, 12, &second).await, (ErrorCode::None, 1));
        assert_eq!(produced(&mut client, 12, &first).await, (ErrorCode::None, 0));
        assert_eq!(coordinator.asked().len(), 0);
    });
}

#[test]
fn what_a_producer_sends_behind_its_first_batch_comes_behind_it() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let coordinator = Coordinator::on(node);
        coordinator.will_say(&[ErrorCode::ConcurrentTransactions]);
        let mut sent = Vec::new();
        for sequence in 0..5 {
            let request = produce(Some(id("x")), batch(7, 0, sequence), -1);
            sent.push(client.send(12, &request).await.expect("it is sent"));
        }
        for (offset, id) in sent.into_iter().enumerate() {
            let answer = client.receive::<ProduceRequest>(12, id).await.expect("an answer");
            let partition = &answer.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, offset as i64));
        }
        assert_eq!(coordinator.asked().len(), 2);
        // Who wants no answer gets none.
        assert_eq!(end(node, "t", 0, 7, 1, true).await, ErrorCode::None);
        client.send(12, &produce(Some(id("x")), batch(7, 1, 0), 0)).await.expect("it is sent");
        let next = produce(Some(id("x")), batch(7, 1, 1), -1);
        assert_eq!(produced(&mut client, 12, &next).await, (ErrorCode::None, 7));
        // Two transactions in one produce are no produce of a client's.
        let mut two = produce(Some(id("x")), batch(7, 1, 2), -1);
        let other = PartitionProduceData::default().with_index(1).with_records(Some(batch(8, 0, 0).into()));
        two.topic_data[0].partition_data.push(other);
        let answer = client.call(12, &two).await.expect("an answer");
        let errors = answer.responses[0].partition_responses.iter().map(|partition| partition.error_code);
        assert_eq!(errors.collect::<Vec<_>>(), [ErrorCode::InvalidProducerIdMapping.code(); 2]);
    });
}

#[test]
fn the_first_produce_of_a_transaction_keeps_nobody_from_being_read_while_it_waits() {
    on_a_node(|machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut admin, TRANSACTION_STATE).await;
        make_synced_topic(&mut admin, "synced").await;
        let _coordinator = Coordinator::on(node);
        // Any request takes all of its memory.
        let narrow = 9999;
        open_listener(&machine, node, narrow, RequestMemory::new(1), None).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        machine.slow_disk(Some(1000 * u64::from(AN_HOUR_MS.unsigned_abs())));
        let mut producer = Client::connect(&machine.net, narrow).await.expect("a connection");
        let first = test_node::produce("synced", -1, batch(7, 0, 0)).with_transactional_id(Some(id("x")));
        producer.send(12, &first).await.expect("it is sent");
        let partition = node.broker.replicas.partition("synced", 0).expect("the partition");
        soon("it waits for the disk", || partition.log_offsets().1 == 1).await;
        // It might be a follower that has to say how far it is.
        let mut other = Client::connect(&machine.net, narrow).await.expect("a connection");
        let request = ApiVersionsRequest::default();
        let answer = tokio::time::timeout(Duration::from_secs(1), other.call(0, &request)).await;
        answer.expect("it is read at once").expect("an answer");
    });
}

#[test]
fn a_topic_that_becomes_known_while_the_coordinator_is_asked_may_be_tried_again() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let (replicas, image, coordinator) =
            (Arc::clone(&node.broker.replicas), node.image(), Coordinator::default());
        let topic = image.topics().get("t").expect("the topic");
        let (known, late) = (topic.id.0, Uuid::from_u128(78));
        let like = topic.partition(0).expect("the partition").clone();
        node.broker.txn_verifier.coordinate_here(Arc::new(move |_node, _lane, request| {
            let mut image = MetadataImage::clone(&image);
            let mut delta = MetadataDelta::from(&image);
            let partition = PartitionRecord {
                partition_id: 0,
                topic_id: late,
                replicas: like.replicas.to_vec(),
                isr: like.isr.to_vec(),
                leader: like.leader,
                leader_epoch: 0,
                directories: like.directories.to_vec(),
                ..PartitionRecord::default()
            };
            let topic = TopicRecord { name: "late".into(), topic_id: late };
            let records: [MetadataRecord; 2] = [topic.into(), partition.into()];
            records.iter().for_each(|record| image.apply(record, &mut delta).expect("it is applied"));
            replicas.apply(&image, &delta);
            let answer = coordinator.answer(&request);
            Box::pin(async move { Ok(answer) })
        }));
        let first = |topic_id| {
            let data = PartitionProduceData::default().with_records(Some(batch(7, 0, 0).into()));
            TopicProduceData::default().with_topic_id(topic_id).with_partition_data(vec![data])
        };
        let mut both = produce(Some(id("x")), Vec::new(), -1);
        both.topic_data = vec![first(known), first(late)];
        let answer = client.call(13, &both).await.expect("an answer");
        let errors = answer.responses.iter().map(|topic| topic.partition_responses[0].error_code);
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(errors.collect::<Vec<_>>(), [0, unknown], "and not that there is no transaction");
    });
}

async fn fetch(client: &mut Client, node: &Node, version: i16, offset: i64) -> (i64, Vec<(i64, i64)>, usize) {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let mut topic = FetchTopic::default().with_partitions(vec![partition]);
    match version >= 13 {
        true => topic.topic_id = node.image().topics().get("t").expect("the topic").id.0,
        false => topic.topic = name("t"),
    }
    let request = FetchRequest::default()
        .with_session_epoch(-1)
        .with_max_bytes(1 << 20)
        .with_isolation_level(1)
        .with_topics(vec![topic]);
    let answer = client.call(version, &request).await.expect("an answer");
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    let aborted = partition.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|txn| (txn.producer_id.0, txn.first_offset)).collect();
    (partition.last_stable_offset, aborted, partition.records.as_ref().map_or(0, |records| records.len()))
}

#[test]
fn consumers_of_committed_records_are_told_what_was_aborted() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let _coordinator = Coordinator::on(node);
        let first = produce(Some(id("x")), batch(7, 0, 0), -1);
        assert_eq!(produced(&mut client, 12, &first).await, (ErrorCode::None, 0));
        let versions = [4, 5, 11, 12, 13, 17, 18];
        for version in versions {
            assert_eq!(fetch(&mut client, node, version, 0).await, (0, vec![], 0), "in version {version}");
        }
        let latest = |isolation| {
            let partition =
                ListOffsetsPartition { timestamp: -1, current_leader_epoch: -1, ..Default::default() };
            ListOffsetsRequest {
                replica_id: (-1).into(),
                isolation_level: isolation,
                topics: vec![ListOffsetsTopic { name: name("t"), partitions: vec![partition] }],
                ..ListOffsetsRequest::default()
            }
        };
        for (isolation, offset) in [(0, 1), (1, 0)] {
            let answer = client.call(10, &latest(isolation)).await.expect("an answer");
            assert_eq!(answer.topics[0].partitions[0].offset, offset);
        }
        let describe = DescribeProducersRequest::default()
            .with_topics(vec![TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0])]);
        let described = client.call(0, &describe).await.expect("an answer");
        let producer = described.topics[0].partitions[0].active_producers[0].clone();
        assert_eq!((producer.coordinator_epoch, producer.current_txn_start_offset), (-1, 0));

        assert_eq!(end(node, "t", 0, 7, 0, false).await, ErrorCode::InvalidProducerEpoch);
        assert_eq!(end(node, "nothing", 0, 7, 1, false).await, ErrorCode::UnknownTopicOrPartition);
        assert_eq!(end(node, "t", 0, 7, 1, false).await, ErrorCode::None);
        assert_eq!(end(node, "t", 0, 7, 1, false).await, ErrorCode::None, "it is repeated");
        for version in versions {
            let (stable, aborted, bytes) = fetch(&mut client, node, version, 0).await;
            assert_eq!((stable, aborted), (3, vec![(7, 0)]), "in version {version}");
            assert!(bytes > 0);
        }
        let described = client.call(0, &describe).await.expect("an answer");
        let producer = described.topics[0].partitions[0].active_producers[0].clone();
        assert_eq!((producer.coordinator_epoch, producer.current_txn_start_offset), (5, -1));
        assert_eq!(producer.producer_epoch, 1);
    });
}

/// The coordinator that is responsible for the transactional id `x`, by its partition, once it has loaded that.
async fn coordinator_of_x(client: &mut Client, node: &Node) -> PartitionIndex {
    let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("x")).with_key_type(1);
    client.call(3, &find).await.expect("an answer");
    let partitions = node.image().topics().get(TRANSACTION_STATE).expect("made").iter().count();
    let partition = partition_for("x", partitions as i32);
    soon("the coordinator loads", || node.broker.transactions.is_active(partition)).await;
    partition
}

#[test]
fn who_gets_no_producer_id_does_not_wait_for_those_before_it() {
    on_a_node(|machine, _client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Whatever the controller writes from now on takes longer than this test.
        machine.slow_disk(Some(1000 * u64::from(AN_HOUR_MS.unsigned_abs())));
        let begun = Instant::now();
        let ids = join_all((0..5).map(|_| broker.producer_ids.next(broker))).await;
        assert!(ids.iter().all(|id| *id == Err(ErrorCode::CoordinatorLoadInProgress)), "{ids:?}");
        assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
    });
}

#[test]
fn markers_are_written_after_a_moment_without_a_lease() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = coordinator_of_x(&mut client, node).await;
        let ask = async |command| node.broker.transactions.request(partition, command).await;
        let (id, version): (Arc<str>, _) = (Arc::from("x"), TransactionVersion::V1);
        let init = txn::InitProducerId { id: id.clone(), timeout_ms: 60_000, expected: None };
        let begun = ask(Command::InitProducerId(init)).await;
        let Ok(Reply::InitProducerId(Ok(producer))) = begun else { panic!("{begun:?}") };
        let partitions = [("t".into(), [0].into())].into();
        let add = txn::AddPartitions { id: id.clone(), producer, partitions, version };
        assert_eq!(ask(Command::AddPartitions(add)).await, Ok(Reply::Added(Ok(()))));

        // Whoever writes the markers is refused together with the client.
        node.broker.replicas.lease().retire();
        let end = txn::EndTxn { id: id.clone(), producer, commit: true, version };
        assert_eq!(ask(Command::End(end)).await, Err(Refused::NotCoordinator));
        node.broker.replicas.lease().reinstate();
        for _ in 0..1000 {
            let described = ask(Command::Describe(id.clone())).await;
            let Ok(Reply::Described(Some(transaction))) = described else { panic!("{described:?}") };
            if transaction.state == State::CompleteCommit {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("the transaction does not end");
    });
}

#[test]
fn who_begins_is_served_though_partitions_know_more_of_its_name_than_its_coordinator() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        coordinator_of_x(&mut client, node).await;
        let begins = InitProducerIdRequest::default()
            .with_transactional_id(Some(id("x")))
            .with_transaction_timeout_ms(60_000);
        let first = client.call(4, &begins).await.expect("an answer");
        assert_eq!((first.error_code, first.producer_epoch), (0, 0));
        let producer = first.producer_id.0;
        let write = produce(Some(id("x")), batch(producer, 0, 0), -1);
        assert_eq!(produced(&mut client, 12, &write).await, (ErrorCode::None, 0));
        // This transaction and others have ended, and the next one has begun, of which the coordinator has lost all records.
        let mut lost = marker("t", 0, producer, 7, true);
        lost.markers[0].coordinator_epoch = 0;
        assert_eq!(answer_to(node, lost).await, ErrorCode::None);
        let led = node.broker.replicas.partition("t", 0).expect("the partition");
        assert_eq!(test_node::append(&led, &batch(producer, 7, 0)), 2);
        assert_eq!(fetch(&mut client, node, 12, 2).await.0, 2, "the transaction is open");

        let mut next = client.call(4, &begins).await.expect("an answer");
        for _ in 0..100 {
            if next.error_code == ErrorCode::ConcurrentTransactions.code() {
                next = client.call(4, &begins).await.expect("an answer");
            }
        }
        assert_eq!((next.error_code, next.producer_epoch), (0, 0));
        assert_ne!(next.producer_id.0, producer, "the partition takes nothing more of that one");
        let (stable, aborted, _bytes) = fetch(&mut client, node, 12, 2).await;
        assert_eq!((stable, aborted), (4, vec![(producer, 2)]));
    });
}

#[test]
fn transactions_are_listed_by_their_names_and_states() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let find =
            FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("x")).with_key_type(1);
        client.call(3, &find).await.expect("an answer");
        let partitions = node.image().topics().get(TRANSACTION_STATE).expect("made").iter().count() as i32;
        let all_serve = || (0..partitions).all(|index| node.broker.transactions.is_active(index));
        soon("the coordinators load", all_serve).await;
        for producer in ["pay-1", "pay-2", "ship"] {
            let begins = InitProducerIdRequest::default()
                .with_transactional_id(Some(id(producer)))
                .with_transaction_timeout_ms(60_000);
            assert_eq!(client.call(4, &begins).await.expect("an answer").error_code, 0);
        }
        let all = &["pay-1", "pay-2", "ship"][..];
        let cases: [(Option<&'static str>, &[&'static str], &[&str]); 7] = [
            (None, &[], all),
            // No pattern either.
            (Some(""), &[], all),
            (Some("pay-.*"), &[], &all[..2]),
            // All of a name has to match.
            (Some("pay"), &[], &[]),
            (None, &["Empty", "Ongoing"], all),
            (Some("ship"), &["Ongoing"], &[]),
            (None, &["Nowhere"], &[]),
        ];
        for (pattern, states, expected) in cases {
            let list = ListTransactionsRequest::default()
                .with_transactional_id_pattern(pattern.map(StrBytes::from_static_str))
                .with_state_filters(states.iter().copied().map(StrBytes::from_static_str).collect());
            let listed = client.call(2, &list).await.expect("an answer");
            assert_eq!(listed.error_code, 0);
            let mut found: Vec<&str> =
                listed.transaction_states.iter().map(|one| &**one.transactional_id).collect();
            found.sort_unstable();
            assert_eq!(found, expected, "{pattern:?} {states:?}");
            assert_eq!(listed.unknown_state_filters.len(), usize::from(states == ["Nowhere"]));
        }
        let wrong = ListTransactionsRequest::default()
            .with_transactional_id_pattern(Some(StrBytes::from_static_str("(")));
        let refused = client.call(2, &wrong).await.expect("an answer");
        assert_eq!(refused.error_code, ErrorCode::InvalidRegularExpression.code());
    });
}

#[test]
fn a_marker_that_comes_late_does_not_end_the_next_transaction() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let _coordinator = Coordinator::on(node);
        let image = node.image();
        let leader_epoch = image.topics().partition("t", 0).expect("the partition").leader_epoch;
        let sender_epoch = image.brokers().get(node.broker.config.node_id).expect("it is registered").epoch;
        // Before transaction version 2 the next transaction has the epoch of this one.
        let letter = |number, leader_epoch| {
            let mut request = marker("t", 0, 7, 0, true);
            request.markers[0].transaction_version = 0;
            request.markers[0].topics[0].leader_epochs = vec![leader_epoch];
            WriteTxnMarkersRequest { sender_epoch, number, ..request }
        };
        let write = |sequence| produce(Some(id("x")), batch(7, 0, sequence), -1);
        assert_eq!(produced(&mut client, 11, &write(0)).await, (ErrorCode::None, 0));
        assert_eq!(answer_to(node, letter(2, leader_epoch)).await, ErrorCode::None);
        assert_eq!(produced(&mut client, 11, &write(1)).await, (ErrorCode::None, 2));

        let late = [
            (letter(1, leader_epoch), ErrorCode::StaleBrokerEpoch),
            (letter(3, leader_epoch - 1), ErrorCode::NotLeaderOrFollower),
            (
                WriteTxnMarkersRequest { sender_epoch: sender_epoch - 1, ..letter(4, leader_epoch) },
                ErrorCode::StaleBrokerEpoch,
            ),
        ];
        for (request, refusal) in late {
            assert_eq!(answer_to(node, request).await, refusal);
            assert_eq!(fetch(&mut client, node, 12, 0).await.0, 2, "the transaction is open");
        }
        assert_eq!(answer_to(node, letter(4, leader_epoch)).await, ErrorCode::None);
        assert_eq!(fetch(&mut client, node, 12, 0).await.0, 4);
    });
}

/// Else a transaction would wait for the replicas of another one's partitions.
#[test]
fn a_coordinator_hears_of_replicated_markers_while_it_waits_for_others_too() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_synced_topic(&mut client, "slow").await;
        for topic in ["slow", "t"] {
            let led = node.broker.replicas.partition(topic, 0).expect("the partition");
            test_node::append(&led, &batch(7, 0, 0));
        }
        let image = node.image();
        let sender_epoch = image.brokers().get(node.broker.config.node_id).expect("it is registered").epoch;
        let mut request = marker("slow", 0, 7, 1, true);
        request.markers[0].topics.extend(marker("t", 0, 7, 1, true).markers.remove(0).topics);
        let request = WriteTxnMarkersRequest { sender_epoch, number: 1, ..request };
        let context = cx(node, 27, 2);
        node.broker.tasks.pause_task("sync lane");
        let answer = WriteTxnMarkers::handle(&context, request);
        let answer = tokio::time::timeout(Duration::from_secs(10), answer).await;
        node.broker.tasks.resume();
        let answer = answer.expect("it comes while somebody waits for it");
        let errors = answer.markers[0].topics.iter().map(|topic| topic.partitions[0].error_code);
        assert_eq!(errors.collect::<Vec<_>>(), [ErrorCode::RequestTimedOut.code(), 0]);
    });
}

#[test]
fn a_transaction_commits_offsets_of_a_group() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let coordinator = Coordinator::on(node);
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        client.call(3, &find).await.expect("an answer");
        let partitions = node.image().topics().get(CONSUMER_OFFSETS).expect("made").iter().count();
        let partition = partition_for("g", partitions as i32);
        soon("the coordinator loads", || node.broker.groups.is_active(partition)).await;
        let request = |epoch, offset| TxnOffsetCommitRequest {
            transactional_id: id("x"),
            group_id: GroupId(StrBytes::from_static_str("g")),
            producer_id: ProducerId(7),
            producer_epoch: epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: name("t"),
                topic_id: node.image().topics().get("t").expect("the topic").id.0,
                partitions: [0, 9]
                    .map(|partition_index| TxnOffsetCommitRequestPartition {
                        partition_index,
                        committed_offset: offset,
                        committed_leader_epoch: -1,
                        committed_metadata: None,
                    })
                    .to_vec(),
            }],
            ..TxnOffsetCommitRequest::default()
        };
        let commit = async |version, request| {
            let answer = TxnOffsetCommit::handle(&cx(node, 28, version), request).await;
            let errors = answer.topics[0].partitions.iter().map(|p| p.error_code);
            errors.map(|code| ErrorCode::from_code(code).expect("an error")).collect::<Vec<_>>()
        };
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let topic = OffsetFetchRequestTopics {
            name: name("t"),
            partition_indexes: vec![0],
            ..OffsetFetchRequestTopics::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: GroupId(StrBytes::from_static_str("g")),
            member_epoch: -1,
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        };
        let fetch = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };

        for (version, told) in [(3, ErrorCode::InvalidTxnState), (4, ErrorCode::TransactionAbortable)] {
            coordinator.will_say(&[ErrorCode::TransactionAbortable]);
            assert_eq!(commit(version, request(0, 5)).await, [told, unknown]);
        }
        coordinator.will_say(&[ErrorCode::NotCoordinator]);
        assert_eq!(commit(5, request(0, 5)).await, [ErrorCode::NotCoordinator, unknown]);
        let asked = coordinator.asked();
        assert!(asked[1].transactions[0].verify_only && !asked[2].transactions[0].verify_only);
        assert_eq!(&**asked[0].transactions[0].topics[0].name, CONSUMER_OFFSETS);
        assert_eq!(asked[0].transactions[0].topics[0].partitions, [partition]);

        // A generation of a group that is not there.
        let of_nobody = || TxnOffsetCommitRequest { generation_id_or_member_epoch: 3, ..request(0, 5) };
        assert_eq!(commit(5, of_nobody()).await, [ErrorCode::IllegalGeneration, unknown]);
        assert_eq!(commit(6, of_nobody()).await, [ErrorCode::GroupIdNotFound, unknown]);
        assert_eq!(coordinator.asked().len(), 2);

        assert_eq!(commit(5, request(0, 5)).await, [ErrorCode::None, unknown]);
        assert_eq!(commit(6, request(0, 6)).await, [ErrorCode::None, unknown]);
        assert_eq!(coordinator.asked().len(), 1, "the partition knows the transaction by then");
        let answer = client.call(8, &fetch).await.expect("an answer");
        let committed = &answer.groups[0].topics[0].partitions[0];
        assert_eq!(committed.error_code, ErrorCode::UnstableOffsetCommit.code());
        assert_eq!(end(node, CONSUMER_OFFSETS, partition, 7, 0, true).await, ErrorCode::InvalidProducerEpoch);
        assert_eq!(end(node, CONSUMER_OFFSETS, partition, 7, 1, true).await, ErrorCode::None);
        let answer = client.call(8, &fetch).await.expect("an answer");
        let committed = &answer.groups[0].topics[0].partitions[0];
        assert_eq!((committed.error_code, committed.committed_offset), (0, 6));
        // A producer whose transaction was ended cannot commit any more.
        assert_eq!(commit(5, request(0, 7)).await, [ErrorCode::InvalidProducerEpoch, unknown]);
        // Nor can who is not a member of a generation that he names.
        let member = TxnOffsetCommitRequest { generation_id_or_member_epoch: 3, ..request(1, 7) };
        assert_eq!(commit(5, member).await, [ErrorCode::UnknownMemberId, unknown]);
        // Nor a member of a consumer group in an epoch that is not its own.
        let joins = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str("g")))
            .with_member_id(StrBytes::from_static_str("m"))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_names(Some(vec![name("t")]))
            .with_topic_partitions(Some(Vec::new()));
        assert_eq!(client.call(1, &joins).await.expect("an answer").error_code, 0);
        let stale = || TxnOffsetCommitRequest {
            member_id: StrBytes::from_static_str("m"),
            generation_id_or_member_epoch: 9,
            ..request(1, 7)
        };
        assert_eq!(commit(5, stale()).await, [ErrorCode::IllegalGeneration, unknown]);
        assert_eq!(commit(6, stale()).await, [ErrorCode::StaleMemberEpoch, unknown]);
    });
}

#[test]
fn without_verification_only_the_second_version_asks_the_coordinator() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut client, TRANSACTION_STATE).await;
        let coordinator = Coordinator::on(node);
        let off = AlterableConfig::default()
            .with_name(StrBytes::from_static_str("transaction.partition.verification.enable"))
            .with_value(Some(StrBytes::from_static_str("false")));
        let all_brokers = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![off]);
        let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![all_brokers]);
        let altered = client.call(1, &alter).await.expect("an answer");
        assert_eq!(altered.responses[0].error_code, 0);
        let is_on = || node.broker.layers.load().boolean("transaction.partition.verification.enable");
        soon("it is off", || !is_on()).await;
        let of = |producer| produce(Some(id("x")), batch(producer, 0, 0), -1);
        assert_eq!(produced(&mut client, 11, &of(7)).await, (ErrorCode::None, 0));
        assert_eq!(coordinator.asked().len(), 0);
        assert_eq!(produced(&mut client, 12, &of(8)).await, (ErrorCode::None, 1));
        assert_eq!(coordinator.asked().len(), 1);
    });
}
