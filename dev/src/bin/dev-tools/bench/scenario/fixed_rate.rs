//! One point of the latency curve.

use std::io;
use std::time::Duration;

use super::{Cx, Metrics, Scenario};
use crate::bench::broker::Broker;
use crate::bench::client::Topic;
use crate::bench::load::fixed_rate::{self, Plan, REBALANCE_DELAY, VALUE_BYTES};
use crate::bench::scratch::DELETE_PROMPTLY;
use crate::bench::warm_up::{LEAD_IN, Round};

pub(in crate::bench) const FIXED_RATE: Scenario = Scenario {
    name: "fixed-rate",
    about: "4 producers send 50,000 1 KiB records a second to a group of 4; 16 partitions, linger.ms=1",
    more: &[],
    less: &["p50_ms", "p99_ms", "p999_ms", "max_ms", "broker_cores", "client_cores"],
    run,
};

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let (broker, partitions) = (start(cx)?, cx.partitions(16));
    let plan = warm_up(cx, plan(cx, 50_000, VALUE_BYTES), |plan| {
        broker.with_scratch_topic(partitions, &[], |topic| round(&broker, topic, plan))
    })?;
    measure(&broker, &broker.topic("bench", partitions, &[])?, plan)?
        .ok_or_else(|| io::Error::other(format!("saturated at {} records/s", plan.rate)))
}

pub(super) fn start(cx: &Cx<'_>) -> io::Result<Broker> {
    cx.start(&[&DELETE_PROMPTLY[..], &[REBALANCE_DELAY]].concat())
}

/// Applies the command line's overrides to these defaults.
pub(super) fn plan(cx: &Cx<'_>, rate: usize, value_bytes: usize) -> Plan {
    let value_bytes = cx.overrides.record_bytes.map_or(value_bytes, usize::from);
    Plan { rate: cx.rate(rate) as u32, value_bytes, warmup: LEAD_IN, window: cx.window(60) }
}

/// Warms up with rounds of `plan`, which `run` runs. Returns the plan with the lead-in that remains.
pub(super) fn warm_up(cx: &Cx<'_>, plan: Plan, run: impl Fn(Plan) -> io::Result<Round>) -> io::Result<Plan> {
    let warmup = cx.warmup.run_before(plan.warmup, |window| run(Plan { window, ..plan }))?;
    Ok(Plan { warmup, ..plan })
}

/// One round of a warm-up. Saturation is no error here, because a cold JVM may not sustain the rate.
pub(in crate::bench) fn round(broker: &Broker, topic: &Topic, plan: Plan) -> io::Result<Round> {
    let outcome = fixed_rate::run(broker, topic, Plan { warmup: Duration::ZERO, ..plan })?;
    Ok(Round::of(outcome.checked_records as u64, &outcome.usage))
}

/// Returns `None` if the broker is saturated.
pub(in crate::bench) fn measure(broker: &Broker, topic: &Topic, plan: Plan) -> io::Result<Option<Metrics>> {
    let outcome = fixed_rate::run(broker, topic, plan)?;
    let mut metrics = Metrics::default();
    metrics
        .put("p50_ms", outcome.end_to_end.quantile_ms(0.5))
        .put("p99_ms", outcome.end_to_end.quantile_ms(0.99))
        .put("p999_ms", outcome.end_to_end.quantile_ms(0.999))
        .put("max_ms", outcome.end_to_end.max_ms())
        .put("late_p99_ms", outcome.late.quantile_ms(0.99))
        .put("broker_cores", outcome.usage.broker_s / outcome.usage.wall_s)
        .put("client_cores", outcome.usage.client_s / outcome.usage.wall_s)
        .put("checked_records", outcome.checked_records as f64)
        .usage(&outcome.usage)
        .memory(broker)?;
    Ok((!outcome.is_saturated).then_some(metrics))
}
