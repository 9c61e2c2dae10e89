"""The REST API on three nodes: any node serves any request, queues, and restarts behind a load balancer."""
import contextlib
import http.client
import itertools
import re
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition

from rig import queues
from rig.admin import create_topics
from rig.cluster import Cluster
from rig.load import records
from rig.mirroring import Site
from rig.prometheus import enable_http
from rig.rest import FAST_QUEUES, Rest, RoundRobinProxy, enable_rest, error_code, ok, until_waiting
from rig.schema_registry import enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no REST API")

STALE = 40901
# What a client sees when its node stops during a request.
DISCONNECTED = (ConnectionError, EOFError, http.client.HTTPException)


@pytest.fixture(scope="module")
def shared_cluster(request):
    made = Cluster("rest", properties=FAST_QUEUES)
    for node in made.nodes:
        enable_http(node)
        enable_rest(node)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cluster(shared_cluster):
    shared_cluster.start()
    return shared_cluster


@pytest.fixture
def nodes(cluster):
    """The API of each node."""
    return [Rest(it) for it in cluster.nodes]


def create(cluster, topic, leaders=(1,), **config):
    create_topics(cluster, topic, assignment=[[it, it % 3 + 1, (it + 1) % 3 + 1] for it in leaders], config=config)
    cluster.until_in_sync(topic)
    return topic


def create_queue(cluster, name, *jobs, settings="", leaders=(1,)):
    """Creates a topic and a group of the same name, and returns GROUP/TOPIC."""
    Site(cluster).run(f"configs set --group {name} share.auto.offset.reset=earliest {settings}")
    # A node that has the topic also has the group's settings before it.
    create(cluster, name, leaders)
    if jobs:
        Rest(cluster.node(1)).write(name, *jobs)
    return f"{name}/{name}"


def deliveries(jobs):
    return [(it["value"], it["delivery_count"]) for it in jobs]


def test_every_node_writes_and_reads_every_partition(cluster, nodes, name):
    events = create(cluster, name, leaders=(1, 2, 3))
    for number, node in enumerate(nodes):
        written = ok(node.produce(events, [{"value": f"{number}-{it}", "partition": it} for it in (2, 0, 1)]))
        assert [(it["partition"], it["offset"]) for it in written["offsets"]] == [(it, number) for it in (2, 0, 1)]
    for node, partition in itertools.product(nodes, range(3)):
        assert node.values(events, partition=partition) == [f"{it}-{partition}" for it in range(3)]
        assert ok(node.get(f"/topics/{events}/partitions/{partition}/offsets")) == {"beginning_offset": 0, "end_offset": 3}
    seen, last_id = [], ""
    for node in nodes:
        with node.stream(events, last_id, offset="earliest") as stream:
            seen += stream.values(3)
            last_id = stream.last_id
    assert sorted(seen) == [f"{number}-{it}" for number in range(3) for it in range(3)]


def test_a_receipt_works_once_on_any_node(cluster, nodes, name):
    queue = create_queue(cluster, name, "a", "b", "c")
    first, second = nodes[1].take(queue, 2)
    assert deliveries([first, second, *nodes[2].take(queue)]) == [("a", 1), ("b", 1), ("c", 1)]
    assert ok(nodes[0].receive(queue)) == {"records": [], "lock_timeout_ms": 30_000}
    accepted = nodes[2].post(f"/queues/{queue}/accept", receipt=first["receipt"])
    assert ok(accepted) == {"results": [{"receipt": first["receipt"], "error_code": None, "error": None}]}
    mixed = nodes[0].settle(queue, "release", first, second)
    assert error_code(mixed) == STALE and [it["error_code"] for it in mixed.json()["results"]] == [STALE, None]
    [again] = nodes[1].take(queue)
    assert deliveries([again]) == [("b", 2)]
    assert error_code(nodes[1].settle(queue, "accept", second)) == STALE, "a receipt belongs to one delivery"
    assert error_code(nodes[1].settle(queue, "accept", {"receipt": "nonsense"})) == 400
    assert nodes[1].settle(f"other/{name}", "accept", again).status in (400, 409)
    ok(nodes[0].settle(queue, "accept", again))
    queues.until_offset(Site(cluster), name, 2)


