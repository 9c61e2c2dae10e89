"""How a node fetches a key set: through proxies, without root certificates, and from a provider that misbehaves."""

import contextlib
import socketserver
import ssl
import threading

import pytest
from rig.broker import Broker, free_port
from rig.identities import CertificateAuthority, TokenIssuer
from rig.logins import JAVA_SECURITY
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka ignores proxy variables and has other limits")


class Exchange(socketserver.BaseRequestHandler):
    """Plays the provider, and a proxy in front of it."""

    def handle(self):
        with contextlib.suppress(OSError):
            self.serve(self.request)

    def serve(self, connection):
        with connection.makefile("rb") as stream:
            line = stream.readline().decode().removesuffix(" HTTP/1.1\r\n")
            while stream.readline().strip():
                pass
        self.server.requests.append(line)
        if line.startswith("CONNECT"):
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            with self.server.tls.wrap_socket(connection, server_side=True) as tunnel:
                self.serve(tunnel)
        else:
            connection.sendall(self.server.response.encode())
            connection.recv(1)


def response(body, status="200 OK"):
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}"


@pytest.fixture(scope="module")
def key_set(tmp_path_factory):
    return TokenIssuer(tmp_path_factory.mktemp("issuer")).jwks.read_text()


@pytest.fixture
def provider(key_set):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Exchange) as server:
        server.daemon_threads = True
        server.requests, server.response = [], response(key_set)
        server.url = f"http://127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def node(ends, name, tmp_path):
    """Creates a node that has no root certificates and no other environment variables than the given ones."""

    def create(url, *variables, options="", timeout_ms=60_000):
        (tmp_path / "roots").mkdir()
        allowed = f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"
        broker = ends(Broker(name, inside=["env", "-i", allowed, f"SSL_CERT_DIR={tmp_path}/roots", *variables]))
        listeners = f"PLAINTEXT://{broker.bootstrap},APPS://127.0.0.1:{free_port()}"
        broker.properties |= {
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{broker.controller_port}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,APPS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "listener.name.apps.oauthbearer.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required {options};",
            "sasl.oauthbearer.jwks.endpoint.url": url,
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": 0,
            "sasl.oauthbearer.expected.issuer": TokenIssuer.ISSUER,
            "sasl.oauthbearer.expected.audience": TokenIssuer.AUDIENCE,
            "sasl.login.read.timeout.ms": timeout_ms,
        }
        broker.write_config()
        return broker

    return create


def test_http_goes_through_the_proxy(node, provider):
    url = f"{provider.url}/keys?tenant=1"
    node(url, f"http_proxy={provider.url}").start()
    assert provider.requests == [f"GET {url}"]


def test_no_proxy_exempts_a_host(node, provider):
    node(f"{provider.url}/keys?tenant=1", f"HTTP_PROXY={provider.url}", "NO_PROXY=127.0.0.1").start()
    assert provider.requests == ["GET /keys?tenant=1"]


def test_https_goes_through_a_tunnel(node, provider, tmp_path):
    ca = CertificateAuthority(tmp_path, "ca")
    provider.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    provider.tls.load_cert_chain(ca.issue("provider.pem", "provider", "IP:127.0.0.1"))
    address = provider.url.removeprefix("http://")
    node(f"https://{address}/keys", f"HTTPS_PROXY={provider.url}", options=f'ssl.truststore.location="{ca.certificate}"').start()
    assert provider.requests == [f"CONNECT {address}", "GET /keys"]


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        pytest.param("", "timed out after 300 ms", id="silent"),
        pytest.param(response("marked body")[:-1], "timed out after 300 ms", id="stalled"),
        pytest.param(response("marked" * 200_000), "more than 1048576 bytes", id="body"),
        pytest.param(response("", "200 OK\r\nPadding: " + "marked" * 12_000), "more than 65536 bytes", id="head"),
        pytest.param(response("", "302 marked\r\nLocation: /marked"), "redirects are not followed", id="redirect"),
        pytest.param(response("", "marked"), "invalid HTTP", id="malformed"),
    ],
)
def test_a_bad_response_stops_the_start_and_is_not_logged(node, provider, sent, expected):
    provider.response = sent
    broker = node(f"{provider.url}/keys?marked", timeout_ms=300 if "timed out" in expected else 60_000)
    broker.launch()
    until("the node exits", lambda: not broker.alive())
    assert expected in broker.tail()
    assert "marked" not in broker.tail()
    assert "GET /marked" not in provider.requests
