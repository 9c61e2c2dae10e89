"""The broker and the CLI agree with fastavro, protobuf and jsonschema on generated schemas.

OTTLA_COMPAT_SCHEMAS_SEED draws other schemas, and OTTLA_COMPAT_SCHEMAS_SCALE multiplies their number.
"""
import base64
import json
import os
import random
import struct

import pytest
from confluent_kafka import KafkaError
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from rig import seeds
from rig.admin import create_topics
from rig.broker import Broker
from rig.logins import Login
from rig.mirroring import Site
from rig.protoc import ProtoFile
from rig.schema_cases.avro import AvroCase
from rig.schema_cases.json_schema import JsonCase
from rig.schema_cases.protobuf import ProtobufCase
from rig.schema_clients import VALIDATED, consume, produce
from rig.schema_registry import Registry, enable_registry, schema_request

pytestmark = pytest.mark.ottla_only("it has no schema registry")

SEED = int(os.environ.get("OTTLA_COMPAT_SCHEMAS_SEED", seeds.derive(1)))
SCALE = int(os.environ.get("OTTLA_COMPAT_SCHEMAS_SCALE", 1))
every_format = pytest.mark.parametrize("kind", [AvroCase, ProtobufCase, JsonCase], ids=lambda it: it.type)


@pytest.fixture(scope="module")
def node(request):
    made = Broker("schema-properties")
    enable_registry(made)
    made.start()
    Registry(made).call("PUT", "/config", {"compatibility": "NONE"})
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def rng(request):
    return random.Random(f"{SEED} {request.node.name}")


def registered_cases(node, topic, kind, rng, count):
    """Creates a topic that validates payloads, and registers schemas for it. Each case gets its `id`, and the `prefix` of its records."""
    create_topics(node, topic, config=VALIDATED)
    registry, cases = Registry(node), [kind.generate(rng, evolving=False) for _ in range(count * SCALE)]
    for case in cases:
        case.id = registry.register(f"{topic}-value", case.text, schemaType=case.type)
        case.prefix = struct.pack(">bi", 0, case.id) + (b"\0" if kind is ProtobufCase else b"")
    return cases


def valid_samples(case, rng, attempts):
    return [it for it in (case.sample(rng) for _ in range(attempts)) if case.accepts(it.payload)]


def assert_both_are_frequent(verdicts):
    assert 0.2 < sum(verdicts) / len(verdicts) < 0.8, f"{sum(verdicts)} of {len(verdicts)} verdicts are positive"


@every_format
def test_the_broker_accepts_exactly_the_payloads_that_the_library_accepts(node, name, kind, rng):
    records = []
    for case in registered_cases(node, name, kind, rng, 60):
        payloads = [case.sample(rng).payload for _ in range(8)]
        # Most invalid JSON payloads should be well-formed.
        truncated = [it[:rng.randint(0, len(it))] for it in payloads[:1 if kind is JsonCase else 6]]
        records += [(case, it) for it in payloads + truncated]
    errors = produce(Login(node.bootstrap), [{"topic": name, "value": case.prefix + payload} for case, payload in records], separately=True)
    for (case, payload), error in zip(records, errors, strict=True):
        assert (error and error.code()) == (None if case.accepts(payload) else KafkaError.INVALID_RECORD), f"{case.text}\n{payload}"
    assert_both_are_frequent([it is None for it in errors])


@every_format
def test_the_cli_and_the_library_read_what_the_other_encodes(node, name, kind, rng):
    site, login = Site(node), Login(node.bootstrap)
    samples = {case: valid_samples(case, rng, 8) for case in registered_cases(node, name, kind, rng, 20)}
    records = [(case, it) for case in samples for it in samples[case]]
    assert len(records) > len(samples)
    assert not any(produce(login, [{"topic": name, "value": case.prefix + it.payload} for case, it in records]))

    inputs = {}
    for (case, sample), line in zip(records, site.run(f"consume {name} --until-end --decode").split("\n")[:-1], strict=True):
        assert sample.json == json.loads(line), case.text
        inputs.setdefault(case, []).extend([line, json.dumps(sample.json)])

    for case, lines in inputs.items():
        site.run(f"produce {name} --value-schema {case.id}", "\n".join(lines))
    for index, record in enumerate(consume(login, [name], 3 * len(records))[len(records):]):
        case, sample = records[index // 2]
        assert record.value().startswith(case.prefix)
        assert case.decode(record.value().removeprefix(case.prefix)) == case.decode(sample.payload), case.text


@every_format
def test_the_library_reads_with_a_schema_that_the_registry_calls_compatible(node, name, kind, rng):
    registry, verdicts, readable = Registry(node), [], []
    for index in range(40 * SCALE):
        old, subject, level = kind.generate(rng, evolving=True), f"{name}-{index}", ("BACKWARD", "FORWARD")[index % 2]
        registry.register(subject, old.text, schemaType=old.type)
        registry.call("PUT", f"/config/{subject}", {"compatibility": level})
        for new in [it for it in (old.mutated(rng) for _ in range(6)) if it.text != old.text]:
            response = registry.call("POST", f"/compatibility/subjects/{subject}/versions/latest", schema_request(new.text, schemaType=new.type))
            reader, writer = (new, old) if level == "BACKWARD" else (old, new)
            unreadable = [it.json for it in valid_samples(writer, rng, 20) if not reader.reads(writer, it.payload)]
            assert not (response["is_compatible"] and unreadable), f"reader: {reader.text}\nwriter: {writer.text}\nvalue: {unreadable[0]}"
            verdicts.append(response["is_compatible"])
            readable.append(not unreadable)
    assert_both_are_frequent(verdicts)
    assert readable.count(False) > verdicts.count(False) / 5, "the samples rarely show an incompatibility"


def has_map_before_message(message):
    """Whether the text and the descriptor give a nested message different indexes."""
    is_entry = [it.options.map_entry for it in message.nested_type]
    return is_entry != sorted(is_entry) or any(map(has_map_before_message, message.nested_type))


def test_protoc_and_the_registry_agree_on_the_text_and_the_descriptor_of_a_file(node, name, rng):
    registry = Registry(node)
    for case in registered_cases(node, name, ProtobufCase, rng, 20):
        descriptor = case.message_class.DESCRIPTOR.file.serialized_pb
        look_up = ("POST", f"/subjects/{name}-value", schema_request(base64.b64encode(descriptor).decode(), schemaType=case.type))
        if any(map(has_map_before_message, FileDescriptorProto.FromString(descriptor).message_type)):
            assert registry.error(*look_up) == 40403, case.text
        else:
            assert registry.call(*look_up)["id"] == case.id, case.text
        printed = ProtoFile(registry.get(f"/schemas/ids/{case.id}")["schema"]).message_class([0])
        for sample in valid_samples(case, rng, 4):
            assert str(printed.FromString(sample.payload)) == str(case.decode(sample.payload)), case.text
