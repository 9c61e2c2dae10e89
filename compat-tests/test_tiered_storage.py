"""Tiered storage (KIP-405) against a real S3 server and Azurite on loopback, with the Java client and librdkafka."""
import hashlib
import json
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
from confluent_kafka import Consumer, ElectionType, KafkaError, Message, Producer, TopicPartition

from rig import faults, places
from rig.admin import admin_at, answered, create_topics
from rig.azurite import ACCOUNT, CONTAINER, KEY, Azurite
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.java import Tools
from rig.remote_storage import ACCESS_KEY, EARLIEST, EARLIEST_LOCAL, REGION, SECRET_KEY, TIERING, Minio, list_offset
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it needs a plugin for remote storage")

MIB = 1 << 20
MARKER = "ottla-cluster-id"
SUFFIXES = ["indexes", "log", "rsm-manifest"]
METADATA_FORMATTER = "org.apache.kafka.server.log.remote.metadata.storage.serialization.RemoteLogMetadataSerde$RemoteLogMetadataFormatter"
NewBroker = Callable[..., Broker]
Server = Broker | Cluster


class Record(NamedTuple):
    offset: int
    timestamp: int
    value: str


@pytest.fixture(scope="module")
def minio(request: pytest.FixtureRequest) -> Iterator[Minio]:
    server = Minio("tiered")
    yield server
    server.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def azurite(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Azurite]:
    server = Azurite(tmp_path_factory.mktemp("azurite"))
    yield server
    server.end()


@pytest.fixture
def bucket(minio: Minio, name: str) -> str:
    bucket = "bucket-" + hashlib.sha256(name.encode()).hexdigest()[:12]
    minio.create_bucket(bucket)
    return bucket


