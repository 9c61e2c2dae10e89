"""The journal's effect on who can open a log directory."""
import subprocess
import tarfile
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from rig import places, segments
from rig.admin import answered, committed
from rig.broker import READY, Broker
from rig.remote_storage import TIERING
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka has no journal")

FORMAT_1 = Path(__file__).parent / "fixtures" / "format-1.tar.gz"
FORMAT_2 = FORMAT_1.with_name("format-2.tar.gz")
FORMAT_3 = FORMAT_1.with_name("format-3.tar.gz")


def produce_singly(broker, topic, values):
    producer, errors = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "linger.ms": 0}), []
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    assert errors == [None] * len(values)


def read_committed(broker, topic, count):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "reader", "enable.auto.commit": False, "check.crcs": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = []

    def has_all():
        values.extend(message.value() for message in consumer.consume(100, 0.2) if not message.error())
        return len(values) >= count

    until(f"{count} records of {topic}", has_all, every=0)
    consumer.close()
    return values


def journal_files(broker):
    return sorted(path.name for path in broker.data.glob("journal.*"))


@pytest.mark.java
def test_kafka_opens_the_directory_only_after_a_graceful_shutdown(ends):
    broker, values = ends(Broker("journal-guard")), [b"%d" % n for n in range(20)]
    broker.format(release="4.3")
    formatted = (broker.data / "meta.properties").read_bytes()
    broker.start()
    produce_singly(broker, "orders", values)
    broker.kill()
    assert journal_files(broker) == ["journal.0", "journal.1"]

    broker.kind = "kafka"
    broker.launch()
    assert broker.process.wait(120) != 0
    assert "meta.properties" in broker.since_start() and READY not in broker.since_start()

    broker.kind = "ottla"
    broker.start()
    assert "Replayed the journal" in broker.since_start()
    assert broker.stop()[0] == 0
    assert journal_files(broker) == [] and (broker.data / "meta.properties").read_bytes() == formatted

    broker.kind = "kafka"
    broker.start()
    assert read_committed(broker, "orders", len(values)) == values


def test_a_directory_of_format_version_1_opens_and_gets_a_journal(ends):
    broker = ends(Broker("format-1", {"offsets.retention.minutes": 50_000_000}))  # The fixture ages.
    with tarfile.open(FORMAT_1) as archive:
        archive.extractall(broker.dir, filter="data")
    broker.start()
    stored, more = [b"%d" % n for n in range(20)] + [b"committed"], [b"after-%d" % n for n in range(5)]
    assert read_committed(broker, "orders", len(stored)) == stored
    group = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "billing"})
    assert answered(lambda: group.committed([TopicPartition("orders", 0)], 30))[0].offset == 7
    group.close()
    produce_singly(broker, "orders", more)
    assert journal_files(broker)
    broker.kill()
    broker.start()
    assert read_committed(broker, "orders", len(stored + more)) == stored + more


def test_a_crashed_directory_of_format_version_2_opens_with_every_record(ends):
    broker = ends(Broker("format-2", TIERING | {"offsets.retention.minutes": 50_000_000}))  # The fixture ages.
    with tarfile.open(FORMAT_2) as archive:
        archive.extractall(broker.dir, filter="data")
    assert segments.end_offset(broker.data / "orders-0") == 10
    assert int(min(broker.data.glob("tiered-0/*.log")).stem) > 0
    broker.start()
    stored, more = [b"%d" % n for n in range(20)] + [b"committed"], [b"after-%d" % n for n in range(20)]
    assert read_committed(broker, "orders", len(stored)) == stored
    assert committed(broker, "billing") == {0: 7}
    subprocess.run([places.OTTLA, "topics", "restore", "deleted", "-b", broker.bootstrap], check=True)
    for topic in ("tiered", "deleted"):
        assert read_committed(broker, topic, 5) == stored[:5]
    produce_singly(broker, "orders", more)
    broker.kill()
    broker.start()
    assert read_committed(broker, "orders", len(stored + more)) == stored + more


def test_a_crashed_directory_of_format_version_3_opens_with_every_record(ends):
    broker = ends(Broker("format-3", {"offsets.retention.minutes": 50_000_000, "log.retention.ms": -1}))  # The fixture ages.
    with tarfile.open(FORMAT_3) as archive:
        archive.extractall(broker.dir, filter="data")
    assert segments.end_offset(broker.data / "orders-0") == 21 and segments.is_padded(broker.data / "orders-0")
    broker.start()
    stored = [b"x" * 70_000 if n == 20 else b"%d" % n for n in range(40)]
    assert read_committed(broker, "orders", len(stored)) == stored
    assert committed(broker, "billing") == {0: 7}


def test_no_journal_is_created_when_it_is_turned_off(new_broker):
    broker = new_broker("journal-off", {"log.journal.bytes": 0})
    produce_singly(broker, "orders", [b"a", b"b", b"c"])
    assert journal_files(broker) == [] and "version=2" not in (broker.data / "meta.properties").read_text()
