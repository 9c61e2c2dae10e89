//! A small cluster with default settings for scripted failure scenarios, on a network that has TCP's exponential backoff.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::client::Client;
use super::clock::SimClock;
use super::disk::SimDisk;
use super::net::SimNet;
use super::node::{CONTROLLER_PORT, PORT, host_name};
use super::runner::runtime;
use crate::admin::{AdminClient, ClientSettings};
use crate::cli::Environment;
use crate::cli::start::{StartArgs, prepare};
use crate::env::net::BoxFuture;
use crate::env::object_store::{Bucket, ObjectStore};
use crate::env::{Conn, Env, Listener, Net, Seeds, Tasks};
use crate::metadata::MetadataImage;
use crate::node::Node;
use crate::replica::ReplicaManager;
use crate::schema::api::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{BrokerId, CreateTopicsRequest, ProduceRequest, TopicName};
use crate::schema::messages::ListOffsetsRequest;
use crate::schema::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::types::{ErrorCode, NodeId, Offset, Rng};
use crate::wire::records::BatchBuilder;

/// The brokers of every scenario. Nodes with higher ids are controllers only.
pub(super) const BROKERS: [NodeId; 3] = [1, 2, 3];

pub(super) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(super) fn name(topic: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(topic))
}

/// When the last network partition healed.
type Healed = Arc<Mutex<Option<Instant>>>;

/// Whatever a node sent before a partition healed is not retransmitted for the rest of the scenario.
struct BackoffNet(SimNet, Healed, Arc<Traffic>);

/// Redirects and counts what one node sends.
#[derive(Default)]
pub(super) struct Traffic {
    /// Names that this node resolves to another host.
    pub(super) stale_names: Mutex<BTreeMap<String, String>>,
    /// The number of requests by API key.
    pub(super) requests: Mutex<BTreeMap<i16, usize>>,
}

struct BackoffConn {
    conn: Box<dyn Conn>,
    healed: Healed,
    unanswered_since: Mutex<Option<Instant>>,
    traffic: Arc<Traffic>,
}

impl Net for BackoffNet {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(host, port)
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.0.resolve(host)
    }

    fn object_store(&self, bucket: &Bucket) -> io::Result<Arc<dyn ObjectStore>> {
        self.0.object_store(bucket)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            let began = Instant::now();
            let stale = self.2.stale_names.lock().get(host).cloned();
            let conn = self.0.connect(stale.as_deref().unwrap_or(host), port).await?;
            if self.1.lock().is_some_and(|healed| began < healed) {
                std::future::pending::<()>().await;
            }
            let conn = BackoffConn {
                conn,
                healed: Arc::clone(&self.1),
                unanswered_since: Mutex::default(),
                traffic: Arc::clone(&self.2),
            };
            Ok(Box::new(conn) as Box<dyn Conn>)
        })
    }
}

impl Conn for BackoffConn {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (since, healed) = (*self.unanswered_since.lock(), *self.healed.lock());
        match since.zip(healed) {
            Some((since, healed)) if since < healed => Poll::Pending,
            _ => self.conn.poll_read_ready(cx),
        }
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        self.conn.try_read(buf).inspect(|_| *self.unanswered_since.lock() = None)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_write_ready(cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        self.unanswered_since.lock().get_or_insert_with(Instant::now);
        let written = self.conn.try_write(parts, more_follows)?;
        // Only the first write of a request begins with its length.
        if let Some((length, request @ [high, low, ..])) = parts.first().and_then(|it| it.split_first_chunk())
            && u32::from_be_bytes(*length) as usize == request.len()
        {
            *self.traffic.requests.lock().entry(i16::from_be_bytes([*high, *low])).or_default() += 1;
        }
        Ok(written)
    }

    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        self.conn.try_send_file(file, offset, len)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.conn.peer_addr()
    }
}

/// One node's machine.
pub(super) struct Host {
    pub(super) net: SimNet,
    pub(super) clock: Arc<SimClock>,
    pub(super) disk: SimDisk,
    pub(super) traffic: Arc<Traffic>,
    pub(super) cluster_id: Mutex<&'static str>,
    /// Properties that replace the defaults from the node's next start on.
    pub(super) properties: Mutex<Vec<&'static str>>,
    running: Mutex<Option<(Tasks, Node)>>,
}

/// Three brokers and their controllers.
pub(super) struct Scenario {
    pub(super) hosts: BTreeMap<NodeId, Host>,
    brokers: Vec<NodeId>,
    controllers: Vec<NodeId>,
    pub(super) clients: SimNet,
    healed: Healed,
    rng: Mutex<Rng>,
}

