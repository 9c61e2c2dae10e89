"""`Cluster` and the marker, also under interruptions, threads and forks."""
import contextlib
import os
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource
from ottla import Cluster, ClusterError

pytestmark = pytest.mark.kafka(settings={"num.partitions": 2, "log.retention.ms": 1_000_000}, topics={"orders": 3, "refunds": 4})


def partitions(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
    return {name: len(topic.partitions) for name, topic in admin.list_topics(timeout=60).topics.items() if not name.startswith("_")}


def config(cluster, kind, name):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
    [described] = admin.describe_configs([ConfigResource(kind, name)]).values()
    return {key: entry.value for key, entry in described.result(60).items()}


def pid_of(cluster):
    return cluster._process._child.pid


@pytest.mark.kafka(settings={"num.partitions": 5, "auto.create.topics.enable": False}, topics="audit", secure=True)
class TestMarkers:
    @pytest.mark.kafka(topics={"orders": 6}, secure=False)
    def test_the_closest_marker_wins(self, kafka_broker):
        assert partitions(kafka_broker) == {"orders": 6, "refunds": 4, "audit": 5}
        settings = config(kafka_broker, "broker", "1")
        assert (settings["log.retention.ms"], settings["auto.create.topics.enable"]) == ("1000000", "false")


def test_create_topic(kafka_broker):
    kafka_broker.create_topic("plain")
    kafka_broker.create_topic("state", 7, replication_factor=1, config={"cleanup.policy": ["compact", "delete"], "retention.ms": 5000})
    assert partitions(kafka_broker) == {"orders": 3, "refunds": 4, "plain": 2, "state": 7}
    settings = config(kafka_broker, "topic", "state")
    assert (settings["cleanup.policy"], settings["retention.ms"]) == ("compact,delete", "5000")


@pytest.mark.parametrize("fault, recovery", [("stop", "start"), ("kill", "start"), ("pause", "resume")])
def test_leadership_moves_and_the_node_returns(kafka_cluster, fault, recovery):
    node = kafka_cluster.leader("orders", 2)
    getattr(kafka_cluster, fault)(node)
    assert kafka_cluster.leader("orders", 2) in kafka_cluster.nodes.keys() - {node}
    getattr(kafka_cluster, recovery)(node)
    assert config(kafka_cluster, "broker", str(node))["node.id"] == str(node)


FIXED_PORT = int(os.environ["FREE_PORTS_FROM"])


@pytest.mark.kafka(port=FIXED_PORT, registry_port=[FIXED_PORT + 3, 0, 0], first_node_id=0, listeners="other")
def test_fixed_addresses_and_an_extra_listener(kafka_cluster):
    assert {id: node.address for id, node in kafka_cluster.nodes.items()} == {id: f"127.0.0.1:{FIXED_PORT + id}" for id in range(3)}
    assert kafka_cluster.schema_registry_url == f"http://127.0.0.1:{FIXED_PORT + 3}"
    brokers = AdminClient({"bootstrap.servers": kafka_cluster.listeners["OTHER"]}).list_topics(timeout=60).brokers
    assert {id: f"{it.host}:{it.port}" for id, it in brokers.items()} == {id: node.listeners["OTHER"] for id, node in kafka_cluster.nodes.items()}


@pytest.mark.kafka(settings={"of.a.plugin": 1}, allow_unknown_settings=True)
def test_the_registry_stops_alone(kafka_broker):
    registry = ("127.0.0.1", int(kafka_broker.schema_registry_url.rsplit(":", 1)[1]))
    kafka_broker.stop_registry()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(registry)
    assert kafka_broker.leader("orders") == 1
    kafka_broker.start_registry(1)
    socket.create_connection(registry).close()


def test_an_error_does_not_end_the_cluster(kafka_broker):
    with pytest.raises(ClusterError, match="node 4"):
        kafka_broker.kill(4)
    assert kafka_broker.leader("orders") == 1


@pytest.mark.parametrize("arguments, cause", [({"settings": {"num.partitions": "many"}}, "num.partitions"), ({"nodes": 0}, "--nodes")])
def test_a_failed_start_gives_the_cause(arguments, cause):
    with pytest.raises(ClusterError, match=cause):
        Cluster(**arguments)


@pytest.mark.parametrize("script, cause", [
    (None, "Cannot run .*stand-in: No such file"),
    ("echo unrecognized subcommand >&2; exit 2", "exited with status 2\nunrecognized subcommand"),
    ("echo Hello", "not a JSON object: b'Hello'"),
])
def test_ottla_bin_overrides_the_binary(tmp_path, monkeypatch, script, cause):
    binary = tmp_path / "stand-in"
    if script:
        binary.write_text(f"#!/bin/sh\n{script}\n")
        binary.chmod(0o755)
    monkeypatch.setenv("OTTLA_BIN", str(binary))
    with pytest.raises(ClusterError, match=cause):
        Cluster()


def test_a_closed_cluster_rejects_commands(kafka_broker):
    kafka_broker.close()
    assert not os.path.exists(kafka_broker.data_dir)
    kafka_broker.close()
    with pytest.raises(ClusterError, match="closed"):
        kafka_broker.logs()


def test_the_death_of_the_command_is_reported_and_its_data_is_deleted(kafka_broker):
    os.kill(pid_of(kafka_broker), signal.SIGKILL)
    for call in (kafka_broker.logs, kafka_broker.logs, kafka_broker.close):
        with pytest.raises(ClusterError, match="killed by signal 9"):
            call()
    assert not os.path.exists(kafka_broker.data_dir)


@contextlib.contextmanager
def on_first_wait(action):
    """Calls `action` when this thread has sent a command and is about to wait for the response."""
    def profile(frame, event, _):
        if event == "call" and frame.f_code.co_name == "select":
            sys.setprofile(None)
            action()

    sys.setprofile(profile)
    try:
        yield
    finally:
        sys.setprofile(None)


def test_the_response_to_an_interrupted_command_is_skipped(kafka_broker):
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt), on_first_wait(lambda: signal.default_int_handler(signal.SIGINT, None)):
            kafka_broker.kill(4)
    assert kafka_broker.leader("orders") == 1


def test_threads_get_their_own_responses(kafka_broker):
    def error_for(node):
        with pytest.raises(ClusterError) as raised:
            kafka_broker.kill(node)
        return f"node {node}" in str(raised.value)

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(error_for, range(10, 100)))


def test_a_cluster_outlives_the_thread_that_started_it():
    with ThreadPoolExecutor(1) as pool:
        started = pool.submit(Cluster, topics=["orders"])
    with started.result() as cluster:
        assert partitions(cluster) == {"orders": 1}


def test_close_ends_a_command_of_another_thread(kafka_broker, freeze):
    freeze(kafka_broker)
    with ThreadPoolExecutor(1) as pool:
        closing = []
        with pytest.raises(ClusterError, match="closed"), on_first_wait(lambda: closing.append(pool.submit(kafka_broker.close))):
            kafka_broker.leader("orders")
        closing[0].result()
    assert not os.path.exists(kafka_broker.data_dir)


def test_a_forked_child_cannot_end_the_cluster(kafka_broker):
    child = os.fork()
    if child == 0:
        try:
            kafka_broker.close()
            kafka_broker.kill(1)
        except ClusterError as error:
            os._exit(0 if "parent process" in str(error) else 1)
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert kafka_broker.leader("orders") == 1
