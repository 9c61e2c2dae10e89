"""`ottla explain` checks the outcome first: what fails or does not advance is never reported as fine, and the advice works."""
import shutil
import socket
import struct
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition
from rig.broker import CLUSTER_ID, Broker
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES
from rig.remote_storage import TIERING
from rig.wait import until
from test_explain import AUTHORIZER, HOUR, TIERED, Explain, add_listener, create, open_transaction, write

pytestmark = pytest.mark.ottla_only("it lacks the private RPCs")

ALICE = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "alice", "sasl.password": "secret"}


@pytest.fixture(scope="module")
def node(request):
    broker = Broker("explain-outcomes", {
        **FAST_REBALANCES, **AUTHORIZER, **TIERING, "sasl.enabled.mechanisms": "PLAIN", "share.coordinator.state.topic.num.partitions": 1,
        "log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 100,
        "listener.name.users.plain.sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";'})
    broker.store = broker.dir / "store"
    broker.store.mkdir()
    broker.properties["remote.storage.url"] = f"file://{broker.store}"
    broker.users_port = add_listener(broker, "USERS", "SASL_PLAINTEXT")
    broker.write_config()
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cli(node):
    return Explain("-b", node.bootstrap)


def member(node, group, topics, settings):
    client = Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "client.id": group, "enable.auto.commit": False, "log_level": 0, **settings})
    client.subscribe(topics)
    return closing(client)


def until_assigned(client):
    until("the member has its partitions", lambda: client.poll(0.05) is None and client.assignment())


def commit(client, topic, offset):
    client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)


def until_found(cli, question, code, step=lambda: None):
    """Runs `step` before each attempt. The answer that has `code` must not also be an all-clear."""
    found = {}

    def is_found():
        step()
        found.clear()
        found.update(cli.findings(*question))
        return code in found

    try:
        until(f"explain {question} reports {code}", is_found)
    except AssertionError as error:
        raise AssertionError(f"{error}; the findings are {found}") from None
    assert not {"NO_PROBLEM_FOUND", "HEALTHY"} & found.keys(), found
    return found


def test_the_offsets_topic_is_checked_and_not_created(new_broker):
    broker = new_broker("explain-offsets-topic", {"offsets.topic.replication.factor": 3})
    cli = Explain("-b", broker.bootstrap)
    cli.expect(("group", "billing"), COORDINATOR_UNAVAILABLE="problem.*__consumer_offsets.*offsets.topic.replication.factor=3")
    broker.stop()
    broker.properties["offsets.topic.replication.factor"] = 1
    broker.write_config()
    broker.start()
    cli.expect(("group", "billing"), GROUP_NOT_FOUND="__consumer_offsets, which stores all groups, does not exist")
    assert "UNKNOWN_TOPIC_OR_PARTITION" in cli.run("explain", "topic", "__consumer_offsets", status=1).stderr


def test_a_member_that_seeks_back_in_a_loop(node, cli, name):
    with member(node, name, [create(node, name)], CONSUMER) as client:
        until_assigned(client)
        write(node, name, [0] * 5)
        until_found(cli, ("group", name), "OFFSET_REWINDING", lambda: [commit(client, name, offset) for offset in (1, 4, 1, 4, 1, 2)])


def test_a_member_that_never_commits_is_not_known_to_advance(node, cli, name):
    write(node, create(node, name), [HOUR])
    with member(node, name, [name], CLASSIC) as client:
        until_assigned(client)
        assert "has no committed offset" in until_found(cli, ("group", name), "PROGRESS_UNKNOWN")["PROGRESS_UNKNOWN"]


def test_a_stable_group_without_an_assignment(node, cli, name):
    with member(node, name, ["^matches-nothing.*"], CONSUMER) as client:
        found = until_found(cli, ("group", name), "PARTITIONS_UNASSIGNED", lambda: client.poll(0.05))
    assert "none has a partition" in found["PARTITIONS_UNASSIGNED"]


