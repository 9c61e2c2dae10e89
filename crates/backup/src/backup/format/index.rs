//! Where the batches of a backup are stored.

use serde::{Deserialize, Serialize};

use super::StreamRanges;
use crate::types::{Ms, Offset, PartitionIndex};

/// One execution of `create`, which writes at most one point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RunId {
    pub began: Ms,
    /// Below 2^53, so that it is exact as a JSON number.
    pub random: u64,
}

/// A data object or an index page. The objects of a run are numbered in one sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectRef {
    pub run: RunId,
    pub number: u32,
    /// The size of the whole object.
    pub bytes: u64,
    /// The checksum of its header, which includes those of its chunks.
    pub crc: u32,
}

/// One history of a partition, without holes in its chunks. A partition gets a new stream when it is copied again from its start.
///
/// It is random, and below 2^53.
pub type StreamId = u64;

/// All batches that the source had for the offsets `from..to` of a stream. The first may begin below `from`, and there may be none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    pub stream: StreamId,
    pub from: Offset,
    pub to: Offset,
    /// Counted from the start of the object's body.
    pub position: u32,
    pub bytes: u32,
    pub crc: u32,
}

impl Chunk {
    /// True if it has offsets within the range of its stream.
    pub fn is_in(&self, ranges: &StreamRanges) -> bool {
        ranges.get(&self.stream).is_some_and(|it| self.from.max(it.start) < self.to.min(it.end))
    }
}

/// The header of a data object, which makes the object readable on its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHeader {
    pub chunks: Vec<NamedChunk>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedChunk {
    pub topic: String,
    pub partition: PartitionIndex,
    pub chunk: Chunk,
}

/// Data objects in the order in which they were written, so the chunks of each stream are in the order of their offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPage {
    pub objects: Vec<IndexedObject>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexedObject {
    pub object: ObjectRef,
    /// The position of the body in the object.
    pub body_at: u32,
    /// It omits chunks that were no longer needed when the page was written.
    pub chunks: Vec<Chunk>,
}

/// A manifest's reference to a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageRef {
    pub object: ObjectRef,
    pub chunk_count: u32,
}
