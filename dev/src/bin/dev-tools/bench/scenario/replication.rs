//! The produce scenarios on three nodes with three replicas.

use std::io;

use super::{BATCHES, Cx, Metrics, PARTITIONS, SINGLE, Scenario, produce_metrics, warm_up_with};
use crate::bench::broker::Broker;
use crate::bench::client::Topic;
use crate::bench::cluster::{Cluster, TOPIC};
use crate::bench::frames::Shape;
use crate::bench::load::produce;
use crate::bench::scratch::{DELETE_PROMPTLY, ScratchTopics, warms_up_on_measured_topic};
use crate::bench::warm_up::LEAD_IN;

pub(super) const NODES: u16 = 3;

pub(super) const MAX: Scenario = Scenario {
    name: "repl3-max",
    about: "as produce-max, with three replicas on three nodes and 2 connections to each",
    more: &["mb_s"],
    less: &["broker_cpu_s_per_gb", "ack_p50_ms", "ack_p99_ms"],
    run: |cx| run(cx, BATCHES, (2, 2)),
};

pub(super) const SMALL: Scenario = Scenario {
    name: "repl3-small",
    about: "as produce-small, with three replicas on three nodes and 20 connections to each",
    more: &["req_s"],
    less: &["broker_cpu_us_per_req", "ack_p50_ms", "ack_p99_ms"],
    run: |cx| run(cx, SINGLE, (20, 1)),
};

fn start_nodes(cx: &Cx<'_>) -> io::Result<Cluster> {
    let properties = [("min.insync.replicas", "2"), ("offsets.topic.replication.factor", "3")];
    Broker::start_cluster(cx.kind, cx.site, NODES, &[properties, DELETE_PROMPTLY].concat()).map(Cluster)
}

/// Starts the nodes, creates the topic and waits for full ISRs.
pub(super) fn start(cx: &Cx<'_>, default_partitions: i32) -> io::Result<(Cluster, Topic)> {
    let cluster = start_nodes(cx)?;
    let topic = cluster.create_only_topic(TOPIC, cx.partitions(default_partitions))?;
    Ok((cluster, topic))
}

/// Adds the nodes' total memory, and the number of shrunken ISRs, which would flatter the other results.
pub(super) fn finish(cluster: &Cluster, mut metrics: Metrics) -> io::Result<Metrics> {
    let memory: Vec<_> = cluster.0.iter().map(Broker::memory).collect::<io::Result<_>>()?;
    metrics
        .put("rss_mib", memory.iter().map(|it| it.rss / 1024.0).sum())
        .put("anon_mib", memory.iter().map(|it| it.anonymous / 1024.0).sum())
        .put("under_replicated", cluster.under_replicated()? as f64);
    Ok(metrics)
}

/// `each` is the number of connections to a leader, and of requests in flight on a connection.
fn run(cx: &Cx<'_>, shape: Shape, each: (usize, usize)) -> io::Result<Metrics> {
    let cluster = start_nodes(cx)?;
    let create = |name: &str| cluster.create_only_topic(name, cx.partitions(PARTITIONS));
    let load = |topic: &Topic, plan: &produce::Plan| produce::run(&cluster.nodes()?, topic, plan);
    let plan = cx.produce_plan(shape, each);
    let (plan, topic) = if warms_up_on_measured_topic(&shape) {
        let topic = create(TOPIC)?;
        (warm_up_with(cx, LEAD_IN, plan, |plan| load(&topic, plan))?, topic)
    } else {
        let round = |plan: &_| ScratchTopics::on(&cluster.0).with(create, |topic| load(topic, plan));
        (warm_up_with(cx, LEAD_IN, plan, round)?, create(TOPIC)?)
    };
    cluster.0[0].sync_disk()?;
    let done = load(&topic, &plan)?;
    finish(&cluster, produce_metrics(&done))
}