def test_a_waiting_worker_gets_a_job_from_any_partition(cluster, nodes, name):
    queue = create_queue(cluster, name, "first", leaders=(1, 2, 3))
    ok(nodes[0].settle(queue, "accept", *nodes[0].take(queue)))
    for partition in range(3):
        until_waiting(cluster.node(1), 0)
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(nodes[0].receive, queue, timeout=30_000)
            until_waiting(cluster.node(1), 1)
            nodes[1].write(name, "job", partition=partition)
            assert [(it["partition"], it["delivery_count"]) for it in ok(waiting.result(20))["records"]] == [(partition, 1)]


def test_a_worker_that_vanishes_while_it_waits_holds_no_job(cluster, nodes, name):
    queue = create_queue(cluster, name, "first")
    ok(nodes[1].settle(queue, "accept", *nodes[1].take(queue)))
    with nodes[1].send("POST", f"/queues/{queue}/receive?timeout=30000"):
        until_waiting(cluster.node(2), 1)
    until_waiting(cluster.node(2), 0)
    nodes[0].write(name, "job")
    assert deliveries(ok(nodes[2].receive(queue, timeout=20_000))["records"]) == [("job", 1)]


@pytest.mark.exclusive("a lock of 2 s must be renewed in time")
def test_a_renewed_lock_outlasts_one_that_expires(cluster, nodes, name):
    queue = create_queue(cluster, name, "renewed", "abandoned", settings="share.record.lock.duration.ms=2000")
    renewed, abandoned = nodes[1].take(queue, 2)

    def renew_and_receive():
        ok(nodes[2].settle(queue, "renew", renewed))
        return ok(nodes[0].receive(queue, max_records=2, timeout=200))["records"]

    assert deliveries(until("the other lock expires", renew_and_receive)) == [("abandoned", 2)]
    assert [error_code(nodes[1].settle(queue, it, abandoned)) for it in ("renew", "accept")] == [STALE] * 2
    ok(nodes[1].settle(queue, "accept", renewed))


def test_a_released_job_backs_off_and_failed_jobs_become_dead_letters(cluster, nodes, name):
    letters = create(cluster, f"dlq.{name}", **{"errors.deadletterqueue.group.enable": "true"})
    queue = create_queue(cluster, name, "rejected", "released", settings=f"""share.delivery.count.limit=2 share.release.backoff.mode=fixed
        share.release.backoff.ms=1000 errors.deadletterqueue.topic.name={letters} errors.deadletterqueue.copy.record.enable=true""")
    rejected, released = nodes[0].take(queue, 2)
    ok(nodes[1].settle(queue, "reject", rejected))
    began = time.monotonic()
    ok(nodes[2].settle(queue, "release", released))
    again = ok(nodes[1].receive(queue, timeout=30_000))["records"]
    assert deliveries(again) == [("released", 2)] and time.monotonic() - began >= 1
    ok(nodes[0].settle(queue, "release", *again))
    queues.until_offset(Site(cluster), name, 2)
    assert nodes[2].values(letters) == ["rejected", "released"]


