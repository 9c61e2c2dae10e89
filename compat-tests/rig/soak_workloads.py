"""The workloads that `soak.py --features` adds: transactions, compaction and tiered storage, each with its checker.

No topic name here begins with `soak-`: the faults would take its directories for partitions of the main topic.
"""
import abc
import collections
import enum
import itertools
import pathlib
import random
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from .admin import watermarks
from .broker import Broker

CLIENT = {"reconnect.backoff.max.ms": 500, "log_level": 0}
RECORDS_PER_SECOND = 20
RECORDS_PER_TRANSACTION = 6
KEYS = 4096
TIERED_RETENTION_SECONDS = 300
# Segments roll by time, because the smallest `segment.bytes` would take minutes to fill.
SMALL_SEGMENTS = {"segment.ms": "10000", "file.delete.delay.ms": "1000"}


class Record(NamedTuple):
    partition: int
    offset: int
    key: str
    value: str | None


class Write(NamedTuple):
    """A record that was passed to a producer, with its timestamp in seconds."""

    partition: int
    key: str
    value: str | None
    timestamp: float


class Outcome(enum.Enum):
    COMMITTED = "committed"
    ABORTED = "aborted"
    UNKNOWN = "unknown"


def report(problems: Mapping[str, Sequence[object]]) -> list[str]:
    return [f"{len(cases)} {problem}, such as {list(cases[:5])}" for problem, cases in problems.items() if cases]


def check_transactions(outcomes: Sequence[Outcome], records: Sequence[Record]) -> list[str]:
    """Checks a `read_committed` read. A record's key is the index of its transaction in `outcomes`, and its value is its index in the transaction."""
    parts: dict[int, list[int]] = collections.defaultdict(list)
    for record in records:
        parts[int(record.key)].append(int(record.value or -1))
    whole = {n for n, found in parts.items() if sorted(found) == list(range(RECORDS_PER_TRANSACTION))}
    having = {outcome: [n for n, actual in enumerate(outcomes) if actual is outcome] for outcome in Outcome}
    return report({
        "committed transactions are missing, partial or duplicated": [n for n in having[Outcome.COMMITTED] if n not in whole],
        "aborted transactions are visible": [n for n in having[Outcome.ABORTED] if n in parts],
        "transactions of unknown outcome are partial or duplicated": [n for n in having[Outcome.UNKNOWN] if n in parts and n not in whole],
        "transactions were never begun": [n for n in parts if n >= len(outcomes)],
    }) + [f"no transaction was {outcome.value}" for outcome in (Outcome.COMMITTED, Outcome.ABORTED) if not having[outcome]]


def check_compaction(writes: Sequence[Write], acknowledged: Mapping[int, int | None], records: Sequence[Record]) -> list[str]:
    """Checks the last value of each key. `acknowledged` maps indexes of `writes` to offsets, which librdkafka does not always know."""
    # A key that has no acknowledged write may be absent, as if it were deleted.
    allowed: dict[str, set[str | None]] = collections.defaultdict(lambda: {None})
    for n, write in enumerate(writes):
        if n in acknowledged:
            allowed[write.key] = set()
        allowed[write.key].add(write.value)
    last = {record.key: record.value for record in records}
    wrong = [key for key in sorted({*allowed, *last}) if last.get(key) not in allowed[key]]
    values = {record.value for record in records}
    cleaned = any(writes[n].value is not None and writes[n].value not in values for n in acknowledged)
    return report({
        "deleted keys are back": [key for key in wrong if allowed[key] == {None}],
        "keys lack their last acknowledged value": [key for key in wrong if allowed[key] != {None}],
    }) + ([] if cleaned else ["the cleaner never removed a value"])


def check_tiering(writes: Sequence[Write], acknowledged: Mapping[int, int | None], records: Sequence[Record], *,
                  starts: Sequence[int], local_starts: Sequence[int], now: float) -> list[str]:
    """Checks a read of both tiers. A record's key is its index in `writes`.

    `local_starts` are the lowest offsets on any node's disk before the read. `starts` are the log start offsets after it, at the time `now`.
    """
    found = {int(record.key): record for record in records}
    lost, early, changed = [], [], []
    for n, offset in acknowledged.items():
        write = writes[n]
        if n in found:
            if found[n] != Record(write.partition, found[n].offset if offset is None else offset, write.key, write.value):
                changed.append(n)
        elif offset is not None and offset >= starts[write.partition]:
            lost.append(n)
        elif now - write.timestamp < TIERED_RETENTION_SECONDS:
            early.append(n)
    is_remote = any(record.offset < local_starts[record.partition] for record in records)
    return report({
        "acknowledged records from the log start offset on are missing": lost,
        "acknowledged records were deleted before retention.ms": early,
        "records have another offset or value than was acknowledged": changed,
        "records are duplicated": [key for key, count in collections.Counter(record.key for record in records).items() if count > 1],
    }) + ([] if is_remote else ["nothing was read from the remote tier"])


