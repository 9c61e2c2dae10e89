use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::test_node::{
    append, connection_info, make_synced_topic, make_topic, make_topic_of, name, on_a_node, on_a_node_with,
    produce, records, soon,
};
use crate::api::topics::Metadata;
use crate::api::{Api as _, RequestContext};
use crate::controller::Command;
use crate::controller::command::NewPartitions;
use crate::metadata::{MetadataDelta, MetadataImage, NO_LEADER};
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{
    CreateTopicsRequest, DeleteRecordsRequest, FetchRequest, JoinGroupRequest, MetadataRequest,
    ProduceRequest,
};
use crate::schema::messages::ListOffsetsRequest;
use crate::schema::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::metadata::PartitionChangeRecord;
use crate::types::ErrorCode;
use crate::wire::header::RequestHeader;
use crate::wire::records::BatchBuilder;
use crate::wire::versions;

#[test]
fn a_produce_that_ends_the_connection_leaves_those_before_it_their_answers() {
    on_a_node(|machine, mut client| async move {
        make_synced_topic(&mut client, "synced").await;
        // The first still waits for the disk when the second fails, which has no other way to say so.
        machine.slow_disk(Some(1000));
        let first = client.send(9, &produce("synced", -1, records(1))).await.expect("sent");
        client.send(9, &produce("unknown", 0, records(1))).await.expect("sent");
        let answer = client.receive::<ProduceRequest>(9, first).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        let after = client.call(9, &produce("synced", -1, records(1))).await;
        assert!(after.is_err(), "the connection has ended");
    });
}

#[test]
fn nothing_is_written_before_the_first_batch_of_its_producer_that_was_refused() {
    on_a_node(|machine, mut client| async move {
        let replicas = &machine.node().expect("the node runs").broker.replicas;
        let sent = |topic, sequence| {
            let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
            batch.append(1_700_000_000_000, None, Some(b"value"));
            produce(topic, -1, batch.finish())
        };
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let answers = [(0, unknown, -1), (1, unknown, -1), (0, ErrorCode::None, 0), (1, ErrorCode::None, 1)];
        for (sequence, error, offset) in answers {
            let answer = client.call(9, &sent("new", sequence)).await.expect("an answer");
            let partition = &answer.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (error.code(), offset));
            if error == unknown && sequence == 0 {
                make_topic(&mut client, "new").await;
                soon("it leads", || replicas.partition("new", 0).is_ok_and(|it| it.is_leader())).await;
            }
        }
        let broker = &machine.node().expect("the node runs").broker;
        let mut image = MetadataImage::clone(&broker.image());
        let topic_id = image.topics().get("new").expect("the topic").id.0;
        let mut lead_by = |leader| {
            let mut delta = MetadataDelta::from(&image);
            let change = PartitionChangeRecord { partition_id: 0, topic_id, leader, ..Default::default() };
            image.apply(&change.into(), &mut delta).expect("it fits");
            broker.replicas.apply(&image, &delta);
        };
        let not_leader = ErrorCode::NotLeaderOrFollower;
        lead_by(NO_LEADER);
        for (sequence, error) in
            [(2, not_leader), (3, not_leader), (2, ErrorCode::None), (3, ErrorCode::None)]
        {
            let answer = client.call(9, &sent("new", sequence)).await.expect("an answer");
            assert_eq!(answer.responses[0].partition_responses[0].error_code, error.code(), "{sequence}");
            if (sequence, error) == (2, not_leader) {
                lead_by(1);
            }
        }
        // Where nothing was refused it may be that earlier records are deleted.
        let answer = client.call(9, &sent("t", 5)).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    });
}

#[test]
fn a_produce_that_allows_no_time_is_acknowledged_once_it_is_on_the_disk() {
    on_a_node(|machine, mut client| async move {
        make_synced_topic(&mut client, "synced").await;
        machine.slow_disk(Some(100));
        for _ in 0..5 {
            let request = produce("synced", -1, records(1)).with_timeout_ms(0);
            let answer = client.call(9, &request).await.expect("an answer");
            assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        }
    });
}

