"""A group that has read everything, or that commits seldom, raises no alarm. A group with a waiting record still does."""
import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer, TopicPartition

from rig.broker import Broker
from rig.consumers import CONSUMER, FAST_REBALANCES
from rig.prometheus import enable_http, scraped
from rig.wait import until
from test_explain import HOUR, Explain, create, open_transaction, producer_at, write
from test_explain_outcomes import commit, member, until_assigned

pytestmark = pytest.mark.ottla_only("it lacks the private RPCs and the lag metrics")


@pytest.fixture(scope="module")
def node(request):
    broker = Broker("idle-groups", FAST_REBALANCES)
    enable_http(broker)
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cli(node):
    return Explain("-b", node.bootstrap)


def abort(node, topic, transactions, batches, partitions=1):
    producer = producer_at(node, **{"transactional.id": topic})
    producer.init_transactions(60)
    for _ in range(transactions):
        producer.begin_transaction()
        write(node, topic, [HOUR] * batches, producer=producer, partitions=partitions)
        producer.abort_transaction(60)


def lag_seconds(node, group, records):
    """The lag time of the first round that has seen `records` and has looked up their timestamps."""
    until("the lag is measured", lambda: scraped(node, "kafka_consumergroup_lag", consumergroup=group) == [records])
    return until("the lag time is measured", lambda: scraped(node, "ottla_consumergroup_lag_seconds", consumergroup=group))[0]


@pytest.mark.parametrize(("transactions", "batches"), [(3, 2), (2, 200)])
def test_a_log_that_ends_in_aborted_transactions(node, name, transactions, batches):
    write(node, create(node, name), [HOUR])
    abort(node, name, transactions, batches)
    tail = transactions * (batches + 1)
    with member(node, name, [name], CONSUMER) as client:
        until_assigned(client)
        commit(client, name, 1)
        assert lag_seconds(node, name, tail) == 0
        write(node, name, [2 * HOUR])
        until("the record behind them counts", lambda: lag_seconds(node, name, tail + 1) >= 2 * HOUR / 1000)


def test_aborted_transactions_in_more_partitions_than_explain_fetches(node, cli, name):
    partitions = 25
    abort(node, create(node, name, partitions=partitions), 2, 1, partitions)
    with member(node, name, [name], CONSUMER) as client:
        until_assigned(client)
        client.commit(offsets=[TopicPartition(name, index, 0) for index in range(partitions)], asynchronous=False)
        assert cli.findings("group", name).keys() == {"NO_PROBLEM_FOUND", "MEMBER_JOINED"}
        producer = producer_at(node)
        producer.produce(name, b"x", partition=partitions - 1, timestamp=int(time.time() * 1000) - HOUR)
        assert producer.flush(60) == 0
        assert f"{name}-{partitions - 1} " in cli.findings("group", name)["PROGRESS_UNKNOWN"]


def test_an_open_transaction_behind_aborted_ones(node, cli, name):
    abort(node, create(node, name), 2, 1)
    producer = open_transaction(node, f"open-{name}", [name], [HOUR])
    with member(node, name, [name], CONSUMER) as client:
        until_assigned(client)
        commit(client, name, 0)
        assert "held at 4" in cli.findings("group", name)["OPEN_TRANSACTION"]
        assert lag_seconds(node, name, 5) == 0
        producer.commit_transaction(60)
        until("the committed record counts", lambda: lag_seconds(node, name, 6) >= HOUR / 1000)


def test_a_member_without_a_commit_during_the_watch(node, cli, name):
    write(node, create(node, name), [HOUR, HOUR])
    with member(node, name, [name], CONSUMER) as client:
        until_assigned(client)
        commit(client, name, 1)
        assert cli.findings("group", name).keys() == {"PROGRESS_UNKNOWN", "MEMBER_JOINED"}


@pytest.mark.long
def test_a_client_without_membership_that_commits_every_25_seconds(node, cli, name):
    """Flink's source assigns its partitions itself, and commits at each checkpoint."""
    create(node, name)
    with closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": name})) as client:
        for offset in range(3):
            write(node, name, [0])
            commit(client, name, offset)
            due = time.monotonic() + 25
            while time.monotonic() < due:
                found = cli.findings("group", name)
                assert all(text.startswith("info") for text in found.values()), found
                time.sleep(1)
    assert "NO_PROBLEM_FOUND" in found
    until("the client counts as stopped", lambda: "NO_MEMBERS" in cli.findings("group", name), every=1)
