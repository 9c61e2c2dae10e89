"""Slow Java and librdkafka consumers that keep running while a test steers or examines their group."""
import collections
import itertools
import pathlib
import subprocess
import threading
from collections.abc import Mapping
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer

from . import places
from .wait import until

Settings = Mapping[str, Any]
CLASSIC = {"group.protocol": "classic", "heartbeat.interval.ms": 200}
CONSUMER = {"group.protocol": "consumer"}
# Broker settings under which a rebalance takes well under a second.
FAST_REBALANCES = {
    "group.consumer.min.heartbeat.interval.ms": 100,
    "group.consumer.heartbeat.interval.ms": 200,
    "group.consumer.assignment.interval.ms": 0,
    "group.min.session.timeout.ms": 500,
    "group.streams.initial.rebalance.delay.ms": 100,
    "offsets.topic.num.partitions": 1,
}


def fill(bootstrap: str, topic: str, partitions: int, records: int, timestamp: int = 0) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for partition, _ in itertools.product(range(partitions), range(records)):
        producer.produce(topic, b"x", partition=partition, timestamp=timestamp)
    assert producer.flush(90) == 0


class Member:
    """One consumer. `order` is "poll", "stall" (send heartbeats, but do not poll) or "close"."""

    def __init__(self, name: str, offsets: dict[int, list[int]]) -> None:
        self.name, self.offsets = name, offsets
        self.owned: list[int] = []
        self.errors: list[str] = []
        self.order, self.is_stalled = "poll", False

    def tell(self, order: str) -> None:
        self.order, self.is_stalled = order, False

    def stall(self) -> None:
        self.tell("stall")
        until(f"{self.name} stalls", lambda: self.is_stalled)

    def until_owning(self) -> Member:
        until(f"{self.name} owns a partition", lambda: self.owned or self.errors)
        assert not self.errors
        return self


class JavaMember(Member):
    jvm: subprocess.Popen[str]

    def tell(self, order: str, *arguments: str) -> None:
        super().tell(order)
        print(order, self.name, *arguments, file=self.jvm.stdin, flush=True)


class LibrdkafkaMember(Member):
    topics: list[str]
    pause_seconds = 0.02

    def run(self, settings: Settings) -> None:
        consumer, subscribed = Consumer({**settings, "log_level": 0, "fetch.wait.max.ms": 100, "fetch.queue.backoff.ms": 100}), None
        pace = threading.Event()
        while (order := self.order) != "close":
            if order == "stall":
                self.is_stalled = True
            else:
                if subscribed != self.topics:
                    consumer.subscribe(subscribed := self.topics)
                self.receive(consumer.poll(0.1))
                self.owned = sorted(it.partition for it in consumer.assignment())
            pace.wait(self.pause_seconds)
        consumer.close()

    def receive(self, message: Any) -> None:
        expected = (KafkaError._MAX_POLL_EXCEEDED, KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError._AUTO_OFFSET_RESET)
        if message is not None and message.error() is None:
            self.offsets[message.partition()].append(message.offset())
        elif message is not None and message.error().code() not in expected:
            self.errors.append(str(message.error()))


class Consumers:
    """Starts members. `offsets[group][partition]` has the offsets that the group's members received, in order."""

    def __init__(self, bootstrap: str, log: pathlib.Path) -> None:
        self.bootstrap = bootstrap
        self.offsets: dict[str, dict[int, list[int]]] = collections.defaultdict(lambda: collections.defaultdict(list))
        self.members: dict[str, Member] = {}
        self.threads: list[threading.Thread] = []
        self.log, self.numbers = log, itertools.count(1)
        self.jvm: subprocess.Popen[str] | None = None

    def _settings(self, group: str, settings: Settings) -> dict[str, Any]:
        common = {"bootstrap.servers": self.bootstrap, "group.id": group, "client.id": f"client-{next(self.numbers)}"}
        return {**common, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, **settings}

    def librdkafka(self, group: str, topic: str, settings: Settings) -> LibrdkafkaMember:
        settings = self._settings(group, settings)
        member = LibrdkafkaMember(settings["client.id"], self.offsets[group])
        member.topics, self.members[member.name] = [topic], member
        thread = threading.Thread(target=member.run, args=(settings,), daemon=True)
        thread.start()
        self.threads.append(thread)
        return member

    def java(self, group: str, topic: str, settings: Settings) -> JavaMember:
        if self.jvm is None:
            command = places.java_program("GroupConsumers", "-Xmx256M")
            with open(self.log, "ab") as log:
                self.jvm = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
            threading.Thread(target=self._read, args=(self.jvm,), daemon=True).start()
        settings = self._settings(group, {"max.poll.records": 1, "fetch.max.wait.ms": 100, **settings})
        member = JavaMember(settings["client.id"], self.offsets[group])
        member.jvm, self.members[member.name] = self.jvm, member
        member.tell("start", topic, *(f"{key}={value}" for key, value in settings.items()))
        return member

    def _read(self, jvm: subprocess.Popen[str]) -> None:
        for line in jvm.stdout or ():
            name, event, *words = line.split()
            member = self.members[name]
            if event == "record":
                member.offsets[int(words[0])].append(int(words[1]))
            elif event == "owns":
                member.owned = [int(word) for word in words]
            elif event == "stalled":
                member.is_stalled = True
            else:
                member.errors.append(line)

    def close(self) -> None:
        for member in self.members.values():
            member.order = "close"
        for thread in self.threads:
            thread.join(60)
        if self.jvm:
            self.jvm.kill()
            self.jvm.wait()
