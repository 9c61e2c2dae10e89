"""Broker defaults and group settings in `ottla export` and `ottla apply`, and the exit status for drift."""
import json

import pytest
from rig.broker import Broker, free_port
from rig.wait import until
from test_cli_apply import login, node  # noqa: F401
from test_cli_apply_shared import admin, apply, settle  # noqa: F401
from test_cli_resources import Cli, fields

pytestmark = pytest.mark.ottla_only("this is ottla's command line")

DEFAULTS = {"log.retention.ms": "86400000", "log.cleaner.min.cleanable.ratio": "0.25", "max.connections.per.ip.overrides": "127.0.0.9:5"}
GROUPS = [
    {"name": "0123", "config": {"consumer.session.timeout.ms": "50000"}},
    {"name": "jobs: a", "config": {"share.auto.offset.reset": "by_duration:PT1H"}},
]


def exported(cli):
    return json.loads(cli.run("export", "--json").stdout)


def drift(cli, document, *flags):
    return apply(cli, document, "--dry-run", "--exit-code", *flags, status=None).returncode


@pytest.mark.parametrize("kind", ["ottla", pytest.param("kafka", marks=[pytest.mark.java, pytest.mark.long])])
def test_an_export_reproduces_the_settings_on_an_empty_cluster(ends, kind):
    brokers = [ends(Broker(name, kind=kind)) for name in ("settings-source", "settings-target")]
    for broker in brokers:
        broker.start()
    source, target = (Cli("-b", it.bootstrap) for it in brokers)
    source.run("configs", "set", "--broker-defaults", "leader.replication.throttled.rate=1000", "plugin.token=hunter2")
    settle(source, {"brokerDefaults": DEFAULTS, "groups": GROUPS})
    done = source.run("export")
    assert "The secret plugin.token" in done.stderr and "plugin.token" not in done.stdout and "throttled" not in done.stdout
    assert source.run("apply", "-", "--prune", "--dry-run", "--exit-code", stdin=done.stdout).stdout == "Nothing to change\n"

    target.run("apply", "-", stdin=done.stdout)
    # The controller of each single node has stored min.insync.replicas=1, which would weaken a larger cluster.
    expected = {"brokerDefaults": DEFAULTS, "groups": GROUPS}
    until("the target has the settings", lambda: expected.items() <= exported(target).items())

    # A file of an earlier release has neither section.
    assert apply(source, {"topics": [], "users": [], "quotas": []}, "--prune").stdout == "Nothing to change\n"
    nothing = {"brokerDefaults": {}, "groups": []}
    assert (drift(source, nothing), drift(source, nothing, "--prune")) == (0, 3)
    assert "--yes" in apply(source, nothing, "--prune", status=2).stderr
    assert fields(source.items("apply", "-", "--prune", "--yes", stdin=json.dumps(nothing)), "action", "type", "name") == [
        ("update", "broker-defaults", ""), ("delete", "group-settings", "0123"), ("delete", "group-settings", "jobs: a"),
    ]
    until("the settings are gone", lambda: drift(source, nothing, "--prune") == 0)
    kept = {it["key"] for it in source.items("configs", "describe", "--broker-defaults")[0]["configs"]}
    assert kept == {"leader.replication.throttled.rate", "min.insync.replicas", "plugin.token"}


def test_broker_defaults_follow_the_rules_of_topic_settings(admin):  # noqa: F811
    guards = {"topic.deletion.protection.enable": "true", "log.cleanup.policy": "compact,delete"}
    settle(admin, {"topics": [{"name": "inherits"}], "brokerDefaults": guards | {"log.retention.ms": "30d", "message.max.bytes": "2MiB"}})
    lower = {"brokerDefaults": {"log.retention.ms": "1d"}, "topics": [{"name": "inherits", "config": {"retention.ms": "29d"}}]}
    assert "Can delete data" in apply(admin, {"brokerDefaults": lower["brokerDefaults"]}, status=2).stderr
    assert [it["type"] for it in admin.items("apply", "-", "--dry-run", stdin=json.dumps(lower))] == ["topic", "broker-defaults"]

    (pruned,) = admin.items("apply", "-", "--prune", "--dry-run", stdin="brokerDefaults: {}")
    assert [it["key"] for it in pruned["differences"]] == ["log.retention.ms", "message.max.bytes"]
    assert drift(admin, {"scope": {"topics": "inherits"}, "brokerDefaults": {}}, "--prune") == 0
    rejected = admin.run("apply", "-", stdin="groups: [{name: g, config: {}}]\nbrokerDefaults:\n  log.dirs: /tmp", status=2)
    assert "line 3" in rejected.stderr and "Nothing was changed" in rejected.stderr
    assert "log.retention.ms" in apply(admin, {"brokerDefaults": {"retention.ms": 1 << 30}}, "--dry-run").stderr


