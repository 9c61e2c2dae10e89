"""Runs `ottla cluster health` throughout, and records every problem or warning that is not expected at that moment."""
import contextlib
import json
import logging
import re
import threading
import time
from collections.abc import Iterator

from ..wait import until
from .machines import Operator

LOG = logging.getLogger(__name__)
INTERVAL_SECONDS = 2
# Stands for a command that returns no diagnosis at all.
NO_RESPONSE = "NO_RESPONSE"
# An upload has failed because a leader of the metadata topic was lost, and not because of the store.
REMOTE_METADATA_DOWN = "REMOTE_STORAGE_FAILED __remote_log_metadata"
# This code counts once for each error, as in `REQUESTS_REJECTED KAFKA_STORAGE_ERROR`. docs/reference/rejections.md has the duration.
REJECTED, REJECTION_MEMORY_SECONDS = "REQUESTS_REJECTED", 300


class HealthWatch:
    def __init__(self, operator: Operator, false_alarms: dict[tuple[str, str], str]) -> None:
        self.operator, self.stage = operator, ""
        # The first text of each unexpected finding, by stage and code.
        self.false_alarms = false_alarms
        self._expected: list[set[str]] = []
        self._is_failing = False
        self._remembered_until: dict[str, float] = {}
        # A check and its judgement hold this lock, so the expectations cannot change in between.
        self.lock = threading.RLock()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        while not self._stopping.wait(INTERVAL_SECONDS):
            self.check()

    def _findings(self) -> dict[str, str]:
        done = self.operator.attempt("ottla cluster health --json")
        try:
            report = json.loads(done.stdout)
            found = {it["code"]: json.dumps(it) for it in report["findings"] if it["severity"] != "info"}
        except (ValueError, KeyError):
            return {NO_RESPONSE: done.stdout + done.stderr}
        if text := found.pop(REJECTED, None):
            errors = ", ".join(re.findall(r'"broker \d+: ([^"]+)"', text)).split(", ")
            found |= {f"{REJECTED} {it}": text for it in errors}
        if "__remote_log_metadata is unavailable" in found.get("REMOTE_STORAGE_FAILED", ""):
            found[REMOTE_METADATA_DOWN] = found.pop("REMOTE_STORAGE_FAILED")
        return found if found or (report["status"], done.returncode) == ("healthy", 0) else {"WRONG_STATUS": str(done)}

    def check(self) -> dict[str, str]:
        """The problems and warnings, by code."""
        with self.lock:
            began, found = time.monotonic(), self._findings()
            LOG.debug("Health: %s", sorted(found))
            for code in found.keys() - set().union(*self._expected):
                is_from_failure = code.startswith(REJECTED) and (self._is_failing or began < self._remembered_until.get(code, 0))
                if not is_from_failure and (self.stage, code) not in self.false_alarms:
                    LOG.error("Health reports %s unexpectedly: %s", code, found[code])
                    self.false_alarms[self.stage, code] = found[code]
            return found

    def until_named(self, code: str, *texts: str) -> None:
        """Waits for a finding that mentions all of `texts`."""
        def is_named() -> bool:
            found = self.check()
            return code in found and all(it in found[code] for it in texts)

        until(f"health reports {code} for {texts}", is_named, 90, every=0.25)

    @contextlib.contextmanager
    def expecting(self, codes: set[str]) -> Iterator[None]:
        """Accepts these findings during the block, and until they end after it, which they must."""
        with self.lock:
            ending = codes.difference(*self._expected)
            self._expected.append(codes)
        yield
        until(f"health no longer reports any of {sorted(ending)}", lambda: not ending & self.check().keys(), 120, every=0.25)
        with self.lock:
            self._expected.pop()

    @contextlib.contextmanager
    def failure(self, codes: set[str]) -> Iterator[None]:
        """Like `expecting`, for a failure that the block injects. Brokers may reject requests meanwhile, and remember that for a while."""
        self._is_failing = True
        with self.expecting(codes):
            yield
        with self.lock:
            rejections = [it for it in self.check() if it.startswith(REJECTED)]
            self._remembered_until |= dict.fromkeys(rejections, time.monotonic() + REJECTION_MEMORY_SECONDS)
            self._is_failing = False
