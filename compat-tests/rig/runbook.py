"""Follows a page of docs/runbooks on a cluster. Commands and log lines are taken from the page, so that a wrong page fails its test."""
import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import faults, places, wire
from .broker import READY, Broker
from .cluster import Cluster
from .diagnosis import until_diagnosed, until_shown
from .prometheus import enable_http
from .wait import until

DOCS = Path(__file__).resolve().parents[2] / "docs"
TOPIC, PARTITION = "orders", "orders-0"
# A record of this size has a segment to itself.
LARGE = 600_000
FINDINGS = re.findall(r"^\| `([A-Z_]+)` \| (problem|warning|info) \|", (DOCS / "reference/findings.md").read_text(), re.MULTILINE)
PROBLEMS = {code for code, severity in FINDINGS if severity == "problem"}
# These problems accompany many failures. Each of the others names a cause, so a wrong one misleads the operator.
EFFECTS = {"NODE_STARTING", "BROKERS_DOWN", "BROKERS_UNREACHABLE", "CONTROLLERS_LAGGING", "OFFLINE_PARTITIONS", "UNREADABLE_PARTITIONS",
           "UNDER_MIN_ISR", "UNDER_REPLICATED", "TRIAL_FAILED"}
CAUSES = PROBLEMS - EFFECTS


def quotes(text: str) -> list[str]:
    """The lines of code blocks and the inline code of Markdown, in order and without shell comments."""
    found = re.findall(r"```\w*\n(.*?)```|`([^`]+)`", text, re.DOTALL)
    lines = [line for block, span in found for line in block.strip().splitlines() or [span]]
    return [" ".join(line.partition(" # ")[0].split()) for line in lines]


class Page:
    def __init__(self, name: str) -> None:
        self.name, self.text = name, (DOCS / "runbooks" / f"{name}.md").read_text()
        symptom, steps = self.text.split("## Steps")
        self.quotes = quotes(symptom) + quotes(steps)
        self.commands = [it for it in quotes(steps) + quotes(symptom) if it.startswith(("ottla ", "cp ", "mv ", "tail ", "prlimit "))]

    def first(self, among: list[str], fragment: str) -> str:
        found = [it for it in among if fragment in it]
        assert found, f"{self.name}.md quotes nothing with {fragment!r}"
        return found[0]

    def log_pattern(self, fragment: str) -> str:
        """Matches the quoted log line that has `fragment`, with any numbers, paths and URLs."""
        parts = re.split(r"(s3://\S+|/data|…|\d+ partitions|\d+)", self.first(self.quotes, fragment))
        return ".*".join(map(re.escape, parts[::2])).removeprefix(".*")


