"""The runbooks for the health findings of a mirror that has not failed."""
import json
from collections.abc import Callable

from rig.broker import Broker
from rig.prometheus import node_get
from rig.runbook import Runbook
from rig.schema_registry import Registry, avro_record, enable_registry
from rig.wait import until


def start(book: Runbook, source: Broker) -> list[Broker]:
    """Each of the two nodes has the only replica of one partition of the copy."""
    nodes = book.configure(properties={"default.replication.factor": 1})
    book.start("1")
    book.ottla(f"topics create payments --partitions 2 -b {source.bootstrap}")
    book.ottla(f"produce payments --partition 0 -b {source.bootstrap}", stdin="copied\n")
    book.ottla(f"mirror create standby --source {source.bootstrap} --topics payments")
    until("the record is copied", lambda: book.ottla("consume payments --until-end"))
    return nodes


def until_reported(book: Runbook, node: Broker, code: str) -> None:
    until(code, lambda: code.lower() in node_get(node, "/health/cluster").codes(), seconds=120)
    book.until_diagnosed(code)


def test_mirror_stalled(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    source = new_broker("source")
    node, _ = start(book, source)
    source.kill()
    until_reported(book, node, "MIRROR_STALLED")
    assert node_get(node, "/health/ready").status == 200
    assert "payments" in book.run("describe")
    source.start()
    book.finish()


def test_mirror_incomplete(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    source = new_broker("source")
    start(book, source)
    book.ottla("topics create refunds")
    book.ottla(f"topics create refunds -b {source.bootstrap}")
    book.ottla("mirror alter standby --topics payments,refunds")
    until("the topic is listed", lambda: "refunds" in book.ottla("mirror list"))
    book.until_diagnosed("MIRROR_INCOMPLETE")
    assert "refunds" in book.run("verify", append="--wait 1s", status=1)
    book.ottla("mirror alter standby --exclude-topics refunds")
    assert "matches its source" in book.run("verify")
    book.finish()


def test_mirror_switch_stuck(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    node, other = start(book, new_broker("source"))
    other.stop()
    book.ottla("mirror failover standby --yes --timeout 2s", status=1)
    until_reported(book, node, "MIRROR_SWITCH_STUCK")
    assert "SEALING" in book.run("describe")
    other.start()
    book.ottla("produce payments", stdin="local\n")
    book.finish()


def test_mirror_source_written(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    source = new_broker("source")
    node, _ = start(book, source)
    book.ottla("mirror promote standby --yes")
    book.ottla(f"produce payments --partition 0 -b {source.bootstrap}", stdin="forgotten\n")
    until_reported(book, node, "MIRROR_SOURCE_WRITTEN")
    end = json.loads(book.run("promote"))["topics"][0]["end_offsets"][0]
    assert json.loads(book.run("consume", values={"source:9092": source.bootstrap, "1200": end}))["value"] == "forgotten"
    book.run("delete", append="--yes")
    book.finish()


def test_mirror_schema_clash(book: Runbook, new_broker: Callable[..., Broker]) -> None:
    source = new_broker("source", start=False)
    nodes = book.configure(properties={"default.replication.factor": 1})
    enable_registry(source, *nodes)
    source.start()
    book.start("1")
    for node, subject in ((source, "payments-value"), (nodes[0], "refunds-value")):
        assert Registry(node).register(subject, avro_record("Event", {"name": subject.removesuffix("-value"), "type": "long"})) == 1
    book.ottla(f"topics create payments -b {source.bootstrap}")
    book.ottla(f"produce payments --encode -b {source.bootstrap}", stdin='{"payments": 7}\n')
    book.ottla(f"mirror create from-a --source {source.bootstrap} --topics payments")
    until_reported(book, nodes[0], "MIRROR_SCHEMA_CLASH")
    assert "under 1 id (1)" in book.run("describe")
    assert json.loads(book.ottla("consume payments --until-end --decode")) == {"refunds": 7}
    assert json.loads(book.run("consume", values={"east.orders": "payments", "http://site-a:8081": Registry(source).url})) == {"payments": 7}
    book.run("configs set")
    book.run("topics delete", append="--yes")
    book.run("mirror alter")
    until("the copied registry is in use", lambda: "payments" in book.ottla("consume payments --until-end --decode", status=None))
    book.finish()
