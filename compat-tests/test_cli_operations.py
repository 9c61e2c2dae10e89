"""Elections, voters, feature levels, log directories and decommissioning, natively and under Kafka's tool names."""
import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import ShareConsumer

from rig.admin import create_topics
from rig.cli import LARGE, cli, moving, result, run
from rig.cluster import Cluster
from rig.wait import until

pytestmark = pytest.mark.ottla_only("this is ottla's command line")


def tool(node, line, **more):
    name, *args = line.split()
    done = run([f"kafka-{name}.sh", "--bootstrap-server", node.bootstrap, *args], **more)
    return done.stdout + (done.stderr if done.returncode else "")


def plan_file(tmp_path, **entry):
    path = tmp_path / "plan.json"
    path.write_text(json.dumps({"version": 1, "partitions": [{"topic": "t", "partition": 0, **entry}]}))
    return f"--reassignment-json-file {path}"


def test_kafkas_syntax_and_exception_names(broker, topic):
    name = topic()
    tool(broker, f"topics -create -topic {name} --if-not-exists --if-not-exists stray")
    tool(broker, f"console-producer --topic {name} --batch-size 1 --timeout 100 --request-timeout-ms 5000", stdin="x\n")
    consume = f"console-consumer --topic {name} --from-beginning --max-messages 1 --value-deserializer org.apache.kafka.common.serialization."
    assert tool(broker, consume + "StringDeserializer") == "x\n"
    assert "LongDeserializer" in tool(broker, consume + "LongDeserializer", status=1)
    assert "InvalidConfigurationException" in tool(broker, f"configs -alter -entity-type topics -entity-name {name} -add-config no=1", status=1)


def test_features(new_broker):
    node = new_broker("cli-features")

    def level():
        return next(it["level"] for it in result(node, "cluster features")["features"] if it["name"] == "transaction.version")

    assert tool(node, "features disable --feature transaction.version --dry-run") == "transaction.version can be disabled.\n"
    assert "--yes" in cli(node, "cluster features downgrade transaction.version=1", status=2).stderr
    assert "Could not upgrade transaction.version to 9." in tool(node, "features upgrade --feature transaction.version=9", status=1)
    assert level() == 2
    assert tool(node, "features downgrade --feature transaction.version=1") == "transaction.version was downgraded to 1.\n"
    until("the level is lowered", lambda: level() == 1)
    assert {"name": "transaction.version", "from": 1, "to": 2} in result(node, "cluster features upgrade --yes")["features"]
    until("the level is raised", lambda: level() == 2)
    assert "SupportedMinVersion: 3.3-IV3" in tool(node, "features describe")
    assert run(["kafka-features", "version-mapping", "--release-version", "4.0"]).stdout.startswith("metadata.version=25 (4.0-IV3)\n")


def test_log_directories(ends, tmp_path):
    dirs = [str(tmp_path / name) for name in "ab"]
    cluster = ends(Cluster("cli-log-dirs", nodes=1, properties={"log.dirs": ",".join(dirs)}))
    cluster.start()
    node = cluster.node(1)
    create_topics(cluster, "t", assignment=[[1]])
    cli(node, "produce t", stdin="x\n")

    def holders():
        return [it["path"] for it in result(node, "cluster log-dirs --topic t")["log_dirs"] if it["replicas"]]

    [source] = holders()
    [target] = set(dirs) - {source}
    assert "LOG_DIR_NOT_FOUND" in cli(node, f"cluster log-dirs move t -p 0 --broker 1 --to {tmp_path}", status=1).stderr
    cli(node, f"cluster log-dirs move t -p 0 --broker 1 --to {target}")
    until("the replica has moved", lambda: holders() == [target])
    plan = plan_file(tmp_path, replicas=[1], log_dirs=[source])
    assert f'"log_dirs":["{target}"]' in tool(node, f"reassign-partitions --execute {plan}")
    until("the replica is back", lambda: "t-0-1 completed successfully" in tool(node, f"reassign-partitions --verify {plan}"))
    [described] = json.loads(tool(node, "log-dirs --describe --topic-list t").splitlines()[2])["brokers"]
    assert [it["logDir"] for it in described["logDirs"] if it["partitions"]] == [source]


