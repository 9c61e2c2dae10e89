"""Health tries what clients do, and the lag metrics keep the groups that matter."""
import json
import signal
import subprocess

import pytest
from confluent_kafka import Consumer, TopicPartition

from rig import wire
from rig.admin import create_coordinator_topics, create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.diagnosis import until_diagnosed, until_shown
from rig.gate import Gate
from rig.identities import CertificateAuthority
from rig.prometheus import enable_http, node_get, scraped
from rig.wait import until
from test_cli_resources import Cli
from test_exit_notices import run_as, secured_cluster

pytestmark = pytest.mark.ottla_only("it has no HTTP listener")


@pytest.fixture
def start(new_broker):
    def start_node(name, properties=None):
        node = new_broker(name, properties, start=False)
        enable_http(node)
        node.start()
        return node, Cli("-b", node.bootstrap)

    return start_node


def health(cli, *flags):
    report = json.loads(cli.run("cluster", "health", "--json", *flags, status=None).stdout)
    return report["status"], {it["code"]: "\n".join(it["evidence"]) for it in report["findings"]}


def topic_directories(node):
    return {path.name.rsplit("-", 1)[0] for path in node.data.glob("*-[0-9]")} - {"__cluster_metadata"}


def test_the_trial_creates_nothing_and_passes_with_coordinators(start):
    node, cli = start("trial-passes")
    assert until_diagnosed(node, without=["TRIAL_FAILED"]) == set()
    assert topic_directories(node) == set()
    create_coordinator_topics(node)
    create_topics(node, "orders", "__share_group_state")
    until("the cluster is healthy", lambda: health(cli) == ("healthy", {}))
    for api in ("ListOffsets", "OffsetFetch", "DescribeTransactions"):
        assert sum(scraped(node, "kafka_network_requestmetrics_requests_total", request=api)) > 0, api


def test_an_internal_topic_that_cannot_be_created_is_named_with_the_log_line(start):
    node, cli = start("trial-creation", {"offsets.topic.replication.factor": 3, "transaction.state.log.replication.factor": 2})
    found = health(cli)[1]
    assert set(found) == {"TOPIC_CREATION_BLOCKED"} and "offsets.topic.replication.factor" in found["TOPIC_CREATION_BLOCKED"], "nothing can be consumed yet"
    cli.run("topics", "create", "orders")
    status, found = health(cli)
    assert status == "unhealthy" and "offsets.topic.replication.factor" in found["TRIAL_FAILED"]
    assert "__transaction_state" in found["TOPIC_CREATION_BLOCKED"] and "__transaction_state" not in found["TRIAL_FAILED"]
    with wire.Wire(node) as connection:
        connection.ask(wire.header(wire.FIND_COORDINATOR, 1, 1) + wire.string("payments") + b"\1")
    assert "WARN Failed to auto-create topic __transaction_state" in health(cli)[1]["TRIAL_FAILED"]
    assert node_get(node, "/health/cluster").codes() == ["trial_failed"]


