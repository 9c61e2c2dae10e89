"""Measures a cold scan of remote data on one node with MinIO on loopback: its throughput, its effect on tail readers, and its memory.

    python bench_tiered_storage.py [--cache-mib 64] [--rounds 3]
"""
import argparse
import multiprocessing
import os
import re
import statistics
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

from rig import places, wire
from rig.admin import create_topics
from rig.broker import Broker
from rig.remote_storage import EARLIEST_LOCAL, LATEST, Minio, S3Object, list_offset
from rig.wait import until

MIB = 1 << 20
BUCKET, HISTORY = "bench", "history"
# Each tail topic is named after its `acks.all.durability`.
TAILS = ("fsync", "replicated")
RANGE_BYTES = 4 * MIB
# The broker downloads this many chunks ahead of a sequential reader.
READ_AHEAD = 4
TAIL_INTERVAL_SECONDS, TAIL_SECONDS = 0.002, 1.5
# A transfer returns the number of bytes that it has received.
Transfer = Callable[[], int]


def fill(node: Broker, segment_bytes: int, segments: int) -> int:
    """Writes so many full segments, waits until they are in remote storage only, and returns the local log start offset."""
    create_topics(node, HISTORY, config={"remote.storage.enable": "true", "segment.bytes": str(segment_bytes), "local.retention.bytes": "1"})
    batch = wire.values_batch([os.urandom(1000) for _ in range(128)])
    with wire.Wire(node) as connection:
        for _ in range(segments * (segment_bytes // len(batch)) + 1):
            error, last_base = wire.produce_answer(connection.ask(wire.produce(1, HISTORY, batch)))
            assert error == wire.NO_ERROR, error
    until("the segments are in remote storage only", lambda: list_offset(node, HISTORY, EARLIEST_LOCAL) >= last_base, 300)
    return list_offset(node, HISTORY, EARLIEST_LOCAL)


def receive_into(connection: wire.Wire, buffer: memoryview) -> memoryview:
    """Receives a response without allocating, so that the client is not the bottleneck."""
    size, received = struct.unpack(">i", connection.exactly(4))[0], 0
    while received < size:
        count = connection.socket.recv_into(buffer[received:size])
        assert count, "the broker closed the connection"
        received += count
    return buffer[:size]


def fetched_records(response: memoryview, topic: str) -> memoryview:
    """The records of the only partition in a Fetch v4 response."""
    partition = 4 + 4 + 4 + 2 + len(topic) + 4
    _index, error, _high_watermark, _last_stable, aborted, size = struct.unpack_from(">ihqqii", response, partition)
    assert error == wire.NO_ERROR and aborted <= 0, (error, aborted)
    return response[len(response) - size:]


def scan(node: Broker, end: int, fetch_bytes: int) -> int:
    """Fetches the offsets below `end` on one connection with one request in flight, as a consumer does."""
    buffer, offset, total = memoryview(bytearray(fetch_bytes + MIB)), 0, 0
    with wire.Wire(node) as connection:
        while offset < end:
            connection.send(wire.fetch(1, HISTORY, offset, fetch_bytes))
            records = fetched_records(receive_into(connection, buffer), HISTORY)
            while len(records) >= 27 and offset < end:
                base, length, last_delta = struct.unpack_from(">qi11xi", records)
                if len(records) < 12 + length:
                    break
                assert base == offset, (base, offset)
                offset, total, records = base + last_delta + 1, total + 12 + length, records[12 + length:]
    return total


def download(minio: Minio, objects: list[S3Object], connections: int) -> int:
    """Downloads the objects in ranges and discards them."""
    ranges = [(f"/{BUCKET}/{it.key}", start, min(start + RANGE_BYTES, it.size)) for it in objects for start in range(0, it.size, RANGE_BYTES)]

    def download_share(number: int) -> int:
        buffer, total = bytearray(RANGE_BYTES), 0
        with closing(minio.connect()) as connection:
            for path, start, end in ranges[number::connections]:
                connection.request("GET", path, headers=minio.signed_headers("GET", path) | {"range": f"bytes={start}-{end - 1}"})
                response = connection.getresponse()
                assert response.status == 206, response.status
                total += response.readinto(buffer)
        return total

    with ThreadPoolExecutor(connections) as pool:
        return sum(pool.map(download_share, range(connections)))


def mib_per_second(transfer: Transfer, expected_bytes: int) -> float:
    started = time.perf_counter()
    received = transfer()
    seconds = time.perf_counter() - started
    assert received == expected_bytes, (received, expected_bytes)
    return received / MIB / seconds


def tail_latencies_ms(node: Broker, topic: str) -> list[float]:
    """The times from sending a record until a waiting fetch returns it."""
    latencies, offset = [], list_offset(node, topic, LATEST)
    request = wire.produce(1, topic, wire.values_batch([bytes(100)]))
    with wire.Wire(node) as producer, wire.Wire(node) as consumer:
        end = time.perf_counter() + TAIL_SECONDS
        while time.perf_counter() < end:
            consumer.send(wire.fetch(1, topic, offset, MIB, 30_000))
            time.sleep(TAIL_INTERVAL_SECONDS)
            started = time.perf_counter()
            producer.send(request)
            response = consumer.receive()
            latencies.append(1000 * (time.perf_counter() - started))
            assert fetched_records(memoryview(response), topic) and wire.produce_answer(producer.receive()) == (wire.NO_ERROR, offset)
            offset += 1
    return latencies


def set_policy(pid: int, policy: int) -> None:
    """Sets the scheduling policy of a process's threads. New threads inherit it."""
    for thread in Path(f"/proc/{pid}/task").iterdir():
        os.sched_setscheduler(int(thread.name), policy, os.sched_param(0))


@contextmanager
def repeating(transfer: Transfer | None, policy: int) -> Iterator[None]:
    """Repeats a transfer in another process, so that it does not share the interpreter lock with the tail reader."""
    if transfer is None:
        yield
        return
    context = multiprocessing.get_context("fork")
    stop = context.Event()

    def repeat() -> None:
        set_policy(os.getpid(), policy)
        while not stop.is_set():
            transfer()

    process = context.Process(target=repeat, daemon=True)
    process.start()
    try:
        yield
    finally:
        stop.set()
        process.join()
    assert process.exitcode == 0


def peak_rss(node: Broker) -> int:
    return 1024 * int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[0])


def measure_throughput(scans: dict[str, Transfer], downloads: dict[str, Transfer], size: int, rounds: int) -> None:
    transfers = downloads | scans
    rates: dict[str, list[float]] = {name: [] for name in transfers}
    for _ in range(rounds):
        for name, transfer in transfers.items():
            rates[name].append(mib_per_second(transfer, size))
    medians = {name: statistics.median(values) for name, values in rates.items()}
    for name, values in rates.items():
        shares = "".join(f"; {medians[name] / medians[other]:.0%} of the {other}" for other in downloads if name in scans)
        print(f"{name}: {medians[name]:.0f} MiB/s ({min(values):.0f}-{max(values):.0f}){shares}")


def measure_tail(node: Broker, topic: str, loads: dict[str, Transfer | None], rounds: int, policy: int) -> None:
    latencies: dict[str, list[float]] = {name: [] for name in loads}
    for _ in range(rounds):
        for name, load in loads.items():
            with repeating(load, policy):
                latencies[name] += tail_latencies_ms(node, topic)
    p99 = {name: statistics.quantiles(values, n=100)[98] for name, values in latencies.items()}
    for name, values in latencies.items():
        print(f"{topic} tail {name}: p50 {statistics.median(values):.2f} ms, p99 {p99[name]:.2f} ms ({p99[name] / p99['alone']:.1f}x), {len(values)} records")


def measure(node: Broker, minio: Minio, cache_bytes: int, rounds: int) -> None:
    for topic in TAILS:
        create_topics(node, topic, config={"acks.all.durability": topic})
    end = fill(node, cache_bytes, 10)
    objects = [it for it in minio.objects(BUCKET) if it.key.endswith(".log")]
    size = sum(it.size for it in objects)
    # A restart releases the memory of the uploads, which the scan could otherwise reuse unnoticed.
    node.stop()
    node.start()
    os.sync()
    until("the broker leads", lambda: all(list_offset(node, topic, LATEST) == 0 for topic in TAILS) and list_offset(node, HISTORY, EARLIEST_LOCAL) == end)
    idle = node.rss()
    print(f"{size / MIB:.0f} MiB in {len(objects)} remote segments, cache of {cache_bytes // MIB} MiB")
    scans: dict[str, Transfer] = {f"scan with {mib} MiB fetches": partial(scan, node, end, mib * MIB) for mib in (1, 4)}
    downloads: dict[str, Transfer] = {f"download on {count} connection(s)": partial(download, minio, objects, count) for count in (1, READ_AHEAD)}
    measure_throughput(scans, downloads, size, rounds)
    loads: dict[str, Transfer | None] = {
        "alone": None,
        "beside the scan": partial(scan, node, end, MIB),
        "beside the download": partial(download, minio, objects, READ_AHEAD),
    }
    # In production, the store and the scanning consumer do not take CPU time from the broker. SCHED_IDLE approximates that.
    for name, policy in (("normal", os.SCHED_OTHER), ("idle", os.SCHED_IDLE)):
        print(f"MinIO and the client of the transfer run at {name} priority")
        set_policy(minio.process.pid, policy)
        for topic in TAILS:
            measure_tail(node, topic, loads, rounds, policy)
    print(f"resident memory: {idle / MIB:.0f} MiB before the scans, peak {(peak_rss(node) - idle) / MIB:.0f} MiB above that")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cache-mib", type=int, default=64, help="remote.storage.cache.bytes; the scan reads ten times as much")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    if why := places.missing("minio"):
        parser.error(why)
    minio = Minio("bench-tiered")
    node = Broker("bench-tiered", minio.properties(f"s3://{BUCKET}") | {"remote.storage.cache.bytes": args.cache_mib * MIB})
    try:
        minio.create_bucket(BUCKET)
        node.start()
        measure(node, minio, args.cache_mib * MIB, args.rounds)
    finally:
        node.end(keep=False)
        minio.end(keep=False)


if __name__ == "__main__":
    main()
