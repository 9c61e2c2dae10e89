"""An idempotent producer that a new leader does not know (KAFKA-14359)."""
import pytest

from rig import wire
from rig.admin import create_topics
from rig.cluster import Cluster
from rig.mirroring import Site
from rig.wait import until

pytestmark = pytest.mark.ottla_only("a later batch overtakes the first")
UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT = 3, 6, 7
JAVA = b"apache-kafka-java"
# A mirror forwards only the batches of producer ids that its cluster had not issued before it.
PRODUCER_ID = 1 << 50


@pytest.fixture(scope="module")
def cluster(request):
    cluster = Cluster("first-batch", 2, controllers=1)
    cluster.start()
    yield cluster
    cluster.end(getattr(request.session, "some_failed", False))


def connect(node, software):
    connection = wire.Wire(node)
    if software:
        name_and_version = b"".join(wire.unsigned(len(it) + 1) + it for it in (software, b"1"))
        connection.ask(wire.header(wire.API_VERSIONS, 3, 1) + b"\0" + name_and_version + b"\0")
    return connection


def produce(connection, topic, sequence):
    """Returns the error code."""
    batch = wire.values_batch([b"%d" % sequence], producer=(PRODUCER_ID, 0, sequence))
    return wire.produce_answer(connection.ask(wire.produce(2, topic, batch)))[0]


def send(node, topic, *sequences, software=JAVA):
    """Each batch has its own connection, so that only the partition can keep their order."""
    errors = []
    for sequence in sequences:
        with connect(node, software) as connection:
            errors.append(produce(connection, topic, sequence))
    return errors


def change_leader(cluster, topic):
    """Returns the new leader, once it has appended a record."""
    [new] = cluster.others(cluster.until_led(topic))
    Site(cluster).run(f"reassign start {topic} --partition 0 --replicas {cluster.number(new)} --wait --yes")
    probe = wire.produce(1, topic, wire.values_batch([b"probe"]))
    until("the new leader appends", lambda: wire.produce_answer(wire.ask_any([new], probe, 60))[0] == wire.NO_ERROR)
    return new


def forward(cluster, source, topic):
    Site(cluster).run(f"mirror create {topic} --source {source.bootstrap} --topics {topic}")
    cluster.until_in_sync(topic)
    Site(cluster).run(f"mirror forward {topic}")


def check_retries_are_written(leader, topic, sequences):
    assert send(leader, topic, *sequences) == [wire.NO_ERROR] * len(sequences)
    assert [it for it in Site(leader).values(topic) if it != "probe"] == [str(it) for it in sequences]


@pytest.mark.parametrize("first", [0, 70], ids=["new", "expired"])
def test_a_batch_that_went_to_the_old_leader_is_not_overtaken(cluster, name, first):
    create_topics(cluster, name)
    leader = change_leader(cluster, name)
    assert send(leader, name, first + 1, first + 2) == [NOT_LEADER_OR_FOLLOWER] * 2
    check_retries_are_written(leader, name, range(first, first + 4))


def test_the_first_leader_of_a_topic_keeps_the_order_too(broker, name):
    """The topic may replace a deleted one with the same name."""
    create_topics(broker, name)
    assert send(broker, name, 71) == [NOT_LEADER_OR_FOLLOWER]
    check_retries_are_written(broker, name, [70, 71])


def test_a_wrapped_sequence_does_not_overtake(broker, name):
    create_topics(broker, name)
    sequences = [2**31 - 2, 2**31 - 1, 0, 1]
    assert send(broker, name, *sequences[1:]) == [NOT_LEADER_OR_FOLLOWER] * 3
    check_retries_are_written(broker, name, sequences)


@pytest.mark.parametrize("oldest", [0, 1, 2], ids=["sent-to-the-old-leader", "rejected", "after-an-abandoned-one"])
def test_a_forwarding_mirror_starts_with_the_batch_that_is_retried(cluster, broker, name, oldest):
    create_topics(broker, name)
    forward(cluster, broker, name)
    leader = change_leader(cluster, name)
    assert send(leader, name, 1, 2) == [NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT]
    check_retries_are_written(leader, name, range(oldest, 4))


@pytest.mark.parametrize("sequence, error", [(1, wire.NO_ERROR), (2, NOT_LEADER_OR_FOLLOWER)])
def test_a_new_leader_of_a_mirror_forwards_no_gap(cluster, broker, name, sequence, error):
    """The source may have expired a producer that the mirror knows."""
    create_topics(broker, name)
    assert send(broker, name, 0) == [wire.NO_ERROR]
    forward(cluster, broker, name)
    assert send(change_leader(cluster, name), name, sequence) == [error]


def test_a_known_producer_needs_no_retry(cluster, name):
    create_topics(cluster, name)
    assert send(cluster.until_led(name), name, 0) == [wire.NO_ERROR]
    assert send(change_leader(cluster, name), name, 1) == [wire.NO_ERROR]


@pytest.mark.parametrize("software", [None, b"kgo"], ids=["kafkajs", "franz-go"])
def test_an_expired_producer_of_another_client_needs_no_retry(cluster, name, software):
    """kafkajs, which reports no software name, can lose records in a retry."""
    create_topics(cluster, name)
    assert send(change_leader(cluster, name), name, 70, software=software) == [wire.NO_ERROR]


def test_a_producer_that_abandons_the_rejected_batch_continues_after_one_retry(broker, name):
    create_topics(broker, name)
    with connect(broker, JAVA) as connection:
        assert [produce(connection, name, it) for it in (70, 71, 71, 72)] == [NOT_LEADER_OR_FOLLOWER] * 2 + [wire.NO_ERROR] * 2


@pytest.mark.parametrize("software, retries", [(JAVA, 1), (b"librdkafka", 2)])
def test_a_connection_stops_waiting_for_a_batch_that_is_not_retried(broker, name, software, retries):
    with connect(broker, software) as connection:
        assert produce(connection, name, 70) == UNKNOWN_TOPIC_OR_PARTITION
        create_topics(broker, name)
        assert [produce(connection, name, 71) for _ in range(1 + retries)][-1] == wire.NO_ERROR
