//! Whole nodes whose disks fail, are full or come back while the others go on (KIP-858).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use crate::cli::Environment;
use crate::cli::start::{StartArgs, prepare};
use crate::env::{Disk as _, Env, Seeds, Tasks};
use crate::metadata::Partition;
use crate::node::Node;
use crate::schema::api::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{AlterReplicaLogDirsRequest, CreateTopicsRequest, ProduceRequest};
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::disk::{Call, Fault, SimDisk};
use crate::sim::net::SimNet;
use crate::sim::node::format_for;
use crate::sim::runner::runtime;
use crate::types::{NodeId, Rng};
use crate::wire::records::BatchBuilder;

#[path = "flipped_bit_test.rs"]
mod flipped_bit;

const PORT: u16 = 9092;
const TOPIC: TopicName = TopicName(StrBytes::from_static_str("t"));

struct Cluster {
    controllers: NodeId,
    /// The `metadata.version` that it begins with, where that is not the newest.
    begins_with: Option<i16>,
    clock: Arc<SimClock>,
    net: SimNet,
    hosts: Vec<SimNet>,
    disks: Vec<SimDisk>,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Three nodes with two log directories each; the metadata is in the first. The first `controllers` are controllers. The topic `t` has
    /// two partitions, of which every node has one in each directory.
    async fn start(controllers: NodeId) -> Cluster {
        let cluster = Cluster::start_with(controllers, "/first,/second", None).await;
        let are_told = |p: Partition| p.directories.iter().all(|dir| dir.as_u128() > 100);
        cluster
            .until("all replicas are told of", |cluster| (0..2).all(|p| are_told(cluster.partition(p))))
            .await;
        cluster
    }

    /// The same with these log directories, and at this `metadata.version`.
    async fn start_with(controllers: NodeId, log_dirs: &str, begins_with: Option<i16>) -> Cluster {
        let net = SimNet::new(Rng::new(3), 5);
        let hosts: Vec<SimNet> = (1..=3).map(|id| net.host(&format!("node-{id}"))).collect();
        let disks: Vec<SimDisk> = (0..3).map(|_| SimDisk::new()).collect();
        let clock = Arc::new(SimClock::new());
        let mut cluster = Cluster { controllers, begins_with, clock, net, hosts, disks, nodes: Vec::new() };
        // Three of them would be too much for a stack.
        let start = |id: NodeId| Box::pin(cluster.start_node(id, log_dirs));
        let (one, two, three) = tokio::join!(start(1), start(2), start(3));
        cluster.nodes = vec![one, two, three];
        let topic =
            CreatableTopic::default().with_name(TOPIC).with_num_partitions(2).with_replication_factor(3);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let mut client = Client::connect_to(&cluster.net.host("client"), "node-1", PORT).await.unwrap();
        assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
        cluster
    }

    async fn start_node(&self, id: NodeId, log_dirs: &str) -> Node {
        let (at, controllers) = (id as usize - 1, self.controllers);
        let host = format!("node-{id}");
        let env = Env {
            clock: self.clock.clone(),
            disk: Arc::new(self.disks[at].clone()),
            net: Arc::new(self.hosts[at].clone()),
            // Another one for each start.
            seeds: Seeds::from_seed(id as u64 + self.disks[at].calls()),
            tasks: Tasks::simulated(),
        };
        let voters: Vec<String> = (1..=controllers).map(|id| format!("{id}@node-{id}:9093")).collect();
        let (roles, listener) = match id <= controllers {
            true => ("broker,controller", format!(",CONTROLLER://{host}:9093")),
            false => ("broker", String::new()),
        };
        let overrides = vec![
            format!("process.roles={roles}"),
            format!("node.id={id}"),
            format!("listeners=PLAINTEXT://{host}:{PORT}{listener}"),
            format!("advertised.listeners=PLAINTEXT://{host}:{PORT}"),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("log.dirs={log_dirs}"),
            "metadata.log.dir=/first".to_owned(),
            "offsets.topic.replication.factor=3".to_owned(),
            "transaction.state.log.replication.factor=3".to_owned(),
        ];
        let cluster_id = Some("4L6g3nShT-eMCtK--X86sw".to_owned());
        let arguments = StartArgs { overrides, cluster_id, ..StartArgs::default() };
        if let Some(level) = self.begins_with.filter(|_| !self.disks[at].exists(Path::new("/first"))) {
            format_for(&env, &arguments, level).unwrap();
        }
        Node::start(&env, &prepare(&env, &arguments, &Environment::new()).unwrap()).await.unwrap()
    }

    /// Stops a node in order, and starts it with these log directories.
    async fn restart(&mut self, id: NodeId, log_dirs: &str) {
        let at = id as usize - 1;
        self.nodes.remove(at).stop().await.unwrap();
        self.hosts[at].reset();
        // What it has begun ends before another process has its disk.
        sleep(Duration::from_millis(10)).await;
        self.disks[at].kill();
        let node = Box::pin(self.start_node(id, log_dirs)).await;
        self.nodes.insert(at, node);
    }

