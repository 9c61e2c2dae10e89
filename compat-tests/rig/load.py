"""Records: written at once, or by a producer at work while a test hurts the cluster; and what is looked for afterwards."""
import bisect
import itertools
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from . import stalls
from .admin import PASSING, answered, create_topics, log_ends
from .wait import until


def fill(broker, topic, values, partition=0, partitions=1, timestamps=None):
    """Writes values to so many partitions in turn, from `partition` on. Each is there once when this returns."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "linger.ms": 5, "log_level": 0})
    failed = []
    for n, value in enumerate(values):
        more = {"timestamp": timestamps[n]} if timestamps else {}
        producer.produce(topic, value, partition=partition + n % partitions, on_delivery=lambda e, _: failed.append(e) if e else None, **more)
        producer.poll(0)
    assert producer.flush(180) == 0 and not failed, failed[:3]


class Load:
    """A producer that never stops while a test hurts the cluster; knows when what was acknowledged."""

    def __init__(self, cluster, topic, **config):
        self.topic, self.stopping = topic, threading.Event()
        self.acked, self.failed, self.times = [], [], []
        self.producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 0,
                                  "message.timeout.ms": 240_000, "request.timeout.ms": 2000, "socket.timeout.ms": 2000, "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.fast.interval.ms": 50,
                                  "retry.backoff.ms": 20, "log_level": 0, **config})
        # A test that fails does not end it, and must end all the same.
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        n = 0
        while not self.stopping.is_set():
            self.producer.produce(self.topic, str(n), on_delivery=lambda e, m, n=n: self.done(e, n))
            n += 1
            self.producer.poll(0.01)
        self.left = self.producer.flush(240)

    def done(self, error, n):
        if error:
            self.failed.append(error)
            return
        self.times.append(stalls.now())
        self.acked.append(n)

    def gap(self, since=None):
        """The longest time without an acknowledgement, from some moment on or from the first one, without the machine's own stalls."""
        times = self.times if since is None else [since, *self.times[bisect.bisect(self.times, since):]]
        return max(itertools.starmap(stalls.between, itertools.pairwise(times)), default=0.0)

    def goes_on(self, seconds=60):
        mark = len(self.acked)
        until("the producer goes on", lambda: len(self.acked) > mark + 10, seconds)

    def end(self):
        self.stopping.set()
        self.thread.join()
        assert self.left == 0 and not self.failed, self.failed[:3]
        return self.acked


def produce_error(producer: Producer, topic: str, value: bytes = b"value") -> int | None:
    """Writes one record to partition 0, and returns the error code if that fails."""
    errors = []
    try:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    except KafkaException as error:
        # librdkafka fails the call itself if the topic's metadata, with a denial, arrives before it has queued the record.
        return error.args[0].code()
    assert producer.flush(90) == 0
    return errors[0] and errors[0].code()


def make(cluster, name, partitions=1, **config):
    create_topics(cluster, name, partitions=partitions, replicas=3, config=config)
    return name


def under_load(cluster, name, **config):
    """A topic whose replicas are all in sync, and a producer at work on it."""
    topic = make(cluster, name)
    cluster.until_in_sync(topic)
    load = Load(cluster, topic, **config)
    load.goes_on()
    return topic, load


def consume(cluster, topic, count=None, seconds=120):
    """The values in a topic, or the first `count` of them."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "earliest", "check.crcs": True, "log_level": 0})
    known = until(f"{topic} is known", lambda: cluster.metadata(topic).topics[topic].partitions)
    partitions = [TopicPartition(topic, p, 0) for p in known]
    to_the_end = count is None
    if to_the_end:
        count = sum(log_ends(cluster, topic, known))
    consumer.assign(partitions)
    got, end = [], time.monotonic() + seconds
    while len(got) < count and time.monotonic() < end:
        # It waits for as many as it is asked for: behind the end there are none, and behind `count` there may be some that should not be.
        most = min(500, count - len(got)) if to_the_end else 500
        got += [m.value().decode() for m in consumer.consume(most, 0.5) if m.error() is None]
    consumer.close()
    return got


def records(broker, topic, isolation="read_committed", seconds=120, settings=None):
    """All that a reader of this kind has, up to the end. That of committed records moves when markers are written."""
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": topic + "-reader", "enable.auto.commit": False, "auto.offset.reset": "earliest",
                         "isolation.level": isolation, "enable.partition.eof": True, "fetch.wait.max.ms": 50, "log_level": 0, **(settings or {})})
    partitions = answered(lambda: consumer.list_topics(topic, 30)).topics[topic].partitions
    consumer.assign([TopicPartition(topic, p, 0) for p in partitions])
    found, ended, end = [], set(), time.monotonic() + seconds
    while len(ended) < len(partitions):
        assert time.monotonic() < end, f"no end of {topic} within {seconds} s"
        message = consumer.poll(0.2)
        if message is None or message.error() and message.error().code() in PASSING:
            continue
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add(message.partition())
        else:
            found.append(message)
    consumer.close()
    return found


def check(cluster, topic, acked):
    """Everything acknowledged is there, once, in order; what others have written there is not looked at."""
    got = [value for value in consume(cluster, topic) if value.isdigit()]
    assert got == sorted(set(got), key=int), "doubled or out of order"
    lost = set(map(str, acked)) - set(got)
    assert not lost, f"{len(lost)} acknowledged records are lost, as {sorted(lost, key=int)[:5]}"
