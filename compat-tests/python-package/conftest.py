"""What the tests need beyond a user's project."""
import os
import signal
from pathlib import Path

import pytest


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item):
    """Records the listening sockets of the test's brokers, so that packages_python.py can check that none is left."""
    clusters = [item.funcargs[name] for name in ("kafka_broker", "kafka_cluster") if name in item.funcargs]
    nodes = [node for cluster in clusters for node in cluster.nodes.values()]
    addresses = [address for node in nodes for address in (node.address, node.schema_registry_url, node.rest_url, node.http_url)]
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    listening = {int(row[1].split(":")[1], 16): row[9] for row in rows if row[3] == "0A"}
    with open(os.environ["SOCKETS_FILE"], "a") as file:
        file.write("".join(listening[int(address.rsplit(":", 1)[1])] + "\n" for address in addresses))


@pytest.fixture(scope="session")
def session_kafka_options():
    return {"topics": ["of-session"]}


def is_stopped(thread):
    try:
        return (thread / "stat").read_text().rpartition(") ")[2].startswith("T")
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.fixture
def freeze():
    """Stops the nodes without telling the cluster, so that `leader` keeps waiting for them."""
    def stop_nodes(cluster):
        pid = cluster._process._child.pid
        nodes = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        assert len(nodes) == len(cluster.nodes)
        for node in nodes:
            os.kill(int(node), signal.SIGSTOP)
        # Other threads keep serving until the one that takes the signal is scheduled.
        threads = [thread for node in nodes for thread in Path(f"/proc/{node}/task").iterdir()]
        while not all(is_stopped(thread) for thread in threads):
            os.sched_yield()

    return stop_nodes
