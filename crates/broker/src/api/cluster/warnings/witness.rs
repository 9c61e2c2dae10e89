//! Warns if the loss of one site would also take the controllers' majority, so that `min.insync.racks` could not be waived.

use std::time::Duration;

use super::super::quorum_sample::sample_quorum_within;
use super::Warning;
use crate::admin::health::{Code, Subject};
use crate::api::Broker;
use crate::telemetry::text::id_list;
use crate::types::NodeId;

pub(super) async fn check(broker: &Broker, limit: Duration) -> Option<(Code, Warning)> {
    let image = Some(broker.image()).filter(|it| it.spans_racks())?;
    let voters = Vec::from_iter(sample_quorum_within(broker, limit).await?.voters.iter().map(|it| it.0));
    let text = risk(&voters, |id| image.brokers().get(id)?.rack.as_deref())?;
    Some((Code::NoWitness, (Subject::default(), text)))
}

/// Only a controller that is also a broker has a known rack.
fn risk<'a>(voters: &[NodeId], rack_of: impl Fn(NodeId) -> Option<&'a str>) -> Option<String> {
    if voters.len() < 3 {
        return Some(format!("the quorum has only the voters {}", id_list(voters)));
    }
    let has_half =
        |rack: &&str| 2 * voters.iter().filter(|id| rack_of(**id) == Some(rack)).count() >= voters.len();
    let rack = voters.iter().filter_map(|id| rack_of(*id)).find(has_half)?;
    Some(format!("rack {rack} has half or more of the voters {}", id_list(voters)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_must_remain_without_any_one_rack() {
        let is_at_risk =
            |voters: &[NodeId]| risk(voters, |id| ["a", "a", "b", "b"].get(id as usize).copied()).is_some();
        assert!(is_at_risk(&[7, 8]) && is_at_risk(&[0, 1, 7]) && is_at_risk(&[0, 2, 3, 7]));
        assert!(!is_at_risk(&[0, 2, 7]) && !is_at_risk(&[0, 1, 2, 3, 7]) && !is_at_risk(&[7, 8, 9]));
    }
}
