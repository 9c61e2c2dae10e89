"""`ottla mirror failback` by a user with a fetch quota."""
import pytest
from rig.admin import create_topics
from rig.load import fill, records
from rig.wait import until
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("Kafka has no mirrors")


@pytest.mark.long
def test_a_failback_waits_for_a_throttled_fetch(new_broker):
    source, target = new_broker("throttled-source", {"quota.window.num": 2}), new_broker("throttled-target")
    there, here = Cli("-b", source.bootstrap), Cli("-b", target.bootstrap)
    create_topics(source, "orders")
    fill(source, "orders", [b"shared"])
    here.run("mirror", "create", "standby", "--source", source.bootstrap)
    until("the topic is copied", lambda: "orders" in here.run("topics", "list").stdout and len(records(target, "orders")) == 1)
    here.run("mirror", "failover", "standby", "--yes")
    # The quota allows one pass over these records in a window, and the failback makes several.
    diverged = [b"%03d" % n * 300 for n in range(100)]
    fill(source, "orders", diverged)
    there.run("quotas", "set", "--user-defaults", "consumer_byte_rate=120000")
    there.run("mirror", "failback", "back", "--source", target.bootstrap, "--yes")
    (saved,) = (it["name"] for it in there.items("topics", "list") if it["name"].startswith("orders.diverged-"))
    assert [it.value() for it in records(source, saved)] == diverged
