"""`ottla test-cluster`: its readiness, its commands, its cleanup, and the guide's examples that need no package."""
import base64
import contextlib
import errno
import http.client
import json
import os
import pathlib
import re
import signal
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from types import SimpleNamespace

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource

from rig import messages, places, wire
from rig.broker import free_port
from rig.wait import until

pytestmark = pytest.mark.ottla_only("the command is ottla's own")
OK = {"ok": True}


class Command:
    """A run of the command, whose temporary directory is in `tmp`."""

    def __init__(self, tmp, *options, env=None, stdin=subprocess.PIPE):
        self.tmp = tmp
        self.process = subprocess.Popen([places.OTTLA, "test-cluster", *options], env={**os.environ, "TMPDIR": str(tmp), **(env or {})},
                                        stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0)

    def read(self):
        return json.loads(self.process.stdout.readline().decode("ascii"))

    def ready(self):
        self.info = self.read()
        assert "error" not in self.info, self.info
        return self

    def send(self, command, **fields):
        self.process.stdin.write(json.dumps({"command": command, **fields}).encode() + b"\n")

    def call(self, command, **fields):
        self.send(command, **fields)
        return self.read()

    def address(self, node):
        host, port = next(it for it in self.info["nodes"] if it["id"] == node)["address"].split(":")
        return SimpleNamespace(host=host, port=int(port))

    def ask(self, node, request):
        with wire.Wire(self.address(node)) as connection:
            return connection.ask(request)

    def produce(self, node, topic):
        """The error code and the offset of one attempt with acks=all."""
        return wire.produce_answer(self.ask(node, wire.produce(1, topic, wire.values_batch([b"value"]))))

    def partition(self, node, topic):
        return wire.metadata_answer(self.ask(node, wire.metadata(1, [topic]))).topics[topic].partitions[0]

    def assert_cleaned_up(self, status=0):
        assert self.process.wait(60) == status
        assert (node_pids(self.tmp), list(self.tmp.iterdir())) == ([], [])


def node_pids(directory):
    """The processes whose data is in `directory`."""
    pids = []
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if f"--data-dir\0{directory}".encode() in path.read_bytes():
                pids.append(int(path.parent.name))
    return pids


@pytest.fixture
def run(tmp_path):
    if sys.platform != "linux":
        pytest.skip("the tests find the nodes in /proc")
    started = []

    def start(*options, tmp=tmp_path, **more):
        started.append(Command(tmp, *options, **more))
        return started[-1]

    yield start
    for command in started:
        with command.process as process:
            process.terminate()


def post(url, body, headers=None, context=None):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json", **(headers or {})})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    with opener.open(request, timeout=60) as response:
        return json.load(response)


def register_schema(url, subject, headers=None, context=None):
    return post(f"{url}/subjects/{subject}/versions", {"schema": '"string"'}, headers, context)["id"]


@pytest.mark.java
@pytest.mark.parametrize("options", [[], ["--nodes=3", "-ooffsets.topic.num.partitions=5", "-otransaction.state.log.num.partitions=5"]])
def test_the_first_request_of_each_kind_succeeds(run, options):
    cluster = run("--topic=t", *options).ready()

    def call(node, api, version, **body):
        response = messages.decode_response(api, version, cluster.ask(node, messages.encode_request(api, version, body)))
        assert response["ErrorCode"] == 0, (api, node, response)
        return response

    listed = call(1, "ListGroups", 0)["Groups"], call(1, "ListTransactions", 0)["TransactionStates"]
    assert listed == ([], []), "the readiness checks leave nothing that a test could see"
    for offset, node in enumerate(cluster.info["nodes"]):
        at, key = node["id"], f"key-{node['id']}"
        assert cluster.produce(cluster.partition(at, "t").leader, "t") == (0, offset)
        call(at, "InitProducerId", 1, TransactionalId=None)
        coordinator = call(at, "FindCoordinator", 1, Key=key, KeyType=1)["NodeId"]
        call(coordinator, "InitProducerId", 1, TransactionalId=key, TransactionTimeoutMs=60_000)
        coordinator = call(at, "FindCoordinator", 1, Key=key, KeyType=0)["NodeId"]
        call(coordinator, "JoinGroup", 3, GroupId=key, SessionTimeoutMs=60_000, RebalanceTimeoutMs=60_000, ProtocolType="other",
             Protocols=[{"Name": "range", "Metadata": b""}])
        coordinator = call(at, "FindCoordinator", 1, Key=f"new-{key}", KeyType=0)["NodeId"]
        joined = call(coordinator, "ConsumerGroupHeartbeat", 1, GroupId=f"new-{key}", MemberId="member", RebalanceTimeoutMs=60_000,
                      SubscribedTopicNames=["t"], TopicPartitions=[])
        assert [topic["Partitions"] for topic in joined["Assignment"]["TopicPartitions"]] == [[0]]
        assert register_schema(node["schema_registry_url"], key) == 1
    assert cluster.call("close") == OK
    cluster.assert_cleaned_up()
    assert cluster.process.stderr.read() == b""


