"""The protocol by hand, in old plain versions: for what no honest client sends, and to see every answer."""
import random
import socket
import struct
import time
from types import SimpleNamespace

import crc32c

PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_FETCH, FIND_COORDINATOR, API_VERSIONS, CREATE_TOPICS = 0, 1, 2, 3, 9, 10, 18, 19
DESCRIBE_CLUSTER, STREAMS_GROUP_HEARTBEAT = 60, 88
NO_ERROR, UNKNOWN_TOPIC_OR_PARTITION, TOPIC_ALREADY_EXISTS, INVALID_RECORD = 0, 3, 36, 87


def string(text):
    raw = text.encode()
    return struct.pack(">h", len(raw)) + raw


def varint(n):
    """Zigzag, as inside records."""
    return unsigned(((n << 1) ^ (n >> 63)) & 0xFFFFFFFFFFFFFFFF)


def unsigned(n):
    out = bytearray()
    while n >= 0x80:
        out.append(n & 0x7F | 0x80)
        n >>= 7
    out.append(n)
    return bytes(out)


def header(key, version, correlation):
    return struct.pack(">hhi", key, version, correlation) + string("by-hand")


def record(delta, value, key=None):
    body = b"\0" + varint(0) + varint(delta)
    body += varint(-1) if key is None else varint(len(key)) + key
    body += varint(-1) if value is None else varint(len(value)) + value
    body += varint(0)
    return varint(len(body)) + body


def batch(records, count, codec=0, last_delta=None, producer=(-1, -1, -1), timestamp=None):
    """A record batch of magic 2 around encoded (and perhaps compressed) records."""
    now = int(time.time() * 1000) if timestamp is None else timestamp
    last = count - 1 if last_delta is None else last_delta
    body = struct.pack(">hiqqqhii", codec, last, now, now, *producer, count) + records
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c.crc32c(body)) + body


def values_batch(values, **more):
    return batch(b"".join(record(n, v) for n, v in enumerate(values)), len(values), **more)


def produce(correlation, topic, batch_bytes, partition=0, acks=-1, timeout_ms=30000, transactional_id=None):
    """Produce v3."""
    transactional = struct.pack(">h", -1) if transactional_id is None else string(transactional_id)
    return (header(PRODUCE, 3, correlation) + transactional + struct.pack(">hii", acks, timeout_ms, 1) + string(topic)
            + struct.pack(">iii", 1, partition, len(batch_bytes)) + batch_bytes)


def produce_answer(body):
    """-> (error code, base offset) of the only partition in a Produce v3 answer, correlation id taken off."""
    length = struct.unpack_from(">h", body, 8)[0]
    _, _, error, offset = struct.unpack_from(">iihq", body, 10 + length)
    return error, offset


def fetch(correlation, topic, offset, max_bytes=50 << 20, max_wait_ms=500):
    """Fetch v4, of the first partition."""
    return (header(FETCH, 4, correlation) + struct.pack(">iiiibi", -1, max_wait_ms, 1, max_bytes, 0, 1) + string(topic)
            + struct.pack(">iiqi", 1, 0, offset, max_bytes))


class Reader:
    """An answer, read from its beginning; the correlation id is taken off."""

    def __init__(self, body):
        self.body, self.at = body, 4

    def take(self, form):
        [value] = struct.unpack_from(">" + form, self.body, self.at)
        self.at += struct.calcsize(">" + form)
        return value

    def text(self):
        length = self.take("h")
        if length < 0:
            return None
        self.at += length
        return self.body[self.at - length:self.at].decode()

    def each(self, read):
        return [read() for _ in range(self.take("i"))]


def metadata(correlation, names, make=False):
    """Metadata v4; `names`: None for all topics; `make`: topics that are not there are to be made."""
    asked = struct.pack(">i", -1) if names is None else struct.pack(">i", len(names)) + b"".join(string(n) for n in names)
    return header(METADATA, 4, correlation) + asked + (b"\1" if make else b"\0")


def metadata_answer(body):
    """-> `brokers`, their ids; `topics` by name, each with its `error` and `partitions` by index: `leader`, `replicas`, `isrs`"""
    answer = Reader(body)
    take, text, each = answer.take, answer.text, answer.each

    def partition():
        _error, index, leader = take("h"), take("i"), take("i")
        return index, SimpleNamespace(leader=leader, replicas=each(lambda: take("i")), isrs=each(lambda: take("i")))

    def topic():
        error, name, _internal = take("h"), text(), take("b")
        return name, SimpleNamespace(error=error, partitions=dict(each(partition)))

    take("i")
    brokers = each(lambda: (take("i"), text(), take("i"), text())[0])
    text(), take("i")
    return SimpleNamespace(brokers=brokers, topics=dict(each(topic)))


def offset_fetch(correlation, group):
    """OffsetFetch v3, of all that the group has committed."""
    return header(OFFSET_FETCH, 3, correlation) + string(group) + struct.pack(">i", -1)


