"""The security guide as a reader follows it, securing a cluster under load, and replacing certificates without a restart."""

import collections
import contextlib
import http.client
import os
import re
import signal
import socket
import ssl

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from kafka import KafkaConsumer
from rig import places, wire
from rig.admin import answered, watermarks
from rig.broker import free_port
from rig.cluster import Cluster
from rig.load import Load, consume, make
from rig.mirroring import Site
from rig.prometheus import enable_http
from rig.remote_storage import TIERING
from rig.schema_registry import Registry, avro_record, basic, enable_registry, schema_request
from rig.wait import until
from test_console_security import Browser
from test_manual import BLOCK, Reader, examples

pytestmark = pytest.mark.ottla_only("these follow ottla's guide")

FIXTURES = places.PACKAGE / "tests/fixtures/tls"


def section(title):
    """One second-level section of the guide."""
    sections = re.split(r"^## ", (places.PACKAGE / "docs/security.md").read_text(), flags=re.MULTILINE)
    assert [text.partition("\n")[0] for text in sections[1:]] == ["Try it", "A new cluster", "A running cluster"], "a section has no test"
    return next(text for text in sections if text.startswith(title))


@pytest.fixture
def reader(tmp_path):
    reader = Reader(tmp_path)
    yield reader
    reader.close()


@pytest.mark.kcat
@pytest.mark.parametrize("client", ["kafka-python", pytest.param("java", marks=pytest.mark.java)])
def test_a_secure_dev_cluster_serves_the_settings_that_it_prints(reader, client):
    reader.port = free_port(9)
    output = "".join(reader.follow(example) for example in examples(section("Try it")))
    assert (reader.home / "ottla-cluster/admin.password").read_text() not in output
    if client == "kafka-python":
        arguments = re.search(r"^kafka-python:\n((?:  .*\n)+)", output, re.MULTILINE)[1]
        consumer = KafkaConsumer(**eval(f"dict({arguments})"))
        assert "events" in consumer.topics()
        consumer.close()
    else:
        java = f"kafka-topics.sh --bootstrap-server localhost:{reader.port} --command-config ottla-cluster/admin.properties --list"
        assert "events" in reader.run("sh", java)
    reader.stop()


@pytest.mark.kcat
@pytest.mark.java
def test_the_guide_creates_a_secured_cluster(reader):
    first = free_port(12)
    page = re.sub(r"\b9([012])9([1-4])\b", lambda port: str(first + 4 * int(port[1]) + int(port[2]) - 1), section("A new cluster"))
    try:
        for example in examples(page):
            reader.follow(example)
    finally:
        pids = reader.home / "nodes.pid"
        for pid in pids.read_text().split() if pids.exists() else []:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


class Migration:
    """Applies the guide's blocks of properties to a cluster, with this cluster's addresses and files."""

    def __init__(self, cluster, home):
        self.cluster, self.home = cluster, home
        self.ports = [{9092: node.port, 9093: node.controller_port} | {port: free_port() for port in (9094, 9095, 9096)} for node in cluster.nodes]
        self.blocks = [code for _, language, code in BLOCK.findall(section("A running cluster")) if language == "properties"]

    def client(self, user):
        return {
            "bootstrap.servers": ",".join(f"localhost:{ports[9094]}" for ports in self.ports),
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(self.home / "ca.pem"),
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": user,
            "sasl.password": f"{user}-password",
            "broker.address.family": "v4",
            "reconnect.backoff.max.ms": 200,
            "log_level": 0,
        }

    def settings(self, block, number):
        for line in block.splitlines():
            key, _, value = line.partition("=")

            def address(found, key=key):
                node = int(found[1]) if key == "controller.quorum.voters" else number
                return f"localhost:{self.ports[node - 1][int(found[2])]}"

            value = re.sub(r"node-(\d):(\d+)", address, value)
            # The guide creates three certificates, so the fourth node shares one.
            value = value.replace("node-1.pem", f"node-{min(number, 3)}.pem").replace("/etc/ottla", str(self.home))
            if key == "listeners" and number > 3:
                value = ",".join(listener for listener in value.split(",") if not listener.startswith("CONTROLLER"))
            yield key, value

    def restart(self, load, admin, services):
        """The guide's next rolling restart. The producer and the other services must work in every mixed state."""
        block = self.blocks.pop(0)

        def in_sync():
            partitions = answered(lambda: admin.list_topics(load.topic, 5)).topics[load.topic].partitions.values()
            return partitions and all(len(partition.isrs) == 3 for partition in partitions)

        for number, node in enumerate(self.cluster.nodes, 1):
            assert node.stop()[0] == 0
            node.properties.update(self.settings(block, number))
            node.write_config()
            self.cluster.start()
            until("the ISR is complete", in_sync)
            load.goes_on()
            services.check(load.topic)


