"""Bulk loads whose bottleneck is the link to the followers, and planned leader changes under them.

Against Apache Kafka, the leader change tests only print their counts (`-n 0 -s`), because Kafka does not promise these limits.
"""
import contextlib
import json
import math
import statistics
import subprocess

import pytest

from rig import wire
from rig.admin import create_topics
from rig.broker import against
from rig.bulk import VALUE_BYTES, BulkLoad, Workload, offsets, table
from rig.cli import cli, command
from rig.cluster import Cluster
from rig.links import Links
from rig.wait import until

TOPIC = "bulk"
# Bytes per second from one broker to another.
RATE = 5_000_000
# The one-way delay of a link between data centres, in seconds.
DELAY = 0.002
# The largest request of librdkafka and, for one partition, of sarama.
REQUEST_BYTES = 1_000_000
RECORDS_IN_REQUEST = math.ceil(2**20 / VALUE_BYTES)

# Each workload comes with the duplicates that it may have for each leader change: two requests, or none if the producer is idempotent.
# librdkafka defaults to acks=all without idempotence, and sends its whole window of 24 MB without waiting for responses.
LIBRDKAFKA = {Workload(f"librdkafka-{number}", "librdkafka", window=6000): 2 * RECORDS_IN_REQUEST for number in (1, 2)}
ALL_CLIENTS = {
    Workload("librdkafka", "librdkafka", window=6000): 2 * RECORDS_IN_REQUEST,
    # These two default to acks=all with idempotence. Their requests have 16 KiB, so they get a small share of the link.
    Workload("java", "java", window=100): 0,
    Workload("kafka-python", "kafka-python", window=100): 0,
    # sarama defaults to acks=1 and three retries, 100 ms apart. The followers do not slow it, so it is paced to a tenth of the link.
    # No request is larger than its window.
    Workload("sarama", "sarama", window=100, pause_ms=8): 2 * 100,
    # With acks=all, the same three retries must suffice for a request that waits for the followers.
    Workload("sarama-acks-all", "sarama", window=1000, acks="all"): 2 * RECORDS_IN_REQUEST,
    # kafka-go's Writer defaults to acks=0, which acknowledges nothing that could be checked. Its batches have 100 records.
    Workload("kafka-go", "kafka-go", window=100, acks="all"): 2 * 100,
}

with_and_without_delay = pytest.mark.parametrize("delay", [pytest.param(DELAY, id="delay"), pytest.param(0, id="no-delay", marks=pytest.mark.long)])


class Scenario:
    """One partition on brokers 1, 2 and 3 under a bulk load. Violations are collected, so that a failed test still reports its counts."""

    def __init__(self, ends, name, delay):
        self.ends = ends
        # The long lease keeps a busy machine from causing unplanned leader changes.
        self.cluster = ends(Cluster(name, properties={"broker.lease.ms": 6000, "auto.leader.rebalance.enable": "false"}))
        self.links = ends(Links(self.cluster, RATE, delay))
        self.cluster.start()
        until("three brokers are registered", lambda: all(len(self.cluster.metadata(nodes=[it]).brokers) == 3 for it in self.cluster.nodes))
        create_topics(self.cluster, TOPIC, assignment=[[1, 2, 3]])
        self.cluster.until_in_sync(TOPIC)
        self.leader_changes, self.violations = 0, []

    @contextlib.contextmanager
    def collecting(self, context):
        try:
            yield
        except AssertionError as error:
            self.violations.append(f"{context}: {str(error).splitlines()[0]}")

    def start_load(self, workloads):
        self.workloads = workloads
        self.load = self.ends(BulkLoad(self.cluster, TOPIC, workloads))
        self.load.until_all_progress()

    def partition(self):
        return until("the partition has a leader", lambda: (it := self.cluster.metadata(TOPIC).topics[TOPIC].partitions.get(0)) and it.leader > 0 and it)

    def high_watermark(self):
        return until("the leader returns its offsets", lambda: offsets(self.cluster, TOPIC))[1]

    def until_saturated(self):
        def is_saturated():
            partition = self.partition()
            leader, followers = self.cluster.node(partition.leader), [self.cluster.node(it) for it in partition.isrs if it != partition.leader]
            return any(self.links.utilization(leader, follower) > 0.7 for follower in followers)

        until("the load saturates a link from the leader", is_saturated)

    def expect_leader(self, expected, cause):
        """Checks that the broker leads, and that no other one does while three more seconds of the link are committed."""
        self.leader_changes += 1
        live = [node for node in self.cluster.nodes if node.alive()]
        with self.collecting(f"after {cause}"):
            until(f"all brokers report leader {expected}", lambda: {self.cluster.leader(TOPIC, nodes=[it]) for it in live} == {self.cluster.node(expected)}, 20)
            leaders, goal = set(), self.high_watermark() + 3 * RATE // VALUE_BYTES
            until("the load continues", lambda: leaders.add(self.partition().leader) or self.high_watermark() >= goal)
            assert leaders == {expected}, f"the leadership moved on from broker {expected} to {sorted(leaders - {expected})}"
            self.load.until_all_progress(20)
            assert self.partition().leader == expected, f"broker {expected} lost the leadership"

    def reassign(self, replicas):
        cli(self.cluster, f"reassign start {TOPIC} -p 0 -r {','.join(map(str, replicas))} --yes")
        until(f"the replicas are {replicas}", lambda: all(self.cluster.metadata(TOPIC, [it]).topics[TOPIC].partitions[0].replicas == replicas
                                                          for it in self.cluster.nodes))

    def elect(self, replicas):
        """Reorders the replicas, which does not move the leadership, and elects the first one."""
        self.reassign(replicas)
        self.until_saturated()
        done = subprocess.run(command(self.cluster, f"cluster elect {TOPIC} --yes --json"), capture_output=True, text=True, timeout=90, check=False)
        if done.returncode or json.loads(done.stdout)["elections"] != [{"topic": TOPIC, "partition": 0, "error": None}]:
            self.violations.append(f"the election of broker {replicas[0]} exited with status {done.returncode}: {done.stdout} {done.stderr}")
        self.expect_leader(replicas[0], "the election")

    def shut_down(self, number):
        self.until_saturated()
        was_leader = self.partition().leader == number
        # A JVM exits with 128 plus the signal's number.
        assert self.cluster.node(number).stop()[0] == (143 if against() == "kafka" else 0)
        if was_leader:
            successor = until("another broker leads", lambda: (leader := self.partition().leader) != number and leader)
            self.expect_leader(successor, f"the shutdown of broker {number}")

    def check(self):
        # The producers' backlog would take many seconds at the limited rate.
        self.links.rate = math.inf
        outcomes = self.load.finish()
        report = f"{self.cluster.kind}, leader changes: {self.leader_changes}\n{table(outcomes)}"
        for workload, duplicates_per_change in self.workloads.items():
            outcome, limit = outcomes[workload.name], duplicates_per_change * self.leader_changes
            assert outcome.acknowledged > 0, report
            if outcome.missing:
                self.violations.append(f"{workload.name}: {outcome.missing} acknowledged records are missing")
            if outcome.duplicates > limit:
                self.violations.append(f"{workload.name}: {outcome.duplicates} duplicates exceed the limit of {limit}")
            if outcome.failed:
                self.violations.append(f"{workload.name}: {outcome.failed} sends failed")
        print("", report, *self.violations, sep="\n")
        if against() != "kafka":
            assert not self.violations, "\n".join([*self.violations, report])


