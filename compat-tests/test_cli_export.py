"""`ottla export` writes a file whose application changes nothing."""
import json

import pytest
from rig.admin import create_topics
from rig.broker import Broker
from rig.connect import DISTRIBUTED, REPLICAS, Worker
from rig.schema_registry import Registry, enable_registry, schema_request
from rig.streams import StreamsApp
from rig.wait import until
from test_cli_apply_shared import apply, settle, topic_names
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("this is ottla's command line")

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
NAMES = ("0123", "2024.10", "no")
CLUSTER = {
    "topics": [{"name": name, "partitions": 2, "config": {"retention.ms": 9223372036854775807, "min.cleanable.dirty.ratio": 1.0}} for name in NAMES],
    "users": [{"name": name, "keepPassword": True, "mechanism": "SCRAM-SHA-256"} for name in NAMES],
    "acls": [
        {"principal": "User:CN=a,O=b", "topic": "0123", "operations": ["Read", "Write"]},
        {"principal": "User:no", "topic": {"exact": "a*"}, "host": {"exact": "app.example"}, "operations": "All", "permission": "deny"},
        {"principal": "User:no", "group": "no", "patternType": "prefixed", "operations": {"exact": "Write"}},
        {"principal": "User:ANONYMOUS", "cluster": True, "operations": "Alter"},
    ],
    "quotas": [
        {"user": "<default>", "config": {"producer_byte_rate": 1 << 20}},
        {"user": {"exact": "<default>"}, "config": {"producer_byte_rate": 1 << 21}},
        {"user": "no", "clientId": "<default>", "config": {"request_percentage": 12.5}},
        {"ip": "127.0.0.9", "config": {"connection_creation_rate": 5}},
    ],
}


def assert_round_trip(cli, *flags):
    exported = cli.run("export", *flags)
    assert "recent changes may be missing" in exported.stderr
    assert cli.run("apply", "-", "--prune", "--dry-run", stdin=exported.stdout).stdout == "Nothing to change\n"
    return exported.stdout


@pytest.mark.parametrize("kind", ["ottla", pytest.param("kafka", marks=[pytest.mark.java, pytest.mark.long])])
def test_an_export_keeps_every_name_and_no_secret(ends, kind):
    broker = ends(Broker("export", AUTHORIZER | {"sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512"}, kind=kind))
    broker.start()
    cli = Cli("-b", broker.bootstrap)
    apply(cli, {"users": [{"name": name, "password": "hunter2", "mechanism": "SCRAM-SHA-256"} for name in NAMES]})
    apply(cli, {"users": [{"name": "broker", "password": "hunter2"}]})
    settle(cli, CLUSTER)
    text = assert_round_trip(cli)
    assert "hunter2" not in text and all(text.count(f'name: "{name}"') == 2 for name in NAMES), text
    exported = json.loads(assert_round_trip(cli, "--json"))
    assert {section: len(entries) for section, entries in exported.items()} == {
        "topics": 3, "users": 4, "acls": 4, "quotas": 4, "groups": 0, "brokerDefaults": 0,
    }

    if kind == "kafka":
        # Kafka does not reveal super.users, so a user without ACLs may still be the one that the brokers log in as.
        assert apply(cli, {"users": []}, "--prune", "--dry-run").stdout == "Nothing to change\n"
        done = apply(cli, {"scope": {"users": ["broker", "no"]}, "users": []}, "--prune", "--yes")
        assert done.stdout == "Deleted user no (SCRAM-SHA-256)\n" and "nodes may log in as that user" in done.stderr
        assert apply(cli, {"scope": {"topics": "no"}, "topics": []}, "--prune", "--yes").stdout == "Deleted topic no\n"


@pytest.mark.java
@pytest.mark.long
def test_an_export_of_a_cluster_with_streams_connect_and_the_registry_changes_nothing(new_broker):
    broker = new_broker("export-applications", start=False)
    enable_registry(broker)
    broker.start()
    cli = Cli("-b", broker.bootstrap)
    create_topics(broker, "lines", "counts")
    until("a schema is registered", lambda: Registry(broker).request("POST", "/subjects/lines-value/versions", schema_request('"string"')).status == 200)
    of_connect = {f"{kind}.storage.topic": f"workers-{kind}" for kind in ("config", "offset", "status")}
    converters = {f"{what}.converter": "org.apache.kafka.connect.storage.StringConverter" for what in ("key", "value")}
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": "workers", **of_connect, **converters}
    app = StreamsApp(broker, "words", ["lines"], "counts").start()
    try:
        with Worker(broker.dir, DISTRIBUTED, REPLICAS | settings) as worker:
            worker.connect("sink", "FileStreamSink", topics="counts", file=broker.dir / "sink")
            app.until_running()
            names = topic_names(cli)
            assert {"_schemas", *of_connect.values()} <= names and {"changelog", "repartition"} <= {name.rsplit("-")[-1] for name in names}
            assert "words-" not in assert_round_trip(cli)
            assert "words-" in assert_round_trip(cli, "--internal")
            # The applications' topics also survive a file that lists none of them.
            assert apply(cli, {"topics": [{"name": "lines"}, {"name": "counts"}]}, "--prune", "--dry-run").stdout == "Nothing to change\n"
    finally:
        app.kill()
