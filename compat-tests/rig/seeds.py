"""The seeds of all tests, so that a commit's result does not depend on luck.

OTTLA_TEST_SEED is the seed of the run. If it is unset or 0, each test uses its fixed seed. Any other value replaces every fixed seed, reproducibly.
Values that must be unique rather than reproducible, such as ports, do not come from here.
"""
import os
import random

BITS = 32


def parse(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text) < 1 << BITS):
        raise ValueError(f"OTTLA_TEST_SEED must be an integer from 0 to {(1 << BITS) - 1}, not {text!r}")
    return int(text)


RUN_SEED = parse(os.environ.get("OTTLA_TEST_SEED", "0"))


def from_label(label: str) -> int:
    """This run's seed for a label, such as a test's name."""
    # Unlike hash(), seeding with a string gives the same result in every process.
    return random.Random(f"{RUN_SEED} {label}").getrandbits(BITS)


def derive(fixed: int) -> int:
    """This run's replacement for a fixed seed."""
    return from_label(str(fixed)) if RUN_SEED else fixed


def generator(fixed: int) -> random.Random:
    return random.Random(derive(fixed))
