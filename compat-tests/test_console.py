"""The console in Chromium, on an open and on a secured cluster of three nodes under load, with markup in every foreign field."""
import json
import re
import signal
import struct
import subprocess
import time

import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition
from rig import places
from rig.admin import admin_at, answered, committed, create_topics
from rig.broker import free_port
from rig.cluster import Cluster
from rig.console import MARKUP, Background, Console, chromium
from rig.load import Load, fill
from rig.logins import JAVA_SECURITY
from rig.prometheus import enable_http
from rig.remote_storage import TIERING
from rig.streams import StreamsApp
from rig.wait import until

pytestmark = [pytest.mark.browser, pytest.mark.ottla_only("it has no console")]

PROMPT = {
    **{f"group.{kind}.{key}heartbeat.interval.ms": 200 for kind in ("consumer", "share", "streams") for key in ("", "min.")},
    "group.streams.initial.rebalance.delay.ms": 100,
    "share.coordinator.state.topic.num.partitions": 1,
}
AWKWARD_GROUP = f"{MARKUP}\n\u202e"
SHOWN_GROUP = MARKUP + r"\n\u{202e}"
LONG_AGO = 1_700_000_000_000


@pytest.fixture(scope="module")
def browser():
    with chromium() as running:
        yield running


def running(request, cluster):
    for node in cluster.nodes:
        enable_http(node)
    cluster.start()
    create_topics(cluster, "load", partitions=3, replicas=3)
    cluster.load = Load(cluster, "load", **{"client.id": MARKUP, "linger.ms": 100})
    member = consuming(cluster, AWKWARD_GROUP, "load", [], {"group.instance.id": "instance-1", "heartbeat.interval.ms": 200})
    yield cluster
    member.end()
    cluster.load.end()
    cluster.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def cluster(request):
    made = Cluster("console-open", properties=PROMPT | TIERING)
    (made.dir / "store").mkdir()
    for node in made.nodes:
        node.properties["remote.storage.url"] = f"file://{made.dir}/store"
    yield from running(request, made)


@pytest.fixture(scope="module")
def secured(request):
    """Users log in through a SASL listener. The nodes and the load use a plaintext one, as a super user."""
    made = Cluster("console-users", properties=PROMPT | {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "listener.name.client.plain.sasl.jaas.config": f'{JAVA_SECURITY}.plain.PlainLoginModule required user_admin="admin-secret";',
    })
    for node in made.nodes:
        listener = f",CLIENT://{node.host}:{free_port()}"
        node.properties |= {key: node.properties[key] + listener for key in ("listeners", "advertised.listeners")}
    yield from running(request, made)


@pytest.fixture
def tab(browser):
    tabs = []

    def new(node, **options):
        tabs.append(Console(browser, node, **options))
        return tabs[-1]

    yield new
    for one in tabs:
        one.close()


@pytest.fixture(scope="module")
def console(browser, cluster):
    one = Console(browser, cluster.node(1))
    yield one
    one.close()


