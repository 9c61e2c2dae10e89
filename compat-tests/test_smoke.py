"""Every feature once, with real clients against one node and against three. This is the Python part of plain `cargo dev test`.

It needs only kcat and requirements-smoke.txt. The binary may be unoptimised and the machine busy, so no test has a tight deadline.
"""
import contextlib
import dataclasses
import json
import struct
import subprocess
import time

import kafka
import pytest
from confluent_kafka import AcknowledgeType, Consumer, KafkaError, KafkaException, Producer, ShareConsumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions

from rig import logins, places, segments, wire
from rig.admin import admin_at, answered, committed, create_coordinator_topics, create_topics, watermarks
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES, Consumers
from rig.load import check, fill, produce_error, records, under_load
from rig.mirroring import AUTHORIZER, QUICK_REFRESH, Site
from rig.prometheus import enable_http, node_get, scraped
from rig.remote_storage import EARLIEST_LOCAL, TIERING, list_offset
from rig.rest import Rest, enable_rest, ok
from rig.schema_registry import Registry, avro_record, enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("the nodes and the checks use ottla's own features")

# These certificates are checked in, so the tests need no `openssl` command.
TLS = places.PACKAGE / "tests" / "fixtures" / "tls"
SCRAM = "SCRAM-SHA-512"
SECURITY = {
    **AUTHORIZER,
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL",
    "sasl.enabled.mechanisms": SCRAM,
    "listener.name.users.scram-sha-512.sasl.jaas.config": f"{logins.JAVA_SECURITY}.scram.ScramLoginModule required;",
    "ssl.keystore.type": "PEM",
}
SHORT_INTERVALS = {
    **FAST_REBALANCES,
    "group.share.min.heartbeat.interval.ms": 100,
    "group.share.heartbeat.interval.ms": 200,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 200,
    "log.cleaner.backoff.ms": 200,
}
FEW_PARTITIONS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}
VALUES = [b"value-%d" % n for n in range(100)]
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def broker(request, tmp_path_factory):
    """One node with every feature but security, which would put the console and the schema registry behind a login."""
    store = tmp_path_factory.mktemp("store")
    node = Broker("smoke", SHORT_INTERVALS | FEW_PARTITIONS | TIERING | {"remote.storage.url": store.as_uri()})
    node.store = store
    enable_http(node)
    enable_registry(node)
    enable_rest(node)
    node.start()
    create_coordinator_topics(node)
    # This waits until the group coordinator has loaded its only partition.
    committed(node, "any")
    yield node
    node.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def secured(new_broker, tmp_path):
    """A node whose PLAINTEXT clients are super users. The others log in at `secure_address`."""
    keystore = tmp_path / "keystore.pem"
    keystore.write_text((TLS / "server.key").read_text() + (TLS / "server.pem").read_text())
    node = new_broker("smoke-secured", SECURITY | FEW_PARTITIONS | {"ssl.keystore.location": keystore}, start=False)
    node.secure_address = f"{node.host}:{free_port()}"
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += f",USERS://{node.secure_address}"
    node.write_config()
    node.start()
    return node


@pytest.fixture(scope="module")
def three_nodes(request):
    nodes = Cluster("smoke-cluster", properties=FEW_PARTITIONS | QUICK_REFRESH)
    yield nodes
    nodes.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cluster(three_nodes):
    """Three running nodes, even if an earlier test has killed one."""
    three_nodes.start()
    return three_nodes


@pytest.fixture
def cli(broker):
    return Site(broker)


@pytest.fixture
def consumers(broker):
    started = Consumers(broker.bootstrap, broker.dir / "consumers.log")
    yield started
    started.close()


def values(server, topic, isolation="read_committed"):
    return [message.value() for message in records(server, topic, isolation)]


def deliver(settings, topic, value):
    """Returns the error code of one record, or 0."""
    return produce_error(Producer({"log_level": 0, **settings}), topic, value) or 0


