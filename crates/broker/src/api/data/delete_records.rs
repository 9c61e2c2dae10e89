//! DeleteRecords: raises log start offsets (KIP-107).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::access::authorized_topic;
use crate::api::internal_topics::is_internal;
use crate::api::{Api, On, RequestContext};
use crate::replica::{Deleted, Partition};
use crate::schema::api::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use crate::schema::api::{DeleteRecordsRequest, DeleteRecordsResponse};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 21.
pub struct DeleteRecords;

impl Api for DeleteRecords {
    type Request = DeleteRecordsRequest;
    type Response = DeleteRecordsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut to_delete = Vec::new();
        for topic in request.topics {
            let found = authorized_topic(cx, Operation::Delete, &topic.name);
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for wanted in topic.partitions {
                let partition = match &found {
                    Err(denied @ ErrorCode::TopicAuthorizationFailed) => Err(*denied),
                    _ if is_internal(&topic.name) => Err(ErrorCode::InvalidTopicException),
                    Err(error) => Err(*error),
                    Ok(topic) => topic.partition(wanted.partition_index),
                };
                if let Ok(partition) = &partition {
                    partition.settled().await;
                    to_delete.push((Arc::clone(partition), wanted.offset));
                }
                partitions.push((wanted.partition_index, partition));
            }
            topics.push((topic.name, partitions));
        }
        // All leaders delete before it is waited for any follower. They do so together: an application may ask for a thousand
        // partitions at once, each of which would wait for the disk.
        let mut deleted = Partition::delete_records_by_dir(to_delete).await.into_iter();
        let mut response = DeleteRecordsResponse::default();
        for (name, partitions) in topics {
            let mut results = Vec::with_capacity(partitions.len());
            for (index, partition) in partitions {
                let result = DeleteRecordsPartitionResult::default().with_partition_index(index);
                let outcome = partition.and_then(|partition| {
                    let deleted = deleted.next().unwrap_or(Err(ErrorCode::NotLeaderOrFollower))?;
                    Ok((partition, deleted))
                });
                let (low_watermark, error) = match outcome {
                    Ok((partition, deleted)) => everywhere(&partition, deleted, deadline).await,
                    Err(error) => (-1, error),
                };
                results.push(result.with_low_watermark(low_watermark).with_error_code(error.code()));
            }
            let topic = DeleteRecordsTopicResult::default().with_name(name).with_partitions(results);
            response.topics.push(topic);
        }
        response
    }
}

/// The low watermark once it is where it should be; at the deadline, the one there was with `REQUEST_TIMED_OUT`.
async fn everywhere(partition: &Partition, deleted: Deleted, deadline: Instant) -> (i64, ErrorCode) {
    if deleted.low_watermark >= deleted.to {
        return (deleted.low_watermark, ErrorCode::None);
    }
    match timeout_at(deadline, partition.deleted_everywhere(deleted.to)).await {
        Ok(Ok(low_watermark)) => (low_watermark, ErrorCode::None),
        Ok(Err(error)) => (-1, error),
        Err(_) => (deleted.low_watermark, ErrorCode::RequestTimedOut),
    }
}
