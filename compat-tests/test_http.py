"""The HTTP listener of one node: its defaults, its limits, TLS and authentication, hostile labels, and client metrics."""
import base64
import gzip
import re
import socket
import ssl
import subprocess
import time
import types

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from rig import places
from rig.admin import answered, create_topics
from rig.broker import Broker, free_port, kafka_command
from rig.cli import cli
from rig.cluster import Cluster
from rig.identities import CertificateAuthority, TokenIssuer
from rig.java import MAINS
from rig.load import fill
from rig.logins import JAVA_SECURITY
from rig.prometheus import enable_http, get, node_get, promtool, samples, scraped
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no HTTP listener")


@pytest.fixture(scope="module")
def node(request):
    made = Broker("http")
    enable_http(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


def connect(node):
    host, port = node.properties["http.listener"].split(":")
    return socket.create_connection((host, int(port)), 30)


def test_an_existing_configuration_opens_no_http_port(broker):
    assert "Serving metrics" not in broker.log.read_text()


def test_a_node_without_configuration_takes_a_free_port_if_its_own_is_in_use(new_broker):
    one = new_broker("default-http", start=False)
    one.port = free_port(2)
    with socket.create_server(("127.0.0.1", free_port())) as taken:
        port = taken.getsockname()[1]
        one.start([str(places.OTTLA), "start", "--port", str(one.port), "--data-dir", str(one.data), "--override", f"http.listener=127.0.0.1:{port}"])
    url = re.search(rf"on (http://127\.0\.0\.1:\d+) \(port {port} is in use\)", one.since_start())[1]
    assert get(f"{url}/health/ready").json() == {"ok": True, "reasons": [], "warnings": []}


def test_an_invalid_address_stops_the_start_and_names_the_setting(new_broker):
    one = new_broker("bad-http", {"http.listener": "http://localhost"}, start=False)
    one.launch()
    assert one.process.wait(60) == 1 and "http.listener: use HOST:PORT" in one.since_start()


@pytest.mark.parametrize("setting, part", [
    ({"http.listener": "http://localhost"}, "http.listener"),
    ({"authorizer.class.name": "com.example.Authorizer"}, "the authorizer"),
    ({"audit.log.path": "/dev/null/audit.log"}, "the audit log"),
])
def test_an_invalid_setting_is_not_reported_as_a_failed_bind(new_broker, setting, part):
    one = new_broker("bad-setting", setting, start=False)
    one.launch()
    assert one.process.wait(60) == 1
    assert f"ottla: invalid configuration of {part}: " in one.since_start()


def test_a_broker_that_waits_for_its_controller_is_live_but_not_ready(new_broker):
    one = new_broker("waiting", start=False)
    one.in_cluster = True
    one.properties |= {"process.roles": "broker", "node.id": 2, "listeners": f"PLAINTEXT://{one.bootstrap}"}
    enable_http(one)
    one.launch()
    until("it serves HTTP", lambda: "Serving metrics" in one.since_start())
    assert (node_get(one, "/health/live").status, node_get(one, "/health/ready").codes()) == (200, ["starting"])
    assert node_get(one, "/health/in-sync").codes() == ["starting"]


def test_idle_and_malformed_connections_do_not_lock_a_probe_out(node):
    idle = [connect(node) for _ in range(300)]
    assert node_get(node, "/health/ready").status == 200
    assert idle[0].recv(1) == b""
    for request, status in [(b"\x00\x00\x00\x10kafka\r\n\r\n", b"400"), (b"POST /metrics HTTP/1.0\r\n\r\n", b"405"), (b"GET /other HTTP/1.0\r\n\r\n", b"404")]:
        with connect(node) as connection:
            connection.sendall(request)
            connection.shutdown(socket.SHUT_WR)
            assert connection.recv(100).split()[1] == status
    for connection in idle:
        connection.close()


@pytest.mark.prometheus
def test_hostile_group_names_stay_label_values(node, name):
    create_topics(node, name)
    fill(node, name, [b"x"] * 5)
    for group in ['a"} 1\nforged_metric{b="\x1b[2J', "a\n", "a\\n", "x" * 5000 + "1", "x" * 5000 + "2"]:
        consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": group})
        answered(lambda consumer=consumer: consumer.commit(offsets=[TopicPartition(name, 0, 2)], asynchronous=False))
        consumer.close()
    until("every group has its lag", lambda: scraped(node, "kafka_consumergroup_lag", topic=name) == [3] * 5)
    text = gzip.decompress(node_get(node, "/metrics", {"Accept-Encoding": "gzip"}).body)
    groups = {labels["consumergroup"] for labels, _ in samples(text, "kafka_consumergroup_lag", topic=name)}
    assert len(groups) == 5 and max(map(len, groups)) <= 512
    assert b"\nforged_metric" not in text and b"\x1b" not in text
    assert promtool("check", "metrics", stdin=text).returncode in (0, 3)


def test_a_transaction_marker_is_no_lag_in_seconds(node, name):
    create_topics(node, name)
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, b"x")
    producer.commit_transaction(60)
    consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": name})
    answered(lambda: consumer.commit(offsets=[TopicPartition(name, 0, 1)], asynchronous=False))
    consumer.close()
    until("the marker counts as an offset", lambda: scraped(node, "kafka_consumergroup_lag", topic=name) == [1])
    until("it has no age", lambda: scraped(node, "ottla_consumergroup_lag_seconds", topic=name) == [0])


