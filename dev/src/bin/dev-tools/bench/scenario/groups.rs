//! What the coordinator of groups does: commits, groups that form, what it keeps in memory, how it comes back.

use std::io;

use super::{Cx, Metrics, Scenario, wrong};
use crate::bench::broker::Broker;
use crate::bench::client::{Client, Topic, commit_of};
use crate::bench::load::commits;
use crate::bench::load::members::{Members, Protocol};
use crate::bench::measure::{Usage, Window};
use crate::bench::warm_up::Round;

pub(super) const OFFSET_COMMITS: Scenario = Scenario {
    name: "offset-commits",
    about: "256 consumers in 64 groups commit 10 partitions each, one request each in flight",
    more: &["commit_s", "commit_per_cpu_s"],
    less: &["broker_cpu_us_per_commit"],
    run: offset_commits,
};

pub(super) const OFFSETS_LOAD: Scenario = Scenario {
    name: "offsets-load",
    about: "a million offsets in one partition, kill -9, start: until they are told; then all are counted",
    more: &[],
    less: &["ready_s", "ready_cpu_s", "anon_bytes_per_offset"],
    run: offsets_load,
};

pub(super) const GROUP_MEMORY: Scenario = Scenario {
    name: "group-memory",
    about: "what 10,000 groups of one consumer keep, and 100 groups of 100",
    more: &[],
    less: &[
        "classic_kib_per_group",
        "classic_kib_per_member",
        "consumer_kib_per_group",
        "consumer_kib_per_member",
    ],
    run: group_memory,
};

const GROUP_LESS: &[&str] =
    &["form_s", "form_cpu_s", "one_more_s", "one_more_cpu_s", "cpu_us_per_heartbeat", "anon_kib_per_member"];

pub(super) const GROUP_CLASSIC: Scenario = Scenario {
    name: "group-classic",
    about: "2,000 consumers form a group by JoinGroup and SyncGroup; one more comes; all send heartbeats",
    more: &[],
    less: GROUP_LESS,
    run: |cx| group(cx, Protocol::Classic),
};

pub(super) const GROUP_CONSUMER: Scenario = Scenario {
    name: "group-consumer",
    about: "the same by the consumer protocol (KIP-848)",
    more: &[],
    less: GROUP_LESS,
    run: |cx| group(cx, Protocol::Consumer),
};

pub(super) const GROUP_SHARE: Scenario = Scenario {
    name: "group-share",
    about: "the same with 1,000 members of a share group (KIP-932) on 100 partitions",
    more: &[],
    less: GROUP_LESS,
    run: |cx| group(cx, Protocol::Share),
};

pub(super) const GROUP_STREAMS: Scenario = Scenario {
    name: "group-streams",
    about: "the same with 2,000 members of a streams group (KIP-1071)",
    more: &[],
    less: GROUP_LESS,
    run: |cx| group(cx, Protocol::Streams),
};

/// Classic groups wait for their first members for a second, as long as those of consumers and share groups take until their next
/// assignment. A share group may have 200 members, and no more than 1,000 where that is set; the others have no limit. Streams
/// groups keep to their 3 seconds: Apache Kafka takes nothing from members that came early for those that come after.
const SETTINGS: &[(&str, &str)] =
    &[("group.initial.rebalance.delay.ms", "1000"), ("group.share.max.size", "1000")];
/// Heartbeats of each member that are measured.
const HEARTBEATS: usize = 20;

fn offset_commits(cx: &Cx<'_>) -> io::Result<Metrics> {
    const GROUPS: usize = 64;
    const OFFSET: i64 = 1_000_000;
    let broker = cx.start(SETTINGS)?;
    let topic = broker.topic("bench", 40, &[])?;
    let mut members = Members::connect(&broker, (Protocol::Classic, &topic), "commits", (GROUPS, 4))?;
    members.join()?;
    let mut committers = members.into_committers(OFFSET)?;
    let mut commit_for = |window| commits::run(broker.pid(), &mut committers, window);
    cx.warmup.run(|window| commit_for(window).map(|it| Round::of(it.requests, &it.usage)))?;
    let done = commit_for(cx.window(10))?;
    let mut client = Client::connect(broker.address())?;
    let mut checked = 0;
    for group in 0..GROUPS {
        let found = client.committed(&format!("commits-{group}"))?;
        if found != vec![OFFSET; topic.partitions as usize] {
            return Err(wrong(format!("group {group} has committed {found:?}")));
        }
        checked += found.len();
    }
    let (requests, usage) = (done.requests as f64, &done.usage);
    let mut metrics = Metrics::default();
    metrics
        .put("commit_s", requests / usage.wall_s)
        .put("commit_per_cpu_s", requests / usage.broker_s)
        .put("broker_cpu_us_per_commit", usage.broker_s * 1e6 / requests)
        .put("checked_records", checked as f64)
        .usage(usage)
        .memory(&broker)?;
    Ok(metrics)
}

