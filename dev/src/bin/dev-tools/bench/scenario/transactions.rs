//! The rate at which one producer commits the smallest transactions.

use std::io;
use std::time::Duration;

use super::{Cx, Metrics, PARTITIONS, Scenario, wrong};
use crate::bench::client::{offsets_of, until};
use crate::bench::load::transactions::TxnProducer;
use crate::bench::measure::Window;
use crate::bench::warm_up::Round;

pub(super) const ONE_PRODUCER: Scenario = Scenario {
    name: "txn-1",
    about: "one producer commits transactions of one 100-byte record, one after another",
    more: &["txn_s"],
    less: &["broker_cpu_us_per_txn", "ack_p50_ms", "ack_p99_ms"],
    run,
};

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    let topic = broker.topic("bench", PARTITIONS, &[])?;
    let mut producer = TxnProducer::init(broker.address(), topic.clone())?;
    let mut committed = 0;
    let mut commit_for = |time| {
        let window = Window::begin(broker.pid());
        let durations = producer.run(time)?;
        committed += durations.count();
        io::Result::Ok((durations, window.end()))
    };
    cx.warmup.run(|time| commit_for(time).map(|(durations, usage)| Round::of(durations.count(), &usage)))?;
    let (measured, usage) = commit_for(cx.window(10))?;
    // Each transaction stores a record and a marker. The last marker may follow the EndTxn response.
    until(Duration::from_secs(10), Duration::from_millis(5), || {
        match offsets_of(broker.address(), &topic, -1)?.iter().sum::<i64>() as u64 {
            stored if stored == 2 * committed => Ok(()),
            stored => Err(wrong(format!("{committed} transactions stored {stored} records and markers"))),
        }
    })?;
    let mut metrics = Metrics::default();
    metrics
        .put("txn_s", measured.count() as f64 / usage.wall_s)
        .put("broker_cpu_us_per_txn", usage.broker_s * 1e6 / measured.count() as f64)
        .acknowledged(&measured)
        .put("checked_records", committed as f64)
        .usage(&usage)
        .memory(&broker)?;
    Ok(metrics)
}
