//! Marks the offsets that a mirror has copied, so that they are not taken for commits of local clients.
//!
//! In the log the mark is an empty tagged field of the offset record, which Kafka and older releases skip. It is compacted with its
//! offset, and the next commit replaces both. In memory it is an impossible expiry, because [`CommittedOffset`] and
//! [`OffsetCommitValue`] are public and cannot gain a field.

use crate::coordinator::group::state::CommittedOffset;
use crate::schema::groups::OffsetCommitValue;
use crate::types::{Ms, TopicId};

/// The [`CommittedOffset::expire_timestamp`] of a copied offset.
pub(in super::super) const COPIED: Option<Ms> = Some(Ms::MIN);
/// Tag 10001 as a varint, and the size 0.
const COPIED_FIELD: [u8; 3] = [0x91, 0x4e, 0];
/// Tag 0, its size and the topic id.
const TOPIC_ID_FIELD_BYTES: usize = 2 + size_of::<u128>();
const TAGGED_VERSION: i16 = 4;

pub(in super::super) fn is_copied(offset: &CommittedOffset) -> bool {
    offset.expire_timestamp == COPIED
}

/// The expiry that the client has asked for.
pub(in super::super) fn expiry(offset: &CommittedOffset) -> Option<Ms> {
    offset.expire_timestamp.filter(|_| !is_copied(offset))
}

/// Adds the mark to the offset value at the end of `out`.
pub(in super::super) fn append_mark(out: &mut Vec<u8>, topic: TopicId) {
    let fields = u8::from(!topic.is_nil());
    let count_at = out.len() - 1 - usize::from(fields) * TOPIC_ID_FIELD_BYTES;
    assert_eq!(out[count_at], fields, "the topic id is the only tagged field of an offset");
    out[count_at] += 1;
    out.extend_from_slice(&COPIED_FIELD);
}

/// `decoded` is the content of `value`. The size tells the mark from a topic id that ends with the same bytes.
pub(in super::super) fn has_mark(value: &[u8], decoded: &OffsetCommitValue) -> bool {
    value.ends_with(&COPIED_FIELD)
        && value.starts_with(&TAGGED_VERSION.to_be_bytes())
        && value.len() == size_of::<i16>() + decoded.encoded_size(TAGGED_VERSION) + COPIED_FIELD.len()
}
