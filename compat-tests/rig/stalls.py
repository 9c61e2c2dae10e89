"""How long something took, without the time in which the machine itself stood still: processors that others have, a disk that stalls.

A thread that does nothing but sleep and sync one byte says when it is through. Where it is late, so is everybody.
"""
import bisect
import itertools
import os
import tempfile
import threading
import time

from . import places

NAP = 0.1
# A nap and a sync take no longer on a machine that is well.
USUAL = 0.2

_seen = []
_lock = threading.Lock()
_watcher = None


def _watch():
    with tempfile.TemporaryFile(dir=places.RUN) as file:
        while True:
            _seen.append(time.monotonic())
            time.sleep(NAP)
            os.pwrite(file.fileno(), b"x", 0)
            os.fdatasync(file.fileno())


def now():
    """A moment to measure from: from here on the machine is watched."""
    global _watcher
    with _lock:
        if _watcher is None:
            places.RUN.mkdir(parents=True, exist_ok=True)
            _watcher = threading.Thread(target=_watch, daemon=True)
            _watcher.start()
    return time.monotonic()


def between(began, ended):
    """-> seconds, without those in which the machine stood still"""
    assert _watcher.is_alive(), "nobody watches the machine"
    seen = _seen[bisect.bisect_right(_seen, began):bisect.bisect_left(_seen, ended)]
    stood_still = sum(max(0.0, later - earlier - USUAL) for earlier, later in itertools.pairwise([began, *seen, ended]))
    return ended - began - stood_still


def since(began):
    return between(began, time.monotonic())
