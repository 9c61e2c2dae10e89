"""A write-back that fails between the acknowledgement of a record and the sync of its segment."""
import subprocess

import pytest

from rig.broker import Broker
from rig.disk import Disk, run
from rig.partitions import count_records, create, write_to_each

pytestmark = [pytest.mark.disks, pytest.mark.ottla_only("Kafka has no journal")]

# More than are synced one by one.
PARTITIONS = 70


@pytest.fixture
def thin_disk(tmp_path):
    """A volume whose writes to new blocks fail while its pool, `tmp_path`, is full."""
    run("mount", "-t", "tmpfs", "-o", "size=100m", "none", tmp_path)
    try:
        disk = Disk(tmp_path / "disk", 96)
        disk.unmount()
        # Only free data blocks stay unallocated, so the file system's own journal keeps working.
        run("fallocate", "-l", "96m", disk.image)
        run("mount", "-o", "loop,noinit_itable", disk.image, disk.root)
        disk.mounted = True
        run("fstrim", disk.root)
        yield disk
        disk.end()
    finally:
        run("umount", "-l", tmp_path)


def test_the_journal_is_kept_after_a_write_error_that_another_program_saw_first(thin_disk, ends, tmp_path):
    properties = {
        "log.dirs": thin_disk.path,
        "metadata.log.dir": "metadata",
        "log.flush.offset.checkpoint.interval.ms": 3_600_000,
        "replica.high.watermark.checkpoint.interval.ms": 3_600_000,
    }
    node = ends(Broker("write-back", properties))
    node.start()
    create(node, "orders", PARTITIONS)
    write_to_each(node, "orders", PARTITIONS, b"x" * 9000)
    # A failed write of the new directories would abort the whole file system.
    run("sync", "-f", thin_disk.root)
    write_to_each(node, "orders", PARTITIONS, b"x" * 9000)

    node.pause()
    with open(tmp_path / "filler", "wb") as filler:
        subprocess.run(["cat", "/dev/zero"], stdout=filler, stderr=subprocess.DEVNULL, check=False)
    assert subprocess.run(["sync", "-f", thin_disk.root], check=False).returncode != 0
    (tmp_path / "filler").unlink()
    node.resume()

    node.stop()
    log = node.since_start()
    thin_disk.come_back()
    node.start()
    assert count_records(node, "orders") == 2 * PARTITIONS
    assert "has failed and is offline" in log
