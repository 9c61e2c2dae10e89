//! Topics that Kafka keeps for itself.

use crate::config::internal_topics::INTERNAL_TOPICS;

/// True for a topic that clients should not write to by themselves.
pub fn is_internal(topic: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic)
}
