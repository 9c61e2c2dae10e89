"""The console's login, sessions and guards, and the rights with which it acts, over plain HTTP requests."""
import contextlib
import html
import http.client
import json
import re
import socket
import ssl
import struct
import urllib.parse
from http.cookies import SimpleCookie
from types import SimpleNamespace

import pytest
from confluent_kafka import Producer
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
from rig import wire
from rig.broker import READY, Broker, free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority, TokenIssuer
from rig.logins import JAVA_SECURITY, Login, librdkafka_settings
from rig.network import Network
from rig.prometheus import enable_http, node_get
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no console")

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
PLAIN_MODULE = f"{JAVA_SECURITY}.plain.PlainLoginModule required"
OFFSET_COMMIT, FIND_COORDINATOR, SASL_HANDSHAKE, SASL_AUTHENTICATE, ACT_AS_USER = 8, 10, 17, 36, 10026
TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED, SASL_AUTHENTICATION_FAILED = 29, 31, 58


class Browser:
    """Keeps cookies and the last CSRF token, and follows no redirect. `source` is its own address."""

    def __init__(self, node, tls=None, source=None):
        self.address = (node.host, int(node.properties["http.listener"].rpartition(":")[2]))
        self.tls, self.source, self.cookies, self.csrf = tls, (source, 0) if source else None, {}, ""

    def connect(self):
        if self.tls:
            return http.client.HTTPSConnection(*self.address, timeout=60, context=self.tls)
        return http.client.HTTPConnection(*self.address, timeout=60, source_address=self.source)

    def headers(self):
        cookies = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        return {"Accept": "text/html", "Content-Type": "application/x-www-form-urlencoded", "Cookie": cookies}

    def request(self, method, path, body=None, headers=None):
        with contextlib.closing(self.connect()) as connection:
            connection.request(method, path, body, self.headers() | (headers or {}))
            response = connection.getresponse()
            text = html.unescape(response.read().decode())
        for line in response.headers.get_all("Set-Cookie", []):
            self.cookies |= {name: morsel.value for name, morsel in SimpleCookie(line).items()}
        if token := re.search(r'name="csrf" value="([^"]+)"', text):
            self.csrf = token[1]
        return SimpleNamespace(status=response.status, headers=response.headers, text=text)

    def get(self, path, headers=None):
        return self.request("GET", path, headers=headers)

    def post(self, path, headers=None, **fields):
        return self.request("POST", path, urllib.parse.urlencode({"csrf": self.csrf} | fields), headers)

    def log_in(self, user="", method="password", **fields):
        """Each user's password is its name with `-secret`."""
        self.get("/console/login")
        response = self.post("/console/login", **{"method": method, "user": user, "password": f"{user}-secret"} | fields)
        if response.status == 303:
            assert self.get("/console/topics/new").status == 200
        return response

    def is_logged_in(self):
        return self.get("/console/topics/new").status == 200


def logged_in(node, user, **options):
    browser = Browser(node, **options)
    response = browser.log_in(user)
    assert response.status == 303, response.text
    return browser


def controller_and_brokers(name, brokers, properties=None):
    """Node 1 is only a controller, so every change is forwarded."""
    cluster = Cluster(name, nodes=1 + brokers, controllers=1, properties={
        "default.replication.factor": 1, "min.insync.replicas": 1, "offsets.topic.replication.factor": 1, **(properties or {})})
    controller = cluster.node(1)
    controller.properties |= {"process.roles": "controller", "listeners": f"CONTROLLER://127.0.0.1:{controller.controller_port}",
                              "advertised.listeners": None}
    for node in cluster.nodes:
        enable_http(node)
    return cluster


def allow(admin, user, operation, kind, name, host="*"):
    acl = AclBinding(kind, name, ResourcePatternType.LITERAL, f"User:{user}", host, operation, AclPermissionType.ALLOW)
    admin.create_acls([acl])[acl].result(60)


