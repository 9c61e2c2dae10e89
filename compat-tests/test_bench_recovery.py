"""The recovery benchmark fails on any run over its bound, and its tests exist."""
import pytest

import bench_recovery


@pytest.mark.parametrize("times, code", [([0.2, 0.9, 0.3], 0), ([0.2, 1.1, 0.3], 1)])
def test_one_slow_run_fails_the_benchmark(monkeypatch, times, code):
    measured = iter(times)
    monkeypatch.setattr(bench_recovery, "measure", lambda test: next(measured))
    assert bench_recovery.main(["--runs", "3", "a_killed_leader"]) == code


def test_every_bound_belongs_to_a_test_that_records_a_time():
    for test in bench_recovery.BOUND_SECONDS:
        file, name = test.split("[")[0].split("::")
        body = (bench_recovery.HERE / file).read_text().split(f"\ndef {name}(")[1].split("\ndef ")[0]
        assert f'record_property("{bench_recovery.PROPERTY}"' in body, test