/// Runs `script` on a cluster that has the topic `t` on brokers 1, 2 and 3, and `solo` on broker 1, which leads both.
pub(super) fn with_controllers(controllers: &[NodeId], script: impl AsyncFnOnce(&Scenario)) {
    with_properties(controllers, &[], async |scenario| {
        scenario.create_topic("t", &BROKERS).await;
        scenario.create_topic("solo", &[1]).await;
        // A new controller gives brokers longer sessions at first.
        sleep(ms(10_000)).await;
        Box::pin(script(scenario)).await;
    });
}

/// Runs `script` on a cluster without topics, whose nodes have these `key=value` properties. The last value of a key counts.
pub(super) fn with_properties(
    controllers: &[NodeId],
    properties: &[&'static str],
    script: impl AsyncFnOnce(&Scenario),
) {
    with_brokers(&BROKERS, controllers, properties, script);
}

/// [`with_properties`] for other brokers than [`BROKERS`].
pub(super) fn with_brokers(
    brokers: &[NodeId],
    controllers: &[NodeId],
    properties: &[&'static str],
    script: impl AsyncFnOnce(&Scenario),
) {
    runtime(1).block_on(Box::pin(async {
        let net = SimNet::new(Rng::new(3), 2);
        let mut hosts = BTreeMap::new();
        for &id in brokers.iter().chain(controllers) {
            hosts.entry(id).or_insert_with(|| Host {
                net: net.host(&host_name(id)),
                clock: Arc::new(SimClock::new()),
                disk: SimDisk::new(),
                traffic: Arc::default(),
                cluster_id: Mutex::new("4L6g3nShT-eMCtK--X86sw"),
                properties: Mutex::new(properties.to_vec()),
                running: Mutex::default(),
            });
        }
        let (controllers, clients, rng) = (controllers.to_vec(), net.host("client"), Mutex::new(Rng::new(5)));
        let scenario = Scenario {
            hosts,
            brokers: brokers.to_vec(),
            controllers,
            clients,
            healed: Healed::default(),
            rng,
        };
        join_all(scenario.hosts.keys().map(|id| scenario.start(*id))).await;
        Box::pin(script(&scenario)).await;
        join_all(scenario.hosts.keys().map(|id| scenario.kill(*id))).await;
    }));
}

impl Scenario {
    pub(super) async fn start(&self, id: NodeId) {
        let (host, name) = (&self.hosts[&id], host_name(id));
        let mut rng = self.rng.lock().split();
        let env = Env {
            clock: host.clock.clone(),
            disk: Arc::new(host.disk.clone()),
            net: Arc::new(BackoffNet(host.net.clone(), Arc::clone(&self.healed), Arc::clone(&host.traffic))),
            seeds: Seeds::from_seed(rng.next_u64()),
            tasks: Tasks::simulated_late(rng, 1),
        };
        let broker = format!("PLAINTEXT://{name}:{PORT}");
        let controller = format!("CONTROLLER://{name}:{CONTROLLER_PORT}");
        let (roles, listeners, advertised) =
            match (self.brokers.contains(&id), self.controllers.contains(&id)) {
                (true, true) => ("broker,controller", format!("{broker},{controller}"), broker),
                (true, false) => ("broker", broker.clone(), broker),
                (false, _) => ("controller", controller.clone(), controller),
            };
        let voters = self.controllers.iter().map(|id| format!("{id}@{}:{CONTROLLER_PORT}", host_name(*id)));
        let mut overrides = vec![
            format!("process.roles={roles}"),
            format!("node.id={id}"),
            format!("listeners={listeners}"),
            format!("advertised.listeners={advertised}"),
            format!("controller.quorum.voters={}", voters.collect::<Vec<_>>().join(",")),
        ];
        // Records have the timestamp 0, so retention would delete them.
        let common =
            ["log.dirs=/data", "min.insync.replicas=2", "acks.all.durability=fsync", "log.retention.ms=-1"];
        let properties = common.into_iter().chain(host.properties.lock().clone());
        let properties: BTreeMap<_, _> = properties.map(|it| it.split_once('=').unwrap()).collect();
        overrides.extend(properties.iter().map(|(key, value)| format!("{key}={value}")));
        let cluster_id = Some((*host.cluster_id.lock()).to_owned());
        let arguments = StartArgs { overrides, cluster_id, ..StartArgs::default() };
        let setup = prepare(&env, &arguments, &Environment::new()).unwrap();
        let node = Box::pin(Node::start(&env, &setup)).await.unwrap();
        *host.running.lock() = Some((env.tasks, node));
    }

    pub(super) async fn kill(&self, id: NodeId) {
        let host = &self.hosts[&id];
        host.net.reset();
        host.disk.kill();
        let running = host.running.lock().take();
        if let Some((tasks, _node)) = running {
            tasks.kill();
            tasks.ended().await;
        }
    }

    /// Shuts a node down gracefully.
    pub(super) async fn stop(&self, id: NodeId) {
        let (tasks, node) = self.hosts[&id].running.lock().take().unwrap();
        Box::pin(node.stop()).await.unwrap();
        tasks.kill();
        tasks.ended().await;
        self.kill(id).await;
    }

    /// Kills a node, which loses an arbitrary part of what it has not synced.
    pub(super) async fn lose_power(&self, id: NodeId) {
        self.kill(id).await;
        self.hosts[&id].disk.crash(&mut self.rng.lock());
    }

    pub(super) fn is_running(&self, id: NodeId) -> bool {
        self.hosts.get(&id).is_some_and(|host| host.running.lock().is_some())
    }

    pub(super) fn replicas(&self, id: NodeId) -> Arc<ReplicaManager> {
        self.hosts[&id].running.lock().as_ref().unwrap().1.broker.replicas.clone()
    }

    pub(super) fn tasks(&self, id: NodeId) -> Tasks {
        self.hosts[&id].running.lock().as_ref().unwrap().0.clone()
    }

    pub(super) fn image(&self, id: NodeId) -> Arc<MetadataImage> {
        self.hosts[&id].running.lock().as_ref().unwrap().1.image()
    }

    /// The leader, leader epoch and partition epoch of `topic` as node `id` knows them. Any fencing changes them for `t`.
    pub(super) fn state(&self, id: NodeId, topic: &str) -> (NodeId, i32, i32) {
        let image = self.image(id);
        let partition = image.topics().partition(topic, 0).unwrap();
        (partition.leader, partition.leader_epoch, partition.partition_epoch)
    }

    /// Drops all traffic between node `id` and `others`. Clients still reach every node.
    pub(super) fn cut(&self, id: NodeId, others: &[NodeId]) {
        for other in others {
            let (one, other) = (&self.hosts[&id].net, &self.hosts[other].net);
            one.cut(other);
            other.cut(one);
        }
    }

    pub(super) fn heal(&self) {
        *self.healed.lock() = Some(Instant::now());
        self.clients.mend_all();
    }

    pub(super) async fn client(&self, id: NodeId) -> Client {
        Client::connect_to(&self.clients, &host_name(id), PORT).await.unwrap()
    }

    /// The CLI's client, with broker `id` as its bootstrap server.
    pub(super) async fn admin(&self, id: NodeId) -> AdminClient {
        connect_admin(self.clients.clone(), &[id]).await
    }

    pub(super) async fn create_topic(&self, topic: &'static str, replicas: &[NodeId]) {
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)]);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let created = self.client(1).await.call(7, &request).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    }

    /// How long it takes until one of `brokers` acknowledges a record for `t` with acks=all.
    pub(super) async fn until_writable(&self, brokers: &[NodeId]) -> Duration {
        let began = Instant::now();
        for &id in brokers.iter().cycle() {
            let written =
                timeout(ms(300), async { produce(&mut self.client(id).await, "t", -1).await }).await;
            if matches!(written, Ok(Ok(_))) {
                break;
            }
            assert!(began.elapsed() < ms(60_000), "no broker accepts records");
            sleep(ms(10)).await;
        }
        began.elapsed()
    }
}

