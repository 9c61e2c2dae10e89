//! Reads and rewrites the records of one batch for the cleaner, in memory that does not depend on its decompressed size (pure).

use std::ops::ControlFlow;

use smallvec::SmallVec;

use super::offset_map::{KeyHash, KeyHasher};
use crate::types::{Ms, Offset};
use crate::wire::batch::{Batch, BatchHeader};
use crate::wire::compress::{Codec, CompressError, Compression, Encoder, Scratch};
use crate::wire::record_stream::{StreamError, StreamedRecord, for_each_record};
use crate::wire::records::{BatchBuilder, Records, put_record_head};

/// A batch that decompresses to at most this much is decompressed once. A larger one is decompressed again for each scan.
const PLAIN_BYTES_MAX: usize = 4 << 20;
/// A rewritten batch may be this much larger than four times the original. The producer may have compressed with a larger window than
/// the cleaner does, and without a limit the result could be as large as the decompressed records.
const REWRITE_SLACK_BYTES: usize = 8 << 20;

/// This many keys are hashed before any is looked up, so that the cache misses of their lookups overlap.
const KEYS_AT_ONCE: usize = 64;

/// What the cleaner needs to know of a record.
pub(super) struct RecordKey {
    pub(super) offset: Offset,
    pub(super) key: Option<KeyHash>,
    pub(super) is_tombstone: bool,
}

/// Buffers that are reused from batch to batch.
#[derive(Default)]
pub(super) struct Buffers {
    scratch: Scratch,
    plain: Vec<u8>,
}

/// The records of a batch, all of which are well-formed and in offset order.
pub(super) struct BatchRecords<'a> {
    batch: Batch<'a>,
    source: (Codec, &'a [u8]),
    scratch: &'a mut Scratch,
}

impl<'a> BatchRecords<'a> {
    /// Returns `None` if the batch cannot be decoded within `bytes_max`, or if any of its records is invalid.
    pub(super) fn open(
        batch: &Batch<'a>,
        bytes_max: usize,
        buffers: &'a mut Buffers,
    ) -> Option<BatchRecords<'a>> {
        let Buffers { scratch, plain } = buffers;
        let header = batch.header();
        let mut source = (Codec::from_number(header.compression())?, batch.payload());
        if source.0 != Codec::None {
            plain.clear();
            match scratch.inflate(source.0, source.1, bytes_max.min(PLAIN_BYTES_MAX)).ok()?.read_to_end(plain)
            {
                Ok(()) => source = (Codec::None, plain),
                Err(CompressError::TooLarge { .. }) => {}
                Err(_) => return None,
            }
        }
        let mut before = -1;
        let mut is_next =
            |delta: i32| delta > std::mem::replace(&mut before, delta) && delta <= header.last_offset_delta();
        let is_valid = if source.0 == Codec::None {
            Records::new(source.1, header.records_count())
                .all(|record| record.is_ok_and(|r| is_next(r.offset_delta)))
        } else {
            let inflate = scratch.inflate(source.0, source.1, bytes_max).ok()?;
            let misplaced = for_each_record(inflate, header.records_count(), |record| {
                record.check_fields(|_| {})?;
                Ok(if is_next(record.offset_delta) {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            });
            misplaced == Ok(None)
        };
        is_valid.then_some(BatchRecords { batch: *batch, source, scratch })
    }

    /// Calls `visit` for each record until it breaks. Returns whether it did, or `None` if the decoder failed.
    pub(super) fn scan(&mut self, mut visit: impl FnMut(RecordKey) -> ControlFlow<()>) -> Option<bool> {
        if self.source.0 == Codec::None {
            return Some(self.scan_plain(visit));
        }
        let base = self.batch.header().base_offset();
        let stopped = self.for_each(|record| {
            let mut hasher = KeyHasher::default();
            let fields = record.check_fields(|piece| hasher.update(piece))?;
            let offset = base.wrapping_add(i64::from(record.offset_delta));
            let key = fields.has_key.then(|| hasher.finish());
            Ok(visit(RecordKey { offset, key, is_tombstone: !fields.has_value }))
        });
        stopped.ok().map(|stopped| stopped.is_some())
    }

    fn scan_plain(&self, mut visit: impl FnMut(RecordKey) -> ControlFlow<()>) -> bool {
        let header = self.batch.header();
        let records = Records::new(self.source.1, header.records_count()).map_while(Result::ok);
        let mut keys = records.map(|record| RecordKey {
            offset: record.offset(header.base_offset()),
            key: record.key.map(KeyHash::of),
            is_tombstone: record.value.is_none(),
        });
        let mut hashed = SmallVec::<RecordKey, KEYS_AT_ONCE>::new();
        loop {
            hashed.extend(keys.by_ref().take(KEYS_AT_ONCE));
            if hashed.is_empty() {
                return false;
            }
            if hashed.drain(..).try_for_each(&mut visit).is_break() {
                return true;
            }
        }
    }

    /// Builds the batch again from the records whose index `keeps` accepts. Returns `None` if the result would be too large.
    pub(super) fn rewrite(&mut self, horizon: Option<Ms>, keeps: impl Fn(usize) -> bool) -> Option<Vec<u8>> {
        let batch = self.batch;
        let header = batch.header();
        let codec = Codec::from_number(header.compression())?;
        let mut encoder =
            Encoder::new(Compression::new(codec), 4 * batch.bytes().len() + REWRITE_SLACK_BYTES);
        let (mut builder, mut head, mut index) = (builder_like(header, horizon), Vec::new(), 0);
        let written = self.for_each(|record| {
            if keeps(index) {
                let timestamp = match header.is_log_append_time() {
                    true => header.max_timestamp(),
                    false => header.base_timestamp().wrapping_add(record.timestamp_delta),
                };
                let timestamp_delta = builder.count_record(record.offset_delta, timestamp);
                head.clear();
                put_record_head(&mut head, timestamp_delta, record.offset_delta, record.fields_bytes());
                encoder.write(&head)?;
                record.copy_fields(|piece| encoder.write(piece))?;
            }
            index += 1;
            Ok(ControlFlow::Continue(()))
        });
        written.ok()?;
        builder.keep_last_offset_delta(header.last_offset_delta());
        Some(builder.finish_with_payload(codec, &encoder.finish().ok()?))
    }

    fn for_each(
        &mut self,
        visit: impl FnMut(&mut StreamedRecord<'_, '_, '_>) -> Result<ControlFlow<()>, StreamError>,
    ) -> Result<Option<()>, StreamError> {
        let inflate = self.scratch.inflate(self.source.0, self.source.1, usize::MAX)?;
        for_each_record(inflate, self.batch.header().records_count(), visit)
    }
}

/// An empty batch with the offsets, producer and flags of `header`.
fn builder_like(header: BatchHeader<'_>, horizon: Option<Ms>) -> BatchBuilder {
    let mut builder = BatchBuilder::new(header.base_offset())
        .leader_epoch(header.partition_leader_epoch())
        .producer(header.producer_id(), header.producer_epoch(), header.base_sequence());
    if header.is_transactional() {
        builder = builder.transactional();
    }
    if header.is_control() {
        builder = builder.control();
    }
    if header.is_log_append_time() {
        builder = builder.log_append_time(header.max_timestamp());
    }
    if let Some(horizon) = horizon {
        builder = builder.delete_horizon(horizon);
    }
    builder
}
