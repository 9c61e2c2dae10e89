"""Azurite, the emulator of Azure Blob Storage, on loopback and with one container."""
import base64
import hmac
import http.client
import os
import subprocess
from email.utils import formatdate
from pathlib import Path
from urllib.parse import urlencode
from xml.etree import ElementTree

from . import places
from .broker import free_port
from .process import DIES_WITH_US
from .wait import until

ACCOUNT, CONTAINER, KEY = "testaccount", "segments", base64.b64encode(b"test-account-key").decode()


class Azurite:
    def __init__(self, directory: Path) -> None:
        self.port, self.log = free_port(), directory / "azurite.log"
        self.endpoint = f"http://127.0.0.1:{self.port}/{ACCOUNT}"
        environment = {"PATH": os.environ["PATH"], "AZURITE_ACCOUNTS": f"{ACCOUNT}:{KEY}", "APPLICATION_INSIGHTS_NO_STATSBEAT": "true"}
        command = [*DIES_WITH_US, str(places.AZURITE), "--blobHost", "127.0.0.1", "--blobPort", str(self.port),
                   "--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck"]
        with open(self.log, "wb") as out:
            self.process = subprocess.Popen(command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        until("Azurite listens", self.is_ready, 90)
        self.request("PUT", "", {"restype": "container"})

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"Azurite exited with {self.process.returncode}:\n{self.log.read_text()}"
        return "successfully listens" in self.log.read_text()

    def end(self) -> None:
        self.process.kill()
        self.process.wait()

    def request(self, method: str, key: str, parameters: dict[str, str]) -> bytes:
        """Sends a request without a body, with Shared Key authorization."""
        path = f"/{ACCOUNT}/{CONTAINER}/{key}".rstrip("/")
        headers = {"x-ms-blob-type": "BlockBlob", "x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        lines = [method, *[""] * 11, *map(":".join, headers.items()), f"/{ACCOUNT}{path}", *map(":".join, sorted(parameters.items()))]
        signature = base64.b64encode(hmac.digest(base64.b64decode(KEY), "\n".join(lines).encode(), "sha256")).decode()
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, f"{path}?{urlencode(parameters)}", headers=headers | {"authorization": f"SharedKey {ACCOUNT}:{signature}"})
            response = connection.getresponse()
            body = response.read()
        finally:
            connection.close()
        assert response.status < 300, f"{method} {path} returned {response.status}: {body!r}"
        return body

    def keys(self, prefix: str) -> list[str]:
        page = ElementTree.fromstring(self.request("GET", "", {"restype": "container", "comp": "list", "prefix": prefix}))
        return [blob.findtext("Name", "") for blob in page.iter("Blob")]
