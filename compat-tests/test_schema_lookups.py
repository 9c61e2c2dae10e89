"""Look-ups of an id or a GUID that several versions share, and the cost of following references."""
import json
import time

import pytest
from confluent_kafka import Producer
from rig.broker import Broker
from rig.logins import JAVA_SECURITY, Login, librdkafka_settings
from rig.schema_registry import Registry, avro_record, basic, enable_registry, schema_request

pytestmark = pytest.mark.ottla_only("it has no schema registry")

SECURED = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config":
        f'{JAVA_SECURITY}.plain.PlainLoginModule required username="admin" password="secret" user_admin="secret";',
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",
}


@pytest.fixture(scope="module")
def node(request):
    made = Broker("schema-lookups", SECURED)
    enable_registry(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


def references(*subjects):
    return [{"name": it, "subject": it, "version": 1} for it in subjects]


def admin_settings(node):
    return librdkafka_settings(Login(node.bootstrap, "PLAIN", "admin", "secret"))


def store(node, versions):
    """Writes (subject, version, id, references) to `_schemas`, which is faster than registering them."""
    admin, producer = Registry(node, basic("admin", "secret")), Producer(admin_settings(node))
    admin.register("leaf", '"int"')
    for subject, version, schema_id, targets in versions:
        key = {"subject": subject, "version": version}
        value = key | {"id": schema_id, "schema": '"int"', "references": targets}
        producer.produce("_schemas", json.dumps(value), json.dumps(key | {"keytype": "SCHEMA", "magic": 1}))
    assert producer.flush(60) == 0 and subject in admin.get("/subjects")


def seconds(registry, *request):
    began = time.monotonic()
    registry.call(*request)
    return time.monotonic() - began


def test_a_guid_resolves_in_the_requested_context(node):
    registry = Registry(node, basic("admin", "secret"))
    for context, unit in (("", "cents"), (":.staging:", "euros")):
        registry.register(f"{context}Money", avro_record("Money", {"name": unit, "type": "int"}))
        registry.register(f"{context}orders", avro_record("Order", {"name": "sum", "type": "Money"}), references=references("Money"))
    guid = registry.get("/subjects/orders/versions/1")["guid"]
    found = [registry.get(f"/schemas/guids/{guid}?subject={it}")["subject"] for it in ("", "orders", "other", ":.staging:orders", ":.staging:")]
    assert found == 3 * ["orders"] + 2 * [":.staging:orders"]


def test_deleting_a_chain_of_references_takes_linear_time(node):
    admin, took = Registry(node, basic("admin", "secret")), {}
    # References of one name hide each other, so the depth limit does not bound such a chain.
    for subject, target in ((":.star:s", lambda _: 1), (":.chain:s", lambda n: n - 1)):
        store(node, [(subject, n, n, [{"name": "a", "subject": "s", "version": target(n)}] if n > 1 else []) for n in range(1, 2001)])
        admin.call("DELETE", f"/subjects/{subject}")
        took[subject] = seconds(admin, "DELETE", f"/subjects/{subject}?permanent=true")
        assert subject not in admin.get("/subjects?deleted=true")
    assert took[":.chain:s"] < 1 + 5 * took[":.star:s"]


def test_another_schema_type_cannot_take_over_a_guid(node):
    registry, text = Registry(node, basic("admin", "secret")), '{"type":"string","maxLength":9}'
    registry.register("names", text, schemaType="JSON")
    guid = registry.get("/subjects/names/versions/1")["guid"]
    response = registry.request("POST", "/subjects/a/versions", schema_request(text))
    assert registry.get(f"/schemas/guids/{guid}")["schemaType"] == "JSON"
    assert response.json()["error_code"] == 42205


def test_an_alias_cannot_move_the_ids_of_a_subject_to_another_context(node):
    registry = Registry(node, basic("admin", "secret"))
    assert registry.register(":.old:s", '"int"') == registry.register(":.new:s", '"string"') == 1
    response = registry.request("PUT", "/config/:.old:s", {"alias": ":.new:s"})
    assert registry.get("/schemas/ids/1?subject=:.old:s")["schema"] == '"int"'
    assert response.json()["error_code"] == 42205
    registry.call("PUT", "/config/:.old:s", {"alias": "renamed"})
    registry.call("PUT", "/config/:.old:unused", {"alias": ":.new:s"})