def audit_events(node, **wanted):
    lines = (node.dir / "audit.log").read_text().split("\n")[:-1]
    return [event for event in map(json.loads, lines) if wanted.items() <= event.items()]


@pytest.fixture(scope="module")
def secured(request):
    """Brokers 2 and 3 with SASL and ACLs, and an HTTP listener without either. The topics `shared` and `private` are on broker 3."""
    users = " ".join(f'user_{name}="{name}-secret"' for name in ("admin", "alice", "bob"))
    cluster = controller_and_brokers("console-secured", 2, {
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:admin;User:node;User:ANONYMOUS",
        "listener.security.protocol.map": "CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "INTERNAL",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "listener.name.client.plain.sasl.jaas.config": f"{PLAIN_MODULE} {users};",
        "listener.name.internal.plain.sasl.jaas.config":
            f'{PLAIN_MODULE} username="node" password="node-secret" user_node="node-secret" user_alice="alice-secret";',
        "http.console.allowed.hosts": "console.test",
    })
    for node in cluster.nodes[1:]:
        node.internal = SimpleNamespace(host=node.host, port=free_port())
        listeners = f"CLIENT://{node.bootstrap},INTERNAL://{node.host}:{node.internal.port}"
        node.properties |= {"listeners": listeners, "advertised.listeners": listeners}
    for node in cluster.nodes:
        node.properties["audit.log.path"] = node.dir / "audit.log"
        node.write_config()
    cluster.start()
    settings = librdkafka_settings(Login(cluster.node(2).bootstrap, "PLAIN", "admin", "admin-secret"))
    cluster.admin = AdminClient(settings)
    for operation in (AclOperation.READ, AclOperation.WRITE):
        allow(cluster.admin, "alice", operation, ResourceType.TOPIC, "shared")
    # A broker that has the topics also has the ACLs before them.
    for topic in ("shared", "private"):
        cluster.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[3]])])[topic].result(60)
    producer = Producer(settings)
    for topic in ("shared", "private"):
        for _ in range(7):
            producer.produce(topic, f"value-of-{topic}".encode())
    assert producer.flush(60) == 0
    until("broker 2 has the topics", lambda: "private" in logged_in(cluster.node(2), "admin").get("/console/topics").text)
    yield cluster
    cluster.end(getattr(request.session, "some_failed", False))


def test_a_secured_cluster_shows_nothing_before_the_login(secured):
    browser = Browser(secured.node(2))
    for path in ("/console", "/console/topics", "/console/topic/records?topic=shared", "/console/no-such-page"):
        page, script = browser.get(path), browser.get(path, {"Accept": "*/*"})
        assert (page.status, page.headers["Location"]) == (303, "/console/login?next=" + urllib.parse.quote_plus(path))
        assert script.status == 401 and "shared" not in page.text + script.text
    assert browser.get("/console/login").status == 200
    assert browser.post("/console/topics/new", {"Accept": "*/*"}, name="anonymous").status == 401
    browser.cookies[f"ottla-session-2-{browser.address[1]}"] = "A" * 43
    assert not browser.is_logged_in()
    assert browser.get("/console/assets/console.css").status == 200


def test_wrong_passwords_are_rejected_logged_and_limited_by_address(secured):
    node = secured.node(2)
    browser = Browser(node, source="127.0.0.7")
    # The user `node` exists only on the inter-broker listener.
    assert [browser.log_in("alice", password="marked").status, browser.log_in("nobody").status, browser.log_in("node").status] == [401] * 3
    assert not browser.is_logged_in()
    assert "Failed authentication with 127.0.0.7" in node.since_start() and "marked" not in node.since_start()
    until("the audit log has the failures", lambda: len(audit_events(node, listener="http", result="failed", host="127.0.0.7")) == 3)
    limited = until("the address is limited", lambda: (it := browser.log_in("alice", password="marked")).status == 429 and it)
    assert limited.headers["Retry-After"] == "6"
    assert logged_in(node, "alice", source="127.0.0.8").is_logged_in()


