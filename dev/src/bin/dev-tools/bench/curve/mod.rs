//! `cargo dev bench curve`: latency against the rate on one node, for both of ottla's modes and for Kafka with and without syncs.
//!
//! The measurements are stored in [`RESULTS`]. The plot and the table on the performance page are generated from that file.

mod plot;
mod results;

use std::io;
use std::time::Duration;

use ottla::schema::api::DeleteTopicsRequest;
use ottla::schema::text;

use super::broker::{Broker, Kind, Site};
use super::client::{Client, until};
use super::load::fixed_rate::{Plan, REBALANCE_DELAY, VALUE_BYTES};
use super::scenario::Metrics;
use super::scenario::fixed_rate::{self, FIXED_RATE};
use super::{Args, lock_machine, published, report};
use crate::process::{root, target};
use results::{Curve, Point, Results, Series};

const RESULTS: &str = "benches/curve.json";
const PARTITIONS: [i32; 2] = [16, 100];
/// Records per second. Further rates double until the broker is saturated.
const FIRST_RATES: [u32; 4] = [1000, 5000, 12_500, 25_000];
/// The default `log.flush.offset.checkpoint.interval.ms`, in which the journal has two checkpoints.
const WINDOW: Duration = Duration::from_mins(1);
/// The load runs for this long before each window.
const LEAD_IN: Duration = Duration::from_secs(1);
/// Kafka repeats this load until its figures stop improving.
const WARM_UP: Plan = Plan { rate: 25_000, warmup: Duration::ZERO, window: Duration::from_secs(10) };
/// A JVM that is still compiling can have level figures.
const WARM_UP_ROUNDS_MIN: usize = 6;
/// How often the interval is halved in which p99 passes its limit.
const BISECTIONS: usize = 3;
/// A figure improves if it is below this share of the best one before.
const IMPROVEMENT: f64 = 0.9;
const DELETE_TOPICS_VERSION: i16 = 3;

/// Measures the curves, and publishes them if they show this checkout with default settings beside Kafka.
pub(super) fn measure(args: &Args) -> io::Result<bool> {
    if args.baseline.is_some() || (!args.quick && (args.warmup.is_some() || args.gigabytes.is_some())) {
        return Err(io::Error::other("--baseline, --warmup and --gigabytes do not apply to curve"));
    }
    let json = args.json.clone().unwrap_or_else(|| target().join("curve.json"));
    let with_kafka = args.against.is_empty() || args.kinds().contains(&Kind::Kafka);
    let site = args.site(with_kafka)?;
    let window = args.seconds.map_or(if args.quick { LEAD_IN } else { WINDOW }, Duration::from_secs_f64);
    let origin = match published::origin(&site) {
        // A quick run publishes nothing, so it also works outside a Git checkout.
        Err(_) if args.quick => "Build unknown.".to_owned(),
        origin => origin?,
    };
    let about =
        format!("{origin} Runs of each: {}, with {} s at each rate.", args.runs, window.as_secs_f64());
    println!("{about}");
    let mut results = Results { about, curves: Vec::new() };
    let _locked = lock_machine()?;
    // Each broker serves all its runs, so that Kafka's JVM stays warm. The others are idle meanwhile.
    let kinds = [Kind::Ottla, Kind::Replicated].into_iter().chain(with_kafka.then_some(Kind::Kafka));
    let brokers: Vec<_> =
        kinds.map(|kind| Ok((kind, start(kind, &site, window)?))).collect::<io::Result<_>>()?;
    let rates_max = if args.quick { 2 } else { usize::MAX };
    let mut topics = 0;
    for turn in 0..args.runs {
        for series in Series::ALL {
            let Some((kind, broker)) = brokers.iter().find(|(kind, _)| *kind == series.kind()) else {
                continue;
            };
            let mut run = Run { series, broker, topics: &mut topics };
            if *kind == Kind::Kafka && turn == 0 && !args.quick {
                run.warm_up()?;
            }
            for partitions in args.overrides.partitions.map_or(PARTITIONS.to_vec(), |it| vec![it]) {
                results.curves.push(run.curve(partitions, window, rates_max)?);
                std::fs::write(&json, results.json()?)?;
                std::fs::write(json.with_extension("svg"), plot::svg(&results))?;
            }
        }
    }
    println!("\n{}\n{}", results.table(), results.client_load());
    let is_complete = with_kafka
        && args.overrides.partitions.is_none()
        && results.curves.iter().all(|it| it.saturated_at.is_some());
    if args.quick || !is_complete || args.dir.is_some() || published::is_custom(args) {
        println!(
            "Nothing was published: that takes all curves up to saturation, of this checkout's release build with the default settings \
             and directory. The results are in {}, and their plot is beside it.",
            json.display()
        );
        return Ok(true);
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
    let properties = [
        ("log.flush.offset.checkpoint.interval.ms", &*interval),
        REBALANCE_DELAY,
        ("log.segment.delete.delay.ms", "100"),
        ("log.initial.task.delay.ms", "100"),
    ];
    Broker::start(kind, site, &properties)
}

/// One run of a series, which gets a new topic for each rate.
struct Run<'a> {
    series: Series,
    broker: &'a Broker,
    topics: &'a mut usize,
}

