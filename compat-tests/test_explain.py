"""`ottla explain partition`, `topic` and `access`: each cause is provoked on running nodes, and the output must name it."""
import json
import os
import re
import socket
import struct
import subprocess
import threading
import time

import pytest
from confluent_kafka import KafkaException, Producer
from rig import places
from rig.admin import admin_at, create_topics
from rig.broker import Broker, free_port
from rig.cluster import Cluster
from rig.disk import Disk
from rig.remote_storage import TIERING
from rig.wait import until
from test_cli_resources import ESCAPED, HOSTILE, Cli, produce_without_coordinator

pytestmark = pytest.mark.ottla_only("it lacks the private RPCs")

HOUR = 3_600_000
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
# Every batch with a later timestamp starts a new segment.
ROLLING = {"segment.ms": 1}
COMPACTED = {"cleanup.policy": "compact", **ROLLING}
TIERED = {"remote.storage.enable": "true", **ROLLING}
# Node 1 does its maintenance at once, node 2 never, and node 3 has neither a cleaner nor a working store.
PROMPT, IDLE, BROKEN = 1, 2, 3


class Explain(Cli):
    def findings(self, *question):
        """The text of each finding by its code. It also checks the exit status and the order."""
        done = self.run("explain", *question, "--json", status=None)
        found = json.loads(done.stdout)["findings"]
        severities = [("problem", "warning", "info").index(it["severity"]) for it in found]
        assert severities == sorted(severities) and done.returncode == (0 if severities[0] else 3), done
        assert all(it["cause"] and it["evidence"] and it["next_step"] for it in found), found
        texts = {}
        for it in found:
            texts[it["code"]] = texts.get(it["code"], "") + "\n".join([it["severity"], it["cause"], *it["evidence"], it["next_step"]])
        return texts

    def expect(self, question, **patterns):
        """Waits for an answer that has exactly these codes, each with a text that matches its pattern."""
        last = {}

        def matches():
            last.clear()
            last.update(self.findings(*question))
            return last.keys() == patterns.keys() and all(re.search(pattern, last[code], re.DOTALL) for code, pattern in patterns.items())

        try:
            until(f"explain {question} matches", matches)
        except AssertionError as error:
            raise AssertionError(f"{error}\nexpected {patterns}\nlast answer {json.dumps(last, indent=1)}") from None
        return last

    def follow(self, text, *more):
        """Runs the commands that a finding suggests, through a shell as an operator would."""
        for command in re.findall(r"`ottla ([^`]*)`", text):
            line = f'ottla() {{ "$OTTLA" "$@"; }}; ottla {command} {" ".join(more)}'
            environment = {"PATH": os.environ["PATH"], "OTTLA": str(places.OTTLA), "OTTLA_BOOTSTRAP_SERVER": self.connection[1]}
            done = subprocess.run(["bash", "-c", line], env=environment, capture_output=True, text=True, timeout=90)
            assert done.returncode == 0, (command, done.stderr)


