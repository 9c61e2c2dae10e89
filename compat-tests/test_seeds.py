"""OTTLA_TEST_SEED selects every seed reproducibly, and has no influence on ports."""
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from rig import seeds
from rig.broker import free_port


def seeds_of_new_process(**variables):
    environment = {key: value for key, value in os.environ.items() if key not in ("OTTLA_TEST_SEED", "PYTHONHASHSEED")} | variables
    program = "from rig import seeds; print(seeds.derive(1), seeds.derive(7), seeds.from_label('a'), seeds.from_label('b'))"
    return [int(it) for it in subprocess.check_output([sys.executable, "-c", program], cwd=Path(__file__).parent, env=environment).split()]


def test_the_default_run_keeps_the_fixed_seeds():
    default = seeds_of_new_process()
    assert default[:2] == [1, 7]
    assert seeds_of_new_process(OTTLA_TEST_SEED="0") == default


def test_another_run_seed_replaces_every_seed_reproducibly():
    default, one, largest = (seeds_of_new_process(OTTLA_TEST_SEED=it) for it in ("0", "1", "4294967295"))
    assert len({*default, *one, *largest}) == 12
    assert seeds_of_new_process(OTTLA_TEST_SEED="1") == one


@pytest.mark.parametrize("text", ["", "-1", "4294967296", "0x10", "1.5"])
def test_an_invalid_run_seed_is_rejected(text):
    with pytest.raises(ValueError, match="OTTLA_TEST_SEED must be an integer from 0 to 4294967295"):
        seeds.parse(text)


def test_the_global_generator_starts_from_the_seed_of_the_test(rng):
    assert random.getstate() == rng.getstate()


def test_ports_are_not_drawn_from_the_global_generator():
    before = random.getstate()
    free_port()
    assert random.getstate() == before
