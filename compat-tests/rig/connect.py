"""A Kafka Connect worker or MirrorMaker 2, as a process."""
import json
import os
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Self

from .broker import free_port, kafka_command
from .process import DIES_WITH_US
from .wait import until

DISTRIBUTED = "org.apache.kafka.connect.cli.ConnectDistributed"
# The settings for a cluster with one broker.
REPLICAS = {f"{kind}.storage.replication.factor": 1 for kind in ("config", "offset", "status")}


class Worker:
    """Runs inside a `with` block, and is killed with SIGKILL at its end. Its configuration and log are stored in `directory`."""

    def __init__(self, directory: Path, main: str, properties: Mapping[str, object], environment: Mapping[str, str] | None = None) -> None:
        self.log, self.config = directory / "connect.log", directory / "worker.properties"
        properties = {"plugin.discovery": "service_load", "listeners": f"http://127.0.0.1:{free_port()}", **properties}
        self.url = str(properties["listeners"])
        self.config.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        self.command = [*DIES_WITH_US, *kafka_command("-Xmx512M", main, str(self.config))]
        self.environment = {**os.environ, **(environment or {})}

    def __enter__(self) -> Self:
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def until[T](self, what: str, condition: Callable[[], T]) -> T:
        """Waits for a condition, and fails at once if the worker exits."""

        def is_met() -> T:
            assert self.process.poll() is None, f"the worker exited with {self.process.returncode}:\n{self.log.read_text()[-4000:]}"
            return condition()

        return until(what, is_met, 180)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Returns the response of the REST API, or None while the worker starts or rebalances."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            assert error.code != 400, error.read()
        except OSError:
            pass  # The worker does not listen yet.
        return None

    def connect(self, name: str, connector: str, **config: object) -> None:
        """Creates a connector. Underscores in the keywords stand for dots."""
        body = {"connector.class": connector, **{key.replace("_", "."): str(value) for key, value in config.items()}}
        self.until(f"{name} is created", lambda: self.request("PUT", f"/connectors/{name}/config", body))
