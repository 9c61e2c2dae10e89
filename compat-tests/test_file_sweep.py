"""Each kind of file of a stopped node is removed, emptied, made unreadable or replaced by an older copy.

The node must serve every record again, or exit or take the partition offline and name the file. No other copy may be lost. The kinds come
from a real directory. A run draws a few combinations from OTTLA_COMPAT_FILES_SEED; OTTLA_COMPAT_FILES=REGEX runs all that match instead.
"""
import os
import random
import re
import shutil
import struct
import subprocess
import time
from pathlib import Path

import pytest
from confluent_kafka import Producer

from rig import places, seeds, wire
from rig.admin import create_topics
from rig.broker import READY
from rig.cluster import Cluster
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka recreates most of these files")

TOPIC, LOG, METADATA = "orders", "orders-0", "__cluster_metadata-0"
VALUE = re.compile(rb"<value \d+>")
MINUTE = 60_000
OFFSET_OUT_OF_RANGE, ELECT_LEADERS = 1, 43
PROPERTIES = {"replica.high.watermark.checkpoint.interval.ms": 100, "transaction.state.log.num.partitions": 1,
              "metadata.log.max.record.bytes.between.snapshots": 3000, "metadata.max.retention.bytes": 0}
# Without its capabilities, root is subject to file modes.
UNPRIVILEGED = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
# The losses that docs/architecture/missing-files.md lists as undetected.
UNDETECTED = re.compile(rf"^1 \w+ older {METADATA}$")
ALWAYS = re.compile(rf"^1 crash removed {METADATA}/quorum-state|^1 graceful emptied ({METADATA}/N.log|{LOG}/N.txnindex) last|"
                    rf"^1 graceful unreadable ({LOG}|.lock)$|^3 graceful removed {LOG}$")
DRAWN = {1: 12, 3: 2}


def copy(source, target):
    shutil.copytree(source, target, dirs_exist_ok=True)


def remove(path):
    if path.is_dir():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def apply_fault(fault, path, older):
    if fault == "unreadable":
        path.chmod(0)
        return
    is_dir = path.is_dir()
    remove(path)
    if fault == "emptied":
        (path.mkdir if is_dir else path.touch)()
    elif fault == "older":
        (copy if older.is_dir() else shutil.copy)(older, path)


