//! Acquires and acknowledges the records of a share group [without a session](crate::schema::sessionless_share).

use std::time::Duration;

use super::{Membership, ProxyClient, TopicRoute};
use crate::admin::leaders::check_partition;
use crate::admin::share_consumer::Delivery;
use crate::admin::share_consumer::membership::Identity;
use crate::admin::share_consumer::session::RECORD_LIMIT;
use crate::admin::{AdminError, KafkaError, Target};
use crate::env::Env;
use crate::schema::api::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use crate::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use crate::schema::api::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use crate::schema::sessionless_share::{SESSIONLESS_EPOCH, SESSIONLESS_JOIN_EPOCH};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId, PartitionIndex};

/// A response has one batch whatever its size.
const RESPONSE_BYTES: i32 = 1 << 20;

/// What a worker does with a record. The numbers are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Settlement {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// A share group at one leader of a topic.
#[derive(Clone, Copy)]
pub struct QueueTarget<'a> {
    pub group: &'a str,
    pub route: &'a TopicRoute,
    pub leader: NodeId,
    /// Identifies the delivery of one fetch.
    pub holder: &'a str,
}

pub struct Acquired {
    pub deliveries: Vec<Delivery>,
    pub lock_timeout_ms: i32,
    /// False if the leader has skipped a partition, which was locked by another fetch, or at its limit of record locks.
    pub is_complete: bool,
    /// The error of a partition. Others may have delivered.
    pub error: Option<AdminError>,
}

impl ProxyClient {
    /// A member of `group` with connections of its own. It has not joined yet.
    pub fn membership(&self, env: &Env, group: &str, topic: &str) -> Membership {
        Membership::new(self.admin.sibling(), Identity::new(env, group), vec![topic.to_owned()])
    }

    /// Acquires up to `max_records` without waiting. `has_joined` must be set for the first fetch from a leader after the member has joined.
    pub async fn acquire(
        &self,
        target: QueueTarget<'_>,
        partitions: &[PartitionIndex],
        max_records: i32,
        has_joined: bool,
    ) -> Result<Acquired, AdminError> {
        assert!(max_records > 0, "a fetch for no records only waits");
        let epoch = if has_joined { SESSIONLESS_JOIN_EPOCH } else { SESSIONLESS_EPOCH };
        let response = self.share_fetch(target, partitions, epoch, max_records, Duration::ZERO).await?;
        let results: Vec<_> = response.responses.into_iter().flat_map(|it| it.partitions).collect();
        let (is_complete, lock_timeout_ms) =
            (results.len() == partitions.len(), response.acquisition_lock_timeout_ms);
        let mut acquired = Acquired { deliveries: Vec::new(), lock_timeout_ms, is_complete, error: None };
        for data in results {
            let partition = target.route.partition(data.partition_index);
            let detail = (data.error_code == ErrorCode::CoordinatorLoadInProgress.code())
                .then_some("the leader is waiting for the share coordinator. Check `ottla explain group`");
            acquired.error = acquired.error.or(check_partition(&partition, data.error_code, detail).err());
            if !data.acquired_records.is_empty() {
                let (name, records) = ((partition, target.route.id), data.records.unwrap_or_default());
                acquired.deliveries.push(Delivery::new(
                    name,
                    (target.leader, 0),
                    records,
                    data.acquired_records,
                ));
            }
        }
        Ok(acquired)
    }

    /// Waits without acquiring anything, so it may be cancelled. Returns true if a partition has records for the group, or an error.
    pub async fn await_available(
        &self,
        target: QueueTarget<'_>,
        partitions: &[PartitionIndex],
        wait: Duration,
    ) -> Result<bool, AdminError> {
        let response = self.share_fetch(target, partitions, SESSIONLESS_EPOCH, 0, wait).await?;
        Ok(response.responses.iter().any(|it| !it.partitions.is_empty()))
    }

    async fn share_fetch(
        &self,
        QueueTarget { group, route, leader, holder }: QueueTarget<'_>,
        indexes: &[PartitionIndex],
        epoch: i32,
        max_records: i32,
        wait: Duration,
    ) -> Result<ShareFetchResponse, AdminError> {
        let partitions = indexes
            .iter()
            .map(|&partition_index| FetchPartition { partition_index, ..FetchPartition::default() })
            .collect();
        let request = ShareFetchRequest {
            group_id: Some(text(group).into()),
            member_id: Some(text(holder)),
            share_session_epoch: epoch,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            max_records,
            batch_size: max_records,
            share_acquire_mode: RECORD_LIMIT,
            topics: vec![FetchTopic { topic_id: route.id.0, partitions }],
            ..ShareFetchRequest::default()
        };
        let call = self.admin.call(Target::Broker(leader), 2..=2, &request);
        let response = self.at_leader(route, leader, indexes.iter().copied(), call).await?;
        self.note_throttle(response.throttle_time_ms);
        check_response(response.error_code, group, leader).map(|()| response)
    }

    /// Applies all of `batches` or none. It fails with `INVALID_RECORD_STATE` unless the holder has the lock of each record.
    pub async fn acknowledge(
        &self,
        QueueTarget { group, route, leader, holder }: QueueTarget<'_>,
        partition_index: PartitionIndex,
        batches: Vec<AcknowledgementBatch>,
    ) -> Result<(), AdminError> {
        let is_renew_ack = batches.iter().any(|it| it.acknowledge_types == [Settlement::Renew as i8]);
        let partitions = vec![AcknowledgePartition { partition_index, acknowledgement_batches: batches }];
        let request = ShareAcknowledgeRequest {
            group_id: Some(text(group).into()),
            member_id: Some(text(holder)),
            share_session_epoch: SESSIONLESS_EPOCH,
            is_renew_ack,
            topics: vec![AcknowledgeTopic { topic_id: route.id.0, partitions }],
        };
        let call = self.admin.call(Target::Broker(leader), 2..=2, &request);
        let response = self.at_leader(route, leader, std::iter::once(partition_index), call).await?;
        self.note_throttle(response.throttle_time_ms);
        check_response(response.error_code, group, leader)?;
        let result = response.responses.first().and_then(|it| it.partitions.first());
        let result = result.ok_or_else(|| {
            AdminError::Disconnected(format!("The response of broker {leader} omits the partition"))
        })?;
        check_partition(&route.partition(partition_index), result.error_code, None)
    }
}

fn check_response(code: i16, group: &str, leader: NodeId) -> Result<(), AdminError> {
    match ErrorCode::from_answer(code) {
        ErrorCode::None => Ok(()),
        ErrorCode::ShareSessionNotFound => Err(AdminError::Unreachable(format!(
            "Broker {leader} runs a release that serves no queues over HTTP. Finish the upgrade"
        ))),
        code => Err(KafkaError::new(code, format!("Share group {group}")).into()),
    }
}
