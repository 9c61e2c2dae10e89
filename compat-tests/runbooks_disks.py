"""The runbooks for disks and other resources. Node 1 is the controller, and the failure is on broker 2."""
import contextlib
import json
import re
import resource
import shlex
import shutil
import socket
import time
from pathlib import Path

import pytest

from rig import faults, places, segments, wire
from rig.broker import CLUSTER_ID, Broker
from rig.diagnosis import finding_codes, until_shown
from rig.disk import Disk, run
from rig.prometheus import scraped
from rig.runbook import CAUSES, LARGE, PARTITION, TOPIC, Runbook, reconfigure
from rig.wait import until


def add_directory(node: Broker) -> Path:
    second = Path(node.dir, "second")
    reconfigure(node, {"log.dirs": f"{node.data},{second}"})
    return second


def move_replica(book: Runbook, target: Path) -> None:
    def holders() -> list[str]:
        listed = json.loads(book.ottla(f"cluster log-dirs --broker 2 --topic {TOPIC} --json"))
        return [it["path"] for it in listed["log_dirs"] if it["replicas"]]

    book.ottla(f"cluster log-dirs move {TOPIC} -p 0 --broker 2 --to {target}")
    until("the replica has moved", lambda: holders() == [str(target)])


@pytest.mark.disks
def test_disk_failed(book: Runbook) -> None:
    _, broker = book.configure(disks=2)
    disk = book.cluster.node(2).disks[1]
    book.start("2:1")
    move_replica(book, disk.path)
    book.write()
    disk.shut_down()
    book.write()
    book.until_logged(broker, "has failed")
    book.until_diagnosed("LOG_DIRECTORY_FAILED", "UNDER_REPLICATED")
    broker.stop()
    broker.start()
    book.until_logged(broker, "may be in a failed")
    book.until_diagnosed("LOG_DIRECTORY_FAILED", "UNDER_REPLICATED")
    broker.stop()
    reconfigure(broker, {"log.dirs": broker.data})
    broker.start()
    book.check_recovered()
    broker.stop()
    reconfigure(broker, {"log.dirs": book.scratch / "empty-disk"})
    broker.start([str(places.OTTLA), *shlex.split(book.command("ottla start", {"ID": CLUSTER_ID}))[1:]])
    book.finish()


@pytest.mark.disks
def test_disk_full(book: Runbook) -> None:
    _, broker = book.configure(disks=1, properties={"log.segment.delete.delay.ms": 500})
    book.start("2:1", records=0)
    old = wire.values_batch([bytes(LARGE)], timestamp=int(time.time() - 8 * 86_400) * 1000)
    until("broker 2 leads", lambda: faults.log_end(broker, TOPIC) == 0)
    for _ in range(30):
        assert wire.produce_answer(wire.ask_any([broker], wire.produce(1, TOPIC, old), 30))[0] == wire.NO_ERROR
    book.write()
    book.ottla("topics create moving --replica-assignment 1")
    book.ottla("produce moving", stdin="record\n")
    book.cluster.node(2).disks[0].fill()
    book.write(3, LARGE)
    book.until_logged(broker, "No space")
    book.until_diagnosed("DISK_FULL", "UNDER_REPLICATED")
    assert str(broker.data) in book.run("log-dirs")
    assert "retention" in book.run("explain topic", status=None)
    assert TOPIC not in book.run("topics list --deleted")
    book.ottla("reassign start moving --partition 0 --replicas 2 --yes")
    assert "moving" in book.ottla("reassign list")
    book.run("reassign cancel", append="--yes")
    until("the move is cancelled", lambda: "moving" not in book.ottla("reassign list"))
    book.run("delete-records", append="--yes")
    book.until_healthy()
    book.run("cluster health")
    book.finish()


@pytest.mark.disks
@pytest.mark.parametrize("stalled", ["device", "file-system"])
def test_disk_hangs(book: Runbook, request: pytest.FixtureRequest, stalled: str) -> None:
    other, broker = book.configure(disks=1)
    # Freezing the file system that stores a volume's image stalls the device, as a network volume does.
    disk = book.cluster.node(2).disks[0]
    volume = Disk(disk.root / "volume", 100)
    request.addfinalizer(volume.end)
    reconfigure(broker, {"log.dirs": volume.path, "metadata.log.dir": broker.dir / "metadata"})
    book.start("2:1")
    frozen = disk.root if stalled == "device" else volume.root
    run("fsfreeze", "--freeze", frozen)
    try:
        wire.ask_any([broker], wire.produce(1, TOPIC, wire.values_batch([b"unacknowledged"])))
        book.until_logged(broker, "hangs")
        book.until_logged(broker, "Left the ISR")
        if until("the other replica leads", lambda: faults.log_end(other, TOPIC)) > len(book.records):
            book.records.append("unacknowledged")
        book.until_diagnosed("DISK_HUNG", "UNDER_REPLICATED", on=other)
        assert book.cluster.leader(TOPIC, nodes=[broker]) is not broker
        until_shown(broker, "DISK_HUNG", re.escape(str(volume.path)))
        views = finding_codes(broker)
        assert all(codes & CAUSES == {"DISK_HUNG"} for codes in views.values()), views
        assert str(volume.path) in book.run("cluster health", append=f"-b {other.bootstrap}", status=1)
    finally:
        run("fsfreeze", "--unfreeze", frozen)
    book.until_healthy()
    book.run("cluster elect")
    until("broker 2 leads again", lambda: book.cluster.leader(TOPIC) is broker)
    book.finish()


