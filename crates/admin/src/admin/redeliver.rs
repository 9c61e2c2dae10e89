//! Delivers settled records to one share group again, without a duplicate for the other groups of the topic.
//!
//! The server issues the token, and each token applies once. A caller that must redeliver exactly once, even through a kill:
//!
//! 1. gets the partition's [`token`], and stores it with the offsets as its intent;
//! 2. calls [`redeliver`];
//! 3. stores its progress. After a kill it repeats step 2 with the stored intent, and takes [`Redelivery::TokenUsed`] as done.
//!
//! Both calls need READ on the group and the topic. They fail with `UNSUPPORTED_VERSION` on Apache Kafka and while a broker of an earlier
//! release is registered, and with `GROUP_ID_NOT_FOUND` if the group has no offset for the partition. A record that compaction has
//! removed is accepted and never delivered, so the caller checks the records of a compacted topic first.

use super::leaders::{awaiting_failover, missing_partition, missing_topic};
use super::{AdminClient, AdminError, KafkaError, Target};
pub use crate::schema::messages::redeliver_share_records::OFFSETS_MAX;
use crate::schema::messages::redeliver_share_records::{
    RedeliverShareRecordsRequest, RedeliverShareRecordsResponse,
};
use crate::types::{ErrorCode, Offset, PartitionIndex};

/// One partition of one share group.
#[derive(Clone, Copy, Debug)]
pub struct SharePartition<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub partition: PartitionIndex,
}

/// Either all of the offsets are queued, or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redelivery {
    /// The group gets the records again, with a new delivery count. That is durable.
    Queued,
    /// The token was used before this call: by an earlier call with it, by another redelivery, or by a reset of the offsets.
    TokenUsed,
    /// Nothing has changed, and the token is still valid for the other offsets.
    Rejected {
        /// The group has not finished with these, or has too many unsettled records to take more. Try again later.
        unsettled: Vec<Offset>,
        /// These are before the log start offset.
        not_in_log: Vec<Offset>,
    },
}

/// The token for the next redelivery.
pub async fn token(client: &AdminClient, of: SharePartition<'_>) -> Result<i32, AdminError> {
    let attempt = async || {
        // Only a connection that closes twice, each time after a handshake, shows that the broker lacks the request.
        match send(client, of, -1, &[]).await {
            Err(AdminError::Disconnected(_)) => {}
            result => return result.map_err(awaiting_failover),
        }
        match send(client, of, -1, &[]).await {
            Err(AdminError::Disconnected(_)) if client.metadata(Some(&[])).await.is_ok() => {
                let why =
                    "The leader is Apache Kafka or an earlier ottla release, and cannot redeliver records";
                Err(KafkaError::new(ErrorCode::UnsupportedVersion, why).into())
            }
            result => result.map_err(awaiting_failover),
        }
    };
    Ok(client.retrying(attempt).await?.state_epoch)
}

/// `offsets` are ascending, and at most [`OFFSETS_MAX`].
pub async fn redeliver(
    client: &AdminClient,
    of: SharePartition<'_>,
    token: i32,
    offsets: &[Offset],
) -> Result<Redelivery, AdminError> {
    let mut attempts = 0;
    let attempt = async || {
        attempts += 1;
        send(client, of, token, offsets).await.map_err(awaiting_failover)
    };
    let RedeliverShareRecordsResponse { error_code, unsettled, not_in_log, .. } =
        client.retrying(attempt).await?;
    Ok(match ErrorCode::from_answer(error_code) {
        // The response to the attempt that used the token was lost.
        ErrorCode::FencedStateEpoch if attempts > 1 => Redelivery::Queued,
        ErrorCode::FencedStateEpoch => Redelivery::TokenUsed,
        _ if unsettled.is_empty() && not_in_log.is_empty() => Redelivery::Queued,
        _ => Redelivery::Rejected { unsettled, not_in_log },
    })
}

async fn send(
    client: &AdminClient,
    of: SharePartition<'_>,
    state_epoch: i32,
    offsets: &[Offset],
) -> Result<RedeliverShareRecordsResponse, AdminError> {
    let metadata = client.metadata(Some(&[of.topic.to_owned()])).await?;
    let topic = metadata.topics.first().ok_or_else(|| missing_topic(of.topic))?;
    KafkaError::check(topic.error_code, None)?;
    let partition = topic.partitions.iter().find(|it| it.partition_index == of.partition);
    let leader = partition
        .ok_or_else(|| missing_partition(of.topic, of.partition, topic.partitions.len()))?
        .leader_id
        .0;
    if leader < 0 {
        let why = format!("{}-{} has no leader", of.topic, of.partition);
        return Err(KafkaError::new(ErrorCode::LeaderNotAvailable, why).into());
    }
    let request = RedeliverShareRecordsRequest {
        group_id: of.group.to_owned(),
        topic_id: topic.topic_id,
        partition: of.partition,
        state_epoch,
        offsets: offsets.to_vec(),
    };
    let response = client.call_private(Target::Broker(leader), &request).await?;
    if response.error_code != ErrorCode::FencedStateEpoch.code() {
        KafkaError::check(response.error_code, Some(&response.error_message))?;
    }
    Ok(response)
}
