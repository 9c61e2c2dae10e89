"""The team's applications: producers, an exactly-once Streams application and a client of the schema registry."""
import abc
import functools
import json
import logging
import random
import ssl
import threading
import traceback
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple, Protocol

from confluent_kafka import KafkaException, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from .. import load
from ..schema_registry import avro_record, basic
from ..soak_workloads import Record
from ..streams import StreamsApp
from ..wait import until
from .checkers import Ack, LossWindow, Version, check_counts, check_log, check_schemas, word
from .manual import Section

LOG = logging.getLogger(__name__)
PARTITIONS = 5
PROGRESS_SECONDS = 120
# The clients notice a silent broker sooner than by default, which only shortens the test.
REQUEST_TIMEOUT_MS = 5000
IMPATIENT = {"reconnect.backoff.max.ms": 500, "socket.timeout.ms": REQUEST_TIMEOUT_MS, "socket.connection.setup.timeout.ms": REQUEST_TIMEOUT_MS,
             "topic.metadata.refresh.interval.ms": REQUEST_TIMEOUT_MS}
# Without idempotence a retry can duplicate a record, so this producer never retries. A failed record may be stored or not.
ACKS_1 = {"acks": 1, "enable.idempotence": False, "retries": 0, "max.in.flight": 1}
ACKS_ALL = {"acks": "all", "enable.idempotence": True}


class Connection(NamedTuple):
    """How the applications reach a cluster."""

    bootstrap: str
    registries: list[str]
    librdkafka: dict[str, str]
    java: dict[str, str]
    # The hosts of the running brokers, and the password of each user.
    hosts: list[str]
    passwords: dict[str, str]

    def as_user(self, user: str) -> Connection:
        """Changes the login of the librdkafka clients."""
        return self._replace(librdkafka=self.librdkafka | {"sasl.username": user, "sasl.password": self.passwords[user]})

    def read(self, topic: str) -> list[Record]:
        found = load.records(self, topic, settings=self.librdkafka)
        return [Record(it.partition(), it.offset(), it.key().decode(), it.value().decode()) for it in found]


class Workload(Protocol):
    name: str
    errors: list[str]

    def start(self, connection: Connection) -> None: ...

    def stop(self) -> None: ...

    def kill(self) -> None: ...

    def until_progress(self) -> None: ...

    def check(self, connection: Connection) -> list[str]: ...


