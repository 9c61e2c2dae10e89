"""The REST API's TLS, logins, ACLs, quotas and audit events. test_entrances.py has the rules that it shares with the other listeners."""
import contextlib
import json
import ssl

import pytest

from rig.admin import create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority, TokenIssuer
from rig.logins import JAVA_SECURITY
from rig.mirroring import AUTHORIZER, Site
from rig.rest import FAST_QUEUES, Rest, enable_rest, error_code, ok
from rig.schema_registry import basic, enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no REST API")

DENIED = 40301
USERS = ("alice", "bob", "carol", "writer", "reader", "describer", "stranger", "slow-writer", "slow-reader")
SETTINGS = FAST_QUEUES | AUTHORIZER | {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
    "listener.name.users.sasl.enabled.mechanisms": "PLAIN",
    "listener.name.users.plain.sasl.jaas.config":
        f"{JAVA_SECURITY}.plain.PlainLoginModule required " + " ".join(f'user_{it}="{it}-secret"' for it in USERS) + ";",
}
RESOURCES = {
    "userGroups": [{"name": "shop", "members": ["alice", "bob", "carol", "slow-writer", "slow-reader"]}],
    "acls": [*({"principal": "Group:shop", kind: "shop", "patternType": "prefixed", "operations": ["All"]} for kind in ("topic", "group")),
             {"principal": "User:CN=till", "topic": "shop", "operations": ["Write"]},
             *({"principal": f"User:{user}", "topic": "shop", "operations": [right]}
               for user, right in [("writer", "Write"), ("reader", "Read"), ("describer", "Describe")])],
    "quotas": [{"user": "slow-writer", "config": {"producer_byte_rate": 1000}}, {"user": "slow-reader", "config": {"consumer_byte_rate": 1000}}],
}


def add_users_listener(node):
    users = f",USERS://{node.host}:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += users


@pytest.fixture(scope="module")
def cluster(request):
    """Node 1 leads every topic, and clients enter at node 2, so their rights and quotas have to reach another broker."""
    made = Cluster("rest-security", nodes=2, controllers=1, properties=SETTINGS)
    made.ca, made.issuer = CertificateAuthority(made.dir, "ca"), TokenIssuer(made.dir)
    for node in made.nodes:
        add_users_listener(node)
        node.properties |= {
            "audit.log.path": node.dir / "audit.log",
            "http.trusted.proxies": "127.0.0.1",
            "rest.security.protocol": "SSL",
            "rest.max.waiting.requests": 4,
            "listener.name.rest.ssl.client.auth": "requested",
            "listener.name.rest.ssl.keystore.location": made.ca.issue(f"{node.name}.pem", "node", "IP:127.0.0.1"),
            "ssl.keystore.type": "PEM",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": made.ca.certificate,
            "listener.name.users.sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
            "listener.name.users.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
            "sasl.oauthbearer.jwks.endpoint.url": made.issuer.jwks.as_uri(),
            "sasl.oauthbearer.expected.issuer": made.issuer.ISSUER,
            "sasl.oauthbearer.expected.audience": made.issuer.AUDIENCE,
            "sasl.oauthbearer.groups.claim.name": "groups",
        }
        node.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={made.issuer.jwks.as_uri()}"]
        enable_registry(node)
        enable_rest(node)
    made.start()
    Site(made).run("apply -", json.dumps(RESOURCES))
    Site(made).run("configs set --group shop share.auto.offset.reset=earliest")
    topics = ["shop", "shop-jobs", "shop-quota", "shop-schemas", "payroll"]
    create_topics(made, *topics, assignment=[[1]])
    # A broker that has the topics also has the ACLs and quotas before them.
    made.until_in_sync(*topics)
    yield made
    made.end(getattr(request.session, "some_failed", False))


def client(cluster, headers=None, certificate=None, node=2):
    tls = ssl.create_default_context(cafile=cluster.ca.certificate)
    if certificate:
        tls.load_cert_chain(certificate)
    return Rest(cluster.node(node), headers, tls)


