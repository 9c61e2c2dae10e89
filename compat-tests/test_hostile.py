"""Foreign bytes that mean harm. Each costs a bounded little, and the honest client beside them is served all the while.

What brings Apache Kafka itself down is marked so and skipped when it is the judge.
"""
import random
import resource
import socket
import struct
import threading

import pytest
import zstandard

from rig import seeds, stalls, wire
from rig.admin import create_topics
from rig.wait import until

SOFT, HARD = resource.getrlimit(resource.RLIMIT_NOFILE)
MEMORY = "it runs out of memory"


@pytest.fixture(scope="module")
def victim(request):
    """A broker to be hurt, with room for as many sockets as the system gives."""
    from rig.broker import Broker

    resource.setrlimit(resource.RLIMIT_NOFILE, (HARD, HARD))
    made = Broker("victim")
    made.start()
    create_topics(made, "honest", "target")
    until("the topics are there", lambda: Honest(made).once())
    yield made
    resource.setrlimit(resource.RLIMIT_NOFILE, (SOFT, HARD))
    made.end(keep=getattr(request.session, "some_failed", False))


class Honest:
    """A client that produces and reads back all the while; remembers the longest it waited."""

    def __init__(self, broker):
        self.broker, self.longest, self.served, self.error = broker, 0.0, 0, None
        self.stop = threading.Event()

    def once(self):
        try:
            with wire.Wire(self.broker, seconds=60) as w:
                return self.turn(w, 0)
        except OSError:
            return False

    def turn(self, w, n):
        error, offset = wire.produce_answer(w.ask(wire.produce(n, "honest", wire.values_batch([b"honest %d" % n]))))
        if error:
            return False
        return b"honest %d" % n in w.ask(wire.fetch(n, "honest", offset))

    def run(self):
        try:
            n = 0
            while not self.stop.is_set():
                began = stalls.now()
                with wire.Wire(self.broker, seconds=60) as w:  # a new connection each time: accepting must work too
                    for _ in range(5):
                        assert self.turn(w, n)
                        n += 1
                self.longest = max(self.longest, stalls.since(began))
                self.served = n
        except Exception as e:  # told to the test in __exit__
            self.error = e

    def __enter__(self):
        self.thread = threading.Thread(target=self.run, daemon=True)  # who is not even served at first is ended by nobody
        self.thread.start()
        until("the honest client is served", lambda: self.served or self.error)
        return self

    def __exit__(self, kind, *_):
        before = self.served
        if kind is None:
            until("the honest client is served to the end", lambda: self.served > before or self.error)
        self.stop.set()
        self.thread.join(60)
        if kind is None:
            assert self.error is None, f"the honest client was not served: {self.error!r}"
            assert self.longest < 10, f"the honest client waited {self.longest:.1f} s"


class Grows:
    """Asserts that the broker's memory stays within `limit` more than it was, watched all the while."""

    def __init__(self, broker, limit):
        self.broker, self.limit, self.peak = broker, limit, 0
        self.stop = threading.Event()

    def watch(self):
        while not self.stop.wait(0.05) and self.broker.alive():
            self.peak = max(self.peak, self.broker.rss())

    def __enter__(self):
        self.before = self.broker.rss()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def __exit__(self, kind, *_):
        self.stop.set()
        self.thread.join()
        assert self.broker.alive(), "the broker died"
        if kind is None and self.broker.kind == "ottla":
            grown = max(self.peak, self.broker.rss()) - self.before
            assert grown < self.limit, f"{grown >> 20} MiB more, allowed {self.limit >> 20}"


@pytest.mark.ottla_only(MEMORY)
@pytest.mark.exclusive("the honest client has a deadline, and the sockets take a third of the ephemeral ports")
def test_frames_announced_and_never_sent(victim):
    count = min(10_000, HARD - 1500)  # the broker keeps a thousand for its files
    assert count >= 1000, f"the system gives only {HARD} descriptors"
    sockets = []
    try:
        with Honest(victim), Grows(victim, 64 << 20):
            opening = struct.pack(">i", 100 << 20) + wire.header(wire.PRODUCE, 3, 1) + b"\0" * 1000
            for _ in range(count):
                s = socket.create_connection(("127.0.0.1", victim.port), 60)
                sockets.append(s)
                s.sendall(opening)
    finally:
        for s in sockets:
            s.close()
    until("it is itself again", lambda: Honest(victim).once())