    /// What the node that knows most knows of a partition.
    fn partition(&self, index: i32) -> Partition {
        let newest = self.nodes.iter().map(Node::image).max_by_key(|image| image.offset()).unwrap();
        Partition::clone(newest.topics().partition("t", index).unwrap())
    }

    async fn until(&self, what: &str, holds: impl Fn(&Cluster) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds(self) {
            assert!(Instant::now() < deadline, "{what}: {:?} {:?}", self.partition(0), self.partition(1));
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Has a record acknowledged by all, as a client that asks again until it is. -> how long that took
    async fn produce(&self, partition: i32) -> Duration {
        let began = Instant::now();
        while !self.try_to_produce(partition).await {
            assert!(began.elapsed() < Duration::from_secs(60), "{:?}", self.partition(partition));
            sleep(Duration::from_millis(20)).await;
        }
        began.elapsed()
    }

    async fn try_to_produce(&self, partition: i32) -> bool {
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, None, Some(&[7; 1000]));
        let data =
            PartitionProduceData::default().with_index(partition).with_records(Some(batch.finish().into()));
        let topic = TopicProduceData::default().with_name(TOPIC).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(500).with_topic_data(vec![topic]);
        let leader = format!("node-{}", self.partition(partition).leader);
        let Ok(mut client) = Client::connect_to(&self.net.host("client"), &leader, PORT).await else {
            return false;
        };
        let answer = client.call(9, &request).await;
        answer.is_ok_and(|answer| answer.responses[0].partition_responses[0].error_code == 0)
    }
}

#[test]
fn others_lead_what_a_failed_or_full_disk_cannot_take() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(3).await;
        for partition in 0..2 {
            cluster.produce(partition).await;
        }
        cluster.until("all are in sync", |c| (0..2).all(|p| c.partition(p).isr.len() == 3)).await;
        let on_second = |node: NodeId, partition: i32| {
            cluster.disks[node as usize - 1].exists(Path::new(&format!("/second/t-{partition}")))
        };

        let hurt = (0..2).find(|p| on_second(cluster.partition(*p).leader, *p)).unwrap();
        let (node, other) = (cluster.partition(hurt).leader, 1 - hurt);
        let fault = Fault { path_contains: "/second".into(), call: Call::Write, after: 0, times: u64::MAX };
        cluster.disks[node as usize - 1].inject(fault);
        let took = cluster.produce(hurt).await;
        assert!(took < Duration::from_millis(500), "{took:?}");
        let after = cluster.partition(hurt);
        assert!(after.leader != node && !after.isr.contains(&node), "{after:?}");
        assert!(cluster.partition(other).isr.contains(&node), "that is on its other disk");

        // Another leader has no room left, for the metadata either.
        let full = after.leader;
        let disk = &cluster.disks[full as usize - 1];
        disk.set_capacity(Some(disk.used()));
        let took = cluster.produce(hurt).await;
        assert!(took < Duration::from_secs(3), "{took:?}");
        cluster.until("its replicas give way", |c| (0..2).all(|p| !c.partition(p).isr.contains(&full))).await;
        for partition in 0..2 {
            let took = cluster.produce(partition).await;
            assert!(took < Duration::from_secs(3), "nobody waits for it: {took:?}");
        }
        // It stays out for as long as that lasts, though nobody writes.
        for _ in 0..100 {
            sleep(Duration::from_millis(100)).await;
            assert!((0..2).all(|p| !cluster.partition(p).isr.contains(&full)));
        }
        disk.set_capacity(None);
        cluster.until("it is back", |c| (0..2).all(|p| c.partition(p).isr.contains(&full))).await;
    });
}

#[test]
fn the_only_controller_gives_way_too_where_its_disk_is_full() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(1).await;
        for partition in 0..2 {
            cluster.produce(partition).await;
        }
        cluster.until("all are in sync", |c| (0..2).all(|p| c.partition(p).isr.len() == 3)).await;
        let disk = &cluster.disks[0];
        disk.set_capacity(Some(disk.used()));
        for partition in 0..2 {
            let took = cluster.produce(partition).await;
            assert!(took < Duration::from_secs(5), "{took:?}");
        }
        assert!((0..2).all(|p| !cluster.partition(p).isr.contains(&1)));
        disk.set_capacity(None);
        cluster.until("it is back", |c| (0..2).all(|p| c.partition(p).isr.contains(&1))).await;
    });
}

