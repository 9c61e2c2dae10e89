"""`ottla dev-cluster` after a user's mistakes."""
import shutil
import subprocess

import pytest

from rig import places
from rig.broker import free_port

pytestmark = pytest.mark.ottla_only("it has no such command")


def dev_cluster(directory, port, *options):
    command = [places.OTTLA, "dev-cluster", "--port", str(port), "--data-dir", directory, *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def test_the_command_fails_when_its_nodes_fail(tmp_path):
    done = dev_cluster(tmp_path / "cluster", free_port(6), "--override", "num.partitions=many")
    assert done.stdout.count("exited: exit status: 1") == 3, done.stdout
    assert done.returncode == 1 and "No node is running" in done.stderr, done
