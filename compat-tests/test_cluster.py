"""Three nodes, replication factor 3, min.insync.replicas 2: what clients see when nodes die, hang and are rolled."""
import json
import os
import re
import signal
import time

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from rig import faults, places, segments, stalls, wire
from rig.admin import answered, create_topics
from rig.broker import START_SECONDS, against, free_port
from rig.cluster import Cluster
from rig.load import Load, check, consume, fill, make, records, under_load
from rig.wait import until


@pytest.fixture(scope="module")
def shared():
    """The cluster that tests share; each leaves it whole."""
    cluster = Cluster("cluster")
    cluster.start()
    yield cluster
    cluster.end(keep=False)


@pytest.fixture
def whole(shared):
    yield shared
    for node in shared.nodes:
        if not node.alive():
            node.start()
    until("every node is in the metadata", lambda: len(shared.metadata().brokers) == 3)


def until_another_leads(cluster, topic, leader):
    """Asks the other nodes until one of them is told to lead. -> seconds that took; what a client adds by its own waits is not in it"""
    began = stalls.now()
    others = [node for node in cluster.nodes if node is not leader]
    admin = AdminClient({"bootstrap.servers": ",".join(node.bootstrap for node in others), "socket.timeout.ms": 500, "log_level": 0})

    def another():
        try:
            found = admin.list_topics(topic, 0.5).topics[topic].partitions.get(0)
        except KafkaException:
            return False
        return found and found.leader > 0 and cluster.node(found.leader) is not leader

    until("another leads", another)
    return stalls.since(began)


def test_whichever_node_makes_a_topic_knows_it_at_once_and_all_three_have_it(whole, name):
    for number, node in enumerate(whole.nodes):
        topic = f"{name}-{number}"
        with wire.Wire(node) as w:
            made = lambda: wire.create_topic_answer(w.ask(wire.create_topic(1, topic, 3, 3)))
            # A controller that ends meanwhile leaves its answer to the next one.
            until("the topic is made", lambda: made() in (wire.NO_ERROR, wire.TOPIC_ALREADY_EXISTS))
            known = wire.metadata_answer(w.ask(wire.metadata(2, [topic]))).topics[topic].error == wire.NO_ERROR
            assert known or against() == "kafka", "it says that it has made what it does not know"
        whole.until_in_sync(topic)
        assert [sorted(p.replicas) for p in whole.metadata(topic).topics[topic].partitions.values()] == [[1, 2, 3]] * 3
        sent = [f"v{i}" for i in range(300)]
        fill(whole, topic, sent, partitions=3)
        assert sorted(consume(whole, topic, 300)) == sorted(sent)


def test_a_killed_leader_is_replaced_and_nothing_is_lost(whole, name, record_property):
    topic, load = under_load(whole, name)

    def killed():
        """-> the longest time without an acknowledgement"""
        leader, began = whole.until_led(topic), stalls.now()
        leader.kill()
        print(f"another leads after {until_another_leads(whole, topic, leader):.2f} s")
        load.goes_on()
        gap = load.gap(began)
        print(f"longest time without an acknowledgement: {gap:.2f} s")
        leader.start()
        whole.until_in_sync(topic)
        return gap

    record_property("recovery_seconds", killed())
    check(whole, topic, load.end())


def test_a_paused_leader_does_not_acknowledge_what_it_may_not(whole, name, record_property):
    topic, load = under_load(whole, name)

    def paused():
        """-> seconds until another one led"""
        leader, began = whole.until_led(topic), stalls.now()
        leader.pause()
        try:
            seconds = until_another_leads(whole, topic, leader)
            load.goes_on()
        finally:
            leader.resume()
        print(f"another leads after {seconds:.2f} s; longest time without an acknowledgement: {load.gap(began):.2f} s")
        whole.until_in_sync(topic)
        return seconds

    record_property("recovery_seconds", paused())
    check(whole, topic, load.end())


def test_the_active_controller_is_killed_under_load(whole, name):
    topic = make(whole, name)
    load = Load(whole, topic)
    load.goes_on()
    controller = whole.active_controller()
    controller.kill()
    load.goes_on()
    second = make(whole, name + "-2")
    controller.start()
    whole.until_in_sync(topic, second)
    check(whole, topic, load.end())


