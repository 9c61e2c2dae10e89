"""What the console, the metrics, the health checks and `ottla explain` show of a mirror."""
import json
import re
import subprocess

import pytest
from confluent_kafka import Producer
from rig import places
from rig.cli import cli
from rig.diagnosis import until_diagnosed
from rig.mirroring import AUTHORIZER
from rig.prometheus import MONITORING, enable_http, node_get, scraped
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no mirrors")


def ottla(node, line, stdin=""):
    done = subprocess.run([places.OTTLA, *line.split(), "-b", node.bootstrap], input=stdin, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode in (0, 3), done.stdout + done.stderr
    return done.stdout


def explain(node, subject):
    return {it["code"]: it for it in json.loads(ottla(node, f"explain {subject} --json"))["findings"]}


def page(node, path):
    response = node_get(node, path)
    assert response.status == 200, response.body
    return response.body.decode()


def check_copy(node):
    until("the copy is complete", lambda: scraped(node, "ottla_mirror_lag_records", mirror="dr", topic="orders") == [0])
    assert scraped(node, "ottla_mirror_topic_state", topic="orders", state="MIRRORING") == [1]
    assert scraped(node, "ottla_mirror_progress_ratio", topic="orders") == [1]
    assert "read-only copy" in explain(node, "topic orders")["MIRROR_COPY"]["cause"]
    assert "read-only copy" in page(node, "/console/topic?topic=orders")
    assert "MIRRORING" in page(node, "/console/mirrors") and "orders" in page(node, "/console/mirror?mirror=dr")


def check_held_group(node):
    until("the group is held", lambda: "GROUP_HELD_BY_MIRROR" in explain(node, "group billing"))
    assert not {"NO_MEMBERS", "NO_PROBLEM_FOUND"} & explain(node, "group billing").keys()
    assert "Held by mirror dr" in ottla(node, "groups describe billing")
    assert "held by mirror dr" in page(node, "/console/group?group=billing")
    until("the group is listed", lambda: "billing" in page(node, "/console/mirror/groups?mirror=dr"))


def test_the_views_follow_a_mirror(new_broker):
    source, node = new_broker("source"), new_broker("standby", {"mirror.metadata.refresh.interval.ms": 200}, start=False)
    enable_http(node)
    node.start()
    assert "ottla_mirror" not in page(node, "/metrics") and "has no mirror" in page(node, "/console/mirrors")
    ottla(source, "topics create orders doomed pending --partitions 1")
    ottla(source, "produce orders", "a\nb\n")
    ottla(source, "groups reset-offsets billing --topic orders --to-offset 1 --yes")
    ottla(node, f"mirror create dr --source {source.bootstrap}")
    producer = Producer({"bootstrap.servers": source.bootstrap, "transactional.id": "open", "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("pending", b"x", timestamp=1)
    assert producer.flush(60) == 0
    check_copy(node)
    ottla(source, "topics delete doomed --yes")
    check_held_group(node)
    until("the transaction is copied", lambda: "MIRROR_OPEN_TRANSACTION" in explain(node, "partition pending-0"))
    assert "pending" not in ottla(node, "txn find-hanging --older-than 1s")

    ottla(node, "mirror promote dr --topics orders --yes")
    assert "MIRROR_COPY" not in explain(node, "topic orders")
    ottla(source, "produce orders", "forgotten\n")
    until("the topic fails", lambda: scraped(node, "ottla_mirror_topic_state", topic="doomed", state="FAILED"))
    until_diagnosed(node, "MIRROR_FAILED", "MIRROR_SOURCE_WRITTEN", without={"HANGING_TRANSACTION"})
    assert "HANGING_TRANSACTION" not in explain(node, "partition pending-0")
    assert explain(node, "topic doomed")["MIRROR_FAILED"]["runbook"] == "docs/runbooks/mirror-failed.md"
    assert scraped(node, "ottla_mirror_written_after_promotion_records", topic="orders") == [1]
    queries = (MONITORING / "alerts.yml").read_text() + (MONITORING / "grafana/dashboards/mirroring.json").read_text()
    assert [name for name in set(re.findall(r"ottla_mirror_\w+", queries)) if not scraped(node, name)] == []

    producer.abort_transaction(60)
    source.kill()
    until_diagnosed(node, "MIRROR_SYNC_FAILING")
    until("the leader retries", lambda: scraped(node, "ottla_mirror_retrying_partitions", topic="pending") == [1])
    assert node_get(node, "/health/ready").status == 200


def test_create_warns_of_the_acls_that_it_does_not_copy(new_broker):
    source, target = new_broker("acl-source", AUTHORIZER), new_broker("acl-target", AUTHORIZER)
    cli(source, "topics create orders")
    create = f"mirror create standby --source {source.bootstrap} --dry-run"
    assert "ACLs are not copied" not in cli(target, create).stderr
    cli(source, "acls add --allow-principal User:shop --topic orders --operation Write")
    assert "ACLs are not copied" in cli(target, create).stderr
    assert "ACLs are not copied" not in cli(target, create + " --acls").stderr


def test_create_warns_of_the_settings_that_it_does_not_copy(new_broker, tmp_path):
    source = new_broker("tiered-source", {"remote.log.storage.system.enable": "true", "remote.storage.url": f"file://{tmp_path}"})
    cli(source, "topics create tiered -c remote.storage.enable=true")
    cli(source, "topics create strict -c min.insync.replicas=2")
    cli(source, "topics create checked -c confluent.value.schema.validation=true")
    warnings = cli(new_broker("untiered-target"), f"mirror create move --source {source.bootstrap} --dry-run").stderr
    assert re.search(r"(?m)remote.storage.enable is not copied.*local.retention.ms.*: tiered$", warnings), warnings
    assert re.search(r"(?m)min.insync.replicas is not copied.*: strict$", warnings), warnings
    assert re.search(r"(?m)schema.validation is not copied.*: checked$", warnings), warnings
