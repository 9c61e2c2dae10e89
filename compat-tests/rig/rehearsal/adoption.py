"""The stages in which the secured cluster gains applications: those of other teams, a queue and an HTTP producer. They run until the end."""
import re
import urllib.parse

from . import work_queue
from .access import FORMER_MEMBER, MEMBER, OUTSIDER, USERS, MemberProducer, join_and_leave
from .growth import create_topic
from .http_producer import HttpProducer
from .machines import Operator
from .manual import Section
from .team import Team
from .workloads import ACKS_ALL, PARTITIONS, NumberProducer


def apply_teams(team: Team, operator: Operator) -> None:
    """Creates the users, their groups and the groups' ACLs."""
    guide = Section("guides/teams", "1. Describe the teams")
    (operator.home / "teams.yaml").write_text(guide.block("userGroups:"))
    for user in (MEMBER, OUTSIDER):
        (operator.home / f"{user}.password").write_text(team.rng.randbytes(16).hex())
    passwords = " ".join(f"{user.upper()}_PASSWORD=$(cat {user}.password)" for user in (MEMBER, OUTSIDER))
    operator.run(f"{passwords} {guide.line('ottla apply')}")
    team.create_user(operator, FORMER_MEMBER)
    for user in USERS:
        team.write_profile(operator, user)


def add_teams(team: Team) -> None:
    """The guide's topic policy is left out, because it would reject the names of the shop's topics."""
    guide, operator, producer = Section("guides/teams", "3. Work as a team"), team.operator, MemberProducer(team.rng)
    apply_teams(team, operator)
    operator.run(guide.block("topics create"), user=MEMBER)
    seen = operator.run(guide.block("topics list"), user=OUTSIDER)
    assert "paid" in seen and "shop-" not in seen, seen
    join_and_leave(operator)
    operator.run(guide.line("topics create", {"payments.receipts": producer.topic, "6": PARTITIONS}), user=MEMBER)
    team.member = producer
    team.add_producer(producer)


def add_a_queue(team: Team) -> None:
    values = {"jobs": work_queue.TOPIC, "workers": work_queue.GROUP, "--partitions 3": f"--partitions {PARTITIONS}"}
    # The jobs come from a producer that keeps running, and not from the block's last line.
    commands, _ = Section("guides/queues", "Create the queue").block("topics create", values).split("printf")
    team.operator.run(commands)
    producer = NumberProducer(work_queue.TOPIC, ACKS_ALL, team.rng)
    team.add_producer(producer)
    # The group must also get the jobs that are older than its first worker.
    producer.until_progress()
    worker = work_queue.QueueWorker(dict(re.findall(r"(\S+)=(\S+)", commands)), lambda arguments: team.operator.query(arguments), team.rng)
    team.apps.workers.append(worker)
    worker.start(team.connection())
    worker.until_progress()
    team.operator.run(Section("guides/queues", "Watch it").block("groups describe", {"workers": work_queue.GROUP}))


def rest_settings() -> dict[str, str]:
    return Section("guides/http", "Secure it").settings("rest.listener=")


def add_http(team: Team) -> None:
    topic = "shop-webhooks"
    team.roll_out(rest_settings())
    create_topic(team, topic)
    url = urllib.parse.urlsplit(next(it for it in Section("guides/http", "Secure it").line("curl").split() if it.startswith("https://")))
    assert url.port
    team.add_producer(HttpProducer(topic, url.port, url.path.replace("orders", topic), team.rng))
