//! A consumer's fetch reads only the partitions that changed, and misses no change.

use std::sync::Arc;
use std::time::Duration;

use super::test_node::{AN_HOUR_MS, append, long_poll, make_topic_of, name, on_a_node, records, soon};
use crate::replica::{Partition, ProduceWaitSlot, TxnEnd};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use crate::schema::api::fetch_response::PartitionData;
use crate::schema::api::{DeleteTopicsRequest, FetchRequest};
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::{ErrorCode, Offset};
use crate::wire::control::EndTxnMarker;
use crate::wire::records::BatchBuilder;

const TOPIC: &str = "wide";
const VERSION: i16 = 12;
const ALL: [(i32, Offset); 4] = [(0, 0), (1, 0), (2, 0), (3, 0)];

fn request(wait_ms: i32, offsets: &[(i32, Offset)]) -> FetchRequest {
    let partitions = offsets.iter().map(|&(index, offset)| {
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic(name(TOPIC)).with_partitions(partitions.collect());
    long_poll()
        .with_max_wait_ms(wait_ms)
        .with_isolation_level(1)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

fn with_records(response: &[PartitionData]) -> Vec<i32> {
    let filled = response.iter().filter(|p| p.records.as_ref().is_some_and(|records| !records.is_empty()));
    filled.map(|p| p.partition_index).collect()
}

/// A `read_committed` consumer with a session of four partitions.
struct Consumer {
    client: Client,
    partitions: [Arc<Partition>; 4],
    session_id: i32,
    epoch: i32,
}

impl Consumer {
    async fn idle(machine: &Machine, mut client: Client) -> Consumer {
        make_topic_of(&mut client, TOPIC, 4).await;
        let replicas = &machine.node().unwrap().broker.replicas;
        let partitions = ALL.map(|(index, _)| replicas.partition(TOPIC, index).unwrap());
        let session_id =
            client.call(VERSION, &request(0, &ALL).with_session_epoch(0)).await.unwrap().session_id;
        let mut consumer = Consumer { client, partitions, session_id, epoch: 0 };
        consumer.fetch(request(0, &[])).await;
        consumer.reads();
        consumer
    }

    fn reads(&self) -> [usize; 4] {
        self.partitions.each_ref().map(|partition| partition.take_read_count())
    }

    async fn send(&mut self, request: FetchRequest) -> i32 {
        self.epoch += 1;
        let request = request.with_session_id(self.session_id).with_session_epoch(self.epoch);
        self.client.send(VERSION, &request).await.unwrap()
    }

    /// Starts a fetch that waits. It names partition 0, whose read shows that the request has arrived.
    async fn park(&mut self, min_bytes: usize) -> i32 {
        self.reads();
        let id = self.send(request(AN_HOUR_MS, &[(0, 0)]).with_min_bytes(min_bytes as i32)).await;
        soon("the fetch waits", || self.partitions[0].take_read_count() > 0).await;
        id
    }

    async fn receive(&mut self, id: i32) -> Vec<PartitionData> {
        let response = self.client.receive::<FetchRequest>(VERSION, id).await.unwrap();
        assert_eq!(response.error_code, 0);
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    async fn fetch(&mut self, request: FetchRequest) -> Vec<PartitionData> {
        let id = self.send(request).await;
        self.receive(id).await
    }
}

#[test]
fn a_session_reads_only_changed_partitions_and_sums_their_bytes() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        let batch = records(1);
        let id = consumer.park(3 * batch.len()).await;
        for index in [3, 1, 3] {
            append(&consumer.partitions[index], &batch);
        }
        assert_eq!(with_records(&consumer.receive(id).await), [1, 3]);
        assert_eq!(consumer.reads(), [0, 1, 0, 1]);
        assert!(consumer.fetch(request(0, &[(1, 1), (3, 2)])).await.is_empty());
        assert_eq!(consumer.reads(), [0, 1, 0, 1]);
        consumer.partitions[3].delete_records(2).unwrap();
        assert_eq!(consumer.fetch(request(0, &[])).await[0].log_start_offset, 2);
        assert_eq!(consumer.reads(), [0, 0, 0, 1]);
    });
}

#[test]
fn a_sessionless_wake_up_reads_only_changed_partitions_and_returns_all() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        let id = consumer.client.send(VERSION, &request(AN_HOUR_MS, &ALL)).await.unwrap();
        soon("the fetch waits", || consumer.reads() == [1; 4]).await;
        append(&consumer.partitions[2], &records(1));
        let response = consumer.receive(id).await;
        assert_eq!(response.iter().map(|p| p.last_stable_offset).collect::<Vec<_>>(), [0, 0, 1, 0]);
        assert_eq!(consumer.reads(), [0, 0, 1, 0]);
        // That fetch has taken the report, which the session on the same connection needs too.
        assert_eq!(with_records(&consumer.fetch(request(0, &[])).await), [2]);
    });
}

