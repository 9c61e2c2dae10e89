"""Measures the time from the start of a test's broker to a record that a group has consumed: ottla, Apache Kafka and librdkafka's mock cluster.

    OTTLA_BIN=target/release/ottla target/compat/venv/bin/python compat-tests/bench_test_brokers.py [--rounds N]

Each round runs every contender once, in an order that rotates. The first round warms the page cache and is not counted.
All use confluent-kafka with the same settings. The exit status is 1 if ottla misses a goal.
"""
import argparse
import contextlib
import ctypes
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Producer, cimpl
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from rig import admin, cluster, places

sys.path.insert(0, str(places.PACKAGE / "packaging/python"))

import ottla  # noqa: E402

TOPIC = "orders"
TIMEOUT_S = 120
QUIET = {"log_level": 3}
# The largest share of Kafka's time, by the number of nodes.
GOALS = {1: 0.05, 3: 0.1}
# Kafka gets what makes a test cluster quick: no rebalance delay, and small internal topics.
KAFKA_SETTINGS = {"group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


@contextlib.contextmanager
def start_ottla(nodes: int) -> Iterator[str]:
    """What the fixtures `kafka_broker` and `kafka_cluster` do."""
    with ottla.Cluster(nodes, topics=[TOPIC]) as started:
        yield started.bootstrap_servers


@contextlib.contextmanager
def start_kafka(nodes: int) -> Iterator[str]:
    started = cluster.Cluster("bench-test-brokers", nodes, KAFKA_SETTINGS, kind="kafka")
    try:
        with ThreadPoolExecutor(nodes) as pool:
            list(pool.map(lambda node: node.format(), started.nodes))
        started.start()
        client = AdminClient({"bootstrap.servers": started.bootstrap, **QUIET})
        created = client.create_topics([NewTopic(TOPIC, 1, nodes)])[TOPIC]
        # ottla does the same before it is ready. Otherwise Kafka's time would include the consumer's backoff of up to 3 s.
        admin.create_coordinator_topics(started.nodes[0])
        created.result(TIMEOUT_S)
        yield started.bootstrap
    finally:
        for node in started.nodes:
            node.end(keep=False)


@contextlib.contextmanager
def start_mock(nodes: int) -> Iterator[str]:
    """The mock cluster as a Python test gets it: inside a client, with a rebalance delay of 3 s. It creates a topic on its first use."""
    owner = Producer({"test.mock.num.brokers": nodes, **QUIET})
    yield ",".join(f"{broker.host}:{broker.port}" for broker in owner.list_topics(TOPIC, TIMEOUT_S).brokers.values())


@contextlib.contextmanager
def start_tuned_mock(nodes: int) -> Iterator[str]:
    """The mock cluster without the rebalance delay, which only the C API can change."""
    c = ctypes.CDLL(cimpl.__file__)
    c.rd_kafka_conf_new.restype = c.rd_kafka_new.restype = c.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
    c.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    conf, error = ctypes.c_void_p(c.rd_kafka_conf_new()), ctypes.create_string_buffer(512)
    c.rd_kafka_conf_set(conf, b"log_level", b"3", error, ctypes.c_size_t(len(error)))
    owner = ctypes.c_void_p(c.rd_kafka_new(0, conf, error, ctypes.c_size_t(len(error))))
    assert owner, error.value
    mock = ctypes.c_void_p(c.rd_kafka_mock_cluster_new(owner, nodes))
    assert mock
    try:
        c.rd_kafka_mock_group_initial_rebalance_delay_ms(mock, 0)
        assert c.rd_kafka_mock_topic_create(mock, TOPIC.encode(), 1, nodes) == 0
        yield c.rd_kafka_mock_cluster_bootstraps(mock).decode()
    finally:
        c.rd_kafka_mock_cluster_destroy(mock)
        c.rd_kafka_destroy(owner)


CONTENDERS = {"ottla": start_ottla, "Apache Kafka": start_kafka, "librdkafka mock": start_mock, "librdkafka mock, no rebalance delay": start_tuned_mock}


def measure(contender: str, nodes: int) -> list[float]:
    """Returns the seconds until the cluster is ready, until the record is acknowledged, and until the group has consumed it."""
    errors: list[KafkaError | None] = []
    start = time.monotonic()
    with CONTENDERS[contender](nodes) as servers:
        ready = time.monotonic()
        producer = Producer({"bootstrap.servers": servers, "linger.ms": 0, **QUIET})
        producer.produce(TOPIC, b"first", partition=0, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        assert errors == [None], f"{contender}: {errors}"
        produced = time.monotonic()
        with contextlib.closing(Consumer({"bootstrap.servers": servers, "group.id": "billing", "auto.offset.reset": "earliest", **QUIET})) as consumer:
            consumer.subscribe([TOPIC])
            record = consumer.poll(TIMEOUT_S)
            consumed = time.monotonic()
            assert record is not None and record.value() == b"first", f"{contender}: {record and record.error()}"
        del producer
    return [moment - start for moment in (ready, produced, consumed)]


def report(nodes: int, samples: dict[str, list[list[float]]]) -> bool:
    medians = {name: [statistics.median(column) for column in zip(*rows, strict=True)] for name, rows in samples.items()}
    shares = {name: times[-1] / medians["Apache Kafka"][-1] for name, times in medians.items()}
    print(f"\n| {nodes} node(s), median seconds | Ready | Produced | Consumed | Range | Share of Kafka's time |\n|---|---|---|---|---|---|")
    for name, times in medians.items():
        totals = [row[-1] for row in samples[name]]
        print(f"| {name} | {' | '.join(f'{seconds:.3f}' for seconds in times)} | {min(totals):.3f} to {max(totals):.3f} | {shares[name]:.3f} |")
    is_met = shares["ottla"] <= GOALS[nodes]
    print(f"\nThe goal of at most {GOALS[nodes]} is {'met' if is_met else 'missed'}.", flush=True)
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=7, help="the counted rounds (default: 7)")
    rounds = parser.parse_args().rounds
    if rounds < 1:
        parser.error("--rounds must be at least 1")
    if why := places.missing("java"):
        parser.error(why)
    os.environ["OTTLA_BIN"] = str(places.OTTLA)
    names, goals_met = list(CONTENDERS), []
    # Kafka's data goes to the same file system as ottla's.
    with tempfile.TemporaryDirectory() as scratch:
        places.RUN = Path(scratch)
        for nodes in GOALS:
            samples: dict[str, list[list[float]]] = {name: [] for name in names}
            for number in range(rounds + 1):
                for turn in range(len(names)):
                    name = names[(number + turn) % len(names)]
                    samples[name].append(measure(name, nodes))
            goals_met.append(report(nodes, {name: rows[1:] for name, rows in samples.items()}))
    return 0 if all(goals_met) else 1


if __name__ == "__main__":
    sys.exit(main())
