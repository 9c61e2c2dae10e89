"""Three nodes on wires that are cut, lose packets and take their time (rig/network.py): what clients see, and that nothing is lost."""
import threading
import time

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from rig import seeds, stalls, wire
from rig.admin import answered
from rig.broker import against
from rig.cluster import Cluster
from rig.load import Load, check, make, under_load
from rig.network import Network
from rig.wait import until

pytestmark = pytest.mark.network

NOT_LEADER = {5, 6}  # LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER


@pytest.fixture(scope="module")
def shared(request):
    network = Network(seed=seeds.derive(0))
    with network.clients():
        cluster = Cluster("wires", network=network)
        cluster.start()
        yield cluster
        cluster.end(keep=getattr(request.session, "some_failed", False))
    network.end()


@pytest.fixture
def whole(shared):
    yield shared
    shared.network.heal()
    until("every node is in the metadata", lambda: len(shared.metadata().brokers) == 3)


class Probe:
    """Asks one node again and again where a partition ends and to take a record (acks=1), and keeps when it answered what.

    An entry is (when the question went out, error, offset).
    """

    def __init__(self, node, topic):
        self.node, self.topic = node, topic
        self.ends, self.produced = [], []
        self.stopping = threading.Event()
        # A test that fails does not end it, and must end all the same.
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        n = 0
        while not self.stopping.is_set():
            try:
                with wire.Wire(self.node, 3) as w:
                    while not self.stopping.wait(0.05):
                        asked = time.monotonic()
                        self.ends.append((asked, *wire.list_offsets_answer(w.ask(wire.list_offsets(1, self.topic)))))
                        asked = time.monotonic()
                        batch = wire.values_batch([f"probe {n}".encode()])
                        n += 1
                        self.produced.append((asked, *wire.produce_answer(w.ask(wire.produce(2, self.topic, batch, acks=1)))))
            except OSError:
                pass  # and once more

    def end(self):
        self.stopping.set()
        self.thread.join()


def writable_elsewhere(cluster, topic, cut_off):
    """Waits until somebody else takes a record with acks=all. -> (seconds, its offset, when it was acknowledged)"""
    began = stalls.now()
    batch = wire.values_batch([b"elsewhere"])

    def taken():
        for node in cluster.others(cut_off):
            try:
                with wire.Wire(node, 5) as w:
                    error, offset = wire.produce_answer(w.ask(wire.produce(1, topic, batch, timeout_ms=5000)))
                    if error == 0:
                        return offset
            except OSError:
                pass
        return None

    # Offset 0 is an offset as well.
    offset = until("another node takes records", lambda: (o := taken()) is not None and (o,))[0]
    return stalls.since(began), offset, time.monotonic()


def led_by_no_controller(cluster, name):
    """A topic whose leader's controller is not the active one, so that only the leader has to be replaced."""
    for n in range(10):
        topic = make(cluster, f"{name}-{n}")
        leader = cluster.until_led(topic)
        if leader is not cluster.active_controller():
            cluster.until_in_sync(topic)
            return topic, leader
    raise AssertionError("every topic is led by the active controller")


def test_a_leader_that_is_cut_off_from_the_nodes_answers_its_clients_no_more(whole, name, record_property):
    record_property("recovery_seconds", leader_cut_off(whole, name))


def leader_cut_off(whole, name):
    """-> seconds until somebody else took records"""
    topic, leader = led_by_no_controller(whole, name)
    load = Load(whole, topic)
    load.goes_on()
    probe = Probe(leader, topic)
    until("the leader answers", lambda: probe.ends and probe.produced[-1:][0][1] == 0 if probe.produced else False)
    whole.network.cut(whole.number(leader))
    seconds, offset, since = writable_elsewhere(whole, topic, leader)
    print(f"writable elsewhere after {seconds:.2f} s; ", end="")
    load.goes_on()
    asked = time.monotonic()
    until("it was asked long enough", lambda: probe.ends and probe.ends[-1][0] > asked + 1)
    probe.end()
    print(f"longest time without an acknowledgement: {load.gap():.2f} s")
    if against() == "ottla":
        # Kafka's leaders go on until they hear of the next one.
        stale = [e for e in probe.ends if e[0] > since and e[1] == 0 and e[2] <= offset]
        assert not stale, f"asked {stale[0][0] - since:.2f} s after offset {offset} was acknowledged elsewhere, it says the end is {stale[0][2]}"
        taken = [p for p in probe.produced if p[0] > since and p[1] == 0]
        assert not taken, f"it acknowledged {len(taken)} records after another leader had: the first {taken[0][0] - since:.2f} s after"
        assert {e[1] for e in probe.ends if e[0] > since} <= NOT_LEADER, probe.ends[-3:]
    whole.network.heal()
    whole.until_in_sync(topic)
    check(whole, topic, load.end())
    return seconds