def test_every_node_serves_the_rest_api_at_once_and_after_a_restart(run):
    cluster = run("--nodes=3", "--topic=t").ready()
    urls = [node["rest_url"] for node in cluster.info["nodes"]]
    assert cluster.info["rest_url"] == urls[0] and len(set(urls)) == 3
    assert [post(f"{url}/topics/t/raw", {})["offset"] for url in urls] == [0, 1, 2]
    assert [cluster.call("kill", node=2), cluster.call("start", node=2)] == [OK, OK]
    assert post(f"{urls[1]}/topics/t/raw", {})["offset"] == 3


def test_a_partition_survives_each_kind_of_outage(run):
    cluster = run("--nodes=3", "--topic=t").ready()
    for offset, (outage, recovery) in enumerate([("kill", "start"), ("stop", "start"), ("pause", "resume")]):
        old = cluster.call("leader", topic="t")["node"]
        assert cluster.call(outage, node=old) == OK
        assert cluster.call("create_topic", topic=outage, partitions=3, replication_factor=1, config={"retention.ms": "-1"}) == OK
        new = cluster.call("leader", topic="t")["node"]
        assert new != old
        assert cluster.produce(new, "t") == (0, offset)
        assert cluster.call(recovery, node=old) == OK
        assert sorted(cluster.partition(old, "t").isrs) == [1, 2, 3]


def test_a_cluster_recovers_from_the_loss_of_its_quorum(run):
    cluster = run("--nodes=3", "--topic=t").ready()
    assert cluster.produce(cluster.call("leader", topic="t")["node"], "t") == (0, 0)
    assert [cluster.call("kill", node=node) for node in (1, 2, 3)] == [OK] * 3
    assert "no node is running" in cluster.call("leader", topic="t")["error"]
    assert cluster.call("start", node=1) == OK
    assert "quorum has no majority; node 2 is not running" in cluster.call("create_topic", topic="u")["error"]
    assert [cluster.call("start", node=node) for node in (2, 3)] == [OK] * 2
    assert cluster.produce(cluster.call("leader", topic="t")["node"], "t") == (0, 1)


def test_a_secure_cluster_serves_the_settings_that_it_reports(run):
    cluster = run("--secure", "--nodes=3", "--topic=t").ready()
    security, delivered = cluster.info["security"], []
    producer = Producer(security["librdkafka"])
    producer.produce("t", b"value", on_delivery=lambda error, _: delivered.append(error))
    producer.flush(60)
    assert delivered == [None]
    login = {"Authorization": "Basic " + base64.b64encode(f"{security['username']}:{security['password']}".encode()).decode()}
    tls = ssl.create_default_context(cafile=security["ca_file"])
    assert register_schema(cluster.info["schema_registry_url"], "s", login, tls) == 1
    with pytest.raises(urllib.error.HTTPError, match="401"):
        register_schema(cluster.info["schema_registry_url"], "s", context=tls)
    raw = f"{cluster.info['rest_url']}/topics/t/raw"
    with pytest.raises(urllib.error.HTTPError, match="401"):
        post(raw, {}, context=tls)
    assert post(raw, {}, login, tls)["offset"] == 1
    assert [cluster.call("kill", node=1), cluster.call("start", node=1)] == [OK, OK]
    assert security["password"] not in cluster.call("logs", lines=10_000)["logs"]


def test_node_ids_can_start_at_0_and_ports_can_be_fixed(run):
    port = free_port(4)
    cluster = run("--nodes=3", "--first-node-id=0", f"--port={port}", f"--registry-port=0,{port + 3},0", "--topic=t").ready()
    assert [(node["id"], node["address"]) for node in cluster.info["nodes"]] == [(id, f"127.0.0.1:{port + id}") for id in range(3)]
    assert register_schema(f"http://127.0.0.1:{port + 3}", "s") == 1
    assert f"cannot listen on 127.0.0.1:{port + 2}" in run(f"--port={port + 2}").read()["error"]
    assert "the node IDs are 0 to 2" in cluster.call("kill", node=3)["error"]
    assert cluster.call("stop", node=0) == OK
    assert cluster.produce(cluster.call("leader", topic="t")["node"], "t") == (0, 0)
    assert cluster.call("start", node=0) == OK
    assert sorted(cluster.partition(0, "t").isrs) == [0, 1, 2]


