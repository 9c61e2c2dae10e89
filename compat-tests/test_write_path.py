"""The in-memory tail and direct writes of large appends: on each file system, after kill -9 or a power loss, and on a full disk."""
import contextlib
import shutil
import struct
import subprocess

import pytest
from confluent_kafka import Consumer, TopicPartition

from rig import faults, places, seeds, segments, wire
from rig.broker import Broker
from rig.disk import Disk, run
from rig.load import records
from rig.wait import until

pytestmark = [pytest.mark.disks, pytest.mark.ottla_only("Kafka writes through the page cache and does not sync")]

TOPIC = "orders"
# A large batch exceeds log.journal.max.append.bytes.
SMALL, LARGE = 100, 70_000
WITH_TAIL = ["ext4", "xfs", "overlay"]


@pytest.fixture
def node(request, kind, tmp_path, monkeypatch):
    """A running node whose log directory is on the file system `kind`. The portable backend runs on ext4."""
    if kind == "xfs" and not shutil.which("mkfs.xfs"):
        pytest.skip("mkfs.xfs is missing (apt-get install xfsprogs)")
    if kind == "portable":
        monkeypatch.setenv("OTTLA_IO_BACKEND", "portable")
    with contextlib.ExitStack() as cleanup:
        try:
            disk = Disk(tmp_path / "disk", 320, "xfs" if kind == "xfs" else "ext4")
            cleanup.callback(disk.end)
            if kind in ("overlay", "tmpfs"):
                layers = [disk.root / layer for layer in ("lowerdir", "upperdir", "workdir")]
                run("mkdir", *layers)
                options = ",".join(f"{layer.name}={layer}" for layer in layers) if kind == "overlay" else "size=320m"
                run("mount", "-t", kind, "-o", options, "none", disk.path)
                cleanup.callback(run, "umount", "-l", disk.path)
        except AssertionError as error:
            if "unknown filesystem type" in str(error):
                pytest.skip(f"the kernel does not support {kind}")
            raise
        broker = Broker(f"write-path-{kind}", {"log.dirs": disk.path, "metadata.log.dir": "metadata", "log.segment.bytes": 1 << 20})
        cleanup.callback(lambda: broker.end(getattr(request.node, "failed_here", False)))
        broker.data, broker.disks = disk.path, [disk]
        broker.start()
        ottla(broker, "topics", "create", TOPIC, "-b", broker.bootstrap)
        until_led(broker)
        yield broker


