"""An operator's mistakes with `_schemas` are rejected or reported."""
import json
import subprocess

import pytest
from rig import places
from rig.broker import Broker
from rig.prometheus import enable_http, scraped
from rig.schema_registry import Registry, avro_record, enable_registry
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no schema registry")


def test_the_topic_is_protected_and_health_reports_harmful_changes(ends):
    def cli(line):
        done = subprocess.run([places.OTTLA, *line.split(), "-b", node.bootstrap], check=False, capture_output=True, text=True)
        return done.stdout + done.stderr

    node = ends(Broker("schemas-topic"))
    enable_registry(node)
    node.start()
    registry = Registry(node)
    registry.register("orders-value", avro_record("Order"))
    assert "TOPIC_DELETION_DISABLED" in cli("topics delete _schemas --yes")
    assert "INVALID_PARTITIONS" in cli("topics alter _schemas --partitions 2")
    assert "SCHEMA" not in cli("cluster health")

    cli("configs set --topic _schemas cleanup.policy=delete deletion.protection.enable=false deletion.grace.ms=600000")
    until("health reports the policy", lambda: "SCHEMAS_TOPIC_MISCONFIGURED" in cli("cluster health"))

    # A topic without settings, as a consumer would auto-create it, does not replace the deleted one.
    assert "Deleted" in cli("topics delete _schemas --yes")
    assert "Created" in cli("topics create _schemas")
    until("health reports the deletion", lambda: "SCHEMA_REGISTRY_UNAVAILABLE" in cli("cluster health"), every=0.5)
    assert "SCHEMAS_TOPIC_MISCONFIGURED" not in cli("cluster health")
    assert "Order" in registry.get("/schemas/ids/1")["schema"]

    # The restarted broker gets no registry request.
    node.kill()
    node.start()
    until("health still reports the deletion", lambda: "SCHEMA_REGISTRY_UNAVAILABLE" in cli("cluster health"), every=0.5)


def test_skipped_records_are_reported_and_keep_their_ids(ends):
    def cli(*args, stdin=""):
        return subprocess.run([places.OTTLA, *args, "-b", node.bootstrap], input=stdin, check=False, capture_output=True, text=True).stdout

    node = ends(Broker("schemas-skipped"))
    enable_http(node)
    enable_registry(node)
    node.start()
    registry = Registry(node)
    assert registry.register("first", '"int"') == 1 and scraped(node, "ottla_schema_registry_skipped_records") == [0]
    key = {"keytype": "SCHEMA", "subject": "copied", "version": 1, "magic": 1, "seq": 70, "node": 0}
    value = {"subject": "copied", "version": 1, "id": 2, "schema": '"long"', "deleted": False}
    cli("produce", "_schemas", "--json", stdin=json.dumps({"key": json.dumps(key), "value": json.dumps(value)}))
    until("health reports the record", lambda: "SCHEMA_RECORDS_SKIPPED" in cli("cluster", "health"))
    assert scraped(node, "ottla_schema_registry_skipped_records") == [1]
    assert registry.register("next", '"string"') == 3
