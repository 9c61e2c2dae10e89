"""Starting, refusing to start, stopping, starting again."""
import re
import shlex
import signal
import socket
import subprocess
import threading

import pytest
from confluent_kafka import Consumer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType

from rig import places, stalls, wire
from rig.admin import answered, create_topics
from rig.broker import READY, Broker, free_port
from rig.load import fill
from rig.wait import until

INVITATION = "connect to PLAINTEXT://"


def refuses(broker, *words):
    """The broker does not start, and `gives_up`."""
    broker.launch()
    gives_up(broker, *words)


def gives_up(broker, *words):
    """The broker ends by itself with an exit code, and says why: ottla in one line that has all of `words`."""
    until(f"{broker.name} gives up", lambda: not broker.alive())
    said = broker.since_start()
    assert broker.process.returncode not in (0, -signal.SIGSEGV, -signal.SIGABRT), said
    if broker.kind == "ottla":
        assert READY not in said
        naming = [line for line in said.splitlines() if line.startswith("ottla: ") and all(str(w) in line for w in words)]
        assert len(naming) == 1, f"no single line names {words}:\n{said}"
        assert "panicked" not in said and len(said.splitlines()) <= 20, said


@pytest.fixture(scope="module", autouse=True)
def port_taken(request):
    """A broker whose port somebody keeps. It waits a while before it gives up: begun first and looked at last, it keeps no other test waiting."""
    one = Broker("port-taken")
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", one.port))
        taken.listen()
        one.launch()
        yield one
    one.end(getattr(request.session, "some_failed", False))


@pytest.mark.ottla_only("it waits for no port")
def test_port_of_a_process_that_is_about_to_end(new_broker):
    one = new_broker("port-given-back", start=False)
    with socket.socket() as taken:
        taken.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        taken.bind(("127.0.0.1", one.port))
        taken.listen()
        one.launch()
        until("the port is waited for", lambda: "is already in use" in one.since_start())
        assert INVITATION not in one.since_start()
    until("the broker is ready", lambda: READY in one.since_start() and INVITATION in one.since_start())


def development_command(broker, *options):
    """The HTTP listeners are off, because their default ports are the machine's."""
    no_http = [f"-o{key}.listener=" for key in ("http", "rest", "schema.registry")]
    return [str(places.OTTLA), "start", *no_http, *map(str, options)]


@pytest.mark.ottla_only("it does not start without a configuration")
@pytest.mark.parametrize("distance", [0, 1], ids=["client", "controller"])
def test_a_development_broker_with_a_port_in_use_suggests_another(new_broker, distance):
    one, port = new_broker("development-port", start=False), free_port(4)
    with socket.create_server(("127.0.0.1", port + distance)):
        began = stalls.now()
        one.launch(development_command(one, "--port", port, "--data-dir", one.data))
        one.port = port + distance + 1
        gives_up(one, f"Stop the process that uses port {port + distance}, or pass --port {one.port}")
        assert stalls.since(began) < 12, "it does not wait as long as a configured node"
        assert INVITATION not in one.since_start() and "retrying" not in one.since_start()
        one.start(development_command(one, "--port", one.port, "--data-dir", one.data))


@pytest.mark.ottla_only("it does not start without a configuration")
@pytest.mark.exclusive("the port must be released within 2 s")
def test_a_development_broker_waits_for_a_predecessor_that_is_about_to_end(new_broker):
    one = new_broker("development-restart", start=False)
    one.port = free_port(2)
    with socket.create_server(("127.0.0.1", one.port)):
        one.launch(development_command(one, "--port", one.port, "--data-dir", one.data))
        until("the directory is formatted, which precedes the check of the ports", (one.data / "meta.properties").exists)
    until("the broker is ready", lambda: READY in one.since_start() or not one.alive())
    assert one.alive(), one.since_start()