def test_the_active_controller_is_cut_off(whole, name):
    topic, load = under_load(whole, name)
    controller = whole.active_controller()
    rest = whole.others(controller)
    # Who is cut off does not know what it does not know; the others decide on without it.
    admin = AdminClient({"bootstrap.servers": rest[0].bootstrap, "log_level": 0})
    # These open the broker's four connections for forwarded requests, so the next request is sent to the silent controller.
    for _ in range(4):
        admin.create_topics([NewTopic(f"{name}-2", 1, 2)], validate_only=True)[f"{name}-2"].result(60)
    whole.network.cut(whole.number(controller))
    began = time.monotonic()
    # ottla must not wait for the request's own timeout of 60 s.
    patience = 30 if against() == "ottla" else 60

    def made():
        return admin.create_topics([NewTopic(f"{name}-2", 1, 2)], request_timeout=5)[f"{name}-2"].exception(60)

    until("topics are made without it", lambda: (e := made()) is None or e.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS, patience)
    print(f"a topic was made after {time.monotonic() - began:.2f} s; ", end="")
    load.goes_on()
    whole.network.heal()
    whole.until_in_sync(topic)
    print(f"longest time without an acknowledgement: {load.gap():.2f} s")
    check(whole, topic, load.end())


@pytest.mark.parametrize("way", ["mute", "deafen"])
def test_a_leader_is_cut_off_one_way(whole, name, way):
    topic, load = under_load(whole, name)
    getattr(whole.network, way)(whole.number(whole.until_led(topic)))
    load.goes_on()
    whole.network.heal()
    whole.until_in_sync(topic)
    print(f"longest time without an acknowledgement: {load.gap():.2f} s")
    check(whole, topic, load.end())


def test_a_group_and_a_producer_go_on_over_bad_wires_and_without_the_coordinator(whole, name):
    topic, load = under_load(whole, name, **{"request.timeout.ms": 5000, "socket.timeout.ms": 5000})
    consumer = Consumer({"bootstrap.servers": whole.bootstrap, "group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         # librdkafka may ask the silent node itself who the coordinator is, three seconds each time.
                         "session.timeout.ms": 45_000, "socket.timeout.ms": 3000, "reconnect.backoff.max.ms": 200, "log_level": 0})
    consumer.subscribe([topic])
    seen = []

    def reads_and_commits(what, seconds=120):
        """Until the group has read on to what was acknowledged by now, and has committed that."""
        wanted, end = len(load.acked) + 10, time.monotonic() + seconds
        while time.monotonic() < end:
            seen.extend(m.value().decode() for m in consumer.consume(200, 0.2) if m.error() is None)
            if len(seen) >= wanted:
                try:
                    return consumer.commit(asynchronous=False)
                except KafkaException:
                    pass
        raise AssertionError(f"{what}: the group read {len(seen)} records and wanted {wanted}, or did not commit")

    reads_and_commits("at first")
    whole.network.worsen(loss=0.05, delay=0.1)
    load.goes_on()
    reads_and_commits("over bad wires")
    whole.network.heal()
    admin = AdminClient({"bootstrap.servers": whole.bootstrap, "log_level": 0})
    coordinator = answered(lambda: admin.describe_consumer_groups([name])[name].result(90)).coordinator.id
    whole.network.cut(coordinator, clients=True)
    reads_and_commits("without the coordinator")
    whole.network.heal()
    whole.until_in_sync(topic)
    acked = load.end()
    check(whole, topic, acked)
    end = time.monotonic() + 120
    while len(seen) < len(acked) and time.monotonic() < end:
        seen.extend(m.value().decode() for m in consumer.consume(200, 0.2) if m.error() is None)
    consumer.close()
    assert set(seen) >= set(map(str, acked)) and seen == sorted(set(seen), key=int), "the group missed records, or saw them twice"
