"""The runbooks for brokers that are down or behind, failing clients, and the warnings of health. Node 1 is the controller."""
import json
import shlex
import socket
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from rig import places
from rig.admin import create_coordinator_topics
from rig.broker import free_port
from rig.identities import CertificateAuthority
from rig.runbook import PARTITION, TOPIC, Runbook, reconfigure
from rig.wait import until


def findings(book: Runbook, append: str = "") -> dict[str, str]:
    """The evidence of each code that the page's health command reports."""
    report = json.loads(book.run("cluster health", append=f"--json {append}", status=None))
    return {it["code"]: "\n".join(it["evidence"]) for it in report["findings"]}


def until_reported(book: Runbook, code: str, evidence: str = "") -> None:
    until(f"health reports {code} with {evidence!r}", lambda: code in (found := findings(book)) and evidence in found[code])


def until_cleared(book: Runbook, *codes: str) -> None:
    until(f"health reports none of {codes}", lambda: not set(codes) & set(findings(book)))


def test_broker_down(book: Runbook) -> None:
    *_, broker, _ = book.configure(4, properties={"cluster.balance.interval.ms": 200})
    book.start("3:1")
    broker.kill()
    until_reported(book, "BROKERS_DOWN", "broker 3")
    broker.start([str(places.OTTLA), *shlex.split(book.command("ottla start"))[1:]])
    book.check_recovered()
    broker.kill()
    until_reported(book, "BROKERS_DOWN", "broker 3")
    book.run("decommission", append="--yes")
    book.cluster.nodes.remove(broker)
    book.finish()


def test_under_replicated(book: Runbook) -> None:
    leader, follower = book.configure(properties={"transaction.state.log.min.isr": 2, "share.coordinator.state.topic.min.isr": 2})
    book.start("1:2", "min.insync.replicas=2")
    internal = ("__consumer_offsets", "__transaction_state", "__share_group_state")
    create_coordinator_topics(leader)
    book.ottla("topics create __share_group_state --replica-assignment 1:2 -c min.insync.replicas=2")
    book.ottla("configs set --broker-defaults min.insync.replicas=2")
    book.cluster.until_in_sync(*internal)
    follower.stop()
    until_reported(book, "UNDER_MIN_ISR", PARTITION)
    assert "REPLICA_OFFLINE" in book.run("explain partition", append="--json", status=3)
    assert "2" in book.run("configs describe").split()
    book.run("configs set")
    book.write()
    for topic in internal:
        until_reported(book, "UNDER_MIN_ISR", topic)
        book.run(f"set --topic {topic}")
    until_cleared(book, "UNDER_MIN_ISR")
    assert "UNDER_REPLICATED" in findings(book)
    with closing(Consumer({"bootstrap.servers": leader.bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe([TOPIC])
        assert not until("the group reads", lambda: consumer.consume(1, 0.1))[0].error()
        producer = Producer({"bootstrap.servers": leader.bootstrap, "transactional.id": "billing"})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, 1)], consumer.consumer_group_metadata(), 60)
        producer.commit_transaction(60)
    follower.start()
    until_cleared(book, "UNDER_REPLICATED")
    book.run("configs delete", append="--yes")
    book.run("min.insync.replicas=2")
    book.finish()


def test_clients_failing(book: Runbook) -> None:
    other, full = book.configure()
    reconfigure(full, {"max.connections": 20})
    book.start("2:1")
    with ExitStack() as leaked:
        for _ in range(30):
            leaked.enter_context(socket.create_connection((full.host, full.port), timeout=30))
        until("the limit is named", lambda: "CONNECTION_LIMIT_REACHED" in book.run("explain cluster", append=f"--json -b {other.bootstrap}", status=None))
        book.run("max.connections", append=f"-b {other.bootstrap}")
        until_cleared(book, "CONNECTION_LIMIT_REACHED")
        book.run("--probe")
    book.finish()


