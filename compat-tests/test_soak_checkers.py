"""Each checker of `soak.py --features` accepts a correct history and finds a planted fault."""
import os
import threading

import pytest

from rig import soak_resources as resources
from rig.soak_workloads import RECORDS_PER_TRANSACTION, TIERED_RETENTION_SECONDS, Outcome, Record, Write, check_compaction, check_tiering, check_transactions


def transaction(n):
    return [Record(part % 4, n, str(n), str(part)) for part in range(RECORDS_PER_TRANSACTION)]


def assert_finds(wrong, expected):
    assert len(wrong) == (1 if expected else 0) and all(expected in line for line in wrong), wrong


@pytest.mark.parametrize(("records", "expected"), [
    (transaction(0), None),
    (transaction(0) + transaction(2), None),
    ([], "committed transactions are"),
    (transaction(0)[1:], "committed transactions are"),
    (transaction(0) + transaction(0)[:1], "committed transactions are"),
    (transaction(0) + transaction(1)[:1], "aborted transactions are visible"),
    (transaction(0) + transaction(2)[1:], "unknown outcome"),
    (transaction(0) + transaction(3), "never begun"),
])
def test_transactions(records, expected):
    assert_finds(check_transactions([Outcome.COMMITTED, Outcome.ABORTED, Outcome.UNKNOWN], records), expected)


def test_transactions_need_a_commit_and_an_abort():
    assert check_transactions([], []) == ["no transaction was committed", "no transaction was aborted"]


@pytest.mark.parametrize(("left", "expected"), [
    ([1], None),
    ([1, 3], None),
    ([1, 2, 3], None),
    ([4], None),
    ([0], "lack their last"),
    ([], "lack their last"),
    ([1, 2], "deleted keys are back"),
    ([0, 1, 2, 3], "the cleaner never"),
])
def test_compaction(left, expected):
    writes = [Write(0, key, value, 0) for key, value in [("a", "old"), ("a", "new"), ("b", "deleted"), ("b", None), ("a", "unacknowledged")]]
    records = [Record(0, n, writes[n].key, writes[n].value) for n in left]
    assert_finds(check_compaction(writes, {n: n for n in range(4)}, records), expected)


TIERED = [Record(0, n, str(n), f"value {n}") for n in range(4)]


@pytest.mark.parametrize(("records", "start", "local_start", "expected"), [
    (TIERED, 0, 3, None),
    (TIERED[1:], 1, 3, None),
    (TIERED[1:], 0, 3, "are missing"),
    (TIERED[:3], 0, 3, "are missing"),
    (TIERED[2:], 2, 3, "before retention.ms"),
    ([*TIERED[:3], TIERED[3]._replace(value="other")], 0, 3, "another offset or value"),
    ([*TIERED[:3], TIERED[3]._replace(offset=4)], 0, 3, "another offset or value"),
    (TIERED + TIERED[3:], 0, 3, "duplicated"),
    (TIERED[1:], 1, 1, "nothing was read from the remote tier"),
])
def test_tiering(records, start, local_start, expected):
    # Only the first record has expired.
    writes = [Write(0, record.key, record.value, record.offset) for record in TIERED]
    wrong = check_tiering(writes, {n: n for n in range(4)}, records, starts=[start], local_starts=[local_start], now=TIERED_RETENTION_SECONDS + 0.5)
    assert_finds(wrong, expected)


def hour(figure, value):
    return [resources.Sample(seconds, "node", {figure: value(seconds)}) for seconds in range(0, 3600, 10)]


@pytest.mark.parametrize("figure", resources.ALLOWED_GROWTH)
def test_a_leak_is_found_and_a_warm_up_or_a_spike_is_none(figure):
    assert_finds(resources.judge(hour(figure, lambda seconds: seconds / 20), 3600)[1], f"node: {figure} grew")
    assert resources.judge(hour(figure, lambda seconds: min(seconds, 1800)), 3600)[1] == []
    assert resources.judge(hour(figure, lambda seconds: 1000 * (seconds == 3000)), 3600)[1] == []


def test_a_verdict_needs_time_and_samples():
    samples = hour(resources.FILES, lambda seconds: seconds)
    lines, wrong = resources.judge(samples[:12], 120)
    assert "no verdict" in lines[-1] and not wrong
    assert_finds(resources.judge(samples[:272], 3600)[1], "too few samples")


def test_the_verdict_names_restarts():
    assert "restarted" in resources.judge(hour(resources.AGE, lambda seconds: seconds % 100), 3600)[0][-1]
    assert "restarted" not in resources.judge(hour(resources.AGE, lambda seconds: seconds), 3600)[0][-1]


def test_only_live_segments_of_the_growing_topic_are_counted_apart(tmp_path):
    for name in ("main-0/0.log", "main-0/0.index", "main-0/7.snapshot", "main-0/0.log.deleted", "other-0/0.log"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    with open(tmp_path / "main-0/0.log"), open(tmp_path / "other-0/0.log"):
        figures = resources.measure(os.getpid(), [tmp_path], "main")
    assert (figures[resources.SEGMENT_FILES], figures[resources.FILES], figures[resources.SEGMENT_DESCRIPTORS]) == (2, 3, 1)
    assert figures[resources.DESCRIPTORS] > 0 and figures[resources.MEMORY] > 0 and figures[resources.AGE] > 0
    assert figures[resources.THREADS] >= threading.active_count()
