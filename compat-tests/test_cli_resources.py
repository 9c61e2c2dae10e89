"""`ottla topics`, `groups`, `configs`, `acls`, `users`, `quotas` and `txn` against a running broker."""
import json
import os
import pty
import select
import socket
import struct
import subprocess
import termios
import time

import pytest
from confluent_kafka import Consumer, Producer
from kafka.record.default_records import DefaultRecordBatchBuilder
from rig import places
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority
from rig.load import fill, records
from rig.share import ShareClients
from rig.streams import StreamsApp
from rig.wait import until

HOSTILE = "a\x1b[2J\x07\nb\u202e\x9b"
ESCAPED = r"a\u{1b}[2J\u{7}\nb\u{202e}\u{9b}"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


class Cli:
    def __init__(self, *connection, env=None, inside=()):
        self.connection, self.env, self.inside = connection, env or {}, inside

    def command(self, *args):
        return [*self.inside, str(places.OTTLA), *map(str, args), *map(str, self.connection)]

    def run(self, *args, status=0, stdin=""):
        done = subprocess.run(self.command(*args), input=stdin, capture_output=True, text=True, timeout=90, env={"PATH": os.environ["PATH"], **self.env})
        assert status is None or done.returncode == status, (args, done.stdout, done.stderr)
        assert all(c.isprintable() or c == "\n" for c in done.stdout + done.stderr), (done.stdout, done.stderr)
        return done

    def items(self, *args, **more):
        """The items of the JSON output, which is one object with one list."""
        result = json.loads(self.run(*args, "--json", **more).stdout)
        assert result.pop("dry_run", False) == ("--dry-run" in args)
        (items,) = result.values()
        assert isinstance(items, list) and all("error" in item for item in items), result
        return items

    def errors(self, *args):
        return [item["error"] and item["error"]["code"] for item in self.items(*args, status=1)]

    def on_terminal(self, *args, replies):
        """Types each reply after its prompt. Returns the exit status and everything that the terminal showed."""
        ours, theirs = pty.openpty()
        process, shown = subprocess.Popen(self.command(*args), stdin=theirs, stdout=theirs, stderr=theirs, env=self.env), bytearray()

        def read():
            while select.select([ours], [], [], 0)[0]:
                shown.extend(os.read(ours, 4096))
            return shown.decode()

        try:
            for prompt, reply in replies:
                until(f"the prompt {prompt}", lambda prompt=prompt: prompt in read())
                os.write(ours, reply.encode())
            status = process.wait(60)
            assert termios.tcgetattr(theirs)[3] & termios.ECHO
            return status, read()
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


@pytest.fixture
def cli(broker):
    return Cli("-b", broker.bootstrap)


@pytest.fixture(scope="module")
def secured(request):
    """Clients of the PLAINTEXT listener are super users. Those of `tls_port` use TLS and SCRAM, and those of `mutual_port` certificates."""
    broker = Broker("cli-secured")
    broker.tls_port, broker.ca = free_port(), CertificateAuthority(broker.dir, "ca")
    broker.mutual_port = free_port()
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SECURE://{broker.host}:{broker.tls_port},MUTUAL://{broker.host}:{broker.mutual_port}"
    broker.properties["listener.security.protocol.map"] += ",SECURE:SASL_SSL,MUTUAL:SSL"
    broker.properties.update({
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": broker.ca.issue("broker.pem", "broker", "IP:127.0.0.1"),
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.mutual.ssl.truststore.location": broker.ca.certificate,
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
        "listener.name.secure.scram-sha-256.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "listener.name.secure.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "transaction.partition.verification.enable": "false",
    })
    broker.write_config()
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def admin(secured):
    return Cli("-b", secured.bootstrap)


def fields(items, *keys):
    return [tuple(item[key] for key in keys) if len(keys) > 1 else item[keys[0]] for item in items]