def log_dirs(node: Broker) -> list[pathlib.Path]:
    return [pathlib.Path(path) for path in str(node.properties["log.dirs"]).split(",")]


class Workload(abc.ABC):
    """A producer on a thread of its own, and what the cluster has acknowledged to it."""

    topic: str
    partitions: int
    config: dict[str, str]

    def __init__(self, nodes: Sequence[Broker], seed: int) -> None:
        self.nodes, self.bootstrap = nodes, ",".join(node.bootstrap for node in nodes)
        self.random = random.Random(seed)
        self.progress = 0
        self.failures: list[str] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, name=self.topic, daemon=True)

    def run(self) -> None:
        try:
            self.produce()
        except Exception:
            self.failures.append(traceback.format_exc())

    def has_passed(self, mark: int) -> bool:
        assert not self.failures, f"{self.topic}: the producer failed: {self.failures[0]}"
        return self.progress > mark

    @abc.abstractmethod
    def produce(self) -> None:
        """Produces until `stopping` is set."""

    @abc.abstractmethod
    def check(self) -> list[str]:
        """Reads the topic after the producer has stopped, prints a summary, and returns what is wrong."""

    @abc.abstractmethod
    def history(self) -> Iterator[str]:
        """One line for each write or transaction, to investigate a failure with."""

    def watermarks(self) -> list[tuple[int, int]]:
        """The log start offset and the high watermark of each partition."""
        return list(watermarks(self.bootstrap, self.topic, range(self.partitions), "read_uncommitted"))

    def read(self) -> list[Record]:
        """Reads the committed records up to the high watermarks, so a hanging transaction fails the read."""
        unread = {partition: end for partition, (_, end) in enumerate(self.watermarks())}
        consumer = Consumer({**CLIENT, "bootstrap.servers": self.bootstrap, "group.id": "checker", "enable.auto.commit": False, "check.crcs": True,
                             "isolation.level": "read_committed", "enable.partition.eof": True, "auto.offset.reset": "earliest"})
        records, deadline = [], time.monotonic() + 180
        try:
            consumer.assign([TopicPartition(self.topic, partition) for partition in unread])
            while unread:
                assert time.monotonic() < deadline, f"{self.topic}: a read_committed consumer does not reach the high watermarks {unread}"
                for message in consumer.consume(5000, 0.2):
                    partition, offset, value = message.partition(), message.offset(), message.value()
                    if message.error() is None:
                        records.append(Record(partition, offset, message.key().decode(), None if value is None else value.decode()))
                        continue
                    assert message.error().code() == KafkaError._PARTITION_EOF, f"{self.topic}: {message.error()}"
                    if partition in unread and offset >= unread[partition]:
                        del unread[partition]
        finally:
            consumer.close()
        return records


class Transactions(Workload):
    topic, partitions, config = "transactions", 4, {}

    def __init__(self, nodes: Sequence[Broker], seed: int) -> None:
        super().__init__(nodes, seed)
        self.outcomes: list[Outcome] = []
        self.errors: collections.Counter[str] = collections.Counter()

    def produce(self) -> None:
        while not self.stopping.is_set():
            producer = Producer({**CLIENT, "bootstrap.servers": self.bootstrap, "transactional.id": "soak", "transaction.timeout.ms": 120_000})
            self.retry(producer.init_transactions)
            try:
                while not self.stopping.is_set():
                    self.transact(producer)
            except KafkaException as e:
                # The coordinator fences a producer whose transaction has timed out. No fault justifies another fatal error.
                if e.args[0].code() != KafkaError._FENCED:
                    raise
                self.errors[e.args[0].name()] += 1

    def retry(self, call: Callable[[float], object]) -> None:
        while True:
            try:
                call(30)
                return
            except KafkaException as e:
                if not e.args[0].retriable():
                    raise
            time.sleep(0.1)

    def transact(self, producer: Producer) -> None:
        n = len(self.outcomes)
        producer.begin_transaction()
        # Until the commit is requested, no record of the transaction may become visible.
        self.outcomes.append(Outcome.ABORTED)
        try:
            for part in range(RECORDS_PER_TRANSACTION):
                producer.produce(self.topic, str(part), str(n), partition=(n + part) % self.partitions)
            # An abort discards unsent records. The pause lets most faults meet an open transaction.
            producer.flush(30)
            self.stopping.wait(0.4)
            if n % 3 != 1:
                self.outcomes[n] = Outcome.UNKNOWN
                self.retry(producer.commit_transaction)
                self.outcomes[n] = Outcome.COMMITTED
                self.progress += 1
                return
        except KafkaException as e:
            # In a transaction that has failed, `produce` reports only the wrong state.
            if not e.args[0].txn_requires_abort() and e.args[0].code() != KafkaError._STATE:
                raise
            self.errors[e.args[0].name()] += 1
        self.retry(producer.abort_transaction)
        self.outcomes[n] = Outcome.ABORTED

    def check(self) -> list[str]:
        records = self.read()
        counts = ", ".join(f"{self.outcomes.count(outcome)} {outcome.value}" for outcome in Outcome)
        print(f"  {self.topic}: {counts}, {len(records)} records read, errors: {dict(self.errors) or 'none'}", flush=True)
        return check_transactions(self.outcomes, records)

    def history(self) -> Iterator[str]:
        return (f"{n} {outcome.value}" for n, outcome in enumerate(self.outcomes))


