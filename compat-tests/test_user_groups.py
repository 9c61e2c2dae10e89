"""Groups of users in ACLs, from the cluster's lists and from OAuth tokens, at every entrance."""
import base64
import json
import struct
import subprocess

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AclBinding, AclOperation, AclPermissionType, AdminClient, ResourcePatternType, ResourceType

from rig import wire
from rig.backup import Store
from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import TokenIssuer
from rig.load import produce_error
from rig.logins import JAVA_SECURITY, Login, librdkafka_settings
from rig.mirroring import AUTHORIZER, QUICK_REFRESH, Site
from rig.prometheus import enable_http, node_get
from rig.schema_registry import Registry, avro_record, basic, enable_registry, schema_request
from rig.wait import until
from test_console_security import Browser
from test_rotation import CREATE_TOKEN, SASL_AUTHENTICATE, SASL_HANDSHAKE, call, sized, token_login

pytestmark = pytest.mark.ottla_only("its authorizer has no groups")

MECHANISM, TOKEN_KEY = "SCRAM-SHA-512", "token-key"
TOPIC_AUTHORIZATION_FAILED, TOKEN_NOT_FOUND, OWNER_MISMATCH = 29, 62, 63
EXPIRE_TOKEN = 40
MARKUP = "<b>a,b;c</b>"
SOURCES = pytest.mark.parametrize("source", ["list", "claim"])


