"""Measures what connections cost that stall before they authenticate, and checks that they time out while a real client is served.

    OTTLA_BIN=target/release/ottla python compat-tests/stalled_handshakes.py [--connections 10000]
"""
import argparse
import contextlib
import resource
import selectors
import socket
import ssl
import struct
import tempfile
import time
from pathlib import Path

from rig import logins
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority
from rig.wait import until

TIMEOUT_SECONDS = 30


def client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    tls = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost")
    with contextlib.suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return outgoing.read()


def measure(title: str, listener: str, sent: bytes, count: int, ca: CertificateAuthority) -> None:
    ports = {"SASL_SSL": free_port(), "SASL_PLAINTEXT": free_port()}
    broker = Broker("stalled")
    listeners = f"PLAINTEXT://{broker.bootstrap}," + ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())
    broker.properties |= {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{broker.controller_port}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": ca.issue("broker.pem", "broker", "IP:127.0.0.1"),
        "connection.authentication.timeout.ms": TIMEOUT_SECONDS * 1000,
    }
    for name in ports:
        module = f'{logins.JAVA_SECURITY}.plain.PlainLoginModule required user_alice="secret";'
        broker.properties[f"listener.name.{name.lower()}.plain.sasl.jaas.config"] = module
    broker.write_config()
    login = logins.Login(f"127.0.0.1:{ports[listener]}", "PLAIN", "alice", "secret", ca=ca.certificate if listener == "SASL_SSL" else None)
    try:
        broker.start()
        logins.librdkafka(login, "honest")
        idle, began, stalled = broker.rss(), time.monotonic(), selectors.DefaultSelector()
        for _ in range(count):
            connection = socket.create_connection(("127.0.0.1", ports[listener]))
            with contextlib.suppress(ConnectionError):
                connection.sendall(sent)
            stalled.register(connection, selectors.EVENT_READ)
        opened = time.monotonic()
        logins.librdkafka(login, "honest")
        served, added = time.monotonic() - opened, broker.rss() - idle
        closed_at: list[float] = []

        def are_all_closed() -> bool:
            nonlocal added
            added = max(added, broker.rss() - idle)
            for key, _ in stalled.select(0.2):
                assert isinstance(key.fileobj, socket.socket)
                with contextlib.suppress(ConnectionError):
                    if key.fileobj.recv(1 << 16):
                        continue
                stalled.unregister(key.fileobj)
                key.fileobj.close()
                closed_at.append(time.monotonic() - began)
            return len(closed_at) == count

        until("the broker closes every stalled connection", are_all_closed, 3 * TIMEOUT_SECONDS)
        early = sum(seconds < TIMEOUT_SECONDS for seconds in closed_at)
        print(f"{title}: +{added / 2**20:.0f} MiB; a client produced and fetched in {served:.2f} s; opened in {opened - began:.1f} s; "
              f"{early} closed before the timeout, all after {closed_at[-1]:.1f} s", flush=True)
    finally:
        broker.end(keep=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--connections", type=int, default=10_000)
    count = parser.parse_args().connections
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    large_hello = b"\x16\x03\x01\x40\x00\x01\x00\xfd\xe8" + bytes(16_000)
    with tempfile.TemporaryDirectory() as directory:
        ca = CertificateAuthority(Path(directory), "ca")
        measure("TLS, after the ClientHello", "SASL_SSL", client_hello(), count, ca)
        measure("TLS, 16 kB into a large ClientHello", "SASL_SSL", large_hello, count, ca)
        measure("SASL, 4 kB into a request of 512 KiB", "SASL_PLAINTEXT", struct.pack(">i", 512 << 10) + bytes(4000), count, ca)
        measure("SASL, 60 kB into a request of 512 KiB", "SASL_PLAINTEXT", struct.pack(">i", 512 << 10) + bytes(60_000), count, ca)


if __name__ == "__main__":
    main()
