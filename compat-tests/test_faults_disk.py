"""Three nodes, and what befalls the disk of one of them: nothing is lost, nothing wrong is served, and nobody has to help."""
import shutil
import time

import pytest
from confluent_kafka import ElectionType, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from rig import faults, stalls
from rig.admin import answered, create_topics
from rig.cluster import Cluster
from rig.load import Load, check, fill, under_load
from rig.wait import until

pytestmark = pytest.mark.disks

# Each disk is full after so much.
MEGABYTES = 160


@pytest.fixture(scope="module")
def shared(request):
    # Small segments: several are there, and the newest is not the only one that can be hurt.
    cluster = Cluster("disks", properties={"log.segment.bytes": 1 << 20, "num.partitions": 1}, disks=2, megabytes=MEGABYTES)
    cluster.start()
    yield cluster
    cluster.end(keep=getattr(request.session, "some_failed", False))


@pytest.fixture
def whole(shared):
    yield shared
    for disk in (disk for node in shared.nodes for disk in node.disks):
        disk.empty()
    for node in shared.nodes:
        if not node.alive():
            node.start()
    until("every node is in the metadata", lambda: len(shared.metadata().brokers) == 3)


@pytest.fixture
def chance(rng):
    return rng


def repaired(cluster, topic, load, node):
    """All replicas are in sync again, and what the node that was hurt has is what the others have: it leads for once."""
    load.goes_on()
    cluster.until_in_sync(topic)
    acked = load.end()
    check(cluster, topic, acked)
    lead(cluster, topic, node)
    check(cluster, topic, acked)


def lead(cluster, topic, node):
    """Has a node lead a topic's partition: those that do are stopped, one after another."""
    for _ in range(10):
        leader = cluster.until_led(topic)
        if leader is node:
            return
        leader.stop()
        until("another node leads", lambda: cluster.leader(topic, nodes=[n for n in cluster.nodes if n.alive()]) not in (None, leader))
        leader.start()
        cluster.until_in_sync(topic)
    raise AssertionError(f"{node.name} does not come to lead")


# What may be gone of a log.
FILES = {"indexes": "*index", "snapshots": "*.snapshot", "topic id": "partition.metadata"}


@pytest.mark.parametrize("hurt", ["tail", *FILES])
def test_a_leader_comes_back_with_a_log_that_was_hurt(whole, name, chance, hurt):
    topic, load = under_load(whole, name)
    # What lies beside the records comes with the second segment.
    fill(whole, topic, ["x" * 100_000] * 12)
    node = whole.until_led(topic)
    until("there is something to hurt", lambda: len(load.acked) > 300)
    node.kill()
    if hurt == "tail":
        for log in faults.logs_of(node, topic):
            faults.tear(log, chance)
    else:
        assert faults.remove(node, topic, FILES[hurt]), "there is nothing to lose"
    node.start()
    repaired(whole, topic, load, node)


def disk_of(node, topic):
    """The disk that a node has a topic's only partition on."""
    [log] = faults.logs_of(node, topic)
    return next(disk for disk in node.disks if disk.path in log.parents)


def taken_over(cluster, topic, load, node, befalls):
    """Others take records after something befalls a node, which loses what it leads. -> the longest time without an acknowledgement"""
    mark, began = len(load.acked), stalls.now()
    befalls()
    # More than fit into what is left of the last block.
    until("the producer goes on", lambda: len(load.acked) > mark + 300)
    # Who is hurt may not have heard of it, and the others a moment after the producer.
    until("another node leads", lambda: cluster.leader(topic, nodes=cluster.others(node)) not in (None, node))
    seconds = load.gap(began)
    print(f"longest time without an acknowledgement: {seconds:.2f} s")
    return seconds


