"""The single clusters of docs/guides/data-centres.md, with the guide's settings, on links with a round trip of 40 ms."""
import json
import re
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from rig import places, seeds, stalls
from rig.admin import create_coordinator_topics, create_topics
from rig.cli import cli, command, result
from rig.cluster import Cluster
from rig.load import Load, check, records
from rig.logins import Login
from rig.network import Network
from rig.producers import JavaProducer
from rig.wait import until

pytestmark = [pytest.mark.network, pytest.mark.ottla_only("Kafka has no min.insync.racks"), pytest.mark.exclusive("clients must resume within 15 s")]

GUIDE = (places.PACKAGE / "docs/guides/data-centres.md").read_text()
DELAY = {"delay": 0.02}
RESUME_SECONDS = 15
SITES = {"site-a": [1, 4], "site-b": [2, 5]}
WITNESS = 3
# The guide tells clients to time out sooner than by default.
CLIENT = {"socket.timeout.ms": 2000, "socket.connection.setup.timeout.ms": 1000, "reconnect.backoff.max.ms": 200, "log_level": 0}


def settings_of(section: str) -> dict[str, str]:
    block = re.search(rf"## {section}\n.*?```properties\n(.*?)```", GUIDE, re.DOTALL)
    assert block
    return dict(line.split("=", 1) for line in block[1].splitlines())


def findings(cluster: Cluster, line: str = "explain cluster") -> dict[str, str]:
    done = subprocess.run(command(cluster, f"{line} --json"), capture_output=True, text=True, timeout=90, check=False)
    return {it["code"]: json.dumps(it) for it in json.loads(done.stdout)["findings"]} if done.stdout else {"": done.stderr}


class Sites(Cluster):
    def __init__(self, network: Network) -> None:
        super().__init__("sites", 5, settings_of("Two sites and a witness"), network=network)
        for rack, ids in SITES.items():
            for node in map(self.node, ids):
                node.properties["broker.rack"] = rack
                node.write_config()
        witness = self.node(WITNESS)
        witness.properties |= {
            "process.roles": "controller", "listeners": f"CONTROLLER://{witness.host}:{witness.controller_port}", "advertised.listeners": None,
        }
        witness.write_config()
        self.serving = list(SITES)
        self.restore_links()

    @property
    def bootstrap(self) -> str:
        return ",".join(node.bootstrap for node in self.brokers())

    def brokers(self) -> list[Any]:
        return [self.node(it) for site in self.serving for it in SITES[site]]

    def metadata(self, topic: str | None = None, nodes: Any = None) -> Any:
        return super().metadata(topic, nodes or self.brokers())

    def restore_links(self) -> None:
        self.serving = list(SITES)
        self.network.heal()
        for one, other in [("site-a", "site-b"), ("site-a", None), ("site-b", None)]:
            self.network.between(SITES[one], SITES[other] if other else [WITNESS], DELAY)

    def lose(self, site: str) -> None:
        """The machines vanish, so no connection is refused."""
        self.network.between(SITES[site], self.network.hosts, {"cut": True})
        for node in map(self.node, SITES[site]):
            node.kill()

    def until_whole(self) -> None:
        until("the cluster has no problem", lambda: "HEALTHY" in findings(self), 180, every=0.5)

    def move_controller(self, to: int) -> None:
        def is_there() -> bool:
            active = self.active_controller()
            if active is not self.node(to):
                active.stop()
                self.start()
                self.until_whole()
            return self.active_controller() is self.node(to)

        until(f"node {to} is the active controller", is_there, 300)

    def leaders(self) -> set[int]:
        return {it.leader for topic in self.metadata().topics.values() for it in topic.partitions.values()}


