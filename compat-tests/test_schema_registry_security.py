"""The schema registry's TLS, logins, ACLs, audit events and guards against web pages."""
import base64
import contextlib
import itertools
import json
import select
import ssl
import struct
import subprocess
import sys
import timeit

import pytest
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from rig import places, wire
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority, TokenIssuer
from rig.logins import JAVA_SECURITY, Login, librdkafka_settings
from rig.prometheus import enable_http, node_get
from rig.schema_registry import Registry, avro_record, basic, enable_registry, schema_request
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no schema registry")

DENIED = 40301
# Each of these users has the right of its name on the topics that start with `shop`.
RIGHTS = ("read", "write", "delete", "describe", "describe_configs", "alter_configs")
JAAS = (f'{JAVA_SECURITY}.plain.PlainLoginModule required username="admin" password="admin-secret" '
        + " ".join(f'user_{it}="{it}-secret"' for it in ("admin", "nobody", "guessed", "owner", "limited", "burst", "importer", "slow", *RIGHTS)) + ";")
SASL = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
    "listener.name.plaintext.plain.sasl.jaas.config": JAAS,
}
ORDER, SECRET = avro_record("Order"), avro_record("Secret")


@pytest.fixture(scope="module")
def node(request):
    """Its registry has TLS, and takes certificates and the users of the client listener."""
    made = Broker("registry-security", SASL)
    made.ca, made.issuer = CertificateAuthority(made.dir, "ca"), TokenIssuer(made.dir)
    made.properties |= {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS;User:CN=admin",
        "audit.log.path": made.dir / "audit.log",
        "schema.registry.security.protocol": "SSL",
        "schema.registry.allowed.hosts": "registry.test",
        "listener.name.registry.ssl.client.auth": "requested",
        "listener.name.registry.ssl.keystore.location": made.ca.issue("node.pem", "node", "IP:127.0.0.1"),
        "ssl.keystore.type": "PEM",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": made.ca.certificate,
        "listener.name.plaintext.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,OAUTHBEARER",
        "listener.name.plaintext.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
        "sasl.oauthbearer.jwks.endpoint.url": made.issuer.jwks.as_uri(),
        "sasl.oauthbearer.expected.issuer": made.issuer.ISSUER,
        "sasl.oauthbearer.expected.audience": made.issuer.AUDIENCE,
        "http.security.protocol": "SASL_PLAINTEXT",
        "http.trusted.proxies": "127.0.0.1",
        "listener.name.http.plain.sasl.jaas.config": JAAS,
    }
    made.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={made.issuer.jwks.as_uri()}"]
    enable_http(made)
    enable_registry(made)
    made.start()
    made.admin = AdminClient(librdkafka_settings(Login(made.bootstrap, "PLAIN", "admin", "admin-secret")))
    acls = [AclBinding(ResourceType.TOPIC, "shop", ResourcePatternType.PREFIXED, f"User:{it}", "*", AclOperation[it.upper()], AclPermissionType.ALLOW)
            for it in RIGHTS]
    acls.append(AclBinding(ResourceType.TOPIC, "exact", ResourcePatternType.LITERAL, "User:write", "*", AclOperation.WRITE, AclPermissionType.ALLOW))
    acls += [AclBinding(kind, name, ResourcePatternType.LITERAL, f"User:{user}", "*", AclOperation[right], AclPermissionType.ALLOW)
             for user, right, kind, name in (
        ("owner", "ALL", ResourceType.TOPIC, "own"), ("owner", "ALL", ResourceType.TOPIC, "own-too"), ("owner", "READ", ResourceType.TOPIC, "shop"),
        ("limited", "WRITE", ResourceType.TOPIC, "limited"), ("burst", "ALL", ResourceType.TOPIC, "burst"),
        ("importer", "ALTER_CONFIGS", ResourceType.BROKER, "kafka-cluster"), ("slow", "ALTER_CONFIGS", ResourceType.BROKER, "kafka-cluster"))]
    for created in made.admin.create_acls(acls).values():
        created.result(60)
    # A broker that has `_schemas` also has the ACLs before it.
    admin = as_user(made, "admin")
    assert [admin.register(*it) for it in (("payroll-key", ORDER), ("shop-value", ORDER), ("payroll-value", SECRET), (":.hr:payroll", SECRET))] == [1, 1, 2, 1]
    yield made
    made.end(getattr(request.session, "some_failed", False))


