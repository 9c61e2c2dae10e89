"""The fixtures `kafka_broker` and `kafka_cluster` and their wider scopes, the marker `kafka`, and the brokers' logs in the report of a failed test."""
from collections.abc import Generator, Iterator
from typing import Any, Literal

import pytest

from ._cluster import Cluster, listeners_by_name, logs_for_report, partition_counts, running_clusters

__tracebackhide__ = True
MARKER = (
    "kafka(settings={key: value}, topics=[name] or {name: partitions}, secure=False, first_node_id=1, port=0, registry_port=0, listeners=[listener], "
    "allow_unknown_settings=False)"
)
OPTIONS = {"settings", "topics", "secure", "first_node_id", "port", "registry_port", "listeners", "allow_unknown_settings"}
# The prefix of the fixtures that read the markers of each kind of node, from the narrowest scope to the widest.
PREFIXES = {pytest.Item: "", pytest.Class: "class_", pytest.Module: "module_", pytest.Session: "session_"}
# The node whose markers configured each open fixture. A nested class gets the open cluster of its outer class.
_owners: dict[str, pytest.Item | pytest.Collector] = {}


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"{MARKER}: configures the fixtures kafka_broker and kafka_cluster, also with the prefix class_ or module_")


def _fixture(name: str, nodes: int, scope: Literal["function", "class", "module", "session"]) -> object:
    def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
        # No marker can be written on the session.
        declared = [request.getfixturevalue("session_kafka_options")] if scope == "session" else []
        for marker in reversed(list(request.node.iter_markers("kafka"))):
            if marker.args:
                _reject(marker.args[0])
            declared.append(marker.kwargs)
        with Cluster(nodes, **_merge(declared)) as started:
            _owners[name] = request.node
            try:
                yield started
            finally:
                del _owners[name]

    source = "The fixture `session_kafka_options`" if scope == "session" else "`@pytest.mark.kafka`"
    size = "one node" if nodes == 1 else "three nodes"
    cluster.__doc__ = f"A new `ottla.Cluster` of {size} for this {scope.replace('function', 'test')}. {source} configures it."
    return pytest.fixture(cluster, name=name, scope=scope)


kafka_broker = _fixture("kafka_broker", 1, "function")
kafka_cluster = _fixture("kafka_cluster", 3, "function")
class_kafka_broker = _fixture("class_kafka_broker", 1, "class")
class_kafka_cluster = _fixture("class_kafka_cluster", 3, "class")
module_kafka_broker = _fixture("module_kafka_broker", 1, "module")
module_kafka_cluster = _fixture("module_kafka_cluster", 3, "module")
session_kafka_broker = _fixture("session_kafka_broker", 1, "session")
session_kafka_cluster = _fixture("session_kafka_cluster", 3, "session")


@pytest.fixture(scope="session")
def session_kafka_options() -> dict[str, Any]:
    """The arguments of the `kafka` marker for `session_kafka_broker` and `session_kafka_cluster`. Override it in the top conftest.py."""
    return {}


def _reject(argument: object) -> None:
    pytest.fail(f"Unexpected argument {argument!r}: the marker is {MARKER}", pytrace=False)


def _merge(declared: list[dict[str, Any]]) -> dict[str, Any]:
    """Merges the arguments of the markers. The last one, which is closest to the test, wins."""
    merged: dict[str, Any] = {}
    settings: dict[str, object] = {}
    topics: dict[str, int | None] = {}
    listeners: dict[str, str] = {}
    for options in declared:
        if unknown := sorted(options.keys() - OPTIONS):
            _reject(unknown[0])
        merged.update(options)
        settings.update(options.get("settings") or {})
        topics.update(partition_counts(options.get("topics") or ()))
        listeners.update(listeners_by_name(options.get("listeners") or ()))
    return merged | {"settings": settings, "topics": topics, "listeners": listeners.values()}


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fails a test whose marker would be ignored, because the test's only clusters outlive what the marker is written on."""
    requested = getattr(item, "fixturenames", ())
    used = [(kind, name) for kind, prefix in PREFIXES.items() for name in (f"{prefix}kafka_broker", f"{prefix}kafka_cluster") if name in requested]
    if not used:
        return
    kind, name = used[0]
    # Outside a class, pytest gives a class fixture the scope of the test.
    owner = _owners.get(name) or item.getparent(kind) or item
    for node, marker in item.iter_markers_with_node("kafka"):
        # A marker without arguments only selects tests, as in `pytest -m kafka`.
        if (marker.args or marker.kwargs) and node not in owner.listchain():
            scope = PREFIXES[kind].rstrip("_")
            remedy = "override the fixture session_kafka_options" if scope == "session" else f"put the marker on the {scope} {owner.name}"
            pytest.fail(f"The kafka marker of {node.name} cannot configure a cluster that the whole {scope} shares: {remedy}", pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any]:
    """Covers every open cluster, so that the user's own fixtures of any scope need no registration."""
    report = (yield).get_result()
    if report.failed:
        for cluster in running_clusters():
            report.sections.append((f"ottla log {cluster.bootstrap_servers}", logs_for_report(cluster)))