@pytest.mark.ottla_only("it does not start without a configuration")
def test_a_second_development_broker_starts_with_the_options_that_its_error_names(new_broker, monkeypatch):
    first, second = new_broker("development-first", start=False), new_broker("development-second", start=False)
    monkeypatch.setenv("XDG_DATA_HOME", str(second.dir / "user's data"))
    first.port = free_port(4)
    second.port = first.port + 2
    first.start(development_command(first, "--port", first.port))
    second.launch(development_command(second, "--port", first.port))
    gives_up(second, "Failed to acquire lock", f"run a second broker with --port {second.port} --data-dir ")
    second.start(development_command(second, *shlex.split(second.since_start().partition("run a second broker with ")[2])))
    for one, value in ((first, 1), (second, 2)):
        fill(one, "t", [str(value)])
    assert [values(one, "t", 1) for one in (first, second)] == [[1], [2]]


@pytest.mark.ottla_only("it needs a configuration file")
@pytest.mark.parametrize("owner", ["listeners", "http.listener", "schema.registry.listener"])
def test_the_default_rest_listener_yields_its_port_to_another_listener_of_the_node(new_broker, owner):
    one = new_broker("default-rest", start=False)
    one.port = free_port(2)
    port = one.port if owner == "listeners" else free_port()
    overrides = [f"-o{key}=127.0.0.1:{port}" for key in ("rest.listener", owner) if key != "listeners"]
    one.start([str(places.OTTLA), "start", "--port", str(one.port), "--data-dir", str(one.data), *overrides])
    assert re.search(rf"REST API: http://localhost:\d+ \(port {port} is in use\)", one.since_start()), one.since_start()


def test_a_directory_that_cannot_be(new_broker):
    one = new_broker("no-directory", start=False)
    (one.dir / "file").write_text("")
    one.properties["log.dirs"] = one.data = one.dir / "file" / "data"
    one.write_config()
    if one.kind == "kafka":
        one.format = lambda: None
    refuses(one, one.data)


def test_second_process_on_one_directory(new_broker):
    first = new_broker("first")
    second = new_broker("second", start=False)
    second.properties["log.dirs"] = second.data = first.data
    second.write_config()
    refuses(second, first.data)
    with wire.Wire(first) as w:
        assert w.ask(wire.api_versions(1))[:4] == b"\0\0\0\1", "the first one goes on"


def test_directory_of_another_node(new_broker):
    one = new_broker("other-node")
    one.stop()
    one.properties.update({"node.id": 7, "controller.quorum.voters": f"7@127.0.0.1:{one.controller_port}"})
    one.write_config()
    refuses(one, "node.id")


def test_wrong_cluster_id(new_broker):
    one = new_broker("other-cluster", start=False)
    second = one.dir / "data2"
    one.properties["log.dirs"] = f"{one.data},{second}"
    one.write_config()
    one.start()
    one.stop()
    meta = second / "meta.properties"
    text = meta.read_text()
    assert re.search(r"^cluster\.id=\S{22}$", text, re.M)
    meta.write_text(re.sub(r"^cluster\.id=.*$", "cluster.id=AAAAAAAAAAAAAAAAAAAAAA", text, flags=re.M))
    refuses(one, "cluster.id")


@pytest.mark.parametrize("key,value", [("num.partitions", "many"), ("log.segment.bytes", "1"), ("compression.type", "rar"),
                                       ("listeners", "PLAINTEXT://127.0.0.1:port"), ("process.roles", "bystander")])
def test_bad_value(new_broker, key, value):
    one = new_broker("bad-value", start=False)
    one.format()
    one.properties[key] = value
    one.write_config()
    one.format = lambda: None
    refuses(one, key)


def test_unknown_key_warns(new_broker):
    one = new_broker("unknown-key", {"no.such.key": "1"})
    if one.kind == "ottla":
        assert re.search(r"WARN.*no\.such\.key", one.log.read_text())


