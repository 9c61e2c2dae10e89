"""Breakages from public reports: whenever a client with default settings fails, the cluster is not healthy.

Each test also undoes its breakage, and requires that the same client then works and the cluster is healthy.
"""
import contextlib
import itertools
import json
import socket
import subprocess
import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, ShareConsumer

from rig import places
from rig.admin import create_coordinator_topics, create_topics
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.gate import Gate
from rig.identities import CertificateAuthority
from rig.prometheus import enable_http, node_get
from rig.wait import until

pytestmark = [pytest.mark.long, pytest.mark.ottla_only("the health check is ottla's")]

# How long a client tries in a broken cluster, and in a repaired one.
BROKEN_SECONDS, REPAIRED_SECONDS = 4, 90
# A restart causes these for a moment. They must not pass for a detection of the breakage.
TRANSIENT = {"NODE_STARTING", "NODE_EXITED", "NO_ACTIVE_CONTROLLER", "BROKERS_DOWN", "OFFLINE_PARTITIONS", "UNDER_MIN_ISR", "UNDER_REPLICATED",
             "CONTROLLERS_LAGGING", "CONTROLLERS_UNREACHABLE"}
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required user_app={};"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
NUMBERS = itertools.count()


def produce(settings, seconds, topic="orders", partitions=(0,)):
    producer, errors = Producer(settings | {"log_level": 0}), []
    for partition in partitions:
        producer.produce(topic, b"record", partition=partition, on_delivery=lambda error, _: errors.append(error))
    return producer.flush(seconds) == 0 and not any(errors)


def produce_to_every_broker(settings, seconds):
    return produce(settings, seconds, partitions=range(3))


def produce_to_a_new_topic(settings, seconds):
    return produce(settings, seconds, topic="new")


def produce_a_transaction(settings, seconds):
    producer = Producer(settings | {"transactional.id": f"app-{next(NUMBERS)}", "log_level": 0})
    try:
        producer.init_transactions(seconds)
        producer.begin_transaction()
        producer.produce("orders", b"record")
        producer.commit_transaction(seconds)
    except KafkaException:
        return False
    return True


def consume_in_a_group(settings, seconds):
    assert produce(settings, REPAIRED_SECONDS)
    with contextlib.closing(Consumer(settings | {"group.id": f"app-{next(NUMBERS)}", "auto.offset.reset": "earliest", "log_level": 0})) as consumer:
        consumer.subscribe(["orders"])
        record = consumer.poll(seconds)
        try:
            return record is not None and not record.error() and not consumer.commit(record, asynchronous=False)[0].error
        except KafkaException:
            return False


def consume_in_a_share_group(settings, seconds):
    with contextlib.closing(ShareConsumer(settings | {"group.id": f"app-{next(NUMBERS)}", "log_level": 0})) as consumer:
        consumer.subscribe(["orders"])
        deadline = time.monotonic() + seconds
        # A new share group starts at the end of the log.
        while time.monotonic() < deadline:
            assert produce(settings, REPAIRED_SECONDS)
            with contextlib.suppress(KafkaException):
                if any(not record.error() for record in consumer.poll(0.5)):
                    return True
    return False


def health(settings):
    """The report of `ottla cluster health` with the client's address and login. It has no status if the command fails."""
    options = [word for key, value in settings.items() for word in ("-X", f"{key}={value}")]
    done = subprocess.run([places.OTTLA, "cluster", "health", "--json", *options], capture_output=True, text=True, timeout=180)
    return json.loads(done.stdout)


def codes(report):
    return {it["code"] for it in report.get("findings", [])}


def check_broken(client, settings):
    assert not client(settings, BROKEN_SECONDS), "the breakage does not affect the client"
    report = until("the restart is over", lambda: not TRANSIENT & codes(found := health(settings)) and found, 120)
    assert report.get("status") == "unhealthy", report


def check_repaired(client, settings):
    until("the cluster is healthy", lambda: health(settings).get("status") == "healthy", 120)
    assert client(settings, REPAIRED_SECONDS)


def restart(node, properties):
    assert node.stop()[0] == 0
    node.properties = properties
    node.write_config()
    node.start()