class Runbook:
    """One page, a cluster with the partition orders-0, and the records that the partition must have."""

    def __init__(self, name: str, scratch: Path, ends: Callable[[Cluster], Cluster]) -> None:
        self.page, self.scratch, self.ends = Page(name), scratch, ends
        self.records: list[str] = []
        self.executed: list[str] = []
        self.written = 0
        # The pages' commands find only these programs, so none can depend on Java.
        self.bin = scratch / "bin"
        self.bin.mkdir()
        (self.bin / "ottla").symlink_to(places.OTTLA.resolve())
        for program in ("cp", "mv", "head", "tail", "prlimit"):
            (self.bin / program).symlink_to(str(shutil.which(program)))

    def configure(self, nodes: int = 2, controllers: int = 1, properties: Mapping[str, object] | None = None, disks: int = 0) -> list[Broker]:
        settings = {"min.insync.replicas": 1, "log.segment.bytes": 1 << 20, "log.retention.ms": -1, **(properties or {})}
        self.cluster = self.ends(Cluster(self.page.name, nodes, settings, controllers=controllers, disks=disks, megabytes=128))
        for node in self.cluster.nodes:
            enable_http(node)
        return list(self.cluster.nodes)

    def start(self, replicas: str, *config: str, records: int = 3, size: int = 200) -> None:
        self.cluster.start()
        self.ottla(f"topics create {TOPIC} --replica-assignment {replicas}" + "".join(f" -c {it}" for it in config))
        self.cluster.until_in_sync(TOPIC)
        self.write(records, size)

    def running(self) -> list[Broker]:
        return [node for node in self.cluster.nodes if node.alive() and READY in node.since_start()]

    def shell(self, line: str, cwd: Path, status: int | None = 0, stdin: str = "") -> str:
        env = {"PATH": str(self.bin), "OTTLA_BOOTSTRAP_SERVER": ",".join(node.bootstrap for node in self.running() or self.cluster.nodes)}
        done = subprocess.run(["/bin/sh", "-c", f"exec {line}"], cwd=cwd, env=env, input=stdin, capture_output=True, text=True, timeout=90)
        assert status in (None, done.returncode), f"`{line}` exited with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr}"
        return done.stdout

    def ottla(self, arguments: str, status: int | None = 0, stdin: str = "") -> str:
        """Runs a command that is not on the page."""
        return self.shell(f"ottla {arguments}", self.scratch, status, stdin)

    def command(self, fragment: str, values: Mapping[str, object] | None = None, page: str | None = None) -> str:
        """The first command that has `fragment`, with `values` for its placeholders. `page` names another page that the steps lead to."""
        source = Page(page) if page else self.page
        line = source.first(source.commands, fragment)
        self.executed.append(line)
        for placeholder, value in (values or {}).items():
            line, count = re.subn(rf"(?<![\w/-]){re.escape(placeholder)}(?![\w.])", shlex.quote(str(value)), line)
            assert count, f"`{line}` has no {placeholder}"
        return line

    def run(self, fragment: str, on: Broker | None = None, values: Mapping[str, object] | None = None, *,
            append: str = "", status: int | None = 0, page: str | None = None) -> str:
        """Runs a command of the page, beside the server.properties of `on`."""
        return self.shell(f"{self.command(fragment, values, page)} {append}", on.dir if on else self.scratch, status)

    def elect_unclean(self) -> None:
        self.run("--unclean", append="--yes", page="partition-offline")

    def write(self, count: int = 1, size: int = 200) -> None:
        """Writes each record in a batch of its own."""
        for _ in range(count):
            record = f"record-{self.written}".ljust(size, ".")
            self.ottla(f"produce {TOPIC} --key {self.written}", stdin=record + "\n")
            self.records.append(record)
            self.written += 1

    def fetch(self, node: Broker, offset: int) -> None:
        until(f"{node.name} leads", lambda: faults.log_end(node, TOPIC))
        wire.ask_any([node], wire.fetch(1, TOPIC, offset), 30)

    def move_away(self, path: Path) -> Path:
        return Path(shutil.move(path, self.scratch / f"{len(os.listdir(self.scratch))}-{path.name}"))

    def until_logged(self, node: Broker, fragment: str) -> None:
        pattern = self.page.log_pattern(fragment)
        until(f"{node.name} logs {pattern}", lambda: re.search(pattern, node.since_start()))

    def until_exited(self, node: Broker, fragment: str) -> None:
        """The node's last log line names the cause and this page, and so do the views of the other nodes."""
        until(f"{node.name} exits", lambda: not node.alive())
        assert node.process.returncode > 0 and re.search(self.page.log_pattern(fragment), node.tail(1)), node.tail(3)
        assert f"docs/runbooks/{self.page.name}.md" in node.tail(1), node.tail(1)
        for other in self.running():
            until_shown(other, "NODE_EXITED", re.escape(fragment), rf"{self.page.name}\.md")
        findings = json.loads(self.ottla("cluster health --json", status=1))["findings"]
        assert (findings[0]["code"], findings[0]["runbook"]) == ("NODE_EXITED", f"docs/runbooks/{self.page.name}.md"), findings

    def until_diagnosed(self, *codes: str, on: Broker | None = None) -> None:
        """Waits until the four views of every running node, or of one, have these codes and name no other cause."""
        self._until_views([on] if on else self.running(), codes, CAUSES - set(codes))

    def _until_views(self, nodes: list[Broker], codes: tuple[str, ...], without: set[str]) -> None:
        assert nodes
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: until_diagnosed(node, *codes, without=without), nodes))

    def until_healthy(self) -> None:
        self.cluster.until_in_sync(TOPIC, seconds=60)
        self._until_views(self.cluster.nodes, (), PROBLEMS | {"INCOMPLETE", "LIMITED_EVIDENCE", "STALE_METADATA"})

    def check_recovered(self) -> None:
        """The cluster is healthy, accepts a write, and has exactly the expected records."""
        self.until_healthy()
        self.write()
        found = self.ottla(f"consume {TOPIC} --until-end --read-committed").splitlines()
        assert found == self.records, [[it.rstrip(".")[:30] for it in records] for records in (found, self.records)]

    def finish(self) -> None:
        """Also checks that no command of the page was left out. The text may mention a command without all of its arguments."""
        self.check_recovered()
        missed = [it for it in self.page.commands if not any(set(it.split()) <= set(line.split()) for line in self.executed)]
        assert not missed, f"the test does not run {missed}"


def reconfigure(node: Broker, properties: Mapping[str, object]) -> None:
    node.properties |= properties
    node.write_config()


def segment(node: Broker, offset: int = 0, log: str = PARTITION) -> Path:
    return Path(node.data, log, f"{offset:020}.log")


def corrupt(file: Path, position: int = 100) -> None:
    with file.open("r+b") as out:
        out.seek(position)
        out.write(b"ZZZZ")
