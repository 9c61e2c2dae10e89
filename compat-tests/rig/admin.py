"""Topics, made for a test; and questions that librdkafka gives up on sooner than a test should."""
import functools
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from . import wire
from .wait import until

# What passes by itself: nobody leads, coordinates or controls yet, or whoever was asked has not heard yet who does.
PASSING = {KafkaError.LEADER_NOT_AVAILABLE, KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.UNKNOWN_TOPIC_OR_PART, KafkaError.OFFSET_NOT_AVAILABLE,
           KafkaError.COORDINATOR_LOAD_IN_PROGRESS, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR, KafkaError.NOT_CONTROLLER,
           KafkaError.STALE_MEMBER_EPOCH, KafkaError.REQUEST_TIMED_OUT, KafkaError._TIMED_OUT, KafkaError._TIMED_OUT_QUEUE, KafkaError._TRANSPORT,
           KafkaError._ALL_BROKERS_DOWN, KafkaError._DESTROY_BROKER, KafkaError._NODE_UPDATE, KafkaError._WAIT_COORD, KafkaError._UNKNOWN_PARTITION,
           KafkaError._UNKNOWN_TOPIC}


@functools.lru_cache(maxsize=32)
def admin_at(bootstrap):
    """One client for questions that are asked again and again: making and ending one for each brings librdkafka down sooner or later."""
    # When every node it knows is away it begins anew, by default, and may then wait for ever for a coordinator that it has forgotten.
    return AdminClient({"bootstrap.servers": bootstrap, "socket.timeout.ms": 3000, "reconnect.backoff.max.ms": 200, "metadata.recovery.strategy": "none", "log_level": 0})


def answered(ask, seconds=60):
    """What `ask()` gives, asked again while it fails for what passes by itself."""
    end = time.monotonic() + seconds
    while True:
        try:
            return ask()
        except KafkaException as e:
            if e.args[0].code() not in PASSING or time.monotonic() > end:
                raise
        time.sleep(0.1)


def watermarks(bootstrap, topic, partitions, isolation="read_committed"):
    """The start and end offsets of these partitions. Each attempt has a new client: one that found no leader at first, as just after a start
    of all nodes, does not ask again."""

    def ask():
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "log-ends", "isolation.level": isolation, "log_level": 0})
        try:
            return [consumer.get_watermark_offsets(TopicPartition(topic, p), 30) for p in partitions]
        finally:
            consumer.close()

    return answered(ask)


def log_ends(broker, topic, partitions):
    """Where these partitions end."""
    return [end for _, end in watermarks(broker.bootstrap, topic, partitions)]


def committed(broker, group, topic=None):
    """-> {partition: offset} of what a group has committed; `topic`: which of several"""
    nodes = getattr(broker, "nodes", [broker])

    def told():
        for node in nodes:
            answer = wire.ask_any([node], wire.offset_fetch(1, group), 10)
            error, found = wire.offset_fetch_answer(answer) if answer else (None, None)
            if error == wire.NO_ERROR:
                return [found]
        return None  # whoever coordinates it is away, or reads it in

    [found] = until(f"the offsets of {group} are told", told, 90)
    return {partition: offset for (name, partition), offset in found.items() if topic in (None, name)}


def create_coordinator_topics(broker):
    """Has a broker create the internal topics of groups and transactions, and waits until it names their coordinators."""
    for key_type in (b"\0", b"\1"):
        request = wire.header(wire.FIND_COORDINATOR, 1, 1) + wire.string("any") + key_type
        with wire.Wire(broker) as connection:
            # The error code follows the correlation id and the throttle time.
            until("the coordinator is available", lambda: connection.ask(request)[8:10] == b"\0\0")


def create_topics(broker, *names, partitions=1, replicas=1, config=None, admin=None, assignment=None):
    """Makes topics and waits until their partitions have a leader that answers: clients differ in their patience.

    `assignment`: which nodes each partition is on, in place of how many partitions and replicas there are.
    """
    # A client that has been there for longer may wait for a node that has died since to pass it on to the controller.
    admin = admin or AdminClient({"bootstrap.servers": broker.bootstrap})
    spread = {"replication_factor": replicas}
    if assignment:
        partitions, spread = len(assignment), {"replica_assignment": assignment}
    new = [NewTopic(n, partitions, config=config or {}, **spread) for n in names]

    def made():
        for done in admin.create_topics(new).values():
            try:
                done.result(90)
            except KafkaException as e:
                # Made before, by a controller or a node that went away with the answer: no other test has these names.
                if e.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
                    raise

    answered(made)
    asked = {TopicPartition(n, p): OffsetSpec.latest() for n in names for p in range(partitions)}

    def led():
        return all(done.exception(90) is None for done in admin.list_offsets(asked).values())

    until(f"{', '.join(names)} can be written to", led)
