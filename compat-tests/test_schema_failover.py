"""Schema ids stay unique and stable when the leader of `_schemas` is killed, and when a mirror of it is promoted."""
import collections
import concurrent.futures
import itertools
import json
import threading

import httpx2
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.error import SchemaRegistryError

from rig.admin import create_topics
from rig.cluster import Cluster
from rig.logins import Login
from rig.mirroring import QUICK_REFRESH, Site
from rig.schema_clients import TYPES, Job, OrderSchema, Write, python
from rig.schema_registry import Registry, avro_record, enable_registry, registry_url
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no schema registry")

NOT_PERMITTED = 42205


def event(field):
    """A schema in its stored form. All of them are compatible with each other."""
    return Schema(json.dumps(avro_record("Event", {"name": field, "type": "int", "default": 0}), separators=(",", ":")), "AVRO")


def register_until(stop, url, number, acknowledged):
    """Alternates between schemas that every client registers and schemas of its own. A failed request is repeated on the same node."""
    with SchemaRegistryClient({"url": url, "max.retries": 0}) as client:
        def attempt(subject, schema):
            try:
                registered = client.register_schema_full_response(subject, schema)
            except httpx2.TransportError:
                return False
            except SchemaRegistryError as error:
                assert error.http_status_code >= 500, error
                return False
            acknowledged.append((subject, registered.version, registered.schema_id, schema.schema_str))
            return True

        for step in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            request = f"events-{(number + step // 2) % 2}", event(f"own_{number}_{step}" if step % 2 else f"shared_{step}")
            until(f"{url} registers a schema", lambda request=request: stop.is_set() or attempt(*request), 120)


def stored_versions(node):
    found = []
    while page := Registry(node).get(f"/schemas?offset={len(found)}"):
        found += [(it["subject"], it["version"], it["id"], it["schema"]) for it in page]
    return found


def test_concurrent_registrations_keep_their_ids_when_the_leader_is_killed(ends):
    cluster = ends(Cluster("schema-failover"))
    enable_registry(*cluster.nodes)
    cluster.start()
    stop, clients = threading.Event(), [(node, []) for node in cluster.nodes for _ in range(2)]
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        running = [pool.submit(register_until, stop, registry_url(node), number, acknowledged) for number, (node, acknowledged) in enumerate(clients)]

        def until_progress():
            goals = [(acknowledged, len(acknowledged) + 6) for node, acknowledged in clients if node.alive()]
            until("every live node registers schemas", lambda: any(it.done() for it in running) or all(len(it) >= goal for it, goal in goals))

        try:
            until_progress()
            for _ in range(2):
                cluster.until_in_sync("_schemas")
                cluster.until_led("_schemas").kill()
                until_progress()
                cluster.start()
                until_progress()
        finally:
            stop.set()
        for client in running:
            client.result()

    stored = stored_versions(cluster.node(1))
    assert {it for _, acknowledged in clients for it in acknowledged} <= set(stored)
    subjects, _, ids, texts = zip(*stored, strict=True)
    assert len(set(ids)) == len(set(texts)) == len(set(zip(ids, texts, strict=True))), "ids and schemas are not one to one"
    assert len(set(zip(subjects, ids, strict=True))) == len(stored), "a retry created a second version"
    assert {it[:2] for it in stored} == {(subject, it + 1) for subject, count in collections.Counter(subjects).items() for it in range(count)}
    assert [stored_versions(it) for it in cluster.nodes] == [stored] * 3

    cluster.kill()
    cluster.start()
    cluster.until_in_sync("_schemas")
    assert [stored_versions(it) for it in cluster.nodes] == [stored] * 3
    assert Registry(cluster.node(1)).register("events-0", event("last").schema_str) > max(ids)


def test_a_mirror_keeps_the_ids_through_its_promotion(new_broker):
    source, target = (new_broker(f"schema-{it}", QUICK_REFRESH, start=False) for it in ("source", "target"))
    enable_registry(source, target)
    source.start()
    target.start()
    old, new, types = Registry(source), Registry(target), {f"orders-{it}": it for it in TYPES}
    create_topics(source, *types)

    def write(node, version):
        writes = [Write(topic, OrderSchema(it, version), header) for topic, it in types.items() for header in (False, True)]
        return set(python(Job(Login(node.bootstrap), registry_url(node), writes)).codes)

    assert write(source, 1) == {0}
    Site(target).run(f"mirror create move --source {source.bootstrap} --topics orders-.*|_schemas")
    copied = old.get("/schemas")
    until("the target serves the schemas", lambda: new.request("GET", "/schemas").json() == copied)
    assert write(target, 2) == {NOT_PERMITTED}

    # Records may still name the highest id after its permanent deletion.
    deleted_id = old.register("retired", event("retired").schema_str)
    old.call("DELETE", "/subjects/retired")
    old.call("DELETE", "/subjects/retired?permanent=true")
    Site(target).run("mirror promote move --yes")
    source.kill()

    assert new.get("/schemas") == copied
    assert [write(target, version) for version in (1, 2)] == [{0}, {0}]
    added = [it["id"] for it in new.get("/schemas") if it not in copied]
    assert len(added) == len(types) and min(added) > deleted_id
    values = python(Job(Login(target.bootstrap), new.url, [], types, 6 * len(types))).values
    assert values == {topic: [OrderSchema(it, version).value for version in (1, 1, 1, 1, 2, 2)] for topic, it in types.items()}
