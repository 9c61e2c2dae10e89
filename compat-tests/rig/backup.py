"""A backup in a directory or in MinIO, and the commands of the manual that use it."""
import contextlib
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .cli import Background
from .messages import Message
from .mirroring import Site
from .remote_storage import Minio
from .runbook import DOCS, quotes

MANUAL_URL, MANUAL_TIME = "s3://backups/prod", "2026-03-01T14:30:00Z"


class Store:
    def __init__(self, scratch: Path, minio: Minio | None = None, bucket: str = "") -> None:
        self.path = scratch / "backup"
        self.url, self.options = str(self.path), ""
        if minio:
            self.url = f"s3://{bucket}/prod"
            # A broker's file, as an editor on Windows saves it. Its own URL must be ignored.
            settings = {"node.id": 1} | minio.properties("s3://tiered/segments")
            (scratch / "store.properties").write_text("".join(f"{key} = {value}\r\n" for key, value in settings.items()), "utf-8-sig")
            self.options = f"--store-config {scratch / 'store.properties'}"

    def __str__(self) -> str:
        return f"{self.url} {self.options}"

    def files(self, kind: str = "") -> list[Path]:
        return sorted(it for it in (self.path / kind).rglob("*") if it.is_file())

    def create(self, site: Site, options: str = "") -> Message:
        return site.json(f"backup create {self} {options}")

    def restore(self, site: Site, options: str = "") -> Message:
        return site.json(f"backup restore {self} --yes {options}")


def section(page: str, title: str) -> list[str]:
    """The ottla commands under a heading of a guide, without the program's name."""
    text = (DOCS / "guides" / f"{page}.md").read_text().split(f"# {title}\n")[1].split("\n#")[0]
    return [it.removeprefix("ottla ") for it in quotes(text) if it.startswith("ottla ")]


def follow(title: str, site: Site, store: Store, time: str = "") -> None:
    """Runs all commands of a procedure in the production guide."""
    commands = section("production", title)
    assert commands
    for line in commands:
        words = shlex.split(line.replace(MANUAL_URL, store.url).replace(MANUAL_TIME, time))
        site.run(" ".join([*words, store.options * (words[0] == "backup"), "--yes" * (words[1] in ("restore", "delete"))]))


@contextlib.contextmanager
def running(site: Site, arguments: str) -> Iterator[Background]:
    """Runs a command in the background, and kills it at the end."""
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen(site.command(arguments), stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
        try:
            yield Background(process, Path(log.name))
        finally:
            process.kill()