@with_and_without_delay
def test_requests_wait_in_their_sockets_and_do_not_block_other_connections(ends, name, delay):
    scenario = Scenario(ends, name, delay)
    cluster = scenario.cluster
    create_topics(cluster, "other", assignment=[[1]], config={"min.insync.replicas": "1"})
    scenario.start_load(LIBRDKAFKA)
    scenario.until_saturated()
    uncommitted, committed_during_produce = [], []
    goal = scenario.high_watermark() + 3 * RATE // VALUE_BYTES

    with wire.Wire(cluster.node(1)) as connection:
        def sample():
            log_end, high_watermark = until("the leader returns its offsets", lambda: offsets(cluster, TOPIC))
            response = connection.ask(wire.produce(1, "other", wire.values_batch([b"value"])))
            assert wire.produce_answer(response) == (wire.NO_ERROR, len(uncommitted))
            uncommitted.append((log_end - high_watermark) * VALUE_BYTES)
            committed_during_produce.append((scenario.high_watermark() - high_watermark) * VALUE_BYTES)
            return high_watermark >= goal and len(uncommitted) >= 10

        until("three seconds of the link are committed", sample)

    print(f"\nuncommitted bytes in {len(uncommitted)} samples: median {statistics.median(uncommitted):.0f}, maximum {max(uncommitted)}")
    # A produce that queued behind the bulk requests would return only after some of them had been committed.
    assert statistics.median(committed_during_produce) < REQUEST_BYTES / 2, committed_during_produce
    assert 0 < max(uncommitted) <= len(LIBRDKAFKA) * 2 * REQUEST_BYTES + RATE / 2
    scenario.check()


@with_and_without_delay
def test_librdkafka_through_an_election(ends, name, delay):
    scenario = Scenario(ends, name, delay)
    scenario.start_load(LIBRDKAFKA)
    scenario.elect([2, 3, 1])
    scenario.check()


@with_and_without_delay
def test_librdkafka_through_a_graceful_shutdown(ends, name, delay):
    scenario = Scenario(ends, name, delay)
    scenario.start_load(LIBRDKAFKA)
    scenario.shut_down(1)
    assert scenario.leader_changes == 1
    scenario.check()


def elections(scenario):
    for replicas in ([2, 3, 1], [3, 1, 2], [1, 2, 3]):
        scenario.elect(replicas)


def moves(scenario):
    """Both moves remove the leader's replica. The first hands over to an existing follower, and the second to a replica that it adds."""
    scenario.until_saturated()
    scenario.reassign([2, 3])
    scenario.expect_leader(2, "the move to [2, 3]")
    scenario.until_saturated()
    with scenario.links.boosted(scenario.cluster.node(1)):
        scenario.reassign([1, 3])
    scenario.expect_leader(1, "the move to [1, 3]")


def rolling_restart(scenario):
    for number, node in enumerate(scenario.cluster.nodes, 1):
        scenario.shut_down(number)
        with scenario.links.boosted(node):
            node.start()
            scenario.cluster.until_in_sync(TOPIC, seconds=60)


@pytest.mark.long
@pytest.mark.java
@pytest.mark.go
@pytest.mark.exclusive("six producers and three brokers fill two cores, and sarama's retries last only 300 ms")
@pytest.mark.parametrize("operation", [elections, moves, rolling_restart])
def test_five_clients(ends, name, operation):
    scenario = Scenario(ends, name, DELAY)
    scenario.start_load(ALL_CLIENTS)
    try:
        operation(scenario)
    finally:
        scenario.check()
