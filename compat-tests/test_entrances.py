"""Every way into a cluster, crossed with every rule of access. A new entrance fails the last test until it is in the table."""
import contextlib
import dataclasses
import itertools
import json
import pathlib
import re
import socket
import ssl
import struct
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from rig import places, wire
from rig.broker import free_port
from rig.identities import CertificateAuthority
from rig.prometheus import get, samples
from rig.rest import Rest, enable_rest
from rig.schema_registry import Registry, basic, enable_registry, schema_request
from rig.wait import until
from test_cli_resources import Cli
from test_console_security import (
    AUTHORIZER,
    PLAIN_MODULE,
    SASL_AUTHENTICATE,
    SASL_AUTHENTICATION_FAILED,
    SASL_HANDSHAKE,
    Browser,
    audit_events,
    controller_and_brokers,
)

pytestmark = pytest.mark.ottla_only("it has only Kafka listeners")

NUMBERS = itertools.count(1)


@dataclasses.dataclass
class User:
    """The holder of a certificate. The client listener's rule maps the common name `app-NAME` to `NAME`."""

    cluster: object
    name: str
    identity: pathlib.Path

    @property
    def node(self):
        return self.cluster.node(2)

    def tls(self):
        context = ssl.create_default_context(cafile=self.cluster.ca.certificate)
        context.load_cert_chain(self.identity)
        return context

    def runs(self, *args, stdin=""):
        settings = {"security.protocol": "SSL", "ssl.ca.location": self.cluster.ca.certificate, "ssl.certificate.location": self.identity,
                    "ssl.key.location": self.identity}
        cli = Cli("-b", self.node.bootstrap, *(f"-X{key}={value}" for key, value in settings.items()))
        return cli.run(*args, stdin=stdin, status=None).returncode == 0


def new_name():
    return f"open-{next(NUMBERS)}"


def produce(user):
    with wire.Wire(user.node) as connection:
        connection.socket = user.tls().wrap_socket(connection.socket, server_hostname=user.node.host)
        return wire.produce_answer(connection.ask(wire.produce(1, "open-on-2", wire.values_batch([b"x" * 100]))))[0] == wire.NO_ERROR


def produce_in_console(user, topic):
    browser = Browser(user.node, user.tls())
    return browser.log_in(method="certificate").status == 303 and browser.post(f"/console/topic/produce?topic={topic}", value="x" * 100).status == 303


def produce_over_http(user, topic):
    return Rest(user.node, tls=user.tls()).post(f"/topics/{topic}/raw", b"x" * 100).status == 200


def scrape(user):
    return Browser(user.node, user.tls()).get("/metrics").status == 200


def register_over_http(user):
    return Registry(user.node, tls=user.tls()).request("POST", f"/subjects/{new_name()}-value/versions", schema_request('"int"')).status == 200


def register_over_kafka(user):
    return user.runs("schemas", "register", f"{new_name()}-value", user.cluster.dir / "int.avsc")


def create_topic(user):
    return user.runs("topics", "create", new_name())


def apply(user):
    return user.runs("apply", "-", stdin=json.dumps({"topics": [{"name": new_name()}]}))


def one_guess_per_connection(cluster):
    with wire.Wire(cluster.node(2).users) as connection:
        connection.ask(wire.header(SASL_HANDSHAKE, 1, 1) + wire.string("PLAIN"))
        message = b"\0alice\0wrong"
        response = connection.ask(wire.header(SASL_AUTHENTICATE, 0, 2) + struct.pack(">i", len(message)) + message)
        assert struct.unpack_from(">h", response, 4)[0] == SASL_AUTHENTICATION_FAILED and connection.closed_within(60)


def guesses_end_in_429(guess):
    """Each run has an address of its own, so that its failures limit no other test."""

    def check(cluster):
        node, tls, address = cluster.node(2), cluster.anonymous_tls, {"X-Forwarded-For": f"127.0.1.{next(NUMBERS)}"}
        assert guess(node, tls, address) == 401
        until("the limit is reached", lambda: guess(node, tls, address) == 429, every=0)

    return check


@guesses_end_in_429
def guess_in_console(node, tls, headers):
    browser = Browser(node, tls)
    browser.get("/console/login")
    return browser.post("/console/login", headers, method="password", user="alice", password="wrong").status


