//! Counts the outcome of a fetch.

use crate::api::RequestContext;
use crate::replica::{FetchTarget, Partition, PartitionRead, Traffic};
use crate::security::acl::Resource;
use crate::types::ErrorCode;

/// Records the final read of each partition. A partition that this broker does not have is `None`.
pub(super) fn record<'a>(
    cx: &RequestContext,
    reads: impl Iterator<Item = (Option<&'a Partition>, &'a PartitionRead)>,
) {
    let Some(stats) = &cx.connection.stats else { return };
    let (kind, mut stripe) = (cx.connection.fetch_kind(), stats.stripe());
    let bytes_out =
        if cx.connection.is_follower() { Traffic::ReplicationBytesOut } else { Traffic::BytesOut };
    let counts = stripe.of(kind);
    for (partition, read) in reads {
        counts.count_error_code(read.error.code());
        let Some(traffic) = partition.map(Partition::traffic) else { continue };
        traffic.add(Traffic::FetchRequests, 1);
        if read.records.is_some() {
            traffic.add(bytes_out, read.records_len().into());
        } else if read.error == ErrorCode::KafkaStorageError {
            traffic.add(Traffic::FailedFetchRequests, 1);
        }
    }
}

/// Records the error of a consumer's read.
#[cold]
pub(super) fn record_failure(cx: &RequestContext, target: &FetchTarget, error: ErrorCode) {
    let (key, image) = (&target.key, cx.broker.image());
    if let Some(topic) =
        key.topic.as_deref().or_else(|| image.topics().get_by_id(key.topic_id).map(|it| &*it.name))
    {
        let detail = || format!("the fetch offset is {}", target.wanted.fetch_offset);
        cx.record_rejection(Resource::Topic(topic), Some(key.partition), error, &detail);
    }
}

/// Names the topics whose records a quota withholds.
#[cold]
pub(super) fn attribute_throttle(cx: &RequestContext, targets: &[FetchTarget], reads: &[PartitionRead]) {
    for (target, read) in targets.iter().zip(reads) {
        if let (Ok(partition), Some(_)) = (&target.found, &read.records) {
            cx.connection.throttling.attribute_to(partition.topic());
        }
    }
}
