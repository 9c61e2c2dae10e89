"""The state of the rehearsal, and the procedures of the manual that several stages follow."""
import contextlib
import json
import random
import shutil
import signal
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from ..cli import Background
from ..network import Network
from ..wait import until
from .access import MemberProducer, check_groups
from .checkers import LossWindow
from .health import NO_RESPONSE, HealthWatch
from .machines import Node, Operator
from .manual import Section, parse_properties
from .workloads import Applications, Connection, NumberProducer

# A check that overlaps the moment at which a node stops or starts can report these too.
IN_TRANSITION = {"BROKERS_UNREACHABLE", "INCOMPLETE"}


def cluster_guide(title: str) -> Section:
    return Section("guides/cluster", title)


class Team:
    def __init__(self, scratch: Path, network: Network, binary: Path, rng: random.Random, ends: Callable[[Any], Any]) -> None:
        self.scratch, self.network, self.rng, self.ends = scratch, network, rng, ends
        self.operator = Operator(scratch / "first", binary)
        self.health, self.apps = HealthWatch(self.operator, {}), Applications(scratch, rng)
        # What the stages have added to the file of every node, in order.
        self.added_settings: dict[str, object] = {}
        self.backup: Background | None = None
        # The producer whose rights come from a group of users, once there are such groups.
        self.member: MemberProducer | None = None

    def end(self) -> None:
        self.health.stop()
        for client in self.apps.all:
            client.kill()
        if self.backup:
            self.backup.process.kill()
            self.backup.process.wait()

    def shuffled(self, nodes: list[Node] | None = None) -> list[Node]:
        return self.rng.sample(nodes or self.operator.nodes, len(nodes or self.operator.nodes))

    def new_node(self, number: int, host: int) -> Node:
        node = Node(self.network, number, host)
        self.ends(node)
        return node

    def cluster_id(self) -> dict[str, str]:
        return {"ID": self.operator.query(cluster_guide("Cluster id").line("ottla cluster describe").removeprefix("ottla "))["cluster_id"]}

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            self.operator.launch(node, cluster_guide("Three nodes").line("ottla start"))
        for node in nodes:
            node.until_ready()

    def rolling_restart(self, change: Callable[[Node], None], nodes: list[Node] | None = None) -> None:
        guide, operator = cluster_guide("Rolling restart"), self.operator
        warnings = guide.codes() & {"SETTINGS_DIFFER"}
        # The only node takes everything down with it.
        outage = {NO_RESPONSE, "OFFLINE_PARTITIONS", "TRIAL_FAILED"} if len(operator.nodes) == 1 else set()
        with self.health.expecting(warnings):
            for node in self.shuffled(nodes):
                operator.repeat(guide.line("safe-to-stop"), node)
                with self.health.expecting(guide.codes() | IN_TRANSITION | outage):
                    assert node.stop(60)[0] == 0, node.tail()
                    if not outage and node.is_broker and self.rng.random() < 0.5:
                        self.health.until_named("BROKERS_DOWN", f"broker {node.number}")
                        self.apps.until_progress()
                    change(node)
                    self.start(node)
                    operator.repeat(guide.line("in-sync"), node)
                    operator.repeat(guide.line("ottla cluster health"))
                self.apps.until_progress()

    def roll_out(self, settings: Mapping[str, object]) -> None:
        self.added_settings |= settings
        self.rolling_restart(lambda node: node.configure(settings))

    @contextlib.contextmanager
    def crashing(self, nodes: list[Node]) -> Iterator[None]:
        """The block kills these nodes. Their partitions may lose the acks=1 records above the high watermark, and no other."""
        producer = self.apps.clicks
        # A health check that has had a node's report, and then loses the node, reports TRIAL_FAILED. Only a check that begins after the crash
        # can name the cause, so none runs during the block.
        with self.health.lock:
            [topic] = self.operator.query(f"topics describe {producer.topic}")["topics"]
            yield
        assert not any(node.alive() for node in nodes)
        led = [it for it in topic["partitions"] if it["leader"] in [node.number for node in nodes]]
        producer.windows += [LossWindow(it["partition"], it["end_offset"], producer.sent) for it in led]

    def write_profile(self, operator: Operator, user: str) -> Path:
        operator.run(Section("security", "4. Add an application").block("cat > admin.properties", {"admin": user}))
        return Path(shutil.copy(operator.home / f"{user}.properties", operator.profile(user)))

    def connection(self, operator: Operator | None = None) -> Connection:
        """The applications' settings, from the files that the security guide writes."""
        operator = operator or self.operator
        user, librdkafka, java = operator.application, {}, {}
        if user:
            librdkafka, java = (parse_properties((operator.home / f"{user}.{it}").read_text()) for it in ("conf", "properties"))
            del librdkafka["bootstrap.servers"]
        hosts = [node.host for node in operator.brokers if node.alive()]
        passwords = {it.stem: it.read_text().strip() for it in operator.home.glob("*.password")}
        return Connection(operator.bootstrap, [f"http{'s' * bool(user)}://{host}:8081" for host in hosts], librdkafka, java, hosts, passwords)

    def add_producer(self, producer: NumberProducer) -> None:
        self.apps.producers.append(producer)
        producer.start(self.connection())

    def add_super_users(self, *numbers: int) -> None:
        """Adds the principals of these nodes to the settings of the next rolling restart."""
        self.added_settings["super.users"] = ";".join([str(self.added_settings["super.users"]), *(f"User:CN=node-{it}" for it in numbers)])

    def write_client_settings(self, operator: Operator, user: str) -> None:
        operator.run(Section("security", "5. Connect").block("cat > shop.conf", {"shop": user, "localhost:9092": operator.bootstrap}))
        self.write_profile(operator, user)
        operator.application = user

    def create_user(self, operator: Operator, user: str) -> None:
        operator.run(Section("security", "Restart 1: open the secure listeners").block("ottla users set", {"admin shop": user}))

    def grant_application(self, user: str) -> None:
        guide = Section("security", "Restart 3: close the plaintext listeners and enable the authorizer")
        self.operator.run(guide.block("ottla acls add", {"User:shop": f"User:{user}"}))

    def start_backup(self) -> None:
        self.backup = self.operator.background(Section("guides/backup", "Back up").line("backup create", {"1m": "5s"}), "backup")

    def stop_backup(self) -> None:
        assert self.backup
        self.backup.finish(after=signal.SIGTERM)
        self.backup = None

    def points(self) -> list[dict[str, str]]:
        done = self.operator.attempt(Section("guides/backup", "Back up").line("backup list") + " --limit 0 --json", user="backup")
        return json.loads(done.stdout).get("points", [])

    def until_backed_up(self, points: int = 1) -> None:
        """The next point may have begun already, so it takes two to cover everything that is acknowledged now."""
        count = len(self.points())
        until("the backup adds a point", lambda: len(self.points()) >= count + points, 120, every=0.25)

    def check(self) -> None:
        """Every client makes progress, and the cluster has exactly what they were told."""
        self.apps.until_progress()
        self.apps.check(self.connection())
        if self.member:
            check_groups(self.operator)
        if self.backup:
            self.until_backed_up()
        self.health.check()
        for node in self.operator.nodes:
            assert "panicked" not in node.log.read_text(errors="replace"), node.tail()
