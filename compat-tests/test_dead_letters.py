"""`ottla dead-letters` with the letters of real share groups, Streams, Connect and Spring Kafka, through kills and concurrent runs.

Origin topics are read with read_uncommitted, as most consumers do.
"""
import collections
import contextlib
import itertools
import json
import os
import shlex
import signal
import subprocess
import threading
import time

import pytest
from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition

from rig import places
from rig.admin import admin_at, answered, create_coordinator_topics, create_topics, log_ends
from rig.broker import Broker, against, free_port, kafka_command
from rig.console import MARKUP, Console, chromium
from rig.gate import Gate
from rig.load import records
from rig.mirroring import AUTHORIZER, Site
from rig.process import DIES_WITH_US
from rig.prometheus import enable_http
from rig.wait import until

PRODUCE, REDELIVER = 0, 10_091
HEADERS = [("trace", b"\xff\x00"), ("empty", None), ("trace", b"second")]
redelivers = pytest.mark.ottla_only("it cannot redeliver")


class Node(Site):
    """A broker with a listener behind a gate, and one for SCRAM users. Its plaintext clients are super users."""

    def __init__(self):
        self.gate, self.users = Gate(), f"127.0.0.1:{free_port()}"
        self.broker = Broker("dead-letters", AUTHORIZER | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,GATED:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "listener.name.users.sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.users.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "share.coordinator.state.topic.num.partitions": 1, "group.share.min.heartbeat.interval.ms": 100, "group.share.heartbeat.interval.ms": 200,
            "auto.create.topics.enable": "false",
        })
        for key, port in (("listeners", self.gate.target_port), ("advertised.listeners", self.gate.port)):
            self.broker.properties[key] += f",GATED://127.0.0.1:{port},USERS://{self.users}"
        self.broker.write_config()
        super().__init__(self.broker)

    def start(self, line):
        """Starts a command whose requests pass the gate."""
        words = [str(places.OTTLA), *shlex.split(line), "--json", "-b", f"127.0.0.1:{self.gate.port}"]
        return subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def kill_at(self, line, number, is_forwarded):
        """Kills a replay at its write request with this number, which may still reach the broker. False if it has ended before."""
        writes, started, killed = itertools.count(1), threading.Event(), threading.Event()

        def before_request(api):
            if api in (PRODUCE, REDELIVER) and next(writes) == number:
                started.wait()
                process.kill()
                killed.set()
                if not is_forwarded:
                    raise ConnectionError

        self.gate.before_request = before_request
        process = self.start(line)
        started.set()
        output = process.communicate(timeout=120)
        assert process.returncode in (0, -signal.SIGKILL), output
        assert process.returncode == 0 or killed.wait(60)
        self.gate.before_request = lambda _: None
        return process.returncode != 0

    def replay_through_kills(self, queue):
        """Kills runs before and after each of their first write requests, and lets the last one finish."""
        for number, is_forwarded in itertools.product(range(1, 7), (False, True)):
            assert self.kill_at(f"dead-letters replay {queue} --rate 20", number, is_forwarded), "the letters last for all kills"
        return self.json(f"dead-letters replay {queue}")


@pytest.fixture(scope="module")
def node(request):
    made = Node()
    made.broker.start()
    made.gate.open()
    create_coordinator_topics(made.broker)
    yield made
    made.gate.close()
    made.broker.end(getattr(request.session, "some_failed", False))


def write(site, topic, items, timestamp=0):
    """`items` are (partition, key, value, headers). The timestamp 0 stands for now."""
    producer, errors = Producer({"bootstrap.servers": site.bootstrap, "enable.idempotence": True}), []
    for partition, key, value, headers in items:
        producer.produce(topic, value, key, partition, headers=headers, timestamp=timestamp, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors), errors


def read(site, topic):
    return [(it.partition(), it.key(), it.value(), it.headers() or []) for it in records(site, topic, "read_uncommitted")]


def counted(items):
    return collections.Counter(map(repr, items))


def orders(count):
    """Every second one is bad. The good ones are JSON, for Connect."""
    return [(n % 3, b"key-%d" % n if n % 5 else None, b"bad \xfe" + b"!" * n if n % 2 else b'"good"', HEADERS) for n in range(count)]


def bad(items):
    return [it for it in items if it[2].startswith(b"bad")]