#[test]
fn the_only_disk_of_a_broker_is_full_for_partitions_that_name_none_too() {
    runtime(1).block_on(async {
        // 3.7-IV1: the last one before partitions name directories.
        let cluster = Cluster::start_with(3, "/first", Some(16)).await;
        for partition in 0..2 {
            cluster.produce(partition).await;
        }
        cluster.until("all are in sync", |c| (0..2).all(|p| c.partition(p).isr.len() == 3)).await;
        assert!(cluster.partition(0).directories.iter().all(|dir| dir.is_nil()));
        let full = cluster.partition(0).leader;
        let disk = &cluster.disks[full as usize - 1];
        disk.set_capacity(Some(disk.used()));
        let took = cluster.produce(0).await;
        assert!(took < Duration::from_secs(5), "{took:?}");
        cluster.until("its replicas give way", |c| (0..2).all(|p| !c.partition(p).isr.contains(&full))).await;
        disk.set_capacity(None);
        cluster.until("it is back", |c| (0..2).all(|p| c.partition(p).isr.contains(&full))).await;
    });
}

#[test]
fn a_leader_does_not_need_the_disk_that_its_replica_has_moved_away_from() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(3).await;
        for partition in 0..2 {
            cluster.produce(partition).await;
        }
        let lies_in = |dir: &str, partition: i32, node: NodeId| {
            cluster.disks[node as usize - 1].exists(Path::new(&format!("{dir}/t-{partition}")))
        };
        let moving = (0..2).find(|p| lies_in("/second", *p, cluster.partition(*p).leader)).unwrap();
        let leader = cluster.partition(moving).leader;
        let topic = AlterReplicaLogDirTopic::default().with_name(TOPIC).with_partitions(vec![moving]);
        let dir = AlterReplicaLogDir::default().with_path(StrBytes::from_static_str("/first"));
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir.with_topics(vec![topic])]);
        let host = format!("node-{leader}");
        let mut client = Client::connect_to(&cluster.net.host("client"), &host, PORT).await.unwrap();
        let answer = client.call(2, &request).await.unwrap();
        assert_eq!(answer.results[0].partitions[0].error_code, 0);
        while lies_in("/second", moving, leader) {
            assert!(cluster.try_to_produce(moving).await, "nobody notices");
        }
        assert!(lies_in("/first", moving, leader));
        let fault = Fault { path_contains: "/second".into(), call: Call::Write, after: 0, times: u64::MAX };
        cluster.disks[leader as usize - 1].inject(fault);
        let other = 1 - moving;
        for _ in 0..50 {
            cluster.produce(other).await;
            assert!(cluster.try_to_produce(moving).await);
            sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(cluster.partition(moving).leader, leader);
        assert_eq!(cluster.partition(moving).isr.len(), 3);
    });
}

#[test]
fn where_all_disks_are_full_the_last_in_sync_leads_on() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(3).await;
        cluster.produce(0).await;
        for disk in &cluster.disks {
            disk.set_capacity(Some(disk.used()));
        }
        for _ in 0..100 {
            assert!(!cluster.try_to_produce(0).await);
            sleep(Duration::from_millis(50)).await;
            assert!(cluster.partition(0).leader > 0, "it can be read all the time");
        }
        for disk in &cluster.disks {
            disk.set_capacity(None);
        }
        // A directory checks for free space once a second, and the producer retries every 20 ms.
        let took = cluster.produce(0).await;
        assert!(took <= Duration::from_millis(1020), "{took:?}");
        cluster.until("all are in sync", |c| c.partition(0).isr.len() == 3).await;
    });
}

#[test]
fn an_old_disk_that_is_back_does_not_take_the_place_of_what_was_made_anew() {
    runtime(1).block_on(async {
        let mut cluster = Cluster::start(3).await;
        let disk = cluster.disks[0].clone();
        let has = |path: String| disk.exists(Path::new(&path));
        for partition in 0..2 {
            cluster.produce(partition).await;
        }
        cluster.until("all are in sync", |c| (0..2).all(|p| c.partition(p).isr.len() == 3)).await;
        let lost = (0..2).find(|p| has(format!("/second/t-{p}"))).unwrap();
        let was_in = cluster.partition(lost).directory_of(1);

        cluster.restart(1, "/first").await;
        cluster.until("it is made anew", |c| c.partition(lost).isr.len() == 3).await;
        cluster.produce(lost).await;
        let is_in = cluster.partition(lost).directory_of(1);
        assert!(is_in != was_in && has(format!("/first/t-{lost}")) && has(format!("/second/t-{lost}")));

        // The old one is found first.
        cluster.restart(1, "/second,/first").await;
        assert!(has(format!("/first/t-{lost}")) && !has(format!("/second/t-{lost}")));
        let names = disk.list(Path::new("/second")).unwrap().into_iter().map(|entry| entry.name);
        let is_kept = |name: &String| name.starts_with(&format!("t-{lost}.")) && name.ends_with("-stray");
        assert_eq!(names.filter(is_kept).count(), 1);
        cluster.until("all are in sync", |c| (0..2).all(|p| c.partition(p).isr.len() == 3)).await;
        assert_eq!(cluster.partition(lost).directory_of(1), is_in);
    });
}