def test_only_committed_jobs_are_delivered_to_a_group_that_reads_committed(cluster, nodes, name):
    queue = create_queue(cluster, name, settings="share.isolation.level=read_committed")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    for value, end in [("a", producer.commit_transaction), ("aborted", producer.abort_transaction), ("b", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce(name, value)
        assert producer.flush(60) == 0
        end(60)
    jobs = nodes[1].take(queue, 2)
    assert deliveries(jobs) == [("a", 1), ("b", 1)]
    ok(nodes[2].settle(queue, "accept", *jobs))
    until("the markers hold nothing back", lambda: not ok(nodes[1].receive(queue))["records"] and queues.offsets(Site(cluster), name) == {0: 6})


def test_a_queue_is_shared_with_a_share_consumer(cluster, nodes, name):
    queue = create_queue(cluster, name, "held")
    held = nodes[1].take(queue)
    nodes[0].write(name, "native")
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": name}) as consumer:
        consumer.subscribe([name])
        assert [it.value() for it in until("the consumer gets a job", lambda: list(consumer.poll(0.2)))] == [b"native"]
        assert not any(consumer.commit_sync().values())
        ok(nodes[2].settle(queue, "release", *held))
        assert [(it.value(), it.delivery_count()) for it in until("it gets the released job", lambda: list(consumer.poll(0.2)))] == [(b"held", 2)]
        assert not any(consumer.commit_sync().values())
    queues.until_offset(Site(cluster), name, 2)


def test_http_workers_take_no_partition_from_a_share_consumer(cluster, nodes, name):
    queue = create_queue(cluster, name, leaders=(1, 2, 3))
    with ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": name}) as consumer:
        consumer.subscribe([name])

        def all_have_every_partition():
            assert not list(consumer.poll(0.1)) and not any(ok(it.receive(queue))["records"] for it in nodes)
            members = Site(cluster).json(f"groups describe {name}")["groups"][0]["members"]
            return len(members) == 4 and all(sum(map(len, it["assignment"].values())) == 3 for it in members)

        until("the four members have three partitions each", all_have_every_partition)


def test_one_request_passes_many_aborted_transactions(cluster, nodes, name):
    queue = create_queue(cluster, name, settings="share.isolation.level=read_committed")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name, "retry.backoff.ms": 1})
    producer.init_transactions(60)
    for value, end in [("aborted", producer.abort_transaction)] * 30 + [("job", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce(name, value)
        assert producer.flush(60) == 0
        end(60)
    until("the last transaction is stable", lambda: nodes[0].values(name) == ["job"])
    assert deliveries(ok(nodes[1].receive(queue))["records"]) == [("job", 1)]


def test_a_waiting_worker_is_told_that_its_broker_stops(cluster, nodes, name):
    queue = create_queue(cluster, name)
    until_waiting(cluster.node(2), 0)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(nodes[1].receive, queue, timeout=30_000)
        until_waiting(cluster.node(2), 1)
        cluster.node(2).stop()
        assert error_code(waiting.result()) == 503


def test_a_write_that_reaches_a_recreated_topic_does_not_hide_the_next(cluster, nodes, name):
    create(cluster, name, **{"min.insync.replicas": "3"})
    cluster.node(3).stop()
    until("the ISR shrinks", lambda: cluster.in_sync(name, 2, [cluster.node(1)]))
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(nodes[0].write, name, "first")
        until("the write is rejected", lambda: re.search(f"{name}.*NOT_ENOUGH_REPLICAS", cluster.node(1).log.read_text()))
        Site(cluster).run(f"topics delete {name} --yes")
        create_topics(cluster, name, assignment=[[1, 2]])
        waiting.result()
    nodes[0].write(name, "second")
    assert nodes[0].values(name) == ["first", "second"]


def test_records_without_a_key_avoid_a_partition_under_min_isr(cluster, nodes, name):
    create_topics(cluster, name, assignment=[[1, 3], [1, 2]], config={"min.insync.replicas": "2"})
    cluster.until_in_sync(name)
    cluster.node(3).stop()
    until("the ISR shrinks", lambda: cluster.metadata(name, [cluster.node(1)]).topics[name].partitions[0].isrs == [1])
    assert [ok(nodes[0].post(f"/topics/{name}/raw", b"x"))["partition"] for _ in range(4)] == [1] * 4


@pytest.mark.long
def test_an_outage_of_the_registry_costs_only_the_first_job_an_attempt(ends):
    cluster = ends(Cluster("rest-registry", nodes=2, controllers=1, properties=FAST_QUEUES))
    enable_rest(*cluster.nodes)
    for node in cluster.nodes:
        enable_registry(node)
    cluster.start()
    for topic, replica in [("_schemas", 2), ("__consumer_offsets", 1), ("__share_group_state", 1), ("jobs", 1)]:
        create_topics(cluster, topic, assignment=[[replica]], config={"cleanup.policy": "compact"} if topic == "_schemas" else {})
    Site(cluster).run("configs set --group jobs share.auto.offset.reset=earliest")
    ok(Rest(cluster.node(2)).produce("jobs", [{"value": it} for it in range(5)], "avro", value_schema='"int"'))
    cluster.node(2).kill()
    rest = Rest(cluster.node(1))
    assert all(rest.receive("jobs/jobs", format="avro", timeout=1000).status >= 500 for _ in range(3))
    assert Site(cluster.node(1)).json("groups describe jobs")["groups"][0]["queue"]["waiting"] >= 4


@pytest.mark.long
def test_an_outage_of_the_share_coordinator_is_not_an_empty_queue(ends):
    cluster = ends(Cluster("rest-coordinator", nodes=2, controllers=1, properties=FAST_QUEUES))
    enable_rest(*cluster.nodes)
    cluster.start()
    for topic, replica in [("__consumer_offsets", 1), ("__share_group_state", 2), ("jobs", 1)]:
        create_topics(cluster, topic, assignment=[[replica]])
    Site(cluster).run("configs set --group jobs share.auto.offset.reset=earliest")
    rest = Rest(cluster.node(1))
    rest.write("jobs", "first", "second")
    assert deliveries(ok(rest.receive("jobs/jobs", timeout=30_000))["records"]) == [("first", 1)]
    cluster.node(2).kill()
    cluster.node(1).kill()
    cluster.node(1).start()
    until("the error names the coordinator", lambda: "share coordinator" in failure_of_receive(rest))


def failure_of_receive(rest):
    response = rest.receive("jobs/jobs", timeout=1000)
    assert error_code(response) and response.status >= 500
    return response.json()["message"]


def test_a_consumer_group_is_no_queue(cluster, nodes, name):
    create(cluster, name)
    with contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "group.protocol": "consumer"})) as consumer:
        consumer.subscribe([name])
        until("the consumer joins", lambda: consumer.poll(0.1) or consumer.assignment() == [TopicPartition(name, 0)])
        assert error_code(nodes[0].receive(f"{name}/{name}", timeout=10_000)) == 40903


