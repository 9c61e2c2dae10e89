"""Health warns of what will become an outage, and every finding is a metric."""
import json
import re
import subprocess
from pathlib import Path

import pytest

from rig import places
from rig.admin import create_coordinator_topics, create_topics
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.diagnosis import route_codes, until_diagnosed, until_shown
from rig.identities import CertificateAuthority
from rig.load import fill
from rig.network import Network
from rig.prometheus import enable_http, node_get, samples, scraped
from rig.wait import until
from test_cli_resources import Cli
from test_health_trial import health

pytestmark = pytest.mark.ottla_only("it has no HTTP listener")


def monitored(cluster: Cluster) -> Cli:
    for node in cluster.nodes:
        enable_http(node)
    cluster.start()
    return Cli("-b", cluster.node(1).bootstrap)


def metric_codes(node: Broker, **labels: str) -> set[str] | None:
    series = samples(node_get(node, "/metrics").body, "ottla_health_findings", **labels)
    return {it["code"] for it, value in series if value} if series else None


def silence(cli: Cli, entries: str, status: int = 0) -> subprocess.CompletedProcess[str]:
    return cli.run("configs", "set", "--broker-defaults", "--append", f"health.silenced.warnings={entries}", status=status)


def test_a_default_node_has_no_warning(tmp_path: Path) -> None:
    port, log = free_port(), tmp_path / "node.log"
    listeners = f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{(controller := free_port())}"
    overrides = [listeners, f"controller.quorum.voters=1@127.0.0.1:{controller}", "http.listener=", "rest.listener=", "schema.registry.listener="]
    with open(log, "wb") as out:
        node = subprocess.Popen([places.OTTLA, "start", "-d", tmp_path / "data", *(f"-o{it}" for it in overrides)], stdout=out, stderr=out, env={})
    try:
        until("the node runs", lambda: "RECOVERY to RUNNING" in log.read_text())
        cli = Cli("-b", f"127.0.0.1:{port}")
        cli.run("topics", "create", "orders")
        cli.run("configs", "set", "--broker-defaults", "acks.all.durability=fsync")
        assert health(cli) == ("healthy", {})
    finally:
        node.kill()
        node.wait()


def test_risks_are_warnings_in_every_view_until_they_are_resolved_or_silenced(ends) -> None:
    cluster = ends(Cluster("warnings", controllers=1, properties={"offsets.topic.replication.factor": 1}))
    first, second, third = cluster.nodes
    first.properties |= {"broker.rack": "a", "num.partitoins": 3}
    second.properties |= {"num.io.threads": 16}
    third.properties |= {"log.retention.hours": 1}
    cli = monitored(cluster)
    create_coordinator_topics(first)
    create_topics(cluster, *(f"scratch-{number}" for number in range(25)), replicas=1)
    create_topics(cluster, "strict", replicas=3, config={"min.insync.replicas": "3"})
    create_topics(cluster, "safe", replicas=3)
    codes = {"TOPICS_AT_RISK", "RACKS_INCOMPLETE", "SETTINGS_DIFFER", "SETTING_IGNORED"}
    assert until_diagnosed(first, *codes) == codes
    assert metric_codes(first) is None, "nothing is checked before the first scrape"
    until("the metric has the warnings", lambda: metric_codes(first) == codes)

    silence(cli, "TOPICS_AT_RISK:scratch-*")
    until("the other topics are named", lambda: "strict" in health(cli)[1]["TOPICS_AT_RISK"])
    status, found = health(cli)
    assert status == "healthy"
    assert found["TOPICS_AT_RISK"].splitlines() == ["__consumer_offsets has one replica", "strict needs all 3 replicas for min.insync.replicas"]
    assert found["RACKS_INCOMPLETE"] == "no broker.rack on brokers [2,3]"
    assert found["SETTINGS_DIFFER"] == "log.retention.ms (or .minutes, .hours) differs between nodes [1,2] and [3]"
    ignored = r"broker 1: num.partitoins has no effect. Did you mean num.partitions\?\nbroker 2: num.io.threads has no effect: .*"
    assert re.fullmatch(ignored, found["SETTING_IGNORED"])

    assert "cannot be silenced" in silence(cli, "OFFLINE_PARTITIONS", status=1).stderr
    assert "not the code" in silence(cli, "RACKS", status=1).stderr
    silence(cli, "RACKS_INCOMPLETE,SETTING_IGNORED:num.partitoins,SETTING_IGNORED:num.io.threads")
    cli.run("configs", "set", "--broker-defaults", "log.retention.ms=86400000")
    until_shown(first, "broker 3: log.retention.hours has no effect: log.retention.ms overrides it")
    silence(cli, "SETTING_IGNORED:log.retention.hours")
    cli.run("configs", "delete", "--topic", "strict", "min.insync.replicas", "--yes")
    assert until_diagnosed(first, without=codes - {"TOPICS_AT_RISK"}) == {"TOPICS_AT_RISK"}
    for node in (second, third):
        node.stop()
        node.properties["broker.rack"] = "a"
        node.write_config()
        node.start()
    cli.run("topics", "alter", "__consumer_offsets", "--replication-factor", 3, "--yes")
    until_diagnosed(first, without=codes)

    cli.run("configs", "set", "--broker-defaults", "min.insync.replicas=1")
    until_shown(first, "broker 3: min.insync.replicas has no effect: a dynamic setting overrides it")
    second.stop()
    second.start()
    assert "Configuration min.insync.replicas has no effect" in second.since_start()


