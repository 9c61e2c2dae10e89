"""A PostgreSQL server on a loopback port, and `psql` sessions."""
import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from . import places
from .broker import free_port
from .process import DIES_WITH_US
from .wait import until

# `cargo dev test --all` installs this version.
BIN = places.COMPAT / "postgresql-18.6/bin"
# PostgreSQL does not run as root.
NOBODY = 65534
UNPRIVILEGED = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"] if os.geteuid() == 0 else []
END_OF_OUTPUT = "end of output"


def missing() -> str | None:
    """Why the server cannot run here, or None."""
    if not (BIN / "postgres").exists():
        return "PostgreSQL is not installed (`cargo dev test --all` installs it from conda-forge)"
    if UNPRIVILEGED and not (shutil.which("setpriv") and subprocess.run([*UNPRIVILEGED, "test", "-x", BIN / "postgres"]).returncode == 0):
        return f"setpriv is missing, or only root can read {BIN}"
    return None


class Session:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process

    def run(self, script: str) -> list[str]:
        """Returns the rows, with `|` between their columns. An error ends the session."""
        assert self.process.stdin and self.process.stdout
        print(script, f"\\echo {END_OF_OUTPUT}", sep="\n", file=self.process.stdin, flush=True)
        rows: list[str] = []
        for line in self.process.stdout:
            if line == END_OF_OUTPUT + "\n":
                return rows
            rows.append(line.removesuffix("\n"))
        raise AssertionError(f"psql failed in {script!r}: {rows}")


class Postgres:
    def __init__(self) -> None:
        self.port, self.password = free_port(), secrets.token_hex()

    @contextlib.contextmanager
    def running(self, log: Path, *settings: str) -> Iterator[None]:
        with tempfile.TemporaryDirectory(prefix="ottla-postgres-") as home, log.open("w") as output:
            if UNPRIVILEGED:
                os.chown(home, NOBODY, NOBODY)
            password = Path(home, "password")
            password.write_text(self.password)
            password.chmod(0o644)
            initdb = [str(BIN / "initdb"), "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=scram-sha-256", "--username=postgres", f"--pwfile={password}"]
            done = subprocess.run([*UNPRIVILEGED, *initdb, "data"], cwd=home, stdout=output, stderr=output, timeout=180)
            assert done.returncode == 0, log.read_text()
            options = [f"--{it}" for it in (f"port={self.port}", "listen_addresses=127.0.0.1", "unix_socket_directories=", "fsync=off", *settings)]
            # A change of the user clears the parent-death signal, so it comes first.
            with subprocess.Popen([*UNPRIVILEGED, *DIES_WITH_US, BIN / "postgres", "-D", "data", *options], cwd=home, stdout=output, stderr=output) as server:
                try:
                    until("PostgreSQL starts", lambda: server.poll() is not None or "ready to accept connections" in log.read_text())
                    assert server.poll() is None, log.read_text()
                    yield
                finally:
                    server.send_signal(signal.SIGQUIT)

    @contextlib.contextmanager
    def session(self, database: str = "postgres", environment: Mapping[str, str] | None = None) -> Iterator[Session]:
        """A session of the superuser."""
        command = [*DIES_WITH_US, str(BIN / "psql"), "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1",
                   f"postgresql://postgres@127.0.0.1:{self.port}/{database}"]
        variables = {"PATH": os.environ["PATH"], "PGPASSWORD": self.password, "PGOPTIONS": "--statement_timeout=120s", **(environment or {})}
        with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            yield Session(process)
