"""Slow links between the brokers of a cluster on loopback. Unlike network.py, they limit the rate, and need no root.

Each broker advertises a relay as its inter-broker listener. Clients and controllers connect directly. While a broker is down, its relay
accepts connections and closes them, as a TCP proxy does.
"""
import collections
import contextlib
import math
import os
import queue
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .broker import Broker, free_port
from .cluster import Cluster

# The connections of a link take turns of this size, so a small request does not wait for another connection's large response.
CHUNK_BYTES = 64 << 10
# A link that was idle for at most this long makes up for it, so that late wake-ups do not lower its rate.
BURST_SECONDS = 0.01
# The chunks that a connection can have in flight during the delay.
CHUNKS_IN_FLIGHT = 64


class Link:
    """One direction between two brokers. All of their connections share its rate."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._free_at = 0.0
        self._recent: collections.deque[tuple[float, int]] = collections.deque(maxlen=10_000)

    def transmit(self, size: int, rate: float) -> None:
        """Returns once the link has had the time to carry `size` more bytes."""
        with self._lock:
            now = time.monotonic()
            done = self._free_at = max(self._free_at, now - BURST_SECONDS) + size / rate
            self._recent.append((done, size))
        if done > now:
            time.sleep(done - now)

    def bytes_in_last_second(self) -> int:
        with self._lock:
            start = time.monotonic() - 1
            return sum(size for done, size in self._recent if done > start)


class Links:
    """Reconfigures a cluster that has not started. `rate` is in bytes per second, and `delay` in seconds, both for each direction."""

    def __init__(self, cluster: Cluster, rate: float = math.inf, delay: float = 0.0) -> None:
        self.cluster, self.rate, self.delay = cluster, rate, delay
        self._boosted: Broker | None = None
        # None stands for a peer that disconnected before it was identified.
        peers = [*cluster.nodes, None]
        self._links = {(source, target): Link() for source in peers for target in peers}
        self._listeners: list[socket.socket] = []
        # A client that starts at one of these addresses reaches the brokers over the links too.
        self.addresses: dict[Broker, str] = {}
        for node in cluster.nodes:
            port, relay_port = free_port(), free_port()
            node.properties["listeners"] += f",REPLICATION://127.0.0.1:{port}"
            node.properties["advertised.listeners"] += f",REPLICATION://127.0.0.1:{relay_port}"
            node.properties["listener.security.protocol.map"] += ",REPLICATION:PLAINTEXT"
            node.properties["inter.broker.listener.name"] = "REPLICATION"
            node.write_config()
            self.addresses[node] = f"127.0.0.1:{relay_port}"
            self._listeners.append(socket.create_server(("127.0.0.1", relay_port)))
            threading.Thread(target=self._accept, args=[self._listeners[-1], node, port], daemon=True).start()

    def end(self, keep: bool) -> None:
        """Closes the listeners, for the `ends` fixture. The connections close when the brokers exit."""
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def utilization(self, source: Broker, target: Broker) -> float:
        """The share of the rate that was used in the last second."""
        return self._links[source, target].bytes_in_last_second() / self.rate

    @contextlib.contextmanager
    def boosted(self, node: Broker) -> Iterator[None]:
        """Makes the links to `node` five times as fast. Otherwise a replica never catches up with a load that saturates equal links."""
        self._boosted = node
        try:
            yield
        finally:
            self._boosted = None

    def _accept(self, listener: socket.socket, node: Broker, port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=[listener.accept()[0], node, port], daemon=True).start()

    def _relay(self, inbound: socket.socket, node: Broker, port: int) -> None:
        with contextlib.suppress(OSError), inbound, socket.create_connection(("127.0.0.1", port)) as outbound:
            peer = self._peer_of(inbound)
            for end in (inbound, outbound):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # The kernel would otherwise grow the buffer until it holds more than a second of the link.
                end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * CHUNK_BYTES)
            responses = threading.Thread(target=self._copy, args=[outbound, inbound, node, peer], daemon=True)
            responses.start()
            self._copy(inbound, outbound, peer, node)
            responses.join()

    def _peer_of(self, inbound: socket.socket) -> Broker | None:
        """The broker whose process has the other end of the connection. The address cannot tell, because all brokers share it."""
        ports = f"{inbound.getpeername()[1]:04X}", f"{inbound.getsockname()[1]:04X}"
        # A JVM connects to IPv4 addresses with IPv6 sockets.
        tables = [table for table in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")) if table.exists()]
        rows = (line.split() for table in tables for line in table.read_text().splitlines()[1:])
        name = next((f"socket:[{row[9]}]" for row in rows if (row[1][-4:], row[2][-4:]) == ports), None)
        return next((node for node in self.cluster.nodes if node.process and name in _open_files(node.process.pid)), None)

    def _copy(self, reader: socket.socket, writer: socket.socket, source: Broker | None, target: Broker | None) -> None:
        in_flight: queue.Queue[tuple[float, bytes]] = queue.Queue(CHUNKS_IN_FLIGHT)
        delivery = threading.Thread(target=_deliver, args=[in_flight, reader, writer], daemon=True)
        delivery.start()
        with contextlib.suppress(OSError):
            while data := reader.recv(CHUNK_BYTES):
                self._links[source, target].transmit(len(data), self.rate * (5 if target and target is self._boosted else 1))
                in_flight.put((time.monotonic() + self.delay, data))
        in_flight.put((0.0, b""))
        delivery.join()


def _deliver(in_flight: queue.Queue[tuple[float, bytes]], reader: socket.socket, writer: socket.socket) -> None:
    """Writes each chunk when it is due, up to the empty one. After an error it discards them, so that the reading thread never blocks."""
    while True:
        due, data = in_flight.get()
        if not data:
            break
        if (wait := due - time.monotonic()) > 0:
            time.sleep(wait)
        try:
            writer.sendall(data)
        except OSError:
            with contextlib.suppress(OSError):
                reader.shutdown(socket.SHUT_RD)
    with contextlib.suppress(OSError):
        writer.shutdown(socket.SHUT_WR)


def _open_files(pid: int) -> set[str]:
    names = set()
    with contextlib.suppress(OSError):
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):
                names.add(os.readlink(f"/proc/{pid}/fd/{descriptor}"))
    return names
