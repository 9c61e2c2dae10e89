"""The REST API's limits, and clients that are slow or vanish. test_input_limits.py measures the memory of the largest inputs."""
import contextlib
import gzip
import json
import resource
import select
import socket
import time

import pytest

from rig import wire
from rig.admin import create_coordinator_topics, create_topics
from rig.broker import Broker
from rig.cluster import Cluster
from rig.load import fill
from rig.prometheus import enable_http
from rig.rest import FAST_QUEUES, Rest, enable_rest, error_code, ok, read_response, until_waiting
from rig.schema_registry import enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no REST API")

MIB = 1 << 20
BODY, WAITING = MIB, 20


@pytest.fixture(scope="module")
def broker(request):
    """Bodies have a budget of 8 MiB. The clients have no login, so the share of one user does not apply."""
    node = Broker("rest-limits", FAST_QUEUES | {"rest.max.request.bytes": BODY, "rest.max.waiting.requests": WAITING, "message.max.bytes": 4 * MIB,
                                                "queued.max.request.bytes": 64 * MIB})
    enable_http(node)
    enable_registry(node)
    enable_rest(node)
    node.start()
    create_coordinator_topics(node)
    yield node
    node.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def rest(broker):
    return Rest(broker)


def is_closed(connection):
    """Reads what the server has sent, up to the end of the connection or the socket's timeout."""
    with contextlib.suppress(ConnectionError):
        while connection.recv(MIB):
            pass
    return True


def test_a_body_is_limited_however_it_is_sent(rest, topic):
    path = f"/topics/{topic()}/raw"
    for size, status in [(BODY, 200), (BODY + 1, 413)]:
        assert rest.post(path, bytes(size)).status == status
        assert rest.post(path, gzip.compress(bytes(size)), {"Content-Encoding": "gzip"}).status == status
        with rest.send("POST", path, {"Transfer-Encoding": "chunked"}, b"%x\r\n%s\r\n0\r\n\r\n" % (size, bytes(size))) as connection:
            assert read_response(connection).status == status
    with rest.send("POST", path, {"Content-Length": str(1 << 40)}) as connection:
        assert error_code(read_response(connection)) == 413, "the length alone decides"


