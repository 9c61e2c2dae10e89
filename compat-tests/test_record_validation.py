"""Topics that check records against the schema registry, with librdkafka and with hand-written requests."""
import json
import struct
import uuid

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from rig import wire
from rig.admin import create_topics
from rig.broker import Broker
from rig.cluster import Cluster
from rig.mirroring import Site, call
from rig.prometheus import enable_http, scraped
from rig.schema_registry import Registry, avro_record, enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka has no schema registry")

IDS = {"confluent.value.schema.validation": "true"}
PAYLOADS = IDS | {"schema.validation.payload.enable": "true"}
REPORT = PAYLOADS | {"schema.validation.mode": "report"}
ORDER = avro_record("Order", {"name": "note", "type": "bytes"})
INVALID, RETRY = KafkaError.INVALID_RECORD, KafkaError.NOT_ENOUGH_REPLICAS
UNKNOWN_ID = 99999


@pytest.fixture(scope="module")
def node(request):
    made = Broker("record-validation", {"transaction.state.log.num.partitions": 1})
    enable_registry(made)
    enable_http(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


def framed(schema_id, payload):
    return struct.pack(">bi", 0, schema_id) + payload


def order(schema_id, note=b"paid"):
    return framed(schema_id, wire.varint(len(note)) + note)


def order_topic(node, topic, config):
    """Returns the id of the topic's schema."""
    create_topics(node, topic, config=config)
    return Registry(node).register(f"{topic}-value", ORDER)


def deliver(node, topic, *values, headers=None, **settings):
    """Sends each value in its own batch, and returns the error codes."""
    producer, errors = Producer({"bootstrap.servers": node.bootstrap} | {k.replace("_", "."): v for k, v in settings.items()}), []
    producer.list_topics(topic, 30)
    for value in values:
        producer.produce(topic, value, headers=headers, on_delivery=lambda error, _: errors.append(error.code() if error else 0))
        assert producer.flush(60) == 0
    return errors


def send(node, topic, *values, **batch):
    """Sends one batch, and returns the partition's response."""
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": wire.values_batch(values, **batch)}]}]
    return call(node, "Produce", 9, Acks=-1, TimeoutMs=30000, TopicData=data)["Responses"][0]["PartitionResponses"][0]


def counts(node, topic):
    return [sum(scraped(node, "ottla_schema_validation_records_total", topic=topic, result=it)) for it in ("valid", "invalid", "unchecked")]


def evidence(node, topic):
    return {it["code"]: "\n".join(it["evidence"]) for it in Site(node).json(f"explain topic {topic}")["findings"]}


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_an_idempotent_producer_loses_only_its_invalid_records(node, codec, rng):
    for topic, config, truncated in ((f"ids-{codec}", IDS, 0), (f"payloads-{codec}", PAYLOADS, INVALID)):
        schema_id = order_topic(node, topic, config)
        small, large = order(schema_id, b"x" * 500), order(schema_id, rng.randbytes(250_000) + bytes(250_000))
        values = (small, None, b"text" * 100, large, large[:-1], framed(UNKNOWN_ID, large[5:]), small)
        errors = deliver(node, topic, *values, compression_type=codec, enable_idempotence=True, retry_backoff_ms=1)
        assert errors == [0, 0, INVALID, 0, truncated, INVALID, 0]
        assert Site(node).bounds(topic) == (0, errors.count(0))


def test_a_batch_beyond_the_medium_queue_is_checked(node):
    value = order(order_topic(node, "huge", PAYLOADS), bytes(9 << 20))
    assert deliver(node, "huge", value, value[:-1], compression_type="zstd", message_max_bytes=20 << 20) == [0, INVALID]


def test_a_rejection_names_the_records_and_the_field(node):
    create_topics(node, "prices", config=PAYLOADS)
    schema_id = Registry(node).register("prices-value", {"properties": {"price": {"type": "number"}}}, schemaType="JSON")
    response = send(node, "prices", framed(schema_id, b'{"price":1}'), framed(schema_id, b'{"price":"secret"}'), order(UNKNOWN_ID))
    assert response["ErrorCode"] == INVALID and "Record 1 " in response["ErrorMessage"] and "field price" in response["ErrorMessage"]
    errors = {it["BatchIndex"]: it["BatchIndexErrorMessage"] for it in response["RecordErrors"]}
    assert list(errors) == [1, 2] and "field price" in errors[1] and "subject prices-value" in errors[2]
    assert "field price" in evidence(node, "prices")["REQUESTS_REJECTED"]
    assert "secret" not in node.since_start()


def test_a_header_names_a_protobuf_message_by_guid(node):
    strategy = {"confluent.value.subject.name.strategy": "io.confluent.kafka.serializers.subject.RecordNameStrategy"}
    create_topics(node, "events", config=PAYLOADS | strategy)
    Registry(node).register("p.B", 'syntax = "proto3"; package p; message A {} message B { string s = 1; }', schemaType="PROTOBUF")
    guid = b"\1" + uuid.UUID(Registry(node).get("/subjects/p.B/versions/1")["guid"]).bytes
    assert deliver(node, "events", b"\n\1x", b"", b"\n\1\xff", headers={"__value_schema_id": guid + b"\2\2"}) == [0, 0, INVALID]
    assert deliver(node, "events", b"", headers={"__value_schema_id": guid + b"\0"}) == [INVALID]


def test_a_transaction_with_an_invalid_record_must_abort(node):
    valid = order(order_topic(node, "ledger", PAYLOADS))
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "ledger"})
    producer.init_transactions(60)

    def transact(value):
        producer.begin_transaction()
        producer.produce("ledger", value)
        try:
            producer.commit_transaction(60)
        except KafkaException as failure:
            assert failure.args[0].txn_requires_abort()
            producer.abort_transaction(60)
            return failure.args[0].code()
        return 0

    assert [transact(valid), transact(valid[:-1])] == [0, INVALID]
    # librdkafka skips the rejected batch's sequence numbers, and starts a new epoch only when the broker reports the gap.
    assert [transact(valid), transact(valid)] == [KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER, 0]