@pytest.mark.parametrize("whose", ["leader", "follower"])
def test_others_take_over_while_a_disk_is_full(whole, name, whose, record_property):
    topic, load = under_load(whole, name)

    def full_for_a_while():
        node = whole.until_led(topic)
        if whose == "follower":
            node = whole.others(node)[0]
        disk = disk_of(node, topic)
        seconds = taken_over(whole, topic, load, node, disk.fill)
        until("it is not in sync", lambda: not whole.in_sync(topic))
        assert node.alive()
        disk.empty()
        whole.until_in_sync(topic)
        assert node.alive()
        return seconds

    record_property("recovery_seconds", full_for_a_while())
    check(whole, topic, load.end())


def on_the_second_disk(cluster, name, replicas=3):
    """A topic under load whose leader has it on the disk that the metadata is not on."""
    for n in range(10):
        topic = f"{name}-{n}"
        create_topics(cluster, topic, replicas=replicas)
        cluster.until_in_sync(topic)
        load = Load(cluster, topic)
        load.goes_on()
        node = cluster.until_led(topic)
        if disk_of(node, topic) is node.disks[1]:
            return topic, load, node
        load.end()
    raise AssertionError("all logs are in one directory")


def test_others_take_over_when_one_of_two_disks_fails(whole, name, record_property):
    record_property("recovery_seconds", one_disk_fails(whole, name))


def one_disk_fails(whole, name):
    """-> the longest time without an acknowledgement"""
    topic, load, node = on_the_second_disk(whole, name)
    seconds = taken_over(whole, topic, load, node, node.disks[1].shut_down)
    assert node.alive(), "it has another disk"
    # It starts without the disk as well, and has everything once it is back.
    node.kill()
    node.start()
    assert node.alive()
    assert not whole.in_sync(topic)
    node.kill()
    node.disks[1].come_back()
    node.start()
    whole.until_in_sync(topic)
    check(whole, topic, load.end())
    return seconds


def test_a_followers_failed_disk_does_not_stall_an_idle_partition(whole, name):
    follower = whole.node(2)
    create_topics(whole, name, assignment=[[1, 2, 3]] * 8)
    whole.until_in_sync(name)
    fill(whole, name, [b"before"] * 8, partitions=8)
    busy, *idle = sorted(int(log.name.rsplit("-", 1)[1]) for log in follower.disks[1].path.rglob(f"{name}-[0-7]"))
    follower.disks[1].shut_down()
    fill(whole, name, [b"fails on the follower"], partition=busy)
    until("the follower leaves the ISR", lambda: 2 not in whole.metadata(name).topics[name].partitions[idle[0]].isrs)
    # A leader that waits for the follower does so for replica.lag.time.max.ms, which is 30 s.
    producer, errors = Producer({"bootstrap.servers": whole.bootstrap, "acks": "all", "message.timeout.ms": 15_000}), []
    for partition in idle:
        producer.produce(name, b"after", partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and errors == [None] * len(idle)
    follower.kill()
    follower.disks[1].come_back()
    follower.start()
    whole.until_in_sync(name)


def stays_without_leader(cluster, topic):
    """For longer than it takes to tell the controller where a replica lies, once every node knows that the leader is gone."""
    until("nobody leads", lambda: all(cluster.leader(topic, nodes=[node]) is None for node in cluster.nodes))
    for _ in range(10):
        assert cluster.leader(topic) is None
        time.sleep(0.1)


def test_nobody_leads_with_an_empty_disk_in_place_of_the_only_one_that_had_everything(whole, name):
    topic, load, node = on_the_second_disk(whole, name, replicas=1)
    load.end()
    directory = node.disks[1].path
    node.kill()
    shutil.rmtree(directory)
    directory.mkdir()
    node.start()
    stays_without_leader(whole, topic)
    # Somebody says that the topic is to go on with what is left.
    admin = AdminClient({"bootstrap.servers": whole.bootstrap})
    answered(lambda: admin.elect_leaders(ElectionType.UNCLEAN, [TopicPartition(topic, 0)]).result(90))
    assert whole.until_led(topic) is node
    load = Load(whole, topic)
    load.goes_on()
    check(whole, topic, load.end())
