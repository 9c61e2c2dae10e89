//! A broker whose metadata stand still while its heartbeats are answered, and which is no leader any more.

use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::cluster_options::ClusterOptions;
use super::leaders::{Wanted, ask, replaced};
use super::net::SimNet;
use super::node::{Machine, PORT, host_name};
use super::runner::runtime;
use crate::metadata::{MetadataImage, Partition};
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestTopic;
use crate::schema::api::{
    FindCoordinatorRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use crate::types::{ErrorCode, NodeId, Offset, Rng};

/// Where the groups' offsets are. The group commits offsets of this very topic, which is there.
const OFFSETS: TopicName = TopicName(StrBytes::from_static_str("__consumer_offsets"));
const GROUP: GroupId = GroupId(StrBytes::from_static_str("g"));
/// The broker that is no controller.
const LATE: NodeId = 4;

struct Cluster {
    clients: SimNet,
    machines: Vec<Machine>,
}

impl Cluster {
    /// Three controllers that are brokers, and a broker.
    async fn start() -> Cluster {
        let mut options = ClusterOptions::from_seed(1);
        (options.nodes, options.controllers) = (4, 3);
        (options.lease_ms, options.lag_ms_max) = (1500, 5000);
        let net = SimNet::new(Rng::new(3), 5);
        let machine = |id: NodeId| {
            Machine::in_cluster(
                &options,
                id,
                "4L6g3nShT-eMCtK--X86sw",
                &net,
                Rng::new(id.unsigned_abs().into()),
            )
        };
        let mut machines: Vec<Machine> = (1..=4).map(machine).collect();
        for started in join_all(machines.iter_mut().map(Machine::start)).await {
            started.unwrap();
        }
        Cluster { clients: net.host("client"), machines }
    }

    fn image(&self, node: NodeId) -> std::sync::Arc<MetadataImage> {
        self.machines[node as usize - 1].node().unwrap().image()
    }

    async fn client(&self, node: NodeId) -> Client {
        Client::connect_to(&self.clients, &host_name(node), PORT).await.unwrap()
    }

    async fn until(&self, what: &str, mut holds: impl AsyncFnMut(&Cluster) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds(self).await {
            assert!(Instant::now() < deadline, "{what}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// True if `node` leads what has the groups' offsets, all replicas are in sync, and none is on the move, in the eyes of a
    /// controller.
    fn leads_groups(&self, node: NodeId) -> bool {
        let image = self.image(1);
        let topic = image.topics().get("__consumer_offsets");
        // A replica that moves is held by a fourth broker.
        let is_whole = |p: &Partition| p.replicas.len() == 3 && p.isr.len() == 3;
        topic.is_some_and(|topic| topic.iter().all(|(_, p)| p.leader == node && is_whole(p)))
    }

    async fn commit(&self, node: NodeId, committed_offset: Offset) -> ErrorCode {
        let partition =
            OffsetCommitRequestPartition { committed_offset, ..OffsetCommitRequestPartition::default() };
        let topic = OffsetCommitRequestTopic {
            name: OFFSETS,
            partitions: vec![partition],
            ..OffsetCommitRequestTopic::default()
        };
        let request =
            OffsetCommitRequest { group_id: GROUP, topics: vec![topic], ..OffsetCommitRequest::default() };
        let answer = self.client(node).await.call(9, &request).await.unwrap();
        ErrorCode::from_code(answer.topics[0].partitions[0].error_code).unwrap()
    }

    /// What `node` says that the group has committed.
    async fn committed(&self, node: NodeId) -> Result<Offset, ErrorCode> {
        let topic = OffsetFetchRequestTopic { name: OFFSETS, partition_indexes: vec![0] };
        let request = OffsetFetchRequest {
            group_id: GROUP,
            topics: Some(vec![topic]),
            ..OffsetFetchRequest::default()
        };
        let answer = self.client(node).await.call(7, &request).await.unwrap();
        match ErrorCode::from_code(answer.error_code).unwrap() {
            ErrorCode::None => Ok(answer.topics[0].partitions[0].committed_offset),
            error => Err(error),
        }
    }
}

#[test]
fn a_coordinator_that_was_replaced_and_does_not_know_tells_no_old_offsets() {
    runtime(1).block_on(async {
        let mut cluster = Cluster::start().await;
        let key = FindCoordinatorRequest::default().with_key(GROUP.0);
        cluster
            .until("the topic is there", async |cluster| {
                cluster.client(1).await.call(3, &key).await.unwrap().error_code == 0
            })
            .await;
        let wanted: Vec<Wanted> = (0..2).map(|partition| (OFFSETS, partition, vec![LATE, 1, 2])).collect();
        cluster
            .until("the broker leads", async |cluster| {
                ask(&mut cluster.client(1).await, &wanted).await.unwrap();
                cluster.leads_groups(LATE)
            })
            .await;
        cluster.until("it takes offsets", async |c| c.commit(LATE, 1).await == ErrorCode::None).await;
        assert_eq!(cluster.committed(LATE).await, Ok(1));

        cluster.machines[LATE as usize - 1].hold_metadata();
        ask(&mut cluster.client(1).await, &replaced(&cluster.image(1), LATE)).await.unwrap();
        assert!(cluster.leads_groups(1), "nobody has left the in-sync replicas");
        cluster
            .until("another takes offsets", async |cluster| {
                let taken = cluster.commit(1, 2).await == ErrorCode::None;
                let told = cluster.committed(LATE).await;
                assert!(!taken || told == Err(ErrorCode::NotCoordinator), "it tells {told:?}");
                taken
            })
            .await;
        let topic = cluster.image(LATE).topics().get("__consumer_offsets").cloned().unwrap();
        assert!(topic.iter().all(|(_, partition)| partition.leader == LATE), "it believes that it leads");

        let is_fenced = |cluster: &Cluster| cluster.image(1).brokers().get(LATE).unwrap().fenced;
        cluster.until("it is given up", async |cluster| is_fenced(cluster)).await;
        cluster.machines[LATE as usize - 1].resume();
        cluster.until("it follows in sync", async |c| !is_fenced(c) && c.leads_groups(1)).await;
        for machine in &mut cluster.machines {
            machine.kill().await;
        }
    });
}
