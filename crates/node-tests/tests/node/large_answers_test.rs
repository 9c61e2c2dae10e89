use std::pin::pin;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::{Decodable as _, Request, StrBytes};
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use super::test_node::{connection_info, on_a_node, soon};
use crate::api::{Answer, LargeRequests, Part, registry};
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::describe_configs_request::DescribeConfigsResource;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::api::{
    ApiVersionsRequest, CreateTopicsRequest, DescribeConfigsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, ListConfigResourcesRequest, MetadataRequest, OffsetCommitRequest,
    OffsetFetchRequest, OffsetForLeaderEpochRequest,
};
use crate::sim::client::Client;
use crate::sim::node::PORT;
use crate::types::ErrorCode;
use crate::wire::header::{decode_response, encode_request};
use crate::wire::versions;

/// More than an answer may have: what is described, and an error for each of the rest.
const MOST: usize = 80 << 20;

/// What the node answers, and in how many bytes; `None` where it ends the connection instead.
async fn ask<R: Request>(node: &Node, version: i16, request: &R) -> Option<(R::Response, usize)> {
    let api = versions::api(R::KEY).expect("an API of Kafka");
    let mut frame = BytesMut::new();
    encode_request(&mut frame, api, version, 1, Some("greedy"));
    request.encode(&mut frame, version).expect("it can be written");
    let response = match registry::begin(&node.broker, &connection_info(), frame.freeze()) {
        Answer::Later { answer, .. } => answer.await.expect("an answer"),
        Answer::Close(_) => return None,
        Answer::Ready(_) | Answer::Nothing => panic!("not an answer to what is asked here"),
    };
    let Some(Part::Bytes(mut bytes)) = response.into_parts().next() else { panic!("an answer in memory") };
    let size = bytes.len();
    bytes.advance(4);
    decode_response(&mut bytes, api.response_header_version(version)).expect("a header");
    Some((R::Response::decode(&mut bytes, version).expect("it can be read"), size))
}

#[test]
fn configurations_that_are_asked_for_again_and_again_are_described_until_the_answer_is_full() {
    on_a_node(|machine, _client| async move {
        let topic = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(StrBytes::from_static_str("t"))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![topic; 50_000])
            .with_include_synonyms(true)
            .with_include_documentation(true);
        let node = machine.node().expect("the node runs");
        let (answer, size) = ask(node, 4, &request).await.expect("an answer");
        assert!(size < MOST, "{size} bytes");
        assert_eq!(answer.results.len(), 50_000);
        let described = answer.results.iter().take_while(|result| result.error_code == 0).count();
        assert!(described >= 10_000, "a large cluster's topics have room: {described}");
        let mut rest = answer.results[described..].iter();
        assert!(rest.all(|r| r.error_code == ErrorCode::InvalidRequest.code() && r.configs.is_empty()));
    });
}

