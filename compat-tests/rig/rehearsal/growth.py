"""The planned stages that take one open node to five secured ones."""
from pathlib import Path

from .. import places
from ..messages import Message
from ..network import CLIENTS
from ..remote_storage import ACCESS_KEY, SECRET_KEY, Minio
from ..wait import until
from .machines import Node, Operator
from .manual import Section
from .team import Team, cluster_guide
from .workloads import PARTITIONS

ZONES = ["zone-a", "zone-b", "zone-c"]
# The only settings that are not from the manual. They make a node do in seconds what it would do within minutes.
FASTER_RETENTION = {"log.initial.task.delay.ms": 1000, "log.retention.check.interval.ms": 2000}
FASTER_UPLOADS = {"remote.log.manager.task.interval.ms": 2000}
# A new broker is fenced until it has caught up.
STARTING = {"BROKERS_DOWN"}
RESTARTS = ["Restart 1: open the secure listeners", "Restart 2: move the traffic between nodes",
            "Restart 3: close the plaintext listeners and enable the authorizer", "Restart 4: enforce the ACLs"]


def create_topic(team: Team, topic: str) -> None:
    team.operator.run(Section("guides/schema-registry", "First use").line("topics create", {"orders": topic}) + f" --partitions {PARTITIONS}")


def three_node_file() -> dict[str, str]:
    return cluster_guide("Three nodes").settings("process.roles")


def partitions(team: Team) -> list[Message]:
    """The partitions of all topics, the internal ones too."""
    names = [it["name"] for it in team.operator.query("topics list --internal")["topics"]]
    assert {"__consumer_offsets", "__transaction_state", "_schemas"} <= set(names), names
    return [it for topic in team.operator.query(f"topics describe {' '.join(names)}")["topics"] for it in topic["partitions"]]


def one_node(team: Team) -> None:
    node = team.new_node(1, 1)
    team.operator.nodes.append(node)
    team.added_settings |= Section("guides/schema-registry", "First use").settings("schema.registry.listener=", {"HOST:PORT": "0.0.0.0:8081"})
    team.added_settings |= FASTER_RETENTION
    node.configure(three_node_file() | cluster_guide("From one node to three").settings("offsets.topic") | team.added_settings)
    team.start(node)
    for topic in [*(it.topic for it in team.apps.producers), team.apps.streams.output]:
        create_topic(team, topic)
    team.health.start()
    for client in team.apps.all:
        client.start(team.connection())


def upgrade(team: Team) -> None:
    team.rolling_restart(lambda _: team.operator.install(places.OTTLA))
    [node] = team.operator.nodes
    assert Path(f"/proc/{node.process.pid}/exe").resolve() == places.OTTLA.resolve()
    team.operator.confirm(Section("guides/upgrading", "Upgrading").line("features upgrade"))


def grow_to_three(team: Team) -> None:
    guide, operator = cluster_guide("From one node to three"), team.operator
    joining = {"controller.quorum.voters": None} | guide.settings("controller.quorum.bootstrap.servers=")

    def final_file(node: Node) -> None:
        node.properties.clear()
        node.configure(three_node_file() | team.added_settings)

    with team.health.expecting(guide.codes()):
        team.rolling_restart(lambda node: node.configure(joining))
        for node in team.shuffled([team.new_node(it, it) for it in (2, 3)]):
            final_file(node)
            node.configure(joining)
            with team.health.expecting(STARTING):
                operator.launch(node, guide.line("ottla start", team.cluster_id()))
                operator.repeat(guide.line("controllers add"), node)
                node.until_ready()
            operator.nodes.append(node)
        operator.nodes.sort(key=lambda it: it.number)
        team.health.until_named("TOPICS_AT_RISK")
        operator.confirm(guide.block("topics alter"))
        assert {it["leader"] for it in partitions(team)} == {1, 2, 3}
        # The clients know only the first node so far.
        team.apps.restart(team.connection())
        team.rolling_restart(final_file)
    assert all(sorted(it["isr"]) == [1, 2, 3] for it in partitions(team))
    assert sorted(it["id"] for it in operator.query("cluster describe")["controllers"]) == [1, 2, 3]


def create_ca(operator: Operator) -> None:
    operator.run(Section("security", "1. Create the certificates").block("-out ca.pem"))


def issue_certificate(operator: Operator, node: Node) -> None:
    values = {"1 2 3": node.number, "DNS:localhost": f"DNS:localhost,IP:{node.host}"}
    operator.run(Section("security", "1. Create the certificates").block("node-$n.csr", values))


def install_store(operator: Operator, node: Node, file: str, store: str) -> None:
    operator.run(Section("reference/tls", "Replacing certificates").line("mv ", {"FILE": operator.home / file, "STORE": store}), node)


def install_certificate(operator: Operator, node: Node) -> None:
    issue_certificate(operator, node)
    install_store(operator, node, f"node-{node.number}.pem", f"node-{node.number}.pem")
    install_store(operator, node, "ca.pem", "ca.pem")


def log_in_as_admin(team: Team) -> None:
    operator = team.operator
    team.write_profile(operator, "admin")
    (operator.home / "admin.netrc").write_text(f"default login admin password {(operator.home / 'admin.password').read_text()}")
    operator.curl_options = Section("security", RESTARTS[0]).line("curl", {it: operator.home / it for it in ("ca.pem", "admin.netrc")})


