"""Workers of a share group that settle records only when a test says so, and what the command line reports about their queue."""
import json
import subprocess
import time
from collections.abc import Mapping
from typing import Any

from confluent_kafka import AcknowledgeType, ShareConsumer

from . import places
from .cli import Server, cli
from .wait import until

PROMPT_SHARE_GROUPS = {
    "group.share.min.heartbeat.interval.ms": 100, "group.share.heartbeat.interval.ms": 200, "group.share.assignment.interval.ms": 0,
    "group.share.record.lock.duration.ms": 600_000, "group.share.max.record.lock.duration.ms": 600_000,
    "offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1,
}
EARLIEST = {"share.auto.offset.reset": "earliest"}


def configure_group(server: Server, group: str, settings: Mapping[str, object]) -> None:
    cli(server, f"configs set --group {group} " + " ".join(f"{key}={value}" for key, value in settings.items()))
    until("the settings apply", lambda: all(str(it) in cli(server, f"configs describe --group {group}").stdout for it in settings.values()))


def hours_ago(hours: float) -> int:
    return int((time.time() - 3600 * hours) * 1000)


def queue_of(bootstrap: str, group: str, *options: str) -> Any:
    """The `queue` object of `groups describe`, or an empty one if the group cannot be described."""
    command = [str(places.OTTLA), "groups", "describe", group, "--json", "-b", bootstrap, *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
    return json.loads(done.stdout).get("groups", [{}])[0].get("queue", {})


def until_queue(server: Server, group: str, **expected: object) -> Any:
    last: dict[str, Any] = {}

    def matches() -> bool:
        last.clear()
        last.update(queue_of(server.bootstrap, group))
        return expected.items() <= last.items()

    try:
        until(f"the queue has {expected}", matches)
    except AssertionError as error:
        raise AssertionError(f"{error}\nlast: {last}") from None
    return last


class Worker:
    def __init__(self, bootstrap: str, group: str, topic: str, settings: Mapping[str, object] | None = None) -> None:
        self.consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "client.id": "worker", "log_level": 0,
                                       "share.acknowledgement.mode": "explicit", **(settings or {})})
        self.consumer.subscribe([topic])

    def __enter__(self) -> Worker:
        return self

    def __exit__(self, *_: object) -> None:
        self.consumer.close()

    def poll(self) -> list[Any]:
        return list(self.consumer.poll(0.2))

    def take(self) -> list[Any]:
        return list(until("records are delivered", self.poll))

    def settle(self, records: list[Any], outcome: AcknowledgeType = AcknowledgeType.ACCEPT) -> None:
        for record in records:
            self.consumer.acknowledge(record, outcome)
        self.consumer.commit_sync()

    def drain(self, count: int, outcome: AcknowledgeType = AcknowledgeType.ACCEPT) -> None:
        while count > 0:
            records = self.take()
            self.settle(records, outcome)
            count -= len(records)
