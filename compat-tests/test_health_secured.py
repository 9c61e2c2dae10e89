"""Health and `explain` in a cluster where a broker's login, listeners or certificates are wrong."""
import contextlib
import json

import pytest
from confluent_kafka import KafkaException, Producer

from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority
from rig.prometheus import enable_http, node_get
from rig.runbook import reconfigure
from rig.wait import until
from test_exit_notices import JAAS, PASSWORD, run_as, secured_cluster

pytestmark = pytest.mark.ottla_only("the health check is ottla's")

LOGINS = {
    "CLUSTER_AUTHORIZATION_FAILED": JAAS.replace('username="node"', 'username="alice"'),
    "Authentication failed": JAAS.replace(f'password="{PASSWORD}"', 'password="outdated"'),
}


class RejectedBroker:
    """Broker 1 rejects broker 2. No partition has a follower, so only transactions fail."""

    def __init__(self, ends, directory, error, leader, coordinator):
        self.ca = CertificateAuthority(directory, "ca")
        cluster = ends(secured_cluster(self.ca))
        self.node = cluster.node(1)
        reconfigure(cluster.node(2), {"listener.name.plaintext.plain.sasl.jaas.config": LOGINS[error]})
        cluster.start()
        for topic, broker in (("orders", leader), ("__transaction_state", coordinator), ("__consumer_offsets", 1)):
            self.run(f"topics create {topic} --replica-assignment {broker}", status=0)

    def run(self, command, status=None):
        return run_as("node", self.node, self.ca, command, status)

    def findings(self, command):
        report = json.loads(self.run(f"{command} --json").splitlines()[0])
        return {it["code"]: it for it in report.get("findings", [])}

    def evidence(self, code):
        return " ".join(self.findings("cluster health").get(code, {}).get("evidence", []))

    @contextlib.contextmanager
    def transaction(self):
        """Writes one record. The producer keeps retrying until the block ends."""
        producer = Producer({"bootstrap.servers": self.node.bootstrap, "security.protocol": "SASL_SSL", "ssl.ca.location": str(self.ca.certificate),
                             "sasl.mechanism": "PLAIN", "sasl.username": "node", "sasl.password": PASSWORD, "transactional.id": "pay", "log_level": 0})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("orders", b"record", partition=0)
        yield producer
        with contextlib.suppress(KafkaException):
            producer.purge()


@pytest.mark.long
@pytest.mark.parametrize("error", LOGINS)
@pytest.mark.parametrize("rejected", ["verification", "marker"])
def test_a_broker_that_another_rejects_is_a_problem(ends, tmp_path, error, rejected):
    site = RejectedBroker(ends, tmp_path, error, *((2, 1) if rejected == "verification" else (1, 2)))
    with site.transaction() as producer:
        if rejected == "marker":
            producer.commit_transaction(60)
        expected = "broker 2: Its requests for transactions to broker 1 fail"
        until("health names the rejection", lambda: expected in (found := site.evidence("TRIAL_FAILED")) and error in found)
    if error == "CLUSTER_AUTHORIZATION_FAILED":
        site.run("acls add --allow-principal User:alice --cluster --operation ClusterAction", status=0)
        until("the cluster is healthy", lambda: json.loads(site.run("cluster health --json").splitlines()[0]).get("status") == "healthy")


@pytest.mark.long
def test_a_partition_that_waits_for_a_marker_is_not_healthy(ends, tmp_path):
    site = RejectedBroker(ends, tmp_path, "CLUSTER_AUTHORIZATION_FAILED", leader=1, coordinator=2)
    with site.transaction() as producer:
        producer.commit_transaction(60)

    def is_reported():
        found = site.findings("explain partition orders-0")
        transaction = found.get("OPEN_TRANSACTION", {})
        return "HEALTHY" not in found and transaction.get("severity") == "warning" and "ClusterAction" in transaction["next_step"]

    until("explain warns of the transaction", is_reported)


def test_the_route_is_unknown_while_a_broker_lacks_a_listener(ends):
    cluster = ends(Cluster("missing-listener", nodes=2, controllers=1))
    first = cluster.node(1)
    listener = f",OUTSIDE://127.0.0.1:{free_port()}"
    first.properties |= {key: first.properties[key] + listener for key in ("listeners", "advertised.listeners")}
    first.properties["listener.security.protocol.map"] += ",OUTSIDE:PLAINTEXT"
    enable_http(first)
    cluster.start()

    def is_reported():
        response = node_get(first, "/health/cluster")
        return response.json()["status"] == "unknown" and b"broker 2: it lacks listener OUTSIDE" in response.body

    until("the route names the listener", is_reported)


def test_the_route_is_unknown_while_a_listener_has_an_expired_ca(new_broker, tmp_path):
    intermediate = CertificateAuthority(tmp_path, "intermediate")
    intermediate.expire_under(CertificateAuthority(tmp_path, "root"))
    key_store = intermediate.issue("node.pem", "node", "IP:127.0.0.1")
    key_store.write_bytes(key_store.read_bytes() + intermediate.certificate.read_bytes())
    node = new_broker("expired-ca", {"ssl.keystore.type": "PEM", "ssl.keystore.location": key_store}, start=False)
    listener = f",SSL://127.0.0.1:{free_port()}"
    node.properties |= {key: node.properties[key] + listener for key in ("listeners", "advertised.listeners")}
    node.properties["listener.security.protocol.map"] += ",SSL:SSL"
    enable_http(node)
    node.start()

    def is_reported():
        response = node_get(node, "/health/cluster")
        return response.json()["status"] == "unknown" and b"whether clients accept" in response.body

    until("the route doubts the listener", is_reported)
