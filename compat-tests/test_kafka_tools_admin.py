"""The binary, called as kafka-topics, kafka-configs, kafka-consumer-groups or kafka-acls, compared with those tools."""
import re
import subprocess
from contextlib import closing

import pytest
from confluent_kafka import Consumer
from kafka import TopicPartition
from kafka.admin import KafkaAdminClient
from rig import places
from rig.admin import create_topics
from rig.broker import Broker
from rig.load import fill
from rig.wait import until

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}


@pytest.fixture(scope="module")
def node(request):
    """A broker of its own, because the tests compare listings of everything."""
    broker = Broker("tool-names", AUTHORIZER)
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


def command(tool, broker, args):
    link = broker.dir / tool
    if not link.is_symlink():
        link.symlink_to(places.OTTLA)
    return [link, "--bootstrap-server", broker.bootstrap, *args.split()]


def ours(tool, broker, args):
    return subprocess.run(command(tool, broker, args), capture_output=True, text=True, stdin=subprocess.DEVNULL, timeout=90)


def normalized(output):
    """Ignores trailing spaces, and the order of lines and of configurations, which Kafka takes from hash tables."""
    output = re.sub(r"(?<=Configs: ).*|(?<= are ).*", lambda found: ",".join(sorted(re.split(", ?", found[0]))), output)
    return sorted(line.rstrip(" ") for line in output.replace(" \t", "\t").split("\n"))


@pytest.fixture
def compare(node, tools):
    """Runs both tools. Each replaces `@` with a letter of its own, so that both can create and delete."""

    def run(tool, *all_args):
        for args in all_args:
            expected = tools.run(tool, "--bootstrap-server", node.bootstrap, *args.replace("@", "QK").split())
            actual = ours(tool + ".sh", node, args.replace("@", "QO"))
            assert (actual.returncode, normalized(actual.stdout.replace("QO", "QK") if "@" in args else actual.stdout)) == (
                expected.code, normalized(expected.out)), (args, actual.stderr, expected.err)

    return run


def settle(node, tool, args, text):
    until(f"{tool} {args} shows {text}", lambda: text in ours(tool, node, args).stdout)


@pytest.mark.java
def test_topics(compare, node):
    compare("kafka-topics", "--create --topic a.@ --partitions 2 --replication-factor 1 --config retention.ms=5000000 --config cleanup.policy=compact",
            "--create --if-not-exists --topic b-@ --replica-assignment 1,1", "--create --topic b-@", "--create --if-not-exists --topic b-@",
            "--create --topic c-@ --replication-factor 5", "--alter --topic b-@ --partitions 3", "--alter --topic b-@ --partitions 1")
    settle(node, "kafka-topics", "--describe --topic b-QO", "PartitionCount: 3")
    compare("kafka-topics", "--list", "--list --exclude-internal --topic a.*,b-QK", "--list --topic missing", "--describe", "--describe --topic b-QK",
            "--describe --topics-with-overrides", "--describe --under-replicated-partitions", "--describe --unavailable-partitions",
            "--describe --at-min-isr-partitions", "--describe --under-min-isr-partitions", "--describe --topic missing",
            "--delete --topic missing", "--delete --topic missing --if-exists", "--delete --topic [ab].@")
    until("the topics are gone", lambda: "Q" not in ours("kafka-topics", node, "--list").stdout)


@pytest.mark.java
def test_configs(compare, node):
    compare("kafka-topics", "--create --topic conf-@")
    compare("kafka-configs", "--alter --entity-type topics --entity-name conf-@ --add-config cleanup.policy=[compact,delete],segment.ms=100000,flush.ms=5",
            "--alter --topic conf-@ --delete-config flush.ms", "--alter --entity-type brokers --entity-default --add-config log.retention.ms=999999999",
            "--alter --broker 1 --add-config log.retention.bytes=999999999", "--alter --group @ --add-config consumer.session.timeout.ms=50000",
            "--alter --client-metrics @ --add-config interval.ms=5000", "--alter --user @ --add-config producer_byte_rate=10240000,request_percentage=5",
            "--alter --user @ --add-config SCRAM-SHA-256=[iterations=8192,password=x]", "--alter --user @ --add-config SCRAM-SHA-512=[password=y]",
            "--alter --entity-type users --entity-default --entity-type clients --entity-name @ --add-config consumer_byte_rate=20000000",
            "--alter --ip 10.0.0.1 --add-config connection_creation_rate=7")
    settle(node, "kafka-configs", "--describe --entity-type ips", "=7.0")
    compare("kafka-configs", "--describe --topic conf-@", "--describe --topic conf-QO --all", "--describe --topic missing", "--describe --entity-type topics",
            "--describe --entity-type brokers", "--describe --broker-defaults", "--describe --group @", "--describe --entity-type client-metrics",
            "--describe --user @", "--describe --entity-type users", "--describe --user-defaults --client @", "--describe --entity-type ips",
            "--alter --user @ --delete-config SCRAM-SHA-256", "--alter --user @ --delete-config request_percentage", "--alter --topic conf-@ --add-config no=1")


