//! Reads of a log that are not fetches: for coordinators, admin requests and metrics.

use std::path::PathBuf;
use std::sync::Arc;

use crate::env::disk::read_exact_at;
use crate::replica::integrity::damage::Repair;
use crate::replica::integrity::verification::Verifier;
use crate::replica::partition::{
    Isolation, Partition, Role, fault_code, read_error_code, verified_read_error_code,
};
use crate::replica::tiering::TieredPartition;
use crate::storage::producer_state::ProducerEntry;
use crate::storage::{FileSlice, Integrity, Log, LogRead, WaitsFor, first_damage};
use crate::types::{ErrorCode, Ms, Offset, ProducerId};
use crate::wire::batch::{BatchHeader, HEADER_BYTES, batches};

/// The most transaction markers that are skipped in search of a record.
const MARKERS_MAX: usize = 16;

/// Reads a partition's log without waiting for records.
pub(in crate::replica) struct LogReader<'a> {
    partition: &'a Partition,
}

impl<'a> LogReader<'a> {
    pub(in crate::replica) fn new(partition: &'a Partition) -> Self {
        LogReader { partition }
    }

    /// See [`Partition::producers`].
    pub(in crate::replica) fn producers(&self) -> Result<Vec<(ProducerId, ProducerEntry)>, ErrorCode> {
        let mut state = self.partition.lock_for_request()?;
        match *state.role() {
            Role::Leader(_) | Role::NotLeader { .. } => {}
            Role::Offline => return Err(ErrorCode::KafkaStorageError),
            Role::Gone(error) => return Err(error),
        }
        self.partition.reading(|| {
            let producers = state.log().active_producers().map_err(fault_code)?;
            Ok(producers.into_iter().map(|(id, entry)| (id, entry.clone())).collect())
        })
    }

    /// See [`Partition::knows_producer`].
    pub(in crate::replica) fn knows_producer(&self, id: ProducerId) -> bool {
        let Ok(mut state) = self.partition.lock_for_request() else { return true };
        self.partition.reading(|| state.log_if_any().is_none_or(|log| log.knows_producer(id).unwrap_or(true)))
    }

    /// See [`Partition::read_to_end`].
    pub(in crate::replica) fn read_to_end(
        &self,
        from: Offset,
        bytes_max: u32,
    ) -> Result<Option<FileSlice>, ErrorCode> {
        let mut state = self.partition.lock();
        state.check_leader_epoch(-1)?;
        let log = state.log();
        let end = log.log_end_offset();
        log.read(from, bytes_max, end, true).map(|outcome| outcome.slice).map_err(read_error_code)
    }

    /// See [`Partition::log_size`].
    pub(in crate::replica) fn log_size(&self) -> Option<(PathBuf, u64)> {
        let mut state = self.partition.lock();
        // The topic may have been deleted since somebody looked it up.
        let log = state.log_if_any()?;
        let size = log.size().ok()?;
        Some((log.log_dir().path().to_owned(), size))
    }

    /// The timestamp of the first batch of records at or after `offset`. `None` if only transaction markers follow, or if the batch
    /// cannot be read. Blocks.
    pub(in crate::replica) fn first_timestamp_from(&self, mut offset: Offset) -> Option<Ms> {
        let is_remote = |log: &mut Log| log.is_remote(offset.max(log.log_start_offset())).unwrap_or(false);
        if self.partition.remote().is_some()
            && self.partition.lock_for_request().ok()?.log_if_any().is_some_and(is_remote)
        {
            // A scrape must not download records. The segment's newest timestamp understates the lag by at most one segment.
            return TieredPartition::new(self.partition).remote_timestamp(offset);
        }
        for _ in 0..MARKERS_MAX {
            Verifier::new(self.partition).warm(offset, Isolation::ReadUncommitted);
            let slice = {
                let mut state = self.partition.lock_for_request().ok()?;
                let upto = state.high_watermark();
                let log = state.log_if_any()?;
                let from = Some(offset.max(log.log_start_offset())).filter(|from| *from < upto)?;
                log.read_with(from, 1, upto, true, WaitsFor::Disk).ok()?.slice?
            };
            let mut bytes = [0; HEADER_BYTES];
            read_exact_at(&*slice.file, slice.position, &mut bytes).ok()?;
            let header = BatchHeader::of(&bytes);
            if !header.is_control() {
                let has_no_first = header.is_log_append_time() || header.has_delete_horizon();
                let timestamp = if has_no_first { header.max_timestamp() } else { header.base_timestamp() };
                return Some(timestamp).filter(|timestamp| *timestamp >= 0);
            }
            offset = header.next_offset();
        }
        None
    }
}

/// Whole, intact batches from `from` on, up to the log end offset, for a coordinator that loads its state. Corruption starts the
/// repair and fails the read that begins at it. Blocks.
pub(in crate::replica) fn read_verified_batches(
    partition: &Arc<Partition>,
    from: Offset,
    bytes_max: u32,
) -> Result<Vec<u8>, ErrorCode> {
    // The second round is for bytes that became corrupt after they were verified.
    for distrust in [false, true] {
        Verifier::new(partition).verify(from, bytes_max, 0, distrust);
        let (outcome, integrity) = {
            let mut state = partition.lock();
            state.check_leader_epoch(-1)?;
            let (upto, waits_for) = (state.log().log_end_offset(), WaitsFor::Index);
            let read = LogRead { from, max_bytes: bytes_max, upto, min_one_message: true, waits_for };
            let outcome = state.log().verifier().read_verified(read, false);
            Repair::new(partition).start_repair_if_corrupt(&mut state);
            outcome.map_err(verified_read_error_code)?
        };
        let mut bytes = match outcome.slice {
            Some(slice) => slice.read().map_err(|error| {
                tracing::error!("Cannot read {} at offset {from}: {error}", partition.name());
                ErrorCode::KafkaStorageError
            })?,
            None if integrity == Integrity::Verified => return Ok(Vec::new()),
            None => break,
        };
        // The slice may end inside a batch.
        let whole = batches(&bytes).map_while(Result::ok).map(|batch| batch.bytes().len()).sum();
        if whole > 0 && first_damage(&bytes, from).is_none() {
            bytes.truncate(whole);
            return Ok(bytes);
        }
    }
    Err(ErrorCode::KafkaStorageError)
}