def advertised(settings):
    return [f"{it.host}:{it.port}" for _, it in sorted(AdminClient(settings).list_topics(timeout=60).brokers.items())]


def test_extra_listeners_have_their_own_protocols_and_addresses(run):
    port = free_port(4)
    jaas = 'listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";'
    cluster = run("--nodes=2", "--listener=login,protocol=SASL_PLAINTEXT", "-osasl.enabled.mechanisms=PLAIN", f"-o{jaas}",
                  f"--listener=PROXIED,port={port},advertise=localhost:{port + 2}").ready()
    servers = cluster.info["listeners"]
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "app", "sasl.password": "secret"}
    assert advertised({"bootstrap.servers": servers["LOGIN"], **login}) == servers["LOGIN"].split(",")
    assert [node["listeners"]["LOGIN"] for node in cluster.info["nodes"]] == servers["LOGIN"].split(",")
    assert advertised({"bootstrap.servers": f"127.0.0.1:{port + 1}"}) == servers["PROXIED"].split(",") == [f"localhost:{port + 2}", f"localhost:{port + 3}"]


def test_the_super_user_of_a_secure_cluster_logs_in_at_an_extra_listener(run):
    info = run("--secure", "--first-node-id=0", "--listener=SASL_PLAINTEXT").ready().info
    login = {key: value for key, value in info["security"]["librdkafka"].items() if key.startswith("sasl.")}
    address = info["listeners"]["SASL_PLAINTEXT"]
    assert advertised({"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", **login}) == [address]


def test_the_registry_stops_and_starts_without_its_broker(run):
    cluster = run("--nodes=2", "--topic=t").ready()
    first, second = (node["schema_registry_url"] for node in cluster.info["nodes"])

    def is_refused(url):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", int(url.rsplit(":", 1)[1]))) == errno.ECONNREFUSED

    large = json.dumps({"type": "record", "name": "r", "doc": "x" * 500_000, "fields": []})
    assert post(f"{first}/subjects/large/versions", {"schema": large})["id"] == 1
    with contextlib.closing(http.client.HTTPConnection(first.removeprefix("http://"), timeout=60)) as kept_alive:
        kept_alive.request("GET", "/schemas/ids/1")
        assert json.loads(json.load(kept_alive.getresponse())["schema"]) == json.loads(large)
        assert cluster.call("stop_registry", node=1) == OK
        assert kept_alive.sock.recv(1) == b""
    assert is_refused(first) and register_schema(second, "s") == 2
    assert cluster.call("stop_registry") == OK
    assert is_refused(second) and cluster.produce(cluster.call("leader", topic="t")["node"], "t") == (0, 0)
    assert [cluster.call(command, node=2) for command in ("stop", "start")] == [OK, OK]
    assert is_refused(second), "a restart of the node does not start its registry"
    assert cluster.call("start_registry") == OK
    assert [register_schema(url, "s") for url in (first, second)] == [2, 2]
    assert cluster.call("kill", node=2) == OK
    assert is_refused(second) and not is_refused(first)


def test_settings_apply_and_the_variables_of_the_application_do_not(run):
    cluster = run("-onum.partitions=4", "-ooffsets.topic.num.partitions=2", "--topic=default", "--topic=two:2",
                  env={"KAFKA_LOG4J_ROOT_LOGLEVEL": "off", "OTTLA_LOG_FORMAT": "invalid", "CLUSTER_ID": "other"}).ready()
    client = AdminClient({"bootstrap.servers": cluster.info["bootstrap_servers"]})
    metadata = client.list_topics(timeout=60)
    assert metadata.cluster_id == cluster.info["cluster_id"]
    assert {name: len(topic.partitions) for name, topic in metadata.topics.items()} == {
        "default": 4, "two": 2, "__consumer_offsets": 2, "__transaction_state": 1}
    until("the node logs", lambda: "Created topic two" in cluster.call("logs")["logs"])
    assert len(cluster.call("logs", lines=2)["logs"].splitlines()) == 3


def test_a_minimum_heartbeat_interval_raises_the_default(run):
    cluster = run(*(f"-ogroup.{kind}.min.heartbeat.interval.ms=500" for kind in ("consumer", "share", "streams"))).ready()
    assert cluster.call("create_topic", topic="t") == {"ok": True}


