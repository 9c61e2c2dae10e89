//! The warm-up that all comparisons with Kafka share: rounds of a scenario's own load, until the broker stops improving.
//!
//! A JVM that is still compiling is slower and uses more CPU time, so a fixed time can flatter ottla.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;

use super::measure::Usage;
use super::report::{Spread, number};
use super::scenario::Metrics;

/// The last span of rounds is compared with the span before it.
const SPAN_S: f64 = 30.0;
pub(super) const MIN_S: f64 = 2.0 * SPAN_S;
const MAX_S: f64 = 300.0;
/// A cost improves if its median is below this share of the median of the span before.
const IMPROVEMENT: f64 = 0.97;
/// A round is short, so that the data of large batches fits on the disk.
const ROUND: Duration = Duration::from_secs(5);
/// How long a load usually runs on the measured topic before its window begins.
pub(super) const LEAD_IN: Duration = Duration::from_secs(5);
/// The time of `--quick`, which is one round and a lead-in.
pub(super) const QUICK: Duration = Duration::from_secs(2);
/// The time of the loads that only ottla runs.
const WITHOUT_KAFKA: Duration = Duration::from_secs(30);

/// What a load did in one round.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Round {
    /// Records, requests or any other unit that is the same in all rounds.
    pub(super) work: f64,
    pub(super) seconds: f64,
    pub(super) broker_cpu_s: f64,
}

impl Round {
    pub(super) fn of(work: u64, usage: &Usage) -> Round {
        Round { work: work as f64, seconds: usage.wall_s, broker_cpu_s: usage.broker_s }
    }

    /// The time and the CPU time per unit of work. At a fixed rate, only the second can improve.
    fn costs(&self) -> [f64; 2] {
        [self.seconds / self.work, self.broker_cpu_s / self.work]
    }
}

/// How a warm-up without a fixed time ended.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Outcome {
    seconds: f64,
    is_flat: bool,
}

/// The warm-ups of one run.
pub(crate) struct WarmUp {
    /// The time that the command line sets.
    fixed: Option<Duration>,
    is_quick: bool,
    outcomes: Mutex<Vec<Outcome>>,
}

impl WarmUp {
    pub(super) fn new(fixed: Option<Duration>, is_quick: bool) -> WarmUp {
        WarmUp { fixed, is_quick, outcomes: Mutex::default() }
    }

    /// The time for a load that is not compared with Kafka, and has no rounds.
    pub(super) fn fixed_time(&self) -> Duration {
        self.fixed.unwrap_or(WITHOUT_KAFKA)
    }

    /// The most that one warm-up takes.
    pub(super) fn longest(&self) -> Duration {
        self.fixed.unwrap_or(Duration::from_secs_f64(MAX_S))
    }

    /// Warms the broker up with `load`, which runs for about the time that it is given, or makes one pass over its data.
    pub(super) fn run(&self, load: impl FnMut(Duration) -> io::Result<Round>) -> io::Result<()> {
        self.run_before(Duration::ZERO, load).map(drop)
    }

    /// The same for a measured load that needs a lead-in of its own. A fixed time includes the lead-in, so this returns how long it may be.
    pub(super) fn run_before(
        &self,
        lead_in: Duration,
        mut load: impl FnMut(Duration) -> io::Result<Round>,
    ) -> io::Result<Duration> {
        if let Some(fixed) = self.fixed {
            let lead_in = lead_in.min(if self.is_quick { QUICK / 2 } else { fixed }).min(fixed);
            let (total_s, mut seconds) = ((fixed - lead_in).as_secs_f64(), 0.0);
            let length_s = total_s / (total_s / ROUND.as_secs_f64()).ceil().max(1.0);
            while seconds + length_s / 2.0 < total_s {
                seconds += round(Duration::from_secs_f64(length_s), &mut load)?.seconds;
            }
            return Ok(lead_in);
        }
        let mut rounds = Vec::new();
        let outcome = loop {
            rounds.push(round(ROUND, &mut load)?);
            let outcome =
                Outcome { seconds: rounds.iter().map(|it| it.seconds).sum(), is_flat: is_flat(&rounds) };
            if outcome.is_flat || outcome.seconds >= MAX_S {
                break outcome;
            }
        };
        let verdict = if outcome.is_flat { "flat" } else { "NOT FLAT" };
        let rates: Vec<_> = rounds.iter().map(|it| number(it.work / it.seconds)).collect();
        println!(
            "warm-up: {verdict} after {:.0} s of load, at the rates {}",
            outcome.seconds,
            rates.join(" ")
        );
        self.outcomes.lock().push(outcome);
        Ok(lead_in)
    }

    pub(super) fn outcomes(&self) -> Vec<Outcome> {
        self.outcomes.lock().clone()
    }

    /// Adds the total time of the run's warm-ups, and whether all became flat.
    pub(super) fn report(&self, metrics: &mut Metrics) {
        let outcomes = self.outcomes();
        if !outcomes.is_empty() {
            metrics
                .put("warmup_s", outcomes.iter().map(|it| it.seconds).sum())
                .put("warmup_flat", f64::from(outcomes.iter().all(|it| it.is_flat)));
        }
    }
}