def test_topic_lifecycle(cli, name):
    def exists():
        return name in fields(cli.items("topics", "list"), "name")

    def described():
        return cli.items("topics", "describe", name, status=None)[0]

    assert cli.run("topics", "create", name, "--dry-run").stdout == f"Would create topic {name}\n" and not exists()
    assert cli.run("topics", "create", name, "-p", 2, "-c", "cleanup.policy=compact,delete").stdout == f"Created topic {name}\n"
    until("the topic is listed", exists)
    assert cli.errors("topics", "create", name) == ["TOPIC_ALREADY_EXISTS"]
    assert cli.items("topics", "create", name, "--if-not-exists") == []
    assert cli.errors("topics", "alter", name, "-p", 1) == ["INVALID_PARTITIONS"]
    cli.run("topics", "alter", name, "-p", 3, "--replica-assignment", "1")
    until("the partition is added", lambda: described()["partition_count"] == 3)
    item = described()
    assert item["configs"] == {"cleanup.policy": "compact,delete"} and item["replication_factor"] == 1
    assert item["partitions"][2] == {"topic": name, "partition": 2, "leader": 1, "replicas": [1], "isr": [1], "start_offset": 0, "end_offset": 0, "error": None}
    assert cli.run("topics", "describe", name).stdout.splitlines()[-1].split() == ["2", "1", "1", "1", "0", "0"]
    assert [name, "3", "1"] in [line.split() for line in cli.run("topics", "list").stdout.splitlines()]

    assert "--yes" in cli.run("topics", "delete", name, status=2).stderr
    assert cli.on_terminal("topics", "delete", name, replies=[("[y/N]", "\n")])[0] == 1
    assert cli.errors("topics", "delete", name, name + "-missing", "--dry-run") == [None, "UNKNOWN_TOPIC_OR_PARTITION"] and exists()
    assert cli.on_terminal("topics", "delete", name, replies=[("[y/N]", "y\n")])[0] == 0
    until("the topic is gone", lambda: not exists())
    assert cli.items("topics", "delete", name, "--if-exists") == []
    assert described().keys() == item.keys() and described()["error"]["code"] == "UNKNOWN_TOPIC_OR_PARTITION"


def test_settings_are_understood_or_named(cli, name):
    cli.run("topics", "create", name, "-c", "retention.ms=7d", "-c", "deletion.protection.enable=true")
    until("the topic has a leader", lambda: cli.run("topics", "describe", name, status=None).returncode == 0)
    assert cli.items("topics", "describe", name)[0]["configs"]["retention.ms"] == "604800000"
    assert cli.errors("topics", "delete", name, "--dry-run") == ["TOPIC_DELETION_DISABLED"]
    cli.run("groups", "reset-offsets", name, "-t", name, "--to-earliest", "-y")
    for args, warning in [
        ("topics delete __consumer_offsets --dry-run", "committed offsets"),
        ("configs set --broker-defaults deletion.protection.enable=true --dry-run", "topic.deletion.protection.enable"),
        (f"configs set -t {name} retention.ms=7 --dry-run", "only 7 ms"),
        (f"configs set -t {name} retention.ms=1d --dry-run", "can delete data"),
        ("configs set --broker-defaults log.retention.bytes=1GiB --dry-run", "can delete data"),
        (f"groups reset-offsets {name} --by-duration 6M --dry-run", "6 min"),
        ("topics list -X brokers=x", "bootstrap.servers"),
        ("groups list --state stabel", "Unknown group state"),
        ("acls add --allow-principal User:a --topic a* --dry-run", "not a wildcard"),
    ]:
        assert warning in cli.run(*args.split()).stderr, args


def test_client_certificate_from_librdkafka_keys(secured):
    pem = secured.ca.issue("client.pem", "client", "DNS:client")
    settings = ["security.protocol=SSL", f"ssl.ca.location={secured.ca.certificate}", f"ssl.certificate.location={pem}", f"ssl.key.location={pem}"]
    mutual = Cli("-b", f"{secured.host}:{secured.mutual_port}", *(word for setting in settings for word in ("-X", setting)))
    assert mutual.run("topics", "list").stderr == ""


