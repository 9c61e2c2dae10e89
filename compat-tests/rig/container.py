"""Runs the container image without a Docker engine: its root file system in mount, PID, UTS and network namespaces, as the image's user."""
import json
import os
import re
import secrets
import shlex
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import places
from .process import DIES_WITH_US
from .wait import until

DOCKER = places.PACKAGE / "docker"
SUBNET = "10.89.0"


def _run(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


class Image:
    """The root file system that the Dockerfile builds, and the settings of its last stage."""

    def __init__(self, root: Path, source: Path = DOCKER) -> None:
        self.root = root
        _run("sh", source / "build-rootfs.sh", root)
        stage = re.split(r"(?m)^FROM ", (DOCKER / "Dockerfile").read_text())[-1]
        instructions = dict(re.findall(r"(?m)^([A-Z]+) (.*)$", stage))
        self.environment: dict[str, str] = dict(re.findall(r"(?m)^ENV (\w+)=(.*)$", stage))
        self.user: str = instructions["USER"]
        self.volume: str = instructions["VOLUME"]
        self.entrypoint: list[str] = json.loads(instructions["ENTRYPOINT"])
        self.command: list[str] = json.loads(instructions["CMD"])
        self.healthcheck: list[str] = json.loads(instructions["HEALTHCHECK"].split(" CMD ")[1])
        # The image's binary is static. The binary under test may need its shared libraries.
        found = re.findall(r"(?:(\S+) => )?(/\S+) \(0x", subprocess.run(["ldd", places.OTTLA], capture_output=True, text=True).stdout)
        # The image has no ld.so.cache, so the loader finds a library only in a default directory, such as that of libc.
        default = next((Path(path).parent for name, path in found if name.startswith("libc.so")), Path("/lib"))
        libraries = {str(default / (name or path)): Path(path) for name, path in found}
        self.binaries = {"/usr/bin/ottla": places.OTTLA.resolve(), **libraries}

    def credentials(self, user: str) -> list[str]:
        """Returns the options of chroot for a user. As in Docker, one without a group gets its groups from the image."""
        if ":" in user:
            return [f"--userspec={user}", "--groups="]
        accounts, groups = ([line.split(":") for line in (self.root / "etc" / name).read_text().splitlines()] for name in ("passwd", "group"))
        name, group = next(((it[0], it[3]) for it in accounts if it[2] == user), (None, "0"))
        return [f"--userspec={user}:{group}", "--groups=" + ",".join(it[2] for it in groups if name in it[3].split(","))]

    def create_volume(self, path: Path, target: str) -> Path:
        """Creates a volume unless it exists. As in Docker, it starts as a copy of the image's directory, or belongs to root."""
        if not path.exists():
            path.parent.mkdir(parents=True, exist_ok=True)
            source = self.root / target.lstrip("/")
            if source.is_dir():
                _run("cp", "-a", source, path)
            else:
                path.mkdir()
        return path


class NetworkNamespace:
    """A network namespace that lasts until it is closed."""

    def __init__(self) -> None:
        self.holder = subprocess.Popen([*DIES_WITH_US, "unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.holder.stdout and self.holder.stdout.readline(), "cannot create a network namespace"
        self.enter = ["nsenter", f"--net=/proc/{self.holder.pid}/ns/net"]

    def ip(self, *commands: str) -> None:
        subprocess.run([*self.enter, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)

    def close(self) -> None:
        self.holder.kill()
        self.holder.communicate()


class Network:
    """A bridge without a route to the outside, and the hosts and containers on it."""

    def __init__(self, image: Image, directory: Path) -> None:
        self.image, self.directory = image, directory
        self.hosts: dict[str, NetworkNamespace] = {}
        self.containers: list[Container] = []
        self.hosts_file = directory / "hosts"
        self.hosts_file.write_text("127.0.0.1 localhost\n")
        self.switch = NetworkNamespace()
        self.switch.ip("link add name bridge0 type bridge", "link set bridge0 up")

    def host(self, name: str, aliases: Sequence[str] = ()) -> NetworkNamespace:
        """Returns the namespace of the host `name`, which is attached to the bridge on first use."""
        if name not in self.hosts:
            host = self.hosts[name] = NetworkNamespace()
            number = len(self.hosts)
            self.switch.ip(f"link add name port{number} type veth peer name eth0 netns {host.holder.pid}", f"link set port{number} master bridge0 up")
            host.ip("link set lo up", f"address add {SUBNET}.{number}/24 dev eth0", "link set eth0 up")
            with self.hosts_file.open("a") as hosts:
                hosts.write(f"{SUBNET}.{number} {' '.join([name, *aliases])}\n")
        return self.hosts[name]

    def close(self) -> None:
        for container in self.containers:
            container.remove()
        for namespace in (*self.hosts.values(), self.switch):
            namespace.close()


class Container:
    """A running container. Its arguments mean what they do for `docker run`, and `mounts` maps paths in the container to their sources."""

    def __init__(self, network: Network, hostname: str = "kafka", environment: Mapping[str, str] | None = None, mounts: Mapping[str, Path] | None = None,
                 entrypoint: Sequence[str] | None = None, command: Sequence[str] | None = None, user: str | None = None) -> None:
        image = network.image
        self.image, self.hostname, self.user = image, hostname, user or image.user
        self.environment = {**image.environment, "HOSTNAME": hostname, **(environment or {})}
        directory = network.directory / f"{hostname}-{len(network.containers)}"
        directory.mkdir()
        self.root, self.log_file = directory / "root", directory / "log"
        _run("cp", "-a", image.root, self.root)
        sources = {**image.binaries, "/etc/hosts": network.hosts_file, "/dev/null": Path("/dev/null"), "/dev/urandom": Path("/dev/urandom"), **(mounts or {})}
        if image.volume not in sources:
            sources[image.volume] = image.create_volume(directory / "volumes" / secrets.token_hex(32) / "_data", image.volume)
        steps = [["mount", "--bind", str(self.root), str(self.root)], ["mount", "-t", "proc", "proc", f"{self.root}/proc"], ["busybox", "hostname", hostname]]
        for target, source in sorted(sources.items()):
            inside = self.root / target.lstrip("/")
            (inside if source.is_dir() else inside.parent).mkdir(parents=True, exist_ok=True)
            inside.touch()
            steps.append(["mount", "--bind", str(source), str(inside)])
        # As in Docker, overriding the entry point discards the image's command.
        arguments = [*entrypoint, *(command or [])] if entrypoint is not None else [*image.entrypoint, *(command or image.command)]
        self.pid_file = directory / "pid"
        # The change of user clears the parent-death signal, so a root shell stays as PID 1. The namespace ends with that shell.
        launch = f"{shlex.join(self._inside(arguments))} & echo $! >{shlex.quote(str(self.pid_file))}; wait $!"
        script = "\n".join(["set -e", *map(shlex.join, steps), launch])
        unshare = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child"]
        with self.log_file.open("wb") as log:
            self.process = subprocess.Popen([*DIES_WITH_US, *network.host(hostname).enter, *unshare, "sh", "-c", script],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        network.containers.append(self)
        until(f"{hostname} has its mounts", lambda: self.process.poll() is not None or self.pid_file.exists())

    def _init_pid(self) -> int | None:
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        return int(children[0]) if children else None

    def _inside(self, command: Sequence[str]) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return ["env", "-i", *variables, shutil.which("chroot") or "chroot", *self.image.credentials(self.user), str(self.root), *command]

    def exec(self, *command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command in the container, like `docker exec`."""
        assert self.process.poll() is None, f"{self.hostname} has exited:\n{self.log()}"
        enter = ["nsenter", f"--target={self._init_pid()}", "--mount", "--uts", "--pid", "--net"]
        return subprocess.run([*enter, *self._inside(command)], input=stdin, capture_output=True, text=True, timeout=90)

    def output(self, *command: str, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = self.exec(*command, stdin=stdin)
        assert done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def copy_in(self, path: str, content: str, mode: int) -> None:
        """Creates a file that belongs to root, like `docker cp`."""
        staged = self.root / "staged"
        staged.write_text(content)
        staged.chmod(mode)
        staged.rename(self.root / path.lstrip("/"))

    def log(self) -> str:
        return self.log_file.read_text(errors="replace")

    def wait_for_log(self, pattern: str) -> None:
        until(f"{self.hostname} logs {pattern}", lambda: self.process.poll() is not None or re.search(pattern, self.log()))
        assert re.search(pattern, self.log()), self.log()

    def wait_until_healthy(self, test: Sequence[str] | None = None) -> None:
        try:
            until(f"{self.hostname} is healthy", lambda: self.exec(*(test or self.image.healthcheck)).returncode == 0, every=0.1)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.log()}") from None

    def wait(self) -> int:
        """Waits for the container's command to exit, and returns its status."""
        return self.process.wait(timeout=90)

    def stop(self) -> int:
        """Sends SIGTERM to the container's command, like `docker stop`, and returns its exit status."""
        self.output("kill", "-TERM", self.pid_file.read_text().strip())
        return self.wait()

    def remove(self) -> None:
        """Kills the container and deletes its own file system, like `docker rm --force`."""
        if self.process.poll() is None:
            # unshare exits once every process of the namespace is gone, which releases their ports and locks.
            os.kill(self._init_pid() or self.process.pid, signal.SIGKILL)
            self.process.wait()
        shutil.rmtree(self.root, ignore_errors=True)