@pytest.mark.ottla_only(MEMORY)
@pytest.mark.exclusive("the honest client has a deadline")
def test_two_million_names(victim):
    names = struct.pack(">i", 2_000_000) + b"".join(b"\0\7" + b"%07d" % n for n in range(2_000_000))
    body = wire.framed(wire.header(wire.METADATA, 4, 1) + names + b"\0")
    with Honest(victim), Grows(victim, 512 << 20):
        for _ in range(4):
            with wire.Wire(victim) as w:
                try:
                    w.socket.sendall(body)
                    w.receive()
                except ConnectionError:
                    pass  # refusing is an answer too


@pytest.mark.parametrize("key,version", [(wire.METADATA, 4), (wire.PRODUCE, 3), (wire.FETCH, 4), (wire.LIST_OFFSETS, 1), (wire.CREATE_TOPICS, 2), (9, 1), (11, 2), (20, 1), (32, 1)])
def test_an_array_of_two_billion(victim, key, version):
    before_array = {wire.PRODUCE: struct.pack(">hhi", -1, -1, 1000), wire.FETCH: struct.pack(">iiiib", -1, 1, 1, 1, 0), wire.LIST_OFFSETS: struct.pack(">i", -1),
                    9: wire.string("g"), 11: wire.string("g") + struct.pack(">ii", 1000, 1000) + wire.string("") + wire.string("consumer")}
    body = wire.header(key, version, 1) + before_array.get(key, b"") + struct.pack(">i", 0x7FFFFFFF) + b"\0" * 20
    with Honest(victim), Grows(victim, 32 << 20):
        for _ in range(20):
            with wire.Wire(victim) as w:
                w.send(body)
                try:
                    w.receive()
                except ConnectionError:
                    pass


@pytest.mark.ottla_only(MEMORY)
@pytest.mark.exclusive("the honest client has a deadline")
def test_twenty_megabytes_of_empty_tagged_fields(victim):
    count = 4_000_000
    base = 1 << 21
    tags = b"".join(wire.unsigned(base + n) + b"\0" for n in range(count))
    body = wire.header(wire.API_VERSIONS, 3, 1) + wire.unsigned(count) + tags + b"\2a\2b\0"
    with Honest(victim), Grows(victim, 128 << 20):
        for _ in range(4):
            with wire.Wire(victim) as w:
                try:
                    w.send(body)
                    w.receive()
                except ConnectionError:
                    pass


def bomb(size):
    """A record with `size` bytes of nothing, as zstd packs it."""
    body = size + 100
    head = wire.varint(body) + b"\0" + wire.varint(0) + wire.varint(0) + wire.varint(-1) + wire.varint(size)
    packer = zstandard.ZstdCompressor(level=19).compressobj()
    out = packer.compress(head)
    block = b"\0" * (1 << 20)
    for _ in range(size >> 20):
        out += packer.compress(block)
    return out + packer.compress(wire.varint(0)) + packer.flush()


@pytest.mark.ottla_only(MEMORY)
@pytest.mark.exclusive("the honest client has a deadline")
def test_zstd_bomb(victim):
    packed = bomb(1 << 30)
    assert len(packed) < 1 << 20
    with Honest(victim), Grows(victim, 64 << 20):
        for n in range(4):
            with wire.Wire(victim) as w:
                try:
                    assert wire.produce_answer(w.ask(wire.produce(n, "target", wire.batch(packed, 1, codec=4))))[0] != 0
                except ConnectionError:
                    pass


@pytest.mark.ottla_only("it stores them")
def test_repeated_offset_deltas(victim):
    with wire.Wire(victim) as w:
        twice = wire.record(0, b"a") + wire.record(0, b"b")
        assert wire.produce_answer(w.ask(wire.produce(1, "target", wire.batch(twice, 2))))[0] == wire.INVALID_RECORD
        swapped = wire.record(1, b"a") + wire.record(0, b"b")
        assert wire.produce_answer(w.ask(wire.produce(2, "target", wire.batch(swapped, 2))))[0] == wire.INVALID_RECORD


