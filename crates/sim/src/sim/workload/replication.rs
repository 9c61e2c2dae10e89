//! Draws the replication factor and `min.insync.replicas` of each topic of a cluster with faults.

use super::Context;
use crate::types::Rng;

/// The first seed that draws them. Earlier seeds have three replicas and the brokers' minimum ISR.
const DRAWN_FROM: u64 = 900_000;
const FACTOR_MAX: usize = 3;

/// How one topic is replicated.
pub(in crate::sim) struct Replication {
    pub(in crate::sim) factor: i16,
    /// `None` leaves the brokers' default. It may exceed the factor.
    pub(super) min_isr: Option<u64>,
}

impl Replication {
    pub(super) fn needs_every_replica(&self) -> bool {
        self.factor > 1 && self.min_isr.is_some_and(|min_isr| min_isr >= self.factor as u64)
    }
}

impl Context {
    /// Corrupt records can be repaired only if two other replicas have them.
    pub(super) fn draws_replication(&self) -> bool {
        self.options.seed >= DRAWN_FROM && self.is_cluster() && !self.options.rots
    }

    pub(in crate::sim) fn replication(&self, topic: u32) -> Replication {
        let factor_max = self.places.len().min(FACTOR_MAX) as u64;
        if !self.draws_replication() {
            return Replication { factor: factor_max as i16, min_isr: None };
        }
        let mut rng = Rng::new(self.options.seed ^ (u64::from(topic) << 48) ^ 0x7265_706c_6963_6173);
        Replication { factor: 1 + rng.below(factor_max) as i16, min_isr: Some(1 + rng.below(factor_max)) }
    }
}