def consuming(cluster, group, topic, offsets, settings=None):
    """A member that appends the offset of each record to `offsets`."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "client.id": MARKUP, "auto.offset.reset": "earliest",
                         "auto.commit.interval.ms": 200, "log_level": 0, **(settings or {"heartbeat.interval.ms": 200})})
    consumer.subscribe([topic])
    return Background(lambda: offsets.extend(it.offset() for it in consumer.consume(100, 0.1) if not it.error()), consumer.close)


def commit(cluster, group, topic, offsets):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    answered(lambda: consumer.commit(offsets=[TopicPartition(topic, index, offset) for index, offset in enumerate(offsets)], asynchronous=False))
    consumer.close()


def cli(cluster, *words):
    return subprocess.run([str(places.OTTLA), *words, "--bootstrap-server", cluster.bootstrap], check=True, capture_output=True).stdout


def test_the_overview_shows_health_brokers_the_quorum_and_live_charts(console):
    console.open()
    console.reload_until("the cluster is healthy", lambda text: "The cluster is healthy" in text)
    rows = console.rows()
    assert [row[:2] for row in rows[:3]] == [[f"Broker {n}", "Online"] for n in (1, 2, 3)]
    assert sorted(row[1] for row in rows[3:]) == ["Follower", "Follower", "Leader"]
    console.reload_until("every broker has traffic", lambda _: all(row[8][0] in "123456789" for row in console.rows()[:3]))
    for series in ("bytes_in", "bytes_out", "records_in", "produce_latency"):
        legend = console.page.locator(f"[data-series={series}]")
        until(f"{series} is above zero", lambda legend=legend: legend.inner_text()[0] in "123456789")
    assert console.page.locator(".chart .series-0 .line").first.get_attribute("d").startswith("M")
    assert "Log directories" in console.click("Broker 2")
    console.submit("Search", q="node.id")
    assert console.rows()[-1][:2] == ["node.id", "2"]


def test_a_hidden_overview_stops_polling(tab, cluster):
    console, polls = tab(cluster.node(2)), []
    console.page.clock.install()
    console.page.on("request", lambda request: polls.append(request.url) if request.url.endswith("/counters") else None)
    console.page.add_init_script("Object.defineProperty(document, 'hidden', {get: () => !window.isShown})")
    console.open()
    console.page.clock.run_for(60_000)
    assert "Waiting for samples" in console.text() and not polls
    console.page.evaluate("window.isShown = true; document.dispatchEvent(new Event('visibilitychange'))")
    console.shows("Peak")
    assert polls


def test_a_topic_is_created_altered_protected_deleted_and_restored(console, cluster):
    console.open("/topics")
    console.click("Create topic")
    assert "Set only one" in console.submit("Create topic", name="life", cleanup="compact", settings="cleanup.policy=delete")
    assert "INVALID_TOPIC_EXCEPTION" in console.submit("Create topic", name=MARKUP, cleanup="", settings="deletion.grace.ms=600000")
    assert console.page.input_value("[name=name]") == MARKUP
    assert "Created." in console.submit("Create topic", name="life", partitions=2, replicas=3)
    assert [(row[0], sorted(row[3].split(", "))) for row in console.rows()] == [(index, ["1", "2", "3"]) for index in "01"]
    console.click("Add partitions")
    assert "INVALID_PARTITIONS" in console.submit("Add partitions", count=1)
    console.submit("Add partitions", count=3)
    assert len(console.rows()) == 3
    fill(cluster, "life", [b"kept"])

    console.click("Settings")
    console.click("Edit", row="segment.ms")
    assert "INVALID_CONFIG" in console.submit("Save", value=MARKUP)
    console.submit("Save", value="1h")
    assert ["segment.ms", "3600000 (1 h)", "This topic"] in [row[:3] for row in console.rows()]
    assert "Age at which a segment is rolled" in console.text()
    console.click("Edit", row="segment.ms")
    console.click("Remove the override")
    assert ["segment.ms", "604800000 (7 d)", "Default"] in [row[:3] for row in console.rows()]

    console.click("Change protection")
    assert "Protected" in console.submit("Save", value="true")
    assert "This topic is protected" in console.click("Delete topic")
    assert "TOPIC_DELETION_DISABLED" in console.submit("Delete topic", confirm="life")
    console.click("Change the protection")
    console.submit("Save", value="false")
    assert "You can restore it for 10 min" in console.click("Delete topic")
    console.open("/topic/delete", topic="life", confirm="life")
    assert console.page.input_value("[name=confirm]") == ""
    assert "The confirmation does not match" in console.submit("Delete topic", confirm="lif")
    console.submit("Delete topic", confirm="life")
    assert "life" not in [row[0] for row in console.rows()]

    console.click("Deleted")
    console.click("Restore", row="life")
    assert "is shorter than the topic's" in console.submit("Restore topic", name="life-2", retention="3600000")
    restored = console.submit("Restore topic", name="life-2", retention="30d")
    assert "Topic life-2 is restored" in restored and "retention.ms=2592000000" in restored
    console.open("/topic/records", topic="life-2")
    console.reload_until("the record is back", lambda _: console.records() == [(0, 0, "null", "kept")])
    console.open("/topic/delete", topic="life-2")
    console.submit("Delete topic", confirm="life-2")
    console.click("Deleted")
    console.click("Purge", row="life-2")
    assert "No deleted topic can be restored" in console.submit("Purge topic", confirm="life-2")
    assert "Topic life-2 does not exist" in console.open("/topic", topic="life-2")


def test_a_tiered_topic_shows_its_remote_size_and_records(console, cluster):
    create_topics(cluster, "tiered", config={"remote.storage.enable": "true", "segment.bytes": str(1 << 20), "local.retention.bytes": "1"})
    fill(cluster, "tiered", [b"x" * 600_000] * 3)
    console.open("/topic", topic="tiered")
    console.reload_until("two segments are copied", lambda _: console.rows()[0][7] == "1.1 MiB")
    console.click("Records")
    assert [offset for _, offset, *_ in console.records()] == [2, 1, 0]


def test_a_setting_that_deletes_data_is_saved_only_with_a_confirmation(console, cluster, name):
    def retention():
        console.open("/topic/settings", topic=name, q="retention.ms")
        return next(row[1] for row in console.rows() if row[0] == "retention.ms")

    console.open("/topics/new")
    console.submit("Create topic", name=name, settings="retention.ms=30d")
    console.open("/topic/setting", topic=name, key="retention.ms", confirm=name)
    assert "INVALID_CONFIG" in console.submit("Save", value=-7)
    text = console.submit("Save", value=7)
    assert "This change can delete data" in text and "7 (7 ms)" in text
    assert "The confirmation does not match" in console.submit("Save and delete data", confirm="other")
    assert retention() == "2592000000 (30 d)"

    # The inherited value comes from log.retention.hours, which the topic's synonyms omit.
    console.open("/topic/setting", topic=name, key="retention.ms")
    assert "604800000 (7 d)" in console.click("Remove the override")
    console.submit("Save and delete data", confirm=name)
    assert retention() == "604800000 (7 d)"
    console.open("/topic/setting", topic=name, key="retention.ms")
    console.submit("Save", value="1h")
    console.submit("Save and delete data", confirm=name)
    assert retention() == "3600000 (1 h)"
    console.open("/topic/setting", topic=name, key="retention.ms")
    assert "The change is saved" in console.click("Remove the override")


def test_only_the_previewed_records_are_deleted(console, cluster, name):
    create_topics(cluster, name, assignment=[[1]], config={"retention.ms": "-1"})
    fill(cluster, name, [b"x"] * 10, timestamps=[LONG_AGO + 1000 * n for n in range(10)])
    console.open("/topic", topic=name)
    console.click("Delete records")
    assert "Invalid offset" in console.submit("Preview", value=-1)
    assert "ends at offset 10" in console.submit("Preview", value=11)
    assert "For the date, write 2023-11-14T22:13:24Z" in console.submit("Preview", before="time", value="20231114221324")
    console.click("Cancel")
    console.submit("Preview", before="time", value="2023-11-14 22:13:24")
    assert console.rows() == [["0", "0", "4", "4"]]
    assert "The confirmation does not match" in console.submit("Delete these records", confirm="other")
    console.submit("Preview", before="end")
    assert console.rows() == [["0", "0", "10", "10"]]
    fill(cluster, name, [b"after the preview"])
    console.submit("Delete these records", confirm=name)
    assert console.rows()[0][4:6] == ["10", "11"]


def test_a_reassignment_shows_its_progress(console, cluster):
    create_topics(cluster, "moving", assignment=[[1]])
    fill(cluster, "moving", [b"x" * 100_000] * 120)
    command = ["reassign", "start", "moving", "-p", "0", "-r", "2", "--throttle", "1", "--yes", "--bootstrap-server", cluster.bootstrap]
    with subprocess.Popen([str(places.OTTLA), *command]) as mover:
        try:
            console.open("/topic", topic="moving")
            console.reload_until("the move starts", lambda text: "Reassigning 1 partition" in text)
            console.click("Show the progress")
            console.reload_until("the new replica has a size", lambda _: re.fullmatch(r"\d\d?%", console.rows()[0][6]))
            assert console.rows()[0][:4] == ["moving", "0", "2", "1"]
        finally:
            mover.send_signal(signal.SIGINT)
    console.reload_until("the move is cancelled", lambda _: not console.rows())


def test_the_balance_page_follows_the_advice_a_goal_and_its_stall(tab, ends):
    cluster = ends(Cluster("console-balance", properties={"cluster.balance.interval.ms": 200}))
    enable_http(cluster.node(2))
    cluster.start()
    create_topics(cluster, "orders", assignment=[[1, 2]] * 3)
    fill(cluster, "orders", [bytes(100_000)] * 180, partitions=3)
    console = tab(cluster.node(2))
    console.open()
    console.reload_until("the disks are measured", lambda _: all(re.fullmatch(r"\d+% of [\d.]+ .iB", row[7]) for row in console.rows()[:3]))
    console.open("/topics/reassignments")
    console.reload_until("balancing is advised", lambda text: "1.50 × the mean" in text and "would move 2 partitions" in text)
    assert console.page.inner_text("h1") == "Balance" and not console.rows()

    cli(cluster, "cluster", "drain", "2", "--throttle", "200KB", "--detach", "--yes")
    console.reload_until("the moves have an estimate", lambda text: re.search(r"Time left\s+\d", text) and len(console.rows()) > 1)
    goal, move = console.rows()[:2]
    assert goal[:2] == ["drain broker 2", "Active"]
    assert (move[0], move[2:4], move[7]) == ("orders", ["3", "2"], "empties a leaving broker or log directory")
    cluster.node(3).stop()
    console.reload_until("the stall has a cause", lambda text: "BALANCE_STALLED" in text and any("Stalled" in "".join(row) for row in console.rows()))
    cluster.start()
    cli(cluster, "cluster", "balance", "--cancel", "--yes")
    console.reload_until("only the cancelled goal is left", lambda _: [row[1].split()[0] for row in console.rows()] == ["Cancelled"])


def test_pages_say_that_the_planning_broker_does_not_respond(tab, ends):
    # The long lease keeps the controller from fencing the planning broker, which has the lowest id.
    cluster = ends(Cluster("console-no-planner", nodes=2, controllers=1, properties={"broker.lease.ms": 60_000, "broker.session.timeout.ms": 120_000}))
    controller, planner = cluster.nodes
    planner.properties["node.id"] = 0
    planner.write_config()
    enable_http(controller)
    cluster.start()
    console = tab(controller)
    console.open("/topics/reassignments")
    console.reload_until("the status is shown", lambda text: "Broker 0 plans the moves" in text)
    planner.pause()
    try:
        text = console.open("/topics/reassignments")
        assert "Cannot show the status of balancing" in text and "No partition is moving" in text
        assert "Disk use and traffic are unknown" in console.open() and "Metadata quorum" in console.text()
    finally:
        planner.resume()


def test_lists_are_searched_sorted_and_paged(tab, cluster):
    console = tab(cluster.node(1), java_script_enabled=False)
    names = [f"paged-{n:02}" for n in range(53)]
    create_topics(cluster, *names)
    console.open("/topics")
    console.submit("Search", q="PAGED-")
    console.reload_until("node 1 has every topic", lambda text: "1–50 of 53" in text)
    assert [row[0] for row in console.rows()] == names[:50]
    console.click("Next")
    assert [row[0] for row in console.rows()] == names[50:]
    assert "51–53 of 53" in console.open("/topics", q="paged-", page=99)
    fill(cluster, names[52], [b"x" * 2000])
    fill(cluster, names[51], [b"x" * 800])
    console.click("Size")
    console.reload_until("the largest topics come first", lambda _: [row[0] for row in console.rows()] == [names[52], names[51], *names[:48]])
    console.click("Next")
    assert [row[0] for row in console.rows()] == names[48:51]
    console.click("Name")
    console.click("Name")
    console.submit("Search", q="paged")
    assert [row[0] for row in console.rows()] == names[:2:-1]
    assert "Nothing matches" in console.submit("Search", q=MARKUP)


@pytest.fixture(scope="module")
def events(cluster):
    """Record n has the time LONG_AGO + n seconds, and is at offset n // 3 of partition n % 3."""
    create_topics(cluster, "events", partitions=3, replicas=3, config={"retention.ms": "-1"})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "compression.type": "zstd", "batch.num.messages": 7})
    for n in range(120):
        producer.produce("events", json.dumps({"n": n, "even": n % 2 == 0}), f"key-{n}", n % 3, timestamp=LONG_AGO + 1000 * n, headers={"trace": f"t{n}."})
    assert producer.flush(60) == 0
    return "events"


