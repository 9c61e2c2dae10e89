"""Each way to free space, on ext4 and XFS without a free block, while producers keep retrying.

The tests of a file system share one cluster, whose three disks stay full: the producers and the ballast take what a test has freed.
"""
import json
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from rig import faults, places, wire
from rig.admin import create_topics
from rig.broker import Broker
from rig.cluster import Cluster
from rig.load import consume, fill
from rig.remote_storage import TIERING
from rig.wait import until

pytestmark = [pytest.mark.disks, pytest.mark.ottla_only("Kafka takes a full log directory offline")]

# The smallest XFS.
MEGABYTES = 300
RECORDS = [str(n).ljust(200_000, ".") for n in range(12)]
CLOSED, ACTIVE = 1 << 20, 1 << 30
KAFKA_STORAGE_ERROR = 56
RESERVE_BYTES_MIN = 4 << 20


def ottla(cluster: Cluster, words: str) -> None:
    done = subprocess.run([places.OTTLA, *words.split(), "-b", cluster.node(1).bootstrap], capture_output=True, text=True, timeout=90)
    assert done.returncode == 0, done.stdout + done.stderr


def expire(cluster: Cluster, topic: str) -> None:
    ottla(cluster, f"configs set --topic {topic} retention.ms=1")


def delete_records(cluster: Cluster, topic: str) -> None:
    ottla(cluster, f"topics delete-records {topic}:0 --before-offset {len(RECORDS)} --yes")


def delete_topic(cluster: Cluster, topic: str) -> None:
    ottla(cluster, f"topics delete {topic} --yes")


def purge_topic(cluster: Cluster, topic: str) -> None:
    ottla(cluster, f"configs set --topic {topic} deletion.grace.ms=3600000")
    delete_topic(cluster, topic)
    ottla(cluster, f"topics purge {topic} --yes")


def upload(cluster: Cluster, topic: str) -> None:
    ottla(cluster, f"configs set --topic {topic} remote.storage.enable=true local.retention.ms=1")


def move_to_broker(cluster: Cluster, topic: str) -> None:
    cluster.node(4).start()
    plan = cluster.dir / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [4]}]}))
    ottla(cluster, f"reassign start --file {plan} --yes")


def move_to_directory(cluster: Cluster, topic: str) -> None:
    """The broker starts on its full disk, to get the second directory."""
    node = cluster.node(1)
    node.kill()
    node.disks[0].fill_last_block()
    node.properties["log.dirs"] = f"{node.data},{node.dir / 'spare'}"
    node.write_config()
    node.start()
    node.disks[0].fill_last_block()
    ottla(cluster, f"cluster log-dirs move {topic} --partition 0 --broker 1 --to {node.dir / 'spare'}")


class Way(NamedTuple):
    free: Callable[[Cluster, str], None]
    segment_bytes: int
    replicas: tuple[int, ...] = (1, 2, 3)
    keeps_records: bool = False


# Each way has the topic of its name. The moves come last, so that `__remote_log_metadata` is created on the full disks.
WAYS = {
    "retention-closed": Way(expire, CLOSED),
    "retention-active": Way(expire, ACTIVE),
    "delete-records-closed": Way(delete_records, CLOSED),
    "delete-records-active": Way(delete_records, ACTIVE),
    "delete-topic": Way(delete_topic, ACTIVE),
    "purge-topic": Way(purge_topic, ACTIVE),
    "upload-closed": Way(upload, CLOSED, keeps_records=True),
    "upload-active": Way(upload, ACTIVE, keeps_records=True),
    "move-to-directory": Way(move_to_directory, ACTIVE, (1,), keeps_records=True),
    "move-to-broker": Way(move_to_broker, ACTIVE, (1,), keeps_records=True),
}


class Producer(threading.Thread):
    """Writes to the only replica of a partition on one broker, whatever the response."""

    def __init__(self, node: Broker, partition: int) -> None:
        super().__init__(daemon=True)
        self.node, self.partition, self.stopped = node, partition, threading.Event()
        self.accepted = self.rejected = 0

    def run(self) -> None:
        while not self.stopped.wait(0.02):
            for size in (100_000, 1000):
                response = wire.ask_any([self.node], wire.produce(1, "busy", wire.values_batch([bytes(size)]), self.partition))
                error = wire.produce_answer(response)[0] if response else None
                self.accepted += error == wire.NO_ERROR
                self.rejected += error == KAFKA_STORAGE_ERROR


