"""The schema registry's routes, parameters, errors and listener, and scenarios from the bug reports of other registries."""
import base64
import contextlib
import itertools
import json
import re
import socket
import ssl

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from rig import places
from rig.admin import admin_at, create_topics
from rig.broker import Broker, free_port
from rig.schema_registry import CONTENT_TYPE, Registry, avro_record, basic, enable_registry, quoted, schema_request
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no schema registry")

ID = {"name": "id", "type": "long"}
NOTE = {"name": "note", "type": ["null", "string"], "default": None}
REQUIRED_NOTE = {"name": "note", "type": ["null", "string"]}
V1, V2, INCOMPATIBLE = avro_record("Order", ID), avro_record("Order", ID, NOTE), avro_record("Order", ID, REQUIRED_NOTE)
PROTO3 = 'syntax = "proto3"; '
PROTOBUF, JSON = {"schemaType": "PROTOBUF"}, {"schemaType": "JSON"}
_contexts = itertools.count()


class InContext(Registry):
    """Sends every request to a new context, which has its own ids and settings."""

    def __init__(self, node):
        super().__init__(node)
        self.context = f".c{next(_contexts)}x"

    def request(self, method, path, body=None, headers=None):
        return super().request(method, f"/contexts/{self.context}{path}", body, headers)

    def names(self, *subjects):
        return [f":{self.context}:{subject}" for subject in subjects]


@pytest.fixture(scope="module")
def node(request):
    """Its `_schemas` existed before the first use, as after a migration."""
    made = Broker("registry-api")
    enable_registry(made)
    made.start()
    create_topics(made, "_schemas", config={"cleanup.policy": "compact", "max.message.bytes": str(8 << 20)})
    yield made
    made.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def registry(node):
    return Registry(node)


@pytest.fixture
def empty(node):
    return InContext(node)


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def schema_record(subject, version, schema_id, schema, magic=1):
    key = {"keytype": "SCHEMA", "subject": subject, "version": version, "magic": magic}
    return compact(key), compact({"subject": subject, "version": version, "id": schema_id, "schema": compact(schema), "deleted": False})


def append(node, *records):
    """Writes to the log as another registry does."""
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for key, value in records:
        producer.produce("_schemas", value, key)
    assert producer.flush(60) == 0


def compacted_log(node):
    """The keys and values that compaction would leave."""
    log = {}
    with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "unused", "enable.auto.commit": False,
                                      "enable.partition.eof": True, "fetch.wait.max.ms": 10})) as consumer:
        consumer.assign([TopicPartition("_schemas", 0, 0)])
        while not (record := consumer.poll(60)).error():
            log[record.key().decode()] = record.value()
        assert record.error().code() == KafkaError._PARTITION_EOF
    return {key: value for key, value in log.items() if value is not None}


def purge(registry, path):
    assert registry.call("DELETE", path) == registry.call("DELETE", path + "?permanent=true")


def check(registry, schema, path="/s/versions/latest?verbose=true", **fields):
    return registry.call("POST", "/compatibility/subjects" + path, schema_request(schema, **fields))


def reference(name, subject):
    return [{"name": name, "subject": subject, "version": 1}]


def test_a_version_is_served_by_every_route(registry):
    subject, schema = "a/b c+é", avro_record("EveryRoute", ID)
    path = f"/subjects/{quoted(subject)}"
    entry = registry.call("POST", f"{path}/versions?normalize=False&unknown=1", schema_request(schema, references=None, unknown=1))
    assert {"subject": subject, "version": 1, "schemaType": "AVRO", "schema": compact(schema)}.items() <= entry.items()
    assert [registry.get(f"{path}/versions/{version}") for version in (1, -1, "latest")] == [entry] * 3
    assert [registry.call("POST", path + suffix, schema_request(schema)) for suffix in ("", "/versions")] == [entry] * 2
    schema_id = entry.pop("id")
    by_id, by_guid = f"/schemas/ids/{schema_id}", f"/schemas/guids/{entry['guid']}"
    assert [registry.get(it) for it in (by_id, by_id + "?subject=", by_id + "?subject=other", by_guid)] == [entry] * 4
    assert registry.get(by_id + "?fetchMaxId=true")["maxId"] == schema_id
    assert [registry.request("GET", it + "/schema").text for it in (by_id, path + "/versions/1")] == [compact(schema)] * 2
    assert registry.register("same", schema) == schema_id
    assert registry.get(by_id + "?subject=same")["subject"] == "same"
    assert registry.get(by_id + "/subjects") == [subject, "same"]
    assert registry.get(by_guid + "/ids") == [{"context": ".", "id": schema_id}]
    registry.call("DELETE", "/subjects/same")
    assert registry.get(by_id + "/versions") == [{"subject": subject, "version": 1}]
    assert registry.get(by_id + "/subjects?deleted=True&offset=1") == ["same"]


