"""The part of `docker compose` that the files in compat-tests/compose use."""
import shlex
from pathlib import Path
from typing import Any

import yaml

from .container import Container, Network

SUPPORTED_KEYS = {"image", "hostname", "ports", "environment", "volumes", "healthcheck", "depends_on", "entrypoint", "command", "user"}


def _words(value: str | list[str] | None) -> list[str] | None:
    return shlex.split(value) if isinstance(value, str) else value


class Project:
    """The services of a compose file. Every service runs ottla's image, and bind mounts are relative to the network's directory."""

    def __init__(self, network: Network, file: Path) -> None:
        self.network = network
        self.services: dict[str, dict[str, Any]] = yaml.safe_load(file.read_text().replace("$$", "$"))["services"]
        self.containers: dict[str, Container] = {}
        for name, service in self.services.items():
            assert set(service) <= SUPPORTED_KEYS, f"{name} has unsupported keys: {set(service) - SUPPORTED_KEYS}"
            network.host(service.get("hostname", name), [name])

    def up(self) -> None:
        """Starts the services in the order of the file. Waits until those named init… have succeeded and the others are healthy."""
        for name, service in self.services.items():
            dependencies = service.get("depends_on", [])
            for dependency in dependencies if isinstance(dependencies, dict) else []:
                self._wait_until_healthy(dependency)
            self.containers[name] = self._start(name, service)
        for name, container in self.containers.items():
            if name.startswith("init"):
                assert container.wait() == 0, container.log()
            else:
                self._wait_until_healthy(name)

    def kill(self) -> None:
        """Kills the containers and removes them. Named volumes stay."""
        for container in self.containers.values():
            container.remove()

    def _start(self, name: str, service: dict[str, Any]) -> Container:
        variables = service.get("environment", {})
        pairs = variables.items() if isinstance(variables, dict) else (entry.split("=", 1) for entry in variables)
        environment = {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in pairs}
        mounts = {}
        for volume in service.get("volumes", []):
            source, target = volume.split(":")[:2]
            if source.startswith("."):
                mounts[target] = self.network.directory / source
            else:
                mounts[target] = self.network.image.create_volume(self.network.directory / "volumes" / source / "_data", target)
        entrypoint, command = _words(service.get("entrypoint")), _words(service.get("command"))
        return Container(self.network, service.get("hostname", name), environment, mounts, entrypoint, command, service.get("user"))

    def _wait_until_healthy(self, name: str) -> None:
        test = self.services[name].get("healthcheck", {}).get("test")
        if isinstance(test, str):
            test = ["CMD-SHELL", test]
        if test:
            test = ["/bin/sh", "-c", test[1]] if test[0] == "CMD-SHELL" else test[1:]
        self.containers[name].wait_until_healthy(test)
