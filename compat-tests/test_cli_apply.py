"""`ottla apply` against a running broker."""
import json

import pytest
from rig.broker import Broker, free_port
from rig.wait import until
from test_cli_resources import SCRAM_MODULE, Cli, fields

pytestmark = pytest.mark.ottla_only("this is ottla's command line")

FILE = """\
topics:
  - name: orders
    partitions: 2
    config: {retention.ms: 7d, cleanup.policy: [compact, delete], min.cleanable.dirty.ratio: 0.50}
  - name: _schemas
users:
  - {name: deploy, password: hunter1}
  - {name: app, passwordFile: password}
acls:
  - {principal: "User:deploy", cluster: true, operations: All}
  - {principal: "User:deploy", topic: "*", operations: All}
  - {principal: "User:app", topic: orders, operations: [Read]}
quotas:
  - {user: <default>, config: {producer_byte_rate: 1000000}}
"""


@pytest.fixture(scope="module")
def node(request):
    """A broker of its own, because pruning deletes what other tests use. Clients of the PLAINTEXT listener are super users."""
    broker = Broker("cli-apply")
    broker.sasl_address = f"{broker.host}:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] += f",SECURE://{broker.sasl_address}"
    broker.properties["listener.security.protocol.map"] += ",SECURE:SASL_PLAINTEXT"
    broker.properties.update({
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.secure.scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE} required;",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    })
    broker.write_config()
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


def login(node, user, password):
    settings = ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", f"sasl.username={user}", f"sasl.password={password}")
    cli = Cli("-b", node.sasl_address, *(f"-X{setting}" for setting in settings))
    until(f"{user} logs in", lambda: cli.run("topics", "list", status=None).returncode == 0)
    return cli


def test_create_update_and_prune(node, tmp_path):
    admin, file = Cli("-b", node.bootstrap), tmp_path / "cluster.yaml"
    file.write_text(FILE)
    (tmp_path / "password").write_bytes(b"\xef\xbb\xbfhunter2\r\n")
    planned = admin.items("apply", file, "--dry-run")
    assert [item["action"] for item in planned] == ["create"] * 8 and "hunter" not in json.dumps(planned)
    assert admin.items("apply", file) == planned
    deploy = login(node, "deploy", "hunter1")
    login(node, "app", "hunter2")
    assert deploy.run("apply", file, "--prune").stdout == "Nothing to change\n"

    file.write_text(FILE.replace("partitions: 2", "partitions: 3").replace("7d", "1d"))
    (tmp_path / "password").write_text("hunter3")
    loss = "    Can delete data: Records that are older than the new limit are deleted."
    rejected = deploy.run("apply", file, status=2).stderr
    assert loss in rejected and "--yes" in rejected
    assert loss in deploy.run("apply", file, "--dry-run").stdout
    applied = deploy.run("apply", file, "--yes").stdout.splitlines()
    assert "The topic is compacted" in applied.pop(2)
    assert applied == [
        "Updated topic orders", "  partitions: 2 -> 3",
        "Set the password of user app (SCRAM-SHA-512)",
        "Updated topic orders", "  retention.ms: 604800000 -> 86400000", loss,
    ]
    login(node, "app", "hunter3")
    for setting, why in (("partitions: 1", "cannot be reduced"), ("replicationFactor: 2", "Too few brokers")):
        assert why in deploy.run("apply", "-", stdin=f"topics: [{{name: orders, {setting}}}]", status=2).stderr

    nothing = json.dumps({"topics": [], "users": [], "acls": [], "quotas": []})
    assert deploy.items("apply", "-", stdin=nothing) == []
    assert deploy.items("apply", "-", "--prune", stdin="{}") == []
    assert "--yes" in deploy.run("apply", "-", "--prune", stdin=nothing, status=2).stderr
    assert fields(deploy.items("apply", "-", "--prune", "--yes", stdin=nothing), "action", "name") == [
        ("delete", "orders"),
        ("delete", "user=<default>"),
        ("delete", "app (SCRAM-SHA-512)"),
        ("delete", "ALLOW User:app from * to READ on LITERAL TOPIC orders"),
    ]
    assert deploy.items("apply", "-", "--prune", stdin=nothing) == []


def test_only_settings_that_keep_less_need_consent(node):
    admin = Cli("-b", node.bootstrap)

    def apply(config, *flags, status=0):
        return admin.run("apply", "-", *flags, stdin=json.dumps({"topics": [{"name": "_consent", "config": config}]}), status=status)

    def settle(config):
        assert "Can delete data" not in apply(config).stdout
        until("the change is visible", lambda: apply(config, "--dry-run", status=None).stdout == "Nothing to change\n")

    settle({"retention.bytes": "1GiB"})
    for config in ({"retention.ms": "1h"}, {"cleanup.policy": "compact"}):
        assert "Can delete data" in apply(config, status=2).stderr
        assert json.loads(apply(config, "--dry-run", "--json").stdout)["changes"][0]["differences"][0]["data_loss"]
    settle({"retention.ms": -1})
    assert "-> (not set)\n  retention.ms: -1 -> (not set)\n    Can delete data" in apply({}, "--prune", "--dry-run").stdout


def test_pruning_keeps_what_nodes_and_connect_need(node):
    admin = Cli("-b", node.bootstrap)
    admin.run("apply", "-", stdin="""
        topics:
          - {name: kept-offsets, config: {cleanup.policy: compact}}
          - {name: kept-dlq.replays, config: {cleanup.policy: compact}}
          - {name: pruned-status}
        users: [{name: kept-1, password: a}, {name: kept-2, password: b}, {name: pruned, password: c}]
        acls:
          - {principal: "User:kept-1", cluster: true, operations: All}
          - {principal: "User:kept-2", cluster: true, operations: ClusterAction, host: 127.0.0.1}
    """)
    until("the last ACL exists", lambda: "kept-2" in admin.run("acls", "list").stdout)
    done = admin.run("apply", "-", "--prune", "--dry-run", stdin="{topics: [], users: [], acls: []}")
    assert (done.stdout.count("pruned"), done.stdout.count("kept-"), done.stderr.count("kept-")) == (2, 0, 6), done


@pytest.mark.parametrize("rest, line", [
    ("- name: z z", 3),
    ("- name: z\n  replicationFactor: 2", 4),
    ("- name: z\n  config:\n    retention.ms: 1000\n    cleanup.policy: shred", 6),
    ("quotas:\n- user: a\n  config:\n    producer_rate: 1", 6),
])
def test_a_rejected_entry_changes_nothing(node, rest, line):
    admin = Cli("-b", node.bootstrap)
    assert f"standard input, line {line}," in admin.run("apply", "-", stdin=f"topics:\n- name: valid\n{rest}", status=2).stderr
    assert "valid" not in admin.run("topics", "list").stdout


def test_wait_ends_with_the_last_error(node):
    done = Cli("-b", node.bootstrap).run("apply", "-", "--wait", "1s", stdin="topics: [{name: z, replicationFactor: 2}]", status=2)
    assert "INVALID_REPLICATION_FACTOR" in done.stderr


def test_the_size_is_bounded(node):
    assert "exceeds the limit" in Cli("-b", node.bootstrap).run("apply", "-", stdin="#" * (5 << 20), status=2).stderr