def client(node, headers=None, certificate=None):
    tls = ssl.create_default_context(cafile=node.ca.certificate)
    if certificate:
        tls.load_cert_chain(certificate)
    return Registry(node, headers, tls)


def as_user(node, user):
    return client(node, basic(user, f"{user}-secret"))


def ottla(node, user, *args, stdin=""):
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": f"{user}-secret"}
    flags = [f"-X{key}={value}" for key, value in login.items()]
    return subprocess.run([places.OTTLA, *args, "-b", node.bootstrap, *flags], input=stdin, capture_output=True, text=True, timeout=90, check=False)


def status(registry, headers=None):
    return registry.request("GET", "/subjects", headers=headers).status


def audit_events(node, **wanted):
    lines = (node.dir / "audit.log").read_text().split("\n")[:-1]
    return [event for event in map(json.loads, lines) if wanted.items() <= event.items()]


def test_nothing_is_served_without_a_login_even_if_anonymous_is_a_super_user(node):
    anonymous = client(node)
    assert [anonymous.error("GET", it) for it in ("/", "/subjects", "/schemas/ids/1", "/none")] == [401] * 4
    assert anonymous.error("POST", "/subjects/s/versions", b" " * (1 << 20)) == 401
    assert anonymous.request("GET", "/").headers["WWW-Authenticate"].startswith("Basic ")
    assert [status(anonymous, it) for it in (basic("admin", "marked"), {"Authorization": "Digest x"})] == [401] * 2
    until("the failure is audited", lambda: audit_events(node, event="authentication", listener="registry", result="failed", mechanism="Basic"))
    assert "marked" not in node.since_start() + (node.dir / "audit.log").read_text()


def test_a_token_or_a_certificate_names_the_principal(node):
    def bearer(user, seconds):
        return client(node, {"Authorization": "Bearer " + node.issuer.issue("token", user, seconds).read_text()})

    certified = [client(node, certificate=node.ca.issue(f"{it}.pem", it, "DNS:client")) for it in ("admin", "other")]
    clients = [bearer("read", 3600), bearer("nobody", 3600), bearer("read", -3600), *certified]
    assert [it.request("GET", "/schemas/ids/1").status for it in clients] == [200, 403, 401, 200, 403]


def test_a_verified_password_stops_working_when_it_is_changed_or_deleted(node):
    mechanism, registry = ScramMechanism.SCRAM_SHA_256, client(node)
    for password, other in (("first", "second"), ("second", "first")):
        change = UserScramCredentialUpsertion("carol", ScramCredentialInfo(mechanism, 4096), password.encode())
        node.admin.alter_user_scram_credentials([change])["carol"].result(60)
        until("the other password fails", lambda other=other: status(registry, basic("carol", other)) == 401)
        until("the password works", lambda password=password: status(registry, basic("carol", password)) == 200)
        assert [status(registry, basic("carol", it)) for it in (password, other)] == [200, 401]
    node.admin.alter_user_scram_credentials([UserScramCredentialDeletion("carol", mechanism)])["carol"].result(60)
    until("the user is gone", lambda: status(registry, basic("carol", "second")) == 401)


def test_a_stale_password_does_not_lock_out_the_new_one_and_guesses_do(node):
    def log_in(password):
        return status(client(node), basic("dave", password) | {"X-Forwarded-For": "127.0.0.10"})

    until("the stale client is told to back off", lambda: log_in("next") == 429, every=0)
    # The password that has failed so far becomes the right one.
    scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096)
    node.admin.alter_user_scram_credentials([UserScramCredentialUpsertion("dave", scram, b"next")])["dave"].result(60)
    until("the new password works", lambda: log_in("next") == 200)
    statuses = [(log_in("old"), log_in("next")) for _ in range(15)]
    assert all(old in (401, 429) and new == 200 for old, new in statuses), statuses
    guesses = itertools.count()
    until("guesses use up the attempts", lambda: log_in(f"guess-{next(guesses)}") == 429 and log_in("next") == 429, every=0)


