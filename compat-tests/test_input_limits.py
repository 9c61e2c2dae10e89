"""Every HTTP route and private RPC gets its most expensive inputs within the limits, and one beyond each.

A request may add ten times its size limit to the broker's memory. Run with `-s -n 0` for the figures, and for the delay of a second client.
"""
import base64
import contextlib
import dataclasses
import gzip
import http.client
import json
import pathlib
import re
import socket
import struct
import threading
import urllib.parse
from collections.abc import Callable

import pytest
from rig import places, stalls, wire
from rig.broker import Broker, free_port
from rig.large_schemas import SHAPES, chains, each, names
from rig.rest import Rest, enable_rest, media_type
from rig.schema_registry import CONTENT_TYPE, Registry, basic, enable_registry, schema_request
from rig.wait import until
from test_console_security import PLAIN_MODULE, Browser

pytestmark = pytest.mark.ottla_only("it has none of these routes and RPCs")

KIB, MIB = 1 << 10, 1 << 20
MEMORY_LIMIT = 256 * MIB
# Threads and the allocator's pages take this much, whatever the input.
RESOLUTION = 12 * MIB
HEAD, URL, SETTINGS, LOGIN_FORM, BODY, MIRROR_JSON = 32 * KIB, 16 * KIB, 64 * KIB, 32 * KIB, 4 * MIB, 16 * MIB
FIELD = 256 * KIB
# The lowest socket.request.max.bytes that leaves every other limit within reach. The default would allow six times the memory.
FRAME = MIRROR_JSON + KIB
CONTROLLER_FRAME, CONTROLLER_KEYS = 64 * MIB, [*range(10000, 10004), 10080]
# The shapes that exceed their bound, with the MiB that they may take instead. docs/reference/schema-formats.md has their measured use.
MISSES = {
    **{f"protobuf-{it}": 70 for it in ["messages", "fields", "small-messages", "maps", "names", "references", "large-reference"]},
    "protobuf-descriptor": 85, "protobuf-descriptor-compared": 105, "protobuf-small-messages-compared": 120, "protobuf-names-compared": 130,
    "protobuf-option-names-compared": 165,
    "json-resources": 60, "json-resources-compared": 60, "json-subschemas": 50, "json-subschemas-compared": 90,
    "avro-namespace": 70, "avro-namespace-compared": 85,
}