fn offsets_load(cx: &Cx<'_>) -> io::Result<Metrics> {
    let (groups, partitions) = (cx.count(1000), cx.count(1000) as i32);
    let mut broker = cx.start(&[("offsets.topic.num.partitions", "1")])?;
    let topic = broker.topic("bench", partitions, &[])?;
    let name = |group| format!("load-{group}");
    let mut client = Client::connect(broker.address())?;
    client.coordinated(&name(0))?;
    for group in 0..groups {
        client.commit(&commit_of(&name(group), &topic, 0..partitions, group as i64))?;
    }
    broker.kill()?;
    let began = broker.launch()?;
    broker.wait_answers()?;
    let answers = began.elapsed();
    let mut client = Client::connect(broker.address())?;
    client.coordinated(&name(0))?;
    let (ready, cpu, memory) = (began.elapsed(), broker.cpu_seconds(), broker.memory()?);
    for group in 0..groups {
        let found = client.committed(&name(group))?;
        if found != vec![group as i64; partitions as usize] {
            return Err(wrong(format!("{} has {} offsets, or others", name(group), found.len())));
        }
    }
    let offsets = groups as f64 * f64::from(partitions);
    let mut metrics = Metrics::default();
    metrics
        .put("ready_s", ready.as_secs_f64())
        .put("ready_cpu_s", cpu)
        .put("anon_bytes_per_offset", memory.anonymous * 1024.0 / offsets)
        .put("answers_s", answers.as_secs_f64())
        .put("checked_records", offsets)
        .memory(&broker)?;
    Ok(metrics)
}

fn group_memory(cx: &Cx<'_>) -> io::Result<Metrics> {
    let mut metrics = Metrics::default();
    for (name, protocol, groups, each) in [
        ("classic_kib_per_group", Protocol::Classic, 10_000, 1),
        ("classic_kib_per_member", Protocol::Classic, 100, 100),
        ("consumer_kib_per_group", Protocol::Consumer, 10_000, 1),
        ("consumer_kib_per_member", Protocol::Consumer, 100, 100),
    ] {
        let broker = cx.start(SETTINGS)?;
        let topic = broker.topic("bench", each as i32, &[])?;
        let mut members = Members::connect(&broker, (protocol, &topic), "memory", (cx.count(groups), each))?;
        metrics.put(name, join(cx, &broker, &mut members)?.1);
    }
    Ok(metrics)
}

/// Has members join. -> what that took, and what private memory there is for each then, in KiB
fn join(cx: &Cx<'_>, broker: &Broker, members: &mut Members) -> io::Result<(Usage, f64)> {
    cx.settle();
    let before = broker.memory()?.anonymous;
    let window = Window::begin(broker.pid());
    members.join()?;
    let usage = window.end();
    cx.settle();
    Ok((usage, (broker.memory()?.anonymous - before) / members.len() as f64))
}

fn group(cx: &Cx<'_>, protocol: Protocol) -> io::Result<Metrics> {
    let (size, partitions) = match protocol {
        // Share groups are for more members than partitions.
        Protocol::Share => (cx.count(1000) - 1, cx.count(100) as i32),
        Protocol::Classic | Protocol::Consumer | Protocol::Streams => {
            (cx.count(2000), cx.count(2000) as i32 + 1)
        }
    };
    let broker = cx.start(SETTINGS)?;
    let topic = broker.topic("bench", partitions, &[])?;
    warm_up(cx, &broker, (protocol, &topic))?;
    let mut members = Members::connect(&broker, (protocol, &topic), "group", (1, size))?;
    let (formed, kib_each) = join(cx, &broker, &mut members)?;
    let window = Window::begin(broker.pid());
    (0..HEARTBEATS).try_for_each(|_| members.beat())?;
    let stayed = window.end();
    let window = Window::begin(broker.pid());
    members.join_one_more(&broker)?;
    let joined = window.end();
    let mut metrics = Metrics::default();
    metrics
        .put("form_s", formed.wall_s)
        .put("form_cpu_s", formed.broker_s)
        .put("one_more_s", joined.wall_s)
        .put("one_more_cpu_s", joined.broker_s)
        .put("cpu_us_per_heartbeat", stayed.broker_s * 1e6 / (HEARTBEATS * size) as f64)
        .put("anon_kib_per_member", kib_each)
        .usage(&formed)
        .memory(&broker)?;
    Ok(metrics)
}

/// Smaller groups form, stay for a while and leave, again and again.
fn warm_up(cx: &Cx<'_>, broker: &Broker, of: (Protocol, &Topic)) -> io::Result<()> {
    let mut groups = 0;
    cx.warmup.run(|_| {
        let window = Window::begin(broker.pid());
        let mut members = Members::connect(broker, of, &format!("warm-{groups}"), (1, cx.count(200)))?;
        members.join()?;
        (0..HEARTBEATS).try_for_each(|_| members.beat())?;
        members.leave()?;
        groups += 1;
        Ok(Round::of(1, &window.end()))
    })
}
