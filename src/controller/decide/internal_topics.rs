//! Rejects the changes to internal topics that would make other topics unreadable.

use super::super::command::ApiError;
use super::Facts;
use crate::config::Props;
use crate::config::internal_topics::{self, INTERNAL_TOPICS, REMOTE_LOG_METADATA, TRANSACTION_STATE};
use crate::metadata::{ConfigResource, ResourceType};
use crate::types::ErrorCode;

/// A topic whose name collides with that of an internal topic would prevent its creation.
pub(super) fn check_name(name: &str) -> Result<(), ApiError> {
    let unified = name.replace('.', "_");
    if unified == name || !INTERNAL_TOPICS.contains(&unified.as_str()) {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidTopicException,
        format!("Topic '{name}' collides with the internal topic {unified}"),
    ))
}

/// A new topic is not checked: a broker creates it from its own file, which the controller does not have.
pub(super) fn check_settings(
    facts: &Facts<'_>,
    resource: &ConfigResource,
    current: &Props,
    values: &Props,
) -> Result<(), ApiError> {
    let name = &*resource.name;
    if resource.kind == ResourceType::Topic
        && INTERNAL_TOPICS.contains(&name)
        && facts.image.topics().get(name).is_some()
    {
        internal_topics::validate_change(&facts.layers(), name, current, values)?;
    }
    Ok(())
}

/// Without `__transaction_state`, open transactions never end. Deleting it is still a last resort, so the operator can allow it.
pub(super) fn is_protected_by_default(topic: &str) -> bool {
    topic == TRANSACTION_STATE
}

pub(super) fn check_deletion(facts: &Facts<'_>, topic: &str) -> Result<(), ApiError> {
    check_unused(facts, topic, ErrorCode::TopicDeletionDisabled, "delete")
}

/// The number of partitions decides in which one a segment's records are looked up.
pub(super) fn check_new_partitions(facts: &Facts<'_>, topic: &str) -> Result<(), ApiError> {
    check_unused(facts, topic, ErrorCode::InvalidPartitions, "add partitions to")
}

fn check_unused(facts: &Facts<'_>, topic: &str, code: ErrorCode, action: &str) -> Result<(), ApiError> {
    if topic == REMOTE_LOG_METADATA
        && let Some((tiered, ..)) = facts.image.tiered_topics().next()
    {
        let message = format!(
            "Cannot {action} {topic}: the remote records of tiered topics, such as '{tiered}', would be unreadable."
        );
        return Err(ApiError::new(code, message));
    }
    Ok(())
}
