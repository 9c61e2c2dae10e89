//! Topics that Kafka keeps for itself.

use crate::coordinator::routing::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::tiered::METADATA_TOPIC;

/// True for a topic that clients should not write to by themselves.
pub fn is_internal(topic: &str) -> bool {
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, METADATA_TOPIC].contains(&topic)
}
