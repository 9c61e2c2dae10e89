"""`ottla groups pause`, `resume` and `seek` with running Java and librdkafka consumers."""
import concurrent.futures
import itertools
import json
import signal
import subprocess

import pytest
from confluent_kafka import Consumer, TopicPartition

from rig import places
from rig.admin import committed, create_topics
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES, Consumers, fill
from rig.streams import StreamsApp
from rig.wait import until

pytestmark = [pytest.mark.java, pytest.mark.ottla_only("it cannot steer a running group")]

TOPIC, PARTITIONS = "backlog", (0, 1)
# The consumers take 50 records a second, so they always have fetched records and uncommitted positions.
RECORDS = 20_000
STRATEGY = "partition.assignment.strategy"
KINDS = {
    "java-consumer": CONSUMER,
    "java-eager": CLASSIC,
    "java-cooperative": {**CLASSIC, STRATEGY: "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"},
    "java-static": CLASSIC,
    "librdkafka-consumer": CONSUMER,
    "librdkafka-eager": CLASSIC,
    "librdkafka-cooperative": {**CLASSIC, STRATEGY: "cooperative-sticky"},
}


@pytest.fixture(scope="module")
def cluster(request):
    open_by_default = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    made = Cluster("group-control", properties={**FAST_REBALANCES, **open_by_default})
    made.start()
    create_topics(made, TOPIC, "words", "counts", partitions=len(PARTITIONS), replicas=3)
    fill(made.bootstrap, TOPIC, len(PARTITIONS), RECORDS)
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def consumers(cluster):
    made = Consumers(cluster.bootstrap, cluster.dir / "consumers.log")
    yield made
    made.close()


def start(consumers, kind, number):
    instance = {"group.instance.id": f"instance-{number}"} if kind.endswith("static") else {}
    return (consumers.java if kind.startswith("java") else consumers.librdkafka)(kind, TOPIC, {**KINDS[kind], **instance})


@pytest.fixture(scope="module")
def members(consumers):
    """Two members of each kind, in a group named after the kind."""
    made = {kind: [start(consumers, kind, number) for number in (1, 2)] for kind in KINDS}
    until("each member owns one partition", lambda: all(len(it.owned) == 1 for pair in made.values() for it in pair))
    return made


def command(cluster, *args):
    return [places.OTTLA, *map(str, args), "-b", cluster.bootstrap]


def ottla(cluster, *args, status=0):
    done = subprocess.run(command(cluster, *args), capture_output=True, text=True, timeout=120)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def groups(cluster, *args, status=0):
    output = ottla(cluster, "groups", *args, "--json", status=status)
    # The output of a failed command ends with its standard error, which warns of partitions that had no commit yet.
    return json.loads(output.partition("\n")[0] if status else output)


def described(cluster, group):
    return groups(cluster, "describe", group)["groups"][0]


def for_each_kind(check):
    """The groups are independent, and mostly wait for heartbeats."""
    with concurrent.futures.ThreadPoolExecutor(len(KINDS)) as pool:
        failures = {kind: done.exception() for kind, done in [(kind, pool.submit(check, kind)) for kind in KINDS] if done.exception()}
    if failures:
        raise AssertionError(failures) from next(iter(failures.values()))


class Reading:
    """What a group receives from now on."""

    def __init__(self, consumers, group):
        self.offsets = consumers.offsets[group]
        until(f"{group} consumes", lambda: all(self.offsets[it] for it in PARTITIONS))
        self.marks = [len(self.offsets[it]) - 1 for it in PARTITIONS]

    def jumps(self):
        """The offsets of each partition that did not follow the one before."""
        return [[new for old, new in itertools.pairwise(self.offsets[it][mark:]) if new != old + 1] for it, mark in zip(PARTITIONS, self.marks, strict=True)]

    def counts(self):
        return [len(self.offsets[it]) for it in PARTITIONS]

    def until_advanced(self):
        before = self.counts()
        until("both partitions advance", lambda: all(now >= then + 15 for now, then in zip(self.counts(), before, strict=True)))


def test_a_live_seek_is_followed_exactly(cluster, consumers, members):
    def check(kind):
        reading = Reading(consumers, kind)
        assert "--live" in groups(cluster, "seek", kind, "--to-offset", 9000, "--yes", status=2)["error"]["message"]
        preview = groups(cluster, "seek", kind, "--live", "--to-latest", "--dry-run")
        assert [it["offset"] for it in preview["offsets"]] == [RECORDS, RECORDS]
        groups(cluster, "seek", kind, "--live", "--to-offset", 9000, "--yes")
        reading.until_advanced()
        assert reading.jumps() == [[9000], [9000]]

        # The shift starts from the commit of the revocation, and the other partition goes on where it stopped.
        [moved] = groups(cluster, "seek", kind, "--live", "--topic", f"{TOPIC}:1", "--shift-by", -5000, "--yes")["offsets"]
        reading.until_advanced()
        assert reading.jumps() == [[9000], [9000, moved["offset"]]]
        offsets = reading.offsets[1]
        assert offsets[offsets.index(moved["offset"], offsets.index(9000)) - 1] + 1 == moved["previous_offset"] == moved["offset"] + 5000
        until("the group commits from the new offset", lambda: moved["offset"] < committed(cluster, kind)[1] < 9000)
        assert not [it.errors for it in members[kind] if it.errors]

    for_each_kind(check)


