"""Concurrent producers and consumers on three nodes, over plaintext and TLS. Every consumer verifies every record.

`cargo dev test --all` also runs this file against the release build, whose optimisations and lack of assertions no other test covers.
"""
import contextlib
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import NamedTuple

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from rig import seeds
from rig.admin import create_topics, log_ends
from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority

pytestmark = pytest.mark.exclusive("it saturates the CPUs and the disk")

TOPIC, PARTITIONS = "load", 6
TIMEOUT_SECONDS = 300
# A key holds the index of the workload and the number of the record.
KEY = struct.Struct(">BI")
# Hexadecimal digits compress by about half.
NOISE = seeds.generator(1).randbytes(1 << 20).hex().encode()


class Workload(NamedTuple):
    records: int
    max_value_bytes: int
    settings: dict

    def value(self, number):
        start = number * 7919 % (len(NOISE) - self.max_value_bytes)
        return NOISE[start:start + number * 104_729 % self.max_value_bytes]


# About 120 MB: many small requests, full batches, records that span many TLS records, and every codec.
WORKLOADS = [
    Workload(6000, 200, {"linger.ms": 0, "batch.num.messages": 4}),
    Workload(48_000, 2000, {"linger.ms": 10}),
    Workload(120, 800_000, {}),
    *(Workload(6000, 2000, {"compression.type": codec}) for codec in ("gzip", "snappy", "lz4", "zstd")),
]
RECORDS = sum(workload.records for workload in WORKLOADS)


def enable_tls(cluster, directory):
    """Adds a TLS listener, over which the brokers also replicate. Returns the settings of its clients."""
    ca = CertificateAuthority(directory, "ca")
    keystore = ca.issue("node.pem", "node", "IP:127.0.0.1")
    addresses = [f"{node.host}:{free_port()}" for node in cluster.nodes]
    for node, address in zip(cluster.nodes, addresses, strict=True):
        for key in ("listeners", "advertised.listeners"):
            node.properties[key] += f",SSL://{address}"
        node.properties["listener.security.protocol.map"] += ",SSL:SSL"
        node.properties |= {"inter.broker.listener.name": "SSL", "ssl.keystore.type": "PEM", "ssl.keystore.location": keystore,
                            "ssl.truststore.type": "PEM", "ssl.truststore.location": ca.certificate}
        node.write_config()
    return {"bootstrap.servers": ",".join(addresses), "security.protocol": "SSL", "ssl.ca.location": str(ca.certificate)}


class Clients:
    """Each client returns the keys of its records by partition and offset."""

    def __init__(self, settings):
        self.settings, self.deadline, self.cancelled = settings, time.monotonic() + TIMEOUT_SECONDS, threading.Event()

    def check_deadline(self, progress):
        assert not self.cancelled.is_set() and time.monotonic() < self.deadline, progress

    def produce(self, index):
        workload, acknowledged = WORKLOADS[index], {}
        producer = Producer(self.settings | workload.settings | {"enable.idempotence": True})

        def on_delivery(error, record):
            assert error is None, error
            acknowledged[record.partition(), record.offset()] = record.key()

        for number in range(workload.records):
            producer.produce(TOPIC, workload.value(number), KEY.pack(index, number), number % PARTITIONS, on_delivery=on_delivery)
        while producer.flush(0.1):
            self.check_deadline(f"{len(acknowledged)} records of {workload} are acknowledged")
        return acknowledged

    def consume(self, fetch_bytes):
        settings = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True,
                    "max.partition.fetch.bytes": fetch_bytes, "fetch.wait.max.ms": 50, "fetch.queue.backoff.ms": 10}
        received, next_numbers = {}, [list(range(PARTITIONS)) for _ in WORKLOADS]
        with contextlib.closing(Consumer(self.settings | settings)) as consumer:
            consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
            while len(received) < RECORDS:
                self.check_deadline(f"{len(received)} of {RECORDS} records are consumed")
                for record in consumer.consume(2000, 0.1):
                    assert record.error() is None, record.error()
                    partition, offset, (index, number) = record.partition(), record.offset(), KEY.unpack(record.key())
                    assert number == next_numbers[index][partition], f"lost, duplicated or reordered at offset {offset} of {TOPIC}-{partition}"
                    # An assert would make pytest compute a diff of large values.
                    if record.value() != WORKLOADS[index].value(number):
                        pytest.fail(f"wrong value at offset {offset} of {TOPIC}-{partition}")
                    next_numbers[index][partition] += PARTITIONS
                    received[partition, offset] = record.key()
        return received


@pytest.mark.parametrize("transport", ["plaintext", "tls"])
def test_every_record_arrives_once_in_order_and_intact(ends, tmp_path, transport):
    cluster = ends(Cluster(f"load-{transport}", properties={"log.segment.bytes": 8 << 20}))
    settings = enable_tls(cluster, tmp_path) if transport == "tls" else {"bootstrap.servers": cluster.bootstrap}
    cluster.start()
    create_topics(cluster, TOPIC, partitions=PARTITIONS, replicas=3)
    cluster.until_in_sync(TOPIC)
    clients = Clients(settings)

    with ThreadPoolExecutor(len(WORKLOADS) + 2) as pool:
        consumers = [pool.submit(clients.consume, fetch_bytes) for fetch_bytes in (64 << 10, 1 << 20)]
        producers = [pool.submit(clients.produce, index) for index in range(len(WORKLOADS))]
        try:
            for done in as_completed(producers):
                done.result()
            # This consumer reads closed segments, where the others have followed the end of the log.
            consumers.append(pool.submit(clients.consume, 8 << 20))
            results = [consumer.result() for consumer in consumers]
        finally:
            clients.cancelled.set()

    # The acknowledgement of a batch that was sent twice may have no offset.
    acknowledged = {(position, key) for producer in producers for position, key in producer.result().items() if position[1] is not None}
    for received in results:
        assert sorted(acknowledged - received.items())[:5] == [], "records are not at their acknowledged offsets"
    assert log_ends(cluster, TOPIC, range(PARTITIONS)) == [RECORDS // PARTITIONS] * PARTITIONS
    for node in cluster.nodes:
        assert node.alive() and "panicked" not in node.since_start(), node.tail()
