"""The container image as a replacement for apache/kafka, confluentinc/cp-kafka and bitnami/kafka. It runs in namespaces: see rig/container.py."""
import json
import os
import re
import shutil
import subprocess
import tempfile
import zlib
from pathlib import Path

import pytest
import yaml

from rig import places
from rig.broker import against
from rig.compose import Project
from rig.container import DOCKER, Container, Image, Network
from rig.identities import CertificateAuthority

pytestmark = [pytest.mark.image, pytest.mark.skipif(against() == "kafka", reason="the image contains ottla")]

READY = "Transitioning from RECOVERY to RUNNING"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
BITNAMI_CLIENT = "/opt/bitnami/kafka/config/producer.properties"


@pytest.fixture(scope="module")
def image():
    places.RUN.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="image-", dir=places.RUN))
    yield Image(directory / "root")
    shutil.rmtree(directory)


@pytest.fixture
def network(image):
    created = Network(image, Path(tempfile.mkdtemp(dir=image.root.parent)))
    yield created
    created.close()


def produce(container, server, text, config=None):
    options = ["--producer.config", config] if config else []
    container.output("kafka-console-producer", "--bootstrap-server", server, "--topic", "orders", *options, stdin=text)


def consume(container, server, count, config=None):
    options = ["--partition", "0", "--offset", "earliest", "--max-messages", str(count), *(["--consumer.config", config] if config else [])]
    return container.output("kafka-console-consumer", "--bootstrap-server", server, "--topic", "orders", *options)


def create_secrets(directory):
    """Writes a certificate for the host `kafka` under the file names of cp-kafka and Bitnami, with a JAAS file and client properties."""
    directory.mkdir()
    authority = CertificateAuthority(directory, "ca")
    pem = authority.issue("kafka.pem", "kafka", "DNS:kafka")
    subprocess.run(["openssl", "pkcs12", "-export", "-in", pem, "-out", directory / "kafka.p12", "-passout", "pass:store-secret"], check=True)
    key, certificate = re.split("(?=-----BEGIN CERTIFICATE)", pem.read_text())
    for name, content in {
        "password": "store-secret\n",
        "jaas.conf": f'KafkaServer {{ {PLAIN} user_alice="alice-secret"; }};\n',
        "client.properties": "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.type=PEM\nssl.truststore.location=/etc/kafka/secrets/ca.crt\n"
                             f'sasl.jaas.config={PLAIN} username="alice" password="alice-secret";\n',
        "kafka.keystore.key": key,
        "kafka.keystore.pem": certificate,
        "kafka.truststore.pem": authority.certificate.read_text(),
    }.items():
        (directory / name).write_text(content)
    for path in directory.iterdir():
        path.chmod(0o644)
    return directory


@pytest.mark.parametrize("name, client_config", [
    ("apache-single", None),
    ("apache-cluster", None),
    ("confluent-single", "/etc/kafka/secrets/client.properties"),
    ("confluent-cluster", None),
    ("bitnami-single", None),
    ("bitnami-cluster", BITNAMI_CLIENT),
])
def test_a_compose_file_comes_up_healthy_and_keeps_its_data(network, name, client_config):
    if name == "confluent-single":
        create_secrets(network.directory / "secrets")
    project = Project(network, Path(__file__).parent / "compose" / f"{name}.yaml")
    project.up()
    produce(project.containers["kafka"], "kafka:9092", "first\nsecond\n", client_config)
    for service, container in project.containers.items():
        if service != "init":
            container.wait_until_healthy()
            assert "(kept across restarts)" in container.log() and "no effect" not in container.log(), container.log()
    project.kill()
    project.up()
    assert consume(project.containers["kafka"], "kafka:9092", 2, client_config) == "first\nsecond\n"


def open_console(container, host):
    """Requests the console as through a published port: with the Host header localhost, from an address other than loopback."""
    return container.exec("wget", "-q", "-O", "-", "--header", "Host: localhost:9404", f"http://{network_address(container, host)}:9404/console")


def network_address(container, host):
    return container.output("awk", f'$2 == "{host}" {{ print $1 }}', "/etc/hosts").strip()


