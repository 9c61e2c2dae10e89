"""The runbooks for controllers. A node that starts without a quorum serves no clients, so broker 4 keeps running and provides the views."""
import json
import re
import shlex
import shutil
from functools import partial

from rig import faults, places
from rig.broker import CLUSTER_ID, READY, Broker, free_port
from rig.diagnosis import until_shown
from rig.faults import METADATA_LOG
from rig.prometheus import node_get
from rig.runbook import TOPIC, Page, Runbook, corrupt, reconfigure, segment
from rig.wait import until

DISK_LOST, MAJORITY_LOST = "controller-disk-lost", "controller-majority-lost"


def addresses(nodes: list[Broker]) -> list[str]:
    return [f"{node.host}:{node.controller_port}" for node in nodes[:3]]


def evidence(number: int, detail: str) -> str:
    return rf"controller {number} \(\S+\): {detail}"


def format_dynamic_quorum(book: Runbook, nodes: list[Broker]) -> None:
    voters = ",".join(f"{number}@{address}:{str(number) * 21}A" for number, address in enumerate(addresses(nodes), 1))
    for node in nodes:
        reconfigure(node, {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": ",".join(addresses(nodes))})
    for node in nodes[:3]:
        book.ottla(f"format -t {CLUSTER_ID} -c {node.config} --initial-controllers {voters}")


def move_controllers(controllers: list[Broker], ports: list[int]) -> dict[str, str]:
    """Restarts the controllers on these ports, and returns the new bootstrap setting."""
    for node, port in zip(controllers, ports, strict=True):
        node.kill()
        node.controller_port = port
    bootstrap = {"controller.quorum.bootstrap.servers": ",".join(addresses(controllers))}
    for node, address in zip(controllers, addresses(controllers), strict=True):
        reconfigure(node, {"listeners": f"PLAINTEXT://{node.bootstrap},CONTROLLER://{address}", **bootstrap})
        node.launch()
    return bootstrap


def cluster_id(node: Broker) -> str:
    return str(re.findall(r"cluster\.id=(\S+)", (node.data / "meta.properties").read_text())[0])


def is_ready(node: Broker) -> bool:
    return READY in node.since_start()


def start_empty(book: Runbook, node: Broker, cluster: str) -> None:
    _, *arguments = shlex.split(book.command("ottla start", {"ID": cluster}, DISK_LOST))
    node.launch([str(places.OTTLA), *arguments])
    until(f"{node.name} has formatted its directory", lambda: "Serving metrics" in node.since_start())


def until_voter(book: Runbook, node: Broker, page: str | None = None) -> None:
    def is_voter() -> bool:
        members = json.loads(book.run("controllers list", append="--json", page=page))["controllers"]
        meta = (node.data / "meta.properties").read_text()
        return any(it["directory_id"] in meta and it["role"] != "observer" and it["lag"] == 0 for it in members)

    until(f"{node.name} is a voter without lag", is_voter, every=0.2)


def recover_majority(book: Runbook, survivor: Broker, lost: list[Broker]) -> None:
    assert re.search(r"offset \d+ of epoch \d+", book.run("--sole-controller", survivor, page=MAJORITY_LOST))
    book.run("--write", survivor, page=MAJORITY_LOST)
    survivor.start()
    if lost:
        until("the lost brokers are fenced", lambda: len(book.cluster.metadata(nodes=[survivor]).brokers) == 1)
        book.run("cluster health", status=1, page=MAJORITY_LOST)
        book.elect_unclean()
    for node in lost:
        if (node.data / METADATA_LOG).exists():
            book.move_away(node.data / METADATA_LOG)
        start_empty(book, node, cluster_id(survivor))
        until(f"{node.name} is ready", partial(is_ready, node))
        until_voter(book, node, DISK_LOST)


def test_no_active_controller(book: Runbook) -> None:
    first, second, third, broker = book.configure(4, 3)
    book.start("3:4")
    # A broker gets its first producer ids from the controller, and either survivor may serve the write during the outage.
    for node in (third, broker):
        book.ottla(f"produce {TOPIC} -b {node.bootstrap}", stdin="before\n")
        book.records.append("before")
    first.kill()
    second.kill()
    book.until_logged(broker, "Heartbeat to")
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE", "STALE_METADATA")
    until_shown(broker, evidence(1, "Connection refused"), evidence(2, "Connection refused"), evidence(3, "it responds"))
    book.run("explain cluster", status=3)
    book.write()
    first.start()
    until_voter(book, first)
    second.start()
    book.finish()


def test_controller_addresses_changed(book: Runbook) -> None:
    *controllers, broker = nodes = book.configure(4, 3)
    format_dynamic_quorum(book, nodes)
    book.start("1:2:3")
    # Controller 3 takes the old address of controller 2. Only a reused address tells a broker that controllers have moved.
    move_controllers(controllers, [free_port(), free_port(), controllers[1].controller_port])
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLER_ADDRESS_WRONG", "CONTROLLERS_UNREACHABLE", on=broker)
    until_shown(broker, evidence(1, "Connection refused"), evidence(2, "another node responds"))
    bootstrap = move_controllers(controllers, [free_port() for _ in controllers])
    book.until_logged(controllers[0], "no active controller")
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE", on=broker)
    moved = evidence(1, f"it now listens at {addresses(nodes)[0]}")
    until("controller 1 reports its move", lambda: re.search(moved, node_get(controllers[0], "/health/cluster").body.decode()))
    voters = ",".join(f"{number}@{address}" for number, address in enumerate(addresses(nodes), 1))
    for node in controllers:
        node.stop()
        reconfigure(node, {"controller.quorum.voters": voters})
    book.cluster.start()
    book.until_diagnosed("BROKERS_DOWN", on=controllers[0])
    broker.kill()
    reconfigure(broker, bootstrap)
    broker.start()
    until_voter(book, controllers[0])
    book.finish()


def test_controller_disk_lost(book: Runbook) -> None:
    *_, lost = nodes = book.configure(3, 3)
    format_dynamic_quorum(book, nodes)
    book.start("3:1:2")
    lost.kill()
    faults.wipe_directories(lost)
    book.until_diagnosed("CONTROLLERS_LAGGING", "BROKERS_DOWN")
    assert CLUSTER_ID in book.run("cluster describe")
    start_empty(book, lost, CLUSTER_ID)
    book.until_diagnosed("CONTROLLER_DISK_LOST", on=nodes[0])
    until_shown(nodes[0], evidence(3, "it has directory id"))
    book.run("controllers remove", values={"N": 3}, append="--yes")
    book.run("controllers add", lost)
    until("the node is ready", lambda: is_ready(lost))
    until_voter(book, lost)
    book.finish()


def test_controller_log_corrupt(book: Runbook) -> None:
    book.configure(3, 3)
    book.start("1:2:3")
    leader = book.cluster.active_controller()
    node = book.cluster.others(leader)[0]
    log = segment(node, log=METADATA_LOG)
    node.stop()
    corrupt(log, log.stat().st_size - 10)
    node.start()
    book.until_logged(node, "Truncating the metadata log")
    until_voter(book, node)
    book.check_recovered()

    node.stop()
    corrupt(log)
    corrupted = log.read_bytes()
    node.start()
    book.until_logged(node, "Setting the metadata log aside")
    until_voter(book, node)
    assert log.with_suffix(".log.corrupt").read_bytes() == corrupted
    book.finish()


def test_controller_majority_lost(book: Runbook) -> None:
    *lost, survivor = book.configure(3, 3)
    book.start("1:2:3")
    for node in lost:
        node.pause()
    for node in lost:
        node.kill()
        faults.wipe_directories(node)
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE", "STALE_METADATA")
    start_empty(book, lost[0], cluster_id(survivor))
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLERS_EMPTY", "CONTROLLERS_UNREACHABLE", on=survivor)
    lost[0].kill()
    faults.wipe_directories(lost[0])
    survivor.stop()
    recover_majority(book, survivor, lost)
    book.finish()


def test_controllers_started_empty(book: Runbook) -> None:
    *empty, survivor = nodes = book.configure(3, 3)
    for node in nodes:
        node.format("4.3")
    book.start("1:2:3")
    for node in empty:
        node.kill()
    for node in empty:
        reconfigure(node, {"log.dirs": node.dir / "wrong"})
        node.launch()
    for node in empty:
        book.until_logged(node, "Not forming")
    book.until_diagnosed("NO_ACTIVE_CONTROLLER", "CONTROLLERS_EMPTY", on=survivor)
    until_shown(survivor, evidence(1, "its metadata log is empty"), evidence(2, "its metadata log is empty"))
    for node in empty:
        node.stop()
        reconfigure(node, {"log.dirs": node.data})
    book.cluster.start()
    book.finish()


def test_two_quorums(book: Runbook) -> None:
    *empty, survivor = nodes = book.configure(3, 3)
    book.start("1:2:3")
    book.cluster.kill()
    for node in empty:
        faults.wipe_directories(node)
        node.launch()
    until("the empty controllers form a quorum", lambda: all(map(is_ready, empty)))
    # Corruption must not make the survivor give up the only real log.
    log = segment(survivor, log=METADATA_LOG)
    intact = log.read_bytes()
    corrupt(log)
    survivor.launch()
    until("the survivor exits", lambda: not survivor.alive(), seconds=90)
    assert re.search(Page("controller-log-corrupt").log_pattern("Restore the metadata log"), survivor.tail(1)), survivor.tail(3)
    assert not list(log.parent.glob("*.corrupt"))
    log.write_bytes(intact)
    survivor.launch()
    book.until_exited(survivor, "two quorums")
    book.until_diagnosed("NODE_EXITED", "CONTROLLERS_LAGGING")
    book.cluster.stop()
    assert [re.findall(r"with (\d+) topic", book.run("--sole-controller", node)) for node in nodes] == [["0"], ["0"], ["1"]]
    recover_majority(book, survivor, empty)
    book.finish()


def test_metadata_log_diverged(book: Runbook) -> None:
    controller, broker = book.configure()
    book.start("2")
    controller.stop()
    older = shutil.copytree(controller.data, book.scratch / "older")
    controller.start()
    book.ottla("topics create later --partitions 50")
    book.cluster.until_in_sync("later")
    broker.stop()
    controller.stop()
    book.move_away(controller.data)
    shutil.move(older, controller.data)
    recover_majority(book, controller, [])
    broker.launch()
    book.until_exited(broker, "differs from")
    book.until_diagnosed("NODE_EXITED", "BROKERS_DOWN", "OFFLINE_PARTITIONS")
    book.move_away(broker.data / METADATA_LOG)
    broker.start()
    book.finish()
