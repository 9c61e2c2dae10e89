"""A share group's records by state in `groups describe`, the console and the metrics, and what `explain` and health say about them."""
import html
import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from confluent_kafka import AcknowledgeType, KafkaException, Producer
from rig.broker import Broker
from rig.cluster import Cluster
from rig.diagnosis import until_diagnosed, until_shown
from rig.load import fill
from rig.prometheus import MONITORING, Prometheus, enable_http, node_get, scraped
from rig.share_workers import EARLIEST, PROMPT_SHARE_GROUPS, Worker, configure_group, hours_ago, queue_of, until_queue
from rig.wait import until
from test_explain import AUTHORIZER, HOUR, Explain, add_listener, create, open_transaction
from test_explain_outcomes import ALICE, until_found

pytestmark = pytest.mark.ottla_only("it lacks the private RPCs")

RECORDS, AGE, DEAD = "ottla_share_group_records", "ottla_share_group_oldest_unsettled_age_seconds", "ottla_share_group_dead_letters"
ACCEPTS_LETTERS = {"errors.deadletterqueue.group.enable": "true"}
LONG_BACKOFF = {"share.release.backoff.mode": "fixed", "share.release.backoff.ms": 600_000}
AS_ALICE = [word for key, value in ALICE.items() for word in ("-X", f"{key}={value}")]


@pytest.fixture(scope="module")
def node(request):
    broker = Broker("queue-status", {**PROMPT_SHARE_GROUPS, "transaction.state.log.num.partitions": 1,
                                    "group.share.max.release.backoff.ms": 600_000, "group.share.min.record.lock.duration.ms": 1000})
    enable_http(broker)
    broker.start()
    yield broker
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def cli(node):
    return Explain("-b", node.bootstrap)


def make_queue(server, name, settings=None, **topic):
    """A topic and a group of the same name."""
    create(server, name, **topic)
    configure_group(server, name, {**EARLIEST, **(settings or {})})


def add_jobs(server, name, count, hours=1, partition=0):
    fill(server, name, [b"job"] * count, partition, timestamps=[hours_ago(hours)] * count)


def abandon(server, name):
    """Has a worker settle one record and leave."""
    add_jobs(server, name, 1, hours=9)
    with Worker(server.bootstrap, name, name) as worker:
        worker.drain(1)


def until_explained(cli, group, **patterns):
    """The findings that are not only information must be exactly these."""
    found = until_found(cli, ("group", group), next(iter(patterns)))
    causes = {code: text for code, text in found.items() if not text.startswith("info")}
    assert causes.keys() == patterns.keys() and all(re.search(it, causes[code], re.DOTALL) for code, it in patterns.items()), found


def count_batches(node, topic):
    """The batches in the first segment of partition 0."""
    [segment] = node.dir.glob(f"**/{topic}-0/{0:020}.log")
    log, at, count = segment.read_bytes(), 0, 0
    while length := int.from_bytes(log[at + 8:at + 12], "big"):
        at, count = at + 12 + length, count + 1
    assert count > 0
    return count


def page(node, path):
    response = node_get(node, f"/console{path}", {"Accept": "text/html"})
    assert response.status == 200, response
    return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", response.body.decode())).split())


def series(nodes, metric, group, **labels):
    return sorted(value for node in nodes if node.alive() for value in scraped(node, metric, group=group, **labels))


def until_series(nodes, metric, group, expected, **labels):
    until(f"{metric} {labels} is {expected}", lambda: series(nodes, metric, group, **labels) == expected)


