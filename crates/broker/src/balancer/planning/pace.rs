//! The copy limits. Each broker has a rate that rises while its producers' latency stays near its value without moves, and halves when
//! it does not. A copy gets a share of the rates of its two brokers, on top of the partition's write rate, so that it always catches up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::types::NodeId;

/// The bytes per second that a broker copies however its clients fare.
pub(in crate::balancer) const COPY_RATE_MIN: u64 = 1 << 20;
const COPY_RATE_FIRST: f64 = (16 << 20) as f64;
/// Latency suffers above `baseline * LATENCY_FACTOR + LATENCY_MARGIN_US`.
const LATENCY_FACTOR: f64 = 1.5;
const LATENCY_MARGIN_US: f64 = 500.0;
/// A baseline is the median of this many samples. One stall would raise a mean so far that no copy backs off.
const BASELINE_SAMPLES: usize = 9;
/// The write rate is smoothed, so the real one may be higher.
const WRITE_RATE_FACTOR: f64 = 1.25;

/// One new replica.
pub(super) struct PacedCopy {
    pub(super) source: NodeId,
    pub(super) destination: NodeId,
    pub(super) write_rate: u64,
    /// The operator's limit for each broker.
    pub(super) cap: Option<u64>,
}

#[derive(Default)]
pub(super) struct Pace {
    rates: BTreeMap<NodeId, f64>,
    /// Each broker's last latencies without moves, in microseconds.
    baselines: BTreeMap<NodeId, VecDeque<u64>>,
    /// The brokers whose last sample was too high. One such sample is often noise, so only the second lowers a rate.
    suspects: BTreeSet<NodeId>,
}

impl Pace {
    /// Takes the latencies of a period without moves.
    pub(super) fn observe_rest(&mut self, latencies: &[(NodeId, u64)]) {
        self.rates.clear();
        self.suspects.clear();
        latencies.iter().filter(|it| it.1 > 0).for_each(|&(id, latency)| self.adopt(id, latency));
    }

    fn adopt(&mut self, broker: NodeId, latency_us: u64) {
        let samples = self.baselines.entry(broker).or_default();
        samples.truncate(BASELINE_SAMPLES - 1);
        samples.push_front(latency_us);
    }

    /// Takes the latencies of a period in which the cluster copied `copy_rate` bytes per second. A latency of 0 means no producers.
    pub(super) fn observe_moves(&mut self, latencies: &[(NodeId, u64)], copy_rate: u64) {
        // A new broker had no clients before the moves.
        let highest = self.baselines.values().map(median).max();
        let mut suffering = Vec::new();
        for &(id, latency) in latencies.iter().filter(|it| it.1 > 0) {
            let samples = self.baselines.entry(id).or_insert_with(|| [highest.unwrap_or(latency)].into());
            if latency as f64 <= median(samples) as f64 * LATENCY_FACTOR + LATENCY_MARGIN_US {
                self.suspects.remove(&id);
            } else if !self.suspects.insert(id) {
                suffering.push(id);
            }
        }
        // A busy follower shows in the latency of its leaders, not in its own.
        let clients = latencies.iter().filter(|it| it.1 > 0).count();
        let is_widespread = 2 * suffering.len() > clients;
        for &(id, latency) in latencies {
            let (rate, floor) = (self.rate_of(id), COPY_RATE_MIN as f64);
            if rate <= floor && suffering.contains(&id) {
                // The copies are not the cause, and must not crawl for ever.
                self.adopt(id, latency);
            }
            let next = if is_widespread || suffering.contains(&id) {
                (rate / 2.0).max(floor)
            } else if latency > 0 && self.suspects.contains(&id) {
                rate
            } else {
                // A rate that is not used is not raised, or it would take many halvings to have an effect.
                let raised = rate * if clients == 0 { 2.0 } else { 1.25 };
                raised.min(2.0 * copy_rate as f64).max(rate)
            };
            self.rates.insert(id, next);
        }
    }

    fn rate_of(&self, broker: NodeId) -> f64 {
        self.rates.get(&broker).copied().unwrap_or(COPY_RATE_FIRST)
    }

