//! The series of a broker's topics and replicas.

use std::fmt;

use crate::monitoring::catalog::{self as metric, Metric};
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::{Number, Text};
use crate::monitoring::snapshot::Snapshot;
use crate::replica::{ReplicaStatus, Traffic};
use crate::types::Ms;

/// As in Kafka, a coordinator gets this long to abort a transaction that has timed out.
const LATE_TRANSACTION_MARGIN_MS: Ms = 300_000;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    write_traffic(snapshot, out)?;
    write_totals(snapshot, out)?;
    write_cleaner(snapshot, out)?;
    write_partitions(snapshot, out)
}

fn is_under_replicated(replica: &ReplicaStatus) -> bool {
    replica.is_leader && replica.isr_size < replica.replication_factor
}

fn is_under_min_isr(replica: &ReplicaStatus) -> bool {
    replica.is_leader && replica.isr_size < replica.min_isr
}

fn is_at_min_isr(replica: &ReplicaStatus) -> bool {
    replica.is_leader && replica.isr_size == replica.min_isr
}

fn write_traffic(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let (all, topics) = snapshot.broker.replicas.stats().traffic();
    for (metric, kind) in [
        (metric::BYTES_IN, Traffic::BytesIn),
        (metric::BYTES_OUT, Traffic::BytesOut),
        (metric::MESSAGES_IN, Traffic::MessagesIn),
        (metric::PRODUCE_REQUESTS, Traffic::ProduceRequests),
        (metric::FETCH_REQUESTS, Traffic::FetchRequests),
        (metric::FAILED_PRODUCE_REQUESTS, Traffic::FailedProduceRequests),
        (metric::FAILED_FETCH_REQUESTS, Traffic::FailedFetchRequests),
        (metric::REPLICATION_BYTES_IN, Traffic::ReplicationBytesIn),
        (metric::REPLICATION_BYTES_OUT, Traffic::ReplicationBytesOut),
    ] {
        let mut family = out.family(metric)?;
        family.sample(&[], all[kind as usize])?;
        topics.iter().try_for_each(|(topic, totals)| family.sample(&[Text(topic)], totals[kind as usize]))?;
    }
    out.single(metric::PRODUCE_CONVERSIONS, 0)?;
    out.single(metric::FETCH_CONVERSIONS, 0)
}

fn write_totals(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let manager = &snapshot.broker.replicas;
    let replicas = || snapshot.replicas.iter().flat_map(|(_, replicas)| replicas).map(|(_, status)| status);
    let count = |applies: fn(&ReplicaStatus) -> bool| replicas().filter(|status| applies(status)).count();
    out.single(metric::BROKER_STATE, snapshot.monitor.state() as i32)?;
    out.single(metric::PARTITION_COUNT, count(|_| true))?;
    out.single(metric::LEADER_COUNT, count(|replica| replica.is_leader))?;
    out.single(metric::UNDER_REPLICATED, count(is_under_replicated))?;
    out.single(metric::UNDER_MIN_ISR, count(is_under_min_isr))?;
    out.single(metric::AT_MIN_ISR, count(is_at_min_isr))?;
    let timeout_ms = Ms::from(snapshot.broker.config.transaction_max_timeout_ms);
    let late_before = snapshot.broker.clock.now() - timeout_ms - LATE_TRANSACTION_MARGIN_MS;
    let late = replicas().filter_map(|it| it.open_txn_write_time).filter(|at| (0..late_before).contains(at));
    out.single(metric::LATE_TRANSACTIONS, late.count())?;
    out.single(metric::PRODUCER_IDS, replicas().map(|replica| replica.producer_ids).sum::<usize>())?;
    out.single(metric::ISR_SHRINKS, manager.stats().isr_shrinks.get())?;
    out.single(metric::ISR_EXPANDS, manager.stats().isr_expands.get())?;
    let max_lag = replicas().map(|replica| replica.follower_lag).max().unwrap_or(0);
    out.family(metric::FETCHER_MAX_LAG)?.sample(&[Text("Replica")], max_lag)?;
    out.family(metric::FETCHER_MIN_RATE)?.sample(&[Text("Replica")], manager.min_fetch_rate())?;
    out.single(metric::FETCH_SESSIONS, snapshot.broker.fetch_sessions.count())?;
    let failed_dirs = manager.logs().dirs().iter().filter(|dir| dir.is_failed()).count();
    out.single(metric::OFFLINE_LOG_DIRS, failed_dirs + manager.logs().unusable().len())?;
    let mut tails = out.family(metric::TAIL_MEMORY)?;
    for dir in manager.logs().dirs() {
        tails.sample(&[Text(&dir.path().to_string_lossy())], dir.tail_memory_bytes())?;
    }
    let mut fsyncs = out.family(metric::FSYNC_DURATION)?;
    for (dir, histogram) in &manager.stats().fsyncs {
        let histogram = histogram.lock().clone();
        fsyncs.histogram(&[Text(&dir.to_string_lossy())], &histogram)?;
    }
    Ok(())
}

