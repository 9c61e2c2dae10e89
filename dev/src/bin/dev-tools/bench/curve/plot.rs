//! Draws the curves as SVG, with a row of panels for each number of partitions and a column for each percentile. Both axes are logarithmic.

use std::fmt::Write as _;

use super::results::{P99_LIMIT_MS, Results, Series};
use crate::bench::broker::Kind;
use crate::bench::chart::{COLOURS, begin, rectangle, text};
use crate::bench::report::number;

const PERCENTILES: [(&str, &str); 3] = [("p50_ms", "p50"), ("p99_ms", "p99"), ("p999_ms", "p99.9")];
/// The corner of the first panel, the size of each, and the distance from one to the next.
const ORIGIN: (f64, f64) = (80.0, 90.0);
const SIZE: (f64, f64) = (232.0, 190.0);
const PITCH: (f64, f64) = (262.0, 250.0);
const GRID: &str = "#e4e4e4";

/// The range of an axis, as powers of ten.
#[derive(Clone, Copy)]
struct Axis(f64, f64);

impl Axis {
    /// The range from the power of ten below `values` to a little above them.
    fn covering(values: impl Iterator<Item = f64>) -> Axis {
        values
            .map(f64::log10)
            .fold(Axis(f64::MAX, f64::MIN), |axis, it| Axis(axis.0.min(it.floor()), axis.1.max(it + 0.1)))
    }

    fn share(self, value: f64) -> f64 {
        (value.log10() - self.0) / (self.1 - self.0)
    }

    fn ticks(self) -> impl Iterator<Item = f64> {
        (self.0 as i32..=self.1.floor() as i32).map(|power| 10_f64.powi(power))
    }
}

pub(super) fn svg(results: &Results) -> String {
    let counts = results.partition_counts();
    let panels = counts.iter().flat_map(|partitions| PERCENTILES.map(|(metric, _)| (*partitions, metric)));
    let all: Vec<_> = panels
        .flat_map(|(count, metric)| Series::ALL.map(|it| results.medians(it, count, metric)))
        .flatten()
        .collect();
    let (rates, latencies) =
        (Axis::covering(all.iter().map(|it| it.0)), Axis::covering(all.iter().map(|it| it.1)));
    let height = ORIGIN.1 + PITCH.1 * counts.len() as f64;
    let mut out = begin("End-to-end latency against the rate, for ottla and Apache Kafka", height);
    legend(&mut out);
    for (row, partitions) in counts.into_iter().enumerate() {
        for (column, (metric, name)) in PERCENTILES.into_iter().enumerate() {
            let (left, top) = (ORIGIN.0 + PITCH.0 * column as f64, ORIGIN.1 + PITCH.1 * row as f64);
            let x = |rate: f64| (left + rates.share(rate) * SIZE.0).round();
            let y = |ms: f64| (top + (1.0 - latencies.share(ms)) * SIZE.1).round();
            text(
                &mut out,
                (left + SIZE.0 / 2.0, top - 10.0),
                "middle",
                &format!("{name}, {partitions} partitions"),
            );
            for rate in rates.ticks() {
                rectangle(&mut out, (x(rate), x(rate) + 1.0), (top, SIZE.1), GRID, 1.0);
                text(&mut out, (x(rate), top + SIZE.1 + 16.0), "middle", &number(rate));
            }
            for ms in latencies.ticks() {
                let is_limit = metric == "p99_ms" && (ms - P99_LIMIT_MS).abs() < 1.0;
                rectangle(
                    &mut out,
                    (left, left + SIZE.0),
                    (y(ms), 1.0),
                    if is_limit { "#888" } else { GRID },
                    1.0,
                );
                if column == 0 {
                    text(&mut out, (left - 8.0, y(ms) + 4.0), "end", &format!("{ms} ms"));
                }
            }
            for series in Series::ALL.into_iter().rev() {
                let points = results.medians(series, partitions, metric).into_iter();
                line(&mut out, series, &points.map(|(rate, ms)| (x(rate), y(ms))).collect::<Vec<_>>());
            }
        }
    }
    let size = results.record_bytes.map_or("1 KiB".to_owned(), |bytes| format!("{bytes}-byte"));
    let note = format!(
        "{size} records per second. Lower is better, and a line ends at the highest rate that was sustained."
    );
    text(&mut out, (ORIGIN.0 + PITCH.0 + SIZE.0 / 2.0, height - 16.0), "middle", &note);
    out + "</svg>\n"
}

fn legend(out: &mut String) {
    for (syncs, label, y) in [(true, "Syncs before it acknowledges:", 20.0), (false, "Does not sync:", 42.0)]
    {
        text(out, (ORIGIN.0 + 200.0, y + 4.0), "end", label);
        for (index, series) in Series::ALL.into_iter().filter(|it| it.syncs() == syncs).enumerate() {
            let left = ORIGIN.0 + 220.0 * (index + 1) as f64;
            line(out, series, &[(left, y), (left + 36.0, y)]);
            text(out, (left + 46.0, y + 4.0), "start", series.name());
        }
    }
}

fn line(out: &mut String, series: Series, points: &[(f64, f64)]) {
    let colour = COLOURS[usize::from(series.kind() == Kind::Kafka)];
    let dashes = if series.syncs() { "none" } else { "5 4" };
    let path = points.iter().map(|(x, y)| format!("{x},{y}")).collect::<Vec<_>>().join(" ");
    let _ = write!(
        out,
        "<polyline points=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dashes}\"/>"
    );
    for (x, y) in points {
        let _ = write!(out, "<circle cx=\"{x}\" cy=\"{y}\" r=\"2.5\" fill=\"{colour}\"/>");
    }
    out.push('\n');
}
