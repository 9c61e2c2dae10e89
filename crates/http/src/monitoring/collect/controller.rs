//! The series of the metadata quorum and the controller.

use std::fmt;

use crate::controller::ControllerStats;
use crate::metadata::racks::{RackRule, RackRules};
use crate::metadata::{NO_LEADER, Partition};
use crate::monitoring::catalog::{self as metric, Metric};
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::{Foreign, Number, Text};
use crate::monitoring::health::is_under_replicated;
use crate::monitoring::snapshot::Snapshot;
use crate::types::NodeId;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    write_quorum(snapshot, out)?;
    if let Some(stats) = snapshot.broker.controller.stats() {
        write_controller(snapshot, stats, out)?;
    }
    if snapshot.is_active_controller && snapshot.has_exporter_series {
        write_cluster(snapshot, out)?;
    }
    Ok(())
}

fn write_quorum(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let quorum = &snapshot.quorum;
    for (metric, alias, value) in [
        (metric::RAFT_LEADER, metric::RAFT_LEADER_ALIAS, quorum.leader.unwrap_or(-1).into()),
        (metric::RAFT_EPOCH, metric::RAFT_EPOCH_ALIAS, quorum.epoch.into()),
        (metric::RAFT_VOTE, metric::RAFT_VOTE_ALIAS, quorum.vote.unwrap_or(-1).into()),
        (metric::RAFT_HIGH_WATERMARK, metric::RAFT_HIGH_WATERMARK_ALIAS, quorum.high_watermark),
        (metric::RAFT_LOG_END, metric::RAFT_LOG_END_ALIAS, quorum.log_end_offset),
    ] {
        out.single(metric, value)?;
        out.single(alias, value)?;
    }
    let rate = quorum.records_per_second;
    let (appended, fetched) = if snapshot.is_active_controller { (rate, 0.0) } else { (0.0, rate) };
    let latency = snapshot.now.commit_time.since(&snapshot.earlier.commit_time).mean_ms();
    for (metric, alias, value) in [
        (metric::RAFT_COMMIT_LATENCY, metric::RAFT_COMMIT_LATENCY_ALIAS, latency),
        (metric::RAFT_APPEND_RATE, metric::RAFT_APPEND_RATE_ALIAS, appended),
        (metric::RAFT_FETCH_RATE, metric::RAFT_FETCH_RATE_ALIAS, fetched),
    ] {
        out.single(metric, value)?;
        out.single(alias, value)?;
    }
    out.family(metric::RAFT_STATE)?.sample(&[Text(quorum.state)], 1)?;
    out.single(metric::RAFT_BYTES_IN, quorum.calls.response_bytes.get())?;
    out.single(metric::RAFT_BYTES_OUT, quorum.calls.request_bytes.get())?;
    out.single(metric::RAFT_REQUESTS, quorum.calls.requests.get())?;
    out.single(metric::RAFT_RESPONSES, quorum.calls.responses.get())
}

fn write_controller(snapshot: &Snapshot, stats: &ControllerStats, out: &mut Exposition<'_>) -> fmt::Result {
    let (topics, brokers) = (snapshot.image.topics(), snapshot.image.brokers());
    let partitions = |applies: fn(&Partition) -> bool| {
        let topics = topics.iter().filter(|_| snapshot.is_active_controller);
        topics.flat_map(|topic| &topic.partitions).filter(|partition| applies(partition)).count()
    };
    let rules = RackRules::of(&snapshot.image);
    let by_racks = |applies: fn(&RackRule, &[NodeId]) -> bool| {
        let spanning = rules.partitions(&snapshot.image).take_while(|_| snapshot.is_active_controller);
        spanning.filter(|(_, it, rule)| it.leader != NO_LEADER && applies(rule, &it.isr)).count()
    };
    for (metric, value) in [
        (metric::UNDER_MIN_RACKS, by_racks(|rule, isr| !rule.is_met(isr))),
        (metric::RACKS_WAIVED, by_racks(RackRule::is_waived)),
        (metric::ACTIVE_CONTROLLER, 1),
        (metric::OFFLINE_PARTITIONS, partitions(|it| it.leader == NO_LEADER)),
        (metric::PREFERRED_IMBALANCE, partitions(|it| it.leader != it.preferred_leader())),
        (metric::GLOBAL_TOPICS, topics.len()),
        (metric::GLOBAL_PARTITIONS, topics.partition_count()),
        (metric::ACTIVE_BROKERS, brokers.unfenced().count()),
        (metric::FENCED_BROKERS, brokers.len() - brokers.unfenced().count()),
    ] {
        out.single(metric, if snapshot.is_active_controller { value } else { 0 })?;
    }
    out.single(metric::LAST_APPLIED_LAG, snapshot.quorum.silence.as_millis() as u64)?;
    out.single(metric::METADATA_ERRORS, stats.metadata_errors.get())?;
    out.single(metric::UNCLEAN_ELECTIONS, stats.unclean_elections.get())?;
    let (now, earlier) = (&snapshot.now, &snapshot.earlier);
    out.family(metric::EVENT_QUEUE_TIME)?
        .quantiles(&[], &now.event_queue_time.since(&earlier.event_queue_time))?;
    let processing = now.event_processing_time.since(&earlier.event_processing_time);
    out.family(metric::EVENT_PROCESSING_TIME)?.quantiles(&[], &processing)
}

/// The series of kafka_exporter that must outlive a partition's leader.
fn write_cluster(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let (topics, brokers) = (snapshot.image.topics(), snapshot.image.brokers());
    out.single(metric::BROKERS, brokers.unfenced().count())?;
    let mut info = out.family(metric::BROKER_INFO)?;
    for (id, endpoint) in brokers.unfenced().filter_map(|broker| Some((broker.id, broker.endpoints.first()?)))
    {
        info.sample(&[Number(id), Foreign(&format!("{}:{}", endpoint.host, endpoint.port))], 1)?;
    }
    let mut counts = out.family(metric::TOPIC_PARTITIONS)?;
    topics.iter().try_for_each(|topic| counts.sample(&[Text(&topic.name)], topic.partitions.len()))?;
    let mut each = |metric: &'static Metric, value: fn(&Partition) -> i64| {
        let mut family = out.family(metric)?;
        topics.iter().try_for_each(|topic| {
            topic
                .iter()
                .try_for_each(|(index, it)| family.sample(&[Text(&topic.name), Number(index)], value(it)))
        })
    };
    each(metric::TOPIC_LEADER, |it| it.leader.into())?;
    each(metric::TOPIC_REPLICAS, |it| it.replicas.len() as i64)?;
    each(metric::TOPIC_ISR, |it| it.isr.len() as i64)?;
    each(metric::TOPIC_PREFERRED, |it| (it.leader == it.preferred_leader()).into())?;
    each(metric::TOPIC_UNDER_REPLICATED, |it| is_under_replicated(it).into())
}
