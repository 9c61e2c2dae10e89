"""Each test fails. packages_python.py checks the reports, in which the name of a topic identifies the broker's log."""
import pytest
from ottla import Cluster


@pytest.fixture
def broken(kafka_broker):
    raise ValueError("set-up failed")


@pytest.fixture(scope="module")
def shared():
    with Cluster(topics=["module"]) as cluster:
        yield cluster.bootstrap_servers


@pytest.mark.kafka(topics=["call"])
def test_call(kafka_cluster):
    pytest.fail("on purpose")


@pytest.mark.kafka(topics=["setup"])
def test_setup(broken):
    pytest.fail("not reached")


def test_module(shared):
    pytest.fail("on purpose")


def test_block():
    with Cluster(topics=["block"]):
        pytest.fail("on purpose")


@pytest.mark.kafka(topics=["timeout"])
@pytest.mark.timeout(2, func_only=True)
def test_timeout(kafka_broker, freeze):
    freeze(kafka_broker)
    kafka_broker.leader("timeout")


@pytest.mark.kafka(topic="orders")
def test_marker(kafka_broker):
    pytest.fail("not reached")


@pytest.mark.kafka(settings={"num.partitions": "many"})
def test_start(kafka_broker):
    pytest.fail("not reached")


@pytest.mark.kafka(topics=["ignored"])
def test_scope(session_kafka_broker):
    pass


class TestOuter:
    def test_outer(self, class_kafka_broker):
        pass

    @pytest.mark.kafka(topics=["ignored"])
    class TestNested:
        def test_nested(self, class_kafka_broker):
            pass