@pytest.mark.java
def test_acls(compare, node):
    compare("kafka-acls", "--add --allow-principal User:@ --consumer --topic t-@ --group g-@",
            "--add --allow-principal User:@ --producer --idempotent --topic p-@ --transactional-id x-@",
            "--add --deny-principal User:@ --deny-host 10.0.0.7 --operation DescribeConfigs --topic t- --resource-pattern-type prefixed")
    settle(node, "kafka-acls", "--list --principal User:QO", "DENY")
    compare("kafka-acls", "--list", "--list --principal User:@", "--list --cluster", "--list --topic t-QO --resource-pattern-type match",
            "--add --allow-principal User:@ --operation Read --topic t-@", "--remove --allow-principal User:@ --operation Read --topic t-@ --force")
    assert "--force" in ours("kafka-acls", node, "--remove --group g-QO").stderr
    compare("kafka-acls", "--remove --group g-@ --force")
    until("the ACLs are gone", lambda: "READ" not in ours("kafka-acls", node, "--list").stdout)
    compare("kafka-acls", "--list --principal User:@")


@pytest.mark.java
def test_consumer_groups(compare, node):
    assert ours("kafka-topics", node, "--create --topic events --partitions 3").returncode == 0
    fill(node, "events", [b"x"] * 5)
    compare("kafka-consumer-groups", "--reset-offsets --group @ --topic events:0,1 --to-earliest --execute",
            "--reset-offsets --group @ --all-topics --shift-by 2 --execute", "--reset-offsets --group @ --topic events --to-latest --export --dry-run",
            "--reset-offsets --group @ --topic events:0 --to-datetime 2001-01-01T00:00:00.000 --dry-run", "--list", "--list --state --type",
            "--list --state Stable", "--describe --group @", "--describe --all-groups", "--describe --group @ --members", "--describe --group @ --state",
            "--describe --group missing", "--delete-offsets --group @ --topic events:1", "--describe --group @ --offsets", "--delete --group missing")
    plan = node.dir / "offsets.csv"
    plan.write_text("events,0,2\nevents,2,0\n")
    compare("kafka-consumer-groups", f"--reset-offsets --group @ --from-file {plan} --execute", "--describe --group @")
    plan.write_text("events,0\n")
    assert "Line 1" in ours("kafka-consumer-groups", node, f"--reset-offsets --group QO --from-file {plan} --execute").stderr
    consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "QO", "enable.auto.commit": False})
    try:
        consumer.subscribe(["events"])
        assert consumer.poll(60).offset() == 2
        compare("kafka-consumer-groups", "--describe --group QO", "--describe --group QO --members", "--describe --group QO --state", "--delete --group QO",
                "--reset-offsets --group QO --all-topics --to-latest --execute")
    finally:
        consumer.close()
    compare("kafka-consumer-groups", "--delete --group @")


@pytest.mark.parametrize("tool", ["kafka-topics", "kafka-configs", "kafka-consumer-groups", "kafka-acls"])
def test_missing_flag_is_named(node, tool):
    done = ours(tool, node, "--zookeeper host")
    assert done.returncode == 1 and "--zookeeper" in done.stderr


def test_empty_name_does_not_select_the_default_entity(node):
    done = ours("kafka-configs", node, "--alter --entity-type users --entity-name= --add-config producer_byte_rate=1")
    assert done.returncode == 1 and "--entity-default" in done.stderr


@pytest.mark.parametrize("name, args, expected", [
    ("kafka-topics", "--create --if-not-exists --topic orders", "Created topic orders.\n"),
    ("kafka-console-producer", "--topic orders", ""),
])
def test_init_container_waits_for_the_broker(new_broker, name, args, expected):
    broker = new_broker("tool-wait", start=False)
    assert ours("kafka-broker-api-versions", broker, "").returncode == 1
    with subprocess.Popen(command(name, broker, args), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tool:
        assert "Retrying" in tool.stderr.readline()
        broker.start()
        assert tool.communicate("seed\n", timeout=90)[0] == expected and tool.returncode == 0


@pytest.mark.java
def test_cluster_with_a_stopped_broker(new_cluster, tools):
    cluster = new_cluster("tool-cluster", controllers=1)
    first = cluster.node(1)
    for topic, assignment in [("replicated", [[1, 2, 3], [2, 3, 1], [3, 1, 2]]), ("offline", [[3]]), ("moving", [[1, 2]])]:
        create_topics(cluster, topic, assignment=assignment)
    fill(cluster, "replicated", [b"x"] * 6, partitions=3)
    assert ours("kafka-consumer-groups", first, "--reset-offsets --group g --topic replicated --to-offset 1 --execute").returncode == 0
    cluster.node(3).stop()
    with closing(KafkaAdminClient(bootstrap_servers=first.bootstrap)) as admin:
        admin.alter_partition_reassignments({TopicPartition("moving", 0): [1, 3]})
    for node in cluster.nodes[:2]:
        settle(node, "kafka-topics", "--describe --topic moving", "Replicas: 1,3,2")
        settle(node, "kafka-topics", "--describe --unavailable-partitions", "Leader: none")
    for flag in ("", "--under-replicated-partitions", "--unavailable-partitions", "--under-min-isr-partitions", "--at-min-isr-partitions"):
        args = f"--describe --exclude-internal {flag}"
        expected = tools.ok("kafka-topics", "--bootstrap-server", first.bootstrap, *args.split())
        assert expected and normalized(ours("kafka-topics", first, args).stdout) == normalized(expected), flag
    assert [line.split()[3:6] for line in ours("kafka-consumer-groups", first, "--describe --group g").stdout.splitlines()[2:]] == [["1", "2", "1"]] * 3
    described = subprocess.run([places.OTTLA, "topics", "describe", "-b", cluster.bootstrap], capture_output=True, text=True, timeout=90)
    assert described.returncode == 1 and "offline-0: LEADER_NOT_AVAILABLE" in described.stderr and "replicated" in described.stdout
