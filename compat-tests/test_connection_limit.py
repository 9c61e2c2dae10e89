"""A broker that keeps clients out at max.connections is named as such, also by a command that cannot connect to it."""
import socket
from contextlib import ExitStack, contextmanager

import pytest

from rig.admin import create_topics
from rig.cluster import Cluster
from rig.prometheus import enable_http, node_get
from rig.wait import until
from test_explain import Explain, add_listener

pytestmark = pytest.mark.ottla_only("the health check is ottla's")

CODE, LIMIT = "CONNECTION_LIMIT_REACHED", 30


@contextmanager
def filled(node):
    with ExitStack() as connections:
        for _ in range(LIMIT + 1):
            connections.enter_context(socket.create_connection((node.host, node.port), 60))
        yield


@pytest.mark.parametrize("setting", ["max.connections", pytest.param("listener.name.plaintext.max.connections", marks=pytest.mark.long)])
def test_another_broker_relays_the_cause(ends, setting):
    """With the broker's limit, the brokers share the full listener. With the listener's limit, they have their own."""
    cluster = ends(Cluster("connection-limit", nodes=2, controllers=1))
    other, full = cluster.nodes
    full.properties[setting] = LIMIT
    for node in cluster.nodes:
        if setting != "max.connections":
            add_listener(node, "BROKERS")
            node.properties["inter.broker.listener.name"] = "BROKERS"
        enable_http(node)
    cluster.start()
    create_topics(cluster, "orders", assignment=[[2]])
    cli, cause = Explain("-b", other.bootstrap, "--api-timeout-ms", 3000), f" {setting} is {LIMIT}"
    with filled(full):
        until("the broker reports its limit", lambda: "Connection limit reached" in full.since_start())
        found = cli.findings("cluster")
        assert "broker 2: " in found[CODE] and cause in found[CODE] and "BROKERS_UNREACHABLE" not in found, found
        assert cause in cli.run("consume", "orders", status=1).stderr
        assert "max.connections" in Explain("-b", full.bootstrap, "--api-timeout-ms", 1000).run("topics", "list", status=None).stderr
        assert node_get(other, "/health/cluster").codes() == [CODE.lower()]
    until("the cluster is healthy", lambda: node_get(other, "/health/cluster").status == 200)


@pytest.mark.long
def test_a_single_node_names_its_limit_over_http(new_broker):
    node = new_broker("connection-limit", {"max.connections": LIMIT}, start=False)
    enable_http(node)
    node.start()
    with filled(node):
        until("the node names its limit", lambda: CODE.lower() in node_get(node, "/health/cluster").codes())
    until("the node is healthy", lambda: node_get(node, "/health/cluster").status == 200)
