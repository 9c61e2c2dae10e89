//! The smoothed traffic of each partition. It is kept by partition, so it survives a change of leader.

use super::{Facts, Key};
use crate::types::{FastMap, Ms};

/// A partition with fewer bytes per second is idle, and has no entry.
const RATE_MIN: f64 = 1.0;

#[derive(Default)]
pub(super) struct Traffic {
    /// The bytes per second in and out.
    rates: FastMap<Key, [f64; 2]>,
    updated_at: Ms,
    /// The time that the samples cover.
    observed_ms: Ms,
}

impl Traffic {
    pub(super) fn update(&mut self, facts: &Facts<'_>) {
        let longest_window = facts.loads.0.values().map(|it| it.window_ms).max();
        let Some(longest_window) = longest_window else { return };
        let elapsed =
            if self.observed_ms == 0 { longest_window } else { (facts.now - self.updated_at).max(1) };
        (self.updated_at, self.observed_ms) = (facts.now, self.observed_ms.saturating_add(elapsed));
        // The first samples are averaged, so that the rates do not have to rise from zero.
        let weight = elapsed as f64 / self.observed_ms.min(elapsed + facts.settings.smoothing_ms()) as f64;
        self.rates.retain(|key, rates| {
            let Some((_, partition)) = facts.partition(*key) else { return false };
            if facts.loads.replica(partition.leader, *key).is_some() {
                *rates = rates.map(|rate| rate * (1.0 - weight));
            }
            rates.iter().any(|rate| *rate >= RATE_MIN)
        });
        for load in facts.loads.0.values() {
            for (key, replica) in load.replicas.iter().filter(|(_, it)| it.traffic != [0, 0]) {
                for (rate, bytes) in self.rates.entry(*key).or_default().iter_mut().zip(replica.traffic) {
                    *rate += weight * bytes as f64 * 1e3 / load.window_ms as f64;
                }
            }
        }
    }

    /// The bytes per second from producers and to consumers.
    pub(super) fn of(&self, key: Key) -> [u64; 2] {
        self.rates.get(&key).map_or([0, 0], |rates| rates.map(|rate| rate as u64))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.rates.is_empty()
    }
}
