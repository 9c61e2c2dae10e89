"""The fixtures of a wider scope. The tests depend on their order, and packages_python.py checks that nothing is left after them."""
import os

import pytest

pytestmark = pytest.mark.kafka(topics=["of-module"])
seen = {}


@pytest.mark.kafka(topics=["of-class"], first_node_id=0)
class TestFirstClass:
    def test_a_fixture_reads_the_markers_of_its_scope(self, class_kafka_broker, module_kafka_cluster, session_kafka_broker):
        assert (class_kafka_broker.leader("of-class"), class_kafka_broker.leader("of-module")) == (0, 0)
        assert module_kafka_cluster.leader("of-module") in module_kafka_cluster.nodes.keys() == {1, 2, 3}
        assert session_kafka_broker.leader("of-session") == 1
        seen.update(of_class=class_kafka_broker, of_module=module_kafka_cluster, of_session=session_kafka_broker)

    def test_the_class_keeps_its_cluster(self, class_kafka_broker):
        assert class_kafka_broker is seen["of_class"]


class TestSecondClass:
    @pytest.mark.kafka(topics=["of-test"])
    def test_only_the_wider_scopes_keep_theirs(self, kafka_broker, class_kafka_cluster, module_kafka_cluster, session_kafka_broker):
        assert kafka_broker.leader("of-test") == 1
        assert list(class_kafka_cluster.nodes) == [1, 2, 3] and not os.path.exists(seen["of_class"].data_dir)
        assert (module_kafka_cluster, session_kafka_broker) == (seen["of_module"], seen["of_session"])
