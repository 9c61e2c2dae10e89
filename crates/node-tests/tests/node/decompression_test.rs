//! Batches that are expensive to decompress: they are accepted, keep their order, and hold up nobody else.

use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FindCoordinatorRequest, ListOffsetsRequest, ProduceRequest, ProduceResponse};
use tokio::time::sleep;

use super::test_node::{make_topic, name, on_a_node, on_a_node_with, produce, records, soon};
use crate::sim::client::Client;
use crate::sim::node::PORT;
use crate::types::{ErrorCode, Ms, Offset};
use crate::wire::batch::{CHECKSUMMED_FROM, HEADER_BYTES, LOG_OVERHEAD_BYTES, checksum};
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::BatchBuilder;

const NOW: Ms = 1_700_000_000_000;

/// A zstd batch of `count` records of 1 MiB, one millisecond apart.
fn megabytes(count: Ms) -> Vec<u8> {
    let (mut batch, value) =
        (BatchBuilder::new(0).compression(Compression::new(Codec::Zstd)), vec![0; 1 << 20]);
    for at in 0..count {
        batch.append(NOW + at, Some(b"key"), Some(&value));
    }
    batch.finish()
}

fn outcomes(response: &ProduceResponse) -> Vec<(i16, Offset)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.map(|partition| (partition.error_code, partition.base_offset)).collect()
}

async fn outcome(client: &mut Client, topic: &str, batch: Vec<u8>) -> (i16, Offset) {
    outcomes(&client.call(9, &produce(topic, -1, batch)).await.unwrap())[0]
}

fn offset_at(timestamp: Ms) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])
}

#[test]
fn the_only_size_limit_is_max_decompressed_message_bytes() {
    on_a_node_with(&["max.decompressed.message.bytes=150000000"], |_machine, mut client| async move {
        assert_eq!(outcome(&mut client, "t", megabytes(140)).await, (0, 0));
        assert_eq!(outcome(&mut client, "t", megabytes(144)).await, (ErrorCode::MessageTooLarge.code(), -1));
        let found = client.call(7, &offset_at(NOW + 135)).await.unwrap();
        assert_eq!(found.topics[0].partitions[0].offset, 135);
    });
}