def test_all_are_killed_at_once_and_come_back(whole, name, record_property):
    topic, load = under_load(whole, name)

    def killed():
        """-> the longest time without an acknowledgement"""
        began = stalls.now()
        whole.kill()
        whole.start()
        load.goes_on()
        gap = load.gap(began)
        print(f"longest time without an acknowledgement: {gap:.2f} s")
        whole.until_in_sync(topic)
        return gap

    record_property("recovery_seconds", killed())
    check(whole, topic, load.end())


def test_a_rolling_restart_fails_no_call(whole, name):
    topic = make(whole, name)
    whole.until_in_sync(topic)
    load = Load(whole, topic)
    for node in whole.nodes:
        load.goes_on()
        code, _ = node.stop()
        assert code == (0 if against() == "ottla" else 143), node.tail()
        node.start()
        whole.until_in_sync(topic)
    print(f"longest time without an acknowledgement: {load.gap():.2f} s")
    check(whole, topic, load.end())


def test_too_few_in_sync_replicas_refuse_acks_all(whole, name):
    topic = make(whole, name)
    whole.until_in_sync(topic)
    fill(whole, topic, ["a"])
    # The quorum needs two of the three controllers, so one replica is lost and the topic asks for all three instead.
    follower = whole.others(whole.until_led(topic))[0]
    follower.kill()
    until("the dead replica is out of sync", lambda: whole.in_sync(topic, 2))
    fill(whole, topic, ["b"])
    admin = AdminClient({"bootstrap.servers": whole.bootstrap})
    entry = ConfigEntry("min.insync.replicas", "3", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[entry])
    answered(lambda: admin.incremental_alter_configs([resource])[resource].result(90))
    producer = Producer({"bootstrap.servers": whole.bootstrap, "acks": "all", "retries": 0, "log_level": 0})
    outcomes = []

    def refused():
        """The leader may hear of the setting after the node that was asked to change it."""
        producer.produce(topic, "c", on_delivery=lambda e, _: outcomes.append(e.code() if e else None))
        return producer.flush(60) == 0 and outcomes[-1] == KafkaError.NOT_ENOUGH_REPLICAS

    until("the leader takes no more", refused)
    follower.start()
    whole.until_in_sync(topic)
    fill(whole, topic, ["d"])
    got = consume(whole, topic)
    assert [value for value in got if value != "c"] == ["a", "b", "d"]
    # What failed for another reason may be there or not.
    refusals, taken = outcomes.count(KafkaError.NOT_ENOUGH_REPLICAS), outcomes.count(None)
    assert taken <= got.count("c") <= len(outcomes) - refusals, outcomes


def test_a_consumer_reads_from_the_replica_in_its_rack(ends, name):
    """KIP-392."""
    selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
    cluster = ends(Cluster("racks", properties={"replica.selector.class": selector}))
    for number, node in enumerate(cluster.nodes, 1):
        node.properties["broker.rack"] = f"rack-{number}"
        node.write_config()
    cluster.start()
    create_topics(cluster, name, assignment=[[1, 2, 3]])
    cluster.until_in_sync(name)
    fill(cluster, name, ["a"])
    got, fetches = [], {}

    def count(statistics):
        brokers = json.loads(statistics)["brokers"].values()
        fetches.update((broker["nodeid"], broker["req"].get("Fetch", 0)) for broker in brokers)

    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "client.rack": "rack-3", "fetch.wait.max.ms": 50,
                         "statistics.interval.ms": 100, "stats_cb": count, "log_level": 0})
    consumer.assign([TopicPartition(name, 0, 0)])

    def read():
        got.extend(message.value().decode() for message in consumer.consume(100, 0.1) if message.error() is None)
        return got

    # The leader is asked first, and sends it there.
    until("the node in its rack serves it", lambda: read() and fetches.get(3, 0) > fetches.get(1, 0) + 10)
    fill(cluster, name, ["b"])
    until("it has what came since", lambda: len(read()) > 1)
    consumer.close()
    assert got == ["a", "b"]


