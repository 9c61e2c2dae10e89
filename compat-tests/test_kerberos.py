"""GSSAPI against MIT's KDC: between nodes, from the Java client, and from librdkafka.

Only the nodes, `alice` and `ops-admin` are allowed anything, so a successful call also proves the principal.
"""
import subprocess

import pytest
from rig.broker import free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority
from rig.java import Tools
from rig.kdc import Kdc
from rig.wait import until

pytestmark = [pytest.mark.kerberos, pytest.mark.java, pytest.mark.kcat]

TOPIC = "kerberized"
NODE = "kafka/localhost"


@pytest.fixture(scope="module")
def kdc(tmp_path_factory):
    kdc = Kdc(tmp_path_factory.mktemp("realm"))
    for principal in (NODE, "other/localhost", "alice", "alice/batch", "ops/admin", "bob"):
        kdc.add(principal)
    yield kdc
    kdc.stop()


@pytest.fixture(scope="module")
def java(kdc):
    tools = Tools(f"-Djava.security.krb5.conf={kdc.config}")
    yield tools
    tools.close()


def java_options(kdc, cluster, listener):
    properties = kdc.directory / f"{listener}.properties"
    properties.write_text(f"security.protocol={listener}\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={kdc.login_module('alice')}\n"
                          f"ssl.truststore.type=PEM\nssl.truststore.location={cluster.ca.certificate}\n")
    return "--bootstrap-server", cluster.addresses[listener], "--command-config", properties, "--topic", TOPIC


@pytest.fixture(scope="module")
def cluster(request, kdc, java):
    cluster = Cluster("kerberos", nodes=2, controllers=2)
    cluster.ca = CertificateAuthority(kdc.directory, "ca")
    jaas = kdc.directory / "jaas.conf"
    jaas.write_text(f"KafkaServer {{ {kdc.login_module(NODE)} }};")
    options = f"-Djava.security.auth.login.config={jaas} -Djava.security.krb5.conf={kdc.config}"
    keystore = cluster.ca.issue("node.pem", "node", "DNS:localhost")
    for node in cluster.nodes:
        cluster.addresses = {"SASL_PLAINTEXT": f"localhost:{node.port}", "SASL_SSL": f"localhost:{free_port()}"}
        listeners = ",".join(f"{name}://{address}" for name, address in cluster.addresses.items())
        node.inside = ["env", f"KAFKA_OPTS={options}", f"JAVA_TOOL_OPTIONS={options}", f"KRB5RCACHEDIR={node.dir}"]
        # GSSAPI is the default mechanism everywhere.
        node.properties |= {
            "controller.quorum.voters": node.properties["controller.quorum.voters"].replace("127.0.0.1", "localhost"),
            "listeners": f"{listeners},CONTROLLER://localhost:{node.controller_port}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:SASL_PLAINTEXT",
            "inter.broker.listener.name": "SASL_PLAINTEXT",
            "min.insync.replicas": 2,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": keystore,
            "sasl.kerberos.service.name": "kafka",
            "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1-$2](.*-admin|.*-batch),DEFAULT",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:kafka;User:alice;User:ops-admin",
        }
        node.write_config()
    cluster.start()
    java.ok("kafka-topics", *java_options(kdc, cluster, "SASL_PLAINTEXT"), "--create", "--partitions", 1, "--replication-factor", 2)
    yield cluster
    cluster.end(getattr(request.session, "some_failed", False))


def kcat(kdc, cluster, principal, *args, listener="SASL_PLAINTEXT", service="kafka"):
    settings = {"security.protocol": listener, "ssl.ca.location": cluster.ca.certificate, "sasl.kerberos.service.name": service,
                "sasl.kerberos.min.time.before.relogin": 0}
    command = ["kcat", "-b", cluster.addresses[listener], "-t", TOPIC, "-m", "60", *args, *(f"-X{key}={value}" for key, value in settings.items())]
    return subprocess.Popen(command, env=kdc.log_in(principal), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def output_of(process, stdin=""):
    with process:
        return process.communicate(stdin, timeout=120)[0]


def first_authentication_error(process):
    with process:
        try:
            return next((line for line in process.stdout if "SASL" in line), "")
        finally:
            process.kill()


@pytest.mark.parametrize("listener", ["SASL_PLAINTEXT", "SASL_SSL"])
def test_java_and_librdkafka_exchange_replicated_records(kdc, cluster, java, listener):
    options = java_options(kdc, cluster, listener)
    java.ok("kafka-console-producer", *options, "--sync", stdin=f"java over {listener}\n".encode())
    assert f"java over {listener}" in output_of(kcat(kdc, cluster, "alice", "-C", "-e", listener=listener))
    producer = kcat(kdc, cluster, "alice", "-P", listener=listener)
    output = output_of(producer, "librdkafka\n")
    assert producer.returncode == 0, output


@pytest.mark.parametrize(("principal", "is_allowed"), [("ops/admin", True), ("alice/batch", False), ("bob", False)])
def test_the_rules_map_a_principal_with_its_instance(kdc, cluster, principal, is_allowed):
    expected = "partition 0, leader" if is_allowed else "Topic authorization failed"
    assert expected in output_of(kcat(kdc, cluster, principal, "-L"))


def test_a_ticket_for_another_service_is_rejected(kdc, cluster):
    node = cluster.nodes[-1]
    logged = len(node.since_start())
    assert "invalid credentials with SASL mechanism GSSAPI" in first_authentication_error(kcat(kdc, cluster, "alice", "-L", service="other"))
    until("the node logs the failure", lambda: node.kind == "kafka" or "Failed authentication" in node.since_start()[logged:])


@pytest.mark.ottla_only("it reads its keytab again only when it logs in")
def test_a_new_key_is_accepted_without_a_restart(kdc, cluster):
    kdc.change_key(NODE)
    assert "partition 0, leader" in output_of(kcat(kdc, cluster, "alice", "-L"))


@pytest.mark.ottla_only("its message differs")
def test_a_keytab_without_the_principal_stops_the_start(kdc, new_broker):
    broker = new_broker("keyless", {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.kerberos.service.name": "kafka",
        "listener.name.plaintext.gssapi.sasl.jaas.config": kdc.login_module(NODE).replace(str(kdc.keytab(NODE)), str(kdc.keytab("bob"))),
    }, start=False)
    broker.launch()
    assert broker.process.wait(60) != 0
    assert "sasl.jaas.config" in broker.tail() and NODE in broker.tail()
