"""Nodes of an earlier release and of this build replicate from each other.

Each release is compiled once unless OTTLA_OTHER_BIN names a binary, so only `cargo dev test --all` runs this file.
"""
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from rig import places, queues
from rig.admin import create_topics
from rig.backup import Store
from rig.broker import Broker
from rig.bulk import BulkLoad, Workload, table
from rig.cli import cli, command, replicas, result
from rig.cluster import Cluster
from rig.links import Links
from rig.load import Load, check, fill
from rig.share_workers import EARLIEST, PROMPT_SHARE_GROUPS, Worker, configure_group, hours_ago, until_queue
from rig.mirroring import AUTHORIZER, Site
from rig.wait import until

pytestmark = pytest.mark.ottla_only("the nodes are releases of ottla")

COMMITS = {"0.2.0": "163ea1b", "0.3.0": "6ecdbfe", "0.4.0": "f2cab90d", "0.5.0": "5bbf3cfe"}
# The releases run too briefly to repay optimising all of their dependencies.
BUILD = ["cargo", "build", "--locked", "--bin", "ottla",
         "--config=profile.dev.debug=false", "--config=profile.dev.incremental=false", "--config=profile.dev.package.'*'.opt-level=0"]
BUILD_DIR = places.COMPAT / "release-builds"


@pytest.fixture(params=["other"] if places.OTHER_RELEASE else list(COMMITS))
def released(request: pytest.FixtureRequest) -> Path:
    if places.OTHER_RELEASE:
        return Path(places.OTHER_RELEASE)
    return build_release(COMMITS[request.param])


def build_release(commit: str) -> Path:
    binary = places.COMPAT / f"ottla-{commit}"
    if not binary.exists():
        archive = subprocess.run(["git", "archive", commit], cwd=places.PACKAGE, capture_output=True)
        if archive.returncode:
            pytest.skip(f"commit {commit} is missing; clone the full Git history")
        with tempfile.TemporaryDirectory() as source:
            # With the times in the archive, Cargo could take the build of another release for this one.
            subprocess.run(["tar", "-xm"], input=archive.stdout, cwd=source, check=True)
            subprocess.run([*BUILD, "--target-dir", BUILD_DIR], cwd=source, check=True)
            shutil.move(BUILD_DIR / "debug/ottla", binary)
    return binary


def version_of(binary: Path) -> tuple[int, int]:
    """The major and minor version."""
    major, minor = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True).stdout.split()[1].split(".")[:2]
    return int(major), int(minor)


