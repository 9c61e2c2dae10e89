//! An answer as bytes and parts of files.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use smallvec::SmallVec;

use super::RequestContext;
use super::large_requests::Share;
use crate::schema::responses;
use crate::storage::FileSlice;
use crate::wire::{error_codes, guard, versions};

const THROTTLE_FIELD: &str = "throttle_time_ms";

/// One piece of an answer.
pub enum Part {
    /// Bytes in memory.
    Bytes(Bytes),
    /// Part of a log's file, sent from there.
    File(FileSlice),
}

/// A whole answer, length and header included.
pub struct Response {
    parts: SmallVec<Part, 1>,
    is_last: bool,
    has_remote_records: bool,
}

impl Response {
    /// An answer in one piece of memory. `frame` begins with its length.
    pub fn from_bytes(frame: Bytes) -> Response {
        Response { parts: SmallVec::from([Part::Bytes(frame)]), ..Response::nothing() }
    }

    /// No answer at all: for who wants none, where that is known only after a wait.
    pub fn nothing() -> Response {
        Response { parts: SmallVec::new(), is_last: false, has_remote_records: false }
    }

    /// The same answer, after which the connection is closed.
    pub fn and_close(self) -> Response {
        Response { is_last: true, ..self }
    }

    /// The same answer, of whose request nothing but its own bytes is left in memory. They count until they are written.
    pub(super) fn counted(mut self, mut share: Share) -> Response {
        // What is encoded is in one piece.
        if let [Part::Bytes(bytes)] = &mut self.parts[..] {
            share.shrink_to(bytes.len());
            *bytes = Bytes::from_owner(Counted { bytes: std::mem::take(bytes), _share: share });
        }
        self
    }

    /// True if the connection is to be closed after it.
    pub fn is_last(&self) -> bool {
        self.is_last
    }

    /// True if it holds memory of the budget for remote reads until it is written.
    pub(crate) fn has_remote_records(&self) -> bool {
        self.has_remote_records
    }

    /// The pieces in order.
    pub fn into_parts(self) -> impl Iterator<Item = Part> {
        self.parts.into_iter()
    }

    /// Encodes `body` as the answer to the request of `cx`.
    ///
    /// A handler that fills a field which the version cannot carry is a bug; the client then learns that the broker
    /// failed by the end of its connection, which is what `None` asks for.
    pub fn encode<R: Encodable + HeaderVersion>(cx: &RequestContext, body: &R) -> Option<Response> {
        let mut frame = begin_frame(cx, R::header_version(cx.version), 128);
        let encoded = body.encode(&mut frame, cx.version);
        Response::finish_frame(cx, frame, encoded)
    }

    fn finish_frame(
        cx: &RequestContext,
        mut frame: BytesMut,
        encoded: anyhow::Result<()>,
    ) -> Option<Response> {
        if let Err(e) = encoded {
            tracing::error!(api = cx.api_key, version = cx.version, "Cannot encode a response: {e:#}");
            return None;
        }
        let length = (frame.len() - 4) as i32;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Some(Response::from_bytes(frame.freeze()))
    }
}

/// Access to top-level fields of an encoded response. It serves every API alike, also where the bytes come from the controller.
impl Response {
    /// The bytes on the wire, with the length prefix.
    pub(super) fn size(&self) -> u64 {
        let size = |part: &Part| match part {
            Part::Bytes(bytes) => bytes.len() as u64,
            Part::File(slice) => u64::from(slice.len),
        };
        self.parts.iter().map(size).sum()
    }

    /// True for [`Response::nothing`].
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(super) fn error_code(&self, api_key: i16, version: i16) -> Option<i16> {
        self.field(api_key, version, "error_code").map(|(_, value)| i16::from_be_bytes(value))
    }

    /// Calls `visit` with the error codes of the response and of its topics, partitions and other items.
    pub(crate) fn for_each_error_code(&self, api_key: i16, version: i16, mut visit: impl FnMut(i16)) {
        if let Some((_, body)) = self.body(api_key, version) {
            error_codes::for_each(api_key, version, body, &mut visit);
        }
    }