def as_user(cluster, user, node=2):
    return client(cluster, basic(user, f"{user}-secret"), node=node)


def with_token(cluster, user, seconds=3600, **claims):
    return client(cluster, {"Authorization": "Bearer " + cluster.issuer.issue("token", user, seconds, **claims).read_text()})


def audit_events(cluster, **wanted):
    lines = [line for node in cluster.nodes for line in (node.dir / "audit.log").read_text().split("\n")[:-1]]
    return [event for event in map(json.loads, lines) if wanted.items() <= event.items()]


def test_only_ready_is_served_without_a_login_even_if_anonymous_is_a_super_user(cluster):
    anonymous = client(cluster)
    assert anonymous.url.startswith("https://") and anonymous.get("/ready").status == 200
    responses = [anonymous.get("/topics"), anonymous.get("/openapi.json"), anonymous.post("/topics/shop/raw", b"x"), anonymous.receive("shop/shop"),
                 anonymous.get("/topics", basic("alice", "marked")), with_token(cluster, "alice", -3600).get("/topics")]
    assert [error_code(it) for it in responses] == [40101] * 6 and responses[0].headers["WWW-Authenticate"].startswith("Basic ")
    until("the failure is audited", lambda: audit_events(cluster, event="authentication", listener="rest", result="failed", mechanism="Basic"))
    assert "marked" not in cluster.node(2).since_start() + (cluster.node(2).dir / "audit.log").read_text()


def test_a_password_a_token_or_a_certificate_names_the_principal_and_its_groups(cluster):
    certified = [client(cluster, certificate=cluster.ca.issue(f"{it}.pem", it, "DNS:client")) for it in ("till", "other")]
    clients = [as_user(cluster, "alice"), as_user(cluster, "stranger"), with_token(cluster, "dave", groups="shop"), with_token(cluster, "dave"), *certified]
    assert [it.post("/topics/shop/raw", b"x").status for it in clients] == [200, 403] * 3


@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize(("user", "allowed"), [("stranger", ""), ("describer", "describe"), ("writer", "describe write"), ("reader", "describe read")])
def test_each_route_needs_its_permission(cluster, user, allowed, node):
    rest = as_user(cluster, user, node)
    needs = {
        "describe": [rest.get(f"/topics/shop{it}") for it in ("", "/partitions", "/partitions/0", "/partitions/0/offsets")],
        "write": [rest.produce("shop", [{"value": "x"}]), rest.post("/topics/shop/raw", b"x"),
                  rest.post("/v3/clusters/c/topics/shop/records", {"value": {"data": "eA=="}})],
        "read": [rest.read("shop"), *([] if "read" in allowed else [rest.get("/topics/shop/stream")])],
        "group": [rest.receive("shop/shop")],
    }
    for right, responses in needs.items():
        assert [it.status == 200 or error_code(it) for it in responses] == [right in allowed or DENIED] * len(responses), right
    assert ok(rest.get("/topics")) == ["shop"] * bool(allowed)
    assert not allowed or ok(needs["describe"][0])["configs"] == {}
    assert [error_code(rest.post(f"/topics/{it}/raw", b"x")) for it in ("payroll", "missing")] == [DENIED] * 2


def test_a_denial_is_audited_with_the_clients_address(cluster):
    assert error_code(as_user(cluster, "reader").post("/topics/shop/raw", b"x", {"X-Forwarded-For": "127.0.0.77"})) == DENIED
    events = until("the denial is audited", lambda: audit_events(cluster, event="authorization", host="127.0.0.77"))
    assert {(it["result"], it["principal"], it["client_id"], it["resource_name"]) for it in events} == {("denied", "User:reader", "ottla-rest", "shop")}


