"""Five client libraries log in over every mechanism that they support, with and without TLS, and get the right error when they may not.

Only `alice` and the broker's own user are allowed anything, so a successful round trip also proves the principal.
"""
import dataclasses
import functools
import re

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from rig import logins
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority, TokenIssuer
from rig.java import Tools
from rig.logins import JAVA_SECURITY, Login, Rejected
from rig.wait import until

TOPIC = "secured"
# Larger than a TLS record and than a socket buffer, so the fetch fails if the end of a response is not flushed.
FIRST_RECORD_BYTES = 300_000
PASSWORD = "alice-secret"
PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
PROTOCOLS = {"SASL_PLAINTEXT": "SASL_PLAINTEXT", "SASL_SSL": "SASL_SSL", "MUTUAL": "SSL", "MISNAMED": "SASL_SSL", "EXPIRING": "SASL_PLAINTEXT"}
JAAS_FILE = f"""
KafkaServer {{
    {JAVA_SECURITY}.plain.PlainLoginModule required
        username="broker" password="broker-secret"
        user_broker="broker-secret" user_alice="{PASSWORD}" user_bob="bob-secret";
    {JAVA_SECURITY}.scram.ScramLoginModule required;
}};
"""

JAVA, GO = pytest.param("java", marks=pytest.mark.java), pytest.param("franz_go", marks=pytest.mark.go)
every_client = pytest.mark.parametrize("client", [JAVA, "librdkafka", "kafka_python", "aio_kafka", GO], indirect=True)
# The other libraries cannot send the `tokenauth` extension.
token_clients = pytest.mark.parametrize("client", [JAVA, GO], indirect=True)
both_transports = pytest.mark.parametrize("listener", ["SASL_PLAINTEXT", "SASL_SSL"])


