"""A pause or a live seek neither skips nor replays the records of partitions without a committed offset."""
import concurrent.futures

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import NewPartitions
from rig.admin import admin_at, committed, create_topics
from rig.cluster import Cluster
from rig.consumers import CLASSIC, CONSUMER, FAST_REBALANCES, fill
from rig.wait import until
from test_cli_resources import Cli

pytestmark = pytest.mark.ottla_only("it cannot steer a running group")

KINDS = {"eager": CLASSIC, "cooperative": {**CLASSIC, "partition.assignment.strategy": "cooperative-sticky"}, "consumer": CONSUMER}


@pytest.fixture(scope="module")
def cluster(request):
    made = Cluster("pause-offsets", properties=FAST_REBALANCES)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


class Application:
    """A librdkafka consumer at the end of two partitions with five records each. The coordinator leads at most one of them."""

    def __init__(self, cluster, name, settings):
        self.name, self.cli, self.received, self.ends = name, Cli("-b", cluster.bootstrap), set(), {}
        create_topics(cluster, name, assignment=[[1], [2]])
        fill(cluster.bootstrap, name, 2, 5)
        # create_topics has listed offsets with the default client id, which would count as where this consumer began.
        self.consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "client.id": name, "enable.partition.eof": True,
                                  "fetch.wait.max.ms": 50, "topic.metadata.refresh.interval.ms": 500, **settings})
        self.consumer.subscribe([name])
        self.read_to({0: 5, 1: 5})

    def poll(self):
        while (message := self.consumer.poll(0.02)) is not None:
            if not message.error():
                self.received.add((message.partition(), message.offset()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                self.ends[message.partition()] = message.offset()

    def read_to(self, ends):
        until(f"the consumer reaches {ends}", lambda: self.poll() or self.ends == ends)

    def steer(self, command, *args):
        """Polls while the command runs, and returns its warnings."""
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            running = pool.submit(self.cli.run, "groups", command, self.name, *args)
            until("the command exits", lambda: self.poll() or running.done())
        return [line for line in running.result().stderr.splitlines() if line.startswith("Warning")]


@pytest.fixture
def start(cluster, name):
    started = []
    yield lambda settings: started.append(Application(cluster, name, settings)) or started[-1]
    for application in started:
        application.consumer.close()


@pytest.mark.parametrize("kind", KINDS)
def test_a_default_consumer_gets_exactly_the_records_of_the_pause(cluster, start, name, kind):
    application = start(KINDS[kind])
    assert application.steer("pause") == []
    admin_at(cluster.bootstrap).create_partitions([NewPartitions(name, 3)])[name].result(60)
    for node in cluster.nodes:
        until("the node has the partition", lambda node=node: len(Cli("-b", node.bootstrap).items("topics", "describe", name)[0]["partitions"]) == 3)
    fill(cluster.bootstrap, name, 3, 1)
    [warning] = application.steer("resume")
    assert f"{name}-2" in warning
    application.read_to({0: 6, 1: 6, 2: 1})
    assert application.received == {(0, 5), (1, 5), (2, 0)}


def test_a_consumer_from_the_earliest_offset_keeps_its_uncommitted_backlog(cluster, start, name):
    application = start({**CONSUMER, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    assert application.steer("pause") == []
    assert committed(cluster, name) == {0: 0, 1: 0}


def test_a_live_seek_keeps_the_position_in_the_other_partitions(cluster, start, name):
    application = start({**CLASSIC, "enable.auto.commit": False})
    fill(cluster.bootstrap, name, 2, 3)
    assert application.steer("seek", "--live", "--topic", f"{name}:0", "--to-offset", 2, "--yes") == []
    assert committed(cluster, name) == {0: 2, 1: 5}


def test_records_that_are_deleted_during_a_pause_are_reported_and_the_rest_is_consumed(cluster, start, name):
    application = start(CONSUMER)
    application.steer("pause")
    fill(cluster.bootstrap, name, 1, 3)
    # librdkafka skips its leader query while it has no connection, so the client first waits for the metadata.
    admin_at(cluster.bootstrap).list_topics(name, timeout=30)
    for deletion in admin_at(cluster.bootstrap).delete_records([TopicPartition(name, 0, 7)], request_timeout=30).values():
        deletion.result(60)
    [warning] = application.steer("resume")
    assert f"Offsets 5 to 6 of {name}-0 were deleted" in warning
    application.read_to({0: 8, 1: 5})
    assert application.received == {(0, 7)}
