use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{sleep, timeout};

use super::test_node::{AN_HOUR_MS, append, make_topic, make_topic_of, on_a_node, records, soon};
use crate::api::Broker;
use crate::coordinator::routing::SHARE_GROUP_STATE;
use crate::coordinator::share::command::{Initialize, Of};
use crate::replica::{FetchWaiter, Partition};
use crate::schema::api::ShareFetchRequest;
use crate::schema::api::share_fetch_request::{FetchPartition, FetchTopic};
use crate::share_partition::Found;
use crate::sim::client::Client;

/// A share group that is to read a partition from its first record on.
async fn begin_group(client: &mut Client, broker: &Broker) -> (Arc<str>, Arc<Partition>) {
    make_topic(client, SHARE_GROUP_STATE).await;
    let partition = broker.replicas.partition("t", 0).expect("the partition");
    let group: Arc<str> = Arc::from("g");
    let begins = Initialize { state_epoch: 1, start_offset: 0 };
    let of = Of { group: Arc::clone(&group), partitions: vec![(partition.topic_id(), 0, begins)] };
    let begun = broker.share.states().initialize(of).await;
    assert!(matches!(&begun[..], [(_, _, Ok(()))]), "{begun:?}");
    (group, partition)
}

#[test]
fn who_comes_by_while_another_member_reads_is_woken_alone() {
    on_a_node(|machine, mut client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        let (group, partition) = begin_group(&mut client, broker).await;
        let topic = partition.topic_id();
        append(&partition, &records(1));

        let share = broker.share.get_or_load(&group, topic, 0).expect("it is led");
        soon("the state is loaded", || matches!(share.look(1 << 20, None), Found::Records(_))).await;
        let (waits, comes_by) = (FetchWaiter::new(), FetchWaiter::new());
        waits.arm(1);
        comes_by.arm(1);
        let (mut first, mut second) = (Box::pin(waits.woken()), Box::pin(comes_by.woken()));
        first.as_mut().enable();
        second.as_mut().enable();
        assert!(matches!(share.look(1 << 20, Some(&waits)), Found::Records(_)));
        let read = share.look(1 << 20, None);
        assert!(matches!(read, Found::Records(_)));
        assert!(matches!(share.look(1 << 20, Some(&comes_by)), Found::Busy));
        drop(read);
        let brief = Duration::from_millis(1);
        assert!(timeout(brief, second).await.is_ok(), "it has not looked yet");
        assert!(timeout(brief, first).await.is_err(), "nothing is new to it");
    });
}

#[test]
fn a_fetch_from_several_partitions_brings_no_more_than_the_member_takes() {
    on_a_node(|machine, mut client| async move {
        make_topic(&mut client, SHARE_GROUP_STATE).await;
        make_topic_of(&mut client, "u", 2).await;
        let broker = &machine.node().expect("the node runs").broker;
        let topic = broker.replicas.partition("u", 0).expect("the partition").topic_id();
        let group: Arc<str> = Arc::from("g");
        let begins = Initialize { state_epoch: 1, start_offset: 0 };
        let of = Of { group: Arc::clone(&group), partitions: vec![(topic, 0, begins), (topic, 1, begins)] };
        let begun = broker.share.states().initialize(of).await;
        assert!(matches!(&begun[..], [(_, _, Ok(())), (_, _, Ok(()))]), "{begun:?}");
        for index in 0..2 {
            append(&broker.replicas.partition("u", index).expect("the partition"), &records(80));
            let share = broker.share.get_or_load(&group, topic, index).expect("it is led");
            soon("the state is loaded", || matches!(share.look(1 << 20, None), Found::Records(_))).await;
        }
        let mut given = Vec::new();
        for share_session_epoch in 0..2 {
            let partition = |partition_index| FetchPartition { partition_index, ..FetchPartition::default() };
            let request = ShareFetchRequest {
                group_id: Some(GroupId(StrBytes::from_static_str("g"))),
                member_id: Some(StrBytes::from_static_str("m")),
                share_session_epoch,
                max_wait_ms: 1000,
                min_bytes: 1,
                max_bytes: 1500,
                max_records: 500,
                batch_size: 500,
                topics: vec![FetchTopic { topic_id: topic.0, partitions: vec![partition(0), partition(1)] }],
                ..ShareFetchRequest::default()
            };
            let answer = client.call(2, &request).await.expect("an answer");
            let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
            let with_records = partitions.filter(|partition| !partition.acquired_records.is_empty());
            given.push(with_records.map(|partition| partition.partition_index).collect::<Vec<i32>>());
        }
        assert_eq!(given, [[0], [1]], "the other one comes next");
    });
}

#[test]
fn a_node_that_stops_answers_the_share_fetches_that_wait_at_once() {
    on_a_node(|machine, mut client| async move {
        make_topic(&mut client, SHARE_GROUP_STATE).await;
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let topic = partition.topic_id();
        let begins = Initialize { state_epoch: 1, start_offset: 0 };
        let of = Of { group: Arc::from("g"), partitions: vec![(topic, 0, begins)] };
        let begun = node.broker.share.states().initialize(of).await;
        assert!(matches!(&begun[..], [(_, _, Ok(()))]), "{begun:?}");
        let request = ShareFetchRequest {
            group_id: Some(GroupId(StrBytes::from_static_str("g"))),
            member_id: Some(StrBytes::from_static_str("m")),
            share_session_epoch: 0,
            max_wait_ms: AN_HOUR_MS,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: topic.0, partitions: vec![FetchPartition::default()] }],
            ..ShareFetchRequest::default()
        };
        let id = client.send(2, &request).await.expect("sent");
        soon("it waits", || partition.waiting_fetches() == 1).await;
        node.reception.close();
        let answer = timeout(Duration::from_secs(1), client.receive::<ShareFetchRequest>(2, id)).await;
        assert_eq!(answer.expect("at once").expect("an answer").error_code, 0);
        soon("nobody is connected", || node.reception.is_empty()).await;
    });
}

/// Else its lag does not end for as long as members wait there for more.
#[test]
fn a_group_is_done_with_what_is_deleted_though_nothing_is_left_for_it() {
    on_a_node(|machine, mut client| async move {
        let broker = &machine.node().expect("the node runs").broker;
        let (group, partition) = begin_group(&mut client, broker).await;
        let topic = partition.topic_id();
        append(&partition, &records(2));
        partition.settled().await;
        let share = broker.share.get_or_load(&group, topic, 0).expect("it is led");
        soon("the state is loaded", || matches!(share.look(1 << 20, None), Found::Records(_))).await;
        partition.delete_records(2).expect("deleted");
        assert!(matches!(share.look(1 << 20, None), Found::Nothing));
        let is_kept = async {
            loop {
                let kept = broker.share.states().summarize(Arc::clone(&group), vec![(topic, 0)]).await;
                if matches!(&kept[..], [(_, _, Ok(summary))] if summary.start_offset == 2) {
                    return;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(Duration::from_secs(1), is_kept).await.is_ok(), "it stays where it was");
    });
}
