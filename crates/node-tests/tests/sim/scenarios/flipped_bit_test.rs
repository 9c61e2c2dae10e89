//! Whole nodes: a bit flips in the log of a stopped follower, which then starts and becomes the leader.

use std::path::PathBuf;

use super::*;
use crate::coordinator::routing::{CONSUMER_OFFSETS, TRANSACTION_STATE, partition_for};
use crate::env::disk::read_file;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestTopic;
use crate::schema::api::{
    FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use crate::sim::leaders;
use crate::wire::batch::{HEADER_BYTES, batches};
use kafka_protocol::protocol::Request;

/// The group id and the transactional id.
const KEY: StrBytes = StrBytes::from_static_str("key");

/// A partition and the cluster that has it.
struct Victim {
    cluster: Cluster,
    topic: &'static str,
    index: i32,
}

impl Victim {
    /// The partition of the internal `topic` that holds [`KEY`].
    async fn coordinator(topic: &'static str, key_type: i8) -> Victim {
        let cluster = Cluster::start_with(3, "/first", None).await;
        let mut client = Client::connect_to(&cluster.net.host("client"), "node-1", PORT).await.unwrap();
        client
            .call(2, &FindCoordinatorRequest::default().with_key(KEY).with_key_type(key_type))
            .await
            .unwrap();
        let count =
            |cluster: &Cluster| cluster.nodes[0].image().topics().get(topic).map(|it| it.partitions.len());
        cluster.until("the topic is created", |cluster| count(cluster).is_some()).await;
        let index = partition_for("key", count(&cluster).unwrap() as i32);
        Victim { cluster, topic, index }
    }

    fn state(&self) -> Partition {
        let newest = self.cluster.nodes.iter().map(Node::image).max_by_key(|image| image.offset()).unwrap();
        Partition::clone(newest.topics().partition(self.topic, self.index).unwrap())
    }

    fn path(&self) -> PathBuf {
        format!("/first/{}-{}/00000000000000000000.log", self.topic, self.index).into()
    }

    fn segment(&self, node: NodeId) -> Vec<u8> {
        read_file(&self.cluster.disks[node as usize - 1], &self.path(), 1 << 30).unwrap_or_default()
    }

    async fn until_equal(&self) {
        let are_equal = || [2, 3].iter().all(|&node| self.segment(node) == self.segment(1));
        self.cluster.until("equal replicas in the ISR", |_| self.state().isr.len() == 3 && are_equal()).await;
    }

    /// Sends a request to the leader until `accept` takes the response.
    async fn call<R: Request, T>(
        &self,
        version: i16,
        request: &R,
        accept: impl Fn(R::Response) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let (host, leader) = (self.cluster.net.host("client"), format!("node-{}", self.state().leader));
            if let Ok(mut client) = Client::connect_to(&host, &leader, PORT).await
                && let Some(accepted) = client.call(version, request).await.ok().and_then(&accept)
            {
                return accepted;
            }
            assert!(Instant::now() < deadline, "no success in 30 s: {:?}", self.state());
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Stops a follower, flips a bit in the records of its second batch, starts it and makes it the leader.
    async fn elect_corrupt_follower(&mut self) {
        self.until_equal().await;
        let before = self.state();
        let node = *before.replicas.iter().find(|&&node| node != before.leader).unwrap();
        let (at, intact) = (node as usize - 1, self.segment(node));
        self.cluster.nodes.remove(at).stop().await.unwrap();
        self.cluster.hosts[at].reset();
        sleep(Duration::from_millis(10)).await;
        self.cluster.disks[at].kill();
        let position = batches(&intact).next().unwrap().unwrap().bytes().len() + HEADER_BYTES + 8;
        assert!(self.cluster.disks[at].rot(&self.path(), position as u64, 0));
        let started = Box::pin(self.cluster.start_node(node, "/first")).await;
        self.cluster.nodes.insert(at, started);
        self.cluster.until("it is in the ISR", |_| self.state().isr.contains(&node)).await;

        let mut replicas = before.replicas.to_vec();
        replicas.sort_by_key(|&replica| replica != node);
        let wanted = [(TopicName(StrBytes::from_static_str(self.topic)), self.index, replicas)];
        let mut client = Client::connect_to(&self.cluster.net.host("client"), "node-1", PORT).await.unwrap();
        let epoch = self.state().leader_epoch;
        assert!(!self.segment(node).starts_with(&intact), "it was repaired before it could be elected");
        leaders::ask(&mut client, &wanted).await.unwrap();
        self.cluster.until("it is elected", |_| self.state().leader_epoch > epoch).await;
    }
}

#[test]
fn a_consumer_reads_every_record_intact_and_the_replica_is_repaired() {
    runtime(1).block_on(async {
        let cluster = Cluster::start_with(3, "/first", None).await;
        // More than a read verifies by itself.
        for _ in 0..100 {
            cluster.produce(0).await;
        }
        let mut victim = Victim { cluster, topic: "t", index: 0 };
        victim.elect_corrupt_follower().await;
        let mut offset = 0;
        while offset < 100 {
            let from = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
            let topic = FetchTopic::default().with_topic(TOPIC).with_partitions(vec![from]);
            let request = FetchRequest::default().with_max_bytes(1 << 20).with_topics(vec![topic]);
            let records = victim.call(11, &request, |mut response| {
                response.responses.pop()?.partitions.pop()?.records.filter(|records| !records.is_empty())
            });
            for batch in batches(&records.await) {
                let batch = batch.unwrap();
                assert_eq!((batch.header().base_offset(), batch.verify_checksum()), (offset, Ok(())));
                offset += 1;
            }
        }
        victim.until_equal().await;
    });
}

#[test]
fn the_group_coordinator_comes_back_with_its_offsets() {
    runtime(1).block_on(async {
        let mut victim = Victim::coordinator(CONSUMER_OFFSETS, 0).await;
        for offset in 1..=5 {
            let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
            let topic =
                OffsetCommitRequestTopic { name: TOPIC, partitions: vec![partition], ..Default::default() };
            let request =
                OffsetCommitRequest { group_id: KEY.into(), topics: vec![topic], ..Default::default() };
            victim.call(8, &request, |it| (it.topics[0].partitions[0].error_code == 0).then_some(())).await;
        }
        victim.elect_corrupt_follower().await;
        let topic = OffsetFetchRequestTopic { name: TOPIC, partition_indexes: vec![0] };
        let request =
            OffsetFetchRequest { group_id: KEY.into(), topics: Some(vec![topic]), ..Default::default() };
        let committed = victim.call(7, &request, |response| {
            (response.error_code == 0).then(|| response.topics[0].partitions[0].committed_offset)
        });
        assert_eq!(committed.await, 5);
        victim.until_equal().await;
    });
}

#[test]
fn the_transaction_coordinator_comes_back_with_its_producers() {
    runtime(1).block_on(async {
        let mut victim = Victim::coordinator(TRANSACTION_STATE, 1).await;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(KEY.into()))
            .with_transaction_timeout_ms(60_000);
        let producer = |response: <InitProducerIdRequest as Request>::Response| {
            (response.error_code == 0).then_some((response.producer_id, response.producer_epoch))
        };
        for _ in 0..4 {
            victim.call(2, &request, producer).await;
        }
        let (id, epoch) = victim.call(2, &request, producer).await;
        victim.elect_corrupt_follower().await;
        assert_eq!(victim.call(2, &request, producer).await, (id, epoch + 1));
        victim.until_equal().await;
    });
}
