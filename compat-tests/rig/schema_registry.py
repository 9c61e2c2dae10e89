"""Starts nodes with the schema registry, and calls its REST API."""
import base64
import contextlib
import dataclasses
import http.client
import json
import re
import ssl
import urllib.parse
from typing import Any

from .broker import Broker, free_port

CONTENT_TYPE = "application/vnd.schemaregistry.v1+json"


def enable_registry(*nodes: Broker) -> None:
    """Gives nodes that have not started a registry listener, whose port survives a restart."""
    for node in nodes:
        node.properties["schema.registry.listener"] = f"{node.host}:{free_port()}"
        node.write_config()


def registry_url(node: Broker) -> str:
    """The address that the node has printed. Another program may own the default port."""
    printed = re.search(r"The schema registry is at (https?://[^\s\"]+)", node.since_start())
    assert printed, node.tail()
    return printed[1]


def quoted(subject: str) -> str:
    return urllib.parse.quote(subject, safe="")


def avro_record(name: str, *fields: dict[str, Any], **attributes: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields), **attributes}


def schema_request(schema: object, **fields: Any) -> dict[str, Any]:
    """`schema` is a text, or a value to write as JSON."""
    return {"schema": schema if isinstance(schema, str) else json.dumps(schema), **fields}


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


@dataclasses.dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str

    def json(self) -> Any:
        return json.loads(self.text)


class Registry:
    """The registry of one node. Every request has its own connection."""

    def __init__(self, node: Broker, headers: dict[str, str] | None = None, tls: ssl.SSLContext | None = None) -> None:
        self.url, self.headers, self.tls = registry_url(node), headers or {}, tls
        self.address = (node.host, int(self.url.rpartition(":")[2]))

    def connect(self) -> http.client.HTTPConnection:
        if self.tls:
            return http.client.HTTPSConnection(*self.address, timeout=60, context=self.tls)
        return http.client.HTTPConnection(*self.address, timeout=60)

    def request(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Response:
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        with contextlib.closing(self.connect()) as connection:
            connection.request(method, path, encoded, {"Content-Type": CONTENT_TYPE} | self.headers | (headers or {}))
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read().decode())

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The JSON of a request that must succeed."""
        response = self.request(method, path, body)
        assert response.status == 200, (method, path, response.text)
        return response.json()

    def error(self, method: str, path: str, body: object = None) -> int:
        """The `error_code` of a request that must fail with a well-formed error."""
        response = self.request(method, path, body)
        assert response.status != 200, (method, path, response.text)
        error = response.json()
        assert set(error) == {"error_code", "message"} and str(error["error_code"])[:3] == str(response.status), response
        return int(error["error_code"])

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def register(self, subject: str, schema: object, **fields: Any) -> int:
        """Returns the id. `fields` are those of the request, such as `schemaType`."""
        return int(self.call("POST", f"/subjects/{quoted(subject)}/versions", schema_request(schema, **fields))["id"])
