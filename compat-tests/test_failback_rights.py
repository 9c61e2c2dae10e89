"""`ottla mirror failback` by a user who lacks a right in the other cluster."""
import pytest
from rig.cli import cli, result
from rig.mirroring import AUTHORIZER
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka has no mirrors")


def test_a_denial_names_the_cluster_and_the_right(new_broker):
    other = new_broker("denying", AUTHORIZER | {"super.users": "", "allow.everyone.if.no.acl.found": "true"})
    cli(other, "acls add --allow-principal User:admin --cluster --operation All")
    local = new_broker("former-source")
    failback = f"mirror failback back --source {other.bootstrap} --dry-run"
    until("the denial applies", lambda: "--source-config lacks Describe on the cluster" in cli(local, failback, status=1).stderr)
    assert result(local, "mirror list")["mirrors"] == []
