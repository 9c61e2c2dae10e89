"""Topic deletion protection, and `ottla topics restore`, `purge` and `list --deleted`, on three nodes with real clients."""
import json
import re

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from rig.admin import admin_at, committed, create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.load import fill, records
from rig.wait import until
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("Kafka has neither deletion protection nor a grace period")

KEPT = {"deletion.grace.ms": "3600000"}
LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="secret" user_alice="secret";'


@pytest.fixture(scope="module")
def cluster(request):
    """Clients of the PLAINTEXT listener are super users. `alice` logs in at each node's `sasl_port`."""
    made = Cluster("topic-restore", properties={
        "auto.create.topics.enable": "false",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": LOGIN,
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
    })
    for node in made.nodes:
        node.sasl_port = free_port()
        for key in ("listeners", "advertised.listeners"):
            node.properties[key] += f",USERS://{node.host}:{node.sasl_port}"
        node.write_config()
    made.start()
    # The settings are accepted once every controller has registered.
    probe = ("topics", "create", "probe", "-c", "deletion.grace.ms=1", "--dry-run")
    until("the controllers register", lambda: Cli("-b", made.bootstrap).run(*probe, status=None).returncode == 0)
    yield made
    made.end(getattr(request.session, "some_failed", False))


def forwarding_node(cluster):
    """A node that is not the active controller."""
    return cluster.others(cluster.active_controller())[0]


@pytest.fixture
def cli(cluster):
    return Cli("-b", forwarding_node(cluster).bootstrap)


def delete(cluster, topic):
    admin_at(cluster.bootstrap).delete_topics([topic], operation_timeout=30)[topic].result(60)
    until("no node lists the topic", lambda: all(topic not in listed(node) for node in cluster.nodes if node.alive()))


def listed(node):
    return admin_at(node.bootstrap).list_topics(timeout=30).topics


def deleted(cli, topic):
    return [item for item in cli.items("topics", "list", "--deleted") if item["name"] == topic]


def directories(cluster, topic):
    return [path for node in cluster.nodes for path in node.data.glob(f"{topic}-*")]