@guesses_end_in_429
def guess_at_registry(node, tls, headers):
    return Registry(node, basic("alice", "wrong"), tls).request("GET", "/subjects", headers=headers).status


@guesses_end_in_429
def guess_at_rest_api(node, tls, headers):
    return Rest(node, basic("alice", "wrong"), tls).get("/topics", headers).status


def takes_no_password(cluster):
    node = cluster.node(2)
    assert Browser(node, cluster.anonymous_tls).get("/metrics", basic("alice", "wrong")).status == 200, "the header is ignored without SASL"


@dataclasses.dataclass(frozen=True)
class Entrance:
    name: str
    # The listener at which the client logs in, as the audit log names it.
    listener: str
    # Does something that needs a right, and returns whether it succeeded.
    act: Callable
    # The kind of quota that `act` is charged to. Only a scrape has none, because it is no request of a Kafka client.
    quota: str | None
    check_login_limit: Callable
    # The source files that give its requests their principal.
    sources: tuple = ()

    def admits(self, user):
        try:
            return self.act(user)
        except (ssl.SSLError, ConnectionError):
            return False


ENTRANCES = [
    Entrance("kafka", "CLIENT", produce, "produce", one_guess_per_connection, ("broker/src/server/listener.rs",)),
    Entrance("forwarding", "CLIENT", create_topic, "controllermutation", one_guess_per_connection, ("broker/src/api/cluster/envelope.rs",)),
    Entrance("apply", "CLIENT", apply, "controllermutation", one_guess_per_connection),
    Entrance("registry-kafka", "CLIENT", register_over_kafka, "produce", one_guess_per_connection, ("broker/src/api/operations/schema_registry.rs",)),
    Entrance("registry-http", "registry", register_over_http, "produce", guess_at_registry, ("http/src/http/schema_registry.rs",)),
    Entrance("console", "http", lambda user: produce_in_console(user, "open-on-2"), "produce", guess_in_console, ("http/src/http/dialer.rs",)),
    Entrance("console-other-broker", "http", lambda user: produce_in_console(user, "open-on-3"), "produce", guess_in_console,
             ("broker/src/api/operations/act_as_user.rs",)),
    Entrance("rest", "rest", lambda user: produce_over_http(user, "open-on-2"), "produce", guess_at_rest_api, ("http/src/http/rest/mod.rs",)),
    Entrance("rest-other-broker", "rest", lambda user: produce_over_http(user, "open-on-3"), "produce", guess_at_rest_api),
    Entrance("metrics", "http", scrape, None, takes_no_password, ("http/src/http/routes.rs",)),
]
# Source files that match the search for entrances, and why they are none.
NOT_ENTRANCES = {
    "broker/src/api/request.rs": "defines the constructors",
    "http/src/http/listener.rs": "binds the ports of the HTTP entrances",
    "node/src/node/mirroring.rs": "the broker's own requests, with no client",
}
each_entrance = pytest.mark.parametrize("entrance", ENTRANCES, ids=lambda it: it.name)


def configure(cluster, node):
    node.internal, node.users = (SimpleNamespace(host=node.host, port=free_port()) for _ in range(2))
    listeners = f"CLIENT://{node.bootstrap},USERS://{node.host}:{node.users.port},INTERNAL://{node.host}:{node.internal.port}"
    node.properties |= {
        "listeners": listeners,
        "advertised.listeners": listeners,
        "listener.name.client.ssl.client.auth": "required",
        "listener.name.client.ssl.principal.mapping.rules": "RULE:^CN=app-(.+)$/$1/",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_alice="alice-secret";',
        "http.trusted.proxies": "127.0.0.1",
        "schema.registry.security.protocol": "SSL",
        "rest.security.protocol": "SSL",
    }
    enable_registry(node)
    enable_rest(node)


def truststore(cluster, *authorities):
    path = cluster.dir / f"trusts-{'-'.join(authorities)}.pem"
    path.write_text("".join((cluster.dir / f"{it}.crt").read_text() for it in authorities))
    return path


