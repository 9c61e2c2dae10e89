"""Follows docs/guides/teams.md on a secured cluster, with password users and with a person who logs in through a provider."""
import os
import re
import subprocess

import pytest
from confluent_kafka.admin import AdminClient

from rig import places
from rig.broker import free_port
from rig.cluster import Cluster
from rig.console import Console, chromium
from rig.mirroring import AUTHORIZER, Site
from rig.oidc import OidcProvider
from rig.prometheus import enable_http
from rig.runbook import DOCS
from rig.wait import until

pytestmark = [pytest.mark.oidc, pytest.mark.ottla_only("it has neither groups nor policies")]

GUIDE = (DOCS / "guides" / "teams.md").read_text()
[FILE] = re.findall(r"```yaml\n(.*?)```", GUIDE, re.DOTALL)
APPLY, POLICY, AS_CHECKOUT, AS_INDEXER, PEOPLE = re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL)


class Teams(Site):
    """The administrator uses the plaintext listener, whose clients are super users."""

    def __init__(self, directory):
        self.directory, self.provider = directory, OidcProvider(directory)
        self.cluster = Cluster("teams", properties=AUTHORIZER | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
            "listener.name.users.sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
            "http.console.oidc.refresh.ms": 1000,
        })
        super().__init__(self.cluster)
        for node in self.nodes:
            self.users = f"127.0.0.1:{free_port()}"
            for key in ("listeners", "advertised.listeners"):
                node.properties[key] += f",USERS://{self.users}"
            enable_http(node)
            self.provider.enable_listener(node, "USERS")
            self.provider.enable_console(node)

    def shell(self, script, user=None, status=0):
        options = f"-b {self.bootstrap}"
        if user:
            login = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-512", f"sasl.username={user}", f"sasl.password={user}-secret"]
            options = f"-b {self.users} -X " + " -X ".join(login)
        environment = {"PATH": os.environ["PATH"], "CHECKOUT_PASSWORD": "checkout-secret", "INDEXER_PASSWORD": "indexer-secret"}
        done = subprocess.run(["bash", "-ec", f'ottla() {{ {places.OTTLA} "$@" {options}; }}\n{script}'], cwd=self.directory, env=environment,
                              capture_output=True, text=True, timeout=180, check=False)
        assert status in (None, done.returncode), done
        return done.stdout + done.stderr


@pytest.fixture(scope="module")
def teams(tmp_path_factory):
    made = Teams(tmp_path_factory.mktemp("teams"))
    try:
        made.cluster.start()
        (made.directory / "teams.yaml").write_text(FILE)
        made.shell(APPLY)
        until("every controller has registered, and the policy is set", lambda: "must be upgraded" not in made.shell(POLICY, status=None))
        made.shell(POLICY)
        made.shell(AS_CHECKOUT, "checkout")
        made.shell("ottla topics create payments.cards", "checkout")
        made.shell("ottla topics create search.terms", "indexer")
        yield made
    finally:
        made.cluster.end(keep=False)
        made.provider.end()


def test_each_team_has_its_prefix_within_the_policy(teams):
    output = teams.shell(AS_INDEXER, "indexer")
    assert all(it in output for it in ("search.terms", "payments.receipts", "paid")) and "payments.cards" not in output
    for attempt, error in [("topics create payments.stolen", "TOPIC_AUTHORIZATION_FAILED"),
                           ("consume search.terms --group other --max-messages 1", "GROUP_AUTHORIZATION_FAILED"),
                           ("topics create search.wide --partitions 64", "topic.policy.max.partitions allows at most 50")]:
        assert error in teams.shell(f"ottla {attempt}", "indexer", status=1)
    (teams.directory / "search.yaml").write_text("scope: {topics: [search.*]}\ntopics: [{name: search.terms}, {name: search.clicks}]\n")
    assert "search.clicks" in teams.shell("ottla apply search.yaml --prune", "indexer")
    exported = teams.shell("ottla export > own.yaml", "indexer")
    assert "payments.receipts is left out" in exported and "payments" not in (teams.directory / "own.yaml").read_text()
    assert "--member-of" in teams.run("explain access User:dan Read topic:payments.cards", status=3)
    assert "104857600" in teams.run("quotas list --json")
    assert "as a member of Group:search" in teams.shell(PEOPLE)


@pytest.mark.browser
def test_a_person_sees_the_topics_of_their_team_until_they_leave_it(teams):
    teams.provider.set_user("bea", ["payments"])
    with chromium() as browser:
        console = Console(browser, teams.nodes[0])
        page = teams.provider.log_in_to_console(console, "bea", "/topics")
        assert "payments.cards" in page and "search.terms" not in page
        teams.provider.set_user("bea", ["search"])
        console.reload_until("the topics are those of the new team", lambda text: "search.terms" in text and "payments.cards" not in text)
        console.close()


def test_the_command_line_and_an_application_get_their_groups_from_the_provider(teams, tmp_path):
    teams.provider.set_user("cy", ["search"])
    teams.provider.log_in_cli("cy", tmp_path, "-b", teams.users, "-X", "security.protocol=SASL_PLAINTEXT")
    listed = subprocess.run([places.OTTLA, "topics", "list"], env={"XDG_CONFIG_HOME": str(tmp_path)}, capture_output=True, text=True, check=True)
    assert "search.terms" in listed.stdout and "payments.cards" not in listed.stdout
    teams.provider.set_user("app", ["payments"])
    admin = AdminClient({"bootstrap.servers": teams.users, "security.protocol": "SASL_PLAINTEXT", **teams.provider.librdkafka_settings()})
    assert sorted(admin.list_topics(timeout=60).topics) == ["payments.cards", "payments.receipts"]
