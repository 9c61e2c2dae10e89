"""Writes to and reads from every partition of a topic."""
import subprocess

from confluent_kafka import Producer

from . import places
from .broker import Broker


def _ottla(broker: Broker, *arguments: str) -> str:
    command = [str(places.OTTLA), *arguments, "-b", broker.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def create(broker: Broker, topic: str, partitions: int) -> None:
    _ottla(broker, "topics", "create", topic, "--partitions", str(partitions))


def write_to_each(broker: Broker, topic: str, partitions: int, value: bytes = b"value") -> None:
    """Returns once one record in each partition is acknowledged."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True})
    errors: list[object] = []
    for partition in range(partitions):
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0
    assert errors == [None] * partitions


def count_records(broker: Broker, topic: str) -> int:
    return len(_ottla(broker, "consume", topic, "-e", "--print", "offset").split())
