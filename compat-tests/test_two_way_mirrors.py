"""Two clusters that both take writes and copy each other's topics over a delayed link, as in docs/guides/two-way-mirroring.md."""
import contextlib
import json
from types import SimpleNamespace

import pytest
from confluent_kafka import Consumer

from rig.admin import committed
from rig.connect import REPLICAS, Worker
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES
from rig.links import Links
from rig.load import records
from rig.mirroring import AUTHORIZER, QUICK_REFRESH, Site
from rig.runbook import DOCS, Page, quotes
from rig.schema_registry import Registry, avro_record, enable_registry, schema_request
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no mirrors")

ONE_WAY_DELAY_SECONDS = 0.04
TOPICS = ["east.orders", "west.orders"]
SECURED = pytest.mark.parametrize("sites", [AUTHORIZER], ids=["secured"], indirect=True)
PROTOCOLS = pytest.mark.parametrize("protocol", [CLASSIC, CONSUMER], ids=["classic", "consumer"])


@pytest.fixture
def sites(request, new_broker, ends):
    """East and west. Each has the address `remote`, through which the other site reaches it."""
    settings = QUICK_REFRESH | FAST_REBALANCES | getattr(request, "param", {})
    nodes = [new_broker(name, settings, start=False) for name in ("east", "west")]
    enable_registry(*nodes)
    links = ends(Links(SimpleNamespace(nodes=nodes), delay=ONE_WAY_DELAY_SECONDS))
    made = [Site(node) for node in nodes]
    for site, node in zip(made, nodes, strict=True):
        node.start()
        site.node, site.remote = node, links.addresses[node]
    return made


def run_quoted(line, east, west, status=0):
    """Runs a command of the docs, in which east is `site-a`. It runs at the site that it names with -b."""
    command, _, rest = line.removeprefix("ottla ").partition(" -b ")
    address, _, options = rest.partition(" ")
    site, other = (east, west) if address == "site-a:9092" else (west, east)
    words = [other.remote if word.startswith("site-") else word for word in f"{command} {options}".split()]
    return site.run(" ".join(words), status=status)


def follow_the_guide(east, west, options=""):
    for site, topic in zip((east, west), TOPICS, strict=True):
        site.run(f"topics create {topic} --partitions 1")
    commands = [it for it in quotes((DOCS / "guides" / "two-way-mirroring.md").read_text()) if it.startswith("ottla mirror create")]
    assert len(commands) == 2
    for line in commands:
        run_quoted(f"{line} {options}", east, west)


def write(homes, readers, numbers):
    """Writes to each topic at its home, and returns the values once all `readers` have them."""
    written = set()
    for topic, home in zip(TOPICS, homes, strict=True):
        values = [f"{topic}:{it}" for it in numbers]
        home.write(topic, *values)
        written.update(values)
        for site in readers:
            until(f"{topic} is copied", lambda site=site, topic=topic, last=values[-1]: last in site.values(topic))
    return written


@contextlib.contextmanager
def member(site, topics, protocol, reset="earliest"):
    consumer = Consumer({"bootstrap.servers": site.bootstrap, "group.id": "billing", "auto.offset.reset": reset,
                         "enable.auto.commit": False, "log_level": 0, **protocol})
    consumer.subscribe(topics)
    try:
        yield consumer
    finally:
        consumer.close()


def read(consumer, expected):
    """Requires exactly the `expected` values, each once, and commits them."""
    found = []

    def has_all():
        for message in consumer.consume(100, 0.1):
            assert message.error() is None, message.error()
            found.append(message.value().decode())
        return expected <= set(found)

    until(f"{sorted(expected)} are read", has_all)
    assert sorted(found) == sorted(expected)
    assert [it.error for it in consumer.commit(asynchronous=False) if it.error] == []


def until_assigned_both(consumer):
    """The rebalance at the end of a hold would repeat the uncommitted records of the local topic. No record may be waiting."""
    def has_both():
        assert consumer.poll(0.1) is None
        return len(consumer.assignment()) == len(TOPICS)

    until("both topics are assigned", has_both)


def until_offsets(site, *offsets):
    wanted = [{0: it} for it in offsets]
    until(f"billing is at {offsets}", lambda: [committed(site, "billing", topic) for topic in TOPICS] == wanted)


def health(site):
    return {it["code"] for it in json.loads(site.run("cluster health --json", status=None))["findings"]}