class Transactions:
    """Writes a record and commits a group's offset in one transaction, again and again."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.topic, self.stopping = topic, threading.Event()
        self.times: list[float] = []
        self.error: KafkaException | None = None
        config = {"bootstrap.servers": cluster.bootstrap, **CLIENT}
        self.consumer = Consumer({"group.id": topic, **config})
        self.producer = Producer({"transactional.id": topic, "request.timeout.ms": 2000, **config})
        self.producer.init_transactions(60)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(0.05):
                self.producer.begin_transaction()
                self.producer.produce(self.topic, str(len(self.times)))
                offsets = [TopicPartition(self.topic, 0, len(self.times) + 1)]
                self.producer.send_offsets_to_transaction(offsets, self.consumer.consumer_group_metadata(), 60)
                self.producer.commit_transaction(60)
                self.times.append(stalls.now())
        except KafkaException as error:
            self.error = error

    def goes_on(self) -> None:
        count = len(self.times)
        until("transactions commit", lambda: self.error or len(self.times) > count + 1)
        assert not self.error

    def gap(self) -> float:
        return max(map(stalls.between, self.times, self.times[1:], strict=False))

    def end(self, cluster: Cluster) -> None:
        self.stopping.set()
        self.thread.join()
        assert not self.error
        self.consumer.close()
        # The first consumer has sent no request, so it may not have noticed that its coordinator is gone.
        reader = Consumer({"group.id": self.topic, "bootstrap.servers": cluster.bootstrap, **CLIENT})
        assert reader.committed([TopicPartition(self.topic, 0)], 30)[0].offset == len(self.times)
        reader.close()
        assert [int(it.value()) for it in records(cluster, self.topic)] == list(range(len(self.times)))


@pytest.fixture
def sites(ends: Callable[[Any], Any]) -> Iterator[Sites]:
    network = Network(5, seeds.derive(0))
    with network.clients():
        cluster = ends(Sites(network))
        cluster.start()
        [preference] = re.findall(r"ottla (configs set --broker-defaults cluster.balance.leader.rack=\S+)", GUIDE)
        cli(cluster, preference)
        create_topics(cluster, "orders", "ledger", replicas=4)
        create_coordinator_topics(cluster.node(1))
        cluster.until_whole()
        yield cluster
    network.end()


def long(*values: Any) -> Any:
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize(("lost", "controller"), [
    ("link", 2), ("site-a", 1), long("link", 1), long("link", WITNESS), long("site-a", 2), long("site-a", WITNESS),
    long("site-b", 1), long("site-b", 2), long("site-b", WITNESS),
])
def test_two_sites_resume_unattended(sites: Sites, lost: str, controller: int) -> None:
    sites.move_controller(controller)
    cli(sites, "cluster balance --yes")
    load, transactions = Load(sites, "orders", **CLIENT), Transactions(sites, "ledger")
    load.goes_on()
    transactions.goes_on()
    survivor = "site-b" if lost == "site-a" else "site-a"
    if lost == "link":
        sites.network.between(*SITES.values(), {"cut": True})
    else:
        sites.lose(lost)
    sites.serving = [survivor]
    until(f"{survivor} leads everything", lambda: sites.leaders() <= set(SITES[survivor]))
    load.goes_on()
    transactions.goes_on()
    print(f"gaps: writes {load.gap():.1f} s, transactions {transactions.gap():.1f} s")
    assert max(load.gap(), transactions.gap()) < RESUME_SECONDS
    until("health reports the waiver", lambda: "is out of service" in findings(sites).get("RACK_OUT_OF_SERVICE", ""))
    acknowledged = load.end()
    transactions.end(sites)
    check(sites, "orders", acknowledged)

    sites.restore_links()
    sites.start()
    sites.until_whole()
    # The site that has returned has every record too.
    for node in map(sites.node, SITES[survivor]):
        node.kill()
    sites.serving = [it for it in SITES if it != survivor]
    until("the other site leads everything", lambda: sites.leaders() <= set(SITES[sites.serving[0]]))
    check(sites, "orders", acknowledged)


@pytest.mark.java
@pytest.mark.long
def test_java_producers_with_the_guides_settings_leave_a_silent_site(sites: Sites) -> None:
    """With their defaults, most of them would retry the two lost leaders for five minutes."""
    create_topics(sites, "spread", assignment=[[1, 4, 2, 5], [4, 1, 5, 2]])
    producers = [JavaProducer(f"java-{it}", "spread", Login(sites.bootstrap), sites.dir, settings_of("Clients")) for it in range(3)]
    for producer in producers:
        producer.until_written_beyond({0: 0, 1: 0})
    sites.lose("site-a")
    sites.serving = ["site-b"]
    until("site-b leads everything", lambda: sites.leaders() <= set(SITES["site-b"]))
    counts = [len(it.acknowledged) for it in producers]
    until("every producer has resumed", lambda: all(len(it.acknowledged) > count for it, count in zip(producers, counts, strict=True)), 60)
    for producer in producers:
        producer.close()
    assert sorted(it.value().decode() for it in records(sites, "spread")) == sorted(value for it in producers for value in it.acknowledged)


def test_a_partition_without_a_replica_in_the_other_site_rejects_writes_and_says_why(sites: Sites) -> None:
    create_topics(sites, "misplaced", assignment=[SITES["site-a"]])
    create_topics(sites, "thin", assignment=[[1, 2, 4]])
    failures: list[Any] = []
    producer = Producer({"bootstrap.servers": sites.bootstrap, "retries": 0, **CLIENT})
    producer.produce("misplaced", "x", on_delivery=lambda error, _: failures.append(error))
    assert producer.flush(30) == 0
    assert failures[0].name() == "NOT_ENOUGH_REPLICAS"
    health = findings(sites)
    assert "misplaced-0" in health["UNDER_MIN_RACKS"]
    assert "thin " in health["TOPICS_AT_RISK"]
    assert "UNDER_MIN_RACKS" in findings(sites, "explain partition misplaced-0")
    assert "UNDER_MIN_RACKS" in findings(sites, "explain topic misplaced")

    cli(sites, "configs set --topic misplaced min.insync.racks=1")
    cli(sites, "produce misplaced", "x\n")
    assert "only 2 different values" in cli(sites, "configs set --topic orders min.insync.racks=3", status=1).stderr
    assert "set it to 1" in cli(sites, "configs delete --broker-defaults min.insync.racks --yes").stderr


@pytest.mark.long
def test_a_site_is_stopped_for_maintenance_and_a_missing_witness_is_reported(sites: Sites) -> None:
    assert "NO_WITNESS" not in findings(sites)
    stopped = [sites.node(it) for it in SITES["site-b"]]
    sites.serving = ["site-a"]
    with ThreadPoolExecutor() as pool:
        assert [status for status, *_ in pool.map(lambda it: it.stop(), stopped)] == [0, 0]
    cli(sites, "produce orders", "x\n")
    sites.restore_links()
    sites.start()
    sites.until_whole()
    cli(sites, f"cluster controllers remove {WITNESS} --yes")
    until("health warns", lambda: "only the voters" in findings(sites).get("NO_WITNESS", ""))


def test_three_zones_lose_one_and_read_locally(ends: Callable[[Any], Any]) -> None:
    network = Network(3, seeds.derive(0))
    with network.clients():
        cluster = ends(Cluster("zones", 3, settings_of("Three zones"), network=network))
        for number, node in enumerate(cluster.nodes, 1):
            node.properties["broker.rack"] = f"zone-{number}"
            node.write_config()
        network.worsen(**DELAY)
        cluster.start()
        cli(cluster, "configs set --broker-defaults cluster.balance.leader.rack=zone-1")
        create_topics(cluster, "orders", replicas=3)
        assert result(cluster, "topics describe orders")["topics"][0]["partitions"][0]["leader"] == 1
        load, sources = Load(cluster, "orders", **CLIENT), []

        def note_source(statistics: str) -> None:
            sources.extend(topic["partitions"]["0"]["broker"] for topic in json.loads(statistics)["topics"].values() if "0" in topic["partitions"])

        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "local", "client.rack": "zone-3",
                             "statistics.interval.ms": 100, "stats_cb": note_source, **CLIENT})
        consumer.assign([TopicPartition("orders", 0, 0)])
        until("the consumer reads in its own zone", lambda: consumer.consume(100, 0.2) and sources[-1:] == [3])
        network.cut(1, clients=True)
        cluster.node(1).kill()
        load.goes_on()
        assert load.gap() < RESUME_SECONDS
        consumer.close()
        acknowledged = load.end()
        check(cluster, "orders", acknowledged)
    network.end()
