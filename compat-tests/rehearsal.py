"""Takes a cluster through a team's year by running the commands of the manual, while checked clients run. See docs/testing.md.

OTTLA_TEST_SEED selects the order of the nodes, the disks, the zone, the topics and the clients' timing.
OTTLA_REHEARSAL_OMIT lists stages to leave out while you work on another. Such a run is reported as skipped.
"""
import logging
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mixed_releases import COMMITS, build_release
from rig import places, seeds
from rig.network import Network
from rig.rehearsal import adoption, departure, failures, growth, sites
from rig.rehearsal.team import Team

LOG = logging.getLogger(__name__)
STAGES = [
    growth.one_node, growth.upgrade, growth.grow_to_three, growth.secure,
    adoption.add_teams, adoption.add_a_queue, adoption.add_http,
    growth.add_tiering_and_backup, growth.grow_to_five, growth.rotate,
    failures.fill_a_disk, failures.replace_a_disk, failures.lose_a_zone, failures.delete_topics,
    departure.shrink, sites.add_a_site, sites.lose_a_site, departure.move,
]


@pytest.mark.java
@pytest.mark.minio
@pytest.mark.network
@pytest.mark.disks
@pytest.mark.exclusive("a node that is starved of CPU time is fenced, which health reports")
@pytest.mark.ottla_only("it follows ottla's manual")
def test_a_year_of_operation(tmp_path: Path, rng: random.Random, ends: Callable[[Any], Any]) -> None:
    for library in ("httpx2", "httpcore2"):
        logging.getLogger(library).setLevel(logging.WARNING)
    omitted = set(os.environ.get("OTTLA_REHEARSAL_OMIT", "").replace(",", " ").split())
    assert omitted <= {it.__name__ for it in STAGES}
    released = Path(places.OTHER_RELEASE or build_release(COMMITS["0.5.0"]))
    print(f"OTTLA_TEST_SEED={seeds.RUN_SEED}")
    network = Network(nodes=11)
    team = Team(tmp_path, network, released, rng, ends)
    try:
        with network.clients():
            for stage in [it for it in STAGES if it.__name__ not in omitted]:
                LOG.info("Stage %s", stage.__name__)
                team.health.stage = stage.__name__
                stage(team)
                team.check()
            # With the input at rest, the counts must equal it.
            for producer in team.apps.producers:
                producer.stop()
            team.apps.check(team.connection())
    finally:
        team.end()
        network.end()
    assert not team.health.false_alarms, "\n".join(f"{stage}: {text}" for (stage, _), text in team.health.false_alarms.items())
    if omitted:
        pytest.skip(f"the other stages passed without {sorted(omitted)}")
