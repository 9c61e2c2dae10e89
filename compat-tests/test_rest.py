"""The REST API on one open node: its routes, formats and schemas, other projects' clients, and the guards against web pages."""
import gzip
import http.client
import json
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewPartitions
from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict

from rig import schema_clients, seeds
from rig.admin import admin_at, create_coordinator_topics, create_topics, log_ends
from rig.broker import Broker
from rig.cli import cli
from rig.load import fill, records
from rig.logins import Login
from rig.mirroring import QUICK_REFRESH, Site
from rig.prometheus import enable_http, node_get, scraped
from rig.protoc import ProtoFile
from rig.rest import FAST_QUEUES, Rest, b64, enable_rest, error_code, media_type, ok, read_response, until_waiting
from rig.schema_clients import VALIDATED, Job, OrderSchema, Write
from rig.schema_registry import Registry, avro_record, enable_registry, registry_url
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no REST API")

APP = "https://app.example.com"
# For each format: the registry's type, and the schema of an item.
ITEMS = {
    "avro": ("AVRO", json.dumps(avro_record("Item", {"name": "name", "type": "string"}, {"name": "count", "type": "int"}))),
    "protobuf": ("PROTOBUF", 'syntax = "proto3"; message Item { string name = 1; int32 count = 2; } message Other { bool flag = 1; }'),
    "jsonschema": ("JSON", json.dumps({"title": "Item", "type": "object", "properties": {"name": {"type": "string"}, "count": {"type": "integer"}}})),
}
ITEM, NO_ITEM = {"name": "größe 🎁", "count": -7}, {"name": "a", "count": "many"}


@pytest.fixture(scope="module")
def broker(request):
    node = Broker("rest", FAST_QUEUES | {"auto.create.topics.enable": "false", "rest.cors.allowed.origins": APP, "rest.allowed.hosts": "rest.test",
                                         "log.initial.task.delay.ms": 86_400_000})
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


def stored(broker, topic):
    return [(it.key(), it.value()) for it in records(broker, topic)]


def delete_records(broker, topic, partition, before):
    [deleted] = admin_at(broker.bootstrap).delete_records([TopicPartition(topic, partition, before)]).values()
    deleted.result(60)


def v3(topic):
    return f"/v3/clusters/any/topics/{topic}/records"


def text(data):
    return {"type": "STRING", "data": data}


def json_values(body):
    decoder, body = json.JSONDecoder(), body.strip()
    while body:
        value, end = decoder.raw_decode(body)
        yield value
        body = body[end:].lstrip()


# Metadata


def test_the_metadata_routes_describe_the_cluster(broker, rest, topic):
    events = topic(partitions=2, config={"retention.ms": "123456789"})
    rest.write(events, "a", "b", "c", partition=1)
    delete_records(broker, events, 1, 1)
    partitions = [{"partition": it, "leader": 1, "replicas": [{"broker": 1, "leader": True, "in_sync": True}]} for it in (0, 1)]
    described = ok(rest.get(f"/topics/{events}"))
    assert (described["name"], described["configs"]["retention.ms"], described["partitions"]) == (events, "123456789", partitions)
    assert ok(rest.get(f"/topics/{events}/partitions")) == partitions and ok(rest.get(f"/topics/{events}/partitions/1")) == partitions[1]
    assert ok(rest.get(f"/topics/{events}/partitions/1/offsets")) == {"beginning_offset": 1, "end_offset": 3}
    assert events in ok(rest.get("/topics")) and ok(rest.get("/brokers")) == {"brokers": [1]} and rest.get("/ready").status == 200
    assert [it["cluster_id"] for it in ok(rest.get("/v3/clusters"))["data"]] == [admin_at(broker.bootstrap).list_topics(timeout=60).cluster_id]
    assert ok(rest.get("/openapi.json"))["openapi"].startswith("3.1")


def test_what_does_not_exist_gets_404(rest, topic):
    events, one = topic(), {"records": [{"value": ""}]}
    below = ["", "/offsets", "/records", "/stream"]
    assert error_code(rest.get(f"/topics/{events}/partitions/first/offsets")) == 404
    assert {error_code(rest.get(f"/topics/missing{it}")) for it in ["", "/partitions", "/stream", *(f"/partitions/0{it}" for it in below)]} == {40401}
    assert {error_code(rest.get(f"/topics/{events}/partitions/1{it}")) for it in below} == {40402}
    writes = [rest.post("/topics/missing", one), rest.post("/topics/missing/raw", b"x"),
              rest.post(v3("missing"), {"value": text("x")}), rest.receive("g/missing")]
    assert [error_code(it) for it in writes] == [40401] * 4
    writes = [rest.post(f"/topics/{events}/partitions/1", one), rest.post(f"/topics/{events}/raw", b"x", partition=1),
              rest.post(v3(events), {"partition_id": 1, "value": text("x")})]
    assert [error_code(it) for it in writes] == [40402] * 3
    assert (error_code(rest.get("/none")), error_code(rest.request("DELETE", f"/topics/{events}"))) == (404, 405)
    consumers = rest.post("/consumers/g", {"name": "one"})
    assert error_code(consumers) == 404 and "/queues/" in consumers.text and "/records" in consumers.text