@PROTOCOLS
def test_a_group_continues_on_both_topics_after_a_failover(sites, protocol):
    east, west = sites
    follow_the_guide(east, west)
    with member(east, TOPICS, protocol) as consumer:
        read(consumer, write(sites, sites, range(10)))
        until_offsets(west, 10, 10)
        for site, mirror in ((west, "from-a"), (east, "from-b")):
            site.run(f"mirror verify {mirror}")
            assert site.describe(mirror)["not_copied"] == []
    waiting = write(sites, sites, range(10, 20))
    east.node.kill()
    west.run("mirror failover from-a --yes")
    with member(west, TOPICS, protocol, reset="latest") as consumer:
        read(consumer, waiting)


@PROTOCOLS
def test_a_held_group_reads_its_local_topic_and_waits_for_the_copy(sites, protocol):
    east, west = sites
    follow_the_guide(east, west)
    written = write(sites, sites, range(5))
    local = {it for it in written if it.startswith("west")}
    with contextlib.ExitStack() as in_east:
        read(in_east.enter_context(member(east, ["east.orders"], protocol)), written - local)
        until("the group is copied", lambda: committed(west, "billing", "east.orders") == {0: 5})
        with member(west, TOPICS, protocol) as consumer:
            read(consumer, local)
            assert [it.topic for it in consumer.assignment()] == ["west.orders"]
            assert [it["location"] for it in west.describe("from-a")["groups"]] == ["SOURCE"]
            in_east.close()
            until_assigned_both(consumer)
            read(consumer, write(sites, sites, range(5, 10)))


@SECURED
def test_what_is_deleted_or_revoked_stays_so(sites):
    """The mirrors select every name, so each also sees the other's copies."""
    east, west = sites
    west.run(f"mirror create from-a --source {east.remote} --acls")
    east.run(f"mirror create from-b --source {west.remote} --acls")
    grant = "--allow-principal User:bob --operation Read --group billing"
    east.run("topics create orders --partitions 1 -c deletion.grace.ms=0 -c segment.ms=700000")
    east.write("orders", "first")
    east.run(f"acls add {grant}")
    until("the topic and the ACL are copied", lambda: "orders" in west.run("topics list") and "User:bob" in west.run("acls list"))
    east.run("configs delete --topic orders segment.ms --yes")
    until("the setting is deleted in west", lambda: "700000" not in west.run("configs describe --topic orders"))
    assert "700000" not in east.run("configs describe --topic orders")
    east.run("topics delete orders --yes")
    east.run(f"acls remove {grant} --yes")
    until("the ACL is revoked in west", lambda: "User:bob" not in west.run("acls list"), 20)
    # The round that copies this topic would also have copied the others.
    west.run("topics create later")
    until("the later topic is copied", lambda: "later" in east.run("topics list"))
    assert "orders" not in east.run("topics list") and "User:bob" not in east.run("acls list")
    assert east.describe("from-b")["not_copied"] == []
    east.run("mirror verify from-b")


def test_one_writable_registry_serves_both_sites(sites):
    east, west = sites
    follow_the_guide(east, west)
    writable, copy = Registry(east.node), Registry(west.node)
    schemas = {topic: avro_record(topic.split(".")[0], {"name": topic.split(".")[0], "type": "long"}) for topic in TOPICS}
    assert copy.request("POST", "/subjects/west.orders-value/versions", schema_request(schemas["west.orders"])).status != 200
    ids = [writable.register(f"{topic}-value", schema) for topic, schema in schemas.items()]
    until("the schemas are copied", lambda: copy.request("GET", f"/schemas/ids/{ids[-1]}").status == 200)
    assert [copy.register(f"{topic}-value", schema) for topic, schema in schemas.items()] == ids
    for home, other, name in ((east, west, "east"), (west, east, "west")):
        home.run(f"produce {name}.orders --encode", json.dumps({name: 7}) + "\n")
        values = until("the record is copied", lambda other=other, name=name: other.values(f"{name}.orders", "--decode"))
        assert [json.loads(it) for it in values] == [{name: 7}]
    assert not any(code.startswith("MIRROR") for site in sites for code in health(site))
    east.node.kill()
    west.run("mirror failover from-a --yes")
    assert copy.register("west.refunds-value", avro_record("refund")) == max(ids) + 1