def test_the_routes_that_clients_probe_respond(registry):
    assert [registry.get(it) for it in ("/", "/associations/resources/-/t?resourceType=topic", "//schemas/types")] == [{}, [], ["JSON", "PROTOBUF", "AVRO"]]
    assert registry.request("HEAD", "/").status == 200
    for accepted, sent in (("*/*", CONTENT_TYPE), ("application/json", "application/json")):
        assert registry.request("GET", "/", headers={"Accept": accepted}).headers["Content-Type"] == sent


def test_the_server_describes_itself(node, registry):
    assert registry.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"] == admin_at(node.bootstrap).list_topics(timeout=60).cluster_id
    assert set(registry.get("/v1/metadata/version")) == {"version", "commitId"}


def test_lists_are_filtered_and_paged(empty):
    for subject, schema in (("a1", V1), ("a1", V2), ("a2", V1), ("b", V1)):
        empty.register(subject, schema)
    empty.call("DELETE", "/subjects/a2")
    for query, names in {"limit=-1": "a1 b", "deleted=True": "a1 a2 b", "deletedOnly=true": "a2", "deleted_only=true": "a2", "subjectPrefix=a": "a1",
                         "subjectPrefix=:*:b": "b", "deleted=true&offset=1&limit=1": "a2", "offset=9": ""}.items():
        assert empty.get(f"/subjects?{query}") == empty.names(*names.split()), query
    for query, versions in {"": [1, 2, 1], "latestOnly=true": [2, 1], "subjectPrefix=a&deleted=true": [1, 2, 1], "offset=1&limit=1": [2]}.items():
        assert [it["version"] for it in empty.get(f"/schemas?{query}")] == versions, query
    assert [empty.get(f"/subjects/a1/versions?{query}") for query in ("", "offset=1", "deletedOnly=true")] == [[1, 2], [2], []]


def test_each_mistake_has_its_error_code(empty):
    empty.register("s", V1)
    for code, *request in [
        (40401, "GET", "/subjects/none/versions"), (40401, "POST", "/subjects/none", schema_request(V1)), (40401, "DELETE", "/subjects/none"),
        (40402, "GET", "/subjects/s/versions/2"), (40402, "POST", "/compatibility/subjects/s/versions/2", schema_request(V1)),
        (40403, "GET", "/schemas/ids/2"), (40403, "GET", "/schemas/ids/x/versions"), (40403, "GET", "/schemas/guids/x"),
        (40408, "GET", "/config/s"), (40409, "GET", "/mode/s"),
        (42201, "POST", "/subjects/s/versions", {}), (42201, "POST", "/subjects/s/versions", schema_request("{")),
        (42201, "POST", "/subjects/s/versions", schema_request(V1, references=reference("a", "none"))),
        (42202, "GET", "/subjects/s/versions/0"), (42203, "PUT", "/config", {"compatibility": "x"}), (42204, "PUT", "/mode", {"mode": "x"}),
        (42208, "POST", "/subjects/a%0Ab/versions", schema_request(V1)), (42209, "POST", "/subjects/s/versions", schema_request(V1 | {"doc": "x" * (1 << 20)})),
        (42209, "POST", "/subjects/s/versions", b" " * (5 << 20)), (42209, "PUT", "/config", {"alias": "x" * 70_000}),
        (400, "POST", "/subjects/s", b'{"metadata":' + b"[" * 100_000), (400, "GET", "/subjects?limit=x"), (400, "GET", "/config/%ff"),
        (42201, "POST", "/subjects/s", schema_request(V1, metadata={"x": [{}] * 10_000})), (42203, "PUT", "/config", {"defaultMetadata": {"x": [{}] * 3000}}),
        (42209, "POST", "/subjects/s", schema_request(V1, references=reference("a", "s") * 1001)), (42203, "PUT", "/config", {"typo": 1}),
        (414, "GET", "/subjects?" + "a&" * 200),
    ]:
        assert empty.error(*request) == code, request[:2]