def test_voters(ends):
    cluster = ends(Cluster("cli-voters"))
    for node in cluster.nodes:
        node.format("4.3")
    cluster.start()
    node = cluster.active_controller()
    other = cluster.others(node)[0]
    number = cluster.number(other)

    def voters():
        members = result(node, "cluster controllers")["controllers"]
        return {it["id"]: it["directory_id"] for it in members if it["role"] != "observer" and it["directory_id"] != "A" * 22}

    until("all directory ids are recorded", lambda: len(voters()) == 3)
    remove = f"metadata-quorum remove-controller -i {number} -d {voters()[number]}"
    # A listed voter would join again by itself.
    other.stop()
    del other.properties["controller.quorum.voters"]
    other.properties["controller.quorum.bootstrap.servers"] = ",".join(f"{it.host}:{it.controller_port}" for it in cluster.nodes)
    other.write_config()
    cluster.start()
    assert "not a voter" in cli(node, "cluster controllers remove 9 --yes", status=1).stderr
    cli(node, f"cluster controllers remove {number} --yes")
    assert "VoterNotFoundException" in tool(node, remove, status=1)
    cli(node, f"cluster controllers add --config {other.config}")
    until("the controller is a voter again", lambda: number in voters())
    assert "DuplicateVoterException" in tool(node, f"metadata-quorum --command-config {other.config} add-controller", status=1)

    # A voter that has just failed has no lag yet.
    node = cluster.active_controller()
    alive, dead = cluster.others(node)
    number = cluster.number(alive)
    remove = f"metadata-quorum remove-controller -i {number} -d {voters()[number]}"
    dead.kill()
    with ThreadPoolExecutor() as pool:
        from_tool = pool.submit(tool, node, remove, status=1)
        assert "would lack a majority" in cli(node, f"cluster controllers remove {number} --yes", status=1).stderr
    assert "would lack a majority" in from_tool.result()
    cli(node, f"cluster controllers remove {cluster.number(dead)} --yes")


def test_the_last_replica_is_lost_only_by_an_unclean_election(new_cluster):
    cluster = new_cluster("cli-elect", nodes=2, controllers=1)
    node, lost = cluster.nodes
    create_topics(cluster, "t", assignment=[[2]] * 2)
    for partition in range(2):
        cli(node, f"produce t -p {partition}", stdin="x\n")
    lost.stop()
    until("the partitions are offline", lambda: len(result(node, "cluster elect --unclean --dry-run")["elections"]) == 2)
    assert "t-0 is offline" in cli(node, "cluster decommission 2 --yes", status=1).stderr
    election = "leader-election --election-type UNCLEAN --topic t --partition 0"
    assert "EligibleLeadersNotAvailableException" in tool(node, election, status=1)
    shutil.rmtree(lost.data)
    cluster.start()
    assert "--yes" in cli(node, "cluster elect --unclean t", status=2).stderr
    assert tool(node, election) == "Successfully completed leader election (UNCLEAN) for partitions t-0\n"
    assert result(node, "cluster elect --unclean t -p 1 --yes")["elections"] == [{"topic": "t", "partition": 1, "error": None}]
    cli(node, "produce t -p 1", stdin="y\n")
    assert "no partition 7" in cli(node, "cluster elect t -p 7", status=1).stderr


