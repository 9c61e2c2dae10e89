"""The runbooks for tiered storage, with a directory as the store."""
import shutil
from pathlib import Path

from rig.broker import Broker
from rig.prometheus import scraped
from rig.remote_storage import EARLIEST_LOCAL, TIERING, list_offset
from rig.runbook import LARGE, PARTITION, TOPIC, Runbook
from rig.wait import until

COPY_LAG = "kafka_server_brokertopicmetrics_remotecopylagbytes"


def start(book: Runbook, nodes: int = 2) -> tuple[Broker, Path]:
    store = book.scratch / "store"
    store.mkdir()
    *_, broker = book.configure(nodes, properties=TIERING | {
        "remote.storage.url": store.as_uri(),
        "remote.storage.request.timeout.ms": 5000,
        "rlmm.config.remote.log.metadata.topic.replication.factor": 1,
        "log.initial.task.delay.ms": 0,
        "log.retention.check.interval.ms": 200,
    })
    book.start(str(nodes), "remote.storage.enable=true", "local.retention.bytes=1000", records=4, size=LARGE)
    until_evicted(book, broker)
    return broker, store


def until_evicted(book: Runbook, broker: Broker) -> None:
    until("the closed segments are only in the store", lambda: list_offset(broker, TOPIC, EARLIEST_LOCAL) >= book.written - 1)


def test_remote_storage_unavailable(book: Runbook) -> None:
    broker, store = start(book)
    unmounted = book.move_away(store)
    book.write(2, LARGE)
    book.until_logged(broker, "Failed to copy")
    book.until_diagnosed("REMOTE_STORAGE_FAILED")
    # An empty mount point lacks every object, which is no corruption.
    store.mkdir()
    book.fetch(broker, 1)
    until("the read and the probe fail", lambda: "Failed to read" in (log := broker.since_start()) and "Remote storage is unavailable" in log)
    book.until_diagnosed("REMOTE_STORAGE_FAILED")
    assert "REMOTE_OBJECT_CORRUPT" not in book.run("cluster health", status=1)
    assert "remote-storage-unavailable.md" in book.run("explain topic", status=3)
    assert book.page.first(book.page.quotes, "is missing or empty") in book.run("cluster health", status=1)
    assert COPY_LAG in book.page.quotes and sum(scraped(broker, COPY_LAG)) > 0
    unmounted.rename(store)
    until("the uploads catch up", lambda: sum(scraped(broker, COPY_LAG)) == 0)
    book.finish()


def test_remote_object_corrupt(book: Runbook) -> None:
    broker, store = start(book)
    [lost] = store.rglob(f"{1:020}-*.log")

    def lose_object() -> Path:
        backup = book.move_away(lost)
        book.fetch(broker, 1)
        book.until_logged(broker, "is missing")
        book.until_diagnosed("REMOTE_OBJECT_CORRUPT", "REMOTE_STORAGE_FAILED")
        return backup

    # Unlike a missing object, a wrong checksum is still reported while the store is unavailable.
    intact = lost.read_bytes()
    lost.write_bytes(bytes(len(intact)))
    book.fetch(broker, 1)
    book.until_diagnosed("REMOTE_OBJECT_CORRUPT", "REMOTE_STORAGE_FAILED")
    unmounted = book.move_away(store)
    until("the probe fails", lambda: "Remote storage is unavailable" in broker.since_start())
    assert "REMOTE_OBJECT_CORRUPT" in book.ottla("cluster health", status=1)
    unmounted.rename(store)
    lost.write_bytes(intact)
    broker.stop()
    broker.start()

    lose_object().rename(lost)
    book.fetch(broker, 1)
    book.check_recovered()

    # A restart empties the cache of remote reads.
    broker.stop()
    broker.start()
    lose_object()
    book.run("log verify", append=str(broker.data / PARTITION))
    book.run("reset-offsets", values={"GROUP": "billing", "OFFSET": 2}, append="--yes")
    assert book.ottla(f"consume {TOPIC} --group billing -n 1 --print offset") == "2\n"
    book.run("delete-records", values={"OFFSET": 2}, append="--yes")
    del book.records[:2]
    book.finish()


def test_stray_remote_segments(book: Runbook) -> None:
    node, store = start(book, nodes=1)
    node.stop()
    older = shutil.copytree(node.data, book.scratch / "older")
    node.start()
    book.write(3, LARGE)
    until_evicted(book, node)
    node.stop()
    newer = book.move_away(node.data)
    shutil.move(older, node.data)
    node.start()
    book.until_logged(node, "Keeping 5 stray")
    book.until_diagnosed("STRAY_REMOTE_SEGMENTS")
    [stray] = store.rglob(f"{5:020}-*.log")
    assert "record-5" in book.run("ottla log", values={"FILE": shutil.copy(stray, book.scratch)})
    node.stop()
    book.move_away(node.data)
    shutil.move(newer, node.data)
    node.start()
    book.finish()
