"""Logins through an OpenID Connect provider: the console, `ottla login`, Kafka's clients, and Strimzi's settings."""
import fcntl
import http.server
import json
import re
import ssl
import stat
import subprocess
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka.admin import AdminClient
from rig.broker import Broker, free_port
from rig.console import MARKUP, Console, chromium
from rig.identities import CertificateAuthority
from rig.java import Tools
from rig.oidc import OidcProvider, claimed_groups
from rig.prometheus import enable_http
from rig.wait import until
from test_cli_resources import Cli
from test_console_security import AUTHORIZER, PLAIN_MODULE, Browser, audit_events, restart

pytestmark = [pytest.mark.oidc, pytest.mark.ottla_only("it has no console and no login command")]

CALLBACK = "/console/login/callback"
PLAINTEXT = ("-X", "security.protocol=SASL_PLAINTEXT")
STRIMZI = "io.strimzi.kafka.oauth.server"


def new_node(name, mechanisms="PLAIN,OAUTHBEARER", **more):
    """The listener USERS has the password user `carol`. Anonymous clients of the other listener are super users."""
    node = Broker(name, {"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS;User:carol", **more})
    node.users = f"127.0.0.1:{free_port()}"
    node.properties["listener.security.protocol.map"] += ",USERS:SASL_PLAINTEXT"
    for key in ("listeners", "advertised.listeners"):
        node.properties[key] += f",USERS://{node.users}"
    node.properties |= {"listener.name.users.sasl.enabled.mechanisms": mechanisms, "audit.log.path": node.dir / "audit.log",
                        "listener.name.users.plain.sasl.jaas.config": f'{PLAIN_MODULE} user_carol="carol-secret";'}
    enable_http(node)
    return node


def with_sso(provider, node):
    provider.enable_listener(node, "USERS")
    provider.enable_console(node)
    node.start()
    return node


@pytest.fixture(scope="module")
def running_provider(tmp_path_factory):
    provider = OidcProvider(tmp_path_factory.mktemp("oidc"))
    yield provider
    provider.end()


@pytest.fixture
def provider(running_provider):
    running_provider.reset()
    running_provider.set_user("alice", ["payments"])
    running_provider.set_user("app", ["robots"])
    return running_provider


@pytest.fixture(scope="module")
def shared_node(request, running_provider):
    running_provider.reset()
    node = with_sso(running_provider, new_node("sso", **{"http.console.oidc.refresh.ms": 1000}))
    admin = Cli("-b", node.bootstrap)
    admin.run("topics", "create", "visible", "hidden")
    for user in ("alice", "app"):
        admin.run("acls", "add", "--allow-principal", f"User:{user}", "--operation", "describe", "--topic", "visible")
    yield node
    node.end(getattr(request.session, "some_failed", False))


@pytest.fixture
def node(provider, shared_node):
    return shared_node


def onward(response):
    assert response.status == 200, response.text
    return response.headers["Refresh"].removeprefix("0; url=")


def begin(browser, headers=None, **fields):
    """Returns the URL of the authorization request."""
    browser.get("/console/login", headers)
    return onward(browser.post("/console/login", headers, method="sso", **fields))


def changed(url, **parameters):
    """`url` with other parameters. None removes one."""
    parts = urllib.parse.urlsplit(url)
    query = {key: value for key, value in (dict(urllib.parse.parse_qsl(parts.query)) | parameters).items() if value is not None}
    return parts._replace(query=urllib.parse.urlencode(query)).geturl()


def come_back(browser, url, headers=None):
    assert urllib.parse.urlsplit(url).path == CALLBACK, url
    return browser.get(f"{CALLBACK}?{urllib.parse.urlsplit(url).query}", headers)


def sign_on(provider, node, user="alice"):
    browser = Browser(node)
    assert onward(come_back(browser, provider.visit(begin(browser), user))) == "/console"
    return browser


