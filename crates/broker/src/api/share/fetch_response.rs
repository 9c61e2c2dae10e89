//! The answer to a share fetch, written by hand as that of a fetch is: records stay in their files.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};

use super::{asked_wrong_broker, error_text, leader_of};
use crate::api::response::{Written, begin_frame};
use crate::api::{RequestContext, Response};
use crate::metadata::Endpoint;
use crate::schema::codec::put_varint;
use crate::share_partition::session::TopicIdPartition;
use crate::share_partition::state::Acquired;
use crate::storage::FileSlice;
use crate::types::{ErrorCode, NodeId};

/// An estimate of the bytes around one partition's records.
const PARTITION_BYTES: usize = 96;

/// What is said once.
pub(super) struct TopAnswer {
    pub(super) error: ErrorCode,
    /// How long the member holds what it gets, in milliseconds.
    pub(super) lock_ms: i32,
}

/// What is said of one partition.
pub(super) struct PartitionAnswer {
    pub(super) at: TopicIdPartition,
    pub(super) error: ErrorCode,
    pub(super) acknowledge_error: ErrorCode,
    pub(super) acquired: Vec<Acquired>,
    pub(super) records: Option<FileSlice>,
}

impl PartitionAnswer {
    /// Nothing.
    pub(super) fn of(at: TopicIdPartition) -> PartitionAnswer {
        let (error, acknowledge_error) = (ErrorCode::None, ErrorCode::None);
        PartitionAnswer { at, error, acknowledge_error, acquired: Vec::new(), records: None }
    }

    /// An error.
    pub(super) fn failed(at: TopicIdPartition, error: ErrorCode) -> PartitionAnswer {
        PartitionAnswer { error, ..PartitionAnswer::of(at) }
    }
}

/// Writes the whole answer; `answers` are in order.
pub(super) fn encode(cx: &RequestContext, top: &TopAnswer, answers: Vec<PartitionAnswer>) -> Response {
    if cx.connection.stats.is_some() {
        answers.iter().for_each(|answer| count_bytes_out(cx, answer));
    }
    let room = 64 + answers.len() * PARTITION_BYTES;
    let mut writer = Writer {
        cx,
        buffer: begin_frame(cx, 1, room),
        written: Written::default(),
        leaders: BTreeMap::new(),
    };
    writer.message(top, answers);
    writer.written.finish(writer.buffer)
}

fn count_bytes_out(
    cx: &RequestContext,
    PartitionAnswer { at: (topic, index), records, .. }: &PartitionAnswer,
) {
    if let Some(records) = records
        && let Some(Ok(partition)) =
            cx.broker.replicas.topic_by_id(*topic).map(|topic| topic.partition(*index))
    {
        partition.count_bytes_out(records.len.into());
    }
}

struct Writer<'a> {
    cx: &'a RequestContext,
    buffer: BytesMut,
    written: Written,
    /// Where leaders can be reached that the answer names.
    leaders: BTreeMap<NodeId, Endpoint>,
}

impl Writer<'_> {
    fn message(&mut self, top: &TopAnswer, answers: Vec<PartitionAnswer>) {
        self.buffer.put_i32(0); // throttle time
        self.error(top.error);
        self.buffer.put_i32(top.lock_ms);
        let topics = answers.chunk_by(|a, b| a.at.0 == b.at.0).count();
        self.length(topics);
        let mut answers = answers.into_iter().peekable();
        while let Some(first) = answers.next() {
            let topic = first.at.0;
            let mut of_topic = vec![first];
            while let Some(next) = answers.next_if(|next| next.at.0 == topic) {
                of_topic.push(next);
            }
            self.buffer.put_slice(topic.0.as_bytes());
            self.length(of_topic.len());
            of_topic.into_iter().for_each(|answer| self.partition(answer));
            self.no_tags();
        }
        let leaders = std::mem::take(&mut self.leaders);
        self.length(leaders.len());
        for (id, endpoint) in leaders {
            self.buffer.put_i32(id);
            self.text(&endpoint.host);
            self.buffer.put_i32(i32::from(endpoint.port));
            self.buffer.put_u8(0); // no rack
            self.no_tags();
        }
        self.no_tags();
    }

    fn partition(&mut self, answer: PartitionAnswer) {
        self.buffer.put_i32(answer.at.1);
        self.error(answer.error);
        self.error(answer.acknowledge_error);
        let (mut leader, mut epoch) = (0, 0);
        if asked_wrong_broker(answer.error) || asked_wrong_broker(answer.acknowledge_error) {
            (leader, epoch) = (-1, -1);
            if let Some((id, of, endpoint)) = leader_of(self.cx, answer.at.0, answer.at.1) {
                (leader, epoch) = (id, of);
                self.leaders.extend(endpoint.map(|endpoint| (id, endpoint)));
            }
        }
        self.buffer.put_i32(leader);
        self.buffer.put_i32(epoch);
        self.no_tags();
        let len = answer.records.as_ref().map_or(0, |slice| slice.len);
        self.length(len as usize);
        if let Some(slice) = answer.records
            && len > 0
        {
            self.written.push_file(&mut self.buffer, slice);
        }
        self.length(answer.acquired.len());
        for range in answer.acquired {
            self.buffer.put_i64(range.first);
            self.buffer.put_i64(range.last);
            self.buffer.put_i16(range.count);
            self.no_tags();
        }
        self.no_tags();
    }

    /// A code and its name.
    fn error(&mut self, error: ErrorCode) {
        self.buffer.put_i16(error.code());
        match error {
            ErrorCode::None => self.buffer.put_u8(0),
            error => self.text(error_text(error)),
        }
    }

    fn text(&mut self, text: &str) {
        self.length(text.len());
        self.buffer.put_slice(text.as_bytes());
    }

    fn no_tags(&mut self) {
        self.buffer.put_u8(0);
    }

    /// A compact length: one more than it is, as an unsigned varint.
    fn length(&mut self, len: usize) {
        put_varint(&mut self.buffer, len as u32 + 1);
    }
}
