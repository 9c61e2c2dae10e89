"""One broker as a process of its own: ottla, or Apache Kafka as the judge of the tests themselves.

Both get the same properties. A broker has a directory of its own under target/compat/run and ports of its own on
loopback, or on a host of a `Network`; its output is kept when a test fails. `kill` is kill -9; `start` after it opens the
same directory again.
"""
import atexit
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import threading

from . import places, stalls
from .process import DIES_WITH_US
from .wait import until

READY = "Transitioning from RECOVERY to RUNNING"
CLUSTER_ID = "b3R0bGEtY29tcGF0LTEyMw"
# Also from a cold disk, and with much to recover.
START_SECONDS = {"ottla": 90, "kafka": 180}
# The brokers that have not ended: what they said last belongs to the report of a test that fails.
OPEN = []

_port_lock = threading.Lock()
_ports_given = set()
_port_share = (0, 1)
# The global generator is seeded for each test, so concurrent runs would draw the same ports from it.
_port_random = random.SystemRandom()


def share_ports(index: int, count: int) -> None:
    """Restricts this process to one of `count` disjoint port ranges. A stopped broker's port looks free to other processes."""
    global _port_share
    _port_share = (index, count)


def ports() -> range:
    """This process's ports. They avoid the ephemeral range where possible, so that no client takes the port of a stopped broker."""
    if "OTTLA_COMPAT_PORTS" in os.environ:
        low, high = (int(p) for p in os.environ["OTTLA_COMPAT_PORTS"].split("-"))
    else:
        first_ephemeral = int(pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
        low, high = 10_000, max(first_ephemeral, 20_000) - 1
    index, count = _port_share
    size = (high + 1 - low) // count
    return range(low + index * size, low + (index + 1) * size)


def _is_free(port: int) -> bool:
    with socket.socket() as s:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def free_port(count: int = 1) -> int:
    """The first of `count` consecutive free loopback ports. No port is returned twice in one run."""
    with _port_lock:
        own = ports()
        firsts = range(own.start, own.stop - count + 1)
        # Random ports keep independent runs on one machine apart. A configured range may be too small to fragment.
        for first in firsts if "OTTLA_COMPAT_PORTS" in os.environ else _port_random.sample(firsts, min(len(firsts), 1000)):
            row = range(first, first + count)
            if _ports_given.isdisjoint(row) and all(map(_is_free, row)):
                _ports_given.update(row)
                return first
    raise AssertionError(f"no {count} consecutive free ports in {own}")


def against():
    return os.environ.get("OTTLA_COMPAT_AGAINST", "ottla")


class Broker:
    def __init__(self, name, properties=None, kind=None, host="127.0.0.1", inside=()):
        self.name, self.kind = name, kind or against()
        self.host, self.inside = host, list(inside)  # `inside`: words before the command, that take it to its host
        self.port, self.controller_port = free_port(), free_port()
        self.dir = places.RUN / f"{name}-{self.kind}-{os.getpid()}"
        shutil.rmtree(self.dir, ignore_errors=True)
        self.dir.mkdir(parents=True)
        self.data = self.dir / "data"
        self.config = self.dir / "server.properties"
        self.log = self.dir / "broker.log"
        self.properties = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{host}:{self.controller_port}",
            "listeners": f"PLAINTEXT://{host}:{self.port},CONTROLLER://{host}:{self.controller_port}",
            "advertised.listeners": f"PLAINTEXT://{host}:{self.port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAINTEXT",
            "log.dirs": self.data,
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 4,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "transaction.state.log.num.partitions": 4,
            "share.coordinator.state.topic.replication.factor": 1,
            "share.coordinator.state.topic.min.isr": 1,
            "group.initial.rebalance.delay.ms": 100,
            **(properties or {}),
        }
        self.write_config()
        self.process = None
        self.program = places.OTTLA
        self.in_cluster = False  # a node that is alone makes up an id of its own
        atexit.register(self.kill)  # a fixture that fails halfway leaves no broker behind
        OPEN.append(self)

    @property
    def bootstrap(self):
        return f"{self.host}:{self.port}"

    def write_config(self):
        self.config.write_text("".join(f"{k}={v}\n" for k, v in self.properties.items() if v is not None))

    def command(self):
        if self.kind == "ottla":
            # Two voters or more are a name that all nodes know; the brokers of a controller that is alone have to be told.
            named = self.in_cluster and "," not in self.properties.get("controller.quorum.voters", "")
            return [str(self.program), "start", "--config", str(self.config), *(["--cluster-id", CLUSTER_ID] if named else [])]
        return kafka_command("-Xmx768M", "kafka.Kafka", str(self.config))

    def format(self, release=None):
        """Kafka wants its directory formatted by a tool; ottla formats itself, unless it is to begin as some release."""
        if (self.data / "meta.properties").exists() or (self.kind == "ottla" and release is None):
            return
        args = ["format", "-t", CLUSTER_ID, "-c", str(self.config)] + (["-r", release] if release else [])
        kafkas = ["-Xmx256M", "kafka.tools.StorageTool"]
        command = [str(places.OTTLA), *args] if self.kind == "ottla" else kafka_command(*kafkas, *args)
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr

    def launch(self, command=None):
        """Starts the process and does not wait for it to be ready."""
        self.format()
        self.mark = self.log.stat().st_size if self.log.exists() else 0
        with open(self.log, "ab") as out:
            self.process = subprocess.Popen([*DIES_WITH_US, *self.inside, *(command or self.command())], stdout=out, stderr=out, stdin=subprocess.DEVNULL,
                                            cwd=self.dir, start_new_session=True)

    def start(self, command=None):
        """Starts and waits until the broker says it is ready. -> seconds that took, without the machine's own stalls"""
        began = stalls.now()
        self.launch(command)

        def ready():
            assert self.process.poll() is None, f"{self.name} ended with {self.process.returncode}:\n{self.tail()}"
            return READY in self.since_start()

        until(f"{self.name} says it is ready", ready, START_SECONDS[self.kind])
        until(f"{self.name} accepts connections", self.accepts)
        return stalls.since(began)

    def accepts(self):
        port = self.controller_port if self.properties.get("process.roles") == "controller" else self.port
        try:
            socket.create_connection((self.host, port), 1).close()
            return True
        except OSError:
            return False

    def alive(self):
        return self.process is not None and self.process.poll() is None

    def since_start(self):
        with open(self.log, "rb") as f:
            f.seek(self.mark)
            return f.read().decode(errors="replace")

    def tail(self, lines=30):
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def pause(self):
        """SIGSTOP, and wait until the last of its threads does nothing any more."""
        self.process.send_signal(signal.SIGSTOP)
        threads = pathlib.Path(f"/proc/{self.process.pid}/task")

        def stopped(thread):
            try:
                # The name before the state may itself hold brackets and spaces. One in a call that cannot be interrupted stops when it returns from it.
                return (thread / "stat").read_text().rpartition(")")[2].split()[0] in "TD"
            except OSError:
                return True  # it has just ended

        until(f"{self.name} is stopped", lambda: all(map(stopped, threads.iterdir())))

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def kill(self):
        """kill -9, and wait until the process is gone."""
        if self.alive():
            self.process.kill()
        if self.process:
            self.process.wait()

    def stop(self, seconds=180):
        """SIGTERM. -> (exit code, seconds it took, without the machine's own stalls)"""
        began = stalls.now()
        self.process.send_signal(signal.SIGTERM)
        try:
            code = self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.name} did not stop within {seconds} s of SIGTERM:\n{self.tail()}") from None
        return code, stalls.since(began)

    def end(self, keep):
        """Whatever state it is in: gone, and its directory too unless somebody wants to look."""
        self.kill()
        OPEN.remove(self)
        if not keep:
            shutil.rmtree(self.dir, ignore_errors=True)

    def rss(self, field="VmRSS"):
        """Resident bytes of the process."""
        with open(f"/proc/{self.process.pid}/status") as f:
            return int(re.search(rf"{field}:\s+(\d+)", f.read())[1]) * 1024


def kafka_command(heap, main, *args):
    """Apache Kafka's classes in a JVM that starts as fast as it can."""
    classpath = places.java_classpath()
    assert classpath, places.missing("java")
    return [places.java(), heap, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.server.BrokerLifecycleManager=info", "-Dorg.slf4j.simpleLogger.log.kafka.server.BrokerLifecycleManager=info",
            "-cp", classpath, main, *args]
