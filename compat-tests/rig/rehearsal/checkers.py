"""Compares what the clients were told with what the cluster has. Each function returns the violations."""
import collections
import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from ..soak_workloads import Record, report


class Ack(NamedTuple):
    partition: int
    # librdkafka does not know the offset of a batch that the broker has recognised as a duplicate.
    offset: int | None


class LossWindow(NamedTuple):
    """The only `acks=1` records that may be lost (docs/reference/durability.md): those that a leader alone may have had when it crashed."""

    partition: int
    # The high watermark shortly before the crash.
    first_offset: int
    # The number of records that the producer had sent once the leader was dead.
    sent: int

    def covers(self, number: int, ack: Ack) -> bool:
        return ack.partition == self.partition and ack.offset is not None and ack.offset >= self.first_offset and number < self.sent


def word(number: int) -> str:
    """The value of the record whose key is `number`."""
    return f"word-{number % 11}"


def check_log(acknowledged: Mapping[int, Ack], sent: int, records: Sequence[Record], windows: Sequence[LossWindow] = ()) -> list[str]:
    """Every acknowledged record is stored once, at its offset and in order. Any other record was sent, and is stored at most once."""
    stored = {int(it.key): it for it in records}
    by_partition = collections.defaultdict(list)
    for record in records:
        if int(record.key) in acknowledged:
            by_partition[record.partition].append(int(record.key))
    return report({
        "acknowledged records are lost": [(n, ack) for n, ack in acknowledged.items() if n not in stored and not any(it.covers(n, ack) for it in windows)],
        "records are duplicated": [key for key, count in collections.Counter(it.key for it in records).items() if count > 1],
        "records are out of order": [b for numbers in by_partition.values() for a, b in itertools.pairwise(numbers) if a > b],
        "records are not where they were acknowledged": [
            stored[n] for n, ack in acknowledged.items() if n in stored and ack not in (stored[n][:2], (stored[n].partition, None))],
        "records were never sent": [it for n, it in stored.items() if n >= sent or it.value != word(n)],
    })


def check_counts(before: Sequence[Record], output: Sequence[Record], after: Sequence[Record]) -> list[str]:
    """Each word's counts are 1, 2, 3 and so on, and end between its number in the input `before` and `after` the output was read."""
    counts = collections.defaultdict(list)
    for record in output:
        counts[record.key].append(record.value)
    least, most = (collections.Counter(it.value for it in records) for records in (before, after))
    return report({
        "words have a skipped or repeated count": [key for key, found in counts.items() if found != [str(n + 1) for n in range(len(found))]],
        "words are counted less often than they occur": [key for key in least if len(counts[str(key)]) < least[key]],
        "words are counted more often than they occur": [key for key, found in counts.items() if len(found) > most[key]],
    })


class Version(NamedTuple):
    subject: str
    schema: str
    id: int


def check_schemas(registered: Sequence[Version], served: Sequence[Version]) -> list[str]:
    """Every registered schema is served once and with its id, and no id has two schemas."""
    found = collections.Counter(served)
    return report({
        "schemas are lost or have another id": [it for it in registered if it not in found],
        "schemas are duplicated": [key for key, count in collections.Counter(it[:2] for it in served).items() if count > 1],
        "ids have several schemas": [key for key, count in collections.Counter(it.id for it in found).items() if count > 1],
    })


def check_http_failures(error_codes: Sequence[int]) -> list[str]:
    """A valid request fails only with an error after which docs/guides/http.md says to retry. An error code begins with the status."""
    return report({"requests failed permanently": [it for it in error_codes if it != 50003 and str(it)[:3] not in ("429", "503")]})


class Attempt(NamedTuple):
    """A user's request for a topic, and the result of the command that sent it."""

    user: str
    operation: str
    status: int
    output: str


def check_access(granted: Collection[tuple[str, str]], attempts: Sequence[Attempt]) -> list[str]:
    """The granted pairs of a user and an operation succeed. The authorizer denies all others: a failed login or a timeout is no denial."""
    others = [it for it in attempts if it[:2] not in granted]
    return report({
        "granted requests failed": [it for it in attempts if it[:2] in granted and it.status != 0],
        "requests succeeded without a grant": [it for it in others if it.status == 0],
        # A producer that may write to no topic is denied its producer id, with CLUSTER_AUTHORIZATION_FAILED.
        "requests failed without a denial": [it for it in others if it.status != 0 and not re.search("(TOPIC|CLUSTER)_AUTHORIZATION_FAILED", it.output)],
    })


class Delivery(NamedTuple):
    """One attempt at a job. The times are in seconds."""

    job: int
    attempt: int
    outcome: str
    received: float
    # The time just before the worker sent the outcome, if the leader has confirmed it.
    acknowledged: float | None


def check_jobs(jobs: Sequence[Record], deliveries: Sequence[Delivery], letters: Sequence[Record], start_offsets: Mapping[int, int]) -> list[str]:
    """Each job was accepted or has a dead letter, and the group is past it. A job may run twice, and its letter may be written twice."""
    finished = {it.job for it in deliveries if it.outcome == "accept"} | {int(it.key) for it in letters}
    passed = {it for it in jobs if it.offset < start_offsets.get(it.partition, 0)}
    # Later attempts can be lost in flight, so only a job that ran once proves that a letter is premature.
    runs = collections.Counter(it.job for it in deliveries)
    ran_once = {it.job for it in deliveries if runs[it.job] == 1 and it.attempt == 1 and it.acknowledged is not None and it.outcome != "reject"}
    return report({
        "jobs are unsettled": [it for it in jobs if it not in passed],
        "jobs were skipped": [it for it in jobs if it in passed and int(it.key) not in finished],
        "dead letters are premature": [it for it in letters if int(it.key) in ran_once],
        "dead letters differ from their jobs": [it for it in letters if it.value != word(int(it.key))],
    })


def check_retries(deliveries: Sequence[Delivery], limit: int, first_wait: float) -> list[str]:
    """No job has more than `limit` attempts, and a released job waits `first_wait` seconds, and twice as long after each further attempt."""
    by_job = collections.defaultdict(list)
    for delivery in deliveries:
        by_job[delivery.job].append(delivery)
    # A mirror does not copy delivery counts, so the attempts begin again after a move.
    retries = [(a, b) for attempts in by_job.values() for a, b in itertools.pairwise(attempts) if b.attempt > a.attempt]
    return report({
        "deliveries exceed the limit": [it for it in deliveries if it.attempt > limit],
        # The broker counts whole milliseconds.
        "jobs did not back off": [b for a, b in retries if a.acknowledged and b.received - a.acknowledged < first_wait * 2 ** (a.attempt - 1) - 0.002],
    })
