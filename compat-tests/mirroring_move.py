"""Follows the migration guide from three secured Kafka brokers to three ottla nodes, with running clients and a broker killed on each side."""
import itertools
import json
import logging
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from rig.broker import CLUSTER_ID, free_port
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, Consumers, Member
from rig.identities import CertificateAuthority
from rig.java import Tools
from rig.logins import Login, java_properties, librdkafka_settings
from rig.mirroring import AUTHORIZER, LATEST, Guide, Site, leader_epoch
from rig.producers import JavaProducer, LibrdkafkaProducer, SequenceProducer
from rig.wait import until

LOG = logging.getLogger(__name__)
TOPIC, PARTITIONS = "orders", range(3)
MECHANISM = "SCRAM-SHA-512"
SETTINGS = {
    **AUTHORIZER,
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_SSL",
    "sasl.enabled.mechanisms": MECHANISM,
    "listener.name.users.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    "ssl.keystore.type": "PEM",
    "group.consumer.min.heartbeat.interval.ms": 500,
    "group.consumer.heartbeat.interval.ms": 500,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
}


class SecuredSite(Site):
    """Applications and the mirror use a SASL_SSL listener. Only the brokers and the test's own checks use the plaintext one."""

    def __init__(self, cluster: Cluster, scratch: Path) -> None:
        super().__init__(cluster)
        self.cluster, self.ca = cluster, CertificateAuthority(scratch, cluster.name)
        self.addresses = [f"{node.host}:{free_port()}" for node in self.nodes]
        for node, address in zip(self.nodes, self.addresses, strict=True):
            node.properties["ssl.keystore.location"] = self.ca.issue(f"{node.name}.pem", node.name, f"IP:{node.host}")
            for key in ("listeners", "advertised.listeners"):
                node.properties[key] += f",USERS://{address}"
            node.write_config()

    def add_user(self, user: str) -> Login:
        self.run(f"users set {user}", f"{user}-secret\n")
        return Login(",".join(self.addresses), MECHANISM, user, f"{user}-secret", ca=self.ca.certificate)

    def ends(self) -> dict[int, int]:
        return {it: self.offset(TOPIC, LATEST, it) for it in PARTITIONS}


class Applications:
    """A producer, and a group of each protocol, of both Java and librdkafka."""

    def __init__(self, scratch: Path) -> None:
        self.scratch, self.consumers = scratch, Consumers("", scratch / "consumers.log")
        self.producers: list[SequenceProducer] = []

    def start_producers(self, name: str, login: Login) -> list[SequenceProducer]:
        started: list[SequenceProducer] = [kind(f"{name}-{kind.__name__}", TOPIC, login, self.scratch) for kind in (JavaProducer, LibrdkafkaProducer)]
        self.producers += started
        return started

    def start_members(self, login: Login, reset: str) -> list[Member]:
        with java_properties(login) as file:
            # GroupConsumers splits its input at spaces.
            java = dict(line.replace(" ", "\t").split("=", 1) for line in Path(file).read_text().splitlines())
        members: list[Member] = []
        for name, protocol in (("classic", CLASSIC), ("consumer", CONSUMER)):
            common = {**protocol, "bootstrap.servers": login.bootstrap, "auto.offset.reset": reset, "auto.commit.interval.ms": 1000}
            native = self.consumers.librdkafka(f"app-librdkafka-{name}", TOPIC, {**librdkafka_settings(login), **common, "fetch.min.bytes": 10_000})
            native.pause_seconds = 0
            members += [native, self.consumers.java(f"app-java-{name}", TOPIC, {**java, **common, "max.poll.records": 500, "fetch.max.wait.ms": 500})]
        return members

    def until_read(self, ends: dict[int, int]) -> None:
        def has_read() -> bool:
            assert not [error for member in self.consumers.members.values() for error in member.errors]
            return all(offsets[it][-1:] >= [ends[it] - 1] for offsets in self.consumers.offsets.values() for it in PARTITIONS)

        until(f"all groups read up to {ends}", has_read)

    def until_progress(self, site: SecuredSite, step: str) -> None:
        """Waits until each running producer has written to each partition, and each group has read that."""
        LOG.info("Waiting for the clients %s", step)
        ends = site.ends()
        for producer in self.producers:
            if not producer.closing.is_set():
                producer.until_written_beyond(ends)
        self.until_read(site.ends())

    def repeats(self) -> dict[str, int]:
        """The number of records that each group has received again."""
        return {group: sum(len(it) - len(set(it)) for it in map(list, offsets.values())) for group, offsets in self.consumers.offsets.items()}

    def check(self, site: SecuredSite) -> None:
        records = [json.loads(it) for it in site.values(TOPIC, "--json")]
        stored = {it["value"]: (it["partition"], it["offset"]) for it in records}
        assert len(stored) == len(records), "a record is duplicated"
        assert stored == {value: place for producer in self.producers for value, place in producer.acknowledged.items()}
        for producer in self.producers:
            in_send_order = [stored[f"{producer.name}:{it}"] for it in range(len(producer.acknowledged))]
            assert sorted(in_send_order, key=lambda it: it[0]) == sorted(in_send_order), f"{producer.name} is reordered"
        ends = site.ends()
        self.until_read(ends)
        for (group, offsets), partition in itertools.product(self.consumers.offsets.items(), PARTITIONS):
            assert list(dict.fromkeys(offsets[partition])) == list(range(ends[partition])), f"{group} skips a record of partition {partition}"
        LOG.info("Checked %d records; read again: %s", len(records), self.repeats())