def numbers(console):
    return [3 * offset + partition for partition, offset, *_ in console.records()]


def load_all(console):
    while console.page.is_visible("#scan-more"):
        console.page.click("#scan-more")
        console.page.wait_for_selector("#scan-stop", state="hidden")
    return numbers(console)


def test_records_are_browsed_in_both_directions_without_gaps(console, events):
    console.open("/topic/records", topic=events)
    assert numbers(console) == list(range(119, 69, -1))
    assert load_all(console) == list(range(119, -1, -1))
    console.submit("Show", **{"from": "oldest"})
    assert load_all(console) == list(range(120))
    console.submit("Show", **{"from": "time", "at": "2023-11-14 22:15:00"})
    assert numbers(console) == list(range(100, 120))
    console.submit("Show", **{"from": "offset", "at": 38, "partition": 1})
    assert numbers(console) == [115, 118]
    assert "Invalid offset" in console.submit("Show", at=MARKUP)


def test_records_are_paged_without_the_script(tab, cluster, events):
    console = tab(cluster.node(3), java_script_enabled=False)
    console.open("/topic/records", topic=events)
    console.click("Load more")
    assert numbers(console) == list(range(69, 19, -1))


def test_a_search_finds_keys_values_and_headers(console, events):
    for scope, text, found in [("key", "KEY-11", [*range(119, 109, -1), 11]), ("headers", "t7.", [7]), ("key", "t7.", []), ("", '"n": 42,', [42])]:
        console.open("/topic/records", topic=events, q=text, **{"in": scope})
        assert numbers(console) == found
    console.open("/topic/records", topic=events, q='  "n":42,"even"')
    assert numbers(console) == [42]
    console.open("/topic/records", topic=events, q="true", **{"in": "value"})
    assert load_all(console) == list(range(118, -1, -2))


