"""The load of the librdkafka scenarios of `cargo dev bench`: idempotent producers at a fixed rate, and a consumer group that reads along.

It prints `start` and `stop` around the measured window, and then its results as one JSON object. A lost record or a client error fails it.
The rounds of a warm-up run it again on the same topic and group.
"""
import argparse
import json
import random
import sys
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

TOPIC = "orders"
CLIENTS = 2
TIMEOUT_S = 120


class Load:
    def __init__(self, bootstrap: str) -> None:
        common = {"bootstrap.servers": bootstrap, "log_level": 3}
        self.producers = [Producer({**common, "enable.idempotence": True, "compression.type": "lz4"}) for _ in range(CLIENTS)]
        self.consumers = [Consumer({**common, "group.id": "billing", "auto.offset.reset": "earliest"}) for _ in range(CLIENTS)]
        for consumer in self.consumers:
            consumer.subscribe([TOPIC])
        self.sent = self.consumed = 0
        self.created = time.monotonic()
        self.window = (float("inf"), float("inf"))
        self.latencies: list[float] = []

    def send(self, due: float) -> None:
        customer = random.randrange(1_000_000)
        value = f'{{"due":{due:.6f},"customer_id":{customer},"status":"paid","items":[{{"sku":"SKU-{customer % 5000:05}","quantity":1}}]}}'
        self.producers[self.sent % CLIENTS].produce(TOPIC, value.encode(), str(customer).encode(), on_delivery=delivered)
        self.sent += 1

    def poll(self) -> None:
        for producer in self.producers:
            producer.poll(0)
        for consumer in self.consumers:
            for message in consumer.consume(1000, 0):
                delivered(message.error(), message)
                due = json.loads(message.value() or b"")["due"]
                if self.window[0] <= due < self.window[1]:
                    self.latencies.append(time.monotonic() - due)
                # A record of an earlier round whose commit failed must not hide a lost one.
                self.consumed += due >= self.created
        time.sleep(0.001)

    def run(self, rate: int, start: float, seconds: float) -> None:
        """Sends on schedule, whatever the brokers do. Latency counts from the scheduled time."""
        for number in range(int(rate * seconds)):
            due = start + number / rate
            while time.monotonic() < due:
                self.poll()
            self.send(due)

    def catch_up(self) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while self.consumed < self.sent or not all(consumer.assignment() for consumer in self.consumers):
            if time.monotonic() > deadline:
                sys.exit(f"the group has read {self.consumed} of {self.sent} records")
            self.poll()


def delivered(error: KafkaError | None, _message: Message) -> None:
    if error:
        sys.exit(f"client error: {error}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bootstrap")
    for name in ("partitions", "replicas", "rate"):
        parser.add_argument(name, type=int)
    for name in ("warmup", "seconds"):
        parser.add_argument(name, type=float)
    args = parser.parse_args()
    admin = AdminClient({"bootstrap.servers": args.bootstrap})
    deadline = time.monotonic() + TIMEOUT_S
    while len(admin.list_topics(timeout=TIMEOUT_S).brokers) < args.replicas and time.monotonic() < deadline:
        time.sleep(0.1)
    if TOPIC not in admin.list_topics(timeout=TIMEOUT_S).topics:
        admin.create_topics([NewTopic(TOPIC, args.partitions, args.replicas)])[TOPIC].result(TIMEOUT_S)
    load = Load(args.bootstrap)
    load.catch_up()
    load.run(args.rate, time.monotonic(), args.warmup)
    load.catch_up()
    print("start", flush=True)
    start = time.monotonic()
    load.window = (start, start + args.seconds)
    load.run(args.rate, start, args.seconds)
    load.catch_up()
    print("stop", flush=True)
    latencies = sorted(load.latencies)
    quantiles = {name: 1000 * latencies[int(share * (len(latencies) - 1))] for name, share in [("p50_ms", 0.5), ("p99_ms", 0.99)]}
    print(json.dumps({"records": len(latencies), **quantiles}))
    for consumer in load.consumers:
        consumer.close()


if __name__ == "__main__":
    main()
