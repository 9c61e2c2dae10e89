"""What may befall a cluster. Each fault leaves it whole again: every node runs and all replicas are in sync.

A fault takes the cluster, a topic whose first partition it aims at, and a generator for what is left to chance. It needs a
cluster on a `network`, or one whose nodes have `disks`, where it says so. It may return measurements, as a dictionary from a
description to a number.
"""
import pathlib
import random
import shutil
import struct
import time

from . import places, segments, wire
from .broker import Broker
from .cluster import Cluster
from .wait import until

NETWORK, DISK, TWO_DISKS, OTHER_RELEASE = "network", "disk", "two disks", "another release"
FAULTS = {}
METADATA_LOG = "__cluster_metadata-0"
# The position in a record batch of the first byte that its checksum covers.
CHECKSUMMED_FROM = 21
# What a cluster goes through in turn where nothing else is said: nothing but processes.
OF_PROCESSES = ["kill-leader", "kill-controller", "kill-all", "pause-leader", "roll"]


def fault(needs=None, by_name_only=False):
    """`by_name_only`: the cluster does not come through it by itself yet (docs/architecture/storage.md)."""

    def named(befall):
        befall.needs, befall.by_name_only = needs, by_name_only
        FAULTS[befall.__name__.replace("_", "-")] = befall
        return befall

    return named


def possible(cluster):
    """The names of the faults that can befall this cluster, and that it ought to come through."""
    disks = min((len(node.disks) for node in cluster.nodes), default=0)
    has = {None: True, NETWORK: cluster.network is not None, DISK: disks > 0, TWO_DISKS: disks > 1, OTHER_RELEASE: places.OTHER_RELEASE is not None}
    return [name for name, befall in FAULTS.items() if has[befall.needs] and not befall.by_name_only]


def last(seconds):
    time.sleep(seconds)  # the fault itself


def log_end(node: Broker, topic: str) -> int | None:
    """Returns the end offset of a topic's first partition if `node` serves it as the leader."""
    response = wire.ask_any([node], wire.list_offsets(1, topic), 1)
    error, offset = wire.list_offsets_answer(response) if response else (None, None)
    return offset if error == wire.NO_ERROR else None


def longest_stall(cluster: Cluster, topic: str, seconds: float) -> float:
    """Watches a topic's first partition for so many seconds, and returns the longest time in which its high watermark stood still."""
    advanced = began = time.monotonic()
    end, longest = -1, 0.0
    while (now := time.monotonic()) < began + seconds:
        longest = max(longest, now - advanced)
        seen = max(log_end(node, topic) or -1 for node in cluster.nodes)
        if seen > end:
            end, advanced = seen, time.monotonic()
        time.sleep(0.05)
    return longest


# --- processes


@fault()
def kill_leader(cluster, topic, _random):
    """kill -9 of the node that leads a partition. It starts again once another node serves the partition."""
    node = cluster.until_led(topic)
    began = time.monotonic()
    node.kill()
    until("another node leads", lambda: any(log_end(other, topic) is not None for other in cluster.others(node)), every=0.002)
    seconds = time.monotonic() - began
    node.start()
    cluster.until_in_sync(topic)
    return {"seconds to replace a killed leader": seconds}


@fault()
def kill_controller(cluster, _topic, _random):
    """kill -9 of the node whose controller is active."""
    node = cluster.active_controller()
    node.kill()
    node.start()