def tiered(segment_bytes: int) -> dict[str, str]:
    return {"remote.storage.enable": "true", "segment.bytes": str(segment_bytes), "local.retention.bytes": str(MIB // 4)}


class Writer:
    """Writes distinct records of 1 KiB with increasing timestamps, and keeps those that were acknowledged."""

    def __init__(self, server: Server, topic: str) -> None:
        self.server, self.topic = server, topic
        self.records: list[Record] = []
        # Transaction markers carry the broker's time. Records are later than all of them, so that no search by timestamp finds a marker.
        self.timestamp = int(time.time() * 1000) + 1_800_000

    def producer(self, transactional_id: str | None = None) -> Producer:
        config = {"bootstrap.servers": self.server.bootstrap, "enable.idempotence": True, "batch.size": 100_000, "log_level": 0}
        producer = Producer(config | ({"transactional.id": transactional_id} if transactional_id else {}))
        if transactional_id:
            producer.init_transactions(60)
        return producer

    def write(self, producer: Producer, count: int) -> list[Record]:
        written: list[Record] = []

        def delivered(error: KafkaError | None, message: Message) -> None:
            assert error is None, error
            written.append(as_record(message))

        for _ in range(count):
            self.timestamp += 2
            producer.produce(self.topic, hashlib.shake_128(str(self.timestamp).encode()).hexdigest(512), partition=0, timestamp=self.timestamp,
                             on_delivery=delivered)
        assert producer.flush(90) == 0 and len(written) == count
        self.records += written
        return written


def as_record(message: Message) -> Record:
    return Record(message.offset(), message.timestamp()[1], message.value().decode())


def write_transactions(writer: Writer) -> list[Record]:
    """Writes 20 MiB in transactions, and returns the committed records. One aborted transaction spans several segments."""
    short, spanning = writer.producer("short"), writer.producer("spanning")
    committed = []
    spanning.begin_transaction()
    for number in range(20):
        if number < 14:
            writer.write(spanning, 1)
        elif number == 14:
            spanning.abort_transaction(60)
        short.begin_transaction()
        records = writer.write(short, 1000)
        if number % 3 == 1:
            short.abort_transaction(60)
        else:
            short.commit_transaction(60)
            committed += records
    return committed


def local_segments(node: Broker, topic: str) -> list[int]:
    return sorted(int(path.stem) for path in (node.data / f"{topic}-0").glob("*.log"))


def until_tiered(leader: Broker, topic: str) -> int:
    """Waits until the leader has only its active segment, and returns the local log start offset."""

    def local_start() -> int:
        offset = list_offset(leader, topic, EARLIEST_LOCAL)
        return offset if local_segments(leader, topic) == [offset] else 0

    offset: int = until("the closed segments are in remote storage only", local_start)
    assert list_offset(leader, topic, EARLIEST) == 0
    return offset


def consumer_of(server: Server, isolation: str = "read_uncommitted") -> Consumer:
    return Consumer({"bootstrap.servers": server.bootstrap, "group.id": "reader", "enable.auto.commit": False, "isolation.level": isolation,
                     "auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 50, "log_level": 0})


def read_with_librdkafka(server: Server, topic: str, offset: int, count: int, isolation: str = "read_uncommitted") -> list[Record]:
    consumer = consumer_of(server, isolation)
    records: list[Record] = []

    def has_all() -> bool:
        for message in consumer.consume(count - len(records), 0.2):
            assert message.error() is None, message.error()
            records.append(as_record(message))
        return len(records) == count

    try:
        consumer.assign([TopicPartition(topic, 0, offset)])
        until(f"librdkafka reads {count} records from offset {offset}", has_all, every=0)
    finally:
        consumer.close()
    return records


def read_with_java(tools: Tools, server: Server, topic: str, offset: int, count: int, isolation: str = "read_uncommitted") -> list[Record]:
    out = tools.ok("kafka-console-consumer", "--bootstrap-server", server.bootstrap, "--topic", topic, "--partition", 0, "--offset", offset,
                   "--max-messages", count, "--timeout-ms", 60_000, "--isolation-level", isolation,
                   "--formatter-property", "print.offset=true", "--formatter-property", "print.timestamp=true")
    return [Record(int(at), int(timestamp), value) for timestamp, at, value in re.findall(r"^CreateTime:(\d+)\tOffset:(\d+)\t(\w+)$", out, re.MULTILINE)]


def offset_with_java(tools: Tools, server: Server, topic: str, timestamp: int | str) -> int:
    return int(tools.ok("kafka-get-offsets", "--bootstrap-server", server.bootstrap, "--topic", topic, "--time", timestamp).strip().rpartition(":")[2])


def offset_with_librdkafka(server: Server, topic: str, timestamp: int) -> int:
    consumer = consumer_of(server)
    try:
        return int(answered(lambda: consumer.offsets_for_times([TopicPartition(topic, 0, timestamp)], 30))[0].offset)
    finally:
        consumer.close()


def assert_same(actual: list[Record], expected: list[Record], what: str) -> None:
    """Reports only the first difference, because a diff of megabytes takes pytest minutes."""
    difference = next(((got, wanted) for got, wanted in zip(actual, expected, strict=False) if got != wanted), None)
    assert (difference, len(actual)) == (None, len(expected)), what


def assert_readable(tools: Tools, cluster: Cluster, topic: str, records: list[Record], committed: list[Record]) -> None:
    for isolation, expected in (("read_uncommitted", records), ("read_committed", committed)):
        assert_same(read_with_librdkafka(cluster, topic, 0, len(expected), isolation), expected, f"librdkafka, {isolation}")
        assert_same(read_with_java(tools, cluster, topic, 0, len(expected), isolation), expected, f"Java, {isolation}")
    # These positions are inside batches, in three remote segments and in the local one. The first two are in aborted transactions.
    for index in (1555, 7777, 14_444, len(records) - 50):
        record = records[index]
        assert offset_with_librdkafka(cluster, topic, record.timestamp) == record.offset
        assert offset_with_java(tools, cluster, topic, record.timestamp - 1) == record.offset
        expected = [it for it in committed if it.offset >= record.offset][:1100]
        assert_same(read_with_librdkafka(cluster, topic, record.offset, len(expected), "read_committed"), expected, f"librdkafka from {record.offset}")
        assert_same(read_with_java(tools, cluster, topic, record.offset, len(expected), "read_committed"), expected, f"Java from {record.offset}")


def segments_in(keys: list[str], directory: str) -> dict[str, int]:
    """Checks that the keys are exactly the marker and the three objects of each segment, and returns the start offsets by segment id."""
    keys = list(keys)
    keys.remove("/".join([*directory.split("/")[:-2], MARKER]))
    segments = {}
    for key in keys:
        match = re.fullmatch(re.escape(directory) + r"/(\d{20})-([\w-]{22})\.[a-z-]+", key)
        assert match, key
        segments[match[2]] = int(match[1])
    assert sorted(keys) == sorted(f"{directory}/{start:020}-{id_}.{suffix}" for id_, start in segments.items() for suffix in SUFFIXES)
    return segments


def partition_directory(node: Broker, topic: str) -> str:
    topic_id = (node.data / f"{topic}-0" / "partition.metadata").read_text().split()[-1]
    return f"{topic}-{topic_id}/0"


def health_problems(node: Broker) -> dict[str, object]:
    done = subprocess.run([places.OTTLA, "cluster", "health", "--json", "-b", node.bootstrap], capture_output=True, text=True, timeout=90)
    problems = {problem["kind"]: problem for problem in json.loads(done.stdout)["problems"]}
    assert done.returncode == (1 if problems else 0), done
    return problems


def write_and_tier(node: Broker, topic: str) -> list[Record]:
    create_topics(node, topic, config=tiered(MIB))
    writer = Writer(node, topic)
    writer.write(writer.producer(), 3500)
    assert until_tiered(node, topic) > 2000
    return writer.records


@pytest.mark.minio
@pytest.mark.java
def test_records_survive_a_killed_leader_and_a_wiped_broker(minio: Minio, bucket: str, new_cluster: Callable[..., Cluster], tools: Tools) -> None:
    cluster, topic = new_cluster("tiered", properties=minio.properties(f"s3://{bucket}/some/prefix")), "orders"
    first = cluster.node(1)
    create_topics(cluster, topic, assignment=[[1, 2, 3]], config=tiered(6 * MIB))
    writer = Writer(cluster, topic)
    committed = write_transactions(writer)
    local_start = until_tiered(cluster.until_led(topic), topic)
    assert local_start > 15_000
    assert offset_with_java(tools, cluster, topic, "earliest-local") == local_start
    assert offset_with_java(tools, cluster, topic, "latest-tiered") == local_start - 1
    until("the followers have deleted their copies", lambda: all(len(local_segments(node, topic)) == 1 for node in cluster.nodes))

    objects = minio.objects(bucket)
    starts = sorted(segments_in([it.key for it in objects], f"some/prefix/{partition_directory(first, topic)}").values())
    assert len(starts) == 3 and starts[0] == 0
    # The ETag of a multipart upload ends with the number of parts.
    assert all(it.size > 5 * MIB and it.etag.endswith("-2") for it in objects if it.key.endswith(".log")), objects

    first.kill()
    until("another broker leads", lambda: cluster.leader(topic) not in (None, first))
    assert_readable(tools, cluster, topic, writer.records, committed)

    faults.wipe_and_start(cluster, first)
    cluster.until_in_sync(topic)
    started = re.search(rf"Starting the replica of {topic}-0 at offset (\d+)", first.since_start())
    assert started and int(started[1]) > 15_000, "the new replica must copy only the local tail"
    assert local_segments(first, topic) == [int(started[1])]

    def wiped_broker_leads() -> bool:
        answered(lambda: admin_at(cluster.bootstrap).elect_leaders(ElectionType.PREFERRED, [TopicPartition(topic, 0)]).result(90))
        return all(cluster.leader(topic, nodes=[node]) is first for node in cluster.nodes)

    until("the wiped broker leads", wiped_broker_leads)
    committed += writer.write(writer.producer(), 6000)
    assert until_tiered(first, topic) > local_start
    assert_readable(tools, cluster, topic, writer.records, committed)

    answered(lambda: admin_at(cluster.bootstrap).delete_topics([topic])[topic].result(90))
    until("only the marker is left", lambda: [it.key for it in minio.objects(bucket)] == [f"some/prefix/{MARKER}"])


@pytest.mark.minio
@pytest.mark.parametrize("setting", ["remote.storage.url", "remote.storage.access.key.id", "remote.storage.secret.access.key", "remote.storage.endpoint"])
def test_a_wrong_setting_is_named_in_the_log_and_in_cluster_health(minio: Minio, bucket: str, new_broker: NewBroker, setting: str) -> None:
    wrong = {"remote.storage.url": "s3://no-such-bucket/prefix", "remote.storage.endpoint": f"http://127.0.0.1:{free_port()}"}.get(setting, "a-wrong-key")
    correct = minio.properties(f"s3://{bucket}/prefix")
    node = new_broker("tiered-wrong", correct | {setting: wrong})
    until("the log names the setting", lambda: re.search(rf"Remote storage is unavailable.*Check .*{re.escape(setting)}", node.since_start()))
    problem = until("the cluster is unhealthy", lambda: health_problems(node).get("remote_storage"))
    assert setting in json.dumps(problem)
    assert str(node.properties["remote.storage.secret.access.key"]) not in node.since_start() + json.dumps(problem)

    create_topics(node, "orders", config=tiered(MIB))
    writer = Writer(node, "orders")
    writer.write(writer.producer(), 2500)
    assert_same(read_with_librdkafka(node, "orders", 0, 2500), writer.records, "while the store is unavailable")
    assert list_offset(node, "orders", EARLIEST_LOCAL) == 0

    assert node.stop()[0] == 0
    node.properties |= correct
    node.write_config()
    node.start()
    until_tiered(node, "orders")
    assert_same(read_with_librdkafka(node, "orders", 0, 2500), writer.records, "after the setting is corrected")
    until("the cluster is healthy", lambda: not health_problems(node))


def test_a_single_node_without_a_url_tiers_to_its_log_directory(new_broker: NewBroker) -> None:
    node = new_broker("tiered-default", TIERING)
    records = write_and_tier(node, "orders")
    root = node.data / "remote-storage"
    keys = [str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()]
    assert len(segments_in(keys, partition_directory(node, "orders"))) == 3
    node.kill()
    node.start()
    assert_same(read_with_librdkafka(node, "orders", 0, len(records)), records, "after a restart")


@pytest.mark.minio
def test_the_keys_of_aivens_plugin_select_the_bucket(minio: Minio, bucket: str, new_broker: NewBroker) -> None:
    plugin = {
        "storage.backend.class": "io.aiven.kafka.tieredstorage.storage.s3.S3Storage",
        "storage.s3.endpoint.url": minio.endpoint,
        "storage.s3.bucket.name": bucket,
        "storage.s3.region": REGION,
        "storage.s3.path.style.access.enabled": "true",
        "storage.aws.access.key.id": ACCESS_KEY,
        "storage.aws.secret.access.key": SECRET_KEY,
        "key.prefix": "kafka/",
        "chunk.size": 524_288,
    }
    manager = {"remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager"}
    node = new_broker("tiered-aiven", TIERING | manager | {f"rsm.config.{key}": value for key, value in plugin.items()})
    records = write_and_tier(node, "orders")
    keys = [it.key for it in minio.objects(bucket)]
    assert len(segments_in(keys, f"kafka/{partition_directory(node, 'orders')}")) == 3
    manifest = json.loads(minio.ok("GET", f"/{bucket}/{keys[2]}"))
    assert manifest["chunkIndex"]["originalChunkSize"] == plugin["chunk.size"]
    assert_same(read_with_librdkafka(node, "orders", 0, len(records)), records, "from the plugin's bucket")


@pytest.mark.java
def test_kafka_decodes_the_remote_log_metadata(new_broker: NewBroker, tools: Tools) -> None:
    node = new_broker("tiered-metadata", TIERING)
    write_and_tier(node, "orders")
    root = node.data / "remote-storage"
    segments = segments_in([str(path.relative_to(root)) for path in root.rglob("*") if path.is_file()], partition_directory(node, "orders"))
    lines = tools.ok("kafka-console-consumer", "--bootstrap-server", node.bootstrap, "--topic", "__remote_log_metadata", "--from-beginning",
                     "--max-messages", 2 * len(segments), "--timeout-ms", 60_000, "--formatter", METADATA_FORMATTER).splitlines()
    assert len(segments) == 3
    for segment_id, start in segments.items():
        started, finished = (line for line in lines if f"id={segment_id}" in line)
        assert "COPY_SEGMENT_STARTED" in started and f"startOffset={start}," in started and ":orders-0" in started
        assert "COPY_SEGMENT_FINISHED" in finished


@pytest.mark.azurite
def test_azure_is_written_through_the_plugins_keys_and_adopted_through_a_url(azurite: Azurite, new_broker: NewBroker) -> None:
    plugin = {
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage",
        "rsm.config.storage.azure.container.name": CONTAINER,
        "rsm.config.storage.azure.connection.string": f"AccountName={ACCOUNT};AccountKey={KEY};BlobEndpoint={azurite.endpoint}",
        "rsm.config.key.prefix": "prod/",
    }
    # With this chunk size, each segment is uploaded in several blocks.
    node = new_broker("tiered-azure", TIERING | plugin | {"remote.storage.chunk.bytes": MIB // 4})
    records = write_and_tier(node, "orders")
    assert len(segments_in(azurite.keys("prod/"), f"prod/{partition_directory(node, 'orders')}")) == 3

    assert node.stop()[0] == 0
    marker = azurite.request("GET", f"prod/{MARKER}", {})
    azurite.request("PUT", f"prod/{MARKER}", {})
    node.properties |= {"remote.storage.url": f"az://{CONTAINER}/prod", "remote.storage.endpoint": azurite.endpoint,
                        "remote.storage.access.key.id": ACCOUNT, "remote.storage.secret.access.key": KEY}
    node.write_config()
    node.start()
    assert "rsm.config.key.prefix has no effect" in node.since_start()
    until("the emptied marker is written again", lambda: azurite.request("GET", f"prod/{MARKER}", {}) == marker)
    assert_same(read_with_librdkafka(node, "orders", 0, len(records)), records, "from Azurite")

    answered(lambda: admin_at(node.bootstrap).delete_topics(["orders"])["orders"].result(90))
    until("only the marker is left", lambda: azurite.keys("prod/") == [f"prod/{MARKER}"])


@pytest.mark.minio
def test_an_http_endpoint_needs_no_root_certificates(minio: Minio, bucket: str, new_broker: NewBroker, tmp_path: Path,
                                                     monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    node = new_broker("tiered-no-roots", minio.properties(f"s3://{bucket}"))
    assert "Tiered storage cannot run" not in node.since_start()
    until("the store is marked", lambda: [it.key for it in minio.objects(bucket)] == [MARKER])


@pytest.mark.minio
def test_objects_are_deleted_from_a_server_without_delete_objects(minio: Minio, bucket: str, new_broker: NewBroker) -> None:
    class Proxy(BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if "?delete" in self.path:
                self.send_error(501)
                return
            connection = minio.connect()
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() not in ("transfer-encoding", "connection"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())
            connection.close()

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward

    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            node = new_broker("tiered-no-bulk", minio.properties(f"s3://{bucket}") | {"remote.storage.endpoint": f"http://127.0.0.1:{proxy.server_port}"})
            write_and_tier(node, "orders")
            assert len(minio.objects(bucket)) > 1
            admin = admin_at(node.bootstrap)
            admin.delete_topics(["orders"])["orders"].result(60)
            until("only the marker is left", lambda: [it.key for it in minio.objects(bucket)] == [MARKER])
        finally:
            proxy.shutdown()