# Produce


@pytest.mark.parametrize(("format", "datum", "in_log"), [
    ("binary", b64(b"\0\xff"), b"\0\xff"),
    ("text", 'größe\n"', 'größe\n"'.encode()),
    ("json", {"b": [1, None, "x y"], "a": 12345678901234567890123}, b'{"b":[1,null,"x y"],"a":12345678901234567890123}'),
    ("json", "key", b'"key"'),
])
def test_a_format_is_stored_as_specified_and_read_back(broker, rest, topic, format, datum, in_log):
    events, headers = topic(), [{"key": "h", "value": b64(b"\xfe")}, {"key": "h", "value": None}]
    written = ok(rest.produce(events, [{"key": datum, "value": datum, "timestamp": 1234, "headers": headers}, {"key": None, "value": None}], format))
    assert written["offsets"] == [{"partition": 0, "offset": it, "error_code": None, "error": None} for it in (0, 1)]
    first, second = records(broker, events)
    assert (first.key(), first.value(), first.timestamp()[1], first.headers()) == (in_log, in_log, 1234, [("h", b"\xfe"), ("h", None)])
    assert (second.key(), second.value()) == (None, None) and abs(second.timestamp()[1] / 1000 - time.time()) < 600
    assert ok(rest.read(events, format)) == [
        {"topic": events, "partition": 0, "offset": 0, "timestamp": 1234, "key": datum, "value": datum, "headers": headers},
        {"topic": events, "partition": 0, "offset": 1, "timestamp": second.timestamp()[1], "key": None, "value": None, "headers": []}]


def test_a_header_has_either_a_key_or_a_name(broker, rest, topic):
    events = topic()
    ok(rest.produce(events, [{"value": "a", "headers": [{"name": "karapace", "value": b64(b"1")}, {"key": "strimzi", "value": None}]}], "text"))
    for header in ({"key": "a", "name": "b"}, {"value": b64(b"1")}):
        assert error_code(rest.produce(events, [{"value": "b", "headers": [header]}], "text")) == 422
    assert [it.headers() for it in records(broker, events)] == [[("karapace", b"1"), ("strimzi", None)]]


def test_plain_media_types_mean_binary_and_the_parameter_overrides_them(broker, rest, topic):
    events, body = topic(), {"records": [{"value": "YWJj"}]}
    for it in ("application/vnd.kafka.v2+json", "application/json; charset=utf-8", "application/octet-stream"):
        ok(rest.post(f"/topics/{events}", body, {"Content-Type": it}))
    ok(rest.post(f"/topics/{events}/partitions/0", gzip.compress(json.dumps(body).encode()), {"Content-Encoding": "gzip"}))
    ok(rest.post(f"/topics/{events}", body, {"Content-Type": "application/x-www-form-urlencoded"}, format="text"))
    assert stored(broker, events) == [(None, b"abc")] * 4 + [(None, b"YWJj")]
    path = f"/topics/{events}/partitions/0/records"
    assert [ok(it)[0]["value"] for it in (rest.get(path), rest.get(path, {"Accept": media_type("json")}, format="text"))] == ["YWJj", "abc"]


def test_keys_go_where_the_java_partitioner_puts_them(broker, rest, topic, rng):
    events, keys = topic(partitions=7), [rng.randbytes(it % 23) for it in range(200)] + [b"plain", b'"plain"']
    # librdkafka documents this partitioner as equivalent to the Java client's.
    producer, expected = Producer({"bootstrap.servers": broker.bootstrap, "partitioner": "murmur2_random"}), {}
    for key in keys:
        producer.produce(events, b"", key, on_delivery=lambda error, it: expected.update({it.key() or b"": error or it.partition()}))
    assert producer.flush(60) == 0

    def partitions(sent, format):
        return [it["partition"] for it in ok(rest.produce(events, sent, format))["offsets"]]

    assert partitions([{"key": b64(it)} for it in keys], "binary") == [expected[it] for it in keys]
    assert partitions([{"key": "plain"}], "json") == [expected[b'"plain"']] != [expected[b"plain"]]
    assert ok(rest.post(f"/topics/{events}/raw", b"", key="plain"))["partition"] == expected[b"plain"]
    assert ok(rest.post(v3(events), {"key": text("plain")}))["partition_id"] == expected[b"plain"]
    assert partitions([{"key": "plain", "partition": it} for it in range(7)], "text") == list(range(7))
    assert len(set(partitions([{"value": "a"}] * 20, "text"))) == 1
    seen = set()
    until("requests without keys use every partition", lambda: seen.update(partitions([{"value": "a"}], "text")) or len(seen) == 7, every=0)