FORGED = {
    "wrong crc": lambda: wire.values_batch([b"a"])[:-1] + b"!",
    "count beyond the records": lambda: wire.batch(wire.record(0, b"a"), 7),
    "last offset delta not of the count": lambda: wire.batch(wire.record(0, b"a"), 1, last_delta=9),
    "magic 7": lambda: wire.values_batch([b"a"])[:16] + b"\7" + wire.values_batch([b"a"])[17:],
    "unknown codec": lambda: wire.batch(wire.record(0, b"a"), 1, codec=7),
    "codec said, not used": lambda: wire.batch(wire.record(0, b"a"), 1, codec=1),
    "control batch": lambda: wire.batch(wire.record(0, b"a", key=b"\0\0\0\1"), 1, codec=0x20),
    "no records": lambda: wire.batch(b"", 0),
    "negative count": lambda: wire.batch(wire.record(0, b"a"), -1),
    "cut short": lambda: wire.values_batch([b"a" * 100])[:-20],
    "two batches": lambda: wire.values_batch([b"a"]) * 2,
}


@pytest.mark.parametrize("what", sorted(FORGED))
def test_forged_batches_are_refused(victim, what):
    with wire.Wire(victim) as w:
        until("the topic is there", lambda: wire.produce_answer(w.ask(wire.produce(0, "target", wire.values_batch([b"ok"]))))[0] == 0)
        end = struct.unpack(">q", w.ask(wire.list_offsets(1, "target"))[-8:])[0]
        try:
            error = wire.produce_answer(w.ask(wire.produce(2, "target", FORGED[what]())))[0]
        except ConnectionError:
            error = "closed"
    assert error != 0
    with wire.Wire(victim) as w:
        assert struct.unpack(">q", w.ask(wire.list_offsets(3, "target"))[-8:])[0] == end, "nothing of it was stored"


def mutated(random_, frames):
    raw = bytearray(random_.choice(frames))
    for _ in range(random_.choice((1, 1, 2, 4, 16))):
        what, at = random_.randrange(4), random_.randrange(len(raw))
        if what == 0:
            raw[at] ^= 1 << random_.randrange(8)
        elif what == 1:
            raw[at:at + 4] = random_.choice((b"\x7f\xff\xff\xff", b"\xff\xff\xff\xff", b"\x80\0\0\0", b"\0\0\0\0"))
        elif what == 2:
            del raw[at:at + random_.randrange(1, 9)]
        else:
            raw[at:at] = random_.randbytes(random_.randrange(1, 9))
        if not raw:
            raw = bytearray(b"\0")
    return bytes(raw)


@pytest.mark.exclusive("the honest client has a deadline")
def test_ten_thousand_mutated_requests(victim):
    seed = seeds.derive(20_240_607)
    frames = [wire.produce(1, "target", wire.values_batch([b"v" * 20] * 5)), wire.fetch(1, "target", 0, max_wait_ms=1), wire.metadata(1, ["target"]),
              wire.list_offsets(1, "target"), wire.api_versions(1), wire.header(10, 0, 1) + wire.string("g"),
              wire.header(11, 2, 1) + wire.string("g") + struct.pack(">ii", 6000, 100) + wire.string("") + wire.string("consumer")
              + struct.pack(">i", 1) + wire.string("range") + struct.pack(">i", 4) + b"\0\0\0\0",
              wire.header(8, 2, 1) + wire.string("g") + struct.pack(">i", -1) + wire.string("") + struct.pack(">qi", -1, 1) + wire.string("target")
              + struct.pack(">iiq", 1, 0, 5) + wire.string("m"),
              wire.create_topic(1, "made", timeout_ms=1000, validate_only=True),
              wire.header(32, 1, 1) + struct.pack(">ib", 1, 2) + wire.string("target") + struct.pack(">ib", -1, 0)]
    log_before = victim.log.stat().st_size

    def attack(random_):
        w = None
        for _ in range(2500):
            try:
                w = w or wire.Wire(victim, seconds=0.02)
                w.socket.sendall(wire.framed(mutated(random_, frames)))
                if w.socket.recv(1 << 16):
                    continue
            except OSError:  # closed, or no answer: the frame was none, or asked for none
                pass
            if w:
                w.close()
            w = None

    with Honest(victim), Grows(victim, 128 << 20):
        attackers = [threading.Thread(target=attack, args=(random.Random(seed + n),)) for n in range(4)]
        for thread in attackers:
            thread.start()
        for thread in attackers:
            thread.join()
    if victim.kind == "ottla":
        grown = victim.log.stat().st_size - log_before
        assert grown < 1 << 20, f"{grown} bytes of log for {seed=}"