def test_two_writable_registries_are_reported(sites):
    east, west = sites
    shared, unmirrored = avro_record("shared"), "private-value"
    for site, topic in zip(sites, TOPICS, strict=True):
        site.run(f"topics create {topic}")
        registry = Registry(site.node)
        assert [registry.register(f"{topic}-key", shared), registry.register(unmirrored, avro_record(site.node.name))] == [1, 2]
    west.run(f"mirror create from-a --source {east.remote} --topics east.*")
    east.run(f"mirror create from-b --source {west.remote} --topics west.*")
    for site, topic in zip(sites, TOPICS, strict=True):
        assert Registry(site.node).register(f"{topic}-value", avro_record(f"{site.node.name}_order")) == 3
    for site, mirror in ((west, "from-a"), (east, "from-b")):
        until("the clash is found", lambda site=site, mirror=mirror: site.describe(mirror)["schemas"]["clashes"])
        assert site.describe(mirror)["schemas"] == {"clashes": 1, "first_ids": [3], "error": None}
        assert "different schemas under 1 id (3)" in site.run(f"mirror describe {mirror}")
        until("health reports it", lambda site=site: "MIRROR_SCHEMA_CLASH" in health(site))


@pytest.mark.long
@SECURED
def test_the_runbook_for_a_lost_site_restores_both_directions(sites):
    east, west = sites
    page = Page("site-lost")

    def step(fragment, status=0):
        return run_quoted(page.first(page.commands, fragment).replace("standby", "from-a"), east, west, status)

    follow_the_guide(east, west, "--acls")
    with member(east, TOPICS, CLASSIC) as consumer:
        read(consumer, write(sites, sites, range(3)))
    until_offsets(west, 3, 3)
    east.node.kill()
    step("failover standby -b site-b:9092 --yes")
    with member(west, TOPICS, CLASSIC) as consumer:
        read(consumer, write([west, west], [west], range(3, 6)))
    east.node.start()
    step("failback back -b site-a:9092 --source site-b:9092 --yes")
    until_offsets(east, 6, 6)
    step("forward back")
    early = step("failback standby", status=1)
    assert "east.orders" in early and "west.orders" not in early
    step("promote back")
    assert "west.orders" not in step("failback standby")
    assert [west.describe("from-a")["state"], east.describe("from-b")["state"]] == ["MIRRORING"] * 2
    assert west.describe("from-a")["options"]["copy_acls"]
    with member(east, TOPICS, CLASSIC) as consumer:
        until_assigned_both(consumer)
        read(consumer, write(sites, sites, range(6, 9)))
    until_offsets(west, 9, 9)
    for site, mirror in ((west, "from-a"), (east, "from-b")):
        site.run(f"mirror verify {mirror}")
        until(f"{mirror} copies everything", lambda site=site, mirror=mirror: site.describe(mirror)["not_copied"] == [])


@pytest.mark.java
@pytest.mark.long
def test_mirror_maker_copies_in_both_directions(sites):
    """It reaches both clusters over the link. Each copy gets its source's name as a prefix, and is not copied back."""
    east, west = sites
    values = {name: [f"{name}:{it}" for it in range(100)] for name in ("east", "west")}
    for site in sites:
        site.run("topics create orders --partitions 1")
        site.write("orders", *values[site.node.name])
        site.commit(f"billing-{site.node.name}", "orders", 100)
    every_second = {f"{what}.interval.seconds": 1 for what in ("emit.checkpoints", "sync.group.offsets", "refresh.topics", "refresh.groups")}
    one_replica = {f"{what}replication.factor": 1 for what in ("", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic.")}
    properties = {"clusters": "east,west", "topics": ".*orders", "groups": "billing-.*", "sync.group.offsets.enabled": "true",
                  "emit.heartbeats.enabled": "false", "offset.lag.max": 0, **every_second, **one_replica}
    for site, other in (sites, reversed(sites)):
        name = site.node.name
        properties |= {f"{name}.bootstrap.servers": site.remote, f"{name}->{other.node.name}.enabled": "true",
                       f"{name}.plugin.discovery": "service_load", f"{name}.offset.flush.interval.ms": 500}
    with Worker(west.node.dir, "org.apache.kafka.connect.mirror.MirrorMaker", REPLICAS | properties) as worker:
        for site, other in (sites, reversed(sites)):
            name = site.node.name
            worker.until(f"the group of {name} is copied", lambda name=name, other=other: committed(other, f"billing-{name}", f"{name}.orders") == {0: 100})
            site.write("orders", "later")
            worker.until(f"a later record of {name} is copied", lambda name=name, other=other: "later" in other.values(f"{name}.orders"))
            assert [it.value().decode() for it in records(other.node, f"{name}.orders")] == [*values[name], "later"]
        for site, other in (sites, reversed(sites)):
            topics = [it["name"] for it in site.json("topics list")["topics"]]
            assert sorted(it for it in topics if it.endswith("orders")) == sorted(["orders", f"{other.node.name}.orders"])