/// CVE-2023-34455.
#[test]
fn a_false_length_is_an_error_in_every_codec() {
    const HUGE: [u8; 4] = [0xff, 0xff, 0xff, 0x7f];
    let snappy_stream = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
    let payloads = [
        // An empty member whose trailer claims 2 GiB.
        (Codec::Gzip, [&b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x03\0\0\0\0\0"[..], &HUGE].concat()),
        // A chunk of 2 GiB, then a chunk that claims to expand to 2 GiB.
        (Codec::Snappy, [&snappy_stream[..], b"\x7f\xff\xff\xff\0"].concat()),
        (Codec::Snappy, [&snappy_stream[..], b"\0\0\0\x06\xff\xff\xff\xff\x07\0"].concat()),
        // A block of 2 GiB.
        (Codec::Lz4, [&b"\x04\x22\x4d\x18\x60\x40\x82"[..], &HUGE, &[0]].concat()),
        // A single segment of 2 GiB with one empty block.
        (Codec::Zstd, [&b"\x28\xb5\x2f\xfd\xa0"[..], &HUGE, &[1, 0, 0]].concat()),
    ];
    on_a_node(|_machine, mut client| async move {
        for (codec, payload) in payloads {
            let mut honest = BatchBuilder::new(0).compression(Compression::new(codec));
            honest.append(NOW, None, Some(b"value"));
            let mut forged = [&honest.finish()[..HEADER_BYTES], &payload].concat();
            let length = u32::try_from(forged.len() - LOG_OVERHEAD_BYTES).unwrap();
            forged[8..LOG_OVERHEAD_BYTES].copy_from_slice(&length.to_be_bytes());
            let crc = checksum(&forged);
            forged[CHECKSUMMED_FROM - 4..CHECKSUMMED_FROM].copy_from_slice(&crc.to_be_bytes());
            let (error, offset) = outcome(&mut client, "t", forged).await;
            assert!(error > 0 && offset == -1, "{codec:?}: {error}");
        }
        assert_eq!(outcome(&mut client, "t", megabytes(1)).await, (0, 0));
    });
}

#[test]
fn large_batches_wait_for_the_budget_in_order_while_other_clients_go_on() {
    on_a_node(|machine, mut client| async move {
        make_topic(&mut client, "u").await;
        let partition = machine.node().unwrap().broker.replicas.partition("t", 0).unwrap();
        let busy = partition.decompression().occupy_large_queue();

        let mut request = produce("u", -1, records(1));
        request.topic_data.extend(produce("t", -1, megabytes(20)).topic_data);
        request.topic_data.extend(produce("u", -1, megabytes(3)).topic_data);
        let first = client.send(9, &request).await.unwrap();
        let second = client.send(9, &produce("t", -1, records(1))).await.unwrap();
        sleep(Duration::from_secs(1)).await;

        let mut other = Client::connect(&machine.net, PORT).await.unwrap();
        assert_eq!(outcome(&mut other, "t", megabytes(1)).await, (0, 0));
        assert_eq!(outcome(&mut other, "t", megabytes(5)).await, (0, 1));
        drop(busy);
        let response = client.receive::<ProduceRequest>(9, first).await.unwrap();
        assert_eq!(outcomes(&response), [(0, 0), (0, 6), (0, 1)]);
        assert_eq!(outcomes(&client.receive::<ProduceRequest>(9, second).await.unwrap()), [(0, 26)]);
    });
}

#[test]
fn a_time_lookup_in_a_large_batch_does_not_hold_the_partition() {
    on_a_node(|machine, mut client| async move {
        assert_eq!(outcome(&mut client, "t", megabytes(20)).await, (0, 0));
        let partition = machine.node().unwrap().broker.replicas.partition("t", 0).unwrap();
        let busy = partition.decompression().occupy_large_queue();
        let id = client.send(7, &offset_at(NOW + 15)).await.unwrap();
        let early =
            tokio::time::timeout(Duration::from_secs(1), client.receive::<ListOffsetsRequest>(7, id)).await;
        assert!(early.is_err(), "the lookup waits for the budget");

        let mut other = Client::connect(&machine.net, PORT).await.unwrap();
        assert_eq!(outcome(&mut other, "t", records(1)).await, (0, 20));
        drop(busy);
        let found = client.receive::<ListOffsetsRequest>(7, id).await.unwrap();
        assert_eq!(found.topics[0].partitions[0].offset, 15);
    });
}

#[test]
fn recompression_of_a_large_batch_is_limited_by_max_message_bytes() {
    on_a_node_with(
        &["compression.type=lz4", "message.max.bytes=100000"],
        |_machine, mut client| async move {
            assert_eq!(outcome(&mut client, "t", megabytes(10)).await, (0, 0));
            assert_eq!(
                outcome(&mut client, "t", megabytes(40)).await,
                (ErrorCode::MessageTooLarge.code(), -1)
            );
            let found = client.call(7, &offset_at(NOW + 9)).await.unwrap();
            assert_eq!(found.topics[0].partitions[0].offset, 9);
        },
    );
}

#[test]
fn an_internal_topic_takes_no_batch_that_its_coordinator_could_not_load() {
    on_a_node(|machine, mut client| async move {
        client.call(2, &FindCoordinatorRequest::default().with_key("g".into())).await.unwrap();
        let replicas = &machine.node().unwrap().broker.replicas;
        soon("the topic is created", || replicas.partition("__consumer_offsets", 0).is_ok()).await;
        client.id = "__admin_client";
        assert_eq!(
            outcome(&mut client, "__consumer_offsets", megabytes(9)).await.0,
            ErrorCode::MessageTooLarge.code()
        );
        assert_eq!(outcome(&mut client, "__consumer_offsets", megabytes(7)).await.0, 0);
    });
}