def test_a_login_sets_a_strict_cookie_and_leads_only_to_the_console(secured):
    for wanted, target in (("/console/topics?q=a", "/console/topics?q=a"), ("//other.test/console", "/console"), ("/metrics", "/console")):
        response = Browser(secured.node(2)).log_in("alice", next=wanted)
        assert response.headers["Location"] == target
        assert re.fullmatch(r"ottla-session-2-\d+=[\w-]{43}; Path=/console; HttpOnly; SameSite=Strict", response.headers["Set-Cookie"])


@pytest.mark.parametrize("console", [2, 3], ids=["other-broker", "own-broker"])
def test_the_users_acls_apply_to_reads_and_writes(secured, console):
    alice = logged_in(secured.node(console), "alice", source=f"127.0.0.1{console}")
    topics = alice.get("/console/topics").text
    assert "topic=shared" in topics and "topic=private" not in topics
    assert "value-of-shared" in alice.get("/console/topic/record?topic=shared&partition=0&offset=0").text
    denied = alice.get("/console/topic/record?topic=private&partition=0&offset=0")
    assert denied.status == 403 and "value-of-private" not in denied.text
    assert alice.post("/console/topic/produce?topic=shared", value="written").status == 303
    assert alice.post("/console/topic/produce?topic=private", value="written").status == 403
    assert alice.post("/console/topics/new", name="by-alice").status == 403
    assert "by-alice" not in secured.admin.list_topics(timeout=60).topics
    denial = {"principal": "User:alice", "host": f"127.0.0.1{console}", "client_id": "ottla-console", "request": "CreateTopics", "result": "denied"}
    until("the controller has logged the denial", lambda: audit_events(secured.node(1), **denial))
    assert "User:node" not in alice.get("/console/clients").text
    assert "User:node" in logged_in(secured.node(console), "admin").get("/console/clients").text


def test_the_leader_on_another_broker_checks_the_user_and_the_browsers_address(secured):
    allow(secured.admin, "bob", AclOperation.DESCRIBE, ResourceType.TOPIC, "private")
    allow(secured.admin, "bob", AclOperation.READ, ResourceType.TOPIC, "private", host="127.0.0.21")
    record = "/console/topic/record?topic=private&partition=0&offset=0"
    office, elsewhere = (logged_in(secured.node(2), "bob", source=source) for source in ("127.0.0.21", "127.0.0.22"))
    until("bob may read from one address", lambda: "value-of-private" in office.get(record).text)
    assert elsewhere.get(record).status == 403
    assert office.post("/console/topic/produce?topic=private", value="written").status == 403
    until("the leader has logged the denial",
          lambda: audit_events(secured.node(3), principal="User:bob", host="127.0.0.22", request="Fetch", result="denied"))


def test_deleting_records_needs_the_acl_and_the_csrf_token_and_is_audited(secured):
    alice, admin = (logged_in(secured.node(2), user) for user in ("alice", "admin"))
    allow(secured.admin, "alice", AclOperation.DESCRIBE, ResourceType.TOPIC, "trimmed")
    assert admin.post("/console/topics/new", name="trimmed", partitions=1, replicas=1).status == 303
    assert admin.post("/console/topic/produce?topic=trimmed", value="written").status == 303
    path, record = "/console/topic/delete-records?topic=trimmed", "/console/topic/record?topic=trimmed&partition=0&offset=0"
    plan = dict(re.findall(r'name="(id|plan)" value="(.*?)"', alice.post(path, before="end").text))
    assert "needs the Delete permission" in alice.post(path, confirm="trimmed", **plan).text
    assert admin.post(path, confirm="trimmed", csrf="wrong", **plan).status == 403
    assert admin.post(path, **plan).status == 400
    assert admin.get(record).status == 200
    assert admin.post(path, confirm="trimmed", **plan).status == 303
    assert "has no record at offset 0" in admin.get(record).text
    until("the leader has logged both requests", lambda: all(
        any(audit_events(node, principal=f"User:{user}", request="DeleteRecords") for node in secured.nodes) for user in ("alice", "admin")))