def resources():
    denied = [f"User:{rule}-{it.name}" for rule in ("denied", "audited") for it in ENTRANCES]
    acls = [{"principal": "User:*", "topic": "open", "patternType": "prefixed", "operations": ["All"]},
            {"principal": "User:*", "cluster": True, "operations": ["Describe"]},
            *({"principal": it, "topic": "*", "operations": ["Write", "Create"], "permission": "deny"} for it in denied),
            *({"principal": it, "cluster": True, "operations": ["Describe"], "permission": "deny"} for it in denied if it.endswith("metrics"))]
    quotas = [{"user": f"limited-{it.name}", "config": {"producer_byte_rate": 1, "controller_mutation_rate": 0.001}} for it in ENTRANCES]
    return json.dumps({"acls": acls, "quotas": quotas})


@pytest.fixture(scope="module")
def cluster(request):
    """Node 1 is the controller, and clients enter at broker 2. Only the client listener has mapping rules; the HTTP listeners set nothing."""
    made = controller_and_brokers("entrances", 2, {
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:ANONYMOUS",
        "listener.security.protocol.map": "CLIENT:SSL,USERS:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "INTERNAL",
    })
    made.ca, made.old_ca, made.new_ca = (CertificateAuthority(made.dir, it) for it in ("ca", "old", "new"))
    made.anonymous_tls = ssl.create_default_context(cafile=made.ca.certificate)
    (made.dir / "int.avsc").write_text('"int"')
    for node in made.nodes[1:]:
        configure(made, node)
    for node in made.nodes:
        node.properties |= {
            "audit.log.path": node.dir / "audit.log",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": made.ca.issue(f"node-{node.port}.pem", "node", "IP:127.0.0.1"),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": truststore(made, "ca", "old"),
            "ssl.client.auth": "requested",
            "http.security.protocol": "SSL",
        }
        node.write_config()
    made.start()
    internal = f"127.0.0.1:{made.node(2).internal.port}"
    made.operator = Cli("-b", internal)
    made.operator.run("apply", "-", stdin=resources())
    admin = AdminClient({"bootstrap.servers": internal})
    for created in admin.create_topics([NewTopic(f"open-on-{it}", 1, replica_assignment=[[it]]) for it in (2, 3)]).values():
        created.result(60)
    # A broker that serves its topic also has the ACLs and quotas before it.
    first = new_user(made, "first")
    for entrance in ENTRANCES:
        until(f"{entrance.name} serves a user", lambda entrance=entrance: entrance.admits(first))
    yield made
    made.end(getattr(request.session, "some_failed", False))


def new_user(cluster, name, authority=None, prefix="app-"):
    return User(cluster, name, (authority or cluster.ca).issue(f"{name}.pem", prefix + name, "DNS:client"))


def events(cluster, **wanted):
    return [event for node in cluster.nodes for event in audit_events(node, **wanted)]


def assert_login_fails(entrance, user, reason):
    """A client can fail for many causes, so the audit log must show this one."""

    def failures():
        return sum(reason in it["reason"] for it in events(user.cluster, event="authentication", listener=entrance.listener, result="failed"))

    before = failures()
    assert not entrance.admits(user)
    until("the failed login is audited", lambda: failures() > before)


@each_entrance
def test_mapping(cluster, entrance):
    user = new_user(cluster, f"mapped-{entrance.name}")
    assert entrance.admits(user)
    until("the login has the mapped name", lambda: events(cluster, event="authentication", listener=entrance.listener, principal=f"User:{user.name}"))
    assert_login_fails(entrance, new_user(cluster, f"stranger-{entrance.name}", prefix=""), f"applies to CN=stranger-{entrance.name}")


@each_entrance
def test_deny(cluster, entrance):
    user = new_user(cluster, f"denied-{entrance.name}")
    assert not entrance.admits(user)
    until("the DENY is the cause", lambda: events(cluster, event="authorization", principal=f"User:{user.name}", result="denied"))


@each_entrance
def test_audit(cluster, entrance):
    user = new_user(cluster, f"audited-{entrance.name}")
    entrance.admits(user)
    denials = until("the denial is audited", lambda: events(cluster, event="authorization", principal=f"User:{user.name}", result="denied"))
    assert {it["host"] for it in denials} == {"127.0.0.1"} and any("DENY" in it["rule"] for it in denials)


@each_entrance
def test_login_limit(cluster, entrance):
    entrance.check_login_limit(cluster)


