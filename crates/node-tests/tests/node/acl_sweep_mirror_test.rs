//! The RPCs of mirroring on a node with an authorizer. The sweep cannot generate their JSON.

use crate::node::data_acls::{SECURED, allow};
use crate::node::test_node::{make_topic, name, on_a_node_with};
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{DescribeConfigsRequest, MetadataRequest};
use crate::schema::messages::mirror::{AlterMirrorRequest, DescribeMirrorsRequest};
use crate::schema::mirror::*;
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::sim::client::Client;
use crate::types::{ErrorCode, TopicId};

async fn alter(client: &mut Client, change: MirrorChange) -> Result<Vec<String>, ErrorCode> {
    let command = MirrorCommand { mirror: "m".into(), validate_only: false, change };
    let response = client.call(0, &AlterMirrorRequest::new(&command, 5000)).await.unwrap();
    response.result::<MirrorCommandResult>().map(|result| result.changed).map_err(|(code, _)| code)
}

async fn described_topics(client: &mut Client) -> usize {
    let response = client.call(0, &DescribeMirrorsRequest::new(&MirrorQuery::default(), 5000)).await.unwrap();
    response.result::<BrokerMirrorReport>().unwrap().topics.len()
}

/// Nothing listens at the source's address in the simulated network.
fn creation() -> MirrorChange {
    let topics = NameFilter { include: vec!["orders".into()], exclude: Vec::new() };
    MirrorChange::Create {
        source: SourceAccess { bootstrap_servers: "127.0.0.1:9999".into(), config: SourceConfig::default() },
        source_cluster_id: "source".into(),
        options: MirrorOptions { topics, ..MirrorOptions::default() },
    }
}

#[test]
fn operators_and_brokers_need_their_own_rights() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let broker = &machine.node().unwrap().broker;
        make_topic(&mut admin, "orders").await;
        allow(&mut admin, "alice", Operation::Alter, Resource::Cluster).await;
        allow(&mut admin, "bob", Operation::ClusterAction, Resource::Cluster).await;
        let operator = &mut Client::connect(&machine.net, 9094).await.unwrap();
        let peer = &mut Client::connect(&machine.net, 9095).await.unwrap();
        let sync = MirrorChange::Broker(BrokerChange::Groups(Vec::new()));
        assert_eq!(alter(peer, creation()).await, Err(ErrorCode::ClusterAuthorizationFailed));
        alter(operator, creation()).await.unwrap();
        assert_eq!(alter(operator, sync.clone()).await, Err(ErrorCode::ClusterAuthorizationFailed));
        alter(peer, sync).await.unwrap();

        let id = broker.image().topics().id_of("orders");
        alter(operator, MirrorChange::Fence(vec![(id, TopicId::NIL)])).await.unwrap();
        assert_eq!((described_topics(operator).await, described_topics(peer).await), (0, 1));
        let truncate =
            MirrorChange::Truncate(vec![(broker.image().mirrored_topic(id).unwrap().version(), vec![0])]);
        assert_eq!(alter(operator, truncate.clone()).await, Err(ErrorCode::TopicAuthorizationFailed));
        allow(&mut admin, "alice", Operation::Delete, Resource::Topic("orders")).await;
        assert_eq!(alter(operator, truncate).await.unwrap(), ["orders"]);

        let secrets =
            DescribeConfigsResource::default().with_resource_type(102).with_resource_name(text("source/m"));
        let response = admin.call(4, &DescribeConfigsRequest::default().with_resources(vec![secrets])).await;
        assert_eq!(response.unwrap().results[0].error_code, ErrorCode::InvalidRequest.code());
    });
}

#[test]
fn a_mirror_reserves_the_sources_producer_ids_and_topic_names() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let broker = &machine.node().unwrap().broker;
        assert_eq!(broker.producer_ids.next(broker).await, Ok(0));
        alter(&mut admin, creation()).await.unwrap();
        assert_eq!(broker.image().producer_ids_before_mirroring(), 1000);
        assert!(broker.producer_ids.next(broker).await.unwrap() > 1 << 40);

        let topics = ["orders", "other"].map(|it| MetadataRequestTopic::default().with_name(Some(name(it))));
        admin.call(9, &MetadataRequest::default().with_topics(Some(topics.to_vec()))).await.unwrap();
        assert_eq!(["orders", "other"].map(|it| broker.image().topics().get(it).is_some()), [false, true]);
    });
}
