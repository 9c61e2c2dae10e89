//! Latency alone causes no controller election and no leader change.

use crate::metadata::MetadataImage;
use crate::types::LeaderEpoch;

/// Compares the metadata from before and after a period of latency. `may_move` names the topics whose leaders change for other reasons.
/// `quorum_epoch` is the epoch at its start, which `before` shows only if a metadata record was written in it.
pub(in crate::sim) fn check(
    quorum_epoch: LeaderEpoch,
    before: &MetadataImage,
    after: &MetadataImage,
    may_move: impl Fn(&str) -> bool,
) -> Result<(), String> {
    if after.epoch() > quorum_epoch {
        return Err(format!("the quorum epoch rose from {quorum_epoch} to {}", after.epoch()));
    }
    for topic in before.topics().iter().filter(|topic| !may_move(&topic.name)) {
        let Some(now) = after.topics().get_by_id(topic.id) else { continue };
        for ((index, old), (_, new)) in topic.iter().zip(now.iter()) {
            if (old.leader, old.leader_epoch) != (new.leader, new.leader_epoch) {
                return Err(format!(
                    "{}-{index} went from leader {} in epoch {} to leader {} in epoch {}",
                    topic.name, old.leader, old.leader_epoch, new.leader, new.leader_epoch
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{PartitionRecord, TopicRecord};

    fn image(quorum_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) -> MetadataImage {
        let (topic_id, replicas, isr) = (Uuid::from_u128(1), vec![1], vec![1]);
        let partition = PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas,
            isr,
            leader: 1,
            leader_epoch,
            ..Default::default()
        };
        let mut image = image_of(&[TopicRecord { name: "a".to_owned(), topic_id }.into(), partition.into()]);
        image.set_position(9, quorum_epoch);
        image
    }

    #[test]
    fn an_election_or_a_leader_change_is_detected() {
        assert_eq!(check(1, &image(1, 0), &image(1, 0), |_| false), Ok(()));
        assert!(check(1, &image(1, 0), &image(2, 0), |_| true).is_err());
        assert!(check(1, &image(1, 0), &image(1, 2), |_| false).is_err());
        assert_eq!(check(1, &image(1, 0), &image(1, 2), |name| name == "a"), Ok(()));
    }
}
