"""Work queues: docs/guides/queues.md with its two workers, and redelivery to one group with three clients."""
import os
import re
import subprocess
import sys
import time
from contextlib import contextmanager

import pytest

from rig import places
from rig.broker import kafka_command
from rig.cli import cli, partitions
from rig.cluster import Cluster
from rig.process import DIES_WITH_US
from rig.runbook import DOCS
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no back-off and no replay")

GUIDE = (DOCS / "guides" / "queues.md").read_text()
CREATE, WATCH, REPLAY = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)


def shell(server, directory, script):
    done = subprocess.run(["bash", "-ec", f'ottla() {{ {places.OTTLA} "$@" -b {server.bootstrap}; }}\n{script}'], cwd=directory,
                          env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, timeout=180, check=False)
    assert done.returncode == 0, done
    return done.stdout + done.stderr


@contextmanager
def running(command, directory):
    """Yields a function that returns the lines printed so far."""
    output = directory / "worker.out"
    with open(output, "a") as file:
        process = subprocess.Popen([*DIES_WITH_US, *map(str, command)], cwd=directory, stdout=file)

    def lines():
        assert process.poll() is None, "the worker has exited"
        return output.read_text().split("\n")[:-1]

    try:
        yield lines
        process.terminate()
        process.wait(60)
    finally:
        process.kill()
        process.wait()


def worker(language, server, directory):
    [source] = re.findall(f"```{language}\n(.*?)```", GUIDE, re.DOTALL)
    path = directory / {"java": "Worker.java", "python": "worker.py"}[language]
    path.write_text(source)
    program = kafka_command("-Xmx256M", path) if language == "java" else [sys.executable, path]
    return running([*program, server.bootstrap], directory)


def values(server, topic):
    return cli(server, f"consume {topic} --until-end").stdout.splitlines()


@pytest.mark.parametrize("language", [pytest.param("java", marks=pytest.mark.java), "python"])
def test_the_guide_retries_with_back_off_and_replays_to_its_group_alone(new_broker, tmp_path, language):
    broker = new_broker("queue")
    shell(broker, tmp_path, CREATE)
    started = time.monotonic()
    with worker(language, broker, tmp_path) as lines:
        until("two jobs are dead letters", lambda: lines() and sorted(values(broker, "dlq.jobs")) == ["corrupt 3", "upload 4"], seconds=120)
        assert time.monotonic() - started >= 1 + 2 + 4
        uploads = [f"upload 4, attempt {n}: release" for n in (1, 2, 3, 4)]
        first = ["corrupt 3, attempt 1: reject", "resize 1, attempt 1: accept", "resize 2, attempt 1: accept", *uploads]
        assert sorted(lines()) == first
        assert "dlq.jobs" in shell(broker, tmp_path, WATCH)

        shell(broker, tmp_path, REPLAY)
        until("both jobs come again", lambda: len(lines()) >= len(first) + 2)
        assert sorted(lines()[len(first):]) == ["corrupt 3, attempt 1: reject", "upload 4, attempt 1: accept"]
    assert len(values(broker, "jobs")) == 4
    assert "Empty" in cli(broker, "groups describe workers").stdout, "the worker leaves its group on SIGTERM"


def create_queue(server, options=""):
    cli(server, f"topics create q {options}")
    cli(server, "topics create dlq.q --config errors.deadletterqueue.group.enable=true")
    cli(server, "configs set --group q share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.q")
    cli(server, "produce q", "a\nb\nc\n")


@pytest.mark.go
def test_franz_go_accepts_an_offset_that_it_has_settled(new_broker, tmp_path):
    broker = new_broker("queue-go")
    create_queue(broker)
    with running([places.GO_CLIENT, broker.bootstrap, "q", "franz-share"], tmp_path) as lines:
        until("the rejected record is a dead letter", lambda: lines() and values(broker, "dlq.q"))
        cli(broker, "dead-letters replay dlq.q")
        until("it comes again", lambda: len(lines()) == 4)
        assert lines() == ["0 1", "1 1", "2 1", "1 1"]


def test_a_replay_survives_the_death_of_the_leader(tmp_path):
    cluster = Cluster("queue-failover", properties={"offsets.topic.num.partitions": 2, "share.coordinator.state.topic.num.partitions": 2,
                                                    "default.replication.factor": 3})
    try:
        cluster.start()
        shell(cluster, tmp_path, CREATE.replace("--partitions 3", "--partitions 1"))
        (tmp_path / "storage-is-up").touch()
        with worker("python", cluster, tmp_path) as lines:
            until("the corrupt job is a dead letter", lambda: lines() and values(cluster, "dlq.jobs") == ["corrupt 3"], seconds=120)
        cli(cluster, "dead-letters replay dlq.jobs")
        cluster.node(partitions(cluster, "jobs")[0]["leader"]).kill()
        cli(cluster, "produce jobs", "resize 5\n")
        taken = cli(cluster, "consume jobs --share -g workers --max-messages 2").stdout
        assert sorted(taken.splitlines()) == ["corrupt 3", "resize 5"]
    finally:
        cluster.end(keep=False)