class IdempotentWorkload(Workload):
    def __init__(self, nodes: Sequence[Broker], seed: int) -> None:
        super().__init__(nodes, seed)
        self.writes: list[Write] = []
        self.acknowledged: dict[int, int | None] = {}

    @abc.abstractmethod
    def write(self, n: int) -> Write:
        """The record with the index `n`."""

    def produce(self) -> None:
        producer = Producer({**CLIENT, "bootstrap.servers": self.bootstrap, "enable.idempotence": True, "linger.ms": 200, "message.timeout.ms": 300_000})
        for n in itertools.count():
            if self.stopping.wait(1 / RECORDS_PER_SECOND):
                break
            write = self.write(n)
            self.writes.append(write)
            producer.produce(self.topic, write.value, write.key, partition=write.partition, timestamp=int(write.timestamp * 1000),
                             on_delivery=partial(self.delivered, n))
            producer.poll(0)
        assert producer.flush(120) == 0, "records are still unacknowledged"

    def delivered(self, n: int, error: KafkaError | None, message: Message) -> None:
        if error:
            self.failures.append(f"record {n}: {error}")
        else:
            self.acknowledged[n] = message.offset()
            self.progress += 1

    def history(self) -> Iterator[str]:
        return (f"{n} {write} offset {self.acknowledged.get(n, 'unacknowledged')}" for n, write in enumerate(self.writes))


class Compaction(IdempotentWorkload):
    topic, partitions = "compacted", 2
    config = {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "60000"}

    def write(self, n: int) -> Write:
        # Low keys are frequent and give the cleaner work. High keys are rare, so that an error in one is not overwritten before the check.
        key = int(KEYS ** self.random.random())
        return Write(key % self.partitions, str(key), None if self.random.random() < 0.25 else str(n), time.time())

    def check(self) -> list[str]:
        records = self.read()
        deleted = {key for key, value in {write.key: write.value for write in self.writes}.items() if value is None}
        print(f"  {self.topic}: {len(self.acknowledged)} acknowledged, {len(records)} records left, {len(deleted)} keys deleted, "
              f"{len(deleted - {record.key for record in records})} of them with the tombstone removed", flush=True)
        return check_compaction(self.writes, self.acknowledged, records)


class Tiering(IdempotentWorkload):
    topic, partitions = "tiered", 2
    config = {**SMALL_SEGMENTS, "remote.storage.enable": "true", "local.retention.ms": "10000", "retention.ms": str(TIERED_RETENTION_SECONDS * 1000)}

    def write(self, n: int) -> Write:
        return Write(n % self.partitions, str(n), self.random.randbytes(50).hex(), time.time())

    def local_start(self, partition: int) -> int:
        return min(int(segment.stem) for node in self.nodes for path in log_dirs(node) for segment in path.glob(f"{self.topic}-{partition}/*.log"))

    def check(self) -> list[str]:
        local_starts = [self.local_start(partition) for partition in range(self.partitions)]
        records = self.read()
        starts = [start for start, _ in self.watermarks()]
        remote = sum(record.offset < local_starts[record.partition] for record in records)
        print(f"  {self.topic}: {len(self.acknowledged)} acknowledged, {len(records)} read from offsets {starts} on, {remote} of them on no node's disk",
              flush=True)
        return check_tiering(self.writes, self.acknowledged, records, starts=starts, local_starts=local_starts, now=time.time())
