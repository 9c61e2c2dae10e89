"""Replicas that move between the log directories of a broker while they are written to (KIP-113), as Kafka's tools have them moved."""
import json

import pytest

from rig import seeds
from rig.admin import create_topics
from rig.cluster import Cluster
from rig.load import Load, check, fill
from rig.wait import until

pytestmark = pytest.mark.java


@pytest.fixture
def one(ends):
    """A broker with two log directories."""
    cluster = ends(Cluster("log-dirs", nodes=1, controllers=1))
    [node] = cluster.nodes
    node.properties |= {"log.dirs": f"{node.data},{node.data}-2", "log.segment.bytes": 4 << 20}
    node.write_config()
    cluster.start()
    return cluster


def lies_in(tools, cluster, topic):
    """Where the only replica of a topic is: -> {directory: what `kafka-log-dirs` says of it there}"""
    out = tools.ok("kafka-log-dirs", "--bootstrap-server", cluster.bootstrap, "--describe", "--topic-list", topic)
    [broker] = json.loads(next(line for line in out.splitlines() if line.startswith("{")))["brokers"]
    return {place["logDir"]: replica for place in broker["logDirs"] for replica in place["partitions"]}


def reassign(tools, cluster, plan, step, *more):
    return tools.ok("kafka-reassign-partitions", "--bootstrap-server", cluster.bootstrap, "--reassignment-json-file", str(plan), step, *more)


def written(path, topic, directory):
    path.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [directory]}]}))
    return path


def other(cluster, directory):
    return next(path for path in cluster.nodes[0].properties["log.dirs"].split(",") if path != directory)


def test_a_replica_moves_under_load(one, tools, name, tmp_path):
    create_topics(one, name)
    fill(one, name, [bytes(100_000)] * 50)
    load = Load(one, name)
    load.goes_on()
    [source] = lies_in(tools, one, name)
    target = other(one, source)
    plan = written(tmp_path / "plan.json", name, target)
    # At a byte a second it does not arrive, however long the tools take to look.
    reassign(tools, one, plan, "--execute", "--replica-alter-log-dirs-throttle", "1")
    copied = lies_in(tools, one, name)
    assert not copied[source]["isFuture"] and copied[target]["isFuture"] and copied[target]["offsetLag"] > 0, copied
    verified = lambda: reassign(tools, one, plan, "--verify", "--preserve-throttles")
    assert f"Reassignment of replica {name}-0-1 is still in progress" in verified()
    reassign(tools, one, plan, "--execute", "--replica-alter-log-dirs-throttle", str(1 << 30))
    done = lambda: f"Reassignment of replica {name}-0-1 completed successfully" in verified()
    until("it has moved", lambda: done() and list(lies_in(tools, one, name)) == [target], 120)
    load.goes_on()
    check(one, name, load.end())


@pytest.mark.ottla_only("its broker does not start where it died between two steps")
def test_nothing_is_lost_when_the_broker_dies_while_replicas_move(one, tools, name, tmp_path):
    create_topics(one, name)
    fill(one, name, [bytes(100_000)] * 50)
    load, [node], chance = Load(one, name), one.nodes, seeds.generator(1)
    for _ in range(5):
        load.goes_on()
        [source] = [path for path, replica in lies_in(tools, one, name).items() if not replica["isFuture"]]
        target = other(one, source)
        reassign(tools, one, written(tmp_path / "plan.json", name, target), "--execute")
        mark = len(load.acked) + chance.randrange(20)
        until("it is in the middle of something", lambda: len(load.acked) >= mark, every=0.001)
        node.kill()
        node.start()
        until("it has moved", lambda: list(lies_in(tools, one, name)) == [target], 60)
    load.goes_on()
    check(one, name, load.end())
