"""The runbooks for offline partitions, corrupt or missing logs, and transactions. Node 1 is the controller."""
import json
import re
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
from confluent_kafka import ShareConsumer

from rig import faults, segments
from rig.admin import create_topics
from rig.broker import Broker
from rig.faults import METADATA_LOG
from rig.runbook import LARGE, PARTITION, TOPIC, Runbook, corrupt, reconfigure, segment
from rig.wait import until
from test_cli_resources import produce_without_coordinator


def read_with_share_group(node: Broker, record: str) -> None:
    """Reads and acknowledges records in the share group billing until it receives `record`."""
    with ShareConsumer({"bootstrap.servers": node.bootstrap, "group.id": "billing"}) as consumer:
        consumer.subscribe([TOPIC])
        until("the share group receives the record", lambda: record.encode() in [it.value() for it in consumer.poll(0.2)])
        consumer.commit_sync()


def test_partition_offline(book: Runbook) -> None:
    controller, leader, follower = book.configure(3)
    book.start("2:3")
    create_topics(book.cluster, "__consumer_offsets", assignment=[[1]], config={"cleanup.policy": "compact"})
    create_topics(book.cluster, "__share_group_state", assignment=[[1]])
    book.ottla("configs set -g billing share.auto.offset.reset=earliest")
    follower.stop()
    book.write()
    read_with_share_group(controller, book.records[-1])
    leader.kill()
    follower.start()
    book.until_logged(controller, "No leader")
    book.until_diagnosed("OFFLINE_PARTITIONS", "BROKERS_DOWN")
    assert PARTITION in book.run("cluster health", status=1)
    assert "partition-offline.md" in book.run("explain partition", status=3)
    elected = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
    book.elect_unclean()
    book.records.pop()
    book.write()
    until("the share group is empty", lambda: "Empty" in book.ottla("groups list"))
    book.run("reset-offsets", values={"2026-03-01T14:30:00Z": elected}, append="--yes")
    read_with_share_group(controller, book.records[-1])
    faults.wipe_directories(leader)
    leader.start()
    book.check_recovered()
    # No replica is left.
    for node in (leader, follower):
        node.kill()
        faults.wipe_directories(node)
    book.until_diagnosed("OFFLINE_PARTITIONS")
    book.run("reassign start", values={"1,2,3": 1}, append="--yes")
    book.elect_unclean()
    book.records.clear()
    book.cluster.start()
    book.finish()


def test_move_stalled(book: Runbook) -> None:
    planner, leaving, target = book.configure(3, properties={"cluster.balance.interval.ms": 200})
    book.start("1:2", records=20, size=LARGE)
    for gives_up in (True, False):
        book.ottla("cluster drain 2 --throttle 100KB --detach --yes")
        until("the move starts", lambda: TOPIC in book.ottla("reassign list"))
        target.stop()
        book.until_diagnosed("BALANCE_STALLED", on=planner)
        assert "broker 3" in book.run("--status", status=None)
        if gives_up:
            book.run("--cancel", append="--yes")
            until("the move is cancelled", lambda: TOPIC not in book.ottla("reassign list"))
        target.start()
    throttled = "follower.replication.throttled.replicas"
    book.ottla(f"configs set --topic {TOPIC} {throttled}=0:3")
    book.run("configs delete", values={"TOPIC": TOPIC}, append=f"{throttled} --yes")
    assert throttled not in book.ottla(f"configs describe --topic {TOPIC}")
    book.ottla("cluster drain 2 --yes")
    until("the replica has left", lambda: not (leaving.data / PARTITION).exists())
    book.finish()


def test_hanging_transaction(book: Runbook) -> None:
    _, broker = book.configure(properties={"transaction.partition.verification.enable": "false"})
    book.start("2:1")
    produce_without_coordinator(broker, TOPIC, 4242)
    book.write()
    book.until_diagnosed("HANGING_TRANSACTION")
    assert "4242" in book.run("explain partition", status=3)
    [[found]] = json.loads(book.run("find-hanging", append="--json")).values()
    book.run("txn abort", values={"4711": found["start_offset"]}, append="--yes")
    book.finish()


@pytest.mark.disks
def test_corrupt_replica(book: Runbook) -> None:
    _, broker = book.configure(disks=1, properties={"log.segment.bytes": 64 << 20})
    disk = book.cluster.node(2).disks[0]
    book.start("2:1", records=20, size=LARGE)
    broker.stop()
    intact = segment(broker).read_bytes()
    corrupt(segment(broker), LARGE + 1000)
    # The repair needs space for a copy of the truncated records. Otherwise it would end before the views could show it.
    disk.fill(leave=16 << 20)
    broker.start()
    book.until_logged(broker, "Found a corrupt")
    book.until_diagnosed("REPLICA_CORRUPT", "UNDER_REPLICATED")
    assert "corrupt-replica.md" in book.run("explain partition")
    assert re.search(r'"leader": ?1', book.run("topics describe", append="--json"))
    disk.empty()
    book.until_logged(broker, "Truncated the corrupt")
    book.finish()
    broker.stop()
    is_repaired = segment(broker).read_bytes().startswith(intact)
    assert is_repaired


def test_corrupt_only_replica(book: Runbook) -> None:
    _, broker = book.configure()
    book.start("2", size=LARGE)
    broker.stop()
    corrupt(segment(broker, 1))
    broker.start()
    book.fetch(broker, 1)
    book.until_logged(broker, "at or after offset")
    book.until_diagnosed("ONLY_REPLICA_CORRUPT")
    broker.stop()
    assert "1 of 1 logs are corrupt" in book.run("ottla repair", broker, status=1)
    book.run("--write", broker)
    del book.records[1]
    assert list(broker.data.glob("*-stray"))
    broker.start()
    book.elect_unclean()
    book.finish()


