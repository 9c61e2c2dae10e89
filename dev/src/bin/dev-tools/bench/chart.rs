//! Draws ratios to Kafka as an SVG bar chart.
//!
//! Bars start at Kafka's result and grow to the right where ottla is better, whichever direction the measure has. The scale is
//! logarithmic, so twice as good and twice as bad have the same length.

use std::fmt::Write as _;

const WIDTH: f64 = 860.0;
/// The horizontal extent of the bars. The margins hold the measures' names and the bars' labels.
const PLOT: (f64, f64) = (320.0, 770.0);
const TOP: f64 = 56.0;
const BAR: f64 = 16.0;
const GROUP_GAP: f64 = 18.0;
/// Blue and orange, which readers with any common colour blindness can tell apart.
pub(super) const COLOURS: [&str; 2] = ["#d55e00", "#0072b2"];

/// One measure, with a bar for each series.
pub(super) struct Group {
    pub(super) name: String,
    pub(super) higher_is_better: bool,
    pub(super) bars: [Bar; 2],
}

/// The range of one series' ratios over all runs. Both ends are positive.
pub(super) struct Bar {
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) label: String,
}

impl Group {
    /// A bar's worst and best run, in doublings. Positive is better than Kafka.
    fn doublings(&self, bar: &Bar) -> (f64, f64) {
        let (low, high) = (bar.low.log2(), bar.high.log2());
        if self.higher_is_better { (low, high) } else { (-high, -low) }
    }
}

/// The chart. Names and labels must not contain XML markup.
pub(super) fn svg(series: [&str; 2], groups: &[Group]) -> String {
    let ends = groups.iter().flat_map(|group| group.bars.iter().map(|bar| group.doublings(bar)));
    let (first, last) = ends.fold((-1.0_f64, 1.0_f64), |(first, last), (worst, best)| {
        (first.min(worst.floor()), last.max(best.ceil()))
    });
    let x = |doublings: f64| PLOT.0 + (doublings - first) / (last - first) * (PLOT.1 - PLOT.0);
    let pitch = 2.0 * BAR + GROUP_GAP;
    let bottom = TOP + pitch * groups.len() as f64;
    let height = bottom + 52.0;

    let mut out = begin("ottla relative to Apache Kafka", height);
    for (index, name) in series.into_iter().enumerate() {
        let left = PLOT.0 + 230.0 * index as f64;
        rectangle(&mut out, (left, left + 14.0), (18.0, 14.0), COLOURS[index], 1.0);
        text(&mut out, (left + 20.0, 30.0), "start", name);
    }
    for tick in first as i32..=last as i32 {
        let factor = 2_f64.powi(tick.abs());
        let (name, colour) = match tick.signum() {
            0 => ("Kafka".to_owned(), "#222"),
            1 => (format!("{factor}× better"), "#e4e4e4"),
            _ => (format!("{factor}× worse"), "#e4e4e4"),
        };
        let at = x(f64::from(tick));
        rectangle(&mut out, (at - 0.5, at + 0.5), (TOP - 8.0, bottom - TOP), colour, 1.0);
        text(&mut out, (at, bottom + 10.0), "middle", &name);
    }
    for (row, group) in groups.iter().enumerate() {
        let top = TOP + pitch * row as f64;
        text(&mut out, (16.0, top + BAR + 4.0), "start", &group.name);
        for (index, bar) in group.bars.iter().enumerate() {
            let (worst, best) = group.doublings(bar);
            let y = (top + BAR * index as f64, BAR - 2.0);
            // The solid part is what every run reached.
            rectangle(&mut out, (x(worst.min(0.0)), x(best.max(0.0))), y, COLOURS[index], 0.4);
            rectangle(&mut out, (x(best.min(0.0)), x(worst.max(0.0))), y, COLOURS[index], 1.0);
            let (at, anchor) = if best > 0.0 { (x(best) + 6.0, "start") } else { (x(worst) - 6.0, "end") };
            text(&mut out, (at, y.0 + 12.0), anchor, &bar.label);
        }
    }
    let note = "Labels are ottla / Kafka. A pale bar shows the range between runs.";
    text(&mut out, ((PLOT.0 + PLOT.1) / 2.0, bottom + 36.0), "middle", note);
    out + "</svg>\n"
}

/// The opening tag and the background.
pub(super) fn begin(title: &str, height: f64) -> String {
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"sans-serif\" font-size=\"13\" fill=\"#222\">\n<title>{title}</title>\n"
    );
    rectangle(&mut out, (0.0, WIDTH), (0.0, height), "#fff", 1.0);
    out
}

pub(super) fn rectangle(
    out: &mut String,
    (left, right): (f64, f64),
    (y, height): (f64, f64),
    fill: &str,
    opacity: f64,
) {
    let width = right - left;
    let _ = writeln!(
        out,
        "<rect x=\"{left:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{height}\" fill=\"{fill}\" fill-opacity=\"{opacity}\"/>"
    );
}

pub(super) fn text(out: &mut String, (x, y): (f64, f64), anchor: &str, content: &str) {
    let _ = writeln!(out, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"{anchor}\">{content}</text>");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The left and right edges of the solid bars of a chart with one measure. Its scale is from 2× worse to 2× better.
    fn solid_bars(higher_is_better: bool, ranges: [(f64, f64); 2]) -> [(f64, f64); 2] {
        let bars = ranges.map(|(low, high)| Bar { low, high, label: String::new() });
        let svg = svg(["a", "b"], &[Group { name: "measure".to_owned(), higher_is_better, bars }]);
        COLOURS.map(|colour| {
            let line = svg.lines().rfind(|line| line.contains(colour)).unwrap();
            let values: Vec<f64> = line.split('"').filter_map(|value| value.parse().ok()).collect();
            (values[0], values[0] + values[2])
        })
    }

    #[test]
    fn better_is_to_the_right_in_both_directions() {
        let kafka = (PLOT.0 + PLOT.1) / 2.0;
        let (worse, better) = ((PLOT.0, kafka), (kafka, PLOT.1));
        assert_eq!(solid_bars(true, [(0.5, 0.5), (2.0, 2.0)]), [worse, better]);
        assert_eq!(solid_bars(false, [(0.5, 0.5), (2.0, 2.0)]), [better, worse]);
    }

    #[test]
    fn runs_on_both_sides_of_kafka_have_no_solid_bar() {
        let kafka = (PLOT.0 + PLOT.1) / 2.0;
        assert_eq!(solid_bars(true, [(0.5, 2.0), (1.0, 2.0)]), [(kafka, kafka); 2]);
    }
}