def test_both_http_listeners_share_one_limit_on_failed_logins(node):
    numbers = itertools.count()

    def guess():
        return basic("guessed", f"wrong-{next(numbers)}") | {"X-Forwarded-For": "127.0.0.9"}

    until("the limit is reached", lambda: node_get(node, "/metrics", guess()).status == 429)
    assert any(status(client(node), guess()) == 429 for _ in range(3))
    assert status(as_user(node, "guessed")) == 200


@pytest.mark.parametrize(("allowed", "method", "path", "body"), [
    *(("read write", "GET", it, None) for it in (
        "/schemas/ids/1", "/schemas/ids/1/schema", "/schemas/ids/1/subjects", "/schemas/ids/1/versions", "/subjects/shop-value/metadata",
        "/subjects/shop-value/versions/1", "/subjects/shop-value/versions/1/schema", "/subjects/shop-value/versions/1/referencedby")),
    *(("read write", "POST", it, schema_request(ORDER)) for it in (
        "/subjects/shop-value", "/subjects/shop-value/versions", "/compatibility/subjects/shop-value/versions")),
    ("read write delete describe", "GET", "/subjects/shop-value/versions", None),
    *(("write", "POST", f"/subjects/{it}/versions", schema_request('"int"')) for it in ("exact", "exact-key", ":.eu:exact-value")),
    *(("", "POST", f"/subjects/{it}/versions", schema_request('"int"')) for it in ("exact-key-value", ":.shop:payroll")),
    *(("delete", "DELETE", it, None) for it in ("/subjects/shop-none", "/subjects/shop-none/versions/1")),
    *(("describe_configs alter_configs", "GET", it, None) for it in ("/config/shop-value", "/mode/shop-value")),
    *(("alter_configs", method, it, body) for method in ("PUT", "DELETE")
      for it, body in (("/config/shop-value", {"normalize": False}), ("/mode/shop-value", {"mode": "READWRITE"}))),
    ("", "POST", "/subjects/shop-value/versions?force=true", schema_request('"int"')),
    *(("", method, it, {"mode": "READWRITE"}) for method in ("GET", "PUT", "DELETE") for it in ("/config", "/mode", "/config/:.shop:")),
    ("", "PUT", "/mode/shop-new", {"mode": "import"}),
    ("", "POST", "/subjects/shop-new/versions", schema_request(ORDER, id=900)),
    ("", "DELETE", "/contexts/.shop", None),
])
def test_each_route_needs_its_right(node, allowed, method, path, body):
    statuses = {user: as_user(node, user).request(method, path, body).status for user in (*RIGHTS, "nobody")}
    assert [user for user, it in statuses.items() if it != 403] == allowed.split() and set(statuses.values()) <= {200, 403, 404}


def test_lists_ids_and_errors_do_not_reveal_other_subjects(node):
    reader, guid = as_user(node, "read"), as_user(node, "admin").get("/schemas/ids/2")["guid"]
    for path in ("/subjects", "/schemas", "/schemas/ids/1", "/schemas/ids/1?subject=payroll-key", "/schemas/ids/1/subjects", "/schemas/ids/1/versions"):
        text = json.dumps(reader.get(path))
        assert "shop-value" in text and "payroll" not in text, path
    for path in ("/schemas/ids/2", "/schemas/ids/2/subjects", f"/schemas/guids/{guid}", f"/schemas/guids/{guid}/ids"):
        assert reader.error("GET", path) == DENIED and "payroll" not in reader.request("GET", path).text
    assert (reader.get("/contexts"), as_user(node, "describe").get("/schemas")) == (["."], [])
    assert [reader.error("GET", f"/subjects/{it}") for it in ("payroll-value/versions/1", "payroll-value/versions/9", "none/versions/1")] == [DENIED] * 3


