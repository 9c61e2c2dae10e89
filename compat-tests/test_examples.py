"""Runs the client programs in examples/."""
import subprocess
import sys

import pytest

from rig import places
from rig.admin import committed
from rig.broker import kafka_command
from rig.process import DIES_WITH_US


@pytest.mark.parametrize(("file", "group"), [
    ("kafka_python.py", "kafka-python-example"),
    ("librdkafka.py", "librdkafka-example"),
    pytest.param("JavaClient.java", "java-example", marks=pytest.mark.java),
])
def test_an_example_consumes_what_it_produced(new_broker, file, group):
    broker, path = new_broker("example"), places.PACKAGE / "examples" / file
    program = kafka_command("-Xmx256M", path) if path.suffix == ".java" else [sys.executable, path]
    done = subprocess.run([*DIES_WITH_US, *program, broker.bootstrap], capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == ["offset 0: order-1 = apples", "offset 1: order-2 = bread", "offset 2: order-3 = cheese"]
    assert committed(broker, group) == {0: 3}