def test_a_secret_default_is_not_shown(admin):  # noqa: F811
    document = {"brokerDefaults": {"plugin.token": "hunter2"}}
    assert drift(admin, document) == 3
    for flags in (("--dry-run", "--json"), ()):
        done = apply(admin, document, *flags)
        assert "(secret)" in done.stdout and "hunter2" not in done.stdout + done.stderr
    until("the secret is set", lambda: drift(admin, document) == 0)
    assert "Cannot compare" in apply(admin, document, "--dry-run", "--exit-code").stderr


def test_group_settings_respect_scopes_and_permissions(node, admin):  # noqa: F811
    config = {"share.auto.offset.reset": "earliest"}
    apply(admin, {"users": [{"name": "team", "password": "x"}]})
    grants = [{"group": "team-", "patternType": "prefixed"}, {"cluster": True}]
    acls = [{"principal": "User:team", "operations": ["DescribeConfigs", "AlterConfigs"], **it} for it in grants]
    settle(admin, {"acls": acls[:1], "groups": [{"name": name, "config": config} for name in ("team-a", "team-b", "other")]})
    team = login(node, "team", "x")
    settle(team, {"groups": [{"name": "team-c", "config": config}]})
    assert "GROUP_AUTHORIZATION_FAILED" in apply(team, {"groups": [{"name": "other"}]}, status=2).stderr
    assert "CLUSTER_AUTHORIZATION_FAILED" in apply(team, {"brokerDefaults": {}}, status=2).stderr
    assert "needs DescribeConfigs on the cluster" in apply(team, {"groups": []}, "--prune", status=1).stderr
    assert not {"groups", "brokerDefaults"} & exported(team).keys()

    settle(admin, {"acls": acls})
    assert {"groups", "brokerDefaults"} & exported(team).keys() == {"brokerDefaults"}
    assert "Cannot describe the settings of group other" in team.run("export").stderr
    scoped = {"scope": {"groups": "team-*", "exclude": {"groups": "team-c"}}, "groups": [{"name": "team-a", "config": config}]}
    assert fields(team.items("apply", "-", "--prune", "--yes", stdin=json.dumps(scoped)), "action", "name") == [("delete", "team-b")]


def test_drift_has_its_own_exit_status(node, admin):  # noqa: F811
    topics = {"topics": [{"name": "drifts"}]}
    apply(admin, topics, "--dry-run")
    assert "--dry-run" in apply(admin, topics, "--exit-code", status=2).stderr
    assert (drift(admin, topics), drift(admin, {"topics": [{"nam": "a"}]})) == (3, 2)
    settle(admin, topics)
    assert drift(admin, topics) == 0

    def users(**entry):
        return {"users": [{"name": "ci", **entry}]}

    assert drift(admin, users(keepPassword=True)) == 3
    apply(admin, users(password="x", mechanism=["SCRAM-SHA-256", "SCRAM-SHA-512"]))
    settle(admin, {"acls": [{"principal": "User:ci", "cluster": True, "operations": "All"}]})
    ci = login(node, "ci", "x")
    # Without SCRAM no password can be compared, and this listener cannot check SCRAM-SHA-256.
    assert [drift(cli, users(password=it)) for cli in (admin, ci) for it in "xy"] == [0, 0, 0, 3]


def test_a_drift_check_needs_no_permission_to_write(node, admin):  # noqa: F811
    apply(admin, {"users": [{"name": "auditor", "password": "x"}]})
    acls = [{"principal": "User:auditor", "operations": ["Describe", "DescribeConfigs"], **it} for it in ({"topic": "*"}, {"cluster": True})]
    topic = {"name": "audited", "config": {"deletion.protection.enable": "false"}}
    settle(admin, {"acls": acls, "topics": [topic]})
    auditor = login(node, "auditor", "x")
    assert drift(auditor, {"topics": [topic]}) == 0
    changes = [
        {"topics": [topic | {"config": {"retention.ms": "31d"}}]}, {"topics": [topic | {"partitions": 99}]},
        {"topics": [topic, {"name": "audited-2"}]}, {"topics": []}, {"acls": [acls[0] | {"principal": "User:other"}]},
    ]
    for document in [it | {"scope": {"topics": "audited*", "users": "other"}} for it in changes]:
        assert drift(auditor, document, "--prune") == 3, document
        assert "AUTHORIZATION_FAILED" in apply(auditor, document, "--prune", "--dry-run", status=None).stderr, document


def test_a_node_that_is_down_is_no_drift_and_no_reason_to_start_another(node):  # noqa: F811
    done = apply(Cli("-b", f"{node.host}:{free_port()}"), {"topics": []}, "--dry-run", "--exit-code", status=1)
    assert "Check that the node is running" in done.stderr and "ottla start" not in done.stderr
