"""Half a minute of the soak (soak.py) with one node, and a minute with three; `cargo dev soak` is the long one."""
import concurrent.futures
import os
import pathlib
import struct
import subprocess
import sys

import pytest

import soak
from rig import faults, seeds, switch, wire
from rig.broker import free_port
from rig.process import DIES_WITH_US


def soak_of(nodes, setting, usual):
    program = pathlib.Path(__file__).with_name("soak.py")
    minutes, kills = os.environ.get(setting, usual).split(",")
    # For clients and for controllers. Each soak looks for free ports itself, and two could find the same.
    count = 2 * nodes
    first = free_port(count)
    return subprocess.run([*DIES_WITH_US, sys.executable, program, "--minutes", minutes, "--kills", kills, "--seed", str(seeds.derive(1)), "--nodes", str(nodes)],
                          env={**os.environ, "OTTLA_COMPAT_PORTS": f"{first}-{first + count - 1}"}, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=1800)


@pytest.fixture(scope="module")
def soaks():
    """Both at once, by their number of nodes: their clients are paced, and leave most of a machine to others."""
    with concurrent.futures.ThreadPoolExecutor(2) as threads:
        yield {1: threads.submit(soak_of, 1, "OTTLA_COMPAT_SOAK", "0.5,2"), 3: threads.submit(soak_of, 3, "OTTLA_COMPAT_CLUSTER_SOAK", "1,5")}


@pytest.mark.parametrize("nodes", [1, 3])
def test_some_faults(nodes, soaks):
    done = soaks[nodes].result()
    # The summary of a run shows only the first line of this message.
    findings = " ".join(done.stdout.partition("WRONG: ")[2].split())
    assert done.returncode == 0, f"exit code {done.returncode}: {findings[:2000]}\n{done.stdout}"
    assert nodes == 1 or "seconds to replace a killed leader" in done.stdout, done.stdout
    print(done.stdout)


class Journalled:
    """What a client of the soak knows, made up."""

    def __init__(self, name, sent, gave_up=()):
        self.name, self.sent, self.gave_up = name, sent, list(gave_up)


def test_the_checker_finds_what_is_wrong():
    good = [[("a", 0), ("b", 0), ("a", 2)], [("a", 1), ("a", 3)]]
    a = Journalled("a", {0: (0, 0), 1: (1, 0), 2: (0, 2)})
    assert soak.check_log([a], good) == []
    assert "not where they were" in soak.check_log([Journalled("a", {9: (0, 3)})], good)[0]
    assert "not where they were" in soak.check_log([Journalled("a", {0: (1, 0)})], good)[0]
    assert any("twice" in w for w in soak.check_log([a], [good[0] + [("a", 3)], good[1]]))
    assert any("stands after" in w for w in soak.check_log([a], [good[0] + [("a", 1)], []]))
    assert "gave up" in soak.check_log([Journalled("a", {}, [(5, "timed out")])], good)[0]


def test_a_flipped_bit_is_covered_by_the_checksum_of_its_batch(tmp_path):
    batch = wire.values_batch([b"value"] * 3)
    original = b"".join(struct.pack(">q", 3 * n) + batch[8:] for n in range(6))
    for seed in range(20):
        (tmp_path / "0.log").write_bytes(original)
        segment, offset, corrupted = faults.flip_bit(tmp_path, seeds.generator(seed))
        [at] = [at for at, (old, new) in enumerate(zip(original, segment.read_bytes(), strict=True)) if old != new]
        assert (at // len(batch) * 3, at % len(batch) >= faults.CHECKSUMMED_FROM) == (offset, True)
        assert corrupted in segment.read_bytes() and corrupted not in original


def test_the_switch_finds_the_ports_of_tcp_packets_only():
    def frame(protocol):
        return bytes(12) + b"\x08\0" + b"\x45" + bytes(8) + bytes([protocol]) + bytes(10) + struct.pack(">HH", 40000, 9093)

    assert switch.tcp_ports(frame(6)) == (40000, 9093)
    assert switch.tcp_ports(frame(17)) == ()