class Site:
    """Three brokers with two client listeners: OUTSIDE behind a proxy for each broker, and SECURE with SASL_SSL."""

    def __init__(self):
        self.cluster, self.stranger, self.gates = Cluster("breakages"), Broker("breakages-stranger"), [Gate() for _ in range(3)]
        self.last = self.cluster.node(3)
        self.authority = CertificateAuthority(self.cluster.dir, "ca")
        self.secure_ports = [free_port() for _ in range(3)]
        for node, gate, port in zip(self.cluster.nodes, self.gates, self.secure_ports, strict=True):
            node.properties["listeners"] += f",OUTSIDE://127.0.0.1:{gate.target_port},SECURE://127.0.0.1:{port}"
            node.properties["advertised.listeners"] += f",OUTSIDE://127.0.0.1:{gate.port},SECURE://127.0.0.1:{port}"
            node.properties["listener.security.protocol.map"] += ",OUTSIDE:PLAINTEXT,SECURE:SASL_SSL"
            node.properties |= {
                "ssl.keystore.type": "PEM", "ssl.keystore.location": self.authority.issue(f"{node.name}.pem", "broker", "IP:127.0.0.1"),
                "ssl.truststore.type": "PEM", "ssl.truststore.location": self.authority.certificate,
                "listener.name.secure.sasl.enabled.mechanisms": "PLAIN", "listener.name.secure.plain.sasl.jaas.config": PLAIN.format("secret"),
            }
            enable_http(node)
        self.outside = {"bootstrap.servers": f"127.0.0.1:{self.gates[0].port}"}
        self.secure = {"bootstrap.servers": f"127.0.0.1:{self.secure_ports[0]}", "security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN",
                       "sasl.username": "app", "sasl.password": "secret", "ssl.ca.location": str(self.authority.certificate)}

    def route(self, targets):
        """Points the proxies of some brokers at other ports, and closes their connections."""
        for broker, port in targets.items():
            gate = self.gates[broker - 1]
            gate.close()
            gate.target_port = port
            gate.open()


@pytest.fixture(scope="module")
def site(request):
    created = Site()
    created.cluster.start()
    created.stranger.start()
    for gate in created.gates:
        gate.open()
    create_topics(created.cluster, "orders", assignment=[[1], [2], [3]], config={"min.insync.replicas": "1"})
    create_coordinator_topics(created.last)
    yield created
    for gate in created.gates:
        gate.close()
    for it in (created.cluster, created.stranger):
        it.end(getattr(request.session, "some_failed", False))


WRONG_ROUTES = {
    # github.com/inverse-inc/packetfence/pull/9089
    "every name resolves to the same broker": lambda site: dict.fromkeys((2, 3), site.gates[0].target_port),
    # github.com/bitnami/charts/issues/10825
    "load balancer addresses in the wrong order": lambda site: {2: site.gates[2].target_port, 3: site.gates[1].target_port},
    # github.com/conduktor/kafka-stack-docker-compose/pull/112, with another cluster at the advertised loopback address
    "another cluster": lambda site: {3: site.stranger.port},
    # github.com/bitnami/containers/issues/48490
    "the controller port": lambda site: {3: site.last.controller_port},
    # github.com/edenhill/kcat/issues/347
    "an HTTP server": lambda site: {3: int(site.last.properties["http.listener"].split(":")[1])},
    # github.com/confluentinc/cp-docker-images/issues/831, where the mapped listener uses TLS
    "the port of another listener": lambda site: {3: site.secure_ports[2]},
    # github.com/istio/istio/issues/38385
    "a gateway without a backend": lambda site: {3: free_port()},
}


@contextlib.contextmanager
def rerouted(site, targets):
    original = {broker: site.gates[broker - 1].target_port for broker in targets}
    site.route(targets)
    try:
        yield
    finally:
        site.route(original)


@pytest.mark.parametrize("breakage", WRONG_ROUTES)
def test_an_advertised_address_leads_elsewhere(site, breakage):
    with rerouted(site, WRONG_ROUTES[breakage](site)):
        check_broken(produce_to_every_broker, site.outside)
    check_repaired(produce_to_every_broker, site.outside)


# github.com/boom-astro/boom/issues/569
def test_a_proxy_accepts_connections_and_never_responds(site):
    with socket.create_server(("127.0.0.1", free_port())) as silent, rerouted(site, {3: silent.getsockname()[1]}):
        check_broken(produce_to_every_broker, site.outside)
    check_repaired(produce_to_every_broker, site.outside)


def without_secure_listener(site):
    return {key: site.last.properties[key].partition(",SECURE")[0] for key in ("listeners", "advertised.listeners")} | {
        "listener.name.secure.sasl.enabled.mechanisms": None, "listener.name.secure.plain.sasl.jaas.config": None}