def test_deletion_is_soft_and_then_permanent(empty):
    assert [empty.register("s", it) for it in (V1, V2)] == [1, 2]
    for path, deleted, schema_id, too_early, again in (("/subjects/s/versions/2", 2, 2, 40407, 40406), ("/subjects/s", [1], 1, 40405, 40404)):
        assert empty.error("DELETE", path + "?permanent=true") == too_early
        assert empty.call("DELETE", path) == deleted
        assert empty.error("DELETE", path) == again
        schema = empty.get(f"/schemas/ids/{schema_id}")["schema"]
        assert empty.get(f"/subjects/s/versions/{schema_id}?deleted=true") == empty.call("POST", "/subjects/s?deleted=true", schema_request(schema))
        assert empty.call("DELETE", path + "?permanent=true") == deleted
        assert empty.error("GET", f"/schemas/ids/{schema_id}") == 40403


def test_a_referenced_version_names_its_referrers_and_cannot_be_deleted(empty):
    empty.register("order", V1)
    empty.register("s", avro_record("Outer", {"name": "order", "type": "Order"}), references=reference("Order", "order"))
    assert empty.get("/subjects/order/versions/latest/referencedby") == [2]
    assert empty.error("DELETE", "/subjects/order") == 42206
    assert empty.get("/schemas/ids/2/schema?format=resolved")["fields"][0]["type"] == V1


def test_a_config_is_set_inherited_and_deleted(registry):
    assert registry.call("PUT", "/config/", {"compatibility": "FULL"}) == {"compatibility": "FULL"}
    assert registry.get("/config/configured?defaultToGlobal=true") == {"compatibilityLevel": "FULL"} == registry.call("DELETE", "/config")
    assert registry.get("/config/") == {"compatibilityLevel": "BACKWARD"}
    registry.call("PUT", "/config/configured", {"compatibility": "NONE"})
    assert registry.register("configured", V1) != registry.register("configured", INCOMPATIBLE)
    assert registry.get("/config/configured") == {"compatibilityLevel": "NONE"} == registry.call("DELETE", "/config/configured")


def test_an_alias_stands_for_its_target(empty):
    empty.call("PUT", "/config/old", {"alias": "new"})
    empty.register("old", V1)
    assert empty.get("/subjects") == empty.names("new") == [empty.get("/subjects/old/versions/1")["subject"]]


def test_modes_block_writes_and_import_ids(empty):
    empty.register("s", V1)
    assert empty.get("/mode") == {"mode": "READWRITE"}
    assert empty.call("PUT", "/mode", {"mode": "READONLY"}) == {"mode": "READONLY"} == empty.get("/mode/s?defaultToGlobal=true")
    assert empty.error("POST", "/subjects/s/versions", schema_request(V2)) == 42205 == empty.error("PUT", "/mode/s", {"mode": "IMPORT"})
    empty.call("PUT", "/mode/s?force=True", {"mode": "IMPORT"})
    assert empty.register("s", INCOMPATIBLE, id=70, version=7) == 70
    assert [empty.call("DELETE", it)["mode"] for it in ("/mode/s", "/mode")] == ["IMPORT", "READONLY"]
    assert (empty.register("s", V2), empty.get("/subjects/s/versions")) == (71, [1, 7, 8])