class Node(Broker):
    """A broker with the topic `t`, the group `g` and the subject `s`, on which every listener has served a request."""

    def __init__(self, has_login):
        super().__init__("input-limits", {"memory.limit.bytes": MEMORY_LIMIT, "socket.request.max.bytes": FRAME, "offsets.topic.num.partitions": 1,
                                          "http.listener": f"127.0.0.1:{free_port()}"})
        if has_login:
            self.properties["listeners"] += f",USERS://{self.host}:{free_port()}"
            self.properties["listener.security.protocol.map"] += ",USERS:SASL_PLAINTEXT"
            self.properties |= {"advertised.listeners": None, "sasl.enabled.mechanisms": "PLAIN",
                                "http.console.oidc.issuer": f"http://127.0.0.1:{free_port()}", "http.console.oidc.client.id": "console",
                                "listener.name.users.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_alice="alice-secret";'}
        self.has_login, self.is_reusable = has_login, False
        enable_registry(self)
        enable_rest(self)

    def set_up(self):
        self.start()
        self.registry, self.browser = Registry(self, basic("alice", "alice-secret") if self.has_login else None), Browser(self)
        with wire.Wire(self) as connection:
            assert wire.create_topic_answer(connection.ask(wire.create_topic(1, "t"))) == wire.NO_ERROR
            commit = wire.header(8, 2, 1) + wire.string("g") + struct.pack(">ihqi", -1, 0, -1, 1) + wire.string("t") + struct.pack(">iiqh", 1, 0, 0, 0)
            connection.ask(wire.header(wire.FIND_COORDINATOR, 0, 1) + wire.string("g"))
            until("the group has an offset", lambda: connection.ask(commit).endswith(b"\0\0"))
        self.registry.register("s", '"int"')
        until("a second client is served", self.serves)
        assert self.browser.log_in("alice").status == 303 if self.has_login else self.browser.is_logged_in()
        self.idle = self.rss("RssAnon")

    def serves(self):
        """A write and a read, on a Kafka listener and in the registry."""
        with wire.Wire(self) as connection:
            error, offset = wire.produce_answer(connection.ask(wire.produce(1, "t", wire.values_batch([b"second"]))))
            is_read = not error and b"second" in connection.ask(wire.fetch(2, "t", offset))
        return is_read and self.registry.call("PUT", "/mode/second", {"mode": "READWRITE"}) and self.registry.get("/schemas/ids/1")

    def restart(self):
        """Keeps the stored schemas, and frees the memory that earlier requests took."""
        self.stop()
        self.start()
        until("a second client is served", self.serves)
        assert self.browser.is_logged_in()
        self.idle = self.rss("RssAnon")


@dataclasses.dataclass
class Input:
    """`request(node, 0)` prepares the largest input, and `request(node, 1)` one beyond. The result sends it, and returns a status and a text."""

    entrance: str
    shape: str
    limit: int
    request: Callable
    error: str
    # The statuses that show that the largest input has reached its handler.
    statuses: tuple = (200,)
    set_up: Callable = lambda node: None
    has_login: bool = False
    # A part of the response to the largest input.
    response: str = ""

    @property
    def name(self):
        return f"{self.entrance} {self.shape}".replace(" ", "_")


def http_head(method, target, headers):
    return f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n{''.join(f'{name}: {value}{chr(13)}{chr(10)}' for name, value in headers.items())}\r\n".encode()


def over_http(address, method, target, headers, body=b""):
    data = http_head(method, target, headers | ({"Content-Length": len(body)} if body else {})) + body

    def send():
        with socket.create_connection(address, 120) as connection:
            # A server may respond before it has read a request that is too large.
            with contextlib.suppress(ConnectionError):
                connection.sendall(data)
            response = http.client.HTTPResponse(connection)
            response.begin()
            return response.status, f"{response.reason} {response.read().decode(errors='replace')}"

    return send


def compact(data):
    return wire.unsigned(len(data) + 1) + data


def array(element, count):
    return wire.unsigned(count + 1) + element * count


def rpc_frame(key, body):
    return wire.header(key, 0, 1) + b"\0" + body


def over_kafka(node, key, body, size=0):
    """The status is 200 for a response. If the broker closes the connection, the text is what it has logged."""
    data = wire.framed(rpc_frame(key, body).ljust(size, b"\0"))

    def send():
        logged = len(node.since_start())
        with wire.Wire(node) as connection:
            if key in CONTROLLER_KEYS:
                connection.close()
                connection.socket = socket.create_connection((node.host, node.controller_port), 120)
            with contextlib.suppress(ConnectionError):
                connection.socket.sendall(data)
                return 200, connection.receive().decode(errors="replace")
        until("the broker logs why it closed the connection", lambda: "Closing connection" in node.since_start()[logged:])
        return 0, node.since_start()[logged:]

    return send


# The registry

def to_registry(node, method, target, body=b""):
    return over_http(node.registry.address, method, target, {"Content-Type": CONTENT_TYPE}, body)


def registry_path(route, subject="s"):
    values = {"subject": subject, "id": 1, "version": "latest", "guid": "0" * 32, "context": "c", "namespace": "n", "name": "n"}
    return route.partition(" ")[2].format(**values)


def longest_url(route):
    def request(node, extra):
        target = registry_path(route, "u") + "?" + "key=a&value=b&" * 63 + "a=b&subject="
        return to_registry(node, route.split()[0], target.ljust(URL + extra, "x"))

    return Input(f"registry {route}", "url", URL, request, f"at most {URL} bytes", (200, 204, 400, 404, 422))


def largest_settings(route):
    def request(node, extra):
        body = "{" + '"mode":"READWRITE",' * ("mode" in route) + '"defaultMetadata":{"properties":{' + each('"@":""', 6000, ",") + "}}}"
        return to_registry(node, "PUT", registry_path(route, "u"), body.ljust(SETTINGS + extra).encode())

    return Input(f"registry {route}", "settings", SETTINGS, request, f"limit of {SETTINGS} bytes")


def schema_body(shape, extra, text=None):
    references = [{"name": f"r{number}", "subject": f"r{number}", "version": 1} for number in range(len(shape.references()))]
    return schema_request(text or shape.text(shape.count + extra), schemaType=shape.schema_type, references=references)


def store(shape, has_version):
    """Registers the references, and a version that differs from the largest schema, so that a request has to parse both."""
    def set_up(node):
        for number, text in enumerate(shape.references()):
            node.registry.register(f"r{number}", text, schemaType=shape.schema_type)
        if has_version:
            node.registry.call("POST", "/subjects/large/versions", schema_body(shape, -1))
        if has_version or shape.references():
            node.restart()

    return set_up


def largest_schema(route, name, has_version):
    def request(node, extra):
        return to_registry(node, "POST", registry_path(route, "large") + "?verbose=true", json.dumps(schema_body(SHAPES[name], extra)).ljust(BODY).encode())

    statuses = (200, 404, 409) if has_version else (200,) if SHAPES[name].is_printable else (422,)
    return Input(f"registry {route}", name + "-compared" * has_version, BODY, request, SHAPES[name].error, statuses, store(SHAPES[name], has_version))


CONTRACTS = {
    "metadata": lambda: '"metadata":{"properties":{' + each('"@":""', 24_000, ",") + "}}",
    "nested-metadata": lambda: '"metadata":[' + chains('{"":', "}", "0", 800_000) + "]",
    "references": lambda: '"references":[' + ",".join(['{"name":"","subject":"s","version":1}'] * 110_000) + "]",
}


def largest_contract(route, name):
    def request(node, extra):
        return to_registry(node, "POST", registry_path(route), f'{{"schema":"\\"int\\"",{CONTRACTS[name]()}}}'.ljust(BODY + extra).encode())

    return Input(f"registry {route}", name, BODY, request, f"limit of {BODY} bytes", (200, 404, 422))


REGISTER = "POST /subjects/{subject}/versions"
SCHEMA_ROUTES = [REGISTER, "POST /subjects/{subject}", "POST /compatibility/subjects/{subject}/versions",
                 "POST /compatibility/subjects/{subject}/versions/{version}"]
SETTINGS_ROUTES = ["PUT /config", "PUT /config/{subject}", "PUT /mode", "PUT /mode/{subject}"]
URL_ROUTES = [
    *(f"GET /{path}" for path in """schemas schemas/types schemas/ids/{id} schemas/ids/{id}/schema schemas/ids/{id}/subjects schemas/ids/{id}/versions
      schemas/guids/{guid} schemas/guids/{guid}/ids subjects subjects/{subject}/metadata subjects/{subject}/versions subjects/{subject}/versions/{version}
      subjects/{subject}/versions/{version}/schema subjects/{subject}/versions/{version}/referencedby config config/{subject} mode mode/{subject} contexts
      v1/metadata/id v1/metadata/version associations/resources/{namespace}/{name}""".split()), "GET /",
    *(f"DELETE /{path}" for path in """subjects/{subject} subjects/{subject}/versions/{version} config config/{subject} mode mode/{subject}
      contexts/{context}""".split()),
]
# All entrances share the parsers. One gets every shape, and the others get the most expensive shape of each format.
WORST_SHAPES = ["avro-namespace", "json-resources", "protobuf-descriptor"]
# These take more only beside a stored version: for the comparison, or for the keys by which it is searched.
COMPARED_SHAPES = ["json-subschemas", "protobuf-small-messages", "protobuf-names", "protobuf-option-names"]
REGISTRY = [
    *map(longest_url, URL_ROUTES),
    *map(largest_settings, SETTINGS_ROUTES),
    *(largest_schema(REGISTER, name, False) for name in SHAPES),
    *(largest_schema(route, name, True) for route in SCHEMA_ROUTES for name in WORST_SHAPES),
    *(largest_schema(REGISTER, name, True) for name in COMPARED_SHAPES),
    *(largest_contract(route, name) for route in SCHEMA_ROUTES for name in CONTRACTS),
]


# The console and monitoring

def largest_head(service, path):
    """The query names the objects that exist, and the rest of the head is a search text that every page escapes."""
    def request(node, extra):
        target = f"{path}?topic=t&group=g&subject=s&version=1&from=1&id=1&partition=0&offset=0&key=retention.ms&name=t&mirror=m&user=u&q="
        headers = {f"h{number}": "" for number in range(99)}
        return over_http(node.browser.address, "GET", target + "'" * (HEAD + extra - len(http_head("GET", target, headers))), headers)

    return Input(f"{service} GET {path}", "head", HEAD, request, "Request Header Fields Too Large", (200, 303, 400, 404, 409, 503))


def to_console(node, path, fields, size):
    """The last field is a function of the bytes that are left for it."""
    *fixed, (name, value) = fields.items()
    start = urllib.parse.urlencode([("csrf", node.browser.csrf), *fixed, (name, "")]).encode()
    body = start + value(size - len(start))
    return over_http(node.browser.address, "POST", path, node.browser.headers(), (body + b"&").ljust(size, b"x") if len(body) < size else body)


def repeated(unit):
    return lambda size: unit * (size // len(unit))


def numbered(template):
    return lambda size: b"".join(template % number for number in range(size // len(template % 999_999)))[:-1]


# Pages expand quotes and control characters, and each item of a list takes memory of its own.
QUOTES, CONTROLS, LINES, NUMBERS = repeated(b'"'), repeated(b"\1"), repeated(b"a=\n"), repeated(b"0,")
FILLERS = {"quotes": QUOTES, "controls": CONTROLS, "lines": LINES, "numbers": NUMBERS, "ranges": numbered(b"%d_0_1."),
           "objects": lambda size: b"[" + chains('{"":', "}", "0", size // 5 - 200).encode() + b"]"}
CURSOR = ({"topic": "t"}, "cursor:ranges q:controls")
ACL = ({"resource_type": "TOPIC", "pattern_type": "LITERAL", "operation": "READ", "permission": "ALLOW", "name": "t", "principal": "User:u", "host": "*"},
       "name:controls")
# For each form: valid fields, and the fields that get a filler, one at a time.
FORMS = {
    "/topics/new": ({"name": "new"}, "name:controls settings:lines settings:quotes"),
    "/topics/restore": ({"topic": "t"}, "name:controls"),
    "/topics/purge": ({}, "topic:controls"),
    "/topic/setting": ({"topic": "t", "key": "cleanup.policy"}, "value:numbers value:controls key:controls"),
    "/topic/grow": ({"topic": "t"}, "count:controls"),
    "/topic/delete": ({"topic": "t"}, "confirm:controls topic:controls"),
    "/topic/delete-records": ({"topic": "t", "confirm": "t", "before": "offset"}, "plan:ranges value:controls"),
    "/topic/produce": ({"topic": "t"}, "value:quotes value:controls headers:lines"),
    "/topic/records": CURSOR,
    "/topic/records/more": CURSOR,
    "/topic/records/export": CURSOR,
    "/group/pause": ({}, "group:controls"),
    "/group/resume": ({}, "group:controls"),
    "/group/delete": ({}, "group:controls"),
    "/group/reset": ({"group": "g", "topic": "t", "to": "earliest"}, "partitions:numbers"),
    "/transaction": ({}, "id:controls"),
    "/acls/new": ACL,
    "/acls/delete": ACL,
    "/users/edit": ({"user": "u", "name": "u", "mechanism": "SCRAM-SHA-256", "password": "p"}, "password:quotes user:controls"),
    "/users/delete": ({"mechanism": "SCRAM-SHA-256"}, "user:controls"),
    "/users/groups/join": ({"user": "u", "group": "g"}, "user:controls group:controls"),
    "/users/groups/leave": ({"user": "u", "group": "g"}, "user:controls group:controls"),
    "/quotas/new": ({"producer_byte_rate": "1"}, "user:controls"),
    "/quotas/edit": ({"user": "u"}, "producer_byte_rate:controls"),
    "/explain": ({"kind": "topic"}, "name:controls"),
    "/schemas/new": ({"subject": "new", "schema": '"int"'}, "schema:objects schema:controls schema:quotes references:lines subject:controls"),
}
PAGES = """/broker /counters /topics /topics/deleted /topics/reassignments /topic /topic/groups /topic/producers /topic/explain /topic/settings /topic/record
    /topic/record/download /groups /group /group/members /group/rebalances /group/explain /transactions /mirrors /mirror /mirror/groups /clients /acls /users
    /quotas /explain/partition /explain/access /schemas /schema /schema/compare /assets/console.css /assets/console.js /assets/icon.svg /login
    /runbook /users/groups /topic/dead-letters""".split()
MONITORING = ["/", "/metrics", "/health/live", "/health/ready", "/health/in-sync", "/health/cluster", "/health/safe-to-stop"]


def largest_form(path, fields, filled):
    name, filler = filled.split(":")

    limit = {"key": BODY, "value": BODY, "plan": BODY, "cursor": BODY, "schema": MIB}.get(name, FIELD)

    def request(node, extra):
        def value(left):
            return FILLERS[filler](left) if limit == BODY else FILLERS[filler](limit).ljust(limit + extra)

        others = {key: it for key, it in fields.items() if key != name}
        return to_console(node, f"/console{path}", others | {name: value}, BODY + extra * (limit == BODY))

    error = f"the limit is {limit}" if name == "schema" else f"at most {limit} bytes"
    return Input(f"console POST /console{path}", filled, BODY, request, error, (200, 303, 400, 404, 409))


def schema_form(name):
    def request(node, extra):
        text = urllib.parse.quote(SHAPES[name].text(SHAPES[name].count + extra)).encode()
        return to_console(node, "/console/schemas/new", {"subject": "large", "type": SHAPES[name].schema_type, "schema": lambda _: text}, BODY)

    return Input("console POST /console/schemas/new", name, BODY, request, SHAPES[name].error, (303,))


def reset_form(node, extra):
    plan = b",".join(b"t" * 70 + b":%d:0" % number for number in range(50_000 + extra))
    return to_console(node, "/console/group/reset", {"group": "g", "plan": lambda _: plan}, BODY)


def login_form(path, statuses):
    def request(node, extra):
        return to_console(node, path, {"method": "password", "password": "p", "user": CONTROLS}, LOGIN_FORM + extra)

    return Input(f"console POST {path}", "controls", LOGIN_FORM, request, f"at most {LOGIN_FORM} bytes", statuses, has_login=True)


CONSOLE = [
    *(largest_head("monitoring", path) for path in MONITORING),
    *(largest_head("console", f"/console{path}") for path in ["", *PAGES, *FORMS]),
    *(largest_form(path, fields, it) for path, (fields, filled) in FORMS.items() for it in filled.split()),
    *map(schema_form, WORST_SHAPES),
    Input("console POST /console/group/reset", "plan", BODY, reset_form, "at most 50000 partitions", (400, 404, 503, 504)),
    login_form("/console/login", (401, 403)),
    login_form("/console/logout", (303,)),
    dataclasses.replace(largest_head("console", "/console/login/callback"), statuses=(403,), has_login=True, response="This login has expired"),
]


# The REST API

REST_BODY = 16 * MIB
AVRO_ARRAY, AVRO_VALUES = '{"type":"array","items":"int"}', 1_000_000
V3_RECORDS = "/v3/clusters/{cluster}/topics/{topic}/records"
BATCH_ENTRY = '{"id":"@' + "x" * 75 + '","value":{"type":"STRING","data":"' + "x" * 35 + '"}}'


def rest_path(route):
    return route.format(topic="t", partition=0, cluster="c", group="q")


def largest_rest_head(method, route):
    """A stream would not end, so it gets the longest event id instead of a header that is ignored."""
    is_stream = route.endswith("/stream")

    def request(node, extra):
        name, headers = "Last-Event-ID" if is_stream else "Padding", {f"h{number}": "" for number in range(98)}
        size = HEAD + extra - len(http_head(method, rest_path(route), headers | {name: ""}))
        return over_http(Rest(node).address, method, rest_path(route), headers | {name: "A" * size})

    return Input(f"rest {method} {route}", "head", HEAD, request, "Request Header Fields Too Large", (400,) if is_stream else (200,))


def largest_rest_body(route, shape, body, statuses=(200,), content_type="application/json", is_compressed=False, response=""):
    def request(node, extra):
        # The padding is inside the JSON value, because a v3 body is limited by object.
        text = body()
        data, headers = (text[:-1].ljust(REST_BODY + extra - 1) + text[-1]).encode(), {"Content-Type": content_type}
        assert len(data) == REST_BODY + extra
        if is_compressed:
            data, headers = gzip.compress(data, 1), headers | {"Content-Encoding": "gzip"}
        return over_http(Rest(node).address, "POST", rest_path(route), headers, data)

    return Input(f"rest POST {route}", shape, REST_BODY, request, "exceeds rest.max.request.bytes", statuses, response=response)


def items(item, count):
    return "[" + ",".join([item] * count) + "]"


def small_objects():
    return "[" + chains('{"":', "}", "0", 3_000_000) + "]"


def with_schema(schema, value):
    return lambda: f'{{"value_schema":{json.dumps(schema)},"records":[{{"value":{value()}}}]}}'


# For each shape of a v2 request: its format, and its body. A record above max.message.bytes gets 422, but only after it has been encoded.
V2_BODIES = {
    "records": ("text", lambda: '{"records":' + items('{"value":"' + "x" * 150 + '"}', 100_000) + "}"),
    "headers": ("text", lambda: '{"records":' + items('{"headers":' + items('{"key":""}', 1000) + "}", 1500) + "}"),
    "objects": ("json", lambda: '{"records":[{"value":' + small_objects() + "}]}"),
    "avro-array": ("avro", with_schema(AVRO_ARRAY, lambda: items("0", AVRO_VALUES - 1))),
    "avro-objects": ("avro", with_schema(AVRO_ARRAY, lambda: "[" + chains('{"a":', "}", "0", AVRO_VALUES - 1) + "]")),
    "protobuf-array": ("protobuf", with_schema('syntax="proto3";message M{repeated M m=1;}', lambda: '{"m":' + items("{}", 5_000_000) + "}")),
    "jsonschema-objects": ("jsonschema", with_schema('{"type":"array"}', small_objects)),
}
REST = [
    *(largest_rest_head("GET", it) for it in ["/ready", "/openapi.json", "/brokers", "/topics", "/v3/clusters"]),
    *(largest_rest_head("GET", "/topics/{topic}" + it) for it in ["", "/stream", "/partitions"]),
    *(largest_rest_head("GET", "/topics/{topic}/partitions/{partition}" + it) for it in ["", "/offsets", "/records", "/stream"]),
    largest_rest_head("POST", "/queues/{group}/{topic}/receive"),
    *(largest_rest_body("/topics/{topic}", shape, body, (200, 400, 422), media_type(format)) for shape, (format, body) in V2_BODIES.items()),
    largest_rest_body("/topics/{topic}/partitions/{partition}", "gzip", V2_BODIES["records"][1], (200,), media_type("text"), is_compressed=True),
    largest_rest_body("/topics/{topic}", "avro-too-many", with_schema(AVRO_ARRAY, lambda: items("0", 8_000_000)), (413,), media_type("avro"),
                      response=f"more than {AVRO_VALUES} JSON values"),
    largest_rest_body("/topics/{topic}/raw", "bytes", lambda: "x", (413,), response="MESSAGE_TOO_LARGE"),
    largest_rest_body(V3_RECORDS, "objects", lambda: '{"value":{"type":"JSON","data":' + small_objects() + "}}", (413,), response="MESSAGE_TOO_LARGE"),
    largest_rest_body(V3_RECORDS + ":batch", "entries", lambda: '{"entries":[' + each(BATCH_ENTRY, 100_000, ",") + "]}", (207,)),
    *(largest_rest_body("/queues/{group}/{topic}/" + it, "receipts", lambda: '{"receipts":' + items('"' + "A" * 33_000 + '"', 500) + "}", (413,),
                        response="more than 500 receipts")
      for it in ["accept", "release", "reject", "renew"]),
]


# The private RPCs

UUID, TOPIC_ID = bytes(16), "A" * 21 + "Q"
DECODED_BYTES, RESPONSE_BYTES = 64 * MIB, 128 * MIB


def frame_limit(key):
    return CONTROLLER_FRAME if key in CONTROLLER_KEYS else FRAME


def filled(name, key, shape, body):
    """`body` gets the node and the bytes that are left for its longest field."""
    limit = frame_limit(key)
    return Input(f"rpc {name} {key}", shape, limit, lambda node, extra: over_kafka(node, key, body(node, limit - 300), limit + extra), str(limit))


def long_text(name, key, before=b"", after=b""):
    return filled(name, key, "text", lambda _, size: before + compact(b"\1" * size) + after + b"\0")


def long_array(name, key, element, before=b"", after=b""):
    return filled(name, key, "array", lambda _, size: before + array(element, size // len(element)) + after + b"\0")


def many_elements(name, key, element, count, before=b"", after=b"", error="too much memory"):
    """For an array that reaches a limit before the frame does, mostly that of its decoded size or of its response."""
    def request(node, extra):
        return over_kafka(node, key, before + array(element, count + extra) + after + b"\0")

    return Input(f"rpc {name} {key}", "elements", FRAME, request, error)


def raft_head(node):
    """From another controller of this cluster, with an old vote."""
    cluster_id = node.registry.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"]
    return compact(cluster_id.encode()) + struct.pack(">i16si16sx", 2, UUID, 1, UUID) + struct.pack(">qi?x", 0, 2, True)


def small_batches(size):
    batch = wire.values_batch([b""])
    return compact(batch * (size // len(batch)))


def mirror_call(name, key, shape, text, count, error):
    def request(node, extra):
        return over_kafka(node, key, compact(text(count + extra).ljust(MIRROR_JSON if key != 10045 else 0).encode()) + struct.pack(">ix", 30_000))

    return Input(f"rpc {name} {key}", shape, MIRROR_JSON if key != 10045 else 500_000, request, error)


def listed(item, count):
    return ",".join([item] * count)


def quoted_names(count):
    return '"' + '","'.join(names(count)) + '"'


def by_topic(value, count):
    return ",".join(f'"{number:021}A":{value}' for number in range(count))


def shards(call):
    return f'{{"Shards":{{"mirror":"m","sender":1,"calls":[[0,{call}]]}}}}'


def source_check(patterns):
    return f'["m",null,[[[{patterns}],[]],[[],[]],false,null,false,null],false]'


def registry_call(name):
    def request(node, extra):
        body = json.dumps(schema_body(SHAPES[name], extra)).ljust(BODY).encode()
        return over_kafka(node, 10050, compact(b"POST") + compact(b"/subjects/large/versions") + compact(body) + b"\0")

    return Input("rpc SchemaRegistryCall 10050", name, BODY, request, SHAPES[name].error, response='"id"')


def schema_log(shape, command, response):
    def body(node, size):
        topic_id = base64.urlsafe_b64decode((node.data / "_schemas-0/partition.metadata").read_text().split()[-1] + "==")
        with wire.Wire(node) as connection:
            metadata = connection.ask(wire.header(wire.METADATA, 7, 1) + struct.pack(">i", 1) + wire.string("_schemas") + b"\0")
        # The leader epoch precedes the replica, the ISR and the empty list of offline replicas.
        epoch = int.from_bytes(metadata[-24:-20], "big")
        return struct.pack(">b16siqiq", 1, topic_id, epoch, 0, -1, 0) + compact(command(size).encode()) + struct.pack(">ix", 60_000)

    return dataclasses.replace(filled("SchemaLog", 10051, shape, body), response=response)


GROUP_STATE = '["m","Following","Exact",[]]'
# The start of a response: its correlation id, no tags, and the error code.
INVALID_REQUEST = struct.pack(">ixh", 1, 42).decode()
LOG_ID = struct.pack(">qqx", 0, 0)
RPCS = [
    long_text("RaftVote", 10000, after=bytes(41 + 2 + 14) + LOG_ID),
    filled("RaftAppendEntries", 10001, "batches", lambda node, size: raft_head(node) + LOG_ID * 2 + small_batches(size) + b"\0"),
    filled("RaftSnapshot", 10002, "batches",
           lambda node, size: raft_head(node) + bytes(8) + LOG_ID * 2 + b"\1" + struct.pack(">qq", 1 << 40, 0) + small_batches(size) + b"\0"),
    long_text("RaftTransferLeader", 10003, after=bytes(41 + 14) + LOG_ID),
    long_array("ReplicaSynced", 10010, UUID + array(bytes(17), 1) + b"\0", struct.pack(">iq", 1, 1 << 40), b"\0"),
    long_array("DescribeLag", 10011, UUID + bytes(4) + b"\1\0"),
    long_text("RemoteLog", 10012, after=UUID + bytes(5 + 21) + b"\xff"),
    many_elements("RemoteLog", 10012, bytes(13), RESPONSE_BYTES // 248,
                  b"\2t" + UUID + bytes(5 + 21) + b"\1\2t" + UUID + bytes(5) + UUID + bytes(1 + 36), bytes(7)),
    filled("LocalStart", 10013, "tags", lambda *_: UUID + bytes(9) + wire.unsigned(120_000) + b"".join(wire.unsigned(it) + b"\0" for it in range(120_000))),
    long_text("DescribeGroupActivity", 10020),
    long_text("ControlGroup", 10021, after=bytes(9) + b"\1"),
    many_elements("ControlGroup", 10021, b"\2t\1\0", DECODED_BYTES // 80, b"\2g" + bytes(9)),
    long_array("ControlGroup", 10021, bytes(13), b"\2g" + bytes(9) + b"\2\2t", b"\0"),
    many_elements("DescribePartitionActivity", 10022, bytes(4), 1000, b"\2t", b"\1", error=INVALID_REQUEST),
    long_text("ExplainAccess", 10023, compact(b"User:u") + compact(b"127.0.0.1") + b"\3\2"),
    long_text("ListDeletedTopics", 10024),
    long_text("RestoreTopic", 10025, after=UUID + b"\1" + bytes(10) + struct.pack(">i", 30_000)),
    long_text("ActAsUser", 10026, after=compact(b"127.0.0.1") + compact(b"PLAINTEXT") + b"\1"),
    long_text("DescribeNodeActivity", 10027, struct.pack(">i", 10_000), b"\1\1"),
    many_elements("ListGroupSummaries", 10028, b"\2g", RESPONSE_BYTES // 208, b"\1\1", struct.pack(">??i", True, True, 100)),
    long_array("ConsumerStart", 10029, UUID + bytes(13), bytes(8)),
    long_text("ListRejections", 10031),
    long_text("DescribeQueue", 10032),
    many_elements("DescribeSharePartitions", 10033, bytes(4) + UUID + bytes(15), 10_000, b"\2\2g", error=INVALID_REQUEST),
    mirror_call("AlterMirror", 10040, "names", lambda n: f'["m",false,{{"Topics":[[{quoted_names(n)}],"Pause"]}}]', 1_250_000 - 6, "1250000 JSON values"),
    mirror_call("AlterMirror", 10040, "settings",
                lambda n: '["m",false,{"Broker":{"Topics":[' + listed(f'[["{TOPIC_ID}",0],{{"Configure":{{"a":"b"}}}}]', n) + "]}}]",
                (1_250_000 - 5) // 7, "1250000 JSON values"),
    mirror_call("DescribeMirrors", 10041, "names", lambda n: f"[null,[{quoted_names(n)}]]", 500_000 - 2, "500000 JSON values"),
    mirror_call("CheckMirrorSource", 10042, "patterns", lambda n: source_check(listed('"a"', n)), 100_000 - 17, "100000 JSON values"),
    mirror_call("CheckMirrorSource", 10042, "classes", lambda n: source_check(listed(r'"\\w"', n)), 2000, "2000 Unicode classes"),
    mirror_call("MirrorGroups", 10043, "names", lambda n: shards(f'{{"Describe":[{quoted_names(n)}]}}'), 10_000, "10000 groups"),
    mirror_call("MirrorGroups", 10043, "share-groups",
                lambda n: '{"ShareGroups":["m",1,[' + listed('["g",{"Describe":[]}]', n) + "]]}", 1000, "1000 share groups"),
    mirror_call("MirrorGroups", 10043, "topics",
                lambda n: shards('{"Rewind":[' + listed(f'["{TOPIC_ID}",0]', n) + "]}"), 400_000 - 6, "400000 JSON arrays and objects"),
    mirror_call("MirrorGroups", 10043, "maps", lambda n: shards('{"Write":[["g",[0,[],' + GROUP_STATE + ",{" + by_topic('{"0":[0,0]}', n) + "}]]]}"),
                (400_000 - 12) // 2, "400000 JSON arrays and objects"),
    filled("ReadMirrorSource", 10044, "body", lambda _, size: b"\2m" + struct.pack(">ihh", -1, wire.METADATA, 4) + compact(bytes(size)) + b"\0"),
    mirror_call("DescribeLogGaps", 10045, "queries", lambda n: "[" + ",".join(f'["{"t" * 470}",{it},[0,1]]' for it in range(n)) + "]", 1000, "1000 partitions"),
    *map(registry_call, WORST_SHAPES),
    schema_log("settings", lambda size: '{"SetConfig":{"scope":"s","update":{"a":[' + chains('{"":', "}", "0", size // 5 - 200) + "]}}}", "within the limits"),
    schema_log("text", lambda size: json.dumps({"Register": {"subject": "s", "normalize": False, "request": {"schema": "x" * (size - 100)}}}), "too large"),
    *(mirror_call(name, key, "goals", lambda n, verb=verb: f'{{"{verb}":{{"objectives":[' + listed('{"kind":"drain","broker":1}', n) + "]}}",
                  125_000 - 3, "125000 JSON arrays and objects")
      for name, key, verb in [("AlterBalance", 10060, "cancel"), ("DescribeBalance", 10061, "preview")]),
    filled("CollectLoad", 10062, "tags", lambda *_: bytes(9) + wire.unsigned(120_000) + b"".join(wire.unsigned(it) + b"\0" for it in range(120_000))),
    mirror_call("AlterRestore", 10070, "ids", lambda n: '{"Change":[{"Seal":[' + listed(f'"{TOPIC_ID}"', n) + "]},true]}", 500_000 - 4, "500000 JSON values"),
    filled("RestoreLogs", 10071, "batches", lambda _, size: struct.pack(">i", 1000) + b"\2" + UUID + bytes(20) + b"\2" + small_batches(size) + bytes(2)),
    long_text("AlterUserGroups", 10090, b"\2", compact(b"g") + b"\1\0\0"),
    long_text("RedeliverShareRecords", 10091, b"", bytes(24) + b"\1"),
    long_text("ReportRacks", 10080, bytes(16) + b"\2", b"\1"),
]
INPUTS = [*REGISTRY, *CONSOLE, *REST, *RPCS]


def source(path):
    return (places.PACKAGE / "crates" / path).read_text()


def test_the_table_has_every_route_and_private_rpc():
    routes = re.findall(r'route\(\s*"([A-Z]+)",\s*"(.*?)"', source("broker/src/schema_registry/rest/routes.rs"))
    served = {f"registry {method} /{path}" for method, path in routes}
    served |= {f"monitoring GET {path}" for path in re.findall(r'\.route\(\s*"(.*?)"', source("http/src/http/routes.rs"))}
    console = "".join(path.read_text() for path in (places.PACKAGE / "crates/http/src/http/console").rglob("*.rs"))
    for path, post in re.findall(r'route!\(\s*"(.*?)",\s*[\w:]+(,\s*[\w:]+)?', console):
        served |= {f"console {method} /console{path}" for method in ["GET", "POST"][:1 + bool(post)]}
    served |= {f"console GET /console/assets/{name}" for name in re.findall(r'include_str!\("../assets/(.*?)"', console)}
    served.add("console GET /console/login")
    for name, path in re.findall(r'(\w+)_PATH: &str = "(/console/.*?)"', console):
        served.add(f"console {'GET' if name == 'CALLBACK' else 'POST'} {path}")
    # A Rust test compares this document with the route table.
    paths = json.loads(source("http/src/http/rest/openapi.json"))["paths"]
    served |= {f"rest {method.upper()} {path}" for path, operations in paths.items() for method in operations if method != "parameters"}
    private = re.search(r"static PRIVATE:.*?\];", source("broker/src/api/registry.rs"), re.S)[0]
    keys = dict(re.findall(r"(\d{5}) => &[\w:]+::(\w+)Request::LAYOUT", source("core/src/schema/requests/mod.rs")))
    assert set(keys.values()) == set(re.findall(r"(\w+)>\(\)", private))
    served |= {f"rpc {name} {key}" for key, name in keys.items()}
    assert served == {it.entrance for it in INPUTS}
    assert len({it.name for it in INPUTS}) == len(INPUTS) and set(MISSES) <= {it.shape for it in INPUTS}


@pytest.fixture(scope="module")
def idle_node(request):
    """Returns a node. Memory that an input has left behind would hide the needs of the next, so only small inputs share a node."""
    nodes = []

    def node_for(case):
        if nodes and not (case.limit <= HEAD and nodes[0].is_reusable and not case.has_login):
            nodes.pop().end(keep=False)
        if not nodes:
            nodes.append(Node(case.has_login))
            nodes[0].set_up()
        nodes[0].is_reusable = False
        return nodes[0]

    yield node_for
    for node in nodes:
        node.end(getattr(request.session, "some_failed", False))


@pytest.mark.parametrize(("topics", "repeated"), [(array(b"\2t\1\0", 2), "t"), (b"\2\2t" + array(bytes(13), 2) + b"\0", "t-0")], ids=["topic", "partition"])
def test_a_seek_cannot_repeat_a_topic_or_a_partition(idle_node, topics, repeated):
    node = idle_node(INPUTS[0])
    assert f"lists {repeated} twice" in over_kafka(node, 10021, b"\2g" + bytes(9) + topics + b"\0")()[1]
    node.is_reusable = True


def test_the_console_does_not_send_a_schema_whose_escapes_exceed_the_body_limit(idle_node):
    fields = {"subject": "new", "schema": lambda _: CONTROLS(MIB)}
    status, text = to_console(idle_node(INPUTS[0]), "/console/schemas/new", fields, BODY)()
    assert status == 400 and f"exceeds the limit of {BODY} bytes" in text and "(registry error 42209)" in text
    assert "bytes with JSON escapes" in text, "the request has reached the registry"


@contextlib.contextmanager
def second_client(node):
    """Yields the seconds that each of its turns has taken. The last turn begins after the block."""
    turns, failures, done = [], [], threading.Event()

    def run():
        try:
            for is_last in iter(lambda: done.wait(0.02), None):
                began = stalls.now()
                assert node.serves()
                turns.append(stalls.since(began))
                if is_last:
                    return
        except Exception as error:
            failures.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield turns
    finally:
        done.set()
        thread.join()
    assert not failures, f"the second client was not served: {failures}"


def measure(node, case, extra):
    send = case.request(node, extra)
    with second_client(node) as turns:
        pathlib.Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
        status, text = send()
    # The program's own pages are no memory that an input takes.
    peak = node.rss("VmHWM") - node.rss("RssFile")
    grown = peak - node.idle
    print(f"\n{case.name} {'beyond' if extra else 'largest'}: {grown / MIB:.0f} MiB, status {status}, a second client waited {max(turns):.2f} s", end=" ")
    return status, text, peak


@pytest.mark.long
@pytest.mark.parametrize("case", INPUTS, ids=lambda it: it.name)
def test_the_largest_input_takes_bounded_memory_and_one_beyond_is_rejected(idle_node, case, monkeypatch):
    # A redirect repeats a field of the form in its Location header.
    monkeypatch.setattr(http.client, "_MAXLINE", BODY)
    node, bound = idle_node(case), max(10 * case.limit, RESOLUTION, MISSES.get(case.shape, 0) * MIB)
    case.set_up(node)
    _, rejection, peak = measure(node, case, 1)
    beyond = peak - node.idle
    if case.limit > HEAD:
        node.restart()
    status, text, peak = measure(node, case, 0)
    assert status in case.statuses and case.response in text and "unsupported JSON" not in text, (status, text[-500:])
    assert case.error not in text or case.statuses == (422,), text[-500:]
    assert case.error in rejection, rejection[-500:]
    assert max(beyond, peak - node.idle) <= bound and peak < MEMORY_LIMIT
    node.is_reusable = case.limit <= HEAD and not case.has_login and node.rss("RssAnon") - node.idle < RESOLUTION / 3