def test_a_search_and_an_export_continue_beyond_the_budget_of_one_request(console, cluster):
    create_topics(cluster, "bulky", config={"compression.type": "zstd"})
    fill(cluster, "bulky", [b"needle", b"x" * 300_000, *[b"x" * 200_000] * 104, b"needle"])
    for start, offsets in [("newest", [106, 0]), ("oldest", [0, 106])]:
        console.open("/topic/records", topic="bulky", q="needle", **{"from": start})
        console.shows("Read 107 of 107 offsets; 2 shown.")
        assert [offset for _, offset, *_ in console.records()] == offsets
    with console.page.expect_download() as download:
        console.page.click("#scan-export")
    assert [json.loads(line)["offset"] for line in download.value.path().read_text().splitlines()] == [0, 106]
    assert "truncated to the first 256.0 KiB" in console.open("/topic/record", topic="bulky", partition=0, offset=1)


def test_a_batch_that_decompresses_beyond_the_limit_is_reported(console, cluster):
    create_topics(cluster, "inflated")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": "zstd", "message.max.bytes": 40 << 20})
    producer.produce("inflated", bytes(33 << 20))
    assert producer.flush(60) == 0
    assert "Cannot read inflated-0 at offset 0" in console.open("/topic/records", topic="inflated")


def test_foreign_bytes_stay_text_and_are_exported_without_loss(console, cluster):
    create_topics(cluster, "foreign")
    console.open("/topic", topic="foreign")
    console.click("Produce a record")
    value = json.dumps({MARKUP: 12345678901234567890123})
    assert "The record is written" in console.submit("Produce", key=MARKUP, value=value, headers=f"{MARKUP}\nbare")
    console.page.click(".record summary")
    key, shown, headers = console.page.locator(".record pre").all_inner_texts()
    assert (key, shown) == (MARKUP, json.dumps(json.loads(value), indent=2))
    assert headers.splitlines() == [MARKUP.replace("=", ": ", 1), "bare: null"]
    console.click("Produce a record")
    assert "The value is not valid hex" in console.submit("Produce", value=f"\n{MARKUP}", encoding="hex")
    assert console.page.input_value("[name=value]") == f"\n{MARKUP}"
    console.submit("Produce", value="ff 00 1b e2 80 ae 41")
    console.click("Produce a record")
    console.submit("Produce", key="gone", tombstone=True)
    assert console.records() == [(0, 2, "gone", "null")]

    assert "000000  ff 00 1b e2 80 ae 41" in console.open("/topic/record", topic="foreign", partition=0, offset=1)
    assert r"\xff\u{0}\u{1b}\u{202e}A" in console.click("Text")
    assert "not valid JSON" in console.click("JSON")
    expected = cli(cluster, "consume", "foreign", "--until-end", "--json")
    with console.page.expect_download() as single:
        console.page.get_by_text("Download").click()
    assert single.value.path().read_bytes() == expected.splitlines(keepends=True)[1]
    console.open("/topic/records", topic="foreign")
    with console.page.expect_download() as whole:
        console.page.click("#scan-export")
    assert (whole.value.suggested_filename, whole.value.path().read_bytes()) == ("foreign.jsonl", expected)
    assert "has no record at offset 3" in console.open("/topic/record", topic="foreign", partition=0, offset=3)