def test_force_skips_the_compatibility_check_and_recursive_deletes_the_modes_of_a_context(empty):
    empty.register("s", V1)
    assert empty.call("POST", "/subjects/s/versions?force=true", schema_request(INCOMPATIBLE))["version"] == 2
    empty.call("PUT", "/mode/s", {"mode": "READONLY"})
    assert (empty.call("DELETE", "/mode?recursive=true"), empty.error("GET", "/mode/s")) == ({}, 40409)


def test_a_context_has_its_own_ids_and_is_listed_while_it_has_subjects(registry, empty):
    [subject], listing = empty.names("only-here"), f"/contexts?contextPrefix={empty.context}"
    assert registry.register(subject, V2) == 1
    assert [registry.get(f"/schemas/ids/1?subject={it}")["subject"] for it in (subject, *empty.names(""), "only-here")] == [subject] * 3
    assert registry.get("/subjects/only-here/versions/1") == registry.call("POST", "/subjects/only-here", schema_request(V2))
    assert subject in registry.get("/subjects") and registry.get(listing) == [empty.context]
    assert registry.error("DELETE", f"/contexts/{empty.context}") == 42211
    purge(empty, "/subjects/only-here")
    assert (registry.request("DELETE", f"/contexts/{empty.context}").status, registry.get(listing)) == (204, [])


def test_the_newest_version_with_given_metadata_is_found(empty):
    for schema, major in ((V1, "1"), (V2, "2")):
        empty.register("s", schema, metadata={"properties": {"major": major, "team": "a b"}})
    assert [empty.get(f"/subjects/s/metadata?key=team&value=a+b{more}")["version"] for more in ("", "&key=major&value=1")] == [2, 1]


def test_a_primitive_type_reads_back_in_its_short_form(empty):
    assert empty.get(f"/schemas/ids/{empty.register('s', {'type': 'string'})}")["schema"] == '"string"'


def test_a_redundant_nested_namespace_creates_no_new_schema(empty):
    schemas = [avro_record("Outer", {"name": "order", "type": V1 | inner}, namespace="shop") for inner in ({}, {"namespace": "shop"})]
    assert [empty.register("s", it) for it in schemas] == [1, 1]


def test_a_new_nullable_field_with_a_default_is_compatible(empty):
    assert [empty.register("s", it) for it in (V1, V2)] == [1, 2]


def test_a_new_nullable_field_without_a_default_is_incompatible(empty):
    empty.register("s", V1)
    assert empty.error("POST", "/subjects/s/versions", schema_request(INCOMPATIBLE)) == 40901


def test_an_enum_that_is_defined_twice_is_invalid(empty):
    fields = [{"name": name, "type": {"type": "enum", "name": "E", "symbols": ["A"]}} for name in "ab"]
    assert empty.error("POST", "/subjects/s/versions", schema_request(avro_record("R", *fields))) == 42201


def test_built_in_imports_need_no_reference(empty):
    files = ("google/protobuf/timestamp", "google/type/date", "confluent/meta", "confluent/type/decimal")
    message = "message M { google.protobuf.Timestamp a = 1; google.type.Date b = 2; confluent.type.Decimal c = 3; }"
    assert empty.register("s", PROTO3 + "".join(f'import "{it}.proto";' for it in files) + message, **PROTOBUF) == 1


def test_reordered_protobuf_fields_normalize_to_one_id(empty):
    requests = [schema_request(f"{PROTO3}message M {{ {it} }}", **PROTOBUF) for it in ("int32 a = 1; int32 b = 2;", "int32 b = 2; int32 a = 1;")]
    for normalize, ids in ((True, [1, 1]), (False, [1, 2])):
        assert [empty.call("POST", f"/subjects/s/versions?normalize={normalize}", it)["id"] for it in requests] == ids


def test_a_deleted_schema_that_is_registered_again_is_listed(empty):
    empty.register("s", V1)
    empty.call("DELETE", "/subjects/s")
    assert (empty.register("s", V1), empty.get("/subjects"), empty.get("/subjects/s/versions")) == (1, empty.names("s"), [2])