@pytest.mark.disks
def test_power_loss(book: Runbook) -> None:
    first, second, late = nodes = book.configure(3, 3, disks=1)
    book.start("3:2:1")
    faults.lose_power(nodes)
    first.launch()
    second.start()
    until("both nodes serve clients", lambda: book.running() == [first, second])
    book.until_diagnosed("BROKERS_DOWN", "CONTROLLERS_LAGGING")
    book.run("cluster health", status=1)
    late.start()
    book.finish()


def test_disk_replaced(book: Runbook) -> None:
    _, broker = book.configure()
    second = add_directory(broker)
    book.start("2")
    move_replica(book, second)

    def replace_disk() -> Path:
        broker.stop()
        old = book.move_away(second)
        second.mkdir()
        broker.start()
        book.until_logged(broker, "is missing on this broker")
        book.until_diagnosed("LOG_DIRECTORY_MISSING", "OFFLINE_PARTITIONS")
        return old

    old = replace_disk()
    broker.stop()
    book.move_away(second)
    shutil.move(old, second)
    broker.start()
    book.check_recovered()

    replace_disk()
    book.elect_unclean()
    book.records.clear()
    book.finish()


def test_replica_move_interrupted(book: Runbook) -> None:
    _, broker = book.configure()
    source = add_directory(broker)
    book.start("2", records=0)
    move_replica(book, source)
    book.write(12, LARGE)
    book.ottla("configs set --broker 2 replica.alter.log.dirs.io.max.bytes.per.second=100000")
    until("the throttle applies", lambda: "100000" in book.ottla("configs describe --broker 2"))
    book.ottla(f"cluster log-dirs move {TOPIC} -p 0 --broker 2 --to {broker.data}")
    until("a record is copied", lambda: any(it.stat().st_size > LARGE // 2 for it in broker.data.glob("*-future/*.log")))
    broker.stop()
    book.move_away(source)
    broker.start()
    book.until_logged(broker, "moved between")
    book.until_diagnosed("REPLICA_MOVE_INTERRUPTED")
    broker.stop()
    reconfigure(broker, {"log.dirs": broker.data})
    [copy] = broker.data.glob("*-future")
    del book.records[segments.end_offset(copy):]
    assert book.records
    book.run("mv ", values={"/disk2/orders-0.0b1c…-future": copy, "/disk2/orders-0": broker.data / PARTITION})
    broker.start()
    book.elect_unclean()
    book.finish()


def test_duplicate_log(book: Runbook) -> None:
    controller, broker = book.configure()
    second = add_directory(broker)
    controller.format("3.6")
    book.start("2:1")
    move_replica(book, second)
    broker.stop()
    reconfigure(broker, {"log.dirs": broker.data})
    broker.start()
    book.check_recovered()
    broker.stop()
    add_directory(broker)
    broker.launch()
    book.until_exited(broker, "same partition")
    book.until_diagnosed("NODE_EXITED", "BROKERS_DOWN", "UNDER_REPLICATED")
    book.move_away(second / PARTITION)
    broker.start()
    # The next outage is not blamed on the old error.
    broker.stop()
    book.until_diagnosed("BROKERS_DOWN")
    broker.start()
    book.finish()


def test_too_many_open_files(book: Runbook) -> None:
    _, broker = book.configure()
    book.start("2")
    pid, low = broker.process.pid, 160
    # Only the soft limit changes, so that the test needs no privileges.
    _, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (low, hard))
    with contextlib.ExitStack() as idle:
        for _ in range(2 * low):
            idle.enter_context(socket.create_connection((broker.host, broker.port), 30))
        book.until_logged(broker, "Closing idle connections")
        book.until_diagnosed("RESOURCE_SHORTAGE")
        assert scraped(broker, "process_open_fds") <= scraped(broker, "process_max_fds") == [low]
        book.run("prlimit", values={'"$PID"': pid, "524288": hard})
        until("the limit is raised", lambda: scraped(broker, "process_max_fds") == [hard])
        book.finish()
