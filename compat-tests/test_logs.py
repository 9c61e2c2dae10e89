"""What a node logs, in which format, and how its levels change at run time."""
import json
import re
import subprocess

import pytest
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from rig import places, wire
from rig.admin import admin_at, create_topics
from rig.load import fill
from rig.wait import until

pytestmark = pytest.mark.ottla_only("these are ottla's log lines")


def logged(nodes, pattern):
    return re.findall(pattern, "".join(node.since_start() for node in nodes))


def produce_error(node, topic, value):
    with wire.Wire(node) as connection:
        return wire.produce_answer(connection.ask(wire.produce(1, topic, wire.values_batch([value]))))[0]


def test_topic_and_configuration_changes_are_logged_without_secrets(broker, topic):
    name, admin = topic(partitions=3), admin_at(broker.bootstrap)
    changes = {("topic", name): ("retention.ms", "12345678"), ("broker", "1"): ("listener.name.unused.ssl.key.password", "marked")}
    for (kind, resource), (key, value) in changes.items():
        for operation in (AlterConfigOpType.SET, AlterConfigOpType.DELETE):
            entry = ConfigEntry(key, value if operation == AlterConfigOpType.SET else None, incremental_operation=operation)
            [done] = admin.incremental_alter_configs([ConfigResource(kind, resource, incremental_configs=[entry])]).values()
            done.result(60)
    assert logged([broker], rf"INFO Created topic {name} with id \S+, 3 partitions and replication factor 1")
    assert logged([broker], rf"INFO Changed the configuration of topic {name}: (\S+(?: deleted)?)") == ["retention.ms=12345678", "retention.ms deleted"]
    assert logged([broker], r"ssl\.key\.password=(\S+)") == ["[hidden]"]


def test_an_oversized_record_is_logged_once_however_often_it_is_sent(broker, topic):
    name = topic(config={"max.message.bytes": "1000"})
    assert {produce_error(broker, name, bytes(2000)) for _ in range(20)} == {10}
    assert len(logged([broker], rf"WARN Produce to {name}-0 from .*127\.0\.0\.1:\d+ failed with MESSAGE_TOO_LARGE: .*max.message.bytes \(1000\)")) == 1


def test_a_fenced_producer_is_logged(broker, topic):
    name = topic()
    old, new = (Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": name, "log_level": 0}) for _ in range(2))
    old.init_transactions(60)
    old.begin_transaction()
    new.init_transactions(60)
    with pytest.raises(KafkaException):
        old.produce(name, b"x")
        old.commit_transaction(60)
    assert logged([broker], rf"WARN .*{name}.*fenced")


@pytest.mark.exclusive("an expired lease would change the counts of leaders and log lines")
def test_a_failover_is_summarized_and_a_graceful_shutdown_logs_no_error(new_cluster, name):
    cluster = new_cluster("logs")
    create_topics(cluster, name, partitions=60, replicas=3, config={"min.insync.replicas": "3"})
    cluster.until_in_sync(name)
    leader = cluster.until_led(name)
    victim = cluster.others(leader)[0]
    lines_before = len(logged([leader], "\n"))
    victim.kill()
    until("the ISR has shrunk", lambda: cluster.in_sync(name, 2, nodes=[leader], led=True))
    until("the produce is rejected", lambda: produce_error(leader, name, b"x") == 19)
    assert logged([leader], rf"WARN Produce to {name}-0 .* NOT_ENOUGH_REPLICAS: the ISR is \[\d,\d\] and min.insync.replicas is 3")
    assert logged(cluster.nodes, r"Elected a new leader for 20 partitions, such as .* Shrank the ISR of 60 partitions")
    victim.start()
    cluster.until_in_sync(name)
    assert len(logged([leader], "\n")) - lines_before < 30
    assert cluster.stop()[0] == 0
    assert logged(cluster.nodes, r"\] ERROR .*") == [] and len(logged(cluster.nodes, "INFO Shutdown complete")) == 3


def test_a_single_node_logs_no_warning_at_a_graceful_shutdown(new_broker, name):
    one = new_broker("quiet")
    create_topics(one, name)
    fill(one, name, [b"x"])
    one.stop()
    shutdown = one.since_start().partition("INFO Shutting down")[2]
    assert "INFO Shutdown complete" in shutdown and not re.search(r"\] (WARN|ERROR) ", shutdown), shutdown


def test_every_line_is_json_and_recovery_reports_its_progress(new_broker, name):
    one = new_broker("json")
    create_topics(one, name, partitions=2)
    fill(one, name, [b"x"] * 10, partitions=2)
    one.kill()
    one.start([*one.command(), "--log-format", "json"])
    one.stop()
    events = [json.loads(line) for line in one.since_start().splitlines()]
    assert all(re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:.]{12}Z", event["time"]) and event["level"] and event["logger"] for event in events)
    assert any(re.fullmatch(r"Recovered (\d+) of \1 logs in \d+ ms", event["message"]) for event in events)
    assert "Elected a new leader" in one.since_start() and "Unclean leader election" not in one.since_start()


@pytest.mark.java
def test_kafka_configs_changes_the_level_of_one_logger(new_broker, tools):
    one = new_broker("levels", start=False)
    one.inside = ["env", "KAFKA_LOG4J_LOGGERS=kafka.controller=WARN,some.java.Class=DEBUG"]
    one.start()

    def configs(*args):
        return tools.ok("kafka-configs", "--bootstrap-server", one.bootstrap, "--broker-logger", "1", *args)

    def is_connection_logged():
        one.mark = one.log.stat().st_size
        wire.Wire(one).close()
        configs("--describe")
        return bool(logged([one], "DEBUG Connection closed"))

    assert "kafka.controller=WARN" in configs("--describe") and not logged([one], "Became the active controller")
    configs("--alter", "--add-config", "kafka.network=DEBUG")
    until("the connection is logged", is_connection_logged)
    assert "root=INFO" in configs("--describe") and "kafka.network=DEBUG" in configs("--describe")
    configs("--alter", "--delete-config", "kafka.network")
    assert not is_connection_logged()


@pytest.mark.parametrize("command", ["repair", "mend"])
def test_repair_has_both_names(command, new_broker):
    one = new_broker("repair")
    one.stop()
    done = subprocess.run([places.OTTLA, command, "--config", one.config], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, "0 of 0 logs are corrupt\n")
