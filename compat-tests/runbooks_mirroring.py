"""The runbooks for the loss of a site and for a failed copy. In both, the book's cluster ends with the writable topic."""
import json
from collections.abc import Callable
from typing import Any

import pytest

from rig import queues
from rig.broker import Broker
from rig.mirroring import QUICK_REFRESH, Site
from rig.runbook import TOPIC, Runbook

# The requests are built from the schemas in Kafka's jar.
pytestmark = pytest.mark.java


def own_topic(report: str) -> Any:
    """The entry of the book's topic in the JSON output of a switch."""
    [topic] = [it for it in json.loads(report)["topics"] if it["name"] == TOPIC]
    return topic


def test_site_lost(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    book.configure(nodes=3, controllers=3, properties=queues.FAST_SHARES)
    book.start("1:2:3")
    a, b = Site(book.cluster), Site(new_broker("site-b"))
    letters = queues.create_replayed_letter(a, "jobs")
    at_a, at_b = {"site-a:9092": a.bootstrap}, {"site-b:9092": b.bootstrap}
    b.run(f"mirror create standby --source {a.bootstrap}")
    a.commit("billing", TOPIC, 2)
    b.until_committed("billing", 2)
    queues.until_offset(b, "jobs", 3)
    for name in ("jobs", letters, f"{letters}.replays"):
        b.until_copy_of(a, name)
    producer = a.begin_transaction(TOPIC, "split")
    b.until_copy_of(a, TOPIC)
    # The standby is down while site-a accepts its last writes, and starts without its source.
    b.nodes[0].stop()
    producer.commit_transaction(60)
    a.write(TOPIC, "stranded")
    a.until_bounds(TOPIC, 0, 6)
    a.commit("billing", TOPIC, 6)
    book.cluster.kill()
    b.nodes[0].start()

    for flag in ("--dry-run", "--yes"):
        assert b.describe("standby")["state"] == "MIRRORING"
        topic = own_topic(book.run(f"failover standby -b site-b:9092 {flag}", values=at_b, append="--json"))
        assert [it["first_offset"] for it in topic["aborted_transactions"]] == [3]
    b.write(TOPIC, "at-b")
    assert b.values(TOPIC, "--group billing") == [book.records[2], "at-b"]
    b.commit("billing", TOPIC, 5)
    book.run("dead-letters replay", values=at_b | {"TOPIC": letters, "TIME": "1h"})
    assert queues.take(b, "jobs", 1) == ["1"]

    book.cluster.start()
    for flag in ("--dry-run", "--yes"):
        assert a.values(TOPIC) == [*book.records, "split", "stranded"]
        topic = own_topic(book.run(f"--source site-b:9092 {flag}", values=at_a | at_b, append="--json"))
        assert topic["diverged_records"] == 2
    saved = book.run("consume", values=at_a | {"orders.diverged-1100": topic["diverged_topic"]})
    assert [json.loads(it)["value"] for it in saved.splitlines()] == ["split", "stranded"]
    a.run(f"topics delete {topic['diverged_topic']} --yes")
    a.until_copy_of(b, TOPIC)
    a.until_committed("billing", 5)
    assert "MIRRORING" in book.run("describe", values=at_a)

    book.run("forward", values=at_a)
    a.write(TOPIC, "forwarded")
    book.records += ["at-b", "forwarded"]
    assert b.values(TOPIC) == book.records
    book.run("promote", values=at_a)
    book.run("failback standby", values=at_a | at_b)
    book.finish()
    b.until_copy_of(a, TOPIC)


def test_mirror_failed(book: Runbook, new_broker: Callable[[str], Broker]) -> None:
    def until_failed(cause: str, kept: str) -> None:
        target.until_failed("standby", TOPIC, cause)
        assert cause in book.run("describe") and cause in book.page.quotes
        assert target.values(TOPIC) == [kept]

    book.configure(properties=QUICK_REFRESH)
    book.cluster.start()
    source, target = Site(new_broker("source")), Site(book.cluster)
    source.run(f"topics create {TOPIC} -c deletion.grace.ms=600000")
    source.write(TOPIC, "first")
    target.run(f"mirror create standby --source {source.bootstrap}")
    target.until_copy_of(source, TOPIC)

    source.run(f"topics delete {TOPIC} --yes")
    until_failed("SOURCE_DELETED", "first")
    book.until_diagnosed("MIRROR_FAILED")
    source.run(f"topics restore {TOPIC}")
    book.run("resume")
    source.write(TOPIC, "restored")
    target.until_copy_of(source, TOPIC)
    source.run(f"topics delete-records {TOPIC} --before-offset 1 --yes")
    target.until_bounds(TOPIC, 1, 2)

    target.run("mirror alter standby --keep-deleted")
    target.run("mirror pause standby")
    source.write(TOPIC, "missed")
    source.run(f"topics delete-records {TOPIC} --all --yes")
    source.write(TOPIC, "after-gap")
    target.run("mirror resume standby")
    until_failed("RECORDS_MISSED", "restored")
    book.run("--accept-gap", append="--yes")
    target.until_bounds(TOPIC, 1, 4)
    assert "has skipped 1 offset" in target.run("mirror describe standby")
    target.run("mirror alter standby --keep-deleted=false")
    target.until_copy_of(source, TOPIC)
    assert "matches its source" in book.run("verify")

    source.run(f"topics delete {TOPIC} --yes")
    source.run(f"topics create {TOPIC}")
    source.write(TOPIC, "recreated")
    until_failed("SOURCE_RECREATED", "after-gap")
    book.run("topics delete", append="--yes")
    target.until_copy_of(source, TOPIC)

    [node] = source.nodes
    node.kill()
    book.move_away(node.data)
    node.start()
    until_failed("SOURCE_REPLACED", "recreated")
    book.run("failover", append="--yes")
    book.records = ["recreated"]
    book.finish()
