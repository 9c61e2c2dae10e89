//! The answer to a fetch, written by hand: records stay in their files.
//!
//! kafka-protocol would copy every record into one buffer. Here the fields around them are encoded into small pieces of
//! memory, and the records between them are parts of log files that the server sends from where they lie. Small slices that are in
//! memory are copied instead, so that a response with many of them takes one buffer and one write.

use bytes::{BufMut, Bytes, BytesMut};

use crate::api::response::{Written, begin_frame};
use crate::api::{RequestContext, Response};
use crate::replica::{PartitionRead, STREAM_TAG, StreamResponse};
use crate::schema::codec::put_varint;
use crate::storage::FileSlice;
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicId};

/// From this version on clients know that a log directory can fail (KIP-112).
const STORAGE_ERROR_FROM: i16 = 6;
/// From this version on the message has compact lengths and tagged fields.
const FLEXIBLE_FROM: i16 = 12;
/// From this version on topics are named by id.
const TOPIC_ID_FROM: i16 = 13;
/// From this version on the answer may tell where leaders can be reached (KIP-951).
const NODE_ENDPOINTS_FROM: i16 = 16;
/// An estimate of the bytes around one partition's records.
const PARTITION_BYTES: usize = 64;
/// The largest slice of records that is copied into the response.
const INLINE_SLICE_BYTES_MAX: usize = 8 << 10;
/// The most bytes of records that one response copies. A client that does not read its response holds this memory.
const INLINE_BYTES_MAX: usize = 128 << 10;

/// One topic's part of the answer.
pub(super) struct TopicAnswer<'a> {
    pub(super) topic: &'a str,
    pub(super) topic_id: TopicId,
    pub(super) partitions: Vec<(PartitionIndex, PartitionRead)>,
}

/// Where a node can be reached.
pub(super) struct NodeEndpoint {
    pub(super) id: NodeId,
    pub(super) host: Bytes,
    pub(super) port: i32,
    pub(super) rack: Option<Bytes>,
}

/// The tagged fields of a response.
#[derive(Default)]
pub(super) struct Trailer {
    pub(super) endpoints: Vec<NodeEndpoint>,
    pub(super) stream: Option<StreamResponse>,
}

/// Writes the answer of a whole fetch.
pub(super) fn encode(
    cx: &RequestContext,
    error: ErrorCode,
    session_id: i32,
    topics: Vec<TopicAnswer<'_>>,
    trailer: &Trailer,
) -> Response {
    let partitions: usize = topics.iter().map(|t| t.partitions.len()).sum();
    let lengths = topics.iter().flat_map(|t| &t.partitions).map(|(_, read)| read.records_len() as usize);
    let is_short_of_memory = cx.connection.response_memory.get().is_some_and(|memory| memory.is_full());
    let inline_bytes_max = if is_short_of_memory { INLINE_SLICE_BYTES_MAX } else { INLINE_BYTES_MAX };
    let inline_budget =
        lengths.filter(|&len| len <= INLINE_SLICE_BYTES_MAX).sum::<usize>().min(inline_bytes_max);
    let header_version = i16::from(cx.version >= FLEXIBLE_FROM);
    let mut writer = Writer {
        version: cx.version,
        buffer: begin_frame(cx, header_version, 48 + partitions * PARTITION_BYTES + inline_budget),
        inline_budget,
        written: Written::default(),
    };
    writer.message(error, session_id, topics, trailer);
    writer.written.finish(writer.buffer)
}

/// What older clients do not know would not make them look for the next leader.
fn known_in(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_FROM => ErrorCode::NotLeaderOrFollower,
        other => other,
    }
}

struct Writer {
    version: i16,
    buffer: BytesMut,
    written: Written,
    /// How many more bytes of records may be copied into `buffer`.
    inline_budget: usize,
}

impl Writer {
    fn message(
        &mut self,
        error: ErrorCode,
        session_id: i32,
        topics: Vec<TopicAnswer<'_>>,
        trailer: &Trailer,
    ) {
        self.buffer.put_i32(0); // throttle time
        if self.version >= 7 {
            self.buffer.put_i16(error.code());
            self.buffer.put_i32(session_id);
        }
        self.array(topics.len());
        for topic in topics {
            if self.version >= TOPIC_ID_FROM {
                self.buffer.put_slice(topic.topic_id.0.as_bytes());
            } else {
                self.string(topic.topic.as_bytes());
            }
            self.array(topic.partitions.len());
            for (index, read) in topic.partitions {
                self.partition(index, read);
            }
            self.no_tags();
        }
        self.trailer(trailer);
    }

    fn partition(&mut self, index: PartitionIndex, read: PartitionRead) {
        self.buffer.put_i32(index);
        self.buffer.put_i16(known_in(self.version, read.error).code());
        self.buffer.put_i64(read.high_watermark);
        self.buffer.put_i64(read.last_stable_offset);
        if self.version >= 5 {
            self.buffer.put_i64(read.log_start_offset);
        }
        match &read.aborted {
            None => self.null_array(),
            Some(aborted) => {
                self.array(aborted.len());
                for &(producer_id, first_offset) in aborted {
                    self.buffer.put_i64(producer_id);
                    self.buffer.put_i64(first_offset);
                    self.no_tags();
                }
            }
        }
        if self.version >= 11 {
            self.buffer.put_i32(read.preferred_replica.unwrap_or(-1));
        }
        self.records(&read);
        if self.version >= FLEXIBLE_FROM {
            self.partition_tags(&read);
        }
    }