def test_a_raw_body_is_one_record(broker, rest, topic):
    events, body = topic(partitions=2), bytes(range(256))
    path, headers = f"/topics/{events}/raw", {"Content-Type": "image/png", "X-Delivery": "d-1", "X-Signature": "sha256=ab"}
    written = ok(rest.post(path, body, headers, partition=1, key_header="x-delivery", header=["a:b:c", "a:"], copy_header="X-Signature"))
    for secret in ("Authorization", "cookie", "Proxy-Authorization"):
        assert [error_code(rest.post(path, body, {secret: "x"}, **{it: secret})) for it in ("copy_header", "key_header")] == [400, 400]
    [record] = records(broker, events)
    assert written == {"topic": events, "partition": 1, "offset": 0, "timestamp": record.timestamp()[1]}
    assert (record.key(), record.value()) == (b"d-1", body)
    assert [(name.lower(), value or b"") for name, value in record.headers()] == [("a", b"b:c"), ("a", b""), ("x-signature", b"sha256=ab")]


def test_a_missing_topic_is_created_if_the_broker_allows_it(new_broker):
    node = new_broker("rest-create", {"rest.cors.allowed.origins": "*"}, start=False)
    enable_rest(node)
    node.start()
    rest = Rest(node)
    assert [error_code(it) for it in (rest.get("/topics/new"), rest.read("new"))] == [40401] * 2
    response = rest.post("/topics/new/raw", b"first", {"Origin": "https://any.example"})
    assert ok(response)["offset"] == 0 and rest.values("new") == ["first"]
    assert (response.headers["Access-Control-Allow-Origin"], response.headers["Access-Control-Allow-Credentials"]) == ("*", None)


def test_v3_produces_one_record(broker, rest, topic):
    events = topic(partitions=2)
    written = ok(rest.post(v3(events), {"partition_id": 1, "key": {"data": b64(b"k")}, "value": {"type": "JSON", "data": {"a": 1}},
                                        "headers": [{"name": "h", "value": b64(b"v")}], "timestamp": "2020-01-01T01:00:00.123+01:00"}))
    assert written == {"error_code": 200, "cluster_id": written["cluster_id"], "topic_name": events, "partition_id": 1, "offset": 0,
                       "timestamp": "2020-01-01T00:00:00.123Z", "key": {"type": "BINARY", "size": 1}, "value": {"type": "JSON", "size": 7}}
    [record] = records(broker, events)
    assert (record.key(), record.value(), record.headers(), record.timestamp()[1]) == (b"k", b'{"a":1}', [("h", b"v")], 1577836800123)


def test_v3_reports_each_entry_of_a_batch_and_each_object_of_a_body(rest, topic):
    events = topic()
    entries = [{"value": text("a")}, {"value": {"type": "BINARY", "data": "?"}}, {"partition_id": 1, "value": text("x")}, {"value": text("b")}]
    batch = ok(rest.post(v3(events) + ":batch", {"entries": [{"id": str(number), **it} for number, it in enumerate(entries)]}), 207)
    assert [(it["id"], it["offset"]) for it in batch["successes"]] == [("0", 0), ("3", 1)]
    assert [(it["id"], it["error_code"]) for it in batch["failures"]] == [("1", 400), ("2", 40402)]
    several = rest.post(v3(events), "\n".join(map(json.dumps, entries)).encode())
    assert several.status == 200 and [it["error_code"] for it in json_values(several.text)] == [200, 400, 40402, 200]
    assert rest.values(events) == ["a", "b"] * 2


def test_a_v3_stream_returns_results_while_it_is_being_sent(rest, topic):
    events = topic()

    def chunk(value):
        data = json.dumps({"value": text(value)}).encode()
        # An object may span chunks.
        return b"".join(b"%x\r\n%s\r\n" % (len(it), it) for it in (data[:5], data[5:]))

    with rest.send("POST", v3(events), {"Content-Type": "application/json", "Transfer-Encoding": "chunked"}, chunk("0") + chunk("1")) as connection:
        response = http.client.HTTPResponse(connection)
        response.begin()
        assert response.status == 200 and [json.loads(response.readline())["offset"] for _ in range(2)] == [0, 1]
        connection.sendall(chunk("2"))
        assert json.loads(response.readline())["offset"] == 2
        connection.sendall(b"0\r\n\r\n")
        assert response.read().strip() == b""
    assert rest.values(events) == ["0", "1", "2"]