def test_a_subscribed_topic_that_is_denied(node, cli, name):
    allowed, denied = create(node, name), create(node, f"{name}-denied")
    cli.run("acls", "add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", allowed, "--group", name)
    with member(node, name, [allowed, denied], {**CLASSIC, **ALICE, "bootstrap.servers": f"127.0.0.1:{node.users_port}"}) as client:
        until("the member has the allowed topic", lambda: client.poll(0.05) is None and client.assignment())
        found = until_found(cli, ("group", name), "REQUESTS_REJECTED", lambda: client.poll(0))
    assert denied in found["REQUESTS_REJECTED"]


def test_a_missing_remote_object(node, cli, name):
    create(node, name, config={**TIERED, "local.retention.ms": HOUR})
    with member(node, name, [name], CONSUMER) as client:
        until_assigned(client)
        client.pause(client.assignment())
        commit(client, name, 0)
        write(node, name, [3 * HOUR, 2 * HOUR, 0])
        until("the first segment is only remote", lambda: not (node.data / f"{name}-0" / f"{0:020}.log").exists())
        for segment in node.store.glob(f"**/{name}-*/**/{0:020}*.log"):
            segment.unlink()
        for question in [("partition", f"{name}-0"), ("group", name)]:
            found = until_found(cli, question, "FETCH_FAILS")
            assert "at offset 0 failed with KAFKA_STORAGE_ERROR" in found["FETCH_FAILS"] and "ottla explain" not in found["FETCH_FAILS"]


def share_heartbeat(node, group, topic, epoch):
    """Sends ShareGroupHeartbeat v1 for a member that never fetches. Epoch 0 joins, and -1 leaves."""
    def compact(text):
        return bytes([len(text) + 1]) + text.encode()

    body = struct.pack(">hhih", 76, 1, 1, 0) + b"\0" + compact(group) + compact("m" * 22) + struct.pack(">i", epoch) + b"\0\2" + compact(topic) + b"\0"
    with socket.create_connection((node.host, node.port), timeout=60) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(body)) + body)
        stream.read(struct.unpack(">i", stream.read(4))[0])


@pytest.mark.long
def test_a_share_group_that_does_not_advance_and_then_loses_its_state(node, cli, name):
    question = ("group", create(node, name))
    cli.run("groups", "describe", name, status=None)

    def join():
        share_heartbeat(node, name, name, 0)

    until("the member is assigned", lambda: join() or "NO_PROBLEM_FOUND" in cli.findings(*question))
    write(node, name, [0])
    until_found(cli, question, "PROGRESS_UNKNOWN", join)
    cli.run("topics", "delete", "__share_group_state", "--yes")
    # Another group makes the broker create the topic again.
    found = until_found(cli, question, "SHARE_STATE_LOST", lambda: share_heartbeat(node, "other", name, 0) or join())
    share_heartbeat(node, name, name, -1)
    cli.follow(found["SHARE_STATE_LOST"], "--yes")
    assert "SHARE_STATE_LOST" not in cli.findings(*question)


def test_a_replaced_disk_and_a_broker_with_another_cluster_id(ends, name):
    cluster = ends(Cluster("explain-replaced", nodes=2, controllers=1))
    cluster.start()
    first, second = cluster.nodes
    write(first, create(cluster, name, [2]), [0])
    second.stop()
    shutil.rmtree(second.data)
    second.launch([*second.command()[:-1], "b3RoZXItY2x1c3Rlci1pZA"])
    until("the log has the remedy", lambda: f"empty its directories, and start it with --cluster-id {CLUSTER_ID}" in second.since_start())
    second.kill()
    shutil.rmtree(second.data)
    cluster.start()
    Explain("-b", first.bootstrap).expect(("partition", f"{name}-0"), NO_LEADER="", LOG_DIRECTORY_MISSING="Broker 2 is online.*disk-replaced.md")


