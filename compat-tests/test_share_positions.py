"""Backups and mirrors keep the position of a share group: it may repeat records, but skips none."""
import subprocess

import pytest
from rig.backup import Store
from rig.broker import Broker
from rig.mirroring import AUTHORIZER, QUICK_REFRESH, Site
from rig.queues import (
    FAST_SHARES, check_source_without_initial_offsets, create_queue, create_replayed_letter, numbers, offsets, settings, take, take_rest, until_offset, worker,
)
from rig.wait import until

pytestmark = pytest.mark.ottla_only("it has no backups or mirrors")

LIMIT, DEAD_LETTERS = "share.delivery.count.limit", "errors.deadletterqueue.topic.name"


def shared_site(request, name):
    broker = Broker(name, FAST_SHARES | QUICK_REFRESH)
    broker.start()
    yield Site(broker)
    broker.end(getattr(request.session, "some_failed", False))


@pytest.fixture(scope="module")
def source(request):
    yield from shared_site(request, "queue-source")


@pytest.fixture(scope="module")
def target(request):
    yield from shared_site(request, "queue-target")


def mirror(target, source, name, topics=""):
    target.run(f"mirror create {name} --source {source.bootstrap} --topics {topics or name} --groups {name}")


def status(site, name):
    """What the mirror `name` reports of the group of that name."""
    return next((it for it in site.describe(name)["groups"] if it["group"] == name), {})


def until_error(site, name, text):
    until(f"the mirror reports {text!r}", lambda: text in (status(site, name).get("error") or ""), every=0.25)


def until_synced(source, target, name, limit):
    """Waits for a round of the share group sync, which shows in a copied setting."""
    source.run(f"configs set --group {name} {LIMIT}={limit}")
    until("the setting is copied", lambda: settings(target, name).get(LIMIT) == str(limit), every=0.25)


def warnings_of(site, arguments):
    return subprocess.run(site.command(arguments), capture_output=True, text=True, timeout=120, check=False).stderr


def test_a_restore_continues_at_the_chosen_point_with_the_settings(source, target, name, tmp_path):
    store, letters = Store(tmp_path), f"dlq.{name}"
    source.run(f"topics create {letters} --config errors.deadletterqueue.group.enable=true")
    create_queue(source, name, 10, settings=f"{LIMIT}=3 {DEAD_LETTERS}={letters}")
    take(source, name, 4)
    first = store.create(source, f"--topics {name},{letters}")
    take(source, name, 3)
    store.create(source, f"--topics {name},{letters}")
    options = f"--at {first['point']} --rename {name}={name}.new --rename {letters}={letters}.new"
    assert store.restore(target, options)["restored"]["groups"] == [name]
    assert settings(target, name) == settings(source, name) | {DEAD_LETTERS: f"{letters}.new"}
    assert take_rest(target, name, f"{name}.new") == numbers(4, 10)
    assert name in store.restore(target, options)["restored"]["unchanged_groups"]
    assert offsets(target, name, f"{name}.new") == {0: 10}
    store.restore(target, f"{options} --reset-group {name}")
    assert offsets(target, name, f"{name}.new") == {0: 4}


def test_a_group_that_has_acknowledged_nothing_keeps_its_backlog(source, target, name, tmp_path):
    source.run(f"topics create {name} --partitions 1")
    source.write(name, "before")
    assert take_rest(source, name) == []
    source.write(name, "backlog")
    source.run(f"topics alter {name} --partitions 2")
    source.run(f"produce {name} --partition 1", "added\n")
    store = Store(tmp_path)
    store.create(source, f"--topics {name}")
    store.restore(target)
    assert sorted(take_rest(target, name)) == ["added", "backlog"]


def test_a_restore_names_a_consumer_group_and_an_active_group(source, target, name, tmp_path):
    create_queue(source, name, 5)
    take(source, name, 2)
    store, other = Store(tmp_path), f"{name}.other"
    store.create(source, f"--topics {name}")
    target.run(f"topics create {other}")
    target.run(f"groups reset-offsets {name} --topic {other} --to-earliest --yes")
    assert "a consumer group here" in target.run(f"backup restore {store} --yes", status=1)
    assert settings(target, name) == {}
    target.run(f"groups delete {name} --yes")
    with worker(target, name, other):
        assert "it has members" in target.run(f"backup restore {store} --yes", status=1)
    store.restore(target)
    assert take_rest(target, name) == numbers(2, 5)


def test_a_failover_continues_at_the_copied_offset_and_a_failback_copies_it_back(source, target, name):
    create_queue(source, name, 10)
    take(source, name, 6)
    mirror(target, source, name)
    until_offset(target, name, 6)
    source.run(f"groups reset-offsets {name} --to-offset 2 --yes")
    until_offset(target, name, 2)
    target.until_copy_of(source, name)
    target.run(f"mirror failover {name} --yes")
    source.write(name, "diverged")
    assert take(source, name, 3) == numbers(2, 5)
    target.write(name, 10, 11)
    assert take(target, name, 9) == numbers(2, 11)
    source.run(f"mirror failback {name}-back --source {target.bootstrap} --topics {name} --yes")
    until_offset(source, name, 11)
    source.run(f"mirror promote {name}-back --yes")
    assert take_rest(source, name) == ["11"]