class Services:
    """The clients of the registry, the console and the metrics, and tiered storage. Without a `user` they use plain HTTP and no login."""

    def __init__(self, cluster, store):
        self.cluster, self.store, self.user, self.tls = cluster, store, None, None
        self.schemas = 0

    def registry(self, node):
        registry = Registry(node, basic(self.user, f"{self.user}-password") if self.user else {}, self.tls)
        registry.address = ("localhost", registry.address[1])
        return registry

    def browser(self, node):
        browser = Browser(node, self.tls)
        browser.address = ("localhost", browser.address[1])
        return browser

    def segments(self, topic):
        return collections.Counter(path.parent for path in self.store.rglob("*.log") if topic in str(path.relative_to(self.store)))

    def check(self, topic):
        uploaded = self.segments(topic)
        for node in self.cluster.nodes:
            self.schemas += 1
            request = schema_request(avro_record("Order", {"name": f"f{self.schemas}", "type": "int", "default": 0}))
            assert self.registry(node).call("POST", "/subjects/orders-value/versions", request)["id"] == self.schemas
            browser = self.browser(node)
            if self.user:
                assert browser.get("/metrics", basic("admin", "admin-password")).status == 200
                assert browser.log_in("admin", password="admin-password").status == 303
            else:
                assert browser.get("/metrics").status == 200
            # Each partition has another leader, so the page needs the other brokers.
            page = browser.get(f"/console/topic/records?topic={topic}")
            assert page.status == 200 and "does not serve the console" not in page.text, page.text
        # The documented rolling restart waits for this.
        admin = basic("admin", "admin-password") if self.user else {}
        until("the cluster is healthy", lambda: self.browser(self.cluster.node(1)).get("/health/cluster", admin).status == 200)
        until("every partition uploads a segment", lambda: len(self.segments(topic) - uploaded) == 4)

    def assert_closed(self):
        for node in self.cluster.nodes:
            assert self.registry(node).request("GET", "/subjects", headers=basic(self.user, "wrong")).status == 401
            assert self.browser(node).get("/metrics").status == 401 and not self.browser(node).is_logged_in()
            with pytest.raises((http.client.HTTPException, ConnectionError)):
                Registry(node).request("GET", "/subjects")


