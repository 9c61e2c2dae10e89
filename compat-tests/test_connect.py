"""Kafka Connect: a worker that is killed copies every line of a file once, and MirrorMaker 2 takes a topic and a group to another broker."""
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from rig.admin import admin_at, answered, committed, create_topics
from rig.connect import DISTRIBUTED, REPLICAS, Worker
from rig.load import fill, records

pytestmark = pytest.mark.java


def config_of(broker, topic):
    resource = ConfigResource(ResourceType.TOPIC, topic)
    return {key: entry.value for key, entry in answered(lambda: admin_at(broker.bootstrap).describe_configs([resource])[resource].result(90)).items()}


def test_a_worker_that_is_killed_copies_each_line_once(new_broker, tools, tmp_path):
    broker = new_broker("connect")
    # With version 2, the Java producer can send EndTxn before its records, which fails the task. See docs/guides/clients.md.
    tools.ok("kafka-features", "--bootstrap-server", broker.bootstrap, "downgrade", "--feature", "transaction.version=1")
    create_topics(broker, "lines")
    source, sink, wanted = tmp_path / "source", tmp_path / "sink", [str(n) for n in range(5000)]
    # The connector lets go of lines while it reads on, which it does as long as there is more than its buffer holds.
    source.write_text("\n".join([*wanted, "-" * 2000]))
    internal = {f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")}
    soon_missed = {"session.timeout.ms": 6000, "consumer.session.timeout.ms": 6000, "scheduled.rebalance.max.delay.ms": 0}
    worker = Worker(broker.dir, DISTRIBUTED, {
        "bootstrap.servers": broker.bootstrap, "group.id": "connect", "exactly.once.source.support": "enabled", **internal, **soon_missed, **REPLICAS,
        **{f"{what}.converter": "org.apache.kafka.connect.storage.StringConverter" for what in ("key", "value")}})
    with worker:
        worker.connect("sink", "FileStreamSink", topics="lines", file=sink, consumer_override_isolation_level="read_committed")
        worker.connect("source", "FileStreamSource", topic="lines", file=source, batch_size=20, exactly_once_support="required")
        worker.until("lines are copied", lambda: sink.exists() and sink.stat().st_size)
    # The next worker starts only when the last transaction has ended, which would take a minute.
    Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "connect-source-0"}).init_transactions(60)
    with worker:
        worker.until("all lines are copied", lambda: set(sink.read_text().split()) == set(wanted))
    assert [message.value().decode() for message in records(broker, "lines")] == wanted
    assert {config_of(broker, topic)["cleanup.policy"] for topic in internal.values()} == {"compact"}


def test_mirror_maker_takes_a_topic_and_a_group_along(new_broker):
    here, there = new_broker("mirrored"), new_broker("mirror")
    create_topics(here, "orders", partitions=2, config={"retention.ms": "86400001"})
    fill(here, "orders", [b"%d" % n for n in range(400)], partitions=2)
    admin = admin_at(here.bootstrap)
    first = TopicPartition("orders", 0, 50)  # so that offsets differ there
    answered(lambda: admin.delete_records([first])[first].result(90))
    consumer = Consumer({"bootstrap.servers": here.bootstrap, "group.id": "billing"})
    answered(lambda: consumer.commit(offsets=[TopicPartition("orders", p, 200) for p in range(2)], asynchronous=False))
    consumer.close()
    every_second = {f"{what}.interval.seconds": 1 for what in ("emit.checkpoints", "sync.group.offsets", "sync.topic.configs")}
    one_replica = {f"{what}replication.factor": 1 for what in ("", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic.")}
    with Worker(there.dir, "org.apache.kafka.connect.mirror.MirrorMaker", {
            "clusters": "here,there", "here.bootstrap.servers": here.bootstrap, "there.bootstrap.servers": there.bootstrap, "here->there.enabled": "true",
            "topics": "orders", "groups": "billing", "sync.group.offsets.enabled": "true", "emit.heartbeats.enabled": "false", **every_second, **one_replica,
            "there.plugin.discovery": "service_load", "there.offset.flush.interval.ms": 500, **REPLICAS}) as worker:
        worker.until("the group is there", lambda: committed(there, "billing", "here.orders") == {0: 150, 1: 200})
        found = [(message.partition(), int(message.value())) for message in records(there, "here.orders")]
        assert sorted(found) == [(0, n) for n in range(100, 400, 2)] + [(1, n) for n in range(1, 400, 2)]
        assert config_of(there, "here.orders")["retention.ms"] == "86400001"
        change = ConfigResource(ResourceType.TOPIC, "orders", incremental_configs=[ConfigEntry("retention.ms", "86400002", incremental_operation=AlterConfigOpType.SET)])
        admin.incremental_alter_configs([change])[change].result(90)
        worker.until("what is changed here is changed there", lambda: config_of(there, "here.orders")["retention.ms"] == "86400002")
