"""Bulk producers with their libraries' default settings, each in its own process, and the comparison of their results with the log.

Every program reads one line, "NAME VALUE_BYTES WINDOW PAUSE_MS ACKS", and sends records with the keys NAME:0, NAME:1 and so on until its
standard input is closed. It prints "SEQUENCE" for an acknowledged record and "SEQUENCE ERROR" for a failed send.
"""
import collections
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from . import places, wire
from .cluster import Cluster
from .load import records
from .process import DIES_WITH_US
from .wait import until

# Large records saturate a link with little CPU time. Four of them fit in a default batch of the Java client.
VALUE_BYTES = 4000
# The replica ids of ListOffsets.
CONSUMER, DEBUGGING_REPLICA = -1, -2


@dataclass(frozen=True)
class Workload:
    name: str
    # java, librdkafka, kafka-python, sarama or kafka-go.
    client: str
    # The most records that are sent and not yet acknowledged. Without this limit, records would expire in the client's queue.
    window: int
    # The pause before each record.
    pause_ms: int = 0
    # librdkafka also takes "1" and "all", and the Go clients take "all".
    acks: str = "default"


@dataclass(frozen=True)
class Outcome:
    """Counts of records. `missing` ones were acknowledged and are not in the log, and `duplicates` are the copies after the first."""

    acknowledged: int
    missing: int
    duplicates: int
    failed: int
    errors: list[str]


def _command(client: str, bootstrap: str, topic: str) -> list[str]:
    if client == "java":
        return [*places.java_program(str(places.PACKAGE / "compat-tests/java/BulkProducer.java"), "-Xmx192M"), bootstrap, topic]
    if client in ("sarama", "kafka-go"):
        return [*DIES_WITH_US, str(places.GO_CLIENT), bootstrap, topic, f"{client}-bulk"]
    # Isolated mode keeps the rig's modules from shadowing those of the standard library.
    return [*DIES_WITH_US, sys.executable, "-I", str(Path(__file__).with_name("bulk_producer.py")), bootstrap, topic, client]


class BulkProducer:
    def __init__(self, cluster: Cluster, topic: str, workload: Workload) -> None:
        self.name = workload.name
        self.results, self.log = cluster.dir / f"{self.name}.results", cluster.dir / f"{self.name}.log"
        with open(self.results, "wb") as results, open(self.log, "wb") as log:
            self.process = subprocess.Popen(_command(workload.client, cluster.bootstrap, topic), stdin=subprocess.PIPE, stdout=results, stderr=log, bufsize=0)
        assert self.process.stdin
        self.input = self.process.stdin
        self.input.write(f"{self.name} {VALUE_BYTES} {workload.window} {workload.pause_ms} {workload.acks}\n".encode())

    def progress(self) -> int:
        """A number that grows with each completed send."""
        assert self.process.poll() is None, self.exit_report()
        return self.results.stat().st_size

    def exit_report(self) -> str:
        return f"{self.name} exited with status {self.process.returncode}:\n{self.log.read_text()[-2000:]}"

    def outcome(self, copies: collections.Counter[int]) -> Outcome:
        """`copies` has the number of times that each of this producer's sequences is in the log."""
        results = [line.partition(" ") for line in self.results.read_text().splitlines()]
        acknowledged = {int(sequence) for sequence, _, error in results if not error}
        errors = [error for _, _, error in results if error]
        assert sorted(int(it[0]) for it in results) == list(range(len(results))), f"{self.name} did not report each send once"
        return Outcome(len(acknowledged), len(acknowledged - copies.keys()), copies.total() - len(copies), len(errors), sorted(set(errors))[:3])


class BulkLoad:
    """Producers that write to one topic until `finish`."""

    def __init__(self, cluster: Cluster, topic: str, workloads: Iterable[Workload]) -> None:
        self.cluster, self.topic = cluster, topic
        self.producers = [BulkProducer(cluster, topic, workload) for workload in workloads]

    def until_all_progress(self, seconds: float = 60) -> None:
        """Waits until every producer has completed another send. The error names those that have not."""
        before = {producer: producer.progress() for producer in self.producers}

        def stalled() -> list[str]:
            return [producer.name for producer, progress in before.items() if producer.progress() == progress]

        try:
            until("every producer completes a send", lambda: not stalled(), seconds)
        except AssertionError as error:
            raise AssertionError(f"{error}; stalled: {stalled()}") from None

    def finish(self) -> dict[str, Outcome]:
        """Waits for the outstanding sends, reads the log, and returns the outcome of each producer by its name."""
        for producer in self.producers:
            producer.input.close()
        for producer in self.producers:
            assert producer.process.wait(180) == 0, producer.exit_report()
        # An acks=1 record is acknowledged before a consumer can read it.
        until("the high watermark reaches the log end offset", lambda: (found := offsets(self.cluster, self.topic)) and found[0] == found[1])
        copies: dict[str, collections.Counter[int]] = collections.defaultdict(collections.Counter)
        for record in records(self.cluster, self.topic):
            name, sequence = record.key().decode().split(":")
            copies[name][int(sequence)] += 1
        return {producer.name: producer.outcome(copies[producer.name]) for producer in self.producers}

    def end(self, keep: bool) -> None:
        """Kills the producers, for the `ends` fixture."""
        for producer in self.producers:
            producer.process.kill()
            producer.process.wait()
            producer.input.close()


def offsets(cluster: Cluster, topic: str) -> tuple[int, int] | None:
    """The leader's log end offset of partition 0 and, read after it, its high watermark. None while no leader returns them."""
    if not (leader := cluster.leader(topic)):
        return None
    with wire.Wire(leader) as connection:
        responses = [wire.list_offsets_answer(connection.ask(wire.list_offsets(1, topic, replica=it))) for it in (DEBUGGING_REPLICA, CONSUMER)]
    return None if any(error for error, _ in responses) else (responses[0][1], responses[1][1])


def table(outcomes: dict[str, Outcome]) -> str:
    rows = [f"{'producer':20}{'acknowledged':>13}{'missing':>9}{'duplicates':>12}{'failed':>8}"]
    for name, it in outcomes.items():
        rows.append(f"{name:20}{it.acknowledged:13}{it.missing:9}{it.duplicates:12}{it.failed:8}  {'; '.join(it.errors)}".rstrip())
    return "\n".join(rows)