def test_an_address_that_leads_to_another_broker_or_nowhere_is_a_problem(ends):
    cluster = ends(Cluster("trial-address", nodes=3, controllers=1))
    inside = [free_port() for _ in cluster.nodes]
    advertised = [cluster.node(1).port, cluster.node(1).port, free_port()]
    for node, own, outside in zip(cluster.nodes, inside, advertised, strict=True):
        node.properties["listeners"] += f",INSIDE://127.0.0.1:{own}"
        node.properties["listener.security.protocol.map"] += ",INSIDE:PLAINTEXT"
        node.properties["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{outside},INSIDE://127.0.0.1:{own}"
        node.properties["inter.broker.listener.name"] = "INSIDE"
        enable_http(node)
    first, _, third = cluster.nodes
    cluster.start()
    until("the route names the closed port", lambda: b"broker 3: Connecting from node 1" in node_get(first, "/health/cluster").body)
    third.stop()
    until_shown(first, "TRIAL_FAILED", "broker 2: Connecting.*leads to another broker")


def test_a_broker_that_is_decommissioned_during_the_check_is_not_unreachable(new_cluster):
    node = new_cluster("trial-decommission", nodes=4, controllers=1).node(1)
    cli, gate, requests = Cli("-b", node.bootstrap), Gate(), []

    def registered():
        return [it["id"] for it in json.loads(cli.run("cluster", "describe", "--json").stdout)["brokers"]]

    def decommission_after_the_list_of_brokers(api):
        requests.append(api)
        if requests[-2:] == [wire.DESCRIBE_CLUSTER, wire.METADATA] and 4 in registered():
            cli.run("cluster", "decommission", "4", "--yes")
            until("broker 4 is unregistered", lambda: 4 not in registered())

    until("the cluster is healthy", lambda: health(cli)[0] == "healthy")
    gate.target_port, gate.before_request = node.port, decommission_after_the_list_of_brokers
    gate.open()
    try:
        status, found = health(Cli("-b", f"127.0.0.1:{gate.port}"))
    finally:
        gate.close()
    assert (status, registered()) == ("healthy", [1, 2, 3]), found


@pytest.mark.parametrize("inside", ["closed", "the controller's"])
def test_a_port_that_is_mapped_from_outside_is_unknown_and_the_trial_still_runs(new_broker, inside):
    node = new_broker("trial-mapped", {"transaction.state.log.replication.factor": 2}, start=False)
    node.properties["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{free_port() if inside == 'closed' else node.controller_port}"
    enable_http(node)
    node.start()

    def report():
        response = node_get(node, "/health/cluster")
        return response.status, response.json()["status"], {it["code"] for it in response.json()["findings"]}

    until("only the address is unchecked", lambda: report() == (200, "unknown", {"TRIAL_SKIPPED", "TOPIC_CREATION_BLOCKED"}))


@pytest.mark.long
def test_a_denied_step_is_unknown_and_an_expiring_certificate_is_a_warning(ends, tmp_path):
    ca = CertificateAuthority(tmp_path, "ca")
    cluster = ends(secured_cluster(ca))
    cluster.start()
    node = cluster.node(1)

    def report(user, flags=""):
        found = json.loads(run_as(user, node, ca, f"cluster health --json {flags}", status=None).splitlines()[0])
        return found["status"], {it["code"] for it in found["findings"]}

    run_as("node", node, ca, "topics create __consumer_offsets", status=0)
    run_as("node", node, ca, "acls add --allow-principal User:alice --cluster --operation Describe", status=0)
    assert report("node", "--probe") == ("healthy", {"CERTIFICATE_EXPIRING"})
    until("both brokers have the ACL", lambda: report("alice") == ("unknown", {"CERTIFICATE_EXPIRING", "TRIAL_SKIPPED"}))
    run_as("node", node, ca, "acls add --allow-principal User:alice --operation Describe --topic * --group *", status=0)
    until("alice may try everything", lambda: report("alice") == ("healthy", {"CERTIFICATE_EXPIRING"}))
    assert report("alice", "--probe")[0] == "unknown"


def test_the_probe_finds_rejected_writes_and_always_removes_its_topic(start):
    node, cli = start("probe", {"topic.deletion.protection.enable": "true", "topic.deletion.grace.ms": 600_000})
    assert "through 1 broker" in cli.run("cluster", "health", "--probe").stderr
    cli.run("configs", "set", "--broker-defaults", "message.max.bytes=20")
    until("the probe fails", lambda: "MESSAGE_TOO_LARGE" in health(cli, "--probe")[1].get("TRIAL_FAILED", ""))
    until("the topics are gone", lambda: cli.items("topics", "list") == [] and cli.items("topics", "list", "--deleted") == [])
    assert "Created topic ottla-probe-" in node.since_start()


def test_an_interrupted_probe_removes_its_topic(start):
    node, cli = start("probe-interrupted")
    # The quota delays the fetch that follows the first write, so the probe is still running when the signal arrives.
    cli.run("quotas", "set", "--client-id", "slow", "producer_byte_rate=1")
    with subprocess.Popen(cli.command("cluster", "health", "--probe", "-X", "client.id=slow"), stderr=subprocess.PIPE, text=True) as probe:
        until("the topic exists", lambda: "Created topic ottla-probe-" in node.since_start(), every=0.05)
        probe.send_signal(signal.SIGINT)
        assert "Interrupted: the probe's topic was deleted" in probe.communicate(timeout=60)[1]
    until("the topic is gone", lambda: cli.items("topics", "list") == [])


@pytest.mark.parametrize("quota", ["controller_mutation_rate=0.01", pytest.param("producer_byte_rate=1", marks=pytest.mark.long),
                                   pytest.param("consumer_byte_rate=1", marks=pytest.mark.long)])
def test_a_quota_that_blocks_the_probe_is_no_outage(start, quota):
    _, cli = start("probe-throttled")
    cli.run("quotas", "set", "--user-defaults", quota)
    # This exhausts a mutation quota for several minutes.
    cli.run("topics", "create", "orders", "--partitions", 5)
    status, found = health(cli, "--probe")
    assert status == "unknown" and "THROTTLING_QUOTA_EXCEEDED" in found["TRIAL_SKIPPED"], found
    until("the probe's topic is gone", lambda: "ottla-probe-" not in cli.run("topics", "list").stdout)


def test_the_probe_names_its_topic_if_the_creation_got_no_response(start):
    node, _ = start("probe-unanswered")
    gate = Gate()
    gate.target_port, gate.dropped_api = node.port, wire.CREATE_TOPICS
    gate.open()
    try:
        status, found = health(Cli("-b", f"127.0.0.1:{gate.port}"), "--probe")
    finally:
        gate.close()
    assert status == "unhealthy" and "Creating a topic" in found["TRIAL_FAILED"]
    assert "may still be created. Run `ottla topics delete ottla-probe-" in found["TRIAL_FAILED"]


def test_the_probe_creates_no_topic_that_it_could_not_delete(start):
    _, cli = start("probe-undeletable", {"delete.topic.enable": "false"})
    status, found = health(cli, "--probe")
    assert status == "unknown" and "TOPIC_DELETION_DISABLED" in found["TRIAL_SKIPPED"]
    assert cli.items("topics", "list") == []


def test_the_probe_leaves_out_a_cordoned_broker(ends):
    cluster = ends(Cluster("probe-cordoned", nodes=2, controllers=1))
    cluster.start()
    create_coordinator_topics(cluster.node(1))
    cli = Cli("-b", cluster.node(1).bootstrap)
    cli.run("configs", "set", "--broker", 2, "cordoned.log.dirs=*")

    def is_left_out():
        done = cli.run("cluster", "health", "--probe", status=None)
        return done.returncode == 0 and "broker 2: it is cordoned" in done.stdout and "through 1 broker" in done.stderr

    until("the probe passes without broker 2", is_left_out)


def test_lag_leaves_out_deleted_records_and_its_cap_drops_idle_groups(start):
    node, cli = start("lag-cap", {"metrics.consumer.lag.interval.ms": 100, "metrics.consumer.lag.max.series": 2, "offsets.topic.num.partitions": 1})
    cli.run("produce", "orders", stdin="record\n" * 10)

    def consumer(group):
        return Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, "enable.auto.commit": False})

    def lag(group):
        return scraped(node, "kafka_consumergroup_lag", consumergroup=group)

    abandoned, live = consumer("abandoned"), consumer("live")
    for it in (abandoned, live):
        it.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
    abandoned.close()
    live.subscribe(["orders"])
    until("the live group has the only series", lambda: live.poll(0.1) is None and lag("live") == [9])
    until("health names the other group", lambda: "abandoned" in health(cli)[1].get("LAG_SERIES_OMITTED", ""))
    cli.run("topics", "delete-records", "orders", "--before-offset", 6, "--yes")
    until("the metric leaves out deleted records", lambda: lag("live") == [4])
    assert cli.items("groups", "describe", "live")[0]["lag"] == 4
    live.close()


def test_runbooks_come_from_the_binary(start):
    node, _ = start("runbooks")
    offline = Cli()
    assert offline.run("runbook", "docs/runbooks/disk-full.md").stdout.startswith("# Disk full\n")
    assert "disk-full" in offline.run("runbook", "missing", status=2).stderr
    assert b"do not delete segment files by hand" in node_get(node, "/console/runbook?name=disk-full").body
    assert node_get(node, "/console/runbook?name=missing").status == 400


def test_the_explain_pages_link_to_runbooks(ends):
    cluster = ends(Cluster("runbook-links", nodes=2, controllers=1))
    controller, broker = cluster.nodes
    enable_http(broker)
    cluster.start()
    controller.kill()
    until("the page has the link", lambda: b"runbook?name=no-active-controller" in node_get(broker, "/console/group/explain?group=billing").body)
