"""Reads segment files. Those of a running or killed node may lack the in-memory tail, and may end with the padding of a direct write."""
import struct
from pathlib import Path

HEADER_BYTES = 61


def batches(content: bytes) -> list[bytes]:
    """The complete batches at the start of `content`."""
    found, position = [], 0
    while position + HEADER_BYTES <= len(content):
        size = 12 + struct.unpack_from(">i", content, position + 8)[0]
        if size < HEADER_BYTES or position + size > len(content):
            break
        found.append(content[position:position + size])
        position += size
    return found


def batch_bytes(segment: Path) -> int:
    """The position after the last complete batch."""
    return sum(map(len, batches(segment.read_bytes())))


def end_offset(log: Path) -> int:
    """The offset after the last batch in the files of a partition directory."""
    segment = max(log.glob("*.log"))
    found = batches(segment.read_bytes())
    return sum(struct.unpack_from(">q15xi", found[-1])) + 1 if found else int(segment.stem)


def is_padded(log: Path) -> bool:
    """True if the active segment of a partition directory ends with zeros up to a multiple of 4096."""
    content = max(log.glob("*.log")).read_bytes()
    rest = content[sum(map(len, batches(content))):]
    return len(content) % 4096 == 0 and 0 < len(rest) < 4096 and not any(rest)
