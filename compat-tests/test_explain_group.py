"""`ottla explain group`: each cause is provoked with real clients, and the output must name it."""
import json
import signal
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from rig import places
from rig.admin import committed, create_topics
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES, Consumers, fill
from rig.process import DIES_WITH_US
from rig.streams import StreamsApp
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it keeps no history of a group")

PROTOCOLS = pytest.mark.parametrize("protocol", [CLASSIC, CONSUMER], ids=["classic", "consumer"])
# "empty" has two partitions and no records. "old" has one partition with a backlog from an hour ago.
EMPTY, OLD = "empty", "old"


@pytest.fixture(scope="module")
def cluster(request):
    """Node 1 is the controller, and has every partition except for one that a test places on node 2."""
    made = Cluster("explain-group", nodes=2, controllers=1, properties={**FAST_REBALANCES, "auto.create.topics.enable": "false"})
    made.start()
    create_topics(made, EMPTY, "counts", assignment=[[1], [1]])
    create_topics(made, OLD, assignment=[[1]])
    fill(made.bootstrap, OLD, 1, 10_000, timestamp=int(time.time() - 3600) * 1000)
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def consumers(cluster):
    made = Consumers(cluster.bootstrap, cluster.dir / "consumers.log")
    # A stall counts after 40 s, once two commits have shown the interval, so it starts before the other tests.
    silent = made.librdkafka("silent", OLD, CONSUMER).until_owning()
    first = until("the member commits", lambda: committed(cluster, "silent"))
    until("the member commits again", lambda: committed(cluster, "silent") != first)
    silent.stall()
    made.silent = silent
    yield made
    made.close()


@pytest.fixture
def start(consumers, name):
    """Starts members of the test's group, and closes them after the test."""
    started = []

    def start_member(settings, topic=EMPTY, client=consumers.librdkafka):
        started.append(client(name, topic, settings))
        return started[-1]

    yield start_member
    for member in started:
        member.tell("close")


def ottla(cluster, *args):
    done = subprocess.run([places.OTTLA, *map(str, args), "-b", cluster.bootstrap], capture_output=True, text=True, timeout=90)
    assert done.returncode in (0, 3), done
    return done.stdout


def findings(cluster, group):
    return {it["code"]: it for it in json.loads(ottla(cluster, "explain", "group", group, "--json"))["findings"]}


def expect(cluster, group, code, *words, severity=None):
    """Waits for a finding whose cause or evidence has all of `words`."""
    found = {}

    def is_named():
        found.clear()
        found.update(findings(cluster, group))
        text = code in found and " ".join([found[code]["cause"], *found[code]["evidence"]])
        return text and all(word in text for word in words) and severity in (None, found[code]["severity"])

    try:
        until(f"{code} with {words}", is_named, every=0.1)
    except AssertionError as error:
        raise AssertionError(f"{error}; the findings are {found}") from None
    assert found[code]["evidence"] and found[code]["next_step"]
    return found


def commit(cluster, group, topic, offset):
    client = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "log_level": 0})
    try:
        client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    finally:
        client.close()


@PROTOCOLS
def test_members_that_join_idle_and_leave(cluster, start, name, protocol):
    expect(cluster, name, "GROUP_NOT_FOUND")
    first = start(protocol, OLD).until_owning()
    assert "NO_PROBLEM_FOUND" in expect(cluster, name, "LAGGING", f"{OLD}-0", first.name)
    second = start(protocol, OLD)
    expect(cluster, name, "MEMBER_JOINED", second.name, "127.0.0.1")
    expect(cluster, name, "MORE_MEMBERS_THAN_PARTITIONS", "2 members share 1 partition")
    first.tell("close")
    second.tell("close")
    assert "MEMBER_LEFT" in expect(cluster, name, "NO_MEMBERS", severity="problem")
    assert first.name in ottla(cluster, "groups", "history", name)


@PROTOCOLS
def test_changed_subscriptions_and_topics(cluster, start, name, protocol):
    create_topics(cluster, name, assignment=[[1]])
    member = start({**protocol, "topic.metadata.refresh.interval.ms": 200}).until_owning()
    member.topics = [name]
    expect(cluster, name, "SUBSCRIPTION_CHANGED", member.name)
    until("the member reads the new topic", lambda: member.owned == [0])
    ottla(cluster, "topics", "alter", name, "--partitions", 2)
    expect(cluster, name, "METADATA_CHANGED")


