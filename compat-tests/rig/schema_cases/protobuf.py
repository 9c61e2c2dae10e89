"""Protobuf schemas, with protoc and Google's Python library as the oracle."""
import copy
import dataclasses
from random import Random
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from ..protoc import ProtoFile
from . import Sample, integer, real, text

KEYS = ["int32", "int64", "uint32", "uint64", "sint32", "sint64", "fixed32", "fixed64", "sfixed32", "sfixed64", "bool", "string"]
SCALARS = [*KEYS, "float", "double", "bytes", "Color"]
MESSAGES = ["Root", "Part"]
NUMBERS = [*range(1, 10), 15, 16, 2047, 2048, 536_870_911]


@dataclasses.dataclass
class Field:
    number: int
    type: str
    # A label of the language, `oneof` or `map`.
    label: str
    map_key: str

    def __str__(self) -> str:
        declared = {"map": f"map<{self.map_key}, {self.type}>", "oneof": self.type}.get(self.label, f"{self.label} {self.type}")
        # A required message could be recursive.
        return f"{declared.replace('required', 'optional') if self.type in MESSAGES else declared} field_no_{self.number} = {self.number};"


def _field(rng: Random, syntax: str, number: int, types: list[str]) -> Field:
    label = rng.choice(["optional", "repeated", "oneof", "map", *(["required", "optional"] if syntax == "proto2" else ["", ""])])
    return Field(number, rng.choice(types + MESSAGES * 2), label, rng.choice(KEYS))


def _body(fields: list[Field]) -> str:
    members = " ".join(str(it) for it in fields if it.label == "oneof")
    return (f"oneof choice {{ {members} }} " if members else "") + " ".join(str(it) for it in fields if it.label != "oneof")


def _scalar(rng: Random, field: Any) -> Any:
    match FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_"):
        case "STRING":
            return text(rng)
        case "BYTES":
            # Bytes may become a string, which Protobuf allows only if they are UTF-8.
            return text(rng).encode()
        case "BOOL":
            return rng.random() < 0.5
        case "ENUM":
            return rng.choice(field.enum_type.values).number
        case "FLOAT" | "DOUBLE" as name:
            return real(rng, 32 if name == "FLOAT" else 64)
        case name:
            return integer(rng, int(name[-2:]), signed=name[0] in "IS")


def _fill(rng: Random, message: Any, depth: int) -> None:
    message.SetInParent()
    if message.DESCRIPTOR.name == "Timestamp":
        message.seconds, message.nanos = integer(rng, 35), rng.choice([0, 5_000_000, 123_456_789])
        return
    for field in message.DESCRIPTOR.fields:
        if not field.is_required and (depth <= 0 or rng.random() < 0.3):
            continue
        current = getattr(message, field.name)
        for _ in range(rng.randint(1, 2) if field.is_repeated else 1):
            if field.message_type and field.message_type.GetOptions().map_entry:
                key, value = field.message_type.fields
                if value.message_type:
                    _fill(rng, current[_scalar(rng, key)], depth - 1)
                else:
                    current[_scalar(rng, key)] = _scalar(rng, value)
            elif field.message_type:
                _fill(rng, current.add() if field.is_repeated else current, depth - 1)
            elif field.is_repeated:
                current.append(_scalar(rng, field))
            else:
                setattr(message, field.name, _scalar(rng, field))


class ProtobufCase:
    type = "PROTOBUF"

    def __init__(self, syntax: str, root: list[Field], part: list[Field]) -> None:
        self.syntax, self.root, self.part = syntax, root, part
        body = f"message Root {{ {_body(root)}\n message Part {{ {_body(part)} }} }}"
        imports = 'import "google/protobuf/timestamp.proto";' if "Timestamp" in body else ""
        self.text = f'syntax = "{syntax}"; package shop; {imports} enum Color {{ NONE = 0; RED = 1; DARK = -5; }}\n{body}'
        self.message_class = ProtoFile(self.text).message_class([0])

    @staticmethod
    def generate(rng: Random, evolving: bool) -> ProtobufCase:
        syntax, types = rng.choice(["proto2", "proto3"]), SCALARS if evolving else [*SCALARS, "google.protobuf.Timestamp"]
        root, part = ([_field(rng, syntax, it, types) for it in rng.sample(NUMBERS, count)] for count in (4 if evolving else 8, 2))
        return ProtobufCase(syntax, root, part)

    def mutated(self, rng: Random) -> ProtobufCase:
        root, part = copy.deepcopy((self.root, self.part))
        fields = rng.choice([root, root, root, part])
        new = _field(rng, self.syntax, rng.choice([it for it in NUMBERS if all(field.number != it for field in fields)]), SCALARS)
        if attribute := rng.choice([None, "number", "label", "type", "type"]):
            setattr(rng.choice(fields), attribute, getattr(new, attribute))
        else:
            fields.append(new)
        return ProtobufCase(self.syntax, root, part)

    def sample(self, rng: Random) -> Sample:
        message = self.message_class()
        _fill(rng, message, 3)
        return Sample(message.SerializeToString(deterministic=True), MessageToDict(message))

    def decode(self, payload: bytes) -> Any:
        return self.message_class.FromString(payload)

    def accepts(self, payload: bytes) -> bool:
        try:
            return bool(self.decode(payload).IsInitialized())
        except DecodeError:
            return False

    def reads(self, writer: ProtobufCase, payload: bytes) -> bool:
        """A parser treats a field of another wire type as unknown, so this also checks that no declared field is skipped."""
        if not self.accepts(payload):
            return False
        skipped = {it.field_number for it in UnknownFieldSet(self.decode(payload))}
        repeated = {it.number for it in writer.root if it.label == "repeated"}
        # Confluent's rules allow two losses: a number that a proto2 enum lacks, and a packed list that becomes a field without a label.
        return all((self.syntax, it.type) == ("proto2", "Color") or (it.number in repeated and it.label in ("", "oneof"))
                   for it in self.root if it.number in skipped)
