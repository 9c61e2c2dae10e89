"""Each checker of the rehearsal accepts a correct history and finds a planted fault."""
import pytest

from rig.rehearsal.checkers import Ack, LossWindow, Version, check_counts, check_log, check_schemas, word
from rig.rehearsal.manual import Section
from rig.soak_workloads import Record

# Record 3 was sent, and its request failed.
ACKNOWLEDGED, SENT = {0: Ack(0, 0), 1: Ack(0, None), 2: Ack(0, 2)}, 4


def assert_finds(problems, expected):
    assert any(expected in it for it in problems) if expected else not problems, problems


@pytest.mark.parametrize(("numbers", "windows", "expected"), [
    ([0, 1, 2], [], None),
    ([0, 1, 2, 3], [], None),
    ([0, 1], [], "lost"),
    ([0, 1], [LossWindow(0, 2, 3)], None),
    ([0, 1], [LossWindow(1, 2, 3)], "lost"),
    ([0, 1], [LossWindow(0, 3, 3)], "lost"),
    ([0, 1], [LossWindow(0, 2, 2)], "lost"),
    ([0, 1, 2, 1], [], "duplicated"),
    ([0, 1, 2, 3, 3], [], "duplicated"),
    ([0, 3, 2, 1], [], "out of order"),
    ([0, 1, 3, 2], [], "not where"),
    ([0, 1, 2, 4], [], "never sent"),
])
def test_log(numbers, windows, expected):
    records = [Record(0, offset, str(n), word(n)) for offset, n in enumerate(numbers)]
    assert_finds(check_log(ACKNOWLEDGED, SENT, records, windows), expected)


@pytest.mark.parametrize(("counts", "expected"), [
    ("12", None), ("", "less often"), ("1", "less often"), ("123", "more often"), ("11", "repeated"), ("13", "skipped"),
])
def test_counts(counts, expected):
    words = [Record(0, n, str(n), "word") for n in range(2)]
    assert_finds(check_counts(words, [Record(0, n, "word", it) for n, it in enumerate(counts)], words), expected)


@pytest.mark.parametrize(("served", "expected"), [
    ({1: "a", 2: "b"}.items(), None),
    ({1: "a"}.items(), "lost"),
    ({1: "a", 3: "b"}.items(), "another id"),
    ({1: "a", 2: "b", 3: "b"}.items(), "duplicated"),
    ([(1, "a"), (2, "b"), (2, "c")], "several schemas"),
])
def test_schemas(served, expected):
    assert_finds(check_schemas([Version("s", "a", 1), Version("s", "b", 2)], [Version("s", schema, n) for n, schema in served]), expected)


def test_a_command_or_placeholder_that_the_manual_lacks_is_an_error():
    guide = Section("guides/topic-deletion", "Restore a topic")
    assert guide.line("topics restore", {"orders": "t"}) == "ottla topics restore t"
    with pytest.raises(AssertionError, match="quotes nothing"):
        guide.line("topics undelete")
    with pytest.raises(AssertionError, match="lacks"):
        guide.line("topics restore", {"payments": "t"})
