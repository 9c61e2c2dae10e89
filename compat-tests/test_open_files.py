"""A node under a low limit on open files."""
import contextlib
import resource
import socket
import struct
import urllib.request

import pytest

from rig import wire
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.partitions import count_records, create, write_to_each
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka exits when it runs out of descriptors")

LIMIT = 160
WITH_LIMIT = ["prlimit", f"--nofile={LIMIT}:{LIMIT}"]
KAFKA_STORAGE_ERROR = 56


@pytest.fixture
def node(ends):
    http_port = free_port()
    properties = {"http.listener": f"127.0.0.1:{http_port}"}
    broker = ends(Broker("open-files", properties, inside=WITH_LIMIT))
    broker.http_port = http_port
    broker.start()
    return broker


def test_more_partitions_than_descriptors_survive_a_kill_and_a_shutdown(node):
    partitions = LIMIT + 20
    create(node, "orders", partitions)
    for stop in (node.kill, node.stop):
        write_to_each(node, "orders", partitions)
        write_to_each(node, "orders", partitions)
        stop()
        assert f"limit of {LIMIT} open files" in node.since_start()
        assert "ERROR" not in node.since_start()
        node.start()
    assert count_records(node, "orders") == 4 * partitions


def test_idle_connections_on_every_listener_block_neither_storage_nor_new_clients(node):
    create(node, "orders", 40)
    with contextlib.ExitStack() as idle:
        for port in [node.port, node.http_port, node.controller_port] * LIMIT:
            idle.enter_context(socket.create_connection((node.host, port), 30))
        until("the budget is used up", lambda: "Closing idle connections" in node.since_start())
        write_to_each(node, "orders", 40)
    assert count_records(node, "orders") == 40
    assert "ERROR" not in node.since_start()


def test_probes_and_followers_connect_when_active_clients_fill_the_budget(ends):
    cluster, http_port = ends(Cluster("open-files", nodes=2, controllers=1)), free_port()
    node = cluster.nodes[0]
    node.inside = WITH_LIMIT
    node.properties["http.listener"] = f"127.0.0.1:{http_port}"
    node.write_config()
    cluster.start()
    with contextlib.ExitStack() as clients:
        def is_served(client_id):
            connection = clients.enter_context(socket.create_connection((node.host, node.port), 30))
            with contextlib.suppress(ConnectionError):
                connection.sendall(wire.framed(struct.pack(">hhi", wire.API_VERSIONS, 0, 1) + wire.string(client_id)))
                return bool(connection.recv(1))
            return False

        assert not all(is_served("client") for _ in range(2 * LIMIT))
        for path in ("health/live", "metrics"):
            with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/{path}", timeout=30) as response:
                assert response.status == 200
        assert not is_served("node-1") and not is_served("node-7"), "neither is the id of another broker"
        assert is_served("node-2")


def test_a_write_fails_during_a_shortage_and_succeeds_after_it(node):
    create(node, "orders", 2)
    write_to_each(node, "orders", 1)
    request = wire.produce(1, "orders", wire.values_batch([b"value"]), partition=1)
    with wire.Wire(node) as connection:
        connection.ask(wire.api_versions(0))
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, LIMIT))
        assert wire.produce_answer(connection.ask(request))[0] == KAFKA_STORAGE_ERROR
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
        assert wire.produce_answer(connection.ask(request))[0] == 0
    assert count_records(node, "orders") == 2
    assert "limit of 3 open files" in node.since_start()
    assert "offline" not in node.since_start()
