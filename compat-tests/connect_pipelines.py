"""Runs the pipelines of docs/guides/connect.md on a secured cluster, and kills every node while each pipeline has records in flight."""
import contextlib
import itertools
import json
import os
import shutil
import struct
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from rig import places, postgres, wire
from rig.admin import committed
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.connect import DISTRIBUTED, Worker
from rig.identities import CertificateAuthority
from rig.load import records
from rig.mirroring import AUTHORIZER
from rig.postgres import Postgres, Session
from rig.rehearsal.manual import Section

pytestmark = [pytest.mark.java, pytest.mark.curl, pytest.mark.ottla_only("the guide uses ottla's commands")]

# `cargo dev test --all` installs these.
PLUGINS = places.COMPAT / "connect/plugins"
PYICEBERG = places.COMPAT / "pyiceberg-venv/bin/python"

WORKER, SECURITY, SOURCE, JDBC_SINK, ICEBERG_SINK, FAILURES = (Section("guides/connect", title) for title in (
    "Start a worker", "On a secured cluster", "PostgreSQL to a topic", "A topic to PostgreSQL", "A topic to Iceberg", "When a task fails"))
TOPIC = "shop.public.orders"
GUIDE_URL = "http://127.0.0.1:18083"
PASSWORDS = {"POSTGRES_PASSWORD": "postgres-secret", "CONNECT_PASSWORD": "connect-secret"}


class Change(NamedTuple):
    op: str
    id: int
    customer: str
    cents: int


def change_of(op: str, row: dict[str, Any]) -> Change:
    return Change(op, row["id"], row["customer"], row["cents"])


def by_row(changes: list[Change]) -> list[Change]:
    """The sort is stable, so it keeps the order of each row's changes."""
    return sorted(changes, key=lambda change: change.id)


def rows(session: Session) -> list[tuple[int, str, int]]:
    found = (line.split("|") for line in session.run("SELECT id, customer, cents FROM orders ORDER BY id;"))
    return [(int(key), customer, int(cents)) for key, customer, cents in found]


def leads_open_transaction(node: Broker) -> bool:
    """Asks without a client library, whose cached leader epoch would be rejected after a kill."""
    response = wire.ask_any([node], wire.fetch(1, TOPIC, 0, max_bytes=1, max_wait_ms=0))
    if not response:
        return False
    # The topic's name is followed by the number of partitions and the partition's index.
    error, high_watermark, last_stable = struct.unpack_from(">8xhqq", response, response.index(TOPIC.encode()) + len(TOPIC))
    return error == wire.NO_ERROR and high_watermark > last_stable


