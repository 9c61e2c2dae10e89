//! Members of share groups on a node that serves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::Instant;
use uuid::Uuid;

use super::test_node::{self, on_a_node, on_a_node_with, soon};
use crate::config::property::ShareOffsetReset;
use crate::coordinator::routing::{SHARE_GROUP_STATE, partition_of};
use crate::coordinator::share::ShareKey;
use crate::env::Net as _;
use crate::metadata::{MetadataDelta, MetadataImage, ResourceType};
use crate::node::Node;
use crate::replica::{FetchWaiter, ProduceWaitSlot, TxnEnd};
use crate::schema::api::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use crate::schema::api::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use crate::schema::api::share_fetch_response::PartitionData;
use crate::schema::api::update_features_request::FeatureUpdateKey;
use crate::schema::api::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DescribeShareGroupOffsetsRequest,
    FindCoordinatorRequest, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareFetchResponse, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    UpdateFeaturesRequest,
};
use crate::schema::metadata::{
    BrokerEndpoint, ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, TopicRecord,
};
use crate::share_partition::Found;
use crate::sim::client::Client;
use crate::sim::node::PORT;
use crate::types::ErrorCode;
use crate::wire::control::EndTxnMarker;
use crate::wire::records::BatchBuilder;

/// As the tests' members wait for records.
const WAIT_MS: i32 = 5000;
const ACCEPT: i8 = 1;
const REJECT: i8 = 3;
const RENEW: i8 = 4;
/// Of a feature's level.
const SAFE_DOWNGRADE: i8 = 2;
/// Where a broker takes connections and says nothing.
const HANGING: u16 = 9999;

fn topic_id(node: &Node) -> Uuid {
    node.broker.image().topics().get("t").expect("the topic").id.0
}

/// A heartbeat of a member of the group `g`.
fn heartbeat(member: &'static str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_member_id(StrBytes::from_static_str(member))
        .with_member_epoch(epoch)
}

/// True if the member is told to read something.
fn reads(answer: &ShareGroupHeartbeatResponse) -> bool {
    answer.assignment.as_ref().is_some_and(|assignment| !assignment.topic_partitions.is_empty())
}

/// Asks those who coordinate the group `g`, again and again until the answer will do.
async fn ask_until<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    will_do: impl Fn(&R::Response) -> bool,
) -> R::Response {
    let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
    for _ in 0..1000 {
        client.call(2, &find).await.expect("an answer");
        let answer = client.call(version, request).await.expect("an answer");
        if will_do(&answer) {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("no answer will do");
}

/// Joins the group `g` to read `topic`, again and again until the answer will do.
async fn join_until(
    client: &mut Client,
    member: &'static str,
    topic: &'static str,
    will_do: impl Fn(&ShareGroupHeartbeatResponse) -> bool,
) -> ShareGroupHeartbeatResponse {
    let names = vec![TopicName(StrBytes::from_static_str(topic))];
    let heartbeat = heartbeat(member, 0).with_subscribed_topic_names(Some(names));
    ask_until(client, 1, &heartbeat, will_do).await
}

/// Joins the group `g`, and waits until the member is to read `t`-0.
async fn join(client: &mut Client, member: &'static str) {
    join_until(client, member, "t", reads).await;
}

/// A fetch that names `t`-0, and accepts the records from `first` to `last`.
fn fetch(
    node: &Node,
    member: &'static str,
    epoch: i32,
    min_bytes: i32,
    accepted: Option<(i64, i64)>,
) -> ShareFetchRequest {
    let accepted = accepted.map(|(first_offset, last_offset)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: vec![ACCEPT],
    });
    let partition = FetchPartition {
        acknowledgement_batches: accepted.into_iter().collect(),
        ..FetchPartition::default()
    };
    ShareFetchRequest {
        group_id: Some(GroupId(StrBytes::from_static_str("g"))),
        member_id: Some(StrBytes::from_static_str(member)),
        share_session_epoch: epoch,
        max_wait_ms: WAIT_MS,
        min_bytes,
        max_records: 500,
        batch_size: 500,
        topics: vec![FetchTopic { topic_id: topic_id(node), partitions: vec![partition] }],
        ..ShareFetchRequest::default()
    }
}

/// The answer, and the virtual milliseconds that it took.
async fn timed(client: &mut Client, request: &ShareFetchRequest) -> (ShareFetchResponse, u128) {
    let asked = Instant::now();
    let answer = client.call(2, request).await.expect("an answer");
    (answer, asked.elapsed().as_millis())
}

fn partitions(answer: &ShareFetchResponse) -> Vec<&PartitionData> {
    answer.responses.iter().flat_map(|topic| &topic.partitions).collect()
}

fn acquired(answer: &ShareFetchResponse) -> Vec<(i64, i64, i16)> {
    let ranges = partitions(answer).into_iter().flat_map(|partition| &partition.acquired_records);
    ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
}

async fn produce(client: &mut Client, records: usize) {
    let produce = test_node::produce("t", -1, test_node::records(records));
    let answer = client.call(9, &produce).await.expect("an answer");
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn a_member_that_wants_no_bytes_learns_at_once_that_its_group_has_begun() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        let (first, took_ms) = timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        assert_eq!(first.error_code, 0);
        assert!(took_ms < 1000, "{took_ms}");
        assert_eq!(partitions(&first).len(), 1, "named, though there is nothing");
        assert_eq!(acquired(&first), []);
        // What comes from then on is the group's.
        produce(&mut client, 10).await;
        let (second, _) = timed(&mut client, &fetch(node, "m", 1, 0, None)).await;
        assert_eq!(acquired(&second), [(0, 9, 1)]);
        let (third, took_ms) = timed(&mut client, &fetch(node, "m", 2, 1, Some((0, 9)))).await;
        assert_eq!((partitions(&third).len(), acquired(&third)), (1, vec![]));
        assert_eq!(partitions(&third)[0].acknowledge_error_code, 0);
        assert!(took_ms >= WAIT_MS as u128, "{took_ms}: it waits for a byte");
        let unnamed = ShareFetchRequest { topics: Vec::new(), ..fetch(node, "m", 3, 0, None) };
        assert_eq!(timed(&mut client, &unnamed).await.0.responses, [], "no news");
    });
}