@contextmanager
def member_process(cluster, group, topic, settings, on_revoke="None"):
    """A member in a process of its own, which has completed its first rebalance. It is killed at the end."""
    settings = {**settings, "bootstrap.servers": cluster.bootstrap, "group.id": group}
    script = (f"import os, signal, confluent_kafka as k\nc = k.Consumer({settings})\n"
              f"c.subscribe(['{topic}'], on_revoke=lambda *_: {on_revoke})\nwhile True: c.poll(0.1)")
    with subprocess.Popen([*DIES_WITH_US, sys.executable, "-c", script]) as client:
        try:
            expect(cluster, group, "MEMBER_JOINED", "took")
            yield client
        finally:
            client.kill()


def test_a_member_that_crashes(cluster, name):
    with member_process(cluster, name, EMPTY, {**CLASSIC, "client.id": "crashing", "session.timeout.ms": 1000}):
        pass
    expect(cluster, name, "SESSION_TIMEOUT", "crashing", severity="warning")


def test_a_member_that_freezes_while_it_revokes(cluster, start, name):
    settings = {**CONSUMER, "client.id": "freezing", "max.poll.interval.ms": 3000}
    with member_process(cluster, name, EMPTY, settings, on_revoke="os.kill(os.getpid(), signal.SIGSTOP)"):
        start(CONSUMER)
        expect(cluster, name, "REBALANCE_TIMEOUT", "freezing", severity="warning")


def test_a_rebalance_in_which_no_member_has_to_revoke(cluster, start, name):
    create_topics(cluster, name, assignment=[[1]])
    with member_process(cluster, name, EMPTY, CONSUMER) as frozen:
        frozen.send_signal(signal.SIGSTOP)
        start(CONSUMER, name)
        expect(cluster, name, "REBALANCE_IN_PROGRESS", "Reconciling with 2 members")


def test_an_assignment_that_the_coordinator_cannot_store(cluster, start, name):
    ottla(cluster, "configs", "set", "--topic", "__consumer_offsets", "max.message.bytes=2000")
    try:
        start({**CLASSIC, "client.id": "x" * 1000})
        found = expect(cluster, name, "GROUP_TOO_LARGE", severity="problem")
        assert "max.message.bytes" in found["GROUP_TOO_LARGE"]["next_step"]
        assert not any("restart it" in it["next_step"] or "Start the consumers" in it["next_step"] for it in found.values())
    finally:
        ottla(cluster, "configs", "set", "--topic", "__consumer_offsets", "max.message.bytes=1048588")


def test_a_topic_that_cannot_be_checked(cluster, start, name):
    start(CONSUMER, "not a name")
    expect(cluster, name, "INCOMPLETE", "not a name", "INVALID_TOPIC_EXCEPTION")


@pytest.mark.java
@PROTOCOLS
def test_a_member_that_exceeds_its_poll_interval(cluster, consumers, start, name, protocol):
    member = start({**protocol, "max.poll.interval.ms": 1000}, client=consumers.java).until_owning()
    member.stall()
    expect(cluster, name, "NO_MEMBERS")
    member.tell("poll")
    expect(cluster, name, "POLL_INTERVAL_EXCEEDED", member.name, "poll timeout" if protocol is CLASSIC else "returned with the same id")


@pytest.mark.java
@PROTOCOLS
def test_a_member_that_the_group_waits_for(cluster, consumers, start, name, protocol):
    slow = start(protocol, client=consumers.java).until_owning()
    slow.stall()
    start(protocol)
    expect(cluster, name, "WAITING_FOR_MEMBER", slow.name, "rejoin" if protocol is CLASSIC else "revoke")
    with subprocess.Popen([places.OTTLA, "groups", "pause", name, "-b", cluster.bootstrap], stderr=subprocess.DEVNULL) as pause:
        try:
            expect(cluster, name, "GROUP_REVOKING", "User:ANONYMOUS")
        finally:
            pause.terminate()


@pytest.mark.java
def test_members_that_rejoin(cluster, consumers, start, name):
    cooperative = {**CLASSIC, "partition.assignment.strategy": "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"}
    first = start(cooperative, client=consumers.java).until_owning()
    start(cooperative, client=consumers.java).until_owning()
    expect(cluster, name, "PARTITIONS_REVOKED", first.name)
    first.tell("rejoin")
    expect(cluster, name, "MEMBER_REJOINED", first.name, "the test says so")


def test_an_assignor_that_leaves_a_member_idle(cluster, start, name):
    create_topics(cluster, f"{name}-a", f"{name}-b", assignment=[[1]])
    for _ in range(2):
        start({**CLASSIC, "partition.assignment.strategy": "range"}, f"^{name}-.")
    expect(cluster, name, "IDLE_MEMBERS", "range", "2 members share 2 partitions")


def test_a_client_that_restarts_repeatedly(cluster, start, name):
    for _ in range(3):
        start({**CONSUMER, "client.id": "flapping"}).until_owning().tell("close")
    expect(cluster, name, "REPEATED_REBALANCES", "Client flapping at 127.0.0.1")


