"""Avro schemas, with fastavro as the oracle."""
import copy
import datetime
import decimal
import io
import json
import math
import uuid
from collections.abc import Iterator
from random import Random
from typing import Any

import fastavro
from fastavro.read import SchemaResolutionError

from . import Sample, integer, real, text

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
LOGICAL = [{"type": "int", "logicalType": "date"}, {"type": "long", "logicalType": "timestamp-micros"}, {"type": "int", "logicalType": "time-millis"},
           {"type": "string", "logicalType": "uuid"}, {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 3}]


class UnionValue(dict[str, Any]):
    """Is written with the tag of its branch, and equals the printed value with or without that tag."""

    def __eq__(self, printed: object) -> bool:
        return dict(self) == printed or list(self.values()) == [printed]


def _tag(schema: Any) -> str:
    return schema if isinstance(schema, str) else schema.get("name", schema["type"])


def _name(rng: Random) -> str:
    return f"{rng.choice(['shop', 'shop.eu'])}.T{rng.getrandbits(32)}"


def _union(branches: list[Any]) -> list[Any]:
    return list({_tag(it): it for it in branches if not isinstance(it, list)}.values()) or ["null"]


def _record(rng: Random, depth: int, leaves: list[Any]) -> dict[str, Any]:
    name, fields = _name(rng), [{"name": f"f{it}", "type": _type(rng, depth - 1, leaves)} for it in range(rng.randint(1, 4))]
    if rng.random() < 0.2:
        fields.append({"name": "next", "type": ["null", name], "default": None})
    return {"type": "record", "name": name, "fields": fields}


def _type(rng: Random, depth: int, leaves: list[Any]) -> Any:
    match rng.randrange(10 if depth > 0 else 5):
        case 0:
            return {"type": "enum", "name": _name(rng), "symbols": ["A", "B", "C"]} | rng.choice([{}, {"default": "A"}])
        case 5:
            return {"type": "fixed", "name": _name(rng), "size": rng.randint(1, 4)}
        case 6:
            kind, key = rng.choice([("array", "items"), ("map", "values")])
            return {"type": kind, key: _type(rng, depth - 1, leaves)}
        case 7 | 8:
            return _union([_type(rng, depth - 1, leaves) for _ in range(rng.randint(2, 4))])
        case 9:
            return _record(rng, depth, leaves)
    return rng.choice(leaves)


def _objects(schema: Any) -> Iterator[dict[str, Any]]:
    """Every field and complex type."""
    if isinstance(schema, dict):
        yield schema
        yield from _objects(list(schema.values()))
    elif isinstance(schema, list):
        for item in schema:
            yield from _objects(item)


def _mutate(rng: Random, node: dict[str, Any]) -> None:
    if "fields" in node:
        rng.shuffle(node["fields"])
        if rng.random() < 0.7:
            node["fields"].append({"name": f"f{rng.getrandbits(32)}", "type": "int"} | rng.choice([{}, {"default": 1}]))
    elif "name" in node and rng.random() < 0.25:
        node |= {"name": node["name"] + "x", "aliases": rng.choice([[], [node["name"]]])}
    elif "symbols" in node:
        node["symbols"] = [*rng.sample("BCD", rng.randint(1, 3)), "A"]
    elif "size" in node:
        node["size"] += 1
    else:
        key = next(it for it in ("items", "values", "type") if it in node)
        branches, other = node[key] if isinstance(node[key], list) else [node[key]], rng.choice(PRIMITIVES)
        node[key] = rng.choice([other, other, _union([other, *branches]), rng.choice(branches)])
        node.pop("default", None)