def test_a_v3_tombstone_is_validated_like_a_value(rest, topic):
    events = topic()
    for fields in [{"subject_name_strategy": 1}, {"subject_name_strategy": "topic"}, {"subject": []}, {"schema_id": {}}, {"schema_version": -1}]:
        assert error_code(rest.post(v3(events), {"value": {"data": None, **fields}})) == 400, fields


def test_a_chunked_array_is_no_v3_stream(rest, topic):
    body = json.dumps([{"value": text("a")}]).encode()
    with rest.send("POST", v3(topic()), {"Transfer-Encoding": "chunked"}, b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)) as connection:
        assert error_code(read_response(connection)) == 400


def test_a_topic_that_is_restored_under_another_name_takes_every_record(broker, rest, topic):
    events = topic(config={"deletion.grace.ms": "3600000"})
    rest.write(events, "old")
    cli(broker, f"topics delete {events} --yes")
    cli(broker, f"topics restore {events} --as {events}-old")
    ok(rest.post(f"/topics/{events}-old", {"records": [{"value": "new"}]}, format="text", **{"async": "true"}))
    assert rest.values(f"{events}-old") == ["old", "new"]


def test_an_invalid_request_writes_nothing(broker, rest, topic):
    events, good = topic(), {"value": b64(b"good")}
    path = f"/topics/{events}"
    for code, body in [(400, b'{"records": [{"value": "YQ=="}'), (400, {"records": "text"}), (400, {"records": [good, {"value": "not base64"}]}),
                       (400, {"records": [good, {"value": {"a": 1}}]}), (400, {"records": [good, {"partition": -2}]}),
                       (400, {"records": [good, {"headers": [{"key": "h", "value": "?"}]}]}), (400, b"[" * 100_000),
                       (422, {"records": []}), (422, {}), (422, {"records": [good, {"valeu": ""}]}), (422, {"records": [good], "other": 1})]:
        assert error_code(rest.post(path, body)) == code, str(body)[:100]
    for code, headers in [(415, {"Content-Type": "text/html"}), (415, {"Content-Encoding": "br"}), (400, {"Content-Encoding": "gzip"})]:
        assert error_code(rest.post(path, {"records": [good]}, headers)) == code, headers
    assert error_code(rest.get(f"{path}/partitions/0/records", {"Accept": "image/png"})) == 406
    for parameters in [{"keys": "a"}, {"partition": "x"}, {"header": "no-colon"}, {"schema": "first"}]:
        assert error_code(rest.post(f"{path}/raw", b"1", **parameters)) == 400, parameters
    assert [error_code(rest.post(v3(events), it)) for it in (b"{", {"timestamp": "noon", "value": text("x")}, {"values": {}}, {})] == [400, 400, 422, 422]
    assert log_ends(broker, events, [0]) == [0]


def test_a_record_that_the_topic_rejects_gets_no_successful_status(broker, rest, topic):
    small, validated = topic(2, {"max.message.bytes": "1000"}, "-small"), topic(1, VALIDATED, "-validated")
    compacted = topic(1, {"cleanup.policy": "compact"}, "-compacted")
    for events in (small, validated, compacted):
        responses = [rest.produce(events, [{"value": "x" * 2000}]), rest.post(f"/topics/{events}/raw", b"x" * 2000),
                     rest.post(v3(events), {"value": text("x" * 2000)})]
        assert [error_code(it) for it in responses] == ([422, 413, 413] if events == small else [422] * 3) and log_ends(broker, events, [0]) == [0], events
    mixed = rest.produce(small, [{"value": "fits", "partition": 0}, {"value": "x" * 2000, "partition": 1}])
    written, failed = ok(mixed, 422)["offsets"]
    assert written == {"partition": 0, "offset": 0, "error_code": None, "error": None} and failed["error_code"] and failed["error"]
    assert stored(broker, small) == [(None, b"fits")]


# Schemas


def deserialized(broker, topic, schema_type, count):
    return schema_clients.python(Job(Login(broker.bootstrap), registry_url(broker), types={topic: schema_type}, count=count)).values[topic]