def test_a_reference_is_followed_only_for_a_user_who_may_read_its_target(node):
    def holder(name, inner, subject):
        return schema_request(avro_record(name, {"name": "a", "type": inner}), references=[{"name": inner, "subject": subject, "version": 1}])

    admin, writer, common = as_user(node, "admin"), as_user(node, "write"), avro_record("Common", {"name": "salary", "type": "int"})
    common_id, outer = admin.register("common", common), holder("Outer", "Common", "common")
    outer_id = admin.call("POST", "/subjects/shop-outer/versions", outer)["id"]
    assert writer.get(f"/schemas/ids/{outer_id}")["references"] == outer["references"]
    emptied = schema_request(avro_record("Outer", {"name": "a", "type": avro_record("Common", {"name": "salary", "type": "boolean"})}))
    for request in [
        ("GET", f"/schemas/ids/{common_id}"), ("GET", "/subjects/common/versions/1"), ("GET", f"/schemas/ids/{outer_id}?format=resolved"),
        *(("POST", path, outer) for path in ("/subjects/shop-second/versions", "/subjects/shop-value", "/compatibility/subjects/shop-value/versions")),
        ("POST", "/subjects/shop-second/versions", holder("Top", "Outer", "shop-outer")),
        ("POST", "/subjects/shop-outer/versions", emptied), ("POST", "/compatibility/subjects/shop-outer/versions?verbose=true", emptied),
        ("POST", "/subjects/shop-outer/versions", {"metadata": {"properties": {"a": "b"}}}),
    ]:
        assert writer.error(*request) == DENIED, request
    inlined = schema_request(avro_record("Outer", {"name": "a", "type": common}))
    assert (writer.error("POST", "/subjects/shop-outer", inlined), admin.call("POST", "/subjects/shop-outer", inlined)["id"]) == (40403, outer_id)


def test_an_alias_needs_the_rights_of_the_caller_on_its_target(node):
    assert as_user(node, "alter_configs").error("PUT", "/config/shop-alias", {"alias": "payroll-value"}) == DENIED
    as_user(node, "admin").call("PUT", "/config/shop-alias", {"alias": "payroll-value"})
    assert as_user(node, "read").error("GET", "/subjects/shop-alias/versions/1") == DENIED
    assert as_user(node, "write").error("POST", "/subjects/shop-alias/versions", schema_request(SECRET)) == DENIED
    assert as_user(node, "delete").error("DELETE", "/subjects/shop-alias") == DENIED


def test_an_alias_directs_no_change_that_its_setter_may_not_make(node):
    admin, owner = as_user(node, "admin"), as_user(node, "owner")
    owner.call("PUT", "/config/own-key", {"alias": "shop-value"})
    assert owner.get("/subjects/own-key/versions/1")["subject"] == "shop-value"
    assert admin.error("DELETE", "/subjects/own-key") == DENIED == admin.error("POST", "/subjects/own-key/versions", schema_request(ORDER | {"doc": "d"}))
    owner.call("PUT", "/config/own-key", {"alias": "own-too"})
    admin.register("own-key", ORDER)
    assert (admin.error("DELETE", "/subjects/own-key?followAlias=false"), admin.call("DELETE", "/subjects/own-key")) == (42205, [1])


def test_a_denial_does_not_reveal_an_alias(node):
    def denials(user):
        requests = [("GET", "/subjects/shop-hint/versions/1"), ("DELETE", "/subjects/shop-hint"), ("POST", "/subjects/shop-hint/versions", {})]
        return [as_user(node, user).request(*it).text for it in requests]

    before = denials("nobody")
    as_user(node, "admin").call("PUT", "/config/shop-hint", {"alias": "payroll-value"})
    assert denials("nobody") == before and all("payroll" in it for it in denials("read"))


def test_an_import_deletes_nothing_without_the_right_and_keeps_its_ids(node):
    admin, importer, owner = (as_user(node, it) for it in ("admin", "importer", "owner"))
    admin.register(":.moved:payroll", SECRET)
    admin.call("DELETE", "/subjects/:.moved:payroll")
    assert importer.error("PUT", "/mode/:.moved:", {"mode": "IMPORT"}) == DENIED
    importer.call("PUT", "/mode/:.moved:?force=true", {"mode": "IMPORT"})
    assert admin.get("/subjects/:.moved:payroll/versions?deleted=true") == [1]
    owner.call("PUT", "/mode/:.moved:own", {"mode": "READWRITE"})
    assert owner.error("POST", "/subjects/:.moved:own/versions", schema_request(ORDER)) == DENIED
    importer.call("DELETE", "/mode/:.moved:")
    assert owner.register(":.moved:own", ORDER) == 2


