"""`ottla produce`, `consume`, `cluster`, `reassign` and `log`."""
import base64
import contextlib
import json
import os
import pty
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import ConfigResource

from rig import places
from rig.admin import admin_at, committed, create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.wait import until


def ottla(*args, stdin=b"", status=0, stdout=subprocess.PIPE):
    done = subprocess.run([places.OTTLA, *map(str, args)], input=stdin, stdout=stdout, stderr=subprocess.PIPE, timeout=90)
    assert status is None or done.returncode == status, done
    return done


def cli(server, *args, **more):
    return ottla(*args, "-b", server.bootstrap, **more)


def result(server, *args, **more):
    return json.loads(cli(server, *args, "--json", **more).stdout)


def read(server, *args):
    return [json.loads(line) for line in cli(server, "consume", *args, "--until-end", "--json").stdout.splitlines()]


def values(server, *args):
    return [record["value"] for record in read(server, *args)]


def lines(items):
    return b"".join((json.dumps(item) if isinstance(item, dict) else str(item)).encode() + b"\n" for item in items)


@contextlib.contextmanager
def running(server, *args, stdout=subprocess.PIPE):
    with subprocess.Popen([places.OTTLA, *map(str, args), "-b", server.bootstrap], stdin=subprocess.PIPE, stdout=stdout, stderr=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_json_round_trip(broker, topic, codec):
    source, copy = topic(partitions=2), topic(partitions=2, suffix="-copy")
    binary = {"base64": base64.b64encode(bytes(range(256))).decode()}
    records = [
        {"partition": 1, "timestamp": 1000, "key": None, "value": "", "headers": []},
        {"partition": 1, "timestamp": 5, "key": "", "value": None, "headers": [{"key": "h", "value": None}, {"key": "h", "value": ""}]},
        {"partition": 1, "timestamp": 3000, "key": binary, "value": "é\n\x1b\u009b", "headers": [{"key": "b", "value": binary}]},
    ]
    assert result(broker, "produce", source, "-z", codec, stdin=lines(records)) == {"records": 3}
    cli(broker, "produce", copy, "--json", stdin=cli(broker, "consume", source, "-e", "--json").stdout)
    assert read(broker, copy) == [record | {"topic": copy, "offset": n} for n, record in enumerate(records)]


def test_lines_keys_and_headers(broker, topic):
    t = topic()
    cli(broker, "produce", t, "-K", ":", "-H", "a=1", "-H", "b", stdin=b"\xef\xbb\xbfk:v:w\r\n:\r\nlast:\xff")
    out = cli(broker, "consume", t, "-e", "--print", "offset,headers,key,value").stdout
    assert out == b"0\ta:1,b:null\tk\tv:w\n1\ta:1,b:null\t\t\n2\ta:1,b:null\tlast\t\xff\n"


def test_other_spellings_are_understood_or_named(broker, topic):
    t = topic()
    assert b"Warning" not in cli(broker, "produce", t, "-K", r"\t", stdin=b"k\ta\\tb\n\n").stderr
    warned = cli(broker, "produce", t, "-K", r"\t", "-H", "h:v", stdin=b"k\\tc\rd\n").stderr
    assert b"-H h=VALUE" in warned and b"Splitting at the text" in warned and b"CR without LF" in warned
    cli(broker, "produce", t, "--json", stdin=b'{"value": {"b": 1.10, "a": 2}}\n')
    assert values(broker, t, "-o", "start", "--api-timeout-ms", "1m") == [r"a\tb", "c\rd", '{"b": 1.10, "a": 2}']
    assert b"2027-01-01" in cli(broker, "consume", t, "-e", "--since", 20270101).stderr
    sizes = {it["name"]: it["size_bytes"] for it in result(broker, "topic", "list", "--sizes")["topics"]}
    assert sizes[t] > 0
    assert b"--sizes" in ottla("help", "topics", "list").stdout


def test_keys_are_partitioned_as_by_other_clients(broker, topic):
    t, keys = topic(partitions=7), ["é" * (n % 3) + "k" * n for n in range(1, 30)]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "partitioner": "murmur2"})
    for key in keys:
        producer.produce(t, key=key, value="theirs")
    assert producer.flush(30) == 0
    cli(broker, "produce", t, "-K", "=", stdin=lines(f"{key}=ours" for key in keys))
    records = read(broker, t)
    assert len(records) == 2 * len(keys) and len({(r["key"], r["partition"]) for r in records}) == len(keys)