def _logical_value(rng: Random, logical_type: str) -> tuple[Any, str]:
    moment = datetime.datetime(1900, 1, 1) + datetime.timedelta(microseconds=rng.getrandbits(52))
    time = moment.time().replace(microsecond=rng.randrange(1000) * 1000)
    number, identifier = decimal.Decimal(integer(rng, 64)).scaleb(-3), uuid.UUID(int=rng.getrandbits(128))
    return {
        "date": (moment.date(), moment.date().isoformat()),
        "timestamp-micros": (moment.replace(tzinfo=datetime.UTC), moment.isoformat(timespec="microseconds") + "Z"),
        "time-millis": (time, time.isoformat("milliseconds")),
        "uuid": (identifier, str(identifier)),
        "decimal": (number, str(number)),
    }[logical_type]


class AvroCase:
    type = "AVRO"

    def __init__(self, schema: Any) -> None:
        self.schema, self.text, self.parsed = schema, json.dumps(schema), fastavro.parse_schema(schema)
        self.records = {it["name"]: it for it in _objects(schema) if "fields" in it}

    @staticmethod
    def generate(rng: Random, evolving: bool) -> AvroCase:
        """Schema resolution ignores logical types, so an evolving schema has none."""
        return AvroCase(_record(rng, 2, PRIMITIVES) if evolving else _record(rng, 4, [*PRIMITIVES, *LOGICAL]))

    def mutated(self, rng: Random) -> AvroCase:
        schema = copy.deepcopy(self.schema)
        # The recursive field must stay nullable, or no value ends.
        _mutate(rng, rng.choice([it for it in _objects(schema) if it.get("name") != "next"]))
        return AvroCase(schema)

    def _value(self, rng: Random, schema: Any) -> tuple[Any, Any]:
        """A value for fastavro, and its JSON form."""
        value: Any
        match schema:
            case list():
                branch = rng.choice(schema)
                value, printed = self._value(rng, branch)
                return (_tag(branch), value), None if branch == "null" else UnionValue({_tag(branch): printed})
            case {"logicalType": logical_type}:
                return _logical_value(rng, logical_type)
            case {"type": "record" | "map" as kind}:
                types = {it["name"]: it["type"] for it in schema["fields"]} if kind == "record" else {
                    text(rng): schema["values"] for _ in range(rng.randrange(3))}
                entries = {key: self._value(rng, it) for key, it in types.items()}
                return {key: it[0] for key, it in entries.items()}, {key: it[1] for key, it in entries.items()}
            case {"items": item}:
                items = [self._value(rng, item) for _ in range(rng.randrange(4))]
                return [it[0] for it in items], [it[1] for it in items]
            case "bytes" | {"type": "fixed"}:
                value = rng.randbytes(rng.randrange(6) if schema == "bytes" else schema["size"])
                return value, value.decode("latin-1")
            case "float" | "double":
                value = real(rng, 32 if schema == "float" else 64)
                return value, json.dumps(value) if math.isinf(value) else value
            case {"symbols": symbols}:
                value = rng.choice(symbols)
            case "int" | "long":
                value = integer(rng, 32 if schema == "int" else 64)
            case "string":
                value = text(rng)
            case "boolean":
                value = rng.random() < 0.5
            case "null":
                value = None
            case _:
                return self._value(rng, self.records[schema])
        return value, value

    def sample(self, rng: Random) -> Sample:
        (value, printed), output = self._value(rng, self.schema), io.BytesIO()
        fastavro.schemaless_writer(output, self.parsed, value)
        return Sample(output.getvalue(), printed)

    def decode(self, payload: bytes) -> Any:
        """The `repr` tells the union branches of 1, 1.0 and True apart."""
        return repr(fastavro.schemaless_reader(io.BytesIO(payload), self.parsed, return_named_type=True))

    def accepts(self, payload: bytes) -> bool:
        try:
            self.decode(payload)
        except (EOFError, IndexError):
            return False
        return True

    def reads(self, writer: AvroCase, payload: bytes) -> bool:
        try:
            fastavro.schemaless_reader(io.BytesIO(payload), writer.parsed, self.parsed)
        except SchemaResolutionError:
            return False
        except UnicodeDecodeError:
            # The specification promotes bytes to a string, whatever they contain.
            pass
        return True
