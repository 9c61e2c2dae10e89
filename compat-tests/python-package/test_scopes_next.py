"""Runs after test_scopes.py."""
import os

from test_scopes import seen


def test_only_the_session_keeps_its_cluster(session_kafka_broker):
    assert session_kafka_broker is seen["of_session"] and not os.path.exists(seen["of_module"].data_dir)


def test_the_other_sizes(module_kafka_broker, session_kafka_cluster):
    assert (len(module_kafka_broker.nodes), len(session_kafka_cluster.nodes)) == (1, 3)