def test_delete_records(cli, broker, topic):
    t = topic(partitions=2)
    fill(broker, t, [b"x"] * 10, timestamps=[1_709_164_800_000 + 1000 * n for n in range(10)])

    def starts():
        return fields(cli.items("topics", "describe", t)[0]["partitions"], "start_offset")

    cli.run("topics", "delete-records", t, "--all", status=2)
    assert fields(cli.items("topics", "delete-records", t, "--all", "--dry-run"), "start_offset") == [10, 0] and starts() == [0, 0]
    assert cli.errors("topics", "delete-records", t, "--before-offset", 3, "-y") == [None, "OFFSET_OUT_OF_RANGE"] and starts() == [3, 0]
    question = cli.run("topics", "delete-records", f"{t}:0", "--before-datetime", "2024-02-29T01:00:04+01:00", status=2).stderr
    assert "Delete records before 2024-02-29" in question and "00:00:04" in question
    deleted = cli.run("topics", "delete-records", f"{t}:0", "--before-datetime", "2024-02-29T01:00:04.5+01:00", "-y")
    assert "The cutoff is 2024-02-29" in deleted.stderr
    assert starts() == [5, 0]
    assert "no partition 7" in cli.run("topics", "delete-records", f"{t}:7", "--all", "-y", status=1).stderr


@pytest.mark.parametrize("args", [
    "topics", "topics create t -p 0", "topics create t -c novalue", "topics create t --replica-assignment x", "topics delete-records t",
    "groups reset-offsets g", "groups reset-offsets g --to-latest --to-earliest", "groups reset-offsets g --to-datetime 2023-02-29",
    "groups reset-offsets g --by-duration P1M", "configs describe", "configs describe --topic t --broker 1", "acls add --topic t",
    "acls add --allow-principal alice --topic t", "acls add --allow-principal User:a --group g --operation Write", "acls remove -y",
    "users set u", "quotas set producer_byte_rate=1", "quotas set --user u producer_byte_rate=fast", "txn abort", "txn list --state Nope",
])
def test_wrong_usage(cli, args):
    done = cli.run(*args.split(), status=2)
    assert done.stderr and not done.stdout


def test_unreachable_bootstrap_server():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        error = json.loads(Cli("-b", address).run("topics", "list", "--json", status=1).stdout)["error"]
    assert error["code"] == "NETWORK_EXCEPTION" and address in error["message"]


def test_a_controller_address_is_named_as_the_mistake(broker):
    assert "is a controller listener" in Cli("-b", f"{broker.host}:{broker.controller_port}").run("topics", "list", status=1).stderr