def test_keys_and_values_of_4_and_8_bytes_are_shown_and_found_as_numbers(console, cluster):
    create_topics(cluster, "numeric")
    written = [
        (struct.pack(">q", 42), struct.pack(">i", -7), "42 as int64", "-7 as int32"),
        (struct.pack(">q", 66), struct.pack(">d", 19.5), "66 as int64", "19.5 as float64"),
        (struct.pack(">q", -2**63), struct.pack(">q", LONG_AGO), "-9223372036854775808 as int64", "1700000000000 as int64"),
        (b"order-17", b"paid", "order-17", "paid"),
        (struct.pack(">qq", 5, 6), struct.pack(">f", 2.5), struct.pack(">qq", 5, 6).hex(" "), "1075838976 as int32"),
    ]
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for offset, (key, value, *_) in enumerate(written):
        producer.produce("numeric", value, key, headers={"origin": struct.pack(">q", 900 + offset)})
    assert producer.flush(60) == 0
    console.open("/topic/records", topic="numeric", **{"from": "oldest"})
    assert [it[2:] for it in console.records()] == [it[2:] for it in written] and not console.clipped()
    console.submit("Show", format="hex")
    assert console.records()[0][2:] == ("00 00 00 00 00 00 00 2a", "ff ff ff f9") and not console.clipped()

    searches = [("key", "42", [0]), ("key", "66 as int64", [1]), ("key", "00 00 00 00 00 00 00 42", [1]), ("value", "42", []), ("value", "-7", [0]),
                ("", "19.5", [1]), ("", "2.5", [4]), ("headers", "903", [3]), ("", "int", []), ("", str(int.from_bytes(b"paid")), [])]
    for scope, text, offsets in searches:
        console.open("/topic/records", topic="numeric", q=text, **{"in": scope})
        assert [it[1] for it in console.records()] == offsets, (scope, text)

    console.open("/topic/record", topic="numeric", partition=0, offset=1)
    assert [it.splitlines() for it in console.page.locator("pre").all_inner_texts()] == [
        ["66 as int64", "00 00 00 00 00 00 00 42"],
        ["19.5 as float64", "4626181979727986688 as int64", "40 33 80 00 00 00 00 00"],
        ["origin: 901 as int64"],
    ]


def test_a_tail_shows_each_new_record_once(console, cluster):
    create_topics(cluster, "tailed", partitions=2)
    fill(cluster, "tailed", [b"old"])
    console.open("/topic/records", topic="tailed", **{"from": "live"})
    for partition, value in enumerate([MARKUP, "second"]):
        fill(cluster, "tailed", [value], partition)
        console.shows(value)
    assert [value for *_, value in console.records()] == ["second", MARKUP, "old"]


def test_a_group_with_any_name_shows_members_lag_and_rebalances(console):
    console.open("/topic/groups", topic="load")
    console.reload_until("the group is stable", lambda _: [SHOWN_GROUP, "Stable", "classic", "1", "load"] in [row[:5] for row in console.rows()])
    console.click(SHOWN_GROUP)
    assert console.page.inner_text("h1") == SHOWN_GROUP
    assert [(row[0], row[1], row[6]) for row in console.rows()] == [("load", index, MARKUP) for index in "012"]
    console.click("Members")
    assert [(row[0], row[3], row[4]) for row in console.rows()] == [(MARKUP, "instance-1", "load 0–2")]
    assert "A member joined" in console.click("Rebalances")
    console.click("Explain")
    assert console.page.locator(".notice").count() > 0 and "Cannot show" not in console.text()


def test_the_previewed_offsets_of_a_stopped_group_are_applied(console, cluster, name):
    create_topics(cluster, name)
    fill(cluster, name, [b"x"] * 10, timestamps=[int(1000 * time.time()) - 7_230_000] * 10)
    commit(cluster, "..", name, [4])
    console.open("/groups", q="..", order="lag")
    console.reload_until("the lag is known", lambda _: ["..", "Empty", "classic", "0", name, "6", "2 h"] in console.rows())
    console.click("..")
    assert console.rows()[0][:6] == [name, "0", "4", "10", "6", "2 h"]
    console.click("Reset offsets")
    assert "no offset in partition 7" in console.submit("Preview", partitions="0,7")
    assert "Invalid time" in console.submit("Preview", partitions="", to="time", value=MARKUP)
    assert "15 is read as milliseconds" in console.submit("Preview", to="time", value="15")
    console.click("Cancel")
    console.submit("Preview", to="latest", value="")
    assert console.rows() == [[name, "0", "4", "10", "Skips 6"]] and committed(cluster, "..") == {0: 4}
    fill(cluster, name, [b"after the preview"])
    assert "The offsets are reset" in console.click("Apply these offsets")
    assert committed(cluster, "..") == {0: 10}

    console.click("Reset offsets")
    console.submit("Preview", to="shift", value=-8)
    # librdkafka skips its leader query while it has no connection, so the client first waits for the metadata.
    admin_at(cluster.bootstrap).list_topics(name, timeout=30)
    [deleted] = admin_at(cluster.bootstrap).delete_records([TopicPartition(name, 0, 5)], request_timeout=30).values()
    deleted.result(60)
    assert "no longer has the previewed offset" in console.click("Apply these offsets")
    assert committed(cluster, "..") == {0: 10}
    console.click("Cancel")
    console.click("Delete")
    console.click("Delete group")
    assert "GROUP_ID_NOT_FOUND" in console.open("/group", group="..")


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_running_group_is_rewound_paused_and_resumed(console, cluster, name, protocol):
    create_topics(cluster, name)
    fill(cluster, name, [b"x"] * 5)
    offsets = []
    member = consuming(cluster, name, name, offsets, {"group.protocol": "consumer"} if protocol == "consumer" else None)
    until("the group has read everything", lambda: committed(cluster, name) == {0: 5})
    assert protocol in console.open("/group", group=name).split("Offsets")[0]
    console.click("Reset offsets")
    assert "The group is running" in console.submit("Preview", to="offset", value=3)
    console.click("Apply these offsets")
    until("it reads from offset 3 again", lambda: offsets == [0, 1, 2, 3, 4, 3, 4])
    console.click("Pause")
    assert "The group is paused" in console.click("Pause group")
    fill(cluster, name, [b"while paused"])
    assert "No partitions" in console.click("Members") and len(offsets) == 7
    console.click("Resume")
    assert "The group is paused" not in console.click("Resume group")
    until("it continues", lambda: offsets[7:] == [5])
    member.end()


