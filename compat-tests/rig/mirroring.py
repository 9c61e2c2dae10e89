"""The two sides of a mirror. Logs are read with Fetch, so that their comparison does not depend on what the mirror reports."""
import json
import shlex
import struct
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from . import places, segments, wire
from .admin import committed
from .broker import Broker
from .cluster import Cluster
from .messages import Message, decode_response, encode_request
from .runbook import DOCS, quotes
from .wait import until

QUICK_REFRESH = {"mirror.metadata.refresh.interval.ms": 200}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
EARLIEST, LATEST = -2, -1


def call(node: Broker, api: str, version: int, **body: Any) -> Message:
    with wire.Wire(node) as connection:
        return decode_response(api, version, connection.ask(encode_request(api, version, body)))


def next_offset(batch: bytes) -> int:
    return sum(struct.unpack_from(">q15xi", batch)) + 1


def leader_epoch(batch: bytes) -> int:
    return struct.unpack_from(">i", batch, 12)[0]


class Site:
    """A broker or a cluster, ottla or Kafka, reached through its plaintext listener."""

    def __init__(self, servers: Broker | Cluster) -> None:
        self.nodes: list[Broker] = servers.nodes if isinstance(servers, Cluster) else [servers]
        self.bootstrap: str = servers.bootstrap

    def command(self, arguments: str) -> list[str]:
        return [str(places.OTTLA), *shlex.split(arguments), "-b", self.bootstrap]

    def run(self, arguments: str, stdin: str = "", status: int | None = 0) -> str:
        """Runs an ottla command. The output of an expected failure includes standard error. `None` accepts any status."""
        done = subprocess.run(self.command(arguments), input=stdin, capture_output=True, text=True, timeout=330)
        assert status in (None, done.returncode), f"`ottla {arguments}` exited with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
        return done.stdout + (done.stderr if status else "")

    def json(self, arguments: str, status: int = 0) -> Message:
        return json.JSONDecoder().raw_decode(self.run(f"{arguments} --json", status=status))[0]

    def describe(self, mirror: str) -> Message:
        return self.json(f"mirror describe {mirror}")["mirrors"][0]

    def until_failed(self, mirror: str, topic: str, cause: str) -> None:
        def failures() -> list[str]:
            return [it["failure"]["cause"] for it in self.describe(mirror)["topics"] if (it["name"], it["state"]) == (topic, "FAILED")]

        assert until(f"{topic} fails", failures, every=0.25) == [cause]

    def partitions(self, topic: str) -> dict[int, Message]:
        node = next(node for node in self.nodes if node.alive())
        [found] = call(node, "Metadata", 9, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)["Topics"]
        return {it["PartitionIndex"]: it for it in found["Partitions"]}

    def _call_leader(self, api: str, version: int, **body: Any) -> Message:
        """Sends a request for one partition to each node, until one returns no error for it."""
        def attempt() -> Message | None:
            for node in filter(Broker.alive, self.nodes):
                response = call(node, api, version, **body)
                [partition] = (response.get("Topics") or response["Responses"])[0]["Partitions"]
                if partition["ErrorCode"] == wire.NO_ERROR:
                    return partition
            return None

        return until(f"{api} succeeds for {body}", attempt)

    def offset(self, topic: str, timestamp: int, partition: int = 0) -> int:
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp}]}]
        return self._call_leader("ListOffsets", 5, ReplicaId=-1, Topics=topics)["Offset"]

    def bounds(self, topic: str, partition: int = 0) -> tuple[int, int]:
        return self.offset(topic, EARLIEST, partition), self.offset(topic, LATEST, partition)

    def until_bounds(self, topic: str, start: int, end: int) -> None:
        until(f"{topic} has the offsets {start} to {end}", lambda: self.bounds(topic) == (start, end))

    def batches(self, topic: str, partition: int = 0) -> list[bytes]:
        found: list[bytes] = []
        offset, end = self.bounds(topic, partition)
        while offset < end:
            topics = [{"Topic": topic, "Partitions": [{"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 8 << 20}]}]
            # From version 11 on, a follower responds too.
            fetched = segments.batches(self._call_leader("Fetch", 10, Topics=topics)["Records"])
            assert fetched, f"{topic}-{partition} returns nothing at {offset}, and ends at {end}"
            found += fetched
            offset = next_offset(found[-1])
        return found

    def until_copy_of(self, source: Site, topic: str) -> None:
        """Waits for the offsets of each partition, and then requires the same bytes."""
        partitions = source.partitions(topic)
        assert partitions
        until(f"{topic} is copied", lambda: all(self.bounds(topic, it) == source.bounds(topic, it) for it in partitions))
        for partition in partitions:
            assert self.batches(topic, partition) == source.batches(topic, partition), f"{topic}-{partition} differs"

    def write(self, topic: str, *values: object) -> None:
        self.run(f"produce {topic} --partition 0", "".join(f"{it}\n" for it in values))

    def values(self, topic: str, options: str = "") -> list[str]:
        return self.run(f"consume {topic} --until-end --read-committed {options}").splitlines()

    def begin_transaction(self, topic: str, value: str) -> Producer:
        """Returns a producer whose open transaction has one record, with `value` as its key too."""
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": f"{topic}-{value}", "log_level": 0})
        producer.list_topics(topic, 60)
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(topic, value, value, partition=0)
        assert producer.flush(60) == 0
        return producer

    def commit(self, group: str, topic: str, offset: int, epoch: int = -1) -> None:
        call(self.nodes[0], "FindCoordinator", 2, Key=group)
        partition = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": epoch}
        self._call_leader("OffsetCommit", 7, GroupId=group, Topics=[{"Name": topic, "Partitions": [partition]}])

    def until_committed(self, group: str, offset: int) -> None:
        until(f"{group} is at {offset}", lambda: committed(self, group) == {0: offset})


class Guide:
    """The `ottla mirror` commands of a page in docs/guides, which a test runs in the page's order."""

    def __init__(self, name: str, site: Site, placeholders: Mapping[str, str | Path]) -> None:
        self.site, self.placeholders = site, placeholders
        self.remaining = [it for it in quotes((DOCS / "guides" / f"{name}.md").read_text()) if it.startswith("ottla mirror ")]

    def run(self, subcommand: str, append: str = "") -> str:
        words = self.remaining.pop(0).split()
        assert words[2] == subcommand, f"the next command of the page is {words}"
        return self.site.run(" ".join([*(str(self.placeholders.get(it, it)) for it in words[1:]), append]))