def test_a_tombstone_applies_without_its_soft_delete(node, empty):
    first, second = (schema_record(*empty.names("s"), number, number, schema) for number, schema in ((1, V1), (2, V2)))
    append(node, first, second, (first[0], None))
    assert empty.get("/subjects/s/versions?deleted=true") == [2]


def test_an_unknown_route_returns_the_error_object(registry):
    assert [registry.error("GET", it) for it in ("/none", "/subjects//versions", "/metrics", "/console")] == [404] * 4
    assert registry.error("PATCH", "/subjects") == 405


def test_an_id_never_names_two_schemas(empty):
    empty.register("s", V1)
    purge(empty, "/subjects/s")
    assert empty.register("s", V2) == 2
    empty.call("PUT", "/mode/imported", {"mode": "IMPORT"})
    assert [empty.error("POST", "/subjects/imported/versions", schema_request(INCOMPATIBLE, id=it)) for it in (1, 2)] == [42205] * 2


def test_keys_have_the_bytes_that_confluent_writes(node, registry):
    registry.register("keys", V1)
    registry.call("PUT", "/config/keys", {"compatibility": "FULL"})
    registry.call("PUT", "/mode/keys", {"mode": "READWRITE"})
    assert [key for key in compacted_log(node) if '"keys"' in key] == [
        '{"keytype":"SCHEMA","subject":"keys","version":1,"magic":1}', '{"keytype":"CONFIG","subject":"keys","magic":0}',
        '{"keytype":"MODE","subject":"keys","magic":0}']


def test_a_look_up_finds_the_schemas_of_a_copied_topic(node, empty):
    append(node, schema_record(*empty.names("s"), 3, 40, dict(sorted(V1.items()))))
    assert empty.call("POST", "/subjects/s", schema_request(V1))["id"] == 40 == empty.register("s", V1)


def test_the_serialized_format_works_with_references(empty):
    empty.register("inner", PROTO3 + "message Inner {}", **PROTOBUF)
    fields = PROTOBUF | {"references": reference("inner.proto", "inner")}
    request = schema_request(PROTO3 + 'import "inner.proto"; message Outer { .Inner inner = 1; }', **fields)
    serialized = empty.call("POST", "/subjects/s/versions?format=serialized", request)["schema"]
    assert b"\x1a\x0binner.proto" in base64.b64decode(serialized, validate=True)
    assert [empty.get(it + "?format=serialized")["schema"] for it in ("/schemas/ids/2", "/subjects/s/versions/1")] == [serialized] * 2
    assert empty.register("s", serialized, **fields) == 2


def test_recursive_json_schemas_can_be_compared(empty):
    def tree(value_type):
        return {"type": "object", "properties": {"value": {"type": value_type}, "children": {"type": "array", "items": {"$ref": "#"}}}}

    empty.register("s", tree("integer"), **JSON)
    assert [check(empty, tree(it), **JSON)["is_compatible"] for it in ("number", "string")] == [True, False]


def test_a_verbose_check_has_messages_only_if_it_fails(empty):
    assert check(empty, V1) == {"is_compatible": True, "messages": []}
    empty.register("s", V1)
    assert check(empty, V2) == {"is_compatible": True, "messages": []}
    assert "note" in check(empty, INCOMPATIBLE, "/s/versions?verbose=True")["messages"][0]
    assert check(empty, INCOMPATIBLE, "/s/versions/1") == {"is_compatible": False}


def test_an_error_has_no_extra_fields(registry):
    assert registry.request("GET", "/subjects/none/versions/1").json() == {"error_code": 40401, "message": "Subject 'none' not found."}


def test_a_failed_look_up_in_an_existing_subject_reports_the_schema(empty):
    empty.register("s", V1)
    assert empty.error("POST", "/subjects/s", schema_request(V2)) == 40403


def test_responses_carry_the_schema_type_and_the_references(empty):
    empty.register("inner", {"type": "string"}, **JSON)
    fields = JSON | {"references": reference("inner.json", "inner")}
    entries = [empty.call("POST", it, schema_request({"$ref": "inner.json"}, **fields)) for it in ("/subjects/s/versions", "/subjects/s")]
    for entry in [*entries, empty.get("/schemas/ids/2"), empty.get("/subjects/s/versions/1"), empty.get("/schemas")[1]]:
        assert {key: entry[key] for key in fields} == fields