def letter(origin, offset, value=b"v", error="No order 1", partition=0):
    """A letter as Streams writes it."""
    fields = {"exception": "Failure", "message": error, "topic": origin, "partition": partition, "offset": offset}
    return 0, None, value, [(f"__streams.errors.{key}", str(text).encode()) for key, text in fields.items()]


def queue_of(node, name, count, **config):
    """Creates topic `name`, and a queue with letters whose values are their offsets."""
    create_topics(node, name, config=config)
    create_topics(node, f"dlq.{name}")
    write(node, f"dlq.{name}", [letter(name, n, b"%d" % n) for n in range(count)])
    return f"dlq.{name}"


def numbers(site, topic):
    return [int(value) for _, _, value, _ in read(site, topic)]


def rows(site, queue, *fields):
    return sorted(tuple(it[field] for field in fields) for it in site.json(f"dead-letters list {queue}")["dead_letters"])


def counts(report):
    return {key: value for key, value in report.items() if type(value) is int and value}


def replay_with_warnings(site, arguments, status=0):
    done = subprocess.run(site.command(f"dead-letters replay {arguments} --json"), capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == status, done.stderr
    return counts(json.loads(done.stdout)), done.stderr


def until_letters(node, queue, count):
    until(f"{queue} has {count} letters", lambda: log_ends(node, queue, [0])[0] >= count, 300, every=0.2)


@pytest.fixture(scope="module")
def applications(node):
    """Streams, Spring with and without retry topics, and a Connect sink. Each reads the topic of its name, and fails on the bad values."""
    names, directory = ["streams", "spring", "retried", "connect"], node.broker.dir
    create_topics(node, *names, "retried-retry", partitions=3)
    create_topics(node, *[f"{it}-dlt" for it in names])
    settings = {
        "worker": {"bootstrap.servers": node.bootstrap, "listeners": f"http://127.0.0.1:{free_port()}", "plugin.discovery": "service_load",
                   "offset.storage.file.filename": directory / "offsets", "offset.flush.interval.ms": 200, "value.converter.schemas.enable": "false",
                   "key.converter": "org.apache.kafka.connect.storage.StringConverter", "value.converter": "org.apache.kafka.connect.json.JsonConverter"},
        "sink": {"name": "sink", "connector.class": "FileStreamSink", "topics": "connect", "file": directory / "sink", "errors.tolerance": "all",
                 "errors.deadletterqueue.topic.name": "connect-dlt", "errors.deadletterqueue.context.headers.enable": "true"},
    }
    for file, pairs in settings.items():
        (directory / f"{file}.properties").write_text("".join(f"{key}={value}\n" for key, value in pairs.items()))
    classpath = f"{places.COMPAT / 'java-dead-letters-classes'}{os.pathsep}{(places.COMPAT / 'java-dead-letters.classpath').read_text().strip()}"
    commands = [[places.java(), "-Xmx256M", "-XX:TieredStopAtLevel=1", "-cp", classpath, "FailingApps", node.bootstrap, str(directory / "streams")],
                kafka_command("-Xmx512M", "org.apache.kafka.connect.cli.ConnectStandalone", *[str(directory / f"{it}.properties") for it in settings])]
    with open(directory / "applications.log", "ab") as log:
        processes = [subprocess.Popen([*DIES_WITH_US, *it], stdin=subprocess.DEVNULL, stdout=log, stderr=log) for it in commands]
    yield
    for process in processes:
        process.kill()
        process.wait()


@pytest.mark.java
@pytest.mark.usefixtures("applications")
@pytest.mark.parametrize(("topic", "kind", "group", "exception", "message"), [
    ("streams", "streams", None, "java.lang.IllegalStateException", "No customer for order"),
    ("spring", "spring", "spring", "java.lang.IllegalStateException", "No customer for order"),
    ("retried", "spring", "retried", "java.lang.IllegalStateException", "No customer for order"),
    ("connect", "connect", "connect-sink", "org.apache.kafka.connect.errors.DataException", "Converting byte[]"),
], ids=["streams", "spring", "spring-retry-topics", "connect"])
def test_real_letters_are_replayed_exactly_through_kills_until_they_are_stopped(node, topic, kind, group, exception, message):
    queue, sent = f"{topic}-dlt", orders(120)
    write(node, topic, sent)
    until_letters(node, queue, 60)
    [listed] = node.json(f"dead-letters list {queue}")["dead_letters"]
    assert [listed[it] for it in ("kind", "origin", "group", "exception", "letters", "pending")] == [kind, topic, group, exception, 60, 60]
    assert message in listed["message"]
    node.replay_through_kills(f"{queue} --to-offset 59")
    assert counted(read(node, topic)) == counted(sent + bad(sent))
    # The application fails on each replayed record again.
    until_letters(node, queue, 120)
    assert counts(node.json(f"dead-letters replay {queue} --max-replays 2")) == {"produced": 60, "replayed_earlier": 60}
    until_letters(node, queue, 180)
    assert counts(node.json(f"dead-letters replay {queue} --max-replays 2")) == {"stopped": 60, "replayed_earlier": 120}
    assert rows(node, f"{queue} --max-replays 2", "letters", "pending", "replayed", "stopped") == [(180, 0, 120, 60)]
    assert counted(read(node, topic)) == counted(sent + 2 * bad(sent))


class Worker:
    """A member of a share group, which rejects the bad values until it is fixed."""

    def __init__(self, site, group, topic, queue, copies):
        settings = f"errors.deadletterqueue.topic.name={queue} errors.deadletterqueue.copy.record.enable={str(copies).lower()}"
        site.run(f"configs set --group {group} share.auto.offset.reset=earliest {settings}")
        until("the settings apply", lambda: "earliest" in site.run(f"configs describe --group {group}"))
        self.consumer = ShareConsumer({"bootstrap.servers": site.bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
        self.consumer.subscribe([topic])
        self.is_fixed = False

    def work(self, count=None, last=None):
        """Returns the records up to this count, or up to `last` in each of three partitions."""
        received = []

        def poll():
            for it in self.consumer.poll(0.1):
                received.append((it.partition(), it.key(), it.value(), it.headers() or []))
                self.consumer.acknowledge(it, AcknowledgeType.REJECT if it.value().startswith(b"bad") and not self.is_fixed else AcknowledgeType.ACCEPT)
            self.consumer.commit_sync()
            return len(received) >= count if count else sum(it[2] == last for it in received) == 3

        until("the records are delivered", poll, 120)
        return [it for it in received if it[2] != last]

    def drain(self, site, topic):
        """All that the group still receives. A partition delivers in the order of its offsets."""
        write(site, topic, [(partition, None, b"end", []) for partition in range(3)])
        return self.work(last=b"end")


@contextlib.contextmanager
def failed_jobs(site, name, count, copies=False):
    """Topic, group and queue of a share group that has rejected half of `count` records."""
    create_topics(site, name, partitions=3)
    create_topics(site, f"dlq.{name}", config={"errors.deadletterqueue.group.enable": "true"})
    worker = Worker(site, name, name, f"dlq.{name}", copies)
    with worker.consumer:
        write(site, name, orders(count))
        worker.work(count)
        until_letters(site, f"dlq.{name}", count // 2)
        yield worker


@redelivers
def test_a_share_group_alone_gets_each_record_once_through_kills_and_duplicate_letters(node, name):
    queue = f"dlq.{name}"
    with failed_jobs(node, name, 120) as worker:
        write(node, queue, read(node, queue)[:10])
        assert rows(node, queue, "kind", "origin", "group", "message", "pending") == [("share", name, name, "Offset rejected by client.", 70)]
        assert counts(node.json(f"dead-letters replay {queue} --dry-run")) == {"redelivered": 60, "duplicates": 10}
        # Without a member, a record that was redelivered twice would arrive once.
        worker.is_fixed, received, ended = True, [], threading.Event()

        def work():
            while not ended.is_set():
                for it in worker.consumer.poll(0.1):
                    received.append((it.partition(), it.key(), it.value(), it.headers() or []))
                    worker.consumer.acknowledge(it, AcknowledgeType.ACCEPT)
                worker.consumer.commit_sync()

        thread = threading.Thread(target=work)
        thread.start()
        try:
            assert node.replay_through_kills(queue)["produced"] == 0
        finally:
            ended.set()
            thread.join()
        assert counted(received + worker.drain(node, name)) == counted(bad(orders(120)))
        assert len(read(node, name)) == 123
        assert rows(node, queue, "pending", "replayed") == [(0, 70)]


@redelivers
def test_a_redelivered_record_that_keeps_failing_is_stopped(node, name):
    queue = f"dlq.{name}"
    with failed_jobs(node, name, 2) as worker:
        for replays in range(1, 4):
            assert node.json(f"dead-letters replay {queue}")["redelivered"] == 1
            assert worker.work(1) == bad(orders(2))
            until_letters(node, queue, replays + 1)
        assert "Skipped 1 letter: stopped after 3 replays" in node.run(f"dead-letters replay {queue}")
        assert counts(node.json(f"dead-letters replay {queue} --max-replays 4")) == {"redelivered": 1, "replayed_earlier": 3}


@redelivers
def test_a_letter_of_an_unsettled_record_is_deferred(node, name):
    queue = f"dlq.{name}"
    with failed_jobs(node, name, 2):
        pass
    # The group has no member, so it does not settle offset 1 of this partition.
    write(node, name, [(1, None, b"later", [])])
    [(_, key, value, headers)] = read(node, queue)
    write(node, queue, [(0, key, value, [(it, b"1" if it.endswith("offset") else text) for it, text in headers])])
    assert counts(node.json(f"dead-letters replay {queue} --api-timeout-ms 3000", status=1)) == {"redelivered": 1, "deferred": 1}
    assert rows(node, queue, "pending", "replayed") == [(1, 1)]


@redelivers
@pytest.mark.parametrize("copies", [False, True])
def test_a_share_letter_is_produced_on_request_or_if_its_origin_is_deleted(node, name, copies):
    queue, sent = f"dlq.{name}", orders(12)
    with failed_jobs(node, name, 12, copies):
        pass
    other = Consumer({"bootstrap.servers": node.bootstrap, "group.id": f"{name}-audit"})
    answered(lambda: other.commit(offsets=[TopicPartition(name, 0, 1)], asynchronous=False))
    other.close()
    first = TopicPartition(name, 0, 4)
    answered(lambda: admin_at(node.bootstrap).delete_records([first])[first].result(60))
    report = node.json(f"dead-letters replay {queue} --dry-run", status=0 if copies else 1)
    assert counts(report) == {"redelivered": 4, "produced" if copies else "failed": 2}
    report = node.json(f"dead-letters replay {queue} --produce", status=0 if copies else 1)
    assert report["other_groups"] == {name: [f"{name}-audit"]}
    # The broker may write a letter again after the replay.
    write(node, queue, read(node, queue))
    assert node.json(f"dead-letters replay {queue}", status=0 if copies else 1)["replayed_earlier"] == (12 if copies else 8)
    assert counted(read(node, name)) == counted([it for it in sent if it[0]] + [it for it in bad(sent) if copies or it[0]])


@redelivers
def test_a_record_that_retention_deletes_soon_waits_for_a_member(node, name):
    queue, old = f"dlq.{name}", (2, b"key", b"bad and old", HEADERS)
    with failed_jobs(node, name, 2) as worker:
        # The default retention is 168 hours.
        write(node, name, [old], timestamp=int((time.time() - 160 * 3600) * 1000))
        worker.work(1)
        until_letters(node, queue, 2)
        report, warnings = replay_with_warnings(node, f"{queue} --dry-run")
        assert report == {"redelivered": 2} and "Retention may soon delete" in warnings and "no members" not in warnings
    until("the worker has left", lambda: not node.json(f"groups describe {name}")["groups"][0]["members"])
    report, warnings = replay_with_warnings(node, queue, status=1)
    assert report == {"redelivered": 1, "deferred": 1}
    assert "Start one and repeat the command, or pass --produce" in warnings and "has no members in this cluster" in warnings
    assert counted(read(node, name)) == counted([*orders(2), old])
    assert counts(node.json(f"dead-letters replay {queue} --produce")) == {"produced": 1, "replayed_earlier": 1}


@redelivers
def test_again_recovers_a_redelivered_record_that_was_deleted(node, name):
    queue, first = f"dlq.{name}", TopicPartition(name, 1, 1)
    with failed_jobs(node, name, 2, copies=True):
        pass
    assert counts(node.json(f"dead-letters replay {queue}")) == {"redelivered": 1}
    answered(lambda: admin_at(node.bootstrap).delete_records([first])[first].result(60))
    assert counts(node.json(f"dead-letters replay {queue} --again --max-replays 1")) == {"produced": 1}
    assert counted(read(node, name)) == counted(orders(2))


@redelivers
def test_a_record_that_was_produced_and_then_redelivered_can_fail_again(node, name):
    queue = f"dlq.{name}"
    with failed_jobs(node, name, 2) as worker:
        assert counts(node.json(f"dead-letters replay {queue} --produce")) == {"produced": 1}
        worker.is_fixed = True
        worker.work(1)
        assert counts(node.json(f"dead-letters replay {queue} --again")) == {"redelivered": 1}
        worker.is_fixed = False
        worker.work(1)
        until_letters(node, queue, 2)
        assert counts(node.json(f"dead-letters replay {queue}")) == {"redelivered": 1, "replayed_earlier": 1}


def test_again_replays_each_letter_once_per_round_through_kills(node, name):
    queue = queue_of(node, name, 60)
    node.run(f"dead-letters replay {queue}")
    node.replay_through_kills(f"{queue} --again")
    assert "The next round is --again=2" in node.run(f"dead-letters replay {queue} --again")
    assert numbers(node, name) == 2 * list(range(60))
    since = int(time.time() * 1000)
    write(node, queue, [letter(name, n, b"%d" % n) for n in (1000, 1001)])
    assert node.json(f"dead-letters replay {queue} --limit 1")["produced"] == 1
    assert counts(node.json(f"dead-letters replay {queue} --again=2 --replayed-since {since}")) == {"produced": 1}
    assert numbers(node, name)[120:] == [1000, 1000]


@redelivers
@pytest.mark.parametrize("is_one_run", [True, False])
def test_letters_of_different_records_at_one_offset_are_all_replayed(node, name, is_one_run):
    queue = f"dlq.{name}"
    with failed_jobs(node, name, 2, copies=True):
        pass
    # Before it was restored or recreated, the topic had other records at that offset.
    [(_, key, value, headers)] = read(node, queue)
    write(node, queue, [(0, key, b"earlier", headers), (0, key, value, [("job", b"earlier"), *headers])])
    if is_one_run:
        assert counts(node.json(f"dead-letters replay {queue}")) == {"redelivered": 1, "produced": 2}
    else:
        assert counts(node.json(f"dead-letters replay {queue} --from-offset 1")) == {"produced": 2}
        assert counts(node.json(f"dead-letters replay {queue}")) == {"redelivered": 1, "replayed_earlier": 2}
    assert counted(read(node, name)) == counted([*orders(2), (1, key, b"earlier", HEADERS), (1, key, value, [("job", b"earlier"), *HEADERS])])


def test_a_compacted_topic_is_produced_to_only_on_request(node, name):
    queue = queue_of(node, name, 0, **{"cleanup.policy": "compact"})
    write(node, name, [(0, b"key", b"9", [])])
    share = [(f"__dlq.errors.{key}", text) for key, text in {"topic": name, "partition": "0", "offset": "5", "group": "workers"}.items()]
    write(node, queue, [(0, b"key", b"1", letter(name, 4)[3]), (0, b"key", b"2", share)])
    report = node.json(f"dead-letters replay {queue}", status=1)
    assert counts(report) == {"failed": 2} and "Pass --produce" in report["failures"][0]["error"]["message"]
    assert numbers(node, name) == [9]
    report, warnings = replay_with_warnings(node, f"{queue} --produce")
    assert report == {"produced": 2} and "replaces any newer value" in warnings


def test_share_letters_are_produced_where_the_broker_cannot_redeliver(node, name):
    queue = f"dlq.{name}"
    create_topics(node, name, partitions=3)
    create_topics(node, queue)
    write(node, name, orders(3))
    origin = {"topic": name, "partition": "1", "offset": "0"}
    # Kafka copies no headers. Both groups receive the one record.
    write(node, queue, [(0, *orders(3)[1][1:3], [(f"__dlq.errors.{key}", text) for key, text in (origin | {"group": it}).items()]) for it in "ab"])
    node.gate.dropped_api = REDELIVER if against() == "ottla" else None
    try:
        output, errors = node.start(f"dead-letters replay {queue}").communicate(timeout=120)
    finally:
        node.gate.dropped_api = None
    assert counts(json.loads(output)) == {"produced": 1, "duplicates": 1} and "to one share group alone" in errors
    assert counted(read(node, name)) == counted(orders(3) + bad(orders(3)))


def test_filters_select_letters_and_a_later_run_takes_the_rest(node, name):
    queue, other = queue_of(node, name, 10), f"{name}-other"
    create_topics(node, other)
    write(node, queue, [letter(other, n, b"%d" % n, f"Timeout after {n} ms") for n in range(4)] + [(0, None, b"no letter", []), letter(name, 3, b"3")])
    assert rows(node, queue, "origin", "message", "letters") == [(name, "No order 1", 11), (other, "Timeout after 0 ms", 4)]
    assert counts(node.json(f"dead-letters replay {queue} --dry-run")) == {"produced": 14, "duplicates": 1, "unrecognized": 1}
    for nothing in ("--group g", "--until 1h", "--origin elsewhere", "--limit 0"):
        assert node.json(f"dead-letters replay {queue} {nothing}")["produced"] == 0
    assert f"{queue}.replays" not in node.run("topics list")
    for selection, produced in [("--error TIMEOUT -n 3", 3), ("--from-offset 2 --to-offset 4 -p 0", 3), (f"--origin {other} --since 1h", 1), ("", 7), ("", 0)]:
        assert node.json(f"dead-letters replay {queue} {selection}")["produced"] == produced, selection
    assert (numbers(node, name), numbers(node, other)) == ([2, 3, 4, 0, 1, 5, 6, 7, 8, 9], [0, 1, 2, 3])
    done = subprocess.run(node.command(f"dead-letters list {queue}"), capture_output=True, text=True, check=True)
    assert "1 record is not recognized" in done.stderr and "at offset 14 of partition 0" in done.stderr


def test_bad_arguments_and_state_topics_are_rejected(node, name):
    queue = queue_of(node, name, 1)
    create_topics(node, f"{name}-deleting", f"{name}-foreign")
    write(node, f"{name}-foreign", [(0, b"customer", b"1", [])])
    for arguments, status, error in [
        (f"list {name}-missing", 1, "does not exist"), (f"list {queue} -p 1", 1, "has no partition 1"), (f"list {queue} --since never", 2, "Invalid time"),
        (f"replay {queue} --rate 0", 2, "--rate"), (f"replay {queue} --from-offset 2 --to-offset 1", 2, "--from-offset"),
        (f"replay {queue} --state-topic {queue}", 2, "must differ"), (f"replay {queue} --state-topic {name}-deleting", 1, "cleanup.policy=delete"),
        (f"replay {queue} --state-topic {name}-foreign", 1, "is no replay state"),
    ]:
        assert error in node.run(f"dead-letters {arguments}", status=status), arguments
    assert numbers(node, name) == []


def test_letters_that_cannot_be_replayed_hold_up_no_other(node, name):
    queue = queue_of(node, name, 20, **{"max.message.bytes": "2000"})
    write(node, queue, [letter(name, 20, b"9" * 3000), letter(name, 21, b"21"), letter(f"{name}-gone", 0), letter(name, 0, partition=7),
                        letter("__consumer_offsets", 0), letter(queue, 0), letter(name, 99, None, "\x1b[2J")])
    report = node.json(f"dead-letters replay {queue}", status=1)
    assert counts(report) == {"produced": 21, "failed": 6} and numbers(node, name) == [*range(20), 21]
    errors = {it["first_offset"]: it["error"]["message"] for it in report["failures"]}
    for offset, error in {20: "MESSAGE_TOO_LARGE", 22: "does not exist", 23: "no partition 7", 24: "internal", 25: "this replay", 26: "no copy"}.items():
        assert error in errors[offset]
    assert "\x1b" not in node.run(f"dead-letters list {queue}")
    node.run(f"configs set --topic {name} max.message.bytes=10000")
    until("the large record is replayed", lambda: node.json(f"dead-letters replay {queue}", status=1)["produced"] == 1)


def test_concurrent_runs_send_each_letter_once(node, name):
    queue, produced, statuses = queue_of(node, name, 600), 0, []
    for _ in range(3):
        for process in [node.start(f"dead-letters replay {queue} --rate 50 --limit 100") for _ in range(3)]:
            report = json.loads(process.communicate(timeout=120)[0])
            assert process.returncode == 0 or "Another replay" in report["error"]["message"], report
            produced += report["produced"]
            statuses.append(process.returncode)
        assert 0 in statuses[-3:]
    assert 1 in statuses and produced + node.json(f"dead-letters replay {queue}")["produced"] == 600
    assert numbers(node, name) == list(range(600))


def test_the_rate_is_kept_and_an_interrupted_run_reports_its_work(node, name):
    queue, started = queue_of(node, name, 1000), time.monotonic()
    process = node.start(f"dead-letters replay {queue} --rate 20")
    until("20 records are replayed", lambda: log_ends(node, name, [0])[0] >= 20)
    process.send_signal(signal.SIGINT)
    report = json.loads(process.communicate(timeout=60)[0])
    assert process.returncode == 1 and "Interrupted" in report["error"]["message"]
    assert 18 <= report["produced"] <= 2 + 20 * (time.monotonic() - started)
    node.run(f"dead-letters replay {queue}")
    assert numbers(node, name) == list(range(1000))


def test_a_killed_run_is_continued_after_its_producer_has_expired(node, name):
    queue = queue_of(node, name, 5)
    # The intent and the records are written, but not the completion.
    assert node.kill_at(f"dead-letters replay {queue}", 3, is_forwarded=False) and numbers(node, name) == list(range(5))
    node.broker.stop()
    expiration = {"producer.id.expiration.ms": 1000, "producer.id.expiration.check.interval.ms": 100}
    try:
        node.broker.properties |= expiration
        node.broker.write_config()
        node.broker.start()
        until("the producer has expired", lambda: '"producers":[]' in node.run(f"txn producers {name} --json", status=None))
        assert counts(node.json(f"dead-letters replay {queue}")) == {"resumed": 5, "replayed_earlier": 5}
        assert numbers(node, name) == list(range(5))
    finally:
        node.broker.stop()
        node.broker.properties = {key: value for key, value in node.broker.properties.items() if key not in expiration}
        node.broker.write_config()
        node.broker.start()


@redelivers
def test_a_denial_names_the_permission_and_the_documented_ones_suffice(node, name):
    queue, state = f"dlq.{name}", f"dlq.{name}.replays"
    with failed_jobs(node, name, 2):
        write(node, queue, [letter(name, 0)])
    node.run("users set tenant", stdin="secret\n")
    login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=tenant -X sasl.password=secret"

    def replay():
        words = [str(places.OTTLA), *f"dead-letters replay {queue} -b {node.users} {login}".split()]
        return subprocess.run(words, capture_output=True, text=True, timeout=120, check=False)

    for operation, kind, resource in [("Read", "topic", queue), ("Read", "topic", state), ("Write", "topic", name), ("Create", "topic", state),
                                      ("Write", "topic", state), ("Read", "topic", name), ("Read", "group", name)]:
        # A user without any permission on the origin cannot describe it.
        named = "Describe" if (operation, resource) == ("Write", name) else operation
        until(f"{named} on {resource} is named", lambda text=f"The {named} permission on {kind} {resource} is missing": text in replay().stderr)
        node.run(f"acls add --allow-principal User:tenant --operation {operation} --{kind} {resource}")
    until("the replay succeeds", lambda: replay().returncode == 0)
    assert rows(node, queue, "kind", "replayed") == [("share", 1), ("streams", 1)]


def test_a_replay_continues_through_the_loss_of_a_broker(new_cluster, name):
    cluster = new_cluster("dead-letters-cluster")
    site, queue = Site(cluster), f"dlq.{name}"
    create_topics(cluster, name, queue, replicas=3)
    write(site, queue, [letter(name, n, b"%d" % n) for n in range(400)])
    with subprocess.Popen(site.command(f"dead-letters replay {queue} --rate 50 --api-timeout-ms 90000"), stderr=subprocess.PIPE, text=True) as process:
        until("the replay is under way", lambda: log_ends(site, name, [0])[0] >= 20)
        cluster.until_led(name).kill()
        assert process.poll() is None
        errors = process.communicate(timeout=240)[1]
    assert process.returncode == 0, errors
    assert numbers(site, name) == list(range(400))


@pytest.mark.browser
@pytest.mark.ottla_only("it has no console")
def test_the_console_lists_letters_as_text(new_broker, name):
    broker = new_broker("dead-letters-console", start=False)
    enable_http(broker)
    broker.start()
    site = Site(broker)
    queue = queue_of(site, name, 3)
    write(site, queue, [letter(name, 7, error=MARKUP), (0, None, b"no letter", [])])
    site.run(f"dead-letters replay {queue} --limit 2")
    with chromium() as browser:
        console = Console(browser, broker)
        console.open("/topic", topic=queue)
        assert "1 record is not recognized" in console.click("Dead letters")
        first, second = console.rows()
        assert first[:5] == [name, "streams", "3", "1", "0"] and MARKUP in second[6]
        assert console.axe_findings() == []
        console.submit("Filter", error="SCRIPT")
        assert len(console.rows()) == 1 and "Offset 3 of" in console.click("First letter")
        console.close()