fn write_cleaner(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let stats = snapshot.broker.replicas.cleaner_stats();
    out.single(metric::CLEANER_BUFFER_UTILIZATION, stats.buffer_utilization_percent)?;
    out.single(metric::CLEANER_RECOPY, stats.recopy_percent)?;
    out.single(metric::CLEANER_CLEAN_TIME, stats.clean_time_secs)?;
    out.single(metric::CLEANER_DELAY, stats.compaction_delay_secs)?;
    out.single(metric::CLEANER_DEAD_THREADS, 0)?;
    out.single(metric::CLEANER_MAX_DIRTY, stats.dirty_percent)?;
    out.single(metric::CLEANER_SINCE_LAST_RUN, stats.since_last_run_ms / 1000)?;
    out.single(metric::CLEANER_HELD_PARTITIONS, stats.held_partitions)?;
    let mut partitions = out.family(metric::UNCLEANABLE_PARTITIONS)?;
    for (dir, (count, _)) in &stats.uncleanable {
        partitions.sample(&[Text(&dir.to_string_lossy())], *count)?;
    }
    let mut bytes = out.family(metric::UNCLEANABLE_BYTES)?;
    stats
        .uncleanable
        .iter()
        .try_for_each(|(dir, (_, size))| bytes.sample(&[Text(&dir.to_string_lossy())], *size))
}

fn write_partitions(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let mut each = |metric: &'static Metric, value: fn(&ReplicaStatus) -> Option<i64>| -> fmt::Result {
        let mut family = out.family(metric)?;
        for (topic, replicas) in &snapshot.replicas {
            for (index, value) in replicas.iter().filter_map(|(index, status)| Some((*index, value(status)?)))
            {
                family.sample(&[Text(topic), Number(index)], value)?;
            }
        }
        Ok(())
    };
    each(metric::PARTITION_UNDER_MIN_ISR, |it| Some(is_under_min_isr(it).into()))?;
    each(metric::PARTITION_AT_MIN_ISR, |it| Some(is_at_min_isr(it).into()))?;
    each(metric::PARTITION_UNDER_REPLICATED, |it| Some(is_under_replicated(it).into()))?;
    each(metric::PARTITION_REPLICAS, |it| Some(if it.is_leader { it.replication_factor.into() } else { 0 }))?;
    each(metric::PARTITION_STABLE_LAG, |it| if it.is_leader { it.stable_lag } else { Some(0) })?;
    each(metric::LOG_SIZE, |it| it.bytes?.try_into().ok())?;
    each(metric::LOG_START_OFFSET, |it| Some(it.log_start_offset))?;
    each(metric::LOG_END_OFFSET, |it| Some(it.log_end_offset))?;
    if snapshot.has_exporter_series {
        each(metric::TOPIC_CURRENT_OFFSET, |it| it.is_leader.then_some(it.high_watermark))?;
        each(metric::TOPIC_OLDEST_OFFSET, |it| it.is_leader.then_some(it.log_start_offset))?;
    }
    Ok(())
}