class Client(abc.ABC):
    """Runs in a thread. A restart, as for new settings, keeps the history of what was acknowledged."""

    def __init__(self, name: str, rng: random.Random) -> None:
        self.name, self.rng = name, random.Random(rng.random())
        self.errors: list[str] = []
        self._crash = ""
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    @abc.abstractmethod
    def _run(self) -> None: ...

    def _guarded(self) -> None:
        try:
            self._run()
        except Exception:
            self._crash = traceback.format_exc()

    def start(self, connection: Connection) -> None:
        assert not self._thread
        self.connection = connection
        self._stopping.clear()
        self._thread = threading.Thread(target=self._guarded, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        if self._thread:
            self._thread.join()
        self._thread = None
        assert not self._crash, self._crash

    def kill(self) -> None:
        self._stopping.set()

    def _until(self, what: str, condition: Any) -> None:
        until(f"{self.name} {what}", lambda: self._crash or condition(), PROGRESS_SECONDS)
        assert not self._crash, self._crash


class NumberProducer(Client):
    """Writes records whose keys count up from 0, to the partitions in turn."""

    def __init__(self, topic: str, settings: dict[str, Any], rng: random.Random) -> None:
        super().__init__(topic, rng)
        self.topic, self.settings, self.sent = topic, settings, 0
        self.acknowledged: dict[int, Ack] = {}
        self.windows: list[LossWindow] = []
        # The partitions that wait for the result of a record.
        self._pending: set[int] = set()

    def _run(self) -> None:
        producer = Producer({
            "bootstrap.servers": self.connection.bootstrap, "client.id": self.topic, "log_level": 0, "request.timeout.ms": REQUEST_TIMEOUT_MS,
            **IMPATIENT, **self.connection.librdkafka, **self.settings})
        while not self._stopping.wait(self.rng.uniform(0, 0.2)):
            producer.poll(0)
            number, self.sent = self.sent, self.sent + 1
            # Without idempotence, librdkafka sends later records to a new leader before one that is still queued for the dead leader.
            if not self.settings["enable.idempotence"] and number % PARTITIONS in self._pending:
                continue
            try:
                producer.produce(self.topic, word(number), str(number), number % PARTITIONS, on_delivery=functools.partial(self._delivered, number))
                self._pending.add(number % PARTITIONS)
            except KafkaException as error:
                if error.args[0].fatal():
                    raise
                self.errors.append(str(error))
        assert producer.flush(PROGRESS_SECONDS) == 0, f"{self.name} cannot deliver its last records"

    def _delivered(self, number: int, error: Any, message: Any) -> None:
        self._pending.discard(number % PARTITIONS)
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged[number] = Ack(message.partition(), message.offset())

    def until_progress(self) -> None:
        first = self.sent
        self._until("writes to every partition", lambda: len({n % PARTITIONS for n in range(first, self.sent) if n in self.acknowledged}) == PARTITIONS)

    def check(self, connection: Connection) -> list[str]:
        acknowledged = self.acknowledged.copy()
        # The high watermark trails an acks=1 acknowledgement, so the last records may not be readable yet.
        last = {ack.partition: n for n, ack in sorted(acknowledged.items())}
        records: list[Record] = []

        def has_last() -> bool:
            records[:] = connection.read(self.topic)
            return set(map(str, last.values())) <= {it.key for it in records}

        until(f"the last acknowledged records of {self.topic} are readable: {last}", has_last)
        return check_log(acknowledged, self.sent, records, self.windows)


class WordCount:
    """Counts the words of a producer's topic with `exactly_once_v2`."""

    name, output = "shop-streams", "shop-counts"

    def __init__(self, source: NumberProducer, scratch: Path) -> None:
        self.source, self.scratch = source, scratch
        self.errors: list[str] = []
        self.app: Any = None

    def start(self, connection: Connection) -> None:
        self.connection = connection
        guide = Section("guides/data-centres", "Clients")
        settings = {"commit.interval.ms": 500, "session.timeout.ms": 10_000, "heartbeat.interval.ms": 1000, "group.instance.id": "only",
                    **guide.settings("request.timeout.ms="), **guide.settings("admin."), **connection.java}
        site = SimpleNamespace(bootstrap=connection.bootstrap, dir=self.scratch)
        self.app = StreamsApp(site, self.name, [self.source.topic], self.output, settings=settings).start()

    def stop(self) -> None:
        self.app.stop()

    def kill(self) -> None:
        if self.app:
            self.app.kill()

    def _until_counted(self, connection: Connection, count: int) -> list[Record]:
        def counted() -> list[Record]:
            output = connection.read(self.output)
            assert len(output) >= count or self.app.alive(), self.app.said()[-4000:]
            return output if len(output) >= count else []

        return until(f"{self.name} has counted {count} words", counted, PROGRESS_SECONDS, every=0.25)

    def until_progress(self) -> None:
        self._until_counted(self.connection, len(self.source.acknowledged))

    def check(self, connection: Connection) -> list[str]:
        """Once the source has stopped, the counts must equal the input."""
        before = connection.read(self.source.topic)
        problems: list[str] = []

        def has_caught_up() -> bool:
            output = self._until_counted(connection, len(before))
            problems[:] = check_counts(before, output, connection.read(self.source.topic))
            # The partitions advance independently, so the right total does not imply that every word has been counted.
            return not any("less often" in it for it in problems)

        until(f"{self.name} has counted every word", has_caught_up, PROGRESS_SECONDS)
        return problems


class SchemaWriter(Client):
    """Registers new versions of a few subjects, and repeats each request until it succeeds."""

    SUBJECTS = 7

    def __init__(self, rng: random.Random) -> None:
        super().__init__("the registry client", rng)
        self.registered: list[Version] = []

    def _run(self) -> None:
        settings: dict[str, Any] = {"url": ",".join(self.rng.sample(self.connection.registries, len(self.connection.registries))), "max.retries": 0,
                                    "timeout": REQUEST_TIMEOUT_MS / 1000}
        if login := self.connection.librdkafka:
            settings |= {"ssl.ca.location": login["ssl.ca.location"], "basic.auth.user.info": f"{login['sasl.username']}:{login['sasl.password']}"}
        with SchemaRegistryClient(settings) as client:
            while not self._stopping.wait(self.rng.uniform(1, 3)):
                number = len(self.registered)
                subject = f"shop-{number % self.SUBJECTS}-value"
                schema = json.dumps(avro_record("Order", {"name": f"field{number}", "type": "int", "default": 0}), sort_keys=True)
                try:
                    self.registered.append(Version(subject, schema, client.register_schema(subject, Schema(schema, "AVRO"))))
                except Exception as error:  # The library passes on those of its HTTP client.
                    self.errors.append(repr(error))

    def until_progress(self) -> None:
        count = len(self.registered)
        self._until("registers a schema", lambda: len(self.registered) > count)

    def check(self, connection: Connection) -> list[str]:
        """Asks the registry of every broker."""
        registered, login, problems = self.registered.copy(), connection.librdkafka, []
        tls = ssl.create_default_context(cafile=login["ssl.ca.location"]) if login else None
        headers = basic(login["sasl.username"], login["sasl.password"]) if login else {}
        for url in connection.registries:
            served: list[Version] = []
            # A response has at most 1,000 schemas.
            for subject in {it.subject for it in registered}:
                with urllib.request.urlopen(urllib.request.Request(f"{url}/schemas?subjectPrefix={subject}", None, headers), None, 60, context=tls) as response:
                    page = json.load(response)
                served += [Version(it["subject"], json.dumps(json.loads(it["schema"]), sort_keys=True), it["id"]) for it in page]
            problems += [f"{url}: {it}" for it in check_schemas(registered, served)]
        return problems


class Applications:
    def __init__(self, scratch: Path, rng: random.Random) -> None:
        self.clicks = NumberProducer("shop-clicks", ACKS_1, rng)
        self.orders = NumberProducer("shop-orders", ACKS_ALL, rng)
        self.words = NumberProducer("shop-words", ACKS_ALL, rng)
        self.streams, self.schemas = WordCount(self.words, scratch), SchemaWriter(rng)
        self.producers = [self.clicks, self.orders, self.words]
        # Later stages add the workers of a queue, and more producers.
        self.workers: list[Workload] = []

    @property
    def all(self) -> list[Workload]:
        return [*self.producers, self.schemas, self.streams, *self.workers]

    def restart(self, connection: Connection) -> None:
        for client in self.all:
            client.stop()
            client.start(connection)

    def until_progress(self) -> None:
        with ThreadPoolExecutor(len(self.all)) as pool:
            list(pool.map(lambda client: client.until_progress(), self.all))

    def check(self, connection: Connection) -> None:
        problems = [f"{client.name}: {it}" for client in self.all for it in client.check(connection)]
        # Only these producers retry, and so only they must never fail.
        problems += [f"{it.name}: {len(it.errors)} writes failed, such as {it.errors[0]}" for it in self.producers if it.settings is ACKS_ALL and it.errors]
        assert not problems, "\n".join(problems)
        LOG.info("Checked %s and %d schemas. Failed requests: %s", {it.topic: len(it.acknowledged) for it in self.producers}, len(self.schemas.registered),
                 {it.name: (len(it.errors), it.errors[-1]) for it in self.all if it.errors})
