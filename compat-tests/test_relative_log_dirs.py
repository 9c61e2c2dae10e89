"""A relative path in log.dirs is reported as an absolute one, and both spellings name the directory."""
import json
import subprocess

import pytest

from rig import places
from rig.admin import create_topics
from rig.wait import until
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("Kafka accepts only one spelling")


def test_both_spellings_of_a_relative_log_directory(new_broker):
    node = new_broker("relative-log-dirs", {"log.dirs": "data,./second"})
    first, second = (str(node.dir.resolve() / it) for it in ("data", "second"))
    cli = Cli("-b", node.bootstrap)
    create_topics(node, "orders", assignment=[[1]])

    def directories():
        return {it["path"]: it for it in cli.items("cluster", "log-dirs", "--topic", "orders")}

    assert directories().keys() == {first, second}
    for spelling, path in [(first, first), ("./second", second), ("data", first), (second, second)]:
        cli.run("cluster", "log-dirs", "move", "orders", "-p", 0, "--broker", 1, "--to", spelling)
        until(f"the replica is in {path}", lambda path=path: [key for key, it in directories().items() if it["replicas"]] == [path])

    plan = node.dir / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1], "log_dirs": ["./second"]}]}))
    tool = node.dir / "kafka-reassign-partitions"
    tool.symlink_to(places.OTTLA)
    command = [tool, "--bootstrap-server", node.bootstrap, "--verify", "--reassignment-json-file", plan]
    verified = subprocess.run(command, capture_output=True, text=True, timeout=90, check=True)
    assert "orders-0-1 completed successfully" in verified.stdout

    for spelling, path in [(first, first), ("./second", second)]:
        cli.run("configs", "set", "--broker", 1, f"cordoned.log.dirs={spelling}")
        until(f"{path} is cordoned", lambda path=path: [key for key, it in directories().items() if it["cordoned"]] == [path])