def offset_fetch_answer(body):
    """-> (error code, {(topic, partition): offset})"""
    answer = Reader(body)
    take, text, each = answer.take, answer.text, answer.each

    def partition():
        index, offset, _metadata, error = take("i"), take("q"), text(), take("h")
        assert error == NO_ERROR, error
        return index, offset

    take("i")
    found = {(name, index): offset for name, partitions in each(lambda: (text(), each(partition))) for index, offset in partitions}
    return take("h"), found


def ask_any(nodes, request, seconds=3):
    """What the first of `nodes` says that answers, in any order; None if none does."""
    for node in random.sample(nodes, len(nodes)):
        try:
            with Wire(node, seconds) as w:
                return w.ask(request)
        except OSError:
            pass  # it is away, or hears nobody
    return None


def create_topic(correlation, name, partitions=1, replicas=1, timeout_ms=60_000, validate_only=False):
    """CreateTopics v2."""
    return (header(CREATE_TOPICS, 2, correlation) + struct.pack(">i", 1) + string(name) + struct.pack(">ihii", partitions, replicas, 0, 0)
            + struct.pack(">i?", timeout_ms, validate_only))


def create_topic_answer(body):
    """-> error code of the only topic in a CreateTopics v2 answer"""
    length = struct.unpack_from(">h", body, 12)[0]
    return struct.unpack_from(">h", body, 14 + length)[0]


def api_versions(correlation):
    """ApiVersions v0."""
    return header(API_VERSIONS, 0, correlation)


def list_offsets(correlation, topic, timestamp=-1, replica=-1):
    """ListOffsets v1, of the first partition."""
    return header(LIST_OFFSETS, 1, correlation) + struct.pack(">ii", replica, 1) + string(topic) + struct.pack(">iiq", 1, 0, timestamp)


def list_offsets_answer(body):
    """-> (error code, offset) of the only partition in a ListOffsets v1 answer, correlation id taken off."""
    length = struct.unpack_from(">h", body, 8)[0]
    _, _, error, _, offset = struct.unpack_from(">iihqq", body, 10 + length)
    return error, offset


def compact_string(text):
    raw = text.encode()
    return unsigned(len(raw) + 1) + raw


def streams_heartbeat(correlation, group, epoch, source, changelog):
    """StreamsGroupHeartbeat v0 of a group's only member. Epoch 0 joins with one subtopology, which reads `source` and has one state store."""
    null, empty, one, no_tags = b"\0", b"\1", b"\2", b"\0"
    # The instance id and the rack id follow the epochs.
    start = header(STREAMS_GROUP_HEARTBEAT, 0, correlation) + no_tags + compact_string(group) + compact_string("member") + struct.pack(">ii", epoch, 0) + 2 * null
    # The endpoint, the client tags, two lists of task offsets and the shutdown flag.
    end = b"\xff" + 3 * null + b"\0" + no_tags
    if epoch:
        # The rebalance timeout, the topology, three lists of tasks and the process id are unchanged.
        return start + struct.pack(">ib", -1, -1) + 4 * null + end
    store = compact_string(changelog) + struct.pack(">ih", 0, 0) + empty + no_tags
    subtopology = compact_string("0") + one + compact_string(source) + empty + one + store + 3 * empty + no_tags
    topology = struct.pack(">bi", 1, 0) + one + subtopology + no_tags
    return start + struct.pack(">i", 60_000) + topology + 3 * empty + compact_string("process") + end


def streams_heartbeat_response(body):
    """Returns the error code and the member epoch. The epoch is None if there is an error."""
    # The correlation id, the header's tags and the throttle time come first.
    [error] = struct.unpack_from(">h", body, 9)
    if error:
        return error, None
    member = compact_string("member")
    return error, struct.unpack_from(">i", body, body.index(member, 11) + len(member))[0]


def framed(body):
    return struct.pack(">i", len(body)) + body


class Wire:
    """One connection."""

    def __init__(self, broker, seconds=90, receive_buffer=None):
        self.socket = socket.socket()
        if receive_buffer:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.socket.settimeout(seconds)
        self.socket.connect((broker.host, broker.port))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.socket.close()

    def send(self, body):
        self.socket.sendall(framed(body))

    def exactly(self, count):
        out = bytearray()
        while len(out) < count:
            chunk = self.socket.recv(min(1 << 20, count - len(out)))
            if not chunk:
                raise ConnectionError(f"closed after {len(out)} of {count} bytes")
            out += chunk
        return bytes(out)

    def receive(self):
        return self.exactly(struct.unpack(">i", self.exactly(4))[0])

    def ask(self, body):
        self.send(body)
        return self.receive()

    def closed_within(self, seconds):
        """Does the other side close, having said nothing more?"""
        self.socket.settimeout(seconds)
        try:
            return self.socket.recv(1) == b""
        except (ConnectionError, BrokenPipeError):
            return True
        except TimeoutError:
            return False