@pytest.mark.parametrize("format", ITEMS)
def test_confluents_deserializers_read_what_every_route_writes(broker, rest, topic, format):
    events, schema = topic(config=VALIDATED), ITEMS[format][1]
    written = ok(rest.produce(events, [{"key": ITEM, "value": ITEM}], format, key_schema=schema, value_schema=schema))
    schema_id = written["value_schema_id"]
    assert [Registry(broker).get(f"/subjects/{events}-{it}/versions/1")["id"] for it in ("key", "value")] == [written["key_schema_id"], schema_id]
    ok(rest.produce(events, [{"value": ITEM}], format, value_schema_id=schema_id))
    for it in ("latest", schema_id):
        ok(rest.post(f"/topics/{events}/raw", ITEM, schema=it))
    for it in ({}, {"schema_id": schema_id}, {"schema_version": 1}, {"subject": f"{events}-value"}, {"schema": schema, "type": format.upper()}):
        ok(rest.post(v3(events), {"value": {"data": ITEM, **it}}))
    assert error_code(rest.produce(events, [{"value": ITEM}, {"value": NO_ITEM}], format, value_schema_id=schema_id)) == 400
    with SchemaRegistryClient({"url": registry_url(broker)}) as client:
        if format == "protobuf":
            deserializer, plain = protobuf.ProtobufDeserializer(ProtoFile(schema).message_class([0]), schema_registry_client=client), MessageToDict
        else:
            deserializer = avro.AvroDeserializer(client) if format == "avro" else json_schema.JSONDeserializer(None, schema_registry_client=client)
            plain = dict
        found = records(broker, events)
        assert [plain(deserializer(it.value(), SerializationContext(events, MessageField.VALUE))) for it in found] == [ITEM] * 9
        assert plain(deserializer(found[0].key(), SerializationContext(events, MessageField.KEY))) == ITEM


@pytest.mark.parametrize("format", ITEMS)
def test_what_confluents_serializers_write_is_read(broker, rest, topic, format):
    """These schemas have references, the Protobuf message is nested, and the last record names its schema in a header."""
    events, orders = topic(), [OrderSchema(ITEMS[format][0], it) for it in (1, 2, 2)]
    Registry(broker).call("PUT", f"/config/{events}-value", {"compatibility": "NONE"})
    writes = [Write(events, it, header=it is orders[-1]) for it in orders]
    assert schema_clients.python(Job(Login(broker.bootstrap), registry_url(broker), writes)).codes == [0] * 3
    assert rest.values(events, format) == [it.value for it in orders]


def test_avro_takes_its_json_encoding_and_returns_unions_plain(broker, rest, topic):
    events = topic()
    schema = avro_record("Note", {"name": "text", "type": ["null", "string"]}, {"name": "data", "type": "bytes"})
    notes = [{"text": {"string": "a"}, "data": "\0\xff"}, {"text": None, "data": ""}]
    ok(rest.produce(events, [{"value": it} for it in notes], "avro", value_schema=json.dumps(schema)))
    assert deserialized(broker, events, "AVRO", 2) == [{"text": "a", "data": b"\0\xff"}, {"text": None, "data": b""}]
    assert rest.values(events, "avro") == [{**notes[0], "text": "a"}, notes[1]]


def test_only_a_validated_topic_rejects_the_schema_of_another_subject(broker, rest, topic):
    schema_id = Registry(broker).register("elsewhere", '"boolean"')
    topics = [topic(suffix="-open"), topic(config=VALIDATED, suffix="-validated")]
    assert [rest.produce(it, [{"value": True}], "avro", value_schema_id=schema_id).status for it in topics] == [200, 422]


def test_a_missing_or_unusable_schema_is_named(broker, rest, topic):
    events, schema = topic(), ITEMS["avro"][1]
    ok(rest.produce(events, [{"value": ITEM}], "avro", value_schema=schema))
    for code, record, fields in [(42201, {"key": 1}, {"value_schema": schema}), (42202, {"value": 1}, {}), (42205, {"value": 1}, {"value_schema": "{"}),
                                 (42205, {"value": 1}, {"value_schema_id": 999_999}), (42205, {"value": 1}, {"value_schema": '"int"'})]:
        assert error_code(rest.produce(events, [record], "avro", **fields)) == code, fields
    assert log_ends(broker, events, [0]) == [1]
    for strategy in ("RECORD_NAME", "TOPIC_RECORD_NAME"):
        ok(rest.post(v3(events), {"value": {"data": ITEM, "type": "AVRO", "schema": schema, "subject_name_strategy": strategy}}))
    assert {"Item", f"{events}-Item"} <= set(Registry(broker).get("/subjects"))


# Other projects' clients


def test_requests_as_fluent_bit_and_grafana_send_them(rest, topic):
    events, line = topic(), {"@timestamp": "2020-01-01T00:00:00.000000000Z", "_flb-key": "app", "log": "started"}
    alert = {"description": "[FIRING:1]", "client": "Grafana", "alert_state": "alerting", "contexts": [{"type": "image", "src": "x"}]}
    as_json = {"Content-Type": media_type("json")}
    # Fluent Bit sends no Accept, and retries unless it gets exactly 200 with a body.
    assert ok(rest.post(f"/topics/{events}", {"records": [{"partition": 0, "key": "k", "value": line}]}, as_json | {"User-Agent": "Fluent-Bit"}))
    ok(rest.post(f"/topics/{events}", {"records": [{"value": alert}]}, as_json | {"Accept": "application/vnd.kafka.v2+json", "User-Agent": "Grafana"}))
    assert ok(rest.post(v3(events), {"value": {"type": "JSON", "data": alert}}, {"Accept": "application/json"}))["error_code"] == 200
    assert rest.values(events, "json") == [line, alert, alert]