def test_retention_starts_without_a_delay(run):
    cluster = run().ready()
    client = AdminClient({"bootstrap.servers": cluster.info["bootstrap_servers"]})
    [described] = client.describe_configs([ConfigResource("broker", "1")]).values()
    assert described.result(60)["log.initial.task.delay.ms"].value == "0"


def test_a_wrong_command_gets_an_error_and_the_cluster_continues(run):
    cluster = run("--topic=t").ready()
    for line, cause in [
        (b"kill 1", "invalid command"),
        (b"", "invalid command"),
        (b'"\xff"', "invalid command"),
        (b"7", "expected an object such as"),
        (b"x" * 200_000, "longer than 65536 bytes"),
        ('{"command":"é😀"}'.encode(), "unknown variant `é😀`"),
        (b'{"command":"kill"}', "missing field `node`"),
        (b'{"command":"create_topic","topic":"u","partition":3}', "unknown field `partition`"),
        (b'{"command":"kill","node":2}', "node 2 does not exist"),
        (b'{"command":"stop_registry","node":2}', "node 2 does not exist"),
        (b'{"command":"start","node":0}', "node 0 does not exist"),
        (b'{"command":"start","node":1}', "node 1 is already running"),
        (b'{"command":"resume","node":1}', "node 1 is running"),
        (b'{"command":"leader","topic":"t","partition":1}', "the partition does not exist"),
        (b'{"command":"leader","topic":"missing"}', "the partition does not exist"),
        (b'{"command":"create_topic","topic":"t"}', "TOPIC_ALREADY_EXISTS"),
        (b'{"command":"create_topic","topic":"u","replication_factor":2}', "INVALID_REPLICATION_FACTOR"),
    ]:
        cluster.process.stdin.write(line + b"\n")
        assert cause in cluster.read()["error"], line[:80]
    assert cluster.call("pause", node=1) == OK
    assert "node 1 is paused" in cluster.call("start", node=1)["error"]
    assert cluster.call("stop", node=1) == OK
    assert "node 1 is not running" in cluster.call("kill", node=1)["error"]
    with socket.socket() as other, pytest.raises(OSError, match=os.strerror(errno.EADDRINUSE)):
        other.bind(("127.0.0.1", cluster.address(1).port))
    assert cluster.call("start", node=1) == OK
    assert cluster.produce(1, "t") == (0, 0)


@pytest.mark.parametrize(("options", "cause"), [
    (["--nodes=3", "-onum.partitions=many"], "Invalid value many for configuration num.partitions"),
    (["--secure", "-onum.partitions=many"], "Invalid value many for configuration num.partitions"),
    (["-onum.partition=3"], "Did you mean num.partitions?"),
    (["-onum.partitions"], "use KEY=VALUE"),
    (["-olog.dirs=elsewhere"], "log.dirs is assigned by the cluster"),
    (["-ohttp.listener="], "http.listener is assigned by the cluster"),
    (["-orest.listener="], "rest.listener is assigned by the cluster"),
    (["-ooffsets.topic.replication.factor=3"], "exceeds the number of nodes"),
    (["--nodes=3", "--port=0,0"], "--port has 2 ports, but the number of nodes is 3"),
    (["--nodes=2", "--registry-port=65535"], "2 ports from 65535 exceed 65535"),
    (["--listener=plaintext"], "already has a listener of that name"),
    (["--topic=a/b"], "cannot create topic a/b"),
])
def test_a_failed_start_reports_its_cause(run, options, cause):
    command = run(*options)
    assert cause in command.read()["error"]
    command.assert_cleaned_up(status=1)


@pytest.mark.parametrize(("listener", "cause"), [
    ("A://localhost:1", "is not a listener name"),
    ("A,protocol=TLS", "the protocol must be"),
    ("A,port=x", "is not a port"),
    ("A,advertised=h", "is not protocol=, host=, port= or advertise="),
])
def test_a_malformed_listener_is_a_usage_error(run, listener, cause):
    command = run(f"--listener={listener}")
    assert cause in command.process.stderr.read().decode()
    command.assert_cleaned_up(status=2)


def test_a_temporary_directory_with_a_comma_is_rejected(run, tmp_path):
    (tmp_path / "a,b").mkdir()
    command = run("--secure", tmp=tmp_path / "a,b")
    assert "without commas" in command.read()["error"]
    command.assert_cleaned_up(status=1)