def internal_connection(node, user):
    connection = wire.Wire(node.internal)
    connection.ask(wire.header(SASL_HANDSHAKE, 1, 1) + wire.string("PLAIN"))
    message = f"\0{user}\0{user}-secret".encode()
    assert connection.ask(wire.header(SASL_AUTHENTICATE, 0, 2) + struct.pack(">i", len(message)) + message)[4:6] == b"\0\0"
    return connection


def commit(cluster, offsets):
    """Commits an offset in `private` for each group, at whichever broker coordinates it. Returns the brokers that took any."""
    pending, coordinators = dict(offsets), set()

    def attempt():
        for node in cluster.nodes[1:]:
            with internal_connection(node, "node") as connection:
                for group, offset in list(pending.items()):
                    member = wire.string(group) + struct.pack(">i", -1) + wire.string("") + struct.pack(">qi", -1, 1)
                    partition = wire.string("private") + struct.pack(">iiq", 1, 0, offset) + wire.string("")
                    connection.ask(wire.header(FIND_COORDINATOR, 0, 3) + wire.string(group))
                    if connection.ask(wire.header(OFFSET_COMMIT, 2, 4) + member + partition).endswith(b"\0\0"):
                        del pending[group]
                        coordinators.add(node)
        return not pending

    until("the offsets are committed", attempt)
    return coordinators


def group_lags(browser, path):
    """The name and the lag in records of each group on a page."""
    rows = (re.findall(r"<td.*?</td>", row) for row in re.findall(r"<tr><td.*</tr>", browser.get(path).text))
    return [tuple(re.sub(r"<.*?>", "", cells[at]).strip() for at in (0, 5)) for cells in rows]


def test_the_list_of_groups_has_only_what_the_user_may_describe(secured):
    visible, hidden = ([f"{owner}-{number}" for number in range(4)] for owner in ("visible", "hidden"))
    assert len(commit(secured, dict.fromkeys(visible, 2))) == len(commit(secured, dict.fromkeys(hidden, 2))) == 2
    for group in visible:
        allow(secured.admin, "alice", AclOperation.DESCRIBE, ResourceType.GROUP, group)
    alice, admin = (logged_in(secured.node(2), user) for user in ("alice", "admin"))
    until("alice sees her groups", lambda: [group for group, _ in group_lags(alice, "/console/groups")] == visible)
    assert "private" not in alice.get("/console/groups").text and "5" not in dict(group_lags(alice, "/console/groups")).values()
    assert group_lags(admin, "/console/topic/groups?topic=private&q=HIDDEN") == [(group, "5") for group in hidden]
    assert group_lags(admin, "/console/topic/groups?topic=shared") == []


def test_the_groups_of_all_coordinators_are_merged_into_pages_by_name_and_by_lag(secured):
    offsets = {f"paged-{number:02}": number % 8 for number in range(60)}
    assert len(commit(secured, offsets)) == 2
    admin, by_name = logged_in(secured.node(2), "admin"), [(group, str(7 - offset)) for group, offset in offsets.items()]
    for order, expected in (("", by_name), ("lag", sorted(by_name, key=lambda row: -int(row[1])))):
        pages = [group_lags(admin, f"/console/groups?q=paged&order={order}&page={page}") for page in (1, 2)]
        assert pages == [expected[:50], expected[50:]]
    for sort, sign in (("lag", 1), ("-lag", -1)):
        expected = sorted(by_name, key=lambda row, sign=sign: sign * int(row[1]))
        assert group_lags(admin, f"/console/groups?q=paged&sort={sort}&page=2") == expected[50:]


def act_as_user(principal, has_logged_in=True):
    texts = b"".join(wire.unsigned(len(text) + 1) + text.encode() for text in (principal, "127.0.0.1", "CLIENT"))
    return wire.header(ACT_AS_USER, 0, 3) + b"\0" + texts + struct.pack(">?", has_logged_in) + b"\0"


def error_of(response):
    return struct.unpack_from(">h", response, 5)[0]


