"""JSON schemas of five drafts, with the jsonschema package as the oracle. Names and numbers come from small sets, so that rules interact."""
import copy
import json
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import jsonschema

from . import Sample

DRAFTS = {4: jsonschema.Draft4Validator, 6: jsonschema.Draft6Validator, 7: jsonschema.Draft7Validator,
          2019: jsonschema.Draft201909Validator, 2020: jsonschema.Draft202012Validator}
NAMES = ["a", "b", "ab"]
SCALARS: dict[str, list[Any]] = {"null": [None], "boolean": [True, False], "integer": [-1, 0, 1, 2, 3, 4, 6], "number": [-0.5, 0, 1, 1.5, 2, 2.25, 3],
                                 "string": ["", "a", "b", "ab", "🎁", "é1\"", "abab"]}
CONSTANTS = [None, True, 0, 1, 1.5, "a", "ab", [], [1], {"a": 1}]
TYPES = [*SCALARS, "array", "array", "object", "object", "object"]


def _add_keyword(rng: Random, schema: dict[str, Any], draft: int, depth: int) -> None:
    """Adds or replaces a keyword that applies to the schema's type."""
    kind = schema["type"] if isinstance(schema.get("type"), str) else rng.choice(TYPES)

    def child() -> Any:
        return {"$ref": "#"} if rng.random() < 0.1 else _schema(rng, draft, depth - 1, rng.choice(TYPES))

    def alternative() -> Any:
        return _schema(rng, draft, depth - 1, rng.choice([kind, kind, rng.choice(TYPES)]))

    # The type that the keywords apply to, their first draft, their names, and a value.
    keywords: list[tuple[str, int, str, Callable[[], Any]]] = [
        ("number", 4, "minimum maximum", lambda: rng.choice(SCALARS["number"])),
        ("number", 6, "exclusiveMinimum exclusiveMaximum", lambda: rng.choice(SCALARS["number"])),
        ("number", 4, "multipleOf", lambda: rng.choice([0.5, 1, 2, 3])),
        ("string", 4, "minLength maxLength", lambda: rng.randrange(4)),
        ("string", 4, "pattern", lambda: rng.choice(["^a", "b$", "[0-9]", "^(ab)*$"])),
        ("array", 4, "items", child),
        ("array", 4, "prefixItems" if draft == 2020 else "items", lambda: [child() for _ in range(rng.randint(1, 2))]),
        ("array", 4, "unevaluatedItems" if draft == 2020 else "additionalItems", lambda: rng.choice([False, child()])),
        ("array", 4, "minItems maxItems", lambda: rng.randrange(4)),
        ("array", 4, "uniqueItems", lambda: True),
        ("array", 6, "contains", child),
        ("object", 4, "properties", lambda: schema.get("properties", {}) | {rng.choice(NAMES): child()}),
        ("object", 4, "properties", lambda: {it: child() for it in rng.sample(NAMES, 2)}),
        ("object", 4, "patternProperties", lambda: {rng.choice(["^a", "b$"]): child()}),
        ("object", 4, "additionalProperties", lambda: rng.choice([False, child()])),
        ("object", 4, "required", lambda: rng.sample(NAMES, rng.randint(1, 2))),
        ("object", 4, "minProperties maxProperties", lambda: rng.randrange(4)),
        ("object", 4, "dependentRequired" if draft >= 2019 else "dependencies", lambda: {rng.choice(NAMES): [rng.choice(NAMES)]}),
        ("object", 6, "propertyNames", lambda: _schema(rng, draft, 1, "string")),
        ("object", 2020, "unevaluatedProperties", lambda: rng.choice([False, child()])),
        ("any", 4, "type", lambda: sorted({kind, rng.choice(TYPES)})),
        ("any", 4, "enum", lambda: rng.sample(CONSTANTS, 5)),
        ("any", 6, "const", lambda: rng.choice(SCALARS.get(kind, CONSTANTS))),
        ("any", 4, "allOf anyOf", lambda: [alternative(), alternative()]),
        ("any", 4, "oneOf", lambda: [alternative(), alternative()]),
        ("any", 4, "not", alternative),
        ("any", 7, "if", alternative),
    ]
    group = "any" if kind in ("null", "boolean") or rng.random() < 0.3 else kind.replace("integer", "number")
    _, _, names, value = rng.choice([it for it in keywords if it[0] == group and it[1] <= draft])
    schema[rng.choice(names.split())] = value()
    if names == "if":
        schema[rng.choice(["then", "else"])] = alternative()


def _schema(rng: Random, draft: int, depth: int, kind: str) -> dict[str, Any]:
    schema = {"type": kind}
    for _ in range(rng.randint(1, depth + 1) if depth > 0 else 0):
        _add_keyword(rng, schema, draft, depth)
    return schema


def _subschemas(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        if "type" in value:
            yield value
        yield from _subschemas(list(value.values()))
    elif isinstance(value, list):
        for item in value:
            yield from _subschemas(item)


def _value(rng: Random, schema: Any, depth: int) -> Any:
    """Mostly follows the schema's types, and ignores its other rules."""
    schema = schema if isinstance(schema, dict) and rng.random() < 0.9 else {}
    if "enum" in schema or depth == 0:
        return rng.choice(schema.get("enum", CONSTANTS))
    types = schema.get("type", TYPES)
    kind = types if isinstance(types, str) else rng.choice(types)
    if kind == "array":
        return [_value(rng, schema.get("items"), depth - 1) for _ in range(rng.randrange(4))]
    if kind == "object":
        return {it: _value(rng, schema.get("properties", {}).get(it), depth - 1) for it in rng.sample([*NAMES, "c"], rng.randrange(4))}
    return rng.choice(SCALARS[kind])


def _is_ambiguous_object(error: Any) -> bool:
    """The manual's exception: an object may match two alternatives of a compatible reader's `oneOf`."""
    return any(map(_is_ambiguous_object, error.context)) if error.context else error.validator == "oneOf" and isinstance(error.instance, dict)


class JsonCase:
    type = "JSON"

    def __init__(self, draft: int, schema: dict[str, Any]) -> None:
        self.draft, self.schema, self.validator = draft, schema, DRAFTS[draft](schema)
        self.text = json.dumps({"$schema": self.validator.META_SCHEMA["$schema"]} | schema)

    @staticmethod
    def generate(rng: Random, evolving: bool) -> JsonCase:
        draft = rng.choice(list(DRAFTS))
        return JsonCase(draft, _schema(rng, draft, 2 if evolving else 3, rng.choice(TYPES[2:])))

    def mutated(self, rng: Random) -> JsonCase:
        schema = copy.deepcopy(self.schema)
        node = rng.choice(list(_subschemas(schema)))
        if rng.random() < 0.3:
            del node[rng.choice(list(node))]
        else:
            _add_keyword(rng, node, self.draft, 1)
        return JsonCase(self.draft, schema)

    def sample(self, rng: Random) -> Sample:
        candidates = [_value(rng, self.schema, 2) for _ in range(4)]
        value = next(filter(self.validator.is_valid, candidates), candidates[0])
        return Sample(json.dumps(value, ensure_ascii=rng.random() < 0.5).encode(), value)

    def decode(self, payload: bytes) -> Any:
        return json.loads(payload)

    def accepts(self, payload: bytes) -> bool:
        try:
            value = self.decode(payload)
        except ValueError:
            return False
        return bool(self.validator.is_valid(value))

    def reads(self, writer: JsonCase, payload: bytes) -> bool:
        return all(map(_is_ambiguous_object, self.validator.iter_errors(self.decode(payload))))
