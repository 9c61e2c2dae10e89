"""500 tests in a row, each with its own broker."""
import contextlib
import os

import pytest
from confluent_kafka import Consumer, Producer


@pytest.fixture(scope="module", autouse=True)
def no_descriptor_leaks():
    before = len(os.listdir("/proc/self/fd"))
    yield
    assert len(os.listdir("/proc/self/fd")) == before


@pytest.mark.kafka(topics=["orders"])
@pytest.mark.parametrize("number", range(500))
def test_a_group_reads_only_the_record_of_this_test(kafka_broker, number):
    settings = {"bootstrap.servers": kafka_broker.bootstrap_servers}
    producer = Producer(settings)
    producer.produce("orders", str(number))
    assert producer.flush(60) == 0
    with contextlib.closing(Consumer({**settings, "group.id": "billing", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 10})) as consumer:
        consumer.subscribe(["orders"])
        record = consumer.poll(60)
        assert (record.offset(), record.value()) == (0, str(number).encode())
