"""A restart during a move between log directories keeps the future replica if it has the last copy of a segment."""
import os
import shutil
import time

import pytest

from rig.admin import create_topics
from rig.load import fill
from rig.wait import until

pytestmark = pytest.mark.ottla_only("Kafka does not compare a future replica with its source")


@pytest.mark.parametrize("copied, lost", [(3, []), (3, [1]), (3, [1, 3]), (4, [1])], ids=["intact", "middle", "middle-and-last", "power-loss"])
def test_a_partly_copied_segment_does_not_hide_the_loss_of_a_smaller_one(new_broker, copied, lost):
    node = new_broker("interrupted-move", start=False)
    dirs = [node.data, node.dir / "other"]
    node.properties["log.dirs"] = ",".join(map(str, dirs))
    node.write_config()
    node.start()
    create_topics(node, "orders", config={"segment.ms": "60000"})
    an_hour_ago = int(time.time() * 1000) - 3_600_000
    for index, value in enumerate(["first", "second", "x" * 10_000, "last"]):
        fill(node, "orders", [value], timestamps=[an_hour_ago + index * 120_000])
    node.stop()

    source, target = sorted(dirs, key=lambda it: not (it / "orders-0").exists())
    segments = sorted(source.glob("orders-0/*.log"))
    assert len(segments) == 4
    second = segments[1].read_bytes()
    future = target / f"orders-0.{1:032x}-future"
    shutil.copytree(source / "orders-0", future, ignore=shutil.ignore_patterns(*(f"{it.stem}.*" for it in segments[copied:])))
    os.truncate(future / segments[2].name, 100)
    for index in lost:
        segments[index].unlink()

    node.start()
    until("the future replica is renamed or deleted", lambda: not future.exists())
    kept = [it.read_bytes() for it in target.glob(f"*-stray/{segments[1].name}")]
    assert kept == ([second] if lost else [])