def append(node, topic, value, key=None, timestamp=None):
    """Appends a batch with one record."""
    request = wire.produce(1, topic, wire.batch(wire.record(0, value, key), 1, timestamp=timestamp))
    assert wire.produce_answer(wire.ask_any([node], request, 90))[0] == wire.NO_ERROR


def now_ms():
    return int(time.time() * 1000)


# One node: clients


@pytest.mark.kcat
def test_kcat_produces_and_consumes(broker, topic):
    kcat, lines = ["kcat", "-b", broker.bootstrap, "-m", "60", "-t", topic()], b"\n".join(VALUES) + b"\n"
    subprocess.run([*kcat, "-P"], input=lines, check=True, timeout=180)
    assert subprocess.check_output([*kcat, "-C", "-e", "-q"], timeout=180) == lines


def test_kafka_python_produces_and_consumes_in_a_group(broker, topic, name):
    events = topic()
    with contextlib.closing(kafka.KafkaProducer(bootstrap_servers=broker.bootstrap)) as producer:
        assert producer.send(events, b"value", b"key", headers=[("trace", b"1")]).get(90).offset == 0
    settings = {"group_id": name, "auto_offset_reset": "earliest", "enable_auto_commit": False, "consumer_timeout_ms": 90_000}
    with contextlib.closing(kafka.KafkaConsumer(events, bootstrap_servers=broker.bootstrap, **settings)) as consumer:
        record = next(consumer)
        consumer.commit()
    assert (record.key, record.value, record.headers) == (b"key", b"value", [("trace", b"1")])
    assert committed(broker, name) == {0: 1}


def test_librdkafka_compresses_with_every_codec(broker, topic):
    events, codecs = topic(), ["none", "gzip", "snappy", "lz4", "zstd"]
    for codec in codecs:
        assert deliver({"bootstrap.servers": broker.bootstrap, "compression.type": codec}, events, codec * 1000) == 0
    assert values(broker, events) == [codec.encode() * 1000 for codec in codecs]
    [segment] = (broker.data / f"{events}-0").glob("*.log")
    # The codec is in the lowest three bits of a batch's attributes.
    assert [batch[22] & 7 for batch in segments.batches(segment.read_bytes())] == [0, 1, 2, 3, 4]


def test_a_resent_batch_of_an_idempotent_producer_is_not_duplicated(broker, topic):
    events = topic()
    fill(broker, events, [b"once"])
    [segment] = (broker.data / f"{events}-0").glob("*.log")
    [batch] = segments.batches(segment.read_bytes())
    assert wire.produce_answer(wire.ask_any([broker], wire.produce(1, events, batch), 90)) == (wire.NO_ERROR, 0)
    assert values(broker, events) == [b"once"]


def test_read_committed_hides_an_aborted_transaction(broker, cli, topic):
    events = topic()
    cli.begin_transaction(events, "aborted").abort_transaction(90)
    cli.begin_transaction(events, "committed").commit_transaction(90)
    until("both markers are written", lambda: watermarks(broker.bootstrap, events, [0]) == [(0, 4)])
    assert values(broker, events) == [b"committed"]
    assert values(broker, events, "read_uncommitted") == [b"aborted", b"committed"]


# One node: groups


@pytest.mark.parametrize("protocol", [CLASSIC, CONSUMER], ids=["classic", "kip-848"])
def test_two_consumers_share_the_partitions(broker, cli, topic, consumers, name, protocol):
    events = topic(partitions=2)
    members = [consumers.librdkafka(name, events, protocol) for _ in range(2)]
    until("each member owns one partition", lambda: sorted(it.owned for it in members) == [[0], [1]])
    fill(broker, events, VALUES[:10], partitions=2)
    until("the group commits", lambda: committed(broker, name) == {0: 5, 1: 5})
    assert consumers.offsets[name] == {0: list(range(5)), 1: list(range(5))}
    [group] = cli.json(f"groups describe {name}")["groups"]
    assert (group["type"], len(group["members"]), group["lag"]) == (protocol["group.protocol"], 2, 0)


