//! The private RPCs between brokers while `inter.broker.listener.name` differs from broker to broker, as in a rolling restart.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use kafka_protocol::protocol::Request;
use tokio::time::Instant;

use super::Node;
use super::secured_cluster::{ALICE, BROKER, Cluster};
use super::unformatted::start_unformatted;
use crate::api::On;
use crate::api::registry::PRIVATE;
use crate::client::MembershipProof;
use crate::env::{Env, Seeds, Tasks};
use crate::schema::messages::act_as_user::ActAsUserRequest;
use crate::schema::messages::balance::CollectLoadRequest;
use crate::schema::messages::consumer_start::ConsumerStartRequest;
use crate::schema::messages::describe_lag::DescribeLagRequest;
use crate::schema::messages::describe_queue::DescribeSharePartitionsRequest;
use crate::schema::messages::mirror::MirrorGroupsRequest;
use crate::schema::messages::node_api_versions::NodeApiVersionsRequest;
use crate::schema::messages::remote_log::{LocalStartRequest, RemoteLogRequest};
use crate::schema::messages::replica_synced::ReplicaSyncedRequest;
use crate::schema::messages::schema_registry::SchemaLogRequest;
use crate::schema::text;
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::disk::SimDisk;
use crate::sim::net::SimNet;
use crate::sim::runner::runtime;
use crate::types::{ErrorCode, NodeId, Rng};

const OLD_PORT: u16 = 9092;
const NEW_PORT: u16 = 9094;

async fn start(net: &SimNet, id: NodeId, inter_broker_listener: &str) -> Node {
    let env = Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net.host(&format!("node-{id}"))),
        seeds: Seeds::from_seed(id.unsigned_abs().into()),
        tasks: Tasks::simulated(),
    };
    let properties = vec![
        format!("node.id={id}"),
        format!(
            "listeners=OLD://node-{id}:{OLD_PORT},NEW://node-{id}:{NEW_PORT},CONTROLLER://node-{id}:9093"
        ),
        format!("inter.broker.listener.name={inter_broker_listener}"),
        "process.roles=broker,controller".to_owned(),
        "listener.security.protocol.map=OLD:PLAINTEXT,NEW:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
        "controller.listener.names=CONTROLLER".to_owned(),
        "controller.quorum.voters=1@node-1:9093,2@node-2:9093".to_owned(),
        "log.dirs=/data".to_owned(),
    ];
    start_unformatted(&env, properties).await
}

/// Sends the ApiVersions request of a node.
async fn present(client: &mut Client, proof: &[u8]) {
    let request = NodeApiVersionsRequest {
        client_software_name: text("ottla-node"),
        client_software_version: text("1"),
        membership_proof: Bytes::copy_from_slice(proof),
        ..Default::default()
    };
    assert_eq!(client.call(5, &request).await.unwrap().error_code, 0);
}

/// Broker 1 uses the listener OLD, and broker 2 uses NEW. Returns the key of the RPC.
async fn only_nodes_can_send<R: Request + Default>(net: &SimNet, nodes: &[Node; 2]) -> i16 {
    let (request, image) = (R::default(), nodes[1].image());
    for (caller, receiver) in [(&nodes[0], 2), (&nodes[1], 1)] {
        // ActAsUser changes its connection, so it comes last.
        let deadline = Instant::now() + Duration::from_secs(30);
        let response = caller.broker.brokers.call(receiver, "test", 0, &request, deadline).await;
        assert!(response.is_ok(), "key {} to broker {receiver}: {:?}", R::KEY, response.err());
    }
    let proof =
        |broker, listener| MembershipProof::new(&image, broker, listener).unwrap().as_bytes().to_vec();
    for (proof, is_served) in
        [(vec![], false), (proof(2, "NEW"), false), (proof(1, "OLD"), false), (proof(2, "OLD"), true)]
    {
        let mut client = Client::connect_to(&net.host("client"), "node-2", OLD_PORT).await.unwrap();
        present(&mut client, &proof).await;
        assert_eq!(client.call(0, &request).await.is_ok(), is_served, "key {} with {proof:?}", R::KEY);
    }
    R::KEY
}

#[test]
fn brokers_with_different_listeners_serve_each_other_and_no_client() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let nodes = <[Node; 2]>::from(join(start(&net, 1, "OLD"), start(&net, 2, "NEW")).await);
        let mut tested = [
            only_nodes_can_send::<ReplicaSyncedRequest>(&net, &nodes).await,
            only_nodes_can_send::<DescribeLagRequest>(&net, &nodes).await,
            only_nodes_can_send::<RemoteLogRequest>(&net, &nodes).await,
            only_nodes_can_send::<LocalStartRequest>(&net, &nodes).await,
            only_nodes_can_send::<ConsumerStartRequest>(&net, &nodes).await,
            only_nodes_can_send::<MirrorGroupsRequest>(&net, &nodes).await,
            only_nodes_can_send::<SchemaLogRequest>(&net, &nodes).await,
            only_nodes_can_send::<CollectLoadRequest>(&net, &nodes).await,
            only_nodes_can_send::<ActAsUserRequest>(&net, &nodes).await,
            only_nodes_can_send::<DescribeSharePartitionsRequest>(&net, &nodes).await,
        ];
        tested.sort_unstable();
        let inter_broker = PRIVATE.iter().filter(|entry| entry.on == On::InterBroker);
        assert_eq!(Vec::from_iter(inter_broker.map(|entry| entry.key)), tested);
    });
}

#[test]
fn a_proof_does_not_replace_cluster_action() {
    runtime(1).block_on(async {
        let cluster = Cluster::start(0, &[]).await;
        let mut alice = cluster.connect(ALICE).await;
        present(&mut alice, MembershipProof::new(&cluster.image(), BROKER, "ALICE").unwrap().as_bytes())
            .await;
        let response = alice.call(0, &SchemaLogRequest::default()).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::ClusterAuthorizationFailed.code());
    });
}