def identity(browser):
    """The principal and the groups that a page shows, or None without a session."""
    page = browser.get("/console/topics/new")
    if page.status != 200:
        return None
    return [re.search(r'class="account">\s*<p><strong>(.*?)</strong>', page.text)[1], *re.findall(r"<li>(Group:.*?)</li>", page.text)]


def rejection(node, text):
    until(f"the audit log has a failure with {text!r}",
          lambda: any(text in json.dumps(event) for event in audit_events(node, mechanism="OIDC", result="failed")))


# The console


@pytest.mark.browser
def test_a_user_logs_in_loses_a_group_and_logs_out_in_chromium(provider, node):
    groups = sorted([MARKUP, "a,b;c:d", "/org/payments", "cn=x, ou=y"])
    provider.set_user("alice", groups)
    with chromium() as browser:
        console = Console(browser, node)
        console.open()
        assert console.axe_findings() == []
        text = provider.log_in_to_console(console, "alice", "/topics")
        assert console.page.url == f"{console.base}/topics" and "visible" in text and "hidden" not in text
        assert console.page.inner_text(".account strong") == "User:alice"
        assert claimed_groups(console) == [f"Group:{name}" for name in groups]
        assert console.axe_findings() == []

        provider.set_user("alice", ["payments"])
        console.reload_until("the session has the new groups", lambda _: claimed_groups(console) == ["Group:payments"])

        assert "You have logged out" in provider.log_out_of_console(console)
        until("the refresh token is revoked", lambda: "revocation 200" in provider.events())
        # The provider asks for the name again, so its own session has ended too.
        assert "the provider returned the error access_denied" in provider.log_in_to_console(console, "stranger")
        console.close()


def test_the_request_has_pkce_a_state_and_a_nonce_of_its_own(provider, node):
    browser = Browser(node)
    first, second = (dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(begin(browser)).query)) for _ in range(2))
    assert (first["response_type"], first["code_challenge_method"], first["scope"]) == ("code", "S256", "openid profile email")
    assert all(first[name] != second[name] and len(first[name]) >= 43 for name in ("state", "nonce", "code_challenge"))
    assert browser.post("/console/login", method="sso", csrf="other").status == 403


def test_a_replayed_code_is_rejected(provider, node):
    browser, thief = Browser(node), Browser(node)
    response = provider.visit(begin(browser), "alice")
    thief.cookies = dict(browser.cookies)
    onward(come_back(browser, response))
    replayed = come_back(thief, response)
    assert replayed.status == 403 and identity(thief) is None
    assert "works only once" in replayed.text and "session has ended" not in replayed.text, "the Back button leads to the same page"
    # The node did not pass the code on, which would have revoked the user's tokens.
    assert provider.events() == ["authorization_code ok"] and identity(browser) == ["User:alice", "Group:payments"]

    own_state = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(begin(thief)).query))["state"]
    assert "invalid_grant" in come_back(thief, changed(response, state=own_state)).text and identity(thief) is None


def test_a_stolen_unused_code_fails_pkce(provider, node):
    browser, thief = Browser(node), Browser(node)
    response = provider.visit(begin(browser), "alice")
    own_state = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(begin(thief)).query))["state"]
    assert "invalid_grant" in come_back(thief, changed(response, state=own_state)).text and identity(thief) is None


def test_a_wrong_state_or_another_browser_is_rejected(provider, node):
    browser, other = Browser(node), Browser(node)
    response = provider.visit(begin(browser), "alice")
    begin(other)
    for visitor, url in [(browser, changed(response, state="wrong")), (browser, changed(response, state=None)), (other, response),
                         (Browser(node), response)]:
        assert come_back(visitor, url).status == 403 and identity(visitor) is None
    assert provider.events() == []
    onward(come_back(browser, response))