def test_an_import_that_waits_deletes_nothing_without_the_right(node):
    """The quota delays each request after its authorization. Meanwhile one context leaves IMPORT, and the other loses its live version."""
    admin, slow = as_user(node, "admin"), as_user(node, "slow")
    for context in ("left", "emptied"):
        admin.register(f":.{context}:payroll", SECRET)
    admin.call("DELETE", "/subjects/:.left:payroll")
    admin.call("PUT", "/mode/:.left:?force=true", {"mode": "IMPORT"})
    assert ottla(node, "admin", "quotas", "set", "--user", "slow", "producer_byte_rate=1000").returncode == 0
    until("the quota is set", lambda: "slow" in ottla(node, "admin", "quotas", "list").stdout)
    slow.call("PUT", "/config/:.slow:", {"defaultMetadata": {"properties": {"a": "x" * 11_000}}})
    with contextlib.closing(slow.connect()) as left, contextlib.closing(slow.connect()) as emptied:
        for connection, context in ((left, "left"), (emptied, "emptied")):
            connection.request("PUT", f"/mode/:.{context}:", json.dumps({"mode": "IMPORT"}), slow.headers)
        assert admin.get("/mode/:.left:") == {"mode": "IMPORT"}
        admin.call("DELETE", "/mode/:.left:")
        admin.call("DELETE", "/subjects/:.emptied:payroll")
        for connection in (left, emptied):
            connection.getresponse().read()
    assert [admin.request("GET", f"/subjects/:.{it}:payroll/versions?deleted=true").text for it in ("left", "emptied")] == ["[1]"] * 2


def test_validation_quotes_no_schema_that_the_producer_may_not_read(node):
    admin, settings = as_user(node, "admin"), {"confluent.value.schema.validation": "true", "schema.validation.payload.enable": "true"}
    node.admin.create_topics([NewTopic("own", 1, config=settings)])["own"].result(60)
    schema_id = admin.register("payroll-hidden", avro_record("Hidden", {"name": "salary", "type": "int"}))
    admin.call("PUT", "/config/own-value", {"alias": "payroll-hidden"})

    def error_of(user):
        record = {"value": {"base64": base64.b64encode(schema_id.to_bytes(5, "big")).decode()}}
        done = ottla(node, user, "produce", "own", "--json", stdin=json.dumps(record))
        return done.stdout + done.stderr

    error = error_of("owner")
    assert "does not match" in error and "salary" not in error


def test_a_quota_limits_what_a_user_stores(node):
    assert ottla(node, "admin", "quotas", "set", "--user", "limited", "producer_byte_rate=10").returncode == 0
    limited, numbers = as_user(node, "limited"), itertools.count()

    def register():
        return limited.request("POST", f"/subjects/:.c{next(numbers)}:limited/versions", schema_request('"int"')).status

    until("the user is throttled", lambda: register() == 429)
    assert limited.register(":.c0:limited", '"int"') == 1, "a version that exists costs nothing"


def test_concurrent_writes_are_charged_for_what_they_store(node):
    """Each registration is small, but inherits the metadata of the config that is queued before it."""
    assert ottla(node, "admin", "quotas", "set", "--user", "burst", "producer_byte_rate=10000").returncode == 0
    until("the quota is set", lambda: "burst" in ottla(node, "admin", "quotas", "list").stdout)
    burst = as_user(node, "burst")
    burst.call("PUT", "/config/burst", {"compatibility": "NONE"})
    requests = [("PUT", "/config/burst", {"defaultMetadata": {"properties": {"a": "x" * 60_000}}})]
    requests += [("POST", "/subjects/burst/versions", schema_request(avro_record(f"R{it}"))) for it in range(30)]
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(burst.connect())) for _ in requests]
        for connection in connections:
            connection.connect()
        for connection, (method, path, body) in zip(connections, requests, strict=True):
            connection.request(method, path, json.dumps(body), burst.headers)
        assert 200 in [it.getresponse().status for it in connections]
    assert sum("metadata" in it for it in burst.get("/schemas?subjectPrefix=burst")) <= 5


