"""npm's `oidc-provider` on loopback, and the steps with which a user logs in through it.

Its clients are `console` (code flow), `cli` (device flow) and `app` (client credentials). A token has the user's name in
`preferred_username`, and the groups in `realm_access.roles`. The provider is on `localhost` and the nodes are on `127.0.0.1`, so a browser
treats them as two sites.
"""
import base64
import html
import http.cookiejar
import json
import os
import re
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Literal

from . import places
from .broker import Broker, free_port
from .console import Console
from .logins import JAVA_SECURITY
from .process import DIES_WITH_US
from .wait import until

SCRIPT = places.PACKAGE / "compat-tests" / "oidc" / "provider.js"
AUDIENCE, CONSOLE_SECRET, APP_SECRET = "kafka", "console secret:+%", "app-secret"


class OidcProvider:
    def __init__(self, directory: Path) -> None:
        port = free_port()
        self.issuer, self.log = f"http://localhost:{port}", directory / "oidc.log"
        self.jwks_url, self.token_url = f"{self.issuer}/jwks", f"{self.issuer}/token"
        self.users: dict[str, object] = {}
        self.redirect_uris: list[str] = []
        environment = {"PATH": os.environ["PATH"], "NODE_PATH": str(places.OIDC_MODULES)}
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen([*DIES_WITH_US, "node", str(SCRIPT), str(port)], env=environment, stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=log, text=True)
        self._change()

    def _change(self, **state: object) -> list[str]:
        assert self.process.stdin and self.process.stdout
        print(json.dumps(state), file=self.process.stdin, flush=True)
        for line in self.process.stdout:
            if line.startswith("state "):
                return list(json.loads(line.removeprefix("state ")))
        raise AssertionError(f"the provider has exited:\n{self.log.read_text()}")

    def end(self) -> None:
        self.process.kill()
        self.process.communicate()

    def set_user(self, user: str, groups: Iterable[str] = ()) -> None:
        """Adds a user, or changes the groups of the tokens that are issued from now on. The user `app` is the application."""
        self.users[user] = list(groups)
        self._change(users=self.users)

    def remove_user(self, user: str) -> None:
        del self.users[user]
        self._change(users=self.users)

    def set_token_seconds(self, seconds: int) -> None:
        self._change(tokenSeconds=seconds)

    def forge(self, **tokens: dict[str, object]) -> None:
        """Replaces claims of the `id_token` or the `access_token`, with a valid signature. Without arguments it stops doing so."""
        self._change(forged=tokens)

    def set_outage(self, outage: Literal["refuse", "hang"] | None) -> None:
        self._change(outage=outage)

    def set_refresh(self, rule: Literal["scope", "none"]) -> None:
        self._change(refresh=rule)

    def set_new_key(self, state: Literal["unpublished", "published"]) -> None:
        self._change(newKey=state)

    def events(self) -> list[str]:
        """The grant type and the outcome of each token request so far, such as `refresh_token ok`, and each `revocation 200`."""
        return self._change()

    def reset(self) -> None:
        """Undoes everything but users and consoles."""
        self._change(tokenSeconds=3600, forged={}, outage=None, refresh=None, newKey=None, events=[])

    # Settings

    def allow_console(self, origin: str) -> None:
        self.redirect_uris.append(f"{origin}/console/login/callback")
        self._change(redirectUris=self.redirect_uris)

    def enable_console(self, node: Broker) -> None:
        """Gives a node with an HTTP listener the three settings of single sign-on."""
        self.allow_console(f"http://{node.properties['http.listener']}")
        node.properties |= {"http.console.oidc.issuer": self.issuer, "http.console.oidc.client.id": "console",
                            "http.console.oidc.client.secret": CONSOLE_SECRET}
        node.write_config()

    def enable_listener(self, node: Broker, listener: str) -> None:
        """Has a SASL listener, whose mechanisms include OAUTHBEARER, accept the provider's tokens with their groups."""
        prefix = f"listener.name.{listener.lower()}.oauthbearer"
        node.properties |= {
            f"{prefix}.sasl.jaas.config": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
            f"{prefix}.sasl.oauthbearer.sub.claim.name": "preferred_username",
            f"{prefix}.sasl.oauthbearer.groups.claim.name": "realm_access.roles",
            "sasl.oauthbearer.jwks.endpoint.url": self.jwks_url,
            "sasl.oauthbearer.expected.issuer": self.issuer,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
        }
        node.inside = ["env", f"KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self.jwks_url}", *node.inside]
        node.write_config()

    def librdkafka_settings(self) -> dict[str, str]:
        """The login of the application `app`."""
        return {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.client.id": "app",
                "sasl.oauthbearer.client.secret": APP_SECRET, "sasl.oauthbearer.token.endpoint.url": self.token_url}

    def java_settings(self) -> dict[str, str]:
        """The login of the application `app`. The JVM needs `token_url` on its allow-list."""
        return {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": self.token_url,
                "sasl.jaas.config": f'{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginModule required clientId="app" clientSecret="{APP_SECRET}";',
                "sasl.login.callback.handler.class": f"{JAVA_SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler"}

    # Logins

    def app_token(self) -> str:
        header = "Basic " + base64.b64encode(f"app:{APP_SECRET}".encode()).decode()
        request = urllib.request.Request(self.token_url, b"grant_type=client_credentials", {"Authorization": header})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return str(json.load(response)["access_token"])

    def log_in_to_console(self, console: Console, user: str, path: str = "") -> str:
        """Opens `path` in Chromium, and logs in as `user`. Returns the text of the page at which the browser arrives."""
        console.other_sites.append(self.issuer)
        console.open(path)
        console.page.click("text=Log in with single sign-on")
        console.page.fill("form:not([action]) input[name=user]", user)
        console.page.click("text=Continue")
        console.page.wait_for_selector(".account, .notice")
        return console.text()

    def log_out_of_console(self, console: Console) -> str:
        """Logs out of the console and the provider. Returns the text of the login page."""
        console.page.click(".account >> text=Log out")
        console.page.click("button[name=logout]")
        console.page.wait_for_url(f"{console.base}/login?logged_out")
        return console.text()

    def visit(self, url: str, user: str) -> str:
        """Submits the provider's forms as `user`, without a browser. Returns the URL that leads away, or else the last page."""
        class StayAtProvider(urllib.request.HTTPRedirectHandler):
            def redirect_request(_, *arguments: Any) -> Any:
                return super().redirect_request(*arguments) if arguments[-1].startswith(f"{self.issuer}/") else None

        agent = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()),
                                            StayAtProvider)
        body = None
        for _ in range(10):
            assert url.startswith(f"{self.issuer}/"), url
            try:
                response = agent.open(url, body, timeout=60)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                page = response.read().decode()
            if "Location" in response.headers or not (form := re.search(r"<form([^>]*)>", page)):
                return str(response.headers.get("Location", page))
            action = re.search(r'action="([^"]*)"', form[1])
            fields = dict(re.findall(r'name="([^"]+)" value="([^"]*)"', page)) | {"user": user}
            url, body = urllib.parse.urljoin(response.url, html.unescape(action[1]) if action else ""), urllib.parse.urlencode(fields).encode()
        raise AssertionError(f"the provider's forms do not end: {page}")

    def log_in_cli(self, user: str, home: Path, *arguments: object, status: int = 0) -> str:
        """Completes `ottla login` as `user`, and returns its output. Later commands find the profile with `XDG_CONFIG_HOME=home`."""
        command = [str(places.OTTLA), "login", "--issuer", self.issuer, "--client-id", "cli", *map(str, arguments)]
        environment = {"PATH": os.environ["PATH"], "XDG_CONFIG_HOME": str(home)}
        with tempfile.NamedTemporaryFile() as log, subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
            output = Path(log.name)
            try:
                until("the command prints a URL", lambda: process.poll() is not None or "user_code=" in output.read_text())
                url = re.search(r"(http\S+user_code=\S+)\n", output.read_text())
                assert url, output.read_text()
                self.visit(url[1], user)
                assert process.wait(90) == status, output.read_text()
            finally:
                process.kill()
            return output.read_text()


def claimed_groups(console: Console) -> list[str]:
    """The groups that the current page shows for its user, in the form `Group:name`."""
    return list(console.page.eval_on_selector_all(".claimed li", "items => items.map(it => it.textContent)"))