def test_kafka_bridge_client_produces(broker, rest, topic, monkeypatch):
    from kafka_bridge_client import KafkaBridgeProducer, Message, exceptions

    monkeypatch.setenv("no_proxy", "*")
    events, producer = topic(config={"max.message.bytes": "1000"}), KafkaBridgeProducer(rest.url, timeout=60)
    assert producer.send(events, Message(key="1", value="one"))
    assert producer.sends(events, [Message(key="2", value=b"\xff"), Message(key=None, value=b"three")], binary=True)
    with pytest.raises(exceptions.KafkaBridgeTopicNotFoundError):
        producer.send("missing", Message(key="1", value="one"))
    with pytest.raises(exceptions.ValidationError):
        producer.send(events, Message(key="1", value="x" * 2000))
    assert stored(broker, events) == [(b'"1"', b'"one"'), (b"2", b"\xff"), (None, b"three")]


@pytest.mark.long
@pytest.mark.parametrize("names", ["existing", "generated"])
def test_schemathesis_finds_no_response_that_the_document_lacks(broker, rest, topic, tmp_path, names):
    events = topic()
    cli(broker, f"configs set --group {events} share.auto.offset.reset=earliest")
    ok(rest.produce(events, [{"value": ITEM}] * 100, "avro", value_schema=ITEMS["avro"][1]))
    # A stream of an existing topic does not end, and a long poll would only cost time.
    existing = f'"path.topic" = "{events}"\n"path.group" = "{events}"\n"path.partition" = 0\n'
    # Schemathesis counts neither the statuses of a limit as rejections, nor 207, whose body has the result of each entry.
    checks = '[checks.negative_data_rejection]\nexpected-statuses = ["207", "4xx", "5xx"]\n'
    (tmp_path / "schemathesis.toml").write_text(checks + '[parameters]\n"query.timeout" = 0\n' + existing * (names == "existing"))
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{rest.url}/openapi.json", "--seed", str(seeds.from_label("schemathesis")),
               "--max-examples", "30", "--generation-database", "none", "--suppress-health-check", "all", "--no-color",
               # The document cannot express what depends on a format, a schema or the log, so a request that it allows may get 400, 416 or 422.
               "--checks", "all", "--exclude-checks", "positive_data_acceptance", *["--exclude-path-regex", "/stream$"] * (names == "existing")]
    done = subprocess.run(command, cwd=tmp_path, env={"no_proxy": "*"}, capture_output=True, text=True, timeout=1500, check=False)
    report = re.sub(r"(?m)^(.{600}).+", r"\1…", done.stdout)
    assert done.returncode == 0 and f"Tested: {19 if names == 'existing' else 21}\n" in done.stdout, report[-20_000:] + done.stderr[-2000:]


# Read


def test_records_are_read_by_offset_within_the_bounds(broker, rest, topic):
    events, values = topic(), [str(it) * 100 for it in range(10)]
    rest.write(events, *values)
    delete_records(broker, events, 0, 2)
    for parameters, start, end in [({}, 2, 10), ({"offset": 7}, 7, 10), ({"offset": 10}, 10, 10), ({"offset": "latest"}, 10, 10),
                                   ({"offset": 4, "max_records": 2}, 4, 6), ({"offset": "earliest", "max_bytes": 1}, 2, 3)]:
        response = rest.read(events, **parameters)
        assert ([it["value"] for it in ok(response)], response.headers["Kafka-Next-Offset"]) == (values[start:end], str(end)), parameters
    assert [error_code(rest.read(events, offset=it)) for it in (1, 11)] == [41601] * 2
    for parameters in [{"offset": -1}, {"offset": "first"}, {"timeout": 30_001}, {"max_bytes": (8 << 20) + 1}, {"max_records": 0}, {"isolation": "x"},
                       {"limit": 1}]:
        assert error_code(rest.read(events, **parameters)) == 400, parameters


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_compressed_batches_are_read(broker, rest, topic, codec):
    events, producer = topic(), Producer({"bootstrap.servers": broker.bootstrap, "compression.type": codec, "linger.ms": 1000})
    for it in "abc":
        producer.produce(events, it * 1000)
    assert producer.flush(60) == 0
    assert rest.values(events, offset=1) == ["b" * 1000, "c" * 1000]


