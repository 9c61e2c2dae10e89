"""Changes of a running cluster that has, or gets, min.insync.racks."""
import re

import pytest
from rig import places
from rig.admin import create_coordinator_topics, create_topics
from rig.cli import cli, replicas, result
from rig.cluster import Cluster
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka has no min.insync.racks")

FACTORS = ["default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor"]
SMALL = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "cluster.balance.interval.ms": 200}


def in_racks(cluster, racks):
    for node, rack in zip(cluster.nodes, racks, strict=True):
        node.properties["broker.rack"] = rack
        node.write_config()
    cluster.start()
    return cluster


def test_the_conversion_lets_one_site_meet_the_minimum_isr(ends):
    settings = {**SMALL, **dict.fromkeys(FACTORS, 4), "min.insync.replicas": 3, "transaction.state.log.min.isr": 3}
    cluster = in_racks(ends(Cluster("conversion", 4, settings, controllers=1)), "aabb")
    create_topics(cluster, "orders", replicas=4)
    create_coordinator_topics(cluster.node(1))
    section = (places.PACKAGE / "docs/guides/data-centres.md").read_text().split("### Converting a running cluster")[1].split("\n## ")[0]
    for line in re.findall(r"^ +ottla (.*)", section, re.MULTILINE):
        cli(cluster, line)
    for topic in ("orders", "__consumer_offsets", "__transaction_state"):
        def is_converted(topic=topic):
            shown = cli(cluster, f"configs describe --topic {topic} --all").stdout
            return all(re.search(rf"min\.insync\.{it} +2 ", shown) for it in ("racks", "replicas"))

        until(f"{topic} needs two replicas in two racks", is_converted)


def test_a_drain_that_would_violate_the_setting_says_so_and_continues_without_it(ends):
    cluster = in_racks(ends(Cluster("rack-drain", 3, {**SMALL, **dict.fromkeys(FACTORS, 2)}, controllers=1)), "aab")
    create_topics(cluster, "orders", assignment=[[1, 3]], config={"min.insync.racks": "2"})
    cli(cluster, "cluster drain 3 --yes --detach")
    until("the goal names its cause", lambda: "fewer racks than min.insync.racks (2) of topic orders" in str(result(cluster, "cluster balance --status")))
    cli(cluster, "configs set --topic orders min.insync.racks=1")
    until("the replica has moved", lambda: sorted(replicas(cluster, "orders")[0]) == [1, 2])
