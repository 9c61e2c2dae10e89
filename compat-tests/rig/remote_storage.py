"""A MinIO server on loopback, a minimal S3 client for it, and the offsets of a tiered partition."""
import atexit
import base64
import hashlib
import hmac
import http.client
import os
import shutil
import struct
import subprocess
import time
from typing import NamedTuple
from urllib.parse import quote
from xml.etree import ElementTree

from . import places, wire
from .broker import Broker, free_port
from .process import DIES_WITH_US
from .wait import until

ACCESS_KEY, SECRET_KEY, REGION = "test-access-key", "test-secret-key", "us-east-1"
EARLIEST, LATEST, EARLIEST_LOCAL = -2, -1, -4
# Tiered storage with a short task interval, and without an object store.
TIERING: dict[str, object] = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": 200,
    "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
}


class S3Object(NamedTuple):
    key: str
    size: int
    etag: str


class Minio:
    def __init__(self, name: str, host: str = "127.0.0.1") -> None:
        self.host, self.port = host, free_port()
        self.address = f"{host}:{self.port}"
        self.endpoint = f"http://{self.address}"
        self.dir = places.RUN / f"{name}-minio-{os.getpid()}"
        shutil.rmtree(self.dir, ignore_errors=True)
        (self.dir / "data").mkdir(parents=True)
        self.log = self.dir / "minio.log"
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.dir), "MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY,
                       "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
        command = [*DIES_WITH_US, str(places.MINIO), "server", "--address", self.address, "--console-address", f"127.0.0.1:{free_port()}", "data"]
        with open(self.log, "wb") as out:
            self.process = subprocess.Popen(command, cwd=self.dir, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        atexit.register(self.end, keep=True)
        until("MinIO serves requests", self.is_ready, 90)

    def is_ready(self) -> bool:
        assert self.process.poll() is None, f"MinIO exited with {self.process.returncode}:\n{self.log.read_text()}"
        try:
            return self.request("GET", "/")[0] == 200
        except OSError:
            return False

    def end(self, keep: bool) -> None:
        self.process.kill()
        self.process.wait()
        if not keep:
            shutil.rmtree(self.dir, ignore_errors=True)

    def properties(self, url: str) -> dict[str, object]:
        """The settings of a broker that tiers to `url`. Without static keys, the broker would query the cloud's metadata service."""
        return TIERING | {"remote.storage.url": url, "remote.storage.endpoint": self.endpoint,
                          "remote.storage.access.key.id": ACCESS_KEY, "remote.storage.secret.access.key": SECRET_KEY}

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.host, self.port, timeout=60)

    def signed_headers(self, method: str, path: str, query: str = "", body: bytes = b"", more: dict[str, str] | None = None) -> dict[str, str]:
        """Signature Version 4. `path`, `query` and the headers in `more` must be in canonical form."""
        now, body_hash = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = dict(sorted({"host": self.address, "x-amz-content-sha256": body_hash, "x-amz-date": now, **(more or {})}.items()))
        names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        request = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, body_hash])
        key = f"AWS4{SECRET_KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        return headers | {"authorization": f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"}

    def request(self, method: str, path: str, parameters: dict[str, str] | None = None, body: bytes = b"",
                headers: dict[str, str] | None = None) -> tuple[int, bytes]:
        path, query = quote(path), "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted((parameters or {}).items()))
        connection = self.connect()
        try:
            connection.request(method, f"{path}?{query}" if query else path, body, self.signed_headers(method, path, query, body, headers))
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def ok(self, method: str, path: str, parameters: dict[str, str] | None = None) -> bytes:
        status, body = self.request(method, path, parameters)
        assert status in (200, 204), f"{method} {path} returned {status}: {body!r}"
        return body

    def create_bucket(self, bucket: str, is_locked: bool = False) -> None:
        """With object lock, no version of an object can be deleted for a day."""
        responses = [self.request("PUT", f"/{bucket}", headers={"x-amz-bucket-object-lock-enabled": "true"} if is_locked else {})]
        if is_locked:
            rule = (b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"
                    b"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
            checksum = base64.b64encode(hashlib.md5(rule).digest()).decode()
            responses.append(self.request("PUT", f"/{bucket}", {"object-lock": ""}, rule, {"content-md5": checksum}))
        assert all(status == 200 for status, _ in responses), responses

    def objects(self, bucket: str) -> list[S3Object]:
        """All objects of a bucket, in the order of their keys."""
        found: list[S3Object] = []
        while True:
            page = ElementTree.fromstring(self.ok("GET", f"/{bucket}", {"list-type": "2"} | ({"start-after": found[-1].key} if found else {})))
            for item in page.findall("{*}Contents"):
                found.append(S3Object(item.findtext("{*}Key", ""), int(item.findtext("{*}Size", "")), item.findtext("{*}ETag", "").strip('"')))
            if page.findtext("{*}IsTruncated") != "true":
                return found


def list_offset(node: Broker, topic: str, timestamp: int) -> int:
    """An offset of partition 0, or -1 on an error. ListOffsets v8 is the first version with `EARLIEST_LOCAL`."""
    name = wire.unsigned(len(topic) + 1) + topic.encode()
    body = struct.pack(">ibb", -1, 0, 2) + name + struct.pack(">biiq", 2, 0, -1, timestamp) + b"\0\0\0"
    with wire.Wire(node) as connection:
        response = connection.ask(wire.header(wire.LIST_OFFSETS, 8, 1) + b"\0" + body)
    # The correlation id, the header's tags, the throttle time, one topic with its name, and one partition with its index come first.
    error, _timestamp, offset = struct.unpack_from(">hqq", response, 4 + 1 + 4 + 1 + len(name) + 1 + 4)
    return offset if error == wire.NO_ERROR else -1