def test_a_pause_loses_and_repeats_nothing(cluster, consumers, members):
    def check(kind):
        reading = Reading(consumers, kind)
        assert groups(cluster, "pause", kind) == {"group": kind, "paused": True, "changed": True}
        until("the members own nothing", lambda: not any(it.owned for it in members[kind]))
        counts = reading.counts()
        assert groups(cluster, "pause", kind)["changed"] is False
        assert "Paused by User:ANONYMOUS" in ottla(cluster, "groups", "describe", kind)
        assert committed(cluster, kind) == {it: reading.offsets[it][-1] + 1 for it in PARTITIONS}
        assert reading.counts() == counts
        assert [groups(cluster, "resume", kind)["changed"] for _ in range(2)] == [True, False]
        reading.until_advanced()
        assert reading.jumps() == [[], []]
        assert any(f"Paused group {kind} " in node.since_start() for node in cluster.nodes)

    for_each_kind(check)


def test_a_member_that_does_not_revoke_fails_the_command(cluster, consumers, name):
    member = consumers.java(name, TOPIC, CONSUMER).until_owning()
    offsets = consumers.offsets[name]
    member.stall()
    error = groups(cluster, "seek", name, "--live", "--topic", TOPIC, "--to-offset", 9000, "--revoke-timeout", "300ms", "--yes", status=1)["error"]["message"]
    assert "did not revoke" in error and member.name in error
    assert described(cluster, name)["pause"] is None

    for stop in (signal.SIGINT, signal.SIGKILL):
        with subprocess.Popen(command(cluster, "groups", "pause", name), stderr=subprocess.DEVNULL) as pause:
            until("the pause is in progress", lambda: described(cluster, name)["pause"])
            pause.send_signal(stop)
        assert (described(cluster, name)["pause"] is None) == (stop == signal.SIGINT)
    assert "resumes within" in groups(cluster, "pause", name, status=1)["error"]["message"]
    groups(cluster, "resume", name)
    before = len(offsets[0] + offsets[1])
    member.tell("poll")
    until("the member consumes again", lambda: len(offsets[0] + offsets[1]) > before + 15)
    assert max(offsets[0] + offsets[1]) < 9000
    member.tell("close")


def test_groups_that_cannot_be_paused_are_left_alone(cluster, name):
    app = StreamsApp(cluster, f"{name}-app", ["words"], "counts").start()
    try:
        assigning = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})
        assigning.commit(offsets=[TopicPartition(TOPIC, 0, 7)], asynchronous=False)
        assigning.close()
        until("the application has joined", lambda: f"{name}-app" in [it["group"] for it in groups(cluster, "list", "--state", "Stable")["groups"]], 180)
        for group, reason in [(name, "without being members"), (f"{name}-app", "Kafka Streams"), ("missing", "not found")]:
            for args in (["pause", group], ["seek", group, "--live", "--topic", TOPIC, "--to-earliest", "--yes"]):
                assert reason in groups(cluster, *args, status=1)["error"]["message"]
        assert committed(cluster, name) == {0: 7}
        assert not [it for it in groups(cluster, "history", f"{name}-app")["rebalances"] if it["cause"].startswith("OPERATOR")]
    finally:
        app.kill()


def test_steering_needs_read_on_the_group_and_its_topics(cluster, consumers, name):
    def allow_only_describe(kind, resource):
        ottla(cluster, "acls", "add", "--allow-principal", "User:ANONYMOUS", "--operation", "Describe", kind, resource)

    def error_of(*args):
        done = subprocess.run(command(cluster, "groups", *args, "--json"), capture_output=True, timeout=120)
        return json.loads(done.stdout).get("error", {}).get("code")

    create_topics(cluster, name, replicas=3)
    member = consumers.librdkafka(name, TOPIC, CONSUMER).until_owning()
    allow_only_describe("--topic", name)
    seek = ["seek", name, "--live", "--topic", name, "--to-earliest"]
    until("the topic is denied", lambda: error_of(*seek, "--dry-run") == "TOPIC_AUTHORIZATION_FAILED")
    assert error_of(*seek, "--yes") == "TOPIC_AUTHORIZATION_FAILED"
    member.tell("close")
    allow_only_describe("--group", name)
    until("the group is denied", lambda: error_of("resume", name) == "GROUP_AUTHORIZATION_FAILED")
    assert error_of("pause", name) == "GROUP_AUTHORIZATION_FAILED"
    assert not [it for it in groups(cluster, "history", name)["rebalances"] if it["cause"].startswith("OPERATOR")]


def test_a_pause_and_a_seek_survive_the_loss_of_the_coordinator(cluster, consumers, members):
    readings = {}

    def pause(kind):
        groups(cluster, "pause", kind)
        until("the members own nothing", lambda: not any(it.owned for it in members[kind]))
        readings[kind] = Reading(consumers, kind)
        members[kind].append(start(consumers, kind, 3))
        until("a third member has joined", lambda: len(described(cluster, kind)["members"]) == 3)

    def seek_and_resume(kind):
        reading = readings[kind]
        assert groups(cluster, "seek", kind, "--to-offset", 100, "--yes")["paused"] is True
        assert described(cluster, kind)["paused"] is True
        assert reading.counts() == [mark + 1 for mark in reading.marks]
        groups(cluster, "resume", kind)
        reading.until_advanced()
        assert reading.jumps() == [[100], [100]]

    for_each_kind(pause)
    cluster.node(described(cluster, "java-eager")["coordinator"]).kill()
    for_each_kind(seek_and_resume)