@pytest.mark.parametrize(("parameters", "reason"), [
    ({"iss": "https://other.test"}, "from another issuer"),
    ({"iss": None}, "does not name its issuer"),
    ({"code": None}, "has no code"),
    ({"error": "<script>denied"}, "<script>denied"),
])
def test_a_wrong_response_does_not_reach_the_token_endpoint(provider, node, parameters, reason):
    browser = Browser(node)
    assert come_back(browser, changed(provider.visit(begin(browser), "alice"), **parameters)).status == 401
    rejection(node, reason)
    assert identity(browser) is None and provider.events() == []


def test_a_wrong_nonce_is_rejected(provider, node):
    browser = Browser(node)
    assert come_back(browser, provider.visit(changed(begin(browser), nonce="other"), "alice")).status == 401
    rejection(node, "its nonce is not that of this login")
    assert identity(browser) is None


@pytest.mark.parametrize(("token", "claims", "reason"), [
    ("id_token", {"aud": "cli"}, "ID token is invalid: its audience"),
    ("id_token", {"iss": "https://other.test"}, "ID token is invalid: its issuer"),
    ("id_token", {"iat": 1, "exp": 2}, "ID token is invalid: the token expired"),
    ("access_token", {"aud": "billing"}, "is not in sasl.oauthbearer.expected.audience"),
    ("access_token", {"iss": "https://other.test"}, "is not sasl.oauthbearer.expected.issuer"),
    ("access_token", {"realm_access": {"roles": ["a", 7]}}, "neither a string nor an array"),
    ("access_token", {"_claim_names": {"realm_access": "src1"}}, "group overage"),
])
def test_a_signed_token_with_wrong_claims_is_rejected(provider, node, token, claims, reason):
    provider.forge(**{token: claims})
    browser = Browser(node)
    assert come_back(browser, provider.visit(begin(browser), "alice")).status == 401
    rejection(node, reason)
    assert identity(browser) is None


def test_a_login_leads_to_no_foreign_site(provider, node):
    for target in ("https://other.test/console", "//other.test", "/console/../../other"):
        browser = Browser(node)
        response = provider.visit(begin(browser, next=target), "alice")
        assert onward(come_back(browser, changed(response, next=target))) == "/console"
    browser = Browser(node)
    assert browser.post("/console/login", {"Host": "other.test"}, method="sso").status == 403
    assert "invalid_redirect_uri" in provider.visit(changed(begin(browser), redirect_uri=f"https://other.test{CALLBACK}"), "alice")


def test_behind_a_proxy_with_tls_the_browser_returns_to_the_proxy(provider, ends):
    settings = {"http.console.allowed.hosts": "console.test", "http.console.allow.plaintext.login": "true"}
    node = with_sso(provider, ends(new_node("sso-proxy", **settings)))
    provider.allow_console("https://console.test")
    browser, proxy = Browser(node), {"Host": "console.test:443", "X-Forwarded-For": "192.0.2.1"}
    response = provider.visit(begin(browser, proxy | {"Origin": "https://console.test"}), "alice")
    assert response.startswith(f"https://console.test{CALLBACK}?")
    assert come_back(browser, response, proxy).headers["Set-Cookie"].endswith("HttpOnly; SameSite=Strict; Secure")


def test_concurrent_requests_share_a_refresh_and_a_removed_user_loses_the_session(provider, node):
    browser = sign_on(provider, node)
    with ThreadPoolExecutor(6) as pool:
        def refreshed_twice():
            assert all(pool.map(lambda _: identity(browser), range(6)))
            return provider.events().count("refresh_token ok") >= 2

        until("the session is refreshed twice", refreshed_twice)
    assert "refresh_token invalid_grant" not in provider.events()
    provider.remove_user("alice")
    until("the session ends", lambda: identity(browser) is None)