@pytest.mark.long
def test_offsets_can_be_reset_once_the_workers_have_left(cluster, nodes, name):
    queue, site = create_queue(cluster, name, "a", settings="share.record.lock.duration.ms=15000"), Site(cluster)
    began = time.monotonic()
    [job] = nodes[1].take(queue)
    assert queues.members(site, name) == 1
    ok(nodes[0].settle(queue, "renew", job))
    until("the broker that renews is a member too", lambda: queues.members(site, name) == 2)
    ok(nodes[0].settle(queue, "accept", job))
    until("a broker leaves the group", lambda: queues.members(site, name) < 2, every=0.25)
    assert time.monotonic() - began >= 15, "the lock could still last"
    until("both have left", lambda: queues.members(site, name) == 0, every=0.25)
    site.run(f"groups reset-offsets {name} --topic {name} --to-earliest --yes")
    assert deliveries(nodes[1].take(queue)) == [("a", 1)]


def test_a_receipt_outlasts_the_node_that_returned_it_but_not_the_leader(cluster, nodes, name):
    queue = create_queue(cluster, name, "a", "b", settings="share.record.lock.duration.ms=60000")
    first, second = nodes[1].take(queue, 2)
    with nodes[1].stream(name) as stream:
        stream.first_id()
        assert cluster.node(2).stop()[0] == 0, "a stream does not delay the shutdown"
    cluster.start()
    cluster.until_in_sync(name)
    ok(nodes[1].settle(queue, "accept", first))
    cluster.node(1).stop()
    assert error_code(nodes[2].settle(queue, "accept", second)) == STALE
    assert [it["value"] for it in nodes[2].take(queue)] == ["b"]


@pytest.mark.long
def test_a_write_under_min_isr_gets_500(cluster, nodes, name):
    events = create(cluster, name, **{"min.insync.replicas": "3"})
    cluster.node(3).stop()
    until("the ISR shrinks", lambda: cluster.in_sync(events, 2, [cluster.node(1)]))
    v3, record = f"/v3/clusters/c/topics/{events}/records", {"value": {"data": "YQ=="}}
    with ThreadPoolExecutor() as pool:
        sent = [pool.submit(nodes[0].produce, events, [{"value": "a"}]), pool.submit(nodes[1].post, f"/topics/{events}/raw", b"a"),
                pool.submit(nodes[1].post, v3, record), pool.submit(nodes[0].post, f"{v3}:batch", {"entries": [{"id": "a", **record}]})]
    *single, batch = [it.result() for it in sent]
    assert [error_code(it) for it in single] == [50003] * 3 and [it["error_code"] for it in single[0].json()["offsets"]] == [50003]
    assert (ok(batch, 207)["successes"], [it["error_code"] for it in batch.json()["failures"]]) == ([], [50003])
    cluster.start()
    cluster.until_in_sync(events)
    nodes[1].write(events, "b")
    assert nodes[2].values(events) == ["b"]


