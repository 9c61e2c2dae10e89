"""`ottla consume --share`. With a delivery limit of 2, a record that loses two attempts is never printed."""
import json
import os
import signal
import subprocess

import pytest
from rig.backup import running
from rig.cli import cli
from rig.mirroring import Site
from rig.queues import FAST_SHARES, create_queue, members, numbers, offsets, take, take_rest, until_offset
from rig.schema_registry import avro_record, enable_registry
from rig.wait import until

TWO_ATTEMPTS = "share.delivery.count.limit=2"
EXACT_OFFSETS = pytest.mark.ottla_only("its stored start offset is one acknowledgement behind")


@pytest.fixture
def site(broker):
    return Site(broker)


@EXACT_OFFSETS
def test_a_count_acquires_no_other_record_of_the_batch(site, name):
    create_queue(site, name, 20, settings=TWO_ATTEMPTS)
    assert [value for count in (1, 2, 3, 4) for value in take(site, name, count)] == numbers(0, 10)
    assert (offsets(site, name), members(site, name)) == ({0: 10}, 0)
    assert take_rest(site, name) == numbers(10, 20)


def test_a_new_group_says_why_it_prints_nothing(broker, site, name):
    site.run(f"topics create {name}")
    site.write(name, "old")
    done = cli(broker, f"consume {name} --share -g {name} --timeout-ms 2000")
    assert done.stdout == "" and "share.auto.offset.reset is latest" in done.stderr
    site.run(done.stderr.split("`")[1].removeprefix("ottla ") + " --yes")
    done = cli(broker, f"consume {name} --share -g {name} -n 1")
    assert (done.stdout, done.stderr) == ("old\n", "")


@EXACT_OFFSETS
def test_the_output_formats_apply_and_transaction_markers_are_settled(site, name):
    create_queue(site, name, 1)
    site.begin_transaction(name, "committed").commit_transaction(60)
    site.write(name, "last")
    assert site.run(f"consume {name} --share -g {name} -n 1 --print topic,offset,value") == f"{name}\t0\t0\n"
    records = [json.loads(it) for it in site.run(f"consume {name} --share -g {name} --timeout-ms 3000 --json").splitlines()]
    assert [it["value"] for it in records] == ["committed", "last"]
    until_offset(site, name, 4)


def test_a_format_string_applies(site, name):
    create_queue(site, name, 2)
    assert site.run(f"consume {name} --share -g {name} -n 2 -f %t/%p/%o=%s;") == f"{name}/0/0=0;{name}/0/1=1;"


@EXACT_OFFSETS
def test_ctrl_c_accepts_exactly_what_is_printed(site, name):
    create_queue(site, name, 50_000, settings=TWO_ATTEMPTS)
    printed = []
    for _ in range(3):
        site.write(name, f"more-{len(printed)}")
        with running(site, f"consume {name} --share -g {name}") as member:
            until("a record is printed", member.output)
            printed += member.finish(after=signal.SIGINT).splitlines()
        assert (offsets(site, name), members(site, name)) == ({0: len(printed)}, 0)
    assert printed + take_rest(site, name) == site.values(name)


@EXACT_OFFSETS
def test_a_closed_pipe_ends_an_idle_member_and_a_full_disk_accepts_nothing(site, name):
    create_queue(site, name, 1)
    command = site.command(f"consume {name} --share -g {name}")
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"0\n"
        process.stdout.close()
        assert process.wait(60) == 0
    assert (offsets(site, name), members(site, name)) == ({0: 1}, 0)
    site.write(name, "kept")
    with open("/dev/full", "wb") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, timeout=90, check=False)
    assert done.returncode == 1 and "Cannot write the records" in done.stderr
    assert take(site, name, 1) == ["kept"]


def test_a_failed_acknowledgement_is_reported(new_broker):
    node = new_broker("share-restart", FAST_SHARES)
    site = Site(node)
    create_queue(site, "jobs", 0)
    large = "x" * 200_000
    site.write("jobs", large)
    with subprocess.Popen(site.command("consume jobs --share -g jobs -n 1"), stdout=subprocess.PIPE, stderr=subprocess.PIPE) as blocked:
        assert os.read(blocked.stdout.fileno(), 1) == b"x"
        node.kill()
        node.start()
        errors = blocked.communicate(timeout=90)[1].decode()
    assert blocked.returncode == 1 and "Failed to acknowledge 1 record of jobs-0 from offset 0" in errors, errors
    assert take(site, "jobs", 1) == [large]


@pytest.mark.parametrize(("options", "message"), [
    ("", "--share needs --group"),
    ("-g g --from-beginning", "share.auto.offset.reset=earliest"),
    ("-g g --since 5m", "--since cannot be used with --share"),
    ("-g g --until-end", "Use --timeout-ms"),
    ("-g g --read-committed", "share.isolation.level=read_committed"),
    ("-g g --offset 3", "cannot be used with"),
    ("-g g --partition 0", "cannot be used with"),
])
def test_options_that_do_not_apply_are_rejected(site, options, message):
    assert message in site.run(f"consume jobs --share {options}", status=2)


def test_a_missing_topic_and_a_consumer_group_are_errors(site, name):
    assert f"Topic {name} does not exist" in site.run(f"consume {name} --share -g {name}", status=1)
    create_queue(site, name, 1)
    site.run(f"consume {name} -g {name} --until-end")
    assert "is not a share group" in site.run(f"consume {name} --share -g {name}", status=1)


@pytest.mark.ottla_only("it has no schema registry")
def test_records_are_decoded(new_broker, tmp_path):
    node = new_broker("share-decode", FAST_SHARES, start=False)
    enable_registry(node)
    node.start()
    site = Site(node)
    create_queue(site, "jobs", 0)
    (tmp_path / "job.avsc").write_text(json.dumps(avro_record("Job", {"name": "id", "type": "long"})))
    site.run(f"schemas register jobs-value {tmp_path / 'job.avsc'}")
    site.run("produce jobs --encode", '{"id":1}\n{"id":2}\n')
    assert site.run("consume jobs --share -g jobs -n 2 --decode").splitlines() == ['{"id":1}', '{"id":2}']
    assert offsets(site, "jobs") == {0: 2}


def test_a_member_divides_its_count_among_leaders_and_survives_each_broker(new_cluster):
    cluster = new_cluster("share-consume", properties=FAST_SHARES | {"offsets.topic.num.partitions": 1})
    site = Site(cluster)
    create_queue(site, "jobs", 0, partitions=3, settings=TWO_ATTEMPTS)

    def write(label):
        values = [f"{label}-{partition}-{it}" for partition in range(3) for it in range(3)]
        for partition in range(3):
            site.run(f"produce jobs --partition {partition}", "".join(f"{it}\n" for it in values[3 * partition:][:3]))
        return values

    written = write("first")
    assert sorted(value for count in (1, 2, 1, 5) for value in take(site, "jobs", count)) == written
    site.run("configs set --group jobs share.delivery.count.limit=10")
    with running(site, "consume jobs --share -g jobs") as member:
        for node in cluster.nodes:
            node.stop()
            for value in write(f"without-{node.port}"):
                member.until_printed(value)
            node.start()
            cluster.until_in_sync("jobs", "__consumer_offsets", "__share_group_state")
        member.process.send_signal(signal.SIGINT)
        assert member.process.wait(60) == ("Failed to acknowledge" in member.output()), member.output()
    assert members(site, "jobs") == 0
