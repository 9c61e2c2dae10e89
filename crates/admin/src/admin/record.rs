//! Records as the commands see them, and their extraction from batches.

#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub mod conversion;
pub mod decoded_format;
pub mod format;
pub mod scan;
pub mod time;

use std::sync::Arc;

use crate::types::{Ms, Offset, PartitionIndex};
use crate::wire::batch::Batch;
use crate::wire::compress::{self, Codec};
use crate::wire::records::{Headers, Records};

/// The limit on a batch, compressed or not. It keeps a decompression bomb or a corrupt length from exhausting memory.
pub(crate) const BATCH_BYTES_MAX: usize = 256 << 20;

pub(crate) type OwnedHeader = (Vec<u8>, Option<Vec<u8>>);

/// A record to produce.
#[derive(Clone, Default)]
pub struct NewRecord {
    pub topic: Arc<str>,
    pub partition: Option<PartitionIndex>,
    pub timestamp: Option<Ms>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<OwnedHeader>,
}

impl NewRecord {
    /// An upper bound on the encoded size.
    pub(super) fn size(&self) -> usize {
        let len = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(key, value)| key.len() + len(value) + 10).sum();
        len(&self.key) + len(&self.value) + headers + 36
    }
}

/// What a Fetch response says about the transaction of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TxnStatus {
    NotTransactional,
    /// The record is not known to be below the last stable offset.
    Unstable,
    /// The transaction has ended. It was committed if the fetch was `read_committed`; other responses list no aborted transactions.
    Stable,
    Aborted,
}

/// A record of a log.
pub struct StoredRecord<'a> {
    pub offset: Offset,
    pub timestamp: Ms,
    pub is_log_append_time: bool,
    pub txn_status: TxnStatus,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
}

impl StoredRecord<'_> {
    /// About the encoded size, before compression.
    fn size(&self) -> usize {
        let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let headers: usize = self.headers.map(|(key, value)| key.len() + len(value) + 10).sum();
        len(self.key) + len(self.value) + headers + 36
    }
}

/// Verifies the checksum of `batch` and iterates over its records, which are decompressed into `buffer` if necessary.
pub fn records<'a>(
    batch: &Batch<'a>,
    buffer: &'a mut Vec<u8>,
) -> Result<impl Iterator<Item = Result<StoredRecord<'a>, String>> + use<'a>, String> {
    records_within(batch, buffer, BATCH_BYTES_MAX)
}

/// [`records`], which fails if they decompress to more than `bytes_max`.
pub(super) fn records_within<'a>(
    batch: &Batch<'a>,
    buffer: &'a mut Vec<u8>,
    bytes_max: usize,
) -> Result<impl Iterator<Item = Result<StoredRecord<'a>, String>> + use<'a>, String> {
    batch.verify_checksum().map_err(|error| error.to_string())?;
    let header = batch.header();
    let codec = Codec::from_number(header.compression())
        .ok_or_else(|| format!("unknown compression type {}", header.compression()))?;
    buffer.clear();
    let payload =
        compress::plain(codec, batch.payload(), bytes_max, buffer).map_err(|error| error.to_string())?;
    let is_log_append_time = header.is_log_append_time();
    let txn_status =
        if header.is_transactional() { TxnStatus::Unstable } else { TxnStatus::NotTransactional };
    Ok(Records::new(payload, header.records_count()).map(move |record| {
        let record = record.map_err(|error| error.to_string())?;
        Ok(StoredRecord {
            offset: record.offset(header.base_offset()),
            timestamp: if is_log_append_time {
                header.max_timestamp()
            } else {
                record.timestamp(header.base_timestamp())
            },
            is_log_append_time,
            txn_status,
            key: record.key,
            value: record.value,
            headers: record.headers,
        })
    }))
}