#[test]
fn a_member_whose_id_is_longer_than_a_uuid_is_refused() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let too_long = "0123456789-0123456789-0123456789-0123";
        join(&mut client, &too_long[1..]).await;
        let beaten = client.call(1, &heartbeat(too_long, 1)).await.expect("an answer").error_code;
        let (fetched, _) = timed(&mut client, &fetch(node, too_long, 0, 0, None)).await;
        let acknowledge = ShareAcknowledgeRequest {
            group_id: Some(GroupId(StrBytes::from_static_str("g"))),
            member_id: Some(StrBytes::from_static_str(too_long)),
            share_session_epoch: 1,
            ..ShareAcknowledgeRequest::default()
        };
        let acknowledged = client.call(2, &acknowledge).await.expect("an answer").error_code;
        assert_eq!([beaten, fetched.error_code, acknowledged], [ErrorCode::InvalidRequest.code(); 3]);
    });
}

#[test]
fn a_member_that_waits_for_its_topic_is_told_the_epochs_that_kafka_tells() {
    let with_and_without =
        [("group.share.assignment.interval.ms=1000", 3), ("group.share.assignment.interval.ms=0", 4)];
    for (interval, epoch) in with_and_without {
        on_a_node_with(&[interval], |machine, mut client| async move {
            let node = machine.node().expect("the node runs");
            let joined = join_until(&mut client, "m", "u", |answer| answer.error_code == 0).await;
            assert_eq!((joined.member_epoch, reads(&joined)), (2, false));
            test_node::make_topic(&mut client, "u").await;
            soon("the broker knows", || node.broker.image().topics().get("u").is_some()).await;
            for _ in 0..100 {
                let answer = client.call(1, &heartbeat("m", 2)).await.expect("an answer");
                if reads(&answer) {
                    assert_eq!(answer.member_epoch, epoch, "{interval}");
                    return;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            panic!("the member has nothing to read");
        });
    }
}

#[test]
fn groups_whose_state_is_not_kept_need_no_topic_for_it() {
    let nobody = "group.share.persister.class.name=";
    on_a_node_with(&[nobody], |machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 10).await;
        let (second, _) = timed(&mut client, &fetch(node, "m", 1, 1, None)).await;
        assert_eq!(acquired(&second), [(0, 9, 1)]);
        produce(&mut client, 5).await;
        let (third, _) = timed(&mut client, &fetch(node, "m", 2, 1, Some((0, 9)))).await;
        assert_eq!(partitions(&third)[0].acknowledge_error_code, 0);
        assert_eq!(acquired(&third), [(10, 14, 1)]);
        assert!(node.broker.image().topics().get(SHARE_GROUP_STATE).is_none());
    });
}

