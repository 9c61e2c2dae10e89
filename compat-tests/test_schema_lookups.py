"""Look-ups of an id or a GUID that several versions share."""
import json
import time

import pytest
from confluent_kafka import Producer
from rig.broker import Broker
from rig.logins import JAVA_SECURITY, Login, librdkafka_settings
from rig.schema_registry import Registry, avro_record, basic, enable_registry

pytestmark = pytest.mark.ottla_only("it has no schema registry")

SECURED = {
    "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.plaintext.plain.sasl.jaas.config":
        f'{JAVA_SECURITY}.plain.PlainLoginModule required username="admin" password="secret" user_admin="secret" user_guest="secret";',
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


def test_a_guid_resolves_in_the_requested_context(node):
    registry = Registry(node, basic("admin", "secret"))
    for context, unit in (("", "cents"), (":.staging:", "euros")):
        registry.register(f"{context}Money", avro_record("Money", {"name": unit, "type": "int"}))
        registry.register(f"{context}orders", avro_record("Order", {"name": "sum", "type": "Money"}), references=references("Money"))
    guid = registry.get("/subjects/orders/versions/1")["guid"]
    found = [registry.get(f"/schemas/guids/{guid}?subject={it}")["subject"] for it in ("", "orders", "other", ":.staging:orders", ":.staging:")]
    assert found == 3 * ["orders"] + 2 * [":.staging:orders"]


def test_authorizing_a_shared_id_visits_each_referrer_once(node):
    admin, guest = (Registry(node, basic(user, "secret")) for user in ("admin", "guest"))
    shared_id, leaves = admin.register("leaf", '"int"'), [f"leaf{n}" for n in range(300)]
    hub_id, producer = shared_id + 1, Producer(librdkafka_settings(Login(node.bootstrap, "PLAIN", "admin", "secret")))
    for subjects, schema_id, targets in ((leaves, shared_id, []), (["hub"], hub_id, leaves), ([f"user{n}" for n in range(1000)], hub_id + 1, ["hub"])):
        for subject in subjects:
            version = {"subject": subject, "version": 1}
            value = version | {"id": schema_id, "schema": '"int"', "references": references(*targets)}
            producer.produce("_schemas", json.dumps(value), json.dumps(version | {"keytype": "SCHEMA", "magic": 1}))
    assert producer.flush(60) == 0 and "user999" in admin.get("/subjects")

    def denial_seconds(schema_id):
        began = time.monotonic()
        assert guest.error("GET", f"/schemas/ids/{schema_id}") == 40301
        return time.monotonic() - began

    # A search for each leaf would take 300 times as long as the one for the hub.
    assert any(denial_seconds(shared_id) < 30 * denial_seconds(hub_id) for _ in range(3))
