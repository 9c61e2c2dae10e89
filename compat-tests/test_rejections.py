"""What a broker rejects or throttles appears in `ottla explain`, its log and its metrics."""
import json
import re
from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaException, TopicPartition
from rig.broker import Broker
from rig.prometheus import enable_http, scraped
from rig.wait import until
from test_explain import Explain, create, open_transaction, producer_at, write
from test_logs import produce_error

pytestmark = pytest.mark.ottla_only("it keeps no record of rejections")


@pytest.fixture(scope="module")
def node(request):
    made = Broker("rejections", {"group.initial.rebalance.delay.ms": 0, "group.min.session.timeout.ms": 6000})
    enable_http(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cli(node):
    return Explain("-b", node.bootstrap)


def consumer(node, group, settings):
    return closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "log_level": 0, "auto.offset.reset": "earliest", **settings}))


def join(member, topic):
    member.subscribe([topic])
    until("the member has its partitions", lambda: member.poll(0.05) is None and member.assignment())


def until_found(cli, question, code, pattern):
    until(f"{code} matches {pattern}", lambda: re.search(pattern, cli.findings(*question).get(code, ""), re.DOTALL))


def test_a_rejected_join_is_named_and_a_routine_one_is_not(node, cli, name):
    with consumer(node, create(node, name), {"partition.assignment.strategy": "range"}) as old:
        join(old, name)
        assert "NO_PROBLEM_FOUND" in cli.findings("group", name)
        with consumer(node, name, {"partition.assignment.strategy": "cooperative-sticky"}) as new:
            new.subscribe([name])
            until_found(cli, ("group", name), "REQUESTS_REJECTED", "INCONSISTENT_GROUP_PROTOCOL.*cooperative-sticky")
    until("the broker logs it", lambda: f"WARN JoinGroup for group {name} from" in node.since_start())


def test_a_group_whose_only_client_is_rejected(node, cli, name):
    with consumer(node, create(node, name), {"session.timeout.ms": 4000}) as member:
        member.subscribe([name])
        until_found(cli, ("group", name), "REQUESTS_REJECTED", "session.timeout.ms is 4000, and must be from 6000")
    assert "group.id" not in cli.findings("group", name)["GROUP_NOT_FOUND"]


def test_an_empty_topic_that_rejects_writes(node, cli, name):
    create(node, name, config={"max.message.bytes": 1000})
    until("the produce is rejected", lambda: produce_error(node, name, bytes(2000)) == 10)
    cli.expect(("topic", name), REQUESTS_REJECTED="1 Produce request .*MESSAGE_TOO_LARGE.*max.message.bytes")


def test_throttled_clients(node, cli, name):
    cli.run("quotas", "set", "--client-id", name, "consumer_byte_rate=200", "producer_byte_rate=200")
    write(node, create(node, name), [0], value=bytes(50_000), producer=producer_at(node, **{"client.id": name}))
    until_found(cli, ("topic", name), "CLIENT_THROTTLED", f"producer_byte_rate.*client {name}")
    with consumer(node, name, {"client.id": name}) as member:
        join(member, name)
        until_found(cli, ("group", name), "CLIENT_THROTTLED", f"consumer_byte_rate.*client {name}")
        assert "producer_byte_rate" not in cli.findings("group", name)["CLIENT_THROTTLED"]
    for series in ("produce_byte_rate", "produce_throttle_time", "fetch_throttle_time"):
        assert scraped(node, f"kafka_server_{series}", client_id=name)[0] > 0
    until("the broker logs it", lambda: "exceeds the quota consumer_byte_rate" in node.since_start())


def test_transactions(node, name):
    with pytest.raises(KafkaException):
        producer_at(node, **{"transactional.id": name, "transaction.timeout.ms": 86_400_000}).init_transactions(60)
    until("the broker logs it", lambda: re.search(f"transactional id {name} .*INVALID_TRANSACTION_TIMEOUT", node.since_start()))
    producer = open_transaction(node, name, [create(node, name)])
    until("the transaction has an age", lambda: scraped(node, "ottla_transaction_max_age_seconds")[0] > 0)
    assert scraped(node, "ottla_transactions", state="Ongoing") == [1]
    producer.commit_transaction(60)
    until("no transaction is open", lambda: scraped(node, "ottla_transaction_max_age_seconds") == [0])


def test_an_open_transaction_with_old_event_times_has_a_lag_and_is_not_late(node, name):
    def lag():
        return scraped(node, "kafka_cluster_partition_laststableoffsetlag", topic=name)

    producer = open_transaction(node, name, [create(node, name)])
    write(node, name, [3_600_000], producer=producer)
    assert lag() == [2]
    assert scraped(node, "kafka_server_replicamanager_produceridcount")[0] >= 1
    assert scraped(node, "kafka_server_replicamanager_partitionswithlatetransactionscount") == [0]
    producer.commit_transaction(60)
    until("the records are stable", lambda: lag() == [0])


def test_a_partial_lag_and_a_pause_are_shown(node, cli, name):
    with consumer(node, create(node, name, partitions=3), {}) as client:
        join(client, name)
        client.commit(offsets=[TopicPartition(name, 0, 0)], asynchronous=False)
    assert "leaves out 2 partitions" in cli.run("groups", "describe", name).stdout
    cli.run("groups", "pause", name)
    assert re.search(f"{name} .* Paused", cli.run("groups", "list").stdout)
    [listed] = json.loads(cli.run("groups", "list", "--state", "paused", "--json").stdout)["groups"]
    assert (listed["group"], listed["state"], listed["paused"]) == (name, "Empty", True)
