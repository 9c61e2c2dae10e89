"""`ottla schemas`, `consume --decode` and `produce --encode`, with the cluster's registry and with an outside one."""
import base64
import contextlib
import http.server
import json
import os
import ssl
import subprocess
import threading
import uuid

import pytest
from rig import places
from rig.admin import committed, create_topics
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority
from rig.schema_registry import Registry, avro_record, basic, enable_registry, registry_url

pytestmark = pytest.mark.ottla_only("it has no schema registry")

ID, NOTE = {"name": "id", "type": "long"}, {"name": "note", "type": "string"}
ORDER = avro_record("Order", ID, doc="Größe in €")
MONEY = 'syntax = "proto3"; message Money { int32 cents = 1; }'
PAYMENT = 'syntax = "proto3"; import "money.proto"; message Unused {} message Payment { Money sum = 1; }'


@pytest.fixture(scope="module")
def node(request):
    made = Broker("cli-schemas", {"group.initial.rebalance.delay.ms": 0})
    enable_registry(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


def ottla(*args, stdin="", status=0, env=None):
    text = stdin if isinstance(stdin, str) else json.dumps(stdin)
    done = subprocess.run([places.OTTLA, *map(str, args)], input=text, capture_output=True, encoding="utf-8", timeout=90, check=False,
                          env=os.environ | {"NO_PROXY": "127.0.0.1,localhost"} | (env or {}))
    assert done.returncode == status, done
    return done


def cli(node, *args, **more):
    return ottla(*args, "-b", node.bootstrap, **more)


def schemas(node, *args, **more):
    return json.loads(cli(node, "schemas", *args, "--json", **more).stdout)


def read(node, topic, *args, **more):
    return [json.loads(line) for line in cli(node, "consume", topic, "-e", "--json", *args, **more).stdout.splitlines()]


def write(node, topic, records, *args):
    create_topics(node, topic)
    lines = (json.dumps(it, default=lambda data: {"base64": base64.b64encode(data).decode()}) for it in records)
    cli(node, "produce", topic, "--json", *args, stdin="\n".join(lines))


def framed(schema_id, payload):
    return schema_id.to_bytes(5, "big") + payload


@contextlib.contextmanager
def outside_registry(respond, tls=None):
    """Yields the URL of a server. `respond` returns the status and the JSON for a request."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = respond(self)
            data = json.dumps(body).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

    with http.server.HTTPServer(("127.0.0.1", free_port()), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.mark.parametrize("transport", ["rpc", "http"])
def test_a_subject_is_registered_evolved_compared_and_deleted(node, transport):
    subject, flags = f"{transport}/a b?%+", ["--schema-registry", registry_url(node)] if transport == "http" else []

    def run(action, *args, **more):
        return schemas(node, action, subject, *args, *flags, **more)

    breaking = ORDER | {"fields": [ID, NOTE]}
    assert run("check", "-", stdin=ORDER)["compatible"]
    first = run("register", "-", stdin=ORDER)
    assert first["version"] == 1 and json.loads(schemas(node, "get", "--id", first["id"], *flags)["schema"]) == ORDER
    printed = cli(node, "schemas", "get", subject, *flags).stdout
    assert run("register", "-", stdin=printed) == first and run("diff", "--file", "-", stdin=ORDER)["equal"]
    assert "note" in run("check", "-", stdin=breaking, status=1)["messages"][0]
    assert run("register", "-", stdin=breaking, status=1)["error"]["code"] == "POLICY_VIOLATION"
    run("compatibility", "--set", "forward-transitive")
    assert run("register", "-", stdin=breaking)["version"] == 2
    assert '+      "name": "note",' in run("diff")["lines"]
    run("mode", "--set", "read-only")
    assert [run("describe")[key] for key in ("compatibility", "mode")] == ["FORWARD_TRANSITIVE", "READONLY"]
    assert (run("mode", "--reset")["mode"], run("compatibility", "--reset")["compatibility"]) == ("READWRITE", "BACKWARD")

    assert "--yes" in run("delete", status=2)["error"]["message"]
    assert len(run("delete", "--permanent", "--dry-run")["versions"]) == 2
    run("delete", "--version", "latest", "--permanent", "--yes")
    assert [(it["version"], it["deleted"]) for it in run("describe")["versions"]] == [(1, False)]
    run("delete", "--yes")
    assert run("list")["subjects"] == [] and run("list", "--deleted")["subjects"] == [{"subject": subject, "deleted": True, "error": None}]
    run("delete", "--permanent", "--yes")
    assert run("describe", status=1)["error"]["code"] == "RESOURCE_NOT_FOUND"
    assert "--set" in cli(node, "schemas", "mode", "IMPORT", *flags).stderr


def test_a_deletion_names_what_it_deletes(node):
    registry = Registry(node)
    registry.register(":.gone:target", ORDER)
    registry.call("PUT", "/config/:.gone:alias", {"alias": "target"})
    assert "alias of subject :.gone:target" in cli(node, "schemas", "delete", ":.gone:alias", "--permanent", "--yes", status=1).stderr
    assert registry.call("DELETE", "/subjects/:.gone:target") == [1]
    assert "subject :.gone:target" in cli(node, "schemas", "mode", "--set", "IMPORT", "--schema-context", "gone").stderr


def test_the_settings_of_an_alias_are_those_of_its_target(node):
    registry, flags = Registry(node), ["--schema-context", "renamed"]
    registry.register(":.renamed:target", ORDER)
    registry.call("PUT", "/config/:.renamed:target", {"compatibility": "NONE"})
    registry.call("PUT", "/config/:.renamed:alias", {"alias": "target", "compatibility": "FULL"})
    assert [schemas(node, it, "alias", *flags)["compatibility"] for it in ("describe", "compatibility")] == ["NONE", "NONE"]
    assert "alias of subject :.renamed:target" in cli(node, "schemas", "mode", "alias", "--set", "READONLY", *flags, status=1).stderr


def test_an_alias_does_not_replace_a_referenced_version(node):
    registry, record = Registry(node), {"sum": {"debit": 100, "credit": 0}}
    for subject, names in (("sum", ("debit", "credit")), ("swapped-sum", ("credit", "debit"))):
        registry.register(subject, avro_record("Sum", *({"name": it, "type": "long"} for it in names)))
    registry.register("ledger-value", avro_record("Entry", {"name": "sum", "type": "Sum"}), references=[{"name": "Sum", "subject": "sum", "version": 1}])
    create_topics(node, "ledger")
    cli(node, "produce", "ledger", "--encode", stdin=record)
    registry.call("PUT", "/config/sum", {"alias": "swapped-sum"})
    assert registry.get("/subjects/sum/versions/latest")["subject"] == "swapped-sum"
    assert [it["value"] for it in read(node, "ledger", "--decode")] == [record]


def test_a_takeover_is_safe_only_if_both_registries_respond_alike(node, new_broker):
    old, flags = new_broker("cli-schemas-old", start=False), ["--schema-context", "moved", f"-Xschema.registry.url={registry_url(node)}"]
    enable_registry(old)
    old.start()
    for registry in (Registry(old), Registry(node)):
        registry.register(":.moved:money", MONEY, schemaType="PROTOBUF", metadata={"properties": {"team": "a"}})
        registry.register(":.moved:paid", PAYMENT, schemaType="PROTOBUF", references=[{"name": "money.proto", "subject": "money", "version": 1}])
    assert schemas(node, "check-takeover", registry_url(old), *flags) == {"safe": True, "subjects": 2, "versions": 2, "differences": [], "unchecked": []}
    assert "compared with itself" in cli(node, "schemas", "check-takeover", registry_url(node), *flags).stderr
    Registry(node).call("PUT", "/mode/:.moved:paid", {"mode": "READONLY"})
    Registry(old).register(":.moved:orders", ORDER)
    Registry(node).register(":.moved:orders", ORDER | {"doc": "other"})
    flags[-1] = f"-Xschema.registry.url={registry_url(old)}"
    report = cli(node, "schemas", "check-takeover", registry_url(old), *flags, status=1).stdout
    assert "subject :.moved:orders version 1 (version: schema)" in report and "subject :.moved:paid (mode)" in report


def test_a_file_is_the_same_schema_however_it_was_saved(node, tmp_path):
    expected, path = Registry(node).register("saved", ORDER), tmp_path / "order.json"
    for encoding, newline in [("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-16-be", "\r"), ("cp1252", "\n")]:
        path.write_text(json.dumps(ORDER, indent="\t", ensure_ascii=False), encoding=encoding, newline=newline)
        assert schemas(node, "register", "saved", path)["id"] == expected, encoding
    assert "--type" in cli(node, "schemas", "register", "saved", "-", stdin={"type": "string"}, status=2).stderr


@pytest.mark.parametrize(("topic", "schema", "value", "payload"), [
    ("avro", avro_record("R", NOTE, ID), '{"note":"a","id":3}', b"\x02a\x06"),
    ("json", {"type": "object", "properties": {"id": {"type": "number"}}}, '{"z":1.10,"id":3}', b'{"z":1.10,"id":3}'),
    ("protobuf", 'syntax = "proto3"; message M { int32 id = 1; }', '{"id":3}', b"\x00\x08\x03"),
])
def test_values_are_converted_on_request_only(node, topic, schema, value, payload):
    create_topics(node, topic)
    schema_id = schemas(node, "register", f"{topic}-value", "-", stdin=schema)["id"]
    failure = cli(node, "produce", topic, "--encode", "-k", "plain", stdin=f'{value}\n\n{{"note":"","id":"x"}}\n{value}', status=1).stderr
    assert "Line 3: the value does not match" in failure
    assert [it["value"].encode() for it in read(node, topic)] == [framed(schema_id, payload)]
    assert cli(node, "consume", "--decode", topic, "-e", "--print", "key,value").stdout == f"plain\t{value}\n"
    assert cli(node, "consume", "--decode", topic, "-e", "-f", "%k %S %s").stdout == f"plain {len(value.encode())} {value}"
    assert f'"value":{value}' in cli(node, "consume", topic, "-e", "--decode", "--json", "--schema-registry", registry_url(node)).stdout


def test_keys_references_and_messages_in_a_context(node):
    context = ["--schema-context", "team"]
    schemas(node, "register", "money", "-", *context, stdin=MONEY)
    schemas(node, "register", "paid-value", "-", "--reference", "money.proto=money", *context, stdin=PAYMENT)
    schemas(node, "register", "paid-key", "-", *context, stdin='"string"')
    write(node, "paid", [{"key": "k", "value": {"sum": {"cents": 5}}}], "--encode=key", "--value-message", "Payment", *context)
    [record] = read(node, "paid", "--decode=key,value")
    assert (record["key"], record["value"], record["value_schema"]["name"]) == ("k", {"sum": {"cents": 5}}, "Payment")
    write(node, "paid-copy", [record], "--key-schema", "paid-key:1", "--value-schema", record["value_schema"]["id"], *context)
    assert read(node, "paid-copy", "--decode=key,value", *context) == [record | {"topic": "paid-copy"}]


def test_a_direct_reference_wins_over_an_indirect_one(node):
    for symbols in (["B"], ["A", "B"]):
        schemas(node, "register", "grade", "-", stdin={"type": "enum", "name": "Grade", "symbols": symbols})
    schemas(node, "register", "inner", "-", "-r", "Grade=grade:1", stdin=avro_record("Inner", {"name": "grade", "type": "Grade"}))
    schemas(node, "register", "outer-value", "-", "-r", "Inner=inner", "-r", "Grade=grade:2", stdin=avro_record("Outer", {"name": "inner", "type": "Inner"}))
    write(node, "outer", [{"value": {"inner": {"grade": "B"}}}], "--encode")
    assert read(node, "outer")[0]["value"][5:] == "\2"


def test_undecodable_records_are_reported_and_kept(node):
    schema_id = Registry(node).register("mixed-value", ORDER)
    header = {"key": "__value_schema_id", "value": b"\1" + uuid.UUID(schemas(node, "get", "mixed-value")["guid"]).bytes}
    values = [framed(schema_id, b"\2"), "text", None, framed(9999, b"\2"), framed(schema_id, b"\xff")]
    write(node, "mixed", [*({"value": it} for it in values), {"value": b"\4", "headers": [header]}], "-z", "zstd")
    done = cli(node, "consume", "mixed", "-e", "--decode", "--json", status=1)
    records, stored = [json.loads(line) for line in done.stdout.splitlines()], [it["value"] for it in read(node, "mixed")]
    assert [it["value"] for it in records] == [{"id": 1}, *stored[1:5], {"id": 2}]
    assert [it["offset"] for it in records if "value_error" in it] == [n for n in range(6) if f"offset {n} of mixed-0" in done.stderr] == [1, 3, 4]
    assert "--encode" in cli(node, "produce", "--json", "mixed", stdin=records[0], status=1).stdout
    write(node, "mixed-copy", records, "--value-schema", "mixed-value")
    assert [(it["value"], it["headers"]) for it in read(node, "mixed-copy")] == [(it, []) for it in [*stored[:5], framed(schema_id, b"\4").decode()]]


def test_a_group_stops_before_a_record_whose_registry_fails(node):
    write(node, "outage", [{"value": framed(n, b"\2")} for n in (1, 2, 1)])
    with outside_registry(lambda it: (200, {"schema": '"int"'}) if "/ids/1" in it.path else (401, {})) as url:
        done = cli(node, "consume", "outage", "-e", "-g", "outage", "--decode", "--schema-registry", url, status=1)
    assert done.stdout == "1\n" and "401" in done.stderr
    assert list(committed(node, "outage").values()) == [1]


def test_credentials_are_sent_but_never_shown(tmp_path):
    sent = []

    def reject(request):
        sent.append(request.headers["Authorization"])
        return 401, {"error_code": 401, "message": f"\x1b[2J{sent[-1]}"}

    login = basic("alice", "s3cr/t")["Authorization"]
    (tmp_path / "ottla").mkdir()
    (tmp_path / "ottla/default.properties").write_text("bearer.auth.token=s3cr-default\n")
    with outside_registry(reject) as url:
        for flags, status, expected in [
            ([url, "-X", "basic.auth.user.info=alice:s3cr/t"], 1, [login]),
            ([url.replace("//", "//alice:s3cr%2Ft@")], 1, [login]),
            ([url.replace("//", "//alice:s3cr/t@")], 2, []),
            ([url, "-X", "schema.registry.bearer.auth.token=s3cr"], 1, ["Bearer s3cr"]),
            ([url], 1, [None]),
        ]:
            sent.clear()
            shown = ottla("schemas", "list", "--schema-registry", *flags, status=status, env={"XDG_CONFIG_HOME": str(tmp_path)}).stderr
            assert sent == expected and not any(it in shown for it in ("s3cr", login, "\x1b", "Warning")), shown


def test_https_with_a_client_certificate_after_a_url_that_fails(tmp_path):
    authority = CertificateAuthority(tmp_path, "ca")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.certificate)
    tls.verify_mode, tls.verify_flags = ssl.CERT_REQUIRED, ssl.VERIFY_DEFAULT
    tls.load_cert_chain(authority.issue("server.pem", "server", "IP:127.0.0.1"))
    client = authority.issue("client.pem", "alice", "DNS:alice")
    flags = [f"-Xschema.registry.ssl.{key}.location={path}" for key, path in {"ca": authority.certificate, "key": client, "certificate": client}.items()]
    with outside_registry(lambda _: (503, "down")) as down, outside_registry(lambda _: (200, ["a"]), tls) as url:
        done = ottla("schemas", "list", f"-Xschema.registry.url={down},{url}/", *flags)
        assert (done.stdout.split(), done.stderr) == (["SUBJECT", "a"], "")
        assert "schema.registry.ssl" in ottla("schemas", "list", "--schema-registry", url, status=1).stderr
        assert "not that of a schema registry" in ottla("schemas", "get", "a", "--schema-registry", url, *flags, status=1).stderr
