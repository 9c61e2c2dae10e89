"""Random schemas and values of each format, with an independent library as the oracle."""
import dataclasses
from random import Random
from typing import Any, Protocol


@dataclasses.dataclass
class Sample:
    payload: bytes
    # The value in the JSON form that the manual documents.
    json: Any


class SchemaCase(Protocol):
    type: str
    text: str

    def mutated(self, rng: Random) -> SchemaCase:
        """A valid schema with a small change."""

    def sample(self, rng: Random) -> Sample:
        """A value that the library encoded. For JSON Schema, it may violate the schema."""

    def accepts(self, payload: bytes) -> bool:
        """Whether the library considers the payload valid."""

    def decode(self, payload: bytes) -> Any:
        """The library's value, for comparisons."""

    def reads(self, writer: Any, payload: bytes) -> bool:
        """Whether the library reads a valid payload of the case `writer` with this schema."""


def text(rng: Random) -> str:
    return "".join(rng.choices('ab0 "\\\n\0\x7fé€\u2028🎁', k=rng.choice([0, 1, 2, 5, 70])))


def integer(rng: Random, bits: int, signed: bool = True) -> int:
    """Favours the limits, and covers every length of a varint."""
    low, high = (-(1 << bits - 1), (1 << bits - 1) - 1) if signed else (0, (1 << bits) - 1)
    return rng.choice([low, high, 0]) if rng.random() < 0.3 else rng.randint(low, high) >> rng.randrange(bits)


def real(rng: Random, bits: int) -> float:
    """A 32-bit value has few digits, so that all printers agree on them."""
    if rng.random() < 0.1:
        return rng.choice([float("inf"), float("-inf")])
    return rng.randint(-4000, 4000) / 8 if bits == 32 else rng.uniform(-1, 1) * 10.0 ** rng.choice([-300, -5, 0, 5, 20, 300])