def test_removing_all_throttles_removes_the_default_rates(cli):
    cli.run("configs", "set", "--broker-defaults", "leader.replication.throttled.rate=1000", "follower.replication.throttled.rate=1000")
    until("the rates are set", lambda: "throttled.rate" in cli.run("configs", "describe", "--broker-defaults").stdout)
    assert "Removed all replication throttles" in cli.run("reassign", "cancel", "--remove-throttles", "--yes").stdout
    assert "throttled.rate" not in cli.run("configs", "describe", "--broker-defaults").stdout


def test_a_mirrored_group_whose_source_is_lost(new_broker, name):
    source, standby = new_broker("explain-source"), new_broker("explain-standby", {"mirror.metadata.refresh.interval.ms": 200})
    write(source, create(source, name), [0])
    Explain("-b", source.bootstrap).run("groups", "reset-offsets", name, "--topic", name, "--to-earliest", "--yes")
    cli = Explain("-b", standby.bootstrap)
    cli.run("mirror", "create", "dr", "--source", source.bootstrap)
    until_found(cli, ("group", name), "GROUP_HELD_BY_MIRROR")
    source.kill()
    until("the advice is a failover", lambda: "ottla mirror failover dr" in cli.findings("group", name)["GROUP_HELD_BY_MIRROR"])


def test_internal_topics_below_their_minimum_isr_are_the_cause(ends, name):
    one_partition = {f"{it}.num.partitions": 1 for it in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")}
    cluster = ends(Cluster("explain-internal", nodes=2, controllers=1, properties={**FAST_REBALANCES, **one_partition}))
    cluster.start()
    node, cli = cluster.node(1), Explain("-b", cluster.node(1).bootstrap)
    create(cluster, name)
    codes = {"__transaction_state": "TRANSACTION", "__share_group_state": "SHARE_STATE", "__consumer_offsets": "OFFSETS"}
    with member(node, name, [name], CLASSIC) as client:
        until_assigned(client)
        producer = open_transaction(node, name, [name])
        commit(client, name, 0)
        coordinator = cluster.until_led("__consumer_offsets")
        until("the share group is assigned", lambda: share_heartbeat(coordinator, "shared", name, 0) or "NO_PROBLEM_FOUND" in cli.findings("group", "shared"))
        cluster.until_in_sync(*codes)
        cluster.node(2).stop()

        def check(topic, question, symptom=None):
            code = f"{codes[topic]}_TOPIC_UNWRITABLE"
            found = until_found(cli, question, code, lambda: client.poll(0.05))
            assert next(iter(found)) == code and f"{topic}-0" in found[code] and "min.insync.replicas=2" in found[code], found
            assert not symptom or f"Resolve {code} first" in found[symptom], found

        def set_minimum(topic):
            cli.run("configs", "set", "-t", topic, "min.insync.replicas=2")

        set_minimum("__transaction_state")
        check("__transaction_state", ("partition", f"{name}-0"), "OPEN_TRANSACTION")
        check("__transaction_state", ("group", name), "OPEN_TRANSACTION")
        write(node, create(cluster, f"{name}-plain"), [HOUR])
        with member(node, "plain", [f"{name}-plain"], CLASSIC) as stalled:
            until_assigned(stalled)
            found = until_found(cli, ("group", "plain"), "TRANSACTION_TOPIC_UNWRITABLE")
        assert found["TRANSACTION_TOPIC_UNWRITABLE"].startswith("warning"), found
        set_minimum("__share_group_state")
        check("__share_group_state", ("group", "shared"))
        set_minimum("__consumer_offsets")
        check("__consumer_offsets", ("group", "new"), "GROUP_NOT_FOUND")
        check("__consumer_offsets", ("group", name))

        cluster.node(2).start()
        producer.commit_transaction(60)
        until("no cause is left", lambda: not any("UNWRITABLE" in it for it in cli.findings("group", name)))