#[test]
fn a_member_that_finds_no_room_for_its_session_is_kept_waiting() {
    on_a_node_with(&["group.share.max.share.sessions=1"], |machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "a").await;
        assert_eq!(timed(&mut client, &fetch(node, "a", 0, 0, None)).await.0.error_code, 0);
        let (refused, took_ms) = timed(&mut client, &fetch(node, "b", 0, 0, None)).await;
        assert_eq!(refused.error_code, ErrorCode::ShareSessionLimitReached.code());
        assert!(took_ms >= WAIT_MS as u128, "{took_ms}");
    });
}

/// Gives the group `g` a setting.
async fn configure(client: &mut Client, key: &'static str, value: &str) {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_value(Some(StrBytes::from_string(value.to_owned())));
    let group = AlterConfigsResource::default()
        .with_resource_type(ResourceType::Group.code())
        .with_resource_name(StrBytes::from_static_str("g"))
        .with_configs(vec![config]);
    let alter = IncrementalAlterConfigsRequest::default().with_resources(vec![group]);
    assert_eq!(client.call(1, &alter).await.expect("an answer").responses[0].error_code, 0);
}

/// Says whether members of `g` may renew their locks.
async fn allow_renewals(client: &mut Client, node: &Node, allowed: bool) {
    configure(client, "share.renew.acknowledge.enable", &allowed.to_string()).await;
    soon("the broker knows", || (node.broker.share.settings_of())("g").may_renew == allowed).await;
}

#[test]
fn members_renew_their_locks_where_the_group_allows_it_and_fetch_nothing_meanwhile() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 1).await;
        let (given, _) = timed(&mut client, &fetch(node, "m", 1, 1, None)).await;
        assert_eq!(acquired(&given), [(0, 0, 1)]);
        let renew = |epoch| {
            let mut request = fetch(node, "m", epoch, 0, Some((0, 0)));
            request.topics[0].partitions[0].acknowledgement_batches[0].acknowledge_types = vec![RENEW];
            ShareFetchRequest { is_renew_ack: true, max_wait_ms: 0, max_bytes: 0, max_records: 0, ..request }
        };
        let (refused, _) = timed(&mut client, &ShareFetchRequest { max_records: 1, ..renew(2) }).await;
        assert_eq!(refused.error_code, ErrorCode::InvalidRequest.code());
        let allowed = [(false, ErrorCode::InvalidRecordState), (true, ErrorCode::None)];
        for (epoch, (allowed, expected)) in (2..).zip(allowed) {
            allow_renewals(&mut client, node, allowed).await;
            let (answer, _) = timed(&mut client, &renew(epoch)).await;
            assert_eq!((answer.error_code, partitions(&answer).len()), (0, 1));
            assert_eq!(partitions(&answer)[0].acknowledge_error_code, expected.code(), "{allowed}");
        }
    });
}

/// Has the node believe in a dead-letter queue that nobody leads.
fn lose_queue(node: &Node, name: &str) {
    let mut image = MetadataImage::clone(&node.broker.image());
    let mut delta = MetadataDelta::from(&image);
    let topic_id = Uuid::from_u128(55);
    let topic = TopicRecord { name: name.to_owned(), topic_id };
    let enabled = ConfigRecord {
        resource_type: ResourceType::Topic.code(),
        resource_name: name.to_owned(),
        name: "errors.deadletterqueue.group.enable".to_owned(),
        value: Some("true".to_owned()),
    };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![7],
        isr: vec![7],
        leader: -1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![Uuid::from_u128(1000)],
        ..PartitionRecord::default()
    };
    let records: [MetadataRecord; 3] = [topic.into(), enabled.into(), partition.into()];
    records.iter().for_each(|record| image.apply(record, &mut delta).expect("it applies"));
    node.broker.metadata.store(Arc::new(image));
}