def test_start_and_stop_positions(broker, topic):
    t = topic(partitions=2)
    day = 1709164800000  # 2024-02-29T00:00:00Z
    cli(broker, "produce", t, "--json", "-p", 1, stdin=lines({"value": str(n), "timestamp": day + 1000 * n} for n in range(5)))
    assert values(broker, t, "-p", 1, "--offset", 3) == values(broker, t, "--offset", -2) == ["3", "4"]
    assert values(broker, t, "--since", "2024-02-29T01:00:01.5+01:00", "-n", 2) == ["2", "3"]
    assert values(broker, t, "--since", "1h") == values(broker, t, "-p", 0) == []
    assert cli(broker, "consume", t, "--timeout-ms", 1).stdout == b""
    assert b"beyond the end" in cli(broker, "consume", t, "-p", 1, "--offset", 6, status=1).stderr
    assert b"no partition 2" in cli(broker, "consume", t, "-p", 2, status=1).stderr
    assert b"does not exist" in cli(broker, "consume", t + "-missing", status=1).stderr
    assert b"Invalid time" in cli(broker, "consume", t, "--since", "2023-02-29", status=2).stderr


def test_bad_input_stops_at_its_line(broker, topic):
    t = topic()
    for bad, reason in [(b'{"id": 1}', b'"value"'), (b"{", b"invalid JSON"), (b'{"value": "x", "partition": 9}', b"no partition 9")]:
        error = cli(broker, "produce", t, "--format", "json", stdin=b'{"value": "a"}\n' + bad + b'\n{"value": "b"}\n', status=1).stderr
        assert b"Line 2" in error and reason in error
    assert b"longer than 64 MiB" in cli(broker, "produce", t, stdin=b"x" * (65 << 20), status=1).stderr
    assert values(broker, t) == ["a"] * 3


def test_batches_shrink_to_the_limit_of_the_topic(broker, topic):
    t = topic(config={"max.message.bytes": "4000"})
    cli(broker, "produce", t, stdin=lines(range(3000)))
    assert b"max.message.bytes" in cli(broker, "produce", t, stdin=b"x" * 5000, status=1).stderr
    assert cli(broker, "consume", t, "-e").stdout == lines(range(3000))


def test_control_characters_are_escaped_only_on_a_terminal(broker, topic):
    t, raw = topic(), b"\x1b[2J\xc2\x9b\xff"
    cli(broker, "produce", t, stdin=raw)
    assert cli(broker, "consume", t, "-e").stdout == raw + b"\n"
    screen, terminal = pty.openpty()
    cli(broker, "consume", t, "-e", stdout=terminal)
    assert os.read(screen, 100).rstrip() == rb"\u{1b}[2J\u{9b}\xff"
    os.close(screen)
    os.close(terminal)


@pytest.mark.skipif(sys.platform != "linux", reason="other terminals do not accept the line")
def test_a_line_that_the_terminal_truncated_is_not_produced(broker, topic):
    t, longest = topic(), b"x" * 4094 + b"\n"
    keyboard, terminal = pty.openpty()
    with subprocess.Popen([places.OTTLA, "produce", t, "-b", broker.bootstrap], stdin=terminal, stderr=subprocess.PIPE) as process:
        os.close(terminal)
        with open(keyboard, "wb") as keys:
            keys.write(longest + b"y" * 6000 + b"\nlast\n\x04")
            keys.flush()
            _, errors = process.communicate(timeout=60)
    assert process.returncode == 1 and b"Line 2 was not produced" in errors, errors
    assert cli(broker, "consume", t, "-e").stdout == longest + b"last\n"
    cli(broker, "produce", t, stdin=b"z" * 4095 + b"\n")


def test_read_committed(broker, topic):
    t = topic()
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": t})
    producer.init_transactions(60)
    for value, end in [("a", producer.commit_transaction), ("aborted", producer.abort_transaction), ("b", producer.commit_transaction)]:
        producer.begin_transaction()
        producer.produce(t, value)
        producer.flush(30)
        end(30)
    until("the last marker is written", lambda: "b" in values(broker, t, "--read-committed"))
    assert values(broker, t, "--read-committed") == ["a", "b"]
    assert values(broker, t) == ["a", "aborted", "b"]