@pytest.mark.parametrize("format", ["text", "json", *ITEMS])
def test_a_record_that_does_not_fit_the_format_does_not_fail_the_response(rest, topic, format):
    events, odd = topic(), b64(b"\0\x7f\xff\xff\xff\xff")
    ok(rest.produce(events, [{"key": odd, "value": odd}, {"key": b64(b"plain key")}], "binary"))
    first, second = ok(rest.read(events, format))
    assert (first["key_base64"], first["value_base64"]) == (odd, odd) and first["key_error"] and first["value_error"]
    assert not {"key", "value"} & set(first) and (second["key"], second["value"]) == ("plain key", None)


def test_a_long_poll_ends_with_a_record_or_its_timeout(broker, rest, topic):
    events, began = topic(), time.monotonic()
    assert rest.values(events, timeout=300) == [] and time.monotonic() - began >= 0.3
    until_waiting(broker, 0)
    with ThreadPoolExecutor() as pool:
        polls = [pool.submit(rest.values, events, offset=it, timeout=30_000) for it in (0, "latest")]
        until_waiting(broker, 2)
        rest.write(events, "a")
        assert [it.result(20) for it in polls] == [["a"]] * 2


def test_readers_see_only_committed_transactions_by_default(broker, rest, topic):
    events = topic()
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": events})
    producer.init_transactions(60)
    with rest.stream(events) as stream:
        stream.first_id()
        for value in ("aborted", "committed"):
            producer.begin_transaction()
            producer.produce(events, value)
            assert producer.flush(60) == 0
            if value == "aborted":
                producer.abort_transaction(60)
        pending = rest.read(events)
        assert (ok(pending), pending.headers["Kafka-Next-Offset"]) == ([], "2")
        assert rest.values(events, isolation="read_uncommitted") == ["aborted", "committed"]
        producer.commit_transaction(60)
        assert rest.values(events, timeout=30_000) == stream.values(1) == ["committed"]


def test_a_stream_starts_with_an_id_and_resumes_after_any(rest, topic):
    events = topic(partitions=2)
    rest.write(events, "old")
    with rest.stream(events) as stream:
        start = stream.first_id()
    rest.write(events, "a\n\ndata: x", "b")
    rest.write(events, "c", partition=1)
    with rest.stream(events, start) as stream:
        first, middle, others = stream.values(1), stream.last_id, stream.values(2)
    assert sorted(first + others) == ["a\n\ndata: x", "b", "c"]
    with rest.stream(events, last_event_id=middle, offset="earliest") as stream:
        assert sorted(stream.values(2)) == sorted(others)
    with rest.stream(f"{events}/partitions/0", offset=2) as stream:
        assert stream.event().data == ok(rest.read(events, offset=2))[0]
    assert [error_code(rest.get(f"/topics/{events}/stream", **it)) for it in ({"offset": 1}, {"last_event_id": "nonsense"})] == [400] * 2


def test_a_stream_of_many_partitions_skips_nothing_when_it_resumes(broker, rest, topic):
    events, values = topic(partitions=33), [str(it) for it in range(99)]
    fill(broker, events, values, partitions=33)
    with rest.stream(events, offset="earliest") as stream:
        seen = set(stream.values(50))
    with rest.stream(events, stream.last_id) as stream:
        while len(seen) < len(values):
            seen.update(stream.values(1))
    assert seen == set(values)


def test_a_stream_reports_a_gap(broker, rest, topic):
    events = topic()
    with rest.stream(events) as stream:
        start = stream.first_id()
    rest.write(events, "a", "b", "c")
    delete_records(broker, events, 0, 2)
    with rest.stream(events, start) as stream:
        assert vars(stream.event()) == {"name": "gap", "data": {"partition": 0, "from_offset": 0, "to_offset": 2}}
        assert stream.values(1) == ["c"]


@pytest.mark.long
def test_a_stream_reads_new_partitions_from_their_start(broker, rest, topic):
    events = topic()
    with rest.stream(events) as stream:
        start = stream.first_id()
        admin_at(broker.bootstrap).create_partitions([NewPartitions(events, 2)])[events].result(60)
        fill(broker, events, ["a"], partition=1)
        assert stream.values(1) == ["a"]
    with rest.stream(events, start) as stream:
        assert stream.values(1) == ["a"]


def test_a_stream_ends_with_its_topic_and_does_not_resume_in_a_recreated_one(broker, rest, topic):
    events = topic()
    with rest.stream(events) as stream:
        start = stream.first_id()
        admin_at(broker.bootstrap).delete_topics([events])[events].result(60)
        event = stream.event()
        assert (event.name, event.data["error_code"]) == ("error", 40401)
        with pytest.raises(EOFError):
            stream.event()
    create_topics(broker, events)
    assert error_code(rest.get(f"/topics/{events}/stream", {"Last-Event-ID": start})) == 40902


