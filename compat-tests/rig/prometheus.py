"""A node's HTTP listener, and a real Prometheus that scrapes it."""
import json
import re
import ssl
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any, NamedTuple

from . import places
from .broker import Broker, free_port
from .process import DIES_WITH_US
from .wait import until

MONITORING = places.PACKAGE / "docker" / "monitoring"
Labels = dict[str, str]


class HttpResponse(NamedTuple):
    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)

    def codes(self) -> list[str]:
        """The codes of the reasons why a health check fails."""
        return [reason["code"] for reason in self.json()["reasons"]]


def get(url: str, headers: dict[str, str] | None = None, tls: ssl.SSLContext | None = None) -> HttpResponse:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    try:
        with opener.open(urllib.request.Request(url, headers=headers or {}), timeout=60) as response:
            return HttpResponse(response.status, response.read())
    except urllib.error.HTTPError as error:
        return HttpResponse(error.code, error.read())


def enable_http(node: Broker) -> None:
    node.properties |= {"http.listener": f"127.0.0.1:{free_port()}", "metrics.consumer.lag.interval.ms": 200}
    node.write_config()


def node_get(node: Broker, path: str, headers: dict[str, str] | None = None) -> HttpResponse:
    return get(f"http://{node.properties['http.listener']}{path}", headers)


def samples(text: bytes, name: str, /, **wanted: str) -> list[tuple[Labels, float]]:
    """The series of one metric in a scrape that have the wanted label values, which stay escaped."""
    lines = re.finditer(rf"^{name}(?:\{{(.*)\}})? (\S+)$", text.decode(), re.MULTILINE)
    series = [(dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', line[1] or "")), float(line[2])) for line in lines]
    return [(labels, value) for labels, value in series if wanted.items() <= labels.items()]


def scraped(node: Broker, name: str, /, **wanted: str) -> list[float]:
    return [value for _, value in samples(node_get(node, "/metrics").body, name, **wanted)]


def promtool(*args: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([str(places.PROMETHEUS / "promtool"), *args], input=stdin, capture_output=True)


class Prometheus:
    """Scrapes twice a second, with the shipped alert rules. They fire at once instead of after minutes."""

    def __init__(self, directory: Path, nodes: list[Broker]) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        (directory / "alerts.yml").write_text(re.sub(r"(?m)^ +for: .*\n", "", (MONITORING / "alerts.yml").read_text()))
        config = (MONITORING / "prometheus.yml").read_text().replace("10s", "500ms")
        targets = json.dumps([node.properties["http.listener"] for node in nodes])
        (directory / "prometheus.yml").write_text(re.sub(r"targets: .*", f"targets: {targets}", config))
        command = [str(places.PROMETHEUS / "prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={self.address}"]
        with open(directory / "prometheus.log", "wb") as log:
            self.process = subprocess.Popen([*DIES_WITH_US, *command], cwd=directory, stdout=log, stderr=log)
        until("Prometheus is ready", self._is_ready)

    def _is_ready(self) -> bool:
        assert self.process.poll() is None, "Prometheus exited; see prometheus.log"
        try:
            return get(f"http://{self.address}/-/ready").status == 200
        except OSError:
            return False

    def query(self, expression: str) -> list[tuple[Labels, float]]:
        response = get(f"http://{self.address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}").json()
        assert response["status"] == "success", f"{expression}: {response}"
        return [(series["metric"], float(series["value"][1])) for series in response["data"]["result"]]

    def values(self, expression: str) -> list[float]:
        return [value for _, value in self.query(expression)]

    def firing(self) -> set[str]:
        return {labels["alertname"] for labels, _ in self.query('ALERTS{alertstate="firing"}')}

    def end(self, keep: bool) -> None:
        self.process.kill()
        self.process.wait()