def test_a_group_resumes_after_the_last_printed_record(broker, topic):
    t = topic()
    cli(broker, "produce", t, stdin=lines("abcde"))
    assert values(broker, t, "-g", t, "-n", 2) == ["a", "b"]
    assert committed(broker, t) == {0: 2}
    assert values(broker, t, "-g", t) == ["c", "d", "e"]


def test_a_group_is_shared_with_another_client(broker, topic, tmp_path):
    t, printed = topic(partitions=2), tmp_path / "printed"
    with printed.open("wb") as out, running(broker, "consume", t, "-g", t, "--from-beginning", stdout=out) as ours:
        with running(broker, "produce", t) as producer:
            producer.stdin.write(b"first\n")
            producer.stdin.flush()
            until("the line arrives while the input is open", lambda: printed.read_bytes() == b"first\n")
        theirs = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": t, "heartbeat.interval.ms": 100})
        theirs.subscribe([t])
        until("each member has a partition", lambda: theirs.poll(0.05) is None and len(theirs.assignment()) == 1)
        ours.send_signal(signal.SIGINT)
        assert ours.wait(30) == 0
        until("the other member takes over", lambda: theirs.poll(0.05) is None and len(theirs.assignment()) == 2, 20)
        theirs.close()
    assert sum(committed(broker, t).values()) == 1


def test_log_dump_and_verify(broker, topic, tmp_path):
    t = topic()
    for batch in ["ab", "c"]:
        cli(broker, "produce", t, "-z", "gzip", stdin=lines(batch))
    directory = broker.data / f"{t}-0"
    batches = [json.loads(line) for line in ottla("log", "dump", directory, "--records", "--json").stdout.splitlines()]
    assert [(b["base_offset"], b["base_sequence"], b["compression"], [r["value"] for r in b["records"]]) for b in batches] == [
        (0, 0, "gzip", ["a", "b"]), (2, 0, "gzip", ["c"])]
    assert b'value="c"' in ottla("log", "dump", directory, "--records").stdout
    assert json.loads(ottla("log", "verify", directory, "--json").stdout) == {"segments": 1, "batches": 2, "records": 3, "problems": []}
    second, copy = batches[1]["position"], tmp_path / f"{0:020}.log"
    data = (directory / copy.name).read_bytes()[:second + batches[1]["size"]]
    for corrupt in [data[:-1], data[:-1] + bytes([data[-1] ^ 1]), data[:second] * 2, data[:second] + b"\xff" * 100]:
        copy.write_bytes(corrupt)
        assert [p["position"] for p in json.loads(ottla("log", "verify", copy, "--json", status=1).stdout)["problems"]] == [second]
    for zeros in (1, -len(data) % 4096, 5000):
        copy.write_bytes(data + bytes(zeros))
        ottla("log", "verify", tmp_path)
    assert b"missing" in ottla("log", "dump", tmp_path / "missing", status=1).stderr


def test_describe(broker):
    described = result(broker, "cluster", "describe")
    assert [(b["id"], b["port"], b["fenced"]) for b in described["brokers"]] == [(1, broker.port, False)]
    assert described["active_controller"] == 1
    assert described["cluster_id"].encode() in cli(broker, "cluster", "describe").stdout