    pub(super) fn retain(&mut self, is_registered: impl Fn(NodeId) -> bool) {
        self.rates.retain(|id, _| is_registered(*id));
        self.baselines.retain(|id, _| is_registered(*id));
    }

    /// The limit of each destination, in bytes per second.
    pub(super) fn limits(&self, copies: &[PacedCopy]) -> BTreeMap<NodeId, u64> {
        let (mut sent, mut received) = (BTreeMap::<NodeId, f64>::new(), BTreeMap::<NodeId, f64>::new());
        for it in copies {
            *sent.entry(it.source).or_default() += 1.0;
            *received.entry(it.destination).or_default() += 1.0;
        }
        let mut limits = BTreeMap::new();
        for it in copies {
            let (sent, received) = (sent[&it.source], received[&it.destination]);
            let share = (self.rate_of(it.source) / sent).min(self.rate_of(it.destination) / received);
            let cap = it.cap.map_or(f64::MAX, |cap| cap as f64 / sent.max(received));
            let limit = (share + WRITE_RATE_FACTOR * it.write_rate as f64).min(cap).max(1.0) as u64;
            *limits.entry(it.destination).or_default() += limit;
        }
        limits
    }
}

fn median(samples: &VecDeque<u64>) -> u64 {
    let mut sorted = Vec::from_iter(samples.iter().copied());
    sorted.sort_unstable();
    sorted[(sorted.len() - 1) / 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limit(pace: &Pace, write_rate: u64, cap: Option<u64>) -> u64 {
        pace.limits(&[PacedCopy { source: 1, destination: 2, write_rate, cap }])[&2]
    }

    #[test]
    fn the_limit_follows_the_latency_and_exceeds_the_write_rate() {
        let mut pace = Pace::default();
        pace.observe_rest(&[(1, 4_000), (2, 0)]);
        pace.observe_moves(&[(1, 5_000), (2, 0)], 16 * MIB);
        assert_eq!(limit(&pace, 0, None), 20 * MIB);
        pace.observe_moves(&[(1, 9_000), (2, 0)], 20 * MIB);
        assert_eq!(limit(&pace, 0, None), 20 * MIB, "one high sample may be noise");
        pace.observe_moves(&[(1, 9_000), (2, 0)], 20 * MIB);
        assert_eq!(limit(&pace, 0, None), 10 * MIB);
        (0..4).for_each(|_| pace.observe_moves(&[(1, 9_000), (2, 0)], MIB));
        assert_eq!((limit(&pace, 0, None), limit(&pace, 40 * MIB, None)), (MIB, 51 * MIB));
        assert_eq!(limit(&pace, 40 * MIB, Some(5 * MIB)), 5 * MIB);
    }

    #[test]
    fn a_latency_that_the_copies_do_not_cause_becomes_the_baseline() {
        let mut pace = Pace::default();
        pace.observe_rest(&[(1, 4_000)]);
        (0..30).for_each(|_| pace.observe_moves(&[(1, 20_000), (2, 0)], 100 * MIB));
        assert!(limit(&pace, 0, None) > 16 * MIB);
    }

    #[test]
    fn a_stall_before_the_moves_does_not_raise_the_baseline() {
        let mut pace = Pace::default();
        [4_000, 4_000, 250_000].into_iter().for_each(|latency| pace.observe_rest(&[(1, latency)]));
        (0..2).for_each(|_| pace.observe_moves(&[(1, 9_000), (2, 0)], 8 * MIB));
        assert_eq!(limit(&pace, 0, None), 8 * MIB);
    }

    #[test]
    fn an_unused_rate_does_not_rise() {
        let mut pace = Pace::default();
        (0..30).for_each(|_| pace.observe_moves(&[(1, 0), (2, 0)], 20 * MIB));
        assert_eq!(limit(&pace, 0, None), 40 * MIB);
    }

    #[test]
    fn a_cap_also_limits_what_a_source_sends() {
        let copies =
            [2, 3].map(|destination| PacedCopy { source: 1, destination, write_rate: 0, cap: Some(4 * MIB) });
        assert_eq!(Pace::default().limits(&copies), BTreeMap::from([(2, 2 * MIB), (3, 2 * MIB)]));
    }
}
