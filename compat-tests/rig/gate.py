"""A TCP forwarder on loopback that a test opens and closes, as an operator would a firewall."""
import contextlib
import select
import socket
import threading
from collections.abc import Callable

from .broker import free_port


class Gate:
    """Forwards connections from `port` to `target_port` while it is open. It starts closed, and then refuses connections."""

    def __init__(self) -> None:
        self.port, self.target_port = free_port(), free_port()
        # A request with this API key closes its connection, and is not forwarded.
        self.dropped_api: int | None = None
        # It gets the API key of each request, which is forwarded when it returns.
        self.before_request: Callable[[int], None] = lambda _: None
        self._closing = threading.Event()
        self._thread: threading.Thread | None = None

    def open(self) -> None:
        self._closing.clear()
        self._thread = threading.Thread(target=self._serve, args=[socket.create_server(("127.0.0.1", self.port))], daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Returns once the listener and all connections are closed."""
        self._closing.set()
        if self._thread:
            self._thread.join()

    def _serve(self, listener: socket.socket) -> None:
        connections = []
        with listener:
            while not self._closing.is_set():
                if self._readable([listener]):
                    connections.append(threading.Thread(target=self._forward, args=[listener.accept()[0]], daemon=True))
                    connections[-1].start()
        for connection in connections:
            connection.join()

    def _forward(self, client: socket.socket) -> None:
        with contextlib.suppress(ConnectionError), client, socket.create_connection(("127.0.0.1", self.target_port)) as server:
            peers = {client: server, server: client}
            for end in peers:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while not self._closing.is_set():
                for source in self._readable(list(peers)):
                    if not (data := source.recv(1 << 16)):
                        return
                    if source is client:
                        if (api := int.from_bytes(data[4:6], "big")) == self.dropped_api:
                            return
                        self.before_request(api)
                    peers[source].sendall(data)

    @staticmethod
    def _readable(sockets: list[socket.socket]) -> list[socket.socket]:
        """Waits for a moment only, so that the caller notices when the gate closes. Unlike select, poll takes descriptors above 1023."""
        poll = select.poll()
        for each in sockets:
            poll.register(each, select.POLLIN)
        ready = dict(poll.poll(100))
        return [each for each in sockets if each.fileno() in ready]
