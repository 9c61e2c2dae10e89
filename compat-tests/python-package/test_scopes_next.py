"""Runs after test_scopes.py."""
import os

import pytest
from test_scopes import seen


def test_only_the_session_keeps_its_cluster(session_kafka_broker):
    assert session_kafka_broker is seen["of_session"] and not os.path.exists(seen["of_module"].data_dir)


def test_the_other_sizes(module_kafka_broker, session_kafka_cluster):
    assert (len(module_kafka_broker.nodes), len(session_kafka_cluster.nodes)) == (1, 3)


@pytest.mark.kafka
def test_a_marker_without_arguments_only_selects_tests(session_kafka_broker):
    assert session_kafka_broker.leader("of-session") == 1


@pytest.mark.skip
@pytest.mark.kafka(topics=["ignored"])
def test_a_skipped_test_is_not_checked(session_kafka_broker):
    pytest.fail("not reached")