impl Run<'_> {
    fn warm_up(&mut self) -> io::Result<()> {
        let (mut rounds, mut plan, mut was_saturated) = (Vec::new(), WARM_UP, false);
        while !is_warm(&rounds) {
            let metrics = self.step("warm-up", PARTITIONS[0], plan)?;
            // A cold JVM or a single stall says nothing about the rate.
            let is_repeated = std::mem::replace(&mut was_saturated, metrics.is_none());
            match metrics {
                Some(metrics) => rounds.push(metrics),
                None if !is_repeated => {}
                None if plan.rate > FIRST_RATES[0] => (rounds, plan.rate) = (Vec::new(), plan.rate / 2),
                None => break,
            }
        }
        Ok(())
    }

    fn curve(&mut self, partitions: i32, window: Duration, rates_max: usize) -> io::Result<Curve> {
        let doubled = (1..12).map(|power| FIRST_RATES[FIRST_RATES.len() - 1] << power);
        let mut curve = Curve {
            series: self.series,
            partitions,
            points: Vec::new(),
            bisections: Vec::new(),
            saturated_at: None,
        };
        let (label, plan_at) = (format!("{partitions} partitions"), |rate: u32| Plan {
            rate,
            warmup: LEAD_IN.min(window),
            window,
        });
        for rate in FIRST_RATES.into_iter().chain(doubled).take(rates_max) {
            let plan = plan_at(rate);
            let needed = (plan.warmup + window).as_secs_f64() * f64::from(rate) * VALUE_BYTES as f64 * 1.1;
            let disk = rustix::fs::statvfs(self.broker.data())?;
            if needed > (disk.f_bavail * disk.f_frsize) as f64 {
                println!(
                    "The curve ends before saturation: {rate} records/s need {:.1} GB of disk space",
                    needed / 1e9
                );
                break;
            }
            let Some(metrics) = self.step(&label, partitions, plan)? else {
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
                let metrics = self.step(&label, partitions, plan_at(rate))?;
                curve.bisections.extend(metrics.map(|it| Point::new(rate, &it)).transpose()?);
                if curve.highest_fast_rate() < rate {
                    slow = rate;
                }
            }
        }
        Ok(curve)
    }

    /// Returns `None` if the broker is saturated.
    fn step(&mut self, label: &str, partitions: i32, plan: Plan) -> io::Result<Option<Metrics>> {
        *self.topics += 1;
        let topic =
            self.broker.topic(&format!("curve-{}", self.topics), partitions, self.series.topic_configs())?;
        // Otherwise the write-back of an earlier step would count against this one.
        rustix::fs::syncfs(std::fs::File::open(self.broker.data())?)?;
        let metrics = fixed_rate::measure(self.broker, &topic, plan)?;
        let line = metrics.as_ref().map_or("saturated".to_owned(), |it| report::run_line(&FIXED_RATE, it));
        println!("{}, {label}, {} records/s: {line}", self.series.name(), plan.rate);
        self.delete(&topic.name).map(|()| metrics)
    }

    /// Waits until the files of the topic are gone.
    fn delete(&self, topic: &str) -> io::Result<()> {
        let request =
            DeleteTopicsRequest::default().with_topic_names(vec![text(topic).into()]).with_timeout_ms(30_000);
        let response = Client::connect(self.broker.address())?.call(DELETE_TOPICS_VERSION, &request)?;
        until(2 * WINDOW, Duration::from_millis(50), || {
            let mut files = std::fs::read_dir(self.broker.data())?.flatten();
            if files.any(|it| it.file_name().to_string_lossy().starts_with(topic)) {
                return Err(io::Error::other(format!("the files of {topic} remain after {response:?}")));
            }
            Ok(())
        })
    }
}

/// True if the last two rounds have improved neither the CPU time nor p99.
fn is_warm(rounds: &[Metrics]) -> bool {
    let (earlier, last) = rounds.split_at(rounds.len().saturating_sub(2));
    let best = |rounds: &[Metrics], metric: &str| {
        rounds.iter().filter_map(|it| it.get(metric)).fold(f64::INFINITY, f64::min)
    };
    rounds.len() >= WARM_UP_ROUNDS_MIN
        && ["broker_cores", "p99_ms"].iter().all(|it| best(last, it) >= best(earlier, it) * IMPROVEMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_lasts_while_either_figure_improves() {
        let rounds =
            [(1.0, 90.0), (0.6, 30.0), (0.6, 40.0), (0.6, 9.0), (0.4, 9.0), (0.39, 8.5), (0.5, 20.0)];
        let rounds = rounds.map(|(cores, p99)| Metrics(vec![("broker_cores", cores), ("p99_ms", p99)]));
        assert_eq!((0..=rounds.len()).find(|count| is_warm(&rounds[..*count])), Some(7));
    }
}