def test_a_refresh_repeats_the_scope_if_needed_and_its_absence_is_logged(provider, ends):
    node = ends(new_node("sso-refresh", **{"http.console.oidc.refresh.ms": 1000, "http.console.oidc.scope": "openid profile"}))
    with_sso(provider, node)
    provider.set_refresh("scope")
    browser = sign_on(provider, node)
    until("the session is refreshed", lambda: identity(browser) and "refresh_token ok" in provider.events())
    assert "refresh_token invalid_request" in provider.events() and browser.is_logged_in()
    provider.set_refresh("none")
    sign_on(provider, node)
    until("the node warns", lambda: "issued no refresh token" in node.log.read_text())


def test_a_session_outlives_a_key_rotation_that_the_listener_has_not_seen_yet(provider, node):
    browser = sign_on(provider, node)
    provider.set_new_key("unpublished")
    provider.set_user("alice", ["search"])
    until("a refresh meets the unknown key", lambda: identity(browser) and 'no signing key with kid "two"' in node.log.read_text())
    assert identity(browser) == ["User:alice", "Group:payments"]
    provider.set_new_key("published")
    until("the session has the new token", lambda: identity(browser) == ["User:alice", "Group:search"])


def test_a_refresh_cannot_change_the_user(provider, node):
    browser = sign_on(provider, node)
    provider.forge(access_token={"preferred_username": "carol"})
    until("the session ends", lambda: (shown := identity(browser)) is None or shown[0] != "User:alice")
    assert identity(browser) is None


def test_a_session_pauses_when_its_token_expires_during_an_outage(provider, node):
    provider.set_token_seconds(5)
    browser = sign_on(provider, node)
    provider.set_outage("refuse")
    until("the token expires", lambda: identity(browser) is None)
    assert browser.get("/console/topics", {"Accept": "application/json"}).status == 503
    page = browser.get("/console/login")
    assert "Your session continues" in page.text and 'name="password"' in page.text
    provider.set_token_seconds(3600)
    provider.set_outage(None)
    assert until("the session continues", lambda: identity(browser)) == ["User:alice", "Group:payments"]


@pytest.mark.parametrize("outage", ["refuse", "hang"])
def test_a_provider_that_is_down_from_the_start_locks_out_no_password_user(provider, ends, outage):
    provider.set_outage(outage)
    node = with_sso(provider, ends(new_node(f"sso-{outage}", **{"sasl.login.read.timeout.ms": 600_000})))

    def try_sso(_):
        browser = Browser(node)
        browser.get("/console/login")
        return browser.post("/console/login", method="sso")

    with ThreadPoolExecutor(40) as pool:
        attempts = [pool.submit(try_sso, number) for number in range(40)]
        until("a login has failed", lambda: any(attempt.done() for attempt in attempts))
        assert Browser(node).log_in("carol").status == 303
        Cli("-b", node.users, *PLAINTEXT, "-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=carol", "-X", "sasl.password=carol-secret").run("topics", "list")
        assert outage == "refuse" or not all(attempt.done() for attempt in attempts)
        provider.set_outage("refuse")
    assert all(it.result().status == 502 and 'name="password"' in it.result().text for it in attempts)

    provider.set_outage(None)
    until("the node has the keys", lambda: Browser(node).log_in(method="token", token=provider.app_token()).status == 303)
    until("the provider is discovered", lambda: try_sso(0).status == 200)
    assert identity(sign_on(provider, node)) == ["User:alice", "Group:payments"]


def test_three_settings_suffice_without_oauthbearer_but_not_without_an_authorizer(provider, ends):
    node = ends(new_node("sso-id-token", "PLAIN"))
    provider.enable_console(node)
    node.start()
    assert identity(sign_on(provider, node)) == ["User:id-alice"]

    restart(node, {"sasl.oauthbearer.sub.claim.name": "preferred_username", "sasl.oauthbearer.groups.claim.name": "realm_access.roles"})
    assert identity(sign_on(provider, node)) == ["User:alice", "Group:payments"]

    restart(node, {"authorizer.class.name": None})
    browser = Browser(node)
    assert "configured, but not offered" in browser.get("/console/login").text
    assert browser.post("/console/login", method="sso").status == 401


