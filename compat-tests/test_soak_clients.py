"""The soak's clients do not fail it on a correct broker, and none of them can crash unnoticed."""
import concurrent.futures

import confluent_kafka
import kafka
import pytest

import soak
from rig.admin import committed, create_topics
from rig.load import fill
from rig.wait import until


@pytest.mark.parametrize("consume, module, class_name, error", [
    (soak.consume_librdkafka, confluent_kafka, "Consumer", confluent_kafka.KafkaException),
    (soak.consume_kafka_python, kafka, "KafkaConsumer", kafka.errors.KafkaConnectionError),
], ids=["librdkafka", "kafka-python"])
def test_the_last_record_is_committed_although_its_first_commit_fails(broker, name, tmp_path, monkeypatch, consume, module, class_name, error):
    failures = [error()]

    class FailingOnce(getattr(module, class_name)):
        def commit(self, *args, **kwargs):
            if failures:
                raise failures.pop()
            return super().commit(*args, **kwargs)

    monkeypatch.setattr(module, class_name, FailingOnce)
    monkeypatch.setattr(soak, "TOPIC", name)
    create_topics(broker, name)
    fill(broker, name, ["producer:0:"])
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        consuming = threads.submit(consume, name, broker.bootstrap, soak.Journal(tmp_path / "journal"), tmp_path / "stop")
        try:
            until("the record is committed", lambda: committed(broker, name) == {0: 1})
        finally:
            (tmp_path / "stop").touch()
            consuming.result()
    assert not failures


def test_a_send_to_the_closed_java_producer_is_not_a_failed_delivery():
    producer = soak.JavaProducer.__new__(soak.JavaProducer)
    producer.gave_up = []
    for n, message in enumerate(["Expiring 1 record(s)", "Producer is closed forcefully.", "Cannot perform operation after producer has been closed"]):
        producer.take({"name": "producer_send_error", "value": f"9.{n}", "message": message})
    assert [n for n, _ in producer.gave_up] == [0, 1]


def test_a_client_that_crashes_fails_the_soak_with_its_output(tmp_path):
    client = soak.Client(tmp_path, "no-such-role", "member", "unused", tmp_path / "stop")
    with pytest.raises(AssertionError, match=r"(?s)member exited with 1: .*no-such-role"):
        client.end()


def test_a_producer_that_is_behind_its_pace_stops(tmp_path, monkeypatch):
    monkeypatch.setattr(soak, "PER_SECOND", 1e12)
    stop = tmp_path / "stop"
    numbers = soak.numbers(stop)
    assert next(numbers) == 0
    stop.touch()
    assert next(numbers, None) is None