def test_override_wins(new_broker):
    one = new_broker("override", {"num.partitions": 2}, start=False)
    one.format()
    one.start(one.command() + ["--override", "num.partitions=5"])
    admin = AdminClient({"bootstrap.servers": one.bootstrap})
    admin.create_topics([NewTopic("t", -1, -1)])["t"].result(90)
    until("five partitions", lambda: len(admin.list_topics("t", 90).topics["t"].partitions) == 5)


@pytest.mark.ottla_only("it does not start without a configuration")
@pytest.mark.exclusive("the broker must start within 3 s")
def test_with_no_configuration(new_broker):
    one = new_broker("bare", start=False)
    one.port = free_port(2)  # The controller listens on the next port.
    command = [str(places.OTTLA), "start", "--data-dir", str(one.data), "--port", str(one.port)]
    first = one.start(command)
    said = one.since_start()
    assert str(one.data) in said, "it says where it keeps its data"
    fill(one, "t", map(str, range(10)))
    assert one.stop()[0] == 0
    # A busy machine is slow now and then, a slow server always.
    assert min(first, one.start(command)) < 3
    assert values(one, "t", 10) == list(range(10))
    assert one.stop()[0] == 0


@pytest.mark.ottla_only("it does not start without a configuration")
def test_a_port_that_the_system_chooses_is_told(new_broker):
    one = new_broker("any-port", start=False)
    one.launch([str(places.OTTLA), "start", "--data-dir", str(one.data), "--port", "0"])
    told = until("it says where it is", lambda: re.search(r"Advertised listeners: PLAINTEXT://localhost:([1-9]\d*)", one.since_start()))
    one.port = int(told[1])
    until("it accepts connections there", one.accepts)
    assert one.stop()[0] == 0


def values(broker, topic, count):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "values", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    got = []
    until(f"{count} records", lambda: got.extend(int(m.value()) for m in consumer.consume(count, 0.2) if not m.error()) or len(got) >= count)
    consumer.close()
    return got


@pytest.mark.parametrize("how", ["SIGTERM", "SIGKILL"])
@pytest.mark.exclusive("the broker must stop within 10 s")
def test_everything_is_there_after_a_restart(new_broker, how):
    one = new_broker(f"restart-{how.lower()}")
    admin = AdminClient({"bootstrap.servers": one.bootstrap})
    admin.create_topics([NewTopic("kept", 1, 1, config={"retention.ms": "86400001"})])["kept"].result(90)
    topic_id = admin.describe_topics(TopicCollection(["kept"]))["kept"].result(90).topic_id
    admin.create_topics([NewTopic("dropped", 1, 1)])["dropped"].result(90)
    admin.delete_topics(["dropped"])["dropped"].result(90)
    cluster_id = admin.describe_cluster().result(90).cluster_id
    fill(one, "kept", map(str, range(1000)))
    consumer = Consumer({"bootstrap.servers": one.bootstrap, "group.id": "g"})
    answered(lambda: consumer.commit(offsets=[TopicPartition("kept", 0, 321)], asynchronous=False))
    consumer.close()
    if how == "SIGTERM":
        code, seconds = one.stop()
        assert code == (0 if one.kind == "ottla" else 143) and seconds < 10
    else:
        one.kill()
    one.start()
    admin = AdminClient({"bootstrap.servers": one.bootstrap})
    assert admin.describe_cluster().result(90).cluster_id == cluster_id
    listed = admin.list_topics(timeout=90).topics
    assert "kept" in listed and "dropped" not in listed
    assert str(admin.describe_topics(TopicCollection(["kept"]))["kept"].result(90).topic_id) == str(topic_id)
    resource = ConfigResource(ResourceType.TOPIC, "kept")
    assert admin.describe_configs([resource])[resource].result(90)["retention.ms"].value == "86400001"
    assert values(one, "kept", 1000) == list(range(1000))
    consumer = Consumer({"bootstrap.servers": one.bootstrap, "group.id": "g"})
    assert answered(lambda: consumer.committed([TopicPartition("kept", 0)], 30))[0].offset == 321
    consumer.close()
    fill(one, "kept", map(str, range(1000, 1010)))
    assert values(one, "kept", 1010) == list(range(1010))


