//! Checks a test cluster with the requests that clients send. The checks leave no record, group or transactional ID behind.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ottla_coordinator::coordinator::routing::partition_for;
use tokio::time::{Instant, sleep, timeout};

use super::protocol::TopicSpec;
use super::settings::ClusterSettings;
use crate::admin::cluster::{self, ClusterDescription, EndpointType};
use crate::admin::requests::{self, OffsetQuery, RequestedPartition};
use crate::admin::topics::{self, NewTopic, PartitionState, Topic};
use crate::admin::{AdminClient, AdminError, ClientSettings, CoordinatorKind, KafkaError, Target};
use crate::config::internal_topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use crate::env::Env;
use crate::schema::api::offset_fetch_request::OffsetFetchRequestGroup;
use crate::schema::api::{DescribeTransactionsRequest, InitProducerIdRequest, OffsetFetchRequest};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId};

/// The time limit of all the waits of one command.
const TIMEOUT: Duration = Duration::from_secs(45);
/// A node holds a request that it cannot serve yet, possibly for a peer that is paused.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
const NO_QUORUM: &str = "the controller quorum has no majority";

/// The requests of one command. Each node has its own client, so that no request goes to a node that is paused.
pub(super) struct Probe<'a> {
    env: &'a Env,
    settings: &'a ClusterSettings,
    /// The nodes that are running and not paused, in ascending order.
    running: Vec<NodeId>,
    clients: RefCell<BTreeMap<NodeId, Rc<AdminClient>>>,
    started: Instant,
}

/// A condition that may still become true.
fn not_yet<T>(why: String) -> Result<T, AdminError> {
    Err(AdminError::Unreachable(why))
}