def test_a_running_group_is_paused_resumed_and_rewound(broker, cli, topic, consumers, name):
    events = topic()
    fill(broker, events, VALUES[:2])
    member, offsets = consumers.librdkafka(name, events, CONSUMER), consumers.offsets[name][0]
    until("the group commits", lambda: committed(broker, name) == {0: 2})
    cli.run(f"groups pause {name}")
    until("the member owns nothing", lambda: not member.owned)
    fill(broker, events, VALUES[2:4])
    assert "GROUP_PAUSED" in [it["code"] for it in cli.json(f"explain group {name}", status=3)["findings"]]
    assert offsets == [0, 1]
    cli.run(f"groups resume {name}")
    until("the group catches up", lambda: committed(broker, name) == {0: 4})
    cli.run(f"groups seek {name} --live --to-offset 1 --yes")
    until("the member reads again", lambda: len(offsets) >= 7)
    assert offsets == [0, 1, 2, 3, 1, 2, 3]


def test_a_share_group_redelivers_only_the_released_record(broker, cli, topic, name):
    events, deliveries = topic(), []
    cli.run(f"configs set --group {name} share.auto.offset.reset=earliest")
    until("the setting applies", lambda: "earliest" in cli.run(f"configs describe --group {name}"))
    fill(broker, events, [b"accepted", b"released"])

    def acknowledge():
        for message in consumer.poll(0.1):
            deliveries.append((message.value(), message.delivery_count()))
            consumer.acknowledge(message, AcknowledgeType.RELEASE if deliveries[-1] == (b"released", 1) else AcknowledgeType.ACCEPT)
        return len(deliveries) >= 3

    with ShareConsumer({"bootstrap.servers": broker.bootstrap, "group.id": name, "share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe([events])
        until("three records are delivered", acknowledge)
    assert deliveries == [(b"accepted", 1), (b"released", 1), (b"released", 2)]


def test_a_dead_letter_is_listed_and_replayed_once(broker, cli, topic):
    events, queue = topic(), topic(suffix="-dlt")
    origin = {"topic": events, "partition": "0", "offset": "0"}
    letter = {"value": "failed", "headers": [{"key": f"__connect.errors.{key}", "value": value} for key, value in origin.items()]}
    cli.run(f"produce {queue} --json", stdin=json.dumps(letter))
    assert [(it["origin"], it["pending"]) for it in cli.json(f"dead-letters list {queue}")["dead_letters"]] == [(events, 1)]
    assert [cli.json(f"dead-letters replay {queue}")["produced"] for _ in range(2)] == [1, 0]
    assert [(it.value(), it.headers()) for it in records(broker, events)] == [(b"failed", None)]


def test_consume_accepts_only_the_records_that_it_prints(broker, cli, topic, name):
    events = topic()
    cli.run(f"configs set --group {name} share.auto.offset.reset=earliest")
    until("the setting applies", lambda: "earliest" in cli.run(f"configs describe --group {name}"))
    fill(broker, events, [b"first", b"second"])
    assert [cli.run(f"consume {events} --share -g {name} -n 1") for _ in range(2)] == ["first\n", "second\n"]


def test_a_streams_group_assigns_tasks_and_creates_its_changelog(broker, cli, topic, name):
    """Only Java has a client for streams groups, so the test sends the heartbeats itself."""
    source, changelog, epoch = topic(partitions=2), f"{name}-changelog", 0

    def is_assigned():
        nonlocal epoch
        error, epoch = wire.streams_heartbeat_response(wire.ask_any([broker], wire.streams_heartbeat(1, name, epoch, source, changelog), 90))
        assert error == wire.NO_ERROR
        [group] = cli.json(f"groups describe {name}")["groups"]
        return (group["type"], [it["assignment"] for it in group["members"]]) == ("streams", [{source: [0, 1]}])

    until("the member has both tasks", is_assigned)
    assert len(cli.json(f"topics describe {changelog}")["topics"][0]["partitions"]) == 2


# One node: topics and storage


def test_the_admin_api_changes_partitions_and_configs(broker, topic):
    events, admin = topic(), admin_at(broker.bootstrap)
    admin.create_partitions([NewPartitions(events, 3)])[events].result(90)
    until("the topic has three partitions", lambda: len(admin.list_topics(events, 60).topics[events].partitions) == 3)
    resource = ConfigResource("topic", events, incremental_configs=[ConfigEntry("max.message.bytes", "1000", incremental_operation=AlterConfigOpType.SET)])
    admin.incremental_alter_configs([resource])[resource].result(90)
    until("the setting is described", lambda: admin.describe_configs([resource])[resource].result(90)["max.message.bytes"].value == "1000")
    until("the limit applies", lambda: deliver({"bootstrap.servers": broker.bootstrap}, events, bytes(2000)) == KafkaError.MSG_SIZE_TOO_LARGE)


def test_retention_and_delete_records_advance_the_log_start(broker, topic):
    events = topic(config={"retention.ms": str(HOUR_MS), "segment.ms": str(HOUR_MS)})
    append(broker, events, b"expired", timestamp=now_ms() - 3 * HOUR_MS)
    fill(broker, events, [b"deleted", b"kept"])
    until("the old segment is deleted", lambda: watermarks(broker.bootstrap, events, [0]) == [(1, 3)])
    [deletion] = admin_at(broker.bootstrap).delete_records([TopicPartition(events, 0, 2)]).values()
    assert deletion.result(90).low_watermark == 2
    assert values(broker, events) == [b"kept"]


def test_compaction_keeps_the_newest_record_of_each_key(broker, topic):
    events = topic(config={"cleanup.policy": "compact", "segment.ms": str(HOUR_MS), "min.cleanable.dirty.ratio": "0"})
    for key, value in ((b"a", b"old"), (b"b", b"only"), (b"a", b"new")):
        append(broker, events, value, key, timestamp=now_ms() - 3 * HOUR_MS)
    append(broker, events, b"rolls the segment", b"c")
    until("the old value is removed", lambda: values(broker, events) == [b"only", b"new", b"rolls the segment"])


def test_a_tiered_segment_is_read_from_the_store(broker, topic):
    events = topic(config={"remote.storage.enable": "true", "segment.ms": str(HOUR_MS), "local.retention.ms": str(HOUR_MS)})
    append(broker, events, b"remote", timestamp=now_ms() - 3 * HOUR_MS)
    append(broker, events, b"local")
    until("the first segment leaves the disk", lambda: list_offset(broker, events, EARLIEST_LOCAL) == 1)
    assert any(b"remote" in path.read_bytes() for path in broker.store.rglob("*.log"))
    assert values(broker, events) == [b"remote", b"local"]


def test_a_topic_is_protected_and_restored(broker, cli, name):
    create_topics(broker, name, config={"deletion.protection.enable": "true", "deletion.grace.ms": str(HOUR_MS)})
    fill(broker, name, VALUES)
    with pytest.raises(KafkaException, match="TOPIC_DELETION_DISABLED"):
        admin_at(broker.bootstrap).delete_topics([name])[name].result(90)
    cli.run(f"configs set --topic {name} deletion.protection.enable=false")
    cli.run(f"topics delete {name} --yes")
    until("the topic is not listed", lambda: name not in cli.run("topics list"))
    cli.run(f"topics restore {name}")
    until("the topic is listed", lambda: name in cli.run("topics list"))
    assert values(broker, name) == VALUES


def test_records_and_offsets_survive_kill_9(new_broker):
    node = new_broker("smoke-restart", FEW_PARTITIONS)
    create_topics(node, "events")
    fill(node, "events", VALUES)
    with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "readers"})) as consumer:
        answered(lambda: consumer.commit(offsets=[TopicPartition("events", 0, 42)], asynchronous=False))
    node.kill()
    node.start()
    assert values(node, "events") == VALUES
    assert committed(node, "readers") == {0: 42}


