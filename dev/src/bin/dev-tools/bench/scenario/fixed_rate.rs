//! One point of the latency curve.

use std::io;

use super::{Cx, Metrics, Scenario};
use crate::bench::broker::Broker;
use crate::bench::client::Topic;
use crate::bench::load::fixed_rate::{self, Plan};

pub(in crate::bench) const FIXED_RATE: Scenario = Scenario {
    name: "fixed-rate",
    about: "4 producers send 50,000 1 KiB records a second to a group of 4; 16 partitions, linger.ms=1",
    more: &[],
    less: &["p50_ms", "p99_ms", "p999_ms", "max_ms", "broker_cores", "client_cores"],
    run,
};

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let broker = cx.start(&[fixed_rate::REBALANCE_DELAY])?;
    let topic = broker.topic("bench", cx.partitions(16), &[])?;
    let plan = Plan { rate: cx.rate(50_000) as u32, warmup: cx.warmup, window: cx.window(60) };
    measure(&broker, &topic, plan)?
        .ok_or_else(|| io::Error::other(format!("saturated at {} records/s", plan.rate)))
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
