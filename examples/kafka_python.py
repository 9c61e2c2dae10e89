"""Produces three records with kafka-python, and consumes them in a group."""
import sys

from kafka import KafkaConsumer, KafkaProducer

bootstrap_servers = sys.argv[1] if len(sys.argv) > 1 else "localhost:9092"
topic = group = "kafka-python-example"
orders = {"order-1": "apples", "order-2": "bread", "order-3": "cheese"}

with KafkaProducer(bootstrap_servers=bootstrap_servers, acks="all") as producer:
    for key, value in orders.items():
        producer.send(topic, key=key.encode(), value=value.encode()).get(timeout=60)

with KafkaConsumer(topic, bootstrap_servers=bootstrap_servers, group_id=group, auto_offset_reset="earliest", enable_auto_commit=False) as consumer:
    for _ in orders:
        record = next(consumer)
        print(f"offset {record.offset}: {record.key.decode()} = {record.value.decode()}")
    consumer.commit()
