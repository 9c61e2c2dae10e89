"""Failures that users have reported of other mirroring tools, between two ottla clusters. Each docstring names the report.

The failover of thousands of topics is in mirroring_many_topics.py.
"""
import contextlib
import struct
import subprocess
import time

import pytest
from confluent_kafka import Consumer

from rig import wire
from rig.admin import committed, create_coordinator_topics
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.mirroring import AUTHORIZER, QUICK_REFRESH, Site, call, leader_epoch, next_offset
from rig.runbook import DOCS, segment
from rig.wait import until

# The requests are built from the schemas in Kafka's jar.
pytestmark = [pytest.mark.java, pytest.mark.ottla_only("it has no mirrors")]
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def source(request):
    retention = {"log.retention.ms": -1, "log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 200, "log.cleaner.backoff.ms": 100}
    broker = Broker("mirror-source", AUTHORIZER | retention)
    broker.start()
    create_coordinator_topics(broker)
    yield Site(broker)
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def target(request):
    cluster = Cluster("mirror-target", 2, AUTHORIZER | QUICK_REFRESH, controllers=1)
    cluster.start()
    create_coordinator_topics(cluster.node(1))
    yield Site(cluster)
    cluster.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def mirror(source, target, name):
    """Creates the source topic `name`, and returns a function that mirrors it. The mirror and its only group have that name too."""
    source.run(f"topics create {name}")
    yield lambda options="", of=source: target.run(f"mirror create {name} --source {of.bootstrap} --topics {name}.* --groups {name} {options}")
    target.run(f"mirror failover {name} --yes")
    target.run(f"mirror delete {name} --yes")


def produce(site, topic, batch):
    """Returns the error code and the base offset."""
    site.bounds(topic)
    return wire.produce_answer(wire.ask_any([site.nodes[site.partitions(topic)[0]["LeaderId"] - 1]], wire.produce(1, topic, batch), 60))


def change_leader(site, topic):
    old = site.partitions(topic)[0]["LeaderId"]
    site.run(f"reassign start {topic} --partition 0 --replicas {3 - old},{old} --wait --yes")
    until("the other node leads", lambda: site.partitions(topic)[0]["LeaderId"] == 3 - old)


def until_synced(source, target, topic, value):
    """Waits for a round of the mirror's coordinator, which shows in a copied setting."""
    source.run(f"configs set --topic {topic} segment.ms={DAY_MS + value}")
    until("the setting is copied", lambda: str(DAY_MS + value) in target.run(f"topics describe {topic} --json"))


def source_with_segment(broker, topic, batches):
    """Returns a source whose log has a record at offset 0, and then a segment with `batches`, which are keyed by base offset."""
    site = Site(broker)
    site.run(f"topics create {topic}")
    site.write(topic, "first")
    broker.stop()
    stored = [struct.pack(">q4si", offset, batch[8:12], 0) + batch[16:] for offset, batch in batches.items()]
    segment(broker, min(batches), f"{topic}-0").write_bytes(b"".join(stored))
    # After a clean shutdown, the broker would trust its checkpoint of the log end.
    (broker.data / ".kafka_cleanshutdown").unlink()
    broker.start()
    site.until_bounds(topic, 0, next_offset(stored[-1]))
    return site


def test_a_producer_with_a_mirrored_id_is_not_deduplicated_after_failover(new_broker):
    """redpanda-data/redpanda#31659"""
    def producer_id(site):
        def init():
            response = call(site.nodes[0], "InitProducerId", 1, TransactionalId=None)
            return response["ErrorCode"] == wire.NO_ERROR and response

        return until("an id is issued", init)["ProducerId"]

    source, target = Site(new_broker("ids-source")), Site(new_broker("ids-target"))
    source.run("topics create orders")
    mirrored, early = [producer_id(source) for _ in range(3)], producer_id(target)
    assert early in mirrored
    for offset, producer in enumerate(mirrored):
        assert produce(source, "orders", wire.values_batch([b"old"], producer=(producer, 0, 0))) == (wire.NO_ERROR, offset)
    target.run(f"mirror create standby --source {source.bootstrap}")
    target.until_copy_of(source, "orders")
    target.run("mirror failover standby --yes")
    for offset, producer in enumerate([early, producer_id(target)], 3):
        assert produce(target, "orders", wire.values_batch([b"new"], producer=(producer, 0, 0))) == (wire.NO_ERROR, offset)
    assert target.values("orders") == ["old"] * 3 + ["new"] * 2


def test_the_log_start_follows_after_a_local_leader_change(source, target, mirror, name):
    """redpanda-data/redpanda#30785"""
    source.write(name, *range(100))
    mirror()
    target.until_bounds(name, 0, 100)
    change_leader(target, name)
    source.run(f"topics delete-records {name} --before-offset 40 --yes")
    target.until_bounds(name, 40, 100)
    change_leader(target, name)
    target.until_copy_of(source, name)


def test_the_log_start_follows_an_idle_source(source, target, mirror, name):
    """redpanda-data/redpanda#30996"""
    source.write(name, *range(100))
    mirror()
    target.until_bounds(name, 0, 100)
    for start in (30, 100):
        source.run(f"topics delete-records {name} --before-offset {start} --yes")
        target.until_bounds(name, start, 100)


def test_a_start_time_after_the_last_record_begins_at_the_end(source, target, mirror, name):
    """redpanda-data/redpanda#29861"""
    produce(source, name, wire.values_batch([b"old"] * 10, timestamp=DAY_MS))
    mirror("--start-at 1d")
    target.until_bounds(name, 10, 10)
    source.write(name, "new")
    target.until_bounds(name, 10, 11)
    assert target.values(name) == ["new"]


def test_a_commit_ahead_of_the_copy_causes_no_offset_reset(source, target, mirror, name):
    """redpanda-data/redpanda#27487"""
    source.write(name, *range(10))
    source.commit(name, name, 50, epoch=0)
    mirror()
    target.until_committed(name, 10)
    target.run(f"mirror failover {name} --yes")
    target.write(name, "next")
    settings = {"bootstrap.servers": target.bootstrap, "group.id": name, "auto.offset.reset": "error", "heartbeat.interval.ms": 200}
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.subscribe([name])
        message = consumer.poll(60)
        assert (message.error(), message.offset(), message.value()) == (None, 10, b"next")


def test_aborted_records_stay_hidden_if_their_marker_is_cleaned(source, target, mirror, name):
    """redpanda-data/redpanda#16295"""
    source.run(f"configs set --topic {name} cleanup.policy=compact delete.retention.ms=100 segment.ms=50 min.cleanable.dirty.ratio=0")
    producer = source.begin_transaction(name, "aborted")
    mirror()
    target.until_bounds(name, 0, 1)
    target.run(f"mirror pause {name}")
    producer.abort_transaction(60)

    def commit_until_cleaned():
        producer.begin_transaction()
        producer.produce(name, "committed", "committed")
        producer.commit_transaction(60)
        return next_offset(source.batches(name)[0]) > 2

    until("the abort marker is cleaned", commit_until_cleaned)
    target.run(f"mirror resume {name}")
    target.until_failed(name, name, "TOMBSTONES_MISSED")
    target.run(f"mirror failover {name} --yes")
    assert target.values(name) == []


def test_a_gap_above_two_billion_offsets_is_copied(new_broker, target, mirror, name):
    """redpanda-data/redpanda#2316"""
    source = source_with_segment(new_broker("gap"), name, {2**32 + 5: wire.values_batch([b"far"])})
    mirror(of=source)
    target.until_bounds(name, 0, 2**32 + 6)
    target.until_copy_of(source, name)
    change_leader(target, name)
    assert target.values(name) == ["first", "far"]


def test_a_gap_at_the_end_of_a_compacted_log_is_passed(new_broker, target, mirror, name):
    """The cleaner of an older Kafka can remove the last batch."""
    broker = new_broker("end-gap")
    source = Site(broker)
    source.run(f"topics create {name}")
    source.write(name, "first")
    source.run(f"configs set --topic {name} cleanup.policy=compact")
    broker.stop()
    segment(broker, 10, f"{name}-0").write_bytes(b"")
    (broker.data / "cleaner-offset-checkpoint").write_text(f"0\n1\n{name} 0 10\n")
    (broker.data / ".kafka_cleanshutdown").unlink()
    broker.start()
    source.until_bounds(name, 0, 10)
    mirror(of=source)
    target.until_bounds(name, 0, 10)
    assert "first" in target.values(name)
    target.run(f"mirror verify {name}")


def test_nothing_is_synced_when_the_source_returns_after_failover(source, target, mirror, name):
    """redpanda-data/docs#1780"""
    source.write(name, 0, 1, 2)
    source.commit(name, name, 2)
    mirror("--acls")
    target.until_committed(name, 2)
    # A second mirror of the same source shows when the first one would have synced.
    source.run("topics create witness")
    target.run(f"mirror create witness --source {source.bootstrap} --topics witness --groups witness")
    source.nodes[0].pause()
    try:
        target.run(f"mirror failover {name} --yes")
    finally:
        source.nodes[0].resume()
    source.write(name, "late")
    source.commit(name, name, 1)
    source.run(f"topics create {name}-late")
    source.run(f"configs set --topic {name} retention.bytes=123456789")
    source.run(f"acls add --allow-principal User:late --topic {name}")
    for offset in (1, 2):
        source.write("witness", offset)
        source.commit("witness", "witness", offset)
        target.until_committed("witness", offset)
    assert target.values(name) == ["0", "1", "2"] and committed(target, name) == {0: 2}
    assert not target.partitions(f"{name}-late")
    assert "123456789" not in target.run(f"topics describe {name} --json") and "User:late" not in target.run("acls list")


def test_group_lag_is_never_negative_across_a_restart(source, new_broker, name):
    """apache/kafka#13178"""
    def until_at(expected):
        def is_there():
            offset = committed(target, name).get(0, 0)
            assert offset <= target.bounds(name)[1]
            return offset == expected

        until(f"the group is at {expected}", is_there)

    target = Site(new_broker("restarting"))
    source.run(f"topics create {name}")
    source.write(name, *range(10))
    source.commit(name, name, 15)
    target.run(f"mirror create standby --source {source.bootstrap} --topics {name}")
    until_at(10)
    target.nodes[0].kill()
    source.write(name, *range(10))
    target.nodes[0].start()
    until_at(15)
    source.commit(name, name, 3)
    until_at(3)


def test_an_emptied_partition_keeps_its_offsets(source, target, mirror, name):
    """apache/kafka#10644"""
    source.write(name, *range(100))
    source.commit(name, name, 100)
    source.run(f"topics delete-records {name} --all --yes")
    mirror()
    target.until_bounds(name, 100, 100)
    target.until_committed(name, 100)
    target.run(f"mirror failover {name} --yes")
    assert produce(target, name, wire.values_batch([b"next"])) == (wire.NO_ERROR, 100)


def test_missed_records_and_a_recreated_topic_are_reported(source, target, mirror, name):
    """apache/kafka#23117"""
    recreated = f"{name}-recreated"
    source.run(f"topics create {recreated}")
    mirror("--keep-deleted")
    for topic in (name, recreated):
        source.write(topic, "copied")
        target.until_bounds(topic, 0, 1)
    target.run(f"mirror pause {name}")
    source.run(f"topics delete {recreated} --yes")
    source.run(f"topics create {recreated}")
    source.write(recreated, "other", "records")
    source.write(name, "missed")
    source.run(f"configs set --topic {name} retention.ms=1")
    source.until_bounds(name, 2, 2)
    source.run(f"configs set --topic {name} retention.ms=-1")
    target.run(f"mirror resume {name}")
    for topic, cause in ((name, "RECORDS_MISSED"), (recreated, "SOURCE_RECREATED")):
        target.until_failed(name, topic, cause)
        assert target.values(topic) == ["copied"]


def test_unchanged_acls_cause_no_controller_writes(source, new_broker, name):
    """apache/kafka#13913"""
    def metadata_end():
        topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]
        return call(target.nodes[0], "DescribeQuorum", 0, Topics=topics)["Topics"][0]["Partitions"][0]["HighWatermark"]

    target = Site(new_broker("acls", AUTHORIZER | QUICK_REFRESH | {"metadata.max.idle.interval.ms": 0}))
    source.run(f"topics create {name}")
    source.run(f"acls add --topic {name} --operation Read" + "".join(f" --allow-principal User:reader-{it}" for it in range(500)))
    target.run(f"mirror create standby --source {source.bootstrap} --topics {name} --groups {name} --acls")
    until("the ACLs are copied", lambda: target.run("acls list").count("User:reader-") == 500)
    until_synced(source, target, name, 1)
    before = metadata_end()
    for value in (2, 3, 4):
        until_synced(source, target, name, value)
    assert metadata_end() == before + 3


