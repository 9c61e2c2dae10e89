"""Commands meet brokers that are exiting, as in every rolling restart."""
import contextlib
import itertools
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from rig import places
from rig.cli import cli, run
from rig.cluster import Cluster
from rig.identities import CertificateAuthority
from rig.wait import until
from rig.wire import Wire, framed
from test_exit_notices import PASSWORD, secured_properties

pytestmark = pytest.mark.ottla_only("the commands are ottla's")

METADATA, DESCRIBE_QUORUM, DESCRIBE_CLUSTER = 3, 55, 60


@pytest.mark.parametrize(("handshakes", "diagnosis"), [(1, "Check that the node is running"), (2, "the handshake failed")])
def test_only_a_second_failed_handshake_blames_the_client_settings(handshakes, diagnosis):
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        command = pool.submit(run, ["ottla", "topics", "list", "-b", f"127.0.0.1:{listener.getsockname()[1]}"], status=1)
        listener.settimeout(60)
        for left in reversed(range(handshakes)):
            with listener.accept()[0] as connection:
                connection.recv(1)
                if not left:
                    listener.close()
        assert diagnosis in command.result().stderr


def relay_dropping(listener, broker, number, dropped):
    """Relays connections to `broker`, and closes the one that carries request `number`. Its API key goes into `dropped`."""
    numbers = itertools.count()

    def serve(client):
        with client, client.makefile("rb") as requests, Wire(broker) as upstream:
            while size := requests.read(4):
                request = requests.read(int.from_bytes(size))
                if next(numbers) == number:
                    dropped.append(int.from_bytes(request[:2]))
                    return
                client.sendall(framed(upstream.ask(request)))

    with contextlib.suppress(OSError):
        while True:
            threading.Thread(target=serve, args=[listener.accept()[0]], daemon=True).start()


@pytest.mark.parametrize("line", ["cluster health", "explain cluster"])
def test_a_diagnosis_survives_a_lost_connection_at_each_request(new_broker, line):
    broker, dropped = new_broker("dropping"), []
    cli(broker, "topics create t")
    for number in itertools.count():
        with socket.create_server(("127.0.0.1", 0)) as listener:
            threading.Thread(target=relay_dropping, args=[listener, broker, number, dropped], daemon=True).start()
            done = run(["ottla", *line.split(), "-b", f"127.0.0.1:{listener.getsockname()[1]}"])
            listener.shutdown(socket.SHUT_RDWR)
        assert "INCOMPLETE" not in done.stdout, dropped
        if len(dropped) == number:
            break
    assert {METADATA, DESCRIBE_QUORUM, DESCRIBE_CLUSTER} <= set(dropped)


def test_no_command_fails_during_rolling_restarts(ends, tmp_path):
    ca = CertificateAuthority(tmp_path, "ca")
    cluster = ends(Cluster("rolling", properties=secured_properties(ca)))
    cluster.start()
    settings = ["security.protocol=SASL_SSL", "sasl.mechanism=PLAIN", f"ssl.ca.location={ca.certificate}", "sasl.username=node", f"sasl.password={PASSWORD}"]
    stopping, runs = threading.Event(), []

    def ottla(line, stdin=""):
        words = [places.OTTLA, *line.split(), "-b", cluster.bootstrap, *(f"-X{it}" for it in settings)]
        return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=90, check=False)

    def repeat(line):
        while not stopping.is_set():
            runs.append((line, ottla(line, "record\n")))

    def is_healthy():
        return ottla("cluster health").returncode == 0

    assert ottla("topics create t --partitions 6").returncode == 0
    assert ottla("produce t", "record\n").returncode == 0
    assert ottla("consume t -g readers --from-beginning --until-end").returncode == 0
    lines = ["topics describe t", "consume t --until-end", "produce t", "groups describe readers", "cluster describe", f"backup create {tmp_path}/backup"]
    with ThreadPoolExecutor(len(lines)) as pool:
        loops = [pool.submit(repeat, line) for line in lines]
        try:
            for node in cluster.nodes * 2:
                until("the cluster is healthy", is_healthy)
                count = len(runs)
                until("every command has run again", lambda count=count: {line for line, _ in runs[count:]} == set(lines))
                node.stop()
                node.start()
            until("the cluster is healthy", is_healthy)
        finally:
            stopping.set()
        for loop in loops:
            loop.result()
    assert [(line, done.stderr) for line, done in runs if done.returncode != 0] == []