def test_an_http_listener_with_its_own_audience_inherits_the_groups_claim(provider, ends):
    node = with_sso(provider, ends(new_node("sso-inherited", **{
        "http.security.protocol": "SASL_PLAINTEXT",
        "listener.name.http.sasl.enabled.mechanisms": "OAUTHBEARER",
        "listener.name.http.oauthbearer.sasl.jaas.config": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        "listener.name.http.sasl.oauthbearer.expected.audience": "console",
    })))
    provider.forge(access_token={"aud": "console"})
    browser = Browser(node)
    assert browser.log_in(method="token", token=provider.app_token()).status == 303
    assert identity(browser) == ["User:app", "Group:robots"]
    assert identity(sign_on(provider, node)) == ["User:alice", "Group:payments"]


class Discovery(http.server.BaseHTTPRequestHandler):
    """Serves one document as both the discovery document and the key set."""

    def do_GET(self):
        url = self.server.issuer
        body = json.dumps({"issuer": url, "authorization_endpoint": f"{url}/auth?tenant=1", "token_endpoint": url, "jwks_uri": url, "keys": []})
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


def test_https_to_the_provider_needs_its_ca(ends, tmp_path):
    ca, tls = CertificateAuthority(tmp_path, "ca"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(ca.issue("provider.pem", "provider", "IP:127.0.0.1"))
    with http.server.ThreadingHTTPServer(("127.0.0.1", free_port()), Discovery) as server:
        server.socket, server.issuer = tls.wrap_socket(server.socket, server_side=True), f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        node = ends(new_node("sso-https", "PLAIN", **{
            "http.console.oidc.issuer": server.issuer,
            "http.console.oidc.client.id": "console",
            "http.console.oidc.parameters": "audience=https://kafka.test",
            "http.console.oidc.ssl.truststore.location": CertificateAuthority(tmp_path, "other").certificate,
        }))
        node.start()
        assert Browser(node).log_in(method="sso").status == 502
        rejection(node, "certificate is not trusted")
        restart(node, {"http.console.oidc.ssl.truststore.location": ca.certificate})
        url = begin(Browser(node))
        assert url.startswith(f"{server.issuer}/auth?tenant=1&response_type=code&") and url.endswith("&audience=https%3A%2F%2Fkafka.test")
        server.shutdown()


@pytest.mark.parametrize(("settings", "expected"), [
    ({"http.console.oidc.issuer": "https://localhost"}, "http.console.oidc.client.id"),
    ({"http.console.oidc.issuer": "http://provider.test", "http.console.oidc.client.id": "a"}, "must be an https: URL"),
    ({"http.console.oidc.isuer": "https://localhost"}, "Did you mean http.console.oidc.issuer"),
])
def test_wrong_settings_stop_the_start(ends, settings, expected):
    node = ends(new_node("sso-settings", "PLAIN", **settings))
    node.launch()
    until("the node exits", lambda: not node.alive())
    assert expected in node.tail()


# The command line


def topics(cli):
    return re.findall(r"visible|hidden", cli.run("topics", "list").stdout)


def test_login_keeps_private_tokens_in_the_profile_until_the_logout(provider, node, tmp_path):
    directory = tmp_path / "ottla"
    output = provider.log_in_cli("alice", tmp_path, "-b", node.users, *PLAINTEXT)
    tokens = json.loads((directory / "default.token").read_text())
    assert "Logged in as alice" in output and tokens["access_token"] not in output and "Warning" not in output
    assert {stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()} == {0o600}
    cli = Cli(env={"XDG_CONFIG_HOME": str(tmp_path)})
    assert topics(cli) == ["visible"] and cli.run("topics", "list").stderr == ""
    assert "Use --profile" in cli.run("topics", "list", "--command-config", directory / "default.properties", status=2).stderr
    assert "another issuer" in cli.run("topics", "list", "-X", "oidc.issuer=https://localhost", status=1).stderr

    assert json.loads(cli.run("logout", "--json").stdout) == {"profile": "default", "was_logged_in": True, "revoked": True}
    assert "Run `ottla login`" in cli.run("topics", "list", status=1).stderr
    assert "not logged in" in cli.run("logout").stdout
    (directory / "default.token").write_text(json.dumps(tokens | {"obtained_at": 0, "expires_at": 1}))
    assert "invalid_grant" in cli.run("topics", "list", status=1).stderr


def test_login_extends_a_profile_only_if_it_succeeds(provider, node, tmp_path):
    (tmp_path / "ottla").mkdir()
    profile, text = tmp_path / "ottla" / "prod.properties", f"# Production\nsecurity.protocol=SASL_PLAINTEXT\nbootstrap.servers={node.users}"
    profile.write_text(text)
    assert "access_denied" in provider.log_in_cli("stranger", tmp_path, "--profile", "prod", status=1)
    assert profile.read_text() == text
    provider.forge(access_token={"aud": "billing"})
    assert "has not worked at the cluster" in provider.log_in_cli("alice", tmp_path, "--profile", "prod", status=1)
    provider.forge()
    provider.log_in_cli("alice", tmp_path, "--profile", "prod")
    cli = Cli("--profile", "prod", env={"XDG_CONFIG_HOME": str(tmp_path)})
    assert profile.read_text().startswith(text) and topics(cli) == ["visible"]
    assert "other credentials" in cli.run("login", "-X", "sasl.mechanism=PLAIN", status=2).stderr


def age_tokens(path, expired):
    """Dates the tokens back, so that their refresh is due."""
    now = int(time.time() * 1000)
    path.write_text(json.dumps(json.loads(path.read_text()) | {"obtained_at": now - 10**7, "expires_at": now + (-1 if expired else 10**6)}))


def test_concurrent_commands_refresh_a_rotating_token_once(provider, node, tmp_path):
    provider.log_in_cli("alice", tmp_path, "-b", node.users, *PLAINTEXT)
    cli = Cli(env={"XDG_CONFIG_HOME": str(tmp_path)})
    for rounds in (1, 2, 3):
        age_tokens(tmp_path / "ottla" / "default.token", expired=True)
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(lambda _: topics(cli), range(8))) == [["visible"]] * 8
        assert [it for it in provider.events() if it.startswith("refresh_token")] == ["refresh_token ok"] * rounds


