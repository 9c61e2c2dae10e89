"""The binary under the names of Kafka's console and cluster tools, compared with the real tools."""
import re
import subprocess

import pytest

from rig import places
from rig.admin import committed

pytestmark = pytest.mark.java


def ours(tool, *args, stdin=b"", status=0):
    done = subprocess.run([tool, *args], executable=places.OTTLA, input=stdin, capture_output=True, timeout=90)
    assert done.returncode == status, done
    return done.stdout.decode() if status == 0 else done.stderr.decode()


def bootstraps(broker):
    return [("--bootstrap-server", broker.bootstrap), ("--bootstrap-controller", f"{broker.host}:{broker.controller_port}")]


def properties(flag, text):
    return [word for pair in text.split() for word in (flag, pair)]


@pytest.mark.exclusive("Kafka's tool waits only 5 s for the broker")
def test_broker_api_versions(broker, tools):
    def comparable(out):
        # The usable versions and the names of the newest APIs depend on the release of the client.
        lines = [re.sub(r" \[.*\]|,$", "", line) for line in out.splitlines()]
        return [line for line in lines if not re.search(r"\((9[3-9]|\d{3})\)", line)]

    args = bootstraps(broker)[0]
    assert comparable(ours("kafka-broker-api-versions.sh", *args)) == comparable(tools.ok("kafka-broker-api-versions", *args))


def test_cluster(broker, tools):
    for bootstrap in bootstraps(broker):
        for action in ["cluster-id", "list-endpoints"]:
            assert ours("kafka-cluster", action, *bootstrap) == tools.ok("kafka-cluster", action, *bootstrap)
    assert "BROKER_ID_NOT_REGISTERED" in ours("kafka-cluster", "unregister", *bootstraps(broker)[0], "--id", "77", status=1)


def test_metadata_quorum(broker, tools):
    def comparable(out):
        # Offsets and times advance between the two calls.
        return re.sub(r"(?<=\s)\d{2,} *", "N", out)

    for bootstrap in bootstraps(broker):
        for report in ["--status", "--replication"]:
            args = *bootstrap, "describe", report
            assert comparable(ours("kafka-metadata-quorum", *args)) == comparable(tools.ok("kafka-metadata-quorum", *args))


def test_console_producer_and_consumer(broker, topic, tools):
    t = topic()
    at = *bootstraps(broker)[0], "--topic", t
    reader = properties("--reader-property", "parse.key=true key.separator=: parse.headers=true null.marker=NIL ignore.error=true")
    stdin = "a:1,b:NIL\tk:v:w\nNIL\tNIL:NIL\nno key é\nbare\t:\n".encode()
    tools.ok("kafka-console-producer", *at, *reader, stdin=stdin)
    ours("kafka-console-producer", *at, *reader, "--compression-codec", stdin=stdin)
    everything = "print.timestamp=true print.partition=true print.offset=true print.headers=true print.key=true null.literal=- key.separator=|"
    for formatter in ["", everything]:
        args = *at, "--partition", "0", "--offset", "earliest", "--max-messages", "8", *properties("--formatter-property", formatter)
        out = ours("kafka-console-consumer", *args).splitlines()
        assert out == tools.ok("kafka-console-consumer", *args).splitlines()[:8]
    records = [line.split("|", 3)[3] for line in out]
    assert records[:4] == records[4:]


@pytest.mark.exclusive("the consumer waits only 100 ms for a record")
def test_console_consumer_with_a_pattern_and_a_group(broker, topic):
    t, at = topic(), bootstraps(broker)[0]
    ours("kafka-console-producer", *at, "--topic", t, stdin=b"a\nb\nc\n")
    args = *at, "--include", t[:-1] + ".", "--group", t, "--from-beginning"
    assert ours("kafka-console-consumer", *args, "--max-messages", "2") == "a\nb\n"
    assert ours("kafka-console-consumer", *args, "--timeout-ms", "100") == "c\n"
    assert committed(broker, t) == {0: 3}


def test_unsupported_flags_and_properties_are_named(broker):
    at = *bootstraps(broker)[0], "--topic", "t"
    assert "--line-reader" in ours("kafka-console-producer", *at, "--line-reader", "x", status=1)
    assert "print.epoch" in ours("kafka-console-consumer", *at, "--property", "print.epoch=true", status=1)