def test_a_paused_group_and_rejected_commits(cluster, start, name):
    start(CONSUMER).until_owning()
    with pytest.raises(KafkaException):
        commit(cluster, name, EMPTY, 0)
    expect(cluster, name, "COMMITS_REJECTED", "not a member", "UNKNOWN_MEMBER_ID")
    # The group has no offsets yet, so the seek takes its partitions from the subscription.
    ottla(cluster, "groups", "seek", name, "--live", "--to-earliest", "--yes")
    assert committed(cluster, name) == {0: 0, 1: 0}
    ottla(cluster, "groups", "pause", name)
    assert f"ottla groups resume {name}" in expect(cluster, name, "GROUP_PAUSED", "User:ANONYMOUS")["GROUP_PAUSED"]["next_step"]
    ottla(cluster, "groups", "resume", name)
    assert {"OPERATOR_REVOKED", "OPERATOR_RESUMED", "OPERATOR_SEEK"} <= findings(cluster, name).keys()


def test_a_missing_topic(cluster, start, name):
    start(CONSUMER, "misspelled")
    expect(cluster, name, "TOPIC_MISSING", "misspelled")


def test_offsets_outside_the_log(cluster, name):
    create_topics(cluster, name, assignment=[[1]])
    fill(cluster.bootstrap, name, 1, 10)
    commit(cluster, name, name, 99)
    assert "COMMITS_WITHOUT_MEMBERS" in expect(cluster, name, "OFFSET_OUT_OF_RANGE", "offset 99", "high watermark 10")
    commit(cluster, name, name, 2)
    ottla(cluster, "topics", "delete-records", name, "--before-offset", 5, "--yes")
    expect(cluster, name, "OFFSET_OUT_OF_RANGE", "offset 2", "log start offset 5")
    ottla(cluster, "groups", "seek", "--to-current", name, "--yes")
    assert "OFFSET_OUT_OF_RANGE" not in findings(cluster, name)


def test_an_open_transaction(cluster, start, name):
    create_topics(cluster, name, assignment=[[1]])
    fill(cluster.bootstrap, name, 1, 3)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": f"txn-{name}"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, b"x")
    producer.flush(60)
    start({**CONSUMER, "isolation.level": "read_committed"}, name)
    expect(cluster, name, "OPEN_TRANSACTION", "held at 3", f"txn-{name}")
    outsider = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})
    producer.send_offsets_to_transaction([TopicPartition(name, 0, 3)], outsider.consumer_group_metadata(), 60)
    outsider.close()
    expect(cluster, name, "PENDING_TRANSACTIONAL_OFFSETS", f"txn-{name}")
    producer.commit_transaction(60)


def test_a_member_that_commits_the_same_offset(cluster, name):
    client = Consumer({**CONSUMER, "bootstrap.servers": cluster.bootstrap, "group.id": name, "enable.auto.commit": False})
    client.subscribe([OLD])
    until("the member owns the partition", lambda: client.poll(0.05) or client.assignment())

    def retry_the_record():
        client.commit(offsets=[TopicPartition(OLD, 0, 4)], asynchronous=False)

    retry_the_record()
    with subprocess.Popen([places.OTTLA, "explain", "group", name, "-b", cluster.bootstrap], stdout=subprocess.PIPE, text=True) as explain:
        until("the command ends", lambda: retry_the_record() or explain.poll() is not None)
        output = explain.stdout.read()
    client.close()
    assert "OFFSET_NOT_MOVING" in output and "at offset 4" in output


@pytest.mark.java
def test_a_streams_group_has_a_history(cluster, name):
    app = StreamsApp(cluster, name, ["missing-input"], "counts", protocol="streams").start()
    try:
        assert {"MEMBER_JOINED", "TOPOLOGY_NOT_READY"} <= expect(cluster, name, "TOPOLOGY_NOT_READY").keys()
        pause = subprocess.run([places.OTTLA, "groups", "pause", name, "-b", cluster.bootstrap], capture_output=True, text=True, timeout=90)
        assert pause.returncode == 1 and "streams group" in pause.stderr
    finally:
        app.kill()


def test_a_member_that_does_not_commit(cluster, consumers):
    expect(cluster, "silent", "MEMBER_NOT_COMMITTING", consumers.silent.name, f"{OLD}-0", severity="problem")


def test_a_partition_without_a_leader(cluster, start, name):
    create_topics(cluster, name, assignment=[[1], [2]])
    start(CONSUMER, name).until_owning()
    cluster.node(2).stop()
    expect(cluster, name, "PARTITION_WITHOUT_LEADER", f"{name}-1")