@pytest.mark.long
def test_a_share_group_that_an_unclean_election_leaves_beyond_the_log_is_reported(new_cluster):
    cluster = new_cluster("cli-share-beyond", nodes=2, controllers=1, properties={"min.insync.replicas": 1})
    node, lost = cluster.nodes
    create_topics(cluster, "__consumer_offsets", assignment=[[1]], config={"cleanup.policy": "compact"})
    create_topics(cluster, "__share_group_state", assignment=[[1]])
    create_topics(cluster, "t", assignment=[[2]])
    cli(node, "produce t", stdin="a\nb\nc\n")
    with ShareConsumer({"bootstrap.servers": node.bootstrap, "group.id": "g"}) as consumer:
        consumer.subscribe(["t"])
        until("the group has a member", lambda: len(consumer.poll(0.2)) == 0 and "Stable" in cli(node, "groups list").stdout)
    until("the group is empty", lambda: "Empty" in cli(node, "groups list").stdout)
    cli(node, "groups reset-offsets g --topic t --to-latest --yes")
    lost.stop()
    shutil.rmtree(lost.data)
    cluster.start()
    cli(node, "cluster elect --unclean t --yes")
    until("the controller warns", lambda: "Share groups may skip new records after the unclean election for t-0" in node.since_start())
    warning = "Share group g is at offset 3 of t-0, beyond the log end offset 0"
    with ShareConsumer({"bootstrap.servers": node.bootstrap, "group.id": "g"}) as consumer:
        consumer.subscribe(["t"])
        until("the leader warns", lambda: len(consumer.poll(0.2)) == 0 and warning in lost.since_start())
        assert "ottla groups reset-offsets" in cli(node, "explain group g", status=3).stdout


def test_decommission_resumes_after_a_kill(new_cluster, tmp_path):
    cluster = new_cluster("cli-decommission", nodes=2, controllers=1, properties={"cluster.balance.interval.ms": 200})
    node, leaving = cluster.nodes
    create_topics(cluster, "wide", assignment=[[1, 2]], config={"deletion.grace.ms": "3600000"})
    assert "wide-0 has more replicas" in cli(node, "cluster decommission 2 --yes", status=1).stderr
    cli(node, "topics delete wide --yes")
    assert "deleted topic wide" in cli(node, "cluster decommission 2 --yes", status=1).stderr
    cli(node, "topics purge wide --yes")
    assert "cordoned" not in cli(node, "configs describe --broker 2").stdout

    create_topics(cluster, "t", assignment=[[2]] * 2)
    cli(node, "produce t -p 0", stdin=LARGE)
    topics = tmp_path / "topics.json"
    topics.write_text('{"version": 1, "topics": [{"topic": "t"}]}')
    proposed = tool(node, f"reassign-partitions --generate --topics-to-move-json-file {topics} --broker-list 1").splitlines()[-1]
    assert [it["replicas"] for it in json.loads(proposed)["partitions"]] == [[1], [1]]
    plan = plan_file(tmp_path, replicas=[1])
    tool(node, f"reassign-partitions --execute --throttle 1 {plan}")
    assert "t-0: replicas: 1,2. adding: 1. removing: 2." in tool(node, "reassign-partitions --list")
    assert "Successfully cancelled partition reassignment for: t-0" in tool(node, f"reassign-partitions --cancel {plan}")

    with moving(node, "cluster decommission 2 --yes --throttle 1") as first:
        leaving.stop()
        until("the command names the broker that it waits for", lambda: re.search(r"(waits|stalled): .*offline", first.output()))
    cluster.start()
    assert result(node, "cluster decommission 2 --yes")["unregistered"]
    assert cli(node, "consume t -p 0 --until-end").stdout == LARGE
    assert "throttled" not in cli(node, "configs describe --broker 1").stdout + cli(node, "configs describe --topic t").stdout
    assert not result(node, "cluster decommission 2")["unregistered"]
    leaving.stop()
    assert "Controlled shutdown timed out" not in leaving.since_start()

    cluster.start()
    until("the broker is still cordoned", lambda: result(node, "cluster log-dirs --broker 2")["log_dirs"][0]["cordoned"])
    assert result(node, "cluster balance --dry-run")["moves"] == []


def test_decommission_does_not_take_hidden_topics_for_an_empty_broker(new_cluster):
    properties = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    cluster = new_cluster("cli-hidden", nodes=2, controllers=1, properties=properties)
    node, leaving = cluster.nodes
    create_topics(cluster, "t", assignment=[[2]])
    tool(node, "acls --add --allow-principal User:other --operation All --topic *")
    until("the topic is hidden", lambda: not result(node, "topics list")["topics"])
    leaving.stop()
    assert "needs Describe on all topics" in cli(node, "cluster decommission 2 --yes", status=1).stderr
    assert [it["id"] for it in result(node, "cluster describe")["brokers"]] == [1, 2]
