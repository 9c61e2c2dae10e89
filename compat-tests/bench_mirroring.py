"""Measures mirroring from Apache Kafka: against MirrorMaker 2, against its verification, with a long round trip, across a promotion,
and with many partitions.

    python bench_mirroring.py [--parts copy verify delay pause scale] [--runs 3] [--backlog-mb 2000] [--partition-counts 1000 10000]

docs/benchmarks.md describes the method.
"""
import argparse
import json
import multiprocessing
import os
import queue
import signal
import socket
import statistics
import struct
import subprocess
import threading
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import OFFSET_END, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from rig import places, wire
from rig.admin import create_topics
from rig.broker import Broker, free_port, kafka_command
from rig.cluster import Cluster
from rig.process import DIES_WITH_US
from rig.wait import until

MB, MIB = 10**6, 1 << 20
HOST, RECORD_BYTES, TIMEOUT_SECONDS = "127.0.0.1", 1000, 300
# The source has a listener of each name, behind a proxy with this round trip in seconds.
ROUND_TRIPS = {"NEAR": 0.0, "FAR": 0.1}
POLL_SECONDS, WRITE_INTERVAL_SECONDS, STEADY_SECONDS = 0.01, 0.002, 2
PARTITIONS_PER_TOPIC, RECORDS_PER_PARTITION = 100, 10
# The rule of dev/src/bin/dev-tools/bench/warm_up.rs: the last span is compared with the one before, for at most the maximum.
WARM_UP_SPAN_SECONDS, WARM_UP_MAX_SECONDS, WARM_UP_IMPROVEMENT, WARM_UP_ROUND_MB = 30, 300, 0.97, 1000
# The warm-up's records leave the disks within about a second of their deletion.
DELETE_PROMPTLY = {"log.retention.check.interval.ms": 1000, "log.segment.delete.delay.ms": 100, "log.initial.task.delay.ms": 100}
WARM_UP_TOPIC_CONFIG = {"segment.bytes": str(16 * MIB)}
# A part yields the name and the value of each figure.
Figures = Iterator[tuple[str, float]]


class Workload:
    """Topics at the source, with a checksum of each partition's values in order."""

    def __init__(self, source: Broker, name: str, partitions: int, config: dict[str, str] | None = None) -> None:
        self.pattern, self.records = f"{name}-.*", 0
        self.checksums = {(f"{name}-{n // PARTITIONS_PER_TOPIC}", n % PARTITIONS_PER_TOPIC): 0 for n in range(partitions)}
        self.partitions, self.padding = list(self.checksums), os.urandom(RECORD_BYTES - 8)
        self.topics = Counter(topic for topic, _ in self.partitions)
        admin = AdminClient({"bootstrap.servers": source.bootstrap, "log_level": 0})
        # Kafka limits the partitions that one request creates.
        for topic, count in self.topics.items():
            create_topics(source, topic, partitions=count, config=config, admin=admin)

    def send(self, producer: Producer) -> None:
        key, value = self.partitions[self.records % len(self.partitions)], struct.pack(">q", self.records) + self.padding
        while len(producer) > 90_000:
            producer.poll(POLL_SECONDS)
        producer.produce(key[0], value, partition=key[1])
        self.checksums[key] = zlib.crc32(value, self.checksums[key])
        self.records += 1

    def fill(self, source: Broker, records: int) -> None:
        producer = Producer({"bootstrap.servers": source.bootstrap, "batch.size": 128 << 10, "linger.ms": 100, "log_level": 0})
        for topic in self.topics:
            producer.list_topics(topic, TIMEOUT_SECONDS)
        for _ in range(records):
            self.send(producer)
        assert producer.flush(TIMEOUT_SECONDS) == 0 and self.is_stored(source)

    def stored(self, node: Broker) -> int:
        """The sum of the high watermarks, from one ListOffsets v1 request."""
        request = wire.header(wire.LIST_OFFSETS, 1, 1) + struct.pack(">ii", -1, len(self.topics))
        for topic, count in self.topics.items():
            request += wire.string(topic) + struct.pack(">i", count) + b"".join(struct.pack(">iq", index, -1) for index in range(count))
        with wire.Wire(node) as connection:
            response, total = wire.Reader(connection.ask(request)), 0
        for _ in range(response.take("i")):
            response.text()
            # The offset follows the index, the error code and the timestamp. It is -1 after an error.
            total += sum(max(0, response.take("14xq")) for _ in range(response.take("i")))
        return total

    def is_stored(self, node: Broker) -> bool:
        return self.stored(node) >= self.records

    def delete_records(self, node: Broker) -> None:
        admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 0})
        for deletion in admin.delete_records([TopicPartition(topic, index, OFFSET_END) for topic, index in self.partitions]).values():
            deletion.result(TIMEOUT_SECONDS)

    def verify(self, *nodes: Broker) -> None:
        """Fails if a record is missing, duplicated, changed or out of order."""
        found, remaining = dict.fromkeys(self.checksums, 0), self.records
        with closing(Consumer({"bootstrap.servers": nodes[0].bootstrap, "group.id": "verify", "enable.auto.commit": False,
                               "fetch.queue.backoff.ms": 5, "log_level": 0})) as consumer:
            consumer.assign([TopicPartition(topic, index, 0) for topic, index in self.partitions])
            while remaining:
                messages = consumer.consume(min(remaining, 1000), 60)
                assert messages, f"{nodes[0].name} lacks {remaining} records"
                for message in messages:
                    assert not message.error(), message.error()
                    key = (message.topic(), message.partition())
                    found[key] = zlib.crc32(message.value(), found[key])
                remaining -= len(messages)
        assert found == self.checksums and sum(map(self.stored, nodes)) == self.records, f"the copy in {nodes[0].name} differs"