@pytest.mark.network
def test_default_bootstrap_server(ends):
    broker = ends(Broker("cli-default", {"listeners": "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093", "controller.quorum.voters": "1@127.0.0.1:9093",
                                         "advertised.listeners": "PLAINTEXT://127.0.0.1:9092"},
                         inside=["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]))
    broker.launch()
    namespace = f"/proc/{broker.process.pid}/ns/net"
    until("the broker has its own network", lambda: os.readlink(namespace) != os.readlink("/proc/self/ns/net"))
    cli = Cli(inside=["nsenter", f"--net={namespace}", "--"])
    until("the topic is created", lambda: cli.run("topics", "create", "orders", status=None).returncode == 0)
    until("the topic is listed", lambda: "orders" in cli.run("topics", "list").stdout)


def test_reset_and_delete_offsets(cli, broker, topic, name):
    t, group, now = topic(partitions=2), name + HOSTILE, int(time.time() * 1000)
    fill(broker, t, [b"x"] * 10, timestamps=[now - 3_600_000 * (10 - n) for n in range(10)])

    def offsets():
        return fields(cli.items("groups", "describe", group)[0]["offsets"], "offset", "lag")

    assert "--topic" in cli.run("groups", "reset-offsets", group, "--to-latest", "-y", status=1).stderr
    cli.run("groups", "reset-offsets", group, "-t", t, "--to-offset", 4, "-y")
    assert offsets() == [(4, 6), (0, 0)]
    assert f"{t}-0: 4 -> 10" in cli.run("groups", "reset-offsets", group, "--to-latest", status=2).stderr
    for how, expected in [("--to-earliest", 0), ("--to-latest", 10), ("--shift-by -3", 1), ("--shift-by 99", 10), ("--by-duration 2h30m", 8),
                          ("--to-datetime 2h30m", 8),
                          ("--by-duration PT90M", 9), ("--to-datetime 2001-01-01", 0), ("--to-datetime 2999-01-01T00:00:00.000", 10), ("--to-current", 4)]:
        assert fields(cli.items("groups", "reset-offsets", group, *how.split(), "--dry-run"), "previous_offset", "offset") == [(4, expected), (0, 0)], how
    assert name + ESCAPED in cli.run("groups", "list", "--state", "empty").stdout
    assert name + ESCAPED in cli.run("groups", "describe", group).stdout
    cli.run("groups", "delete-offsets", group, "-t", t, "--dry-run")
    cli.run("groups", "delete-offsets", group, "-t", f"{t}:1", "-y")
    cli.run("groups", "delete", group, status=2)
    cli.run("groups", "delete", group, "--dry-run")
    assert offsets() == [(4, 6)]
    assert cli.errors("groups", "delete", group, name + "-missing", "-y") == [None, "GROUP_ID_NOT_FOUND"]
    assert cli.errors("groups", "describe", group) == ["GROUP_ID_NOT_FOUND"]


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_active_group(cli, broker, topic, name, protocol):
    t = topic(partitions=2)
    fill(broker, t, [b"x"] * 5)
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": name, "group.protocol": protocol, "client.id": HOSTILE,
                         "auto.offset.reset": "earliest", "enable.auto.commit": False})
    try:
        consumer.subscribe([t])
        consumer.commit(consumer.poll(60), asynchronous=False)
        (group,) = cli.items("groups", "describe", name)
        assert (group["type"], group["lag"]) == (protocol, 4)
        assert fields(group["members"], "client_id", "assignment") == [(HOSTILE, {t: [0, 1]})]
        assert fields(group["offsets"], "offset", "end_offset", "lag") == [(1, 5, 4), (None, 0, None)]
        assert ESCAPED in cli.run("groups", "describe", name).stdout
        assert name in fields(cli.items("groups", "list", "--type", protocol), "group")
        assert "NON_EMPTY_GROUP" in cli.run("groups", "reset-offsets", name, "--to-latest", "-y", status=1).stderr
        for mode in ("--dry-run", "--yes"):
            assert cli.errors("groups", "delete", name, mode) == ["NON_EMPTY_GROUP"]
            assert cli.errors("groups", "delete-offsets", name, "-t", f"{t}:0", mode) == ["GROUP_SUBSCRIBED_TO_TOPIC"]
    finally:
        consumer.close()


@pytest.mark.java
def test_share_group(cli, broker, topic, name):
    t, clients = topic(), ShareClients(broker)
    fill(broker, t, [b"x"] * 5)
    cli.run("configs", "set", "--group", name, "share.auto.offset.reset=earliest")
    try:
        clients.open("a", name, t)
        clients.take_all("a", 5)
        (group,) = cli.items("groups", "describe", name)
        assert group["type"] == "share" and fields(group["members"], "assignment") == [{t: [0]}]
        clients.close("a")
    finally:
        clients.end()
    until("the group is empty", lambda: cli.items("groups", "describe", name)[0]["state"] == "Empty")
    cli.run("groups", "reset-offsets", name, "-t", t, "--to-offset", 2, "-y")
    assert fields(cli.items("groups", "describe", name)[0]["offsets"], "offset", "lag") == [(2, 3)]
    cli.run("groups", "delete-offsets", name, "-t", f"{t}:0", "-y", status=2)
    cli.run("groups", "delete-offsets", name, "-t", t, "-y")
    assert cli.items("groups", "describe", name)[0]["offsets"] == []


@pytest.mark.java
def test_streams_group(cli, broker, topic, name):
    source = topic(partitions=2)
    app = StreamsApp(broker, name, [source], topic(suffix="-out"), protocol="streams")

    def assigned():
        (group,) = cli.items("groups", "describe", name, status=None)
        return group["type"] == "streams" and [member["assignment"].get(source) for member in group["members"]] == [[0, 1]]

    app.start()
    try:
        until("the member has the source partitions", assigned, every=0.2)
    finally:
        app.kill()


@pytest.mark.parametrize("kind, key, value", [
    ("topic", "retention.ms", "123456"), ("broker", "log.retention.ms", "999999999"), ("broker-defaults", "log.retention.bytes", "999999999"),
    ("group", "consumer.session.timeout.ms", "50000"), ("client-metrics", "interval.ms", "5000"),
])
def test_configs(admin, name, kind, key, value):
    resource = [f"--{kind}", *{"broker": [1], "broker-defaults": []}.get(kind, [name])]
    if kind == "topic":
        admin.run("topics", "create", name)

    def current():
        return dict(fields(admin.items("configs", "describe", *resource, status=None)[0]["configs"], "key", "value")).get(key)

    admin.run("configs", "set", *resource, f"{key}={value}", "--dry-run")
    assert current() is None
    assert admin.errors("configs", "set", *resource, f"{key}={HOSTILE}") != [None]
    admin.run("configs", "set", *resource, f"{key}={value}")
    until("the value is set", lambda: current() == value)
    assert admin.run("configs", "describe", *resource, key).stdout.splitlines()[1].split()[:2] == [key, value]
    admin.run("configs", "delete", *resource, key, status=2)
    admin.run("configs", "delete", *resource, key, "--dry-run")
    assert current() == value
    admin.run("configs", "delete", *resource, key, "-y")
    until("the value is deleted", lambda: current() is None)


def test_config_lists_and_inherited_values(cli, topic):
    t = topic()
    assert "DEFAULT_CONFIG" in fields(cli.items("configs", "describe", "-t", t, "--all")[0]["configs"], "source")
    assert "--all" in cli.run("configs", "describe", "-t", t, "no.such.key", status=1).stderr
    assert cli.errors("configs", "describe", "-t", t + "-missing") == ["UNKNOWN_TOPIC_OR_PARTITION"]
    for operation, value, expected in [("--append", "compact", "delete,compact"), ("--subtract", "delete", "compact")]:
        cli.run("configs", "set", "-t", t, operation, f"cleanup.policy={value}")
        until(expected, lambda expected=expected: fields(cli.items("configs", "describe", "-t", t)[0]["configs"], "value") == [expected])


def test_broker_logger(admin):
    def level():
        return fields(admin.items("configs", "describe", "--broker-logger", 1, "root")[0]["configs"], "value")

    (before,) = level()
    assert admin.errors("configs", "set", "--broker-logger", 1, "root=LOUD") == ["INVALID_CONFIG"]
    admin.run("configs", "set", "--broker-logger", 1, "root=ERROR")
    assert level() == ["ERROR"]
    admin.run("configs", "set", "--broker-logger", 1, f"root={before}")


def test_acls(admin):
    principal = f"User:{HOSTILE}x"

    def listed():
        return sorted(fields(admin.items("acls", "list", "--principal", principal), "permission", "resource_type", "operation"))

    producer = ("--allow-principal", principal, "--producer", "--topic", "acl-", "--resource-pattern-type", "prefixed")
    assert len(admin.items("acls", "add", *producer, "--dry-run")) == 3 and listed() == []
    admin.run("acls", "add", *producer)
    admin.run("acls", "add", "--allow-principal", principal, "--consumer", "--topic", "acl-1", "--group", "g")
    admin.run("acls", "add", "--deny-principal", principal, "--deny-host", "10.0.0.7", "--operation", "alter-configs", "--cluster")
    until("all ACLs are listed", lambda: len(listed()) == 7)
    assert admin.run("acls", "list", "--topic", "acl-1", "--resource-pattern-type", "match").stdout.count(ESCAPED) == 5
    assert admin.run("acls", "remove", *producer, status=2).stderr.count(ESCAPED) == 3
    assert len(admin.items("acls", "remove", *producer, "--dry-run")) == 3 and len(listed()) == 7
    admin.run("acls", "remove", *producer, "-y")
    admin.run("acls", "remove", "--topic", "acl-1", "--operation", "Describe", "-y")
    admin.run("acls", "remove", "--group", "g", "-y")
    until("two ACLs remain", lambda: listed() == [("ALLOW", "TOPIC", "READ"), ("DENY", "CLUSTER", "ALTER_CONFIGS")])


def test_a_named_server_does_not_get_the_default_profile(secured, tmp_path):
    (tmp_path / "ottla").mkdir()
    (tmp_path / "ottla/default.properties").write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b\n")
    for connection in (("-b", secured.bootstrap), ("-X", f"bootstrap.servers={secured.bootstrap}")):
        Cli(*connection, env={"XDG_CONFIG_HOME": str(tmp_path)}).run("topics", "list")


def test_a_reassignment_file_may_be_utf16(admin, tmp_path):
    file = tmp_path / "plan.json"
    file.write_text(json.dumps({"partitions": [{"topic": "absent", "partition": 0, "replicas": [1]}]}), encoding="utf-16")
    assert "Cannot reassign absent-0" in admin.run("reassign", "start", "--file", file, "--yes", status=1).stderr


def test_users_log_in_with_tls_and_sasl(admin, secured, tmp_path):
    common = f"bootstrap.servers={secured.host}:{secured.tls_port}\nsecurity.protocol=SASL_SSL\n"
    java = tmp_path / "client.properties"
    java.write_text(f"{common}sasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\nssl.truststore.location={secured.ca.certificate}\n"
                    f'sasl.jaas.config={SCRAM_MODULE} required username="alice" password="first secret";\n')
    (tmp_path / "ottla").mkdir()
    (tmp_path / "ottla/prod.properties").write_text(
        f"{common}sasl.mechanism=SCRAM-SHA-256\nssl.ca.location={secured.ca.certificate}\nsasl.username=alice\nsasl.password=second\n")
    by_file, by_profile = Cli("--command-config", java), Cli("--profile", "prod", env={"XDG_CONFIG_HOME": str(tmp_path)})

    def logs_in(cli):
        return cli.run("topics", "list", status=None).returncode == 0

    assert "secret" not in admin.run("users", "set", "alice", stdin="first secret\n").stdout
    until("the file's password works", lambda: logs_in(by_file))
    assert "Authentication" in by_profile.run("topics", "list", status=1).stderr
    assert by_file.errors("topics", "create", "forbidden") == ["TOPIC_AUTHORIZATION_FAILED"]

    set_256 = ("users", "set", "alice", "-m", "scram-sha-256", "--iterations", 8192)
    assert admin.on_terminal(*set_256, replies=[("Password", "sec\x03")])[0] == 2
    assert admin.on_terminal(*set_256, replies=[("Password", "second\n"), ("Repeat", "other\n")])[0] == 2
    status, shown = admin.on_terminal(*set_256, replies=[("Password", "second\n"), ("Repeat", "second\n")])
    assert status == 0 and "second" not in shown
    until("the profile's password works", lambda: logs_in(by_profile))
    assert fields(admin.items("users", "list", "alice"), "mechanism", "iterations") == [("SCRAM-SHA-256", 8192), ("SCRAM-SHA-512", 4096)]

    (tmp_path / "password").write_text("second\n")
    assert len(admin.items("users", "set", "alice", "--password-file", tmp_path / "password")) == 2
    until("the old password stops working", lambda: not logs_in(by_file))
    admin.run("users", "delete", "alice", status=2)
    assert len(admin.items("users", "delete", "alice", "--dry-run")) == 2 and logs_in(by_profile)
    assert admin.errors("users", "delete", "alice", "bob", "-y") == [None, None, "RESOURCE_NOT_FOUND"]
    until("the user is gone", lambda: admin.items("users", "list") == [])


def test_quotas(admin):
    entity = ("--user-defaults", "--client-id", HOSTILE)

    def listed():
        return fields(admin.items("quotas", "list", "--client-id", HOSTILE), "entity", "values")

    admin.run("quotas", "set", *entity, "producer_byte_rate=1", "--dry-run")
    assert listed() == [] and admin.errors("quotas", "set", *entity, "no_such_rate=1") == ["INVALID_REQUEST"]
    admin.run("quotas", "set", *entity, "producer_byte_rate=1048576", "request_percentage=12.5")
    until("the quotas are set", lambda: listed() == [({"user": None, "client-id": HOSTILE}, {"producer_byte_rate": 1048576, "request_percentage": 12.5})])
    rows = [line.split() for line in admin.run("quotas", "list").stdout.splitlines()]
    assert [f"user=<default>,client-id={ESCAPED}", "producer_byte_rate", "1048576"] in rows
    admin.run("quotas", "delete", *entity, status=2)
    admin.run("quotas", "delete", *entity, "--dry-run")
    admin.run("quotas", "delete", *entity, "request_percentage", "-y")
    until("one quota remains", lambda: [values for _, values in listed()] == [{"producer_byte_rate": 1048576}])
    admin.run("quotas", "delete", *entity, "-y")
    until("the quotas are gone", lambda: listed() == [])


def test_open_transaction(cli, broker, topic, name):
    t, txn = topic(), name + HOSTILE
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": txn, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(t, b"x")
    assert producer.flush(60) == 0
    (described,) = cli.items("txn", "describe", txn)
    assert (described["state"], described["partitions"]) == ("Ongoing", {t: [0]})
    assert name + ESCAPED in cli.run("txn", "list", "--state", "Ongoing").stdout
    assert fields(cli.items("txn", "producers", t), "producer_id", "start_offset") == [(described["producer_id"], 0)]
    assert cli.items("txn", "find-hanging", t, "--older-than", "0s") == []
    assert cli.errors("txn", "describe", txn, name + "-missing") == [None, "TRANSACTIONAL_ID_NOT_FOUND"]
    cli.run("txn", "abort", txn, status=2)
    cli.run("txn", "abort", txn, "--dry-run")
    cli.run("txn", "abort", txn, "-y")
    until("the transaction is aborted", lambda: fields(cli.items("txn", "producers", t), "start_offset") == [None])
    assert records(broker, t) == []


def produce_without_coordinator(broker, topic, producer_id):
    """Opens a transaction in partition 0 with a bare Produce request of version 7."""
    def string(text):
        return struct.pack(">h", len(text)) + text.encode()

    builder = DefaultRecordBatchBuilder(2, 0, True, producer_id, 0, 0, 1 << 20)
    builder.append(0, int(time.time() * 1000) - 1000, None, b"x", [])
    batch = bytes(builder.build())
    request = (struct.pack(">hhi", 0, 7, 1) + string("test") + string("unknown-id") + struct.pack(">hii", -1, 30_000, 1) + string(topic)
               + struct.pack(">iii", 1, 0, len(batch)) + batch)
    with socket.create_connection((broker.host, broker.port), timeout=60) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = stream.read(struct.unpack(">i", stream.read(4))[0])
    assert struct.unpack_from(">h", response, 18 + len(topic)) == (0,)


def test_hanging_transaction(admin, secured, name):
    admin.run("topics", "create", name)
    until("the partition has a leader", lambda: admin.run("topics", "describe", name, status=None).returncode == 0)
    produce_without_coordinator(secured, name, 4242)
    assert admin.items("txn", "find-hanging") == []
    assert fields(admin.items("txn", "find-hanging", "--older-than", "0s"), "topic", "producer_id", "start_offset") == [(name, 4242, 0)]
    assert "no open transaction" in admin.run("txn", "abort", "-t", name, "-p", 0, "--start-offset", 1, "-y", status=1).stderr
    admin.run("txn", "abort", "-t", name, "-p", 0, "--start-offset", 0, "-y")
    until("nothing hangs", lambda: admin.items("txn", "find-hanging", "--older-than", "0s") == [])

def test_records_and_groups_over_tls_and_sasl(admin, secured, name):
    settings = ["security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512", f"ssl.ca.location={secured.ca.certificate}",
                "sasl.username=shop", "sasl.password=secret"]
    shop = Cli("-b", f"{secured.host}:{secured.tls_port}", *(word for setting in settings for word in ("-X", setting)))
    admin.run("topics", "create", name)
    admin.run("users", "set", "shop", stdin="secret\n")
    until("the user can log in", lambda: shop.run("topics", "list", status=None).returncode == 0)
    assert "Write permission on its topic" in shop.run("produce", name, stdin="denied\n", status=1).stderr
    admin.run("acls", "add", "--allow-principal", "User:shop", "--producer", "--consumer", "--topic", name, "--group", name)
    until("the ACLs apply", lambda: name in shop.run("topics", "list").stdout)
    shop.run("produce", name, stdin="allowed\n")
    assert shop.run("consume", name, "-g", name, "--from-beginning", "-n", 1).stdout == "allowed\n"
