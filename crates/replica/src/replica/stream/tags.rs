//! The tagged fields that make a follower's Fetch requests and their responses a stream.
//!
//! A node of an earlier release skips the request's field, and sends exactly one response. A later release may append to either field.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::types::{LeaderEpoch, Offset};

/// The top-level tag of both fields.
pub const STREAM_TAG: i32 = 10_001;

const IS_LAST: u8 = 1;
const IS_CATCHING_UP: u8 = 2;
const POSITION_BYTES: usize = 16;

/// Where a partition is read: the fields of a follower's fetch that decide whether the records continue its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPosition {
    pub offset: Offset,
    pub last_fetched_epoch: LeaderEpoch,
    pub leader_epoch: LeaderEpoch,
}

/// What a follower adds to a request. The request replaces its earlier one, which then gets no further response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamRequest {
    /// The number of responses that the follower has processed since its last request. The request's offsets reflect them.
    pub processed: u32,
    /// The most bytes that the follower wants in flight. One response may always be.
    pub window_bytes_max: u32,
    /// The follower wants exactly one more response, and sends nothing until it has that.
    pub is_last: bool,
    /// The replicas are outside the ISR, so their records yield to other traffic on the link.
    pub is_catching_up: bool,
}

/// What a leader adds to a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamResponse {
    /// It is the response to a request with [`StreamRequest::is_last`].
    pub is_last: bool,
    /// Where each partition of the response was read, in the same order.
    pub positions: Vec<FetchPosition>,
}

impl StreamRequest {
    pub(in crate::replica) fn encode(&self) -> Bytes {
        let mut field = BytesMut::with_capacity(9);
        field.put_u8((u8::from(self.is_last) * IS_LAST) | (u8::from(self.is_catching_up) * IS_CATCHING_UP));
        field.put_u32(self.processed);
        field.put_u32(self.window_bytes_max);
        field.freeze()
    }

    /// `None` if the field is absent or malformed.
    pub fn decode(tagged_fields: &BTreeMap<i32, Bytes>) -> Option<StreamRequest> {
        let mut field: &[u8] = tagged_fields.get(&STREAM_TAG)?;
        let flags = field.try_get_u8().ok()?;
        Some(StreamRequest {
            processed: field.try_get_u32().ok()?,
            window_bytes_max: field.try_get_u32().ok()?,
            is_last: flags & IS_LAST != 0,
            is_catching_up: flags & IS_CATCHING_UP != 0,
        })
    }
}

impl StreamResponse {
    /// The most partitions in one response. Their positions have to fit into the megabyte of tagged fields that a message may have.
    pub const PARTITIONS_MAX: usize = 50_000;

    pub fn encode(&self) -> Bytes {
        let mut field = BytesMut::with_capacity(5 + POSITION_BYTES * self.positions.len());
        field.put_u8(u8::from(self.is_last) * IS_LAST);
        field.put_u32(self.positions.len() as u32);
        for position in &self.positions {
            field.put_i64(position.offset);
            field.put_i32(position.last_fetched_epoch);
            field.put_i32(position.leader_epoch);
        }
        field.freeze()
    }

    /// `None` if the field is absent or malformed.
    pub(in crate::replica) fn decode(tagged_fields: &BTreeMap<i32, Bytes>) -> Option<StreamResponse> {
        let mut field: &[u8] = tagged_fields.get(&STREAM_TAG)?;
        let (flags, count) = (field.try_get_u8().ok()?, field.try_get_u32().ok()?);
        let positions = field.get(..POSITION_BYTES.checked_mul(count as usize)?)?;
        let positions = positions.as_chunks::<POSITION_BYTES>().0.iter().map(|it| it.as_slice());
        let positions = positions.map(|mut it| FetchPosition {
            offset: it.get_i64(),
            last_fetched_epoch: it.get_i32(),
            leader_epoch: it.get_i32(),
        });
        Some(StreamResponse { is_last: flags & IS_LAST != 0, positions: positions.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::guard::Limits;

    fn tagged(field: impl Into<Bytes>) -> BTreeMap<i32, Bytes> {
        BTreeMap::from([(STREAM_TAG, field.into())])
    }

    #[test]
    fn a_field_may_grow_but_not_be_truncated() {
        let request =
            StreamRequest { processed: 3, window_bytes_max: 9, is_last: false, is_catching_up: true };
        let position = FetchPosition { offset: 1 << 40, last_fetched_epoch: -1, leader_epoch: 7 };
        let response = StreamResponse { is_last: true, positions: vec![position; 2] };
        let extended = |field: Bytes| tagged([&field[..], b"later"].concat());
        assert_eq!(StreamRequest::decode(&extended(request.encode())), Some(request));
        assert_eq!(StreamResponse::decode(&extended(response.encode())), Some(response.clone()));
        for len in 0..request.encode().len() {
            assert_eq!(StreamRequest::decode(&tagged(request.encode().slice(..len))), None);
        }
        for len in 0..response.encode().len() {
            assert_eq!(StreamResponse::decode(&tagged(response.encode().slice(..len))), None);
        }
    }

    #[test]
    fn the_largest_response_passes_the_guard() {
        let position = FetchPosition { offset: 0, last_fetched_epoch: 0, leader_epoch: 0 };
        let response =
            StreamResponse { is_last: false, positions: vec![position; StreamResponse::PARTITIONS_MAX] };
        assert!(response.encode().len() < Limits::default().tagged_bytes);
    }
}
