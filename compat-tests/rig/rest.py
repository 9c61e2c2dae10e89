"""Starts nodes with the REST API and calls it, directly or through a load balancer."""
import base64
import contextlib
import dataclasses
import http.client
import itertools
import json
import re
import select
import socket
import ssl
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any

from .broker import Broker, free_port
from .prometheus import scraped
from .schema_registry import Response
from .wait import until

Headers = dict[str, str]
# Broker settings under which a queue starts at once, and a lock may be short.
FAST_QUEUES = {"share.coordinator.state.topic.num.partitions": 1, "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1,
               "group.share.assignment.interval.ms": 0, "group.share.min.record.lock.duration.ms": 1000,
               "group.share.min.heartbeat.interval.ms": 100, "group.share.heartbeat.interval.ms": 200}


def enable_rest(*nodes: Broker) -> None:
    """Gives nodes that have not started a REST listener, whose port survives a restart."""
    for node in nodes:
        node.properties["rest.listener"] = f"{node.host}:{free_port()}"
        node.write_config()


def rest_url(node: Broker) -> str:
    printed = re.search(r"REST API: (https?://[^\s\"]+)", node.since_start())
    assert printed, node.tail()
    return printed[1]


def until_waiting(node: Broker, count: int) -> None:
    until(f"{count} requests wait", lambda: scraped(node, "ottla_rest_waiting_requests") == [count])


def media_type(format: str) -> str:
    return f"application/vnd.kafka.{format}.v2+json"


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def target(path: str, **parameters: object) -> str:
    return f"{path}?{urllib.parse.urlencode(parameters, doseq=True)}" if parameters else path


def ok(response: Response, status: int = 200) -> Any:
    assert response.status == status, (response.status, response.text[:1000])
    return response.json()


def error_code(response: Response) -> int:
    """The code of a response that must be a well-formed error."""
    assert response.status >= 400, (response.status, response.text[:1000])
    error = response.json()
    assert error["message"] and str(error["error_code"])[:3] == str(response.status), (response.status, response.text[:1000])
    assert response.status not in (429, 503) or int(response.headers["Retry-After"]) > 0
    return int(error["error_code"])


def read_response(connection: socket.socket) -> Response:
    response = http.client.HTTPResponse(connection)
    response.begin()
    return Response(response.status, response.headers, response.read().decode())


@dataclasses.dataclass
class Event:
    """A server-sent event. A record has no name."""

    name: str
    data: Any


