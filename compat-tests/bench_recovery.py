"""Measures how long a cluster takes to recover from each fault, and compares every run with a bound.

The faults are those of the compatibility tests, which check correctness and record the time without asserting on it.
Nothing is retried. Run this on an otherwise idle machine, with `cargo dev bench-recovery`.
"""
import argparse
import pathlib
import statistics
import subprocess
import sys
import tempfile
from xml.etree import ElementTree

HERE = pathlib.Path(__file__).resolve().parent
# The name under which a test records its time with pytest's `record_property`.
PROPERTY = "recovery_seconds"

BOUND_SECONDS = {
    "test_cluster.py::test_a_killed_leader_is_replaced_and_nothing_is_lost": 1.0,
    "test_cluster.py::test_a_paused_leader_does_not_acknowledge_what_it_may_not": 3.0,
    "test_cluster.py::test_all_are_killed_at_once_and_come_back": 2.0,
    "test_cluster.py::test_producers_go_on_while_the_only_controller_is_restarted": 2.0,
    "test_faults_network.py::test_a_leader_that_is_cut_off_from_the_nodes_answers_its_clients_no_more": 3.0,
    "test_faults_disk.py::test_others_take_over_while_a_disk_is_full[leader]": 3.0,
    "test_faults_disk.py::test_others_take_over_while_a_disk_is_full[follower]": 3.0,
    "test_faults_disk.py::test_others_take_over_when_one_of_two_disks_fails": 3.0,
}


def measure(test: str) -> float | None:
    """Runs one test and returns the time that it recorded, or None if it was skipped."""
    with tempfile.NamedTemporaryFile(suffix=".xml") as report:
        command = [sys.executable, "-m", "pytest", f"{HERE}/{test}", f"--junitxml={report.name}", "-o", "junit_family=xunit1"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            sys.exit(f"{test} failed:\n{done.stdout}{done.stderr}")
        results = ElementTree.parse(report.name)
    if results.find(".//skipped") is not None:
        return None
    recorded = results.find(f".//property[@name='{PROPERTY}']")
    if recorded is None:
        sys.exit(f"{test} recorded no {PROPERTY}")
    return float(recorded.attrib["value"])


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="how often each fault is injected")
    parser.add_argument("only", nargs="?", default="", help="only the tests whose name contains this text")
    args = parser.parse_args(arguments)
    chosen = {test: bound for test, bound in BOUND_SECONDS.items() if args.only in test}
    if not chosen or args.runs < 1:
        parser.error("nothing to measure: no test has such a name, or --runs is below 1")
    print(f"{'median':>8}{'max':>8}{'bound':>8}  seconds")
    missed = 0
    for test, bound in chosen.items():
        times = [seconds for _ in range(args.runs) if (seconds := measure(test)) is not None]
        if not times:
            print(f"{'skipped':>16}{bound:8.2f}  {test}", flush=True)
            continue
        is_missed = max(times) >= bound
        missed += is_missed
        print(f"{statistics.median(times):8.2f}{max(times):8.2f}{bound:8.2f}  {test}{'  TOO SLOW' if is_missed else ''}", flush=True)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