class Workload:
    """Producers, a stream and workers that know only the load balancer, and retry what the API says may be retried."""

    def __init__(self, rest, topic, queue):
        self.rest, self.topic, self.queue = rest, topic, queue
        self.acknowledged, self.streamed, self.finished = {}, [], set()
        self.numbers, self.last_id = itertools.count(), ""
        self.producing, self.reading = threading.Event(), threading.Event()

    def repeat(self, step, is_running):
        while is_running.is_set():
            with contextlib.suppress(*DISCONNECTED):
                step()
            # This paces the load.
            time.sleep(0.02)

    def produce(self):
        values = [str(next(self.numbers)) for _ in range(3)]
        response = self.rest.produce(self.topic, [{"key": it, "value": it} for it in values])
        if response.status == 200:
            self.acknowledged.update({value: (it["partition"], it["offset"]) for value, it in zip(values, response.json()["offsets"], strict=True)})
        else:
            assert error_code(response) in (50003, 503), response.text

    def follow(self):
        with self.rest.stream(self.topic, self.last_id, offset="earliest") as stream:
            while self.reading.is_set():
                event = stream.event()
                if event.name:
                    assert event.name == "error" and event.data["error_code"] in (503, 50003), event
                else:
                    self.streamed.append((event.data["partition"], event.data["offset"], event.data["value"]))
                    self.last_id = stream.last_id

    def work(self):
        response = self.rest.receive(self.queue, max_records=20, timeout=500)
        if response.status != 200:
            assert error_code(response) in (50003, 503), response.text
        elif jobs := response.json()["records"]:
            self.finished.update(it["value"] for it in jobs)
            response = self.rest.settle(self.queue, "accept", *jobs)
            assert response.status == 200 or error_code(response) in (STALE, 50003, 503), response.text


def test_a_rolling_restart_and_a_kill_behind_a_load_balancer_lose_nothing(cluster, name):
    queue = create_queue(cluster, name, leaders=(1, 2, 3), settings="share.record.lock.duration.ms=3000 share.delivery.count.limit=10")
    with contextlib.closing(RoundRobinProxy(cluster.nodes)) as proxy, ThreadPoolExecutor(5) as pool:
        load = Workload(Rest(proxy.url), name, queue)
        load.producing.set()
        load.reading.set()
        producers = [pool.submit(load.repeat, load.produce, load.producing) for _ in range(2)]
        clients = [*producers, *(pool.submit(load.repeat, it, load.reading) for it in (load.follow, load.work, load.work))]

        def wait(what, condition):
            def holds():
                for it in filter(Future.done, clients):
                    it.result()  # This raises the failure of a client.
                return condition()

            until(what, holds, 120)

        def continues():
            before = [(it, len(it)) for it in (load.acknowledged, load.streamed, load.finished)]
            wait("every client continues", lambda: all(len(it) > count + 20 for it, count in before))

        try:
            continues()
            for node, is_killed in [*((it, False) for it in cluster.nodes), (None, True)]:
                if is_killed:
                    cluster.until_led(name).kill()
                else:
                    assert node.stop()[0] == 0
                continues()
                cluster.start()
                cluster.until_in_sync(name)
            load.producing.clear()
            wait("the producers stop", lambda: all(it.done() for it in producers))
            log = sorted((it.partition(), it.offset(), it.value().decode()) for it in records(cluster, name))
            assert {(*place, value) for value, place in load.acknowledged.items()} <= set(log)
            assert len({value for _, _, value in log}) == len(log), "the broker's retries duplicate nothing"
            wait("the stream has every record", lambda: len(load.streamed) >= len(log))
            assert sorted(load.streamed, key=lambda it: it[0]) == log
            ends = {partition: offset + 1 for partition, offset, _ in log}
            wait("every job is settled", lambda: queues.offsets(Site(cluster), name) == ends)
            assert load.finished == {value for _, _, value in log}
        finally:
            load.producing.clear()
            load.reading.clear()
            # The stream's thread checks the flag only after an event.
            load.rest.produce(name, [{"value": "last"}])