# One node: security


def test_a_scram_user_over_tls_gets_only_what_the_acls_allow(secured):
    cli, allowed, forbidden = Site(secured), "orders", "salaries"
    create_topics(secured, allowed, forbidden)
    cli.run("users set alice", "secret\n")
    cli.run(f"acls add --allow-principal User:alice --producer --consumer --topic {allowed} --group {allowed}")
    # The node applies metadata in order, so it has the user once it lists the ACLs.
    until("the ACLs apply", lambda: allowed in cli.run("acls list"))
    alice = logins.Login(secured.secure_address, SCRAM, "alice", "secret", ca=TLS / "ca.pem")
    assert logins.librdkafka(alice, allowed) == len(b"librdkafka")
    assert deliver(logins.librdkafka_settings(alice), forbidden, b"value") == KafkaError.TOPIC_AUTHORIZATION_FAILED
    with pytest.raises(logins.Rejected, match="_AUTHENTICATION"):
        logins.librdkafka(dataclasses.replace(alice, password="wrong"), allowed)


def test_a_quota_throttles_a_producer(broker, cli, topic):
    events, throttle_times = topic(), []
    cli.run("quotas set --client-id limited producer_byte_rate=10000")
    until("the quota applies", lambda: "limited" in cli.run("quotas list"))
    settings = {"bootstrap.servers": broker.bootstrap, "client.id": "limited", "throttle_cb": lambda event: throttle_times.append(event.throttle_time)}
    # One request exceeds the budget of the whole quota window, however slow the machine is.
    assert deliver(settings, events, bytes(200_000)) == 0
    assert max(throttle_times) > 0