def relay(sender: socket.socket, receiver: socket.socket, delay: float) -> None:
    """Delays one direction of a connection without limiting its bandwidth."""
    chunks: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()

    def deliver() -> None:
        with suppress(OSError):
            while chunk := chunks.get():
                if (wait := chunk[0] - time.perf_counter()) > 0:
                    time.sleep(wait)
                receiver.sendall(chunk[1])
            receiver.shutdown(socket.SHUT_WR)

    receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    threading.Thread(target=deliver, daemon=True).start()
    with suppress(OSError):
        while data := sender.recv(MIB):
            chunks.put((time.perf_counter() + delay, data))
    chunks.put(None)


def proxy(listener: socket.socket, port: int, round_trip: float) -> None:
    while True:
        client, server = listener.accept()[0], socket.create_connection((HOST, port))
        for ends in ((client, server), (server, client)):
            threading.Thread(target=relay, args=(*ends, round_trip / 2), daemon=True).start()


def production_jvm(main_class: str, config: Path) -> list[str]:
    """Replaces the tests' options for a quick start with the optimising compiler and the throughput collector."""
    java, *words = kafka_command("-Xmx2G", main_class, str(config))
    return [java, "-Xms2G", "-XX:+UseParallelGC", *(word for word in words if not word.startswith("-XX:"))]


class Source(Broker):
    """Apache Kafka, with the addresses of its proxies by listener name."""

    def __init__(self, stack: ExitStack) -> None:
        super().__init__("bench-mirror-source", {"socket.send.buffer.bytes": -1, "socket.receive.buffer.bytes": -1, **DELETE_PROMPTLY}, "kafka")
        stack.callback(self.end, keep=False)
        self.proxies = {}
        for name, round_trip in ROUND_TRIPS.items():
            listener, port = stack.enter_context(socket.create_server((HOST, 0))), free_port()
            process = multiprocessing.get_context("spawn").Process(target=proxy, args=(listener, port, round_trip), daemon=True)
            process.start()
            stack.callback(process.kill)
            self.proxies[name] = f"{HOST}:{listener.getsockname()[1]}"
            self.properties["listeners"] += f",{name}://{HOST}:{port}"
            self.properties["advertised.listeners"] += f",{name}://{self.proxies[name]}"
            self.properties["listener.security.protocol.map"] += f",{name}:PLAINTEXT"
        self.write_config()
        self.start(production_jvm("kafka.Kafka", self.config))


def start_target(stack: ExitStack, name: str) -> Broker:
    node = Broker(f"bench-mirror-{name}", {"auto.create.topics.enable": "false", **DELETE_PROMPTLY}, "ottla")
    stack.callback(node.end, keep=False)
    node.start()
    return node


def try_mirror(target: Broker, command: str, *flags: str) -> subprocess.CompletedProcess[str]:
    words = [str(places.OTTLA), "mirror", command, "bench", *flags, "--bootstrap-server", target.bootstrap]
    return subprocess.run(words, capture_output=True, text=True, check=False)


def mirror(target: Broker, command: str, *flags: str) -> None:
    done = try_mirror(target, command, *flags)
    assert done.returncode == 0, done.stdout + done.stderr


