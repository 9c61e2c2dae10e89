//! The headline figures: Apache Kafka against ottla in both durability modes.
//!
//! `cargo dev bench headline` measures them and stores the ratios in [`RESULTS`]. The table on the performance page
//! and its chart are generated from that file, so they cannot disagree.

use std::fmt::Write as _;
use std::io;

use serde_json::{Map, Value, json};

use super::broker::{Kind, Site};
use super::chart::{self, Bar, Group};
use super::report::{self, Spread, number};
use super::scenario::Metrics;
use super::{Args, chosen, once, published, warm_up};
use crate::process::root;

const RESULTS: &str = "benches/headline.json";
const CHART: &str = "docs/performance.svg";
/// The values of `acks.all.durability`, the default first.
const MODES: [&str; 2] = ["fsync", "replicated"];

/// One row of the table. `metric` is a name that the scenario reports.
struct Measure {
    metric: &'static str,
    name: &'static str,
    higher_is_better: bool,
}

const MEASURES: &[(&str, &[Measure])] = &[
    (
        "produce-small",
        &[
            Measure { metric: "req_s", name: "Small produces: requests/s", higher_is_better: true },
            Measure {
                metric: "broker_cpu_us_per_req",
                name: "Small produces: CPU µs/request",
                higher_is_better: false,
            },
            Measure { metric: "ack_p99_ms", name: "Small produces: p99 ms", higher_is_better: false },
        ],
    ),
    (
        "produce-max",
        &[
            Measure { metric: "mb_s", name: "Large batches: MB/s", higher_is_better: true },
            Measure {
                metric: "broker_cpu_s_per_gb",
                name: "Large batches: CPU s/GB",
                higher_is_better: false,
            },
        ],
    ),
];

/// Measures the figures, and publishes them unless the run is `--quick`.
pub(super) fn measure(args: &Args) -> io::Result<bool> {
    if published::is_custom(args) && !args.quick {
        return Err(io::Error::other(
            "headline publishes this checkout's release build with default settings: remove --set, --sync-delay-ms and OTTLA_BIN, or add --quick",
        ));
    }
    let site = args.site(true)?;
    let origin = published::origin(&site)?;
    let (mut results, mut warm_ups) = (Map::new(), Vec::new());
    for (name, measures) in MEASURES {
        let scenario = chosen(&[(*name).to_owned()])?[0];
        let mut rounds = Vec::new();
        for round in 1..=args.runs {
            let mut run = |label: &str, kind: Kind, site: &Site| {
                let cx = args.cx(kind, site);
                let metrics = once(scenario, &cx)?;
                warm_ups.extend(cx.warmup.outcomes());
                println!("{name} {label} {round}: {}", report::run_line(scenario, &metrics));
                io::Result::Ok(metrics)
            };
            let kafka = run("kafka", Kind::Kafka, &site)?;
            let mut in_mode = |mode: &str| {
                let mut site = site.clone();
                site.set.push((None, "acks.all.durability".to_owned(), mode.to_owned()));
                run(mode, Kind::Ottla, &site)
            };
            rounds.push([kafka, in_mode(MODES[0])?, in_mode(MODES[1])?]);
        }
        results.insert((*name).to_owned(), ratios(measures, &rounds));
    }
    let warm_up = warm_up::summary(args.warmup(), &warm_ups);
    let about = format!("{origin} Runs of each: {}, alternating, after {warm_up}.", args.runs);
    results.insert("about".to_owned(), json!(about));
    let results = Value::Object(results);
    println!("\n{}\n{about}", table(&rows(&results)?));
    if args.quick {
        println!("quick: nothing was published");
        return Ok(true);
    }
    std::fs::write(root().join(RESULTS), format!("{results:#}\n"))?;
    published::write(generated()?)
}

/// For each measure: Kafka's value in each round, and each mode's ratio to it. A round is Kafka's run, then one per mode.
fn ratios(measures: &[Measure], rounds: &[[Metrics; 3]]) -> Value {
    let of = |metric: &str| {
        let kafka: Vec<_> = rounds.iter().map(|round| round[0].get(metric)).collect();
        let ratios = |at: usize| -> Vec<_> {
            rounds.iter().map(|round| Some(round[at].get(metric)? / round[0].get(metric)?)).collect()
        };
        json!({ "kafka": kafka, MODES[0]: ratios(1), MODES[1]: ratios(2) })
    };
    Value::Object(measures.iter().map(|measure| (measure.metric.to_owned(), of(measure.metric))).collect())
}

/// Returns `None` unless `values` is a non-empty list of positive numbers.
fn spread(values: &Value) -> Option<Spread> {
    let values = values.as_array()?.iter().map(|value| value.as_f64().filter(|value| *value > 0.0));
    Spread::of(values.collect::<Option<_>>()?)
}

fn range(values: &Value) -> Option<(f64, f64)> {
    spread(values).map(|spread| (spread.least, spread.most))
}

fn median(values: &Value) -> Option<f64> {
    spread(values).map(|spread| spread.median)
}

fn show_range((low, high): (f64, f64), show: impl Fn(f64) -> String) -> String {
    let (low, high) = (show(low), show(high));
    if low == high { low } else { format!("{low}–{high}") }
}

