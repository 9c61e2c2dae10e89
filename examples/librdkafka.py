"""Produces three records with librdkafka, through its Python binding confluent-kafka, and consumes them in a group."""
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

bootstrap_servers = sys.argv[1] if len(sys.argv) > 1 else "localhost:9092"
topic = group = "librdkafka-example"
orders = {"order-1": "apples", "order-2": "bread", "order-3": "cheese"}


def check_delivery(error: KafkaError | None, _record: Message) -> None:
    if error:
        raise KafkaException(error)


producer = Producer({"bootstrap.servers": bootstrap_servers, "enable.idempotence": True, "delivery.timeout.ms": 60_000})
for key, value in orders.items():
    producer.produce(topic, key=key, value=value, on_delivery=check_delivery)
producer.flush()

consumer = Consumer({"bootstrap.servers": bootstrap_servers, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False})
try:
    consumer.subscribe([topic])
    for record in consumer.consume(len(orders), timeout=60):
        if record.error():
            raise KafkaException(record.error())
        print(f"offset {record.offset()}: {record.key().decode()} = {record.value().decode()}")
    consumer.commit(asynchronous=False)
finally:
    consumer.close()
