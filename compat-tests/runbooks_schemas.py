"""The runbook for the schema registry's topic."""
from rig.runbook import Runbook
from rig.schema_registry import Registry, avro_record, enable_registry


def test_schemas_unavailable(book: Runbook) -> None:
    [node] = book.configure(nodes=1)
    enable_registry(node)
    book.start("1")
    registry = Registry(node)
    assert registry.register("large", avro_record("Large", doc='"' * 400_000)) == 1
    book.ottla("configs set --topic _schemas deletion.protection.enable=false deletion.grace.ms=600000")
    book.ottla("topics delete _schemas --yes")
    book.until_logged(node, "serves only")
    book.until_diagnosed("SCHEMA_REGISTRY_UNAVAILABLE")
    assert "was deleted" in book.run("cluster health", status=1)
    book.run("restore")
    assert registry.register("deleted", avro_record("Deleted")) == 2
    book.ottla("schemas delete deleted --permanent --yes")

    book.ottla("topics alter _schemas --partitions 2")
    book.until_diagnosed("SCHEMAS_TOPIC_MISCONFIGURED")
    book.run("consume")
    book.ottla("topics delete _schemas --yes")
    for step in ("create", "produce", "_schemas cleanup.policy=compact", "protection"):
        book.run(step)
    assert book.run("schemas list").split() == ["SUBJECT", "large"]
    assert registry.register("new", avro_record("New")) == 3
    book.finish()