class Stream:
    """Parses server-sent events as a browser does: `last_id` changes only at the empty line that ends an event."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.response, self.last_id = response, ""

    def _block(self) -> dict[str, str]:
        fields: dict[str, str] = {}
        while (line := self.response.readline().decode()) != "\n":
            if not line.endswith("\n"):
                raise EOFError("the stream has ended")
            name, _, value = line[:-1].partition(":")
            assert name != "data" or name not in fields, "an event has one line of data"
            fields[name] = value.removeprefix(" ")
        self.last_id = fields.get("id", self.last_id)
        return fields

    def first_id(self) -> str:
        while not self.last_id:
            assert "data" not in self._block()
        return self.last_id

    def until_comment(self) -> None:
        while "" not in (fields := self._block()):
            assert "data" not in fields

    def event(self) -> Event:
        # A comment arrives every 10 s, so the socket's timeout alone would never expire.
        for _ in range(12):
            if "data" in (fields := self._block()):
                return Event(fields.get("event", ""), json.loads(fields["data"]))
        raise AssertionError("the stream has no event")

    def values(self, count: int) -> list[Any]:
        events = [self.event() for _ in range(count)]
        assert not [it for it in events if it.name]
        return [it.data["value"] for it in events]


class Rest:
    """The API of a node or at a URL. Every request has its own connection. Keyword arguments are query parameters."""

    def __init__(self, server: Broker | str, headers: Headers | None = None, tls: ssl.SSLContext | None = None, *,
                 host: str = "127.0.0.1", timeout: float = 90) -> None:
        self.url = server if isinstance(server, str) else rest_url(server)
        self.address = (host, int(self.url.rpartition(":")[2]))
        self.headers, self.tls, self.timeout = headers or {}, tls, timeout

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(*self.address, timeout=self.timeout, context=self.tls)
        return http.client.HTTPConnection(*self.address, timeout=self.timeout)

    def request(self, method: str, path: str, body: object = None, headers: Headers | None = None, **parameters: object) -> Response:
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        content_type = {} if body is None else {"Content-Type": "application/json"}
        with contextlib.closing(self.connect()) as connection:
            connection.connect()
            # A server may respond before it has read a request that it rejects.
            with contextlib.suppress(ConnectionError):
                connection.request(method, target(path, **parameters), encoded, content_type | self.headers | (headers or {}))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())

    def get(self, path: str, headers: Headers | None = None, **parameters: object) -> Response:
        return self.request("GET", path, None, headers, **parameters)

    def post(self, path: str, body: object = None, headers: Headers | None = None, **parameters: object) -> Response:
        return self.request("POST", path, body, headers, **parameters)

    def produce(self, topic: str, records: list[dict[str, Any]], format: str = "text", **fields: object) -> Response:
        return self.post(f"/topics/{topic}", {"records": records, **fields}, {"Content-Type": media_type(format)})

    def write(self, topic: str, *values: str, partition: int = 0) -> None:
        ok(self.produce(topic, [{"value": it, "partition": partition} for it in values]))

    def read(self, topic: str, format: str = "text", partition: int = 0, **parameters: object) -> Response:
        return self.get(f"/topics/{topic}/partitions/{partition}/records", {"Accept": media_type(format)}, **parameters)

    def values(self, topic: str, format: str = "text", partition: int = 0, **parameters: object) -> list[Any]:
        return [it["value"] for it in ok(self.read(topic, format, partition, **parameters))]

    @contextlib.contextmanager
    def stream(self, path: str, after: str = "", **parameters: object) -> Iterator[Stream]:
        """Raises ConnectionError for a status after which a client tries again."""
        headers = self.headers | {"Accept": "text/event-stream"} | ({"Last-Event-ID": after} if after else {})
        with contextlib.closing(self.connect()) as connection:
            connection.request("GET", target(f"/topics/{path}/stream", **{"format": "text", **parameters}), None, headers)
            with connection.getresponse() as response:
                if response.status >= 500:
                    raise ConnectionError(response.read())
                assert response.status == 200 and response.headers.get_content_type() == "text/event-stream", response.read()
                yield Stream(response)

    def receive(self, queue: str, **parameters: object) -> Response:
        """`queue` is GROUP/TOPIC."""
        return self.post(f"/queues/{queue}/receive", None, None, **{"format": "text", **parameters})

    def take(self, queue: str, count: int = 1) -> list[Any]:
        """Receives exactly `count` records."""
        taken: list[Any] = []

        def has_all() -> bool:
            taken.extend(ok(self.receive(queue, max_records=count - len(taken), timeout=1000))["records"])
            return len(taken) >= count

        until(f"{queue} delivers {count} records", has_all, every=0)
        assert len(taken) == count
        return taken

    def settle(self, queue: str, verb: str, *records: dict[str, Any]) -> Response:
        return self.post(f"/queues/{queue}/{verb}", {"receipts": [it["receipt"] for it in records]})

    def send(self, method: str, path: str, headers: Headers | None = None, body: bytes = b"") -> socket.socket:
        """Sends the start of a request, and leaves the rest to the caller. The small receive buffer lets a response stall early."""
        connection = socket.socket()
        connection.settimeout(90)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect(self.address)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_hostname=self.address[0])
        lines = "".join(f"{name}: {value}\r\n" for name, value in ({"Host": self.address[0]} | self.headers | (headers or {})).items())
        connection.sendall(f"{method} {path} HTTP/1.1\r\n{lines}\r\n".encode() + body)
        return connection


class RoundRobinProxy:
    """Forwards each connection to the next node that accepts it. It retries nothing else, so its clients see every failure."""

    def __init__(self, nodes: list[Broker]) -> None:
        self._addresses, self._turns = [Rest(it).address for it in nodes], itertools.count()
        self._listener = socket.create_server(("127.0.0.1", free_port()))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._forward, args=[self._listener.accept()[0]], daemon=True).start()

    def _connect(self) -> socket.socket:
        first = next(self._turns) % len(self._addresses)
        for address in self._addresses[first:] + self._addresses[:first]:
            with contextlib.suppress(ConnectionError):
                return socket.create_connection(address)
        raise ConnectionRefusedError

    def _forward(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, self._connect() as server:
            poll, ends = select.poll(), {client.fileno(): (client, server), server.fileno(): (server, client)}
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                poll.register(end, select.POLLIN)
            while True:
                for descriptor, _ in poll.poll():
                    source, sink = ends[descriptor]
                    if not (data := source.recv(1 << 16)):
                        return
                    sink.sendall(data)
