"""Every request and response at every version, as dictionaries, by the JSON schemas in the jar of Kafka's Java client."""
import functools
import json
import re
import struct
import zipfile
from typing import Any

from . import places, wire

Message = dict[str, Any]

FORMATS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d", "uuid": "16s"}
FIXED = {name: struct.Struct(">" + form) for name, form in FORMATS.items()}


def schema_jar() -> str | None:
    """The client jar of the Kafka release that ottla follows, if it is installed."""
    classpath = places.COMPAT / "java-messages.classpath"
    jars = classpath.read_text().strip().split(":") if classpath.exists() else []
    return next((jar for jar in jars if "kafka-clients-" in jar), None)


@functools.cache
def schemas() -> dict[str, Message]:
    path = schema_jar()
    assert path, "the schemas are not installed"
    with zipfile.ZipFile(path) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if name.startswith("common/message/") and name.endswith(".json")]
    parsed = [json.loads(re.sub(r"^\s*//.*$", "", text, flags=re.M)) for text in texts]
    return {schema["name"]: schema for schema in parsed}


def api_names() -> dict[int, str]:
    return {schema["apiKey"]: name.removesuffix("Request") for name, schema in schemas().items() if schema["type"] == "request"}


def covers(versions: str, version: int) -> bool:
    """Whether a range such as `3`, `3+`, `3-5` or `none` contains the version."""
    if versions == "none":
        return False
    low, _, high = versions.replace("+", "-32767").partition("-")
    return int(low) <= version <= int(high or low)


class Field:
    """A field of one version of a message. `fields` is set for a struct or an array of structs."""

    def __init__(self, spec: Message, schema: Message, version: int) -> None:
        self.name: str = spec["name"]
        self.is_array: bool = spec["type"].startswith("[]")
        self.kind: str = spec["type"].removeprefix("[]")
        self.is_flexible = covers(spec.get("flexibleVersions") or schema["flexibleVersions"], version)
        self.is_nullable = covers(spec.get("nullableVersions", "none"), version)
        self.tag: int | None = int(spec["tag"]) if covers(spec.get("taggedVersions", "none"), version) else None
        common = {shared["name"]: shared["fields"] for shared in schema.get("commonStructs", [])}
        specs = spec.get("fields", common.get(self.kind))
        self.fields = None if specs is None else [Field(one, schema, version) for one in specs if covers(one["versions"], version)]
        self.known = {one["name"] for one in specs or []}
        self.default = self._default(str(spec.get("default", "")))

    def _default(self, text: str) -> Any:
        if text == "null" and self.is_nullable:
            return None
        if self.is_array:
            return []
        if self.fields is not None:
            return {}
        if "int" in self.kind:
            return int(text or "0", 0)
        return {"bool": text.lower() == "true", "float64": 0.0, "uuid": bytes(16), "string": text}.get(self.kind, b"")

    def _length(self, length: int, form: str) -> bytes:
        return bytes(wire.unsigned(length + 1)) if self.is_flexible else struct.pack(form, length)

    def encode(self, value: Any) -> bytes:
        if self.is_array:
            return self._length(-1, ">i") if value is None else self._length(len(value), ">i") + b"".join(map(self._encode_one, value))
        if self.fields is not None and self.is_nullable:
            return b"\xff" if value is None else b"\x01" + self._encode_one(value)
        return self._encode_one(value)

    def _encode_one(self, value: Any) -> bytes:
        if self.kind in FIXED:
            return FIXED[self.kind].pack(value)
        if self.fields is None:
            form, raw = (">h", value and value.encode()) if self.kind == "string" else (">i", value)
            return self._length(-1, form) if value is None else self._length(len(raw), form) + bytes(raw or b"")
        # Fields of other versions are left out, so that one dictionary serves all versions.
        assert self.known.issuperset(value), f"{self.name} has no field {set(value) - self.known}"
        out = b"".join(field.encode(value.get(field.name, field.default)) for field in self.fields if field.tag is None)
        if self.is_flexible:
            tagged = sorted((field.tag, field.encode(value[field.name])) for field in self.fields if field.tag is not None and field.name in value)
            out += wire.unsigned(len(tagged)) + b"".join(wire.unsigned(tag) + wire.unsigned(len(raw)) + raw for tag, raw in tagged)
        return out

    def decode(self, source: Source) -> Any:
        if self.is_array:
            count = source.unsigned() - 1 if self.is_flexible else source.fixed("int32")
            return None if count < 0 else [self._decode_one(source) for _ in range(count)]
        if self.fields is not None and self.is_nullable and source.fixed("int8") < 0:
            return None
        return self._decode_one(source)

    def _decode_one(self, source: Source) -> Any:
        if self.kind in FIXED:
            return source.fixed(self.kind)
        if self.fields is None:
            length = source.unsigned() - 1 if self.is_flexible else source.fixed("int16" if self.kind == "string" else "int32")
            if length < 0:
                return None
            return source.take(length).decode() if self.kind == "string" else source.take(length)
        value = {field.name: field.decode(source) for field in self.fields if field.tag is None}
        for _ in range(source.unsigned() if self.is_flexible else 0):
            tag, raw = source.unsigned(), source.take(source.unsigned())
            value.update({field.name: field.decode(Source(raw)) for field in self.fields if field.tag == tag})
        return value


