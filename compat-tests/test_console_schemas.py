"""The console's schema pages and decoded records in Chromium, with markup in every foreign field."""
import contextlib
import json
import subprocess

import pytest
from confluent_kafka import Producer, TopicCollection
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict
from rig import places
from rig.admin import admin_at, answered, create_topics
from rig.broker import Broker, free_port
from rig.console import MARKUP, Console, chromium
from rig.load import fill, records
from rig.logins import JAVA_SECURITY
from rig.prometheus import enable_http
from rig.protoc import ProtoFile
from rig.schema_registry import Registry, avro_record, basic, enable_registry, registry_url

pytestmark = [pytest.mark.browser, pytest.mark.ottla_only("it has no console")]

ID, NOTE = {"name": "id", "type": "long"}, {"name": "note", "type": "string", "doc": MARKUP}
ITEMS = {
    "AVRO": avro_record("Item", {"name": "name", "type": "string"}, {"name": "count", "type": "int"}),
    "PROTOBUF": 'syntax = "proto3"; message Item { string name = 1; int32 count = 2; } message Other { bool flag = 1; }',
    "JSON": {"title": "Item", "type": "object", "properties": {"name": {"type": "string"}, "count": {"type": "integer"}}},
}


@pytest.fixture(scope="module")
def node(request):
    """Users log in through a SASL listener. Commands use a plaintext one, as a super user."""
    made = Broker("console-schemas", {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.client.plain.sasl.jaas.config": f'{JAVA_SECURITY}.plain.PlainLoginModule required user_admin="secret" user_bob="secret";',
    })
    listener = f",CLIENT://{made.host}:{free_port()}"
    made.properties |= {key: made.properties[key] + listener for key in ("listeners", "advertised.listeners")}
    enable_http(made)
    enable_registry(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def browser():
    with chromium() as running:
        yield running


@pytest.fixture(scope="module")
def console(browser, node):
    with contextlib.closing(Console(browser, node)) as tab:
        tab.log_in("admin", "secret")
        yield tab


def cli(node, *args, lines=()):
    stdin = "\n".join(map(json.dumps, lines))
    return subprocess.run([places.OTTLA, *args, "-b", node.bootstrap], input=stdin, text=True, check=True, stdout=subprocess.PIPE).stdout


def produce(node, topic, subject, schema, values):
    cli(node, "schemas", "register", subject, "-", lines=[schema])
    cli(node, "produce", topic, "--value-schema", subject, lines=values)


def test_a_schema_is_checked_registered_and_compared(console):
    console.open("/schemas/new")
    assert "the subject is new" in console.submit("Check", subject=MARKUP, schema=json.dumps(avro_record("Order", ID)))
    assert '"name": "Order"' in console.submit("Register")
    console.click("New version")
    verdict = console.submit("Check", schema=json.dumps(avro_record("Order", ID, NOTE)))
    assert "is not compatible" in verdict and "note" in verdict
    assert "POLICY_VIOLATION" in console.submit("Register")
    console.submit("Register", schema=json.dumps(avro_record("Order", ID, NOTE | {"default": ""})))
    assert f'+      "doc": {json.dumps(MARKUP)}' in console.click("Compare")
    console.open("/schemas", q="textarea")
    assert [row[:3] for row in console.rows()] == [[MARKUP, "AVRO", "2"]]
    for path in ("/schemas", "/schemas/new", "/schema", "/schema/compare"):
        assert not console.axe_findings(path, subject=MARKUP), path


def test_records_are_decoded_and_searched_and_exported_as_stored(console, node):
    create_topics(node, "orders")
    produce(node, "orders", "orders-value", avro_record("Order", ID, NOTE), [{"id": 7000 + n, "note": MARKUP} for n in range(120)])
    produce(node, "orders", "orders-value", avro_record("Order", ID), [{"id": 5}])
    fill(node, "orders", [b"\0\0\0\xff\xff?"], partitions=1)
    console.open("/topic/records", topic="orders")
    assert [it[1] for it in console.records()] == list(range(121, 71, -1))
    assert [it[3] for it in console.records()[:2]] == ["00 00 00 ff ff 3f", '{"id":5}']
    console.submit("Show", q='"id": 7003')
    assert [(it[1], json.loads(it[3])) for it in console.records()] == [(3, {"id": 7003, "note": MARKUP})]
    exported = console.page.evaluate("fetch('/console/topic/records/export?topic=orders&q=7003').then(it => it.json())")
    assert exported["lines"] == cli(node, "consume", "orders", "-o", "3", "-n", "1", "--json")
    assert "Not decoded with schema id 65535" in console.open("/topic/record", topic="orders", partition=0, offset=121)
    assert "decoded with AVRO schema" in console.open("/topic/record", topic="orders", partition=0, offset=120)
    assert "000000  00 00 00 00" in console.click("Hex")


def test_a_user_gets_only_the_schemas_that_the_acls_allow(browser, console, node):
    cli(node, "acls", "add", "--allow-principal", "User:bob", "--operation", "Read", "--topic", "shared")
    create_topics(node, "shared")
    for subject, field in [("shared-value", "open"), ("private-value", "salary")]:
        produce(node, "shared", subject, avro_record("R", ID | {"name": field}), [{field: 1}])
    assert "salary" in console.open("/topic/records", topic="shared")
    with contextlib.closing(Console(browser, node)) as bob:
        bob.log_in("bob", "secret")
        text = bob.open("/topic/records", topic="shared")
        assert '{"open":1}' in text and "Some records are not decoded" in text and "salary" not in bob.page.content()
        assert bob.page.evaluate("fetch('/console/topic/records/export?topic=shared&q=salary').then(it => it.status)") == 400
        bob.open("/schemas")
        assert [row[0] for row in bob.rows()] == ["shared-value"]
        assert "Permission denied" in bob.open("/schema", subject="private-value")
        bob.open("/schemas/new")
        assert "Permission denied" in bob.submit("Register", subject="shared-value", schema=json.dumps(avro_record("R")))


def register(node, subject, schema, schema_type="AVRO"):
    return Registry(node, basic("admin", "secret")).register(subject, schema, schemaType=schema_type)


def deserialize(node, record, part, schema_type, message=0, conf=None):
    with SchemaRegistryClient({"url": registry_url(node), "basic.auth.user.info": "admin:secret"}) as client:
        data, context = record.key() if part == MessageField.KEY else record.value(), SerializationContext(record.topic(), part)
        if schema_type == "PROTOBUF":
            return MessageToDict(ProtobufDeserializer(ProtoFile(ITEMS[schema_type]).message_class([message]), conf, client)(data, context))
        return (AvroDeserializer(client) if schema_type == "AVRO" else JSONDeserializer(None, schema_registry_client=client))(data, context)


@pytest.mark.parametrize("schema_type", ITEMS)
def test_confluents_deserializers_read_what_the_form_produces(console, node, schema_type):
    topic, key, value = f"items-{schema_type}", {"name": "größe 🎁", "count": 1}, {"name": MARKUP, "count": -7}
    create_topics(node, topic, config={"confluent.key.schema.validation": "true", "confluent.value.schema.validation": "true"})
    for part in ("key", "value"):
        register(node, f"{topic}-{part}", ITEMS[schema_type], schema_type)
    assert f"Version 1 of {topic}-value, {schema_type}" in console.open("/topic/produce", topic=topic)
    typed = {"key": json.dumps(key), "value": json.dumps(value | {"count": "many"}, indent=2), "headers": "trace=1", "encoding": "hex"}
    console.submit("Produce", **typed)
    error = console.page.inner_text(".notice[role=alert]")
    assert "the value does not match schema id" in error and "count" in error
    assert {name: console.page.input_value(f"[name={name}]") for name in typed} == typed
    assert "the key does not match schema id" in console.submit("Produce", key="{", value=json.dumps(value, indent=2))
    assert "The record is written" in console.submit("Produce", key=typed["key"])
    console.click("Produce a record")
    console.submit("Produce", key=typed["key"], tombstone=True)
    written, tombstone = records(node, topic)
    assert [deserialize(node, written, part, schema_type) for part in (MessageField.KEY, MessageField.VALUE)] == [key, value]
    assert (written.headers(), tombstone.key(), tombstone.value()) == ([("trace", b"1")], written.key(), None)


def test_the_form_takes_another_subject_version_id_or_message_or_no_schema(console, node):
    create_topics(node, "mixed", config={"schema.validation.context": ".shop"})
    first = register(node, ":.shop:mixed-value", avro_record("R", ID))
    register(node, ":.shop:mixed-value", avro_record("R", ID, NOTE | {"default": "none"}))
    register(node, ":.shop:Item", ITEMS["PROTOBUF"], "PROTOBUF")
    assert not console.axe_findings("/topic/produce", topic="mixed")
    for fields, shown in [
        ({"value": '{"id": 1}'}, ("null", '{"id":1,"note":"none"}')),
        ({"value": '{"id": 2}', "value_schema": "mixed-value:1", "key": "plain"}, ("plain", '{"id":2}')),
        ({"value": '{"id": 3}', "value_schema": first, "key": "000000000000002a", "encoding": "hex"}, ("42 as int64", '{"id":3}')),
        ({"value": "text", "value_schema": "", "key": '{"flag": true}', "key_schema": "Item", "key_message": "Other"}, ('{"flag":true}', "text")),
    ]:
        console.open("/topic/produce", topic="mixed")
        console.submit("Produce", **fields)
        assert [it[2:] for it in console.records()] == [shown]
    in_context = {"subject.name.strategy": lambda *_: ":.shop:Item"}
    assert deserialize(node, records(node, "mixed")[3], MessageField.KEY, "PROTOBUF", message=1, conf=in_context) == {"flag": True}
    assert "schema id 0" not in console.open("/topic/record", topic="mixed", partition=0, offset=2)
    for fields, error in [
        ({"value_schema": MARKUP}, "not found"),
        ({"key_schema": "Item", "key_message": "Missing"}, "has no Protobuf message Missing"),
        ({"key_message": "Other"}, "The Protobuf message of the key needs a schema"),
    ]:
        console.open("/topic/produce", topic="mixed")
        assert error in console.submit("Produce", key="{}", value='{"id": 4}', **fields)
        assert console.page.input_value("[name=value]") == '{"id": 4}'
    assert len(records(node, "mixed")) == 4


def test_producing_with_a_schema_needs_the_rights_on_the_subject_and_the_topic(browser, node):
    create_topics(node, "inbox", "archive")
    for topic, operation in [("inbox", "Write"), ("archive", "Read")]:
        cli(node, "acls", "add", "--allow-principal", "User:bob", "--operation", operation, "--topic", topic)
        register(node, f"{topic}-value", avro_record("R", ID))
    secret = register(node, "payroll-value", avro_record("Pay", ID | {"name": "bonus"}))
    with contextlib.closing(Console(browser, node)) as bob:
        bob.log_in("bob", "secret")
        bob.open("/topic/produce", topic="archive")
        assert "needs the Write permission on topic archive" in bob.submit("Produce", value='{"id": 1}')
        bob.open("/topic/produce", topic="inbox")
        for selector in ("payroll-value", secret):
            assert "Permission denied" in bob.submit("Produce", value="{}", value_schema=selector) and "bonus" not in bob.page.content()
        assert "The record is written" in bob.submit("Produce", value='{"id": 1}', value_schema="inbox-value")
    assert [deserialize(node, it, MessageField.VALUE, "AVRO") for it in records(node, "inbox")] == [{"id": 1}] and not records(node, "archive")


def test_the_registrys_topic_is_internal_in_the_console_but_not_in_metadata(console, node):
    create_topics(node, "ordinary", partitions=2)
    register(node, "ordinary-value", avro_record("R"))
    admin = admin_at(node.bootstrap)
    described = answered(lambda: admin.describe_topics(TopicCollection(["_schemas"]))["_schemas"].result())
    assert not described.is_internal
    console.open("/topics", show="all")
    assert "_schemas internal" in [row[0] for row in console.rows()]
    console.open("/topics")
    listed = {row[0]: int(row[2]) for row in console.rows()}
    assert listed["ordinary"] == 2 and not any(name.startswith("_") for name in listed)
    console.open()
    assert (console.tiles()["Topics"], console.tiles()["Partitions"]) == (str(len(listed)), str(sum(listed.values())))


def test_a_number_that_a_schema_happens_to_decode_is_found_and_shown(console, node):
    create_topics(node, "ambiguous")
    key = bytes([0]) + register(node, "unrelated-value", '"long"').to_bytes(4) + bytes([0x81, 0x82, 0x03])
    number = int.from_bytes(key)
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True})
    producer.produce("ambiguous", b"value", key)
    assert producer.flush(60) == 0
    console.open("/topic/records", topic="ambiguous", q=str(number), **{"in": "key"})
    assert len(console.records()) == 1
    console.open("/topic/record", topic="ambiguous", partition=0, offset=0)
    assert f"Without a schema, it is {number} as int64" in console.page.inner_text("main")
