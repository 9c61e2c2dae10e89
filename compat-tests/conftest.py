"""Fixtures: brokers (one for each file where a test can share it), names that never repeat, Java tools in one JVM."""
import os
import random
import sys

import pytest

sys.path.insert(0, os.path.dirname(__file__))

from rig import parallel, places, seeds  # noqa: E402
from rig.admin import admin_at, create_coordinator_topics, create_topics  # noqa: E402
from rig.broker import OPEN, Broker, against, share_ports  # noqa: E402
from rig.cluster import Cluster  # noqa: E402
from rig.java import Tools  # noqa: E402
from rig.runbook import Runbook  # noqa: E402

collect_ignore = ["python-package"]  # packages_python.py runs these tests in an environment that has the wheel.
NEEDS = ("java", "kcat", "curl", "kerberos", "prometheus", "minio", "azurite", "browser", "go", "node", "oidc", "network", "disks", "image")


def pytest_addoption(parser):
    parser.addoption("--against", choices=["ottla", "kafka"], default=None,
                     help="which server to test; kafka judges the tests themselves")


def pytest_configure(config):
    if config.getoption("--against"):
        os.environ["OTTLA_COMPAT_AGAINST"] = config.getoption("--against")
    if worker := getattr(config, "workerinput", None):
        share_ports(int(worker["workerid"].removeprefix("gw")), worker["workercount"])
        config.pluginmanager.register(parallel.Worker(config))


def pytest_report_header():
    return [f"seed: OTTLA_TEST_SEED={seeds.RUN_SEED}"] if seeds.RUN_SEED else []


def seed_of(item):
    # The node id would not do: it changes with the root directory and with pytest-xdist's groups.
    return seeds.from_label(f"{item.path.name}::{item.name}")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Seeds the global generator, from which the rig and the Python clients pick nodes and partitions."""
    random.seed(seed_of(item))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item):
    """Seeds it again, because only the first test of a file sets up the shared fixtures."""
    random.seed(seed_of(item))


def pytest_collection_modifyitems(items):
    for item in items:
        for need in NEEDS:
            why = places.missing(need) if item.get_closest_marker(need) else None
            if why:
                item.add_marker(pytest.mark.skip(reason=why))
        mark = item.get_closest_marker("ottla_only")
        if mark and against() == "kafka":
            item.add_marker(pytest.mark.skip(reason=f"Apache Kafka fails this: {mark.args[0]}"))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    report = (yield).get_result()
    if report.failed:
        item.session.some_failed = True
        item.failed_here = True
        for broker in OPEN:
            if broker.log.exists():
                report.sections.append((f"broker {broker.name} ({broker.log})", broker.tail()))


# The first member of a streams group has its tasks once the group has waited for others, and it has come again.
SOON = {"group.streams.initial.rebalance.delay.ms": 100, "group.streams.min.heartbeat.interval.ms": 100, "group.streams.heartbeat.interval.ms": 300}


@pytest.fixture(scope="module")
def broker(request):
    """The broker that a file's tests share. It is not kept for the next file, whose results would then depend on the scheduling.

    Retention is delayed, because some tests write records with old timestamps.
    """
    made = Broker("shared", {"log.segment.bytes": 64 << 20, "log.initial.task.delay.ms": 86_400_000, **SOON})
    made.start()
    create_coordinator_topics(made)
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def ends(request):
    """Has a broker or a cluster end with the test, and keeps its files where that failed: ends(Broker("name"))."""
    begun = []

    def with_the_test(one):
        begun.append(one)
        return one

    yield with_the_test
    for one in begun:
        one.end(getattr(request.node, "failed_here", False))


@pytest.fixture
def new_broker(ends):
    """Makes brokers of the test's own: new_broker("name", {"key": "value"}, start=True)."""

    def make(name, properties=None, start=True):
        made = ends(Broker(name, properties))
        if start:
            made.start()
        return made

    return make


@pytest.fixture
def new_cluster(ends):
    """Makes clusters of the test's own, and starts them: new_cluster("name", controllers=1)."""

    def make(name, **more):
        made = ends(Cluster(name, **more))
        made.start()
        return made

    return make


@pytest.fixture
def book(request, tmp_path, ends):
    """The runbook that the test is named after: test_disk_full follows disk-full.md."""
    if against() == "kafka":
        pytest.skip("the runbooks are for ottla")
    return Runbook(request.node.originalname.removeprefix("test_").replace("_", "-"), tmp_path, ends)


@pytest.fixture
def rng(request):
    """A generator that depends only on the test and on the seed of the run."""
    return random.Random(seed_of(request.node))


@pytest.fixture
def name(request):
    """A name for a topic or a group that no other test uses. It is reproducible, because a group's name selects its coordinator."""
    base = "".join(c if c.isalnum() else "-" for c in request.node.name)[:60].strip("-")
    return f"{base}-{seed_of(request.node):010}"


@pytest.fixture
def topic(broker, name):
    """Makes a topic on the shared broker: topic(partitions=3, config={...}) -> its name."""
    admin, made = admin_at(broker.bootstrap), []

    def make(partitions=1, config=None, suffix=""):
        create_topics(broker, name + suffix, partitions=partitions, config=config, admin=admin)
        made.append(name + suffix)
        return name + suffix

    yield make
    if made and broker.alive():
        for done in admin.delete_topics(made, operation_timeout=10).values():
            done.exception(90)


@pytest.fixture(scope="module")
def tools():
    """Kafka's own command-line tools, in one JVM per file. Some leave a client running, which logs warnings once the file's broker is gone."""
    runner = Tools()
    yield runner
    runner.close()