def test_both_releases_lead_and_follow(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed"))
    for node in cluster.nodes:
        node.program = released
    cluster.start()
    old, new = cluster.node(1), cluster.node(2)
    new.kill()
    new.program = places.OTTLA
    new.start()

    for topic, leader, follower in [("old-leads", old, new), ("new-leads", new, old)]:
        create_topics(cluster, topic, assignment=[[cluster.number(leader), cluster.number(follower), 3]], config={"min.insync.replicas": "3"})
        cluster.until_in_sync(topic)
        assert cluster.until_led(topic) is leader
        load = Load(cluster, topic)
        for _ in range(5):
            fill(cluster, topic, ["x" * 100_000] * 3)
            load.goes_on()
        acked = load.end()
        leader.kill()
        leader.start()
        cluster.until_in_sync(topic)
        assert cluster.until_led(topic) is follower
        check(cluster, topic, acked)

    for node in cluster.nodes:
        assert node.stop()[0] == 0
    for topic in ("old-leads", "new-leads"):
        assert len({(node.data / f"{topic}-0" / f"{0:020}.log").read_bytes() for node in cluster.nodes}) == 1, f"the replicas of {topic} differ"


def test_a_rolling_upgrade_and_rollback_under_load_lose_nothing(released: Path, ends: Callable[[Any], Any]) -> None:
    if version_of(released) < (0, 5):
        pytest.skip("before 0.5.0, a planned leader change can lose acks=1 records")
    # The long lease keeps a busy machine from causing unplanned leader changes, which may lose acks=1 records.
    cluster = ends(Cluster("mixed-rolling", properties={"broker.lease.ms": 6000}))
    # Replication streams only on links whose round trip exceeds 0.5 ms.
    ends(Links(cluster, delay=0.002))
    for node in cluster.nodes:
        node.program = released
    cluster.start()
    # Each node leads a partition, so that each release leads and follows while the cluster is mixed.
    topics = {f"prefers-{replicas[0]}": replicas for replicas in ([1, 2, 3], [2, 3, 1], [3, 1, 2])}
    loads = []
    for topic, assigned in topics.items():
        create_topics(cluster, topic, assignment=[assigned])
        cluster.until_in_sync(topic)
        workloads = [Workload(f"{topic}-acks-{acks}", "librdkafka", window=500, pause_ms=10, acks=acks) for acks in ("all", "1")]
        loads.append(ends(BulkLoad(cluster, topic, workloads)))

    def until_all_progress() -> None:
        for load in loads:
            load.until_all_progress()

    def leaders() -> list[int]:
        return [cluster.number(cluster.until_led(topic)) for topic in topics]

    until_all_progress()
    for program in (places.OTTLA, released):
        for node in cluster.nodes:
            assert node.stop()[0] == 0
            until_all_progress()
            node.program = program
            node.start()
            cluster.until_in_sync(*topics)
            cli(cluster, "cluster elect --yes")
            until("the preferred replicas lead", lambda: leaders() == [1, 2, 3])
            until_all_progress()

    outcomes = {name: outcome for load in loads for name, outcome in load.finish().items()}
    print(f"\n{table(outcomes)}")
    assert all(it.acknowledged and not it.missing and not it.failed for it in outcomes.values()), table(outcomes)
    for node in cluster.nodes:
        assert node.stop()[0] == 0
    for topic in topics:
        assert len({(node.data / f"{topic}-0" / f"{0:020}.log").read_bytes() for node in cluster.nodes}) == 1, f"the replicas of {topic} differ"


def test_balancing_waits_for_the_upgrade_and_the_commands_work_meanwhile(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    if version_of(released) >= (0, 5):
        pytest.skip("releases from 0.5.0 on have the balancer, so it waits for no upgrade")
    cluster = ends(Cluster("mixed-balance"))
    for node in cluster.nodes:
        node.program = released
    cluster.start()
    new = cluster.node(2)

    def upgrade(number: int) -> None:
        assert cluster.node(number).stop()[0] == 0
        cluster.node(number).program = places.OTTLA
        cluster.start()
        cluster.until_in_sync("t")

    def waits_for() -> list[int]:
        nodes: list[int] = result(new, "cluster balance --status")["waits_for_upgrade"]
        return nodes

    create_topics(cluster, "t", assignment=[[1, 3]] * 3)
    cli(cluster.node(1), "produce t -p 0", stdin="a\nb\n")
    upgrade(2)
    until("two nodes are old", lambda: waits_for() == [1, 3])
    assert cli(new, "cluster balance --status").stdout == "Balancing waits for the upgrade of nodes [1,3].\n"
    assert "waits for the upgrade of nodes [1,3]" in cli(new, "cluster balance --detach --yes", status=1).stderr
    assert "has no balancer" in cli(cluster.node(1), "cluster balance --status", status=1).stderr
    assert "waits for the upgrade of nodes [1,3]" in cli(new, "cluster drain 3 --yes").stderr
    assert [sorted(it) for it in replicas(new, "t")] == [[1, 2]] * 3

    for number in (1, 3):
        upgrade(number)
    until("no node is old", lambda: waits_for() == [])
    cli(new, "topics alter t -r 3 --detach --yes")
    until("the cluster adds the replicas", lambda: cluster.in_sync("t", 3))
    assert cli(new, "consume t --until-end").stdout == "a\nb\n"


def test_min_insync_racks_is_rejected_until_every_node_is_upgraded(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed-racks"))
    for number, node in enumerate(cluster.nodes, 1):
        node.properties["broker.rack"] = f"rack-{number}"
        node.write_config()
    old = cluster.node(3)
    old.program = released
    cluster.start()
    if cluster.active_controller() is old:
        old.stop()
        cluster.start()
    setting = "configs set --broker-defaults min.insync.racks=2"
    assert "every node must be upgraded first" in cli(cluster.node(1), setting, status=1).stderr

    def restart_as(program: Path) -> None:
        old.stop()
        old.program = program
        cluster.start()

    def mentions() -> int:
        """No API lists the private feature, whose level follows the setting a moment later."""
        return sum(it.read_bytes().count(b"ottla.racks.version") for it in Path(cluster.node(1).data).glob("__cluster_metadata-0/*.log"))

    restart_as(places.OTTLA)
    until("the node registers in both roles", lambda: mentions() >= 2 * len(cluster.nodes))
    for line in (setting, "configs delete --broker-defaults min.insync.racks --yes"):
        expected = mentions() + 1
        cli(cluster, line)
        until("the feature level changes", lambda expected=expected: mentions() >= expected)
    restart_as(released)


def test_a_broker_rejects_min_insync_racks_while_the_controller_is_old(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed-old-controller", nodes=2, controllers=1))
    controller, broker = cluster.nodes
    controller.program = released
    cluster.start()
    assert "every node must be upgraded first" in cli(broker, "configs set --broker-defaults min.insync.racks=2", status=1).stderr


def test_groups_of_users_wait_for_the_last_upgrade_and_allow_a_rollback_once_unused(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed-groups", nodes=2, controllers=1, properties=AUTHORIZER))
    new, old = cluster.nodes
    old.program = released
    cluster.start()
    denial = "--deny-principal Group:guests --operation Read --topic orders"
    uses = {f"acls add {denial}": f"acls remove {denial} --yes", "users join ann guests": "users leave ann guests"}
    for line in uses:
        done = cli(new, line, status=1)
        assert "need every node to be upgraded" in done.stdout + done.stderr

    def restart_as(program: Path) -> None:
        old.stop()
        old.program = program
        cluster.start()

    restart_as(places.OTTLA)
    for line in [*uses, *uses.values()]:
        cli(new, line)
    until("the broker has the last change", lambda: "guests" not in cli(old, "users groups").stdout)
    restart_as(released)


def test_a_new_broker_forwards_no_acl_for_a_group_to_an_old_controller(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed-forwarding", nodes=2, controllers=1, properties=AUTHORIZER))
    old, new = cluster.nodes
    old.program = released
    cluster.start()
    done = cli(new, "acls add --deny-principal Group:guests --operation Read --topic orders", status=1)
    assert "need every node to be upgraded" in done.stdout + done.stderr


def test_share_groups_are_copied_from_a_release_that_still_reads_the_result(
        released: Path, new_broker: Callable[..., Broker], tmp_path: Path) -> None:
    if version_of(released) < (0, 5):
        pytest.skip("before 0.5.0, there are no mirrors or backups")
    old, new = new_broker("queue-old", queues.FAST_SHARES, start=False), new_broker("queue-new", queues.FAST_SHARES)
    old.program = released
    old.start()
    source, target, store = Site(old), Site(new), Store(tmp_path)
    queues.check_source_without_initial_offsets(source, target, "jobs", store)
    for line in (f"backup restore {store} --yes --rename jobs=by-old", f"backup create {store} --topics jobs"):
        subprocess.run([released, *source.command(line)[1:]], capture_output=True, timeout=120, check=True)
    assert sorted(source.values("by-old")) == sorted(source.values("jobs"))
    assert store.restore(target, "--topics jobs --rename jobs=by-new")["restored"]["groups"] == []
    new.stop()
    new.program = released
    new.start()
    target.run("mirror delete jobs --yes")
    queues.until_offset(target, "jobs", 5)


def test_a_topic_policy_waits_for_the_upgrade_and_survives_a_rollback(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    cluster = ends(Cluster("mixed-policy", nodes=2, controllers=1))
    controller, broker = cluster.nodes
    setting = "configs set --broker-defaults topic.policy.max.partitions=1"

    def run_controller_as(program: Path) -> None:
        cluster.stop()
        controller.program = program
        cluster.start()

    controller.program = released
    cluster.start()
    assert "every node must be upgraded first" in cli(broker, setting, status=1).stderr
    run_controller_as(places.OTTLA)
    until("the policy is accepted", lambda: subprocess.run(command(broker, setting), capture_output=True, check=False).returncode == 0)
    run_controller_as(released)
    create_topics(cluster, "meanwhile", partitions=2)
    run_controller_as(places.OTTLA)
    assert "topic.policy.max.partitions" in cli(cluster, "topics create later --partitions 2", status=1).stderr
    assert "meanwhile" in cli(cluster, "topics check", status=3).stdout


def test_a_queue_is_unknown_where_an_older_release_leads_or_coordinates(released: Path, ends: Callable[[Cluster], Cluster]) -> None:
    if version_of(released) != (0, 5):
        pytest.skip("this is for the last release that does not report its queues")
    cluster = ends(Cluster("mixed-queue", nodes=2, controllers=1, properties={**PROMPT_SHARE_GROUPS, "min.insync.replicas": 1}))
    for node in cluster.nodes:
        node.program = released
    cluster.start()
    create_topics(cluster, "__consumer_offsets", assignment=[[1]], config={"cleanup.policy": "compact"})
    create_topics(cluster, "jobs", assignment=[[2]])
    configure_group(cluster, "workers", EARLIEST)
    fill(cluster, "jobs", ["done"])
    with Worker(cluster.bootstrap, "workers", "jobs") as worker:
        worker.drain(1)
    fill(cluster, "jobs", ["left"] * 2, timestamps=[hours_ago(2)] * 2)
    for node, cause in zip(cluster.nodes, ["coordinator is Apache Kafka or an older", "leader runs an older"], strict=True):
        queue = until_queue(cluster, "workers", unsettled=2, waiting=None, in_flight=None, dead=None)
        assert queue["oldest_unsettled_age_ms"] // 3_600_000 == 2 and cause in queue["notes"][0], queue
        assert "unknown" in cli(cluster, "groups describe workers").stdout
        assert "unknown" in cli(cluster, "explain group workers", status=3).stdout
        node.stop()
        node.program = places.OTTLA
        node.start()
    until_queue(cluster, "workers", unsettled=2, waiting=2, in_flight=0)
