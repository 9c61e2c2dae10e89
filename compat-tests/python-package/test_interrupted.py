"""Waits until packages_python.py interrupts or kills the runner."""
import os
import signal
from pathlib import Path

import pytest


@pytest.mark.kafka(topics=["orders"])
def test_waits(kafka_cluster, freeze):
    if os.fork() == 0:
        # This child outlives the runner, until packages_python.py closes its standard input.
        try:
            os.setsid()
            os.read(0, 1)
        finally:
            os._exit(0)
    freeze(kafka_cluster)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    Path("waiting").touch()
    kafka_cluster.leader("orders")
    pytest.fail("a frozen node cannot lead")
