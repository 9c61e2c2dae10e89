"""Quotas set with kafka-configs throttle librdkafka's producer and consumer, and no record is lost."""
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from rig.admin import create_topics
from rig.wait import until

RATE = 100_000
RECORDS = [b"%05d" % n * 2000 for n in range(15)]


@pytest.mark.java
@pytest.mark.exclusive("the clients must exceed the quota within its window of 1 s")
def test_byte_rates_throttle_without_losing_records(new_broker, tools):
    # With two windows the burst is one second's worth, which the records exceed by half.
    broker = new_broker("quotas", {"quota.window.num": 2})
    create_topics(broker, "t")
    tools.ok("kafka-configs", "--bootstrap-server", broker.bootstrap, "--alter", "--entity-type", "clients",
             "--entity-name", "limited", "--add-config", f"producer_byte_rate={RATE},consumer_byte_rate={RATE}")
    throttled = set()

    def settings(role):
        return {"bootstrap.servers": broker.bootstrap, "client.id": "limited",
                "throttle_cb": lambda event: event.throttle_time > 0 and throttled.add(role)}

    producer = Producer({**settings("producer"), "batch.num.messages": 1})
    for record in RECORDS:
        producer.produce("t", record)
    assert producer.flush(60) == 0

    consumer = Consumer({**settings("consumer"), "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", 0, OFFSET_BEGINNING)])
    received = []

    def has_all():
        received.extend(message.value() for message in consumer.consume(len(RECORDS), 0.1))
        return len(received) >= len(RECORDS)

    until("all records are consumed", has_all)
    consumer.close()
    assert received == RECORDS
    assert throttled == {"producer", "consumer"}
