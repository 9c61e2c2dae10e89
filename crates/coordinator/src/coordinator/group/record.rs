//! Records of `__consumer_offsets` as the shard sees them, and their form in the log ([`crate::schema::groups`]).
//!
//! What a Kafka broker wrote loads too; types that nobody knows yet are left alone.

use std::sync::Arc;

use bytes::Bytes;

use super::command::Refusal;
use super::consumer::ConsumerRecord;
use super::control::state::{self as control, CONTROL_TOPIC, Control};
use super::mirror::origin;
use super::mirror::state::{self as mirror, MIRROR_TOPIC};
use super::share::ShareGroupRecord;
use super::state::{ClassicMetadata, CommittedOffset, GroupId, MemberMetadata};
use super::streams::StreamsRecord;
use crate::coordinator::shard::{LogRecord, Unreadable};
use crate::schema::groups as wire;
use crate::types::{ErrorCode, PartitionIndex, TopicId, TopicName};
use crate::wire::records::BatchBuilder;

/// What a batch and a record in it take besides key and value.
const BATCH_OVERHEAD_BYTES: usize = 128;
/// What the runtime wants to have free in a batch besides a record's key and value. Else it begins another batch.
const BATCH_ROOM_BYTES: usize = 32;

/// A record; no content is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    /// A classic group's generation.
    Group {
        /// The group.
        group: GroupId,
        /// What it is now.
        metadata: Option<ClassicMetadata>,
    },
    /// A committed offset. Its [`CommittedOffset::at`] is not written; replay fills it in.
    Offset {
        /// The group.
        group: GroupId,
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: PartitionIndex,
        /// What was committed.
        offset: Option<CommittedOffset>,
    },
    /// A record of a consumer group.
    Consumer(ConsumerRecord),
    /// A record of a share group.
    Share(ShareGroupRecord),
    /// A record of a streams group.
    Streams(StreamsRecord),
}

impl GroupRecord {
    /// True if the record fits in a batch of `max_batch_bytes`.
    pub(super) fn fits(&self, max_batch_bytes: usize) -> bool {
        let mut written = Vec::new();
        self.encode_to(&mut written).is_ok_and(|_| written.len() + BATCH_OVERHEAD_BYTES <= max_batch_bytes)
    }
}

/// Refuses a request that leads to a record which fits in no batch. Left to the log, the refusal would cost the other groups
/// of the shard whatever they wait for.
pub(super) fn check_sizes(records: &[GroupRecord], max_batch_bytes: usize) -> Result<(), Refusal> {
    match records.iter().all(|record| record.fits(max_batch_bytes)) {
        true => Ok(()),
        false => Err(Refusal::new(ErrorCode::UnknownServerError, "A record of the group is too large.")),
    }
}

/// True if all of `records`, none of them a tombstone, fit in one batch.
pub(super) fn fit_together(records: &[GroupRecord], max_batch_bytes: usize) -> bool {
    let mut batch = BatchBuilder::new(0);
    let mut written = Vec::new();
    records.iter().all(|record| {
        written.clear();
        let Ok(Some(value)) = record.encode_to(&mut written) else { return false };
        batch.append(0, Some(&written[..value]), Some(&written[value..]));
        batch.bytes() + BATCH_ROOM_BYTES <= max_batch_bytes
    })
}

impl LogRecord for GroupRecord {
    fn encode_to(&self, out: &mut Vec<u8>) -> Result<Option<usize>, Unreadable> {
        let record = match self {
            GroupRecord::Consumer(record) => return Ok(record.encode_to(out)?),
            GroupRecord::Share(record) => return Ok(record.encode_to(out)?),
            GroupRecord::Streams(record) => return Ok(record.encode_to(out)?),
            GroupRecord::Group { group, metadata } => wire::GroupRecord::GroupMetadata(
                wire::GroupMetadataKey { group: group.to_string() },
                metadata.as_ref().map(group_value),
            ),
            GroupRecord::Offset { group, topic, offset, .. } if **topic == *CONTROL_TOPIC => {
                let key = wire::control::GroupControlKey { group: group.clone() };
                let value = offset.as_ref().map(|offset| Control::from_offset(offset).into_value());
                return Ok(wire::control::encode(&key, value.as_ref(), out)?);
            }
            GroupRecord::Offset { group, topic, offset, .. } if **topic == *MIRROR_TOPIC => {
                return mirror::encode(group, offset.as_ref(), out);
            }
            GroupRecord::Offset { group, topic, partition, offset } => wire::GroupRecord::OffsetCommit(
                wire::OffsetCommitKey { group: group.clone(), topic: topic.clone(), partition: *partition },
                offset.as_ref().map(offset_value),
            ),
        };
        let value_at = record.encode_to(out)?;
        if let GroupRecord::Offset { offset: Some(offset), .. } = self {
            origin::append_mark(out, offset);
        }
        Ok(value_at)
    }

