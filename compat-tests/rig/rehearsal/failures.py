"""The stages in which something goes wrong. Health must name the failure, and the clients must keep working."""
import contextlib
from collections.abc import Iterator

from ..faults import lose_power
from ..wait import until
from .growth import create_topic, partitions
from .health import REMOTE_METADATA_DOWN
from .manual import Section
from .team import IN_TRANSITION, Team

# What follows from nodes that are down while every partition keeps two replicas.
NODES_DOWN = {"BROKERS_DOWN", "UNDER_REPLICATED", "CONTROLLERS_LAGGING"} | IN_TRANSITION


def fill_a_disk(team: Team) -> None:
    """Other files take most of a disk, and a runaway producer takes the rest."""
    runbook, operator, topic = Section("runbooks/disk-full", "Steps"), team.operator, "debug-log"
    # The balancer would move the partition off the disk, sometimes before that is full.
    operator.run("ottla configs set --broker-defaults cluster.balance.mode=advise")
    create_topic(team, topic)
    until("no replica moves", lambda: not operator.query("reassign list")["reassignments"], 120)
    [described] = operator.query(f"topics describe {topic}")["topics"]
    partition = team.rng.choice(described["partitions"])
    number = team.rng.choice(partition["replicas"])
    [node] = [it for it in operator.nodes if it.number == number]
    with team.health.expecting({"DISK_NEARLY_FULL"}):
        node.disks[0].fill(leave=100 << 20)
        team.health.until_named("DISK_NEARLY_FULL", str(node.data))
        with team.health.failure({"DISK_FULL", "UNDER_REPLICATED"}):
            operator.run(f"head -c 90M /dev/urandom | base64 -w 100000 | ottla produce {topic} --partition {partition['partition']}")
            team.health.until_named("DISK_FULL", str(node.data))
            team.apps.until_progress()
            assert str(node.data) in operator.run(runbook.line("cluster log-dirs"))
            assert topic in operator.attempt(runbook.line("explain topic", {"orders": topic})).stdout
            # A backup that has not copied these records yet would report them as lost.
            team.until_backed_up(points=2)
            operator.confirm(runbook.line("delete-records", {"orders": topic, "7d": "0s"}))
        team.apps.until_progress()
        node.disks[0].empty()
    operator.run(Section("guides/cluster", "Continuous balancing").line("configs set"))


def replace_a_disk(team: Team) -> None:
    operator, node = team.operator, team.rng.choice(team.operator.nodes)
    runbook = Section(f"runbooks/{'controller-disk-lost' if node.is_controller else 'disk-failed'}", "Steps")
    with team.health.failure(NODES_DOWN | {"NODE_EXITED", "LOG_DIRECTORY_FAILED", "CONTROLLER_DISK_LOST"}):
        with team.crashing([node]):
            # See `lose_power` for why the node must not run at that moment.
            node.pause()
            node.disks[0].shut_down()
            node.resume()
            until(f"{node.name} exits", lambda: not node.alive())
        team.health.until_named("NODE_EXITED", str(node.data))
        team.apps.until_progress()
        node.mount_empty_disk()
        operator.launch(node, runbook.line("ottla start", team.cluster_id()))
        node.until_ready()
    assert all(len(it["isr"]) == 3 for it in partitions(team))
    assert sorted(it["id"] for it in operator.query("cluster describe")["controllers"]) == [1, 2, 3]


@contextlib.contextmanager
def without_rack(team: Team, rack: str, codes: set[str]) -> Iterator[None]:
    """The rack's machines have no power during the block, so they neither respond nor refuse a connection."""
    lost = [node for node in team.operator.brokers if node.properties["broker.rack"] == rack]
    with team.health.failure(NODES_DOWN | {REMOTE_METADATA_DOWN} | codes):
        with team.crashing(lost):
            for node in lost:
                team.network.cut(node.machine, clients=True)
            lose_power(lost)
        team.health.until_named("BROKERS_DOWN", *(f"broker {node.number}" for node in lost))
        yield
        team.network.heal()
        team.start(*team.shuffled(lost))


def lose_a_zone(team: Team) -> None:
    with without_rack(team, team.rng.choice(sorted({node.properties["broker.rack"] for node in team.operator.brokers})), set()):
        team.check()


def delete_topics(team: Team) -> None:
    """One tiered topic comes back within its grace period, while its producer runs. The other, and a group's, come back from the backup."""
    operator = team.operator
    undone, tiered = team.rng.sample([team.apps.clicks, team.apps.orders], 2)
    guide, name = Section("guides/topic-deletion", "Restore a topic"), {"orders": undone.topic}
    operator.run(guide.line("deletion.grace.ms", name))
    errors = len(undone.errors)
    with team.health.failure(set()):
        operator.run(guide.line("topics delete", name))
        until("the producer notices", lambda: len(undone.errors) > errors, 120)
        assert undone.topic in operator.run(guide.line("--deleted"))
        with team.health.expecting({"OFFLINE_PARTITIONS", "UNDER_REPLICATED", "UNDER_MIN_ISR"}):
            operator.run(guide.line("topics restore", name))
        undone.until_progress()
    del undone.errors[errors:]

    # The backup lacks what is written after its last point, so these producers have stopped before the mistake.
    restored = [tiered, team.member] if team.member else [tiered]
    for producer in restored:
        producer.stop()
    team.until_backed_up(points=2)
    last_point = max(it["point"] for it in team.points())
    for producer in restored:
        operator.run(guide.line("topics delete", {"orders": producer.topic}))
        values = {"orders": producer.topic, "2026-03-01T14:30:00Z": last_point}
        with team.health.expecting({"RESTORE_UNFINISHED"}):
            operator.confirm(Section("guides/production", "A deleted topic").line("backup restore", values))
        producer.start(team.connection())
