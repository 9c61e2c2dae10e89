//! Marks the offsets that a mirror has copied, so that they are not taken for commits of local clients.
//!
//! In the log the mark is an empty tagged field of the offset record, which Kafka and older releases skip. It is compacted with its
//! offset, and the next commit replaces both. In memory it is an impossible expiry, because [`CommittedOffset`] and
//! [`OffsetCommitValue`] are public and cannot gain a field.

use crate::coordinator::group::state::CommittedOffset;
use crate::schema::groups::OffsetCommitValue;
use crate::types::Ms;

/// The [`CommittedOffset::expire_timestamp`] of a copied offset.
pub(super) const COPIED: Option<Ms> = Some(Ms::MIN);
/// The same for an offset that was copied back from the source's copy of a local topic.
pub(super) const COPIED_BACK: Option<Ms> = Some(Ms::MIN + 1);
/// Each mark and its field: tag 10001 or 10011 as a varint, and the size 0.
const MARKS: [(Option<Ms>, [u8; 3]); 2] = [(COPIED, [0x91, 0x4e, 0]), (COPIED_BACK, [0x9b, 0x4e, 0])];
/// Tag 0, its size and the topic id.
const TOPIC_ID_FIELD_BYTES: usize = 2 + size_of::<u128>();
const TAGGED_VERSION: i16 = 4;

/// True if a mirror has written the offset, in either direction.
pub(super) fn is_copied(offset: &CommittedOffset) -> bool {
    offset.expire_timestamp == COPIED || is_copied_back(offset)
}

pub(super) fn is_copied_back(offset: &CommittedOffset) -> bool {
    offset.expire_timestamp == COPIED_BACK
}

/// The expiry that the client has asked for.
pub(in super::super) fn expiry(offset: &CommittedOffset) -> Option<Ms> {
    offset.expire_timestamp.filter(|_| !is_copied(offset))
}

/// Adds the mark of `offset`, if it has one, to its value at the end of `out`.
pub(in super::super) fn append_mark(out: &mut Vec<u8>, offset: &CommittedOffset) {
    let Some((_, field)) = MARKS.iter().find(|it| it.0 == offset.expire_timestamp) else { return };
    let fields = u8::from(!offset.topic_id.is_nil());
    let count_at = out.len() - 1 - usize::from(fields) * TOPIC_ID_FIELD_BYTES;
    assert_eq!(out[count_at], fields, "the topic id is the only tagged field of an offset");
    out[count_at] += 1;
    out.extend_from_slice(field);
}

/// `decoded` is the content of `value`. The size tells the mark from a topic id that ends with the same bytes.
pub(in super::super) fn mark(value: &[u8], decoded: &OffsetCommitValue) -> Option<Ms> {
    let (mark, field) = MARKS.iter().find(|it| value.ends_with(&it.1))?;
    let size = size_of::<i16>() + decoded.encoded_size(TAGGED_VERSION) + field.len();
    mark.filter(|_| value.starts_with(&TAGGED_VERSION.to_be_bytes()) && value.len() == size)
}
