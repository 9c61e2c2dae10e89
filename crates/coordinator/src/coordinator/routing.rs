//! Which partition of an internal topic a key belongs to.

use crate::config::internal_topics;
use crate::metadata::MetadataImage;
use crate::types::PartitionIndex;
pub use crate::types::partition_for;

/// The topic that group coordinators keep their state in.
pub const CONSUMER_OFFSETS: &str = internal_topics::CONSUMER_OFFSETS;
/// The topic that transaction coordinators keep their state in.
pub const TRANSACTION_STATE: &str = internal_topics::TRANSACTION_STATE;
/// The topic that share coordinators keep their state in.
pub const SHARE_GROUP_STATE: &str = internal_topics::SHARE_GROUP_STATE;

/// The partition of `topic`, one of those above, that keeps `key`: a group's id, a transactional id or the text form of a share
/// partition. `None` while the topic does not exist.
pub fn partition_of(image: &MetadataImage, topic: &str, key: &str) -> Option<PartitionIndex> {
    let partitions = i32::try_from(image.topics().get(topic)?.partitions.len()).unwrap_or(i32::MAX);
    (partitions > 0).then(|| partition_for(key, partitions))
}
