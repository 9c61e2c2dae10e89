"""HTTP logins and ottla's own commands have the credentials, limits and audit events of the Kafka APIs."""
import base64
import ssl

import pytest
from confluent_kafka import Producer
from rig.broker import free_port
from rig.consumers import CONSUMER, FAST_REBALANCES, Consumers
from rig.identities import CertificateAuthority
from rig.prometheus import enable_http
from rig.wait import until
from test_cli_resources import Cli
from test_console_security import AUTHORIZER, PLAIN_MODULE, Browser, audit_events, restart

pytestmark = pytest.mark.ottla_only("it has neither an HTTP listener nor an audit log")

USERS = f'{PLAIN_MODULE} user_alice="alice-secret" user_bob="bob-secret";'


def audited(node):
    node.properties["audit.log.path"] = node.dir / "audit.log"
    enable_http(node)
    node.start()
    return node


def test_basic_and_console_logins_share_a_limit_that_spares_other_users(new_broker):
    node = audited(new_broker("http-logins", {
        "http.security.protocol": "SASL_PLAINTEXT",
        "http.trusted.proxies": "127.0.0.9",
        "listener.name.http.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.http.plain.sasl.jaas.config": USERS,
    }, start=False))
    statuses = []

    def scrape(credentials, source=None):
        """Each request claims another address."""
        headers = {"Authorization": "Basic " + base64.b64encode(credentials).decode(), "X-Forwarded-For": f"192.0.2.{len(statuses)}"}
        statuses.append(Browser(node, source=source).get("/metrics", headers).status)
        return statuses[-1]

    assert scrape(b"alice:alice-secret", source="127.0.0.9") == 200
    until("the trusted proxy names the client", lambda: audit_events(node, host="192.0.2.0", principal="User:alice"))
    until("alice is limited", lambda: scrape(b"alice:wrong") == 429)
    until("every failure is recorded", lambda: len(audit_events(node, host="127.0.0.1", mechanism="Basic", result="failed")) == len(statuses) - 1)
    # A limit of the console's own would allow ten attempts.
    assert any(Browser(node).log_in("alice", password="wrong").status == 429 for _ in range(9))
    assert (scrape(b"bob:bob-secret"), Browser(node).log_in("bob").status) == (200, 303)


def test_one_credential_does_not_replace_a_certificate_and_a_password(new_broker, tmp_path):
    ca = CertificateAuthority(tmp_path, "ca")
    node = new_broker("two-credentials", {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": USERS,
        "listener.name.users.ssl.client.auth": "required",
        "ssl.client.auth": "required",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": ca.issue("node.pem", "node", "IP:127.0.0.1"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": ca.certificate,
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:ANONYMOUS",
        "http.security.protocol": "SSL",
    }, start=False)
    port = free_port()
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += f",USERS://{node.host}:{port}"
    audited(node)
    anonymous, alice = (ssl.create_default_context(cafile=ca.certificate) for _ in range(2))
    alice.load_cert_chain(ca.issue("alice.pem", "alice", "DNS:alice"))
    assert [Browser(node, alice).log_in("alice", method).status for method in ("certificate", "password")] == [401, 303]
    with pytest.raises((ssl.SSLError, ConnectionError)):
        Browser(node, anonymous).get("/metrics")
    until("the handshakes are recorded", lambda: {it["result"] for it in audit_events(node, listener="http", mechanism="SSL")} == {"succeeded", "failed"})
    restart(node, {"http.security.protocol": "SASL_SSL", "listener.name.http.plain.sasl.jaas.config": USERS})
    assert Browser(node, anonymous).log_in("alice").status == 403


def test_group_control_automatic_creation_and_aborts_are_audited(new_broker):
    node = audited(new_broker("audited-changes", FAST_REBALANCES, start=False))
    cli, consumers = Cli("-b", node.bootstrap), Consumers(node.bootstrap, node.dir / "consumers.log")
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "open"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("orders", b"x", partition=0)
    assert producer.flush(60) == 0
    cli.run("txn", "abort", "--topic", "orders", "--partition", 0, "--start-offset", 0, "--yes")
    try:
        consumers.librdkafka("billing", "orders", CONSUMER).until_owning()
        for command in (["pause"], ["pause"], ["seek", "--topic", "orders:0", "--to-earliest", "--yes"], ["resume"]):
            cli.run("groups", *command, "billing")
    finally:
        consumers.close()
    until("the last step is recorded", lambda: audit_events(node, target="resume billing"))
    assert [it["target"] for it in audit_events(node, event="change")] == [
        "orders", "end the transaction of producer 0 in orders-0", "hold billing", "pause billing", "seek billing orders-0=0", "resume billing"]


def test_a_restore_counts_against_the_mutation_quota(new_broker):
    cli = Cli("-b", new_broker("restore-quota").bootstrap)
    for topic in ("first", "second"):
        until("the topic is created", lambda topic=topic: cli.run("topics", "create", topic, "-c", "deletion.grace.ms=3600000", status=None).returncode == 0)
        cli.run("topics", "delete", topic, "--yes")
    cli.run("quotas", "set", "--user", "ANONYMOUS", "controller_mutation_rate=0.001")
    cli.run("topics", "restore", "first")
    assert cli.errors("topics", "restore", "second") == ["THROTTLING_QUOTA_EXCEEDED"]
