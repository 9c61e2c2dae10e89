"""The topic policy (`topic.policy.*`), as real clients and the command line meet it."""
import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic

from rig.admin import admin_at, create_topics
from rig.broker import Broker
from rig.cli import cli, command, replicas, result, run
from rig.cluster import Cluster
from rig.connect import DISTRIBUTED, Worker
from rig.load import fill, records
from rig.schema_registry import Registry, enable_registry
from rig.streams import StreamsApp
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka needs Java plug-ins for topic policies")

PAGE = Path(__file__).parent.parent / "docs/reference/topic-policies.md"
STRICT = r"topic.policy.name.pattern=team\..+ topic.policy.max.partitions=1 topic.policy.max.cluster.partitions=1 topic.policy.max.retention.ms=1h"


@pytest.fixture(scope="module")
def cluster(request):
    """Three nodes with the policy of the reference page, and a topic from before it. Only node 1 is a controller."""
    made = Cluster("policies", controllers=1, properties={"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2})
    try:
        made.start()
        create_topics(made, "legacy", assignment=[[1, 2]], config={"retention.ms": "-1"})
        [block] = re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
        run([*shlex.split(block.replace("\\\n", " ")), "-b", made.bootstrap])
        yield made
    finally:
        made.end(getattr(request.session, "some_failed", False))


def rejection(futures):
    [future] = futures.values()
    error = future.exception(60).args[0]
    assert error.code() == KafkaError.POLICY_VIOLATION, error
    return error.str()


def names(server):
    return {it["name"] for it in result(server, "topics list")["topics"]}


def violations(server):
    found = json.loads(cli(server, "topics check --json", status=3).stdout)["violations"]
    return {(it["topic"], it["rule"].removeprefix("topic.policy."), it["value"]) for it in found}


def apply(server, document, options="", status=0):
    return cli(server, f"apply - --yes {options}", json.dumps(document), status)


@pytest.mark.parametrize(("new", "expected"), [
    (NewTopic("other.events", 1, 3), r"topic.policy.name.pattern allows names that match (dlq\.)?(payments|search)\..+"),
    (NewTopic("search.wide", 51, 3), "topic.policy.max.partitions allows at most 50 (requested partitions: 51)"),
    (NewTopic("search.thin", 1, replica_assignment=[[1, 2]]), "topic.policy.min.replication.factor allows at least 3"),
    (NewTopic("search.long", 1, 3, config={"retention.ms": "-1"}), "at most 2592000000 (requested retention.ms: unlimited)"),
    (NewTopic("search.weak", 1, 3, config={"min.insync.replicas": "1"}), "topic.policy.min.insync.replicas allows at least 2"),
    (NewTopic("search.unclean", 1, 3, config={"unclean.leader.election.enable": "true"}), "topic.policy.allowed.values allows only false"),
], ids=lambda it: getattr(it, "topic", ""))
def test_creation_and_validation_name_the_rule(cluster, new, expected):
    admin = admin_at(cluster.node(3).bootstrap)
    message = rejection(admin.create_topics([new]))
    assert expected in message and rejection(admin.create_topics([new], validate_only=True)) == message
    assert new.topic not in names(cluster)


@pytest.mark.filterwarnings("ignore:alter_configs has been deprecated")
def test_changes_are_checked(cluster):
    name, admin = "payments.changed", admin_at(cluster.bootstrap)
    create_topics(cluster, name, replicas=3)
    for only in (True, False):
        assert "at most 50" in rejection(admin.create_partitions([NewPartitions(name, 51)], validate_only=only))
        change = ConfigResource("topic", name, incremental_configs=[ConfigEntry("retention.ms", "-1", incremental_operation=AlterConfigOpType.SET)])
        assert "max.retention.ms" in rejection(admin.incremental_alter_configs([change], validate_only=only))
        assert "min.segment.bytes" in rejection(admin.alter_configs([ConfigResource("topic", name, {"segment.bytes": "1048576"})], validate_only=only))
    for option in ("--dry-run", "--yes"):
        assert "allows at least 3" in cli(cluster, f"topics alter {name} --replication-factor 2 {option}", status=1).stderr
    assert "allows at least 3" in apply(cluster, {"topics": [{"name": name, "replicationFactor": 2}]}, "--dry-run", 2).stderr
    assert "The broker defaults would violate" in cli(cluster, "configs set --broker-defaults log.retention.ms=-1", status=1).stderr
    cli(cluster, f"topics alter {name} --partitions 2")
    until("the partition is added", lambda: [len(it) for it in replicas(cluster, name)] == [3, 3])


def test_an_older_topic_works_is_listed_and_approaches_the_policy(cluster):
    fill(cluster, "legacy", [b"kept"])
    assert violations(cluster) == {("legacy", "name.pattern", "legacy"), ("legacy", "min.replication.factor", "2"), ("legacy", "max.retention.ms", "unlimited")}
    assert re.search(r"legacy +retention.ms +unlimited +at most 2592000000 +topic.policy.max.retention.ms", cli(cluster, "topics check", status=3).stdout)
    for setting, status in (("compression.type=zstd", 0), ("retention.ms=90d", 0), ("retention.ms=91d", 1), ("retention.ms=30d", 0)):
        cli(cluster, f"configs set --topic legacy {setting}", status=status)
    cli(cluster, "topics alter legacy --replication-factor 3 --yes")
    until("only the name is left", lambda: violations(cluster) == {("legacy", "name.pattern", "legacy")})
    cli(cluster, "configs set --broker-defaults topic.policy.exempt.pattern=legacy")
    try:
        until("nothing is left", lambda: subprocess.run(command(cluster, "topics check"), capture_output=True, check=False).returncode == 0)
    finally:
        cli(cluster, "configs delete --broker-defaults topic.policy.exempt.pattern --yes")
    assert [it.value() for it in records(cluster, "legacy")] == [b"kept"]


def test_a_drain_moves_a_topic_that_has_too_few_replicas(new_cluster):
    cluster = new_cluster("policy-drain", nodes=2, controllers=1)
    create_topics(cluster, "thin", assignment=[[2]])
    cli(cluster, "configs set --broker-defaults topic.policy.min.replication.factor=2")
    cli(cluster, "cluster drain 2 --yes")
    until("the replica has moved", lambda: replicas(cluster, "thin") == [[1]])


def test_a_producer_learns_that_automatic_creation_is_rejected(cluster):
    outcomes = {}
    producer = Producer({"bootstrap.servers": cluster.node(3).bootstrap, "log_level": 0})
    for name in ("typo", "search.automatic"):
        producer.produce(name, b"x", on_delivery=lambda error, message: outcomes.update({message.topic(): error and error.code()}))
    assert producer.flush(25) == 0, "librdkafka waits 30 s for a topic that is only unknown"
    assert outcomes == {"typo": KafkaError.TOPIC_EXCEPTION, "search.automatic": None}
    for node in cluster.nodes * 3:
        other_client = Producer({"bootstrap.servers": node.bootstrap, "client.software.name": "other", "log_level": 0})
        topics = other_client.list_topics("typo", 30).topics
        assert topics["typo"].error.code() == KafkaError.POLICY_VIOLATION

    def logged():
        return [len(re.findall("Failed to auto-create topic typo: .*topic.policy.name.pattern", node.since_start())) for node in cluster.nodes]

    assert max(until("the rejection is logged", lambda: any(logged()) and logged())) == 1
    assert "may not be created automatically" in cli(cluster, "produce typo", status=1, stdin="x\n").stderr


def test_dry_runs_count_partitions_together(new_broker):
    broker = new_broker("policy-dry-run", {"topic.policy.max.cluster.partitions": 5})
    done = cli(broker, "topics create a b --partitions 3 --dry-run", status=1)
    assert done.stdout == "Would create topic a\n" and "in the cluster: 6" in done.stderr
    for options in ("--dry-run", ""):
        assert "in the cluster: 6" in apply(broker, {"topics": [{"name": it, "partitions": 3} for it in "ab"]}, options, 2).stderr
    assert names(broker) == set()
    apply(broker, {"topics": [{"name": it, "partitions": 2} for it in "ab"]})
    assert "in the cluster: 6" in apply(broker, {"topics": [{"name": it, "partitions": 3} for it in "ab"]}, "--dry-run", 2).stderr
    cli(broker, "configs set --broker-defaults topic.policy.max.cluster.partitions=3")
    assert violations(broker) == {(None, "max.cluster.partitions", "4")}


def test_apply_judges_topics_by_the_policy_of_the_same_file(new_broker):
    broker = new_broker("policy-apply")
    assert cli(broker, "topics check").stdout == "The cluster has no topic policy\n"

    def document(pattern, config=None):
        policy = {"topic.policy.name.pattern": pattern, "topic.policy.max.retention.ms": "7d"}
        return {"brokerDefaults": policy, "topics": [{"name": "b", "config": config or {}}]}

    for options in ("--dry-run", ""):
        assert "allows names that match a" in apply(broker, document("a"), options, 2).stderr
    cli(broker, "configs set --broker-defaults topic.policy.name.pattern=a")
    apply(broker, document("a|b"))
    assert names(broker) == {"b"}
    assert "max.retention.ms" in apply(broker, document("a|b|c", {"retention.ms": "8d"}), "--dry-run", 2).stderr


@pytest.mark.parametrize(("arguments", "cause"), [
    ("--broker-defaults topic.policy.name.pattern=(", "unclosed group"),
    ("--broker-defaults topic.policy.name.pattern=.*a.{200}", "too expensive"),
    ("--broker-defaults topic.policy.max.partitions=0", "between 1 and"),
    ("--broker-defaults topic.policy.max.partitons=1", "Unknown topic policy config name"),
    ("--broker-defaults topic.policy.min.retention.ms=31d", "must not exceed topic.policy.max.retention.ms"),
    ("--broker-defaults topic.policy.allowed.values=preallocate:false,flush.ms:often", "flush.ms"),
    ("--broker 3 topic.policy.max.partitions=1", "only for all brokers"),
])
def test_a_bad_policy_is_rejected(cluster, arguments, cause):
    assert cause in cli(cluster, f"configs set {arguments}", status=1).stderr


def test_a_file_with_a_bad_policy_or_a_plugin_names_the_settings(new_broker):
    plugin = {"create.topic.policy.class.name": "com.example.Policy"}
    assert re.search(r"create.topic.policy.class.name has no effect.*topic\.policy\.\*", new_broker("policy-plugin", plugin).since_start())
    secured = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "alter.config.policy.class.name": "com.example.Policy"}
    for properties, cause in ((secured, "with the topic.policy.* settings"), ({"topic.policy.name.pattern": "("}, "unclosed group")):
        node = new_broker("policy-file", properties, start=False)
        node.write_config()
        done = subprocess.run(node.command(), capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode != 0 and cause in done.stderr, done


def test_the_cluster_creates_its_own_topics_under_any_policy(ends):
    broker = ends(Broker("policy-internal"))
    enable_registry(broker)
    broker.start()
    cli(broker, f"configs set --broker-defaults {STRICT} topic.policy.min.replication.factor=3")
    assert Registry(broker).register("s", '"int"') == 1
    Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "t"}).init_transactions(60)
    cli(broker, "cluster health --probe")
    assert cli(broker, "topics check").stdout == "Checked 0 topics: no violations\n"