@pytest.fixture(scope="module")
def cluster(request):
    made = Cluster("explain", controllers=1, properties={
        "broker.session.timeout.ms": 120_000, "broker.lease.ms": 60_000, "broker.heartbeat.interval.ms": 200, "replica.lag.time.max.ms": 2000,
        "min.insync.replicas": 1, "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1, **TIERING})
    store = made.dir / "store"
    store.mkdir()
    for node_id, properties in {
        PROMPT: {"log.initial.task.delay.ms": 0, "log.retention.check.interval.ms": 100, "log.cleaner.backoff.ms": 100},
        IDLE: {"log.initial.task.delay.ms": HOUR, "log.cleaner.backoff.ms": HOUR, "remote.log.manager.task.interval.ms": HOUR},
        BROKEN: {"log.cleaner.threads": 0, "remote.storage.url": f"file://{made.node(1).config}/store"},
    }.items():
        made.node(node_id).properties |= {"remote.storage.url": f"file://{store}", **properties}
        made.node(node_id).write_config()
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cli(cluster):
    return Explain("-b", cluster.node(1).bootstrap)


def add_listener(broker, name, protocol="PLAINTEXT", advertised_port=None):
    port = free_port()
    broker.properties["listeners"] += f",{name}://127.0.0.1:{port}"
    broker.properties["advertised.listeners"] += f",{name}://127.0.0.1:{advertised_port or port}"
    broker.properties["listener.security.protocol.map"] += f",{name}:{protocol}"
    return port


@pytest.fixture(scope="module")
def secured(request):
    """Clients of the PLAINTEXT listeners are super users. The listener PROXIED advertises `proxy_port`, where only one test listens."""
    broker = Broker("explain-secured", {
        **AUTHORIZER, "transaction.partition.verification.enable": "false", "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";'})
    broker.proxy_port = free_port()
    broker.users_port, broker.proxied_port = add_listener(broker, "USERS", "SASL_PLAINTEXT"), add_listener(broker, "PROXIED", advertised_port=broker.proxy_port)
    broker.write_config()
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def admin(secured):
    return Explain("-b", secured.bootstrap)


@pytest.fixture
def alice(secured):
    settings = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=alice", "sasl.password=secret"]
    return Explain("-b", f"127.0.0.1:{secured.users_port}", *(word for setting in settings for word in ("-X", setting)))


def create(servers, name, replicas=(PROMPT,), config=None, partitions=1):
    config = {key: str(value) for key, value in (config or {}).items()}
    create_topics(servers, name, assignment=[list(replicas)] * partitions, config=config, admin=admin_at(servers.bootstrap))
    return name


def producer_at(node, **config):
    return Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "log_level": 0, "retry.backoff.ms": 10, **config})


def write(node, topic, ages, value=b"x" * 300, partitions=1, producer=None, key=None):
    """Writes a batch for each age in milliseconds. The keys differ unless one is given."""
    producer, now, errors = producer or producer_at(node, acks=1), int(time.time() * 1000), []
    producer.list_topics(topic, 30)
    for age in ages:
        for partition in range(partitions):
            producer.produce(topic, value, key or f"key-{age}", partition, timestamp=now - age, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    assert not any(errors), errors


def open_transaction(node, transactional_id, topics, ages=(0,)):
    producer = producer_at(node, **{"transactional.id": transactional_id, "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    for topic in topics:
        write(node, topic, ages, producer=producer)
    return producer


def test_retention(cluster, cli, name):
    node, question = cluster.node(1), ("topic", create(cluster, name, config={"retention.ms": -1, "retention.bytes": -1}))
    cli.expect(question, EMPTY="1 partition with 0 B")
    write(node, name, [3 * HOUR, 0])
    cli.expect(question, RETENTION_UNLIMITED="retention.ms=-1, retention.bytes=-1")
    cli.run("configs", "set", "-t", name, f"retention.ms={5 * HOUR}")
    cli.expect(question, RETENTION_NOT_REACHED=r"oldest record is 3 h.*it expires in 4 h 59 min.*retention.ms=18000000 \(5 h\)")
    cli.run("configs", "set", "-t", name, f"retention.ms={HOUR}")
    cli.expect(question, ACTIVE_SEGMENT="oldest record is 3 h.*it expires in 59 min.*segment.ms=")
    cli.run("topics", "delete-records", name, "--before-offset", 1, "-y")
    cli.expect(question, ACTIVE_SEGMENT="", DELETED_RECORDS_IN_SEGMENT="segment 0 has 1 offset below the log start offset 1")

    future = create(cluster, f"{name}-future", config={"retention.ms": 1000, "message.timestamp.after.max.ms": 100 * HOUR})
    write(node, future, [-49 * HOUR, HOUR])
    cli.expect(("topic", future), FUTURE_TIMESTAMP="warning.*newest record is 2 d in the future")

    due = create(cluster, f"{name}-due", [IDLE], {"retention.ms": HOUR, **ROLLING})
    write(node, due, [3 * HOUR, 2 * HOUR, 0])
    cli.expect(("topic", due), RETENTION_DUE="on broker 2: .*2 segments")


def test_many_partitions_share_a_finding(cluster, cli, name):
    create(cluster, name, config={"retention.bytes": 1000}, partitions=30)
    write(cluster.node(1), name, [0], partitions=30)
    cli.expect(("topic", name), RETENTION_NOT_REACHED="30 of 30 partitions.* and 20 more", RETENTION_BYTES_PER_PARTITION="may keep 29.3 KiB")
    assert len(cli.run("explain", "topic", name).stdout.splitlines()) < 20


def test_compaction(cluster, cli, name):
    node, question = cluster.node(1), ("topic", create(cluster, name, config={**COMPACTED, "min.compaction.lag.ms": 5 * HOUR}))
    write(node, name, [4 * HOUR])
    cli.expect(question, NO_DELETE_POLICY="cleanup.policy=compact", ACTIVE_SEGMENT_NOT_COMPACTED="segment.ms=1,")
    write(node, name, [3 * HOUR], value=None, key="deleted")
    write(node, name, [9000, 8000, 7000])
    cli.expect(question, NO_DELETE_POLICY="", MIN_COMPACTION_LAG="segment 0, its newest record is 4 h.*may be compacted in 59 min")
    cli.run("configs", "set", "-t", name, "min.compaction.lag.ms=0")
    tombstones = "at least 1 tombstone, the first may be removed in (23 h 59 min|1 d)"
    cli.expect(question, NO_DELETE_POLICY="", ACTIVE_SEGMENT_NOT_COMPACTED="closed segments are compacted and have 1.. KiB", TOMBSTONES_RETAINED=tombstones)
    write(node, name, [0])
    cli.expect(question, NO_DELETE_POLICY="", DIRTY_RATIO_NOT_REACHED=r"dirty ratio 0\.2.*min.cleanable.dirty.ratio=0.5", TOMBSTONES_RETAINED="")

    for node_id, expected in [(IDLE, {"COMPACTION_DUE": "dirty ratio 1.000"}), (BROKEN, {"CLEANER_DISABLED": "problem.*--broker 3 log.cleaner.threads=1"})]:
        topic = create(cluster, f"{name}-{node_id}", [node_id], COMPACTED)
        write(node, topic, [2000, 1000])
        cli.expect(("topic", topic), NO_DELETE_POLICY="", **expected)


def test_a_corrupt_log_is_uncleanable(cluster, cli, name):
    create(cluster, name, config=ROLLING)
    write(cluster.node(1), name, [3000, 2000, 1000])
    with open(cluster.node(1).data / f"{name}-0" / f"{0:020}.log", "r+b") as segment:
        segment.seek(200)
        segment.write(b"y")
    cli.run("configs", "set", "-t", name, "cleanup.policy=compact")
    cli.expect(("topic", name), COMPACTION_FAILED="1 failure in a row, the log is corrupt", NO_DELETE_POLICY="", REPLICA_CORRUPT="partition 0")
    cli.expect(("partition", f"{name}-0"), REPLICA_CORRUPT="problem.*on broker 1.*corrupt-only-replica.md")


def test_tiering(cluster, cli, name):
    def tiered(suffix, node_id, **config):
        topic = create(cluster, f"{name}-{suffix}", [node_id], TIERED | {key.replace("_", "."): value for key, value in config.items()})
        write(cluster.node(1), topic, [3 * HOUR, 2 * HOUR, 0])
        return "topic", topic

    kept = {"RETENTION_NOT_REACHED": "segment 0 .*expires in 6 d 20 h"}
    evicted, lagging = tiered("evicted", PROMPT, local_retention_ms=HOUR), tiered("lagging", IDLE, local_retention_ms=HOUR)
    delayed = tiered("delayed", PROMPT, remote_copy_lag_ms=24 * HOUR, remote_copy_lag_bytes=1 << 30)
    disabled, broken = tiered("disabled", PROMPT, remote_log_copy_disable="true"), tiered("broken", BROKEN, local_retention_ms=HOUR)
    cli.expect(evicted, LOCAL_RETENTION_NOT_REACHED="segment 2,.*may leave the disk in 59 min", **kept)
    cli.expect(lagging, REMOTE_COPY_LAGGING="2 closed segments not uploaded", **kept)
    cli.expect(broken, REMOTE_STORAGE_UNAVAILABLE="problem.*2 closed segments not uploaded, .*server.properties/store", **kept)
    for question, code in [(delayed, "REMOTE_COPY_DELAYED"), (disabled, "REMOTE_COPY_DISABLED")]:
        found = cli.expect(question, LOCAL_RETENTION_NOT_REACHED="segment 0,.*in 6 d 20 h", **{code: "2 closed segments not uploaded"}, **kept)
        cli.follow(found[code])
        cli.expect(question, LOCAL_RETENTION_NOT_REACHED="", **kept)


def test_an_open_transaction(cluster, cli, name):
    compacted, tiered = create(cluster, name, config=COMPACTED), create(cluster, f"{name}-tiered", config=TIERED)
    question = ("partition", f"{name}-0")
    cli.expect(question, HEALTHY=r"Leader 1, replicas \[1\], ISR \[1\]")
    producer = open_transaction(cluster.node(1), f"-{HOSTILE}'`", [compacted, tiered], [2000, 1000])
    blocked = "last stable offset 0, high watermark 2"
    cli.expect(("topic", compacted), OPEN_TRANSACTION=blocked, NO_DELETE_POLICY="")
    cli.expect(("topic", tiered), OPEN_TRANSACTION=blocked, RETENTION_NOT_REACHED="", LOCAL_RETENTION_NOT_REACHED="")
    found = cli.expect(question, HEALTHY="", OPEN_TRANSACTION=rf"{re.escape(HOSTILE)}.*producer id \d+.*past offset 0.*Ongoing, open for .*=600000")
    assert ESCAPED in cli.run("explain", *question).stdout
    cli.follow(found["OPEN_TRANSACTION"][found["OPEN_TRANSACTION"].index("To abort it now"):].replace("txn abort", "txn abort --yes"))
    cli.expect(question, HEALTHY="last stable offset 3")
    del producer


@pytest.mark.exclusive("the leader must respond within 1 s")
def test_a_follower_that_does_not_fetch(cluster, cli, name):
    create(cluster, name, [1, 2])
    write(cluster.node(1), name, [0], producer=producer_at(cluster.node(1)))
    producer = producer_at(cluster.node(1), acks=1)
    write(cluster.node(1), name, [0], producer=producer)
    cluster.node(2).pause()
    try:
        # Not `write`: librdkafka may send its Metadata request to the paused node.
        producer.produce(name, b"x", partition=0)
        assert producer.flush(60) == 0
        until("the ISR shrinks", lambda: cluster.in_sync(name, 1, nodes=[cluster.node(1)]))
        # Only now has the leader certainly handled the fetch that the follower sent before its pause.
        for _ in range(5):
            producer.produce(name, b"x", partition=0)
        assert producer.flush(60) == 0
        impatient = Explain(*cli.connection, "--api-timeout-ms", 1000)
        impatient.expect(("partition", f"{name}-0"), UNDER_REPLICATED=r"lacks the replicas \[2\]",
                         REPLICA_LAGGING=r"no response within.*Last fetch: \d+ s ago. The leader has appended [5-7] offsets since")
    finally:
        cluster.node(2).resume()
    cli.expect(("partition", f"{name}-0"), HEALTHY="")


def id_coordinated_by(cluster, node_id):
    """A transactional id whose partition of `__transaction_state` the node leads."""
    producer_at(cluster.node(1), **{"transactional.id": "creates-the-topic"}).init_transactions(60)
    partitions = until("the topic is known", lambda: cluster.metadata("__transaction_state").topics["__transaction_state"].partitions)
    # Java's hash code of a single character is its code point.
    return next(c for c in "abcd" if partitions[ord(c) % len(partitions)].leader == node_id)


def test_a_throttled_reassignment_and_an_offline_broker(cluster, cli, name):
    node = cluster.node(1)
    spread, moving, local = create(cluster, f"{name}-spread", [1, 2, 3]), create(cluster, f"{name}-moving", [3]), create(cluster, f"{name}-local")
    pair = create(cluster, f"{name}-pair", [1, 3], {"min.insync.replicas": 2, "retention.ms": HOUR})
    write(node, moving, [0] * 4, value=bytes(900_000))
    cli.run("configs", "set", "--broker", 3, "leader.replication.throttled.rate=1")
    cli.run("configs", "set", "-t", moving, "leader.replication.throttled.replicas=*")
    cli.run("reassign", "start", moving, "-p", 0, "-r", "3,2", "-y")
    cli.expect(("partition", f"{moving}-0"), REASSIGNMENT=r"Adding \[2\]",
               REPLICA_THROTTLED=r"Replica 2 .*[1-4] offsets behind.*Broker 3: leader.replication.throttled.rate=1\b")
    producer = open_transaction(node, id_coordinated_by(cluster, 3), [local])

    cluster.node(3).stop()
    try:
        cli.expect(("partition", f"{spread}-0"), UNDER_REPLICATED=r"lacks the replicas \[3\]", REPLICA_OFFLINE="warning.*Broker 3 is offline")
        cli.expect(("partition", f"{pair}-0"), UNDER_MIN_ISR="size of 1.*min.insync.replicas=2", REPLICA_OFFLINE="problem.*Broker 3")
        write(node, pair, [2 * HOUR])
        cli.expect(("topic", pair), HIGH_WATERMARK="high watermark 0, log end offset 1", UNDER_MIN_ISR=f"problem.*explain partition {pair}-0")
        cli.expect(("topic", spread), UNDER_REPLICATED="1 of 1: partition 0")
        cli.expect(("partition", f"{moving}-0"), NO_LEADER=r"may be elected, \[3\]", REPLICA_OFFLINE="Broker 3",
                   UNCLEAN_ELECTION_DISABLED=r"replicas \[2\] are online.*unclean.leader.election.enable=false")
        cli.expect(("topic", moving), INCOMPLETE="No leader for partition 0", NO_LEADER="problem")
        cli.expect(("partition", f"{local}-0"), TRANSACTION_COORDINATOR_OFFLINE="Do not abort it.*explain partition __transaction_state-")
        assert cli.errors("txn", "find-hanging", local, "--older-than", "0s") == ["COORDINATOR_NOT_AVAILABLE"]
        assert "The list may be incomplete" in cli.run("txn", "list").stderr
    finally:
        cluster.start()
    producer.commit_transaction(60)
    cli.expect(("partition", f"{local}-0"), HEALTHY="")


def test_a_failed_log_directory(new_broker, name):
    broker = new_broker("explain-dirs", {"broker.heartbeat.interval.ms": 200}, start=False)
    second = broker.dir / "second"
    broker.properties["log.dirs"] = f"{broker.data},{second}"
    broker.write_config()
    broker.start()
    create(broker, name, config=ROLLING, partitions=2)
    write(broker, name, [1000], partitions=2)
    [lost] = [path.name for path in second.glob(f"{name}-*")]
    second.rename(broker.dir / "unmounted")
    second.touch()
    producer = producer_at(broker)
    producer.produce(name, b"rolls the segment", partition=int(lost[-1]))
    producer.list_topics(name, 30)
    Explain("-b", broker.bootstrap).expect(("partition", lost), NO_LEADER="its log is offline", LOG_DIRECTORY_FAILED="Broker 1 is online.*disk-failed.md")
    assert str(second) in Explain("-b", broker.bootstrap).findings("cluster")["LOG_DIRECTORY_FAILED"]
    producer.purge()


@pytest.mark.disks
def test_a_full_disk(new_broker, name):
    broker = new_broker("explain-full", start=False)
    disk = Disk(broker.dir / "disk", 32)
    try:
        broker.properties |= {"log.dirs": disk.path, "metadata.log.dir": broker.data}
        broker.write_config()
        broker.start()
        create(broker, name)
        producer = producer_at(broker)
        write(broker, name, [0], producer=producer)
        disk.fill()
        producer.produce(name, bytes(900_000), partition=0)
        Explain("-b", broker.bootstrap).expect(("partition", f"{name}-0"), DISK_FULL="problem.*on broker 1.*disk-full.md")
        producer.purge()
    finally:
        broker.kill()
        disk.end()


def test_a_hanging_transaction_and_what_each_permission_shows(secured, admin, alice, name):
    question = ("partition", f"{create(secured, name)}-0")
    produce_without_coordinator(secured, name, 4242)
    for denied in [question, ("topic", name), ("topic", "does-not-exist")]:
        assert "TOPIC_AUTHORIZATION_FAILED: This needs Describe on topic" in alice.run("explain", *denied, status=1).stderr
    assert "REQUESTS_REJECTED" not in admin.findings("topic", name), "the commands report their own denials"
    alice.run("topics", "describe", name, "-Xclient.id=application", status=1)
    assert "This needs Describe on the cluster" in alice.run("explain", "access", "User:alice", "Read", "topic:t", status=1).stderr

    admin.run("acls", "add", "--allow-principal", "User:alice", "--operation", "Describe", "--topic", name)
    until("the ACL applies", lambda: alice.run("explain", *question, status=None).returncode != 1)
    assert "4242" not in alice.expect(question, INCOMPLETE="only with Read on the topic.*last stable offset 0, high watermark 1")["INCOMPLETE"]
    found = alice.expect(("topic", name), RETENTION_NOT_REACHED="Not shown without DescribeConfigs", REQUESTS_REJECTED="Metadata.*AUTHORIZATION_FAILED")
    assert "expires" not in found["RETENTION_NOT_REACHED"] and "User:alice" not in found["REQUESTS_REJECTED"]
    assert "(User:alice): the operation Describe is denied" in admin.findings("topic", name)["REQUESTS_REJECTED"]
    admin.run("acls", "add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", name)
    alice.expect(question, UNIDENTIFIED_TRANSACTION="Producer id 4242.*find-hanging")
    assert alice.errors("txn", "find-hanging", name, "--older-than", "0s") == ["TRANSACTIONAL_ID_AUTHORIZATION_FAILED"]

    found = admin.expect(question, HANGING_TRANSACTION="problem.*Producer id 4242.*No coordinator knows")
    until("the cluster's diagnosis has it", lambda: f"{name}-0 at offset 0" in admin.findings("cluster").get("HANGING_TRANSACTION", ""))
    limited = alice.findings("cluster")
    assert limited.keys() == {"INCOMPLETE", "TRIAL_SKIPPED"} and "needs Describe on the cluster" in limited["INCOMPLETE"]
    admin.follow(found["HANGING_TRANSACTION"], "--yes")
    admin.expect(question, HEALTHY="")


def listed_to_alice(node):
    """The bytes of an unfiltered ListRejections response, after SaslHandshake and SaslAuthenticate."""
    with socket.create_connection(("127.0.0.1", node.users_port), timeout=60) as connection, connection.makefile("rb") as stream:
        for key, version, body in [(17, 1, b"\0\5PLAIN"), (36, 0, b"\0\0\0\x0d\0alice\0secret"), (10031, 0, b"\0\1\0")]:
            connection.sendall(struct.pack(">ihhih", 10 + len(body), key, version, 1, 0) + body)
            response = stream.read(struct.unpack(">i", stream.read(4))[0])
    return response


def test_rejections_omit_what_the_user_may_not_describe(secured, admin, alice):
    create(secured, "hidden-topic", config={"max.message.bytes": 1000})
    producer = producer_at(secured, **{"client.id": "hidden-client"})
    producer.produce("hidden-topic", bytes(2000))
    assert producer.flush(60) == 0
    with pytest.raises(KafkaException):
        producer_at(secured, **{"transactional.id": "hidden-transactional-id", "transaction.timeout.ms": 24 * HOUR}).init_transactions(60)
    alice.run("groups", "delete", "hidden-group", "--yes", "-Xclient.id=application", status=1)
    assert "hidden-client" in admin.findings("topic", "hidden-topic")["REQUESTS_REJECTED"]
    for kind in ("topic", "group", "transactional-id"):
        resource = f"hidden-{kind}"
        assert resource.encode() not in listed_to_alice(secured)
        admin.run("acls", "add", "--allow-principal", "User:alice", "--operation", "Describe", f"--{kind}", resource)
        until(f"{resource} is listed", lambda resource=resource: resource.encode() in listed_to_alice(secured))
    assert re.findall(rb"User:|max.message.bytes|hidden-client", listed_to_alice(secured)) == []


def test_which_acl_decides(admin, alice, name):
    def add(permission, principal, operation, topic, *more):
        admin.run("acls", "add", f"--{permission}-principal", principal, "--operation", operation, "--topic", topic, *more)

    def can_create():
        return alice.run("topics", "create", name, "--dry-run", status=None).returncode == 0

    question = ("access", "User:alice", "Create", f"topic:{name}")
    add("allow", "User:Alice", "Create", name)
    add("allow", "User:alice", "Write", name)
    add("allow", "User:alice", "Create", name.upper())
    add("allow", "User:alice", "Create", "test-which*")
    add("allow", "User:alice", "Create", name, "--allow-host", "192.0.2.7")
    near_misses = "another host.*192.0.2.7.*another operation.*WRITE.*principal differs in case.*name differs in case.*wildcard only on its own"
    found = admin.expect(question, NO_MATCHING_ACL=near_misses, HOST_DEPENDENT="192.0.2.7")
    assert not can_create()
    admin.expect((*question, "--host", "192.0.2.7"), ALLOWED_BY_ACL="from host 192.0.2.7")
    admin.expect(("access", "User:alice", "Describe", f"topic:{name}"), ALLOWED_BY_ACL="WRITE implies DESCRIBE")
    admin.follow(found["NO_MATCHING_ACL"])
    admin.expect(question, ALLOWED_BY_ACL=f"ALLOW User:alice from host \\* to CREATE on Topic:LITERAL:{name}")
    assert can_create()

    add("deny", "User:*", "All", "test-which", "--resource-pattern-type", "prefixed")
    found = admin.expect(question, DENIED_BY_ACL=r"prefix test-which.*User:\* matches every principal.*ALL implies CREATE.*a DENY wins: ALLOW User:alice")
    assert not can_create()
    admin.expect(("access", "User:ANONYMOUS", *question[2:]), SUPER_USER="Ignored for a super user: DENY")
    admin.follow(found["DENIED_BY_ACL"], "--yes")
    admin.expect(question, ALLOWED_BY_ACL="")

    add("allow", "User:bob", "Read", "*")
    admin.expect(("access", "User:bob", "read", "topic:any"), ALLOWED_BY_ACL=r"wildcard \* matches every name")
    admin.run("acls", "add", "--allow-principal", "User:bob", "--operation", "Create", "--cluster")
    admin.expect(("access", "User:bob", "Create", "topic:any"), ALLOWED_BY_ACL="CREATE on the cluster allows creating any topic")


def test_the_suggested_command_grants_exactly_a_hostile_name(admin):
    question = ("access", "User:CN=a b,O=it's $HOME", "Read", f"group:-{HOSTILE}`;x\\")
    shown = admin.run("explain", *question, status=3).stdout
    assert ESCAPED in shown
    admin.follow(shown[shown.index("Next: "):])
    admin.expect(question, ALLOWED_BY_ACL="")


def test_access_without_an_authorizer_or_without_acls(cli, new_broker):
    question = ("access", "User:alice", "Write", "transactional-id:t")
    cli.expect(question, NO_AUTHORIZER="authorizer.class.name")
    admin = Explain("-b", new_broker("explain-open", {**AUTHORIZER, "allow.everyone.if.no.acl.found": "true"}).bootstrap)
    admin.expect(question, ALLOWED_WITHOUT_ACLS="allow.everyone.if.no.acl.found=true")
    admin.run("acls", "add", "--allow-principal", "User:bob", "--operation", "Describe", "--transactional-id", "t")
    admin.expect(question, NO_MATCHING_ACL="does not apply, because the resource has ACLs.*On this resource: ALLOW User:bob")


def test_wrong_arguments(cluster, cli, name):
    create(cluster, name)
    for question, status, message in [
        (("topic", "missing"), 1, "Topic missing does not exist"),
        (("topic", HOSTILE), 1, ESCAPED),
        (("topic", "x" * 100_000), 2, "1 to 249 characters"),
        (("partition", "missing-0"), 1, "Topic missing does not exist"),
        (("partition", f"{name}-1"), 1, "has no partition 1: its partitions are 0 to 0"),
        (("partition", "orders"), 2, "use TOPIC-PARTITION"),
        (("partition", "orders-99999999999"), 2, "use TOPIC-PARTITION"),
        (("access", "alice", "Read", "topic:t"), 2, "use TYPE:NAME"),
        (("access", "User:alice", "Write", "group:g"), 2, "use one of READ"),
    ]:
        assert message in cli.run("explain", *question, status=status).stderr
        assert json.loads(cli.run("explain", *question, "--json", status=status).stdout).keys() == {"error"}


def forward_public_requests(listener, port):
    """Passes requests on, but closes the connection at a private RPC, as Apache Kafka does."""
    def frame(stream):
        size = stream.read(4)
        return size and size + stream.read(struct.unpack(">i", size)[0])

    def serve(client):
        with client, socket.create_connection(("127.0.0.1", port)) as broker, client.makefile("rb") as requests, broker.makefile("rb") as responses:
            while (request := frame(requests)) and struct.unpack_from(">h", request, 4)[0] < 10_000:
                broker.sendall(request)
                client.sendall(frame(responses))

    while True:
        try:
            threading.Thread(target=serve, args=[listener.accept()[0]], daemon=True).start()
        except OSError:
            return


def test_a_leader_that_is_unreachable_or_lacks_the_private_rpcs(secured, admin, name):
    question = ("partition", f"{create(secured, name, config={'retention.ms': -1})}-0")
    produce_without_coordinator(secured, name, 4343)
    admin.run("acls", "add", "--deny-principal", "User:carol", "--topic", name)
    Explain("-b", f"127.0.0.1:{secured.proxied_port}").expect(question, LEADER_UNREACHABLE=f"advertises 127.0.0.1:{secured.proxy_port}")
    with socket.create_server(("127.0.0.1", secured.proxy_port)) as listener:
        threading.Thread(target=forward_public_requests, args=[listener, secured.proxied_port], daemon=True).start()
        old, degraded = Explain("-b", f"127.0.0.1:{secured.proxy_port}"), {"INCOMPLETE": "Apache Kafka or an older ottla release"}
        old.expect(question, UNIDENTIFIED_TRANSACTION="Producer id 4343", **degraded)
        old.expect(("topic", name), RETENTION_UNLIMITED="1 of 1 partition", **degraded)
        old.expect(("access", "User:carol", "Read", f"topic:{name}"), DENIED_BY_ACL="DENY User:carol", **degraded)
        listener.shutdown(socket.SHUT_RDWR)
