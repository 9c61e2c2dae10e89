"""The current leader in Fetch responses (KIP-951)."""
import pytest
from kafka.protocol.consumer import FetchRequest, FetchResponse
from kafka.protocol.metadata import MetadataRequest, MetadataResponse

from rig import wire
from rig.admin import create_topics
from rig.wait import until

FENCED_LEADER_EPOCH = 74


def call(broker, request, response_class):
    request.with_header(correlation_id=1)
    with wire.Wire(broker) as connection:
        return response_class.decode(connection.ask(bytes(request.encode(header=True))), version=request.version, header=True)


@pytest.fixture(scope="module")
def topic(broker):
    """The metadata of a topic whose leader epoch is above 0."""
    create_topics(broker, "hints")
    broker.stop()
    broker.start()
    request = MetadataRequest(version=12, topics=None)
    return until("the leader is elected again", lambda: next(
        (it for it in call(broker, request, MetadataResponse).topics if it.name == "hints" and it.partitions[0].leader_id == 1), None))


@pytest.mark.parametrize("version, leaders", [(12, []), (15, []), (16, [1])])
def test_a_fetch_response_names_the_leader_only_with_its_endpoint(broker, topic, version, leaders):
    stale = FetchRequest.FetchTopic.FetchPartition(partition=0, current_leader_epoch=0, fetch_offset=0, partition_max_bytes=1024)
    request = FetchRequest(version=version, topics=[FetchRequest.FetchTopic(topic=topic.name, topic_id=topic.topic_id, partitions=[stale])])

    def fenced():
        response = call(broker, request, FetchResponse)
        return response if response.responses[0].partitions[0].error_code == FENCED_LEADER_EPOCH else None

    response = until("the stale epoch is fenced", fenced)
    hint = response.responses[0].partitions[0].current_leader
    assert ([hint.leader_id] if hint and hint.leader_id >= 0 else []) == leaders
    assert [node.node_id for node in response.node_endpoints or []] == leaders