class FullCluster(NamedTuple):
    cluster: Cluster
    producers: list[Producer]

    def fill(self) -> None:
        def is_rejected(producer: Producer, before: int) -> bool:
            producer.node.disks[0].fill_last_block()
            return producer.rejected > before

        for producer in self.producers:
            until(f"{producer.node.name} rejects a write", lambda it=producer, before=producer.rejected: is_rejected(it, before))
        for producer in self.producers:
            producer.node.disks[0].fill_last_block()


@pytest.fixture(scope="module", params=["ext4", "xfs"])
def full(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[FullCluster]:
    if not shutil.which(f"mkfs.{request.param}"):
        pytest.skip(f"mkfs.{request.param} is missing (apt-get install e2fsprogs xfsprogs)")
    properties = TIERING | {
        "remote.storage.url": tmp_path_factory.mktemp("store").as_uri(),
        "log.initial.task.delay.ms": 0,
        "log.retention.check.interval.ms": 200,
    }
    try:
        cluster = Cluster(f"full-{request.param}", 4, properties, disks=1, megabytes=MEGABYTES, file_system=request.param)
    except AssertionError as error:
        if "unknown filesystem type" in str(error):
            pytest.skip(f"the kernel does not support {request.param}")
        raise
    request.addfinalizer(lambda: cluster.end(keep=getattr(request.session, "some_failed", False)))
    # Broker 4 is the target of a move, and starts then.
    spare = cluster.nodes.pop()
    cluster.start()
    for topic, way in WAYS.items():
        create_topics(cluster, topic, assignment=[list(way.replicas)], config={"segment.bytes": str(way.segment_bytes)})
        fill(cluster, topic, RECORDS)
    create_topics(cluster, "kept", replicas=3)
    fill(cluster, "kept", RECORDS)
    create_topics(cluster, "busy", assignment=[[1], [2], [3]])
    producers = [Producer(node, partition) for partition, node in enumerate(cluster.nodes)]
    cluster.nodes.append(spare)
    for producer in producers:
        producer.start()
    yield FullCluster(cluster, producers)
    for producer in producers:
        producer.stopped.set()
        producer.join()


def stored_bytes(node: Broker, topic: str) -> int:
    """The size of the topic's segments on the full disk, under any name."""
    try:
        return sum(file.stat().st_size for log in faults.logs_of(node, topic) for file in log.glob("*.log*"))
    except FileNotFoundError:
        return stored_bytes(node, topic)


def reserved_bytes(node: Broker) -> int:
    return Path(node.data, "ottla-reserve").stat().st_blocks * 512


@pytest.mark.parametrize("topic", WAYS)
def test_space_is_freed_without_a_free_block(full: FullCluster, topic: str) -> None:
    way = WAYS[topic]
    nodes = [full.cluster.node(number) for number in way.replicas]
    full.fill()
    assert all(stored_bytes(node, topic) > sum(map(len, RECORDS)) for node in nodes)

    way.free(full.cluster, topic)
    # A file stays for `file.delete.delay.ms`, a minute, unless the disk is full.
    until("the segments are gone", lambda: not any(stored_bytes(node, topic) for node in nodes), 50)
    until("the reserves are back", lambda: all(reserved_bytes(node) >= RESERVE_BYTES_MIN for node in nodes))
    if way.keeps_records:
        assert consume(full.cluster, topic) == RECORDS


def test_records_stay_readable_and_writes_resume_once_there_is_space(full: FullCluster) -> None:
    full.fill()
    assert consume(full.cluster, "kept") == RECORDS

    for producer in full.producers:
        producer.node.disks[0].empty()
    for producer in full.producers:
        until(f"{producer.node.name} accepts a write", lambda it=producer, before=producer.accepted: it.accepted > before)
    fill(full.cluster, "kept", ["after"])
    until("the followers are back in the ISR", lambda: full.cluster.in_sync("kept"))
    assert consume(full.cluster, "kept") == [*RECORDS, "after"]