@pytest.mark.java
def test_share_and_streams_groups_show_their_assignments(console, cluster):
    create_topics(cluster, "words", "counts")
    app = StreamsApp(cluster, "counting", ["words"], "counts", protocol="streams").start()
    consumer = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "queue", "client.id": MARKUP, "log_level": 0})
    consumer.subscribe(["words"])
    member = Background(lambda: consumer.poll(0.1), consumer.close)
    try:
        for group, kind in [("queue", "share"), ("counting", "streams")]:
            console.open("/group/members", group=group)
            console.reload_until(f"{group} has its partition", lambda text, kind=kind: "words 0" in text and kind in text)
            console.click("Queue" if kind == "share" else "Offsets")
            console.reload_until(f"{group} lists its offset", lambda _: ["words", "0"] in [row[:2] for row in console.rows()])
        console.open("/topic/groups", topic="words")
        assert [(row[0], row[2]) for row in console.rows()] == [("counting", "streams"), ("queue", "share")]
    finally:
        app.kill()
        member.end()


def test_an_open_transaction_is_listed_explained_and_aborted(console, cluster):
    create_topics(cluster, "ledger")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": MARKUP, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("ledger", b"uncommitted")
    assert producer.flush(60) == 0
    assert "Open since offset 0" in console.open("/topic/producers", topic="ledger")
    assert MARKUP in console.click("Explain", row="Open since")
    console.open("/transactions", state="Ongoing")
    console.click(MARKUP)
    assert console.rows() == [["ledger", "0", "Explain"]]
    assert "The transaction is aborted" in console.submit("Abort the transaction", confirm=True)
    assert "uncommitted" in console.open("/topic/records", topic="ledger")
    console.submit("Show", committed=True)
    console.reload_until("the abort marker is written", lambda text: "only transaction markers, or aborted" in text)


def test_aborted_and_pending_records_are_marked(console, cluster, name):
    create_topics(cluster, name, assignment=[[1]])
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name, "log_level": 0})
    producer.init_transactions(60)
    for value, end in [("a", producer.abort_transaction), ("b", producer.commit_transaction), ("c", producer.flush)]:
        producer.begin_transaction()
        producer.produce(name, value)
        assert producer.flush(60) == 0
        end(60)
    fill(cluster, name, [b"d"])
    for start, step in [("oldest", 1), ("newest", -1)]:
        console.open("/topic/records", topic=name, **{"from": start})
        assert [value for *_, value in console.records()][::step] == ["Aborted a", "b", "Pending c", "d"]
    assert "Its transaction was aborted" in console.open("/topic/record", topic=name, partition=0, offset=0)
    producer.abort_transaction(60)


def test_clients_quotas_and_explanations(console):
    console.open("/clients")
    console.submit("Search", q="onerror")
    software, *connections = console.rows()
    assert software[0] == "confluent-kafka-python" and software[1].startswith("2.")
    assert len(connections) == int(software[2]) and {row[0] for row in connections} == {MARKUP}

    console.open("/quotas")
    console.click("Add quota")
    assert "Choose a user" in console.submit("Add quota", producer_byte_rate=1 << 30)
    console.submit("Add quota", **{"default-user": True, "client-id": MARKUP})
    assert [row[:5] for row in console.rows()] == [["default", MARKUP, "–", "1.0 GiB/s", "–"]]
    console.click("Edit")
    assert "There are no quotas" in console.submit("Save", producer_byte_rate="")

    assert "This cluster has no authorizer" in console.open("/acls")
    for kind, subject in [("partition", "load-1"), ("topic", "load")]:
        console.open("/explain")
        text = console.submit("Explain", kind=kind, name=subject)
        assert subject in console.page.inner_text("h1") and console.page.locator(".notice").count() > 0 and "Cannot show" not in text
    console.open("/explain")
    assert "Invalid partition" in console.submit("Explain", kind="partition", name=MARKUP)