def test_report_mode_accepts_everything_and_names_each_client(node):
    schema_id = order_topic(node, "trial", REPORT)
    assert deliver(node, "trial", order(schema_id), b"text", order(UNKNOWN_ID), client_id="legacy") == [0, 0, 0]
    assert deliver(node, "trial", order(schema_id, bytes(300_000))[:-1], client_id="buggy") == [0]
    until("the background checks end", lambda: counts(node, "trial") == [1, 3, 0])
    found = evidence(node, "trial")
    assert "1 valid, 3 invalid and 0 unchecked" in found["SCHEMA_VALIDATION"] and "REQUESTS_REJECTED" not in found
    buggy, legacy = sorted(found["SCHEMA_VIOLATION"].splitlines())
    assert "client buggy" in buggy and "field note" in buggy
    assert "client legacy" in legacy and "accepted 2 invalid records" in legacy


def test_settings_apply_at_once_and_after_a_restart_but_not_to_a_retry(node, tmp_path):
    valid, file = order(order_topic(node, "late", {})), tmp_path / "topics.json"
    assert send(node, "late", b"text", producer=(7, 0, 0))["BaseOffset"] == 0
    file.write_text(json.dumps({"topics": [{"name": "late", "config": IDS}]}))
    Site(node).run(f"apply {file}")
    assert send(node, "late", b"text")["ErrorCode"] == INVALID
    node.stop()
    node.start()
    assert deliver(node, "late", valid, b"text") == [0, INVALID]
    assert send(node, "late", b"text", producer=(7, 0, 0))["BaseOffset"] == 0
    assert send(node, "late", b"text", producer=(7, 0, 1))["ErrorCode"] == INVALID
    Site(node).run("configs set --topic late confluent.value.schema.validation=false")
    assert send(node, "late", b"text")["BaseOffset"] == 2


def test_a_forwarding_mirror_validates_against_its_copy_of_the_schemas(node, new_broker):
    valid, target = order(order_topic(node, "moving", {})), new_broker("validation-target")
    site = Site(target)
    site.run(f"mirror create move --source {node.bootstrap} --topics moving|_schemas")
    until("the copies exist", lambda: site.partitions("moving") and site.partitions("_schemas"))
    site.until_copy_of(Site(node), "_schemas")
    site.run("configs set --topic moving confluent.value.schema.validation=true")
    site.run("mirror forward move")
    assert deliver(target, "moving", valid, b"text") == [0, INVALID]
    assert send(target, "moving", order(UNKNOWN_ID))["ErrorCode"] == RETRY
    assert Site(node).bounds("moving") == (0, 1)


def test_a_miss_catches_up_and_an_outage_fails_retriably_and_in_order(ends):
    cluster = ends(Cluster("validation-outage", nodes=2, controllers=1))
    leader, holder = cluster.nodes
    enable_registry(holder)
    enable_http(leader)
    cluster.start()
    create_topics(cluster, "_schemas", assignment=[[2]], config={"cleanup.policy": "compact"})
    create_topics(cluster, "orders", assignment=[[1]], config=IDS)
    create_topics(cluster, "trial", assignment=[[1]], config=REPORT)
    for version in range(5):
        known = Registry(holder).register("orders-value", ORDER | {"doc": str(version)})
        assert send(leader, "orders", order(known))["BaseOffset"] == version
    holder.stop()
    assert send(leader, "trial", order(UNKNOWN_ID))["ErrorCode"] == 0
    assert send(leader, "orders", order(known))["BaseOffset"] == 5
    with wire.Wire(leader) as connection:
        def attempt(sequence, schema_id):
            batch = wire.values_batch([order(schema_id)], producer=(7, 0, sequence))
            return wire.produce_answer(connection.ask(wire.produce(1, "orders", batch)))

        assert [attempt(0, known + 1), attempt(1, known)] == [(RETRY, -1), (RETRY, -1)]
        assert "SCHEMA_REGISTRY_UNAVAILABLE" in leader.since_start()
        assert "failed with NOT_ENOUGH_REPLICAS" not in leader.since_start()
        until("the background check gives up", lambda: counts(leader, "trial") == [0, 0, 1], every=0.2)
        holder.start()
        assert Registry(holder).register("orders-value", ORDER) == known + 1
        until("the retry succeeds", lambda: attempt(0, known + 1) == (0, 6))
        assert attempt(1, known) == (0, 7)
    assert "registry is unavailable" in evidence(leader, "trial")["SCHEMA_UNCHECKED"]