def await_promotable(target: Broker) -> None:
    until("the promotion need not wait", lambda: try_mirror(target, "promote", "--dry-run").returncode == 0, TIMEOUT_SECONDS, every=0.25)


def cpu_seconds(pids: list[int]) -> float:
    """The user and system time of these processes."""
    ticks = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13] for pid in pids)
    return sum(int(user) + int(system) for user, system in ticks) / os.sysconf("SC_CLK_TCK")


@dataclass
class Copier:
    target: Broker
    pids: list[int]
    pause: Callable[[], object]
    resume: Callable[[], object]


def built_in(stack: ExitStack, name: str, address: str, workload: Workload) -> Copier:
    target = start_target(stack, name)
    mirror(target, "create", "--source", address, "--topics", workload.pattern)
    return Copier(target, [target.process.pid], partial(mirror, target, "pause"), partial(mirror, target, "resume"))


def mirror_maker(stack: ExitStack, source: Broker, *workloads: Workload) -> Copier:
    target = start_target(stack, "mm2")
    topics = ("", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic.", "config.storage.", "offset.storage.", "status.storage.")
    properties = {
        "clusters": "a,b", "a.bootstrap.servers": source.bootstrap, "b.bootstrap.servers": target.bootstrap, "a->b.enabled": "true",
        "topics": ",".join(workload.pattern for workload in workloads),
        "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
        "b.plugin.discovery": "service_load", **{f"{topic}replication.factor": 1 for topic in topics},
        "tasks.max": len(os.sched_getaffinity(0)), "offset.lag.max": 10_000,
        "emit.heartbeats.enabled": "false", "emit.checkpoints.enabled": "false", "sync.topic.acls.enabled": "false",
        "a.consumer.max.poll.records": 5000, "a.consumer.max.partition.fetch.bytes": 4 * MIB, "a.consumer.receive.buffer.bytes": -1,
        "b.producer.batch.size": 512 << 10, "b.producer.linger.ms": 20, "b.producer.buffer.memory": 128 * MIB,
        "b.producer.max.request.size": 8 * MIB, "b.producer.send.buffer.bytes": -1,
        "b.producer.enable.idempotence": "true", "b.producer.max.in.flight.requests.per.connection": 5,
        # The worker must not leave its group or drop its fetches while it is suspended.
        **dict.fromkeys(("b.session.timeout.ms", "b.rebalance.timeout.ms", "a.consumer.request.timeout.ms"), 1000 * TIMEOUT_SECONDS),
    }
    config = target.dir / "mm2.properties"
    config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    with (places.RUN / "bench-mirror-mm2.log").open("w") as log:
        command = [*DIES_WITH_US, *production_jvm("org.apache.kafka.connect.mirror.MirrorMaker", config)]
        worker = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
    stack.callback(worker.kill)
    return Copier(target, [target.process.pid, worker.pid], partial(worker.send_signal, signal.SIGSTOP), partial(worker.send_signal, signal.SIGCONT))


def copy_backlog(copier: Copier, workload: Workload) -> dict[str, float]:
    os.sync()
    before, cpu = workload.stored(copier.target), cpu_seconds(copier.pids)
    resumed = started = time.perf_counter()
    with ThreadPoolExecutor(1) as pool:
        resuming = pool.submit(copier.resume)
        while (stored := workload.stored(copier.target)) < workload.records:
            if stored == before:
                started = time.perf_counter()
            assert time.perf_counter() - resumed < TIMEOUT_SECONDS, f"{copier.target.name} has {stored} of {workload.records} records"
            time.sleep(POLL_SECONDS)
        ended, cpu = time.perf_counter(), cpu_seconds(copier.pids) - cpu
        resuming.result()
    copier.pause()
    megabytes = (workload.records - before) * RECORD_BYTES / MB
    return {"MB/s": megabytes / (ended - started), "MB/s from the resume": megabytes / (ended - resumed), "CPU s/GB": 1000 * cpu / megabytes}


class Round(NamedTuple):
    seconds: float
    # The seconds and the CPU seconds per amount of data.
    costs: tuple[float, float]


def is_flat(rounds: list[Round]) -> bool:
    """Whether neither cost has a lower median in the last span than in the span before."""
    remaining, medians = list(rounds), []
    for _ in range(2):
        span: list[Round] = []
        while sum(each.seconds for each in span) < WARM_UP_SPAN_SECONDS:
            if not remaining:
                return False
            span.append(remaining.pop())
        medians.append([statistics.median(each.costs[cost] for each in span) for cost in range(2)])
    return all(last >= before * WARM_UP_IMPROVEMENT for last, before in zip(*medians, strict=True))


def warm_up(source: Broker, copier: Copier, workload: Workload, round_mb: int, fixed_seconds: float | None) -> Figures:
    """Has the copier copy and delete one backlog after another, until its rate is flat or for a fixed time."""
    workload.fill(source, len(workload.partitions))
    until("the copier has started", partial(workload.is_stored, copier.target), TIMEOUT_SECONDS)
    copier.pause()
    rounds: list[Round] = []
    limit = WARM_UP_MAX_SECONDS if fixed_seconds is None else fixed_seconds
    while (seconds := sum(each.seconds for each in rounds)) < limit and not (fixed_seconds is None and is_flat(rounds)):
        workload.fill(source, round_mb * MB // RECORD_BYTES)
        result = copy_backlog(copier, workload)
        rounds.append(Round(round_mb / result["MB/s"], (1 / result["MB/s"], result["CPU s/GB"])))
        for node in (source, copier.target):
            workload.delete_records(node)
    copier.resume()
    yield "warm-up, s", seconds
    yield "warm-up became flat", is_flat(rounds)


def compare(source: Broker, workload: Workload, copiers: dict[str, Copier], warm_up_mb: int, backlog_mb: int) -> Figures:
    """Has each copier in turn copy the same backlog, and relates the last one to the others."""
    workload.fill(source, warm_up_mb * MB // RECORD_BYTES)
    for name, copier in copiers.items():
        until(f"{name} has copied the warm-up", partial(workload.is_stored, copier.target), TIMEOUT_SECONDS)
        copier.pause()
    workload.fill(source, backlog_mb * MB // RECORD_BYTES)
    results = {name: copy_backlog(copier, workload) for name, copier in copiers.items()}
    for name, copier in copiers.items():
        workload.verify(copier.target)
        yield from ((f"{name}, {unit}", value) for unit, value in results[name].items())
    yield from ratios(results)


def ratios(results: dict[str, dict[str, float]]) -> Figures:
    *others, last = results
    for other in others:
        yield from ((f"{last} / {other}, ratio of {unit}", results[last][unit] / value) for unit, value in results[other].items() if value)


def measure_copy(stack: ExitStack, source: Source, args: argparse.Namespace) -> Figures:
    workload = Workload(source, "copy", args.partitions)
    scratch = Workload(source, "warm", args.partitions, WARM_UP_TOPIC_CONFIG)
    worker = mirror_maker(stack, source, workload, scratch)
    yield from warm_up(source, worker, scratch, min(args.backlog_mb, WARM_UP_ROUND_MB), args.warmup)
    copiers = {"MirrorMaker 2": worker, "built-in": built_in(stack, "direct", source.bootstrap, workload)}
    yield from compare(source, workload, copiers, args.backlog_mb, args.backlog_mb)


def time_verify(target: Broker, *flags: str) -> tuple[float, int]:
    """The seconds of a verification that passes, and the bytes that it read from the source."""
    started = time.perf_counter()
    done = try_mirror(target, "verify", "--throttle", "none", "--json", *flags)
    assert done.returncode == 0, done.stdout + done.stderr
    return time.perf_counter() - started, json.loads(done.stdout)["source_bytes"]


def measure_verify(stack: ExitStack, source: Source, args: argparse.Namespace) -> Figures:
    workload = Workload(source, "verify", args.partitions)
    copier = built_in(stack, "verify", source.bootstrap, workload)
    copier.pause()
    workload.fill(source, args.backlog_mb * MB // RECORD_BYTES)
    copy_rate = copy_backlog(copier, workload)["MB/s"]
    yield "copy, MB/s", copy_rate
    for name, flags in {"verify": (), "verify --source": ("--source", source.bootstrap)}.items():
        seconds, read = time_verify(copier.target, *flags)
        assert read >= args.backlog_mb * MB, f"{name} read only {read} bytes"
        yield f"{name}, MB/s", args.backlog_mb / seconds
        yield f"{name} / copy, ratio of MB/s", args.backlog_mb / seconds / copy_rate
    seconds, read = time_verify(copier.target, "--quick")
    yield "verify --quick, s", seconds
    yield "verify --quick, MB from the source", read / MB


def measure_delay(stack: ExitStack, source: Source, args: argparse.Namespace) -> Figures:
    workload = Workload(source, "delay", args.partitions)
    copiers = {f"{1000 * ROUND_TRIPS[name]:.0f} ms": built_in(stack, name, address, workload) for name, address in source.proxies.items()}
    yield from compare(source, workload, copiers, args.backlog_mb // 10, args.backlog_mb)


def measure_pause(stack: ExitStack, source: Source, args: argparse.Namespace) -> Figures:
    workload, cluster = Workload(source, "pause", args.partitions), Cluster("bench-mirror-pause", kind="ottla")
    stack.callback(cluster.end, keep=False)
    cluster.start()
    target = cluster.node(1)
    mirror(target, "create", "--source", source.bootstrap, "--topics", workload.pattern)
    cluster.until_in_sync(*workload.topics)
    mirror(target, "forward")
    await_promotable(target)
    acknowledged: dict[object, list[float]] = defaultdict(list)

    def on_delivery(error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        acknowledged[message.topic(), message.partition()].append(time.perf_counter())

    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "on_delivery": on_delivery, "log_level": 0})

    def write_during(action: Callable[[], object]) -> float:
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(action)
            while not running.done():
                workload.send(producer)
                time.sleep(WRITE_INTERVAL_SECONDS)
                producer.poll(0)
            running.result()
        return time.perf_counter()

    steady = write_during(partial(until, "every partition accepts writes", lambda: len(acknowledged) == args.partitions))
    promoting = write_during(partial(time.sleep, STEADY_SECONDS))
    write_during(partial(mirror, target, "promote", "--yes"))
    write_during(partial(time.sleep, STEADY_SECONDS))
    assert producer.flush(TIMEOUT_SECONDS) == 0
    assert 0 < workload.stored(source) < workload.records, "the writes did not span the promotion"
    workload.verify(*cluster.nodes)
    gaps = [(end, 1000 * (end - start)) for times in acknowledged.values() for start, end in pairwise(times)]
    yield "longest gap while forwarding, ms", max(gap for end, gap in gaps if steady < end <= promoting)
    yield "longest gap across the promotion, ms", max(gap for end, gap in gaps if end > promoting)


def copy_and_promote(target: Broker, source: Broker, workload: Workload) -> dict[str, float]:
    os.sync()
    started = time.perf_counter()
    mirror(target, "create", "--source", source.bootstrap, "--topics", workload.pattern)
    until("all partitions are copied", partial(workload.is_stored, target), TIMEOUT_SECONDS)
    copy_seconds = time.perf_counter() - started
    await_promotable(target)
    quick_seconds, _ = time_verify(target, "--quick")
    started = time.perf_counter()
    mirror(target, "promote", "--yes")
    result = {"s to copy": copy_seconds, "s to verify --quick": quick_seconds, "s to promote": time.perf_counter() - started,
              "peak MiB": target.rss("VmHWM") / MIB}
    workload.verify(target)
    return result


def measure_scale(stack: ExitStack, source: Source, args: argparse.Namespace) -> Figures:
    results = {}
    for count in args.partition_counts:
        name, workload = f"{count} partitions", Workload(source, f"scale{count}", count)
        workload.fill(source, count * RECORDS_PER_PARTITION)
        target = start_target(stack, str(count))
        results[name] = copy_and_promote(target, source, workload)
        target.kill()
        yield from ((f"{name}, {unit}", value) for unit, value in results[name].items())
    yield from ratios(results)


PARTS = {"copy": measure_copy, "verify": measure_verify, "delay": measure_delay, "pause": measure_pause, "scale": measure_scale}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=list(PARTS))
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--backlog-mb", type=int, default=2000, help="for copy, verify and delay")
    parser.add_argument("--warmup", type=float, help="for copy: the seconds of MirrorMaker 2's warm-up (default: until its rate is flat)")
    parser.add_argument("--partitions", type=int, default=16, help="for all parts but scale")
    parser.add_argument("--partition-counts", type=int, nargs="+", default=[1000, 10_000], help="for scale")
    args = parser.parse_args()
    if why := places.missing("java"):
        parser.error(why)
    figures = defaultdict(list)
    for run in range(1, args.runs + 1):
        with ExitStack() as run_stack:
            source = Source(run_stack)
            for part in (part for part in PARTS if part in args.parts):
                with ExitStack() as stack:
                    for name, value in PARTS[part](stack, source, args):
                        print(f"run {run}, {part}: {name}: {value:.2f}", flush=True)
                        figures[f"{part}: {name}"].append(value)
    if args.runs > 1:
        for name, values in figures.items():
            print(f"median, {name}: {statistics.median(values):.2f} ({min(values):.2f}-{max(values):.2f})")


if __name__ == "__main__":
    main()
