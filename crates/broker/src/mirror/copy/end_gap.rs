//! Decides whether compaction has removed the last offsets of a source partition, as Kafka before 4.0 can.
//!
//! An empty response does not show that: a source also returns one while a read is slow or its memory is short. So the source must
//! report that its newest record is below the gap, and must serve the batches before the gap while it returns none from it.

use super::connection::{FetchPlan, FetchResult, SourceConnection, SourcePartition, Wanted};
use super::cursor::{FetchPosition, Fetched};
use super::limits::{FETCH_BYTES_MIN, Traffic};
use crate::types::{Ms, Offset};
use crate::wire::batch::BatchHeader;

const MAX_TIMESTAMP: Ms = -3;
/// The first version of ListOffsets with [`MAX_TIMESTAMP`] (KIP-734).
const MAX_TIMESTAMP_VERSION: i16 = 7;
/// Bounds the lookups by time, for a source without [`MAX_TIMESTAMP`] whose timestamps are out of order.
const LOOKUPS_MAX: usize = 100;

/// What the source has returned for a partition that seems to end with a gap, in the order of the requests.
struct Evidence {
    high_watermark: Offset,
    /// The offset of the record with the largest timestamp, or -1 if no lookup finds a record. That proves nothing: records may have
    /// no timestamps, or be above the high watermark.
    newest_record: Offset,
    /// A fetch at the log start offset has returned a batch from before the gap.
    serves_start: bool,
    /// The operator has accepted a gap, which is the only way past a log without any batch.
    is_accepted: bool,
}

impl Evidence {
    /// `last` is the response to one more fetch at `offset`.
    fn shows_gap(&self, offset: Offset, last: &Fetched) -> bool {
        is_empty(last)
            && last.high_watermark == self.high_watermark
            && self.newest_record < offset
            && (self.serves_start || (self.newest_record < 0 && self.is_accepted))
    }
}

fn is_empty(fetched: &Fetched) -> bool {
    fetched.is_alone && fetched.records.is_empty() && !fetched.error.is_err() && fetched.diverges_at.is_none()
}

/// Repeats the fetch of `wanted` that returned `first`, and sets [`Fetched::is_end_gap`] if that is proven. `last_timestamp` is that of
/// the copy's last batch.
pub(super) async fn probe(
    connection: &mut SourceConnection,
    wanted: &Wanted,
    first: &Fetched,
    last_timestamp: Option<Ms>,
    is_accepted: bool,
) -> Result<Option<Fetched>, String> {
    let (source, position) = wanted;
    if !is_empty(first) {
        return Ok(None);
    }
    let Some(newest_record) = newest_record(connection, wanted, last_timestamp).await? else {
        return Ok(None);
    };
    let start = fetch(connection, source, FetchPosition { offset: first.log_start, last_epoch: -1 }).await?;
    let serves_start = start.is_some_and(|it| {
        !it.error.is_err()
            && BatchHeader::new(&it.records).is_some_and(|batch| batch.base_offset() < position.offset)
    });
    let evidence =
        Evidence { high_watermark: first.high_watermark, newest_record, serves_start, is_accepted };
    let last = fetch(connection, source, *position).await?;
    Ok(last.map(|last| Fetched { is_end_gap: evidence.shows_gap(position.offset, &last), ..last }))
}

async fn fetch(
    connection: &mut SourceConnection,
    source: &SourcePartition,
    position: FetchPosition,
) -> Result<Option<Fetched>, String> {
    let bytes = connection.admit(Traffic::Backfill, FETCH_BYTES_MIN).await;
    let plan = FetchPlan::without_session(vec![(source.clone(), position)]);
    let FetchResult { mut partitions, .. } = connection.fetch(Traffic::Backfill, plan, bytes).await?;
    Ok(partitions.remove(&source.key))
}

/// Returns `None` if the source does not report it. The search may stop at any record from the fetch position on.
async fn newest_record(
    connection: &mut SourceConnection,
    (source, position): &Wanted,
    last_timestamp: Option<Ms>,
) -> Result<Option<Offset>, String> {
    let has_max_timestamp = connection.list_offsets_version().await? >= MAX_TIMESTAMP_VERSION;
    let mut find = async |timestamp| {
        let found = connection.list_records(std::slice::from_ref(source), timestamp).await?;
        Ok::<_, String>(found.into_iter().next().and_then(Result::ok))
    };
    if has_max_timestamp {
        let found = find(MAX_TIMESTAMP).await?.map(|(offset, _)| offset);
        // The source returns -1 if that record is above the high watermark. The lookups by time still find the records below it.
        if found.is_none_or(|offset| offset >= 0) {
            return Ok(found);
        }
    }
    let (mut newest, mut from) = (-1, 0);
    for _ in 0..LOOKUPS_MAX {
        let Some((offset, timestamp)) = find(from).await? else { break };
        if offset < 0 || offset >= position.offset {
            return Ok(Some(offset.max(newest)));
        }
        (newest, from) = (offset, timestamp.max(from).max(last_timestamp.unwrap_or(0)).saturating_add(1));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::types::ErrorCode;

    fn empty() -> Fetched {
        Fetched {
            error: ErrorCode::None,
            high_watermark: 20,
            log_start: 0,
            diverges_at: None,
            records: Bytes::new(),
            is_alone: true,
            is_end_gap: false,
        }
    }

    #[test]
    fn a_gap_needs_all_of_its_evidence() {
        let proof = Evidence { high_watermark: 20, newest_record: 9, serves_start: true, is_accepted: false };
        assert!(proof.shows_gap(10, &empty()));
        let silent = Evidence { newest_record: -1, serves_start: false, ..proof };
        assert!(!silent.shows_gap(10, &empty()));
        assert!(Evidence { is_accepted: true, ..silent }.shows_gap(10, &empty()));
        assert!(!Evidence { newest_record: 10, ..proof }.shows_gap(10, &empty()));
        assert!(!Evidence { serves_start: false, ..proof }.shows_gap(10, &empty()));
        for last in [
            Fetched { is_alone: false, ..empty() },
            Fetched { high_watermark: 21, ..empty() },
            Fetched { records: Bytes::from_static(b"partial"), ..empty() },
            Fetched { error: ErrorCode::KafkaStorageError, ..empty() },
        ] {
            assert!(!proof.shows_gap(10, &last));
        }
    }
}
