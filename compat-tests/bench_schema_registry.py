"""Measures the CPU time of record validation, and the time and memory that loading the schema registry takes.

    python bench_schema_registry.py [--parts validation baseline load] [--baseline BINARY] [--cases avro ...] [--runs 8]

docs/benchmarks.md describes the method.
"""
import argparse
import ctypes
import io
import json
import random
import statistics
import struct
import tempfile
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import fastavro
import lz4.frame
from confluent_kafka.admin import AdminClient, NewTopic
from google.protobuf import descriptor_pb2, message_factory
from grpc_tools import protoc

from rig import places, wire
from rig.broker import Broker
from rig.prometheus import enable_http, scraped
from rig.schema_registry import Registry, avro_record, enable_registry
from rig.wait import until

MB, GB, MIB = 10**6, 10**9, 1 << 20
SCHEMA_ID, LZ4, IN_FLIGHT, WARM_UP_ROUNDS, VERSIONS_PER_SUBJECT = 1, 3, 5, 2, 10
IDS = {"confluent.value.schema.validation": "true"}
PAYLOADS = IDS | {"schema.validation.payload.enable": "true"}
# A part yields the name and the value of each figure.
Figures = Iterator[tuple[str, float]]

STATUSES = ["PLACED", "PAID", "SHIPPED"]
WORDS = "blue cotton shirt large steel bottle café wireless charger oak table garden lamp winter jacket Zürich leather case".split()
AVRO_ITEM = avro_record("Item", *({"name": name, "type": kind} for name, kind in
                                  {"sku": "string", "title": "string", "quantity": "int", "price": "double", "gift": "boolean"}.items()))
AVRO = avro_record("Order", *({"name": name, "type": kind} for name, kind in {
    "id": "string", "placed": {"type": "long", "logicalType": "timestamp-millis"}, "email": "string",
    "status": {"type": "enum", "name": "Status", "symbols": STATUSES}, "note": ["null", "string"],
    "items": {"type": "array", "items": AVRO_ITEM}, "labels": {"type": "map", "values": "string"}}.items()), namespace="shop")
PROTOBUF = """syntax = "proto3";
package shop;
message Order {
  string id = 1; int64 placed = 2; string email = 3; Status status = 4; optional string note = 5;
  repeated Item items = 6; map<string, string> labels = 7;
}
message Item { string sku = 1; string title = 2; int32 quantity = 3; double price = 4; bool gift = 5; }
enum Status { PLACED = 0; PAID = 1; SHIPPED = 2; }
"""


def closed_object(**properties: object) -> dict[str, object]:
    return {"type": "object", "properties": properties, "required": list(properties), "additionalProperties": False}


STRING = {"type": "string"}
JSON_ITEM = closed_object(sku=STRING | {"pattern": "^SKU-[0-9]+$"}, title=STRING, quantity={"type": "integer", "minimum": 1},
                          price={"type": "number"}, gift={"type": "boolean"})
JSON = closed_object(id=STRING, placed={"type": "integer"}, email=STRING, status={"enum": STATUSES}, note={"type": ["null", "string"]},
                     items={"type": "array", "items": JSON_ITEM}, labels={"type": "object", "additionalProperties": STRING})
SCHEMAS = {"AVRO": json.dumps(AVRO), "PROTOBUF": PROTOBUF, "JSON": json.dumps(JSON)}
PARSED_AVRO = fastavro.parse_schema(AVRO)


@dataclass(frozen=True)
class Case:
    schema_type: str
    # The mean number of items in an order, which determines its size.
    items: int
    records_per_request: int = 64
    requests_per_turn: int = 64
    codec: int = 0
    headers: tuple[tuple[bytes, bytes], ...] = ()