@pytest.mark.long
def test_rolling_restarts_secure_a_cluster_without_a_failed_call(ends, new_broker, reader, tmp_path):
    for example in examples(section("A new cluster"))[:2]:
        reader.follow(example)
    store = tmp_path / "store"
    store.mkdir()
    cluster = ends(Cluster("securing", nodes=4, properties=TIERING | {"remote.storage.url": store.as_uri()}))
    for node in cluster.nodes:
        enable_http(node)
        enable_registry(node)
    cluster.start()
    services, standby = Services(cluster, store), Site(new_broker("securing-standby"))
    migration = Migration(cluster, reader.home)
    plain_admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "reconnect.backoff.max.ms": 200, "log_level": 0})
    # Every node leads a partition and follows two, and records go to all of them.
    spread = {"sticky.partitioning.linger.ms": 0}
    tiered = {"remote.storage.enable": "true", "segment.ms": "1000"}
    load = Load(cluster, make(cluster, "before", partitions=4, **tiered), **spread)
    make(cluster, "orders", partitions=4, **tiered)
    standby.run(f"mirror create standby --source {cluster.bootstrap} --topics orders")
    migration.restart(load, plain_admin, services)

    scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
    users = [UserScramCredentialUpsertion(user, scram, f"{user}-password".encode()) for user in ("admin", "shop")]
    for done in plain_admin.alter_user_scram_credentials(users).values():
        done.result(60)
    assert set(map(str, load.end())) <= set(consume(cluster, "before"))
    load, admin = Load(cluster, "orders", **migration.client("shop"), **spread), AdminClient(migration.client("admin"))
    source = migration.client("admin")
    (tmp_path / "source.conf").write_text("".join(f"{key}={value}\n" for key, value in source.items() if key.startswith(("security.", "sasl.", "ssl."))))
    standby.run(f"mirror alter standby --source {source['bootstrap.servers']} --source-config {tmp_path / 'source.conf'}")
    # The HTTP clients need not move before restart 3.
    migration.restart(load, admin, services)
    # The fourth node restarts last, and until then must keep to the controllers' plaintext listener.
    assert not any(re.search("sent plaintext.*listener=CONTROLLER_SSL", node.log.read_text()) for node in cluster.nodes)
    services.user, services.tls = "shop", ssl.create_default_context(cafile=reader.home / "ca.pem")
    migration.restart(load, admin, services)
    services.assert_closed()

    acl = AclBinding(ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, "User:shop", "*", AclOperation.ALL, AclPermissionType.ALLOW)
    answered(lambda: admin.create_acls([acl])[acl].result(60))
    migration.restart(load, admin, services)
    assert not migration.blocks
    acked = load.end()

    consumer = Consumer({**migration.client("admin"), "group.id": "check"})
    consumer.assign([TopicPartition("orders", partition, 0) for partition in range(4)])
    values = []
    until("every record is read", lambda: values.extend(int(it.value()) for it in consumer.consume(1000, 0.2) if not it.error()) or len(values) >= len(acked))
    consumer.close()
    assert sorted(values) == sorted(acked)
    until("the mirror has every record", lambda: sum(high for _, high in watermarks(standby.bootstrap, "orders", range(4))) == len(acked))
    denied = AdminClient(migration.client("shop")).list_topics("before", 30).topics["before"].error
    assert denied.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert not any(node.accepts() for node in cluster.nodes)


def test_certificates_are_replaced_by_file_and_by_alter_configs(new_broker, tmp_path):
    def keystore(name, certificate):
        staged = tmp_path / "staged"
        staged.write_text((FIXTURES / "server.key").read_text() + (FIXTURES / certificate).read_text())
        return staged.replace(tmp_path / name)

    def handshake():
        context = ssl.create_default_context(cafile=FIXTURES / "ca.pem")
        return context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname="localhost")

    def serves(certificate):
        with handshake() as connection:
            return connection.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert((FIXTURES / certificate).read_text())

    def alter(**settings):
        entries = [ConfigEntry(f"listener.name.ssl.ssl.keystore.{key}", str(value), incremental_operation=AlterConfigOpType.SET)
                   for key, value in settings.items()]
        [done] = admin.incremental_alter_configs([ConfigResource("broker", "1", incremental_configs=entries)]).values()
        done.result(60)

    broker, port = new_broker("reload", start=False), free_port()
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SSL://127.0.0.1:{port}"
    broker.properties["listener.security.protocol.map"] += ",SSL:SSL"
    broker.properties["ssl.keystore.location"] = keystore("node.pem", "server.pem")
    broker.write_config()
    broker.start()
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    assert serves("server.pem")

    with handshake() as established:
        with pytest.raises(KafkaException, match="DistinguishedName does not match"):
            alter(location=keystore("renamed.pem", "renamed.pem"))
        alter(location=FIXTURES / "keytool.p12", password="store-secret")
        until("the PKCS12 store is in use", lambda: serves("rsa.pem"))
        alter(location=tmp_path / "node.pem")
        until("the PEM file is in use", lambda: serves("server.pem"))

        keystore("node.pem", "client.pem")
        until("the mismatched key is reported", lambda: "does not match the certificate" in broker.since_start())
        assert serves("server.pem")
        keystore("node.pem", "more-names.pem")
        until("the replaced file is in use", lambda: serves("more-names.pem"))

        established.sendall(wire.framed(wire.api_versions(7)))
        assert established.recv(8)[4:] == (7).to_bytes(4, "big")
    assert "store-secret" not in broker.since_start()