def test_the_size_of_a_log_is_reported_after_a_restart(new_broker, name):
    one = new_broker("sizes", {"metrics.kafka.exporter.enable": "false"}, start=False)
    enable_http(one)
    one.start()
    create_topics(one, name)
    fill(one, name, [b"x" * 100] * 10)
    one.stop()
    one.start()
    size = sum(segment.stat().st_size for segment in one.data.glob(f"{name}-0/*.log"))
    until("the size is known", lambda: scraped(one, "kafka_log_log_size", topic=name) == [size])
    assert scraped(one, "kafka_topic_partitions") == []


def test_librdkafka_prints_its_instance_id_only_once_a_subscription_exists(new_broker):
    broker = new_broker("quiet-telemetry", start=False)
    enable_http(broker)
    broker.start()

    def prints_an_id():
        lines = []
        logger = types.SimpleNamespace(log=lambda level, text, *arguments: lines.append(text % arguments))
        producer = Producer({"bootstrap.servers": broker.bootstrap, "debug": "telemetry"}, logger=logger)

        def has_handled_the_response():
            producer.poll(0.05)
            return any("Handled GetTelemetrySubscriptions" in it for it in lines)

        until("librdkafka has its subscription", has_handled_the_response)
        return any("instance id changed" in it for it in lines)

    assert not prints_an_id()
    cli(broker, "configs set --client-metrics other metrics=* match=client_id=other")
    until("a new client gets an id", prints_an_id)


@pytest.mark.java
def test_java_and_librdkafka_push_their_metrics(node, tools, name):
    create_topics(node, name)
    subscription = f"metrics=org.apache.kafka.producer.,interval.ms=200,match=[client_id={name}-.*]"
    tools.ok("kafka-configs", "--bootstrap-server", node.bootstrap, "--alter", "--client-metrics", name, "--add-config", subscription)
    producers = [Producer({"bootstrap.servers": node.bootstrap, "client.id": client_id}) for client_id in (f"{name}-rd", "unmatched")]
    for producer in producers:
        producer.produce(name, b"x")
        assert producer.flush(60) == 0
    java = kafka_command("-Xmx128M", MAINS["kafka-console-producer"], "--bootstrap-server", node.bootstrap, "--topic", name,
                         "--producer-property", f"client.id={name}-java")
    sent = {"client_id": f"{name}-java", "name": "org.apache.kafka.producer.record.send.total"}
    # The producer stays open, because Java does not always send the last push when it closes.
    with subprocess.Popen(java, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0) as console:
        for total in (10, 20):
            console.stdin.write(b"x\n" * 10)
            until("the deltas add up to the records sent", lambda total=total: scraped(node, "ottla_client_events_total", **sent) == [total])
    until("librdkafka has pushed", lambda: scraped(node, "ottla_client_value", client_id=f"{name}-rd"))
    assert scraped(node, "ottla_client_value", client_id="unmatched") == []