def ottla(node, *arguments):
    done = subprocess.run([places.OTTLA, *arguments], cwd=node.dir, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


def until_led(node, high_watermark=0):
    """After a crash, the high watermark reaches the acknowledged records only once the log is synced."""

    def is_ready():
        response = connection.ask(wire.fetch(1, TOPIC, 0, max_bytes=1, max_wait_ms=0))
        error, found = struct.unpack_from(">hq", response, 22 + len(TOPIC))
        return not error and found >= high_watermark

    with wire.Wire(node) as connection:
        until(f"the node leads with a high watermark of {high_watermark}", is_ready)


class Writer:
    """Sends one record per request, without retries, and keeps the acknowledged values by offset."""

    def __init__(self, node, kind):
        self.node, self.has_tail, self.log = node, kind in WITH_TAIL, node.data / f"{TOPIC}-0"
        self.acked, self.rejected, self.random = {}, set(), seeds.generator(1)

    def try_write(self, size, acks=-1):
        value = self.random.randbytes(size)
        with wire.Wire(self.node, 60) as connection:
            error, offset = wire.produce_answer(connection.ask(wire.produce(1, TOPIC, wire.values_batch([value]), acks=acks)))
        if error:
            self.rejected.add(value)
        else:
            assert offset > max(self.acked, default=-1), f"offset {offset} is used twice"
            self.acked[offset] = value
        return error

    def write(self, *sizes, acks=-1):
        for size in sizes:
            assert self.try_write(size, acks) == wire.NO_ERROR

    def is_in_segments(self):
        return segments.end_offset(self.log) > max(self.acked)

    def make_busy(self):
        """Writes until the segment is padded, which must not happen without a tail. It always has the acknowledged records."""

        def is_busy():
            self.write(*[SMALL] * 10, *[LARGE] * 5, SMALL, SMALL, SMALL)
            assert self.is_in_segments()
            return segments.is_padded(self.log)

        if self.has_tail:
            until("the partition uses direct writes", is_busy, every=0)
        else:
            assert not is_busy()

    def check(self):
        until_led(self.node, max(self.acked) + 1)
        found = {message.offset(): message.value() for message in records(self.node, TOPIC) if message.value() not in self.rejected}
        assert list(found) == list(self.acked)
        assert [offset for offset, value in self.acked.items() if found[offset] != value] == []

    def restart_and_check(self):
        self.node.kill()
        self.node.start()
        self.check()

    def stop_and_check_files(self):
        assert self.node.stop()[0] == 0
        assert self.is_in_segments() and not list(self.node.data.glob("journal.*"))
        for segment in self.log.glob("*.log"):
            assert segment.stat().st_size == segments.batch_bytes(segment), segment
        ottla(self.node, "log", "verify", self.log)


@pytest.mark.parametrize("kind", [*WITH_TAIL, "tmpfs", "portable"])
def test_acknowledged_records_survive_kill_9_and_a_shutdown_leaves_no_padding(node, kind):
    writer, tailed = Writer(node, kind), []
    config = {"bootstrap.servers": node.bootstrap, "group.id": "tail", "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 50}
    with contextlib.closing(Consumer(config)) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        for _ in range(10):
            writer.make_busy()
            until("the consumer catches up", lambda: tailed.extend(consumer.consume(100, 0.002)) or len(tailed) >= len(writer.acked), every=0)
    assert [(message.offset(), message.value()) for message in tailed] == list(writer.acked.items())
    assert len(list(writer.log.glob("*.log"))) > 1
    node.kill()
    ottla(node, "log", "verify", writer.log)
    ottla(node, "log", "dump", writer.log)
    ottla(node, "repair", "--config", node.config)
    writer.restart_and_check()
    assert "incomplete write" not in node.since_start()

    writer.make_busy()
    writer.write(SMALL, acks=1)
    writer.restart_and_check()

    writer.make_busy()
    writer.stop_and_check_files()
    node.start()
    until_led(node)

    writer.make_busy()
    ottla(node, "configs", "set", "-t", TOPIC, "acks.all.durability=replicated", "-b", node.bootstrap)
    writer.write(LARGE, *[SMALL] * 20)
    writer.restart_and_check()


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_the_tail_and_direct_writes_survive_a_power_loss(node, kind):
    writer = Writer(node, kind)
    for last in (SMALL, LARGE):
        writer.make_busy()
        writer.write(last)
        faults.lose_power([node])
        writer.restart_and_check()
    writer.stop_and_check_files()


@pytest.mark.parametrize("kind", ["ext4"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_tail_that_finds_the_disk_full_loses_nothing(node, kind, is_killed):
    writer = Writer(node, kind)
    writer.make_busy()
    node.disks[0].fill()
    until("a write is rejected", lambda: writer.try_write(LARGE), every=0)
    writer.check()
    if is_killed:
        writer.restart_and_check()
    node.disks[0].empty()
    until("writes resume", lambda: not writer.try_write(SMALL))
    writer.make_busy()
    writer.check()
    writer.stop_and_check_files()


@pytest.mark.parametrize("kind", ["tmpfs"])
@pytest.mark.parametrize("has_reserve", [True, False])
def test_a_shutdown_on_a_full_disk_exits_with_1_unless_the_reserve_closes_its_logs(node, kind, has_reserve):
    writer = Writer(node, kind)
    writer.make_busy()
    # A running node could allocate the reserve again.
    node.pause()
    if not has_reserve:
        # The producer snapshot finds no space. The checkpoints do, because the journal is removed before them.
        (node.data / "ottla-reserve").unlink()
    usage = shutil.disk_usage(node.data)
    run("mount", "-o", f"remount,size={usage.used}", node.data)
    node.resume()
    assert node.stop()[0] == (0 if has_reserve else 1)
    assert (node.data / ".kafka_cleanshutdown").exists() == has_reserve
    run("mount", "-o", f"remount,size={usage.total}", node.data)
    node.start()
    writer.check()
    writer.stop_and_check_files()


@pytest.mark.parametrize("kind", ["ext4"])
def test_recovery_keeps_the_modification_time_of_an_unchanged_segment(node, kind):
    writer = Writer(node, kind)
    writer.write(SMALL)
    writer.stop_and_check_files()
    [segment] = writer.log.glob("*.log")
    modified = segment.stat().st_mtime_ns
    node.start()
    writer.restart_and_check()
    assert segment.stat().st_mtime_ns == modified
