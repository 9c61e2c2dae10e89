"""Three client libraries use the fixtures, as a user's tests do."""
import asyncio
import contextlib
import time
import urllib.request

import aiokafka
import aiokafka.helpers
import confluent_kafka
import kafka
import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

pytestmark = pytest.mark.kafka(topics=["orders"])
TIMEOUT_S = 60


def python_settings(cluster):
    settings = {"bootstrap_servers": cluster.bootstrap_servers}
    if login := cluster.security:
        settings.update(security_protocol="SASL_SSL", sasl_mechanism=login.mechanism, sasl_plain_username=login.username, sasl_plain_password=login.password)
        settings.update(ssl_context=aiokafka.helpers.create_ssl_context(cafile=login.ca_file))
    return settings


class KafkaPython:
    def __init__(self, cluster):
        self.settings = python_settings(cluster)

    def produce(self, value):
        with contextlib.closing(kafka.KafkaProducer(**self.settings, acks="all")) as producer:
            producer.send("orders", value).get(TIMEOUT_S)

    def transact(self, aborted, committed):
        with contextlib.closing(kafka.KafkaProducer(**self.settings, transactional_id="checkout")) as producer:
            producer.init_transactions()
            for value, end in ((aborted, producer.abort_transaction), (committed, producer.commit_transaction)):
                producer.begin_transaction()
                producer.send("orders", value).get(TIMEOUT_S)
                end()

    def consume_one(self):
        settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", "consumer_timeout_ms": TIMEOUT_S * 1000}
        with contextlib.closing(kafka.KafkaConsumer("orders", **self.settings, **settings, group_id="billing", enable_auto_commit=False)) as consumer:
            record = next(consumer)
            consumer.commit()
            return record.value


class ConfluentKafka:
    def __init__(self, cluster):
        self.settings = {"bootstrap.servers": cluster.bootstrap_servers, **(cluster.security.librdkafka if cluster.security else {})}

    def produce(self, value, producer=None):
        producer, errors = confluent_kafka.Producer({**self.settings, "enable.idempotence": True}) if producer is None else producer, []
        producer.produce("orders", value, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        assert errors == [None]

    def transact(self, aborted, committed):
        producer = confluent_kafka.Producer({**self.settings, "transactional.id": "checkout"})
        producer.init_transactions(TIMEOUT_S)
        for value, end in ((aborted, producer.abort_transaction), (committed, producer.commit_transaction)):
            producer.begin_transaction()
            self.produce(value, producer)
            end(TIMEOUT_S)

    def consume_one(self):
        settings = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        with contextlib.closing(confluent_kafka.Consumer({**self.settings, **settings})) as consumer:
            consumer.subscribe(["orders"])
            record = consumer.poll(TIMEOUT_S)
            assert record is not None and record.error() is None
            consumer.commit(record, asynchronous=False)
            return record.value()


class Aiokafka:
    def __init__(self, cluster):
        self.settings = python_settings(cluster)

    def produce(self, value):
        async def run():
            async with aiokafka.AIOKafkaProducer(**self.settings, enable_idempotence=True) as producer:
                await producer.send_and_wait("orders", value)

        asyncio.run(run())

    def transact(self, aborted, committed):
        async def run():
            async with aiokafka.AIOKafkaProducer(**self.settings, transactional_id="checkout") as producer:
                for value, end in ((aborted, producer.abort_transaction), (committed, producer.commit_transaction)):
                    await producer.begin_transaction()
                    await producer.send_and_wait("orders", value)
                    await end()

        asyncio.run(run())

    def consume_one(self):
        async def run():
            settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", "enable_auto_commit": False}
            async with aiokafka.AIOKafkaConsumer("orders", **self.settings, **settings, group_id="billing") as consumer:
                record = await asyncio.wait_for(consumer.getone(), TIMEOUT_S)
                await consumer.commit()
                return record.value

        return asyncio.run(run())


@pytest.fixture(params=[KafkaPython, ConfluentKafka, Aiokafka])
def library(request):
    return request.param


def test_a_group_resumes_at_its_committed_offset(library, kafka_broker):
    client = library(kafka_broker)
    for value in (b"first", b"second"):
        client.produce(value)
        assert client.consume_one() == value


def test_only_a_committed_transaction_is_read(library, kafka_broker):
    client = library(kafka_broker)
    client.transact(b"aborted", b"committed")
    assert client.consume_one() == b"committed"


def wait_until_unlisted(cluster, killed):
    deadline = time.monotonic() + TIMEOUT_S
    for address in (node.address for node in cluster.nodes.values() if node.id != killed):
        while killed in AdminClient({"bootstrap.servers": address}).list_topics(timeout=TIMEOUT_S).brokers:
            assert time.monotonic() < deadline, f"{address} still lists broker {killed}"
            time.sleep(0.1)


def test_records_survive_a_killed_leader(library, kafka_cluster):
    client = library(kafka_cluster)
    client.produce(b"before")
    killed = kafka_cluster.leader("orders")
    kafka_cluster.kill(killed)
    assert kafka_cluster.leader("orders") != killed
    if library is KafkaPython:
        # Its consumer raises KafkaConnectionError if FindCoordinator and the next Metadata request both go to the killed broker.
        wait_until_unlisted(kafka_cluster, killed)
    assert client.consume_one() == b"before"
    client.produce(b"after")
    assert client.consume_one() == b"after"


@pytest.mark.kafka(secure=True)
def test_a_secure_cluster_serves_its_superuser(library, kafka_cluster):
    assert kafka_cluster.security.librdkafka["security.protocol"].upper() == "SASL_SSL"
    client = library(kafka_cluster)
    client.transact(b"aborted", b"committed")
    assert client.consume_one() == b"committed"


@pytest.mark.parametrize("secure", [False, pytest.param(True, marks=pytest.mark.kafka(secure=True))])
def test_a_schema_of_one_node_decodes_a_record_on_another(kafka_cluster, secure):
    login = kafka_cluster.security
    settings = {"ssl.ca.location": login.ca_file, "basic.auth.user.info": f"{login.username}:{login.password}"} if secure else {}
    schema = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}'
    client, context = ConfluentKafka(kafka_cluster), SerializationContext("orders", MessageField.VALUE)
    client.produce(AvroSerializer(SchemaRegistryClient({"url": kafka_cluster.schema_registry_url, **settings}), schema)({"id": 7}, context))
    kafka_cluster.kill(1)
    other = SchemaRegistryClient({"url": kafka_cluster.schema_registry_urls, **settings})
    assert AvroDeserializer(other)(client.consume_one(), context) == {"id": 7}


def test_a_record_that_is_posted_to_the_rest_api_is_consumed(kafka_broker):
    assert kafka_broker.rest_url == kafka_broker.nodes[1].rest_url
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.open(f"{kafka_broker.rest_url}/topics/orders/raw", b"posted", timeout=TIMEOUT_S).close()
    assert ConfluentKafka(kafka_broker).consume_one() == b"posted"
