//! Fails a measurement during which an ISR shrank or a leader changed: its figures would not be those of three replicas.

use std::io;
use std::panic::resume_unwind;
use std::thread::{scope, sleep};
use std::time::Duration;

use super::nodes::address;
use super::topics::{PartitionStates, partition_states};
use crate::bench::client::Client;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `measure` while it polls the metadata of node 1. A change takes precedence over an error that it may have caused.
pub(super) fn while_stable<T: Send>(measure: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let mut client = Client::connect(address(1))?;
    let mut before = partition_states(&mut client)?;
    scope(|scope| {
        let measurement = scope.spawn(measure);
        loop {
            let is_finished = measurement.is_finished();
            let after = partition_states(&mut client)?;
            check(&before, &after).map_err(io::Error::other)?;
            if is_finished {
                return measurement.join().unwrap_or_else(|panic| resume_unwind(panic));
            }
            before = after;
            sleep(POLL_INTERVAL);
        }
    })
}

fn check(before: &PartitionStates, after: &PartitionStates) -> Result<(), String> {
    for (key @ (topic, index), old) in before {
        let new = after.get(key).ok_or_else(|| format!("Metadata no longer lists {topic}-{index}"))?;
        // The epoch reveals a leadership that moved and returned between two polls, but a reassignment also increments it.
        let is_reassigning = old.replicas != new.replicas || old.isr != old.replicas;
        if new.leader != old.leader || (new.leader_epoch != old.leader_epoch && !is_reassigning) {
            return Err(format!(
                "the leader of {topic}-{index} changed from {} (epoch {}) to {} (epoch {})",
                old.leader, old.leader_epoch, new.leader, new.leader_epoch
            ));
        }
        if !new.isr.is_superset(&old.isr) {
            return Err(format!("the ISR of {topic}-{index} shrank from {:?} to {:?}", old.isr, new.isr));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::topics::PartitionState;
    use super::*;

    fn states(leader: i32, leader_epoch: i32, isr: &[i32]) -> PartitionStates {
        let state = PartitionState {
            leader,
            leader_epoch,
            replicas: [1, 2, 3].into(),
            isr: isr.iter().copied().collect(),
        };
        [(("t".to_owned(), 0), state)].into()
    }

    #[test]
    fn a_smaller_isr_or_another_leader_fails_the_run() {
        let after = |states| check(&self::states(1, 0, &[1, 2, 3]), &states);
        assert_eq!(after(states(1, 0, &[3, 2, 1])), Ok(()));
        assert_eq!(
            after(states(1, 0, &[1, 2])),
            Err("the ISR of t-0 shrank from {1, 2, 3} to {1, 2}".to_owned())
        );
        assert!(after(states(2, 1, &[1, 2, 3])).is_err());
        assert!(after(states(1, 2, &[1, 2, 3])).is_err(), "the leadership moved and returned");
        assert!(after(PartitionStates::new()).is_err());
    }

    #[test]
    fn a_reassignment_may_expand_the_isr_and_increment_the_epoch() {
        assert_eq!(check(&states(1, 0, &[1, 2]), &states(1, 1, &[1, 2, 3])), Ok(()));
        assert!(check(&states(1, 0, &[1, 2]), &states(1, 0, &[1, 3])).is_err());
        assert!(check(&states(1, 0, &[1, 2]), &states(2, 1, &[1, 2, 3])).is_err());
    }
}