def test_the_shipped_compose_file_has_a_working_console_and_commands(network):
    services = {name: it for name, it in yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"].items() if name.startswith("node-")}
    for name in services:
        network.host(name)
    nodes = {name: Container(network, name, service["environment"]) for name, service in services.items()}
    for name, node in nodes.items():
        node.wait_for_log(READY)
        page = open_console(nodes["node-1"], name)
        assert page.returncode == 0, page.stderr
    for name, node in nodes.items():
        port = re.search(r"The console is at http://localhost:(\d+)/console", node.log())[1]
        assert f"127.0.0.1:{port}:9404" in services[name]["ports"]
        node.wait_until_healthy(["ottla", "cluster", "health"])
        node.output("ottla", "topics", "list")
        assert nodes["node-1"].output("wget", "-q", "-O", "-", f"http://{network_address(nodes['node-1'], name)}:8081/subjects") == "[]"
        brokers = nodes["node-1"].output("wget", "-q", "-O", "-", f"http://{network_address(nodes['node-1'], name)}:8082/brokers")
        assert sorted(json.loads(brokers)["brokers"]) == [1, 2, 3]
    service = yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"]["apply"]
    applier = Container(network, "apply", mounts={"/resources.yaml": DOCKER / "resources.yaml"}, command=service["command"])
    applier.wait_until_healthy(service["healthcheck"]["test"][1:])
    assert "Created topic example" in applier.log()
    applier.wait_until_healthy(["pgrep", "sleep"])


def test_the_console_is_closed_to_the_network_by_default(network):
    container = Container(network)
    container.wait_for_log(READY)
    assert "403" in open_console(container, "kafka").stderr
    assert "http://localhost:9404/console inside the container" in container.log()
    assert "The schema registry is at" not in container.log()
    assert "REST API: " not in container.log()


def mounted_files(directory, files):
    """Creates a directory to mount. Files with a shebang are executable."""
    directory.mkdir()
    directory.chmod(0o755)
    for name, content in files.items():
        (directory / name).write_text(content)
        (directory / name).chmod(0o755 if content.startswith("#!") else 0o644)
    return directory


def test_bitnami_init_scripts_run_once(network):
    scripts = mounted_files(network.directory / "scripts", {
        "1.sh": 'echo num.partitions=3 >>"$KAFKA_CONF_FILE"\n',
        "2.sh": "#!/bin/bash\nkafka-topics.sh --bootstrap-server localhost:9092 --create --topic orders &\n",
    })
    mounts = {"/docker-entrypoint-initdb.d": scripts, "/bitnami": network.image.create_volume(network.directory / "data", "/bitnami")}
    environment = {"KAFKA_NODE_ID_COMMAND": "echo $((3 + 4))", "KAFKA_CFG_PROCESS_ROLES": "controller,broker"}
    first = Container(network, environment=environment, mounts=mounts, command=["/run.sh", "--override", "log.retention.hours=5"])
    first.wait_for_log("Created topic orders")
    settings = first.output("kafka-configs", "--bootstrap-server", "kafka:9092", "--describe", "--all", "--broker", "7")
    assert " num.partitions=3" in settings and " log.retention.hours=5" in settings
    first.wait_until_healthy()
    first.remove()
    second = Container(network, environment=environment, mounts=mounts)
    second.wait_for_log(READY)
    assert "initdb" not in second.log()


def test_init_scripts_edit_a_copy_of_a_mounted_file_for_one_start(network):
    text = "node.id=0\nprocess.roles=controller,broker\ncontroller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n"
    mounts = {
        "/bitnami/kafka/config": mounted_files(network.directory / "mounted", {"server.properties": text}),
        "/docker-entrypoint-initdb.d": mounted_files(network.directory / "scripts", {"1.sh": 'echo num.partitions=3 >>"$KAFKA_CONF_FILE"\n'}),
        **{path: network.image.create_volume(network.directory / Path(path).name, path) for path in ("/opt/bitnami/kafka/config", "/var/lib/ottla")},
    }
    for count in (3, 1):
        container = Container(network, mounts=mounts, environment={"KAFKA_CFG_NUM_PARTITIONS": "5"}, command=["/run.sh", "--override", "broker.rack=a"])
        container.wait_for_log(READY)
        assert set(re.findall("Ignoring (KAFKA.*?):", container.log())) == {"KAFKA_CFG_NUM_PARTITIONS"}
        assert f" num.partitions={count}" in container.output("kafka-configs", "--bootstrap-server", "kafka:9092", "--describe", "--all", "--broker", "0")
        container.remove()


@pytest.mark.parametrize("variables, target, warning", [
    ({"KAFKA_LOGS_DIRS": "/bitnami/kafka/other"}, "/unused", "that KAFKA_LOGS_DIRS selects"),
    ({"KAFKA_MOUNTED_CONF_DIR": "/config"}, "/config", "that KAFKA_MOUNTED_CONF_DIR selects"),
    ({}, "/docker-entrypoint-initdb.d", "Skipping the scripts"),
])
def test_bitnami_settings_do_not_move_a_node_away_from_its_data(network, variables, target, warning):
    environment = {
        "KAFKA_CFG_NODE_ID": "0",
        "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
        "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    }
    mounts = {"/bitnami": network.image.create_volume(network.directory / "data", "/bitnami")}
    first = Container(network, environment=environment, mounts=mounts)
    first.wait_for_log(READY)
    first.output("ottla", "topics", "create", "orders")
    first.remove()
    line = "log.dirs=/bitnami/kafka/other"
    mounts[target] = mounted_files(network.directory / "files", {"server.properties": line, "1.sh": f'echo {line} >>"$KAFKA_CONF_FILE"\n'})
    second = Container(network, environment=environment | variables, mounts=mounts)
    second.wait_for_log(READY)
    assert "orders" in second.output("ottla", "topics", "list")
    assert warning in second.log()


def test_an_init_script_cannot_move_the_log_directories(network):
    scripts = mounted_files(network.directory / "scripts", {"1.sh": 'echo log.dirs=/tmp/other >>"$KAFKA_CONF_FILE"\n'})
    container = Container(network, mounts={"/docker-entrypoint-initdb.d": scripts})
    assert container.wait() == 1 and "Set KAFKA_LOG_DIRS" in container.log(), container.log()


def test_extra_flags_cannot_move_the_log_directories(network):
    container = Container(network, environment={"KAFKA_EXTRA_FLAGS": "--override log.dirs=/tmp/other"})
    container.wait_for_log(f"KAFKA_EXTRA_FLAGS cannot|{READY}")
    assert READY not in container.log() and container.wait() == 1


def test_a_backslash_is_reported_without_the_value(network):
    environment = {"KAFKA_CLIENT_PASSWORDS": r"hunter\2", "KAFKA_SSL_KEY_PASSWORD": r"hunter\3", "KAFKA_BROKER_RACK": "a\\\n  b"}
    container = Container(network, environment=environment, command=["docker-configure", "/tmp/server.properties"])
    assert container.wait() == 0 and "hunter" not in container.log()
    assert re.findall(r"(\w+) has a backslash", container.log()) == ["KAFKA_CLIENT_PASSWORDS", "KAFKA_SSL_KEY_PASSWORD"]


def test_an_init_script_delays_health_and_its_failure_stops_the_container(network):
    scripts = mounted_files(network.directory / "scripts", {"1.sh": "#!/bin/bash\nuntil [ -e /tmp/go ]; do sleep 0.1; done\nexit 3\n"})
    container = Container(network, mounts={"/docker-entrypoint-initdb.d": scripts})
    container.wait_for_log("Running /docker-entrypoint-initdb.d/1.sh")
    assert container.exec(*network.image.healthcheck).returncode == 1
    container.copy_in("/tmp/go", "", 0o644)
    assert container.wait() == 3 and "1.sh failed" in container.log(), container.log()


def test_bitnami_uses_a_mounted_jaas_file(network):
    login = f'{PLAIN} username="alice" password="secret"'
    config = mounted_files(network.directory / "config", {
        "kafka_jaas.conf": f'KafkaServer {{ {login} user_alice="secret"; }};',
        "producer.properties": f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login};\n",
    })
    container = Container(network, mounts={"/bitnami/kafka/config": config}, environment={
        "KAFKA_CFG_NODE_ID": "0",
        "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
        "KAFKA_CFG_LISTENERS": "CLIENT://:9095,\\\n  CONTROLLER://:9093\n",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "CLIENT",
        "KAFKA_CLIENT_PASSWORDS": "not-for-plain",
    })
    container.wait_for_log(READY)
    container.output("ottla", "topics", "list", "--command-config", BITNAMI_CLIENT)
    assert "sasl.jaas.config" in container.exec("ottla", "topics", "list").stderr


# The variables, commands and start scripts of the Testcontainers Kafka modules. The scripts advertise the container's own port as the mapped one.
COMMON = {
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
KRAFT = {**COMMON, "KAFKA_NODE_ID": "1", "KAFKA_PROCESS_ROLES": "broker,controller", "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER"}
JAVA = {**KRAFT, "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw", "KAFKA_LISTENERS": "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094"}
GO_AND_PYTHON = {
    **KRAFT,
    "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk",
    "KAFKA_BROKER_ID": "1",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
}
PYTHON_ZOOKEEPER = {
    **COMMON,
    "KAFKA_BROKER_ID": "1",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
}
SCRIPTS = "/etc/confluent/docker"
JAVA_EXPORT = "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://kafka:9093"
DROP_ZOOKEEPER = f"sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {SCRIPTS}/configure"
APPEND_FORMAT = f"echo 'kafka-storage format --ignore-formatted -t %s -c /etc/kafka/kafka.properties' >> {SCRIPTS}/configure"
LAUNCH = [f"{SCRIPTS}/configure", f"{SCRIPTS}/launch"]
PYTHON_LAUNCH = ["export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://$(hostname -i):9092", f". {SCRIPTS}/bash-config", *LAUNCH]
MODULES = {
    "java": (JAVA, "/tmp/testcontainers_start.sh", "", [JAVA_EXPORT, "/etc/kafka/docker/run "], READY),
    "java-confluent": (JAVA, "/tmp/testcontainers_start.sh", "", [JAVA_EXPORT, f"{SCRIPTS}/run "], READY),
    "go": (GO_AND_PYTHON, "/usr/sbin/testcontainers_start.sh", "bash ", [
        f"source {SCRIPTS}/bash-config",
        "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://kafka:9092",
        DROP_ZOOKEEPER,
        APPEND_FORMAT % '"$(kafka-storage random-uuid)"',
        f"echo '' > {SCRIPTS}/ensure",
        *LAUNCH,
    ], READY),
    "python-kraft": (GO_AND_PYTHON, "/tc-start.sh", "sh ", [
        DROP_ZOOKEEPER,
        APPEND_FORMAT % GO_AND_PYTHON["CLUSTER_ID"],
        *PYTHON_LAUNCH,
    ], "Kafka Server started"),
    "python-zookeeper": (PYTHON_ZOOKEEPER, "/tc-start.sh", "sh ", [
        "echo 'clientPort=2181' > zookeeper.properties",
        "zookeeper-server-start zookeeper.properties &",
        "export KAFKA_ZOOKEEPER_CONNECT='localhost:2181'",
        *PYTHON_LAUNCH,
    ], r"\[KafkaServer id=\d+\] started"),
}


@pytest.mark.parametrize("module", MODULES)
def test_testcontainers_starts_the_image(network, module):
    environment, path, shell, lines, ready = MODULES[module]
    command = ["-c", f"while [ ! -f {path} ]; do sleep 0.1; done; {shell}{path}"]
    overrides = {"entrypoint": ["sh"], "command": command} if module == "go" else {"command": ["sh", *command]}
    container = Container(network, environment=environment, **overrides)
    container.copy_in(path, "\n".join(["#!/bin/bash", *lines]), 0o644 if module.startswith("python") else 0o755)
    container.wait_for_log(ready)
    produce(container, "localhost:9092", "hello\n")
    assert consume(container, "localhost:9092", 1) == "hello\n"


def test_the_image_has_root_certificates(image):
    assert "BEGIN CERTIFICATE" in (image.root / "etc/ssl/certs/ca-certificates.crt").read_text()


def test_the_image_holds_little_besides_the_binary(image):
    base = sum(os.lstat(Path(directory, name)).st_size for directory, _, names in os.walk(image.root) for name in names)
    assert base < 6_000_000


def files_of(root):
    """Returns the mode, the owner, and the content or target of each path."""
    def content(path):
        return os.readlink(path) if path.is_symlink() else path.is_file() and zlib.crc32(path.read_bytes())

    paths = [root, *(Path(directory, name) for directory, folders, files in os.walk(root) for name in folders + files)]
    return {str(it.relative_to(root)): (oct(it.lstat().st_mode), it.lstat().st_uid, it.lstat().st_gid, content(it)) for it in paths}


def git(*arguments, **options):
    return subprocess.run(["git", *arguments], cwd=places.PACKAGE, check=True, capture_output=True, text=True, **options).stdout


needs_git = pytest.mark.skipif(not (places.PACKAGE / ".git").exists(), reason="the source is not a Git checkout")


@needs_git
@pytest.mark.parametrize("is_windows, umask", [(True, 0o022), (False, 0o077), (False, 0o000)])
def test_the_image_does_not_depend_on_the_checkout(tmp_path, is_windows, umask):
    def build(name, is_windows, umask):
        settings = ["-c", f"core.symlinks={not is_windows}", "-c", f"core.autocrlf={is_windows}"]
        git(*settings, "checkout-index", f"--prefix={tmp_path / name}/", "--stdin", input=git("ls-files", "docker"), umask=umask)
        if is_windows:
            # Docker gives this mode to every file of a build context on Windows.
            subprocess.run(["chmod", "-R", "755", tmp_path / name], check=True)
        return files_of(Image(tmp_path / name / "root", tmp_path / name / "docker").root)

    assert build("other", is_windows, umask) == build("usual", False, 0o022)


@needs_git
def test_no_build_reads_a_symbolic_link():
    links = re.findall(r"(?m)^120000 .*\t(.*)", git("ls-files", "--stage"))
    # Only `cargo package` reads the licences of the inner crates.
    assert [link for link in links if not link.endswith("/LICENSE")] == []


def test_the_entry_point_runs_ottla_commands_and_programs(network):
    for command, expected in [(["version"], "ottla "), (["--help"], "docker-start"), (["id", "-un"], "appuser")]:
        container = Container(network, command=command)
        assert container.wait() == 0 and expected in container.log(), container.log()
    container = Container(network, command=["start", "--data-dir", "/var/lib/ottla/data"])
    container.wait_for_log(READY)
    container.wait_until_healthy()
    assert [container.exec("timeout", "30s", "nc", "-z", "localhost", port).returncode for port in ("9092", "1")] == [0, 1]
    assert container.output("pgrep", "-f", "^kafka.Kafka") == container.pid_file.read_text()
    assert container.exec("pgrep", "-f", "zookeeper").returncode == 1
    container.output("bash", "/opt/kafka/bin/kafka-topics.sh", "--bootstrap-server", "localhost:9092", "--list")
    assert container.stop() == 0


@pytest.mark.parametrize("user, directory", [(None, "/var/lib/ottla/data"), ("2000:2000", "/tmp/kraft-combined-logs")])
def test_a_node_without_a_volume_warns(network, user, directory):
    container = Container(network, user=user)
    container.wait_for_log(READY)
    assert re.search(f"WARN.*Log directory {directory} .*KAFKA_LOG_DIRS", container.log()), container.log()
    assert f"{directory} (lost when the container is removed)" in container.log()


@pytest.mark.parametrize("target, mode", [("/var/lib/kafka/data", 0o000), ("/var/lib/kafka/data", 0o555), ("/mnt/shared/config", 0o000)])
def test_an_unusable_volume_stops_the_start(network, target, mode):
    volume = network.image.create_volume(network.directory / "unusable", target)
    volume.chmod(mode)
    container = Container(network, mounts={target: volume})
    assert container.wait() != 0
    assert target in container.log().splitlines()[-1], container.log()


@pytest.mark.parametrize("group", [0, 1000])
def test_a_mount_of_root_is_writable_through_its_group(network, group):
    # Docker creates a tmpfs as root:root, with the mode of the image's directory.
    volume = network.image.create_volume(network.directory / "shared", "/var/lib/ottla")
    os.chown(volume, 0, group)
    container = Container(network, mounts={"/var/lib/ottla": volume})
    container.wait_for_log(READY)
    assert (volume / "data/meta.properties").exists()


def test_data_in_the_former_default_directory_wins_over_an_empty_volume(network):
    old, new = "/tmp/kraft-combined-logs", "/var/lib/kafka/data"
    volumes = {target: network.image.create_volume(network.directory / name, target) for name, target in [("old", old), ("new", new)]}
    first = Container(network, environment={"KAFKA_LOG_DIRS": old}, mounts=volumes)
    first.wait_for_log(READY)
    assert first.stop() == 0
    second = Container(network, mounts=volumes)
    second.wait_for_log(READY)
    assert f"{old} (kept across restarts)" in second.log() and not list(volumes[new].iterdir())


def test_the_health_check_fails_while_a_broker_waits_for_its_controller(network):
    container = Container(network, environment={
        "KAFKA_NODE_ID": "2",
        "KAFKA_PROCESS_ROLES": "broker",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
    })
    container.wait_until_healthy(["nc", "-z", "localhost", "9404"])
    check = container.exec(*network.image.healthcheck)
    assert check.returncode == 1 and "503" in check.stdout, check


def test_the_health_check_passes_without_the_http_listener(network):
    container = Container(network, environment={"KAFKA_HTTP_LISTENER": ""})
    container.wait_for_log(READY)
    assert container.exec("nc", "-z", "localhost", "9404").returncode == 1
    assert container.exec(*network.image.healthcheck).returncode == 0


@pytest.mark.parametrize("kind", ["PEM", "JKS"])
def test_bitnami_tls_variables_require_a_client_certificate(network, kind):
    certs, inside = create_secrets(network.directory / "certs"), "/opt/bitnami/kafka/config/certs"
    # keytool writes PKCS #12 by default, whatever the file is called.
    shutil.copy(certs / "kafka.p12", certs / "kafka.keystore.jks")
    trust = ["-nokeys", "-in", certs / "kafka.truststore.pem", "-out", certs / "kafka.truststore.jks", "-passout", "pass:store-secret"]
    subprocess.run(["openssl", "pkcs12", "-export", *trust], check=True)
    (certs / "kafka.truststore.jks").chmod(0o644)
    container = Container(network, mounts={inside: certs}, environment={
        "KAFKA_CFG_NODE_ID": "0",
        "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
        "KAFKA_CFG_LISTENERS": "CLIENT://:9092,CONTROLLER://:9093",
        "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SSL,CONTROLLER:PLAINTEXT",
        "KAFKA_CFG_INTER_BROKER_LISTENER_NAME": "CLIENT",
        **({"KAFKA_TLS_TYPE": "PEM"} if kind == "PEM" else {"KAFKA_CERTIFICATE_PASSWORD_FILE": f"{inside}/password"}),
    })
    container.wait_for_log(READY)
    describe = ["kafka-configs.sh", "--bootstrap-server", "kafka:9092", "--command-config", BITNAMI_CLIENT, "--describe", "--all", "--broker", "0"]
    assert " ssl.client.auth=required" in container.output(*describe)


@pytest.mark.parametrize("prefix, suffix, command", [("KAFKA_CFG", "", ""), ("KAFKA", "_COMMAND", "echo ")])
def test_bitnami_initial_controllers_form_a_dynamic_quorum(network, prefix, suffix, command):
    directory_id = "JEXY6aqzQY-32P5TStzaFg"
    container = Container(network, environment={
        "KAFKA_CFG_NODE_ID": "0",
        "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
        f"{prefix}_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS{suffix}": f"{command}kafka:9093",
        f"KAFKA_INITIAL_CONTROLLERS{suffix}": f"{command}0@kafka:9093:{directory_id}",
    })
    container.wait_for_log(READY)
    assert directory_id in container.output("kafka-metadata-quorum.sh", "--bootstrap-server", "kafka:9092", "describe", "--status")


def test_kafka_server_start_runs_a_mounted_configuration(network):
    config = network.directory / "server.properties"
    config.write_text("process.roles=broker,controller\nnode.id=7\ncontroller.quorum.voters=7@localhost:9093\ncontroller.listener.names=CONTROLLER\n"
                      "listeners=PLAINTEXT://:9092,CONTROLLER://:9093\nlog.dirs=/var/lib/ottla/data\n")
    config.chmod(0o644)
    start = ["/opt/kafka/bin/kafka-server-start.sh", "/server.properties", "--override", "num.partitions=5"]
    container = Container(network, mounts={"/server.properties": config}, command=start)
    container.wait_for_log(READY)
    assert " num.partitions=5" in container.output("kafka-configs", "--bootstrap-server", "kafka:9092", "--describe", "--all", "--broker", "7")
