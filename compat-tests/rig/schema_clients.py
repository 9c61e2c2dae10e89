"""Runs a job with one of three registry clients: it registers schemas and produces records, and then consumes topics from their start."""
import base64
import contextlib
import dataclasses
import io
import json
import os
import subprocess
from typing import Any

import fastavro
import jsonschema
import referencing.jsonschema
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict

from . import places
from .logins import Login, librdkafka_settings
from .protoc import ProtoFile
from .schema_registry import avro_record
from .wait import until

TYPES = ("AVRO", "PROTOBUF", "JSON")
VALIDATED = {"confluent.value.schema.validation": "true", "schema.validation.payload.enable": "true"}
# The Protobuf message is nested and not the first, so that records need a whole index path.
ORDER_INDEX = [1, 0]


class OrderSchema:
    """An order that references the schema of its price. Version 2 adds `note`, and version 3 changes the type of `id` incompatibly."""

    def __init__(self, schema_type: str, version: int) -> None:
        self.type = schema_type
        # Python's Avro deserializer rejects a value under 6 bytes even if the id is in a header, hence the large price.
        self.value = {"id": "3" if version == 3 else version, "price": {"cents": -2_000_000_000}} | ({"note": "größe 🎁"} if version > 1 else {})
        if schema_type == "AVRO":
            name, subject, money = "shop.Money", "shop.Money", json.dumps(avro_record("shop.Money", {"name": "cents", "type": "int"}))
            fields = [{"name": "id", "type": "string" if version == 3 else "int"}, {"name": "price", "type": name},
                      {"name": "note", "type": "string", "default": ""}]
            self.text = json.dumps(avro_record("Order", *fields[:len(self.value)], namespace="shop"))
        elif schema_type == "JSON":
            name, subject, money = "money.json", "shop-money", json.dumps({"type": "object", "properties": {"cents": {"type": "integer"}}})
            properties = {"id": {"type": "string" if version == 3 else "integer"}, "price": {"$ref": name}, "note": {"type": "string"}}
            self.text = json.dumps({"title": "Order", "type": "object", "properties": {it: properties[it] for it in self.value},
                                    "additionalProperties": False})
        else:
            name, subject, money = "shop/money.proto", "shop/money.proto", 'syntax = "proto3"; package shop; message Money { sint32 cents = 1; }'
            declared = [f"{'string' if version == 3 else 'int32'} id = 1;", "Money price = 2;", "optional string note = 3;"]
            self.text = f"""syntax = "proto3"; package shop; import "{name}"; import "google/protobuf/timestamp.proto";
                message Audit {{ map<string, google.protobuf.Timestamp> seen_at = 1; }}
                message Event {{ message Order {{ {" ".join(declared[:len(self.value)])} }} }}"""
            self.file = ProtoFile(self.text, {name: money})
            self.message_class = self.file.message_class(ORDER_INDEX)
        self.reference = {"name": name, "subject": subject, "text": money}

    def payload(self) -> bytes:
        if self.type == "PROTOBUF":
            return self.message_class(**self.value).SerializeToString()
        if self.type == "JSON":
            return json.dumps(self.value).encode()
        output = io.BytesIO()
        fastavro.schemaless_writer(output, _parse_avro(self.reference["text"], self.text), self.value)
        return output.getvalue()


@dataclasses.dataclass
class Write:
    topic: str
    schema: OrderSchema
    # Whether the record names its schema by a GUID in a header, instead of an id before the payload.
    header: bool = False


@dataclasses.dataclass
class Job:
    login: Login
    url: str
    writes: list[Write] = dataclasses.field(default_factory=list)
    # The topics to consume with their schema types, and the number of records in all of them.
    types: dict[str, str] = dataclasses.field(default_factory=dict)
    count: int = 0


@dataclasses.dataclass
class JobResult:
    # The registry's error code for each write, or 0 if the record was produced.
    codes: list[int]
    values: dict[str, list[Any]]


def produce(login: Login, records: list[dict[str, Any]], separately: bool = False) -> list[Any]:
    """Returns the error of each record, or None. The records keep their order, unless each is sent `separately` in its own batch."""
    producer = Producer(librdkafka_settings(login) | ({"batch.num.messages": 1} if separately else {"max.in.flight": 1}))
    # Otherwise librdkafka may look up the leaders only in its next scan, after a second.
    producer.list_topics(timeout=60)
    errors: dict[int, Any] = {}
    for index, record in enumerate(records):
        producer.produce(**record, on_delivery=lambda error, _, index=index: errors.update({index: error}))
    assert producer.flush(60) == 0
    return [errors[it] for it in range(len(records))]