def test_only_a_node_may_act_as_a_user_and_it_cannot_switch_back(secured):
    node, describe = secured.node(3), wire.metadata(4, ["private"])
    with internal_connection(node, "alice") as connection:
        assert error_of(connection.ask(act_as_user("User:admin"))) == CLUSTER_AUTHORIZATION_FAILED
        assert wire.metadata_answer(connection.ask(describe)).topics["private"].error == TOPIC_AUTHORIZATION_FAILED
    with internal_connection(node, "node") as connection:
        assert error_of(connection.ask(act_as_user("User:ANONYMOUS", has_logged_in=False))) == SASL_AUTHENTICATION_FAILED
        assert wire.metadata_answer(connection.ask(describe)).topics["private"].error == wire.NO_ERROR
        # The request that follows in the same packet already has the user's rights.
        connection.socket.sendall(wire.framed(act_as_user("User:alice")) + wire.framed(describe))
        assert error_of(connection.receive()) == wire.NO_ERROR
        assert wire.metadata_answer(connection.receive()).topics["private"].error == TOPIC_AUTHORIZATION_FAILED
    with internal_connection(node, "node") as connection:
        assert error_of(connection.ask(act_as_user("User:admin"))) == wire.NO_ERROR
        connection.send(act_as_user("User:node"))
        assert connection.closed_within(60)


def test_a_change_needs_the_sessions_token_and_the_consoles_origin(secured):
    admin, other = logged_in(secured.node(2), "admin"), logged_in(secured.node(2), "admin")
    origin = "http://{}:{}".format(*admin.address)
    for token in ("", other.csrf):
        assert admin.post("/console/topics/new", name="forged", csrf=token).status == 403
        assert admin.post("/console/logout", csrf=token).status == 403
    for headers in ({"Origin": "http://other.test"}, {"Origin": "http://127.0.0.1:1"}, {"Origin": "null"}, {"Sec-Fetch-Site": "same-site"}):
        assert admin.post("/console/topics/new", headers, name="forged").status == 403
    assert admin.get(f"/console/topics/new?name=forged&csrf={admin.csrf}").status == 200
    assert admin.get("/console/logout").status == 404 and admin.is_logged_in()
    assert admin.post("/console/topics/new", {"Origin": origin, "Sec-Fetch-Site": "same-origin"}, name="genuine").status == 303
    topics = admin.get("/console/topics").text
    assert "genuine" in topics and "forged" not in topics
    assert Browser(secured.node(2)).post("/console/login", method="password", user="admin", password="admin-secret").status == 403


def test_a_foreign_host_name_is_rejected_and_every_response_has_the_security_headers(secured):
    admin = logged_in(secured.node(2), "admin")
    responses = [admin.get("/console/topics", {"Host": host}) for host in ("localhost:1", "console.test", "other.test", "localhost.other.test")]
    assert [response.status for response in responses] == [200, 200, 403, 403]
    assert "http.console.allowed.hosts" in responses[2].text and admin.csrf not in responses[2].text
    for response in [*responses, admin.get("/console/no-such-page"), Browser(secured.node(2)).get("/console/login")]:
        policy = response.headers["Content-Security-Policy"]
        assert {"default-src 'none'", "script-src 'self'", "frame-ancestors 'none'", "form-action 'self'", "base-uri 'none'"} <= set(policy.split("; "))
        assert "unsafe" not in policy
        assert [response.headers[name] for name in ("Referrer-Policy", "X-Content-Type-Options", "Cache-Control")] == ["same-origin", "nosniff", "no-store"]


