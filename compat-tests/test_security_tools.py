"""kafka-acls, kafka-configs and kafka-delegation-tokens against a broker with SASL and an authorizer."""
import re

import pytest
from rig.broker import Broker, free_port
from rig.wait import until

pytestmark = pytest.mark.java

SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


@pytest.fixture(scope="module")
def secured(request):
    """Clients of the PLAINTEXT listener are super users. Those of `sasl_port` log in with SCRAM."""
    broker = Broker("security-tools")
    broker.sasl_port = free_port()
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SASL://{broker.host}:{broker.sasl_port}"
    broker.properties["listener.security.protocol.map"] += ",SASL:SASL_PLAINTEXT"
    broker.properties.update({
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.sasl.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "delegation.token.secret.key": "token key",
    })
    broker.write_config()
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


def as_admin(broker):
    return "--bootstrap-server", broker.bootstrap


def as_user(broker, user, password, options=""):
    path = broker.dir / f"{user}.properties"
    path.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
                    f'sasl.jaas.config={SCRAM_MODULE} required username="{user}" password="{password}" {options};\n')
    return "--bootstrap-server", f"{broker.host}:{broker.sasl_port}", "--command-config", path


def add_user(broker, tools, user):
    """Returns the arguments with which a tool logs in as the new user."""
    tools.ok("kafka-configs", *as_admin(broker), "--alter", "--user", user, "--add-config", "SCRAM-SHA-512=[iterations=4096,password=secret]")
    login = as_user(broker, user, "secret")
    until(f"{user} can log in", lambda: tools.run("kafka-topics", *login, "--list").code == 0)
    return login


def fails_with(done, text):
    return done.code != 0 and text in done.out + done.err


def test_acls_are_added_listed_enforced_and_removed(secured, tools):
    def acls(*args):
        return tools.ok("kafka-acls", *as_admin(secured), *args)

    alice = add_user(secured, tools, "alice")
    create = ("kafka-topics", *alice, "--create", "--topic", "orders-eu")
    assert fails_with(tools.run(*create), "Authorization failed")
    assert fails_with(tools.run("kafka-acls", *alice, "--list"), "ClusterAuthorizationException")

    producer = ("--allow-principal", "User:alice", "--producer", "--topic", "orders-", "--resource-pattern-type", "prefixed")
    acls("--add", *producer)
    acls("--add", "--deny-principal", "User:bob", "--deny-host", "10.0.0.7", "--operation", "Read", "--topic", "*")
    matching = ("--list", "--topic", "orders-eu", "--resource-pattern-type", "match")
    until("all four ACLs are listed", lambda: acls(*matching).count("principal=") == 4)
    listed = acls(*matching)
    assert "ResourcePattern(resourceType=TOPIC, name=orders-, patternType=PREFIXED)" in listed
    assert "(principal=User:bob, host=10.0.0.7, operation=READ, permissionType=DENY)" in listed
    assert "principal=" not in acls("--list", "--topic", "orders-eu")
    tools.ok(*create)

    acls("--remove", "--force", *producer)
    until("only the DENY is left", lambda: re.findall(r"principal=(\S+),", acls("--list")) == ["User:bob"])
    assert "orders-eu" not in tools.ok("kafka-topics", *alice, "--list")


def test_scram_users_are_described_and_deleted(secured, tools):
    def configs(*args):
        return tools.ok("kafka-configs", *as_admin(secured), *args)

    carol = add_user(secured, tools, "carol")
    assert "SCRAM credential configs for user-principal 'carol' are SCRAM-SHA-512=iterations=4096" in configs("--describe", "--entity-type", "users")
    configs("--alter", "--user", "carol", "--delete-config", "SCRAM-SHA-512")
    until("carol cannot log in", lambda: fails_with(tools.run("kafka-topics", *carol, "--list"), "Authentication failed"))
    assert "carol" not in configs("--describe", "--entity-type", "users")


@pytest.mark.parametrize(("entity", "quota", "described"), [
    (("--user", "dave", "--client", "app"), "producer_byte_rate=1048576", "user-principal 'dave', client-id 'app'"),
    (("--client-defaults",), "controller_mutation_rate=500.5", "the default client-id"),
    (("--ip", "10.0.0.7"), "connection_creation_rate=20", "ip '10.0.0.7'"),
])
def test_quotas_are_set_described_and_deleted(secured, tools, entity, quota, described):
    def configs(*args):
        return tools.ok("kafka-configs", *as_admin(secured), *entity, *args)

    configs("--alter", "--add-config", quota)
    until("the quota is described", lambda: f"Quota configs for {described} are {quota}" in configs("--describe"))
    configs("--alter", "--delete-config", quota.partition("=")[0])
    until("the quota is gone", lambda: "Quota configs" not in configs("--describe"))


def test_a_delegation_token_is_created_used_renewed_and_expired(secured, tools):
    tool = "kafka-delegation-tokens"
    owner, renewer = add_user(secured, tools, "erin"), add_user(secured, tools, "frank")
    created = tools.ok(tool, *owner, "--create", "--max-life-time-period", "-1", "--renewer-principal", "User:frank")
    token_id, hmac = re.search(r"^(\S+)\s+(\S+)\s+User:erin\s+User:erin\s+\[User:frank\]", created, re.MULTILINE).groups()
    describe = ("--describe", "--owner-principal", "User:erin")
    until("the renewer sees the token", lambda: hmac in tools.ok(tool, *renewer, *describe))

    with_token = as_user(secured, token_id, hmac, "tokenauth=true")
    until("the token logs in", lambda: tools.run("kafka-topics", *with_token, "--list").code == 0)
    assert fails_with(tools.run(tool, *with_token, "--create", "--max-life-time-period", "-1"), "UnsupportedByAuthenticationException")

    assert "Completed renew operation" in tools.ok(tool, *renewer, "--renew", "--renew-time-period", "3600000", "--hmac", hmac)
    assert "Completed expire operation" in tools.ok(tool, *owner, "--expire", "--expiry-time-period", "-1", "--hmac", hmac)
    until("the token no longer logs in", lambda: fails_with(tools.run("kafka-topics", *with_token, "--list"), "Authentication failed"))
    assert token_id not in tools.ok(tool, *owner, *describe)