def until_ages(nodes, group, *hours):
    until(f"the ages are {hours} hours", lambda: [int(it // 3600) for it in series(nodes, AGE, group)] == list(hours))


def test_every_view_counts_the_records_by_state(node, cli, name):
    letters = create(node, f"dlq.{name}", config=ACCEPTS_LETTERS)
    make_queue(node, name, {**LONG_BACKOFF, "errors.deadletterqueue.topic.name": letters}, partitions=2)
    with Worker(node.bootstrap, name, name) as worker:
        for count, hours, outcome in [(1, 9, AcknowledgeType.ACCEPT), (2, 8, AcknowledgeType.REJECT), (3, 2, AcknowledgeType.RELEASE)]:
            add_jobs(node, name, count, hours)
            worker.drain(count, outcome)
        add_jobs(node, name, 4)
        held = len(worker.take())
        add_jobs(node, name, 5, partition=1)
        waiting = 9 - held
        queue = until_queue(node, name, unsettled=12, waiting=waiting, in_flight=held, backing_off=3, awaiting_dead_letter=0, dead=2,
                            dead_letter_topic=letters, notes=[])
        assert [(it["partition"], it["unsettled"], it["oldest_unsettled_age_ms"] // HOUR) for it in queue["partitions"]] == [(0, 7, 2), (1, 5, 1)]
        assert re.search(rf"\n12 +{waiting} +{held} +3 +0 +2 h.* 2 +{letters}\n", cli.run("groups", "describe", name).stdout)
        assert f"Waiting {waiting} In flight {held} Backing off 3 Dead 2 Oldest unsettled 2 h" in page(node, f"/group?group={name}")
        assert f"share 1 {name} 12 2 h" in page(node, f"/groups?q={name}")
        for state, counts in {"waiting": [4 - held, 5], "in_flight": [0, held], "backing_off": [0, 3], "awaiting_dead_letter": [0, 0]}.items():
            until_series([node], RECORDS, name, counts, state=state)
        until_series([node], DEAD, name, [2], dead_letter_topic=letters)
        until_ages([node], name, 1, 2)


def test_a_queue_without_workers_follows_its_topic_and_its_offsets(node, cli, name):
    make_queue(node, name)
    abandon(node, name)
    queue = until_queue(node, name, unsettled=0, oldest_unsettled_age_ms=0, dead=None)
    assert "has no dead-letter topic" in queue["notes"][0]
    until_series([node], AGE, name, [0])
    add_jobs(node, name, 3, hours=5)
    add_jobs(node, name, 2, hours=3)
    until_ages([node], name, 5)
    until_explained(cli, name, NO_MEMBERS="^problem.*5 records waiting.*is 5 h")
    cli.run("topics", "delete-records", name, "--before-offset", 4, "--yes")
    until_queue(node, name, waiting=2)
    until_ages([node], name, 3)
    cli.run("topics", "alter", name, "--partitions", 2)
    add_jobs(node, name, 4, hours=4, partition=1)
    until_queue(node, name, waiting=6)
    until_ages([node], name, 3, 4)
    cli.run("groups", "reset-offsets", name, "--topic", name, "--to-latest", "--yes")
    until_series([node], AGE, name, [0, 0])
    cli.run("groups", "delete", name, "--yes")
    until_series([node], AGE, name, [])


def test_a_queue_without_workers_is_reported_once_through_failures(ends, name):
    cluster = ends(Cluster("queue-failures", controllers=1, properties={
        **PROMPT_SHARE_GROUPS, "min.insync.replicas": 1, "share.coordinator.state.topic.min.isr": 1}))
    for it in cluster.nodes:
        enable_http(it)
    cluster.start()
    first, second, _ = nodes = cluster.nodes
    make_queue(cluster, name, replicas=(2, 3))
    abandon(cluster, name)
    cluster.until_in_sync(name, "__consumer_offsets", "__share_group_state")
    add_jobs(cluster, name, 3, hours=2)
    until_ages(nodes, name, 2)

    second.stop()
    add_jobs(first, name, 1)
    until_queue(first, name, waiting=4)
    until_series(nodes, RECORDS, name, [4], state="waiting")
    second.start()
    cluster.until_in_sync(name, "__consumer_offsets", "__share_group_state")
    cluster.stop()
    cluster.start()
    until_series(nodes, RECORDS, name, [4], state="waiting")
    until_ages(nodes, name, 2)


def test_the_age_keeps_growing_while_the_leader_or_the_share_coordinator_is_down(ends, name):
    cluster = ends(Cluster("queue-outages", controllers=1, properties={
        **PROMPT_SHARE_GROUPS, "min.insync.replicas": 1, "share.coordinator.state.topic.min.isr": 1}))
    coordinator, leader, share_coordinator = cluster.nodes
    enable_http(coordinator)
    cluster.start()
    cli = Explain("-b", coordinator.bootstrap)
    create(cluster, "__consumer_offsets", (1,), {"cleanup.policy": "compact"})
    create(cluster, "__share_group_state", (3,), {"retention.ms": -1})
    make_queue(cluster, name, replicas=(2,))
    abandon(cluster, name)
    until_series([coordinator], AGE, name, [0])

    share_coordinator.stop()
    add_jobs(coordinator, name, 3, hours=2)
    until_series([coordinator], RECORDS, name, [3], state="waiting")
    until_ages([coordinator], name, 2)
    queue = until_queue(coordinator, name, waiting=None)
    assert queue["partitions"][0]["unknown_because"] == "the share coordinator is not available"
    assert "OFFSETS_UNAVAILABLE" in cli.findings("group", name)
    share_coordinator.start()
    until_queue(coordinator, name, waiting=3)

    leader.stop()
    queue = until_queue(coordinator, name, waiting=None, oldest_unsettled_age_ms=None)
    assert queue["partitions"][0]["unknown_because"] == "the partition has no leader"
    assert "Waiting Unknown" in page(coordinator, f"/group?group={name}")
    assert "PARTITION_WITHOUT_LEADER" in cli.findings("group", name)
    [age] = series([coordinator], AGE, name)
    until("the age grows", lambda: series([coordinator], AGE, name) > [age + 1])


def test_explain_names_the_member_that_holds_a_partition_at_its_limit(node, cli, name):
    make_queue(node, name, {"share.partition.max.record.locks": 100})
    with Worker(node.bootstrap, name, name) as worker:
        add_jobs(node, name, 100)
        held = worker.take()
        add_jobs(node, name, 7)
        assert len(held) == 100
        until_explained(cli, name, RECORD_LOCK_LIMIT="100 records in flight.*holds back 7 records", RECORDS_HELD=f"worker.*holds 100 records of {name}-0")
        worker.settle(held)
        worker.drain(7)
        assert "0 records waiting" in cli.findings("group", name)["NO_PROBLEM_FOUND"]


def test_explain_reports_that_all_records_back_off(node, cli, name):
    make_queue(node, name, LONG_BACKOFF)
    add_jobs(node, name, 2)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(2, AcknowledgeType.RELEASE)
        until_explained(cli, name, RECORDS_BACKING_OFF="2 records backing off. The next is due in \\d+ min")
    until_queue(node, name, unsettled=2)


def test_a_shorter_back_off_shortens_the_waits_that_have_begun(node, cli, name):
    make_queue(node, name, LONG_BACKOFF)
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(1, AcknowledgeType.RELEASE)
        until_queue(node, name, backing_off=1)
        cli.run("configs", "set", "--group", name, "share.release.backoff.mode=off")
        until("the wait ends", lambda: queue_of(node.bootstrap, name)["backing_off"] == 0, 20)
        worker.drain(1)


def test_a_purge_during_a_back_off_delivers_no_purged_job(node, cli, name):
    make_queue(node, name, LONG_BACKOFF)
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(1, AcknowledgeType.RELEASE)
    add_jobs(node, name, 5)
    until("the purge succeeds", lambda: cli.run("groups", "reset-offsets", name, "--topic", name, "--to-latest", "--yes", status=None).returncode == 0)
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        assert [it.offset() for it in worker.take()] == [6]


def test_explain_names_the_lock_of_a_worker_that_acknowledges_too_late(node, cli, name):
    make_queue(node, name, {**LONG_BACKOFF, "share.record.lock.duration.ms": "1000"})
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        [job] = worker.take()
        until_queue(node, name, backing_off=1)
        worker.consumer.acknowledge(job, AcknowledgeType.ACCEPT)
        assert any(worker.consumer.commit_sync().values())
        assert "share.record.lock.duration.ms" in until_found(cli, ("group", name), "REQUESTS_REJECTED")["REQUESTS_REJECTED"]


def test_explain_does_not_blame_a_member_that_works_behind_a_record_that_backs_off(node, cli, name):
    make_queue(node, name, LONG_BACKOFF)
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker, ThreadPoolExecutor() as pool:
        worker.drain(1, AcknowledgeType.RELEASE)
        add_jobs(node, name, 1, hours=0)
        held, explaining = worker.take(), pool.submit(cli.findings, "group", name)
        # Each job is replaced before it is settled, so neither the lag nor the start offset shows progress.
        while not explaining.done():
            add_jobs(node, name, 2, hours=0)
            worker.settle(held)
            held = worker.take()
        found = explaining.result()
        assert "is one of them, and is 1 h" in found["RECORDS_BACKING_OFF"]
        assert not {"NO_PROBLEM_FOUND", "LAGGING", "RECORDS_HELD"} & found.keys(), found
        add_jobs(node, name, 1)
        until_explained(cli, name, RECORDS_BACKING_OFF="1 record backing off", RECORDS_HELD="worker.*holds")


def test_explain_reports_a_topic_that_the_members_have_left(node, cli, name):
    make_queue(node, name)
    abandon(node, name)
    add_jobs(node, name, 2)
    with Worker(node.bootstrap, name, create(node, f"{name}-new")) as worker:
        found = until_found(cli, ("group", name), "TOPIC_NOT_SUBSCRIBED", worker.poll)["TOPIC_NOT_SUBSCRIBED"]
    assert f"{name}-0 has 2 records unsettled. The oldest is 1 h" in found
    until_found(cli, ("group", name), "NO_MEMBERS")
    cli.follow(found, "--yes")
    until_queue(node, name, unsettled=0)


def test_an_abort_marker_is_not_a_job_in_flight(node, cli, name):
    make_queue(node, name, {"share.isolation.level": "read_committed"})
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(1)
        open_transaction(node, name, [name]).abort_transaction(60)
        until("the marker is delivered", lambda: not worker.poll() and queue_of(node.bootstrap, name)["waiting"] == 0)
        until_queue(node, name, unsettled=0, in_flight=0, oldest_unsettled_age_ms=0)
        assert "NO_PROBLEM_FOUND" in cli.findings("group", name)


def test_the_lag_is_the_unsettled_records_before_any_is_settled(node, cli, name):
    make_queue(node, name, partitions=2)
    abandon(node, name)
    cli.run("topics", "alter", name, "--partitions", 3)
    add_jobs(node, name, 2, partition=1)
    add_jobs(node, name, 3, partition=2)
    until_queue(node, name, unsettled=5)
    [group] = json.loads(cli.run("groups", "describe", name, "--json").stdout)["groups"]
    assert (group["lag"], [it["lag"] for it in group["offsets"]]) == (5, [0, 2, 3])
    text = cli.run("groups", "describe", name).stdout
    assert "not kept" in text and "unknown" not in text and "leaves out" not in text, text


def test_running_workers_start_once_the_state_topic_can_be_created(new_broker, name):
    factor = "share.coordinator.state.topic.replication.factor"
    broker = new_broker("queue-state-topic", {**PROMPT_SHARE_GROUPS, factor: 3, "group.share.initialize.retry.interval.ms": 500})
    cli = Explain("-b", broker.bootstrap)
    make_queue(broker, name)
    add_jobs(broker, name, 1)
    with Worker(broker.bootstrap, name, name) as worker:
        found = until_found(cli, ("group", name), "SHARE_STATE_TOPIC_UNWRITABLE", worker.poll)
        assert re.search(f"__share_group_state does not exist.*{factor}", found["SHARE_STATE_TOPIC_UNWRITABLE"], re.DOTALL)
        assert "Resolve SHARE_STATE_TOPIC_UNWRITABLE first" in found["PARTITIONS_UNASSIGNED"]
        broker.stop()
        broker.properties[factor] = 1
        broker.write_config()
        broker.start()
        worker.drain(1)


def test_the_limit_of_the_back_off_is_a_minute_and_dynamic(new_broker, name):
    broker = new_broker("queue-backoff-limit")
    cli, longer = Explain("-b", broker.bootstrap), ("configs", "set", "--group", name, "share.release.backoff.ms=60001")
    assert "group.share.max.release.backoff.ms" in cli.run(*longer, status=None).stderr
    cli.run("configs", "set", "--broker-defaults", "group.share.max.release.backoff.ms=60001")
    until("the longer back-off is accepted", lambda: cli.run(*longer, status=None).returncode == 0)


@pytest.mark.parametrize("compression", ["none", "lz4"])
def test_dead_letters_of_many_small_batches_share_a_write(node, cli, name, compression):
    letters = create(node, f"dlq.{name}", config={**ACCEPTS_LETTERS, "cleanup.policy": "compact"})
    make_queue(node, name, {"errors.deadletterqueue.topic.name": letters, "errors.deadletterqueue.copy.record.enable": "true"})
    jobs = [f"{n} {'x' * 1000}" for n in range(200)]
    producer = Producer({"bootstrap.servers": node.bootstrap, "batch.num.messages": 1, "compression.type": compression})
    for job in jobs:
        producer.produce(name, job)
    assert producer.flush(60) == 0
    rejected, settled = [*range(50), *range(50, 200, 37)], 0
    with Worker(node.bootstrap, name, name) as worker:
        while settled < len(jobs):
            for record in worker.take():
                worker.consumer.acknowledge(record, AcknowledgeType.REJECT if record.offset() in rejected else AcknowledgeType.ACCEPT)
                settled += 1
            worker.consumer.commit_sync()
    found = until_found(cli, ("group", name), "DEAD_LETTERS_UNWRITABLE")["DEAD_LETTERS_UNWRITABLE"]
    assert f"{letters}: INVALID_RECORD (The topic is compacted and the record has no key)" in found

    cli.run("configs", "set", "-t", letters, "cleanup.policy=delete")
    until_queue(node, name, unsettled=0, dead=len(rejected))
    assert sorted(cli.run("consume", letters, "--until-end").stdout.splitlines()) == sorted(jobs[n] for n in rejected)
    assert count_batches(node, letters) <= 10


def test_explain_reports_a_new_group_that_started_at_the_end(node, cli, name):
    add_jobs(node, create(node, name), 3)
    with Worker(node.bootstrap, name, name) as worker:
        found = until_found(cli, ("group", name), "STARTED_AT_END", worker.poll)
    assert "at offset 3, after 3 records" in found["STARTED_AT_END"]
    until_found(cli, ("group", name), "NO_MEMBERS")
    cli.follow(found["STARTED_AT_END"], "--yes")
    until_queue(node, name, waiting=3)


@pytest.mark.parametrize("level", ["read_committed", "read_uncommitted"])
def test_an_open_transaction_stops_only_a_group_that_reads_committed(node, cli, name, level):
    make_queue(node, name, {"share.isolation.level": level})
    add_jobs(node, name, 1)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(1)
        producer = open_transaction(node, name, [name])
        until_queue(node, name, waiting=1)
        assert ("OPEN_TRANSACTION" in cli.findings("group", name)) == (level == "read_committed")
        producer.commit_transaction(60)


def test_dead_letters_that_cannot_be_written_are_reported_until_they_are(node, cli, name):
    letters = create(node, f"dlq.{name}", config=ACCEPTS_LETTERS)
    make_queue(node, name, {"errors.deadletterqueue.topic.name": letters})
    cli.run("configs", "set", "-t", letters, "errors.deadletterqueue.group.enable=false")
    add_jobs(node, name, 2)
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(2, AcknowledgeType.REJECT)
    cause = "errors.deadletterqueue.group.enable is false"
    until_diagnosed(node, "DEAD_LETTERS_UNWRITABLE")
    until_shown(node, f"group {name} has 2 records", cause)
    assert cause in until_queue(node, name, awaiting_dead_letter=2, dead=0)["partitions"][0]["dead_letter_error"]
    assert cause in page(node, f"/group?group={name}") and cause in cli.findings("group", name)["DEAD_LETTERS_UNWRITABLE"]
    until_ages([node], name, 1)

    cli.run("configs", "set", "-t", letters, "errors.deadletterqueue.group.enable=true")
    until_queue(node, name, unsettled=0, dead=2)
    until_diagnosed(node, without=["DEAD_LETTERS_UNWRITABLE"])


def test_each_figure_needs_describe_and_a_worker_needs_read(new_broker, name):
    node = new_broker("queue-rights", {
        **PROMPT_SHARE_GROUPS, **AUTHORIZER, "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";',
    }, start=False)
    users = f"127.0.0.1:{add_listener(node, 'USERS', 'SASL_PLAINTEXT')}"
    node.write_config()
    node.start()
    cli, alice, letters = Explain("-b", node.bootstrap), Explain("-b", users, *AS_ALICE), f"dlq.{name}"
    make_queue(node, name, {"errors.deadletterqueue.topic.name": letters})
    abandon(node, name)
    add_jobs(node, name, 2)

    def allow(operation, *resource):
        cli.run("acls", "add", "--allow-principal", "User:alice", "--operation", operation, *resource)

    def seen():
        return queue_of(users, name, *AS_ALICE)

    assert seen() == {}
    allow("Describe", "--group", name)
    assert until("the group is visible", seen)["partitions"] == []
    allow("Describe", "--topic", name)
    until("the topic is visible", lambda: seen()["waiting"] == 2)
    assert seen()["oldest_unsettled_age_ms"] // HOUR == 1 and seen()["dead"] is None and letters not in json.dumps(seen())
    allow("Describe", "--topic", letters)
    until("the dead letters are visible", lambda: seen()["dead"] == 0)

    allow("Read", "--group", name)
    with Worker(users, name, name, ALICE) as worker:
        def poll():
            with suppress(KafkaException):
                worker.poll()

        found = until_found(cli, ("group", name), "REQUESTS_REJECTED", poll)
    assert "ShareFetch" in found["REQUESTS_REJECTED"]

    create(node, "hidden-jobs")
    configure_group(node, "hidden-workers", {**EARLIEST, "errors.deadletterqueue.topic.name": "dlq.hidden"})
    add_jobs(node, "hidden-jobs", 1)
    with Worker(node.bootstrap, "hidden-workers", "hidden-jobs") as worker:
        worker.drain(1, AcknowledgeType.REJECT)
    allow("Describe", "--cluster")
    warning = until("health warns", lambda: alice.findings("cluster").get("DEAD_LETTERS_UNWRITABLE"))
    assert "hidden" not in warning and "hidden-workers" in cli.findings("cluster")["DEAD_LETTERS_UNWRITABLE"]


def test_share_partitions_count_towards_the_limit_of_series(new_broker, name):
    broker = new_broker("queue-series", {**PROMPT_SHARE_GROUPS, "metrics.consumer.lag.max.series": 3}, start=False)
    enable_http(broker)
    broker.start()
    make_queue(broker, name, partitions=3)
    abandon(broker, name)
    until_shown(broker, "LAG_SERIES_OMITTED", name)
    assert series([broker], AGE, name) == []
    Explain("-b", broker.bootstrap).run("configs", "set", "--broker-defaults", "metrics.consumer.lag.max.series=4")
    until_series([broker], AGE, name, [0, 0, 0])


@pytest.mark.prometheus
def test_the_alert_fires_and_clears_and_every_panel_has_data(node, name, tmp_path, ends):
    letters = create(node, f"dlq.{name}", config=ACCEPTS_LETTERS)
    make_queue(node, name, {"errors.deadletterqueue.topic.name": letters})
    abandon(node, name)
    add_jobs(node, name, 1)
    prometheus = ends(Prometheus(tmp_path, [node]))
    alert = f'ALERTS{{alertname="QueueRecordTooOld",alertstate="firing",group="{name}",topic="{name}"}}'
    until("the alert fires", lambda: prometheus.query(alert))
    for panel in json.loads((MONITORING / "grafana/dashboards/queues.json").read_text())["panels"]:
        expression = panel["targets"][0]["expr"].replace("$__rate_interval", "1m")
        until(f"{expression} has data", lambda expression=expression: prometheus.query(expression))
    with Worker(node.bootstrap, name, name) as worker:
        worker.drain(1)
    until("the alert clears", lambda: not prometheus.query(alert))
