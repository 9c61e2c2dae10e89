"""The schemas that take the most memory within the registry's limits. Each is a function of a count, so that one more exceeds a limit."""
import base64
import bisect
import dataclasses
import itertools
import re
import string
from collections.abc import Callable

from .wire import unsigned

SCHEMA_BYTES = 1 << 20
JSON_VALUES = 100_000
PROTOBUF_ELEMENTS, PROTOBUF_ELEMENTS_WITH_REFERENCES = 20_000, 30_000


@dataclasses.dataclass
class Shape:
    """`text(count)` is accepted, and `text(count + 1)` is rejected with `error`. `references` are the texts of `r0`, `r1` and so on."""

    schema_type: str
    text: Callable[[int], str]
    count: int
    error: str
    references: Callable[[], list[str]] = list
    # False if the largest text is parsed, and then rejected because its stored form exceeds the same limit.
    is_printable: bool = True


def names(count: int) -> list[str]:
    """The shortest identifiers that differ in more than case, and are no keywords."""
    rests = (rest for length in itertools.count() for rest in itertools.product(string.ascii_uppercase + string.digits, repeat=length))
    return list(itertools.islice((first + "".join(rest) for rest in rests for first in string.ascii_uppercase), count))


def each(template: str, count: int, separator: str = "") -> str:
    """Repeats the template, with a new name for `@` and a new field number for `#`."""
    numbers = itertools.chain(range(1, 19_000), itertools.count(20_000))
    return separator.join(template.replace("@", name).replace("#", str(number)) for name, number in zip(names(count), numbers, strict=False))