#[test]
fn what_is_committed_with_an_offset_is_told_until_the_answer_is_full() {
    on_a_node(|machine, mut client| async move {
        let group = || GroupId(StrBytes::from_static_str("g"));
        let name = || TopicName(StrBytes::from_static_str("t"));
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        client.call(2, &find).await.expect("an answer");
        let partition = OffsetCommitRequestPartition {
            committed_offset: 1,
            committed_metadata: Some(StrBytes::from_string("m".repeat(4000))),
            ..Default::default()
        };
        let topic =
            OffsetCommitRequestTopic { name: name(), partitions: vec![partition], ..Default::default() };
        let commit = OffsetCommitRequest { group_id: group(), topics: vec![topic], ..Default::default() };
        let mut error = -1;
        for _ in 0..1000 {
            // The coordinator may still be on its way.
            error = client.call(7, &commit).await.expect("an answer").topics[0].partitions[0].error_code;
            if error == 0 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(error, 0, "the offset is committed");

        let topic = OffsetFetchRequestTopics {
            name: name(),
            partition_indexes: vec![0; 500_000],
            ..Default::default()
        };
        let wanted =
            OffsetFetchRequestGroup { group_id: group(), topics: Some(vec![topic]), ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![wanted.clone(), wanted], ..Default::default() };
        let node = machine.node().expect("the node runs");
        let (answer, size) = ask(node, 8, &request).await.expect("an answer");
        assert!(size < MOST, "{size} bytes");
        let partitions = &answer.groups[0].topics[0].partitions;
        assert_eq!(partitions.len(), 500_000);
        assert_eq!(partitions[0].metadata.as_ref().map(|metadata| metadata.len()), Some(4000));
        let full = ErrorCode::InvalidRequest.code();
        assert_eq!((partitions[0].error_code, partitions[499_999].error_code), (0, full));
        assert_eq!((answer.groups[1].error_code, answer.groups[1].topics.len()), (full, 0));
    });
}

#[test]
fn invented_names_are_answered_up_to_a_limit_and_refused_beyond() {
    on_a_node(|machine, mut client| async move {
        let invented = |count: usize| {
            let names = (0..count).map(|n| GroupId(StrBytes::from_string(format!("g{n}"))));
            DescribeGroupsRequest::default().with_groups(names.collect())
        };
        let node = machine.node().expect("the node runs");
        let (answer, size) = ask(node, 4, &invented(200_000)).await.expect("an answer");
        assert!(size < MOST, "{size} bytes");
        assert_eq!(answer.groups.len(), 200_000);
        assert!(ask(node, 4, &invented(1_000_000)).await.is_none(), "the connection ends");
        client.call(0, &ApiVersionsRequest::default()).await.expect("others are served");
    });
}

#[test]
fn large_requests_wait_while_others_have_the_memory_and_small_ones_do_not() {
    on_a_node(|machine, mut client| async move {
        let large_requests = &machine.node().expect("the node runs").broker.large_requests;
        let under_way = large_requests.take(LargeRequests::ALLOWED);
        let invented = vec![GroupId(StrBytes::from_static_str("g")); 25_000];
        let request = DescribeGroupsRequest::default().with_groups(invented);
        let mut greedy = Vec::new();
        for _ in 0..20 {
            let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
            let id = client.send(4, &request).await.expect("sent");
            greedy.push((client, id));
        }
        sleep(Duration::from_secs(1)).await;
        let asked = Instant::now();
        client.call(0, &ApiVersionsRequest::default()).await.expect("an answer");
        assert!(asked.elapsed() < Duration::from_secs(1), "others are served at once");
        assert_eq!(large_requests.taken(), LargeRequests::ALLOWED as i64, "none of them has begun");
        drop(under_way);
        for (client, id) in &mut greedy {
            let answer = client.receive::<DescribeGroupsRequest>(4, *id).await.expect("an answer");
            assert_eq!(answer.groups.len(), 25_000);
        }
        soon("what is written counts no more", || large_requests.taken() == 0).await;
    });
}

#[test]
fn a_short_request_waits_like_a_large_one_if_there_is_much_to_say() {
    on_a_node(|machine, _client| async move {
        let topics = |count: usize| {
            let topic = DescribeConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(StrBytes::from_static_str("t"))
                .with_configuration_keys(None);
            DescribeConfigsRequest::default()
                .with_resources(vec![topic; count])
                .with_include_synonyms(true)
                .with_include_documentation(true)
        };
        let node = machine.node().expect("the node runs");
        let under_way = node.broker.large_requests.take(LargeRequests::ALLOWED);
        let (few, many) = (topics(10), topics(1000));
        let at_once = timeout(Duration::from_secs(1), ask(node, 4, &few)).await;
        assert!(at_once.expect("it does not wait").is_some());
        let mut asked = pin!(ask(node, 4, &many));
        assert!(timeout(Duration::from_secs(1), asked.as_mut()).await.is_err(), "it waits");
        drop(under_way);
        let (answer, size) = asked.await.expect("an answer");
        assert!(size > 1 << 20, "{size} bytes");
        assert!(answer.results.iter().all(|result| result.error_code == 0 && !result.configs.is_empty()));
    });
}

#[test]
fn whoever_asks_for_all_topics_or_their_names_waits_for_a_turn_if_there_are_many() {
    on_a_node(|machine, mut client| async move {
        let topic = |number: usize| {
            CreatableTopic::default()
                .with_name(TopicName(StrBytes::from_string(format!("{number:0249}"))))
                .with_num_partitions(1)
                .with_replication_factor(1)
        };
        let topics = (0..4200).map(topic).collect();
        let create = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(10_000);
        let created = client.call(7, &create).await.expect("an answer");
        assert!(created.topics.iter().all(|topic| topic.error_code == 0));
        let node = machine.node().expect("the node runs");
        let under_way = node.broker.large_requests.take(LargeRequests::ALLOWED);
        let all = MetadataRequest::default().with_topics(None);
        let mut asked = pin!(ask(node, 12, &all));
        assert!(timeout(Duration::from_secs(1), asked.as_mut()).await.is_err(), "it waits");
        drop(under_way);
        let (answer, size) = asked.await.expect("an answer");
        assert!(size > 1 << 20, "{size} bytes");
        assert_eq!(answer.topics.len(), 4201);
        assert!(answer.topics.iter().all(|topic| topic.error_code == 0 && topic.partitions.len() == 1));

        let under_way = node.broker.large_requests.take(LargeRequests::ALLOWED);
        let names = ListConfigResourcesRequest::default().with_resource_types(vec![2]);
        let mut asked = pin!(ask(node, 1, &names));
        assert!(timeout(Duration::from_secs(1), asked.as_mut()).await.is_err(), "it waits");
        drop(under_way);
        let (answer, size) = asked.await.expect("an answer");
        assert!(size > 1 << 20, "{size} bytes");
        assert_eq!((answer.error_code, answer.config_resources.len()), (0, 4201));
    });
}

#[test]
fn followers_do_not_wait_for_clients() {
    on_a_node(|machine, _client| async move {
        let node = machine.node().expect("the node runs");
        let _under_way = node.broker.large_requests.take(LargeRequests::ALLOWED);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![OffsetForLeaderPartition::default(); 50_000]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let answer = timeout(Duration::from_secs(1), ask(node, 4, &request)).await;
        let (answer, _) = answer.expect("it does not wait").expect("an answer");
        assert_eq!(answer.topics[0].partitions.len(), 50_000);
    });
}