def test_a_v3_stream_is_limited_by_object(rest, topic):
    path = f"/v3/clusters/c/topics/{topic()}/records"

    def send(*sizes):
        objects = [json.dumps({"value": {"type": "STRING", "data": "x" * it}}).encode() for it in sizes]
        with contextlib.closing(rest.connect()) as connection:
            connection.request("POST", path, iter(objects), {"Content-Type": "application/json"})
            return [json.loads(it)["error_code"] for it in connection.getresponse().read().splitlines()]

    assert send(*[BODY // 2] * 3) == [200] * 3
    assert send(1, 1, BODY) == [200, 200, 413]


def test_the_items_of_a_request_are_limited(rest, topic):
    events = topic()
    assert len(ok(rest.produce(events, [{}] * 100_000))["offsets"]) == 100_000
    assert error_code(rest.produce(events, [{}] * 100_001)) == 413
    assert [rest.produce(events, [{"headers": [{"key": "h"}] * it}]).status for it in (1000, 1001)] == [200, 413]
    assert [rest.post(f"/topics/{events}/raw", b"", header=["h:"] * it).status for it in (1000, 1001)] == [200, 413]
    assert [error_code(rest.settle(f"g/{events}", "accept", *[{"receipt": "x"}] * it)) for it in (500, 501)] == [400, 413]
    assert [rest.receive(f"g/{events}", max_records=it).status for it in (500, 501)] == [200, 400]
    entries = [{"id": str(it), "value": {"schema_id": 1000 + it, "data": 1}} for it in range(101)]
    failures = ok(rest.post(f"/v3/clusters/c/topics/{events}/records:batch", {"entries": entries}), 207)["failures"]
    assert [it["error_code"] for it in failures] == [42205] * 100 + [413]
    assert [rest.get("/topics", {"Padding": "x" * it}).status for it in (31 << 10, 32 << 10)] == [200, 431]


def test_a_batch_that_decompresses_beyond_the_limit_is_not_read(broker, rest, topic):
    events = topic()
    with wire.Wire(broker) as connection:
        batch = wire.batch(gzip.compress(wire.record(0, bytes(32 * MIB)), 1), 1, codec=1)
        assert wire.produce_answer(connection.ask(wire.produce(1, events, batch))) == (wire.NO_ERROR, 0)
    rest.write(events, "next")
    assert error_code(rest.read(events)) == 422 and rest.values(events, offset=1) == ["next"]


def test_a_vanished_reader_frees_its_place_at_once(broker, rest, topic):
    events = topic()
    paths = [("GET", f"/topics/{events}/stream"), ("GET", f"/topics/{events}/partitions/0/records?timeout=30000"),
             ("POST", f"/queues/{events}/{events}/receive?timeout=30000")]
    with contextlib.ExitStack() as readers:
        for it in paths:
            readers.enter_context(rest.send(*it))
        until_waiting(broker, 3)
        began = time.monotonic()
    until_waiting(broker, 0)
    assert time.monotonic() - began < 8, "sooner than a timeout or the stream's next comment"


def test_stalled_senders_are_disconnected_and_stalled_readers_only_at_a_limit(broker, rest, topic):
    """One test has them all, because each takes 10 s."""
    quiet, full = topic(suffix="-quiet"), topic(suffix="-full")
    fill(broker, full, [bytes(100_000)] * 150)
    with (rest.stream(quiet) as stream, rest.send("GET", f"/topics/{full}/stream?offset=earliest") as unread,
          rest.send("POST", f"/topics/{quiet}/raw", {"Content-Length": "2"}, b"x") as sender, socket.create_connection(rest.address, 60) as head):
        head.sendall(b"GET /topics HTTP/1.1\r\n")
        stream.first_id()
        until_waiting(broker, 2)
        assert ok(rest.read(full))
        assert error_code(read_response(sender)) == 408
        assert is_closed(head)
        for _ in range(2):
            stream.until_comment()
        until_waiting(broker, 2)
        with contextlib.ExitStack() as others:
            for _ in range(WAITING - 2):
                others.enter_context(rest.stream(quiet)).first_id()
            # The stalled reader loses its place at any time from here on, so the limit holds only after it has been replaced.
            until_waiting(broker, WAITING - 1)
            assert is_closed(unread)
            others.enter_context(rest.stream(quiet)).first_id()
            assert error_code(rest.get(f"/topics/{quiet}/stream")) == 503
            with rest.stream(quiet) as event_source:
                event = event_source.event()
                assert (event.name, event.data["error_code"]) == ("error", 503)
        rest.write(quiet, "first")
        assert stream.values(1) == ["first"]


def test_writes_to_an_unavailable_partition_yield_their_memory(ends):
    cluster = ends(Cluster("rest-yield", nodes=2, controllers=1, properties={"queued.max.request.bytes": 64 * MIB}))
    enable_rest(*cluster.nodes)
    cluster.start()
    create_topics(cluster, "sick", assignment=[[1, 2]], config={"min.insync.replicas": "2"})
    create_topics(cluster, "healthy", assignment=[[1]])
    cluster.until_in_sync("sick")
    cluster.node(2).stop()
    rest, body = Rest(cluster.node(1)), bytes(MIB // 2)
    with contextlib.ExitStack() as stack:
        senders = [stack.enter_context(rest.send("POST", "/topics/sick/raw", {"Content-Length": str(len(body))}, body)) for _ in range(20)]
        [first, *_] = until("a sender gets a response", lambda: select.select(senders, [], [], 0)[0])
        assert error_code(read_response(first)) == 50003
        ok(rest.post("/topics/healthy/raw", body))


def test_stalled_senders_yield_their_memory(rest, topic):
    path = f"/topics/{topic()}/raw"
    with contextlib.ExitStack() as stack:
        senders = [stack.enter_context(rest.send("POST", path, {"Content-Length": str(BODY)}, bytes(BODY - 1))) for _ in range(8)]
        began = time.monotonic()
        until("a sender is evicted", lambda: ok(rest.post(path, bytes(BODY))) and select.select(senders, [], [], 0)[0])
        assert time.monotonic() - began < 9, "sooner than the timeout of a body"
        assert error_code(read_response(select.select(senders, [], [], 0)[0][0])) == 408


@pytest.mark.long
def test_a_stream_has_at_most_1000_partitions(rest, topic):
    events = topic(partitions=1001)
    assert error_code(rest.get(f"/topics/{events}/stream")) == 422
    with rest.stream(f"{events}/partitions/1000") as stream:
        assert stream.first_id()


@pytest.mark.long
def test_the_share_group_memberships_are_limited(new_broker):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    node = new_broker("rest-members", FAST_QUEUES, start=False)
    enable_http(node)
    enable_rest(node)
    node.start()
    create_coordinator_topics(node)
    create_topics(node, "jobs")
    rest = Rest(node)
    with contextlib.ExitStack() as workers:
        for it in range(1000):
            workers.enter_context(rest.send("POST", f"/queues/group-{it}/jobs/receive?timeout=30000", {"Content-Length": "0"}))
        until_waiting(node, 1000)
        rejected = rest.receive("another/jobs")
        assert error_code(rejected) == 503 and "limit of 1000 queues" in rejected.text
    until("the idle members leave", lambda: rest.receive("another/jobs").status == 200)


@pytest.mark.long
def test_idle_connections_are_closed_for_new_ones_and_after_75_seconds(rest):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with contextlib.ExitStack() as stack:
        def idle():
            connection = stack.enter_context(rest.send("GET", "/brokers"))
            ok(read_response(connection))
            return connection

        began = time.monotonic()
        connections = [idle() for _ in range(4096 + WAITING + 1)]
        last_used = time.monotonic()
        assert is_closed(connections[0]) and time.monotonic() - began < 70
        assert is_closed(connections[-1]) and time.monotonic() - last_used > 74