def test_corrupt_in_different_places(book: Runbook) -> None:
    _, leader, follower = book.configure(3)
    book.start("2:3", records=5, size=LARGE)
    follower.stop()
    corrupt(segment(follower, 1))
    target = segment(leader, 3)
    corrupt(target)
    follower.start()
    book.until_logged(follower, "Truncated the corrupt")
    book.until_logged(leader, "at or after offset")
    book.until_diagnosed("ONLY_REPLICA_CORRUPT", "UNDER_REPLICATED")
    for saved in (follower.data / PARTITION).glob("saved-*"):
        shutil.copy(saved, book.scratch)
    leader.stop()
    assert target.name in book.run("ottla repair", leader, status=1)
    name = {"00000000000000003000.log": target.name}
    book.run("cp ", values={"saved-3000-4000": "saved-3-4", **name})
    [(position, size)] = re.findall(r"position\W+(\d+).*?size\W+(\d+)", book.run("log dump", values=name, append="--json"))
    book.run("tail ", values={"POSITION": position, "FILE": target.name, "BYTES": size}, append=f"> {target}")
    for suffix in (".index", ".timeindex"):
        target.with_suffix(suffix).unlink()
    book.run("log verify", append=str(target.parent))
    leader.start()
    until("the saved files are deleted", lambda: not list((follower.data / PARTITION).glob("saved-*")))
    # The page names this command only in its warning.
    book.page.commands.remove("ottla repair --write")
    book.finish()


def test_files_missing(book: Runbook) -> None:
    controller, broker = book.configure(properties={"log.cleaner.enable": "false"})
    book.start("2", "cleanup.policy=compact", size=LARGE)
    for path, line in [(broker.data / PARTITION, "missing or empty"), (segment(broker), "the segment is missing")]:
        broker.stop()
        backup = book.move_away(path)
        broker.start()
        book.until_logged(broker, line)
        book.until_diagnosed("LOG_FILES_MISSING")
        assert "files-missing.md" in book.run("explain partition", append=PARTITION, status=3)
        assert PARTITION in book.run("cluster health", status=1)
        broker.stop()
        if backup.is_dir():
            shutil.move(backup, path)
        else:
            book.run("-p orders-0 --write", broker)
            del book.records[0]
        broker.start()
        book.elect_unclean()
        book.check_recovered()

    # Without compaction the partition stays online. The second start finds the empty file that the first has left.
    book.ottla(f"configs set --topic {TOPIC} cleanup.policy=delete")
    book.write(2, LARGE)
    broker.stop()
    path = min((broker.data / PARTITION).glob("*.log"))
    backup = book.move_away(path)
    for _ in range(2):
        broker.start()
        book.until_diagnosed("LOG_FILES_MISSING")
        assert "files-missing.md" in book.ottla(f"explain partition {PARTITION}", status=3)
        broker.stop()
    shutil.move(backup, path)
    broker.start()
    book.check_recovered()

    # The finding also ends when the lost offsets are deleted.
    broker.stop()
    path.unlink()
    broker.start()
    book.until_diagnosed("LOG_FILES_MISSING")
    book.ottla(f"topics delete-records {TOPIC} --all --yes")
    book.records.clear()
    book.check_recovered()

    controller.stop()
    log = segment(controller, log=METADATA_LOG)
    log.write_bytes(b"".join(segments.batches(log.read_bytes())[:-1]))
    controller.launch()
    book.until_exited(controller, "was synced up to")
    book.until_diagnosed("NODE_EXITED", "NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE")
    book.run("--sole-controller", controller)
    broker.kill()
    book.move_away(broker.data / METADATA_LOG)
    book.cluster.start()
    book.finish()


def test_restore_stray_log(book: Runbook) -> None:
    _, broker = book.configure()
    old, new = broker.dir / "old", broker.dir / "new"
    reconfigure(broker, {"metadata.log.dir": broker.data, "log.dirs": old})
    book.start("2")

    def restart(*directories: Path) -> None:
        broker.stop()
        reconfigure(broker, {"log.dirs": ",".join(map(str, directories))})
        broker.start()

    # The partition continues on a new disk, the old disk returns, and then the new one is lost.
    restart(new)
    book.elect_unclean()
    book.ottla(f"produce {TOPIC}", stdin="lost\n")
    restart(old, new)
    [stray] = until("the old log is a stray", lambda: list(old.glob("*-stray")))
    restart(old)
    book.until_diagnosed("LOG_DIRECTORY_MISSING", "OFFLINE_PARTITIONS", "STRAY_LOGS")
    assert book.run("log dump", values={"DIRECTORY": stray})
    until("the status has its size", lambda: any(it["stray_bytes"] for it in json.loads(book.run("--status", append="--json"))["brokers"]))
    broker.stop()
    if (old / PARTITION).exists():
        book.move_away(old / PARTITION)
    stray.rename(old / PARTITION)
    [edit_checkpoints] = re.findall(r"```sh\n(.*?)```", book.page.text, re.DOTALL)
    subprocess.run(["/bin/sh", "-ec", edit_checkpoints], cwd=old, check=True, timeout=90)
    broker.start()
    book.elect_unclean()
    book.finish()
