"""The machines of the rehearsal, and the shell in which the manual's commands run.

Each node has its own network namespace and file system, so the manual's ports apply unchanged, and nothing else is reachable.
"""
import json
import logging
import os
import re
import shlex
import subprocess
from collections.abc import Mapping
from pathlib import Path

from ..broker import READY, Broker
from ..cli import Background
from ..disk import Disk
from ..messages import Message
from ..network import Network
from ..process import DIES_WITH_US
from ..wait import until
from .manual import substitute

LOG = logging.getLogger(__name__)
# The image is sparse. A smaller disk would be full within a day at the rate of the clients.
DISK_MEGABYTES = 32 << 10
# These settings name other nodes. In all others, the manual's example node stands for the node itself.
NAME_PEERS = ("controller.quorum.voters", "controller.quorum.bootstrap.servers", "super.users")


class Node(Broker):
    def __init__(self, network: Network, number: int, host: int) -> None:
        super().__init__(f"rehearsal-{host}", host=network.address(host), inside=network.inside(host))
        self.network, self.number, self.machine, self.port = network, number, host, 9092
        self.disks: list[Disk] = []
        self.properties = {}
        self.mount_empty_disk()

    def mount_empty_disk(self) -> None:
        for disk in self.disks:
            disk.end()
            disk.root.rmdir()
        self.disks = [Disk(self.dir / "disk", DISK_MEGABYTES)]
        self.data = self.disks[0].path

    @property
    def is_controller(self) -> bool:
        return "controller" in self.properties["process.roles"]

    @property
    def is_broker(self) -> bool:
        return self.properties.get("process.roles") != "controller"

    def configure(self, settings: Mapping[str, object]) -> None:
        """Adds settings to the file, with this node's id, addresses and paths. None removes a setting."""
        for key, value in settings.items():
            if isinstance(value, str):
                value = value if key in NAME_PEERS else re.sub(r"node-\d", f"node-{self.number}", value)
                value = re.sub(r"node-(\d):", lambda it: f"{self.network.address(self.machine - self.number + int(it[1]))}:", value)
                value = value.replace("/etc/ottla", str(self.dir)).replace("/var/lib/ottla", str(self.data))
            self.properties[key] = self.number if key == "node.id" else value
        self.write_config()

    def keep_listeners(self, *, controller: bool) -> None:
        """Keeps only the controller's listeners, or only the broker's."""
        self.configure({"listeners": ",".join(it for it in self.properties["listeners"].split(",") if it.startswith("CONTROLLER") == controller)})

    def until_ready(self) -> None:
        def is_ready() -> bool:
            assert self.alive(), f"{self.name} exited with {self.process.returncode}:\n{self.tail()}"
            return READY in self.since_start()

        until(f"{self.name} is ready", is_ready, 90)

    def end(self, keep: bool) -> None:
        self.kill()
        self.disks[0].end()
        super().end(keep)


class Operator:
    """A home directory with the files for one cluster, and a shell whose `ottla` connects to that cluster."""

    def __init__(self, home: Path, binary: Path) -> None:
        self.home = home
        self.nodes: list[Node] = []
        # The port for clients, and the user of the applications once the cluster requires a login.
        self.port, self.application = 9092, ""
        self.curl_options = ""
        self.store_variables: dict[str, str] = {}
        (home / "bin").mkdir(parents=True)
        self.install(binary)

    def install(self, binary: Path) -> None:
        (self.home / "bin/new").symlink_to(binary.resolve())
        (self.home / "bin/new").replace(self.home / "bin/ottla")

    @property
    def brokers(self) -> list[Node]:
        return [node for node in self.nodes if node.is_broker]

    @property
    def bootstrap(self) -> str:
        return ",".join(f"{node.host}:{self.port}" for node in self.brokers)

    def profile(self, user: str) -> Path:
        path = self.home / f".config/ottla/{user}.properties"
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def _environment(self, user: str) -> dict[str, str]:
        login = {"OTTLA_PROFILE": user} if self.application else {}
        path = f"{self.home / 'bin'}:{os.environ['PATH']}"
        return {"HOME": str(self.home), "PATH": path, "OTTLA_BOOTSTRAP_SERVER": self.bootstrap, **login, **self.store_variables}

    def attempt(self, code: str, on: Node | None = None, user: str = "admin") -> subprocess.CompletedProcess[str]:
        """Runs shell code in the home directory, or on a node's machine beside its server.properties."""
        # `timeout` signals the whole pipeline, so a command that hangs is not left behind.
        command = [*(on.inside if on else []), "timeout", "300", "bash", "-e", "-o", "pipefail", "-c", code]
        return subprocess.run(command, cwd=on.dir if on else self.home, env=self._environment(user), stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def run(self, code: str, on: Node | None = None, user: str = "admin") -> str:
        LOG.info("%s$ %s", on.name if on else "", code)
        done = self.attempt(code, on, user)
        assert done.returncode == 0, f"`{code}` exited with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
        return done.stdout

    def confirm(self, code: str) -> str:
        """Runs commands, and confirms those that ask, which would otherwise need a terminal."""
        asks = r"^ottla (topics (alter|delete|delete-records)|cluster (balance|decommission|features|controllers remove)|backup restore|users delete)( .*)?$"
        return self.run(re.sub(asks, r"\g<0> --yes", code, flags=re.MULTILINE))

    def repeat(self, code: str, on: Node | None = None) -> None:
        """Runs a check until it succeeds."""
        if code.startswith("curl") and self.curl_options:
            code = substitute(code, {"http": "https", "curl": self.curl_options})
        outputs: list[str] = []

        def succeeds() -> bool:
            done = self.attempt(code, on)
            outputs.append(done.stdout + done.stderr)
            return done.returncode == 0

        try:
            until(f"`{code}` succeeds", succeeds, 120, every=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{outputs[-1]}") from None

    def launch(self, node: Node, code: str) -> None:
        LOG.info("%s$ %s", node.name, code)
        program, *arguments = shlex.split(code)
        node.launch([str(self.home / "bin" / program), *arguments])

    def background(self, code: str, user: str) -> Background:
        LOG.info("$ %s &", code)
        with open(self.home / f"{user}.log", "ab") as log:
            process = subprocess.Popen([*DIES_WITH_US, *shlex.split(code)], cwd=self.home, env=self._environment(user), stdin=subprocess.DEVNULL,
                                       stdout=log, stderr=log)
        return Background(process, Path(log.name))

    def query(self, arguments: str) -> Message:
        """The JSON of a command with which the test checks an outcome. It changes nothing."""
        done = self.attempt(f"ottla {arguments} --json")
        assert done.returncode == 0, done
        return json.loads(done.stdout)