@pytest.mark.exclusive("the bootstrap server must respond within 1.5 s")
def test_unreachable_advertised_address(new_broker):
    node, closed = new_broker("cli-advertised", start=False), free_port()
    node.properties["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{closed}"
    node.write_config()
    node.format()
    node.start()
    error = cli(node, "produce", "t", "--api-timeout-ms", 1500, stdin=b"x\n", status=1).stderr.decode()
    assert f"{node.bootstrap} responded, but broker 1 advertises 127.0.0.1:{closed}" in error and "advertised.listeners" in error
    assert "unreachable_brokers" in [p["kind"] for p in result(node, "cluster", "health", status=1)["problems"]]


@pytest.mark.exclusive("it counts leaders under a broker session of 3 s")
def test_balance_drain_reassign_and_health(new_cluster, tmp_path):
    # Groups must still work after the third broker has been removed.
    properties = {"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 300, "offsets.topic.replication.factor": 2}
    cluster = new_cluster("cli", controllers=1, properties=properties | {"health.silenced.warnings": "TOPICS_AT_RISK:t"})
    admin, node = admin_at(cluster.bootstrap), cluster.node(1)
    create_topics(cluster, "t", assignment=[[1, 2]] * 6, config={"leader.replication.throttled.replicas": "5:1"})
    cli(node, "produce", "t", "-K", ":", stdin=lines(f"{n}:{n}" for n in range(600)))

    def loads():
        return [(b["replicas"], b["leaders"]) for b in result(node, "cluster", "describe")["brokers"]]

    def throttles():
        resources = [ConfigResource("topic", "t"), *(ConfigResource("broker", str(n)) for n in (1, 2, 3))]
        configs = [config for resource in resources for config in admin.describe_configs([resource])[resource].result(30).values()]
        return [config.value for config in configs if ".replication.throttled." in config.name and config.source in (1, 2)]

    assert result(node, "cluster", "health") == {"healthy": True, "problems": [], "status": "healthy", "findings": []}
    assert b"--yes" in cli(node, "cluster", "balance", status=2).stderr
    assert sum(3 in move["to"] for move in result(node, "cluster", "balance", "--dry-run")["moves"]) == 4
    assert loads() == [(6, 6), (6, 0), (0, 0)]
    cli(node, "cluster", "balance", "--yes")
    assert loads() == [(4, 2)] * 3
    assert result(node, "cluster", "balance")["moves"] == []
    cli(node, "cluster", "drain", 3, "--yes")
    assert [replicas for replicas, _ in loads()] == [6, 6, 0]
    until("only the earlier throttle is left", lambda: throttles() == ["5:1"])
    assert sorted(map(int, values(node, "t"))) == list(range(600))

    # At one byte per second, the move of several fetches' worth of data stays in progress.
    cli(node, "produce", "t", "-p", 0, stdin=lines(["x" * 100_000] * 120))
    for stop in [signal.SIGINT, signal.SIGKILL]:
        with running(node, "reassign", "start", "t", "-p", 0, "-r", "1,3", "--throttle", 1, "--yes") as mover:
            assert [r["adding"] for r in until("the move starts", lambda: result(node, "reassign", "list")["reassignments"])] == [[3]]
            assert b"reassign" in cli(node, "cluster", "balance", "--dry-run").stderr
            mover.send_signal(stop)
            assert mover.wait(30) != 0
        if stop == signal.SIGKILL:
            assert result(node, "reassign", "cancel", "--remove-throttles", "--yes")["cancelled"] == [{"topic": "t", "partition": 0, "error": None}]
        assert result(node, "reassign", "list") == {"reassignments": []}
        until("the throttles are removed", lambda stop=stop: throttles() == (["5:1"] if stop == signal.SIGINT else []))

    create_topics(cluster, "doomed", assignment=[[1]])
    cli(node, "produce", "doomed", stdin=lines(["x" * 100_000] * 120))
    with running(node, "reassign", "start", "doomed", "-p", 0, "-r", 3, "--throttle", 1, "--yes") as mover:
        until("the move starts", lambda: result(node, "reassign", "list")["reassignments"])
        cli(node, "topics", "delete", "doomed", "--yes")
        assert b"deleted during the move" in mover.communicate(timeout=30)[1] and mover.returncode == 1

    assert b"broker 9" in cli(node, "reassign", "start", "t", "-p", 1, "-r", "1,9", "--yes", status=1).stderr
    plan = tmp_path / "plan.json"
    targets = [{"topic": "t", "partition": 1, "replicas": [3, 1, 2]}, {"topic": "t", "partition": 2, "replicas": [1, 3]}]
    plan.write_text(json.dumps({"version": 1, "partitions": targets}))
    cli(node, "reassign", "start", "--file", plan, "--wait", "--yes")
    assert loads()[2] == (2, 1)

    before = len(read(node, "t", "-p", 1))
    with running(node, "produce", "t", "-p", 1) as producer:
        producer.stdin.write(b"before\n")
        producer.stdin.flush()
        until("the first line is written", lambda: len(read(node, "t", "-p", 1)) > before)
        cluster.node(3).kill()
        _, error = producer.communicate(b"after\n", timeout=60)
        assert producer.returncode == 0, error
    assert values(node, "t", "-p", 1)[before:] == ["before", "after"]
    problems = {p["kind"]: p["items"] for p in result(node, "cluster", "health", status=1)["problems"]}
    assert problems == {"fenced_brokers": ["3"], "under_min_isr_partitions": ["t-2"], "under_replicated_partitions": ["t-1", "t-2"]}
    assert b"ottla cluster drain 3" in cli(node, "cluster", "balance", "--yes", status=1).stderr
    assert b"t-1 has more replicas" in cli(node, "cluster", "drain", 3, "--yes", status=1).stderr
    cli(node, "reassign", "start", "t", "-p", 1, "-r", "1,2", "--wait", "--yes")
    cli(node, "cluster", "drain", 3, "--yes")
    unregister = ["kafka-cluster", "unregister", "--bootstrap-server", node.bootstrap, "--id", "3"]
    assert subprocess.check_output(unregister, executable=places.OTTLA) == b"Broker 3 is no longer registered.\n"
    until("the cluster is healthy", lambda: result(node, "cluster", "health", status=None)["healthy"])

@pytest.mark.exclusive("the broker must respond within 1.5 s")
def test_balance_spreads_over_racks_and_health_reports_an_outage(ends):
    cluster = ends(Cluster("cli-racks", controllers=1, properties={"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 300}))
    for node, rack in zip(cluster.nodes, "aab", strict=True):
        node.properties["broker.rack"] = rack
        node.write_config()
    cluster.start()
    node = cluster.node(2)
    create_topics(cluster, "t", assignment=[[1, 2]] * 4)
    cli(node, "cluster", "balance", "--yes")
    replicas = [sorted(partition["replicas"]) for partition in result(node, "topics", "describe", "t")["topics"][0]["partitions"]]
    assert sorted(replicas) == [[1, 3], [1, 3], [2, 3], [2, 3]]

    def problems():
        return {p["kind"]: p["items"] for p in result(node, "cluster", "health", "--api-timeout-ms", 1500, status=None)["problems"]}

    create_topics(cluster, "alone", assignment=[[3]])
    cluster.node(3).kill()
    until("the partition is offline", lambda: problems().get("offline_partitions") == ["alone-0"])
    cluster.node(1).kill()
    until("the controller is missed", lambda: "no_active_controller" in problems())


def test_produce_and_consume_leave_a_frozen_broker(new_cluster, tmp_path):
    """The frozen broker is the leader, the group's coordinator and the only bootstrap server."""
    cluster = new_cluster("cli-frozen", controllers=1, properties={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0})
    create_topics(cluster, "t", "__consumer_offsets", assignment=[[2, 3, 1]])
    cluster.until_in_sync("t", "__consumer_offsets")
    frozen, healthy, output = cluster.node(2), cluster.node(1), tmp_path / "output"
    patient = ("--api-timeout-ms", 600_000)
    with (output.open("wb") as sink, running(frozen, "produce", "t", *patient) as producer,
          running(frozen, "consume", "t", "-g", "g", "--from-beginning", "-n", 200, *patient, stdout=sink) as consumer):
        producer.stdin.write(lines(range(100)))
        producer.stdin.flush()
        until("the first records are consumed", lambda: output.read_bytes() == lines(range(100)))
        frozen.pause()
        for process, stdin in ((producer, lines(range(100, 200))), (consumer, None)):
            _, errors = process.communicate(stdin, timeout=60)
            assert process.returncode == 0, errors
    frozen.resume()
    assert output.read_bytes() == lines(range(200))
    assert values(healthy, "t") == [str(n) for n in range(200)]


def test_admin_commands_leave_a_frozen_broker(new_cluster):
    """The frozen broker is the leader and the first bootstrap server."""
    cluster = new_cluster("admin-frozen", controllers=1)
    create_topics(cluster, "t", assignment=[[2, 3, 1]])
    cluster.until_in_sync("t")
    frozen = cluster.node(2)
    servers = f"{frozen.bootstrap},{cluster.node(1).bootstrap}"
    frozen.pause()
    try:
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda it: ottla(*it.split(), "-b", servers), ["topics list", "topics describe t", "groups list", "txn list"]))
    finally:
        frozen.resume()