def test_a_dedicated_controller_is_compared_and_a_decommissioned_broker_is_named(ends) -> None:
    cluster = ends(Cluster("dedicated", controllers=1, properties={"default.replication.factor": 1, "min.insync.replicas": 1}))
    controller, broker, leaving = cluster.nodes
    controller.properties |= {"process.roles": "controller", "listeners": f"CONTROLLER://{controller.host}:{controller.controller_port}",
                              "advertised.listeners": None, "unclean.leader.election.enable": "true", "num.partitions": 7}
    for node in cluster.nodes:
        enable_http(node)
    controller.launch()
    cluster.start()
    cli = Cli("-b", broker.bootstrap)
    until("the controller's setting is compared",
          lambda: health(cli)[1].get("SETTINGS_DIFFER") == "unclean.leader.election.enable differs between nodes [1] and [2,3]")

    cli.run("cluster", "decommission", 3, "--yes")
    until("its lease has expired", lambda: "Fencing broker 3" in controller.since_start())
    assert route_codes(leaving) == {"BROKER_UNREGISTERED"}


@pytest.mark.disks
@pytest.mark.parametrize(("free_megabytes", "evidence"), [(20, r"is 9\d% full"), (100, r"is [67]\d% full with .* at its present growth")])
def test_a_disk_is_reported_before_it_is_full(ends, free_megabytes: int, evidence: str) -> None:
    cluster = ends(Cluster("filling", nodes=1, controllers=1, disks=1, megabytes=300))
    node, disk = cluster.node(1), cluster.node(1).disks[0]
    cli = monitored(cluster)
    assert health(cli) == ("healthy", {})
    disk.fill(leave=free_megabytes << 20)
    assert until_diagnosed(node, "DISK_NEARLY_FULL") == {"DISK_NEARLY_FULL"}
    status, found = health(cli)
    assert status == "healthy" and re.match(f"broker 1: {re.escape(str(disk.path))} {evidence}", found["DISK_NEARLY_FULL"]), found
    silence(cli, f"DISK_NEARLY_FULL:{disk.path}")
    until_diagnosed(node, without=["DISK_NEARLY_FULL"])


@pytest.mark.disks
def test_filling_a_new_broker_is_no_growth(ends) -> None:
    cluster = ends(Cluster("new-broker", nodes=2, controllers=1, disks=1, megabytes=300))
    cli, new = monitored(cluster), cluster.node(2)
    [free] = until("the disk is measured", lambda: scraped(new, "ottla_disk_free_bytes"))
    create_topics(cluster, "orders", assignment=[[1]])
    fill(cluster, "orders", ["x" * 500_000] * 200)
    cli.run("topics", "alter", "orders", "--replication-factor", 2, "--yes")
    until("the new broker has measured its disk", lambda: max(scraped(new, "ottla_disk_free_bytes")) < free - 90_000_000)
    assert "broker 2" not in health(cli)[1].get("DISK_NEARLY_FULL", "")


@pytest.mark.disks
def test_a_move_between_log_directories_is_no_growth(ends, tmp_path: Path) -> None:
    cluster = ends(Cluster("dir-move", nodes=1, controllers=1, disks=2, megabytes=300))
    cli, node = monitored(cluster), cluster.node(1)
    create_topics(cluster, "orders")
    fill(cluster, "orders", ["x" * 500_000] * 200)
    [target] = [str(it.path) for it in node.disks if not (it.path / "orders-0").exists()]

    def free() -> float:
        lines = [it for it in samples(node_get(node, "/metrics").body, "ottla_disk_free_bytes") if target in it[0].values()]
        return lines[0][1] if lines else 0

    before = until("the disk is measured", free)
    (tmp_path / "plan.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1], "log_dirs": [target]}]}))
    move = ["kafka-reassign-partitions", "--bootstrap-server", node.bootstrap, "--execute", "--reassignment-json-file", tmp_path / "plan.json"]
    subprocess.run([*move, "--replica-alter-log-dirs-throttle", "10000000"], executable=places.OTTLA, check=True)
    until("the copy is measured", lambda: free() < before - 90_000_000)
    assert target not in health(cli)[1].get("DISK_NEARLY_FULL", "")


def test_a_node_with_an_expired_certificate_is_not_safe_to_stop(new_broker, tmp_path: Path) -> None:
    node, ca, listener = new_broker("expired", start=False), CertificateAuthority(tmp_path, "ca"), f",SSL://127.0.0.1:{free_port()}"
    for key, more in {"listeners": listener, "advertised.listeners": listener, "listener.security.protocol.map": ",SSL:SSL"}.items():
        node.properties[key] += more
    node.properties |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": ca.issue("node.pem", "node", "IP:127.0.0.1", expired=True)}
    enable_http(node)
    node.start()
    assert node_get(node, "/health/safe-to-stop").codes() == ["certificate_expired"]
    ca.issue("renewed.pem", "node", "IP:127.0.0.1").replace(tmp_path / "node.pem")
    until("the renewed certificate is loaded", lambda: node_get(node, "/health/safe-to-stop").status == 200)


@pytest.mark.network
def test_a_firewalled_leader_is_a_problem_in_the_metric(ends) -> None:
    network = Network()
    with network.clients():
        cluster = Cluster("firewalled", network=network)
        try:
            for node in cluster.nodes:
                node.properties["http.listener"] = f"{node.host}:{free_port()}"
                node.write_config()
            cluster.start()
            create_topics(cluster, "orders", assignment=[[3, 1, 2]])
            network.cut_ports([cluster.node(3).port])
            until("the metric has the problem", lambda: "BROKERS_UNREACHABLE" in (metric_codes(cluster.node(1), severity="problem") or ()))
        finally:
            cluster.end(keep=False)
    network.end()