@pytest.mark.disks
def test_a_full_temporary_directory_is_named(run, tmp_path, request):
    (full := tmp_path / "full").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "tmpfs", full], check=True)
    request.addfinalizer(lambda: subprocess.run(["umount", "--lazy", full], check=True))
    (full / "ballast").write_bytes(bytes(4096))
    (full / "tmp").mkdir()
    command = run(tmp=full / "tmp")
    assert "No space left on device" in command.read()["error"]
    command.assert_cleaned_up(status=1)


def test_a_node_that_dies_is_reported(run):
    cluster = run().ready()
    [pid] = node_pids(cluster.tmp)
    os.kill(pid, signal.SIGKILL)
    assert b"node 1 exited unexpectedly (signal: 9" in cluster.process.stderr.readline()
    assert "it exited unexpectedly" in cluster.call("stop", node=1)["error"]
    (pathlib.Path(cluster.info["data_dir"]) / "node-1/meta.properties").unlink()
    assert re.match("node 1 failed: .*meta.properties", cluster.call("start", node=1)["error"])


@pytest.mark.parametrize("ending", ["end of input", "broken output", "unread output", "SIGTERM", "SIGINT", "SIGHUP"])
def test_every_ending_cleans_up_a_paused_node(run, ending):
    if ending == "SIGHUP" and signal.getsignal(signal.SIGHUP) == signal.SIG_IGN:
        pytest.skip("under nohup, the command ignores SIGHUP too")
    cluster = run().ready()
    assert cluster.call("pause", node=1) == OK
    assert len(node_pids(cluster.tmp)) == 1
    assert os.getpgid(cluster.process.pid) != os.getpgrp()
    if ending == "broken output":
        cluster.process.stdout.close()
        cluster.send("logs")
    elif ending.startswith("SIG"):
        cluster.process.send_signal(signal.Signals[ending])
    else:
        for _ in range(200 if ending == "unread output" else 0):
            cluster.send("logs")
        cluster.process.stdin.close()
    cluster.assert_cleaned_up()


def test_the_end_of_input_cancels_the_start(run):
    command = run("--nodes=3", stdin=subprocess.DEVNULL)
    assert "standard input was closed" in command.read()["error"]
    command.assert_cleaned_up(status=1)


def test_the_end_of_input_cancels_a_command(run):
    cluster = run("--topic=t").ready()
    # The command does not know of this pause, so its request gets no response.
    [pid] = node_pids(cluster.tmp)
    os.kill(pid, signal.SIGSTOP)
    until("the node is paused", lambda: "(stopped)" in pathlib.Path(f"/proc/{pid}/status").read_text())
    cluster.send("leader", topic="t")
    cluster.process.stdin.close()
    assert "standard input was closed" in cluster.read()["error"]
    cluster.assert_cleaned_up()


def test_no_node_outlives_a_kill_of_the_command(run):
    cluster = run("--nodes=2").ready()
    assert cluster.call("pause", node=2) == OK
    assert len(node_pids(cluster.tmp)) == 2
    cluster.process.kill()
    until("the nodes have exited", lambda: not node_pids(cluster.tmp))


def example(language, containing=""):
    guide = (places.PACKAGE / "docs/guides/test-brokers.md").read_text()
    [block] = [it for it in re.findall(rf"^```{language}\n(.*?)^```$", guide, re.MULTILINE | re.DOTALL) if containing in it]
    return block


@pytest.mark.node
def test_the_node_example_of_the_guide_kills_a_leader(tmp_path):
    (tmp_path / "example.mjs").write_text(example("js"))
    (tmp_path / "ottla").symlink_to(places.OTTLA.resolve())
    env = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    done = subprocess.run(["node", "example.mjs"], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    assert re.search(r"the leader moved from (\d) to (?!\1)\d$", done.stdout), done.stdout
    assert not list(tmp_path.glob("ottla-test-*"))


def test_the_rust_example_of_the_guide_is_a_test_that_cargo_runs():
    assert example("rust") in (places.PACKAGE / "examples/testing.rs").read_text()


@pytest.mark.long
def test_the_testcontainers_example_of_the_guide_passes():
    code = compile(example("python", "testcontainers"), "test-brokers.md", "exec")
    if not os.environ.get("OTTLA_COMPAT_DOCKER"):
        pytest.skip("needs a Docker engine: build the guide's image, install testcontainers, and set OTTLA_COMPAT_DOCKER=1")
    names = {}
    exec(code, names)
    names["test_an_order_is_stored"]()
