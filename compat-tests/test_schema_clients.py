"""Confluent's Python and JavaScript serializers and franz-go's `sr` on three nodes, open and secured."""
import json

import pytest
from confluent_kafka import KafkaError

from rig.admin import create_coordinator_topics, create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority
from rig.logins import JAVA_SECURITY, Login
from rig.mirroring import AUTHORIZER, Site
from rig.schema_clients import TYPES, VALIDATED, Job, OrderSchema, Write, consume, franz_go, javascript, produce, python
from rig.schema_registry import enable_registry, registry_url

pytestmark = pytest.mark.ottla_only("it has no schema registry")

DENIED, INCOMPATIBLE = 40301, 40901


def secure(cluster):
    """Adds a SASL_SSL listener for the clients. The test itself administers the cluster through the plaintext one."""
    ca = CertificateAuthority(cluster.dir, "ca")
    cluster.ca, keystore = ca.certificate, ca.issue("node.pem", "node", "IP:127.0.0.1,DNS:localhost")
    for node in cluster.nodes:
        node.secured_address = f"{node.host}:{free_port()}"
        for key in ("listeners", "advertised.listeners"):
            node.properties[key] += f",CLIENT://{node.secured_address}"
        node.properties["listener.security.protocol.map"] += ",CLIENT:SASL_SSL"
        node.properties |= AUTHORIZER | {
            "schema.registry.security.protocol": "SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": keystore,
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.client.plain.sasl.jaas.config":
                f'{JAVA_SECURITY}.plain.PlainLoginModule required user_writer="writer-secret" user_reader="reader-secret";',
        }


@pytest.fixture(scope="module", params=["open", "secured"])
def cluster(request):
    made = Cluster(f"schema-clients-{request.param}")
    made.ca = None
    if request.param == "secured":
        secure(made)
    enable_registry(*made.nodes)
    made.start()
    if made.ca:
        # The names of the referenced subjects start with `shop`.
        Site(made).run("acls add --allow-principal User:writer --operation write --topic orders --topic shop --resource-pattern-type prefixed")
        Site(made).run("acls add --allow-principal User:reader --consumer --topic orders --topic shop --group orders --resource-pattern-type prefixed")
    create_coordinator_topics(made.node(1))
    yield made
    made.end(getattr(request.session, "some_failed", False))


def login(cluster, user):
    return Login(cluster.node(1).secured_address, "PLAIN", user, f"{user}-secret", ca=cluster.ca) if cluster.ca else Login(cluster.bootstrap)


def create_order_topics(cluster, name, config=None):
    """Returns the schema type of each topic."""
    types = {f"orders-{name}-{it}": it for it in TYPES}
    create_topics(cluster, *types, replicas=3, config=config)
    # A node that knows the topics also has the ACLs.
    cluster.until_in_sync(*types)
    return types


@pytest.mark.parametrize("client", [python, pytest.param(javascript, marks=pytest.mark.node), pytest.param(franz_go, marks=pytest.mark.go)])
def test_a_client_round_trips_and_evolves_every_format(cluster, client, name):
    types = create_order_topics(cluster, name) | create_order_topics(cluster, f"{name}-validated", VALIDATED)
    writer, reader, urls = login(cluster, "writer"), login(cluster, "reader"), [registry_url(it) for it in cluster.nodes]
    schemas = {(it, version): OrderSchema(it, version) for it in TYPES for version in (1, 2, 3)}

    def writes(*versions):
        return [Write(topic, schemas[it, version], header) for topic, it in types.items() for version in versions for header in (False, True)]

    assert client(Job(writer, urls[0], writes(1, 2, 3))).codes == [0, 0, 0, 0, INCOMPATIBLE, INCOMPATIBLE] * len(types)
    # Python spells the same schemas differently, and must find them on another node.
    assert python(Job(writer, urls[1], writes(1))).codes == [0, 0] * len(types)
    expected = {topic: [schemas[it, version].value for version in (1, 1, 2, 2, 1, 1)] for topic, it in types.items()}

    for consumer in dict.fromkeys([client, python]):
        result = consumer(Job(reader, urls[2], writes(3), types, 6 * len(types)))
        assert result.values == expected
        assert set(result.codes) == {DENIED if cluster.ca else INCOMPATIBLE}

    for topic in types:
        records = [json.loads(it) for it in Site(cluster).values(topic, "--decode --json")]
        assert [it["value"] for it in records] == expected[topic]
        assert [[header["key"] for header in it["headers"]] for it in records] == [[], ["__value_schema_id"]] * 3
        first, second = ([(it["id"], None), (None, it["guid"])] for it in Site(cluster).json(f"schemas describe {topic}-value")["versions"])
        assert [(it["value_schema"]["id"], it["value_schema"]["guid"]) for it in records] == first + second + first


def test_a_validated_topic_rejects_a_serializers_record_without_its_last_byte(cluster, name):
    types, writer = create_order_topics(cluster, name, VALIDATED), login(cluster, "writer")
    writes = [Write(topic, OrderSchema(it, 2), header) for topic, it in types.items() for header in (False, True)]
    assert python(Job(writer, registry_url(cluster.node(2)), writes)).codes == [0] * len(writes)
    stored = consume(login(cluster, "reader"), list(types), len(writes))
    errors = produce(writer, [{"topic": it.topic(), "value": it.value()[:-1], "headers": it.headers()} for it in stored], separately=True)
    assert [it and it.code() for it in errors] == [KafkaError.INVALID_RECORD] * len(writes)