PAGES = [
    ("", {}), ("/broker", {"id": 1}), ("/topics", {}), ("/topics/deleted", {}), ("/topics/new", {}), ("/groups", {}), ("/transactions", {}),
    ("/clients", {}), ("/acls", {}), ("/users", {}), ("/users/groups", {}), ("/quotas", {}), ("/explain", {}), ("/topics/reassignments", {}),
    *[(f"/topic{view}", {"topic": "load"}) for view in ("", "/records", "/groups", "/producers", "/dead-letters", "/settings", "/explain")],
    *[(f"/group{view}", {"group": AWKWARD_GROUP}) for view in ("", "/members", "/rebalances", "/reset")],
]


@pytest.mark.long
def test_every_page_fits_a_narrow_screen_after_the_login(tab, secured):
    console = tab(secured.node(2), viewport={"width": 360, "height": 740}, color_scheme="dark")
    until("the group has committed", lambda: committed(secured, AWKWARD_GROUP))
    console.log_in("admin", "admin-secret")
    for path, query in PAGES:
        console.open(path, **query)
        assert console.page.locator(".notice[role=alert]").count() == 0 and "Cannot show" not in console.text(), path
        assert console.page.evaluate("document.documentElement.scrollWidth") <= 360 and not console.clipped(), path
        assert console.page.evaluate("[...document.querySelectorAll('input:not([type=hidden]), select, textarea')].every(it => it.labels.length)"), path


def test_a_phone_shows_the_lag_of_consumer_and_share_groups(tab, cluster):
    topic, group, queue = (f"warehouse.shipments.{it}.eu-west-1.with-a-name-that-is-wider-than-a-phone" for it in ("events", "billing", "workers"))
    create_topics(cluster, topic)
    commit(cluster, group, topic, [0])
    consumer = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": queue, "log_level": 0})
    consumer.subscribe([topic])
    member = Background(lambda: consumer.poll(0.1), consumer.close)
    console = tab(cluster.node(1), viewport={"width": 360, "height": 740})

    def shows(label, figures, path, **query):
        console.open(path, **query)
        console.reload_until(f"{path} shows {label}", lambda _: [row.get(label) for row in console.labelled_rows()] == figures)
        assert not console.clipped(), path

    try:
        shows("Unsettled", ["0"], "/group", group=queue)
    finally:
        member.end()
    fill(cluster, topic, [b"x"] * 12)
    shows("Lag", ["12"], "/group", group=group)
    shows("Waiting", ["12"], "/group", group=queue)
    shows("Lag", ["12", "12"], "/groups", q="warehouse")
    console.click("Group")
    assert [row[0] for row in console.rows()] == [group, queue] and "sort=" in console.page.url


def test_the_edit_links_of_the_settings_are_in_view(tab, cluster):
    create_topics(cluster, "wide", config={"leader.replication.throttled.replicas": ",".join(f"{index}:1" for index in range(60))})
    for width in (1366, 900):
        console = tab(cluster.node(1), viewport={"width": width, "height": 768})
        console.open("/topic/settings", topic="wide")
        edges = console.page.evaluate("[...document.querySelectorAll('td.row-actions a')].map(it => it.getBoundingClientRect().right)")
        assert edges and max(edges) <= console.page.evaluate("document.querySelector('.scroll').getBoundingClientRect().right"), width


def test_the_theme_follows_the_system_until_it_is_switched(tab, cluster):
    console = tab(cluster.node(1), color_scheme="dark")

    def is_dark():
        return console.page.evaluate("getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0] < 64")

    console.open("/users")
    assert is_dark()
    console.page.click("#theme")
    console.open("/quotas")
    assert not is_dark()


def test_records_are_reached_by_keyboard_alone(console, events):
    keyboard = console.page.keyboard

    def tab_to(selector):
        until(f"{selector} has the focus", lambda: keyboard.press("Tab") or console.page.locator(f"{selector}:focus-visible").count(), every=0)
        assert console.page.evaluate("getComputedStyle(document.activeElement).outlineStyle") == "solid"

    def enter():
        with console.page.expect_navigation():
            keyboard.press("Enter")

    console.open("/topics")
    tab_to(".skip")
    keyboard.press("Enter")
    tab_to("[name=q]")
    keyboard.type(events)
    enter()
    tab_to("td a[href*=records]")
    enter()
    tab_to("summary")
    keyboard.press("Enter")
    assert '"n": 119' in console.page.inner_text(".record[open] .record-body")