class Secured(Site):
    """A broker that forwards to another node's controller. The operator keeps the plaintext listener."""

    def __init__(self, directory):
        self.directory, self.issuer = directory, TokenIssuer(directory)
        self.cluster = Cluster("user-groups", nodes=2, controllers=1, properties=AUTHORIZER | {
            "super.users": "User:ANONYMOUS;Group:platform",
            "sasl.enabled.mechanisms": f"{MECHANISM},OAUTHBEARER",
            "listener.name.client.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
            "sasl.oauthbearer.jwks.endpoint.url": self.issuer.jwks.as_uri(),
            "sasl.oauthbearer.expected.issuer": self.issuer.ISSUER,
            "sasl.oauthbearer.expected.audience": self.issuer.AUDIENCE,
            "sasl.oauthbearer.groups.claim.name": "groups",
            "delegation.token.secret.key": TOKEN_KEY,
            "http.security.protocol": "SASL_PLAINTEXT",
            "listener.name.http.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENT:SASL_PLAINTEXT",
        })
        super().__init__(self.cluster)
        for node in self.nodes:
            node.client_port = free_port()
            for key in ("listeners", "advertised.listeners"):
                node.properties[key] += f",CLIENT://127.0.0.1:{node.client_port}"
            node.properties["audit.log.path"] = node.dir / "audit.log"
            node.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.issuer.jwks.as_uri()}"]
            enable_http(node)
        enable_registry(*self.nodes)
        self.broker = self.cluster.node(2)
        self.address = f"127.0.0.1:{self.broker.client_port}"

    def token(self, user, *groups):
        return self.issuer.issue(f"{user}-{len(groups)}.jwt", user, 3600, groups=list(groups))

    def member(self, source, user, *groups):
        """The login of a new user that gets its groups from `source`."""
        if source == "claim":
            return Login(self.address, "OAUTHBEARER", user, jwt=self.token(user, *groups))
        self.run(f"users set {user}", f"{user}-secret\n")
        for group in groups:
            self.run(f"users join {user} '{group}'")
        return Login(self.address, MECHANISM, user, f"{user}-secret")

    def run_as(self, login, arguments, status=0):
        module = f'scram.ScramLoginModule required username="{login.user}" password="{login.password}"'
        settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": login.mechanism}
        if login.jwt:
            module = "oauthbearer.OAuthBearerLoginModule required"
            settings |= {"sasl.oauthbearer.token.endpoint.url": login.jwt.as_uri(),
                         "sasl.login.callback.handler.class": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler"}
        settings["sasl.jaas.config"] = f"{JAVA_SECURITY}.{module}{' tokenauth=true' if login.is_delegation_token else ''};"
        file = self.directory / "client.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        client = Site(self.cluster)
        client.bootstrap = self.address
        with pytest.MonkeyPatch.context() as patch:
            if login.jwt:
                patch.setenv("KAFKA_OPTS", f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={login.jwt.as_uri()}")
            return client.run(f"{arguments} --command-config {file}", status=status)

    def connect(self, token):
        connection = wire.Wire(type("Address", (), {"host": "127.0.0.1", "port": self.broker.client_port}))
        authenticate(connection, token)
        return connection

    def audited(self, **wanted):
        lines = [line for node in self.nodes for line in (node.dir / "audit.log").read_text().split("\n")[:-1]]
        return [it for it in map(json.loads, lines) if wanted.items() <= it.items()]


def authenticate(connection, token):
    assert call(connection, SASL_HANDSHAKE, 1, wire.string("OAUTHBEARER"))[:2] == b"\0\0"
    assert call(connection, SASL_AUTHENTICATE, 1, sized(f"n,,\1auth=Bearer {token.read_text()}\1\1".encode()))[:2] == b"\0\0"


def headers(login):
    return {"Authorization": f"Bearer {login.token()}"} if login.jwt else basic(login.user, login.password)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    made = Secured(tmp_path_factory.mktemp("groups"))
    try:
        made.cluster.start()
        for topic in ("pay.open", "pay.secret", "other"):
            made.run(f"topics create {topic} --partitions 1 --replication-factor 1")
        made.run("acls add --allow-principal Group:pay --operation All --topic pay. --resource-pattern-type prefixed")
        admin = AdminClient({"bootstrap.servers": made.bootstrap})
        acl = AclBinding(ResourceType.TOPIC, "pay.secret", ResourcePatternType.PREFIXED, f"Group:{MARKUP}", "*", AclOperation.ALL, AclPermissionType.DENY)
        admin.create_acls([acl])[acl].result(60)
        until("both nodes have the ACLs", lambda: all(MARKUP in Site(it).run("acls list") for it in made.nodes))
        yield made
    finally:
        made.cluster.end(keep=False)


@SOURCES
def test_every_entrance_applies_a_grant_and_a_denial_for_groups(site, source):
    login = site.member(source, f"alice-{source}", "pay", MARKUP)
    assert site.run_as(login, "topics list").count("pay.") >= 1 and "other" not in site.run_as(login, "topics list")
    producer = Producer(librdkafka_settings(login) | {"enable.idempotence": True})
    producer.poll(0)
    assert [produce_error(producer, it) for it in ("pay.open", "pay.secret", "other")] == [None, *[TOPIC_AUTHORIZATION_FAILED] * 2]

    # The controller authorizes these forwarded requests.
    site.run_as(login, f"topics create pay.{source} --replication-factor 1")
    assert "TOPIC_AUTHORIZATION_FAILED" in site.run_as(login, f"topics create pay.secret-{source} --replication-factor 1", status=1)
    denied = until("the denial is audited", lambda: site.audited(principal=f"User:{login.user}", resource_name=f"pay.secret-{source}"))
    assert (denied[0]["result"], denied[0]["group"]) == ("denied", f"Group:{MARKUP}")

    for node in site.nodes:
        registry = Registry(node, headers(login))
        statuses = [registry.request("POST", f"/subjects/{topic}-value/versions", schema_request(avro_record("a"))).status
                    for topic in ("pay.open", "pay.secret", "other")]
        assert statuses == [200, 403, 403]

        browser = Browser(node)
        fields = {"method": "token", "token": login.token()} if login.jwt else {}
        assert browser.log_in(login.user, **fields).status == 303
        listed = browser.get("/console/topics").text
        assert "pay.open" in listed and "pay.secret" not in listed
        # One of the two consoles reaches the partition's leader through the other broker.
        assert "value" in browser.get("/console/topic/records?topic=pay.open").text

    claims = f"--member-of pay --member-of '{MARKUP}'" if login.jwt else ""
    assert "as a member of Group:pay" in site.run(f"explain access User:{login.user} Write topic:pay.open {claims}")
    assert f"as a member of Group:{MARKUP}" in site.run(f"explain access User:{login.user} Write topic:pay.secret {claims}", status=3)


@SOURCES
def test_a_group_can_be_a_super_user_and_only_alter_on_the_cluster_changes_a_list(site, source):
    admin, tenant = site.member(source, f"root-{source}", "platform"), site.member(source, f"bob-{source}", "pay")
    assert [node_get(site.broker, "/metrics", headers(it)).status for it in (admin, tenant)] == [200, 403]
    for command in ("users groups", f"users join {tenant.user} platform"):
        assert "CLUSTER_AUTHORIZATION_FAILED" in site.run_as(tenant, command, status=1)
        site.run_as(admin, command)
    assert "super user as a member of Group:platform" in site.run_as(admin, f"explain access User:{admin.user} Read topic:other")
    until("the change is audited", lambda: site.audited(principal=f"User:{admin.user}", target=f"User:{tenant.user} joins Group:platform"))


def test_a_change_of_a_list_applies_to_an_open_connection(site):
    producer = Producer(librdkafka_settings(site.member("list", "carol", "pay")))
    assert produce_error(producer, "pay.open") is None
    site.run("users leave carol pay")
    until("the write is denied", lambda: produce_error(producer, "pay.open") == TOPIC_AUTHORIZATION_FAILED)
    assert "does not list this user" in site.run("users leave carol pay", status=1)


def test_a_connection_does_not_keep_the_groups_of_its_first_token(site):
    with site.connect(site.token("dave", "pay")) as connection:
        assert b"pay.open" in connection.ask(wire.metadata(1, ["pay.open"]))
        authenticate(connection, site.token("dave"))
        connection.send(wire.metadata(2, ["pay.open"]))
        assert connection.closed_within(30)


def test_a_delegation_token_has_the_claimed_groups_of_its_owner(site):
    with site.connect(site.token("erin", "pay", MARKUP)) as connection:
        reader = wire.Reader(call(connection, CREATE_TOKEN, 1, struct.pack(">iq", 0, -1)))
    assert reader.body.startswith(b"\0\0")
    reader.at = 2 + len(wire.string("User") + wire.string("erin")) + struct.calcsize(">qqq")
    token, password, _ = token_login(reader.text(), TOKEN_KEY)
    listed = site.run_as(Login(site.address, MECHANISM, token, password, is_delegation_token=True), "topics list")
    assert "pay.open" in listed and "pay.secret" not in listed

    def expire(period_ms, *groups):
        hmac = base64.b64decode(password)
        with site.connect(site.token("frank", *groups)) as connection:
            return struct.unpack_from(">h", call(connection, EXPIRE_TOKEN, 1, struct.pack(">i", len(hmac)) + hmac + struct.pack(">q", period_ms)))[0]

    assert [expire(-1), expire(60_000, "platform"), expire(-1, "platform")] == [OWNER_MISMATCH, OWNER_MISMATCH, 0]
    assert expire(-1, "platform") == TOKEN_NOT_FOUND


@SOURCES
def test_prune_keeps_the_rights_that_the_caller_has_through_a_group(site, source, tmp_path):
    group, file = f"ci-{source}", tmp_path / "empty.yaml"
    site.run(f"acls add --allow-principal Group:{group} --operation Alter --operation DescribeConfigs --cluster")
    site.run(f"acls add --allow-principal Group:{group} --operation Create --topic '*'")
    file.write_text(f"scope: {{userGroups: [{group}]}}\nacls: []\n")
    plan = site.run_as(site.member(source, f"ops-{source}", group), f"apply {file} --prune --dry-run --principal User:ops-{source}")
    assert plan == "Nothing to change\n"
    assert site.run(f"apply {file} --prune --dry-run").count(f"Group:{group} from") == 3, "another user's prune deletes them"


def test_the_console_changes_the_lists(site):
    browser = Browser(site.broker)
    assert browser.log_in(site.member("list", "operator", "platform").user).status == 303
    assert browser.post("/console/users/groups/join", user="frank", group=MARKUP).status == 303
    assert {"user": "frank", "group": MARKUP, "error": None} in site.json("users groups frank")["memberships"]
    assert "frank" in browser.get("/console/users/groups?q=frank").text
    assert browser.post("/console/users/groups/leave", user="frank", group=MARKUP).status == 303
    assert site.json("users groups frank")["memberships"] == []


FILE = """
userGroups:
  - {name: staff, members: [ann, "CN=ben,O=shop"]}
  - {name: guests, members: [ann]}
acls:
  - {principal: "Group:staff", topic: "*", operations: [Read]}
  - {principal: "Group:guests", topic: orders, operations: [All], permission: deny}
"""


def lists(site):
    return {(it["group"], it["user"]) for it in site.json("users groups")["memberships"]}


@pytest.fixture
def applied(new_broker, tmp_path):
    made = Site(new_broker("listed", AUTHORIZER | QUICK_REFRESH))
    made.run("topics create orders --partitions 1")
    (tmp_path / "teams.yaml").write_text(FILE)
    changes = made.json(f"apply {tmp_path}/teams.yaml")["changes"]
    assert [it["name"].split(" from ")[0] for it in changes] == [
        "DENY Group:guests", "User:ann in Group:guests", "User:CN=ben,O=shop in Group:staff", "User:ann in Group:staff", "ALLOW Group:staff"]
    return made


def test_apply_prunes_only_the_lists_in_its_scope_and_an_export_has_no_drift(applied, tmp_path):
    file, expected = tmp_path / "edited.yaml", lists(applied)
    file.write_text(applied.run("export"))
    applied.run(f"apply {file} --prune --dry-run --exit-code")
    assert "userGroups" in file.read_text()
    file.write_text("scope: {userGroups: [staff]}\nuserGroups: [{name: staff, members: [ann]}]\n")
    applied.run(f"apply {file} --yes")
    assert lists(applied) == expected
    applied.run(f"apply {file} --prune --yes")
    assert lists(applied) == {("staff", "ann"), ("guests", "ann")}
    for group in ("staff", "guests"):
        applied.run(f"users leave ann {group}")
    assert "userGroups: []" in applied.run("export"), "a drift check must notice a new member"


def test_prune_keeps_the_members_of_a_denied_group_and_of_a_super_user_group(new_broker, tmp_path):
    site, file = Site(new_broker("pruned", AUTHORIZER | {"super.users": "User:ANONYMOUS;Group:platform"})), tmp_path / "teams.yaml"
    file.write_text(FILE)
    site.run(f"apply {file}")
    for group in ("platform", "plain"):
        site.run(f"users join cy {group}")
    file.write_text('userGroups: [{name: staff, members: [ann]}]\nacls: [{principal: "Group:staff", topic: "*", operations: [Read]}]\n')
    site.run(f"apply {file} --prune --yes")
    assert lists(site) == {("staff", "ann"), ("guests", "ann"), ("platform", "cy")}


def test_a_restore_brings_the_lists_with_the_acls(applied, new_broker, tmp_path):
    store, target = Store(tmp_path), Site(new_broker("restored", AUTHORIZER))
    store.create(applied)
    assert store.restore(target, "--acls")["membership_count"] == 3
    assert lists(target) == lists(applied)


def test_a_mirror_copies_the_acls_and_verify_reports_the_missing_lists(applied, new_broker, tmp_path):
    standby = Site(new_broker("standby", AUTHORIZER | QUICK_REFRESH))
    until("the mirror is created", lambda: standby.run(f"mirror create dr --source {applied.bootstrap} --acls", status=None))
    until("the topic is copied", lambda: "orders" in standby.run("topics list"))
    assert "Group:guests" in standby.run("acls list") and lists(standby) == set()
    standby.run("users join ann staff")
    until("the mirror names the rest", lambda: "CN=ben,O=shop in Group:staff" in standby.run("mirror describe dr"))
    for command in ("mirror describe dr", "mirror failover dr --dry-run"):
        output = subprocess.run(standby.command(command), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=True).stdout
        assert "ann in Group:guests" in output and "ann in Group:staff" not in output
    report = standby.run("mirror verify dr --acls", status=1)
    assert "User:ann has" in report and "Group:guests DENY" in report and "only the source lists it in Group:staff" in report
    assert "only the source lists it in Group:guests" in report
    standby.run("users join ann guests")
    standby.run("users join CN=ben,O=shop staff")
    standby.run("mirror verify dr --acls")
    applied.run("users leave ann staff")
    standby.run("users join ann local")
    until("the mirror names the revoked membership", lambda: standby.describe("dr")["extra_memberships"] == ["ann in Group:staff"])
