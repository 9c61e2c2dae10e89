"""Java serializers exchange Avro and Protobuf records with Confluent's Python ones, through topics that validate payloads.

Maven Central does not serve Confluent's Java serializers, so these are Apicurio's, which write the same framing and message indexes.
"""
import base64
import json
import os
import subprocess

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import message_factory
from google.protobuf.json_format import MessageToDict, ParseDict

from rig import places
from rig.admin import create_topics
from rig.logins import Login
from rig.mirroring import Site
from rig.process import DIES_WITH_US
from rig.protoc import ProtoFile
from rig.schema_clients import VALIDATED, consume, produce
from rig.schema_registry import Registry, avro_record, enable_registry

pytestmark = [pytest.mark.java, pytest.mark.ottla_only("it has no schema registry")]

MONEY_AVRO = avro_record("shop.Money", {"name": "cents", "type": "int"})
MONEY_PROTO = 'syntax = "proto3"; package shop; message Money { sint32 cents = 1; }'
# The map shifts the indexes in a descriptor. Each nested message can parse the other's bytes, so only the index tells them apart.
ORDER_PROTO = """syntax = "proto3"; package shop; import "shop/money.proto";
    message Order {
      map<string, Money> prices = 1;
      message Created { string id = 1; Money price = 2; map<string, int32> counts = 3; }
      message Refunded { string id = 1; Money refund = 2; }
      Created created = 2;
    }"""
CREATED = {"id": "größe 🎁", "price": {"cents": 5}, "counts": {"a": 1, "b": -2}}
ORDER = {"prices": {"net": {"cents": -7}}, "created": CREATED}
MESSAGES = {"Order": ORDER, "Order.Created": CREATED, "Order.Refunded": {"id": "r", "refund": {"cents": 9}}}


def avro_order(money):
    """`money` is the definition of that type, or its name."""
    created = avro_record("Created", {"name": "id", "type": "string"}, {"name": "price", "type": "shop.Money"},
                          {"name": "counts", "type": {"type": "map", "values": "int"}})
    prices = {"name": "prices", "type": {"type": "map", "values": money}}
    return json.dumps(avro_record("Order", prices, {"name": "created", "type": created}, namespace="shop"))


def java(url, writes=(), reads=()):
    classpath = f"{places.COMPAT / 'java-serializers-classes'}{os.pathsep}{(places.COMPAT / 'java-serializers.classpath').read_text().strip()}"
    command = [*DIES_WITH_US, places.java(), "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", classpath, "Serializers", url]
    job = json.dumps({"writes": writes, "reads": reads}, default=lambda it: base64.b64encode(it).decode())
    done = subprocess.run(command, input=job, capture_output=True, encoding="utf-8", timeout=240)
    assert done.returncode == 0, done.stderr[-4000:]
    return json.loads(done.stdout)


def context(topic):
    return SerializationContext(topic, MessageField.VALUE)


def test_java_and_python_read_each_others_references_nested_messages_and_maps(new_broker):
    node = new_broker("schema-java", start=False)
    enable_registry(node)
    node.start()
    registry, login, file = Registry(node), Login(node.bootstrap), ProtoFile(ORDER_PROTO, {"shop/money.proto": MONEY_PROTO})
    classes = {it: message_factory.GetMessageClass(file.descriptor.pool.FindMessageTypeByName(f"shop.{it}")) for it in MESSAGES}
    # A topic is named after the client that registers its schema. `text` has the file as a deployment registers it.
    topics = ["python-avro", "java-avro", "python-protobuf", "java-protobuf", "text-protobuf"]
    create_topics(node, *topics, config=VALIDATED)
    registry.register("money", MONEY_PROTO, schemaType="PROTOBUF")
    registry.register("text-protobuf-value", ORDER_PROTO, schemaType="PROTOBUF", references=[{"name": "shop/money.proto", "subject": "money", "version": 1}])
    registry.register("shop.Money", MONEY_AVRO)
    records, expected = [], {it: [] for it in topics}

    def add(topic, message, data):
        records.append({"topic": topic, "value": data})
        expected[topic].append([f"shop.{message}", MESSAGES[message]])

    with SchemaRegistryClient({"url": registry.url}) as client:
        schema = Schema(avro_order("shop.Money"), "AVRO", [SchemaReference("shop.Money", "shop.Money", 1)])
        add("python-avro", "Order", AvroSerializer(client, schema)(ORDER, context("python-avro")))
        for message, value in MESSAGES.items():
            add("python-protobuf", message, ProtobufSerializer(classes[message], client)(ParseDict(value, classes[message]()), context("python-protobuf")))

        # A Java serializer that does not register takes its indexes from the served text.
        writes = [{"topic": topic, "registers": topic.startswith("java"), "message": message, "value": value}
                  | ({"avro": avro_order(MONEY_AVRO)} if topic.endswith("avro") else {"descriptors": file.descriptors})
                  for topic in topics for message, value in MESSAGES.items() if message == "Order" or topic.endswith("protobuf")]
        for write, data in zip(writes, java(registry.url, writes=writes)["written"], strict=True):
            add(write["topic"], write["message"], base64.b64decode(data))
        assert all(registry.get(f"/subjects/{it}-value/versions/1")["references"] for it in topics)
        assert produce(login, records) == [None] * len(records)
        stored = sorted(consume(login, topics, len(records)), key=lambda it: topics.index(it.topic()))
        in_order = [it for topic in topics for it in expected[topic]]

        def python_read(record, name):
            if record.topic().endswith("avro"):
                return AvroDeserializer(client)(record.value(), context(record.topic()))
            # Python always returns the class that it is given. It passes the name that the indexes select only to the subject name strategy.
            selected = []
            conf = {"subject.name.strategy": lambda _, it: selected.append(it)}
            message = ProtobufDeserializer(classes[name.removeprefix("shop.")], conf, client)(record.value(), context(record.topic()))
            assert selected[-1] == name
            return MessageToDict(message)

        assert [[name, python_read(it, name)] for it, (name, _) in zip(stored, in_order, strict=True)] == in_order

    reads = [{"topic": it.topic(), "type": it.topic().partition("-")[2].upper(), "data": it.value()} for it in stored]
    assert java(registry.url, reads=reads)["read"] == in_order
    for topic in topics:
        decoded = map(json.loads, Site(node).values(topic, "--decode --json"))
        assert [[it["value_schema"]["name"], it["value"]] for it in decoded] == expected[topic]
