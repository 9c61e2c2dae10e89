//! `cargo dev bench curve`: latency against the rate on one node, for both of ottla's modes and for Kafka with and without syncs.
//!
//! The measurements are stored in [`RESULTS`]. The plot and the table on the performance page are generated from that file.

mod plot;
mod results;

use std::io;
use std::time::Duration;

use super::broker::{Broker, Kind, Site};
use super::load::fixed_rate::{Plan, REBALANCE_DELAY, VALUE_BYTES};
use super::scenario::Metrics;
use super::scenario::fixed_rate::{self, FIXED_RATE};
use super::scratch::DELETE_PROMPTLY;
use super::warm_up::{self, WarmUp};
use super::{Args, disk, lock_machine, published, report};
use crate::process::{root, target};
use results::{Curve, Point, Results, Series};

const RESULTS: &str = "benches/curve.json";
const PARTITIONS: [i32; 2] = [16, 100];
/// Records per second. Further rates double until the broker is saturated.
const FIRST_RATES: [u32; 4] = [1000, 5000, 12_500, 25_000];
/// The default `log.flush.offset.checkpoint.interval.ms`, in which the journal has two checkpoints.
const WINDOW: Duration = Duration::from_mins(1);
/// The load runs for this long before each window. Meanwhile ottla's journal grows again, which the deletion of the last topic has emptied.
const LEAD_IN: Duration = Duration::from_secs(3);
const QUICK_WINDOW: Duration = Duration::from_secs(1);
/// The records per second of the warm-up. Because of the linger, higher rates have hardly more requests.
const WARM_UP_RATE: u32 = 25_000;
/// How often the interval is halved in which p99 passes its limit.
const BISECTIONS: usize = 3;

/// Measures the curves, and publishes them if they show this checkout with default settings beside Kafka.
pub(super) fn measure(args: &Args) -> io::Result<bool> {
    if args.baseline.is_some() || (!args.quick && args.gigabytes.is_some()) {
        return Err(io::Error::other("--baseline and --gigabytes do not apply to curve"));
    }
    let json = args.json.clone().unwrap_or_else(|| target().join("curve.json"));
    let with_kafka = args.against.is_empty() || args.kinds().contains(&Kind::Kafka);
    let site = args.site(with_kafka)?;
    let window = args.seconds.map_or(if args.quick { QUICK_WINDOW } else { WINDOW }, Duration::from_secs_f64);
    let origin = match published::origin(&site) {
        // A quick run publishes nothing, so it also works outside a Git checkout.
        Err(_) if args.quick => "Build unknown.".to_owned(),
        origin => origin?,
    };
    let about =
        format!("{origin} Runs of each: {}, with {} s at each rate.", args.runs, window.as_secs_f64());
    println!("{about}");
    let record_bytes = args.overrides.record_bytes;
    let mut results = Results { about: about.clone(), record_bytes, curves: Vec::new() };
    let warm_up = WarmUp::new(args.warmup(), args.quick);
    let _locked = lock_machine()?;
    // Each broker serves all its runs, so that Kafka's JVM stays warm. The others are idle meanwhile.
    let kinds = [Kind::Ottla, Kind::Replicated].into_iter().chain(with_kafka.then_some(Kind::Kafka));
    let brokers: Vec<_> =
        kinds.map(|kind| Ok((kind, start(kind, &site, window)?))).collect::<io::Result<_>>()?;
    let rates_max = if args.quick { 2 } else { usize::MAX };
    for turn in 0..args.runs {
        for series in Series::ALL {
            let Some((_, broker)) = brokers.iter().find(|(kind, _)| *kind == series.kind()) else {
                continue;
            };
            let run = Run { series, broker, value_bytes: record_bytes.map_or(VALUE_BYTES, usize::from) };
            if turn == 0 {
                run.warm_up(&warm_up)?;
                results.about =
                    format!("{about} Each had {}.", warm_up::summary(args.warmup(), &warm_up.outcomes()));
            }
            for partitions in args.overrides.partitions.map_or(PARTITIONS.to_vec(), |it| vec![it]) {
                results.curves.push(run.curve(partitions, window, rates_max)?);
                std::fs::write(&json, results.json()?)?;
                std::fs::write(json.with_extension("svg"), plot::svg(&results))?;
            }
        }
    }
    println!("\n{}\n{}\n{}", results.table(), results.about, results.client_load());
    let is_saturated = results.curves.iter().all(|it| it.saturated_at.is_some());
    let is_complete =
        is_saturated && with_kafka && args.overrides.partitions.is_none() && record_bytes.is_none();
    if args.quick || !is_complete || args.dir.is_some() || published::is_custom(args) {
        println!(
            "Nothing was published: that takes all curves up to saturation, of this checkout's release build with the default settings \
             and directory. The results are in {}, and their plot is beside it.",
            json.display()
        );
        return Ok(is_saturated || args.quick);
    }
    std::fs::write(root().join(RESULTS), results.json()?)?;
    published::write(generated()?)
}