@fault()
def kill_majority(cluster: Cluster, _topic: str, random_: random.Random) -> None:
    """kill -9 of a majority of the controllers, which stay down for some seconds."""
    voters = [cluster.node(voter["replica_id"]) for voter in cluster.quorum()["current_voters"]]
    for node in random_.sample(voters, len(voters) // 2 + 1):
        node.kill()
    last(random_.uniform(4, 10))
    cluster.start()


@fault()
def kill_all(cluster, _topic, _random):
    """kill -9 of all nodes at once."""
    cluster.kill()
    cluster.start()


@fault()
def pause_leader(cluster, topic, _random):
    """SIGSTOP of a leader for longer than anybody believes in it."""
    node = cluster.until_led(topic)
    node.pause()
    last(6)
    node.resume()


@fault()
def roll(cluster, topic, _random):
    """SIGTERM of one node after the other, each started again and back in sync before the next."""
    for node in cluster.nodes:
        node.stop()
        node.start()
        cluster.until_in_sync(topic)


@fault(OTHER_RELEASE)
def change_release(cluster, topic, random_):
    """SIGTERM of one node, which comes back as the other release. So there are nodes of both most of the time."""
    node = random_.choice(cluster.nodes)
    node.stop()
    node.program = places.OTTLA if node.program == places.OTHER_RELEASE else places.OTHER_RELEASE
    node.start()
    cluster.until_in_sync(topic)


# --- the network


@fault(NETWORK)
def cut_leader(cluster, topic, random_):
    """The leader is cut off from the other nodes, not from its clients."""
    _parted(cluster, random_, lambda: cluster.network.cut(cluster.number(cluster.until_led(topic))))


@fault(NETWORK)
def cut_leader_off(cluster, topic, random_):
    """The leader is cut off from everybody."""
    _parted(cluster, random_, lambda: cluster.network.cut(cluster.number(cluster.until_led(topic)), clients=True))


@fault(NETWORK)
def cut_controller(cluster, _topic, random_):
    """The active controller is cut off from the other nodes."""
    _parted(cluster, random_, lambda: cluster.network.cut(cluster.number(cluster.active_controller())))


@fault(NETWORK)
def mute_leader(cluster, topic, random_):
    """What the leader says does not reach the other nodes; it hears them."""
    _parted(cluster, random_, lambda: cluster.network.mute(cluster.number(cluster.until_led(topic))))


@fault(NETWORK)
def deafen_leader(cluster, topic, random_):
    """The leader does not hear the other nodes; they hear it."""
    _parted(cluster, random_, lambda: cluster.network.deafen(cluster.number(cluster.until_led(topic))))


@fault(NETWORK)
def part_two(cluster, _topic, random_):
    """Two nodes do not reach each other, and the third one reaches both."""
    one, other = random_.sample(range(1, len(cluster.nodes) + 1), 2)
    _parted(cluster, random_, lambda: cluster.network.between([one], [other], {"cut": True}))


@fault(NETWORK)
def worse_wires(cluster, _topic, random_):
    """Between nodes a fifth of all packets is lost, and each takes 100 ms."""
    _parted(cluster, random_, lambda: cluster.network.worsen(loss=0.2, delay=0.1), longest=12)


@fault(NETWORK)
def worse_wires_to_clients(cluster, _topic, random_):
    """Between all hosts some packets are lost, and each takes 20 ms."""
    _parted(cluster, random_, lambda: cluster.network.worsen(loss=0.05, delay=0.02, clients=True), longest=12)


@fault(NETWORK)
def controller_outage(cluster: Cluster, topic: str, random_: random.Random) -> dict[str, float]:
    """No controller listener is reachable for up to 30 s, so there is no quorum. The brokers and their clients are unaffected."""
    cluster.network.cut_ports([node.controller_port for node in cluster.nodes])
    try:
        return {"seconds without a write during a controller outage": longest_stall(cluster, topic, random_.uniform(10, 30))}
    finally:
        cluster.network.heal()


@fault(NETWORK)
def latency(cluster: Cluster, topic: str, random_: random.Random) -> dict[str, float]:
    """A round trip between nodes takes 300 ms, and no packet is lost."""
    epoch = cluster.quorum()["leader_epoch"]
    cluster.network.worsen(delay=0.15)
    try:
        stall = longest_stall(cluster, topic, random_.uniform(10, 15))
    finally:
        cluster.network.heal()
    return {"seconds without a write under latency": stall, "quorum epochs begun under latency": cluster.quorum()["leader_epoch"] - epoch}


def _parted(cluster, random_, part, longest=8):
    part()
    try:
        last(random_.uniform(4, longest))
    finally:
        cluster.network.heal()


# --- what is on the disk of one node


def logs_of(node, topic):
    """The directories of a topic's partitions on a node."""
    dirs = [disk.path for disk in node.disks] or [node.data]
    return sorted(path for d in dirs for path in d.glob(f"{topic}-*") if path.is_dir())


def while_killed(node, hurt):
    node.kill()
    hurt()
    node.start()


def a_follower(cluster, topic, random_):
    return random_.choice(cluster.others(cluster.until_led(topic)))


@fault()
def wipe(cluster, topic, random_):
    """A node that does not lead comes back without its data directories."""
    wipe_and_start(cluster, a_follower(cluster, topic, random_))
    # Two nodes that have lost what was on their disks are a majority that has.
    cluster.until_in_sync(topic)


def wipe_and_start(cluster, node):
    """Until the node has a vote again."""
    number = cluster.number(node)
    before = cluster.voter_directory(number)
    while_killed(node, lambda: wipe_directories(node))
    until("the node has a vote again", lambda: cluster.voter_directory(number) not in (None, before), 120)


def wipe_directories(node):
    for directory in [disk.path for disk in node.disks] or [node.data]:
        shutil.rmtree(directory)
        directory.mkdir()


@fault()
def restore_metadata(cluster: Cluster, topic: str, random_: random.Random) -> None:
    """A controller restarts with an older copy of its metadata log."""
    node = cluster.node(random_.choice(cluster.quorum()["current_voters"])["replica_id"])
    log, backup = node.data / METADATA_LOG, node.dir / "metadata-backup"
    while_killed(node, lambda: shutil.copytree(log, backup))
    cluster.until_in_sync(topic)
    node.kill()

    def others_are_current() -> bool:
        quorum = cluster.quorum()
        others = [voter for voter in quorum["current_voters"] if voter["replica_id"] != cluster.number(node)]
        return all(voter["log_end_offset"] >= quorum["high_watermark"] for voter in others)

    # No Raft survives a voter that forgets entries under the same identity, unless all other voters have them.
    until("the other voters have all committed metadata", others_are_current)
    shutil.rmtree(log)
    shutil.move(backup, log)
    node.start()
    cluster.until_in_sync(topic)


@fault()
def corrupt_replica(cluster: Cluster, topic: str, random_: random.Random) -> None:
    """A bit flips in a stopped follower, which is then made the leader. It must not serve the corrupted batch, and must repair it."""
    _corrupt_and_elect(cluster, topic, 0, random_)


@fault()
def corrupt_offsets(cluster: Cluster, _topic: str, random_: random.Random) -> None:
    """The same in `__consumer_offsets`, where the new leader has to load the groups from the corrupted replica."""
    topic = "__consumer_offsets"
    largest = max(logs_of(cluster.nodes[0], topic), key=lambda log: sum(segment.stat().st_size for segment in log.glob("*.log")))
    _corrupt_and_elect(cluster, topic, int(largest.name.rpartition("-")[2]), random_)


def _corrupt_and_elect(cluster: Cluster, topic: str, partition: int, random_: random.Random) -> None:
    cluster.until_in_sync(topic)
    leader = cluster.until_led(topic, partition)
    replicas = [cluster.node(number) for number in cluster.metadata(topic).topics[topic].partitions[partition].replicas]
    successor = next(node for node in replicas if node is not leader)
    successor.stop()
    [log] = [log for log in logs_of(successor, topic) if log.name == f"{topic}-{partition}"]
    segment, offset, batch = flip_bit(log, random_)
    successor.start()
    cluster.until_in_sync(topic)
    leader.stop()
    leader.start()

    def is_repaired() -> bool:
        if partition == 0:
            response = wire.ask_any([successor], wire.fetch(1, topic, offset, max_bytes=1 << 20))
            assert batch not in (response or b""), f"{successor.name} served the corrupted batch at offset {offset} of {log.name}"
        try:
            return batch not in segment.read_bytes()
        except FileNotFoundError:
            return True

    until(f"{successor.name} has repaired {log.name}", is_repaired, 120, every=0.2)
    cluster.until_in_sync(topic)


def flip_bit(log: pathlib.Path, random_: random.Random) -> tuple[pathlib.Path, int, bytes]:
    """Flips a checksummed bit in the older half of a log's largest segment. Returns the segment, the batch's offset and its new bytes."""
    segment = max(log.glob("*.log"), key=lambda file: file.stat().st_size)
    content, batches, position = segment.read_bytes(), [], 0
    while position < len(content) // 2:
        offset, length = struct.unpack_from(">qi", content, position)
        batches.append((position, offset, bytearray(content[position:position + 12 + length])))
        position += 12 + length
    position, offset, batch = random_.choice(batches)
    batch[random_.randrange(CHECKSUMMED_FROM, len(batch))] ^= 1 << random_.randrange(8)
    with open(segment, "r+b") as file:
        file.seek(position)
        file.write(batch)
    return segment, offset, bytes(batch)


@fault()
def tear_tail(cluster, topic, random_):
    """The leader is killed, and the last bytes of its logs are gone or are rubbish."""
    node = cluster.until_led(topic)
    while_killed(node, lambda: [tear(log, random_) for log in logs_of(node, topic)])


def tear(log, random_, most=200):
    """Takes the last bytes of a log away, or puts rubbish behind them."""
    segment = max(log.glob("*.log"))
    size = segments.batch_bytes(segment)
    with open(segment, "r+b") as f:
        if random_.random() < 0.5:
            f.truncate(max(0, size - random_.randrange(1, most)))
        else:
            f.seek(size)
            f.write(random_.randbytes(random_.randrange(1, most)))


@fault(by_name_only=True)
def flip_byte(cluster, topic, random_):
    """A node that does not lead is killed, and a byte of one of its logs is not what it was."""
    node = a_follower(cluster, topic, random_)
    while_killed(node, lambda: flip(random_.choice(logs_of(node, topic)), random_))


def flip(log, random_):
    """Changes a byte in the middle of a segment. -> where"""
    segment = random_.choice([f for f in sorted(log.glob("*.log")) if segments.batch_bytes(f) > 200])
    with open(segment, "r+b") as f:
        at = segments.batch_bytes(segment) * random_.randrange(30, 70) // 100
        f.seek(at)
        old = f.read(1)[0]
        f.seek(at)
        f.write(bytes([old ^ 0x20]))
    return segment, at


def change_value(log, value):
    """Changes a byte of a record's value, which its batch's checksum covers; the offset at the front of a batch it does not."""
    found = bytes([2 * len(value)]) + value.encode() + b"\0"  # Its length, and that no headers follow.
    [(segment, at)] = [(f, f.read_bytes().index(found)) for f in log.glob("*.log") if found in f.read_bytes()]
    with open(segment, "r+b") as f:
        f.seek(at + 1)
        f.write(bytes([found[1] ^ 0x20]))


@fault()
def lose_indexes(cluster, topic, random_):
    """A leader is killed, and its logs' indexes are gone."""
    node = cluster.until_led(topic)
    while_killed(node, lambda: remove(node, topic, "*index"))


@fault()
def lose_snapshots(cluster, topic, random_):
    """A leader is killed, and what it had written down of producers is gone."""
    node = cluster.until_led(topic)
    while_killed(node, lambda: remove(node, topic, "*.snapshot"))


def remove(node, topic, pattern):
    found = [file for log in logs_of(node, topic) for file in log.glob(pattern)]
    for file in found:
        file.unlink()
    return found


# --- the disks themselves


@fault(DISK)
def fill_disk(cluster, topic, random_):
    """A disk of the leader is full for some seconds, or that of all nodes."""
    leader = cluster.until_led(topic)
    nodes = random_.choice([[leader], [leader], cluster.nodes])
    disks = [random_.choice(node.disks) for node in nodes]
    for disk in disks:
        disk.fill(leave=random_.choice([0, 200_000]))
    last(random_.uniform(3, 6))
    for disk in disks:
        disk.empty()


@fault(TWO_DISKS)
def fail_disk(cluster, topic, random_):
    """One of a node's disks fails while it runs; the other one goes on. Then the node gets the disk back."""
    node = cluster.until_led(topic)
    node.disks[-1].shut_down()
    last(random_.uniform(3, 6))
    node.kill()
    node.disks[-1].come_back()
    node.start()


# --- power


def lose_power(nodes):
    """All at once: what is not on the disk never will be, and nobody is told."""
    # Nobody may live on with a disk that has no power: a sync that is under way when ext4 is shut down says at times that it succeeded, though what it wrote is lost.
    for node in nodes:
        if node.alive():
            node.pause()
    for node in nodes:
        for disk in node.disks:
            disk.shut_down()
    for node in nodes:
        if node.alive():
            node.process.kill()
    for node in nodes:
        node.kill()
        for disk in node.disks:
            disk.come_back()


@fault(DISK)
def power_of_one(cluster, topic, _random):
    """A leader loses its power, and all that it had not synced."""
    node = cluster.until_led(topic)
    lose_power([node])
    node.start()


@fault(DISK)
def power_of_all(cluster, _topic, _random):
    """All nodes lose their power at once, and all that they had not synced."""
    lose_power(cluster.nodes)
    cluster.start()