CASES = {
    "avro": Case("AVRO", 16), "protobuf": Case("PROTOBUF", 14), "json": Case("JSON", 7), "lz4": Case("AVRO", 16, codec=LZ4),
    "small": Case("AVRO", 0, 640), "large-batch": Case("AVRO", 16, 512, 8), "single": Case("AVRO", 16, 1, 256),
    "headers": Case("AVRO", 16, headers=((b"traceparent", b"0" * 55), (b"source", b"checkout"), (b"event-type", b"order-placed"))),
}
# A topic without validation treats all formats alike.
BASELINE_CASES = ("avro", "small", "single")


def random_order(rng: random.Random, items: int) -> dict[str, Any]:
    def words(most: int) -> str:
        return " ".join(rng.choices(WORDS, k=rng.randint(1, most)))

    return {
        "id": str(uuid.UUID(int=rng.getrandbits(128))), "placed": 1_700_000_000_000 + rng.getrandbits(32),
        "email": f"user{rng.getrandbits(24)}@example.com", "status": rng.choice(STATUSES), "note": rng.choice([None, words(12)]),
        "items": [{"sku": f"SKU-{rng.getrandbits(24)}", "title": words(8), "quantity": rng.randint(1, 100), "price": rng.randint(1, 99_999) / 100,
                   "gift": rng.random() < 0.2} for _ in range(items + rng.randint(-(items // 2), items // 2))],
        "labels": {words(1): words(2) for _ in range(rng.randint(0, min(items, 6)))},
    }


@cache
def protobuf_order() -> Any:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "order.proto").write_text(PROTOBUF)
        assert protoc.main(["protoc", f"-I{directory}", f"-o{directory}/set", "order.proto"]) == 0
        files = descriptor_pb2.FileDescriptorSet.FromString(Path(directory, "set").read_bytes()).file
    return message_factory.GetMessages(files)["shop.Order"]


def serialize(schema_type: str, order: dict[str, Any]) -> bytes:
    out = io.BytesIO()
    out.write(struct.pack(">bi", 0, SCHEMA_ID))
    if schema_type == "AVRO":
        fastavro.schemaless_writer(out, PARSED_AVRO, order)
    elif schema_type == "PROTOBUF":
        out.write(b"\0" + protobuf_order()(**order).SerializeToString())
    else:
        out.write(compact(order).encode())
    return out.getvalue()


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def record(delta: int, value: bytes, case: Case) -> bytes:
    def sized(data: bytes) -> bytes:
        return wire.varint(len(data)) + data

    headers = wire.varint(len(case.headers)) + b"".join(sized(key) + sized(text) for key, text in case.headers)
    return sized(bytes(2) + wire.varint(delta) + wire.varint(-1) + sized(value) + headers)


class Workload:
    """The batches of one turn. No two records in them are equal."""

    def __init__(self, case: Case) -> None:
        self.schema_type, self.records, self.value_bytes = case.schema_type, case.requests_per_turn * case.records_per_request, 0
        self.batches, rng = [], random.Random(1)
        for _ in range(case.requests_per_turn):
            values = [serialize(case.schema_type, random_order(rng, case.items)) for _ in range(case.records_per_request)]
            records = b"".join(record(delta, value, case) for delta, value in enumerate(values))
            if case.codec == LZ4:
                records = lz4.frame.compress(records, block_linked=False, store_size=False)
            self.batches.append(wire.batch(records, len(values), case.codec))
            self.value_bytes += sum(map(len, values))
        self.truncated_value = values[0][:-1]


@cache
def workload_of(name: str) -> Workload:
    workload = Workload(CASES[name])
    print(f"{name}: a turn has {workload.records} values of {workload.value_bytes // workload.records} bytes on average", flush=True)
    return workload


def cpu_seconds(node: Broker) -> float:
    """The user and system time of all the node's threads. /proc would count it in ticks of 10 ms."""
    clock = ctypes.c_int()
    assert ctypes.CDLL(None).clock_getcpuclockid(node.process.pid, ctypes.byref(clock)) == 0
    return time.clock_gettime(clock.value)


def start_node(stack: ExitStack, baseline: Path | None = None) -> Broker:
    node = Broker("bench-schemas-baseline" if baseline else "bench-schemas", kind="ottla")
    stack.callback(node.end, keep=False)
    node.program = baseline.resolve() if baseline else places.OTTLA
    enable_http(node)
    if not baseline:
        enable_registry(node)
    node.start()
    return node


def create_topic(node: Broker, name: str, config: dict[str, str]) -> None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 0})
    admin.create_topics([NewTopic(name, 1, 1, config=config)])[name].result(60)
    with wire.Wire(node) as connection:
        until(f"{name} has a leader", lambda: wire.list_offsets_answer(connection.ask(wire.list_offsets(1, name)))[0] == wire.NO_ERROR)


class Topic:
    """A topic, with its produce requests and the CPU time of each turn."""

    def __init__(self, stack: ExitStack, node: Broker, name: str, config: dict[str, str], workload: Workload) -> None:
        self.node, self.name, self.config, self.workload = node, name, config, workload
        create_topic(node, name, config)
        if "schema.registry.listener" in node.properties:
            assert Registry(node).register(f"{name}-value", SCHEMAS[workload.schema_type], schemaType=workload.schema_type) == SCHEMA_ID
        self.connection = stack.enter_context(wire.Wire(node))
        requests = [wire.framed(wire.produce(1, name, batch, acks=1)) for batch in workload.batches]
        windows = [requests[at:at + IN_FLIGHT] for at in range(0, len(requests), IN_FLIGHT)]
        self.windows = [(b"".join(window), len(window)) for window in windows]
        self.turns: list[float] = []

    def take_turn(self) -> None:
        before = cpu_seconds(self.node)
        for requests, count in self.windows:
            self.connection.socket.sendall(requests)
            for _ in range(count):
                error, _ = wire.produce_answer(self.connection.receive())
                assert error == wire.NO_ERROR, f"a produce request to {self.name} failed with error {error}"
        # The clock of another process includes a thread's latest time slice only once the thread sleeps.
        time.sleep(0.001)
        self.turns.append(cpu_seconds(self.node) - before)

    def verify(self) -> None:
        """Fails unless the broker has checked every record, as deeply as the topic's settings say."""
        valid = sum(scraped(self.node, "ottla_schema_validation_records_total", topic=self.name, result="valid"))
        assert valid == (len(self.turns) * self.workload.records if self.config else 0), f"{self.name} has {valid} validated records"
        for value, is_rejected in ((b"no schema id", bool(self.config)), (self.workload.truncated_value, self.config == PAYLOADS)):
            error, _ = wire.produce_answer(self.connection.ask(wire.produce(1, self.name, wire.values_batch([value]), acks=1)))
            assert error == (wire.INVALID_RECORD if is_rejected else wire.NO_ERROR), f"{self.name} returned error {error} for a bad record"


def compare(case: str, topics: list[Topic], rounds: int) -> Figures:
    """Gives each topic one turn in each round, and relates the others to the first topic's turn in the same round."""
    for _ in range(WARM_UP_ROUNDS + rounds):
        for topic in random.sample(topics, len(topics)):
            topic.take_turn()
    for topic in topics:
        topic.verify()
        name, size = f"{case}, {topic.name}", topic.workload.value_bytes
        pairs = list(zip(topic.turns, topics[0].turns, strict=True))[WARM_UP_ROUNDS:]
        seconds = statistics.median(own for own, _ in pairs)
        yield f"{name}, CPU s/GB", seconds * GB / size
        if topic.config == PAYLOADS:
            yield f"{name}, MB/s per core", size / MB / seconds
        elif topic is not topics[0]:
            yield f"{name}, % more CPU", 100 * statistics.median(own / first - 1 for own, first in pairs)


def measure_validation(args: argparse.Namespace) -> Figures:
    configs = {"unvalidated": {}, "control": {}, "id-check": IDS, "payload-check": PAYLOADS}
    for case in args.cases or CASES:
        with ExitStack() as stack:
            node = start_node(stack)
            yield from compare(case, [Topic(stack, node, name, config, workload_of(case)) for name, config in configs.items()], args.rounds)


def measure_baseline(args: argparse.Namespace) -> Figures:
    for case in args.cases or BASELINE_CASES:
        with ExitStack() as stack:
            builds = random.sample([("that-build", args.baseline), ("this-build", None)], 2)
            topics = {name: Topic(stack, start_node(stack, binary), name, {}, workload_of(case)) for name, binary in builds}
            yield from compare(case, [topics["that-build"], topics["this-build"]], args.rounds)


def stored_version(index: int) -> dict[str, Any]:
    """A value in `_schemas`. Each subject has its own namespace, and each version adds a field."""
    subject, earlier = divmod(index, VERSIONS_PER_SUBJECT)
    added = [{"name": f"extra{n}", "type": ["null", "string"], "doc": "Set by the checkout service.", "default": None} for n in range(earlier)]
    schema = AVRO | {"namespace": f"shop.team{subject}", "fields": AVRO["fields"] + added}
    return {"subject": f"orders-{subject}-value", "version": earlier + 1, "id": index + 1, "schema": compact(schema), "deleted": False}


@cache
def version_request(index: int) -> bytes:
    """A registry writes each version in a batch of its own."""
    value = stored_version(index)
    key = {"keytype": "SCHEMA", "subject": value["subject"], "version": value["version"], "magic": 1}
    return wire.framed(wire.produce(1, "_schemas", wire.batch(wire.record(0, compact(value).encode(), compact(key).encode()), 1), acks=1))


def load(node: Broker, count: int) -> dict[str, float]:
    create_topic(node, "_schemas", {"cleanup.policy": "compact"})
    with wire.Wire(node) as connection:
        for start in range(0, count, 200):
            indexes = range(start, min(count, start + 200))
            connection.socket.sendall(b"".join(map(version_request, indexes)))
            assert all(wire.produce_answer(connection.receive()) == (wire.NO_ERROR, index) for index in indexes)
    assert node.stop()[0] == 0
    node.start()
    registry, memory, cpu, started = Registry(node), node.rss("RssAnon"), cpu_seconds(node), time.perf_counter()
    last = registry.get(f"/schemas/ids/{count}")
    result = {"s": time.perf_counter() - started, "CPU s": cpu_seconds(node) - cpu, "MiB added": (node.rss("RssAnon") - memory) / MIB}
    assert last["schema"] == stored_version(count - 1)["schema"] and scraped(node, "ottla_schema_registry_versions") == [count]
    return result


def measure_load(args: argparse.Namespace) -> Figures:
    for count in args.version_counts:
        with ExitStack() as stack:
            yield from ((f"{count} versions, {unit}", value) for unit, value in load(start_node(stack), count).items())


PARTS = {"validation": measure_validation, "baseline": measure_baseline, "load": measure_load}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=PARTS)
    parser.add_argument("--baseline", type=Path, metavar="BINARY", help="another build of ottla")
    parser.add_argument("--runs", type=int, default=8)
    parser.add_argument("--cases", nargs="+", choices=CASES, help="for validation and baseline")
    parser.add_argument("--rounds", type=int, default=40, help="for validation and baseline")
    parser.add_argument("--version-counts", type=int, nargs="+", default=[10_000, 100_000], help="for load")
    args = parser.parse_args()
    parts = args.parts or [part for part in PARTS if part != "baseline" or args.baseline]
    if "baseline" in parts and not args.baseline:
        parser.error("the part baseline needs --baseline BINARY")
    figures = defaultdict(list)
    for run in range(1, args.runs + 1):
        for part in parts:
            for name, value in PARTS[part](args):
                print(f"run {run}, {part}: {name}: {value:.3f}", flush=True)
                figures[f"{part}: {name}"].append(value)
    if args.runs > 1:
        for name, values in figures.items():
            print(f"mean, {name}: {statistics.mean(values):.3f} (standard error {statistics.stdev(values) / len(values) ** 0.5:.3f})")


if __name__ == "__main__":
    main()
