"""Measures what monitoring costs on one node: idle memory, a call of the command line, and a scrape by the number of partitions.

    python bench_monitoring.py [--partitions 10000 100000]
"""
import argparse
import statistics
import subprocess
import time
from collections.abc import Callable

from rig import places, wire
from rig.broker import Broker
from rig.prometheus import enable_http, node_get
from rig.wait import until

PARTITIONS_PER_TOPIC = 1000


def median_ms(runs: int, work: Callable[[], object]) -> float:
    def once() -> float:
        started = time.perf_counter()
        work()
        return 1000 * (time.perf_counter() - started)

    return statistics.median(once() for _ in range(runs))


def create_topic(node: Broker, number: int) -> None:
    with wire.Wire(node) as connection:
        response = connection.ask(wire.create_topic(1, f"orders-of-region-{number:03}", PARTITIONS_PER_TOPIC))
    assert wire.create_topic_answer(response) == wire.NO_ERROR


def measure(node: Broker, sizes: list[int]) -> None:
    until("it is ready", lambda: node_get(node, "/metrics").status == 200)
    anonymous, mapped = (node.rss(field) / (1 << 20) for field in ("RssAnon", "RssFile"))
    print(f"idle node after a scrape: {anonymous:.1f} MiB anonymous, {mapped:.1f} MiB file-backed")
    command = [str(places.OTTLA), "topics", "list", "--bootstrap-server", node.bootstrap]
    print(f"ottla topics list: {median_ms(21, lambda: subprocess.run(command, check=True, capture_output=True)):.1f} ms")
    topics = 0
    for size in sorted(sizes):
        for number in range(topics, size // PARTITIONS_PER_TOPIC):
            create_topic(node, number)
        topics = size // PARTITIONS_PER_TOPIC
        text = node_get(node, "/metrics").body
        assert text.count(b"\nkafka_log_log_size{") == size
        plain = median_ms(7, lambda: node_get(node, "/metrics"))
        gzip = median_ms(7, lambda: node_get(node, "/metrics", {"Accept-Encoding": "gzip"}))
        print(f"scrape of {size} partitions: {plain:.0f} ms for {len(text) / 1e6:.1f} MB, {gzip:.0f} ms with gzip")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, nargs="+", default=[10_000, 100_000])
    sizes = parser.parse_args().partitions
    node = Broker("bench-monitoring")
    enable_http(node)
    try:
        node.start()
        measure(node, sizes)
    finally:
        node.end(False)


if __name__ == "__main__":
    main()