@pytest.fixture
def apps(tmp_path: Path, ends: object) -> Iterator[Applications]:
    """Depends on `ends`, so that the clients close before the clusters."""
    started = Applications(tmp_path)
    yield started
    for producer in started.producers:
        producer.closing.set()
    started.consumers.close()


def start_kafka(kafka: SecuredSite, tools: Tools) -> None:
    for node in kafka.nodes:
        tools.ok("kafka-storage", "format", "-t", CLUSTER_ID, "-c", node.config)
    kafka.cluster.start()
    until("all brokers are unfenced", lambda: len(kafka.cluster.metadata().brokers) == 3)
    kafka.run(f"topics create {TOPIC} --partitions {len(PARTITIONS)}")
    kafka.run(f"acls add --allow-principal User:app --producer --consumer --topic {TOPIC} --group app- --resource-pattern-type prefixed")
    # These are exactly the rights of docs/reference/mirroring.md.
    kafka.run(f"acls add --allow-principal User:mirror --topic {TOPIC} --operation Read --operation DescribeConfigs --operation Write")
    kafka.run("acls add --allow-principal User:mirror --group * --operation Read")
    kafka.run("acls add --allow-principal User:mirror --cluster --operation Describe")


def move_groups(apps: Applications, ottla: SecuredSite, login: Login, old_members: list[Member]) -> None:
    # With `latest`, a missing or invalid offset shows as skipped records.
    members = apps.start_members(login, "latest")
    until("the new members wait", lambda: [it["local_members"] for it in ottla.describe("move")["groups"]] == [1] * 4)
    assert not any(it.owned for it in members)
    repeats = apps.repeats()
    for member in old_members:
        member.tell("close")
    for member in members:
        member.until_owning()
    apps.until_progress(ottla, "after the groups have moved")
    assert apps.repeats() == repeats, "a group does not continue at its exact offsets"


@pytest.mark.java
def test_a_secured_kafka_cluster_moves_under_load(ends: Callable[[Cluster], Cluster], apps: Applications, tools: Tools, tmp_path: Path) -> None:
    kafka = SecuredSite(ends(Cluster("move-from", properties=SETTINGS, kind="kafka", controllers=1)), tmp_path)
    ottla = SecuredSite(ends(Cluster("move-to", properties=SETTINGS)), tmp_path)
    start_kafka(kafka, tools)
    old_login, mirror_login = kafka.add_user("app"), kafka.add_user("mirror")
    ottla.cluster.start()
    old_producers, old_members = apps.start_producers("old", old_login), apps.start_members(old_login, "earliest")
    apps.until_progress(kafka, "on Kafka")

    with java_properties(mirror_login) as file:
        # The first address is that of the broker that is killed.
        guide = Guide("migrating", ottla, {"kafka-1:9092": kafka.addresses[2], "kafka.properties": file})
        guide.run("create", "--acls")
    until("the missing user is named", lambda: "app" in (ottla.describe("move")["missing_users"] or []))
    assert mirror_login.password not in guide.run("describe")
    new_login = ottla.add_user("app")
    until("the ACLs are copied", lambda: "User:app" in ottla.run("acls list"))
    assert "matches its source" in guide.run("verify", "--acls")
    guide.run("forward")
    new_producers = apps.start_producers("new", new_login)
    apps.until_progress(kafka, "on both sides")

    [partition] = [index for index, it in kafka.partitions(TOPIC).items() if it["LeaderId"] == 3]
    kafka.cluster.node(3).kill()
    apps.until_progress(kafka, "after a Kafka broker is killed")
    move_groups(apps, ottla, new_login, old_members)
    assert TOPIC in guide.run("describe")

    coordinator = ottla.describe("move")["coordinator"]
    assert coordinator in [it["LeaderId"] for it in ottla.partitions(TOPIC).values()]
    ottla.cluster.node(coordinator).kill()
    apps.until_progress(kafka, "after an ottla node is killed")
    ottla.cluster.start()
    for producer in old_producers:
        producer.close()
    LOG.info("Promoting")
    [promoted] = json.loads(guide.run("promote", "--json --timeout 60s"))["topics"]
    apps.until_progress(ottla, "after the promotion")
    for producer in new_producers:
        producer.close()
    guide.run("delete")
    assert not guide.remaining

    assert promoted["end_offsets"] == list(kafka.ends().values())
    for index in PARTITIONS:
        original, copy = kafka.batches(TOPIC, index), ottla.batches(TOPIC, index)
        assert copy[:len(original)] == original and len(copy) > len(original)
        assert index != partition or leader_epoch(original[0]) < leader_epoch(original[-1])
    apps.check(ottla)