#[test]
fn dead_letters_wait_without_limit_until_the_group_has_no_topic_for_them() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        configure(&mut client, "errors.deadletterqueue.topic.name", "dlq.g").await;
        let queue = || (node.broker.share.settings_of())("g").dead_letter_topic;
        soon("the broker knows", || queue().is_some()).await;
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 40).await;
        let (given, _) = timed(&mut client, &fetch(node, "m", 1, 1, None)).await;
        assert_eq!(acquired(&given), [(0, 39, 1)]);
        lose_queue(node, "dlq.g");
        // Each record that is rejected is a letter of its own.
        let mut request = fetch(node, "m", 2, 0, Some((0, 39)));
        let batch = &mut request.topics[0].partitions[0].acknowledgement_batches[0];
        batch.acknowledge_types = [ACCEPT, REJECT].repeat(20);
        let (answer, _) = timed(&mut client, &request).await;
        assert_eq!(partitions(&answer)[0].acknowledge_error_code, 0);
        let topic = node.broker.replicas.partition("t", 0).expect("the partition").topic_id();
        let key = ShareKey { group: Arc::from("g"), topic, partition: 0 };
        let status = || node.broker.share.get(&key).and_then(|share| share.status()).expect("it is loaded");
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!((status().start, status().awaiting_dead_letter), (1, 20));
        assert!(status().dead_letter_failure.is_some_and(|it| it.for_ms > 100_000), "{:?}", status());
        let stored = node.broker.share.stored_status(&key).await.expect("the state").expect("a start offset");
        assert_eq!(stored.awaiting_dead_letter, 20, "the next leader would find them");

        configure(&mut client, "errors.deadletterqueue.topic.name", "").await;
        let next_attempt = Instant::now() + Duration::from_secs(6);
        while status().awaiting_dead_letter > 0 {
            assert!(Instant::now() < next_attempt, "{:?}", status());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!((status().start, status().dead_letter_failure), (40, None));
    });
}

#[test]
fn a_group_begins_with_records_that_are_no_older_than_it_says() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        configure(&mut client, "share.auto.offset.reset", "by_duration:PT1H").await;
        let reset = || (node.broker.share.settings_of())("g").offset_reset;
        soon("the broker knows", || reset() == ShareOffsetReset::ByDuration(3_600_000)).await;
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        for (minutes_ago, count) in [(120, 3), (30, 2)] {
            let mut batch = BatchBuilder::new(0);
            for _ in 0..count {
                batch.append(node.broker.clock.now() - minutes_ago * 60_000, None, Some(b"value"));
            }
            test_node::append(&partition, &batch.finish());
        }
        join(&mut client, "m").await;
        let (first, _) = timed(&mut client, &fetch(node, "m", 0, 1, None)).await;
        assert_eq!(acquired(&first), [(3, 4, 1)]);
    });
}

#[test]
fn a_group_is_given_what_its_isolation_level_lets_it_read() {
    // Of committed records it gets the marker in place of what was aborted, and nothing from the open transaction on.
    for (level, given) in [("read_uncommitted", (0, 4, 1)), ("read_committed", (1, 2, 1))] {
        on_a_node(|machine, mut client| async move {
            let node = machine.node().expect("the node runs");
            configure(&mut client, "share.isolation.level", level).await;
            configure(&mut client, "share.auto.offset.reset", "earliest").await;
            let reset = || (node.broker.share.settings_of())("g").offset_reset;
            soon("the broker knows", || reset() == ShareOffsetReset::Earliest).await;
            let partition = node.broker.replicas.partition("t", 0).expect("the partition");
            let now = node.broker.clock.now();
            let begin = |producer| {
                let mut batch = BatchBuilder::new(0).producer(producer, 0, 0).transactional();
                batch.append(now, None, Some(b"value"));
                test_node::append(&partition, &batch.finish());
            };
            begin(7);
            let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 };
            let end = TxnEnd { producer_id: 7, producer_epoch: 0, marker, txn_version: 0, in_epoch: None };
            partition.append_marker(&end, now, 0, &mut ProduceWaitSlot::default()).expect("written");
            test_node::append(&partition, &test_node::records(1));
            begin(8);
            test_node::append(&partition, &test_node::records(1));
            join(&mut client, "m").await;
            let (first, _) = timed(&mut client, &fetch(node, "m", 0, 1, None)).await;
            assert_eq!(acquired(&first), [given], "{level}");
        });
    }
}

