//! Builds a data object, and verifies its chunks.

use std::ops::Range;

use bytes::Bytes;

use super::{
    BODY_BYTES_MAX, Chunk, DataHeader, IndexedObject, NamedChunk, ObjectId, ObjectRef, StreamId, encode,
};
use crate::types::{Offset, PartitionIndex};
use crate::wire::batch::batches;

/// The space in front of the body. A header that fits is written there, so the body is not copied again.
const HEADER_SPACE: usize = 16 << 10;
/// A larger body gets the capacity of a full object at once, because each reallocation would copy it.
const SMALL_BODY_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub struct DataBuilder {
    header: DataHeader,
    /// Empty, or [`HEADER_SPACE`] bytes followed by the body.
    buffer: Vec<u8>,
}

impl DataBuilder {
    /// The size at which an object should be written.
    pub const TARGET_BYTES: usize = 8 << 20;

    /// Adds a chunk. `batches` are all batches that the stream has for `offsets`.
    pub fn push(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        stream: StreamId,
        offsets: Range<Offset>,
        batches: &[u8],
    ) {
        let (position, end) = (self.bytes(), self.bytes() + batches.len());
        if HEADER_SPACE + end > self.buffer.capacity() && end > SMALL_BODY_BYTES_MAX {
            let capacity = HEADER_SPACE + end.max(Self::TARGET_BYTES) + Self::TARGET_BYTES / 4;
            self.buffer.reserve_exact(capacity - self.buffer.len());
        }
        self.buffer.resize(HEADER_SPACE + position, 0);
        self.buffer.extend_from_slice(batches);
        // `finish` rejects a body whose positions do not fit.
        let (position, bytes, crc) = (position as u32, batches.len() as u32, crc32c::crc32c(batches));
        let chunk = Chunk { stream, from: offsets.start, to: offsets.end, position, bytes, crc };
        self.header.chunks.push(NamedChunk { topic: topic.to_owned(), partition, chunk });
    }

    /// The bytes of its batches.
    pub fn bytes(&self) -> usize {
        self.buffer.len().saturating_sub(HEADER_SPACE)
    }

    /// True without chunks. An object may have chunks without bytes.
    pub fn is_empty(&self) -> bool {
        self.header.chunks.is_empty()
    }

    /// Returns the whole object, and its entry in the index.
    pub fn finish(mut self, id: ObjectId) -> Result<(Bytes, IndexedObject), String> {
        if self.bytes() > BODY_BYTES_MAX {
            return Err(format!(
                "its {} bytes of batches exceed the limit of {BODY_BYTES_MAX}",
                self.bytes()
            ));
        }
        let (head, crc) = encode(&self.header)?;
        let space = self.buffer.len().min(HEADER_SPACE);
        let bytes = match space.checked_sub(head.len()) {
            Some(start) => {
                self.buffer[start..space].copy_from_slice(&head);
                Bytes::from(self.buffer).slice(start..)
            }
            None => [&head[..], &self.buffer[space..]].concat().into(),
        };
        let object = ObjectRef { run: id.run, number: id.number, bytes: bytes.len() as u64, crc };
        let chunks = self.header.chunks.iter().map(|it| it.chunk).collect();
        Ok((bytes, IndexedObject { object, body_at: head.len() as u32, chunks }))
    }
}

impl Chunk {
    /// Its place in the body.
    pub fn span(&self) -> Range<u64> {
        let start = u64::from(self.position);
        start..start + u64::from(self.bytes)
    }

    /// Compares the checksum with `bytes`.
    pub fn verify(&self, bytes: &[u8]) -> Result<(), String> {
        let (crc, Chunk { from, to, crc: stated, .. }) = (crc32c::crc32c(bytes), self);
        if crc == *stated {
            return Ok(());
        }
        Err(format!(
            "the chunk with offsets {from}..{to} has the checksum {crc:#010x} instead of {stated:#010x}"
        ))
    }

    /// Returns its bytes in `body` if they have the chunk's checksum, and are valid batches for its offsets.
    pub fn verified_batches<'a>(&self, body: &'a [u8]) -> Result<&'a [u8], String> {
        let Chunk { from, to, .. } = *self;
        let bytes = body.get(self.position as usize..).and_then(|rest| rest.get(..self.bytes as usize));
        let bytes =
            bytes.ok_or_else(|| format!("it ends before the end of the chunk with offsets {from}..{to}"))?;
        self.verify(bytes)?;
        let mut next = None;
        for batch in batches(bytes) {
            let header =
                batch.and_then(|it| it.verify_checksum().map(|()| it.header())).map_err(|error| {
                    format!("a batch at or after offset {} is invalid: {error}", next.unwrap_or(from))
                })?;
            let offsets = header.base_offset()..header.next_offset();
            let is_in_order = offsets.start >= next.unwrap_or(0) && !offsets.is_empty();
            if !is_in_order || offsets.end <= from || offsets.end > to {
                return Err(format!("the chunk with offsets {from}..{to} has a misplaced batch {offsets:?}"));
            }
            next = Some(offsets.end);
        }
        Ok(bytes)
    }
}
