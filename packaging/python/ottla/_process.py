"""The `ottla test-cluster` process and its protocol: one line of JSON at the start, and one in response to each command."""
import contextlib
import json
import os
import selectors
import signal
import subprocess
import tempfile
import threading
import time
from typing import Any

# The command bounds each of its operations. These limits apply only if the process itself hangs.
RESPONSE_TIMEOUT_S = 120
EXIT_TIMEOUT_S = 60
MAX_OUTPUT_BYTES = 64 << 20
# pytest omits the frames of this module, which would bury the cause.
__tracebackhide__ = True


class ClusterError(RuntimeError):
    """The cluster did not start, or could not run a command. The message has the cause."""


class Process:
    def __init__(self, argv: list[str]) -> None:
        # Unlike a pipe, a file cannot fill up and block the process.
        self._stderr = tempfile.TemporaryFile(buffering=0)
        try:
            self._child = subprocess.Popen(argv, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._stderr)
        except OSError as error:
            self._stderr.close()
            raise ClusterError(f"Cannot run {argv[0]}: {error.strerror}") from None
        assert self._child.stdin and self._child.stdout
        self._stdin, self._stdout = self._child.stdin, self._child.stdout
        self._name = f"`{argv[0]} test-cluster` (pid {self._child.pid})"
        self._lock = threading.RLock()
        self._buffer = bytearray()
        # The first line, and the responses that Ctrl-C or a test's timeout kept a caller from reading.
        self._unread = 1
        self._closed: str | None = None

    @property
    def is_busy(self) -> bool:
        return self._unread > 0

    def first_line(self) -> dict[str, Any]:
        return self._last_response()

    def request(self, command: dict[str, Any]) -> dict[str, Any]:
        line = json.dumps(command).encode() + b"\n"
        with self._lock:
            if self._closed:
                raise ClusterError(self._closed)
            self._unread += 1
            # If the process has exited, the read reports why.
            with contextlib.suppress(BrokenPipeError):
                while line:
                    line = line[self._stdin.write(line):]
            return self._last_response()

    def _last_response(self) -> dict[str, Any]:
        assert self._unread > 0
        while self._unread:
            line = self._read_line()
            self._unread -= 1
        try:
            response = json.loads(line)
        except ValueError:
            response = None
        if not isinstance(response, dict):
            raise ClusterError(f"{self._name} printed a line that is not a JSON object: {line[:200]!r}")
        if "error" in response:
            raise ClusterError(response["error"])
        return response

    def _read_line(self) -> bytes:
        deadline = time.monotonic() + RESPONSE_TIMEOUT_S
        with selectors.DefaultSelector() as selector:
            selector.register(self._stdout, selectors.EVENT_READ)
            while b"\n" not in self._buffer:
                if len(self._buffer) > MAX_OUTPUT_BYTES:
                    raise ClusterError(f"{self._name} printed a line of more than {MAX_OUTPUT_BYTES} bytes")
                if not selector.select(deadline - time.monotonic()):
                    raise ClusterError(f"{self._name} did not respond within {RESPONSE_TIMEOUT_S} s")
                chunk = self._stdout.read(1 << 16)
                if not chunk:
                    raise ClusterError(self._closed or self._describe_exit())
                self._buffer += chunk
        line, _, self._buffer = self._buffer.partition(b"\n")
        return bytes(line)

    def _wait(self) -> int:
        try:
            return self._child.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._child.kill()
            return self._child.wait()

    def _describe_exit(self) -> str:
        status = self._wait()
        how = f"was killed by signal {-status} ({signal.strsignal(-status)})" if status < 0 else f"exited with status {status}"
        # A failed cleanup is reported on standard output, a usage error on standard error.
        os.set_blocking(self._stdout.fileno(), False)
        output = (self._stdout.read(1 << 14) or b"") + os.pread(self._stderr.fileno(), 1 << 14, 0)
        return f"{self._name} {how}\n{output.decode(errors='replace')}".strip()

    def close(self) -> str | None:
        """Ends the process and waits for it. The first call returns the cause if the process did not exit cleanly."""
        self._closed = self._closed or "The cluster is closed"
        # A `close` command would wait behind a command that is still running. The signal does not.
        self._child.terminate()
        status = self._wait()
        with self._lock:
            failure = self._describe_exit() if status != 0 and not self._stderr.closed else None
            self._close_files()
        return failure

    def disown(self) -> None:
        """Runs in a forked child, whose copy of the pipe would keep the cluster running after its owner is killed."""
        self._closed = "The cluster belongs to the parent process: a forked child can connect to it, but cannot control it"
        # The thread that held the lock does not exist in the child.
        self._lock = threading.RLock()
        self._close_files()

    def _close_files(self) -> None:
        for file in (self._stdin, self._stdout, self._stderr):
            file.close()
