"""A mirror with thousands of topics."""
import logging
import time
from collections.abc import Callable

import pytest
from confluent_kafka import Producer

from rig.broker import Broker
from rig.mirroring import LATEST, Site, call
from rig.wait import until

TOPICS = [f"topic-{it}" for it in range(2000)]


def write_to_each(site: Site) -> None:
    producer = Producer({"bootstrap.servers": site.bootstrap, "enable.idempotence": True})
    producer.list_topics(timeout=60)
    for topic in TOPICS:
        producer.produce(topic, b"x")
    assert producer.flush(120) == 0


def end_offsets(site: Site) -> list[int]:
    topics = [{"Name": it, "Partitions": [{"Timestamp": LATEST}]} for it in TOPICS]
    return [it["Partitions"][0]["Offset"] for it in call(site.nodes[0], "ListOffsets", 5, ReplicaId=-1, Topics=topics)["Topics"]]


@pytest.mark.java
def test_thousands_of_topics_fail_over_without_a_timeout(new_broker: Callable[[str], Broker]) -> None:
    """redpanda-data/redpanda#28953"""
    source, target = Site(new_broker("many-source")), Site(new_broker("many-target"))
    source.run("topics create " + " ".join(TOPICS))
    write_to_each(source)
    target.run(f"mirror create standby --source {source.bootstrap}")
    until("every topic is copied", lambda: end_offsets(target) == [1] * len(TOPICS), 120, every=0.25)
    source.nodes[0].pause()
    began = time.monotonic()
    switched = target.json("mirror failover standby --yes --timeout 60s")["topics"]
    logging.info("The failover took %.1f s", time.monotonic() - began)
    assert {it["name"]: (it["state"], it["end_offsets"]) for it in switched} == dict.fromkeys(TOPICS, ("STOPPED", [1]))
    write_to_each(target)
    assert end_offsets(target) == [2] * len(TOPICS)