def test_users_act_under_their_acls_and_learn_which_permission_is_missing(tab, secured):
    admin, user = tab(secured.node(1)), tab(secured.node(1))
    assert "load" not in admin.open("/topics") and admin.page.inner_text("h1") == "Log in"
    admin.submit("Log in", user=MARKUP, password="wrong")
    assert admin.page.locator(".notice[role=alert]").count() == 1 and admin.page.input_value("#user") == MARKUP
    assert "load" in admin.submit("Log in", user="admin", password="admin-secret")

    admin.open("/users")
    admin.click("Add user")
    admin.submit("Save", name=MARKUP, password="first-secret")
    admin.click("Change password")
    admin.submit("Save", password="second-secret")
    assert [row[:3] for row in admin.rows()] == [[MARKUP, "SCRAM-SHA-512", "4,096"]]
    principal = f"User:{MARKUP}"
    assert f"{principal} needs the Describe permission on the cluster" in user.log_in(MARKUP, "second-secret")
    assert "There are no topics that you may describe" in user.open("/topics")
    assert f"{principal} needs the Describe permission on topic load" in user.open("/topic", topic="load")

    for operation in ("DESCRIBE", "READ"):
        admin.open("/acls")
        admin.click("Add ACL")
        admin.submit("Add ACL", principal=principal, operation=operation, name="lo", pattern="PREFIXED")
        assert [principal, "ALLOW", operation, "TOPIC", "lo prefix", "*", "Remove"] in admin.rows()
        user.open("/topic/records", topic="load")
        user.reload_until("the ACL applies", lambda text, operation=operation: user.records() if operation == "READ" else "needs the Read permission" in text)
    user.click("Produce a record")
    assert "needs the Write permission on topic load" in user.submit("Produce", value="denied")
    assert "Write" in user.click("Explain this decision")
    user.open("/topic/delete", topic="load")
    assert "needs the Delete permission on topic load" in user.submit("Delete topic", confirm="load")
    user.open("/topics/new")
    assert "needs the Create permission on topic mine" in user.submit("Create topic", name="mine")
    assert "needs the Describe permission on the cluster" in user.open("/topics/reassignments")
    for path, operation in [("/acls", "Describe"), ("/users", "Describe"), ("/clients", "Describe"), ("/quotas", "DescribeConfigs")]:
        assert f"needs the {operation} permission on the cluster" in user.open(path)
    assert f"needs the Describe permission on group {SHOWN_GROUP}" in user.open("/group", group=AWKWARD_GROUP)

    admin.click("Explain access")
    assert "prefix" in admin.submit("Explain access", principal=principal, operation="Read", resource="topic:load").lower()
    admin.open("/acls")
    admin.click("Remove", row="READ")
    admin.click("Remove ACL")
    assert [row[2] for row in admin.rows()] == ["DESCRIBE"]
    admin.open("/users")
    admin.click("Delete")
    assert "There are no SCRAM users" in admin.click("Delete credential")
    with admin.page.expect_navigation():
        admin.page.get_by_text("Log out").click()
    assert "load" not in admin.open("/topics") and admin.page.inner_text("h1") == "Log in"


@pytest.mark.long
@pytest.mark.node
def test_no_page_has_axe_findings(tab, secured, new_broker):
    create_topics(secured, "axe")
    source = new_broker("axe-source")
    create_topics(source, "axe-copy")
    subprocess.run([places.OTTLA, "mirror", "create", "axe", "--source", source.bootstrap, "--topics", "axe-copy", "-b", secured.bootstrap], check=True)
    producer = Producer({"bootstrap.servers": secured.bootstrap, "transactional.id": "axe", "transaction.timeout.ms": 600_000, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("axe", b'{"n": 1}', bytes(range(32)), headers={"trace": "1"})
    assert producer.flush(60) == 0
    until("the group has committed", lambda: committed(secured, AWKWARD_GROUP))
    console = tab(secured.node(1), viewport={"width": 480, "height": 740})
    console.open()
    findings = {"login": console.axe_findings()}
    console.log_in("admin", "admin-secret")
    console.shows("Peak")
    findings["overview"] = console.axe_findings()
    console.open("/topic/setting", topic="load", key="retention.ms")
    console.submit("Save", value=7)
    findings["confirmation"] = console.axe_findings()
    console.open("/topic", topic="missing")
    findings["failure"] = console.axe_findings()
    routes = re.findall(r'^    route!\("(/.*?)"', (places.PACKAGE / "crates/http/src/http/console/pages/routes.rs").read_text(), re.MULTILINE)
    assert len(routes) > 40
    common = {"topic": "axe", "partition": 0, "offset": 0, "key": "retention.ms", "group": AWKWARD_GROUP, "user": "axe", "mechanism": "SCRAM-SHA-512"}
    acl = {"principal": "User:axe", "host": "*", "permission": "ALLOW", "operation": "READ", "type": "TOPIC", "pattern": "LITERAL", "name": "axe"}
    special = {"/broker": {"id": 1}, "/transaction": {"id": "axe"}, "/acls/delete": acl, "/mirror": {"mirror": "axe"}, "/mirror/groups": {"mirror": "axe"}}
    findings |= {path: console.axe_findings(path, **special.get(path, common)) for path in routes if not path.endswith("/download")}
    producer.abort_transaction(60)
    assert not any(findings.values()), "\n".join(f"{page}: {finding}" for page, found in findings.items() for finding in found)


def test_a_broker_that_is_down_degrades_pages_without_failing_them(console, cluster):
    create_topics(cluster, "split", assignment=[[1], [3]])
    fill(cluster, "split", [b"first", b"second"], partitions=2)
    cluster.node(3).kill()
    console.open()
    console.reload_until("the broker is fenced", lambda text: "Fenced" in text and "The cluster needs attention" in text)
    console.click("Show the degraded topics")
    assert ["split", "1 offline"] in [row[:2] for row in console.rows()]
    console.open("/topic", topic="split")
    assert [(row[1], row[5]) for row in console.rows()] == [("1", "1"), ("No leader", "–")]
    assert "no leader" in console.click("Explain", row="No leader")
    assert "have no leader and are left out: 1" in console.open("/topic/records", topic="split")
    assert console.records() == [(0, 0, "null", "first")]
    for path in ("/groups", "/transactions", "/clients"):
        console.open(path)
        assert console.rows() and console.page.locator(".notice[role=alert]").count() == 0, path
