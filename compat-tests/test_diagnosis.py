"""`cluster health`, `explain cluster`, `/health/cluster` and the console agree, and name the cause."""
from concurrent.futures import ThreadPoolExecutor

import pytest
from rig.admin import create_topics
from rig.cluster import Cluster
from rig.diagnosis import command_codes, until_diagnosed, until_shown
from rig.load import fill
from rig.prometheus import enable_http, node_get
from rig.wait import until
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("it has no HTTP listener")


def start(cluster):
    for node in cluster.nodes:
        enable_http(node)
    cluster.start()
    return cluster.nodes


def test_a_lost_quorum_is_named_and_a_dead_broker_is_not_online(ends):
    cluster = ends(Cluster("diagnosis-quorum"))
    survivor, second, third = start(cluster)
    cli = Cli("-b", survivor.bootstrap)
    create_topics(cluster, "orders", assignment=[[1, 2, 3]])
    third.stop()
    until_diagnosed(survivor, "BROKERS_DOWN", "UNDER_REPLICATED", without=["NO_ACTIVE_CONTROLLER"])
    second.kill()
    until("the quorum is lost", lambda: "no_active_controller" in node_get(survivor, "/health/cluster").codes())
    with ThreadPoolExecutor() as pool:
        partition = pool.submit(cli.run, "explain", "partition", "orders-0", status=3)
        overview = pool.submit(node_get, survivor, "/console")
        until_diagnosed(survivor, "NO_ACTIVE_CONTROLLER", "BROKERS_UNREACHABLE", "STALE_METADATA")
    assert "NO_ACTIVE_CONTROLLER" in partition.result().stdout and "writes still work" not in partition.result().stdout
    assert [overview.result().body.count(state) for state in (b">Online<", b">Unreachable<", b">Fenced<")] == [1, 1, 1]


def test_corruption_and_a_stray_log_on_another_broker_are_named(ends):
    cluster = ends(Cluster("diagnosis-corrupt", nodes=2, controllers=1))
    first, second = start(cluster)
    cli = Cli("-b", first.bootstrap)
    create_topics(cluster, "orders", assignment=[[2]])
    assert until_diagnosed(first, "TOPICS_AT_RISK", without=["BROKERS_DOWN", "NO_ACTIVE_CONTROLLER"]) == {"TOPICS_AT_RISK"}
    for _ in range(3):
        cli.run("produce", "orders", stdin="x" * 200 + "\n")
    second.stop()
    with (second.data / "orders-0" / f"{0:020}.log").open("r+b") as segment:
        segment.seek(100)
        segment.write(b"ZZZZ")
    (second.data / f"old-0.{'0' * 32}-stray").mkdir()
    second.start()

    def is_detected():
        cli.run("consume", "orders", "-e", "--api-timeout-ms", 500, status=None)
        return "REPLICA_CORRUPT" in command_codes(first, "explain", "partition", "orders-0")

    until("a read finds the corruption", is_detected)
    until_diagnosed(first, "ONLY_REPLICA_CORRUPT", "STRAY_LOGS")
    assert "orders-0" in cli.run("cluster", "health", status=1).stdout and b"orders-0" in node_get(first, "/health/cluster").body


def test_balancing_is_advised_and_its_pause_is_named_without_changing_the_status(ends):
    properties = {"cluster.balance.interval.ms": 200, "health.silenced.warnings": "TOPICS_AT_RISK:orders"}
    cluster = ends(Cluster("diagnosis-balance", nodes=2, controllers=1, properties=properties))
    first, second = start(cluster)
    cli = Cli("-b", second.bootstrap)
    create_topics(cluster, "orders", assignment=[[1]] * 4)
    fill(cluster, "orders", [bytes(100_000)] * 480, partitions=4)
    assert until_diagnosed(second, "BALANCE_ADVISED") == {"BALANCE_ADVISED"}
    until_shown(second, r"moving 2 partitions \(22\.\d MiB\)", "bytes from 2.00 to 1.00", "ottla cluster balance")
    assert node_get(second, "/health/cluster").json()["status"] == "healthy" and "The cluster is healthy." in cli.run("cluster", "health").stdout

    cli.run("configs", "set", "--topic", "orders", "follower.replication.throttled.replicas=*")
    cli.run("configs", "set", "--broker", 2, "follower.replication.throttled.rate=1")
    cli.run("reassign", "start", "orders", "-p", 0, "-r", 2, "--yes")
    cli.run("configs", "set", "--broker-defaults", "cluster.balance.mode=on")
    assert until_diagnosed(second, "BALANCE_PAUSED", without=["BALANCE_ADVISED"]) == {"BALANCE_PAUSED"}
    until_shown(second, "Balancing is paused", "reassignment")
    assert node_get(first, "/health/cluster").json()["status"] == "healthy"
    assert "The cluster is unhealthy" not in first.since_start()