def test_a_restore_a_mirror_and_a_failback_are_not_stopped(new_broker, tmp_path):
    source, target = new_broker("policy-source"), new_broker("policy-target")
    for name in ("orders", "saved"):
        create_topics(source, name, partitions=2, config={"retention.ms": "-1"})
        fill(source, name, [b"shared"])
    for broker in (source, target):
        cli(broker, f"configs set --broker-defaults {STRICT}")
    cli(source, f"backup create {tmp_path} --topics saved")
    cli(target, f"backup restore {tmp_path} --no-schemas --yes")
    assert [it.value() for it in records(target, "saved")] == [b"shared"]

    cli(target, f"mirror create standby --source {source.bootstrap} --topics orders")
    until("the topic is copied", lambda: "orders" in names(target) and len(records(target, "orders")) == 1)
    cli(target, "mirror failover standby --yes")
    fill(source, "orders", [b"diverged"])
    cli(source, f"mirror failback standby --source {target.bootstrap} --yes")
    [saved] = (it for it in names(source) if it.startswith("orders.diverged-"))
    assert [it.value() for it in records(source, saved)] == [b"diverged"]
    assert {("orders", "max.partitions", "2"), ("saved", "max.retention.ms", "unlimited")} <= violations(target)


@pytest.mark.java
def test_kafkas_tools_report_the_rule(cluster, tools, tmp_path):
    name, plan = "payments.reassigned", tmp_path / "plan.json"
    create_topics(cluster, name, replicas=3)
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 0, "replicas": [1]}]}))
    server = ("--bootstrap-server", cluster.bootstrap)
    assert "allows at least 3" in str(tools.run("kafka-reassign-partitions", *server, "--execute", "--reassignment-json-file", str(plan)))
    assert "topic.policy.name.pattern allows" in str(tools.run("kafka-topics", *server, "--create", "--topic", "other"))
    produced = tools.run("kafka-console-producer", *server, "--topic", "other", "--sync", "--max-block-ms", "3000", stdin=b"x\n")
    assert "PolicyViolationException" in str(produced)
    assert len(replicas(cluster, name)[0]) == 3 and "other" not in names(cluster)


