use std::time::Duration;

use tokio::time::timeout;

use super::test_node::{append, long_poll, make_topic_of_segments, name, on_a_node, records, soon};
use crate::schema::api::FetchRequest;
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};

#[test]
fn what_was_there_before_counts_towards_the_bytes_that_a_fetch_waits_for() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let batch = records(1);
        let bytes = batch.len();
        append(&partition, &batch);
        soon("the first record is readable", || partition.high_watermark() == 1).await;
        let fetch = long_poll().with_min_bytes(2 * bytes as i32);
        let id = client.send(12, &fetch).await.expect("sent");
        soon("it waits", || partition.waiting_fetches() == 1).await;
        append(&partition, &batch);
        let answer = client.receive::<FetchRequest>(12, id).await.expect("an answer in time");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(2 * bytes));
    });
}

#[test]
fn a_fetch_does_not_wait_for_more_than_it_may_get() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let batch = records(1);
        let bytes = batch.len();
        append(&partition, &batch);
        append(&partition, &batch);
        soon("the records are readable", || partition.high_watermark() == 2).await;
        let fetch = long_poll().with_min_bytes(3 * bytes as i32).with_max_bytes(bytes as i32);
        let answer = client.call(12, &fetch).await.expect("an answer in time");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(bytes));
    });
}

/// A consumer that is behind would get so much each `fetch.max.wait.ms` and no more.
#[test]
fn a_fetch_does_not_wait_for_more_than_it_may_get_of_a_partition() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let batch = records(1);
        let bytes = batch.len();
        append(&partition, &batch);
        append(&partition, &batch);
        soon("the records are readable", || partition.high_watermark() == 2).await;
        let mut fetch = long_poll().with_min_bytes(2 * bytes as i32);
        fetch.topics[0].partitions[0].partition_max_bytes = bytes as i32;
        let answer = client.call(12, &fetch).await.expect("an answer in time");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(bytes));
    });
}

/// Kafka calls it case F of a delayed fetch.
#[test]
fn a_fetch_does_not_wait_for_what_is_in_the_next_segment() {
    on_a_node(|machine, mut client| async move {
        let batch = records(10);
        let bytes = batch.len();
        make_topic_of_segments(&mut client, "segments", bytes).await;
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("segments", 0).expect("the partition");
        append(&partition, &batch);
        append(&partition, &batch);
        soon("the records are readable", || partition.high_watermark() == 20).await;
        let mut fetch = long_poll().with_min_bytes(2 * bytes as i32);
        fetch.topics[0].topic = name("segments");
        let answer = client.call(12, &fetch).await.expect("an answer in time");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(bytes));
    });
}

#[test]
fn a_fetch_that_does_not_wait_gets_old_records_after_a_start() {
    on_a_node(|mut machine, mut client| async move {
        let batch = records(10);
        let bytes = batch.len();
        make_topic_of_segments(&mut client, "segments", bytes).await;
        let partition = |machine: &Machine| {
            let replicas = &machine.node().expect("the node runs").broker.replicas;
            replicas.partition("segments", 0).expect("the partition")
        };
        append(&partition(&machine), &batch);
        append(&partition(&machine), &batch);
        machine.stop().await.expect("an orderly stop");
        machine.start().await.expect("the node starts");
        soon("the records are readable", || {
            let partition = partition(&machine);
            partition.is_leader() && partition.has_lease() && partition.high_watermark() == 20
        })
        .await;
        let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
        let mut fetch = long_poll().with_max_wait_ms(0);
        fetch.topics[0].topic = name("segments");
        let answer = client.call(12, &fetch).await.expect("an answer");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(bytes));
    });
}

/// Each fetch of older records waits for the disk where the file system does not tell what is in memory.
#[test]
fn a_batch_larger_than_a_fetch_is_to_bring_comes_from_the_disk_though_others_have_new_records() {
    on_a_node(|machine, mut client| async move {
        let batch = records(10);
        make_topic_of_segments(&mut client, "segments", batch.len()).await;
        let node = machine.node().expect("the node runs");
        let partition = |topic| node.broker.replicas.partition(topic, 0).expect("the partition");
        let (old, new) = (partition("segments"), partition("t"));
        append(&old, &batch);
        append(&old, &batch);
        append(&new, &records(1));
        soon("the records are readable", || (old.high_watermark(), new.high_watermark()) == (20, 1)).await;
        machine.disk.set_in_memory(false);
        let mut fetch = long_poll();
        let mut first = fetch.topics[0].clone().with_topic(name("segments"));
        first.partitions[0].partition_max_bytes = 1;
        fetch.topics.insert(0, first);
        let answer = client.call(12, &fetch).await.expect("an answer");
        let bytes = |topic: usize| answer.responses[topic].partitions[0].records.as_ref().map(|r| r.len());
        assert_eq!((bytes(0), bytes(1)), (Some(batch.len()), Some(records(1).len())));
    });
}

/// A follower may have thousands to catch up on, and gets some of them with each answer.
#[test]
fn no_more_partitions_are_read_from_the_disk_than_an_answer_has_room_for() {
    on_a_node(|machine, mut client| async move {
        let (batch, topics) = (records(10), ["first", "second"]);
        let node = machine.node().expect("the node runs");
        for topic in topics {
            make_topic_of_segments(&mut client, topic, batch.len()).await;
            let partition = node.broker.replicas.partition(topic, 0).expect("the partition");
            append(&partition, &batch);
            append(&partition, &batch);
            soon("the records are readable", || partition.high_watermark() == 20).await;
        }
        machine.disk.set_in_memory(false);
        let mut fetch = long_poll().with_max_bytes(batch.len() as i32);
        let wanted = fetch.topics[0].clone();
        fetch.topics = topics.map(|topic| wanted.clone().with_topic(name(topic))).into();
        machine.disk.start_trace();
        let answer = client.call(12, &fetch).await.expect("an answer");
        let records = answer.responses[0].partitions[0].records.as_ref();
        assert_eq!(records.map(|records| records.len()), Some(batch.len()));
        let trace = machine.disk.trace();
        let is_opened = |topic: &str| {
            let file = format!("/{topic}-0/{:020}.log", 0);
            trace.iter().any(|call| call.contains(" Name ") && call.ends_with(&file))
        };
        assert_eq!(topics.map(is_opened), [true, false], "{trace:#?}");
    });
}

#[test]
fn a_node_that_stops_answers_the_fetches_that_wait_at_once() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let id = client.send(12, &long_poll()).await.expect("sent");
        soon("it waits", || partition.waiting_fetches() == 1).await;
        node.reception.close();
        let answer = timeout(Duration::from_secs(1), client.receive::<FetchRequest>(12, id)).await;
        assert_eq!(answer.expect("at once").expect("an answer").error_code, 0);
        soon("nobody is connected", || node.reception.is_empty()).await;
    });
}