def test_a_session_ends_with_the_logout_and_with_its_credential(secured):
    node, mechanism = secured.node(2), ScramMechanism.SCRAM_SHA_256
    alice = logged_in(node, "alice")
    cookies = dict(alice.cookies)
    assert alice.post("/console/logout").status == 303
    alice.cookies = cookies
    assert not alice.is_logged_in()

    def alter(change):
        secured.admin.alter_user_scram_credentials([change])["carol"].result(60)

    def set_password(password):
        alter(UserScramCredentialUpsertion("carol", ScramCredentialInfo(mechanism, 4096), password.encode()))

    carol = Browser(node, source="127.0.0.31")
    set_password("first")
    until("carol logs in", lambda: carol.log_in("carol", password="first").status == 303)
    set_password("second")
    until("the change ends the session", lambda: not carol.is_logged_in())
    assert carol.log_in("carol", password="second").status == 303
    alter(UserScramCredentialDeletion("carol", mechanism))
    until("the deletion ends the session", lambda: not carol.is_logged_in())
    assert "Your session has ended" in carol.get("/console/login").text


def test_forms_and_concurrent_requests_are_limited(secured):
    node = secured.node(2)
    admin = logged_in(node, "admin")
    assert admin.request("POST", "/console/topics/new", headers={"Content-Length": str((4 << 20) + 1)}).status == 413
    assert Browser(node).request("POST", "/console/login", headers={"Content-Length": str((32 << 10) + 1)}).status == 413
    assert admin.request("POST", "/console/topics/new", f"csrf={admin.csrf}" + "&a" * 10_000).status == 413
    assert admin.post("/console/topics/new", {"Content-Type": "text/plain"}, name="plain").status == 415
    assert admin.request("DELETE", "/console/topics").status == 405
    with contextlib.ExitStack() as stack:
        for _ in range(8):
            # The node asks for the body once the request has its turn.
            unfinished = stack.enter_context(contextlib.closing(admin.connect()))
            unfinished.request("POST", "/console/topics/new", headers=admin.headers() | {"Content-Length": "1", "Expect": "100-continue"})
            assert unfinished.sock.recv(12, socket.MSG_WAITALL) == b"HTTP/1.1 100"
        assert admin.get("/console/topics").status == 503
        assert logged_in(node, "alice").get("/console/topics").status == 200
    assert admin.get("/console/topics").status == 200


def test_a_controller_without_credentials_for_the_brokers_says_where_to_go(secured):
    browser = Browser(secured.node(1))
    assert browser.get("/console").status == 303
    assert "Open /console on the HTTP listener of a broker" in browser.get("/console/login").text
    assert browser.log_in("admin").status == 403


def test_an_open_cluster_needs_no_login_on_a_broker_or_a_controller(ends):
    cluster = ends(controller_and_brokers("console-open", 1))
    controller, broker = cluster.nodes
    broker.launch()
    until("it serves HTTP", lambda: "Serving metrics" in broker.since_start())
    starting = Browser(broker).get("/console")
    assert starting.status == 503 and "The node is starting" in starting.text
    cluster.start()
    until("the broker is ready", lambda: READY in broker.since_start())
    for node in (broker, controller):
        browser = Browser(node)
        assert f"The console is at http://localhost:{browser.address[1]}/console " in node.since_start()
        assert browser.get("/").headers["Location"] == "/console" and node_get(node, "/").body.startswith(b"/metrics\n")
        assert "User:ANONYMOUS" in browser.get("/console/topics/new").text
        assert browser.post("/console/topics/new", name=f"forged-{node.port}", csrf="").status == 403
        assert browser.post("/console/topics/new", name=f"at-{node.port}").status == 303
        assert browser.get("/console", {"X-Forwarded-For": "127.0.0.1"}).status == 403
    assert set(cluster.metadata(nodes=[broker]).topics) == {f"at-{broker.port}", f"at-{controller.port}"}


def restart(node, properties):
    node.kill()
    node.properties |= properties
    node.write_config()
    node.start()


def sasl_listener(user):
    return {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN", "listener.name.plaintext.plain.sasl.jaas.config":
                f'{PLAIN_MODULE} username="{user}" password="{user}-secret" user_{user}="{user}-secret";'}


