"""A log that is offline because it has lost its segments does not pass for an empty one."""
import struct

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaError, TopicPartition

from rig import wire
from rig.admin import admin_at, answered, committed, create_topics
from rig.load import fill
from rig.prometheus import enable_http, scraped
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka starts with an empty log")

DELETE_RECORDS, OFFSET_FOR_LEADER_EPOCH = 21, 23
DEBUGGING_REPLICA = -2
STORAGE_ERROR = (KafkaError.KAFKA_STORAGE_ERROR, -1)
# The start of a list with the partition orders-0.
ORDERS_0 = struct.pack(">i", 1) + wire.string("orders") + struct.pack(">ii", 1, 0)


@pytest.fixture
def node(new_broker):
    """Has two records in `orders` and in `intact`, and the group `billing` at offset 1 of both."""
    node = new_broker("offline-log", {"offsets.topic.num.partitions": 1}, start=False)
    enable_http(node)
    node.start()
    topics = ["orders", "intact"]
    create_topics(node, *topics)
    for topic in topics:
        fill(node, topic, ["first", "second"])
    offsets = ConsumerGroupTopicPartitions("billing", [TopicPartition(topic, 0, 1) for topic in topics])

    def commit():
        result = answered(lambda: admin_at(node.bootstrap).alter_consumer_group_offsets([offsets])["billing"].result())
        return not any(partition.error for partition in result.topic_partitions)

    until("the offsets are committed", commit)
    return node


def lose_segment(node, partition, end_offset=2):
    """Restarts the node without the partition's last segment. Returns its path and content."""
    node.stop()
    segment = max((node.data / partition).glob("*.log"))
    content = segment.read_bytes()
    segment.unlink()
    node.start()
    until("the log is offline", lambda: f"was durable up to {end_offset}" in node.since_start())
    return segment, content


def test_it_reports_no_end_offset(node):
    lose_segment(node, "orders-0")
    with wire.Wire(node) as connection:
        for timestamp, replica in [(-1, -1), (-2, -1), (0, -1), (-1, DEBUGGING_REPLICA)]:
            assert wire.list_offsets_answer(connection.ask(wire.list_offsets(1, "orders", timestamp, replica))) == STORAGE_ERROR
        # One of these is the current epoch, whose end is the log end offset.
        for epoch in range(10):
            response = connection.ask(wire.header(OFFSET_FOR_LEADER_EPOCH, 2, 1) + ORDERS_0 + struct.pack(">ii", -1, epoch))
            error, _, _, end = struct.unpack(">hiiq", response[-18:])
            assert (error, end) == STORAGE_ERROR
    assert "Failed to read a log" not in node.since_start()


def test_list_offsets_does_not_wait_for_the_remaining_segments_to_be_synced(node):
    create_topics(node, "large", config={"segment.bytes": str(1 << 20)})
    fill(node, "large", ["x" * 600_000] * 3)
    assert len(list((node.data / "large-0").glob("*.log"))) == 3
    lose_segment(node, "large-0", end_offset=3)
    with wire.Wire(node, seconds=30) as connection:
        for timestamp in (-1, 0):
            assert wire.list_offsets_answer(connection.ask(wire.list_offsets(1, "large", timestamp))) == STORAGE_ERROR


def test_delete_records_fails(node):
    lose_segment(node, "orders-0")
    with wire.Wire(node) as connection:
        for before in (-1, 1):
            response = connection.ask(wire.header(DELETE_RECORDS, 1, 1) + ORDERS_0 + struct.pack(">qi", before, 30_000))
            low_watermark, error = struct.unpack(">qh", response[-10:])
            assert (error, low_watermark) == STORAGE_ERROR


def test_metrics_report_neither_its_end_nor_a_lag_of_zero(node):
    lose_segment(node, "orders-0")

    def values(topic):
        return [scraped(node, name, topic=topic) for name in ("kafka_log_log_logendoffset", "kafka_topic_partition_current_offset", "kafka_consumergroup_lag")]

    until("only the intact topic has these series", lambda: (values("intact"), values("orders")) == ([[2], [2], [1]], [[], [], []]))


def test_its_coordinator_stays_unavailable_until_the_segment_is_restored(node):
    segment, content = lose_segment(node, "__consumer_offsets-0")

    def has_retried_the_load():
        with wire.Wire(node) as connection:
            error, offsets = wire.offset_fetch_answer(connection.ask(wire.offset_fetch(1, "billing")))
        assert error != wire.NO_ERROR, offsets
        return node.since_start().count("Failed to load partition 0") >= 2

    until("the load fails again", has_retried_the_load)
    node.stop()
    segment.write_bytes(content)
    node.start()
    assert committed(node, "billing", "orders") == {0: 1}