#[test]
fn a_group_that_is_made_again_begins_anew_though_a_member_of_before_still_has_its_session() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        configure(&mut client, "share.auto.offset.reset", "earliest").await;
        let reset = || (node.broker.share.settings_of())("g").offset_reset;
        soon("the broker knows", || reset() == ShareOffsetReset::Earliest).await;
        produce(&mut client, 10).await;
        join(&mut client, "a").await;
        let (first, _) = timed(&mut client, &fetch(node, "a", 0, 1, None)).await;
        assert_eq!(acquired(&first), [(0, 9, 1)]);
        let (done, _) = timed(&mut client, &fetch(node, "a", 1, 0, Some((0, 9)))).await;
        assert_eq!(partitions(&done)[0].acknowledge_error_code, 0);
        assert_eq!(client.call(1, &heartbeat("a", -1)).await.expect("an answer").error_code, 0);
        let delete = DeleteGroupsRequest { groups_names: vec![GroupId(StrBytes::from_static_str("g"))] };
        assert_eq!(client.call(2, &delete).await.expect("an answer").results[0].error_code, 0);
        join(&mut client, "b").await;
        let (again, _) = timed(&mut client, &fetch(node, "b", 0, 1, None)).await;
        assert_eq!(acquired(&again), [(0, 9, 1)]);
    });
}

#[test]
fn an_offset_reset_applies_to_a_member_that_rejoins_with_its_old_session() {
    on_a_node_with(&["group.share.assignment.interval.ms=0"], |machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 10).await;
        let (first, _) = timed(&mut client, &fetch(node, "m", 1, 1, None)).await;
        assert_eq!(acquired(&first), [(0, 9, 1)]);
        let (done, _) = timed(&mut client, &fetch(node, "m", 2, 0, Some((0, 9)))).await;
        assert_eq!(partitions(&done)[0].acknowledge_error_code, 0);
        assert_eq!(client.call(1, &heartbeat("m", -1)).await.expect("an answer").error_code, 0);
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(0);
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![partition]);
        let alter = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str("g")))
            .with_topics(vec![topic]);
        let altered = ask_until(&mut client, 0, &alter, |answer| answer.error_code == 0).await;
        assert_eq!(altered.responses[0].partitions[0].error_code, 0);
        join(&mut client, "m").await;
        let (again, _) = timed(&mut client, &fetch(node, "m", 3, 1, None)).await;
        assert_eq!(acquired(&again), [(0, 9, 1)]);
    });
}

#[test]
fn whose_position_in_one_partition_is_set_begins_in_the_others_where_the_group_says() {
    on_a_node(|machine, mut client| async move {
        test_node::make_topic_of(&mut client, "u", 2).await;
        let node = machine.node().expect("the node runs");
        soon("the broker knows", || node.broker.image().topics().get("u").is_some()).await;
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(7);
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(StrBytes::from_static_str("u")))
            .with_partitions(vec![partition]);
        let alter = AlterShareGroupOffsetsRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str("g")))
            .with_topics(vec![topic]);
        let altered = ask_until(&mut client, 0, &alter, |answer| answer.error_code == 0).await;
        assert_eq!(altered.responses[0].partitions.len(), 1, "what was asked for");
        assert_eq!(altered.responses[0].partitions[0].error_code, 0);
        join_until(&mut client, "m", "u", reads).await;
        let topic = node.broker.image().topics().get("u").expect("the topic").id;
        let told = node.broker.share.states().summarize(Arc::from("g"), vec![(topic, 0), (topic, 1)]).await;
        let starts = told.into_iter().map(|(_, index, told)| (index, told.expect("kept").start_offset));
        assert_eq!(starts.collect::<BTreeMap<_, _>>(), BTreeMap::from([(0, 7), (1, -1)]));
    });
}

#[test]
fn nothing_is_told_of_groups_and_topics_that_are_not_there_which_is_no_error() {
    on_a_node(|machine, mut client| async move {
        let _node = machine.node().expect("the node runs");
        let unknown = DescribeShareGroupOffsetsRequestTopic {
            topic_name: test_node::name("unknown"),
            partitions: vec![0],
        };
        for (topics, expected) in [(None, vec![]), (Some(vec![unknown]), vec![(-1, 0)])] {
            let group_id = GroupId(StrBytes::from_static_str("g"));
            let group = DescribeShareGroupOffsetsRequestGroup { group_id, topics };
            let describe = DescribeShareGroupOffsetsRequest { groups: vec![group] };
            let answer = ask_until(&mut client, 1, &describe, |told| told.groups[0].error_code == 0).await;
            let told = answer.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
            let told: Vec<_> = told.map(|it| (it.start_offset, it.error_code)).collect();
            assert_eq!(told, expected);
        }
    });
}

