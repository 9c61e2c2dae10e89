"""`ottla apply` on a cluster that several teams share: scopes, guards, folders and Strimzi's resources."""
import json
import os
import pty
import select
import subprocess

import pytest
from rig.wait import until
from test_cli_apply import login, node  # noqa: F401
from test_cli_resources import Cli, fields
from test_console_security import logged_in, secured  # noqa: F401

pytestmark = pytest.mark.ottla_only("this is ottla's command line")

TOPIC = "apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaTopic\nmetadata: {name: shop-orders}\nspec: {partitions: 2, config: {retention.ms: 7200000}}\n"
USER = """\
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaUser
metadata: {name: shop}
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - {resource: {type: topic, name: shop-, patternType: prefix}, operations: [Read, Write]}
  quotas: {producerByteRate: 1048576}
---
apiVersion: v1
kind: Secret
metadata: {name: shop}
data: {password: aHVudGVyMg==}
"""


@pytest.fixture
def admin(node):  # noqa: F811
    return Cli("-b", node.bootstrap)


def apply(cli, document, *flags, status=0):
    return cli.run("apply", "-", *flags, stdin=json.dumps(document), status=status)


def settle(cli, document):
    """Applies the document, and waits until the broker reports all of it."""
    apply(cli, document, "--yes")
    until("the changes are visible", lambda: apply(cli, document, "--dry-run", status=None).stdout == "Nothing to change\n")


def topic_names(cli):
    return {item["name"] for item in cli.items("topics", "list")}


def test_pruning_stays_inside_the_scope(admin):
    users = ("a-old", "a-ops", "b-app")
    rest = {
        "topics": [{"name": name} for name in ("a-old", "a-legacy", "a-join-subscription-response-topic", "b-orders")],
        "acls": [{"principal": f"User:{user}", "topic": "b-orders", "operations": "Read"} for user in users],
        "quotas": [{"user": user, "config": {"producer_byte_rate": 4096}} for user in (*users, "<default>")],
    }
    apply(admin, {"users": [{"name": user, "password": "x"} for user in users]})
    settle(admin, rest)
    scope = {"topics": "a-*", "users": "a-*", "exclude": {"topics": "a-legacy", "users": "a-ops"}}
    done = apply(admin, {"scope": scope, "topics": [], "users": [], "acls": [], "quotas": []}, "--prune", "--yes", "--json")
    assert fields(json.loads(done.stdout)["changes"], "type", "name") == [
        ("topic", "a-old"), ("quota", "user=a-old"), ("user", "a-old (SCRAM-SHA-512)"), ("acl", "ALLOW User:a-old from * to READ on LITERAL TOPIC b-orders")]
    assert "outside the scope" in apply(admin, {"scope": scope, "topics": [{"name": "b-orders", "partitions": 9}]}, status=2).stderr


def test_pruning_keeps_the_records_that_a_failback_saved(admin):
    saved = ("f-a.diverged-3", "f-a.uncommitted-3", "f-a.unmatched-12")
    settle(admin, {"topics": [{"name": name} for name in (*saved, "f-a.diverged-x")]})
    done = apply(admin, {"scope": {"topics": "f-*"}, "topics": []}, "--prune", "--yes")
    assert done.stdout == "Deleted topic f-a.diverged-x\n" and all(f"Keeping topic {name}: a failback" in done.stderr for name in saved)


def test_guards_stay_and_a_protected_topic_fails_the_whole_run(admin):
    guards = {"deletion.protection.enable": "true", "deletion.grace.ms": "1d"}
    settle(admin, {"topics": [{"name": "g-ledger", "config": guards}]})
    done = apply(admin, {"scope": {"topics": "g-*"}, "topics": [{"name": "g-ledger"}]}, "--prune", "--yes")
    assert done.stdout == "Nothing to change\n" and all(f"Keeping {key}=" in done.stderr for key in guards)
    misspelt = {"scope": {"topics": "g-*"}, "topics": [{"name": "g-ledgr"}]}
    dry, real = (apply(admin, misspelt, "--prune", flag, status=1) for flag in ("--dry-run", "--yes"))
    assert "TOPIC_DELETION_DISABLED" in dry.stderr and (dry.stdout, dry.stderr) == (real.stdout, real.stderr)
    assert {name for name in topic_names(admin) if name.startswith("g-")} == {"g-ledger"}


