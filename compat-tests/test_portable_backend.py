"""A cluster on the portable I/O backend, which is the only one on macOS."""
import os
import pathlib
import sys

import pytest

from rig.load import check, under_load


def segment_flags(node):
    """The open flags of every segment file that a node has open."""
    process, flags = pathlib.Path(f"/proc/{node.process.pid}"), []
    for descriptor in (process / "fd").iterdir():
        try:
            if os.readlink(descriptor).endswith("00.log"):
                flags.append(int((process / "fdinfo" / descriptor.name).read_text().split("flags:")[1].split()[0], 8))
        except FileNotFoundError:
            pass  # The node has closed it in the meantime.
    return flags


@pytest.mark.ottla_only("it has no such backend")
def test_acknowledged_records_survive_a_failover_a_crash_and_a_restart(new_cluster, name, monkeypatch):
    monkeypatch.setenv("OTTLA_IO_BACKEND", "portable")
    cluster = new_cluster("portable")
    topic, load = under_load(cluster, name)
    leader = cluster.until_led(topic)
    if sys.platform == "linux":
        flags = segment_flags(leader)
        assert flags and not any(flag & os.O_NOATIME for flag in flags), "the node uses the Linux backend"

    leader.kill()
    load.goes_on()
    leader.start()
    cluster.until_in_sync(topic)

    cluster.kill()
    cluster.start()
    load.goes_on()
    cluster.until_in_sync(topic)

    assert leader.stop()[0] == 0
    leader.start()
    cluster.until_in_sync(topic)
    check(cluster, topic, load.end())