def test_certificate_expiring(book: Runbook) -> None:
    [node] = book.configure(1)
    ca = CertificateAuthority(book.scratch, "ca")
    listener = f",SSL://127.0.0.1:{free_port()}"
    reconfigure(node, {
        **{key: f"{node.properties[key]}{listener}" for key in ("listeners", "advertised.listeners")},
        "listener.security.protocol.map": f"{node.properties['listener.security.protocol.map']},SSL:SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": ca.issue("node.pem", "node", "IP:127.0.0.1", expired=True),
    })
    book.start("1")
    until_reported(book, "CERTIFICATE_EXPIRED", "listener SSL")
    # The new certificate is valid for two days.
    ca.issue("renewed.pem", "node", "IP:127.0.0.1")
    book.run("mv ")
    until_cleared(book, "CERTIFICATE_EXPIRED")
    assert "expires on" in findings(book)["CERTIFICATE_EXPIRING"]
    book.finish()


def test_topics_at_risk(book: Runbook) -> None:
    nodes = book.configure(3, properties={"cluster.balance.interval.ms": 200})
    reconfigure(nodes[0], {"broker.rack": "a"})
    book.start("1")
    until_reported(book, "TOPICS_AT_RISK", TOPIC)
    until_reported(book, "RACKS_INCOMPLETE")
    for node, rack in zip(nodes[1:], "bc", strict=True):
        node.stop()
        reconfigure(node, {"broker.rack": rack})
        node.start()
        book.cluster.until_in_sync(TOPIC)
    book.run("topics alter", append="--yes")
    book.run("min.insync.replicas")
    book.run("cluster balance", append="--yes")
    until_cleared(book, "TOPICS_AT_RISK", "RACKS_INCOMPLETE")
    book.ottla("topics create scratch-1 --replication-factor 1")
    until_reported(book, "TOPICS_AT_RISK", "scratch-1")
    book.run("silenced")
    until_cleared(book, "TOPICS_AT_RISK")
    book.finish()


def test_settings_ignored(book: Runbook) -> None:
    _, broker = book.configure()
    book.start("1:2")
    broker.stop()
    reconfigure(broker, {"min.insync.replicas": 2})
    broker.start()
    until_reported(book, "SETTING_IGNORED", "min.insync.replicas")
    assert "1" in book.run("configs describe").split()
    book.run("configs set")
    until("the value is in effect", lambda: "2" in book.run("configs describe").split())
    book.finish()


def test_clock_skew(book: Runbook) -> None:
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        pytest.skip("libfaketime is not installed (apt-get install faketime)")
    *_, broker = book.configure(3)
    book.start("1:2:3")
    broker.stop()
    wall_clock_only = ["FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0", "NO_FAKE_STAT=1"]
    broker.start(["env", f"LD_PRELOAD={library}", "FAKETIME=+2h", *wall_clock_only, *broker.command()])
    until_reported(book, "CLOCK_SKEW", "broker 3 is 2 h ahead of the other nodes")
    broker.stop()
    broker.start()
    until_cleared(book, "CLOCK_SKEW")
    assert "RETENTION_UNLIMITED" in book.run("explain topic", append=TOPIC)
    book.run("topics describe")
    book.finish()


def test_checks_incomplete(book: Runbook) -> None:
    authorizer = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
    lag = {"metrics.consumer.lag.interval.ms": 100, "metrics.consumer.lag.max.series": 1}
    [node] = book.configure(1, properties={**authorizer, **lag})
    port = free_port()
    reconfigure(node, {
        **{key: f"{node.properties[key]},MONITOR://127.0.0.1:{port}" for key in ("listeners", "advertised.listeners")},
        "listener.security.protocol.map": f"{node.properties['listener.security.protocol.map']},MONITOR:PLAINTEXT",
        "conformance.listener.principals": "MONITOR:User:monitor",
    })
    book.start("1")
    create_coordinator_topics(node)
    for group in ("billing", "shipping"):
        with closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group})) as consumer:
            consumer.commit(offsets=[TopicPartition(TOPIC, 0, 1)], asynchronous=False)
    as_monitor = f"-b 127.0.0.1:{port}"
    assert "INCOMPLETE" in findings(book, as_monitor)
    book.run("acls add")
    until("every check runs", lambda: not {"INCOMPLETE", "TRIAL_SKIPPED"} & set(findings(book, as_monitor)))
    until_reported(book, "LAG_SERIES_OMITTED")
    book.run("max.series")
    until_cleared(book, "LAG_SERIES_OMITTED")
    # The last check reads the console, which requires a login on a node with an authorizer.
    node.stop()
    reconfigure(node, {"authorizer.class.name": ""})
    node.start()
    book.finish()