pub(super) async fn connect_admin(net: SimNet, bootstrap: &[NodeId]) -> AdminClient {
    let env = Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net),
        seeds: Seeds::from_seed(1),
        tasks: Tasks::simulated(),
    };
    let servers: Vec<String> = bootstrap.iter().map(|id| format!("{}:{PORT}", host_name(*id))).collect();
    let props = [("bootstrap.servers".to_owned(), servers.join(","))].into();
    AdminClient::connect(&env, &ClientSettings { props, ..Default::default() }).await.unwrap()
}

pub(super) fn outcome<T>(error_code: i16, value: T) -> Result<T, ErrorCode> {
    if error_code == 0 { Ok(value) } else { Err(ErrorCode::from_code(error_code).unwrap()) }
}

/// Produces one record, and returns its offset.
pub(super) async fn produce(
    client: &mut Client,
    topic: &'static str,
    acks: i16,
) -> Result<Offset, ErrorCode> {
    let mut batch = BatchBuilder::new(0);
    batch.append(0, None, Some(b"value"));
    let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    let request =
        ProduceRequest::default().with_acks(acks).with_timeout_ms(25_000).with_topic_data(vec![topic]);
    let response = client.call(9, &request).await.unwrap();
    let partition = &response.responses[0].partition_responses[0];
    outcome(partition.error_code, partition.base_offset)
}

/// The latest offset of a topic, as a consumer sees it.
pub(super) async fn end_offset(client: &mut Client, topic: &'static str) -> Result<Offset, ErrorCode> {
    let wanted = ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: name(topic), partitions: vec![wanted] };
    let request = ListOffsetsRequest { replica_id: (-1).into(), topics: vec![topic], ..Default::default() };
    let response = client.call(5, &request).await.unwrap();
    let found = &response.topics[0].partitions[0];
    outcome(found.error_code, found.offset)
}