class Shop:
    """Changes the table `orders`, and records every committed change. Each new value of `cents` is the number of its change."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.changes = [Change("r", *row) for row in rows(session)]

    def write(self) -> None:
        """Inserts three rows, updates one of them and one of the previous transaction, and deletes another."""
        previous, n = self.changes[-1], len(self.changes)
        deleted, updated, last = (Change("c", 100 + n + i, f"customer-{n}", n + 1 + i) for i in range(3))
        changes = [deleted, updated, last, updated._replace(op="u", cents=n + 4), previous._replace(op="u", cents=n + 5),
                   deleted._replace(op="d"), last._replace(op="u", cents=n + 7)]
        statements = {"c": "INSERT INTO orders VALUES ({id}, '{customer}', {cents});", "u": "UPDATE orders SET cents = {cents} WHERE id = {id};",
                      "d": "DELETE FROM orders WHERE id = {id};"}
        self.session.run("\n".join(["BEGIN;", *(statements[it.op].format(**it._asdict()) for it in changes), "COMMIT;"]))
        self.changes += changes

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        stopping = threading.Event()

        def write_until_stopped() -> None:
            while not stopping.wait(0.2):
                self.write()

        with ThreadPoolExecutor(1) as thread:
            writer = thread.submit(write_until_stopped)
            try:
                yield
            finally:
                stopping.set()
                writer.result()


class Pipelines:
    """The cluster, the database and the worker. The worker logs in over TLS, and the test is a super user on the plaintext listener."""

    shop: Shop

    def __init__(self) -> None:
        self.postgres = Postgres()
        self.cluster = Cluster("pipelines", properties=AUTHORIZER | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL",
            "listener.name.users.sasl.enabled.mechanisms": "SCRAM-SHA-512", "ssl.keystore.type": "PEM"})
        self.dir = self.cluster.dir
        authority = CertificateAuthority(self.dir, "ca")
        shutil.copy(authority.certificate, self.dir / "ca.pem")
        keystore = authority.issue("node.pem", "node", "IP:127.0.0.1")
        addresses = [f"127.0.0.1:{free_port()}" for _ in self.cluster.nodes]
        for node, address in zip(self.cluster.nodes, addresses, strict=True):
            node.properties["ssl.keystore.location"] = keystore
            for key in ("listeners", "advertised.listeners"):
                node.properties[key] += f",USERS://{address}"
            node.write_config()
        values = {"localhost:9092,localhost:9093,localhost:9094": ",".join(addresses), "18083": free_port(), "/opt/connect/plugins": PLUGINS}
        self.worker = Worker(self.dir, DISTRIBUTED, WORKER.settings("bootstrap.servers=", values), PASSWORDS)

    def run(self, *command: str | Path) -> str:
        environment = {"PATH": os.environ["PATH"], "OTTLA_BOOTSTRAP_SERVER": self.cluster.bootstrap, **PASSWORDS}
        done = subprocess.run(command, cwd=self.dir, env=environment, capture_output=True, text=True, timeout=180)
        assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
        return done.stdout

    def shell(self, script: str) -> str:
        return self.run("bash", "-ec", f'ottla() {{ {places.OTTLA.resolve()} "$@"; }}\n{script.replace(GUIDE_URL, self.worker.url)}')

    def create(self, section: Section, name: str, values: dict[str, object] | None = None) -> None:
        """Follows a section of the guide up to the creation of its connector."""
        with self.postgres.session(environment=PASSWORDS) as session:
            session.run(section.block("CREATE DATABASE"))
        (self.dir / f"{name}.json").write_text(section.block("connector.class", {"5432": self.postgres.port, **(values or {})}))
        self.until("the worker is healthy", lambda: self.worker.request("GET", "/health"))
        self.shell(section.block(f"@{name}.json"))

    def until(self, what: str, condition: Callable[[], object]) -> None:
        """Also fails for a failed task, except that it restarts one that has hit the client bug that the guide names."""

        def is_met() -> object:
            for name, connector in (self.worker.request("GET", "/connectors?expand=status") or {}).items():
                for state in (connector["status"]["connector"], *connector["status"]["tasks"]):
                    if state["state"] == "FAILED":
                        assert "InvalidTxnStateException" in state["trace"], f"{name} failed: {state['trace']}"
                        self.shell(FAILURES.block("/restart").replace("orders-source", name))
            return condition()

        self.worker.until(what, is_met)

    def kill_and_restart(self, node: Broker, delivered: Callable[[], int], in_flight: contextlib.AbstractContextManager[None]) -> None:
        """Kills a node inside `in_flight`. The pipeline must deliver later changes while the node is down."""
        with in_flight:
            node.kill()
            written = len(self.shop.changes)
        self.until(f"the pipeline continues without {node.name}", lambda: delivered() > written)
        node.start()
        self.cluster.until_in_sync(*self.cluster.metadata().topics)

    def drain(self, delivered: Callable[[], int]) -> None:
        """Waits for every change, and then for one more transaction, before which a late duplicate would arrive."""
        for _ in range(2):
            self.shop.write()
            self.until(f"all {len(self.shop.changes)} changes are delivered", lambda: delivered() >= len(self.shop.changes))

    @contextlib.contextmanager
    def open_transaction(self) -> Iterator[None]:
        """Enters once the topic has records above its last stable offset."""
        self.until("a transaction is open", lambda: any(map(leads_open_transaction, self.cluster.nodes)))
        yield

    @contextlib.contextmanager
    def blocked(self, session: Session, table: str) -> Iterator[None]:
        """Locks a table, and enters once a sink waits to write to it."""
        session.run(f"BEGIN; LOCK TABLE {table} IN EXCLUSIVE MODE;")
        waiting = f"SELECT pid FROM pg_locks WHERE relation = '{table}'::regclass AND mode = 'RowExclusiveLock' AND NOT granted;"
        self.until(f"the sink waits for {table}", lambda: session.run(waiting))
        yield
        assert session.run(waiting), "the sink had nothing in flight"
        session.run("COMMIT;")


@pytest.fixture(scope="module")
def pipelines(request: pytest.FixtureRequest) -> Iterator[Pipelines]:
    """Starts the source connector too, because both sinks read its topic."""
    if why := postgres.missing() or (not (PLUGINS.exists() and PYICEBERG.exists()) and "`cargo dev test --all` installs the connectors and pyiceberg"):
        pytest.skip(why)
    with contextlib.ExitStack() as stack:
        it = Pipelines()
        stack.callback(lambda: it.cluster.end(keep=getattr(request.session, "some_failed", False)))
        it.cluster.start()
        (it.dir / "connect.yaml").write_text(SECURITY.block("acls:"))
        it.shell(SECURITY.block("ottla apply"))
        it.shell(SECURITY.block("sasl.jaas.config"))
        stack.enter_context(it.postgres.running(it.dir / "postgres.log", SOURCE.block("wal_level")))
        stack.enter_context(it.worker)
        it.create(SOURCE, "orders-source")
        it.shop = Shop(stack.enter_context(it.postgres.session("shop")))
        it.until("the snapshot is in the topic", lambda: len(records(it.cluster, TOPIC)) == len(it.shop.changes))
        yield it


def has_transaction_across_leaders(cluster: Cluster) -> bool:
    """A transaction's marker takes an offset, so records at adjacent offsets belong to one transaction."""
    found = sorted((it.partition(), it.offset(), it.leader_epoch()) for it in records(cluster, TOPIC))
    return any((partition, offset + 1) == after[:2] and epoch < after[2] for (partition, offset, epoch), after in itertools.pairwise(found))


