"""A loss of acknowledged records is never silent."""
import re
import shutil

import pytest
from confluent_kafka import Producer

from rig.admin import create_topics
from rig.diagnosis import command_codes
from rig.load import check, fill, under_load
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka keeps appending to a deleted segment")


def delete(log, what):
    if what == "directory":
        shutil.rmtree(log)
    else:
        max(log.glob("*.log")).unlink()


def until_synced(node, topic):
    """The first sync of a log uses its directory, and would fail the whole log directory."""
    until("the log has its leader epochs", lambda: (node.data / f"{topic}-0" / "leader-epoch-checkpoint").exists())


def is_acknowledged(node, topic):
    errors = []
    producer = Producer({"bootstrap.servers": node.bootstrap, "message.timeout.ms": 1000, "log_level": 0})
    producer.produce(topic, "value", partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    [error] = errors
    return error is None


def is_reported(node):
    return "LOG_FILES_MISSING" in command_codes(node, "cluster", "health", problem_status=1)


@pytest.mark.parametrize("what", ["directory", "segment"])
def test_an_only_replica_stops_acknowledging_when_its_files_are_deleted(new_broker, what):
    node = new_broker(f"deleted-{what}")
    create_topics(node, "orders", "other")
    fill(node, "orders", ["first"])
    until_synced(node, "orders")
    delete(node.data / "orders-0", what)

    def is_noticed():
        is_acknowledged(node, "orders")
        return re.search("ERROR Partition orders-0 is offline .* deleted while its log was open", node.since_start())

    until("the broker logs the deletion", is_noticed, every=0.5)
    assert not is_acknowledged(node, "orders")
    until("health reports the files", lambda: is_reported(node))
    fill(node, "other", ["unaffected"])
    node.kill()
    node.start()
    until("the partition stays offline", lambda: re.search("ERROR Partition orders-0 is offline .* was durable up to", node.since_start()))


@pytest.mark.long
@pytest.mark.parametrize("what", ["directory", "segment"])
def test_another_replica_takes_over_when_the_leaders_files_are_deleted(new_cluster, name, what):
    cluster = new_cluster(f"deleted-leader-{what}")
    topic, load = under_load(cluster, name)
    node = cluster.until_led(topic)
    load.goes_on()
    until_synced(node, topic)
    delete(node.data / f"{topic}-0", what)
    until("another node leads", lambda: cluster.leader(topic, nodes=cluster.others(node)) not in (None, node))
    load.goes_on()
    node.kill()
    node.start()
    cluster.until_in_sync(topic)
    check(cluster, topic, load.end())


def test_a_truncated_tail_is_logged_as_a_possible_loss(new_broker):
    node = new_broker("truncated-tail")
    create_topics(node, "orders")
    fill(node, "orders", ["first", "second"])
    node.kill()
    with max((node.data / "orders-0").glob("*.log")).open("ab") as segment:
        segment.write(b"corrupt" * 20)
    node.start()
    fill(node, "orders", ["third"])
    assert re.search("WARN Truncating .* from orders-0 .* acknowledged records from offset 2 on may be lost", node.since_start())
