"""The pytest plugin of each pytest-xdist worker: which tests share a worker, their order, and the tests that run alone.

A file's tests run in order on one worker, because they share fixtures. Tests marked `exclusive` form the last group, which starts once
every other worker has finished. Waiting only for the others' current tests would not do: their fixtures keep clients running in between.
"""
import fcntl
import os
from pathlib import Path

import pytest

EXCLUSIVE = "exclusive"
# A container's mount namespace keeps a copy of every mount that existed when it started. A disk that another test shuts down and mounts
# again meanwhile would stay shut down, so these tests never overlap.
MOUNTS = "mounts"
# The longest groups start first, so that no worker is left with one at the end. Those that mostly wait alternate with those that need CPU.
LONG_GROUPS = [
    MOUNTS, "test_streams", "test_cluster", "test_console", "test_soak", "test_migration", "test_faults_network", "test_tls", "test_explain_group",
    "test_transactions", "test_java_tools", "test_rotation", "test_tiered_storage", "test_share_groups", "test_takeover", "test_cluster_tools",
    "test_connect", "test_mirroring", "test_group_control", "test_authentication", "test_explain", "test_file_sweep", "test_start",
]


def group_of(item: pytest.Item) -> str:
    if item.get_closest_marker(EXCLUSIVE):
        return EXCLUSIVE
    return MOUNTS if item.get_closest_marker("disks") or item.get_closest_marker("image") else item.path.stem


def start_order(item: pytest.Item) -> tuple[bool, int]:
    group = group_of(item)
    return group == EXCLUSIVE, LONG_GROUPS.index(group) if group in LONG_GROUPS else len(LONG_GROUPS)


class Worker:
    """Holds a shared lock on the run's temporary directory for its whole session, and an exclusive one for the last group."""

    def __init__(self, config: pytest.Config) -> None:
        self.lock = os.open(Path(config.option.basetemp).parent, os.O_RDONLY)
        fcntl.flock(self.lock, fcntl.LOCK_SH)

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items.sort(key=start_order)
        for item in items:
            item.add_marker(pytest.mark.xdist_group(group_of(item)))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> None:
        if group_of(item) == EXCLUSIVE:
            fcntl.flock(self.lock, fcntl.LOCK_EX)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        fcntl.flock(self.lock, fcntl.LOCK_UN)