@pytest.mark.network
def test_other_machines_are_served_and_may_send_passwords_only_if_the_operator_allows_it(ends):
    network = Network(nodes=1)
    with contextlib.ExitStack() as stack:
        stack.callback(network.end)
        stack.enter_context(network.clients())
        node = ends(Broker("console-remote", {"http.listener": f"{network.address(1)}:9404"}, host=network.address(1), inside=network.inside(1)))
        node.start()
        browser = Browser(node)
        rejected = browser.get("/console/topics", {"Host": "localhost"})
        assert rejected.status == 403 and "http.console.allow.remote" in rejected.text
        restart(node, {"http.console.allow.remote": "true"})
        assert browser.get("/console/topics").status == 200
        restart(node, sasl_listener("alice"))
        assert 'type="password"' not in browser.get("/console/login").text
        assert browser.log_in("alice").status == 403 and not browser.is_logged_in()
        restart(node, {"http.console.allow.plaintext.login": "true"})
        assert browser.log_in("alice").status == 303


def test_certificates_and_tokens_log_in_over_tls_and_metrics_credentials_do_not(new_broker, tmp_path):
    ca, issuer = CertificateAuthority(tmp_path, "ca"), TokenIssuer(tmp_path)
    node = new_broker("console-tls", {
        "http.security.protocol": "SSL",
        "listener.name.http.ssl.keystore.type": "PEM",
        "listener.name.http.ssl.keystore.location": ca.issue("node.pem", "node", "IP:127.0.0.1"),
        "listener.name.http.ssl.truststore.type": "PEM",
        "listener.name.http.ssl.truststore.location": ca.certificate,
        "listener.name.http.ssl.client.auth": "requested",
        "listener.name.http.sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER",
        "listener.name.http.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_scraper="scraper-secret";',
        "listener.name.http.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
        "sasl.oauthbearer.jwks.endpoint.url": issuer.jwks.as_uri(),
        "sasl.oauthbearer.expected.issuer": issuer.ISSUER,
        "sasl.oauthbearer.expected.audience": issuer.AUDIENCE,
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:ANONYMOUS",
    }, start=False)
    node.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={issuer.jwks.as_uri()}"]
    enable_http(node)
    node.start()
    anonymous, dora = (ssl.create_default_context(cafile=ca.certificate) for _ in range(2))
    dora.load_cert_chain(ca.issue("dora.pem", "dora", "DNS:dora"))
    assert Browser(node, anonymous).log_in(method="certificate").status == 403
    browser = Browser(node, dora)
    assert not browser.is_logged_in()
    assert re.fullmatch(r"__Host-ottla-session-.*; Secure", browser.log_in(method="certificate").headers["Set-Cookie"])
    assert "User:CN=dora" in browser.get("/console/topics").text
    browser.tls = anonymous
    assert not browser.is_logged_in()

    restart(node, {"http.security.protocol": "SASL_SSL"})
    assert Browser(node, dora).log_in(method="certificate").status == 401
    assert browser.log_in(method="token", token=issuer.issue("token", "erin", -3600).read_text()).status == 401
    assert Browser(node, anonymous).log_in(method="token", token=issuer.issue("token", "erin", 3600).read_text()).status == 303
    until("a short-lived token logs in",
          lambda: browser.post("/console/login", method="token", token=issuer.issue("token", "erin", 2).read_text()).status == 303)
    until("the session ends with its token", lambda: not browser.is_logged_in())

    # Without an authorizer, a login would give the scraper all rights on a cluster whose listener rejects it.
    restart(node, {"authorizer.class.name": None, "super.users": None, **sasl_listener("alice")})
    assert [Browser(node, dora).log_in(user).status for user in ("scraper", "alice")] == [401, 303]
    restart(node, {"http.security.protocol": "SSL"})
    assert Browser(node, dora).log_in(method="certificate").status == 401


def test_the_console_can_be_turned_off(new_broker):
    node = new_broker("console-off", {"http.console.enable": "false"}, start=False)
    enable_http(node)
    node.start()
    statuses = [Browser(node).get(path).status for path in ("/console", "/console/login", "/console/assets/console.css", "/", "/metrics")]
    assert statuses == [404, 404, 404, 200, 200] and "The console is at" not in node.since_start()