#[test]
fn a_member_that_waits_for_more_is_answered_once_there_is_enough_in_all() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 1).await;
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let one = test_node::records(1);
        let comes = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            test_node::append(&partition, &one);
        };
        let request = fetch(node, "m", 1, one.len() as i32 + 1, None);
        let ((given, took_ms), ()) = tokio::join!(timed(&mut client, &request), comes);
        assert_eq!(acquired(&given), [(0, 1, 1)]);
        assert!(took_ms < WAIT_MS as u128, "{took_ms}");
    });
}

#[test]
fn what_a_member_holds_is_given_to_no_other_while_the_node_stops() {
    on_a_node(|machine, mut early| async move {
        let node = machine.node().expect("the node runs");
        let mut holder = Client::connect(&machine.net, PORT).await.expect("a connection");
        let mut late = Client::connect(&machine.net, PORT).await.expect("a connection");
        join(&mut holder, "a").await;
        timed(&mut holder, &fetch(node, "a", 0, 0, None)).await;
        produce(&mut holder, 10).await;
        let (given, _) = timed(&mut holder, &fetch(node, "a", 1, 1, None)).await;
        assert_eq!(acquired(&given), [(0, 9, 1)]);
        // Whichever connection ends first, one of these is still there when the holder's has ended.
        let asked = early.send(2, &fetch(node, "b", 0, 1, None)).await.expect("sent");
        let asked_late = late.send(2, &fetch(node, "c", 0, 1, None)).await.expect("sent");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        soon("they wait", || partition.waiting_fetches() == 2).await;
        node.reception.close();
        let (first, second) = tokio::join!(
            early.receive::<ShareFetchRequest>(2, asked),
            late.receive::<ShareFetchRequest>(2, asked_late)
        );
        for answer in [first, second] {
            assert_eq!(acquired(&answer.expect("an answer")), []);
        }
    });
}

#[test]
fn members_keep_their_records_where_replicas_are_taken_away_and_the_leader_stays() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        join(&mut client, "m").await;
        timed(&mut client, &fetch(node, "m", 0, 0, None)).await;
        produce(&mut client, 10).await;
        let (given, _) = timed(&mut client, &fetch(node, "m", 1, 1, None)).await;
        assert_eq!(acquired(&given), [(0, 9, 1)]);
        let mut image = MetadataImage::clone(&node.broker.image());
        let mut delta = MetadataDelta::from(&image);
        let leader = node.broker.config.node_id;
        let topic_id = topic_id(node);
        let led =
            PartitionChangeRecord { partition_id: 0, topic_id, leader, ..PartitionChangeRecord::default() };
        image.apply(&led.into(), &mut delta).expect("it applies");
        node.broker.replicas.apply(&image, &delta);
        node.broker.share.metadata_changed();
        let (done, _) = timed(&mut client, &fetch(node, "m", 2, 0, Some((0, 9)))).await;
        assert_eq!(partitions(&done)[0].acknowledge_error_code, 0);
    });
}

