"""Idempotent producers that write NAME:0, NAME:1 and so on to a topic's partitions in turn, in bursts, until a test closes them."""
import itertools
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

from . import places
from .logins import Login, java_properties, librdkafka_settings
from .wait import until


class SequenceProducer:
    """`acknowledged` has the partition and offset of each value."""

    def __init__(self, name: str, topic: str, login: Login, scratch: Path) -> None:
        self.name, self.topic, self.login, self.scratch = name, topic, login, scratch
        self.acknowledged: dict[str, tuple[int, int]] = {}
        self.errors: list[str] = []
        self.closing = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self) -> None:
        raise NotImplementedError

    def until_written_beyond(self, ends: dict[int, int]) -> None:
        def is_beyond() -> bool:
            assert not self.errors, f"{self.name}: {self.errors[:3]}"
            return {partition for partition, offset in list(self.acknowledged.values()) if offset >= ends[partition]} == set(ends)

        until(f"{self.name} writes beyond {ends}", is_beyond)

    def close(self) -> None:
        """Returns once every record is acknowledged."""
        self.closing.set()
        until(f"{self.name} exits", lambda: not self.thread.is_alive())
        assert not self.errors, f"{self.name}: {self.errors[:3]}"


class JavaProducer(SequenceProducer):
    def __init__(self, name: str, topic: str, login: Login, scratch: Path, settings: Mapping[str, str] | None = None) -> None:
        self.settings = {"bootstrap.servers": login.bootstrap, "enable.idempotence": "true", "compression.type": "lz4", **(settings or {})}
        super().__init__(name, topic, login, scratch)

    def _run(self) -> None:
        with java_properties(self.login) as properties, open(self.scratch / f"{self.name}.log", "w") as log:
            with open(properties, "a") as file:
                file.writelines(f"{key}={value}\n" for key, value in self.settings.items())
            command = [*places.java_program("SequenceProducer", "-Xmx128M"), self.name, self.topic, properties]
            jvm = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
            assert jvm.stdin and jvm.stdout
            for line in jvm.stdout:
                if line.startswith("failed"):
                    self.errors.append(line)
                else:
                    value, partition, offset = line.split()
                    self.acknowledged[value] = int(partition), int(offset)
                if self.closing.is_set() and not jvm.stdin.closed:
                    jvm.stdin.write("\n")
                    jvm.stdin.close()
            if jvm.wait():
                self.errors.append(Path(log.name).read_text()[-2000:])


class LibrdkafkaProducer(SequenceProducer):
    def _run(self) -> None:
        producer = Producer({**librdkafka_settings(self.login), "enable.idempotence": True, "compression.type": "zstd"})
        partitions = len(producer.list_topics(self.topic, 60).topics[self.topic].partitions)
        for sequence in itertools.count():
            producer.produce(self.topic, f"{self.name}:{sequence}", partition=sequence % partitions, on_delivery=self._delivered)
            producer.poll(0)
            if self.closing.wait(0.25 if sequence % 5 == 0 else 0):
                break
        producer.flush()

    def _delivered(self, error: Any, message: Any) -> None:
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged[message.value().decode()] = message.partition(), message.offset()
