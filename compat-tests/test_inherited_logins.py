"""Set-ups in which an HTTP listener could inherit weaker settings than those of the listener that clients use."""
import ssl

import pytest
from rig.broker import free_port
from rig.identities import CertificateAuthority, TokenIssuer
from rig.logins import JAVA_SECURITY
from rig.schema_registry import Registry, enable_registry
from rig.wait import until
from test_cli_resources import Cli
from test_console_security import AUTHORIZER, PLAIN_MODULE, Browser, audit_events, controller_and_brokers, restart
from test_indirect_access import audited

pytestmark = pytest.mark.ottla_only("it has only Kafka listeners")

RULES = "RULE:^CN=app-(.+)$/$1/"
OPEN_ACLS = {"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}


class Certificates:
    """The inherited trust store has a current and an old CA."""

    def __init__(self, directory):
        self.ca, self.old = CertificateAuthority(directory, "ca"), CertificateAuthority(directory, "old")
        self.both = directory / "both.pem"
        self.both.write_text(self.ca.certificate.read_text() + self.old.certificate.read_text())
        self.settings = {"ssl.keystore.type": "PEM", "ssl.keystore.location": self.ca.issue("node.pem", "app-node", "IP:127.0.0.1"),
                         "ssl.truststore.type": "PEM", "ssl.truststore.location": self.both, "ssl.client.auth": "required"}

    def client(self, name, authority=None):
        context = ssl.create_default_context(cafile=self.ca.certificate)
        context.load_cert_chain((authority or self.ca).issue(f"{name}.pem", name, "DNS:client"))
        return context

    def remove_old(self, node, listener):
        Cli("-b", node.bootstrap).run("configs", "set", "--broker", 1, f"listener.name.{listener.lower()}.ssl.truststore.location={self.ca.certificate}")
        until("the CA is removed", lambda: f"Reloaded the key store and trust store of listener {listener}" in node.since_start())


def add_listeners(node, **protocols):
    node.properties["listener.security.protocol.map"] += "".join(f",{name}:{protocol}" for name, protocol in protocols.items())
    added = "".join(f",{name}://{node.host}:{free_port()}" for name in protocols)
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += added


def test_the_inter_broker_listener_decides_if_no_other_one_checks_certificates(new_broker, tmp_path):
    certificates = Certificates(tmp_path)
    node = new_broker("shared-listener", OPEN_ACLS | certificates.settings | {
        "inter.broker.listener.name": "MUTUAL",
        "listener.name.mutual.ssl.principal.mapping.rules": RULES,
        "schema.registry.security.protocol": "SSL",
    }, start=False)
    add_listeners(node, MUTUAL="SSL")
    enable_registry(node)
    audited(node)
    clients = [certificates.client("app-bob"), certificates.client("app-old", certificates.old), certificates.client("stranger")]

    def statuses():
        return [Registry(node, tls=it).request("GET", "/subjects").status for it in clients]

    assert statuses() == [200, 200, 403]
    until("the login has the mapped name", lambda: audit_events(node, listener="registry", principal="User:bob"))
    certificates.remove_old(node, "MUTUAL")
    assert statuses() == [200, 403, 403]


def test_a_token_names_the_same_user_on_every_listener(new_broker, tmp_path):
    issuer, module = TokenIssuer(tmp_path), f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;"
    node = new_broker("token-claims", OPEN_ACLS | {
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        **{f"listener.name.{it}.oauthbearer.sasl.jaas.config": module for it in ("users", "http", "registry")},
        "sasl.oauthbearer.jwks.endpoint.url": issuer.jwks.as_uri(),
        "sasl.oauthbearer.expected.issuer": issuer.ISSUER,
        "sasl.oauthbearer.expected.audience": "inherited",
        "listener.name.users.oauthbearer.sasl.oauthbearer.expected.audience": "kafka",
        "listener.name.users.oauthbearer.sasl.oauthbearer.sub.claim.name": "name",
        "listener.name.http.sasl.oauthbearer.expected.audience": "console",
        "http.security.protocol": "SASL_PLAINTEXT",
        "schema.registry.security.protocol": "SASL_PLAINTEXT",
    }, start=False)
    node.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer.jwks.as_uri()}"]
    add_listeners(node, USERS="SASL_PLAINTEXT")
    enable_registry(node)
    audited(node)
    tokens = [issuer.issue("token", "7f3a", 3600, aud=it, name="bob").read_text() for it in ("kafka", "console", "inherited")]
    assert [Registry(node, {"Authorization": f"Bearer {it}"}).request("GET", "/subjects").status for it in tokens] == [200, 401, 401]
    assert [Browser(node).log_in(method="token", token=it).status for it in tokens] == [401, 303, 401]
    for listener in ("registry", "http"):
        logins = until("the login is audited", lambda it=listener: audit_events(node, event="authentication", listener=it, result="succeeded"))
        assert {it["principal"] for it in logins} == {"User:bob"}


def test_a_session_ends_with_the_ca_of_its_second_factor_although_another_listener_needs_none(new_broker, tmp_path):
    certificates = Certificates(tmp_path)
    node = new_broker("second-factor", certificates.settings | {
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.mutual.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.mutual.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_alice="alice-secret";',
        "listener.name.users.sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "http.security.protocol": "SSL",
    }, start=False)
    add_listeners(node, MUTUAL="SASL_SSL", USERS="SASL_SSL")
    browser = Browser(audited(node), certificates.client("alice", certificates.old))
    assert browser.log_in("alice").status == 303
    certificates.remove_old(node, "MUTUAL")
    assert not browser.is_logged_in()


@pytest.mark.long
def test_a_controller_accepts_no_login_with_settings_that_it_only_inherits(ends, tmp_path):
    certificates = Certificates(tmp_path)
    cluster = ends(controller_and_brokers("controller-logins", 1, OPEN_ACLS | certificates.settings | {
        "sasl.enabled.mechanisms": "PLAIN",
        **{f"listener.name.{it}.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_bob="bob-secret";' for it in ("users", "http")},
        "listener.name.users.ssl.client.auth": "required",
        "listener.name.users.ssl.principal.mapping.rules": RULES,
        "http.security.protocol": "SSL",
    }))
    controller, broker = cluster.nodes
    add_listeners(broker, USERS="SSL")
    broker.write_config()
    cluster.start()

    def logs_in(tls, **fields):
        def login_page():
            browser = Browser(controller, tls)
            return browser.get("/console/login").status == 200 and browser

        browser = until("the controller serves its console", login_page)
        return browser.post("/console/login", **fields).status == 303

    bob, stranger = certificates.client("app-bob"), certificates.client("stranger")
    assert [logs_in(it, method="certificate") for it in (bob, stranger)] == [False, False]
    restart(controller, {"listener.name.http.ssl.principal.mapping.rules": f"{RULES},DEFAULT",
                         "listener.name.http.ssl.truststore.location": certificates.ca.certificate})
    assert logs_in(bob, method="certificate")

    # The brokers now require a password and a certificate.
    broker.stop()
    restart(broker, {"listener.security.protocol.map": broker.properties["listener.security.protocol.map"].replace("USERS:SSL", "USERS:SASL_SSL")})
    restart(controller, {"http.security.protocol": "SASL_SSL"})
    anonymous, password = ssl.create_default_context(cafile=certificates.ca.certificate), {"method": "password", "user": "bob", "password": "bob-secret"}
    assert not logs_in(anonymous, **password)
    restart(controller, {"listener.name.http.sasl.enabled.mechanisms": "PLAIN"})
    assert logs_in(anonymous, **password)
