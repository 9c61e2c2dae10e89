"""Each checker of the rehearsal accepts a correct history and finds a planted fault."""
import pytest

from rig.rehearsal.checkers import (
    Ack, Attempt, Delivery, LossWindow, Version, check_access, check_counts, check_http_failures, check_jobs, check_log, check_retries, check_schemas, word,
)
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


@pytest.mark.parametrize(("error_codes", "expected"), [
    ([429, 503, 50003], None), ([503, 40301], "permanently"), ([40101], "permanently"), ([50002], "permanently"),
])
def test_http_failures(error_codes, expected):
    assert_finds(check_http_failures(error_codes), expected)


@pytest.mark.parametrize(("attempt", "expected"), [
    (Attempt("member", "Read", 0, ""), None),
    (Attempt("member", "Read", 1, "TOPIC_AUTHORIZATION_FAILED"), "granted requests failed"),
    (Attempt("member", "Write", 0, ""), "without a grant"),
    (Attempt("former", "Read", 1, "TOPIC_AUTHORIZATION_FAILED"), None),
    (Attempt("former", "Read", 0, ""), "without a grant"),
    (Attempt("former", "Read", 1, "SASL_AUTHENTICATION_FAILED"), "without a denial"),
])
def test_access(attempt, expected):
    assert_finds(check_access({("member", "Read")}, [attempt]), expected)


@pytest.mark.parametrize(("outcomes", "letters", "start_offsets", "expected"), [
    (["accept"], [], {0: 1}, None),
    (["accept", "accept"], [], {0: 1}, None),
    (["release", "reject"], [word(7), word(7)], {0: 1}, None),
    ([], [], {0: 1}, "skipped"),
    (["release"], [], {0: 1}, "skipped"),
    (["reject"], [], {0: 1}, "skipped"),
    (["release", "release"], [word(7)], {0: 1}, None),
    (["release"], [word(7)], {0: 1}, "premature"),
    (["accept"], [word(7)], {0: 1}, "premature"),
    (["reject"], ["other"], {0: 1}, "differ"),
    (["accept"], [], {0: 0}, "unsettled"),
    (["accept"], [], {}, "unsettled"),
])
def test_jobs(outcomes, letters, start_offsets, expected):
    deliveries = [Delivery(7, n + 1, it, n, n) for n, it in enumerate(outcomes)]
    dead = [Record(0, n, "7", it) for n, it in enumerate(letters)]
    assert_finds(check_jobs([Record(0, 0, "7", word(7))], deliveries, dead, start_offsets), expected)


@pytest.mark.parametrize(("attempts", "is_confirmed", "expected"), [
    ([(1, 10), (2, 11), (3, 13)], True, None),
    ([(1, 10), (2, 10.5)], True, "back off"),
    ([(1, 10), (2, 11), (3, 12)], True, "back off"),
    ([(1, 10), (2, 10.5)], False, None),
    ([(2, 10), (1, 10.5)], True, None),
    ([(3, 10), (4, 20)], True, "limit"),
])
def test_retries(attempts, is_confirmed, expected):
    deliveries = [Delivery(7, attempt, "release", time, time if is_confirmed else None) for attempt, time in attempts]
    assert_finds(check_retries(deliveries, limit=3, first_wait=1), expected)