impl<'a> Probe<'a> {
    pub(super) fn new(env: &'a Env, settings: &'a ClusterSettings, running: Vec<NodeId>) -> Probe<'a> {
        Probe { env, settings, running, clients: RefCell::default(), started: Instant::now() }
    }

    /// Creates the internal topics and `topics`, and waits until a new cluster serves every kind of client.
    pub(super) async fn initialize(&self, topics: &[TopicSpec]) -> Result<(), String> {
        let not_ready = |cause| format!("the cluster is not ready: {cause}");
        self.retry(async || self.check_brokers().await).await.map_err(not_ready)?;
        let client = self.client(self.running[0]).await.map_err(|e| not_ready(e.to_string()))?;
        // The first lookup of a coordinator creates its topic.
        let find = async |kind| self.retry(async || client.sibling().coordinator(kind, "ottla").await).await;
        let create = async {
            for topic in topics {
                self.create(topic).await?;
            }
            Ok(())
        };
        tokio::try_join!(
            async { find(CoordinatorKind::Group).await.map_err(not_ready) },
            async { find(CoordinatorKind::Transaction).await.map_err(not_ready) },
            create,
        )?;
        let names = topics.iter().map(|it| it.topic.as_str()).chain([CONSUMER_OFFSETS, TRANSACTION_STATE]);
        let names: Vec<String> = names.map(str::to_owned).collect();
        self.retry(async || self.check_topics(Some(&names)).await).await.map_err(not_ready)?;
        self.retry(async || self.check_services().await).await.map_err(not_ready)
    }

    /// Waits until the running nodes serve clients and are back in the ISRs. Without a quorum no broker can register, so the command
    /// that restores the quorum waits instead.
    pub(super) async fn wait_for_recovery(&self) -> Result<(), String> {
        if !self.has_quorum() {
            return Ok(());
        }
        let recovered = self.retry(async || {
            self.check_brokers().await?;
            self.check_topics(None).await?;
            self.check_services().await
        });
        recovered.await.map_err(|cause| format!("the node runs, but the cluster has not recovered: {cause}"))
    }

    pub(super) async fn create_topic(&self, topic: &TopicSpec) -> Result<(), String> {
        let name = &topic.topic;
        if !self.has_quorum() {
            return Err(format!("cannot create topic {name}: {NO_QUORUM}"));
        }
        // A node that is down could become a leader until it is fenced.
        let fenced = self.retry(async || self.check_brokers().await).await;
        fenced.map_err(|cause| format!("cannot create topic {name}: {cause}"))?;
        self.create(topic).await?;
        let ready = self.retry(async || self.check_topics(Some(std::slice::from_ref(name))).await).await;
        ready.map_err(|cause| format!("topic {name} was created, but is not ready: {cause}"))
    }

    /// The leader that all running nodes name, once it serves the partition.
    pub(super) async fn leader(&self, topic: &str, index: i32) -> Result<NodeId, String> {
        let attempt = async || {
            let mut views = Vec::new();
            for &id in &self.running {
                let described = topics::describe(&*self.client(id).await?, Some(&[topic.to_owned()])).await?;
                views.push(described.into_iter().flat_map(|it| it.partitions).find(|it| it.index == index));
            }
            let Some(partition) = views.iter().flatten().next() else {
                let cause =
                    if views.is_empty() { "no node is running" } else { "the partition does not exist" };
                return Err(AdminError::Other(cause.to_owned()));
            };
            let PartitionState { replicas, isr, .. } = partition;
            if !replicas.iter().any(|id| self.running.contains(id)) {
                return Err(AdminError::Other(format!("none of its replicas {replicas:?} is running")));
            }
            let Some(leader) = partition.leader.filter(|id| self.running.contains(id)) else {
                return not_yet(format!(
                    "none of its replicas {replicas:?} was elected, with ISR {isr:?}. Those that stopped last may be the only eligible ones"
                ));
            };
            if views.iter().any(|view| view.as_ref().and_then(|it| it.leader) != Some(leader)) {
                return not_yet("the nodes name different leaders".to_owned());
            }
            self.check_leader(leader, topic, &[index]).await.map(|()| leader)
        };
        let leader = match self.has_quorum() {
            true => self.retry(attempt).await,
            // No election can change the outcome.
            false => self.attempt(attempt()).await.map_err(|cause| format!("{cause}; {NO_QUORUM}")),
        };
        leader.map_err(|cause| format!("{topic}-{index} has no leader: {cause}"))
    }

    fn has_quorum(&self) -> bool {
        self.settings.layout.topology.is_quorum(self.running.iter().copied())
    }

    async fn attempt<T>(
        &self,
        attempt: impl Future<Output = Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        timeout(ATTEMPT_TIMEOUT, attempt).await.unwrap_or_else(|_| {
            // A broker serves the requests of a connection in order.
            self.clients.borrow_mut().clear();
            not_yet(format!("a node did not respond within {ATTEMPT_TIMEOUT:?}"))
        })
    }

    async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T, AdminError>) -> Result<T, String> {
        loop {
            match self.attempt(attempt()).await {
                Ok(value) => return Ok(value),
                Err(error) if !error.is_transient() => return Err(error.to_string()),
                Err(error) if self.started.elapsed() >= TIMEOUT => {
                    return Err(format!("after {TIMEOUT:?}, {error}"));
                }
                // The backoff adds at most 2% to a long wait.
                Err(_) => sleep((self.started.elapsed() / 50).clamp(BACKOFF_MIN, BACKOFF_MAX)).await,
            }
        }
    }

    async fn client(&self, id: NodeId) -> Result<Rc<AdminClient>, AdminError> {
        if let Some(client) = self.clients.borrow().get(&id) {
            return Ok(Rc::clone(client));
        }
        let mut settings =
            ClientSettings { props: self.settings.client.clone(), ..ClientSettings::default() };
        settings.props.insert("bootstrap.servers".to_owned(), self.settings.layout.topology.address(id));
        settings.props.insert("client.id".to_owned(), "ottla-test-cluster".to_owned());
        let client = match AdminClient::connect(self.env, &settings).await {
            Ok(client) => Rc::new(client),
            Err(AdminError::Unreachable(_)) => return not_yet(format!("node {id} accepts no connections")),
            // A node that is starting may also fail a login, or close the connection because it exits.
            Err(error) => return not_yet(error.to_string()),
        };
        self.clients.borrow_mut().insert(id, Rc::clone(&client));
        Ok(client)
    }

    /// The request is sent once, because a second one could not tell its own topic from an older one.
    async fn create(&self, spec: &TopicSpec) -> Result<(), String> {
        let topic = NewTopic {
            partitions: spec.partitions,
            replication_factor: spec.replication_factor,
            assignment: Vec::new(),
            configs: spec.config.clone().into_iter().flatten().collect(),
        };
        let created =
            async { topics::create(&*self.client(self.running[0]).await?, &spec.topic, &topic, false).await };
        created.await.map_err(|cause| format!("cannot create topic {}: {cause}", spec.topic))
    }

    /// Every running node knows that exactly the running nodes are unfenced. Metadata would still list a broker that was just fenced.
    async fn check_brokers(&self) -> Result<(), AdminError> {
        for &id in &self.running {
            let ClusterDescription { id: cluster_id, nodes } =
                cluster::describe(&*self.client(id).await?, EndpointType::Broker).await?;
            // Another server can take a fixed port while the node does not listen on it.
            if cluster_id != self.settings.layout.cluster_id {
                let address = self.settings.layout.topology.address(id);
                return Err(AdminError::Other(format!(
                    "another cluster listens on {address}, the address of node {id}"
                )));
            }
            let brokers: Vec<NodeId> = nodes.iter().filter(|it| !it.is_fenced).map(|it| it.id).collect();
            if brokers != self.running {
                return not_yet(format!("node {id} lists the brokers {brokers:?}, not {:?}", self.running));
            }
        }
        Ok(())
    }

    /// Every running node knows the leaders of the named topics, or of all, and those leaders serve their partitions.
    async fn check_topics(&self, names: Option<&[String]>) -> Result<(), AdminError> {
        for &id in &self.running {
            for topic in topics::describe(&*self.client(id).await?, names).await? {
                if topic.partitions.is_empty() {
                    return not_yet(format!("node {id} does not know topic {}", topic.name));
                }
                topic.partitions.iter().try_for_each(|it| self.check_isr(&topic.name, it))?;
                let led = topic.partitions.iter().filter(|it| it.leader == Some(id));
                let led: Vec<i32> = led.map(|it| it.index).collect();
                if !led.is_empty() {
                    self.check_leader(id, &topic.name, &led).await?;
                    self.check_coordinator(id, &topic, &led).await?;
                }
            }
        }
        Ok(())
    }

    fn check_isr(&self, topic: &str, partition: &PartitionState) -> Result<(), AdminError> {
        let PartitionState { index, leader, replicas, isr } = partition;
        let is_running = |id: &NodeId| self.running.contains(id);
        match (leader, replicas.iter().find(|id| is_running(id) && !isr.contains(id))) {
            // The only eligible replicas may be down.
            (None, _) if !replicas.iter().all(is_running) => Ok(()),
            (None, _) => not_yet(format!("{topic}-{index} has no leader")),
            (Some(_), Some(id)) => not_yet(format!("node {id} is not in the ISR of {topic}-{index}")),
            (Some(_), None) => Ok(()),
        }
    }

    async fn check_leader(&self, id: NodeId, topic: &str, partitions: &[i32]) -> Result<(), AdminError> {
        let latest = |index: &i32| (RequestedPartition::new(topic, *index), OffsetQuery::HighWatermark);
        let request = requests::list_offsets(partitions.iter().map(latest));
        let response = self.client(id).await?.call(Target::Any, 2..=7, &request).await?;
        let codes = response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
        check_codes(codes, &format!("ListOffsets for {topic} on node {id}"))
    }

    /// The coordinator has loaded `partitions`, if `topic` is that of groups or of transactions.
    async fn check_coordinator(
        &self,
        id: NodeId,
        topic: &Topic,
        partitions: &[i32],
    ) -> Result<(), AdminError> {
        let keys = partitions.iter().filter_map(|index| {
            let mut keys = (0..u32::MAX).map(|number| format!("ottla-{number}"));
            keys.find(|key| partition_for(key, topic.partitions.len() as i32) == *index).map(|key| text(&key))
        });
        let client = self.client(id).await?;
        if topic.name == CONSUMER_OFFSETS {
            let group = |group_id| OffsetFetchRequestGroup {
                group_id,
                topics: Some(Vec::new()),
                ..Default::default()
            };
            let request = OffsetFetchRequest {
                groups: keys.map(|key| group(key.into())).collect(),
                ..Default::default()
            };
            let groups = client.call(Target::Any, 8..=9, &request).await?.groups;
            check_codes(groups.iter().map(|it| it.error_code), &format!("OffsetFetch on node {id}"))?;
        } else if topic.name == TRANSACTION_STATE {
            let request =
                DescribeTransactionsRequest::default().with_transactional_ids(keys.map(Into::into).collect());
            let states = client.call(Target::Any, 0..=0, &request).await?.transaction_states;
            check_codes(
                states.iter().map(|it| it.error_code),
                &format!("DescribeTransactions on node {id}"),
            )?;
        }
        Ok(())
    }

    /// Every running node has producer IDs to assign, and listens on its other ports.
    async fn check_services(&self) -> Result<(), AdminError> {
        for &id in &self.running {
            let request = InitProducerIdRequest::default().with_transactional_id(None);
            let response = self.client(id).await?.call(Target::Any, 0..=4, &request).await?;
            check_codes([response.error_code], &format!("InitProducerId on node {id}"))?;
            for (host, port) in &self.settings.node(id).other_addresses {
                if let Err(error) = self.env.net.connect(host, *port).await {
                    return not_yet(format!("node {id} does not listen on port {port}: {error}"));
                }
            }
        }
        Ok(())
    }
}

/// An empty response does not pass. A coordinator that does not know the key has loaded its partition.
fn check_codes(codes: impl IntoIterator<Item = i16>, request: &str) -> Result<(), AdminError> {
    let mut codes = codes.into_iter().map(ErrorCode::from_answer).peekable();
    let passes = |code: &ErrorCode| {
        matches!(code, ErrorCode::None | ErrorCode::GroupIdNotFound | ErrorCode::TransactionalIdNotFound)
    };
    let failure = if codes.peek().is_none() {
        Some(ErrorCode::UnknownServerError)
    } else {
        codes.find(|it| !passes(it))
    };
    failure.map_or(Ok(()), |code| Err(KafkaError::new(code, format!("{request} failed")).into()))
}
