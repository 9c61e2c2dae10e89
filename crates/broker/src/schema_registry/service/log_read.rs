//! The leader's side of a read of `_schemas`.

use super::SchemaRegistry;
use crate::replica::{Isolation, OffsetQuery, Partition};
use crate::schema::messages::schema_registry::{SchemaLogRequest, SchemaLogResponse};
use crate::types::{ErrorCode, LeaderEpoch, Offset};
use crate::wire::batch::batches;

const READ_BYTES_MAX: u32 = 1 << 20;

/// The high watermark, if it covers every acknowledged write. That of a replaced or a newly elected leader may not.
pub(super) fn committed_end(partition: &Partition, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
    let end = partition.find_offset(OffsetQuery::Latest(Isolation::ReadUncommitted), epoch)?;
    end.filter(|_| partition.has_lease()).map(|it| it.offset).ok_or(ErrorCode::NotLeaderOrFollower)
}

impl SchemaRegistry {
    /// Fails with `OFFSET_OUT_OF_RANGE` if the reader has replayed records that this log no longer has.
    pub(super) async fn serve_read(
        &self,
        request: &SchemaLogRequest,
    ) -> Result<SchemaLogResponse, ErrorCode> {
        let (partition, epoch) = (self.cluster.partition(request)?, request.leader_epoch);
        let end = committed_end(&partition, epoch)?;
        let (log_start_offset, log_end) = partition.try_log_offsets()?;
        if has_diverged(&partition, request)? || request.offset > log_end {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let from = request.offset.max(log_start_offset);
        let mut response = SchemaLogResponse {
            log_start_offset,
            next_offset: from.max(end),
            high_watermark: end,
            delete_retention_ms: partition.settings().log.compaction.delete_retention_ms,
            ..SchemaLogResponse::default()
        };
        if from >= end {
            return Ok(response);
        }
        let read = partition.run_read(move |log| log.read_batches(from, READ_BYTES_MAX));
        let mut bytes = read.await.ok_or(ErrorCode::BrokerNotAvailable)??;
        // Compaction may have replaced a record below `end` with a later one meanwhile, so the reader must continue to the new end.
        response.high_watermark = committed_end(&partition, epoch)?;
        let mut committed_bytes = 0;
        for batch in batches(&bytes).map_while(Result::ok) {
            if batch.header().next_offset() > response.high_watermark {
                break;
            }
            committed_bytes += batch.bytes().len();
            response.next_offset = batch.header().next_offset();
        }
        bytes.truncate(committed_bytes);
        Ok(SchemaLogResponse { data: bytes.into(), ..response })
    }
}

/// The truncation check of KIP-320, which detects an unclean election or a failback even if the log has grown again.
fn has_diverged(partition: &Partition, request: &SchemaLogRequest) -> Result<bool, ErrorCode> {
    if request.last_batch_epoch < 0 {
        return Ok(false);
    }
    let end = partition.end_of_epoch(request.last_batch_epoch, request.leader_epoch)?;
    Ok(end.is_none_or(|(epoch, end)| epoch < request.last_batch_epoch || end < request.last_batch_end))
}
