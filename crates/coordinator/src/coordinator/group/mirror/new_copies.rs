//! Delays the first OffsetFetch on a new copy until its mirror has copied the source's offsets.
//!
//! A consumer that finds no offset applies `auto.offset.reset`, whose default skips the records that its group has yet to read.

use super::hold::MirrorHolds;
use crate::coordinator::group::command::{FetchedTopic, OffsetFetch};
use crate::coordinator::group::offsets;
use crate::coordinator::group::state::Hard;
use crate::metadata::MetadataImage;
use crate::schema::mirror::MirroredTopic;
use crate::types::{ErrorCode, Ms};

/// The longest wait, counted from the creation of the copy. A source that has failed must not stop the group for good.
const WAIT_MAX_MS: u64 = 60_000;

/// True if consumers may wait for the offsets on this copy.
pub fn is_new_copy(topic: &MirroredTopic, now: Ms) -> bool {
    topic.state.is_copying() && topic.restore.is_none() && now.abs_diff(topic.created_at) < WAIT_MAX_MS
}

pub(super) fn awaits_offsets(holds: &MirrorHolds, image: &MetadataImage, topic: &str, now: Ms) -> bool {
    image.mirrored_topic(image.topics().id_of(topic)).is_some_and(|it| {
        is_new_copy(&it, now) && holds.synced_until.get(&it.mirror).is_none_or(|at| *at < it.created_at)
    })
}

/// Serves the OffsetFetch of a client.
pub(in super::super) fn fetch(
    hard: &Hard,
    holds: &MirrorHolds,
    image: &MetadataImage,
    fetch: &OffsetFetch,
    now: Ms,
) -> Result<Vec<FetchedTopic>, ErrorCode> {
    let mut topics = offsets::fetch(hard, fetch)?;
    for topic in &mut topics {
        let mut missing = topic.partitions.iter_mut().filter(|it| it.offset < 0).peekable();
        if missing.peek().is_none() || !awaits_offsets(holds, image, &topic.name, now) {
            continue;
        }
        // A consumer that does not require stable offsets may not know UNSTABLE_OFFSET_COMMIT.
        if !fetch.require_stable {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        missing.for_each(|it| it.error = ErrorCode::UnstableOffsetCommit);
    }
    Ok(topics)
}