def test_changes_and_denials_are_audited_once(node):
    assert as_user(node, "read").error("POST", "/subjects/shop-audit-value/versions", schema_request(ORDER)) == DENIED
    for _ in range(2):
        as_user(node, "write").register("shop-audit-value", ORDER)
    as_user(node, "delete").call("DELETE", "/subjects/shop-audit-value")
    until("the deletion is audited", lambda: audit_events(node, principal="User:delete", target="subject shop-audit-value soft-deleted versions [1]"))
    assert len(audit_events(node, principal="User:write", listener="registry", target="subject shop-audit-value registered version=1 id=1")) == 1
    assert [(it["operation"], it["result"]) for it in audit_events(node, resource_name="shop-audit")] == [("WRITE", "denied"), ("DELETE", "allowed")]


@pytest.mark.parametrize(("headers", "expected"), [
    ({"Origin": "https://other.test"}, 403),
    ({"Origin": "null"}, 403),
    ({"Sec-Fetch-Site": "same-site"}, 403),
    ({"Host": "rebound.test", "Origin": "https://rebound.test"}, 403),
    ({"Host": "rebound.test", "User-Agent": "Mozilla/5.0"}, 403),
    ({"Content-Type": "text/plain; a=application/json"}, 415),
    ({"Content-Type": "application/x-www-form-urlencoded"}, 415),
    ({"Host": "registry.test", "Origin": "https://registry.test"}, 200),
    ({"Host": "balancer.test", "Sec-Fetch-Mode": "cors", "Content-Type": "application/json; charset=utf-8"}, 200),
])
def test_a_web_page_of_another_site_cannot_write(node, name, headers, expected):
    admin = as_user(node, "admin")
    response = admin.request("POST", f"/subjects/{name}/versions", schema_request(ORDER), headers)
    assert (response.status, name in admin.get("/subjects")) == (expected, expected == 200)
    assert "Access-Control-Allow-Origin" not in response.headers


def test_a_replaced_certificate_is_served_without_a_restart(node):
    def serial_number():
        with contextlib.closing(client(node).connect()) as connection:
            connection.connect()
            return connection.sock.getpeercert()["serialNumber"]

    old = serial_number()
    node.ca.issue("next.pem", "node", "IP:127.0.0.1").replace(node.dir / "node.pem")
    until("the new certificate is served", lambda: serial_number() != old)


@pytest.mark.parametrize(("settings", "proxied"), [({}, 403), ({"schema.registry.allow.plaintext.login": "true"}, 200)])
def test_a_plaintext_registry_does_not_open_a_cluster_that_has_only_sasl(new_broker, settings, proxied):
    one = new_broker("registry-plaintext", SASL | settings, start=False)
    enable_registry(one)
    one.start()
    login = basic("read", "read-secret")
    assert [status(Registry(one), it) for it in ({}, login, login | {"X-Forwarded-For": "127.0.0.9"})] == [401, 200, proxied]


