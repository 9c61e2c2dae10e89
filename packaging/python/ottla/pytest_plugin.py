"""The fixtures `kafka_broker` and `kafka_cluster`, the marker `kafka`, and the brokers' logs in the report of a failed test."""
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from ._cluster import Cluster, logs_for_report, partition_counts, running_clusters

__tracebackhide__ = True
MARKER = "kafka(settings={key: value}, topics=[name] or {name: partitions}, secure=False)"


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"{MARKER}: configures the fixtures kafka_broker and kafka_cluster")


@pytest.fixture
def kafka_broker(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new `ottla.Cluster` of one node for this test. `@pytest.mark.kafka` configures it."""
    with _start(1, request.node) as cluster:
        yield cluster


@pytest.fixture
def kafka_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new `ottla.Cluster` of three nodes for this test. `@pytest.mark.kafka` configures it."""
    with _start(3, request.node) as cluster:
        yield cluster


def _start(nodes: int, test: pytest.Item) -> Cluster:
    """Merges the markers of the module, the class and the test. The one that is closest to the test wins."""
    settings: dict[str, object] = {}
    topics: dict[str, int | None] = {}
    secure = False
    for marker in reversed(list(test.iter_markers("kafka"))):
        if unknown := [*marker.args, *(marker.kwargs.keys() - {"settings", "topics", "secure"})]:
            pytest.fail(f"Unexpected argument {unknown[0]!r}: the marker is {MARKER}", pytrace=False)
        settings.update(marker.kwargs.get("settings") or {})
        topics.update(partition_counts(marker.kwargs.get("topics") or ()))
        secure = marker.kwargs.get("secure", secure)
    return Cluster(nodes, settings=settings, topics=topics, secure=secure)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, Any]:
    """Covers every open cluster, so that the user's own fixtures of any scope need no registration."""
    report = (yield).get_result()
    if report.failed:
        for cluster in running_clusters():
            report.sections.append((f"ottla log {cluster.bootstrap_servers}", logs_for_report(cluster)))