def test_nobody_writes_to_the_metadata_log(new_broker):
    """On a node that is controller and broker it lies beside the topics' logs, and is none of them, whatever a client takes it for."""
    one = new_broker("metadata-log")
    create_topics(one, "kept")
    fill(one, "kept", map(str, range(10)))
    with wire.Wire(one) as w:
        w.ask(wire.metadata(1, ["__cluster_metadata"], make=True))
        for acks in (1, -1):
            harm = wire.produce(2, "__cluster_metadata", wire.values_batch([b"harm"]), acks=acks)
            assert wire.produce_answer(w.ask(harm))[0] == wire.UNKNOWN_TOPIC_OR_PARTITION
    one.kill()
    one.start()
    assert values(one, "kept", 10) == list(range(10))
    create_topics(one, "new")


@pytest.mark.exclusive("the broker must stop within 10 s")
def test_sigterm_under_load_answers_what_it_took(new_broker):
    """Whatever was acknowledged before the end is there after it; the end comes within seconds, with a long poll open."""
    one = new_broker("sigterm-load")
    create_topics(one, "t")
    acknowledged, stop = [], threading.Event()

    def writer(me):
        try:
            with wire.Wire(one) as w:
                n = 0
                while not stop.is_set():
                    error, offset = wire.produce_answer(w.ask(wire.produce(n, "t", wire.values_batch([b"%d-%d" % (me, n)]))))
                    if error == wire.UNKNOWN_TOPIC_OR_PARTITION and not acknowledged:
                        continue  # just made: the broker may still be on its way to leading it
                    if error:
                        return  # it is on its way out
                    acknowledged.append((offset, b"%d-%d" % (me, n)))
                    n += 1
        except OSError:
            pass

    writers = [threading.Thread(target=writer, args=(n,)) for n in range(4)]
    for thread in writers:
        thread.start()
    until("some are acknowledged", lambda: len(acknowledged) > 200)
    poll = wire.Wire(one)
    poll.send(wire.fetch(1, "t", 10**6, max_wait_ms=30000))
    code, seconds = one.stop()
    stop.set()
    for thread in writers:
        thread.join(30)
    poll.close()
    assert code == (0 if one.kind == "ottla" else 143)
    assert seconds < 10, "a long poll does not hold the end up"
    one.start()
    consumer = Consumer({"bootstrap.servers": one.bootstrap, "group.id": "g"})
    consumer.assign([TopicPartition("t", 0, 0)])
    got = {}
    last = max(offset for offset, _ in acknowledged)
    until("the last one is read", lambda: got.update({m.offset(): m.value() for m in consumer.consume(1000, 0.2) if not m.error()}) or last in got)
    consumer.close()
    assert all(got.get(offset) == value for offset, value in acknowledged)


@pytest.mark.ottla_only("its help is a script's")
def test_help_and_wrong_arguments():
    run = lambda *args: subprocess.run([str(places.OTTLA), *args], capture_output=True, text=True, timeout=60)
    assert run("--help").returncode == 0 and "start" in run("--help").stdout
    assert run("--version").returncode == 0
    wrong = run("start", "--no-such-option")
    assert wrong.returncode != 0 and "--no-such-option" in wrong.stderr
    missing = run("start", "--config", str(places.RUN / "nowhere.properties"))
    assert missing.returncode != 0 and "nowhere.properties" in missing.stderr + missing.stdout


def test_port_taken(port_taken):
    gives_up(port_taken, port_taken.port, "change the port in the setting listeners")
    assert INVITATION not in port_taken.since_start() and "--port" not in port_taken.since_start()
