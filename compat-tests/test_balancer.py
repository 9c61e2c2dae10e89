"""The balancer in the cluster, through the commands that state, watch and cancel its goals."""
import collections
import json
import signal
import subprocess

import pytest

from rig.admin import create_coordinator_topics, create_topics
from rig.cli import LARGE, cli, command, moving, online, partitions, reassignments, replicas, result, run
from rig.cluster import Cluster
from rig.load import Load, consume, fill
from rig.mirroring import AUTHORIZER
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka has no balancer")

INTERVAL_MS = 200
QUICK = {"cluster.balance.interval.ms": INTERVAL_MS, "broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500}
SLOW_DRAIN = "cluster drain 2 --throttle 1 --yes"


def status(server):
    return result(server, "cluster balance --status")


def running_goals(server):
    return [it["objective"] for it in status(server)["goals"] if not it["cancelled"]]


def is_idle(server):
    now = status(server)
    return not (now["moves"] or now["paused"] or any(now["remaining"].values()))


def pass_rounds(server, count=15):
    """Waits until the planner has measured the cluster `count` intervals later."""
    start = status(server)["measured_at"]
    until("the rounds pass", lambda: status(server)["measured_at"] >= start + count * INTERVAL_MS)


def set_mode(server, mode):
    cli(server, f"configs set --broker-defaults cluster.balance.mode={mode}")
    until(f"the mode is {mode}", lambda: status(server)["mode"] == mode)


def spread(server, topic):
    """The number of replicas, and of leaders, by broker."""
    found = partitions(server, topic)
    return collections.Counter(broker for it in found for broker in it["replicas"]), collections.Counter(it["leader"] for it in found)


def throttle_settings(server, brokers, topic):
    described = [cli(server, f"configs describe {what}").stdout for what in [f"--topic {topic}", "--broker-defaults", *(f"--broker {n}" for n in brokers)]]
    return [line for text in described for line in text.splitlines() if "throttled" in line]


@pytest.fixture
def pair(new_cluster):
    """Two brokers. The second has the only replica of the large partition t-0."""
    cluster = new_cluster("balancer", nodes=2, controllers=1, properties=QUICK)
    create_topics(cluster, "t", assignment=[[2]])
    cli(cluster, "produce t", stdin=LARGE)
    return cluster


def test_a_detached_goal_is_shown_and_a_second_command_attaches_to_it(pair):
    node = pair.node(1)
    planned = [{"topic": "t", "partition": 0, "from": [2], "to": [1], "error": None}]
    assert result(node, "cluster drain 2 --dry-run --detach")["moves"] == planned
    assert running_goals(node) == []
    detached = result(node, "cluster drain 2 2 --throttle 1 --detach --yes")
    assert (detached["detached"], detached["moves"]) == (True, planned) and detached["bytes"] >= len(LARGE)

    [move] = until("the move is shown", lambda: status(pair.node(2))["moves"])
    assert (move["topic"], move["from"], move["to"], move["reason"]) == ("t", [2], [1], "drain")
    assert running_goals(node) == [{"kind": "drain", "broker": 2}]
    text = cli(node, "cluster balance --status").stdout
    assert all(it in text for it in ["Mode: advise", "drain broker 2", "t-0", "empties a leaving broker", "% of"]), text

    with moving(node, "cluster drain 2 --throttle 1") as attached:
        attached.until_printed("Attached to the running goal to drain broker 2")
        assert "--yes" in cli(node, "cluster drain 2", status=2).stderr, "lifting the cap needs a confirmation"
        assert result(node, "cluster drain 2 --yes")["moves"] == planned
        assert "Reassigned 1 partition and elected 1 preferred leader" in attached.finish()
    assert cli(node, "consume t --until-end").stdout == LARGE


def test_a_kill_a_hang_up_or_a_termination_of_the_command_changes_nothing(pair):
    node = pair.node(1)
    for stop, exit_status in [(signal.SIGKILL, -signal.SIGKILL), (signal.SIGHUP, 1), (signal.SIGTERM, 1)]:
        with moving(node, SLOW_DRAIN) as mover:
            if stop != signal.SIGKILL:
                mover.until_printed("Attached")
            output = mover.finish(exit_status, after=stop)
        assert stop == signal.SIGKILL or "The cluster continues with the goal to drain broker 2" in output
        pass_rounds(node, 3)
        assert running_goals(node) == [{"kind": "drain", "broker": 2}]
        assert [it["adding"] for it in reassignments(node)] == [[1]]
        assert throttle_settings(node, [1, 2], "t") == []
    cli(node, "cluster drain 2 --detach --yes")
    until("the move ends without a command", lambda: replicas(node, "t") == [[1]] and not running_goals(node))
    assert throttle_settings(node, [1, 2], "t") == []


def test_every_way_to_cancel_fails_the_command_and_keeps_the_replicas(pair):
    node = pair.node(1)

    def assert_cancelled():
        assert reassignments(node) == []
        pass_rounds(node, 3)
        assert (running_goals(node), reassignments(node), replicas(node, "t")) == ([], [], [[2]])

    with moving(node, SLOW_DRAIN) as mover:
        assert "Unfinished moves were cancelled" in mover.finish(1, after=signal.SIGINT)
    assert_cancelled()

    with moving(node, SLOW_DRAIN) as mover:
        cli(node, "reassign cancel --yes")
        assert "The goal to drain broker 2 was cancelled: " in mover.finish(1)
    assert_cancelled()

    with moving(node, "topics alter t -r 2 --throttle 1 --yes") as mover:
        assert "--yes" in cli(node, "cluster balance --cancel", status=2).stderr
        assert result(node, "cluster balance --cancel --yes")["cancelled"] == [{"kind": "replication_factor", "topic": "t", "factor": 2}]
        assert "was cancelled" in mover.finish(1)
    assert_cancelled()

    with moving(node, "topics alter t -r 2 --throttle 1 --yes") as mover:
        cli(node, "topics delete t --yes")
        assert "deleted" in mover.finish(1)


def test_a_goal_waits_for_a_reassignment_of_the_operator(pair):
    node = pair.node(1)
    create_topics(pair, "u", assignment=[[2]])
    with moving(node, "reassign start t -p 0 -r 1 --throttle 1 --yes") as operator, moving(node, "topics alter u -r 2 --yes") as mover:
        mover.until_printed("The goal to change the replication factor of u to 2 waits: ")
        pass_rounds(node, 3)
        assert replicas(node, "u") == [[2]]
        operator.finish(1, after=signal.SIGINT)
        assert mover.finish().count(" waits: ") == 1
    assert (replicas(node, "t"), replicas(node, "u")) == ([[2]], [[2, 1]])


def test_the_command_outlasts_an_outage_and_the_decommission_of_its_broker(pair):
    with moving(pair.node(2), "cluster decommission 2 --throttle 1 --yes") as mover:
        pair.kill()
        mover.until_printed("retrying until the cluster responds")
        pair.start()
        cli(pair.node(1), "cluster decommission 2 --detach --yes")
        assert "Broker 2 has no replicas and is unregistered" in mover.finish()
    assert (online(pair.node(1)), replicas(pair.node(1), "t")) == ([1], [[1]])


def test_advise_moves_nothing_and_on_fills_a_new_broker_and_comes_to_rest(ends):
    cluster = ends(Cluster("balancer-modes", controllers=1, properties=QUICK))
    node = cluster.node(1)
    node.start()
    cluster.node(2).start()
    create_topics(node, "t", assignment=[[1, 2]] * 6)
    create_topics(node, "pinned", assignment=[[1]] * 3, config={"balance.enable": "false"})
    fill(node, "t", ["x" * 10_000] * 600, partitions=6)
    cluster.start()
    until("the advice includes copies", lambda: (status(node)["advice"] or {}).get("work", {}).get("partitions"))
    pass_rounds(node)
    assert replicas(node, "t") == [[1, 2]] * 6
    assert "Advice: " in cli(node, "cluster balance --status").stdout

    set_mode(node, "on")
    until("the topic is spread", lambda: spread(node, "t") == ({1: 4, 2: 4, 3: 4}, {1: 2, 2: 2, 3: 2}) and is_idle(node))
    settled = partitions(node, "t")
    pass_rounds(node)
    assert partitions(node, "t") == settled and is_idle(node)
    assert replicas(node, "pinned") == [[1]] * 3

    cli(node, "cluster drain 1 --yes")
    pass_rounds(node)
    assert not any(1 in it for it in replicas(node, "pinned") + replicas(node, "t")), "a drain ignores the opt-out, and is not undone"


def test_leaders_move_to_the_preferred_rack(ends):
    cluster = ends(Cluster("balancer-rack", nodes=2, controllers=1, properties=QUICK))
    for node, rack in zip(cluster.nodes, "ab", strict=True):
        node.properties["broker.rack"] = rack
        node.write_config()
    cluster.start()
    node = cluster.node(1)
    create_topics(cluster, "t", assignment=[[1, 2]] * 4, config={"balance.leader.rack": "b"})
    done = result(node, "cluster balance --yes")
    assert (done["bytes"], done["leaders_elected"], [it["to"] for it in done["moves"]]) == (0, 4, [[2, 1]] * 4)
    assert spread(node, "t")[1] == {2: 4}


def test_the_replicas_of_a_dead_broker_are_replaced_only_after_the_opt_in(new_cluster):
    cluster = new_cluster("balancer-replace", controllers=1, properties=QUICK)
    node = cluster.node(1)
    create_topics(cluster, "t", assignment=[[3, 1], [2, 3]], config={"min.insync.replicas": "1"})
    cli(node, "produce t -p 0", stdin="a\nb\n")
    cluster.node(3).kill()
    until("broker 3 is fenced", lambda: online(node) == [1, 2])
    set_mode(node, "on")
    until("the pause names the broker", lambda: "3" in (status(node)["paused"] or ""))
    pass_rounds(node)
    assert replicas(node, "t") == [[3, 1], [2, 3]]
    cli(node, "configs set --broker-defaults cluster.balance.replace.after.ms=1000")
    until("its replicas are replaced", lambda: [sorted(it["isr"]) + sorted(it["replicas"]) for it in partitions(node, "t")] == [[1, 2, 1, 2]] * 2)
    assert cli(node, "consume t --until-end").stdout == "a\nb\n"


def test_two_sites_keep_a_replica_each_and_are_balanced_after_an_outage(ends):
    settings = {**QUICK, "cluster.balance.leader.rack": "a", "cluster.balance.replace.after.ms": 1000}
    cluster = ends(Cluster("balancer-sites", nodes=6, controllers=1, properties=settings))
    for node, rack in zip(cluster.nodes, "aaaabb", strict=True):
        node.properties["broker.rack"] = rack
        node.write_config()
    cluster.start()
    node, remote = cluster.node(1), cluster.nodes[4:]

    def until_remote_replicas(count):
        def holds(it):
            return len(it["replicas"]) == 4 and len({5, 6} & set(it["replicas"])) == count

        until(f"each partition has {count} replicas in rack b", lambda: all(map(holds, partitions(node, "t"))))

    def health():
        return subprocess.run(command(node, "cluster health"), capture_output=True, text=True, timeout=90, check=False).stdout

    create_topics(cluster, "t", partitions=4, replicas=4)
    assert spread(node, "t")[1] == {1: 1, 2: 1, 3: 1, 4: 1}
    for it in remote:
        it.kill()
    until_remote_replicas(1)
    until("health names the replica that stays", lambda: "has the last replica of t-" in health())
    assert "in rack b" in cli(node, "cluster balance --status").stdout
    assert "no replica stays in rack b" in cli(node, "cluster decommission 5 6 --dry-run").stderr
    assert "no replica stays in rack b" in cli(node, "cluster drain 5 6 --yes").stderr
    until_remote_replicas(0)

    cli(node, "configs set --topic t balance.leader.rack=c")
    until("health warns", lambda: all(code in health() for code in ("RACKS_NOT_SPANNED", "LEADER_RACK_UNKNOWN")))
    for it in remote:
        it.start()
    set_mode(node, "on")
    until_remote_replicas(2)
    assert "RACKS_NOT_SPANNED" not in health()


def test_a_lost_partition_holds_up_only_the_end_of_a_decommission(new_cluster):
    cluster = new_cluster("balancer-lost", controllers=1, properties=QUICK)
    node = cluster.node(1)
    create_topics(cluster, "t", assignment=[[3, 1]], config={"min.insync.replicas": "1"})
    create_topics(cluster, "lost", assignment=[[3]])
    cluster.node(3).kill()
    until("broker 3 is fenced", lambda: online(node) == [1, 2])
    assert "lost-0 is offline" in cli(node, "cluster decommission 3 --detach --yes").stderr
    until("the other partition is repaired", lambda: sorted(replicas(node, "t")[0]) == [1, 2])
    until("the goal names the partition", lambda: "lost-0 is offline" in (status(node)["goals"][0]["blocked"] or ""))
    cli(node, "reassign start lost --partition 0 --replicas 2 --yes")
    cli(node, "cluster elect --unclean lost --partition 0 --yes")
    until("the goal is reached", lambda: not status(node)["goals"])
    assert replicas(node, "lost") == [[2]]


def test_a_drain_names_a_deleted_topic_that_it_cannot_move(pair):
    node = pair.node(1)
    create_topics(pair, "gone", assignment=[[2]], config={"deletion.grace.ms": "600000"})
    cli(node, "topics delete gone --yes")
    assert "deleted topic gone can still be restored" in cli(node, "cluster drain 2 --dry-run").stderr


def test_a_tenant_sees_the_replication_factor_of_a_moving_topic(new_cluster, tmp_path):
    settings = QUICK | AUTHORIZER | {"super.users": None, "allow.everyone.if.no.acl.found": "true"}
    cluster = new_cluster("balancer-tenant", controllers=1, properties=settings)
    node, file = cluster.node(1), tmp_path / "topics.yaml"
    create_topics(cluster, "t", assignment=[[2, 1]])
    cli(cluster, "produce t", stdin=LARGE)
    cli(node, SLOW_DRAIN + " --detach")
    until("the move runs", lambda: len(replicas(node, "t")[0]) == 3)
    acls = "--add --allow-principal User:ANONYMOUS --operation ClusterAction --cluster"
    run(["kafka-acls", "--bootstrap-server", node.bootstrap, *acls.split()])
    until("the cluster is closed to the user", lambda: subprocess.run(command(node, "reassign list"), capture_output=True).returncode)
    assert "needs Alter on the cluster" in cli(node, "cluster balance --cancel --yes", status=1).stderr
    file.write_text("topics:\n  - {name: t, replicationFactor: 2}\n")
    assert "Nothing to change" in cli(node, f"apply {file}").stdout
    assert len(replicas(node, "t")[0]) == 3


def test_apply_changes_replication_factors(pair, tmp_path):
    node, file = pair.node(1), tmp_path / "topics.yaml"
    create_topics(pair, "u", assignment=[[1, 2], [2, 1]])
    file.write_text("topics:\n  - {name: new}\n  - {name: t, replicationFactor: 3}\n")
    assert "topics.yaml, line 3" in cli(node, f"apply {file} --yes", status=2).stderr
    assert [it["name"] for it in result(node, "topics list")["topics"]] == ["t", "u"]

    file.write_text("topics:\n  - {name: t, partitions: 2, replicationFactor: 2}\n  - {name: u, replicationFactor: 1}\n")
    assert "Replicas are deleted" in cli(node, f"apply {file}", status=2).stderr
    assert "replicationFactor: 1 -> 2" in cli(node, f"apply {file} --dry-run").stdout
    assert running_goals(node) == []
    cli(node, f"apply {file} --throttle 1 --detach --yes")
    until("only the large partition is left", lambda: [it["partition"] for it in reassignments(node)] == [0] and len(running_goals(node)) == 1)
    assert "replicationFactor: 1 to 2 -> 2" in cli(node, f"apply {file} --yes").stdout
    assert [len(it["isr"]) for it in partitions(node, "t") + partitions(node, "u")] == [2, 2, 1, 1]
    assert "Nothing to change" in cli(node, f"apply {file}").stdout


def test_changing_a_goal_needs_alter_on_the_cluster_and_is_audited(new_broker, tmp_path):
    audit_log = tmp_path / "audit.log"
    node = new_broker("balancer-acls", QUICK | AUTHORIZER | {"super.users": None, "allow.everyone.if.no.acl.found": "true", "audit.log.path": audit_log})

    def audited():
        events = map(json.loads, audit_log.read_text().split("\n")[:-1])
        return {it.get("result") or it["target"] for it in events if (it.get("request"), it.get("principal")) == ("AlterBalance", "User:ANONYMOUS")}

    cli(node, "cluster balance")
    stated = {"allowed", "balancer: stated the goal to balance the cluster"}
    until("the goal is audited", lambda: audited() == stated)
    acls = "--add --allow-principal User:ANONYMOUS --operation Describe --operation ClusterAction --cluster"
    run(["kafka-acls", "--bootstrap-server", node.bootstrap, *acls.split()])
    until("the ACLs apply", lambda: len(result(node, "acls list")["acls"]) == 2)
    for line in ["cluster balance --yes", "cluster balance --cancel --yes"]:
        assert "CLUSTER_AUTHORIZATION_FAILED" in cli(node, line, status=1).stderr
    until("the denial is audited", lambda: audited() == stated | {"denied"})
    assert result(node, "cluster balance --dry-run")["moves"] == running_goals(node) == []


def test_a_loaded_cluster_grows_from_one_node_to_three_and_five_and_shrinks_again(ends):
    single = {f"{it}.replication.factor": 1 for it in ["default", "offsets.topic", "transaction.state.log"]}
    cluster = ends(Cluster("balancer-growth", nodes=5, properties=QUICK | single | {"transaction.state.log.min.isr": 1}))
    # Broker 3 is the first node and the only controller, so that the quorum outlives the planner, which is the lowest id.
    first = cluster.node(3)
    for node in cluster.nodes:
        node.properties["controller.quorum.voters"] = f"3@{first.host}:{first.controller_port}"
        if node is not first:
            node.properties |= {"process.roles": "broker", "listeners": f"PLAINTEXT://{node.bootstrap}"}
        node.write_config()
    first.start()
    create_coordinator_topics(first)
    create_topics(first, "all", "growing", "shrinking", "bulk", partitions=5)
    fill(first, "bulk", ["x" * 100_000] * 150, partitions=5)

    def unreplicated_load(topic):
        load = Load(cluster, topic, **{"acks": 1, "enable.idempotence": False, "sticky.partitioning.linger.ms": 0})
        load.goes_on()
        return load

    def assert_all_present(load):
        load.goes_on()
        acknowledged = set(map(str, load.end()))
        assert acknowledged - set(consume(cluster, load.topic)) == set()

    def kill_and_repeat(line):
        with moving(first, f"{line} --throttle 1 --yes") as mover:
            mover.finish(-signal.SIGKILL, after=signal.SIGKILL)
        cli(first, f"{line} --yes")

    def factors():
        return {it["name"]: it["replication_factor"] for it in result(first, "topics list --internal")["topics"]}

    durable, growing = Load(cluster, "all", **{"sticky.partitioning.linger.ms": 0}), unreplicated_load("growing")
    for number in (1, 2):
        cluster.node(number).start()
    until("three brokers are online", lambda: online(first) == [1, 2, 3])
    kill_and_repeat("topics alter --all --replication-factor 3")
    assert factors() == dict.fromkeys(["all", "growing", "shrinking", "bulk", "__consumer_offsets", "__transaction_state"], 3)
    cli(first, "cluster balance --yes")
    assert set(spread(first, "growing")[1]) == {1, 2, 3}
    assert_all_present(growing)

    cluster.start()
    until("five brokers are online", lambda: online(first) == [1, 2, 3, 4, 5])
    planner = cluster.node(status(first)["planner"])
    with moving(planner, "cluster balance --throttle 1 --yes") as mover:
        planner.kill()
        until("another broker plans", lambda: status(first)["planner"] != cluster.number(planner))
        durable.goes_on()
        cluster.start()
        until("the broker is back", lambda: online(first) == [1, 2, 3, 4, 5])
        cli(first, "cluster balance --detach --yes")
        mover.finish()
    assert spread(first, "bulk")[0] == dict.fromkeys(range(1, 6), 3)

    shrinking = unreplicated_load("shrinking")
    kill_and_repeat("cluster decommission 4 5")
    assert online(first) == [1, 2, 3]
    for number in (4, 5):
        assert cluster.node(number).stop()[0] == 0
    assert set(factors().values()) == {3}
    assert_all_present(shrinking)
    assert_all_present(durable)
    assert len(consume(cluster, "bulk")) == 150
    assert throttle_settings(first, [1, 2, 3], "bulk") == []
