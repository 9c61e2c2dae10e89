"""The stages that stretch the cluster over two sites and a witness, and then lose the first site."""
import collections

from .failures import without_rack
from .growth import STARTING, install_certificate, partitions, three_node_file
from .machines import Node
from .manual import Section
from .team import Team, cluster_guide

FIRST_SITE, SECOND_SITE = "site-a", "site-b"
# The ids 4 and 5 have been decommissioned.
CONTROLLER, BROKER, WITNESS = 6, 7, 8


def data_centres(title: str) -> Section:
    return Section("guides/data-centres", title)


def quorum_settings(controllers: list[Node]) -> dict[str, object]:
    """The controllers' list replaces that of the static quorum."""
    listeners = [it for node in controllers for it in node.properties["listeners"].split(",") if it.startswith("CONTROLLER")]
    return {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": ",".join(it.partition("://")[2] for it in listeners)}


def add_node(team: Team, number: int) -> None:
    operator, node = team.operator, team.new_node(number, number)
    install_certificate(operator, node)
    node.configure(three_node_file() | team.added_settings | quorum_settings([it for it in operator.nodes if it.is_controller]))
    if number == WITNESS:
        node.configure(data_centres("Two sites and a witness").settings("process.roles="))
        node.configure(dict.fromkeys(["advertised.listeners", "schema.registry.listener", "rest.listener"]))
        node.keep_listeners(controller=True)
    else:
        node.configure({"broker.rack": SECOND_SITE})
    if number == BROKER:
        drop_controller_role(node)
    with team.health.expecting(STARTING):
        operator.launch(node, cluster_guide("Adding and removing brokers").line("ottla start", team.cluster_id()))
        if node.is_controller:
            operator.repeat(cluster_guide("From one node to three").line("controllers add"), node)
        node.until_ready()
    operator.nodes.append(node)


def drop_controller_role(node: Node) -> None:
    node.configure(cluster_guide("Controllers").settings("process.roles="))
    node.keep_listeners(controller=False)


def keep_one_controller(team: Team, site: list[Node]) -> None:
    operator, (kept, *removed) = team.operator, team.shuffled(site)
    voters = [it for it in operator.nodes if it.is_controller and it not in removed]
    for node in operator.nodes:
        node.configure(quorum_settings(voters))
    for node in removed:
        operator.confirm(cluster_guide("Controllers").line("controllers remove", {"N": node.number}))
        team.rolling_restart(drop_controller_role, [node])
    assert sorted(it["id"] for it in operator.query("cluster describe")["controllers"]) == [kept.number, CONTROLLER, WITNESS]


def assert_in_both_sites(team: Team) -> None:
    racks = {node.number: node.properties["broker.rack"] for node in team.operator.brokers}
    uneven = [it for it in partitions(team) if collections.Counter(racks[n] for n in it["isr"]) != {FIRST_SITE: 2, SECOND_SITE: 2}]
    assert not uneven, uneven[:5]


def add_a_site(team: Team) -> None:
    """The cluster's three nodes become the first site."""
    guide, layout, operator = data_centres("Converting a running cluster"), data_centres("Two sites and a witness"), team.operator
    first_site = operator.nodes.copy()
    team.add_super_users(CONTROLLER, BROKER, WITNESS)
    with team.health.expecting(guide.codes() - {"NO_WITNESS"}):
        team.rolling_restart(lambda node: node.configure({"broker.rack": FIRST_SITE, "super.users": team.added_settings["super.users"]}))
        for number in team.rng.sample([CONTROLLER, BROKER, WITNESS], 3):
            add_node(team, number)
        keep_one_controller(team, first_site)
        operator.confirm(guide.line("topics alter"))
        operator.confirm(guide.line("cluster balance"))
    operator.run(guide.block("min.insync.racks=2"))
    if guide.line("__share_group_state") in operator.run("ottla topics list --internal").split():
        operator.run(guide.line("--topic __transaction_state", {"__transaction_state": "__share_group_state"}))
    team.roll_out(layout.settings("min.insync.racks=") | layout.settings("rlmm."))
    operator.run(layout.line("leader.rack"))
    operator.confirm(guide.line("cluster balance"))
    operator.repeat(guide.line("cluster health"))
    assert_in_both_sites(team)
    # The clients get bootstrap servers in both sites.
    team.apps.restart(team.connection())
    team.stop_backup()
    team.start_backup()


def lose_a_site(team: Team) -> None:
    """The site that is lost has every leader."""
    operator = team.operator
    first_site = {node.number for node in operator.brokers if node.properties["broker.rack"] == FIRST_SITE}
    assert {it["leader"] for it in partitions(team)} <= first_site
    with without_rack(team, FIRST_SITE, data_centres("Two sites and a witness").codes() - {"TOPICS_AT_RISK"}):
        team.health.until_named("RACK_OUT_OF_SERVICE", FIRST_SITE)
        team.check()
    assert_in_both_sites(team)
    operator.confirm(Section("runbooks/rack-out-of-service", "Steps").line("cluster balance"))
    assert {it["leader"] for it in partitions(team)} <= first_site