#[test]
fn who_waits_for_a_position_that_cannot_be_read_is_told_so() {
    on_a_node(|machine, mut client| async move {
        test_node::make_topic(&mut client, SHARE_GROUP_STATE).await;
        let node = machine.node().expect("the node runs");
        let topic = node.broker.image().topics().get("t").expect("the topic").id;
        // Nobody has begun one.
        let share = node.broker.share.get_or_load(&Arc::from("g"), topic, 0).expect("it is led");
        let waits = FetchWaiter::new();
        let mut woken = Box::pin(waits.woken());
        woken.as_mut().enable();
        waits.arm(1);
        assert!(matches!(share.look(1 << 20, Some(&waits)), Found::Busy));
        let asked = Instant::now();
        woken.await;
        assert!(asked.elapsed() > Duration::from_millis(400), "it would come again at once, and again");
        let (answer, _) = timed(&mut client, &fetch(node, "m", 0, 1, None)).await;
        assert_eq!(partitions(&answer)[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
    });
}

/// Has the node believe that other brokers coordinate share groups: one for each partition of their topic, at this port of the
/// machine. -> what it believed before
fn coordinate(node: &Node, coordinators: &[(i32, u16)]) -> Arc<MetadataImage> {
    let before = node.broker.image();
    let mut image = MetadataImage::clone(&before);
    let mut delta = MetadataDelta::from(&image);
    let topic_id = before.topics().get(SHARE_GROUP_STATE).expect("the topic").id.0;
    for (partition_id, &(leader, port)) in (0..).zip(coordinators) {
        let endpoint = BrokerEndpoint {
            name: node.broker.config.inter_broker_listener_name.clone(),
            host: "localhost".to_owned(),
            port,
            security_protocol: 0,
        };
        let broker = RegisterBrokerRecord {
            broker_id: leader,
            end_points: vec![endpoint],
            fenced: false,
            ..RegisterBrokerRecord::default()
        };
        let led =
            PartitionChangeRecord { partition_id, topic_id, leader, ..PartitionChangeRecord::default() };
        let records: [MetadataRecord; 2] = [broker.into(), led.into()];
        records.iter().for_each(|record| image.apply(record, &mut delta).expect("it applies"));
    }
    node.broker.metadata.store(Arc::new(image));
    before
}

#[test]
fn a_coordinator_that_hangs_keeps_no_other_from_being_asked() {
    on_a_node(|machine, mut client| async move {
        test_node::make_topic_of(&mut client, SHARE_GROUP_STATE, 2).await;
        test_node::make_topic_of(&mut client, "u", 16).await;
        let node = machine.node().expect("the node runs");
        let _hangs = machine.net.listen("", HANGING).await.expect("the port is free");
        coordinate(node, &[(0, HANGING), (node.broker.config.node_id, PORT)]);
        let image = node.broker.image();
        let topic = image.topics().get("u").expect("the topic").id;
        let partitions = (0..16).map(|index| (topic, index)).collect();
        let told = node.broker.share.states().summarize(Arc::from("g"), partitions).await;
        for (topic, partition, told) in told {
            let key = ShareKey { group: Arc::from("g"), topic, partition };
            let hangs = partition_of(&image, SHARE_GROUP_STATE, &key.to_string()) == Some(0);
            assert_eq!(told.is_err(), hangs, "{partition}");
        }
    });
}

#[test]
fn who_has_taken_over_from_a_coordinator_that_hangs_is_asked_in_time() {
    on_a_node(|machine, mut client| async move {
        test_node::make_topic(&mut client, SHARE_GROUP_STATE).await;
        let node = machine.node().expect("the node runs");
        let topic = node.broker.image().topics().get("t").expect("the topic").id;
        let _hangs = machine.net.listen("", HANGING).await.expect("the port is free");
        let before = coordinate(node, &[(0, HANGING)]);
        let takes_over = async {
            tokio::time::sleep(Duration::from_secs(9)).await; // broker.session.timeout.ms
            node.broker.metadata.store(before);
        };
        let asked = node.broker.share.states().summarize(Arc::from("g"), vec![(topic, 0)]);
        let (told, ()) = tokio::join!(asked, takes_over);
        assert!(told[0].2.is_ok(), "{told:?}");
    });
}

#[test]
fn where_share_groups_are_off_their_calls_are_refused_without_a_word() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let off = FeatureUpdateKey::default()
            .with_feature(StrBytes::from_static_str("share.version"))
            .with_upgrade_type(SAFE_DOWNGRADE);
        let update = UpdateFeaturesRequest::default().with_timeout_ms(10_000).with_feature_updates(vec![off]);
        assert_eq!(client.call(2, &update).await.expect("an answer").error_code, 0);
        soon("the broker knows", || node.broker.image().features().level("share.version") == 0).await;
        let refused = (ErrorCode::UnsupportedVersion.code(), None);
        let beaten = client.call(1, &ShareGroupHeartbeatRequest::default()).await.expect("an answer");
        assert_eq!((beaten.error_code, beaten.error_message), refused);
        let group = GroupId(StrBytes::from_static_str("g"));
        let describe = ShareGroupDescribeRequest::default().with_group_ids(vec![group]);
        let described = client.call(1, &describe).await.expect("an answer").groups.remove(0);
        assert_eq!((described.error_code, described.error_message), refused);
    });
}
