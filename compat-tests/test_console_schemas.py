"""The console's schema pages and decoded records in Chromium, with markup in every foreign field."""
import contextlib
import json
import subprocess

import pytest
from rig import places
from rig.admin import create_topics
from rig.broker import Broker, free_port
from rig.console import MARKUP, Console, chromium
from rig.load import fill
from rig.logins import JAVA_SECURITY
from rig.prometheus import enable_http
from rig.schema_registry import avro_record, enable_registry

pytestmark = [pytest.mark.browser, pytest.mark.ottla_only("it has no console")]

ID, NOTE = {"name": "id", "type": "long"}, {"name": "note", "type": "string", "doc": MARKUP}


@pytest.fixture(scope="module")
def node(request):
    """Users log in through a SASL listener. Commands use a plaintext one, as a super user."""
    made = Broker("console-schemas", {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.client.plain.sasl.jaas.config": f'{JAVA_SECURITY}.plain.PlainLoginModule required user_admin="secret" user_bob="secret";',
    })
    listener = f",CLIENT://{made.host}:{free_port()}"
    made.properties |= {key: made.properties[key] + listener for key in ("listeners", "advertised.listeners")}
    enable_http(made)
    enable_registry(made)
    made.start()
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def browser():
    with chromium() as running:
        yield running


@pytest.fixture(scope="module")
def console(browser, node):
    with contextlib.closing(Console(browser, node)) as tab:
        tab.log_in("admin", "secret")
        yield tab


def cli(node, *args, lines=()):
    stdin = "\n".join(map(json.dumps, lines))
    return subprocess.run([places.OTTLA, *args, "-b", node.bootstrap], input=stdin, text=True, check=True, stdout=subprocess.PIPE).stdout


def produce(node, topic, subject, schema, values):
    cli(node, "schemas", "register", subject, "-", lines=[schema])
    cli(node, "produce", topic, "--value-schema", subject, lines=values)


def test_a_schema_is_checked_registered_and_compared(console):
    console.open("/schemas/new")
    assert "the subject is new" in console.submit("Check", subject=MARKUP, schema=json.dumps(avro_record("Order", ID)))
    assert '"name": "Order"' in console.submit("Register")
    console.click("New version")
    verdict = console.submit("Check", schema=json.dumps(avro_record("Order", ID, NOTE)))
    assert "is not compatible" in verdict and "note" in verdict
    assert "POLICY_VIOLATION" in console.submit("Register")
    console.submit("Register", schema=json.dumps(avro_record("Order", ID, NOTE | {"default": ""})))
    assert f'+      "doc": {json.dumps(MARKUP)}' in console.click("Compare")
    console.open("/schemas", q="textarea")
    assert [row[:3] for row in console.rows()] == [[MARKUP, "AVRO", "2"]]
    for path in ("/schemas", "/schemas/new", "/schema", "/schema/compare"):
        assert not console.axe_findings(path, subject=MARKUP), path


def test_records_are_decoded_and_searched_and_exported_as_stored(console, node):
    create_topics(node, "orders")
    produce(node, "orders", "orders-value", avro_record("Order", ID, NOTE), [{"id": 7000 + n, "note": MARKUP} for n in range(120)])
    produce(node, "orders", "orders-value", avro_record("Order", ID), [{"id": 5}])
    fill(node, "orders", [b"\0\0\0\xff\xff?"], partitions=1)
    console.open("/topic/records", topic="orders")
    assert [it[1] for it in console.records()] == list(range(121, 71, -1))
    assert [it[3] for it in console.records()[:2]] == ["00 00 00 ff ff 3f", '{"id":5}']
    console.submit("Show", q='"id": 7003')
    assert [(it[1], json.loads(it[3])) for it in console.records()] == [(3, {"id": 7003, "note": MARKUP})]
    exported = console.page.evaluate("fetch('/console/topic/records/export?topic=orders&q=7003').then(it => it.json())")
    assert exported["lines"] == cli(node, "consume", "orders", "-o", "3", "-n", "1", "--json")
    assert "Not decoded with schema id 65535" in console.open("/topic/record", topic="orders", partition=0, offset=121)
    assert "decoded with AVRO schema" in console.open("/topic/record", topic="orders", partition=0, offset=120)
    assert "000000  00 00 00 00" in console.click("Hex")


def test_a_user_gets_only_the_schemas_that_the_acls_allow(browser, console, node):
    cli(node, "acls", "add", "--allow-principal", "User:bob", "--operation", "Read", "--topic", "shared")
    create_topics(node, "shared")
    for subject, field in [("shared-value", "open"), ("private-value", "salary")]:
        produce(node, "shared", subject, avro_record("R", ID | {"name": field}), [{field: 1}])
    assert "salary" in console.open("/topic/records", topic="shared")
    with contextlib.closing(Console(browser, node)) as bob:
        bob.log_in("bob", "secret")
        text = bob.open("/topic/records", topic="shared")
        assert '{"open":1}' in text and "Some records are not decoded" in text and "salary" not in bob.page.content()
        assert bob.page.evaluate("fetch('/console/topic/records/export?topic=shared&q=salary').then(it => it.status)") == 400
        bob.open("/schemas")
        assert [row[0] for row in bob.rows()] == ["shared-value"]
        assert "Permission denied" in bob.open("/schema", subject="private-value")
        bob.open("/schemas/new")
        assert "Permission denied" in bob.submit("Register", subject="shared-value", schema=json.dumps(avro_record("R")))
