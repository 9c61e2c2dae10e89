"""Follows the mirroring guide with Kafka 2.8 as the source, which runs with ZooKeeper and has no topic ids in Fetch."""
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from rig import places
from rig.admin import committed
from rig.broker import START_SECONDS, Broker, free_port
from rig.mirroring import QUICK_REFRESH, Guide, Site
from rig.process import DIES_WITH_US
from rig.wait import until

pytestmark = pytest.mark.skipif(not places.OLDEST_KAFKA_CLASSPATH.exists(), reason="Kafka 2.8 is not installed (`cargo dev test --all` installs it)")
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


def java(main: str, config: Path) -> list[str]:
    classpath = places.OLDEST_KAFKA_CLASSPATH.read_text().strip()
    return [places.java(), "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classpath, main, str(config)]


class ZooKeeperBroker(Broker):
    def __init__(self, zookeeper: str) -> None:
        kraft = dict.fromkeys(["process.roles", "node.id", "controller.quorum.voters", "controller.listener.names"])
        super().__init__("oldest", {**kraft, "broker.id": 1, "zookeeper.connect": zookeeper, "zookeeper.connection.timeout.ms": 120_000}, "kafka")
        self.properties["listeners"] = self.properties["advertised.listeners"]
        self.write_config()

    def format(self, release: str | None = None) -> None:
        """A broker with ZooKeeper formats its own directory."""

    def start(self, command: list[str] | None = None) -> None:
        self.launch(command or java("kafka.Kafka", self.config))
        until("Kafka starts", lambda: "[KafkaServer id=1] started" in self.since_start() or not self.alive(), START_SECONDS["kafka"])
        assert self.alive(), self.tail()


@pytest.fixture
def kafka(tmp_path: Path, ends: Callable[[Broker], Broker]) -> Iterator[Site]:
    port, config = free_port(), tmp_path / "zookeeper.properties"
    config.write_text(f"dataDir={tmp_path}/zookeeper\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\n")
    with subprocess.Popen([*DIES_WITH_US, *java("org.apache.zookeeper.server.ZooKeeperServerMain", config)]) as zookeeper:
        try:
            broker = ends(ZooKeeperBroker(f"127.0.0.1:{port}"))
            broker.start()
            yield Site(broker)
        finally:
            zookeeper.kill()


def test_a_copy_from_kafka_2_8(kafka: Site, new_broker: Callable[..., Broker], tmp_path: Path) -> None:
    ottla = Site(new_broker("from-oldest", QUICK_REFRESH))
    kafka.run("topics create orders other -c retention.ms=123456789")
    for codec in CODECS:
        kafka.run(f"produce orders --compression {codec}", f"{codec}\n" * 100)
    kafka.begin_transaction("orders", "aborted").abort_transaction(60)
    kafka.begin_transaction("orders", "committed").commit_transaction(60)
    kafka.until_bounds("orders", 0, 504)
    kafka.run("topics delete-records orders --before-offset 50 --yes")
    kafka.commit("billing", "orders", 120, epoch=0)

    (tmp_path / "source.properties").write_text("security.protocol=PLAINTEXT\n")
    guide = Guide("mirroring", ottla, {"site-a:9092": kafka.bootstrap, "source.properties": tmp_path / "source.properties"})
    guide.run("create")
    ottla.until_copy_of(kafka, "orders")
    ottla.until_committed("billing", 120)
    assert "123456789" in ottla.run("topics describe orders --json") and not ottla.partitions("other")
    assert "MIRRORING" in guide.run("list") and "billing" in guide.run("describe")
    assert "matches its source" in guide.run("verify")
    guide.run("alter")

    kafka.run("topics create orders-new orders-recreated")
    kafka.write("orders-recreated", "kept")
    for topic in ("orders-new", "orders-recreated"):
        ottla.until_copy_of(kafka, topic)
    kafka.run("topics alter orders-new --partitions 2")
    kafka.run("produce orders-new --partition 1", "added\n")
    ottla.until_copy_of(kafka, "orders-new")

    guide.run("pause")
    kafka.run("topics delete orders-recreated --yes")
    until("the topic is recreated", lambda: subprocess.run(kafka.command("topics create orders-recreated")).returncode == 0)
    kafka.write("orders-recreated", "other", "records")
    guide.run("resume")
    ottla.until_failed("standby", "orders-recreated", "SOURCE_RECREATED")
    assert ottla.values("orders-recreated") == ["kept"]
    ottla.run("mirror failover standby --topics orders-recreated --yes")

    ottla.run("mirror forward standby --topics orders")
    ottla.write("orders", "forwarded")
    kafka.commit("billing", "orders", 505)
    guide.run("promote", "--timeout 60s")
    assert ottla.batches("orders") == kafka.batches("orders") and committed(ottla, "billing") == {0: 505}
    guide.run("delete")
    assert not guide.remaining
    ottla.write("orders", "local")
    assert ottla.values("orders") == [it for it in CODECS for _ in range(100)][50:] + ["committed", "forwarded", "local"]