@pytest.mark.parametrize("entrance", [it for it in ENTRANCES if it.quota], ids=lambda it: it.name)
def test_quota(cluster, entrance):
    user = new_user(cluster, f"limited-{entrance.name}")

    def is_throttled(node):
        text = get(f"https://{node.properties['http.listener']}/metrics", tls=cluster.anonymous_tls).body
        return any(value > 0 for _, value in samples(text, f"kafka_server_{entrance.quota}_throttle_time", user=user.name))

    if entrance.quota == "produce":
        assert entrance.admits(user)
    else:
        # The first mutation puts the user into debt. For `apply`, that is already its validate-only request.
        assert not (entrance.admits(user) and entrance.admits(user))
    until("the user is throttled", lambda: any(map(is_throttled, cluster.nodes)))


@pytest.fixture(scope="module")
def rotation(cluster):
    """Replaces a CA on the client listeners alone. A user of the old CA has used every entrance, and still has a session."""
    old, new = new_user(cluster, "old", cluster.old_ca), new_user(cluster, "new", cluster.new_ca)
    assert [it.name for it in ENTRANCES if not it.admits(old)] == []
    browser = Browser(old.node, old.tls())
    assert browser.log_in(method="certificate").status == 303
    location = truststore(cluster, "ca", "new")
    for node in cluster.nodes[1:]:
        cluster.operator.run("configs", "set", "--broker", cluster.number(node), f"listener.name.client.ssl.truststore.location={location}")
        until("the broker has the new trust store", lambda node=node: "Reloaded the key store and trust store of listener CLIENT" in node.since_start())
    return SimpleNamespace(old=old, new=new, browser=browser)


@each_entrance
def test_revocation(rotation, entrance):
    assert_login_fails(entrance, rotation.old, "trusted")
    assert entrance.admits(rotation.new)


def test_a_console_session_ends_with_its_ca(rotation):
    assert not rotation.browser.is_logged_in()


def test_the_registry_closes_a_connection_without_a_login_and_the_oldest_of_many_partial_heads(cluster):
    registry = Registry(cluster.node(2), tls=cluster.anonymous_tls)
    assert registry.request("GET", "/subjects").headers["Connection"] == "close"
    with contextlib.ExitStack() as stack:
        def stall():
            connection = stack.enter_context(registry.tls.wrap_socket(socket.create_connection(registry.address, 60), server_hostname="127.0.0.1"))
            connection.sendall(b"GET / HTTP/1.1\r\nA: " + b"a" * 30_000)
            return connection

        stalled = [stall() for _ in range(100)]
        assert registry.request("GET", "/subjects", headers=basic("alice", "alice-secret") | {"A": "a" * 30_000}).status == 200
        with contextlib.suppress(ConnectionError):
            assert stalled[0].recv(1) == b""


def listening_ports(node):
    process = pathlib.Path(f"/proc/{node.process.pid}")
    sockets = set()
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            sockets.add(str(descriptor.readlink()))
    rows = [line.split() for table in (process / "net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}


def test_the_table_has_every_entrance(cluster):
    node, crates = cluster.node(2), places.PACKAGE / "crates"
    addresses = set(re.findall(r"`([\w.]+\.listener)`", (places.PACKAGE / "docs/reference/configuration.md").read_text()))
    assert addresses == {"http.listener", "rest.listener", "schema.registry.listener"}
    ports = {node.port, node.users.port, node.internal.port, *(int(node.properties[it].rpartition(":")[2]) for it in addresses)}
    assert listening_ports(node) == ports
    assert listening_ports(cluster.node(1)) == {cluster.node(1).controller_port, Browser(cluster.node(1)).address[1]}
    # Code that opens a port, or gives requests a principal.
    entrance = re.compile(r"ConnectionInfo::(new|secured|of_\w+)\(|\.of_forwarded\(|= (rest::)?Caller \{|HttpService \{|\.listen(_at_once)?\(")
    found = {str(path.relative_to(crates)) for crate in ("broker", "http", "node") for path in (crates / crate).rglob("*.rs")
             if not path.stem.endswith("_test") and entrance.search(re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text())[0])}
    assert found == {*NOT_ENTRANCES, *(source for it in ENTRANCES for source in it.sources)}