def test_a_new_enum_symbol_is_not_forward_compatible(empty):
    old, new = ({"type": "enum", "name": "E", "symbols": list(it)} for it in ("A", "AB"))
    empty.register("s", old)
    assert check(empty, new)["is_compatible"]
    empty.call("PUT", "/config/s", {"compatibility": "FORWARD"})
    assert not check(empty, new)["is_compatible"]


def test_a_schema_under_an_old_key_stays_deleted_after_compaction(node, empty):
    [subject] = empty.names("s")
    append(node, schema_record(subject, 1, 1, V1, magic=0))
    purge(empty, "/subjects/s/versions/1")
    assert not [key for key in compacted_log(node) if subject in key]


def test_no_id_is_assigned_before_the_replay_ends(node, empty):
    append(node, *(schema_record(*empty.names(f"s{it}"), 1, it, avro_record(f"R{it}")) for it in range(1, 5001)))
    node.stop()
    node.start()
    assert empty.register("new", V1) == 5001
    assert len(empty.get("/schemas?limit=2000")) == 1000


def test_serializers_that_start_at_once_are_all_served(registry):
    body = json.dumps(schema_request(avro_record("AtOnce")))
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(registry.connect())) for _ in range(800)]
        for connection in connections:
            connection.request("POST", "/subjects/at-once/versions", body)
        assert len({json.load(connection.getresponse())["id"] for connection in connections}) == 1


def test_stalled_uploads_do_not_block_ordinary_requests(empty):
    with contextlib.ExitStack() as stack:
        stalled = [stack.enter_context(socket.create_connection(empty.address)) for _ in range(100)]
        for connection in stalled:
            connection.sendall(b"POST /subjects/s HTTP/1.1\r\nHost: a\r\nContent-Length: 4194304\r\n\r\n" + b" " * 20_000)
        assert empty.register("s", V1) == 1
    assert empty.register("large", V1 | {"doc": "x" * 100_000}) == 2


def test_a_node_without_configuration_serves_the_registry_and_a_read_creates_no_topic(new_broker):
    one = new_broker("default-registry", start=False)
    port = one.port = free_port(2)
    # The registry yields its port to the node's own Kafka listener.
    one.start([str(places.OTTLA), "start", "--port", str(port), "--data-dir", str(one.data), "-o", f"schema.registry.listener=127.0.0.1:{port}"])
    registry, admin = Registry(one), admin_at(one.bootstrap)
    assert f"{registry.url} (port {port} is in use)" in one.since_start()
    assert registry.get("/subjects") == [] and not admin.list_topics(timeout=60).topics
    assert registry.register("s", V1) == 1


def test_a_secure_dev_cluster_prints_the_address_of_its_registry(new_broker):
    cluster = new_broker("dev-registry", start=False)
    cluster.launch([str(places.OTTLA), "dev-cluster", "--secure", "--nodes", "1", "--port", str(free_port(3)), "--data-dir", str(cluster.data)])
    try:
        until("the cluster serves", lambda: "The cluster serves" in cluster.since_start())
        assert re.search(r"^The schema registry is at https://localhost:\d+$", cluster.since_start(), re.MULTILINE)
        tls, password = ssl.create_default_context(cafile=cluster.data / "ca.pem"), (cluster.data / "admin.password").read_text()
        assert Registry(cluster, tls=tls).error("GET", "/subjects") == 401
        assert Registry(cluster, basic("admin", password), tls).register("s", V1) == 1
    finally:
        cluster.stop()


def test_a_configuration_opens_a_port_only_with_a_valid_listener(new_broker):
    assert "The schema registry is at" not in new_broker("no-registry").since_start()
    invalid = new_broker("bad-registry", {"schema.registry.listener": "http://localhost"}, start=False)
    invalid.launch()
    assert invalid.process.wait(60) == 1 and "schema.registry.listener: use HOST:PORT" in invalid.since_start()
