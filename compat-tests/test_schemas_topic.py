"""An operator's mistakes with `_schemas` are rejected or reported."""
import subprocess

import pytest
from rig import places
from rig.broker import Broker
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
