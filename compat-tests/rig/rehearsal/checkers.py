"""Compares what the clients were told with what the cluster has. Each function returns the violations."""
import collections
import itertools
from collections.abc import Mapping, Sequence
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