def chains(opening: str, closing: str, innermost: str, values: int) -> str:
    """A list's items that nest 100 deep, with this many JSON values in all."""
    depths = [100] * (values // 100) + [values % 100] * (values % 100 > 0)
    return ",".join(opening * (depth - 1) + innermost + closing * (depth - 1) for depth in depths)


def delimited(number: int, content: bytes) -> bytes:
    return bytes(unsigned(number << 3 | 2) + unsigned(len(content)) + content)


def descriptor(messages: int) -> str:
    return base64.b64encode(b"".join(delimited(4, delimited(1, name.encode())) for name in names(messages))).decode()


def avro_record(fields: str, name: str = "r") -> str:
    return f'{{"type":"record","name":"{name}","fields":[{fields}]}}'


def avro_enum(name: str, aliases: int) -> str:
    listed = each('"@"', aliases, ",")
    return f'{{"type":"enum","name":"{name}","symbols":["a"],"aliases":[{listed}]}}'


def padded(opening: str, closing: str) -> Callable[[int], str]:
    return lambda size: opening + "x" * (size - len(opening) - len(closing)) + closing


def documented_references(opening: str, closing: str) -> Callable[[], list[str]]:
    return lambda: [padded(opening.replace("#", str(number)), closing)(SCHEMA_BYTES) for number in range(8)]


def most_names(total_bytes: int, bytes_each: int) -> int:
    """How many names fit in a total, if each also counts for its scope."""
    return bisect.bisect(list(itertools.accumulate(bytes_each + len(name) for name in names(total_bytes // bytes_each))), total_bytes)


def most_repeats(fixed: str, repeated: str) -> int:
    """How often a text fits in the 250,000 tokens of a Protobuf file."""
    fixed_tokens, repeated_tokens = (len(re.findall(r"'.*?'|\w+|\S", text)) for text in (fixed, repeated))
    return (250_000 - fixed_tokens) // repeated_tokens


VALUES, ELEMENTS, BYTES = f"{JSON_VALUES} JSON values", f"{PROTOBUF_ELEMENTS} declarations", f"the limit is {SCHEMA_BYTES}"
OPTION = "import 'google/protobuf/descriptor.proto'; message R { repeated R r = 1; repeated int32 i = 2; optional R s = 3; }" \
         "extend google.protobuf.FileOptions { repeated R o = 5000; }"
LONG_OPTION = "option(o)" + ".s" * 30 + ".i=1;"
IMPORTS = "syntax='proto3';" + "".join(f"import 'r{number}';" for number in range(8))

SHAPES = {
    "avro-text": Shape("AVRO", padded('{"type":"int","p":"', '"}'), SCHEMA_BYTES, BYTES),
    "avro-depth": Shape("AVRO", lambda n: '{"type":"array","items":' * n + '"int"' + "}" * n, 120, "limit of 120"),
    "avro-fields": Shape("AVRO", lambda n: avro_record(each('{"name":"@","type":{"type":"int"}}', n, ",")), (JSON_VALUES - 4) // 4, VALUES),
    "avro-types": Shape("AVRO", lambda n: "[" + each('{"type":"fixed","name":"@","size":1}', n, ",") + "]", (JSON_VALUES - 1) // 4, VALUES),
    "avro-symbols": Shape("AVRO", lambda n: '{"type":"enum","name":"e","symbols":[' + each('"@"', n, ",") + "]}", JSON_VALUES - 4, VALUES),
    "avro-objects": Shape("AVRO", lambda n: '{"type":"int","p":[' + chains('{"a":', "}", "0", n) + "]}", JSON_VALUES - 3, VALUES),
    "avro-names": Shape("AVRO", lambda n: avro_enum("n" * 1000 + ".e", n), most_names((16 << 20) - 1002, 1001), "in total"),
    "avro-namespace": Shape("AVRO", lambda n: avro_record(each('{"name":"@","type":{"type":"fixed","name":"@","size":1}}', n, ","), "n" * 1020 + ".r"),
                            most_names((16 << 20) - 1022, 1021), "in total"),
    "avro-references": Shape("AVRO", padded('{"type":"array","items":"r0","p":"', '"}'), SCHEMA_BYTES, BYTES,
                             documented_references('{"type":"fixed","name":"r#","size":1,"doc":"', '"}')),
    "json-text": Shape("JSON", padded('{"const":"', '"}'), SCHEMA_BYTES, BYTES),
    "json-depth": Shape("JSON", lambda n: '{"not":' * n + "true" + "}" * n, 120, "limit of 120"),
    "json-properties": Shape("JSON", lambda n: '{"properties":{' + each('"@":{"minimum":1}', n, ",") + "}}", (JSON_VALUES - 2) // 2, VALUES),
    "json-subschemas": Shape("JSON", lambda n: '{"allOf":[' + chains('{"not":', "}", "true", n) + "]}", JSON_VALUES - 2, VALUES),
    "json-constants": Shape("JSON", lambda n: '{"enum":[' + chains('{"a":', "}", "0", n) + "]}", JSON_VALUES - 2, VALUES),
    "json-resources": Shape("JSON", lambda n: '{"allOf":[' + each('{"$id":"@"}', n, ",") + "]}", (JSON_VALUES - 2) // 2, VALUES),
    "json-patterns": Shape("JSON", lambda n: '{"allOf":[' + each('{"pattern":"@"}', 100 * n, ",") + "]}", 26, "compiled subschemas"),
    "json-long-pattern": Shape("JSON", padded('{"allOf":[{"pattern":"' + "a" * (128 << 10) + '"}],"pattern":"' + "a" * (300 << 10) + '","title":"', '"}'),
                               SCHEMA_BYTES, BYTES),
    "json-references": Shape("JSON", padded('{"allOf":[' + ",".join(f'{{"$ref":"r{it}"}}' for it in range(8)) + '],"title":"', '"}'), SCHEMA_BYTES, BYTES,
                             documented_references('{"const":"#', '"}')),
    "protobuf-text": Shape("PROTOBUF", padded('message M {} //', ""), SCHEMA_BYTES, BYTES),
    "protobuf-depth": Shape("PROTOBUF", lambda n: "message M {" * n + "}" * n, 31, "nest"),
    "protobuf-messages": Shape("PROTOBUF", lambda n: "syntax='proto3';" + each("message @{}", n), PROTOBUF_ELEMENTS - 1, ELEMENTS),
    "protobuf-fields": Shape("PROTOBUF", lambda n: "syntax='proto3';message M{" + each("optional M @=#;", n) + "}", PROTOBUF_ELEMENTS - 2, ELEMENTS),
    "protobuf-small-messages": Shape("PROTOBUF", lambda n: "syntax='proto3';" + each("message @{optional A a=1;}", n), (PROTOBUF_ELEMENTS - 1) // 2, ELEMENTS),
    "protobuf-maps": Shape("PROTOBUF", lambda n: "message M{" + each("map<bool,M> @=#;", n) + "}", (PROTOBUF_ELEMENTS - 1) // 4, ELEMENTS),
    "protobuf-options": Shape("PROTOBUF", lambda n: OPTION + "option(o)={i:1};" * n, (PROTOBUF_ELEMENTS - 7) // 2, ELEMENTS),
    "protobuf-option-value": Shape("PROTOBUF", lambda n: OPTION + "option(o)={" + "i:1 " * n + "};",
                                   most_repeats(OPTION + "option(o)={};", "i:1"), "250000 tokens", is_printable=False),
    "protobuf-option-names": Shape("PROTOBUF", lambda n: OPTION + LONG_OPTION * n, most_repeats(OPTION, LONG_OPTION), "250000 tokens"),
    "protobuf-names": Shape("PROTOBUF", lambda n: f"package {'p' * 500};" + each("message @{}", n), most_names((8 << 20) - 508, 509), "bytes of full names"),
    # The stored text also declares its syntax.
    "protobuf-descriptor": Shape("PROTOBUF", lambda n: descriptor(2 * n + 1), (PROTOBUF_ELEMENTS - 1) // 2, ELEMENTS),
    "protobuf-references": Shape("PROTOBUF", lambda n: IMPORTS + each("message @{}", n), PROTOBUF_ELEMENTS - 9, ELEMENTS,
                                 documented_references("message r# {} //", "")),
    "protobuf-large-reference": Shape("PROTOBUF", lambda n: "syntax='proto3';import 'r0';" + each("message @{}", n), PROTOBUF_ELEMENTS - 3,
                                      f"{PROTOBUF_ELEMENTS_WITH_REFERENCES} declarations",
                                      lambda: ["syntax='proto3';" + each("message r@{}", PROTOBUF_ELEMENTS_WITH_REFERENCES - PROTOBUF_ELEMENTS)]),
}