def test_postgresql_to_a_topic(pipelines: Pipelines) -> None:
    cluster, shop = pipelines.cluster, pipelines.shop

    def delivered() -> int:
        return len(records(cluster, TOPIC))

    with shop.writing():
        pipelines.until("changes are streamed", lambda: delivered() > 20)
        # The transaction can commit just before each kill, in which case the round is repeated.
        for _ in range(4):
            for node in cluster.nodes:
                pipelines.kill_and_restart(node, delivered, pipelines.open_transaction())
            if has_transaction_across_leaders(cluster):
                break
        else:
            pytest.fail("no leader was killed in the middle of a transaction")
    pipelines.shell(FAILURES.block("/restart"))
    pipelines.drain(delivered)
    status = json.loads(pipelines.shell(FAILURES.block("expand=status")))["orders-source"]["status"]
    assert [task["state"] for task in status["tasks"]] == ["RUNNING"]
    events = [json.loads(line)["payload"] for line in pipelines.shell(SOURCE.block("ottla consume")).splitlines()]
    assert by_row([change_of(it["op"], it["after"] or it["before"]) for it in events]) == by_row(shop.changes)


def test_a_topic_to_postgresql(pipelines: Pipelines) -> None:
    shop = pipelines.shop
    pipelines.create(JDBC_SINK, "orders-copy")
    with pipelines.postgres.session("reporting") as copy:

        def delivered() -> int:
            # The guide's own rows do not have the number of a change in `cents`.
            return int(copy.run("SELECT coalesce(max(cents), 0) FROM orders WHERE id > 100;")[0])

        pipelines.until("the sink creates its table", lambda: copy.run("SELECT 1 FROM pg_tables WHERE tablename = 'orders';"))
        with shop.writing():
            for node in pipelines.cluster.nodes:
                pipelines.kill_and_restart(node, delivered, pipelines.blocked(copy, "orders"))
        pipelines.drain(delivered)
        pipelines.until("the sink has committed every record", lambda: is_consumed(pipelines.cluster, "connect-orders-copy"))
        assert rows(copy) == rows(shop.session)


def is_consumed(cluster: Cluster, group: str) -> bool:
    offsets = committed(cluster, group, TOPIC)
    return all(it.offset() < offsets.get(it.partition(), 0) for it in records(cluster, TOPIC))


def test_a_topic_to_iceberg(pipelines: Pipelines) -> None:
    shop = pipelines.shop
    pipelines.create(ICEBERG_SINK, "orders-lake", {"file:///var/lib/warehouse": (pipelines.dir / "warehouse").as_uri()})
    with pipelines.postgres.session("catalog") as catalog:

        def delivered() -> int:
            """Reads the table's row count from its metadata, which is much cheaper than starting pyiceberg."""
            locations = catalog.run("SELECT metadata_location FROM iceberg_tables;")
            snapshots = [snapshot for it in locations for snapshot in json.loads(Path.from_uri(it).read_text())["snapshots"]]
            return max((int(it["summary"]["total-records"]) for it in snapshots), default=0)

        pipelines.until("the sink creates its catalog", lambda: catalog.run("SELECT 1 FROM pg_tables WHERE tablename = 'iceberg_tables';"))
        with shop.writing():
            pipelines.until("the sink commits", delivered)
            for node in pipelines.cluster.nodes:
                pipelines.kill_and_restart(node, delivered, pipelines.blocked(catalog, "iceberg_tables"))
        pipelines.drain(delivered)
    printed = pipelines.run(PYICEBERG, "-c", ICEBERG_SINK.block("SqlCatalog", {"5432": pipelines.postgres.port}))
    assert by_row([change_of(it["__op"], it) for it in map(json.loads, printed.splitlines())]) == by_row(shop.changes)