def test_tls_passwords_tokens_and_acls_guard_the_metrics(new_broker, tmp_path):
    ca, issuer = CertificateAuthority(tmp_path, "ca"), TokenIssuer(tmp_path)
    one = new_broker("secured-http", {
        "http.security.protocol": "SASL_SSL",
        "listener.name.http.ssl.keystore.type": "PEM",
        "listener.name.http.ssl.keystore.location": ca.issue("node.pem", "node", "IP:127.0.0.1"),
        "listener.name.http.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,OAUTHBEARER",
        "listener.name.http.plain.sasl.jaas.config": f'{JAVA_SECURITY}.plain.PlainLoginModule required user_alice="a:1" user_bob="b";',
        "listener.name.http.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.jwks.as_uri(),
        "sasl.oauthbearer.expected.issuer": issuer.ISSUER,
        "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:alice;User:carol",
    }, start=False)
    one.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer.jwks.as_uri()}"]
    enable_http(one)
    one.start()
    admin, credential = AdminClient({"bootstrap.servers": one.bootstrap}), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
    admin.alter_user_scram_credentials([UserScramCredentialUpsertion("carol", credential, b"c")])["carol"].result(60)
    tls = ssl.create_default_context(cafile=ca.certificate)

    def fetch(path, authorization=None):
        return get(f"https://{one.properties['http.listener']}{path}", {"Authorization": authorization} if authorization else {}, tls)

    def basic(credentials):
        return "Basic " + base64.b64encode(credentials.encode()).decode()

    def bearer(expires_in_seconds):
        return "Bearer " + issuer.issue("token", "alice", expires_in_seconds).read_text()

    routes = ("/health/live", "/health/ready", "/health/in-sync", "/health/cluster", "/health/safe-to-stop", "/metrics")
    assert [fetch(path).status for path in routes] == [200, 200, 200, 401, 401, 401]
    assert [fetch("/metrics", it).status for it in (basic("alice:a:1"), basic("carol:c"), bearer(3600))] == [200] * 3
    assert [fetch("/metrics", it).status for it in (basic("alice:marked"), basic("carol:marked"), bearer(-3600), "Basic !", "Digest x")] == [401] * 5
    assert fetch("/metrics", basic("bob:b")).status == 403
    assert "Failed authentication with 127.0.0.1" in one.since_start() and "marked" not in one.since_start()
    [(_, expiry)] = samples(fetch("/metrics", basic("carol:c")).body, "ottla_certificate_expiry_timestamp_seconds", subject="CN=node")
    assert abs(expiry - time.time() - 2 * 86400) < 3600
    # Expired tokens exhaust the attempts of the address, which must not lock out a valid token that is new.
    expired, valid = [bearer(-3600 - 100 * i) for i in range(40)], bearer(7200)
    assert any(fetch("/metrics", token).status == 429 for token in expired)
    assert fetch("/metrics", valid).status == 200


def test_the_first_in_sync_check_names_an_unregistered_broker(ends):
    cluster = ends(Cluster("unregistered", nodes=2, controllers=1))
    controller, broker = cluster.nodes
    enable_http(broker)
    cluster.start()
    create_topics(cluster, "t", assignment=[[1, 2]])
    subprocess.run(["kafka-cluster", "unregister", "--bootstrap-server", controller.bootstrap, "--id", "2"], executable=places.OTTLA, check=True)
    until("the broker has applied it", lambda: "brokers_down" in node_get(broker, "/health/cluster").codes())
    assert node_get(broker, "/health/in-sync").codes() == ["unregistered"]
