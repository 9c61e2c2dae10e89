//! The producers' retained batches whose records are only in remote storage.
//!
//! A producer snapshot holds only the last batch of each producer, and recovery reads the four before it from the log. Once their segment
//! is evicted they come from this file instead, so that a late retry is still recognised as a duplicate.

use std::io;
use std::path::Path;

use bytes::{Buf as _, BufMut as _};

use super::dir::Purpose;
use super::fault::{At as _, StorageError, unless_full};
use super::log::state::LogPath;
use super::producer_state::{BatchMetadata, ProducerState};
use crate::env::Disk;
use crate::env::disk::{read_file, replace_file};
use crate::types::{Offset, ProducerEpoch, ProducerId};

/// The file in a log's directory. Kafka ignores it.
const FILE_NAME: &str = "evicted-batches";
const VERSION: i16 = 0;
const ENTRY_BYTES: usize = 34;
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Ordered by producer id, and then from the newest batch to the oldest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct EvictedBatches(Vec<(ProducerId, ProducerEpoch, BatchMetadata)>);

impl EvictedBatches {
    /// The retained batches below `offset`. A producer with a single batch is left out, because the snapshot has that one.
    pub fn below(producers: &ProducerState, offset: Offset) -> EvictedBatches {
        let all = producers.producers().into_iter().filter(|(_, entry)| entry.batches().len() > 1);
        let batches =
            all.flat_map(|(id, it)| it.batches().iter().rev().map(move |batch| (id, it.epoch, *batch)));
        EvictedBatches(batches.filter(|(_, _, batch)| batch.last_offset < offset).collect())
    }

    /// Adds the batches that directly precede those in `producers`. The others are outdated or already known.
    pub fn add_to(&self, producers: &mut ProducerState) {
        self.0.iter().for_each(|&(id, epoch, batch)| producers.prepend_batch(id, epoch, batch));
    }

    /// A CRC-32C of the rest, the version, and the entries.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(2 + ENTRY_BYTES * self.0.len());
        body.put_i16(VERSION);
        for (id, epoch, batch) in &self.0 {
            body.put_i64(*id);
            body.put_i16(*epoch);
            body.put_i32(batch.last_sequence);
            body.put_i64(batch.last_offset);
            body.put_i32(batch.offset_delta);
            body.put_i64(batch.timestamp);
        }
        [&crc32c::crc32c(&body).to_be_bytes()[..], &body].concat()
    }

    /// Returns `None` if the bytes are corrupt or have another version.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<EvictedBatches> {
        let is_intact = bytes.try_get_u32().ok()? == crc32c::crc32c(bytes);
        if !is_intact || bytes.try_get_i16().ok()? != VERSION || !bytes.len().is_multiple_of(ENTRY_BYTES) {
            return None;
        }
        let entries = bytes.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| {
            let mut entry = entry.as_slice();
            let (id, epoch) = (entry.get_i64(), entry.get_i16());
            let (last_sequence, last_offset) = (entry.get_i32(), entry.get_i64());
            let (offset_delta, timestamp) = (entry.get_i32(), entry.get_i64());
            (id, epoch, BatchMetadata { last_sequence, last_offset, offset_delta, timestamp })
        });
        Some(EvictedBatches(entries.collect()))
    }

    /// Durably replaces the file. A full disk is no error, because the eviction that frees space must go on.
    pub(super) fn write(&self, log: &LogPath) -> Result<(), StorageError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (path, content) = (log.path().join(FILE_NAME), self.to_bytes());
        let replace = || match replace_file(log.files().disk, &path, &content) {
            // The log was deleted or moved meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.at(&path),
        };
        unless_full(log.log_dir().with_reserve(Purpose::Deletion, replace))
    }

    /// A file that cannot be read counts as empty: the log is usable without it.
    pub(super) fn read(disk: &dyn Disk, log_dir: &Path) -> EvictedBatches {
        let path = log_dir.join(FILE_NAME);
        let why = match read_file(disk, &path, FILE_BYTES_MAX).map(|bytes| Self::from_bytes(&bytes)) {
            Ok(Some(batches)) => return batches,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return EvictedBatches::default(),
            Ok(None) => "it is corrupt".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            "Ignoring {}: {why}. Retries of evicted batches are not detected as duplicates",
            path.display()
        );
        EvictedBatches::default()
    }
}