def consume(login: Login, topics: list[str], count: int) -> list[Any]:
    with contextlib.closing(Consumer(librdkafka_settings(login) | {"group.id": "orders", "enable.auto.commit": False, "fetch.wait.max.ms": 20})) as consumer:
        consumer.assign([TopicPartition(it, 0, 0) for it in topics])
        records = [until("a record arrives", lambda: [it for it in [consumer.poll(1)] if it is not None])[0] for _ in range(count)]
    assert not [it.error() for it in records if it.error()]
    return records


def _serialize(client: SchemaRegistryClient, write: Write) -> dict[str, Any]:
    order, context = write.schema, SerializationContext(write.topic, MessageField.VALUE, [])
    conf = {"schema.id.serializer": header_schema_id_serializer} if write.header else {}
    if order.type == "PROTOBUF":
        value = ProtobufSerializer(order.message_class, client, conf)(order.message_class(**order.value), context)
    else:
        money = client.register_schema_full_response(order.reference["subject"], Schema(order.reference["text"], order.type))
        schema = Schema(order.text, order.type, [SchemaReference(order.reference["name"], money.subject, money.version)])
        serializer = AvroSerializer if order.type == "AVRO" else JSONSerializer
        value = serializer(schema_registry_client=client, schema_str=schema, conf=conf)(order.value, context)
    return {"topic": write.topic, "value": value, "headers": context.headers}


def python(job: Job) -> JobResult:
    secured = {"ssl.ca.location": str(job.login.ca), "basic.auth.user.info": f"{job.login.user}:{job.login.password}"} if job.login.ca else {}
    result, records = JobResult([], {}), []
    with SchemaRegistryClient({"url": job.url, **secured}) as client:
        for write in job.writes:
            try:
                records.append(_serialize(client, write))
                result.codes.append(0)
            except SchemaRegistryError as error:
                result.codes.append(error.error_code)
        if records:
            assert produce(job.login, records) == [None] * len(records)
        if job.count:
            protobuf = ProtobufDeserializer(OrderSchema("PROTOBUF", 2).message_class, schema_registry_client=client)
            deserializers = {"AVRO": AvroDeserializer(client), "JSON": JSONDeserializer(None, schema_registry_client=client),
                             "PROTOBUF": lambda *arguments: MessageToDict(protobuf(*arguments))}
            for record in consume(job.login, list(job.types), job.count):
                context = SerializationContext(record.topic(), MessageField.VALUE, record.headers())
                result.values.setdefault(record.topic(), []).append(deserializers[job.types[record.topic()]](record.value(), context))
    return result


def _run(command: list[Any], job: Job, **environment: str) -> JobResult:
    def describe(write: Write) -> dict[str, Any]:
        order = write.schema
        fields = {"topic": write.topic, "header": write.header, "type": order.type, "text": order.text, "reference": order.reference,
                  "value": order.value, "payload": base64.b64encode(order.payload()).decode()}
        if order.type == "PROTOBUF":
            fields |= {"index": ORDER_INDEX, "message": "shop.Event.Order", "descriptors": base64.b64encode(order.file.descriptors).decode()}
        return fields

    request = vars(job.login) | {"url": job.url, "writes": list(map(describe, job.writes)), "topics": list(job.types), "types": job.types, "count": job.count}
    done = subprocess.run(command, input=json.dumps(request, default=str), env=os.environ | environment, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr[-4000:]
    return JobResult(**json.loads(done.stdout))


def javascript(job: Job) -> JobResult:
    return _run(["node", places.PACKAGE / "compat-tests" / "node" / "schemas.js"], job, NODE_PATH=str(places.NODE_MODULES))


def _parse_avro(*texts: str) -> Any:
    """Parses the last schema, which may use the types of the others."""
    named: dict[str, Any] = {}
    return [fastavro.parse_schema(json.loads(it), named) for it in texts][-1]


def _decode(fetched: dict[str, Any]) -> Any:
    """Decodes a payload with only the schemas that franz-go fetched for it."""
    text, references, payload = fetched["text"], fetched["references"], base64.b64decode(fetched["payload"])
    if fetched["type"] == "AVRO":
        return fastavro.schemaless_reader(io.BytesIO(payload), _parse_avro(*references.values(), text))
    if fetched["type"] == "PROTOBUF":
        return MessageToDict(ProtoFile(text, references).message_class(fetched["index"]).FromString(payload))
    resources = [(name, referencing.jsonschema.DRAFT7.create_resource(json.loads(it))) for name, it in references.items()]
    jsonschema.Draft7Validator(json.loads(text), registry=referencing.Registry().with_resources(resources)).validate(json.loads(payload))
    return json.loads(payload)


def franz_go(job: Job) -> JobResult:
    result = _run([places.GO_CLIENT, job.login.bootstrap.split(",")[0], "", "franz-schemas"], job)
    return JobResult(result.codes, {topic: list(map(_decode, fetched)) for topic, fetched in result.values.items()})
