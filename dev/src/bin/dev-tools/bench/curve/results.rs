//! The measured curves, and their medians over several runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;

use serde::{Deserialize, Serialize};

use crate::bench::broker::Kind;
use crate::bench::report::{Spread, number};
use crate::bench::scenario::Metrics;

/// The table has the highest rate whose p99 is below this.
pub(super) const P99_LIMIT_MS: f64 = 10.0;
const STORED_METRICS: [&str; 7] =
    ["p50_ms", "p99_ms", "p999_ms", "late_p99_ms", "broker_cores", "client_cores", "noisy"];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Series {
    Fsync,
    KafkaFlush,
    Replicated,
    Kafka,
}

impl Series {
    pub(super) const ALL: [Series; 4] =
        [Series::Fsync, Series::KafkaFlush, Series::Replicated, Series::Kafka];

    pub(super) fn name(self) -> &'static str {
        match self {
            Series::Fsync => "ottla, fsync (default)",
            Series::KafkaFlush => "Kafka, flush.messages=1",
            Series::Replicated => "ottla, replicated",
            Series::Kafka => "Kafka, defaults",
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Series::Fsync => Kind::Ottla,
            Series::Replicated => Kind::Replicated,
            Series::Kafka | Series::KafkaFlush => Kind::Kafka,
        }
    }

    pub(super) fn syncs(self) -> bool {
        matches!(self, Series::Fsync | Series::KafkaFlush)
    }

    pub(super) fn topic_configs(self) -> &'static [(&'static str, &'static str)] {
        if self == Series::KafkaFlush { &[("flush.messages", "1")] } else { &[] }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) about: String,
    /// The size of the values, unless it is the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) record_bytes: Option<u16>,
    pub(super) curves: Vec<Curve>,
}

/// One run of one series.
#[derive(Serialize, Deserialize)]
pub(super) struct Curve {
    pub(super) series: Series,
    pub(super) partitions: i32,
    pub(super) points: Vec<Point>,
    /// The points that narrow down [`Curve::highest_fast_rate`]. Their rates differ between runs, so they are not plotted.
    pub(super) bisections: Vec<Point>,
    pub(super) saturated_at: Option<u32>,
}

impl Curve {
    /// The highest rate whose p99 is below the limit, or 0.
    pub(super) fn highest_fast_rate(&self) -> u32 {
        let is_fast = |point: &&Point| point.metrics.get("p99_ms").is_some_and(|it| *it < P99_LIMIT_MS);
        self.points.iter().chain(&self.bisections).filter(is_fast).map(|point| point.rate).max().unwrap_or(0)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Point {
    pub(super) rate: u32,
    #[serde(flatten)]
    metrics: BTreeMap<String, f64>,
}

impl Point {
    pub(super) fn new(rate: u32, metrics: &Metrics) -> io::Result<Point> {
        let rounded = |name: &&str| {
            let value = metrics.get(name).filter(|value| value.is_finite())?;
            Some(((*name).to_owned(), (value * 100.0).round() / 100.0))
        };
        let metrics: BTreeMap<String, f64> = STORED_METRICS.iter().filter_map(rounded).collect();
        if !metrics.contains_key("p99_ms") {
            return Err(io::Error::other(format!("the window has no record at {rate} records/s")));
        }
        Ok(Point { rate, metrics })
    }
}

impl Results {
    pub(super) fn json(&self) -> io::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    pub(super) fn partition_counts(&self) -> BTreeSet<i32> {
        self.curves.iter().map(|curve| curve.partitions).collect()
    }

    fn runs(&self, series: Series, partitions: i32) -> impl Iterator<Item = &Curve> {
        self.curves.iter().filter(move |curve| (curve.series, curve.partitions) == (series, partitions))
    }

    /// The median at each rate. A run that did not reach the rate counts as infinitely slow.
    pub(super) fn medians(&self, series: Series, partitions: i32, metric: &str) -> Vec<(f64, f64)> {
        let rates: BTreeSet<u32> =
            self.runs(series, partitions).flat_map(|it| &it.points).map(|it| it.rate).collect();
        let median = |rate: u32| {
            let value =
                |curve: &Curve| curve.points.iter().find(|it| it.rate == rate)?.metrics.get(metric).copied();
            let values = self.runs(series, partitions).map(|curve| value(curve).unwrap_or(f64::INFINITY));
            Spread::of(values.collect())
                .filter(|it| it.median.is_finite())
                .map(|it| (f64::from(rate), it.median))
        };
        rates.into_iter().filter_map(median).collect()
    }

    /// Shows whether the clients could have limited the rates of the table.
    pub(super) fn client_load(&self) -> String {
        let points = self.curves.iter().flat_map(|curve| {
            curve.points.iter().chain(&curve.bisections).filter(|it| it.rate == curve.highest_fast_rate())
        });
        let cores = points.filter_map(|it| it.metrics.get("client_cores").copied()).fold(0.0, f64::max);
        format!("At these rates the clients' two threads together use at most {cores:.2} cores.")
    }

    /// The highest rate of each series with a p99 below the limit: the median of the runs, and their range.
    pub(super) fn table(&self) -> String {
        let highest = |curve: &Curve| f64::from(curve.highest_fast_rate());
        let cell = |series: Series, partitions: i32| match Spread::of(
            self.runs(series, partitions).map(highest).collect(),
        ) {
            None => "not measured".to_owned(),
            Some(it) if it.least < it.most => {
                format!("{} ({}–{})", number(it.median), number(it.least), number(it.most))
            }
            Some(it) => number(it.median),
        };
        let row = |cell: &dyn Fn(i32) -> String| {
            self.partition_counts().into_iter().map(cell).collect::<Vec<_>>().join(" | ")
        };
        let mut out = format!(
            "| Highest rate with p99 under {P99_LIMIT_MS} ms, {}records/s | {} |\n| --- | {} |\n",
            self.record_bytes.map(|bytes| format!("{bytes}-byte ")).unwrap_or_default(),
            row(&|partitions| format!("{partitions} partitions")),
            row(&|_| "---:".to_owned())
        );
        for series in Series::ALL {
            let _ = writeln!(out, "| {} | {} |", series.name(), row(&|partitions| cell(series, partitions)));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saturated_run_counts_against_the_median() {
        let point = |(rate, p99): (u32, &f64)| Point::new(rate, &Metrics(vec![("p99_ms", *p99)])).unwrap();
        let curves = [&[1.0, 2.0, 9.0][..], &[3.0, 10.0], &[2.0]].map(|p99s| Curve {
            series: Series::Kafka,
            partitions: 16,
            points: [1000, 2000, 4000].into_iter().zip(p99s).map(point).collect(),
            bisections: Vec::new(),
            saturated_at: None,
        });
        let stored =
            Results { about: String::new(), record_bytes: None, curves: curves.into() }.json().unwrap();
        let results: Results = serde_json::from_str(&stored).unwrap();
        assert_eq!(results.medians(Series::Kafka, 16, "p99_ms"), [(1000.0, 2.0), (2000.0, 10.0)]);
        assert_eq!(super::super::plot::svg(&results).matches("<circle").count(), 2 + 2 * Series::ALL.len());
        assert!(results.table().ends_with("| not measured |\n| Kafka, defaults | 1,000 (1,000–4,000) |\n"));
    }
}