# One node: schemas, monitoring and the command line


def test_records_are_validated_against_the_schema_registry(broker, topic):
    orders = topic(config={"confluent.value.schema.validation": "true", "schema.validation.payload.enable": "true"})
    registry, schema = Registry(broker), avro_record("Order", {"name": "quantity", "type": "int"})
    schema_id = registry.register(f"{orders}-value", schema)
    assert json.loads(registry.get(f"/schemas/ids/{schema_id}")["schema"]) == schema
    incompatible = avro_record("Order", {"name": "quantity", "type": "boolean"})
    assert registry.error("POST", f"/subjects/{orders}-value/versions", {"schema": json.dumps(incompatible)}) == 40901
    valid = struct.pack(">bi", 0, schema_id) + wire.varint(3)
    assert [deliver({"bootstrap.servers": broker.bootstrap}, orders, it) for it in (valid, valid[:-1])] == [0, KafkaError.INVALID_RECORD]
    assert values(broker, orders) == [valid]


def test_records_are_produced_read_and_worked_over_http(broker, topic):
    jobs, rest = topic(), Rest(broker)
    Site(broker).run(f"configs set --group {jobs} share.auto.offset.reset=earliest")
    assert ok(rest.post(f"/topics/{jobs}/raw", b"a"))["offset"] == 0
    rest.write(jobs, "b")
    with rest.stream(jobs, offset="earliest") as stream:
        assert stream.values(2) == rest.values(jobs) == ["a", "b"]
    taken = rest.take(f"{jobs}/{jobs}", 2)
    assert [it["value"] for it in taken] == ["a", "b"] and ok(rest.settle(f"{jobs}/{jobs}", "accept", *taken))


def test_metrics_health_and_console_are_served(broker, topic):
    events = topic()
    fill(broker, events, VALUES)
    until("the metrics count the records", lambda: scraped(broker, "kafka_topic_partition_current_offset", topic=events) == [len(VALUES)])
    assert node_get(broker, "/health/ready").json()["ok"] is True
    page = node_get(broker, f"/console/topic/records?topic={events}", {"Accept": "text/html"})
    assert page.status == 200 and VALUES[-1] in page.body


