"""A three-node Kafka cluster continues on ottla with the same directories and configuration files, goes back, and moves once more.

The clients keep running throughout. Every record is compared with what its producer sent and where it was acknowledged.
"""
import json
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, ConsumerGroupState, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
)

from rig import places
from rig.admin import answered, create_topics
from rig.broker import CLUSTER_ID, Broker
from rig.cluster import Cluster
from rig.gate import Gate
from rig.java import Tools
from rig.wait import until

PARTITIONS = 3
TOPICS = ["orders", "payments"]
PROTOCOLS = ["classic", "consumer"]
# The ConfigSource values of a topic's, a broker's and all brokers' dynamic configuration.
DYNAMIC_SOURCES = (1, 2, 3)
CLIENT = {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "metadata.recovery.strategy": "none", "log_level": 0}
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
    "listener.name.users.scram-sha-256.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "group.consumer.min.heartbeat.interval.ms": 200,
    "group.consumer.heartbeat.interval.ms": 200,
    "broker.heartbeat.interval.ms": 300,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
}

Position = tuple[str, int, int]
Record = tuple[bytes, bytes, int, list[tuple[str, bytes]]]


def migrate_check(node: Broker, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([places.OTTLA, "migrate", "check", "--config", node.config, *arguments], capture_output=True, text=True, timeout=120)


def report_of(node: Broker, *arguments: str) -> dict[str, Any]:
    done = migrate_check(node, "--json", *arguments)
    report = json.loads(done.stdout)
    assert done.returncode == (1 if report["blockers"] else 0), done.stderr
    return report


def codes(findings: list[dict[str, str]]) -> list[str]:
    return [finding["code"] for finding in findings]


def tree(root: Path) -> dict[Path, tuple[int, bytes]]:
    return {path: (path.stat().st_mtime_ns, path.read_bytes() if path.is_file() else b"") for path in [root, *root.rglob("*")]}


def metadata_files(node: Broker, suffix: str) -> list[int]:
    """The offsets in the names of the metadata log's segments or snapshots, ascending."""
    return sorted(int(path.name[:20]) for path in (node.data / "__cluster_metadata-0").glob(f"*{suffix}"))


class Member:
    """The only member of a group. It records every rebalance, and commits what it reads."""

    def __init__(self, client: dict[str, Any], protocol: str) -> None:
        self.group, self.rebalances = f"{protocol}-group", 0
        self.read: list[Position] = []
        # A classic member leaves by itself if no coordinator responds within its session timeout.
        timing = {"session.timeout.ms": 300_000, "heartbeat.interval.ms": 200} if protocol == "classic" else {}
        self.consumer = Consumer(client | timing | {"group.id": self.group, "group.protocol": protocol, "auto.offset.reset": "earliest",
                                                    "enable.auto.commit": False, "max.poll.interval.ms": 900_000, "fetch.wait.max.ms": 100})
        self.consumer.subscribe(["orders"], on_assign=self.count_rebalance, on_revoke=self.count_rebalance)

    def count_rebalance(self, _consumer: Consumer, _partitions: list[TopicPartition]) -> None:
        self.rebalances += 1

    def catch_up(self, expected: list[Position]) -> None:
        def has_all() -> bool:
            self.read += [(m.topic(), m.partition(), m.offset()) for m in self.consumer.consume(1000, 0.1) if not m.error()]
            return len(self.read) >= len(expected)

        until(f"{self.group} reads {len(expected)} records", has_all, every=0)
        assert sorted(self.read) == sorted(expected)
        ends = [TopicPartition("orders", p, 1 + max(offset for _, partition, offset in self.read if partition == p)) for p in range(PARTITIONS)]
        assert [p.error for p in answered(lambda: self.consumer.commit(offsets=ends, asynchronous=False))] == [None] * PARTITIONS


class Migration:
    """The cluster, its clients, and the records that it has acknowledged."""

    def __init__(self, cluster: Cluster, tools: Tools) -> None:
        self.cluster, self.tools = cluster, tools
        self.gates = [Gate() for _ in cluster.nodes]
        self.acknowledged: dict[Position, Record] = {}
        self.uncommitted: set[Position] = set()
        self.members: list[Member] = []
        for node, gate in zip(cluster.nodes, self.gates, strict=True):
            for key, port in (("listeners", gate.target_port), ("advertised.listeners", gate.port)):
                node.properties[key] += f",USERS://{node.host}:{port}"
            node.properties["metadata.log.max.record.bytes.between.snapshots"] = 700 * cluster.number(node)
            node.write_config()
            self.tool("kafka-storage", "format", "-t", CLUSTER_ID, "-c", node.config)

    def tool(self, name: str, *arguments: object) -> str:
        server = [] if name == "kafka-storage" else ["--bootstrap-server", self.cluster.bootstrap]
        return self.tools.ok(name, *server, *arguments)

    def client(self, user: str | None = None) -> dict[str, Any]:
        if user is None:
            return CLIENT | {"bootstrap.servers": self.cluster.bootstrap}
        return CLIENT | {"bootstrap.servers": ",".join(f"127.0.0.1:{gate.port}" for gate in self.gates), "security.protocol": "SASL_PLAINTEXT",
                         "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": f"{user}-secret"}

    def start_kafka_with_a_late_controller(self) -> None:
        """A Kafka controller with an empty log fetches the leader's snapshot, so its log starts where that snapshot ends."""
        early = self.cluster.nodes[:2]
        for node in early:
            node.launch()
        until("the first two controllers have snapshots", lambda: all(any(metadata_files(node, ".checkpoint")) for node in early), 180)
        self.cluster.start()
        until("all brokers accept connections", lambda: all(node.accepts() for node in self.cluster.nodes))
        admin = AdminClient(self.client())
        until("all brokers are unfenced", lambda: len(admin.list_topics(timeout=60).brokers) == 3)
        self.admit_clients()

    def admit_clients(self) -> None:
        for gate in self.gates:
            gate.open()

    def block_clients(self) -> None:
        """librdkafka drops the brokers that Metadata omits as they shut down. It may never reconnect if none is left, and can deadlock on any."""
        for gate in self.gates:
            gate.close()

    def add_user(self, name: str) -> None:
        self.tool("kafka-configs", "--alter", "--user", name, "--add-config", f"SCRAM-SHA-256=[password={name}-secret]")
        self.tool("kafka-configs", "--alter", "--user", name, "--add-config", "producer_byte_rate=50000000,request_percentage=900")

    def allow(self, user: str, kind: ResourceType, name: str, operation: AclOperation = AclOperation.ALL) -> None:
        admin = AdminClient(self.client())
        acl = AclBinding(kind, name, ResourcePatternType.LITERAL, f"User:{user}", "*", operation, AclPermissionType.ALLOW)
        answered(lambda: admin.create_acls([acl])[acl].result(60))

    def produce(self, producer: Producer, topic: str, count: int) -> set[Position]:
        """Sends records that differ in every field, and returns where they were acknowledged."""
        before, errors = set(self.acknowledged), []

        def on_delivery(record: Record) -> Callable[[Any, Any], None]:
            return lambda error, m: errors.append(error) if error else self.acknowledged.update({(topic, m.partition(), m.offset()): record})

        for n in range(len(before), len(before) + count):
            key, value, timestamp, headers = record = (b"key-%d" % n, b"value-%d" % n * 20, 1_700_000_000_000 + n, [("n", b"%d" % n)])
            producer.produce(topic, value, key, n % PARTITIONS, timestamp=timestamp, headers=headers, on_delivery=on_delivery(record))
        assert (producer.flush(120), errors, len(self.acknowledged)) == (0, [], len(before) + count)
        return set(self.acknowledged) - before

    def read(self, isolation: str) -> dict[Position, Record]:
        consumer = Consumer(self.client() | {"group.id": "reader", "isolation.level": isolation, "enable.partition.eof": True, "check.crcs": True,
                                             "enable.auto.commit": False, "fetch.wait.max.ms": 50})
        consumer.assign([TopicPartition(topic, p, 0) for topic in TOPICS for p in range(PARTITIONS)])
        records: dict[Position, Record] = {}
        at_end = set()

        def has_reached_every_end() -> bool:
            for m in consumer.consume(1000, 0.1):
                if not m.error():
                    records[m.topic(), m.partition(), m.offset()] = (m.key(), m.value(), m.timestamp()[1], m.headers())
                elif m.error().code() == KafkaError._PARTITION_EOF:
                    at_end.add((m.topic(), m.partition()))
            return len(at_end) == len(TOPICS) * PARTITIONS

        until("every partition is read to its end", has_reached_every_end, every=0)
        consumer.close()
        return records

    def assert_records(self) -> None:
        committed = {position: record for position, record in self.acknowledged.items() if position not in self.uncommitted}
        for isolation, expected in (("read_uncommitted", self.acknowledged), ("read_committed", committed)):
            # A new leader's high watermark, and the markers of a transaction that has just ended, may still be on their way.
            def read_enough(isolation: str = isolation, count: int = len(expected)) -> dict[Position, Record] | None:
                records = self.read(isolation)
                return records if len(records) >= count else None

            assert until(f"{len(expected)} records are readable with {isolation}", read_enough) == expected

    def write_and_consume(self, producer: Producer) -> None:
        self.produce(producer, "orders", 600)
        for member in self.members:
            member.catch_up([position for position in self.acknowledged if position[0] == "orders"])

    def assert_access_is_enforced(self) -> None:
        """Bob may describe `orders` but not write to it."""
        producer, errors = Producer(self.client("bob")), []
        producer.produce("orders", b"denied", on_delivery=lambda error, _: errors.append(error and error.code()))
        assert (producer.flush(60), errors) == (0, [KafkaError.TOPIC_AUTHORIZATION_FAILED])

    def state(self) -> dict[str, Any]:
        """Everything besides records that a move must not change."""
        admin, groups = AdminClient(self.client()), [member.group for member in self.members]
        every_acl = AclBindingFilter(ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY)
        resources = [ConfigResource(ResourceType.TOPIC, topic) for topic in TOPICS] + [ConfigResource(ResourceType.BROKER, "1")]
        topics = answered(lambda: [it.result(60) for it in admin.describe_topics(TopicCollection(sorted(admin.list_topics(timeout=60).topics))).values()])
        described = answered(lambda: [it.result(60) for it in admin.describe_consumer_groups(groups).values()])
        offsets = [answered(lambda group=group: admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(60)) for group in groups]
        users = admin.describe_user_scram_credentials().result(60)
        configs = {resource.name: it.result(60).values() for resource, it in admin.describe_configs(resources).items()}
        quotas = self.tool("kafka-configs", "--describe", "--entity-type", "users").splitlines()
        return {
            "cluster": admin.describe_cluster().result(60).cluster_id,
            "topics": {t.name: (str(t.topic_id), [[replica.id for replica in p.replicas] for p in t.partitions]) for t in topics},
            "configs": {name: {c.name: c.value for c in entries if c.source in DYNAMIC_SOURCES} for name, entries in configs.items()},
            "acls": sorted(map(repr, admin.describe_acls(every_acl).result(60))),
            "users": {name: [(it.mechanism, it.iterations) for it in user.scram_credential_infos] for name, user in users.items()},
            "quotas": sorted(sorted(line.replace(",", " ").split()) for line in quotas),
            "members": {g.group_id: (g.type, g.state, [(m.member_id, len(m.assignment.topic_partitions)) for m in g.members]) for g in described},
            "offsets": {it.group_id: sorted((p.topic, p.partition, p.offset) for p in it.topic_partitions) for it in offsets},
            "rebalances": [member.rebalances for member in self.members],
        }

    def stop(self) -> None:
        """Stops all nodes at once. A Kafka node that outlives the quorum waits five minutes for its controlled shutdown, so it is killed."""
        for node in self.cluster.nodes:
            node.process.send_signal(signal.SIGTERM)
        for node in self.cluster.nodes:
            try:
                assert node.process.wait(30 if node.kind == "kafka" else 180) == (143 if node.kind == "kafka" else 0), node.tail()
            except subprocess.TimeoutExpired:
                assert node.kind == "kafka", node.tail()
                node.kill()

    def move_to(self, kind: str) -> list[dict[str, Any]]:
        """Follows the guide, and asserts that the state and the records are unchanged. Returns what each node's check says carries over."""
        before = self.state()
        self.block_clients()
        self.stop()
        reports = []
        for node in self.cluster.nodes:
            files = tree(node.dir)
            reports.append(report_of(node, "--to", kind))
            assert reports[-1]["blockers"] == [] and tree(node.dir) == files
            node.kind = kind
        self.cluster.kind = kind
        self.cluster.start()
        assert kind == "kafka" or all("Imported Kafka's metadata log" in node.since_start() for node in self.cluster.nodes)
        self.cluster.until_in_sync(*before["topics"])
        self.admit_clients()
        end = self.cluster.quorum()["high_watermark"]
        until("every controller has the metadata log", lambda: all(v["log_end_offset"] >= end for v in self.cluster.quorum()["current_voters"]))
        assert self.state() == before
        assert len(before["acls"]) >= 4 and any("producer_byte_rate=5.0E7" in words for words in before["quotas"]), before
        assert [(state, len(members)) for _, state, members in before["members"].values()] == [(ConsumerGroupState.STABLE, 1)] * 2
        self.assert_records()
        self.assert_access_is_enforced()
        return [report["carries_over"] for report in reports]


@pytest.mark.long
@pytest.mark.java
@pytest.mark.ottla_only("the test runs both servers itself")
def test_a_three_node_cluster_moves_to_ottla_and_back(ends: Callable[[Cluster], Cluster], tools: Tools) -> None:
    cluster = ends(Cluster("migration", properties=SETTINGS, kind="kafka"))
    migration = Migration(cluster, tools)
    migration.start_kafka_with_a_late_controller()
    for user in ("alice", "bob"):
        migration.add_user(user)
    for kind, name in ((ResourceType.TOPIC, "*"), (ResourceType.GROUP, "*"), (ResourceType.TRANSACTIONAL_ID, "billing")):
        migration.allow("alice", kind, name)
    migration.allow("bob", ResourceType.TOPIC, "orders", AclOperation.DESCRIBE)
    migration.tool("kafka-configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", "log.retention.ms=-1")
    create_topics(cluster, *TOPICS, partitions=PARTITIONS, replicas=3, config={"retention.ms": "-1", "max.message.bytes": "500000"})

    alice = migration.client("alice")
    idempotent = Producer(alice | {"enable.idempotence": True, "compression.type": "zstd"})
    billing = Producer(alice | {"transactional.id": "billing", "transaction.timeout.ms": 900_000})
    migration.members = [Member(alice, protocol) for protocol in PROTOCOLS]
    migration.write_and_consume(idempotent)
    billing.init_transactions(120)
    billing.begin_transaction()
    migration.uncommitted |= migration.produce(billing, "payments", 30)
    billing.abort_transaction(120)
    billing.begin_transaction()
    open_on_kafka = migration.produce(billing, "payments", 30)
    migration.uncommitted |= open_on_kafka
    starts = [metadata_files(node, ".log")[0] for node in cluster.nodes]
    assert starts[:2] == [0, 0] and starts[2] > 0, starts
    assert codes(report_of(cluster.node(1))["blockers"]) == ["NODE_RUNNING"]

    for number, found in enumerate(migration.move_to("ottla"), 1):
        expected = {"cluster_id": CLUSTER_ID, "node_id": number, "voters": [1, 2, 3], "topics": 4, "partitions": 10, "local_logs": 10, "acls": 4,
                    "scram_users": 2, "quotas": 4}
        assert {key: found[key] for key in expected} == expected
        assert (found["metadata_log"]["start_offset"], found["features"]["metadata.version"]) == (starts[number - 1], 30)
    migration.produce(billing, "payments", 30)
    billing.commit_transaction(120)
    migration.uncommitted -= open_on_kafka
    migration.write_and_consume(idempotent)
    migration.add_user("carol")
    migration.allow("carol", ResourceType.TOPIC, "created-on-ottla")
    create_topics(cluster, "created-on-ottla", replicas=3)
    billing.begin_transaction()
    open_on_ottla = migration.produce(billing, "payments", 30)
    migration.uncommitted |= open_on_ottla

    assert [found["scram_users"] for found in migration.move_to("kafka")] == [3, 3, 3]
    billing.commit_transaction(120)
    migration.uncommitted -= open_on_ottla
    migration.write_and_consume(idempotent)
    create_topics(cluster, "created-on-kafka", partitions=2, replicas=3)

    # This time the log names the voters (kraft.version 1), and the directories have ottla's files from the first move.
    assert [found["features"]["kraft.version"] for found in migration.move_to("ottla")] == [1, 1, 1]
    migration.write_and_consume(idempotent)
    assert [member.rebalances for member in migration.members] == [1, 1]
    for member in migration.members:
        member.consumer.close()
    migration.block_clients()


@pytest.mark.ottla_only("the command is ottla's")
def test_a_crashed_node_is_not_ready_for_kafka_until_it_has_shut_down_gracefully(new_broker: Callable[..., Broker]) -> None:
    node = new_broker("migration-journal", start=False)
    node.format(release="4.3")
    node.start()
    create_topics(node, "orders", partitions=16)
    producer = Producer(CLIENT | {"bootstrap.servers": node.bootstrap})

    def has_journal() -> bool:
        for partition in range(16):
            producer.produce("orders", b"value", partition=partition)
        return producer.flush(60) == 0 and any(node.data.glob("journal.*"))

    until("appends to several partitions share the journal", has_journal)
    node.kill()
    crashed = migrate_check(node, "--to", "kafka")
    assert crashed.returncode == 1 and "JOURNAL" in crashed.stdout and "Next step: Start ottla" in crashed.stdout, crashed
    node.start()
    node.stop()
    stopped = migrate_check(node, "--to", "kafka")
    assert stopped.returncode == 0 and stopped.stdout.endswith("This node is ready for Kafka 4.3: 0 blockers, 1 warning\n"), stopped
    assert set(codes(report_of(node, "--to", "kafka", "--release-version", "4.0")["blockers"])) == {"FEATURE_LEVEL"}
    assert migrate_check(node, "--to", "kafka", "--release-version", "9.9").returncode == 2


@pytest.mark.ottla_only("the command is ottla's")
def test_control_characters_in_a_path_are_escaped(new_broker: Callable[..., Broker]) -> None:
    node = new_broker("migration-escapes", start=False)
    done = migrate_check(node, "--override", f"log.dirs={node.dir}/a\x1b[2Jb")
    assert done.returncode == 1 and "[2Jb" in done.stdout and "\x1b" not in done.stdout + done.stderr, done
