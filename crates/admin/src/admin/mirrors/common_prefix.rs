//! Finds the offsets up to which a topic and its stopped copy in another cluster have the same records.

use std::collections::BTreeMap;

use crate::admin::items::{PartitionResults, at_leaders, only};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::schema::api::OffsetForLeaderEpochRequest;
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, LeaderEpoch, Offset, PartitionIndex};

/// Each round steps back over an epoch that only one of the logs has.
const ROUNDS_MAX: usize = 1000;

type Epochs = BTreeMap<PartitionIndex, LeaderEpoch>;

/// The highest epoch at or below the given one in each log, and its end. Both are -1 if the leader's own epoch is lower.
async fn epoch_ends(
    client: &AdminClient,
    topic: &str,
    epochs: &Epochs,
) -> Result<BTreeMap<PartitionIndex, (LeaderEpoch, Offset)>, AdminError> {
    let partitions: Vec<_> = epochs.keys().map(|index| (topic.to_owned(), *index)).collect();
    let results = at_leaders(client, &partitions, async |leader, led| {
        let wanted = led.into_values().flatten().map(|index| {
            OffsetForLeaderPartition::default().with_partition(index).with_leader_epoch(epochs[&index])
        });
        let wanted =
            OffsetForLeaderTopic::default().with_topic(text(topic).into()).with_partitions(wanted.collect());
        let request =
            OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(vec![wanted]);
        let mut results = PartitionResults::new();
        for it in only(client.call(leader, 3..=4, &request).await?.topics)?.partitions {
            let end = KafkaError::check(it.error_code, None).map(|()| (it.leader_epoch, it.end_offset));
            results.insert((topic.to_owned(), it.partition), end);
        }
        Ok(results)
    });
    let results = Box::pin(results).await?.into_iter().filter(|((_, index), _)| epochs.contains_key(index));
    results.map(|((_, index), end)| Ok((index, end?))).collect()
}

/// The leaders' log end offsets, which include uncommitted records.
pub(super) async fn log_ends(client: &AdminClient, topic: &str) -> Result<Vec<Offset>, AdminError> {
    let metadata = only(client.metadata(Some(&[topic.to_owned()])).await?.topics)?;
    let epochs: Epochs =
        metadata.partitions.iter().map(|it| (it.partition_index, it.leader_epoch)).collect_btree();
    Ok(epoch_ends(client, topic, &epochs).await?.into_values().map(|(_, end)| end).collect())
}

/// The end of the shared records in each partition. `ends` are the local log ends, and `copied` is where the other cluster stopped copying.
///
/// The local log may have lost copied records and reused their offsets, which its epochs show. That comparison holds only below
/// `first_local_epoch`, where the other cluster's own records begin.
pub(super) async fn common_prefix(
    client: &AdminClient,
    other: &AdminClient,
    topic: &str,
    ends: &[Offset],
    copied: &[Offset],
    first_local_epoch: LeaderEpoch,
) -> Result<Vec<Offset>, AdminError> {
    let last_shared = first_local_epoch.saturating_sub(1);
    let all: Epochs = (0..).zip(ends).map(|(index, _)| (index, last_shared)).collect_btree();
    for ((index, (_, end)), log_end) in epoch_ends(client, topic, &all).await?.into_iter().zip(ends) {
        if (0..*log_end).contains(&end) {
            return Err(AdminError::Other(format!(
                "{topic}-{index} has records of leader epoch {first_local_epoch} or higher from offset {end}, so it may be newer than the \
                 other cluster's. Check that the command runs against the former source"
            )));
        }
    }
    let metadata = only(client.metadata(Some(&[topic.to_owned()])).await?.topics)?;
    let mut epochs = all;
    for it in metadata.partitions {
        epochs.entry(it.partition_index).and_modify(|epoch| *epoch = last_shared.min(it.leader_epoch));
    }
    let shared =
        ends.iter().enumerate().map(|(index, end)| copied.get(index).map_or(0, |it| *it.min(end).max(&0)));
    let mut shared: Vec<Offset> = shared.collect();
    epochs.retain(|index, _| shared[*index as usize] > 0);
    // The clusters take turns, until one has the very epoch that the other named.
    for (round, cluster) in [client, other].into_iter().cycle().take(ROUNDS_MAX).enumerate() {
        if epochs.is_empty() {
            return Ok(shared);
        }
        for (index, (epoch, end)) in epoch_ends(cluster, topic, &epochs).await? {
            if epoch < 0 || end < 0 {
                let why = format!("A leader of {topic}-{index} does not know epoch {}", epochs[&index]);
                return Err(KafkaError::new(ErrorCode::UnknownLeaderEpoch, why).into());
            }
            shared[index as usize] = end.min(shared[index as usize]);
            if epochs.insert(index, epoch) == Some(epoch) && round > 0 {
                epochs.remove(&index);
            }
        }
    }
    Err(AdminError::Other(format!("The logs of {topic} have no leader epoch in common")))
}
