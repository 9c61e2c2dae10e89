"""The guarantees of a parallel run, checked on a small suite with this directory's configuration."""
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
SUITE = """
import pytest
from rig.broker import ports

def record(*words):
    with open("events", "a") as events:
        events.write(" ".join(map(str, words)) + "\\n")

@pytest.fixture(scope="session")
def background(worker_id):
    yield
    record("teardown", worker_id)

@pytest.mark.exclusive("an example")
def test_alone(worker_id):
    record("exclusive", worker_id)

@pytest.mark.parametrize("number", range(4))
def test_ordinary(background, worker_id, number):
    record(__name__, worker_id, *ports())
"""


def test_files_stay_together_ports_are_disjoint_and_exclusive_tests_run_alone(tmp_path):
    for file in ("test_a.py", "test_b.py"):
        (tmp_path / file).write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-c", HERE / "pytest.ini", "-p", "conftest", "--rootdir=.", "--basetemp=temp", "-n", "2", "."]
    environment = os.environ | {"PYTHONPATH": str(HERE), "OTTLA_COMPAT_PORTS": "1-4"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, done.stdout + done.stderr

    events = [tuple(line.split()) for line in (tmp_path / "events").read_text().splitlines()]
    assert sorted(event[1:] for event in set(events) if event[0].startswith("test_")) == [("gw0", "1", "2"), ("gw1", "3", "4")]
    last = events[-1][1]
    assert events[-3:] == [("exclusive", last), ("exclusive", last), ("teardown", last)]