def secure(team: Team) -> None:
    operator = team.operator
    settings = [Section("security", title).settings("=") for title in RESTARTS]
    create_ca(operator)
    for node in operator.nodes:
        install_certificate(operator, node)
    team.roll_out(settings[0])
    for user in ("admin", "shop"):
        team.create_user(operator, user)
    with team.health.lock:
        log_in_as_admin(team)
        operator.port = 9094
        team.write_client_settings(operator, "shop")
    team.apps.restart(team.connection())
    team.apps.until_progress()
    team.roll_out(settings[1])
    team.roll_out(settings[2])
    team.grant_application("shop")
    team.roll_out(settings[3])
    assert not any(node.accepts() for node in operator.nodes), "a plaintext listener is open"
    visible = operator.run("ottla topics list --internal", user="shop")
    assert "shop-orders" in visible and "_schemas" not in visible, visible


def add_tiering_and_backup(team: Team) -> None:
    guide, stores, operator = Section("guides/tiered-storage", "Turn it on"), Section("guides/tiered-storage", "Stores"), team.operator
    minio = team.ends(Minio("rehearsal", team.network.address(CLIENTS)))
    for bucket in ("my-bucket", "backups"):
        minio.create_bucket(bucket)
    access = {stores.line("storage.endpoint"): minio.endpoint, stores.line("storage.access.key"): ACCESS_KEY, stores.line("storage.secret"): SECRET_KEY}
    operator.store_variables = {"AWS_ENDPOINT": minio.endpoint, "AWS_ALLOW_HTTP": "true", "AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
    team.roll_out(guide.settings("remote.storage.url=") | access | FASTER_UPLOADS)
    tiered = [team.apps.clicks.topic, team.apps.orders.topic]
    for topic in tiered:
        operator.run(guide.line("configs set", {"orders": topic, "3600000": team.rng.randrange(10_000, 20_000)}))
    team.create_user(operator, "backup")
    team.write_profile(operator, "backup")
    operator.run(Section("guides/backup", "Rights").block("acls add"))
    team.start_backup()
    first_segments = [node.data / f"{topic}-{it}/{0:020}.log" for node in operator.nodes for topic in tiered for it in range(PARTITIONS)]
    until("the first records are only in the remote tier", lambda: not any(it.exists() for it in first_segments), 120)
    team.until_backed_up()
    operator.run(Section("guides/backup", "Back up").line("backup verify"), user="backup")


def grow_to_five(team: Team) -> None:
    guide, balancing, operator = cluster_guide("Adding and removing brokers"), cluster_guide("Continuous balancing"), team.operator
    zones = dict(zip(range(1, 6), ZONES + team.rng.sample(ZONES, 2), strict=True))
    team.add_super_users(4, 5)
    team.added_settings |= Section("guides/production", "Settings that matter").settings("auto.create.topics.enable=")

    def configure(node: Node) -> None:
        node.configure(team.added_settings | balancing.settings("broker.rack=", {"ZONE": zones[node.number]}))

    with team.health.expecting(balancing.codes()):
        team.rolling_restart(configure)
    for node in team.shuffled([team.new_node(it, it) for it in (4, 5)]):
        install_certificate(operator, node)
        node.configure(guide.settings("process.roles"))
        configure(node)
        node.keep_listeners(controller=False)
        with team.health.expecting(STARTING):
            operator.launch(node, guide.line("ottla start", team.cluster_id()))
            node.until_ready()
        operator.nodes.append(node)
    operator.confirm(guide.line("ottla cluster balance"))
    operator.run(balancing.line("configs set"))
    placed = partitions(team)
    assert all(sorted(zones[it] for it in partition["replicas"]) == ZONES for partition in placed), placed
    assert {it["leader"] for it in placed} == set(zones)


def rotate(team: Team) -> None:
    """Replaces the CA, every certificate, and the passwords of the shop, the backup and the administrator."""
    tls, sasl, operator = Section("reference/tls", "Replacing certificates"), Section("reference/sasl", "Replacing a password"), team.operator
    home, reloaded = operator.home, tls.line("Reloaded")

    def replace_everywhere(file: str, store: str) -> None:
        for node in team.shuffled():
            reloads = node.since_start().count(reloaded)
            install_store(operator, node, file.format(node.number), store.format(node.number))
            # The HTTP listener, the registry and the REST API have stores too.
            listeners = len(node.properties["listeners"].split(",")) + sum(key.endswith(".listener") for key in node.properties)
            until(f"{node.name} reloads its stores", lambda node=node, count=reloads + listeners: node.since_start().count(reloaded) >= count)

    # The clients' trust store is ca.pem, so the new CA is created in another directory.
    authority = Operator(home / "new-ca", places.OTTLA)
    create_ca(authority)
    operator.run(tls.line("cat ", {"old-ca.pem": "ca.pem", "ca.pem": authority.home / "ca.pem"}))
    replace_everywhere("both.pem", "ca.pem")
    operator.run(tls.line("mv ", {"FILE": "both.pem", "STORE": "ca.pem"}))

    (home / "shop-2.password").write_text(team.rng.randbytes(16).hex())
    operator.run(sasl.line("users set"))
    team.grant_application("shop-2")
    team.write_client_settings(operator, "shop-2")
    team.apps.restart(team.connection())
    operator.confirm(sasl.line("users delete"))
    # The commands and the backup can stop for a moment, so their passwords change in place.
    team.stop_backup()
    with team.health.lock:
        team.create_user(operator, "backup")
        team.write_profile(operator, "backup")
        team.create_user(operator, "admin")
        log_in_as_admin(team)
    team.start_backup()

    for node in operator.nodes:
        issue_certificate(authority, node)
    replace_everywhere("new-ca/node-{}.pem", "node-{}.pem")
    replace_everywhere("new-ca/ca.pem", "ca.pem")
    for file in ("ca.pem", "ca.key"):
        operator.run(tls.line("mv ", {"FILE": f"new-ca/{file}", "STORE": file}))
    assert "shop" not in operator.run("ottla users list").split()