def test_a_failover_names_the_command_that_repeats_a_recent_replay(source, target, name):
    # The copy gets the replay's state and a start offset beyond the record, as it does if the source is lost before the next sync.
    letters = create_replayed_letter(source, name)
    mirror(target, source, name, f"{name},{letters}.*")
    until_offset(target, name, 3)
    for topic in (name, letters, f"{letters}.replays"):
        target.until_copy_of(source, topic)
    assert f"dead-letters replay {letters} --again --replayed-since" in warnings_of(target, f"mirror failover {name} --yes")
    assert target.json(f"dead-letters replay {letters} --again --replayed-since 1h")["redelivered"] == 1
    assert take(target, name, 1) == ["1"]


def test_a_switch_warns_of_a_dead_letter_topic_that_is_not_mirrored(source, target, name):
    letters = f"dlq.{name}"
    source.run(f"topics create {letters} --config errors.deadletterqueue.group.enable=true")
    create_queue(source, name, 1, settings=f"{DEAD_LETTERS}={letters}")
    take(source, name, 1)
    mirror(target, source, name)
    until("the group is synced", lambda: status(target, name) and DEAD_LETTERS in settings(target, name), every=0.25)
    warning = f"dead-letter topic {letters} of share group {name} does not exist here"
    for switch in ("promote", "failover"):
        assert warning in warnings_of(target, f"mirror {switch} {name} --dry-run")
    target.run(f"topics create {letters}")
    assert warning not in warnings_of(target, f"mirror failover {name} --dry-run")


def test_a_failback_rewinds_a_group_that_began_among_the_diverged_records(source, target, name):
    source.run(f"topics create {name}")
    source.write(name, "shared")
    mirror(target, source, name)
    target.until_copy_of(source, name)
    target.run(f"mirror failover {name} --yes")
    source.write(name, "diverged")
    assert take_rest(source, name) == []
    target.write(name, "new")
    source.run(f"mirror failback {name}-back --source {target.bootstrap} --topics {name} --yes")
    assert take(source, name, 1) == ["new"]


def test_an_offset_beyond_the_copy_skips_no_new_record(source, target, name):
    create_queue(source, name, 0)
    source.write(name, *("x" * 100_000 for _ in range(120)))
    take(source, name, 120)
    target.run(f"mirror create {name} --source {source.bootstrap} --topics {name} --groups {name} --throttle 1")
    until("the offset is clamped", lambda: status(target, name).get("clamped_partitions") == 1 and offsets(target, name), every=0.25)
    target.run(f"mirror failover {name} --yes")
    target.write(name, "new")
    assert target.bounds(name)[1] < 120
    assert take_rest(target, name)[-1:] == ["new"]


def test_offsets_follow_in_both_directions_while_each_broker_is_down(source, new_cluster, name):
    cluster = new_cluster("queue-standby", properties=FAST_SHARES | QUICK_REFRESH)
    target, groups = Site(cluster), [f"{name}-{it}" for it in range(3)]
    create_queue(source, name, 10)
    for group in groups:
        source.run(f"configs set --group {group} share.auto.offset.reset=earliest")
        take(source, group, 5, name)
    target.run(f"mirror create {name} --source {source.bootstrap} --topics {name} --groups {name}-.*")
    for group in groups:
        until_offset(target, group, 5, name)
    for node, offset in zip(cluster.nodes, (2, 8, 4), strict=True):
        cluster.until_in_sync(name, "__consumer_offsets", "__share_group_state")
        node.stop()
        for group in groups:
            source.run(f"groups reset-offsets {group} --to-offset {offset} --yes")
        for group in groups:
            until_offset(target, group, offset, name)
        node.start()
    target.run(f"mirror promote {name} --yes")
    assert take(target, groups[0], 6, name) == numbers(4, 10)


def test_an_acl_that_is_wider_than_the_mirror_is_copied_for_the_group(new_broker, name):
    source, target = (Site(new_broker(it, FAST_SHARES | QUICK_REFRESH | AUTHORIZER)) for it in ("queue-acls", "queue-acls-copy"))
    create_queue(source, name, 1)
    take(source, name, 1)
    source.run("acls add --allow-principal User:worker --group '*' --operation Read")
    target.run(f"mirror create {name} --source {source.bootstrap} --groups {name} --acls")
    until("the group has the ACL", lambda: name in target.run("acls list"), every=0.25)