def test_a_group_survives_its_coordinator(whole, name):
    topic = make(whole, name, partitions=3)
    fill(whole, topic, [str(n) for n in range(100)], partitions=3)
    config = {"bootstrap.servers": whole.bootstrap, "group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False, "log_level": 0}
    consumer = Consumer(config)
    consumer.subscribe([topic])
    got = []

    def take(count):
        end = time.monotonic() + 120
        while len(got) < count and time.monotonic() < end:
            got.extend(m.value().decode() for m in consumer.consume(100, 0.5) if m.error() is None)
        assert len(got) == count, len(got)

    take(100)
    answered(lambda: consumer.commit(asynchronous=False))
    admin = AdminClient({"bootstrap.servers": whole.bootstrap})
    described = answered(lambda: admin.describe_consumer_groups([name])[name].result(90))
    coordinator = whole.node(described.coordinator.id)
    coordinator.kill()
    fill(whole, topic, [str(n) for n in range(100, 200)], partitions=3)
    take(200)

    def commits():
        try:
            return consumer.commit(asynchronous=False)
        except KafkaException:
            return None

    until("the group commits again", commits)
    consumer.close()
    assert sorted(got, key=int) == [str(n) for n in range(200)]
    again = Consumer(config)
    offsets = answered(lambda: again.committed([TopicPartition(topic, p) for p in range(3)], 30))
    again.close()
    assert sum(p.offset for p in offsets) == 200
    coordinator.start()


def test_a_node_comes_back_with_empty_directories(whole, name, rng):
    """It has its vote again and every replica, and what it had promised nobody could be made to forget."""
    topic, load = under_load(whole, name)
    node = faults.a_follower(whole, topic, rng)
    faults.wipe_and_start(whole, node)
    whole.until_in_sync(topic)
    load.goes_on()
    acked = load.end()
    # With another one away it takes its vote, and its replica, for anything to go on.
    another = whole.others(node)[0]
    another.kill()
    whole.until_led(topic)
    fill(whole, topic, ["more"])
    check(whole, topic, acked)


def test_every_node_in_turn_comes_back_with_empty_directories(whole, name):
    """In the end nobody has a directory that a replica was made in, and every replica may lead all the same."""
    topic = make(whole, name)
    sent = [f"v{i}" for i in range(300)]
    fill(whole, topic, sent)
    for node in whole.nodes:
        whole.until_in_sync(topic)
        faults.wipe_and_start(whole, node)
    whole.until_in_sync(topic)
    whole.kill()
    whole.start()
    whole.until_led(topic)
    assert sorted(consume(whole, topic, 300)) == sorted(sent)


def test_records_that_rot_on_a_leader_are_fetched_again(whole, name, rng):
    """A consumer that finds a checksum wrong and asks again is given the records by another replica."""
    topic = make(whole, name)
    sent = [str(n) for n in range(500)]
    for at in range(0, 500, 100):
        fill(whole, topic, sent[at : at + 100])
    whole.until_in_sync(topic)
    leader = whole.until_led(topic)
    [log] = faults.logs_of(leader, topic)
    until("the leader has no tail in memory", lambda: segments.end_offset(log) == len(sent) and not segments.is_padded(log))
    faults.change_value(log, rng.choice(sent[100:]))
    consumer = Consumer({"bootstrap.servers": whole.bootstrap, "group.id": "reader", "check.crcs": True, "log_level": 0})
    consumer.assign([TopicPartition(topic, 0, 0)])
    got, refused, deadline = [], 0, time.monotonic() + 120
    while len(got) < len(sent) and time.monotonic() < deadline:
        for message in consumer.consume(100, 0.5):
            if message.error():
                # librdkafka goes on behind what it cannot read.
                refused += message.error().code() == KafkaError._BAD_MSG
                consumer.seek(TopicPartition(topic, 0, len(got)))
            elif message.offset() == len(got):
                got.append(message.value().decode())
    consumer.close()
    assert got == sent and refused, f"{len(got)} records, {refused} times refused"
    until("another node leads", lambda: whole.leader(topic) not in (None, leader))
    whole.until_in_sync(topic)


def test_producers_go_on_while_the_only_controller_is_restarted(new_cluster, name, record_property):
    """At its end it tells the brokers that they may lead on without it for some seconds."""
    cluster = new_cluster("lone-controller", controllers=1)
    topic, load = under_load(cluster, name)
    controller = cluster.node(1)

    def away():
        """-> the longest time without an acknowledgement"""
        controller.stop()
        began = stalls.now()
        faults.last(4)  # much longer than a broker leads on one heartbeat
        load.goes_on()
        controller.start()
        load.goes_on()
        cluster.until_in_sync(topic)
        return load.gap(began)

    record_property("recovery_seconds", away())
    check(cluster, topic, load.end())


def test_producers_go_on_while_the_only_controller_is_dead(new_cluster, name):
    cluster = new_cluster("dead-controller", controllers=1)
    controller = cluster.node(1)
    topic = f"{name}-away-from-the-controller"
    replicas = [cluster.number(node) for node in cluster.others(controller)]
    create_topics(cluster, topic, assignment=[replicas])
    load = Load(cluster, topic)
    load.goes_on()
    controller.kill()
    faults.last(12)  # longer than any lease or session
    load.goes_on()
    controller.start()
    load.goes_on()
    check(cluster, topic, load.end())


def test_a_follower_rejoins_the_isr_when_the_log_start_offset_is_inside_a_batch_that_it_lacks(whole, name):
    """The follower restarts its log at the leader's log start offset, and then fetches a batch that begins before it."""
    topic = make(whole, name)
    whole.until_in_sync(topic)
    leader = whole.until_led(topic)
    follower = whole.others(leader)[0]
    follower.kill()
    until("the follower has left the ISR", lambda: whole.in_sync(topic, 2, [leader], led=True))
    producer = Producer({"bootstrap.servers": leader.bootstrap, "enable.idempotence": True, "linger.ms": 60_000, "batch.num.messages": 100, "log_level": 0})
    for n in range(100):
        producer.produce(topic, str(n), partition=0)
    assert producer.flush(120) == 0
    admin, start = AdminClient({"bootstrap.servers": leader.bootstrap, "log_level": 0}), TopicPartition(topic, 0, 17)
    assert answered(lambda: admin.delete_records([start])[start].result(90)).low_watermark == 17
    follower.start()
    whole.until_in_sync(topic)
    log = follower.data / f"{topic}-0"
    until("the follower has written the batch", lambda: segments.end_offset(log) == 100)
    assert [int(segment.stem) for segment in log.glob("*.log")] == [0]


@pytest.mark.ottla_only("it has no such command")
def test_one_command_runs_a_cluster_whose_nodes_can_be_killed_and_started_again(new_broker, name):
    cluster, node = new_broker("dev-cluster", start=False), new_broker("dev-cluster-node", start=False)
    cluster.port = free_port(6)  # three for clients, three for controllers
    node.port = cluster.port + 1
    cluster.launch([str(places.OTTLA), "dev-cluster", "--nodes", "3", "--port", str(cluster.port), "--data-dir", str(cluster.dir / "nodes")])
    try:
        until("the cluster serves", lambda: "The cluster serves" in cluster.since_start(), START_SECONDS["ottla"])
        create_topics(cluster, name, replicas=3)
        fill(cluster, name, ["a"])
        os.kill(int(re.search(r"node 2 +pid (\d+)", cluster.since_start())[1]), signal.SIGKILL)
        until("it is said", lambda: "node 2 exited" in cluster.since_start())
        fill(cluster, name, ["b"])
        node.start([str(places.OTTLA), "start", "--config", str(cluster.dir / "nodes" / "node-2.properties")])
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        until("it is in sync again", lambda: sorted(admin.list_topics(name, 30).topics[name].partitions[0].isrs) == [1, 2, 3])
        assert [record.value() for record in records(node, name)] == [b"a", b"b"]
    finally:
        code, _ = cluster.stop()
    assert code == 0 and node.alive(), "what was started by itself is no affair of the command"