class Secured:
    """A broker with a listener for each kind of login, and the credentials for them."""

    def __init__(self, directory):
        self.ca, self.other_ca = CertificateAuthority(directory, "trusted"), CertificateAuthority(directory, "untrusted")
        issuer = TokenIssuer(directory)
        self.jwt, self.expired_jwt = issuer.issue("valid.jwt", "alice", 3600), issuer.issue("expired.jwt", "alice", -3600)
        self.addresses = {listener: f"127.0.0.1:{free_port()}" for listener in PROTOCOLS}
        (directory / "jaas.conf").write_text(JAAS_FILE)
        options = f"-Djava.security.auth.login.config={directory}/jaas.conf -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer.jwks.as_uri()}"
        self.broker = Broker("secured", inside=["env", f"KAFKA_OPTS={options}", f"JAVA_TOOL_OPTIONS={options}"])
        self.addresses["SASL_PLAINTEXT"] = self.broker.bootstrap
        listeners = ",".join(f"{listener}://{address}" for listener, address in self.addresses.items())
        self.broker.properties |= {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{self.broker.controller_port}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": ",".join(map(":".join, PROTOCOLS.items())) + ",CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": ",".join(PASSWORD_MECHANISMS),
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "sasl.oauthbearer.jwks.endpoint.url": issuer.jwks.as_uri(),
            "sasl.oauthbearer.expected.issuer": issuer.ISSUER,
            "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
            "delegation.token.secret.key": "token-secret",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.ca.issue("broker.pem", "broker", "IP:127.0.0.1"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.ca.certificate,
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "listener.name.mutual.ssl.client.auth": "required",
            "listener.name.misnamed.ssl.keystore.location": self.ca.issue("misnamed.pem", "other.test", "DNS:other.test"),
            "listener.name.expiring.scram-sha-256.connections.max.reauth.ms": 1500,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:broker;User:alice",
        }
        for prefix in ("listener.name.sasl_plaintext", "listener.name.sasl_ssl"):
            self.broker.properties |= {
                f"{prefix}.sasl.enabled.mechanisms": ",".join([*PASSWORD_MECHANISMS, "OAUTHBEARER"]),
                f"{prefix}.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
                f"{prefix}.oauthbearer.sasl.server.callback.handler.class": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler",
            }
        self.broker.write_config()

    def login(self, listener, mechanism=None, **changes):
        """Alice's correct login, with `changes`."""
        ca = self.ca.certificate if "SSL" in PROTOCOLS[listener] else None
        login = Login(self.addresses[listener], mechanism, "alice", PASSWORD, ca=ca, jwt=self.jwt if mechanism == "OAUTHBEARER" else None)
        return dataclasses.replace(login, **changes)

    def create_users_and_topic(self):
        settings = logins.librdkafka_settings(self.login("SASL_PLAINTEXT", "PLAIN"))
        admin = AdminClient(settings)
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
            upsertion = UserScramCredentialUpsertion("alice", ScramCredentialInfo(mechanism, 4096), PASSWORD.encode())
            admin.alter_user_scram_credentials([upsertion])["alice"].result(60)
        admin.create_topics([NewTopic(TOPIC, 1, 1)])[TOPIC].result(60)
        # The topic follows the credentials in the metadata log, so a broker that accepts this record knows them too.
        producer, reports = Producer(settings), []
        producer.produce(TOPIC, b"x" * FIRST_RECORD_BYTES, on_delivery=lambda error, _: reports.append(error))
        producer.flush(60)
        assert reports == [None]


@pytest.fixture(scope="module")
def secured(request, tmp_path_factory):
    made = Secured(tmp_path_factory.mktemp("identities"))
    made.broker.start()
    made.create_users_and_topic()
    yield made
    made.broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def java_tools(secured):
    """The Java client reads a JWT only from a file that its JVM allows, so the shared JVM does not do."""
    tools = Tools(f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={secured.jwt.as_uri()},{secured.expired_jwt.as_uri()}")
    yield tools
    tools.close()


@pytest.fixture
def client(request, java_tools):
    round_trip = functools.partial(logins.java, java_tools) if request.param == "java" else getattr(logins, request.param)
    return functools.partial(round_trip, topic=TOPIC)


@pytest.fixture(scope="module")
def delegation_tokens(secured, java_tools):
    """The login settings of an expired and of a valid token of alice."""
    def run(*args):
        with logins.java_properties(secured.login("SASL_SSL", "SCRAM-SHA-256")) as properties:
            return java_tools.ok("kafka-delegation-tokens", "--bootstrap-server", secured.addresses["SASL_SSL"], "--command-config", properties, *args)

    def create(lifetime_ms):
        token_id, hmac = re.search(r"^(\S{22})\s+(\S{86}==)", run("--create", "--max-life-time-period", lifetime_ms), re.MULTILINE).groups()
        return {"user": token_id, "password": hmac, "is_delegation_token": True}

    tokens = {"expired": create(1), "valid": create(3_600_000)}
    until("the broker knows the tokens", lambda: tokens["valid"]["user"] in run("--describe", "--owner-principal", "User:alice"))
    return tokens


def invalid_credentials(mechanism):
    return "Invalid username or password" if mechanism == "PLAIN" else f"invalid credentials with SASL mechanism {mechanism}"


@every_client
@both_transports
@pytest.mark.parametrize("mechanism", [*PASSWORD_MECHANISMS, "OAUTHBEARER"])
def test_a_client_logs_in(secured, client, listener, mechanism):
    assert client(secured.login(listener, mechanism)) == FIRST_RECORD_BYTES


@every_client
def test_a_client_logs_in_with_its_certificate(secured, client):
    assert client(secured.login("MUTUAL", identity=secured.ca.issue("alice.pem", "alice", "DNS:alice.test"))) == FIRST_RECORD_BYTES


@pytest.mark.java
@token_clients
@pytest.mark.parametrize(("listener", "mechanism"), [("SASL_PLAINTEXT", "SCRAM-SHA-256"), ("SASL_SSL", "SCRAM-SHA-512")])
def test_a_delegation_token_logs_in_as_its_owner(secured, delegation_tokens, client, listener, mechanism):
    assert client(secured.login(listener, mechanism, **delegation_tokens["valid"])) == FIRST_RECORD_BYTES


@pytest.mark.java
@token_clients
@pytest.mark.ottla_only("it accepts an expired token until its next expiry check")
def test_an_expired_delegation_token_is_rejected(secured, delegation_tokens, client):
    with pytest.raises(Rejected, match=invalid_credentials("SCRAM-SHA-256")):
        client(secured.login("SASL_SSL", "SCRAM-SHA-256", **delegation_tokens["expired"]))


@every_client
@pytest.mark.parametrize(("listener", "mechanism"), [("SASL_SSL", "PLAIN"), ("SASL_PLAINTEXT", "SCRAM-SHA-256"), ("SASL_SSL", "SCRAM-SHA-512")])
def test_a_wrong_password_is_rejected(secured, client, listener, mechanism):
    with pytest.raises(Rejected, match=invalid_credentials(mechanism)):
        client(secured.login(listener, mechanism, password="wrong"))


@every_client
def test_an_expired_jwt_is_rejected(secured, client):
    # aiokafka does not read the error challenge of RFC 7628.
    expected = "closed" if client.func is logins.aio_kafka else "invalid_token"
    logged = len(secured.broker.since_start())

    def is_logged():
        with pytest.raises(Rejected, match=expected):
            client(secured.login("SASL_SSL", "OAUTHBEARER", jwt=secured.expired_jwt))
        return client.func is not logins.aio_kafka or "during SASL handshake" in secured.broker.since_start()[logged:]

    # aiokafka sends its next request instead of ending the exchange. The broker logs only a few such failures in a second.
    until("the broker logs the failure", is_logged)


@every_client
def test_an_untrusted_client_certificate_is_rejected(secured, client):
    # Java and Go send no certificate if the broker does not list its issuer.
    with pytest.raises(Rejected, match="(?i)unknown.ca|certificate.required"):
        client(secured.login("MUTUAL", identity=secured.other_ca.issue("untrusted.pem", "alice", "DNS:alice.test")))


@every_client
def test_an_expired_client_certificate_is_rejected(secured, client):
    with pytest.raises(Rejected, match="(?i)certificate.expired|expired certificate"):
        client(secured.login("MUTUAL", identity=secured.ca.issue("expired.pem", "alice", "DNS:alice.test", expired=True)))


@every_client
def test_a_client_rejects_a_broker_of_another_ca(secured, client):
    with pytest.raises(Rejected, match="certificate verify failed|PKIX path building failed|unknown authority"):
        client(secured.login("SASL_SSL", "PLAIN", ca=secured.other_ca.certificate))


@every_client
def test_a_client_rejects_a_broker_with_a_wrong_host_name(secured, client):
    with pytest.raises(Rejected, match="certificate verify failed|No subject alternative names matching|doesn't contain any IP SANs"):
        client(secured.login("MISNAMED", "PLAIN"))


def test_another_user_logs_in_but_is_not_authorized(secured):
    with pytest.raises(Rejected, match="TOPIC_AUTHORIZATION_FAILED"):
        logins.librdkafka(secured.login("SASL_SSL", "PLAIN", user="bob", password="bob-secret"), TOPIC)


@pytest.mark.java
@pytest.mark.exclusive("a session lasts 1.5 s")
def test_the_java_client_reauthenticates_while_it_produces(secured, java_tools):
    login = secured.login("EXPIRING", "SCRAM-SHA-256")
    with logins.java_properties(login) as properties:
        report = java_tools.ok("kafka-producer-perf-test", "--bootstrap-server", login.bootstrap, "--command-config", properties, "--topic", TOPIC,
                               "--num-records", 35, "--throughput", 10, "--record-size", 10, "--print-metrics")
    totals = {name: float(value) for name, value in re.findall(r"^producer-metrics:([\w-]+)-total:.*: ([\d.]+)$", report, re.MULTILINE)}
    assert totals["successful-reauthentication"] >= 1
    assert (totals["failed-reauthentication"], totals["record-error"]) == (0, 0)