def test_a_promotion_waits_for_the_members_and_keeps_local_progress(source, target, name):
    create_queue(source, name, 4)
    mirror(target, source, name)
    with worker(source, name):
        until_offset(target, name, 4)
        assert f"group {name} has 1 member at the source" in target.run(f"mirror promote {name} --dry-run", status=1)
    source.write(name, *range(4, 10))
    until("the source's group is empty", lambda: status(target, name)["source_members"] == 0, every=0.25)
    assert take(target, name, 3) == numbers(4, 7)
    until_synced(source, target, name, 7)
    assert (offsets(target, name), status(target, name)["location"]) == ({0: 7}, "LOCAL")
    target.run(f"mirror promote {name} --yes")
    assert take_rest(target, name) == numbers(7, 10)


def test_settings_follow_the_source_unless_they_are_set_here(source, target, name):
    create_queue(source, name, 1, settings="share.isolation.level=read_committed")
    take(source, name, 1)
    mirror(target, source, name)
    until_synced(source, target, name, 3)
    target.run(f"configs set --group {name} share.auto.offset.reset=latest")
    source.run(f"configs set --group {name} share.auto.offset.reset=by_duration:PT1H")
    source.run(f"configs delete --group {name} share.isolation.level --yes")
    until_synced(source, target, name, 4)
    assert settings(target, name) == {LIMIT: "4", "share.auto.offset.reset": "latest"}


def test_a_group_that_only_shares_its_name_is_left_alone_and_reported(source, target, name):
    create_queue(source, name, 10)
    mirror(target, source, name)
    target.until_copy_of(source, name)
    target.run(f"configs set --group {name} share.auto.offset.reset=earliest")
    take(target, name, 2)
    take(source, name, 6)
    until_error(target, name, "its own share group")
    assert offsets(target, name) == {0: 2}
    assert "its own share group" in target.run(f"mirror promote {name} --yes --timeout 30s", status=1)
    target.run(f"groups delete {name} --yes")
    until_offset(target, name, 6)


def test_a_consumer_group_of_the_same_name_is_reported(source, target, name):
    create_queue(source, name, 3)
    take(source, name, 2)
    target.run(f"topics create {name}.other")
    target.run(f"groups reset-offsets {name} --topic {name}.other --to-earliest --yes")
    mirror(target, source, name)
    until_error(target, name, "a consumer group of that name")
    target.run(f"groups delete {name} --yes")
    until_offset(target, name, 2)


def test_opposite_mirrors_copy_the_offsets_on_a_copy_back(source, target, name):
    """The group works only in `target`, on that cluster's own topic and on the copy of the other's."""
    east, west = f"{name}.east", f"{name}.west"
    for site, topic in ((source, east), (target, west)):
        site.run(f"topics create {topic}")
        site.write(topic, *range(10))
    mirror(target, source, name, east)
    mirror(source, target, name, west)
    target.until_copy_of(source, east)
    target.run(f"configs set --group {name} share.auto.offset.reset=earliest")
    take(target, name, 3, east)
    until_offset(source, name, 3, east)
    take(target, name, 2, east)
    until_offset(source, name, 5, east)
    # Members on one topic do not keep the offsets of another from being copied.
    with worker(source, name, east) as member:
        member.until_printed("9")
        take(target, name, 4, west)
        until_offset(source, name, 4, west)
        until_offset(target, name, 10, east)
        assert member.output().splitlines() == numbers(5, 10)


def test_missing_rights_and_rejected_settings_are_reported(new_broker, target, name, tmp_path):
    open_to_all = AUTHORIZER | {"super.users": "", "allow.everyone.if.no.acl.found": "true", "group.share.max.delivery.count.limit": 20}
    source = Site(new_broker("queue-rights", FAST_SHARES | open_to_all))
    create_queue(source, name, 5, settings=f"{LIMIT}=20")
    take(source, name, 2)
    mirror(target, source, name)
    until_error(target, name, LIMIT)
    assert settings(target, name) == {"share.auto.offset.reset": "earliest"}
    store = Store(tmp_path)
    store.create(source, f"--topics {name}")
    other = Site(new_broker("queue-limits", FAST_SHARES))
    assert f"{LIMIT}=20" in other.run(f"backup restore {store} --yes", status=1)
    assert (offsets(other, name), settings(other, name)) == ({0: 2}, {"share.auto.offset.reset": "earliest"})
    source.run(f"acls add --allow-principal User:ANONYMOUS --group {name} --operation Read")
    until_error(target, name, "needs DescribeConfigs")
    take(source, name, 1)
    until_offset(target, name, 3)
    assert "lacks the settings of 1 share group" in str(store.create(source, f"--topics {name}")["warnings"])
    source.run(f"acls add --deny-principal User:ANONYMOUS --group {name} --operation Describe")
    until_error(target, name, "GROUP_AUTHORIZATION_FAILED")
    assert "lacks the offsets of 1 share group" in str(store.create(source, f"--topics {name}")["warnings"])


@pytest.mark.java
def test_the_source_may_be_kafka(ends, target, name, tmp_path):
    node = ends(Broker("queue-kafka", FAST_SHARES, kind="kafka"))
    node.start()
    check_source_without_initial_offsets(Site(node), target, name, Store(tmp_path))