def with_protocol(site, protocol):
    return {"listener.security.protocol.map": site.last.properties["listener.security.protocol.map"].replace("SASL_SSL", protocol)}


ODD_BROKERS = {
    # github.com/wurstmeister/kafka-docker/issues/566
    "no matching listener": without_secure_listener,
    # github.com/bitnami/charts/issues/1279
    "a certificate for another host": lambda site: {"ssl.keystore.location": site.authority.issue("other-host.pem", "broker", "DNS:other.test")},
    # github.com/strimzi/strimzi-kafka-operator/issues/3815
    "a certificate of another CA": lambda site: {
        "ssl.keystore.location": CertificateAuthority(site.cluster.dir, "other-ca").issue("other-ca.pem", "broker", "IP:127.0.0.1")},
    # github.com/confluentinc/librdkafka/issues/2637
    "an expired certificate": lambda site: {"ssl.keystore.location": site.authority.issue("expired.pem", "broker", "IP:127.0.0.1", expired=True)},
    # github.com/bitnami/bitnami-docker-kafka/issues/174
    "client certificates are required": lambda _: {"listener.name.secure.ssl.client.auth": "required"},
    # github.com/bitnami/charts/issues/31010
    "another password": lambda _: {"listener.name.secure.plain.sasl.jaas.config": PLAIN.format("regenerated")},
    # github.com/lectra-tech/kapoeira/issues/13
    "another SASL mechanism": lambda _: {"listener.name.secure.sasl.enabled.mechanisms": "SCRAM-SHA-512",
                                         "listener.name.secure.scram-sha-512.sasl.jaas.config": SCRAM},
    # github.com/streamnative/kop/issues/1569
    "SASL is off": lambda site: with_protocol(site, "SSL"),
    # github.com/bitnami/containers/issues/63480
    "TLS is off": lambda site: with_protocol(site, "SASL_PLAINTEXT"),
    # github.com/apache/kafka/pull/6034
    "no connection slot on the listener": lambda _: {"listener.name.secure.max.connections": 0},
}


@pytest.mark.parametrize("breakage", ODD_BROKERS)
def test_one_broker_differs_from_the_others(site, breakage):
    original = site.last.properties
    restart(site.last, original | ODD_BROKERS[breakage](site))
    try:
        check_broken(produce_to_every_broker, site.secure)
    finally:
        restart(site.last, original)
    check_repaired(produce_to_every_broker, site.secure)


WRONG_SETTINGS = [
    # github.com/xtdb/xtdb/pull/5632
    ("offsets.topic.replication.factor", 3, consume_in_a_group),
    # github.com/Apicurio/apicurio-registry/issues/1147
    ("transaction.state.log.replication.factor", 3, produce_a_transaction),
    # github.com/strimzi/strimzi.github.io/pull/509
    ("share.coordinator.state.topic.replication.factor", 3, consume_in_a_share_group),
    # github.com/confluentinc/librdkafka/issues/1148
    ("default.replication.factor", 3, produce_to_a_new_topic),
    # github.com/Aiven-Open/karapace/pull/106
    ("group.min.session.timeout.ms", 60_000, consume_in_a_group),
    # github.com/zendesk/ruby-kafka/issues/186
    ("group.max.session.timeout.ms", 30_000, consume_in_a_group),
    # github.com/j3-signalroom/apache_flink-kickstarter/issues/787
    ("transaction.max.timeout.ms", 900, produce_a_transaction),
]


@pytest.mark.parametrize(("key", "value", "client"), WRONG_SETTINGS, ids=[key for key, _, _ in WRONG_SETTINGS])
def test_a_setting_stops_one_kind_of_client(new_broker, key, value, client):
    node = new_broker("setting", start=False)
    enable_http(node)
    original, settings = node.properties, {"bootstrap.servers": node.bootstrap}
    node.properties = original | {key: value}
    node.write_config()
    node.start()
    create_topics(node, "orders")
    # A check cannot know that the setting matters before a client has sent its request, which takes longer on a busy machine.
    until("the client's failure shows", lambda: not client(settings, BROKEN_SECONDS) and health(settings)["status"] != "healthy")
    check_broken(client, settings)
    until("the route reports it too", lambda: node_get(node, "/health/cluster").status == 503)
    restart(node, original)
    check_repaired(client, settings)