class Source:
    """Bytes that are read from the start."""

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, count: int) -> bytes:
        self.at += count
        assert self.at <= len(self.data), "the message is truncated"
        return self.data[self.at - count:self.at]

    def fixed(self, kind: str) -> Any:
        return FIXED[kind].unpack(self.take(FIXED[kind].size))[0]

    def unsigned(self) -> int:
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value


@functools.cache
def layout(name: str, version: int) -> Field:
    schema = schemas()[name]
    return Field({"name": name, "type": name, "fields": schema["fields"]}, schema, version)


def encode_request(api: str, version: int, body: Message) -> bytes:
    """A request with its header and without its length. The correlation id is always 0."""
    request = layout(api + "Request", version)
    header: bytes = wire.header(schemas()[api + "Request"]["apiKey"], version, 0)
    return header + (b"\0" if request.is_flexible else b"") + request.encode(body)


def decode_response(api: str, version: int, frame: bytes) -> Message:
    response, source = layout(api + "Response", version), Source(frame)
    source.take(5 if response.is_flexible and api != "ApiVersions" else 4)
    body: Message = response.decode(source)
    assert source.at == len(frame), f"{api} v{version}: {len(frame) - source.at} bytes follow the response"
    return body


class Connection:
    """A connection that logs in with SASL/PLAIN, and logs in again after the server has closed it."""

    def __init__(self, host: str, port: int, user: str, password: str) -> None:
        self.host, self.port, self.user, self.password = host, port, user, password
        self.wire: Any = None

    def send(self, request: bytes) -> None:
        if self.wire is None:
            self.wire = wire.Wire(self)
            assert self.call("SaslHandshake", 1, Mechanism="PLAIN")["ErrorCode"] == 0
            login = self.call("SaslAuthenticate", 1, AuthBytes=f"\0{self.user}\0{self.password}".encode())
            assert login["ErrorCode"] == 0, login
        self.wire.send(request)

    def receive(self) -> bytes | None:
        """Returns the response's frame, or None if the server closes the connection instead."""
        try:
            return bytes(self.wire.receive())
        except ConnectionError:
            self.close()
            return None

    def exchange(self, request: bytes) -> bytes | None:
        self.send(request)
        return self.receive()

    def call(self, api: str, version: int, **body: Any) -> Message:
        frame = self.exchange(encode_request(api, version, body))
        assert frame is not None, f"{api} v{version} closed the connection"
        return decode_response(api, version, frame)

    def served(self) -> dict[str, range]:
        """The advertised versions of each API that the schemas have too."""
        served = {}
        for entry in self.call("ApiVersions", 0)["ApiKeys"]:
            api = api_names()[entry["ApiKey"]]
            known = [v for v in range(entry["MinVersion"], entry["MaxVersion"] + 1) if covers(schemas()[api + "Request"]["validVersions"], v)]
            served[api] = range(known[0], known[-1] + 1)
        return served

    def close(self) -> None:
        if self.wire is not None:
            self.wire.close()
        self.wire = None
