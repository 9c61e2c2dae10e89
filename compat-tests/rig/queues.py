"""Share groups, driven with `ottla consume --share`."""
import contextlib
import signal
from collections.abc import Iterator

from .backup import Store, running
from .cli import Background
from .mirroring import Site
from .wait import until

FAST_SHARES = {"share.coordinator.state.topic.num.partitions": 2, "group.share.assignment.interval.ms": 0}


def create_queue(site: Site, name: str, count: int, partitions: int = 1, settings: str = "") -> None:
    """Creates a topic whose partition 0 has the values 0 to `count` - 1, and a group of the same name that starts at its beginning."""
    site.run(f"topics create {name} --partitions {partitions}")
    site.run(f"configs set --group {name} share.auto.offset.reset=earliest {settings}")
    site.write(name, *range(count))


def take(site: Site, group: str, count: int, topic: str = "") -> list[str]:
    return site.run(f"consume {topic or group} --share -g {group} -n {count} --timeout-ms 20000").splitlines()


def create_replayed_letter(site: Site, name: str) -> str:
    """Creates a queue of three jobs, of which job 1 is replayed from a dead letter and delivered again. Returns the dead-letter topic."""
    letters = f"dlq.{name}"
    create_queue(site, name, 3)
    take(site, name, 3)
    site.run(f"topics create {letters}")
    origin = {"topic": name, "partition": 0, "offset": 1, "group": name}
    site.run(f"produce {letters} " + " ".join(f"-H __dlq.errors.{key}={text}" for key, text in origin.items()), "1\n")
    assert site.json(f"dead-letters replay {letters}")["redelivered"] == 1
    assert take(site, name, 1) == ["1"]
    return letters


def take_rest(site: Site, group: str, topic: str = "") -> list[str]:
    return site.run(f"consume {topic or group} --share -g {group} --timeout-ms 3000").splitlines()


def numbers(start: int, end: int) -> list[str]:
    return [str(it) for it in range(start, end)]


def offsets(site: Site, group: str, topic: str = "") -> dict[int, int | None]:
    """The start offset by partition. It is empty if the group does not exist."""
    if group not in site.run("groups list").split():
        return {}
    [described] = site.json(f"groups describe {group}")["groups"]
    return {it["partition"]: it["offset"] for it in described["offsets"] if it["topic"] == (topic or group)}


def until_offset(site: Site, group: str, offset: int, topic: str = "") -> None:
    until(f"share group {group} is at {offset}", lambda: offsets(site, group, topic).get(0) == offset, every=0.25)


def members(site: Site, group: str) -> int:
    return len(site.json(f"groups describe {group}")["groups"][0]["members"]) if group in site.run("groups list").split() else 0


def settings(site: Site, group: str) -> dict[str, str]:
    """The settings that are set on the group itself."""
    [resource] = site.json(f"configs describe --group {group}")["resources"]
    return {it["key"]: it["value"] for it in resource["configs"]}


@contextlib.contextmanager
def worker(site: Site, group: str, topic: str = "") -> Iterator[Background]:
    """A member that runs until the block ends."""
    with running(site, f"consume {topic or group} --share -g {group}") as started:
        until("the worker joins", lambda: members(site, group), every=0.25)
        yield started
        started.finish(after=signal.SIGINT)


def check_source_without_initial_offsets(source: Site, target: Site, name: str, store: Store) -> None:
    """Mirrors and restores a queue of Kafka or ottla 0.5.0, which report no offset for a partition without an acknowledgement."""
    create_queue(source, name, 5, partitions=2, settings="share.delivery.count.limit=2")
    assert take(source, name, 1) + take(source, name, 1) + take(source, name, 1) == numbers(0, 3)
    source.run(f"produce {name} --partition 1", "backlog\n")
    # Kafka's stored start offset is one acknowledgement behind.
    start = offsets(source, name)[0]
    assert start in (2, 3)
    target.run(f"mirror create {name} --source {source.bootstrap} --topics {name}")
    until("the offsets are copied", lambda: offsets(target, name) == {0: start, 1: 0}, every=0.25)
    assert settings(target, name) == settings(source, name)
    store.create(source)
    target.run(f"mirror promote {name} --yes")
    store.restore(target, f"--rename {name}={name}.restored")
    for topic in (name, f"{name}.restored"):
        assert sorted(take_rest(target, name, topic)) == [*numbers(start, 5), "backlog"]