/// Repeats a load that ends early, because a short time has too few ticks of CPU time.
fn round(length: Duration, load: &mut impl FnMut(Duration) -> io::Result<Round>) -> io::Result<Round> {
    let mut total = Round::default();
    while total.seconds <= length.as_secs_f64() / 2.0 {
        let part = load(length)?;
        total.work += part.work;
        total.seconds += part.seconds;
        total.broker_cpu_s += part.broker_cpu_s;
    }
    Ok(total)
}

/// True if neither cost is lower in the last span than in the span before. Medians keep a single stall from deciding.
fn is_flat(rounds: &[Round]) -> bool {
    let Some((earlier, last)) = split_last_span(rounds) else { return false };
    let Some((_, before)) = split_last_span(earlier) else { return false };
    let median = |span: &[Round], cost: usize| {
        Spread::of(span.iter().map(|it| it.costs()[cost]).collect()).map_or(f64::NAN, |it| it.median)
    };
    (0..2).all(|cost| median(last, cost) >= median(before, cost) * IMPROVEMENT)
}

/// Splits off the fewest last rounds that fill a span.
fn split_last_span(rounds: &[Round]) -> Option<(&[Round], &[Round])> {
    let mut seconds = 0.0;
    let first = rounds.iter().rposition(|round| {
        seconds += round.seconds;
        seconds >= SPAN_S
    })?;
    Some(rounds.split_at(first))
}

/// Describes the warm-ups of published figures, as the end of a sentence.
pub(super) fn summary(fixed: Option<Duration>, outcomes: &[Outcome]) -> String {
    let Some(times) = Spread::of(outcomes.iter().map(|it| it.seconds).collect()) else {
        return format!("{} s of warm-up", fixed.unwrap_or_default().as_secs_f64());
    };
    let verdict = match outcomes.iter().filter(|it| !it.is_flat).count() {
        0 => "until the rate was flat".to_owned(),
        count => format!("which did not become flat in {count} of {} cases", outcomes.len()),
    };
    format!("{:.0}–{:.0} s of warm-up, {verdict}", times.least, times.most)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Warms up a broker whose rate and CPU time per record are functions of the seconds under load.
    fn outcome(rate: impl Fn(f64) -> f64, cpu_per_record: impl Fn(f64) -> f64) -> (f64, bool) {
        let (warm_up, mut now) = (WarmUp::new(None, false), 0.0);
        let load = |length: Duration| {
            let (seconds, work) = (length.as_secs_f64(), rate(now) * length.as_secs_f64());
            let round = Round { work, seconds, broker_cpu_s: work * cpu_per_record(now) };
            now += seconds;
            Ok(round)
        };
        assert_eq!(warm_up.run_before(LEAD_IN, load).unwrap(), LEAD_IN);
        let mut metrics = Metrics::default();
        warm_up.report(&mut metrics);
        (metrics.get("warmup_s").unwrap(), metrics.get("warmup_flat") == Some(1.0))
    }

    #[test]
    fn a_steady_broker_gets_a_minute() {
        assert_eq!(outcome(|_| 1000.0, |_| 1.0), (60.0, true));
    }

    #[test]
    fn the_warm_up_lasts_while_the_rate_or_the_cpu_time_improves() {
        let speed = |now: f64| 10.0 + now.min(100.0);
        assert_eq!(outcome(speed, |_| 1.0), (145.0, true));
        assert_eq!(outcome(|_| 1000.0, |now| 1.0 / speed(now)), (145.0, true));
    }

    #[test]
    fn a_stall_does_not_end_the_warm_up() {
        let rate = |now: f64| if now == 55.0 { 1.0 } else { 10.0 + now.min(100.0) };
        assert_eq!(outcome(rate, |_| 1.0), (145.0, true));
    }

    #[test]
    fn a_broker_that_keeps_improving_is_reported_as_not_flat() {
        assert_eq!(outcome(|now| 10.0 + now, |_| 1.0), (MAX_S, false));
    }

    #[test]
    fn a_fixed_time_includes_the_lead_in() {
        let times = |fixed: u64, is_quick| {
            let (warm_up, mut rounds) = (WarmUp::new(Some(Duration::from_secs(fixed)), is_quick), Vec::new());
            let lead_in = warm_up.run_before(LEAD_IN, |length| {
                rounds.push(length.as_secs());
                Ok(Round { work: 1.0, seconds: length.as_secs_f64() * 0.99, broker_cpu_s: 1.0 })
            });
            assert_eq!(warm_up.outcomes(), []);
            (rounds, lead_in.unwrap().as_secs())
        };
        assert_eq!(times(0, false), (vec![], 0));
        assert_eq!(times(3, false), (vec![], 3));
        assert_eq!(times(17, false), (vec![4, 4, 4], 5));
        assert_eq!(times(2, true), (vec![1], 1));
    }

    #[test]
    fn the_summary_names_the_warm_ups_that_did_not_become_flat() {
        let outcomes = [(65.0, true), (90.0, true), (300.0, false)]
            .map(|(seconds, is_flat)| Outcome { seconds, is_flat });
        assert_eq!(summary(Some(WITHOUT_KAFKA), &[]), "30 s of warm-up");
        assert_eq!(summary(None, &outcomes[..2]), "65–90 s of warm-up, until the rate was flat");
        assert_eq!(
            summary(None, &outcomes),
            "65–300 s of warm-up, which did not become flat in 1 of 3 cases"
        );
    }
}