fn show_ratio(ratio: f64) -> String {
    // One decimal would hide the difference from Kafka near 1.
    if ratio < 1.1 { format!("{ratio:.2}") } else { format!("{ratio:.1}") }
}

/// A measure's ratios, and Kafka's absolute values if they were recorded.
struct Row {
    ratios: Group,
    kafka: Option<(f64, f64)>,
    /// Of Kafka's values, then of each mode's ratios.
    medians: [Option<f64>; 3],
}

fn rows(results: &Value) -> io::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (scenario, measures) in MEASURES {
        for Measure { metric, name, higher_is_better } in *measures {
            let stored = &results[*scenario][*metric];
            let bar = |mode: &str| {
                let missing =
                    || io::Error::other(format!("{scenario} has no positive {metric} ratios for {mode}"));
                let (low, high) = range(&stored[mode]).ok_or_else(missing)?;
                io::Result::Ok(Bar { low, high, label: show_range((low, high), show_ratio) + "×" })
            };
            let bars = [bar(MODES[0])?, bar(MODES[1])?];
            let ratios = Group { name: (*name).to_owned(), higher_is_better: *higher_is_better, bars };
            let medians = ["kafka", MODES[0], MODES[1]].map(|column| median(&stored[column]));
            rows.push(Row { ratios, kafka: range(&stored["kafka"]), medians });
        }
    }
    Ok(rows)
}

/// The cells of the performance page: each median with its range.
fn ranges(row: &Row) -> [String; 3] {
    let cell =
        |median: Option<String>, range: &str| median.map(|it| format!("{it} ({range})")).unwrap_or_default();
    let kafka = row.kafka.map(|range| show_range(range, number)).unwrap_or_default();
    let mode = |at: usize| {
        cell(row.medians[at + 1].map(|ratio| show_ratio(ratio) + "×"), &row.ratios.bars[at].label)
    };
    [cell(row.medians[0].map(number), &kafka), mode(0), mode(1)]
}

fn table(rows: &[Row]) -> String {
    let (heading, alignment) =
        if rows.iter().any(|row| row.kafka.is_some()) { (" Kafka |", "---:|") } else { ("", "") };
    let mut out = format!(
        "| Measure | Better |{heading} ottla, `fsync` (default) | ottla, `replicated` |\n|---|---|{alignment}---:|---:|\n"
    );
    for row in rows {
        let (name, [kafka, fsync, replicated]) = (&row.ratios.name, ranges(row));
        let better = if row.ratios.higher_is_better { "higher" } else { "lower" };
        let kafka = if heading.is_empty() { kafka } else { format!(" {kafka} |") };
        let _ = writeln!(out, "| {name} | {better} |{kafka} {fsync} | {replicated} |");
    }
    out
}

/// The files that depend on the stored results, with the content that they should have.
pub(super) fn generated() -> io::Result<published::Files> {
    let results: Value = serde_json::from_str(&std::fs::read_to_string(root().join(RESULTS))?)?;
    let about =
        results["about"].as_str().ok_or_else(|| io::Error::other(format!("{RESULTS} has no \"about\"")))?;
    let rows = rows(&results)?;
    let table = table(&rows);
    let groups: Vec<Group> = rows.into_iter().map(|row| row.ratios).collect();
    Ok(vec![
        published::page_with(published::PAGE, "headline", &format!("{table}\n{about}\n"))?,
        (CHART, chart::svg(["ottla, fsync (default)", "ottla, replicated"], &groups)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_measure_has_its_scenarios_direction() {
        for (name, measures) in MEASURES {
            let scenario = chosen(&[(*name).to_owned()]).unwrap()[0];
            for measure in *measures {
                let metrics = if measure.higher_is_better { scenario.more } else { scenario.less };
                assert!(metrics.contains(&measure.metric), "{name}: {}", measure.metric);
            }
        }
    }

    /// Results in which every measure has the same values in each round.
    fn results(rounds: &[[f64; 3]]) -> Value {
        let of = |measures: &[Measure]| {
            let run = |value| Metrics(measures.iter().map(|measure| (measure.metric, value)).collect());
            ratios(measures, &rounds.iter().map(|round| round.map(run)).collect::<Vec<_>>())
        };
        Value::Object(MEASURES.iter().map(|(name, measures)| ((*name).to_owned(), of(measures))).collect())
    }

    #[test]
    fn ratios_compare_runs_of_the_same_round() {
        let table = table(&rows(&results(&[[100.0, 50.0, 200.0], [400.0, 300.0, 800.0]])).unwrap());
        assert!(
            table.contains(
                "| Large batches: MB/s | higher | 250 (100–400) | 0.62× (0.50–0.75×) | 2.0× (2.0×) |\n"
            ),
            "{table}"
        );
    }

    #[test]
    fn missing_and_zero_results_are_not_published() {
        for rounds in [&[][..], &[[0.0, 1.0, 1.0]], &[[1.0, 1.0, 1.0], [1.0, 0.0, 1.0]]] {
            assert!(rows(&results(rounds)).is_err(), "{rounds:?}");
        }
    }
}