@pytest.mark.java
@pytest.mark.parametrize(("topology", "protocol", "ends_with"), [
    ("wordcount", "classic", "-repartition"), ("wordcount", "streams", "-repartition"), ("join", "classic", "-changelog"),
])
def test_streams_passes_the_recommended_policy(cluster, topology, protocol, ends_with):
    application = f"search.{topology}-{protocol}"
    inputs, output = [f"{application}.in{n}" for n in range(2 if topology == "join" else 1)], f"{application}.out"
    create_topics(cluster, *inputs, output, replicas=3)
    app = StreamsApp(cluster, application, inputs, output, topology, protocol).start()
    try:
        for name in inputs:
            cli(cluster, f"produce {name} --key-separator :", "key:word\n")
        until("the application writes a result", lambda: not app.alive() or records(cluster, output), 180)
        assert app.alive(), app.said()[-4000:]
    finally:
        app.kill()
    assert any(it.startswith(application) and it.endswith(ends_with) for it in names(cluster))


@pytest.mark.java
def test_connect_passes_the_recommended_policy(cluster, tmp_path):
    source = tmp_path / "source"
    source.write_text("line\n")
    internal = {f"{kind}.storage.topic": f"payments.connect-{kind}" for kind in ("config", "offset", "status")}
    connect_defaults = {f"{kind}.storage.replication.factor": 3 for kind in ("config", "offset", "status")}
    converters = {f"{what}.converter": "org.apache.kafka.connect.storage.StringConverter" for what in ("key", "value")}
    properties = {"bootstrap.servers": cluster.bootstrap, "group.id": "payments.connect", **internal, **connect_defaults, **converters}
    with Worker(cluster.dir, DISTRIBUTED, properties) as worker:
        worker.connect("source", "FileStreamSource", topic="payments.lines", file=source)
        worker.until("the line is copied", lambda: "payments.lines" in names(cluster) and records(cluster, "payments.lines"))
    assert set(internal.values()) <= names(cluster)
