"""The runbooks of min.insync.racks. Node 1 is the controller and is in rack a, and nodes 2 and 3 are in rack b."""
from rig.broker import Broker
from rig.runbook import PARTITION, TOPIC, Runbook, reconfigure
from runbooks_cluster import until_cleared, until_reported

REPLICATION_FACTORS = ["default.replication.factor", "offsets.topic.replication.factor", "transaction.state.log.replication.factor",
                       "share.coordinator.state.topic.replication.factor"]


def start_racks(book: Runbook) -> list[Broker]:
    nodes = book.configure(3, properties={"cluster.balance.interval.ms": 200, **dict.fromkeys(REPLICATION_FACTORS, 2)})
    for node, rack in zip(nodes, "abb", strict=True):
        reconfigure(node, {"broker.rack": rack})
    book.start("1:2", "min.insync.racks=2")
    return nodes


def test_rack_out_of_service(book: Runbook) -> None:
    controller, replica, spare = start_racks(book)
    for is_lost in (False, True):
        spare.kill()
        replica.kill()
        book.until_logged(controller, "Taking rack")
        until_reported(book, "RACK_OUT_OF_SERVICE", "rack b is out of service")
        assert "RACK_OUT_OF_SERVICE" in book.run("cluster health", append="--json", status=1)
        book.run("cluster describe")
        book.write()
        spare.start()
        if is_lost:
            book.run("decommission", values={"ID": 2}, append="--yes")
            book.cluster.nodes.remove(replica)
        else:
            replica.start()
        until_cleared(book, "RACK_OUT_OF_SERVICE")
        book.check_recovered()
    book.run("cluster balance", append="--yes")
    book.finish()


def test_under_min_racks(book: Runbook) -> None:
    _, replica, _ = start_racks(book)
    replica.stop()
    until_reported(book, "UNDER_MIN_RACKS", PARTITION)
    explanation = book.run("explain partition", append=PARTITION, status=3)
    assert "UNDER_MIN_RACKS" in explanation and "REPLICA_OFFLINE" in explanation
    book.run("cluster describe")
    book.run("configs set", values={"TOPIC": TOPIC})
    book.write()
    replica.start()
    book.cluster.until_in_sync(TOPIC)
    book.ottla("topics create misplaced --replica-assignment 2:3 -c min.insync.racks=2")
    until_reported(book, "UNDER_MIN_RACKS", "misplaced-0")
    book.run("cluster balance", append="--yes")
    until_cleared(book, "UNDER_MIN_RACKS")
    book.finish()