#[test]
fn a_timeout_the_interval_and_a_new_connection_cause_a_full_pass() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        consumer.fetch(request(10, &[])).await;
        assert_eq!(consumer.reads(), [1; 4]);
        tokio::time::advance(Duration::from_secs(1)).await;
        consumer.fetch(request(0, &[])).await;
        assert_eq!(consumer.reads(), [1; 4]);
        consumer.client = Client::connect(&machine.net, PORT).await.unwrap();
        consumer.fetch(request(0, &[])).await;
        assert_eq!(consumer.reads(), [1; 4]);
    });
}

#[test]
fn a_partition_that_did_not_fit_or_changed_its_slot_is_still_served() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        let forgotten = ForgottenTopic::default().with_topic(name(TOPIC)).with_partitions(vec![1]);
        consumer.fetch(request(0, &[]).with_forgotten_topics_data(vec![forgotten])).await;
        for partition in &consumer.partitions[1..] {
            append(partition, &records(1));
        }
        assert_eq!(with_records(&consumer.fetch(request(0, &[]).with_max_bytes(1)).await), [2]);
        assert_eq!(with_records(&consumer.fetch(request(0, &[(2, 1)])).await), [3]);
    });
}

#[test]
fn a_commit_wakes_a_partition_that_is_idle_at_its_last_stable_offset() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        let now = machine.node().unwrap().broker.clock.now();
        let mut batch = BatchBuilder::new(0).producer(7, 0, 0).transactional();
        batch.append(now, None, Some(b"value"));
        append(&consumer.partitions[1], &batch.finish());
        let response = consumer.fetch(request(0, &[])).await;
        assert_eq!((response[0].high_watermark, response[0].last_stable_offset), (1, 0));
        let id = consumer.park(1).await;
        assert_eq!(consumer.reads(), [0; 4]);
        let marker = EndTxnMarker { commit: true, coordinator_epoch: 0 };
        let end = TxnEnd { producer_id: 7, producer_epoch: 0, marker, txn_version: 0, in_epoch: None };
        consumer.partitions[1].append_marker(&end, now, 0, &mut ProduceWaitSlot::default()).unwrap();
        assert_eq!(with_records(&consumer.receive(id).await), [1]);
    });
}

#[test]
fn an_expired_lease_fails_idle_partitions() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        machine.node().unwrap().broker.replicas.lease().retire();
        let errors: Vec<_> = consumer.fetch(request(0, &[])).await.iter().map(|p| p.error_code).collect();
        assert_eq!(errors, [ErrorCode::NotLeaderOrFollower.code(); 4]);
    });
}

#[test]
fn topic_deletion_fails_idle_partitions_of_a_waiting_fetch() {
    on_a_node(|machine, client| async move {
        let mut consumer = Consumer::idle(&machine, client).await;
        let id = consumer.park(1).await;
        let mut admin = Client::connect(&machine.net, PORT).await.unwrap();
        let delete =
            DeleteTopicsRequest::default().with_topic_names(vec![name(TOPIC)]).with_timeout_ms(10_000);
        admin.call(5, &delete).await.unwrap();
        let errors: Vec<_> = consumer.receive(id).await.iter().map(|p| p.error_code).collect();
        assert_eq!(errors, [ErrorCode::UnknownTopicOrPartition.code(); 4]);
    });
}
