"""The runbooks for share groups."""
import json

from confluent_kafka import AcknowledgeType

from rig.share_workers import EARLIEST, PROMPT_SHARE_GROUPS, Worker, configure_group, until_queue
from rig.runbook import TOPIC, Runbook
from rig.wait import until

GROUP = "billing"


def described(book: Runbook) -> dict[str, object]:
    return dict(json.loads(book.run("groups describe", append="--json"))["groups"][0]["queue"])


def test_queue_not_moving(book: Runbook) -> None:
    book.configure(properties=PROMPT_SHARE_GROUPS)
    book.start("2:1")
    configure_group(book.cluster, GROUP, EARLIEST)
    with Worker(book.cluster.bootstrap, GROUP, TOPIC) as worker:
        worker.drain(3)
    book.write(2)
    assert described(book)["waiting"] == 2
    assert "NO_MEMBERS" in book.run("explain group", status=3)
    with Worker(book.cluster.bootstrap, GROUP, TOPIC) as worker:
        worker.drain(2)
    assert described(book)["oldest_unsettled_age_ms"] == 0

    # The workers move to another topic, and leave a record behind.
    book.write()
    book.ottla("topics create invoices")
    with Worker(book.cluster.bootstrap, GROUP, "invoices") as worker:
        until("explain reports the old topic", lambda: worker.poll() or "TOPIC_NOT_SUBSCRIBED" in book.run("explain group", status=None))
    assert described(book)["waiting"] == 1
    book.run("delete-offsets", values={"TOPIC": TOPIC}, append="--yes")
    until_queue(book.cluster, GROUP, unsettled=0)
    book.finish()


def test_dead_letters_unwritable(book: Runbook) -> None:
    _, broker = book.configure(properties=PROMPT_SHARE_GROUPS)
    book.start("2:1")
    configure_group(book.cluster, GROUP, {**EARLIEST, "errors.deadletterqueue.topic.name": "dlq.billing"})
    with Worker(book.cluster.bootstrap, GROUP, TOPIC) as worker:
        worker.drain(3, AcknowledgeType.REJECT)
    book.until_logged(broker, "Failed to write dead letters")
    book.until_diagnosed("DEAD_LETTERS_UNWRITABLE")
    assert "there is no such topic" in book.run("explain group", status=3)
    book.run("topics create")
    book.run("configs set")
    until_queue(book.cluster, GROUP, unsettled=0)
    assert described(book)["dead"] == 3
    book.finish()