    fn decode(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<Option<GroupRecord>, Unreadable> {
        use wire::GroupRecord as Wire;
        let record = wire::GroupRecord::decode(key.ok_or(Unreadable::NoKey)?, value)?;
        Ok(match record {
            Wire::OffsetCommit(key, decoded) => Some(GroupRecord::Offset {
                group: key.group,
                topic: key.topic,
                partition: key.partition,
                offset: decoded.zip(value).map(|(decoded, bytes)| offset_of(decoded, bytes)),
            }),
            Wire::GroupMetadata(key, value) => {
                Some(GroupRecord::Group { group: key.group.into(), metadata: value.map(group_of) })
            }
            Wire::Unknown { key, value } => {
                let of_mirror = mirror::decode(key.clone(), value.as_ref())?;
                wire::control::decode(key, value)?
                    .map(|(key, value)| control::record(&key.group, value))
                    .or(of_mirror)
            }
            of_shares @ (Wire::ShareGroupMetadata(..)
            | Wire::ShareGroupMemberMetadata(..)
            | Wire::ShareGroupTargetAssignmentMetadata(..)
            | Wire::ShareGroupTargetAssignmentMember(..)
            | Wire::ShareGroupCurrentMemberAssignment(..)
            | Wire::ShareGroupStatePartitionMetadata(..)) => {
                ShareGroupRecord::decode(of_shares).map(GroupRecord::Share)
            }
            of_streams @ (Wire::StreamsGroupMetadata(..)
            | Wire::StreamsGroupMemberMetadata(..)
            | Wire::StreamsGroupTargetAssignmentMetadata(..)
            | Wire::StreamsGroupTargetAssignmentMember(..)
            | Wire::StreamsGroupCurrentMemberAssignment(..)
            | Wire::StreamsGroupTopology(..)) => StreamsRecord::decode(of_streams).map(GroupRecord::Streams),
            of_consumers => ConsumerRecord::decode(of_consumers, value).map(GroupRecord::Consumer),
        })
    }
}

fn offset_value(offset: &CommittedOffset) -> wire::OffsetCommitValue {
    wire::OffsetCommitValue {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata.clone(),
        commit_timestamp: offset.commit_timestamp,
        expire_timestamp: origin::expiry(offset).unwrap_or(-1),
        topic_id: offset.topic_id.0,
    }
}

fn offset_of(value: wire::OffsetCommitValue, bytes: &[u8]) -> CommittedOffset {
    let expire_timestamp =
        origin::mark(bytes, &value).or((value.expire_timestamp != -1).then_some(value.expire_timestamp));
    CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata,
        commit_timestamp: value.commit_timestamp,
        expire_timestamp,
        topic_id: TopicId(value.topic_id),
        at: -1,
    }
}

fn group_value(group: &ClassicMetadata) -> wire::GroupMetadataValue {
    wire::GroupMetadataValue {
        protocol_type: group.protocol_type.as_deref().unwrap_or("").to_owned(),
        generation: group.generation,
        protocol: group.protocol.as_deref().map(str::to_owned),
        leader: group.leader.as_deref().map(str::to_owned),
        current_state_timestamp: group.state_timestamp.unwrap_or(-1),
        members: group.members.iter().map(member_value).collect(),
    }
}

fn member_value(member: &MemberMetadata) -> wire::MemberMetadata {
    wire::MemberMetadata {
        member_id: member.id.to_string(),
        group_instance_id: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.subscription.clone(),
        assignment: member.assignment.clone(),
    }
}

fn group_of(value: wire::GroupMetadataValue) -> ClassicMetadata {
    ClassicMetadata {
        protocol_type: Some(value.protocol_type).filter(|t| !t.is_empty()).map(Arc::from),
        generation: value.generation,
        protocol: value.protocol.map(Arc::from),
        leader: value.leader.map(Arc::from),
        state_timestamp: (value.current_state_timestamp != -1).then_some(value.current_state_timestamp),
        members: value.members.into_iter().map(member_of).collect(),
    }
}

fn member_of(value: wire::MemberMetadata) -> MemberMetadata {
    // Version 0 has no rebalance timeout; the session timeout was used for both then.
    let rebalance_timeout_ms = match value.rebalance_timeout {
        -1 => value.session_timeout,
        timeout => timeout,
    };
    MemberMetadata {
        id: value.member_id.into(),
        instance_id: value.group_instance_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        rebalance_timeout_ms,
        session_timeout_ms: value.session_timeout,
        // Copies, for a slice of the log would keep the whole chunk it came in.
        subscription: Bytes::copy_from_slice(&value.subscription),
        assignment: Bytes::copy_from_slice(&value.assignment),
    }
}
