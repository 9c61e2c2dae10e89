//! DescribeLogGaps: finds the offsets that a log passes over, from its batch headers.
//!
//! Whatever a mirror's copier skipped is such a gap, so a quick verification needs neither its bookkeeping nor the records.

use std::io;
use std::sync::Arc;

use super::alter_mirror::failed;
use crate::api::controller_gate::{require_cluster, wait_of};
use crate::api::errors::invalid_request;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::env::disk::read_exact_at;
use crate::replica::{Isolation, Partition, Read};
use crate::schema::messages::mirror::{DescribeLogGapsRequest, MirrorResponse};
use crate::schema::mirror::{GAP_QUERIES_MAX, GapQuery, GapScan};
use crate::security::acl::{Operation, Resource};
use crate::storage::{FileSlice, WaitsFor};
use crate::types::{ErrorCode, Ms, Offset};
use crate::wire::batch::{BatchHeader, HEADER_BYTES};

/// A request ends after this time or this many bytes of the logs, whichever comes first.
const SCAN_MS_MAX: Ms = 1000;
const SCAN_BYTES_MAX: u64 = 16 << 30;
const SLICE_BYTES: u32 = 8 << 20;
const WINDOW_BYTES: usize = 8 << 10;
/// Reading the batches between two gaps that are closer than this costs less than another fetch.
const MERGE_BYTES: u64 = 256 << 10;
const GAPS_MAX: usize = 100;
/// The JSON of a query with the longest topic name.
const QUERY_BYTES_MAX: usize = 500;

/// Key 10045.
pub(crate) struct DescribeLogGaps;

impl Api for DescribeLogGaps {
    type Request = DescribeLogGapsRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: DescribeLogGapsRequest) -> MirrorResponse {
        run(cx, &request).await.map_or_else(|error| failed(&error), |scans| MirrorResponse::ok(&scans))
    }
}

async fn run(cx: &RequestContext, request: &DescribeLogGapsRequest) -> Result<Vec<GapScan>, ApiError> {
    require_cluster(cx, Operation::Describe)?;
    if request.json.len() > QUERY_BYTES_MAX * GAP_QUERIES_MAX {
        return Err(invalid_request("The request is too large.".to_owned()));
    }
    let queries: Vec<GapQuery> = request.body().map_err(invalid_request)?;
    if queries.len() > GAP_QUERIES_MAX {
        return Err(invalid_request(format!("A request names at most {GAP_QUERIES_MAX} partitions.")));
    }
    if !queries.iter().all(|it| cx.authorize(Operation::Read, Resource::Topic(&it.topic))) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    let turns = Arc::clone(&cx.broker.mirroring().ok_or(ErrorCode::BrokerNotAvailable)?.relay.scans);
    let (replicas, clock) = (Arc::clone(&cx.broker.replicas), Arc::clone(&cx.broker.clock));
    let scanning = async move {
        let turn = turns.acquire_owned().await;
        let scan_all = move || {
            let (_turn, deadline, mut scanned) = (turn, clock.now() + SCAN_MS_MAX, 0);
            let scans = queries.iter().map(|query| {
                let mut scan = Scanner::new(query.offsets.start);
                let result = replicas.partition(&query.topic, query.partition).and_then(|partition| {
                    // Each request makes progress, however slow the disk is.
                    while scan.is_before(query.offsets.end)
                        && (scanned == 0 || (clock.now() < deadline && scanned < SCAN_BYTES_MAX))
                    {
                        scanned += scan.read(&partition, query.offsets.end)?;
                    }
                    Ok(())
                });
                GapScan { error_code: result.err().map_or(0, ErrorCode::code), ..scan.result }
            });
            scans.collect()
        };
        cx.broker.tasks.run_blocking(scan_all).await
    };
    let scans = tokio::time::timeout(wait_of(request.timeout_ms), Box::pin(scanning)).await.ok().flatten();
    scans.ok_or_else(|| ApiError::new(ErrorCode::RequestTimedOut, "A partition is waiting for its disk."))
}

struct Scanner {
    result: GapScan,
    /// The value of `result.bytes` at the last gap.
    gap_at: u64,
}

impl Scanner {
    fn new(from: Offset) -> Scanner {
        Scanner { result: GapScan { scanned_to: from, ..GapScan::default() }, gap_at: 0 }
    }

    fn is_before(&self, end: Offset) -> bool {
        self.result.scanned_to < end && !self.result.is_stuck && self.result.gaps.len() < GAPS_MAX
    }

    /// Scans one slice without the partition's lock, and returns its size. Blocks.
    fn read(&mut self, partition: &Arc<Partition>, end: Offset) -> Result<u64, ErrorCode> {
        let from = self.result.scanned_to;
        let found = partition.read(&Read {
            offset: from,
            bytes_max: SLICE_BYTES,
            whole_batch: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            waiter: None,
            follower: None,
            from_any_replica: false,
            rack: None,
            news: None,
            reader: None,
            waits_for: WaitsFor::Index,
        });
        if found.error != ErrorCode::None {
            return Err(found.error);
        }
        if let Some(slice) = &found.records {
            self.walk(slice, end).map_err(|_| ErrorCode::KafkaStorageError)?;
        }
        self.result.is_stuck = self.result.scanned_to == from;
        Ok(found.records.map_or(0, |it| it.len.into()))
    }

    fn walk(&mut self, slice: &FileSlice, end: Offset) -> io::Result<()> {
        let (len, mut at) = (slice.len as usize, 0);
        let (mut window, mut window_at) = (Vec::new(), 0);
        while at + HEADER_BYTES <= len && self.result.scanned_to < end {
            if at + HEADER_BYTES > window_at + window.len() {
                window.resize(WINDOW_BYTES.min(len - at), 0);
                read_exact_at(&*slice.file, slice.position + at as u64, &mut window)?;
                window_at = at;
            }
            let header = BatchHeader::new(&window[at - window_at..]).ok_or(io::ErrorKind::InvalidData)?;
            let size =
                header.total_bytes().filter(|it| *it >= HEADER_BYTES).ok_or(io::ErrorKind::InvalidData)?;
            self.note(header, size as u64);
            at += size;
        }
        Ok(())
    }

    fn note(&mut self, batch: BatchHeader<'_>, size: u64) {
        let scan = &mut self.result;
        let gap_end = if batch.records_count() == 0 { batch.next_offset() } else { batch.base_offset() };
        if gap_end > scan.scanned_to {
            match scan.gaps.last_mut().filter(|_| scan.bytes - self.gap_at < MERGE_BYTES) {
                Some(last) => last.end = gap_end,
                None => scan.gaps.push(scan.scanned_to..gap_end),
            }
            self.gap_at = scan.bytes;
        }
        scan.scanned_to = scan.scanned_to.max(batch.next_offset());
        scan.bytes += size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::records::BatchBuilder;

    #[test]
    fn skipped_offsets_and_empty_batches_are_gaps_and_close_ones_merge() {
        let mut scanner = Scanner::new(0);
        for (offset, has_record, size) in
            [(0, true, 70), (5, true, 70), (9, false, MERGE_BYTES), (10, true, 70), (20, true, 70)]
        {
            let mut batch = BatchBuilder::new(offset);
            match has_record {
                true => _ = batch.append(0, None, None),
                false => _ = batch.keep_last_offset_delta(0),
            }
            scanner.note(BatchHeader::new(&batch.finish()).unwrap(), size);
        }
        assert_eq!((scanner.result.gaps, scanner.result.scanned_to), (vec![1..10, 11..20], 21));
    }
}
