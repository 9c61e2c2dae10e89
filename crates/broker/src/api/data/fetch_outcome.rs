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
    let is_follower = cx.connection.is_follower();
    let count_bytes = |partition: &Partition, read: &PartitionRead| match read.records_len() {
        0 => {}
        bytes if is_follower => partition.traffic().add(Traffic::ReplicationBytesOut, bytes.into()),
        bytes => partition.count_bytes_out(bytes.into()),
    };
    let Some(stats) = &cx.connection.stats else {
        // The balancer needs the consumers' traffic also on a broker without metrics.
        if !is_follower {
            reads.for_each(|(partition, read)| partition.into_iter().for_each(|it| count_bytes(it, read)));
        }
        return;
    };
    let (kind, mut stripe) = (cx.connection.fetch_kind(), stats.stripe());
    let counts = stripe.of(kind);
    for (partition, read) in reads {
        counts.count_error_code(read.error.code());
        let Some(partition) = partition else { continue };
        partition.traffic().add(Traffic::FetchRequests, 1);
        count_bytes(partition, read);
        if read.records.is_none() && read.error == ErrorCode::KafkaStorageError {
            partition.traffic().add(Traffic::FailedFetchRequests, 1);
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
