//! Simulated clusters with an authorizer, in which each listener stands for one principal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Node;
use super::test_node::name;
use crate::env::{Env, Seeds, Tasks};
use crate::metadata::MetadataImage;
use crate::node::unformatted::start_unformatted;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::{CreateAclsRequest, CreateTopicsRequest};
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::disk::SimDisk;
use crate::sim::net::SimNet;
use crate::sim::runner::runtime;
use crate::types::{NodeId, Rng};

/// The broker listener of `User:admin`, a super user.
pub(super) const ADMIN: u16 = 9092;
/// The broker listener of `User:alice`.
pub(super) const ALICE: u16 = 9094;
/// The controller listener of `User:node`.
pub(super) const NODES: u16 = 9093;
/// The controller listener of `User:alice`.
pub(super) const ALICE_ON_CONTROLLER: u16 = 9095;
pub(super) const BROKER: NodeId = 9;

pub(super) const T: i16 = 29;
pub(super) const G: i16 = 30;
pub(super) const C: i16 = 31;

pub(super) struct Cluster {
    clients: SimNet,
    members: BTreeMap<NodeId, Member>,
}

struct Member {
    env: Env,
    net: SimNet,
    node: Node,
}

/// Runs `test` on a single node, and on a broker that forwards to a dedicated controller.
pub(super) fn with_and_without_forwarding(test: impl AsyncFn(Cluster)) {
    for controllers in [0, 1] {
        runtime(1).block_on(async { test(Cluster::start(controllers, &[]).await).await });
    }
}

impl Member {
    async fn start(net: &SimNet, id: NodeId, properties: Vec<String>) -> Member {
        let host = net.host(&format!("node-{id}"));
        let env = Env {
            clock: Arc::new(SimClock::new()),
            disk: Arc::new(SimDisk::new()),
            net: Arc::new(host.clone()),
            seeds: Seeds::from_seed(id as u64),
            tasks: Tasks::simulated(),
        };
        let node = start_unformatted(&env, properties).await;
        Member { env, net: host, node }
    }
}

impl Cluster {
    /// Starts the broker and this many dedicated controllers, numbered from 1. Without any, the broker is the controller too.
    pub(super) async fn start(controllers: NodeId, overrides: &[&str]) -> Cluster {
        let net = SimNet::new(Rng::new(3), 5);
        let voters: Vec<NodeId> = if controllers == 0 { vec![BROKER] } else { (1..=controllers).collect() };
        let voter_list: Vec<String> = voters.iter().map(|id| format!("{id}@node-{id}:{NODES}")).collect();
        let mut starting = Vec::new();
        for id in (1..=controllers).chain([BROKER]) {
            let (mut roles, mut listeners) = (Vec::new(), Vec::new());
            if id == BROKER {
                roles.push("broker");
                listeners.push(format!("ADMIN://node-{id}:{ADMIN},ALICE://node-{id}:{ALICE}"));
            }
            if voters.contains(&id) {
                roles.push("controller");
                listeners
                    .push(format!("NODES://node-{id}:{NODES},OUTSIDE://node-{id}:{ALICE_ON_CONTROLLER}"));
            }
            let mut properties = vec![
                format!("node.id={id}"),
                format!("process.roles={}", roles.join(",")),
                format!("listeners={}", listeners.join(",")),
                format!("advertised.listeners={}", listeners.join(",")),
                format!("controller.quorum.voters={}", voter_list.join(",")),
            ];
            properties.extend(COMMON.iter().chain(overrides).map(|&property| property.to_owned()));
            let net = net.clone();
            starting.push(async move { (id, Member::start(&net, id, properties).await) });
        }
        let members = futures_util::future::join_all(starting).await.into_iter().collect();
        Cluster { clients: net.host("client"), members }
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.members[&id].node
    }

    /// The broker's image.
    pub(super) fn image(&self) -> Arc<MetadataImage> {
        self.node(BROKER).broker.image()
    }

    pub(super) fn active_controller(&self) -> NodeId {
        let leader =
            self.members.iter().find(|(_, member)| member.node.broker.quorum.leadership().borrow().is_me);
        *leader.expect("a controller is active").0
    }

    /// Connects to one of the broker's listeners, or to one of the active controller's.
    pub(super) async fn connect(&self, port: u16) -> Client {
        let id = if [ADMIN, ALICE].contains(&port) { BROKER } else { self.active_controller() };
        let client = Client::connect_to(&self.clients, &format!("node-{id}"), port).await;
        client.expect("a connection").with_patience(Duration::from_secs(60))
    }

    pub(super) async fn kill(&mut self, id: NodeId) {
        let Member { env, net, node } = self.members.remove(&id).expect("the node runs");
        env.tasks.kill();
        env.tasks.ended().await;
        net.reset();
        drop(node);
    }

    /// Allows alice these operations from any host.
    pub(super) async fn allow(&self, grants: &[(Operation, Resource<'_>)]) {
        self.allow_from("User:alice", "*", grants).await;
    }

    pub(super) async fn allow_from(&self, principal: &str, host: &str, grants: &[(Operation, Resource<'_>)]) {
        const LITERAL: i8 = 3;
        const ALLOW: i8 = 3;
        let creations = grants.iter().map(|(operation, resource)| {
            AclCreation::default()
                .with_resource_type(resource.kind() as i8)
                .with_resource_name(text(resource.name()))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text(principal))
                .with_host(text(host))
                .with_operation(*operation as i8)
                .with_permission_type(ALLOW)
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let response = self.connect(ADMIN).await.call(3, &request).await.expect("a response");
        assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
    }

    pub(super) async fn create_topics(&self, names: &[&str]) {
        let response = self.connect(ADMIN).await.call(7, &create_topics(names)).await.expect("a response");
        assert!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
    }
}

const COMMON: &[&str] = &[
    "log.dirs=/data",
    "listener.security.protocol.map=ADMIN:PLAINTEXT,ALICE:PLAINTEXT,NODES:PLAINTEXT,OUTSIDE:PLAINTEXT",
    "controller.listener.names=NODES,OUTSIDE",
    "inter.broker.listener.name=ADMIN",
    "conformance.listener.principals=ADMIN:User:admin,ALICE:User:alice,NODES:User:node,OUTSIDE:User:alice",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:admin;User:node",
    "offsets.topic.replication.factor=1",
    "offsets.topic.num.partitions=1",
];

/// A request for topics of one partition each.
pub(super) fn create_topics(names: &[&str]) -> CreateTopicsRequest {
    let topics = names.iter().map(|topic| {
        CreatableTopic::default().with_name(name(topic)).with_num_partitions(1).with_replication_factor(1)
    });
    CreateTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(30_000)
}

#[test]
fn a_broker_without_cluster_action_registers_once_it_is_granted() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &[]).await;
        let own = [
            "node.id=2".to_owned(),
            "process.roles=broker".to_owned(),
            format!("listeners=ADMIN://node-2:{ADMIN}"),
            format!("advertised.listeners=ADMIN://node-2:{ADMIN}"),
            format!("controller.quorum.voters={BROKER}@node-{BROKER}:{ALICE_ON_CONTROLLER}"),
        ];
        let properties = COMMON.iter().map(|&property| property.to_owned()).chain(own).collect();
        let grant = async {
            tokio::time::sleep(Duration::from_secs(20)).await;
            assert_eq!(cluster.image().brokers().len(), 1);
            cluster.allow(&[(Operation::ClusterAction, Resource::Cluster)]).await;
        };
        let (_member, ()) = tokio::join!(Member::start(&cluster.clients, 2, properties), grant);
        assert_eq!(cluster.image().brokers().len(), 2);
    });
}