def kinds(root):
    """Maps each kind of file or directory to a path. Numbered files count as first, middle and last."""
    groups = {}
    for path in sorted(path.relative_to(root) for path in root.rglob("*")):
        name = re.sub(r"\d{10,}|(?<=[a-z]-)\d+$|(?<=registered-in-).*", "N", path.name) if len(path.parts) > 1 else path.name
        groups.setdefault(path.parent / name, []).append(path)
    found = {}
    for kind, paths in groups.items():
        is_other_log = kind.parts[0] not in (LOG, METADATA) and (root / kind.parts[0]).is_dir()
        if is_other_log and Path(LOG, *kind.parts[1:]) in groups:
            continue
        positions = {len(paths) // 2: " middle", 0: " first", len(paths) - 1: " last" if kind.name.startswith("N") else ""}
        found |= {f"{kind}{position}": paths[index] for index, position in positions.items()}
    return found


def values_in(directory, pattern):
    return {value for path in directory.glob(pattern) for value in VALUE.findall(path.read_bytes())}


def append(node, value, timestamp=None):
    """Returns the record's offset, or None if the node does not accept it."""
    response = wire.ask_any([node], wire.produce(1, TOPIC, wire.values_batch([value], timestamp=timestamp), timeout_ms=2000))
    error, offset = wire.produce_answer(response) if response else (-1, None)
    return None if error else offset


def read_committed(node, end):
    """Returns the values and the first offsets of the aborted transactions below `end`, or None if the node does not serve them."""
    offset, values, aborted = 0, [], set()
    while offset < end:
        request = (wire.header(wire.FETCH, 4, 1) + struct.pack(">iiiibi", -1, 200, 1, 1 << 20, 1, 1) + wire.string(TOPIC)
                   + struct.pack(">iiqi", 1, 0, offset, 1 << 20))
        response = wire.ask_any([node], request)
        if not response:
            return None
        at = 22 + len(TOPIC)
        error, _, _, count = struct.unpack_from(">hqqi", response, at)
        assert error != OFFSET_OUT_OF_RANGE, f"offset {offset} is gone"
        aborted |= {struct.unpack_from(">q", response, at + 30 + 16 * index)[0] for index in range(count)}
        records = response[at + 26 + 16 * max(count, 0):]
        if error or not records:
            return None
        values += VALUE.findall(records)
        while records:
            base, length, last_delta = struct.unpack_from(">qi11xi", records)
            offset, records = base + last_delta + 1, records[12 + length:]
    return values, aborted


class Sweep:
    """A cluster with copies of its directories: after a crash, after a graceful shutdown, and from before its last restart."""

    def __init__(self, cluster):
        self.cluster, self.node, self.count = cluster, cluster.node(1), 0
        for node in cluster.nodes:
            node.inside = UNPRIVILEGED
        cluster.start()
        replicas = [list(range(1, len(cluster.nodes) + 1))]
        create_topics(cluster, TOPIC, assignment=replicas, config={"segment.ms": str(30 * MINUTE)})
        for age in (120, 120, 60, 60):
            self.write(age)
        self.write_last_segment()
        self.take_metadata_snapshot("older")
        self.save("older", "older")
        cluster.start()
        self.write_last_segment()
        self.take_metadata_snapshot("newer")
        create_topics(cluster, "newest", assignment=replicas)
        self.end = self.write() + 1
        self.expected = until("the records are readable", lambda: read_committed(self.node, self.end))
        assert (len(set(self.expected[0])), len(self.expected[1])) == (self.count, 2)
        self.save("crash", "graceful")

    def elect(self):
        """Requests a preferred leader election, which makes node 1 the leader once it is in the ISR."""
        wire.ask_any(self.cluster.nodes, wire.header(ELECT_LEADERS, 0, 1) + struct.pack(">ii", -1, 2000))

    def next_value(self):
        self.count += 1
        return b"<value %d>" % self.count

    def write(self, age_minutes=0):
        value, timestamp = self.next_value(), int(time.time() * 1000) - age_minutes * MINUTE

        def appended():
            self.elect()
            offset = append(self.node, value, timestamp)
            return offset is not None and [offset]

        return until("node 1 accepts a record", appended)[0]

    def write_last_segment(self):
        self.cluster.until_in_sync(TOPIC)
        self.write()
        producer = Producer({"bootstrap.servers": self.cluster.bootstrap, "transactional.id": "sweep", "log_level": 0})
        producer.list_topics(TOPIC, 60)
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(TOPIC, self.next_value(), partition=0)
        assert producer.flush(60) == 0
        producer.abort_transaction(60)
        end = self.write() + 1
        until("the transaction has ended", lambda: read_committed(self.node, end))

    def take_metadata_snapshot(self, name):
        directory = self.node.data / METADATA
        before = set(directory.glob("*.log"))
        padding = {"leader.replication.throttled.replicas": ",".join(f"0:{broker}" for broker in range(700))}
        create_topics(self.cluster, name, config=padding)
        start = directory / "ottla-log-start"
        until("a snapshot has the new topic", lambda: start.exists() and (len(self.cluster.nodes) > 1 or set(directory.glob("*.log")) != before))

    def save(self, crashed, stopped):
        for node in self.cluster.nodes:
            node.pause()
        for node in self.cluster.nodes:
            copy(node.data, node.dir / crashed)
        for node in self.cluster.nodes:
            node.resume()
        # Node 1 stops last, so it is the replica that the others follow after the next start.
        for node in reversed(self.cluster.nodes):
            assert node.stop()[0] == 0
            if crashed == stopped:
                remove(node.dir / stopped / METADATA)
            copy(node.data, node.dir / stopped)

    def combinations(self):
        older = self.node.dir / "older"
        older_kinds = kinds(older)
        for state in ("graceful", "crash"):
            current = kinds(self.node.dir / state)
            for kind, path in (older_kinds | current).items():
                faults = ["removed", "emptied", "unreadable"] if kind in current else []
                source = path if (older / path).exists() else older_kinds.get(kind)
                for fault in faults + (["older"] if source else []):
                    yield f"{len(self.cluster.nodes)} {state} {fault} {kind}", (state, fault, path, source)

    def restore(self, state):
        for node in self.cluster.nodes:
            remove(node.data)
            copy(node.dir / state, node.data)

    def outcome(self, path):
        """Returns how node 1 has dealt with the fault at `path`, or None if it has not yet."""
        is_alive, log = self.node.alive(), self.node.since_start()
        # A missing file with an offset in its name can only be named by its directory or its suffix.
        names = [path.name, *([f"/{path.parent}"] if path.name[0].isdigit() else [])]
        is_named = any(name in line for line in log.splitlines() if " INFO " not in line for name in names)
        if not is_alive:
            assert is_named and "panicked" not in log, "the node exited without naming the file"
            return "exited"
        if READY not in log:
            return None
        self.elect()
        offset = append(self.node, b"probe")
        if offset is not None:
            assert offset >= self.end, f"offset {offset} is used twice"
            if records := read_committed(self.node, offset + 1):
                assert records == self.expected
                assert "newest" in self.cluster.metadata(nodes=[self.node]).topics
                return "recovered" if self.cluster.in_sync(TOPIC) else None
        is_offline = is_named and re.search(r"ERROR.*(offline|corrupt)", log)
        # While another replica leads, node 1 has to recover.
        return "offline" if is_offline and (len(self.cluster.nodes) == 1 or self.cluster.leader(TOPIC) is None) else None

    def run(self, state, fault, path, source):
        self.restore(state)
        target, others = self.node.data / path, self.cluster.others(self.node)
        if fault == "older":
            remove(target)
            target = self.node.data / source
        apply_fault(fault, target, source and self.node.dir / "older" / source)
        left = set(self.expected[0]) if fault == "unreadable" else values_in(self.node.data, "*/*.log")
        try:
            # Node 2 is eligible too, so it starts late and node 1 is elected. A controller that has lost state needs every voter.
            late = others[:1] if state == "graceful" and path.parts[0] != METADATA else []
            for node in self.cluster.nodes:
                if node not in late:
                    node.launch()
            for node in late:
                until("node 1 is ready or has exited", lambda: not self.node.alive() or READY in self.node.since_start())
                node.launch()
            until("the other nodes are ready", lambda: all(READY in node.since_start() for node in others))
            outcome = until("the node recovers or names the file", lambda: self.outcome(path))
            if not others:
                # The first start must neither corrupt the directory nor forget the loss.
                self.node.kill()
                self.node.launch()
                again = until("the second start recovers or names the file", lambda: self.outcome(path))
                assert outcome != "recovered" or again == "recovered" or fault == "unreadable"
            assert all(node.alive() for node in others)
        finally:
            self.cluster.kill()
            if fault == "unreadable":
                subprocess.run(["chmod", "-R", "u+rwX", self.node.data], check=True)
        for node in others:
            assert values_in(node.data, f"{LOG}/*.log") == set(self.expected[0]), f"{node.name} has lost records"
        assert others or values_in(self.node.data, "*/*.log") >= left, "the node has deleted records"
        return outcome


def check_repair(sweep):
    """`ottla repair` continues after the offsets of a missing log or segment, and after lost metadata records."""
    node, files = sweep.node, kinds(sweep.node.dir / "graceful")
    for kind, options in [(LOG, ["-p", LOG]), (f"{LOG}/N.log first", []), (f"{METADATA}/N.log last", ["--sole-controller"])]:
        assert sweep.run("graceful", "removed", files[kind], None) != "recovered"
        subprocess.run([places.OTTLA, "repair", "--config", node.config, "--write", *options], check=True)
        node.start()
        assert sweep.write() >= sweep.end
        until("the repaired log is readable", lambda: read_committed(node, sweep.end))
        node.kill()


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_node_recovers_or_names_the_file(ends, nodes):
    sweep = Sweep(ends(Cluster(f"file-sweep-{nodes}", nodes, PROPERTIES)))
    combinations = {name: arguments for name, arguments in sweep.combinations() if not UNDETECTED.search(name)}
    if pattern := os.environ.get("OTTLA_COMPAT_FILES"):
        names = [name for name in combinations if re.search(pattern, name)]
    else:
        seeded = random.Random(os.environ.get("OTTLA_COMPAT_FILES_SEED", str(seeds.derive(1))))
        names = [*filter(ALWAYS.search, combinations), *seeded.sample(sorted(combinations), DRAWN[nodes])]
    failures = []
    for name in names:
        try:
            print(f"{name}: {sweep.run(*combinations[name])}", flush=True)
        except AssertionError as error:
            failures.append(name)
            print(f"{name}: FAILED: {error}\n{sweep.node.tail(8)}", flush=True)
    assert not failures
    if nodes == 1:
        check_repair(sweep)