def test_a_deletion_without_permission_fails_the_whole_run(node, admin):  # noqa: F811
    apply(admin, {"users": [{"name": "p", "password": "x"}]})
    allowed = {"principal": "User:p", "topic": "p-", "patternType": "prefixed", "operations": ["Create", "Describe", "DescribeConfigs"]}
    settle(admin, {"topics": [{"name": "p-old"}], "acls": [allowed]})
    user, document = login(node, "p", "x"), {"scope": {"topics": "p-*"}, "topics": [{"name": "p-new"}]}
    for flag in ("--dry-run", "--yes"):
        assert "needs Delete on the topic" in apply(user, document, "--prune", flag, status=1).stderr
    assert "p-new" not in topic_names(admin)
    settle(admin, {"acls": [allowed | {"operations": "Delete"}]})
    assert apply(user, document, "--prune", "--yes").stdout == "Created topic p-new\nDeleted topic p-old\n"


def test_disabled_deletion_fails_the_whole_run(new_broker):
    cli = Cli("-b", new_broker("apply-no-deletion", {"delete.topic.enable": "false"}).bootstrap)
    settle(cli, {"topics": [{"name": "old"}]})
    for flag in ("--dry-run", "--yes"):
        assert "delete.topic.enable=false" in apply(cli, {"topics": [{"name": "new"}]}, "--prune", flag, status=1).stderr
    assert topic_names(cli) == {"old"}


def test_growing_a_compacted_topic_asks_first(admin):
    settle(admin, {"topics": [{"name": "c-plain", "partitions": 1}, {"name": "c-table", "partitions": 1, "config": {"cleanup.policy": "compact"}}]})
    apply(admin, {"topics": [{"name": "c-plain", "partitions": 2}]})
    grown = {"topics": [{"name": "c-table", "partitions": 2}]}
    rejected = apply(admin, grown, status=2).stderr
    assert "The topic is compacted" in rejected and "--yes" in rejected
    assert "partitions: 1 -> 2" in apply(admin, grown, "--yes").stdout


def test_a_confirmation_covers_only_what_was_shown(admin, tmp_path):
    file = tmp_path / "a.yaml"
    file.write_text("{scope: {topics: q-*}, topics: []}")

    def confirm_after(action):
        ours, theirs = pty.openpty()
        with subprocess.Popen(admin.command("apply", file, "--prune"), stdin=theirs, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, env={}) as process:
            shown = bytearray()

            def is_asking():
                if select.select([process.stderr], [], [], 0)[0]:
                    shown.extend(os.read(process.stderr.fileno(), 4096))
                return b"[y/N]" in shown

            try:
                until("the question", is_asking)
                action()
                os.write(ours, b"y\n")
                return process.wait(90), process.stderr.read().decode()
            finally:
                process.kill()
                os.close(ours)
                os.close(theirs)

    settle(admin, {"topics": [{"name": "q-1"}]})
    status, text = confirm_after(lambda: settle(admin, {"topics": [{"name": "q-2"}]}))
    assert status == 1 and "q-2 changed while the question was open" in text and {"q-1", "q-2"} <= topic_names(admin)
    assert confirm_after(lambda: None)[0] == 0
    until("both are deleted", lambda: not {"q-1", "q-2"} & topic_names(admin))


def test_doubtful_values_get_a_warning_with_their_line(admin):
    text = 'topics: [{name: w, config: {retention.ms: 168}}]\nacls: [{principal: "user:a", group: "a-*", operations: All, permission: deny}]'
    warnings = admin.run("apply", "-", "--dry-run", stdin=text).stderr.splitlines()
    assert [line.split(", ")[1] for line in warnings] == ["line 1", "line 2", "line 2"], warnings