/// The files that depend on the stored results, with the content that they should have.
pub(super) fn generated() -> io::Result<published::Files> {
    let results: Results = serde_json::from_slice(&std::fs::read(root().join(RESULTS))?)?;
    let image = "![End-to-end latency against the rate, for ottla and Apache Kafka](latency-curve.svg)";
    let page = published::page_with(
        published::PAGE,
        "curve",
        &format!("{image}\n\n{}\n{}\n{}\n", results.table(), results.about, results.client_load()),
    )?;
    Ok(vec![page, ("docs/latency-curve.svg", plot::svg(&results))])
}

fn start(kind: Kind, site: &Site, window: Duration) -> io::Result<Broker> {
    // A shorter window still spans two checkpoints, and the files of one rate are not deleted during the next.
    let interval = if kind == Kind::Kafka { WINDOW } else { window.min(WINDOW) }.as_millis().to_string();
    let properties = [("log.flush.offset.checkpoint.interval.ms", &*interval), REBALANCE_DELAY];
    Broker::start(kind, site, &[properties, DELETE_PROMPTLY].concat())
}

/// One run of a series, which gets a new topic for each rate.
struct Run<'a> {
    series: Series,
    broker: &'a Broker,
    value_bytes: usize,
}

impl Run<'_> {
    fn warm_up(&self, warm_up: &WarmUp) -> io::Result<()> {
        let configs = self.series.topic_configs();
        warm_up.run(|window| {
            let round = |topic: &_| fixed_rate::round(self.broker, topic, self.plan(WARM_UP_RATE, window));
            self.broker.with_scratch_topic(PARTITIONS[0], configs, round)
        })
    }

    fn plan(&self, rate: u32, window: Duration) -> Plan {
        Plan { rate, value_bytes: self.value_bytes, warmup: LEAD_IN.min(window), window }
    }

    fn curve(&self, partitions: i32, window: Duration, rates_max: usize) -> io::Result<Curve> {
        let doubled = (1..12).map(|power| FIRST_RATES[FIRST_RATES.len() - 1] << power);
        let mut curve = Curve {
            series: self.series,
            partitions,
            points: Vec::new(),
            bisections: Vec::new(),
            saturated_at: None,
        };
        for rate in FIRST_RATES.into_iter().chain(doubled).take(rates_max) {
            let plan = self.plan(rate, window);
            let needed = plan.stored_bytes();
            if needed > disk::free_bytes(&self.broker.data())? {
                println!(
                    "The curve ends before saturation: {rate} records/s need {:.1} GB of disk space. Lower --seconds",
                    needed / 1e9
                );
                break;
            }
            let Some(metrics) = self.step(partitions, plan)? else {
                curve.saturated_at = Some(rate);
                break;
            };
            curve.points.push(Point::new(rate, &metrics)?);
        }
        let rates = curve.points.iter().map(|point| point.rate).chain(curve.saturated_at);
        let above = rates.filter(|rate| *rate > curve.highest_fast_rate()).min();
        if let Some(mut slow) = above.filter(|rate| *rate > FIRST_RATES[0]) {
            for _ in 0..BISECTIONS {
                let rate = slow.midpoint(curve.highest_fast_rate());
                let metrics = self.step(partitions, self.plan(rate, window))?;
                curve.bisections.extend(metrics.map(|it| Point::new(rate, &it)).transpose()?);
                if curve.highest_fast_rate() < rate {
                    slow = rate;
                }
            }
        }
        Ok(curve)
    }

    /// Returns `None` if the broker is saturated.
    fn step(&self, partitions: i32, plan: Plan) -> io::Result<Option<Metrics>> {
        let metrics = self.broker.with_scratch_topic(partitions, self.series.topic_configs(), |topic| {
            // Otherwise the write-back of the new topic, or of a build, would count against this step.
            self.broker.sync_disk()?;
            fixed_rate::measure(self.broker, topic, plan)
        })?;
        let line = metrics.as_ref().map_or("saturated".to_owned(), |it| report::run_line(&FIXED_RATE, it));
        println!("{}, {partitions} partitions, {} records/s: {line}", self.series.name(), plan.rate);
        Ok(metrics)
    }
}
