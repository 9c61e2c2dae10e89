"""`kafka-storage` prints what Kafka's tool of that name prints."""
import re
import shutil
import subprocess

import pytest

from rig import places

CLUSTER_ID = "b3R0bGEtY29tcG9zZS0xMg"


def storage(*args):
    return subprocess.run(["kafka-storage.sh", *args], executable=places.OTTLA, capture_output=True, text=True)


def normalized(text):
    """Hides random directory IDs, and drops the Java objects that Kafka prints before formatting."""
    text = re.sub(r"directory\.id=[\w-]+", "directory.id=ID", text)
    text = re.sub(r"(?m)^Bootstrap metadata: .*\n", "", text)
    return text.strip()


def test_random_uuids_are_distinct_and_valid():
    first, second = storage("random-uuid").stdout, storage("random-uuid").stdout
    assert first != second and re.fullmatch(r"\w[\w-]{21}\n", first)


def test_an_unsupported_flag_is_named():
    done = storage("info", "--no-such-flag")
    assert done.returncode == 1 and "--no-such-flag" in done.stderr


@pytest.mark.java
def test_format_and_info_match_kafka(tools, tmp_path):
    data, config = tmp_path / "data", tmp_path / "server.properties"
    config.write_text(f"process.roles=broker,controller\nnode.id=1\nlog.dirs={data}\ncontroller.quorum.voters=1@localhost:9093\n"
                      "listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n")
    info = ["info", "-c", str(config)]
    format_ = ["format", "-t", CLUSTER_ID, "--config", str(config), "--release-version", "4.0"]
    steps = [info, format_, info, format_, [*format_, "--ignore-formatted"]]
    expected = [(done.code, normalized(done.out + done.err)) for done in (tools.run("kafka-storage", *step) for step in steps)]
    shutil.rmtree(data)
    assert [(done.returncode, normalized(done.stdout + done.stderr)) for done in (storage(*step) for step in steps)] == expected
