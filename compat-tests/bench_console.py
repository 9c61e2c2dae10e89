"""Measures the console on one node: what it costs while it is not opened, and its list pages with many topics and groups.

    python bench_console.py [--topics 10000] [--groups 15000] [--runs 11] [--idle-seconds 60]

The exit status is 1 if the median of a page exceeds 300 ms.
"""
import argparse
import pathlib
import statistics
import struct
import sys
import time
from collections.abc import Iterator

from confluent_kafka.admin import AdminClient, NewTopic
from rig import wire
from rig.broker import Broker
from rig.prometheus import enable_http, node_get
from rig.wait import until

PAGE_MS_MAX = 300
OFFSET_COMMIT, FIND_COORDINATOR = 8, 10
BATCH = 500
# Every group lags behind in one of these topics.
READ_TOPICS_MAX = 1000


def new_node(name: str, properties: dict[str, object]) -> Broker:
    node = Broker(name, {"offsets.topic.num.partitions": 50, **properties})
    enable_http(node)
    node.properties["metrics.consumer.lag.interval.ms"] = None
    node.write_config()
    return node


def cpu_ms(node: Broker) -> float:
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
    return sum(int((thread / "schedstat").read_text().split()[0]) for thread in threads) / 1e6


def measure_idle(seconds: float) -> None:
    nodes = {state: new_node(f"bench-console-{state}", {"http.console.enable": value}) for state, value in [("on", "true"), ("off", "false")]}
    try:
        for node in nodes.values():
            node.start()
        # The threads that the start used exit after 10 s, and take their CPU time with them.
        time.sleep(min(seconds, 15))
        before = {state: cpu_ms(node) for state, node in nodes.items()}
        time.sleep(seconds)
        for state, node in nodes.items():
            print(f"idle node, console {state}: {(cpu_ms(node) - before[state]) / seconds:.2f} ms of CPU time a second, {node.rss() / (1 << 20):.1f} MiB")
    finally:
        for node in nodes.values():
            node.end(False)


def batches(count: int) -> Iterator[range]:
    return (range(start, min(start + BATCH, count)) for start in range(0, count, BATCH))


def topic_name(number: int) -> str:
    return f"orders-of-region-{number:05}"


def offset_commit(group: str, topic: str) -> bytes:
    """Version 2, from outside the group, of offset 1 in partition 0."""
    partitions = struct.pack(">iiq", 1, 0, 1) + wire.string("")
    member = struct.pack(">i", -1) + wire.string("")
    return bytes(wire.header(OFFSET_COMMIT, 2, 1) + wire.string(group) + member + struct.pack(">qi", -1, 1) + wire.string(topic) + partitions)


def populate(node: Broker, topics: int, groups: int) -> None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    for batch in batches(topics):
        for created in admin.create_topics([NewTopic(topic_name(n), 1, 1) for n in batch], operation_timeout=300, request_timeout=300).values():
            created.result()
    read_topics = min(topics, READ_TOPICS_MAX)
    with wire.Wire(node) as connection:
        for n in range(read_topics):
            request = wire.produce(1, topic_name(n), wire.values_batch([b"x"] * (2 + n % 20)))
            until("the topic takes records", lambda request=request: wire.produce_answer(connection.ask(request))[0] == wire.NO_ERROR)
        connection.ask(wire.header(FIND_COORDINATOR, 0, 1) + wire.string("creates-the-offsets-topic"))
        for batch in batches(groups):
            pending = [offset_commit(f"billing-service-{n:05}", topic_name(n % read_topics)) for n in batch]

            def commit(pending: list[bytes] = pending) -> bool:
                for request in pending:
                    connection.send(request)
                pending[:] = [request for request in pending if connection.receive()[-2:] != b"\0\0"]
                return not pending

            until("the offsets are committed", commit, 300)


def measure_pages(node: Broker, topics: int, groups: int, runs: int) -> bool:
    """Each page must contain a text that shows that it is complete."""
    last_topic, last_group = topic_name(topics - 1), f"billing-service-{groups - 1:05}"
    pages = {
        "": f"<dd>{groups:,}</dd>",
        "/topics": topic_name(0),
        f"/topics?page={topics}": last_topic,
        f"/topics?q={last_topic[-8:]}": last_topic,
        "/topics/deleted": "No deleted topic",
        f"/topic?topic={topic_name(0)}": "In sync",
        f"/topic/groups?topic={topic_name(0)}": "billing-service-00000",
        "/groups": "billing-service-00000",
        f"/groups?page={-(-groups // 50)}": last_group,
        "/groups?order=lag": "billing-service-",
        f"/groups?order=lag&page={-(-groups // 50)}": "billing-service-",
        f"/groups?q={last_group[-8:]}": last_group,
        "/transactions": "No transactional id",
        "/clients": "Connections",
        "/acls": "no authorizer",
        "/users": "no SCRAM users",
        "/quotas": "no quotas",
        "/counters": "lag_records",
    }
    medians = []
    for path, expected in pages.items():
        times = []
        for _ in range(runs):
            started = time.perf_counter()
            response = node_get(node, f"/console{path}")
            times.append(1000 * (time.perf_counter() - started))
            assert response.status == 200 and expected.encode() in response.body and b"Cannot show" not in response.body, path
        medians.append(statistics.median(times))
        print(f"/console{path}: median {medians[-1]:.0f} ms, worst {max(times):.0f} ms")
    return max(medians) <= PAGE_MS_MAX


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=10_000)
    parser.add_argument("--groups", type=int, default=15_000)
    parser.add_argument("--runs", type=int, default=11)
    parser.add_argument("--idle-seconds", type=float, default=60, help="0 skips the comparison of idle nodes")
    options = parser.parse_args()
    if options.idle_seconds:
        measure_idle(options.idle_seconds)
    node = new_node("bench-console", {})
    try:
        node.start()
        populate(node, options.topics, options.groups)
        print(f"{options.topics} topics and {options.groups} groups, {options.runs} requests for each page")
        return 0 if measure_pages(node, options.topics, options.groups, options.runs) else 1
    finally:
        node.end(False)


if __name__ == "__main__":
    sys.exit(main())