def test_a_stream_ends_when_its_permission_is_revoked_or_its_token_expires(cluster):
    Site(cluster).run("users join erin shop")
    erin = with_token(cluster, "erin")
    until("both nodes know the group", lambda: erin.read("shop").status == 200)
    with erin.stream("shop") as revoked, with_token(cluster, "reader", 3).stream("shop") as expiring:
        revoked.first_id()
        Site(cluster).run("users leave erin shop")
        event = revoked.event()
        assert (event.name, event.data["error_code"]) == ("error", DENIED)
        for stream in (revoked, expiring):
            with pytest.raises(EOFError):
                stream.event()


def test_a_cached_schema_is_not_lent_to_another_user(cluster):
    schema_id = ok(as_user(cluster, "alice").produce("shop-schemas", [{"value": "a"}], "avro", value_schema='"string"'))["value_schema_id"]
    assert as_user(cluster, "alice").values("shop-schemas", "avro") == ["a"]
    assert error_code(as_user(cluster, "writer").produce("shop", [{"value": "a"}], "avro", value_schema_id=schema_id)) == DENIED
    assert error_code(as_user(cluster, "reader").produce("shop", [{"value": 1}], "avro", value_schema='"int"')) == DENIED


def test_a_receipt_is_useless_to_another_user(cluster):
    alice, queue = as_user(cluster, "alice"), "shop/shop-jobs"
    alice.write("shop-jobs", "job")
    [job] = alice.take(queue)
    for verb in ("accept", "release", "reject", "renew"):
        assert [error_code(as_user(cluster, *it).settle(queue, verb, job)) for it in (("bob", 1), ("bob", 2), ("stranger", 2))] == [40901, 40901, DENIED]
    ok(as_user(cluster, "alice", 1).settle(queue, "accept", job))


def test_a_user_over_its_quota_gets_429_for_that_kind_of_request(cluster):
    writer, reader = as_user(cluster, "slow-writer"), as_user(cluster, "slow-reader")
    writer.write("shop-quota", "x" * 100_000)
    throttled = writer.post("/topics/shop-quota/raw", b"x")
    assert error_code(throttled) == 429 and int(throttled.headers["Retry-After"]) > 10
    assert writer.values("shop-quota") == ["x" * 100_000]
    until("the reader is throttled", lambda: reader.read("shop-quota").status == 429)
    assert error_code(reader.read("shop-quota")) == 429
    reader.write("shop-quota", "y")


def test_one_user_gets_half_of_the_waiting_requests(cluster):
    alice, bob, carol = (as_user(cluster, it, 1) for it in ("alice", "bob", "carol"))
    create_topics(cluster, "shop-idle")

    def poll(user):
        return user.read("shop", offset="latest", timeout=1000)

    with contextlib.ExitStack() as streams:
        for user in (alice, bob):
            for _ in range(2):
                streams.enter_context(user.stream("shop")).first_id()
            waits = poll(user), user.get("/topics/shop/stream"), user.receive("shop-idle/shop-idle", timeout=9000)
            assert [error_code(it) for it in waits] == [503] * 3
        assert error_code(poll(carol)) == 503
        carol.write("shop", "a request that does not wait is served")
    until("the closed streams free their places", lambda: poll(alice).status == 200, 5)


@pytest.mark.parametrize(("settings", "statuses"), [
    ({}, [401, 200, 403]),
    ({"rest.allow.plaintext.login": "true"}, [401, 200, 200]),
    ({"rest.security.optional": "true", "rest.allow.plaintext.login": "true"}, [200, 200, 200]),
], ids=["default", "allowed", "optional"])
def test_without_tls_a_password_is_taken_only_from_the_same_machine(new_broker, settings, statuses):
    node = new_broker("rest-plaintext", SETTINGS | {"authorizer.class.name": None, "http.trusted.proxies": "127.0.0.1"} | settings, start=False)
    add_users_listener(node)
    enable_rest(node)
    node.start()
    # The header stands in for another machine. Nothing connects to that address.
    alice = basic("alice", "alice-secret")
    assert [Rest(node, it).get("/topics").status for it in ({}, alice, alice | {"X-Forwarded-For": "192.0.2.1"})] == statuses
