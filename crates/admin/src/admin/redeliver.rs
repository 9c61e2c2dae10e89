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

use super::group_control::call_repeatable;
use super::leaders::{Leaders, awaiting_failover, missing_partition, missing_topic};
use super::{AdminClient, AdminError, KafkaError, Target};
pub use crate::schema::messages::redeliver_share_records::OFFSETS_MAX;
use crate::schema::messages::redeliver_share_records::{
    RedeliverShareRecordsRequest, RedeliverShareRecordsResponse,
};
use crate::types::{ErrorCode, NodeId, Offset, PartitionIndex, TopicPartition};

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
    /// The token has been used: by an attempt whose response was lost, by another redelivery, or by a reset of the offsets.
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
        let (leader, request) = request(client, of, -1, &[]).await?;
        let why = "The leader is Apache Kafka or an earlier ottla release, and cannot redeliver records";
        let response = call_repeatable(client, leader, &request).await?;
        checked(response.ok_or_else(|| KafkaError::new(ErrorCode::UnsupportedVersion, why))?)
    };
    Ok(client.retrying(async || attempt().await.map_err(awaiting_failover)).await?.state_epoch)
}

/// `offsets` are ascending, and at most [`OFFSETS_MAX`].
pub async fn redeliver(
    client: &AdminClient,
    of: SharePartition<'_>,
    token: i32,
    offsets: &[Offset],
) -> Result<Redelivery, AdminError> {
    let attempt = async || {
        let (leader, request) = request(client, of, token, offsets).await?;
        checked(client.call_private(Target::Broker(leader), &request).await?)
    };
    let RedeliverShareRecordsResponse { error_code, unsettled, not_in_log, .. } =
        client.retrying(async || attempt().await.map_err(awaiting_failover)).await?;
    Ok(match ErrorCode::from_answer(error_code) {
        ErrorCode::FencedStateEpoch => Redelivery::TokenUsed,
        _ if unsettled.is_empty() && not_in_log.is_empty() => Redelivery::Queued,
        _ => Redelivery::Rejected { unsettled, not_in_log },
    })
}

/// The request, and the leader to send it to.
async fn request(
    client: &AdminClient,
    of: SharePartition<'_>,
    state_epoch: i32,
    offsets: &[Offset],
) -> Result<(NodeId, RedeliverShareRecordsRequest), AdminError> {
    let metadata = client.metadata(Some(&[of.topic.to_owned()])).await?;
    let topic_id = metadata.topics.first().map(|it| it.topic_id).unwrap_or_default();
    let leaders = Leaders::from_metadata(metadata)?;
    let leader = match leaders.partitions(of.topic).count() {
        0 => return Err(missing_topic(of.topic)),
        count if of.partition as usize >= count => {
            return Err(missing_partition(of.topic, of.partition, count));
        }
        _ => leaders.of(&TopicPartition { topic: of.topic.into(), partition: of.partition })?,
    };
    let request = RedeliverShareRecordsRequest {
        group_id: of.group.to_owned(),
        topic_id,
        partition: of.partition,
        state_epoch,
        offsets: offsets.to_vec(),
    };
    Ok((leader, request))
}

fn checked(response: RedeliverShareRecordsResponse) -> Result<RedeliverShareRecordsResponse, AdminError> {
    if response.error_code != ErrorCode::FencedStateEpoch.code() {
        KafkaError::check(response.error_code, Some(&response.error_message))?;
    }
    Ok(response)
}