#[test]
fn produces_that_wait_for_the_next_leader_do_not_wait_for_each_other() {
    on_a_node(|machine, mut client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        // The partition has heard that another leads, and the metadata have yet to say who.
        let mut image = MetadataImage::clone(&broker.image());
        let topic_id = image.topics().get("t").expect("the topic").id.0;
        let mut delta = MetadataDelta::from(&image);
        let (partition_id, leader) = (0, NO_LEADER);
        let change = PartitionChangeRecord { partition_id, topic_id, leader, ..Default::default() };
        image.apply(&change.into(), &mut delta).expect("it fits");
        broker.replicas.apply(&image, &delta);
        let begun = Instant::now();
        let mut sent = Vec::new();
        for _ in 0..5 {
            sent.push(client.send(10, &produce("t", 1, records(1))).await.expect("sent"));
        }
        for id in sent {
            let answer = client.receive::<ProduceRequest>(10, id).await.expect("an answer");
            let error = answer.responses[0].partition_responses[0].error_code;
            assert_eq!(error, ErrorCode::NotLeaderOrFollower.code());
        }
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    });
}

#[test]
fn records_of_many_partitions_are_deleted_together() {
    const PARTITIONS: i32 = 30;
    on_a_node(|machine, mut client| async move {
        make_topic_of(&mut client, "many", PARTITIONS).await;
        let replicas = &machine.node().expect("the node runs").broker.replicas;
        for index in 0..PARTITIONS {
            soon("it leads", || replicas.partition("many", index).is_ok_and(|it| it.is_leader())).await;
            let partition = replicas.partition("many", index).expect("the partition");
            append(&partition, &records(1));
            partition.settled().await;
        }
        // Each wait for the disk takes half a second on average.
        machine.slow_disk(Some(1000));
        let all = |index| DeleteRecordsPartition::default().with_partition_index(index).with_offset(-1);
        let topic = DeleteRecordsTopic::default()
            .with_name(name("many"))
            .with_partitions((0..PARTITIONS).map(all).collect());
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        let begun = Instant::now();
        let answer = client.call(2, &request).await.expect("an answer");
        assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
        let results = answer.topics[0].partitions.iter();
        let told: Vec<_> = results.map(|it| (it.partition_index, it.error_code, it.low_watermark)).collect();
        assert_eq!(told, (0..PARTITIONS).map(|index| (index, 0, 1)).collect::<Vec<_>>());
    });
}

#[test]
fn who_asks_for_a_topic_that_has_to_be_made_is_told_of_the_others_as_they_are_then() {
    on_a_node(|machine, _client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        let api = versions::api(Metadata::KEY).expect("an API of Kafka");
        let header = RequestHeader { api, version: 12, correlation_id: 0, client_id: None };
        let cx = RequestContext::new(Arc::clone(broker), connection_info(), header);
        let wanted = ["t", "new"].map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
        let request = MetadataRequest::default().with_topics(Some(wanted.to_vec()));
        // The controller does one after the other.
        let more = NewPartitions { topic: "t".into(), count: 2, assignments: None };
        let more = Command::CreatePartitions { topics: vec![more], validate_only: false };
        let more = broker.controller.submit(more, Instant::now() + Duration::from_secs(30));
        let (more, told) = tokio::join!(more, Metadata::handle(&cx, request));
        more.expect("the topic has another partition");
        let told: Vec<_> = told.topics.iter().map(|t| (t.error_code, t.partitions.len())).collect();
        assert_eq!(told, [(0, 2), (ErrorCode::UnknownTopicOrPartition.code(), 0)]);
    });
}

