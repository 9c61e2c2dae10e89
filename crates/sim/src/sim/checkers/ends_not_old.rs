//! Nobody is told that a partition ends before what was acknowledged by all when that was asked. In clusters of earlier seeds it is what
//! was acknowledged a lease earlier: a leader that lived on while others led, and did not hear of that, led for so long.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;
use crate::sim::cluster_options::LEASE_MS_MAX;
use crate::sim::model::Slot;
use crate::types::{Ms, Offset};

pub(super) struct EndsNotOld {
    promises: Promises,
    clock: Arc<SimClock>,
    /// Up to where records were acknowledged, and since when. Both grow.
    acked: BTreeMap<Slot, Vec<(Ms, Offset)>>,
}

impl EndsNotOld {
    pub(super) fn new(promises: Promises, clock: Arc<SimClock>) -> Self {
        EndsNotOld { promises, clock, acked: BTreeMap::new() }
    }
}

impl Checker for EndsNotOld {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Acked { slot, count, base: Some(base), acks: -1, .. } => {
                let end = base + Offset::from(*count);
                let acked = self.acked.entry(*slot).or_default();
                if acked.last().is_none_or(|(_, last)| *last < end) {
                    acked.push((self.clock.elapsed(), end));
                }
            }
            Event::End { slot, asked, end } => {
                let leads_on = self.promises.cluster && !self.promises.gives_way;
                let lease = if leads_on { LEASE_MS_MAX as Ms } else { 0 };
                let acked = self.acked.get(slot).into_iter().flatten();
                let known = acked.take_while(|(at, _)| at + lease < *asked).last();
                if let Some((at, acked)) = known.filter(|(_, acked)| end < acked) {
                    return Err(format!(
                        "{slot:?} went to {acked} at {at} ms, and to {end} for who asked at {asked} ms"
                    ));
                }
            }
            Event::PowerLost if !self.promises.fsync => self.acked.clear(),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::checkers::promises;
    use crate::sim::runner::runtime;

    const SLOT: Slot = (0, 0);
    const LEASE: Ms = LEASE_MS_MAX as Ms;

    /// What is said when records up to offset 7 are acknowledged, and somebody who asks so many milliseconds later is told `end`.
    fn sees(cluster: bool, later: Ms, end: Offset) -> Result<(), String> {
        sees_in(Promises { cluster, ..promises() }, later, end)
    }

    fn sees_in(promises: Promises, later: Ms, end: Offset) -> Result<(), String> {
        runtime(1).block_on(async {
            let mut checker = EndsNotOld::new(promises, Arc::new(SimClock::new()));
            checker.see(&Event::Acked { slot: SLOT, first: (0, 0), count: 3, base: Some(4), acks: -1 })?;
            checker.see(&Event::End { slot: SLOT, asked: later, end })
        })
    }

    #[test]
    fn an_end_that_is_old_is_seen() {
        assert_eq!(sees(false, 1, 7), Ok(()));
        assert_eq!(sees(false, 0, 6), Ok(()), "it may have been asked first");
        assert!(sees(false, 1, 6).is_err());
        assert_eq!(sees(true, LEASE, 6), Ok(()), "that leader may not know yet");
        assert!(sees(true, LEASE + 1, 6).is_err());
        assert!(sees_in(Promises { cluster: true, gives_way: true, ..promises() }, 1, 6).is_err());
    }
}