def test_a_batch_above_the_size_limit_is_copied(source, target, mirror, name):
    """strimzi/strimzi-kafka-operator#11037"""
    source.run(f"configs set --topic {name} max.message.bytes={8 << 20}")
    until("the batch is accepted", lambda: produce(source, name, wire.values_batch([bytes(5 << 20)])) == (wire.NO_ERROR, 0))
    source.run(f"configs set --topic {name} max.message.bytes=1000")
    mirror()
    target.until_copy_of(source, name)


def test_timestamps_outside_the_limits_are_copied(source, target, mirror, name):
    """aws-samples/mirrormaker2-msk-migration#26"""
    for timestamp in (DAY_MS, int(time.time() + 1800) * 1000):
        assert produce(source, name, wire.values_batch([b"x"], timestamp=timestamp))[0] == wire.NO_ERROR
    source.run(f"configs set --topic {name} message.timestamp.before.max.ms=1000 message.timestamp.after.max.ms=1000")
    mirror()
    assert "message.timestamp.after.max.ms" in target.run(f"topics describe {name}")
    target.until_copy_of(source, name)


def test_compacted_batch_tails_and_empty_batches_are_copied(new_broker, target, mirror, name):
    """osodevops/kafka-backup#139"""
    without_tail = wire.values_batch([b"head"], last_delta=9)
    empty = [wire.batch(b"", 0, last_delta=4, producer=(producer, 0, 0)) for producer in (70, 71)]
    source = source_with_segment(new_broker("compacted"), name, {1: without_tail, 20: empty[0], 25: without_tail, 35: empty[1]})
    mirror(of=source)
    target.until_bounds(name, 0, 40)
    source.write(name, "last")
    target.until_copy_of(source, name)
    assert target.values(name) == ["first", "head", "head", "last"]