#[test]
fn topics_are_made_for_who_names_no_time_to_wait() {
    on_a_node(|machine, mut client| async move {
        machine.slow_disk(Some(1000));
        for (topic, timeout_ms) in [("zero", 0), ("negative", -1)] {
            let wanted = CreatableTopic::default()
                .with_name(name(topic))
                .with_num_partitions(1)
                .with_replication_factor(1);
            let create = CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(timeout_ms);
            let answer = client.call(4, &create).await.expect("an answer");
            assert_eq!(answer.topics[0].error_code, 0, "{topic}");
        }
    });
}

#[test]
fn a_partition_that_a_fetch_names_again_and_again_is_read_once() {
    on_a_node(|machine, mut client| async move {
        client.call(9, &produce("t", -1, records(1))).await.expect("an answer");
        let image = machine.node().expect("the node runs").image();
        let topic_id = image.topics().get("t").expect("the topic").id.0;
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic_id(topic_id).with_partitions(vec![partition; 3]);
        // Without a session, and at the beginning of one.
        for session_epoch in [-1, 0] {
            let request = FetchRequest::default()
                .with_session_epoch(session_epoch)
                .with_max_bytes(1 << 20)
                .with_topics(vec![topic.clone(); 2]);
            let answer = client.call(17, &request).await.expect("an answer");
            let read: Vec<_> = answer.responses.iter().flat_map(|topic| &topic.partitions).collect();
            assert_eq!(read.len(), 1, "{read:?}");
            assert!(read[0].records.as_ref().is_some_and(|records| !records.is_empty()));
        }
    });
}

#[test]
fn an_offset_is_looked_up_once_though_its_topic_is_named_again_and_again() {
    on_a_node(|machine, mut client| async move {
        let _node = machine.node().expect("the node runs");
        client.call(9, &produce("t", -1, records(1))).await.expect("an answer");
        let partition = ListOffsetsPartition { timestamp: 0, ..Default::default() };
        let topic = ListOffsetsTopic { name: name("t"), partitions: vec![partition] };
        let request = ListOffsetsRequest {
            replica_id: (-1).into(),
            topics: vec![topic; 3],
            ..ListOffsetsRequest::default()
        };
        let answer = client.call(10, &request).await.expect("an answer");
        let told: Vec<_> = answer.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
        let again = ErrorCode::InvalidRequest.code();
        assert_eq!(told, [0, again, again]);
    });
}

/// `group.min.session.timeout.ms` and `group.max.session.timeout.ms`.
#[test]
fn members_may_be_silent_for_as_long_as_the_node_allows() {
    let limits = ["group.min.session.timeout.ms=6000", "group.max.session.timeout.ms=9000"];
    on_a_node_with(&limits, |machine, mut client| async move {
        let _node = machine.node().expect("the node runs");
        for (session_ms, is_allowed) in [(5999, false), (6000, true), (9000, true), (9001, false)] {
            // Who knows no protocol is told so, or that there is no coordinator yet.
            let join = JoinGroupRequest::default()
                .with_group_id(GroupId(StrBytes::from_static_str("g")))
                .with_session_timeout_ms(session_ms);
            let error = client.call(3, &join).await.expect("an answer").error_code;
            assert_eq!(error != ErrorCode::InvalidSessionTimeout.code(), is_allowed, "{session_ms} ms");
        }
    });
}

#[test]
fn a_one_way_sync_notice_gets_no_response() {
    use crate::schema::messages::replica_synced::ReplicaSyncedRequest;

    on_a_node(|machine, client| async move {
        for (id, is_one_way) in [(7, false), (crate::client::ONE_WAY_ID, true)] {
            let mut frame =
                client.encode(0, &ReplicaSyncedRequest::default()).expect("a request").split_off(4);
            frame[4..8].copy_from_slice(&id.to_be_bytes());
            let broker = &machine.node().expect("the node runs").broker;
            let begun =
                crate::api::registry::begin(broker, &super::test_node::connection_info(), frame.freeze());
            let crate::api::Answer::Later { answer, .. } = begun else { panic!("the notice is handled") };
            assert_eq!(answer.await.expect("no failure").into_parts().count() == 0, is_one_way);
        }
    });
}
