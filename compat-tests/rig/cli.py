"""Runs ottla's command line against a node or a cluster, for the tests that move replicas."""
import contextlib
import json
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import places
from .broker import Broker
from .cluster import Cluster
from .wait import until

Server = Broker | Cluster
# These records take several fetches, so at `--throttle 1` their move stays in progress.
LARGE = ("x" * 100_000 + "\n") * 120


def command(server: Server, line: str) -> list[str]:
    return [str(places.OTTLA), *line.split(), "-b", server.bootstrap]


def run(words: list[str], stdin: str = "", status: int = 0) -> subprocess.CompletedProcess[str]:
    """The first word selects the tool, as the name of a link does."""
    done = subprocess.run(words, executable=places.OTTLA, input=stdin, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == status, done
    return done


def cli(server: Server, line: str, stdin: str = "", status: int = 0) -> subprocess.CompletedProcess[str]:
    return run(command(server, line), stdin, status)


def result(server: Server, line: str) -> Any:
    return json.loads(cli(server, line + " --json").stdout)


def partitions(server: Server, topic: str) -> Any:
    return result(server, f"topics describe {topic}")["topics"][0]["partitions"]


def replicas(server: Server, topic: str) -> list[list[int]]:
    return [it["replicas"] for it in partitions(server, topic)]


def online(server: Server) -> list[int]:
    return [it["id"] for it in result(server, "cluster describe")["brokers"] if not it["fenced"]]


def reassignments(server: Server) -> Any:
    return result(server, "reassign list")["reassignments"]


class Background:
    """A running command. Its standard output and standard error go to one file."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process, self.log = process, log

    def output(self) -> str:
        return self.log.read_text()

    def until_printed(self, text: str) -> None:
        until(f"the command prints {text!r}", lambda: self.process.poll() is not None or text in self.output())
        assert text in self.output(), self.output()

    def finish(self, status: int = 0, after: signal.Signals | None = None) -> str:
        if after:
            assert self.process.poll() is None, self.output()
            self.process.send_signal(after)
        until("the command exits", lambda: self.process.poll() is not None, 120)
        assert self.process.returncode == status, self.output()
        return self.output()


@contextlib.contextmanager
def moving(server: Server, line: str, launcher: str = "env --default-signal=HUP") -> Iterator[Background]:
    """Starts a command, and waits until a reassignment is in progress. It does not inherit an ignored SIGHUP from the test run."""
    words = [*launcher.split(), *command(server, line)]
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
        try:
            started = Background(process, Path(log.name))
            until("a move starts", lambda: process.poll() is not None or reassignments(server))
            assert process.poll() is None, started.output()
            yield started
        finally:
            process.kill()