def test_a_client_never_sees_a_falling_leader_epoch(source, target, mirror, new_broker, name):
    """twmb/franz-go#119. The shared target is the source here, because its epoch jumps by more than a copy's margin at its failover."""
    mirror()
    last = Site(new_broker("chained"))
    last.run(f"mirror create chain --source {target.bootstrap} --topics {name}")
    seen = [last.partitions(name)[0]["LeaderEpoch"]]
    target.run(f"mirror failover {name} --yes")
    target.write(name, "copied")
    last.until_copy_of(target, name)
    seen += [leader_epoch(last.batches(name)[-1]), last.partitions(name)[0]["LeaderEpoch"]]
    last.run("mirror failover chain --yes")
    last.write(name, "local")
    seen += [leader_epoch(last.batches(name)[-1]), last.partitions(name)[0]["LeaderEpoch"]]
    assert seen == sorted(seen)


def test_the_manual_says_to_restart_clients_instead_of_moving_dns():
    """confluentinc/librdkafka#5605"""
    for page in ("guides/migrating.md", "runbooks/site-lost.md"):
        assert any("Restart" in line and "DNS" in line for line in (DOCS / page).read_text().splitlines()), page


def test_a_mirror_with_unusable_settings_is_not_created(source, target, name, tmp_path):
    """confluentinc/cli#3072"""
    login = tmp_path / "login.properties"
    login.write_text("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
                     'sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="hidden-word";\n')
    for settings, cause in [(f"127.0.0.1:{free_port()}", "refused"), (target.bootstrap, "this cluster"),
                            (f"{source.bootstrap} --source-config {login}", "SASL")]:
        output = target.run(f"mirror create {name} --topics {name} --source {settings}", status=1)
        assert cause in output and "hidden-word" not in output
    assert name not in target.run("mirror list")


def test_promote_returns_only_when_clients_can_switch(source, target, mirror, name):
    """confluentinc/kcp#371"""
    producer = source.begin_transaction(name, "pending")
    mirror()
    target.until_bounds(name, 0, 1)
    with subprocess.Popen(target.command(f"mirror promote {name} --yes --timeout 60s"), stderr=subprocess.PIPE, text=True) as promote:
        assert any("transaction" in line for line in promote.stderr)
        assert "POLICY_VIOLATION" in target.run(f"produce {name}", "early\n", status=1)
        assert promote.poll() is None
        producer.commit_transaction(60)
        assert promote.wait() == 0
    assert produce(target, name, wire.values_batch([b"local"])) == (wire.NO_ERROR, 2)
    assert target.values(name) == ["pending", "local"]


def test_a_failed_topic_can_fail_over(source, target, mirror, name):
    """confluentinc/terraform-provider-confluent#780"""
    source.write(name, "copied")
    mirror()
    target.until_bounds(name, 0, 1)
    source.run(f"topics delete {name} --yes")
    target.until_failed(name, name, "SOURCE_DELETED")
    target.run(f"mirror failover {name} --yes")
    target.write(name, "local")
    assert target.values(name) == ["copied", "local"]
