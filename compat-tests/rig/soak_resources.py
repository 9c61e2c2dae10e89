"""Samples what the nodes of a soak use, and judges whether that is level over the second half of the run.

A restart resets a node's memory, descriptors and threads, and a wipe resets its files. The report therefore gives the ages of the processes.
"""
import collections
import contextlib
import os
import pathlib
import re
import statistics
import time
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from .broker import Broker
from .soak_workloads import TIERED_RETENTION_SECONDS, log_dirs

AGE, MEMORY, DESCRIPTORS, THREADS, FILES = "process age in seconds", "anonymous MiB", "descriptors", "threads", "files"
SEGMENT_DESCRIPTORS, SEGMENT_FILES, OBJECTS = "main topic's descriptors", "main topic's segment files", "objects"
# How far the median of the fourth quarter may exceed that of the third. Each limit is what a node can gain without a leak.
ALLOWED_GROWTH = {
    # Buffers come in huge pages of 2 MiB, and the allocator keeps freed ones: eight of them.
    MEMORY: 16,
    # A node that becomes a leader or a coordinator gains a connection from each of about a dozen clients, and from each other node.
    DESCRIPTORS: 16,
    # Under load, the pool for blocking calls keeps the threads of its largest burst: one for each partition that the producers write to.
    THREADS: 14,
    # One more segment of five files in each of the four partitions that roll by time.
    FILES: 20,
    # The store holds about 30 segments of three objects for each of two partitions. A fault delays rolls and deletions by up to a fifth of that.
    OBJECTS: 36,
}
# The store fills until retention begins, which must be over well before the second half.
VERDICT_SECONDS = 4 * TIERED_RETENTION_SECONDS
MIN_SAMPLES_PER_QUARTER = 5


class Sample(NamedTuple):
    seconds: float
    source: str
    figures: dict[str, float]


def files_in(directories: Iterable[pathlib.Path]) -> set[str]:
    """Unlike `Path.rglob`, `os.walk` tolerates a directory that is deleted meanwhile."""
    return {os.path.join(parent, name) for directory in directories for parent, _, names in os.walk(directory.resolve()) for name in names}


def segment_files(files: set[str], topic: str) -> set[str]:
    """The files of a topic's live segments. Any other file in its directories, such as a snapshot without a segment, could be a leak."""
    pattern = re.compile(rf"(.*/{re.escape(topic)}-\d+/\d+)\.(log|index|timeindex|txnindex|snapshot)")
    return {file for file in files if (match := pattern.fullmatch(file)) and f"{match[1]}.log" in files}


def measure(pid: int, directories: Iterable[pathlib.Path], growing_topic: str) -> dict[str, float]:
    """The figures of one process. The segments of `growing_topic`, which has no retention, are counted apart."""
    process = pathlib.Path(f"/proc/{pid}")
    status = {name: value.split() for name, _, value in (line.partition(":") for line in (process / "status").read_text().splitlines())}
    started = int((process / "stat").read_text().rpartition(")")[2].split()[19]) / os.sysconf("SC_CLK_TCK")
    targets = []
    for descriptor in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(descriptor))
    files = files_in(directories)
    segments = segment_files(files, growing_topic)
    open_segments = sum(target in segments for target in targets)
    return {AGE: time.clock_gettime(time.CLOCK_BOOTTIME) - started, MEMORY: (int(status["RssAnon"][0]) + int(status["VmSwap"][0])) / 1024,
            THREADS: int(status["Threads"][0]), DESCRIPTORS: len(targets) - open_segments, FILES: len(files) - len(segments),
            SEGMENT_DESCRIPTORS: open_segments, SEGMENT_FILES: len(segments)}


def sample(seconds: float, nodes: Sequence[Broker], growing_topic: str, store: pathlib.Path) -> list[Sample]:
    for node in nodes:
        assert node.alive(), f"{node.name} exited with {node.process.returncode} between faults:\n{node.tail()}"
    return [*(Sample(seconds, node.name, measure(node.process.pid, log_dirs(node), growing_topic)) for node in nodes),
            Sample(seconds, "store", {OBJECTS: len(files_in([store]))})]


def judge(samples: Sequence[Sample], seconds: float) -> tuple[list[str], list[str]]:
    """Returns the lines of the report on a run of so many seconds, and what is wrong."""
    series: dict[tuple[str, str], list[list[float]]] = collections.defaultdict(lambda: [[], [], [], []])
    for one in samples:
        for figure, value in one.figures.items():
            series[one.source, figure][min(3, int(4 * one.seconds / seconds))].append(value)
    lines = ["resources between faults, as median (maximum) by quarter of the run:"]
    for (source, figure), quarters in series.items():
        cells = [f"{statistics.median(values):.0f} ({max(values):.0f})" if values else "-" for values in quarters]
        lines.append(f"  {source:8}{figure:28}" + "".join(f"{cell:>14}" for cell in cells))
    if seconds < VERDICT_SECONDS:
        return [*lines, f"no verdict on resources: that takes a run of {VERDICT_SECONDS // 60} minutes"], []
    if not series or any(len(values) < MIN_SAMPLES_PER_QUARTER for quarters in series.values() for values in quarters[2:]):
        return lines, ["the second half has too few samples of resources for a verdict"]
    wrong = []
    for (source, figure), quarters in series.items():
        third, fourth = statistics.median(quarters[2]), statistics.median(quarters[3])
        if figure in ALLOWED_GROWTH and fourth - third > ALLOWED_GROWTH[figure]:
            wrong.append(f"{source}: {figure} grew from {third:.0f} to {fourth:.0f} in the second half, by more than {ALLOWED_GROWTH[figure]}")
    lines.append(f"resources are {'NOT level' if wrong else 'level'} over the second half")
    for (source, figure), quarters in series.items():
        if figure == AGE and min(quarters[3]) < seconds / 4:
            lines.append(f"  {source} restarted in the second half, which hides a slow leak of memory, descriptors or threads: "
                         f"its oldest process there was {max(quarters[2] + quarters[3]):.0f} s old")
    return lines, wrong
