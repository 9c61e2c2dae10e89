//! A controller that is no broker, and a broker that is no controller: whose configuration counts for what.

use std::sync::Arc;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

use crate::cli::Environment;
use crate::cli::start::{StartArgs, prepare};
use crate::config::Source;
use crate::env::{Env, Seeds, Tasks};
use crate::metadata::ResourceType;
use crate::node::Node;
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{CreateTopicsRequest, DescribeConfigsRequest, MetadataRequest};
use crate::sim::client::Client;
use crate::sim::clock::SimClock;
use crate::sim::disk::SimDisk;
use crate::sim::net::SimNet;
use crate::sim::runner::runtime;
use crate::types::Rng;

const PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;
const TOPIC: TopicName = TopicName(StrBytes::from_static_str("t"));

/// Starts the controller, node 1, and the broker, node 2, with these properties of their own, each `key=value`.
/// -> the network as clients see it, and the nodes
async fn start(of_controller: &[&str], of_broker: &[&str]) -> (SimNet, [Node; 2]) {
    let net = SimNet::new(Rng::new(3), 5);
    let controller = start_node(&net, "controller", 1, of_controller);
    let broker = start_node(&net, "broker", 2, of_broker);
    let (controller, broker) = tokio::join!(controller, broker);
    (net.host("client"), [controller, broker])
}

/// Starts a node of one role, by which its machine is called too.
async fn start_node(net: &SimNet, role: &str, id: u64, own: &[&str]) -> Node {
    let listener = match role {
        "controller" => format!("CONTROLLER://controller:{CONTROLLER_PORT}"),
        _ => format!("PLAINTEXT://broker:{PORT}"),
    };
    let env = Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net.host(role)),
        seeds: Seeds::from_seed(id),
        tasks: Tasks::simulated(),
    };
    let mut overrides = vec![
        format!("process.roles={role}"),
        format!("node.id={id}"),
        format!("listeners={listener}"),
        format!("advertised.listeners={listener}"),
        format!("controller.quorum.voters=1@controller:{CONTROLLER_PORT}"),
        "log.dirs=/data".to_owned(),
    ];
    overrides.extend(own.iter().map(|&property| property.to_owned()));
    let cluster_id = Some("4L6g3nShT-eMCtK--X86sw".to_owned());
    let arguments = StartArgs { overrides, cluster_id, ..StartArgs::default() };
    Node::start(&env, &prepare(&env, &arguments, &Environment::new()).unwrap()).await.unwrap()
}

/// As in Kafka's AutoTopicCreationTest, testAutoCreateTopicWithMixedConfig.
#[test]
fn a_topic_made_on_first_use_is_as_the_controller_says_where_the_broker_says_nothing() {
    runtime(1).block_on(async {
        let of_controller = ["num.partitions=5", "default.replication.factor=9"];
        let (clients, [_controller, broker]) = start(&of_controller, &["default.replication.factor=1"]).await;
        let topic = MetadataRequestTopic::default().with_name(Some(TOPIC));
        let ask = MetadataRequest::default().with_topics(Some(vec![topic]));
        let mut client = Client::connect_to(&clients, "broker", PORT).await.unwrap();
        client.call(12, &ask).await.unwrap();
        let image = broker.image();
        let made = image.topics().get("t").expect("it is made");
        assert_eq!((made.partitions.len(), made.partitions[0].replicas.len()), (5, 1));
    });
}

/// The `log.segment.bytes` of a node, as it tells them itself, and who set them.
async fn segment_bytes(client: &mut Client, node: &'static str) -> (String, Option<Source>) {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(ResourceType::Broker.code())
        .with_resource_name(StrBytes::from_static_str(node))
        .with_configuration_keys(Some(vec![StrBytes::from_static_str("log.segment.bytes")]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let answer = client.call(4, &request).await.unwrap();
    let config = &answer.results[0].configs[0];
    (config.value.as_deref().unwrap().to_owned(), Source::from_code(config.config_source))
}

/// As in Kafka's StaticBrokerConfigTest.
#[test]
fn what_stands_behind_a_new_topic_is_from_the_file_of_the_controller_that_made_it() {
    runtime(1).block_on(async {
        let (clients, _nodes) = start(&["log.segment.bytes=1048576"], &["log.segment.bytes=2097152"]).await;
        let mut client = Client::connect_to(&clients, "broker", PORT).await.unwrap();
        let topic =
            CreatableTopic::default().with_name(TOPIC).with_num_partitions(1).with_replication_factor(1);
        let create = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let created = client.call(7, &create).await.unwrap();
        let configs = created.topics[0].configs.as_deref().unwrap();
        let told = configs.iter().find(|config| &*config.name == "segment.bytes").unwrap();
        let from_file = Some(Source::StaticBroker);
        assert_eq!(told.value.as_deref(), Some("1048576"));
        assert_eq!(Source::from_code(told.config_source), from_file);

        // Each of the two tells its own.
        assert_eq!(segment_bytes(&mut client, "2").await, ("2097152".to_owned(), from_file));
        let mut client = Client::connect_to(&clients, "controller", CONTROLLER_PORT).await.unwrap();
        assert_eq!(segment_bytes(&mut client, "1").await, ("1048576".to_owned(), from_file));
    });
}
