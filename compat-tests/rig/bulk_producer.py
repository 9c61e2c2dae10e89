"""The librdkafka and kafka-python programs of bulk.py, which describes their input and output."""
import itertools
import select
import sys
from collections.abc import Iterator
from functools import partial
from threading import Semaphore
from typing import NamedTuple


class Load(NamedTuple):
    name: str
    value_bytes: int
    window: int
    pause_ms: int
    acks: str


def parse(line: str) -> Load:
    name, value_bytes, window, pause_ms, acks = line.split()
    return Load(name, int(value_bytes), int(window), int(pause_ms), acks)


def sequences(load: Load) -> Iterator[int]:
    """Yields 0, 1, 2 and so on, with the load's pause, until standard input is closed."""
    for sequence in itertools.count():
        if select.select([sys.stdin], [], [], load.pause_ms / 1000)[0]:
            return
        yield sequence


def report(sequence: int, error: object) -> None:
    sys.stdout.write(f"{sequence} {error!r}\n" if error else f"{sequence}\n")
    sys.stdout.flush()


def librdkafka(bootstrap: str, topic: str, load: Load) -> None:
    from confluent_kafka import Producer

    producer = Producer({"bootstrap.servers": bootstrap, **({} if load.acks == "default" else {"acks": load.acks})})
    value = bytes(load.value_bytes)
    for sequence in sequences(load):
        producer.produce(topic, value, f"{load.name}:{sequence}", on_delivery=lambda error, _, sequence=sequence: report(sequence, error))
        producer.poll(0)
        while len(producer) >= load.window:
            producer.poll(0.1)
    producer.flush()


def kafka_python(bootstrap: str, topic: str, load: Load) -> None:
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=bootstrap.split(","))
    value, window = bytes(load.value_bytes), Semaphore(load.window)

    def completed(sequence: int, outcome: object) -> None:
        report(sequence, outcome if isinstance(outcome, BaseException) else None)
        window.release()

    for sequence in sequences(load):
        window.acquire()
        callback = partial(completed, sequence)
        producer.send(topic, value, f"{load.name}:{sequence}".encode()).add_callback(callback).add_errback(callback)
    producer.flush()
    producer.close()


if __name__ == "__main__":
    {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[3]](sys.argv[1], sys.argv[2], parse(sys.stdin.readline()))