def dump(cluster, topic):
    """Every field of every record, by partition."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "dump", "enable.auto.commit": False, "enable.partition.eof": True,
                         "fetch.wait.max.ms": 20})
    found = {index: [] for index in until(f"{topic} is listed", lambda: consumer.list_topics(topic, 30).topics[topic].partitions)}
    consumer.assign([TopicPartition(topic, index, -2) for index in found])
    unfinished = set(found)

    def read():
        for message in consumer.consume(1000, 0.05):
            if not message.error():
                found[message.partition()].append((message.offset(), message.timestamp(), message.key(), message.value(), message.headers()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
        return not unfinished

    until(f"{topic} is read to its end", read)
    consumer.close()
    return found


def layout(cli, topic):
    (described,) = cli.items("topics", "describe", topic)
    partitions = [(it["replicas"], it["start_offset"], it["end_offset"]) for it in described["partitions"]]
    return described["id"], described["configs"], partitions


def test_a_protected_topic_is_not_deleted(cluster, cli, name):
    create_topics(cluster, name, replicas=3, config={"deletion.protection.enable": "true"})
    with pytest.raises(KafkaException) as raised:
        delete(cluster, name)
    assert raised.value.args[0].code() == KafkaError.TOPIC_DELETION_DISABLED and not raised.value.args[0].retriable()
    # librdkafka's version of DeleteTopics has no error message, so the controller logs it.
    until("the rejection is logged", lambda: f"Topic '{name}' is protected" in cluster.active_controller().since_start())
    assert "set deletion.protection.enable=false" in cli.run("topics", "delete", name, "--yes", status=1).stderr
    cli.run("configs", "set", "--topic", name, "deletion.protection.enable=false")
    assert cli.run("topics", "delete", name, "--yes").stdout == f"Deleted topic {name}\n"
    assert cli.errors("topics", "restore", name) == ["UNKNOWN_TOPIC_ID"]


def test_a_topic_is_restored_record_by_record_after_a_restart(cluster, cli, name):
    create_topics(cluster, name, partitions=4, replicas=3, config={**KEPT, "max.message.bytes": "500000"})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "compression.type": "lz4"})
    for n in range(3000):
        # Partition 3 stays empty.
        producer.produce(name, f"value {n}", f"key {n}", partition=n % 3, headers={"n": str(n)})
    assert producer.flush(60) == 0
    cli.run("topics", "delete-records", f"{name}:0", "--before-offset", 100, "--yes")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})
    consumer.commit(offsets=[TopicPartition(name, 1, 7)], asynchronous=False)
    consumer.close()
    before, old_layout = dump(cluster, name), layout(cli, name)
    assert [len(before[index]) for index in range(4)] == [900, 1000, 1000, 0]

    said = cli.run("topics", "delete", name, "--yes").stdout
    (entry,) = deleted(cli, name)
    assert said == f"Deleted topic {name}. Until {entry['restorable_until']}, `ottla topics restore {name}` brings it back\n"
    assert (entry["id"], entry["partition_count"], entry["replication_factor"]) == (old_layout[0], 4, 3)
    until("no node lists the topic", lambda: all(name not in listed(node) for node in cluster.nodes))
    until("the group's offsets are deleted", lambda: not committed(cluster, name, name))
    assert cluster.nodes[0].stop()[0] == 0
    cluster.kill()
    check = Cli().run("migrate", "check", "--config", cluster.nodes[0].config, "--to", "kafka", "--json", status=None)
    assert [it["code"] for it in json.loads(check.stdout)["blockers"] if name in it["message"]] == ["DELETED_TOPICS"] * 2
    cluster.start()

    assert cli.run("topics", "restore", name, "--dry-run").stdout == f"Would restore topic {name} with 4 partitions\n"
    assert deleted(cli, name) == [entry]
    done = cli.run("topics", "restore", name)
    assert done.stdout == f"Restored topic {name} with 4 partitions\n"
    assert "committed offsets" in done.stderr and "retention.ms=604800000" in done.stderr and "hanging" not in done.stderr
    cluster.until_in_sync(name)
    assert (dump(cluster, name), layout(cli, name), deleted(cli, name)) == (before, old_layout, [])
    # The producer continues with its sequence numbers.
    producer.produce(name, "after", partition=1)
    assert producer.flush(60) == 0
    assert [(offset, value) for offset, _, _, value, _ in dump(cluster, name)[1][999:]] == [(999, b"value 2998"), (1000, b"after")]


def test_expiry_frees_the_disk(cluster, cli, name):
    create_topics(cluster, name, replicas=3, config={"deletion.grace.ms": "1000"})
    fill(cluster, name, [b"x" * 1000] * 100)
    assert len(directories(cluster, name)) == 3
    delete(cluster, name)
    until("the logs are removed", lambda: not directories(cluster, name))
    assert any(re.search(f"Purged the deleted topic {name} .*grace period has ended", node.since_start()) for node in cluster.nodes)
    assert cli.errors("topics", "restore", name) == ["UNKNOWN_TOPIC_ID"]


def test_a_name_is_reused_and_its_deleted_topics_are_told_apart(cluster, cli, name):
    for value in (b"first", b"second", b"third"):
        create_topics(cluster, name, replicas=3, config={**KEPT, "retention.ms": "1"})
        fill(cluster, name, [value])
        if value != b"third":
            delete(cluster, name)
    second, first = (item["id"] for item in deleted(cli, name))
    assert "2 deleted topics" in cli.run("topics", "restore", name, status=1).stderr
    assert "--as" in cli.run("topics", "restore", name, "--id", first, status=1).stderr
    renamed = ("topics", "restore", name, "--id", first, "--as", f"{name}.old")
    assert "--retention-ms" in cli.run(*renamed, status=1).stderr
    cli.run(*renamed, "--retention-ms", -1)
    assert layout(cli, f"{name}.old")[1]["retention.ms"] == "-1"
    assert [it[3] for it in dump(cluster, f"{name}.old")[0]] == [b"first"]

    assert "--yes" in cli.run("topics", "purge", name, status=2).stderr
    assert [item["id"] for item in cli.items("topics", "purge", name, "--yes")] == [second]
    until("only the live topic's logs are left", lambda: [path.name for path in directories(cluster, name)] == [f"{name}-0"] * 3)
    assert layout(cli, name)[2][0][2] == 1


def begin_transaction(cluster, name, value):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, value)
    assert producer.flush(60) == 0
    return producer


def test_a_transaction_that_ended_while_the_topic_was_deleted_is_reported(cluster, cli, name):
    create_topics(cluster, name, replicas=3, config=KEPT)
    fill(cluster, name, [b"before"])
    producer = begin_transaction(cluster, name, b"aborted")
    delete(cluster, name)
    producer.abort_transaction(60)
    until("the transaction ends", lambda: cli.items("txn", "describe", name)[0]["state"] == "CompleteAbort")
    (restored,) = cli.items("topics", "restore", name)
    command = f"txn abort --topic {name} --partition 0 --start-offset 1"
    assert [note for note in restored["notes"] if f"`ottla {command}`" in note], restored
    cli.run(*command.split(), "--yes")
    fill(cluster, name, [b"after"])
    assert [it.value() for it in records(cluster, name)] == [b"before", b"after"]


def test_an_open_transaction_is_not_reported_as_ended_under_a_new_name(cluster, cli, name):
    create_topics(cluster, name, replicas=3, config=KEPT)
    producer = begin_transaction(cluster, name, b"open")
    delete(cluster, name)
    (restored,) = cli.items("topics", "restore", name, "--as", f"{name}.old")
    (note,) = (note for note in restored["notes"] if f"txn abort --topic {name}.old " in note)
    assert "was open when the topic was deleted, and cannot continue" in note
    producer.abort_transaction(60)


def test_restoring_the_schemas_under_another_name_warns_of_an_empty_registry(cluster, cli):
    create_topics(cluster, "_schemas", replicas=3, config={**KEPT, "cleanup.policy": "compact"})
    delete(cluster, "_schemas")
    assert "registry" not in cli.run("topics", "restore", "_schemas").stderr
    delete(cluster, "_schemas")
    assert "starts again at id 1" in cli.run("topics", "restore", "_schemas", "--as", "old-schemas").stderr


def test_listing_restoring_and_purging_need_acls(cluster, cli, name, tmp_path):
    settings = tmp_path / "alice.properties"
    settings.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN}\n")
    node = forwarding_node(cluster)
    alice, denied = Cli("-b", f"{node.host}:{node.sasl_port}", "--command-config", settings), ["TOPIC_AUTHORIZATION_FAILED"]
    create_topics(cluster, name, replicas=3, config=KEPT)
    delete(cluster, name)

    def allow(operation, topic):
        cli.run("acls", "add", "--allow-principal", "User:alice", "--operation", operation, "--topic", topic)

    assert deleted(alice, name) == []
    for topic in (name, "never-existed"):
        assert alice.errors("topics", "restore", topic) == alice.errors("topics", "purge", topic, "--yes") == denied
    allow("Describe", name)
    assert len(deleted(alice, name)) == 1
    allow("Create", f"{name}.mine")
    renamed = ("topics", "restore", name, "--as", f"{name}.mine")
    assert "needs Read" in alice.run(*renamed, status=1).stderr
    allow("Read", name)
    assert "needs Delete" in alice.run(*renamed, status=1).stderr
    allow("Create", name)
    assert alice.errors("topics", "purge", name, "--yes") == denied
    assert "needs AlterConfigs" in alice.run("topics", "restore", name, "--retention-ms", "1", status=1).stderr
    alice.run("topics", "restore", name)
    delete(cluster, name)
    allow("Delete", name)
    assert "needs Write" in alice.run(*renamed, status=1).stderr
    allow("Write", f"{name}.mine")
    allow("AlterConfigs", name)
    alice.run(*renamed, "--retention-ms", "-1", "--dry-run")
    alice.run("topics", "purge", name, "--yes")
    assert deleted(cli, name) == []