    /// The length of the records in the buffer, then the records: copied, or as a part of their own.
    fn records(&mut self, read: &PartitionRead) {
        let len = read.records.as_ref().map_or(0, |slice| slice.len);
        if self.version >= FLEXIBLE_FROM {
            put_varint(&mut self.buffer, len + 1);
        } else {
            self.buffer.put_i32(len as i32);
        }
        if let Some(slice) = &read.records
            && len > 0
            && !self.try_inline(slice)
        {
            self.written.push_file(&mut self.buffer, slice.clone());
        }
    }

    /// Copies a small slice into the buffer, unless that would wait for the disk.
    fn try_inline(&mut self, slice: &FileSlice) -> bool {
        let (start, len) = (self.buffer.len(), slice.len as usize);
        if len > self.inline_budget.min(INLINE_SLICE_BYTES_MAX) {
            return false;
        }
        self.inline_budget -= len;
        self.buffer.resize(start + len, 0);
        let is_copied = slice.file.read_resident(slice.position, &mut self.buffer[start..]);
        if !is_copied {
            self.buffer.truncate(start);
        }
        is_copied
    }

    fn partition_tags(&mut self, read: &PartitionRead) {
        // As in Kafka, the leader is named only in versions that can carry its endpoint. kafka-python 3.0.12 never fetches from a
        // broker again once it has tried to do so without knowing the address.
        let current_leader = read.current_leader.filter(|_| self.version >= NODE_ENDPOINTS_FROM);
        let tags = u32::from(read.diverging_epoch.is_some()) + u32::from(current_leader.is_some());
        put_varint(&mut self.buffer, tags);
        // Both structures are a node or epoch, an offset or epoch, and no tags of their own.
        if let Some((epoch, end_offset)) = read.diverging_epoch {
            put_varint(&mut self.buffer, 0);
            put_varint(&mut self.buffer, 4 + 8 + 1);
            self.buffer.put_i32(epoch);
            self.buffer.put_i64(end_offset);
            self.no_tags();
        }
        if let Some((leader, epoch)) = current_leader {
            put_varint(&mut self.buffer, 1);
            put_varint(&mut self.buffer, 4 + 4 + 1);
            self.buffer.put_i32(leader);
            self.buffer.put_i32(epoch);
            self.no_tags();
        }
    }

    fn trailer(&mut self, Trailer { endpoints, stream }: &Trailer) {
        if self.version < FLEXIBLE_FROM {
            return;
        }
        let has_endpoints = self.version >= NODE_ENDPOINTS_FROM && !endpoints.is_empty();
        put_varint(&mut self.buffer, u32::from(has_endpoints) + u32::from(stream.is_some()));
        if has_endpoints {
            self.endpoints(endpoints);
        }
        if let Some(stream) = stream {
            self.tagged_field(STREAM_TAG.unsigned_abs(), &stream.encode());
        }
    }

    fn tagged_field(&mut self, tag: u32, field: &[u8]) {
        put_varint(&mut self.buffer, tag);
        put_varint(&mut self.buffer, field.len() as u32);
        self.buffer.put_slice(field);
    }

    fn endpoints(&mut self, endpoints: &[NodeEndpoint]) {
        let message = std::mem::take(&mut self.buffer);
        self.array(endpoints.len());
        for node in endpoints {
            self.buffer.put_i32(node.id);
            self.string(&node.host);
            self.buffer.put_i32(node.port);
            match &node.rack {
                None => put_varint(&mut self.buffer, 0),
                Some(rack) => self.string(rack),
            }
            self.no_tags();
        }
        let field = std::mem::replace(&mut self.buffer, message);
        self.tagged_field(0, &field);
    }

    fn array(&mut self, len: usize) {
        if self.version >= FLEXIBLE_FROM {
            put_varint(&mut self.buffer, len as u32 + 1);
        } else {
            self.buffer.put_i32(len as i32);
        }
    }

    fn null_array(&mut self) {
        if self.version >= FLEXIBLE_FROM {
            put_varint(&mut self.buffer, 0);
        } else {
            self.buffer.put_i32(-1);
        }
    }

    fn string(&mut self, text: &[u8]) {
        if self.version >= FLEXIBLE_FROM {
            put_varint(&mut self.buffer, text.len() as u32 + 1);
        } else {
            self.buffer.put_i16(text.len() as i16);
        }
        self.buffer.put_slice(text);
    }

    fn no_tags(&mut self) {
        if self.version >= FLEXIBLE_FROM {
            self.buffer.put_u8(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_know_no_failed_directories_are_sent_to_the_next_leader() {
        let told = |version: i16, error: ErrorCode| {
            let mut writer =
                Writer { version, buffer: BytesMut::new(), written: Written::default(), inline_budget: 0 };
            writer.partition(0, PartitionRead::failed(error));
            i16::from_be_bytes([writer.buffer[4], writer.buffer[5]])
        };
        let (failed, not_leader) = (ErrorCode::KafkaStorageError, ErrorCode::NotLeaderOrFollower);
        assert_eq!((told(5, failed), told(6, failed)), (not_leader.code(), failed.code()));
        let other = ErrorCode::OffsetOutOfRange;
        assert_eq!(told(4, other), other.code());
    }
}
