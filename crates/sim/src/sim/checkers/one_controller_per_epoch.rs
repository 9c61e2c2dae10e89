//! An epoch of the metadata quorum has one active controller, and a controller that was replaced stops reporting itself as active.

use std::collections::BTreeMap;

use crate::types::{LeaderEpoch, Ms, NodeId};

/// How long a replaced controller may still report itself as active. It is far above any lease, so only a split brain reaches it.
const OVERLAP_MS_MAX: Ms = 10_000;

#[derive(Default)]
pub(in crate::sim) struct OneControllerPerEpoch {
    /// The active controller of each epoch, and when it first reported that.
    active: BTreeMap<LeaderEpoch, (NodeId, Ms)>,
}

impl OneControllerPerEpoch {
    /// Records that `node` reported itself as the leader of `epoch`, in response to a request that was sent at `asked`.
    pub(in crate::sim) fn see(&mut self, node: NodeId, epoch: LeaderEpoch, asked: Ms) -> Result<(), String> {
        let (first, _) = *self.active.entry(epoch).or_insert((node, asked));
        if first != node {
            return Err(format!("controllers {first} and {node} are both active in epoch {epoch}"));
        }
        let mut later = self.active.range(epoch + 1..);
        match later.find(|(_, (_, since))| since + OVERLAP_MS_MAX < asked) {
            Some((newer, (other, since))) => Err(format!(
                "controller {node} is active in epoch {epoch}, {} ms after controller {other} became active in epoch {newer}",
                asked - since
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(reports: &[(NodeId, LeaderEpoch, Ms)]) -> Result<(), String> {
        let mut checker = OneControllerPerEpoch::default();
        reports.iter().try_for_each(|&(node, epoch, asked)| checker.see(node, epoch, asked))
    }

    #[test]
    fn two_active_controllers_in_one_epoch_are_detected() {
        assert_eq!(check(&[(1, 4, 0), (1, 4, 10), (2, 5, 20)]), Ok(()));
        assert!(check(&[(1, 4, 0), (2, 5, 10), (3, 4, 20)]).is_err());
    }

    #[test]
    fn a_replaced_controller_that_stays_active_is_detected() {
        assert_eq!(check(&[(1, 4, 0), (2, 5, 10), (1, 4, 10 + OVERLAP_MS_MAX)]), Ok(()));
        assert!(check(&[(1, 4, 0), (2, 5, 10), (1, 4, 11 + OVERLAP_MS_MAX)]).is_err());
    }
}