@pytest.mark.long
def test_a_backlog_of_validations_does_not_delay_another_user(new_broker):
    def connect(user):
        connection, login = stack.enter_context(wire.Wire(one)), f"\0{user}\0{user}-secret".encode()
        connection.ask(wire.header(17, 1, 0) + wire.string("PLAIN"))
        connection.ask(wire.header(36, 0, 0) + struct.pack(">i", len(login)) + login)
        return connection

    def produce(topic, schema_id, payload):
        return wire.produce(0, topic, wire.values_batch([struct.pack(">bi", 0, schema_id) + payload]))

    one = new_broker("registry-backlog", SASL, start=False)
    # The number of threads depends on that of the CPUs.
    one.inside = [sys.executable, "-c", "import os, sys; os.sched_setaffinity(0, [min(os.sched_getaffinity(0))]); os.execv(sys.argv[1], sys.argv[1:])"]
    enable_registry(one)
    one.start()
    for topic in ("plain", "heavy"):
        settings = ("-c", "confluent.value.schema.validation=true", "-c", "schema.validation.payload.enable=true")
        assert ottla(one, "admin", "topics", "create", topic, *settings).returncode == 0
    registry = Registry(one, basic("admin", "admin-secret"))
    doubling = {f"d{n}": {"allOf": [{"$ref": f"#/$defs/d{n + 1}"}] * 2} for n in range(17)} | {"d17": {"type": "integer"}}
    heavy = produce("heavy", registry.register("heavy-value", {"$defs": doubling, "$ref": "#/$defs/d0"}, schemaType="JSON"), b"1")
    plain = produce("plain", registry.register("plain-value", '"bytes"'), wire.varint(200_000) + bytes(200_000))
    with contextlib.ExitStack() as stack:
        other = connect("write")
        until("the partition has a leader", lambda: wire.produce_answer(other.ask(plain))[0] == 0)
        until("the batch is checked", lambda: wire.produce_answer(other.ask(heavy))[0] == 0)
        # About 5 s of work, because a job leaves the queue after 10 s.
        seconds = min(timeit.repeat(lambda: other.ask(heavy), repeat=3, number=1))
        backlog, responses = [connect("burst") for _ in range(min(max(int(5 / seconds), 18), 200))], select.poll()
        for connection in backlog:
            responses.register(connection.socket, select.POLLIN)
            connection.send(heavy)
        assert responses.poll(90_000)
        assert wire.produce_answer(other.ask(plain))[0] == 0
        # In order of arrival, nearly all would have their response by now.
        assert len(responses.poll(0)) < 0.75 * len(backlog)


def test_only_a_privileged_group_counts_as_an_outside_registry(new_broker):
    def sized(data):
        return struct.pack(">i", len(data)) + data

    def join(user):
        """Stays a member of a group of the user's name for 30 minutes."""
        group = wire.string(user)
        request = group + struct.pack(">i", 1_800_000) + wire.string("") + wire.string("sr") + struct.pack(">i", 1) + wire.string("v0") + sized(b"")
        with wire.Wire(one) as connection:
            def error_code(key, version, body):
                return struct.unpack_from(">h", connection.ask(wire.header(key, version, 0) + body), 4)[0]

            assert error_code(17, 1, wire.string("PLAIN")) == 0 == error_code(36, 0, sized(f"\0{user}\0{user}-secret".encode()))
            until("the user joins", lambda: error_code(10, 0, group) == 0 == error_code(11, 0, request))

    one = new_broker("registry-groups", SASL | {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin;User:ANONYMOUS",
        "group.initial.rebalance.delay.ms": 0, "offsets.topic.num.partitions": 1}, start=False)
    enable_registry(one)
    one.start()
    registry = Registry(one, basic("admin", "admin-secret"))
    assert ottla(one, "admin", "acls", "add", "--allow-principal", "User:read", "--operation", "read", "--group", "read").returncode == 0
    join("read")
    assert registry.register("s", ORDER) == 1
    join("admin")
    until("writes are rejected", lambda: registry.request("PUT", "/config", {"normalize": False}).status == 422)
    assert "admin" not in registry.request("PUT", "/config", {"normalize": False}).text
    until("the log names the group", lambda: 'active in group "admin"' in one.since_start())


@pytest.mark.parametrize(("is_optional", "other", "is_open"), [
    (True, {}, True),
    (False, {}, False),
    (True, {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}, False),
    (True, SASL | {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT"}, False),
], ids=["set", "unset", "authorizer", "no-open-listener"])
def test_optional_security_needs_its_setting_and_an_open_kafka_listener(new_broker, is_optional, other, is_open):
    made = new_broker("optional-security", {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": JAAS,
        "schema.registry.security.optional": str(is_optional).lower(),
    } | other, start=False)
    made.properties["listeners"] += f",USERS://{made.host}:{free_port()}"
    enable_http(made)
    enable_registry(made)
    made.start()
    assert [status(Registry(made), it) for it in ({}, basic("admin", "wrong"))] == [200 if is_open else 401] * 2
    assert status(Registry(made), basic("admin", "admin-secret")) == 200
    assert ("Serving 127.0.0.1 without a login" in made.since_start()) == is_open
    # The console has a setting of its own.
    assert node_get(made, "/console/topics").status == 401