def test_a_folder_with_strimzi_resources(node, admin, tmp_path):  # noqa: F811
    acls = [{"principal": f"User:{user}", "topic": "other", "operations": "Read"} for user in ("shop", "other")]
    settle(admin, {"topics": [{"name": "other"}], "acls": acls})
    for name, text in {
        "topics/orders.YML": TOPIC, "user.yaml": USER, "native.json": '{"users": [{"name": "CN=till", "authentication": "tls", "description": "A till"}]}',
        "retired.yaml": "# topics: []\n", "README.md": ":", "kustomization.yaml": "resources: []", "..data/user.yaml": USER, "._user.yaml": "\0\5",
        "scope.yaml": "scope: {users: [shop, CN=till]}",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    changes = admin.items("apply", tmp_path, tmp_path / "user.yaml", "--prune", "--yes")
    assert fields(changes, "action", "type") == [*[("create", kind) for kind in ("topic", "quota", "user", "acl", "acl")], ("delete", "acl")]
    assert changes[0]["file"] == str(tmp_path / "topics/orders.YML") and "User:shop" in changes[-1]["name"]
    login(node, "shop", "hunter2")

    (tmp_path / "copy.yaml").write_text(TOPIC)
    assert f"duplicates the one on line 1 of {tmp_path / 'copy.yaml'}" in admin.run("apply", tmp_path, status=2).stderr
    (tmp_path / "copy.yaml").write_text("\n")
    assert "copy.yaml, line 1, column 1: The file is empty" in admin.run("apply", tmp_path, status=2).stderr
    (tmp_path / "empty").mkdir()
    assert "the folder has no" in admin.run("apply", tmp_path / "empty", status=2).stderr


def test_pruning_stops_where_files_may_be_missing(admin, tmp_path):
    settle(admin, {"topics": [{"name": "gap-a"}, {"name": "gap-b"}]})
    (tmp_path / "a.yaml").write_text("scope: {topics: gap-*}\ntopics: [{name: gap-a}]\n")
    shared = tmp_path / "shared"
    shared.mkdir()
    assert f"{shared} is an empty folder" in admin.run("apply", tmp_path, "--prune", "--yes", status=2).stderr
    shared.rmdir()
    shared.symlink_to(tmp_path / "absent")
    assert f"{shared} is an empty folder or a broken link" in admin.run("apply", tmp_path, "--prune", "--yes", status=2).stderr
    assert admin.items("apply", tmp_path) == []
    shared.unlink()
    assert [item["name"] for item in admin.items("apply", tmp_path, "--prune", "--dry-run")] == ["gap-b"]


def test_waiting_does_not_hide_a_failed_login(node):  # noqa: F811
    settings = ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", "sasl.username=a", "sasl.password=wrong")
    rejected = apply(Cli("-b", node.sasl_address, *(f"-X{it}" for it in settings)), {}, "--wait", "1h", status=1).stderr
    assert "Authentication with" in rejected and "Waiting" not in rejected


def test_pruning_opens_no_resource_to_everyone(new_broker):
    authorizer = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    cli = Cli("-b", new_broker("apply-open", authorizer).bootstrap)
    owned = [{"principal": "User:a", "topic": topic, "operations": "Read"} for topic in ("payroll", "shop-orders")]
    settle(cli, {"acls": [*owned, {"principal": "User:b", "topic": "shop-", "patternType": "prefixed", "operations": "Read"}]})
    done = apply(cli, {"scope": {"users": "a"}, "acls": []}, "--prune", "--yes")
    assert done.stdout == "Deleted acl ALLOW User:a from * to READ on LITERAL TOPIC shop-orders\n"
    assert "TOPIC payroll`: without an ACL" in done.stderr


def test_pruning_does_not_take_a_kustomize_patch_for_the_whole_resource(admin, tmp_path):
    file = tmp_path / "kustomization.yaml"
    (tmp_path / "topic.yaml").write_text(TOPIC.replace("shop-orders", "overlaid"))
    for text in ("resources: [../base]", "resources: [absent.yaml]", "patches: [{path: topic.yaml}]", "namePrefix: prod-"):
        file.write_text(text)
        for paths in ([tmp_path], [file, tmp_path / "topic.yaml"]):
            assert f"{file} changes resources" in admin.run("apply", *paths, "--prune", "--dry-run", status=2).stderr
        assert "does not run kustomize" in admin.run("apply", tmp_path, "--dry-run").stderr
    file.write_text("namespace: kafka\nresources: [./topic.yaml]")
    assert "kustomize" not in admin.run("apply", tmp_path, "--prune", "--dry-run").stderr


def test_pruning_does_not_take_wrapped_resources_for_omitted(admin):
    def run(wrapper, *flags, status=0):
        text = "scope: {topics: wrapped-*}\ntopics: []\n---\n" + json.dumps({"apiVersion": "v1", **wrapper})
        return admin.run("apply", "-", "--dry-run", *flags, stdin=text, status=status).stderr

    topic = {"apiVersion": "kafka.strimzi.io/v1beta2", "kind": "KafkaTopic", "metadata": {"name": "wrapped-a"}}
    for wrapper in (
        {"kind": "Template", "objects": [None, topic]},
        {"kind": "List", "items": [{"apiVersion": "v1", "kind": "List", "items": [topic]}]},
        {"kind": "ConfigMap", "data": {"user.yaml": USER}},
    ):
        assert "inside a resource that is skipped" in run(wrapper, "--prune", status=2)
        assert "Skipping a resource" in run(wrapper)
    owner = {"apiVersion": "kafka.strimzi.io/v1beta2", "kind": "KafkaUser", "name": "shop"}
    run({"kind": "Secret", "metadata": {"name": "shop", "ownerReferences": [owner]}}, "--prune")


def test_a_name_that_is_not_utf8_fails_the_run(admin, tmp_path):
    (tmp_path / "a.yaml").write_text("scope: {topics: latin-*}\ntopics: []\n")
    (tmp_path / os.fsdecode(b"b\xfccher.yaml")).write_text("topics: [{name: latin-books}]\n")
    assert "cher.yaml: its name is not UTF-8" in admin.run("apply", tmp_path, "--prune", "--dry-run", status=2).stderr


def test_an_export_does_not_prune_what_its_author_cannot_see(admin, node):  # noqa: F811
    def grant(**acl):
        settle(admin, {"acls": [{"principal": "User:tenant", "operations": "All", **acl}]})

    def scope():
        done = tenant.run("export")
        assert admin.run("apply", "-", "--prune", "--dry-run", stdin=done.stdout).stdout == "Nothing to change\n"
        found = json.loads(tenant.run("export", "--json").stdout).get("scope")
        assert ("may hide topics" in done.stderr) == (found is not None)
        return found

    apply(admin, {"users": [{"name": "tenant", "password": "x"}]})
    settle(admin, {"topics": [{"name": "seen-a"}, {"name": "unseen-a"}]})
    tenant = login(node, "tenant", "x")
    assert scope() == {"topics": []}
    grant(topic="seen-", patternType="prefixed")
    grant(cluster=True, operations="Describe")
    assert scope() == {"topics": ["seen-a"]}
    grant(topic="*")
    assert scope() is None
    grant(topic="unseen-", patternType="prefixed", permission="deny")
    assert "unseen-a" not in scope()["topics"]


def test_the_console_shows_the_same_warnings(secured):  # noqa: F811
    browser = logged_in(secured.node(2), "admin")
    acl = {"principal": "user:a", "permission": "DENY", "operation": "ALL", "type": "TOPIC", "name": "a", "pattern": "LITERAL", "host": "*"}
    for path, form, warning in [
        ("topics/new", {"name": "a", "settings": "retention.ms=168"}, "only 168 ms"),
        ("topic/setting?topic=a&key=retention.ms", {"value": 169}, "only 169 ms"),
        ("topic/setting?topic=a&key=retention.ms", {"value": 7}, "only 7 ms"),
        ("acls/new", acl, "does not match User:a"),
        ("quotas/new", {"user": "<default>", "producer_byte_rate": 4096}, "It is not the default quota"),
    ]:
        response = browser.post(f"/console/{path}", **form)
        assert response.status == 200 and warning in response.text, (path, response.text)


def test_pruning_keeps_the_topics_of_a_mirror(node, admin, new_broker):  # noqa: F811
    settle(admin, {"topics": [{"name": "m-copied"}]})
    cli = Cli("-b", new_broker("apply-mirror").bootstrap)
    cli.run("mirror", "create", "m", "--source", node.bootstrap, "--topics", "m-copied")
    until("the copy exists", lambda: "m-copied" in topic_names(cli))
    done = apply(cli, {"topics": []}, "--prune", "--yes")
    assert done.stdout == "Nothing to change\n" and "it belongs to mirror m" in done.stderr


def test_pruning_keeps_the_topics_of_a_mirror_that_the_caller_may_not_describe(node, admin, new_broker):  # noqa: F811
    source = new_broker("apply-source")
    settle(Cli("-b", source.bootstrap), {"topics": [{"name": "t-copied"}]})
    admin.run("mirror", "create", "t", "--source", source.bootstrap, "--topics", "t-copied")
    apply(admin, {"users": [{"name": "t", "password": "x"}]})
    settle(admin, {"topics": [{"name": "t-old"}], "acls": [{"principal": "User:t", "topic": "t-", "patternType": "prefixed", "operations": "All"}]})
    until("the copy exists", lambda: "t-copied" in topic_names(admin))
    done = apply(login(node, "t", "x"), {"scope": {"topics": "t-*"}, "topics": []}, "--prune", "--yes")
    assert done.stdout == "Deleted topic t-old\n" and "Keeping topic t-copied: it belongs to mirror t\n" in done.stderr
