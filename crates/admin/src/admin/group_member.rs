//! Membership in a consumer group, with the classic protocol and the range assignor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use super::failover::{find_coordinator, while_coordinator};
use super::leaders::{Leaders, awaiting_failover, by_topic, check_partition};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::join_group_response::JoinGroupResponseMember;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestTopic;
use crate::schema::api::sync_group_request::SyncGroupRequestAssignment;
use crate::schema::api::{
    HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest,
    SyncGroupRequest,
};
use crate::schema::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId, Offset, TopicPartition};

const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
/// Later versions of the consumer protocol only append fields, so every version can be read as this one.
const PROTOCOL_VERSION: i16 = 0;

pub(super) type Positions = BTreeMap<TopicPartition, Offset>;

pub(super) struct GroupMember<'a> {
    client: &'a AdminClient,
    group: &'a str,
    coordinator: Option<NodeId>,
    member_id: StrBytes,
    generation: i32,
}

impl<'a> GroupMember<'a> {
    pub(super) fn new(client: &'a AdminClient, group: &'a str) -> GroupMember<'a> {
        GroupMember { client, group, coordinator: None, member_id: StrBytes::default(), generation: -1 }
    }

    /// Runs `attempt` against the coordinator, which is looked up again after every error.
    async fn at_coordinator<T>(
        &mut self,
        attempt: impl AsyncFn(Target) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let (client, has_joined) = (self.client, self.generation >= 0);
        let attempts = client.retrying(async || {
            let node = match self.coordinator.take() {
                Some(node) => node,
                None => find_coordinator(client, self.group).await?,
            };
            let result = while_coordinator(client, node, self.group, attempt(Target::Broker(node))).await;
            self.coordinator = result.is_ok().then_some(node);
            if has_joined { result.map_err(awaiting_failover) } else { result }
        });
        attempts.await
    }

    /// Joins the group, and returns the partitions of this member.
    pub(super) async fn join(&mut self, topics: Vec<String>) -> Result<Vec<TopicPartition>, AdminError> {
        let mut metadata = BytesMut::from(&PROTOCOL_VERSION.to_be_bytes()[..]);
        ConsumerProtocolSubscription { topics, ..Default::default() }
            .encode(&mut metadata, PROTOCOL_VERSION)
            .map_err(malformed)?;
        let protocol =
            JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(metadata.freeze());
        let (started, timeout) = (Instant::now(), Duration::from_millis(self.client.timeout_ms() as u64));
        loop {
            let attempted = Instant::now();
            match self.join_once(&protocol).await {
                Err(error) if self.needs_rejoin(&error) => {}
                // A rebalance waits for the slowest member, which can take longer than one request may.
                Err(
                    AdminError::Disconnected(_)
                    | AdminError::Kafka(KafkaError { code: ErrorCode::NetworkException, .. }),
                ) if attempted.elapsed() >= timeout
                    && started.elapsed().as_millis() < REBALANCE_TIMEOUT_MS as u128 => {}
                result => return result,
            }
        }
    }

    async fn join_once(
        &mut self,
        protocol: &JoinGroupRequestProtocol,
    ) -> Result<Vec<TopicPartition>, AdminError> {
        let (client, group) = (self.client, self.group);
        let request = JoinGroupRequest::default()
            .with_group_id(text(group).into())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_member_id(self.member_id.clone())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol.clone()]);
        let joined = self.at_coordinator(async |target| {
            let response = client.call(target, 4..=7, &request).await?;
            if response.error_code != ErrorCode::MemberIdRequired.code() {
                check(group, response.error_code)?;
            }
            Ok(response)
        });
        let joined = joined.await?;
        self.member_id = joined.member_id;
        check(group, joined.error_code)?;
        self.generation = joined.generation_id;
        let request = SyncGroupRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id(self.generation)
            .with_member_id(self.member_id.clone())
            .with_assignments(if joined.leader == self.member_id {
                assign(client, joined.members).await?
            } else {
                Vec::new()
            });
        let synced = self.at_coordinator(async |target| {
            let response = client.call(target, 1..=4, &request).await?;
            check(group, response.error_code).map(|()| response.assignment)
        });
        let mut bytes = synced.await?;
        if bytes.try_get_i16().is_err() {
            return Ok(Vec::new());
        }
        let topics = ConsumerProtocolAssignment::decode(&mut bytes, PROTOCOL_VERSION)
            .map_err(malformed)?
            .assigned_partitions;
        Ok(topics
            .iter()
            .flat_map(|it| it.partitions.iter().map(|index| TopicPartition::new(it.topic.as_str(), *index)))
            .collect())
    }

    /// True if `error` asks the member to join again.
    pub(super) fn needs_rejoin(&mut self, error: &AdminError) -> bool {
        let AdminError::Kafka(KafkaError { code, .. }) = error else { return false };
        if *code == ErrorCode::UnknownMemberId {
            self.member_id = StrBytes::default();
        }
        matches!(
            code,
            ErrorCode::UnknownMemberId
                | ErrorCode::MemberIdRequired
                | ErrorCode::RebalanceInProgress
                | ErrorCode::IllegalGeneration
        )
    }

    pub(super) async fn heartbeat(&mut self) -> Result<(), AdminError> {
        let (client, group) = (self.client, self.group);
        let request = HeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id(self.generation)
            .with_member_id(self.member_id.clone());
        self.at_coordinator(async |target| {
            check(group, client.call(target, 1..=4, &request).await?.error_code)
        })
        .await
    }

    /// The committed offsets of those `partitions` that have one.
    pub(super) async fn committed(&mut self, partitions: &[TopicPartition]) -> Result<Positions, AdminError> {
        let (client, group) = (self.client, self.group);
        let topics = by_topic(partitions.iter().map(|it| (it, it.partition)));
        let topics =
            topics.map(|(name, partition_indexes)| OffsetFetchRequestTopic { name, partition_indexes });
        let request = OffsetFetchRequest {
            group_id: text(group).into(),
            topics: Some(topics.collect()),
            require_stable: true,
            ..Default::default()
        };
        let offsets = self.at_coordinator(async |target| {
            let (response, mut offsets) = (client.call(target, 7..=7, &request).await?, Positions::new());
            check(group, response.error_code)?;
            for topic in &response.topics {
                for result in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                    check_partition(&partition, result.error_code, None)?;
                    offsets.extend(
                        (result.committed_offset >= 0).then_some((partition, result.committed_offset)),
                    );
                }
            }
            Ok(offsets)
        });
        offsets.await
    }

    pub(super) async fn commit(&mut self, positions: &Positions) -> Result<(), AdminError> {
        let (client, group) = (self.client, self.group);
        let offsets = positions.iter().map(|(it, &committed_offset)| {
            (
                it,
                OffsetCommitRequestPartition {
                    partition_index: it.partition,
                    committed_offset,
                    ..Default::default()
                },
            )
        });
        let request = OffsetCommitRequest {
            group_id: text(group).into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.clone(),
            topics: by_topic(offsets)
                .map(|(name, partitions)| OffsetCommitRequestTopic { name, partitions, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        let committed = self.at_coordinator(async |target| {
            let response = client.call(target, 5..=8, &request).await?;
            response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|result| check(group, result.error_code))
        });
        committed.await
    }

    /// Leaves the group. If that fails, the coordinator removes the member after the session timeout.
    pub(super) async fn leave(&mut self) {
        let client = self.client;
        let request = LeaveGroupRequest::default()
            .with_group_id(text(self.group).into())
            .with_member_id(self.member_id.clone());
        if !self.member_id.is_empty() {
            let leave = self.at_coordinator(async |target| client.call(target, 1..=2, &request).await);
            let _session_expires = tokio::time::timeout(Duration::from_secs(2), leave).await;
        }
    }
}

/// Gives each subscriber of a topic a contiguous range of its partitions.
async fn assign(
    client: &AdminClient,
    mut members: Vec<JoinGroupResponseMember>,
) -> Result<Vec<SyncGroupRequestAssignment>, AdminError> {
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    let mut subscribers: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let mut bytes = member.metadata.clone();
        bytes.try_get_i16().map_err(malformed)?;
        for topic in
            ConsumerProtocolSubscription::decode(&mut bytes, PROTOCOL_VERSION).map_err(malformed)?.topics
        {
            subscribers.entry(topic).or_default().insert(index);
        }
    }
    let topics: Vec<_> = subscribers.keys().cloned().collect();
    let leaders = client.retrying(async || Leaders::fetch(client, Some(&topics), false).await).await?;
    let mut assignments = vec![ConsumerProtocolAssignment::default(); members.len()];
    for (topic, indexes) in subscribers {
        let (count, mut rest) = (leaders.partitions(&topic).count(), leaders.partitions(&topic));
        for (rank, index) in indexes.iter().enumerate() {
            let partitions = rest
                .by_ref()
                .take(count / indexes.len() + usize::from(rank < count % indexes.len()))
                .collect();
            let assigned = ConsumerProtocolAssignmentTopicPartition { topic: topic.clone(), partitions };
            assignments[*index].assigned_partitions.push(assigned);
        }
    }
    let encode = |(member, assignment): (JoinGroupResponseMember, ConsumerProtocolAssignment)| {
        let mut bytes = BytesMut::from(&PROTOCOL_VERSION.to_be_bytes()[..]);
        assignment.encode(&mut bytes, PROTOCOL_VERSION).map_err(malformed)?;
        Ok(SyncGroupRequestAssignment::default()
            .with_member_id(member.member_id)
            .with_assignment(Bytes::from(bytes)))
    };
    members.into_iter().zip(assignments).map(encode).collect()
}

fn check(group: &str, code: i16) -> Result<(), AdminError> {
    let is_inconsistent = code == ErrorCode::InconsistentGroupProtocol.code();
    let advice = if is_inconsistent {
        " has members that do not support the range assignor. Use another group"
    } else {
        ""
    };
    Ok(KafkaError::check(code, Some(&format!("Group {group}{advice}")))?)
}

fn malformed(error: impl std::fmt::Display) -> AdminError {
    AdminError::Other(format!("A subscription or an assignment of the group is malformed: {error}"))
}
