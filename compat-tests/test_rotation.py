"""The manual's rotations of certificates, passwords, delegation tokens and ACLs survive a rolling and a full restart."""
import base64
import hashlib
import hmac
import os
import shutil
import ssl
import struct
import subprocess
from types import SimpleNamespace

import pytest
from rig import places, wire
from rig.broker import CLUSTER_ID, READY, free_port
from rig.cluster import Cluster
from rig.identities import CertificateAuthority
from rig.logins import JAVA_SECURITY
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it starts with the stores of its file, and its controllers cannot log in with SCRAM")

SASL_HANDSHAKE, DESCRIBE_ACLS, SASL_AUTHENTICATE, CREATE_TOKEN, EXPIRE_TOKEN = 17, 29, 36, 38, 40
CLUSTER_AUTHORIZATION_FAILED = 31


def ottla(node, *args, stdin=""):
    done = subprocess.run([places.OTTLA, *args, "-b", node.bootstrap], input=stdin, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def connect(port):
    """Returns the first connection that the port accepts."""
    def attempt():
        try:
            return wire.Wire(SimpleNamespace(host="127.0.0.1", port=port))
        except ConnectionRefusedError:
            return None

    return until(f"port {port} is open", attempt)


def call(connection, key, version, body):
    """Returns the response without its correlation id."""
    return connection.ask(wire.header(key, version, 1) + body)[4:]


def sized(data):
    return struct.pack(">i", len(data)) + data


def configure(node, properties):
    node.properties |= properties
    node.write_config()


def secure(cluster, protocol, controller_protocol):
    """Adds an inter-broker listener. The operator keeps the plaintext one."""
    for node in cluster.nodes:
        node.ports = {"internal": free_port()}
        if controller_protocol != "PLAINTEXT" and "controller" in node.properties["process.roles"]:
            node.ports["controller"] = node.controller_port
        for key in ("listeners", "advertised.listeners"):
            node.properties[key] += f",INTERNAL://127.0.0.1:{node.ports['internal']}"
        configure(node, {"listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,INTERNAL:{protocol},CONTROLLER:{controller_protocol}",
                         "inter.broker.listener.name": "INTERNAL"})


def restart(node):
    assert node.stop()[0] == 0
    node.start()


def check_across_restarts(cluster, check):
    """Calls `check(node, listener)` on the first connections after a rolling restart, without a quorum, and after a full restart."""
    for node in cluster.nodes:
        assert node.stop()[0] == 0
        node.launch()
        for listener in reversed(node.ports):
            check(node, listener)
        until(f"{node.name} is ready", lambda node=node: READY in node.since_start())
    cluster.kill()
    first = cluster.node(1)
    first.launch()
    for listener in first.ports.keys() - {"internal"}:
        check(first, listener)
    cluster.start()
    for node in cluster.nodes:
        for listener in node.ports:
            check(node, listener)
    ottla(first, "topics", "create", "replicated")
    with wire.Wire(cluster.until_led("replicated")) as connection:
        request = wire.produce(1, "replicated", wire.values_batch([b"value"]))
        until("a record is replicated", lambda: wire.produce_answer(connection.ask(request))[0] == 0)


class Authorities:
    """An old and a new CA, and the three steps from one to the other."""

    def __init__(self, directory):
        self.directory = directory
        for age in ("old", "new"):
            CertificateAuthority(directory, age).issue(f"{age}.pem", "node", "IP:127.0.0.1")
        (directory / "both.crt").write_text((directory / "old.crt").read_text() + (directory / "new.crt").read_text())

    def install(self, node, store, file):
        shutil.copy(self.directory / file, node.dir / "staged")
        return (node.dir / "staged").replace(node.dir / store)

    def configure(self, node):
        configure(node, {
            "ssl.keystore.location": self.install(node, "keystore", "old.pem"),
            "ssl.truststore.location": self.install(node, "truststore", "old.crt"),
            "ssl.client.auth": "required",
            "config.providers": "file",
            "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
            "config.providers.file.param.allowed.paths": node.dir,
        })

    def serves(self, node, listener, client, server="both"):
        """True if a client of one CA gets a response from a server of another."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.directory / f"{server}.crt")
        context.load_cert_chain(self.directory / f"{client}.pem")
        request = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" if listener == "http" else wire.framed(wire.api_versions(1))
        try:
            with context.wrap_socket(connect(node.ports[listener]).socket, server_hostname="127.0.0.1") as connection:
                connection.sendall(request)
                return bool(connection.recv(1))
        except (ssl.SSLError, ConnectionError):
            return False

    def rotate(self, nodes, change):
        steps = [("truststore", "both.crt", lambda *at: self.serves(*at, "new")),
                 ("keystore", "new.pem", lambda *at: self.serves(*at, "new", "new")),
                 ("truststore", "new.crt", lambda *at: not self.serves(*at, "old"))]
        for store, file, is_done in steps:
            for node in nodes:
                change(node, store, file)
            until(f"{file} is in use", lambda is_done=is_done: all(is_done(node, listener) for node in nodes for listener in node.ports), every=0.1)

    def set_dynamically(self, node, store, file):
        """The value is the same reference in each step, so the node has to resolve it again."""
        (node.dir / f"{store}.properties").write_text(f"location={self.directory / file}")
        settings = [f"listener.name.{listener}.ssl.{store}.location=${{file:{node.dir}/{store}.properties:location}}"
                    for listener in {*node.ports, "controller"}]
        ottla(node, "configs", "set", "--broker", str(node.properties["node.id"]), *settings)

    def check(self, node, listener):
        assert not self.serves(node, listener, "old"), (node.name, listener)
        assert self.serves(node, listener, "new", "new"), (node.name, listener)


@pytest.mark.parametrize("way", ["files", "dynamic"])
def test_a_replaced_ca_stays_replaced(ends, tmp_path, way):
    cluster, authorities = ends(Cluster(f"ca-{way}", nodes=4)), Authorities(tmp_path)
    secure(cluster, "SSL", "SSL")
    for node in cluster.nodes:
        node.ports["http"] = free_port()
        node.properties |= {"http.listener": f"127.0.0.1:{node.ports['http']}", "http.security.protocol": "SSL"}
        authorities.configure(node)
    cluster.start()
    if way == "files":
        authorities.rotate(cluster.nodes, authorities.install)
    else:
        authorities.rotate(cluster.nodes, authorities.set_dynamically)
        (cluster.node(4).dir / "keystore").unlink()
        CertificateAuthority(tmp_path, "past").issue("expired.pem", "node", "IP:127.0.0.1", expired=True)
        authorities.install(cluster.node(2), "keystore", "expired.pem")
    check_across_restarts(cluster, authorities.check)


def test_a_broker_never_falls_back_to_the_trust_store_of_its_file(ends, tmp_path):
    cluster, authorities = ends(Cluster("ca-missed", nodes=2, controllers=1)), Authorities(tmp_path)
    secure(cluster, "SSL", "PLAINTEXT")
    for node in cluster.nodes:
        authorities.configure(node)
    cluster.start()
    broker = cluster.node(2)
    metadata = broker.data / "__cluster_metadata-0"
    broker.stop()
    shutil.copytree(metadata, tmp_path / "backup")
    broker.start()
    authorities.rotate(cluster.nodes, authorities.set_dynamically)

    # With the backup, the broker learns of all three steps at once.
    broker.stop()
    shutil.rmtree(metadata)
    shutil.copytree(tmp_path / "backup", metadata)
    broker.launch()
    authorities.check(broker, "internal")
    until("the broker is ready", lambda: READY in broker.since_start())
    broker.stop()

    for missing, cause in [(tmp_path / "new.crt", "truststore.properties:location}: No such file"),
                           (broker.dir / "truststore.properties", "Cannot resolve a reference")]:
        missing.unlink()
        broker.launch()
        assert broker.process.wait(90) != 0
        assert cause in broker.since_start()
        assert "ssl.dynamic.config.enable=false" in broker.since_start()
    configure(broker, {"ssl.dynamic.config.enable": "false"})
    broker.start()
    assert authorities.serves(broker, "internal", "old", "old")


def log_in(connection, user, password, extension=""):
    """True if SCRAM-SHA-256 succeeds."""
    def step(message):
        response = call(connection, SASL_AUTHENTICATE, 0, sized(message.encode()))
        error, message_length = struct.unpack_from(">hh", response)
        return None if error else response[8 + max(message_length, 0):].decode()

    call(connection, SASL_HANDSHAKE, 1, wire.string("SCRAM-SHA-256"))
    first = f"n={user},r={os.urandom(12).hex()}{extension}"
    challenge = step(f"n,,{first}")
    fields = dict(field.split("=", 1) for field in challenge.split(","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
    return step(f"{final},p={base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()}") is not None


def accepts(port, *login):
    with connect(port) as connection:
        return log_in(connection, *login)


def node_login(user, password):
    module = f'{JAVA_SECURITY}.scram.ScramLoginModule required username="{user}" password="{password}";'
    return {f"listener.name.{listener}.scram-sha-256.sasl.jaas.config": module for listener in ("internal", "controller")}


@pytest.fixture
def scram_cluster(ends):
    mechanisms = dict.fromkeys(["sasl.enabled.mechanisms", "sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol"], "SCRAM-SHA-256")
    properties = {"delegation.token.secret.key": "first-key", "connection.failed.authentication.delay.ms": 0}
    cluster = ends(Cluster("scram", properties=properties | mechanisms | node_login("node", "first")))
    secure(cluster, "SASL_PLAINTEXT", "SASL_PLAINTEXT")
    users = [word for user in ("node", "alice", "bob") for word in ("--add-scram", f"SCRAM-SHA-256=[name={user},password=first]")]
    for node in cluster.nodes:
        subprocess.run([places.OTTLA, "format", "--config", node.config, "--cluster-id", CLUSTER_ID, *users], check=True, capture_output=True)
    cluster.start()
    return cluster


def create_token(connection):
    """Returns the id of a new token of alice."""
    response = call(connection, CREATE_TOKEN, 1, struct.pack(">iq", 0, -1))
    owner = b"\0\0" + wire.string("User") + wire.string("alice")
    assert response.startswith(owner)
    reader = wire.Reader(response)
    reader.at = len(owner) + struct.calcsize(">qqq")
    return reader.text()


def token_hmac(token, key):
    return hmac.digest(key.encode(), token.encode(), "sha512")


def token_login(token, key):
    return token, base64.b64encode(token_hmac(token, key)).decode(), ",tokenauth=true"


def test_replaced_passwords_and_tokens_stay_invalid(scram_cluster):
    first = scram_cluster.node(1)
    with connect(first.ports["internal"]) as connection:
        assert log_in(connection, "alice", "first")
        kept, removed = create_token(connection), create_token(connection)
        assert call(connection, EXPIRE_TOKEN, 1, sized(token_hmac(removed, "first-key")) + struct.pack(">q", -1)).startswith(b"\0\0")
    ottla(first, "users", "delete", "bob", "--yes")
    ottla(first, "users", "set", "alice", stdin="second\n")
    until("all nodes have the changes", lambda: all(accepts(node.controller_port, "alice", "second") for node in scram_cluster.nodes))
    for node in scram_cluster.nodes:
        configure(node, {"delegation.token.secret.key": "second-key"})

    def check(node, listener):
        for login in [("alice", "first"), ("bob", "first"), token_login(removed, "second-key"), token_login(kept, "first-key")]:
            assert not accepts(node.ports[listener], *login), (node.name, listener, login)
        for login in [("alice", "second"), token_login(kept, "second-key")]:
            assert accepts(node.ports[listener], *login), (node.name, listener, login)

    check_across_restarts(scram_cluster, check)


def test_the_user_of_the_nodes_is_replaced_while_a_controller_is_down(scram_cluster):
    first, second, absent = scram_cluster.nodes
    absent.stop()
    ottla(first, "users", "set", "successor", "--mechanism", "SCRAM-SHA-256", stdin="second\n")
    for node in scram_cluster.nodes:
        configure(node, node_login("successor", "second"))
    restart(first)
    restart(second)
    ottla(first, "users", "delete", "node", "--yes")
    absent.start()

    def check(node, listener):
        assert not accepts(node.ports[listener], "node", "first"), (node.name, listener)

    check_across_restarts(scram_cluster, check)


def test_a_controller_without_a_quorum_enforces_its_stored_acls(new_cluster):
    properties = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    cluster = new_cluster("acls", nodes=2, controllers=2, properties=properties)
    first = cluster.node(1)

    def is_denied():
        with connect(first.controller_port) as connection:
            response = call(connection, DESCRIBE_ACLS, 1, struct.pack(">bhbhhbb", 1, -1, 1, -1, -1, 1, 1))
            return struct.unpack_from(">ih", response)[1] == CLUSTER_AUTHORIZATION_FAILED

    assert not is_denied()
    ottla(first, "acls", "add", "--allow-principal", "User:ANONYMOUS", "--cluster", "--operation", "ClusterAction")
    until("the ACL is enforced", is_denied)
    cluster.kill()
    first.launch()
    assert is_denied()