def test_requests_are_counted_by_route_and_not_by_topic(broker, rest, topic):
    events = topic()

    def counts():
        return [sum(scraped(broker, "ottla_rest_requests_total", status=it)) for it in ("200", "404")]

    before = counts()
    assert [rest.post(f"/topics/{it}/raw", b"x").status for it in (events, events, "missing")] == [200, 200, 404]
    assert [now - then for now, then in zip(counts(), before, strict=True)] == [2, 1]
    rest.get(f"/{events}")
    assert events not in "".join(re.findall(r"ottla_rest_.*", node_get(broker, "/metrics").body.decode()))


# Web pages


@pytest.mark.parametrize("headers", [
    {"Origin": "https://other.example"}, {"Origin": "null"}, {"Origin": APP + ".other.example"}, {"Origin": "http://127.0.0.1:1"},
    {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors", "User-Agent": "Mozilla/5.0"},
    {"Host": "rebound.example", "User-Agent": "Mozilla/5.0"}, {"Host": "rebound.example", "Origin": "http://rebound.example"},
], ids=lambda it: next(iter(it.values())))
def test_a_foreign_web_page_can_neither_produce_nor_read(broker, topic, headers):
    events, page = topic(), Rest(broker, headers)
    responses = [page.post(f"/topics/{events}/raw", b"x", {"Content-Type": "text/plain"}), page.read(events), page.get(f"/topics/{events}/stream"),
                 page.receive(f"g/{events}"), page.request("OPTIONS", f"/topics/{events}", None, {"Access-Control-Request-Method": "POST"})]
    assert [(error_code(it), it.headers["Access-Control-Allow-Origin"]) for it in responses] == [(403, None)] * 5
    assert log_ends(broker, events, [0]) == [0]


def test_an_allowed_origin_gets_cors_headers(broker, topic):
    events, page = topic(), Rest(broker, {"Origin": APP, "User-Agent": "Mozilla/5.0", "Sec-Fetch-Site": "cross-site", "Host": "rest.test"})
    asked = {"Access-Control-Request-Method": "POST", "Access-Control-Request-Headers": "authorization,content-type,last-event-id"}
    preflight = page.request("OPTIONS", f"/topics/{events}", None, asked)
    assert preflight.status in (200, 204) and "POST" in preflight.headers["Access-Control-Allow-Methods"]
    assert all(it in preflight.headers["Access-Control-Allow-Headers"].lower() for it in asked["Access-Control-Request-Headers"].split(","))
    page.write(events, "a")
    read, missing = page.read(events), page.read("missing")
    assert [it.headers["Access-Control-Allow-Origin"] for it in (preflight, read, missing)] == [APP] * 3
    assert "kafka-next-offset" in read.headers["Access-Control-Expose-Headers"].lower() and "origin" in read.headers["Vary"].lower()
    # Only browsers are limited to known host names.
    assert Rest(broker, {"Host": "balancer.example"}).values(events) == ["a"]


def test_no_response_can_be_taken_for_a_page(rest, topic):
    events, markup = topic(), "<script>alert(1)</script>"
    rest.write(events, markup)
    html = {"Accept": "text/html,*/*;q=0.8"}
    for response in (rest.get("/topics/%3Cscript%3E%0D%0AX-Injected:%201", html), rest.get("/%3Cscript%3E", html), rest.get("/topics", html, **{markup: 1}),
                     rest.get(f"/topics/{events}/partitions/0/records", html, format="text"), rest.post(f"/topics/{events}", {markup: 1}, html)):
        assert response.headers.get_content_type().endswith("json") and response.headers["X-Content-Type-Options"] == "nosniff"
        assert "script" not in str(response.headers) and "X-Injected" not in response.headers


@pytest.mark.parametrize("is_purged", [False, True])
def test_producer_ids_from_before_the_first_mirror_are_not_used(new_broker, is_purged):
    """Both clusters count their producer ids from 0, so the target would drop its own batches as duplicates of mirrored ones."""
    source, target = (new_broker(f"rest-{it}", QUICK_REFRESH, start=False) for it in ("source", "target"))
    for node, first_topic in [(source, "events"), (target, "other")]:
        enable_rest(node)
        node.start()
        ok(Rest(node).post(f"/topics/{first_topic}/raw", b"0"))

    def produce_idempotently(node, value):
        producer, errors = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True}), []
        producer.produce("events", value, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0 and errors == [None]

    produce_idempotently(source, "1")
    site = Site(target)
    site.run(f"mirror create move --source {source.bootstrap} --topics events")
    site.until_copy_of(Site(source), "events")
    for command in ["promote move", "delete move", "purge"] if is_purged else ["forward move"]:
        site.run(f"mirror {command}" + " --yes" * is_purged)
    Rest(target).write("events", "2")
    produce_idempotently(target, "3")
    assert Rest(target if is_purged else source).values("events") == ["0", "1", "2", "3"]