def test_commands_work_during_an_outage_until_the_token_expires(provider, node, tmp_path):
    provider.log_in_cli("alice", tmp_path, "-b", node.users, *PLAINTEXT)
    cli, path = Cli(env={"XDG_CONFIG_HOME": str(tmp_path)}), tmp_path / "ottla" / "default.token"
    provider.set_outage("refuse")
    age_tokens(path, expired=False)
    assert topics(cli) == ["visible"]
    # Another command holds the lock while it waits for the provider.
    with open(path.with_suffix(".lock")) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert topics(cli) == ["visible"]
    age_tokens(path, expired=True)
    assert "Cannot refresh the expired token" in cli.run("topics", "list", status=1).stderr
    assert "has not revoked them" in cli.run("logout", status=1).stderr and not path.exists()


def test_a_consumer_outlives_its_tokens(provider, node, tmp_path):
    admin = Cli("-b", node.bootstrap)
    admin.run("topics", "create", "events")
    provider.set_user("carol")
    provider.set_token_seconds(4)
    provider.log_in_cli("carol", tmp_path, "-b", node.users, *PLAINTEXT)
    command = Cli().command("consume", "events", "--from-beginning", "--max-messages", 1)
    with subprocess.Popen(command, env={"XDG_CONFIG_HOME": str(tmp_path)}, stdout=subprocess.PIPE, text=True) as consumer:
        try:
            until("the token is refreshed twice", lambda: consumer.poll() is not None or provider.events().count("refresh_token ok") >= 2)
            admin.run("produce", "events", stdin="late\n")
            assert consumer.communicate(timeout=60)[0] == "late\n"
        finally:
            consumer.kill()


