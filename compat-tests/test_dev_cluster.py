"""`ottla dev-cluster`: its HTTP ports, and its behaviour after a user's mistakes."""
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from rig import places
from rig.broker import free_port
from rig.schema_registry import basic
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no such command")
NO_HTTP = ["--override", "http.listener=", "--override", "rest.listener=", "--override", "schema.registry.listener="]


def dev_cluster(directory, port, *options):
    command = [places.OTTLA, "dev-cluster", "--port", str(port), "--data-dir", directory, *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


def test_the_rest_ports_follow_those_of_the_registry(tmp_path):
    assert dev_cluster(tmp_path, 9092, "--prepare").returncode == 0
    files = "".join((tmp_path / f"node-{node}.properties").read_text() for node in (1, 2, 3))
    assert re.findall(r"^schema\.registry\.listener=.*:(\d+)$", files, re.MULTILINE) == ["8081", "8082", "8083"]
    assert re.findall(r"^rest\.listener=.*:(\d+)$", files, re.MULTILINE) == ["8084", "8085", "8086"]


def test_a_secure_cluster_prints_the_address_of_its_rest_api(new_broker):
    cluster = new_broker("dev-rest", start=False)
    cluster.launch([str(places.OTTLA), "dev-cluster", "--secure", "--nodes", "1", "--port", str(free_port(3)), "--data-dir", str(cluster.data)])
    try:
        until("the cluster serves", lambda: "The cluster serves" in cluster.since_start())
        [url] = re.findall(r"^REST API: (https://localhost:\d+)$", cluster.since_start(), re.MULTILINE)
        tls = ssl.create_default_context(cafile=cluster.data / "ca.pem")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        with pytest.raises(urllib.error.HTTPError, match="401"):
            opener.open(f"{url}/brokers", timeout=60)
        login = basic("admin", (cluster.data / "admin.password").read_text())
        with opener.open(urllib.request.Request(f"{url}/brokers", headers=login), timeout=60) as response:
            assert json.load(response) == {"brokers": [1]}
    finally:
        cluster.stop()


def test_the_command_fails_when_its_nodes_fail(tmp_path):
    done = dev_cluster(tmp_path / "cluster", free_port(6), "--override", "num.partitions=many")
    assert done.stdout.count("exited: exit status: 1") == 3, done.stdout
    assert done.returncode == 1 and "No node is running" in done.stderr, done


def test_the_command_fails_when_one_node_has_an_invalid_security_setting(tmp_path):
    port = free_port(6)
    assert dev_cluster(tmp_path, port, "--prepare", *NO_HTTP).returncode == 0
    with (tmp_path / "node-1.properties").open("a") as config:
        config.write("authorizer.class.name=com.example.Authorizer\n")
    done = dev_cluster(tmp_path, port)
    assert done.returncode == 1 and "Node 1 has an invalid configuration of the authorizer" in done.stderr, done


@pytest.mark.parametrize("relocate", [shutil.copytree, shutil.move])
def test_a_copied_or_moved_cluster_does_not_use_the_original_directory(tmp_path, relocate):
    original, other, link, port = tmp_path / "original", tmp_path / "other", tmp_path / "link", free_port(9)
    # With --secure, --prepare also formats the nodes.
    options = ["--secure", "--prepare"]
    assert dev_cluster(original, port, *options).returncode == 0
    link.symlink_to(original)
    assert dev_cluster(link, port, *options).returncode == 0
    relocate(original, other)
    done = dev_cluster(other, port, *options)
    assert done.returncode == 1 and "copied or moved" in done.stderr and str(original / "node-1") in done.stderr, done
    for config in other.glob("node-*.properties"):
        config.write_text(config.read_text().replace(str(original), str(other)))
    assert dev_cluster(other, port, *options).returncode == 0


def test_a_path_with_a_comma_is_rejected(tmp_path):
    done = dev_cluster(tmp_path / "a,b", free_port(6), "--prepare")
    assert done.returncode == 1 and "without commas" in done.stderr and not list(tmp_path.iterdir()), done


def test_an_existing_cluster_keeps_its_paths(tmp_path):
    cluster, link, port = tmp_path / "cluster", tmp_path / "a,b", free_port(2)
    options = ["--nodes", "1", "--prepare"]
    assert dev_cluster(cluster, port, *options).returncode == 0
    (cluster / "node-1").mkdir()
    link.symlink_to(cluster)
    assert dev_cluster(link, port, *options).returncode == 0
    config = cluster / "node-1.properties"
    config.write_text(config.read_text().replace(str(cluster / "node-1"), str(tmp_path / "large-disk")))
    assert dev_cluster(cluster, port, *options).returncode == 0


def test_an_override_that_has_no_effect_is_reported(tmp_path):
    port = free_port(6)
    first, same, other = [dev_cluster(tmp_path, port, "--prepare", "--override", f"num.partitions={count}") for count in (7, 7, 8)]
    assert first.stderr == same.stderr == ""
    assert other.returncode == 0 and other.stderr.count("Ignoring --override num.partitions: ") == 3, other


def test_a_new_cluster_writes_nothing_when_a_port_is_in_use(tmp_path):
    port = free_port(6)
    with socket.create_server(("127.0.0.1", port + 4)):
        done = dev_cluster(tmp_path, port, *NO_HTTP)
    assert done.returncode == 1 and f"Port {port + 4} is in use" in done.stderr and "--port" in done.stderr, done
    assert not done.stdout and not list(tmp_path.iterdir())


def test_the_connect_guide_uses_no_port_of_the_cluster(tmp_path):
    [worker] = re.findall(r"^listeners=http://\S+(:\d+)$", (places.PACKAGE / "docs/guides/connect.md").read_text(), re.MULTILINE)
    files = dev_cluster(tmp_path, 9092, "--prepare").stdout.split()
    assert len(files) == 3 and not any(worker in Path(it).read_text() for it in files)


@pytest.mark.long
def test_the_command_fails_when_one_port_is_in_use(tmp_path):
    port = free_port(6)
    assert dev_cluster(tmp_path, port, "--prepare", *NO_HTTP).returncode == 0
    with socket.create_server(("127.0.0.1", port + 3)):
        done = dev_cluster(tmp_path, port, *NO_HTTP)
    assert done.returncode == 1 and f"Node 1 cannot listen on CONTROLLER://127.0.0.1:{port + 3}" in done.stderr, done
    assert all(f"node {node} exited" in done.stdout for node in (1, 2, 3)), done.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux signals a process when its parent exits")
def test_the_nodes_stop_when_the_command_is_killed(tmp_path):
    command = [places.OTTLA, "dev-cluster", "--nodes", "1", "--port", str(free_port(2)), "--data-dir", tmp_path, *NO_HTTP]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as cluster:
        try:
            pid = next(int(found[1]) for line in cluster.stdout if (found := re.search(r"node 1 +pid (\d+)", line)))
            # The open file stays with this process, even if its id is used again.
            node = os.open(f"/proc/{pid}/stat", os.O_RDONLY)
            assert any("The cluster serves" in line for line in cluster.stdout)
        finally:
            cluster.kill()

    def has_exited():
        try:
            return b") Z " in os.pread(node, 4096, 0)
        except ProcessLookupError:
            return True

    try:
        until("the node exits", has_exited)
    finally:
        if not has_exited():
            os.kill(pid, signal.SIGKILL)
        os.close(node)
