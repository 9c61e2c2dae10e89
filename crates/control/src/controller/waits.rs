//! Partitions that wait for brokers, as the log tells of them for as long as that lasts.

use std::collections::BTreeSet;

use crate::metadata::{MetadataImage, NO_LEADER, Partition};
use crate::types::NodeId;

/// Of partitions without a leader: which brokers have what was written last.
pub(super) fn leaderless(image: &MetadataImage) -> Option<String> {
    let waiting = waiting(image, |partition| {
        let trusted = partition.isr.iter().chain(&*partition.elr).chain(&*partition.last_known_elr);
        (partition.leader == NO_LEADER).then(|| trusted.copied().collect())
    })?;
    Some(format!(
        "No leader is available for {waiting}. Start those brokers and check their logs, or run an unclean leader election, which may lose records."
    ))
}

/// Of partitions whose replicas change: which brokers are not in sync yet.
pub(super) fn reassigned(image: &MetadataImage) -> Option<String> {
    let waiting = waiting(image, |partition| {
        let stays = |id: &&NodeId| !partition.removing.contains(id) && !partition.isr.contains(id);
        partition.is_reassigning().then(|| partition.replicas.iter().filter(stays).copied().collect())
    })?;
    Some(format!("Reassignment is in progress for {waiting}."))
}

/// The partitions of which `awaited` says something, in words: how many, one of them, and the brokers that they wait for.
fn waiting(image: &MetadataImage, awaited: impl Fn(&Partition) -> Option<Vec<NodeId>>) -> Option<String> {
    let (mut count, mut first, mut brokers) = (0, None, BTreeSet::new());
    for topic in image.topics().iter() {
        for (index, partition) in topic.iter() {
            let Some(awaited) = awaited(partition) else { continue };
            count += 1;
            first.get_or_insert_with(|| format!("{}-{index}", topic.name));
            brokers.extend(awaited);
        }
    }
    let brokers: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    Some(format!("{count} partitions, such as {}, which wait for brokers [{}]", first?, brokers.join(", ")))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{MetadataRecord, PartitionRecord, TopicRecord};

    #[test]
    fn it_is_said_which_brokers_partitions_wait_for() {
        let topic_id = Uuid::from_u128(7);
        let partition = |partition_id, leader, isr: &[NodeId], adding: &[NodeId]| -> MetadataRecord {
            PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![1, 2, 3],
                isr: isr.to_vec(),
                adding_replicas: adding.to_vec(),
                leader,
                directories: vec![Uuid::from_u128(1000); 3],
                ..PartitionRecord::default()
            }
            .into()
        };
        let topic = || MetadataRecord::from(TopicRecord { name: "orders".into(), topic_id });
        let well = image_of(&[topic(), partition(0, 1, &[1, 2], &[])]);
        assert_eq!([leaderless(&well), reassigned(&well)], [None, None]);

        let image = image_of(&[
            topic(),
            partition(0, 1, &[1], &[]),
            partition(1, NO_LEADER, &[2], &[]),
            partition(2, NO_LEADER, &[3], &[]),
            partition(3, 1, &[1, 2], &[3]),
        ]);
        let said = leaderless(&image).unwrap_or_default();
        assert!(
            said.starts_with(
                "No leader is available for 2 partitions, such as orders-1, which wait for brokers [2, 3]"
            ),
            "{said}"
        );
        let said = reassigned(&image).unwrap_or_default();
        assert!(
            said.starts_with(
                "Reassignment is in progress for 1 partitions, such as orders-3, which wait for brokers [3]"
            ),
            "{said}"
        );
    }
}
