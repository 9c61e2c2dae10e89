"""The runbooks for a backup that fails, and for a restore that has not finished."""
import json

from rig.backup import MANUAL_URL, Store
from rig.runbook import TOPIC, Runbook, corrupt


def test_restore_unfinished(book: Runbook) -> None:
    book.configure(nodes=1)
    book.start("1")
    url = book.scratch / "backup"
    book.ottla(f"backup create {url}")
    first_records, first_objects = list(book.records), set((url / "data").iterdir())
    [first] = json.loads(book.ottla(f"backup list {url} --json"))["points"]
    book.write()
    book.ottla(f"backup create {url}")
    [second_object] = set((url / "data").iterdir()) - first_objects
    intact = second_object.read_bytes()

    def fail_a_restore() -> None:
        corrupt(second_object, len(intact) - 10)
        book.ottla(f"topics delete {TOPIC} --yes")
        book.ottla(f"backup restore {url} --yes", status=1)
        book.until_diagnosed("RESTORE_UNFINISHED")
        book.run("cluster health", status=None)
        book.ottla(f"produce {TOPIC}", status=1, stdin="too early\n")

    fail_a_restore()
    second_object.write_bytes(intact)
    book.run("backup restore", values={"URL": url}, append="--yes")
    book.check_recovered()

    fail_a_restore()
    assert second_object.name in book.run("backup verify", values={"URL": url}, status=1)
    book.run("topics delete", append="--yes")
    book.run("--at TIME", values={"URL": url, "TIME": first["point"]}, append="--yes")
    book.records = first_records
    book.finish()


def test_backup_failing(book: Runbook) -> None:
    book.configure(nodes=1)
    book.start("1")
    store = Store(book.scratch)
    url = {MANUAL_URL: store.url}
    point = json.loads(book.ottla(f"backup create {store} --json"))["point"]
    assert point in book.run("list", values=url)
    [lost] = store.files("data")
    lost.unlink()
    assert lost.name in book.run("verify", values=url, status=1)
    book.run("--full", values=url)
    book.run("--at", values=url)
    book.ottla("topics delete orders --yes")
    book.ottla(f"backup restore {store} --yes")
    book.finish()