def test_a_running_command_names_the_provider_that_hangs(provider, node, tmp_path):
    Cli("-b", node.bootstrap).run("topics", "create", "quiet")
    provider.set_user("carol")
    provider.set_token_seconds(4)
    provider.log_in_cli("carol", tmp_path, "-b", node.users, *PLAINTEXT)
    command = Cli().command("consume", "quiet")
    with subprocess.Popen(command, env={"XDG_CONFIG_HOME": str(tmp_path)}, stderr=subprocess.PIPE, text=True) as consumer:
        try:
            until("the token is refreshed twice", lambda: provider.events().count("refresh_token ok") >= 2)
            provider.set_outage("hang")
            assert "Cannot refresh the expired token" in consumer.communicate(timeout=120)[1]
        finally:
            consumer.kill()


# Kafka's clients, and Strimzi's settings


def librdkafka_topics(provider, node):
    client = AdminClient({"bootstrap.servers": node.users, "security.protocol": "SASL_PLAINTEXT", **provider.librdkafka_settings()})
    return sorted(client.list_topics(timeout=60).topics)


def test_librdkafka_logs_in_with_client_credentials(provider, node):
    assert librdkafka_topics(provider, node) == ["visible"]


@pytest.mark.java
def test_java_logs_in_with_client_credentials(provider, node, tmp_path):
    properties = tmp_path / "client.properties"
    properties.write_text("security.protocol=SASL_PLAINTEXT\n" + "".join(f"{key}={value}\n" for key, value in provider.java_settings().items()))
    tools = Tools(f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={provider.token_url}")
    try:
        assert tools.ok("kafka-topics", "--bootstrap-server", node.users, "--command-config", properties, "--list").split() == ["visible"]
    finally:
        tools.close()


def strimzi_node(provider, options):
    return new_node("strimzi", "OAUTHBEARER", **{
        "super.users": "User:ANONYMOUS;User:client-app",
        "principal.builder.class": f"{STRIMZI}.OAuthKafkaPrincipalBuilder",
        "listener.name.users.oauthbearer.sasl.server.callback.handler.class": f"{STRIMZI}.JaasServerOauthValidatorCallbackHandler",
        "listener.name.users.oauthbearer.sasl.jaas.config":
            'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="unused" '
            f'oauth.valid.issuer.uri="{provider.issuer}" oauth.jwks.endpoint.uri="{provider.jwks_url}" oauth.config.id="users" {options};',
    })


def test_a_strimzi_listener_serves_clients_and_the_console(provider, ends):
    node = ends(strimzi_node(provider, 'oauth.check.access.token.type="false" oauth.check.audience="true" oauth.client.id="kafka" '
                                       'oauth.username.claim="email" oauth.fallback.username.claim="preferred_username" '
                                       'oauth.fallback.username.prefix="client-" oauth.groups.claim="$.realm_access.roles"'))
    provider.enable_console(node)
    node.start()
    Cli("-b", node.bootstrap).run("topics", "create", "orders")
    assert librdkafka_topics(provider, node) == ["orders"]
    assert identity(sign_on(provider, node)) == ["User:client-alice", "Group:payments"]


def test_a_strimzi_option_without_an_equivalent_stops_the_start(provider, ends):
    node = ends(strimzi_node(provider, "oauth.custom.claim.check=\"@.tenant == 'a'\""))
    node.launch()
    until("the node exits", lambda: not node.alive())
    assert "oauth.custom.claim.check: this option of Strimzi has no equivalent" in node.tail()
