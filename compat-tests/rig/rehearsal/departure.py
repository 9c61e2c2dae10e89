"""The stages that shrink the cluster and then leave it."""
import json
import re

from .. import places
from ..messages import Message
from ..wait import until
from .access import join_and_leave
from .adoption import apply_teams, rest_settings
from .growth import create_ca, issue_certificate, partitions
from .health import HealthWatch
from .machines import Operator
from .manual import Section, parse_properties
from .team import Team, cluster_guide
from .work_queue import GROUP


def shrink(team: Team) -> None:
    operator = team.operator
    operator.confirm(cluster_guide("Adding and removing brokers").line("decommission 4 5"))
    with team.health.lock:
        leaving, operator.nodes = operator.nodes[3:], operator.nodes[:3]
    for node in leaving:
        assert node.stop(60)[0] == 0, node.tail()
    assert all(sorted(it["isr"]) == [1, 2, 3] for it in partitions(team))
    assert [it["id"] for it in operator.query("cluster describe")["brokers"]] == [1, 2, 3]


def new_cluster(team: Team) -> Operator:
    """Follows the security guide, with a machine for each node."""
    operator = Operator(team.scratch / "second", places.OTTLA)
    operator.nodes = [team.new_node(it, 8 + it) for it in (1, 2, 3)]
    create_ca(operator)
    operator.run(Section("security", "2. Configure the nodes").block("cat >", {"$((9091 + n))": 9092}))
    for node in operator.nodes:
        issue_certificate(operator, node)
        text = re.sub(r"(\d)@localhost", r"\1@node-\1", (operator.home / f"node-{node.number}.properties").read_text()).replace("localhost", node.host)
        node.configure(parse_properties(text) | {"log.dirs": node.data} | Section("guides/schema-registry", "Security").settings("schema.registry"))
        node.configure(rest_settings())
    guide = Section("security", "3. Create the first user and start the nodes")
    # The test starts the nodes itself, so that none outlives it.
    formatting = guide.block("ottla format", {"--config node-$n.properties": "--config ${files[n]}"}).split("  ottla start")[0]
    operator.run(f"files=(- {' '.join(str(node.config) for node in operator.nodes)})\n{formatting}done")
    for node in operator.nodes:
        operator.launch(node, guide.line("ottla start", {"node-$n.properties": node.config}).partition(" > ")[0])
    for node in operator.nodes:
        node.until_ready()
    team.write_profile(operator, "admin")
    operator.application = team.operator.application
    return operator


def move_clients(team: Team, new: Operator) -> None:
    old, apps = team.operator, team.apps
    copy = Section("guides/migrating", "Copy")

    def describe() -> Message:
        [mirror] = json.loads(new.run(copy.line("mirror describe") + " --json"))["mirrors"]
        return mirror

    def has_caught_up() -> bool:
        mirror = describe()
        return mirror["lag_records"] in range(100) and apps.streams.name in [it["group"] for it in mirror["groups"]]

    team.create_user(old, "mirror")
    for resource in ("--topic", "--group", "--cluster"):
        old.run(copy.line(f"User:mirror {resource}"))
    new.run(copy.line("mirror create", {"kafka-1:9092": old.bootstrap, "kafka.properties": team.write_profile(old, "mirror")}) + " --acls")
    team.create_user(new, old.application)
    team.write_client_settings(new, old.application)
    if team.member:
        apply_teams(team, new)
    until("the lag is near zero and the group is listed", has_caught_up, 120)
    new.run(copy.line("mirror verify") + " --acls")

    new.run(Section("guides/migrating", "Move the clients").line("mirror forward"))
    for producer in team.rng.sample(apps.producers, len(apps.producers)):
        producer.stop()
        producer.start(team.connection(new))
        producer.until_progress()
    # The copy of a dead-letter topic takes no letters before the promotion (docs/reference/mirroring.md).
    with team.health.expecting({"DEAD_LETTERS_UNWRITABLE"}):
        for worker in apps.workers:
            worker.stop()
            until("the source has no workers", lambda: [it["source_members"] for it in describe()["groups"] if it["group"] == GROUP] == [0], every=0.25)
            worker.start(team.connection(new))
        apps.until_progress()
        for client in (apps.streams, apps.schemas):
            client.stop()
        new.run(Section("guides/migrating", "Promote").line("mirror promote"))
    new.run(Section("guides/schema-registry", "Move from another registry").line("configs set"))
    for client in (apps.streams, apps.schemas):
        client.start(team.connection(new))


def move(team: Team) -> None:
    """Health is watched in both clusters."""
    old, old_health, new = team.operator, team.health, new_cluster(team)
    team.health = HealthWatch(new, old_health.false_alarms)
    team.health.stage = "move, in the new cluster"
    team.health.start()
    try:
        move_clients(team, new)
        team.stop_backup()
    finally:
        old_health.stop()
    team.operator = new
    new.run(Section("guides/migrating", "Promote").line("mirror delete"))
    for node in old.nodes:
        node.kill()
    if team.member:
        join_and_leave(new)
