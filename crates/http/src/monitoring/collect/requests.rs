//! The series of requests and connections, and those that clients push.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;

use crate::api::stats::Phase;
use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::{Foreign, Number, Text};
use crate::monitoring::snapshot::Snapshot;
use crate::types::{CollectBTree, uuid_to_base64};

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    write_counts(snapshot, out)?;
    write_times(snapshot, out)?;
    write_connections(snapshot, out)?;
    write_client_metrics(snapshot, out)
}

fn write_counts(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let mut requests = out.family(metric::REQUESTS)?;
    for (kind, counts) in &snapshot.now.requests {
        for (version, count) in (0..).zip(counts.by_version).filter(|(_, count)| *count > 0) {
            requests.sample(&[Text(kind.name()), Number(version)], count)?;
        }
    }
    let mut errors = out.family(metric::REQUEST_ERRORS)?;
    for (kind, counts) in &snapshot.now.requests {
        errors.sample(&[Text(kind.name()), Text("NONE")], counts.successes)?;
        for (error, count) in &counts.errors {
            errors.sample(&[Text(kind.name()), Text(error.name())], *count)?;
        }
    }
    Ok(())
}

fn write_times(Snapshot { now, earlier, .. }: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    for (phase, time, count) in [
        (Phase::RequestQueue, metric::REQUEST_QUEUE_TIME, metric::REQUEST_QUEUE_COUNT),
        (Phase::Local, metric::LOCAL_TIME, metric::LOCAL_COUNT),
        (Phase::Remote, metric::REMOTE_TIME, metric::REMOTE_COUNT),
        (Phase::ResponseQueue, metric::RESPONSE_QUEUE_TIME, metric::RESPONSE_QUEUE_COUNT),
        (Phase::ResponseSend, metric::RESPONSE_SEND_TIME, metric::RESPONSE_SEND_COUNT),
        (Phase::Total, metric::TOTAL_TIME, metric::TOTAL_COUNT),
    ] {
        let phase = phase as usize;
        let mut time = out.family(time)?;
        for (kind, counts) in &now.requests {
            let recent =
                earlier.requests.get(kind).map(|earlier| counts.phases[phase].since(&earlier.phases[phase]));
            time.quantiles(&[Text(kind.name())], recent.as_ref().unwrap_or(&counts.phases[phase]))?;
        }
        let mut count = out.family(count)?;
        now.requests.iter().try_for_each(|(kind, it)| {
            count.sample(&[Text(kind.name())], it.by_version.iter().sum::<u64>())
        })?;
    }
    let mut duration = out.family(metric::REQUEST_DURATION)?;
    for (kind, counts) in &now.requests {
        duration.histogram(&[Text(kind.name())], &counts.phases[Phase::Total as usize])?;
    }
    let busy = now.busy_time.saturating_sub(earlier.busy_time).as_secs_f64();
    let idle = (1.0 - busy / (now.at - earlier.at).as_secs_f64().max(0.001)).max(0.0);
    out.single(metric::HANDLER_IDLE, idle)?;
    out.single(metric::NETWORK_IDLE, idle)
}

fn write_connections(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let stats = &snapshot.monitor.requests;
    out.single(metric::REQUEST_QUEUE_SIZE, snapshot.load.queued_tasks)?;
    out.single(metric::RESPONSE_QUEUE_SIZE, stats.queued_responses.load(Ordering::Relaxed))?;
    let memory = snapshot.monitor.request_memory.get().map(|usage| usage()).unwrap_or_default();
    out.single(metric::REQUEST_MEMORY_USED, memory.used_bytes)?;
    out.single(metric::REQUEST_MEMORY_WAITING, memory.waiting_requests)?;
    out.single(metric::REQUEST_MEMORY_WAIT, memory.waited.as_secs_f64())?;
    let (connections, listeners) = (stats.connections(), &snapshot.broker.config.listeners);
    let mut by_listener: BTreeMap<&str, u64> =
        listeners.iter().map(|it| (it.listener.as_str(), 0)).collect_btree();
    let mut software = out.family(metric::CONNECTIONS_SOFTWARE)?;
    for ([listener, name, version], count) in &connections {
        software.sample(&[Text(listener), Number(0), Foreign(name), Foreign(version)], *count)?;
        *by_listener.entry(listener).or_default() += count;
    }
    let mut total = out.family(metric::CONNECTIONS)?;
    by_listener
        .into_iter()
        .try_for_each(|(listener, count)| total.sample(&[Text(listener), Number(0)], count))
}

fn write_client_metrics(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let metrics = &snapshot.monitor.requests.client_metrics;
    let (instances, pushed) = metrics.snapshot();
    out.single(metric::CLIENT_INSTANCES, instances)?;
    out.single(metric::CLIENT_DROPPED, metrics.dropped_points.get())?;
    for (metric, is_counter) in [(metric::CLIENT_VALUE, false), (metric::CLIENT_TOTAL, true)] {
        let mut family = out.family(metric)?;
        for client in &pushed {
            let id = uuid_to_base64(client.instance_id);
            for ((name, attributes), value) in if is_counter { &client.counters } else { &client.gauges } {
                family.sample(
                    &[Foreign(&client.client_id), Text(&id), Foreign(name), Foreign(attributes)],
                    *value,
                )?;
            }
        }
    }
    Ok(())
}