def test_the_cli_applies_a_file_and_exports_it(cli, name):
    cli.run("apply -", json.dumps({"topics": [{"name": name, "partitions": 2, "config": {"retention.ms": "1d"}}]}))
    until("the topic is listed", lambda: name in cli.run("topics list"))
    cli.write(name, "one", "two")
    assert cli.values(name) == ["one", "two"]
    [described] = cli.json(f"topics describe {name}")["topics"]
    assert [it["end_offset"] for it in described["partitions"]] == [2, 0]
    exported = cli.run("export")
    assert name in exported
    assert cli.run("apply - --dry-run", exported) == "Nothing to change\n"


# Three nodes


def test_a_reassignment_moves_the_records(cluster, name):
    create_topics(cluster, name, assignment=[[1, 2]])
    cluster.until_in_sync(name)
    fill(cluster, name, VALUES)
    Site(cluster).run(f"reassign start {name} --partition 0 --replicas 3,2 --wait --yes")
    until("the replicas have moved", lambda: cluster.metadata(name).topics[name].partitions[0].replicas == [3, 2])
    cluster.until_in_sync(name)
    until("node 1 deletes its replica", lambda: not (cluster.node(1).data / f"{name}-0").exists())
    assert values(cluster, name) == VALUES


def test_the_cluster_raises_a_replication_factor(cluster, name):
    create_topics(cluster, name, assignment=[[1]])
    fill(cluster, name, VALUES)
    Site(cluster).run(f"topics alter {name} --replication-factor 3 --detach --yes")
    until("the goal is reached", lambda: cluster.in_sync(name, 3) and not Site(cluster).json("cluster balance --status")["goals"])
    assert values(cluster, name) == VALUES


def test_a_mirror_keeps_the_offsets_and_fails_over(broker, topic, cluster):
    events, target = topic(), Site(cluster)
    fill(broker, events, VALUES)
    target.run(f"mirror create standby --source {broker.bootstrap} --topics {events}")
    until("the records are copied", lambda: watermarks(cluster.bootstrap, events, [0]) == [(0, len(VALUES))])
    assert deliver({"bootstrap.servers": cluster.bootstrap}, events, b"too early") == KafkaError.POLICY_VIOLATION
    target.run("mirror failover standby --yes")
    fill(cluster, events, [b"after"])
    assert [(it.offset(), it.value()) for it in records(cluster, events)] == list(enumerate([*VALUES, b"after"]))


def test_a_backup_is_restored_into_a_larger_cluster(broker, topic, cluster, tmp_path):
    events, target = topic(), Site(cluster)
    fill(broker, events, VALUES)
    Site(broker).run(f"backup create {tmp_path} --topics {events}")
    target.run(f"backup restore {tmp_path} --replication-factor 3 --no-schemas --yes")
    fill(cluster, events, [b"after"])
    assert [(it.offset(), it.value()) for it in records(cluster, events)] == list(enumerate([*VALUES, b"after"]))


def test_a_leader_failover_loses_and_duplicates_nothing(cluster, name):
    events, load = under_load(cluster, name)
    leader = cluster.until_led(events)
    leader.kill()
    until("another node leads", lambda: cluster.leader(events) not in (None, leader))
    load.goes_on()
    acknowledged = load.end()
    cluster.start()
    cluster.until_in_sync(events)
    check(cluster, events, acknowledged)
    health = Site(cluster).command("cluster health")
    until("the cluster is healthy", lambda: subprocess.run(health, capture_output=True, timeout=90).returncode == 0)


def test_min_insync_racks_is_waived_for_a_lost_rack(ends):
    cluster = ends(Cluster("smoke-racks", properties={"min.insync.racks": 2, "min.insync.replicas": 1}))
    for node, rack in zip(cluster.nodes, "aab", strict=True):
        node.properties["broker.rack"] = rack
        node.write_config()
    cluster.start()
    topic, load = under_load(cluster, "racks")
    cluster.node(3).kill()
    load.goes_on()
    check(cluster, topic, load.end())
    assert any("Taking rack b out of service" in node.since_start() for node in cluster.nodes)