    /// Zero if this version has no such field.
    pub(super) fn throttle_time(&self, api_key: i16, version: i16) -> Duration {
        let millis = self.field(api_key, version, THROTTLE_FIELD).map_or(0, |(_, it)| i32::from_be_bytes(it));
        Duration::from_millis(millis.max(0) as u64)
    }

    /// Sets `throttle_time_ms` if this version has the field. The bytes may be shared, so they are split around it, not copied.
    pub(super) fn set_throttle_time(&mut self, api_key: i16, version: i16, time: Duration) {
        let Some((at, _)) = self.field::<4>(api_key, version, THROTTLE_FIELD) else { return };
        let Some(Part::Bytes(head)) = self.parts.first_mut() else { return };
        let tail = head.split_off(at).slice(4..);
        let millis = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let pieces = [Bytes::copy_from_slice(&millis.to_be_bytes()), tail];
        self.parts.splice(1..1, pieces.into_iter().filter(|piece| !piece.is_empty()).map(Part::Bytes));
    }

    /// The position and the bytes of a field. Only the first part is searched: no such field follows records.
    fn field<const N: usize>(&self, api_key: i16, version: i16, name: &str) -> Option<(usize, [u8; N])> {
        let (start, body) = self.body(api_key, version)?;
        let at = guard::field_offset(responses::layout(api_key)?, version, body, name)?;
        Some((start + at, *body.get(at..)?.first_chunk()?))
    }

    /// The position and the bytes of the first part after the header.
    fn body(&self, api_key: i16, version: i16) -> Option<(usize, &[u8])> {
        let Some(Part::Bytes(frame)) = self.parts.first() else { return None };
        // The length, the correlation id and, in a flexible header, the count of its tagged fields, which is always 0.
        let start = 8 + usize::from(versions::known(api_key)?.response_header_version(version) >= 1);
        Some((start, frame.get(start..)?))
    }
}

/// What is finished of an answer that is written by hand: pieces of memory with parts of files between them.
#[derive(Default)]
pub(super) struct Written {
    parts: SmallVec<Part, 1>,
    bytes: u64,
    has_remote_records: bool,
}

impl Written {
    /// Ends the piece of memory that is being written in `buffer`, and puts part of a file behind it.
    pub(super) fn push_file(&mut self, buffer: &mut BytesMut, slice: FileSlice) {
        self.push_memory(buffer);
        self.bytes += u64::from(slice.len);
        let remote = slice.file.in_memory();
        self.has_remote_records |= remote.is_some();
        self.parts.push(match remote {
            Some(bytes) => Part::Bytes(bytes.slice(slice.position as usize..).slice(..slice.len as usize)),
            None => Part::File(slice),
        });
    }

    fn push_memory(&mut self, buffer: &mut BytesMut) {
        let piece = buffer.split().freeze();
        self.bytes += piece.len() as u64;
        self.parts.push(Part::Bytes(piece));
    }

    /// The whole answer; `buffer` has what comes last. The first piece has room for the length, see [`begin_frame`].
    pub(super) fn finish(mut self, mut buffer: BytesMut) -> Response {
        if !buffer.is_empty() {
            self.push_memory(&mut buffer);
        }
        let length = (self.bytes - 4) as i32;
        if let Some(Part::Bytes(first)) = self.parts.first_mut() {
            // The piece is not shared with anybody yet, so this takes it back without a copy.
            let mut piece = BytesMut::from(std::mem::take(first));
            piece[..4].copy_from_slice(&length.to_be_bytes());
            *first = piece.freeze();
        }
        Response { parts: self.parts, is_last: false, has_remote_records: self.has_remote_records }
    }
}

/// Bytes that count among those of large requests for as long as anybody has a part of them.
struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A buffer with room for the length and with the response header in it; the length is still to be filled in.
pub(super) fn begin_frame(cx: &RequestContext, header_version: i16, room: usize) -> BytesMut {
    let mut frame = BytesMut::with_capacity(9 + room);
    frame.put_i32(0);
    frame.put_i32(cx.correlation_id);
    if header_version >= 1 {
        // No tagged fields.
        frame.put_u8(0);
    }
    frame
}
