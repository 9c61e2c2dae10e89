//! Counts the outcome of a fetch.

use crate::api::RequestContext;
use crate::replica::{Partition, PartitionRead, Traffic};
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
