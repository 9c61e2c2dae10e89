//! Authorizes the choice of a share group's dead-letter topic.
//!
//! Brokers create that topic and write to it as themselves, long after the request. Kafka relies only on the name prefix and on the topic's
//! opt-in, so ALTER_CONFIGS on any group there lets a client write to every dead-letter topic. Here the client needs the rights itself.

use super::current_layers;
use crate::api::RequestContext;
use crate::config::Props;
use crate::config::property::Value;
use crate::controller::command::{ApiError, ConfigChange, ConfigOp};
use crate::metadata::{ConfigResource, ResourceType};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";

/// A change that sends a group's dead letters to another topic, or adds the records to them, needs WRITE on the topic, and CREATE if the
/// topic does not exist. `replaces` is true if keys that are not named are reset.
pub(super) fn authorize(
    cx: &RequestContext,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replaces: bool,
) -> Result<(), ApiError> {
    if resource.kind != ResourceType::Group || !cx.has_authorizer() {
        return Ok(());
    }
    let (image, layers) = (cx.broker.image(), current_layers(cx));
    let current = image.configs().props(resource);
    let mut next = if replaces { Props::new() } else { Props::clone(&current) };
    for change in changes {
        match change.value.as_ref().filter(|_| change.op != ConfigOp::Delete) {
            Some(value) => next.insert(change.name.clone(), value.clone()),
            None => next.remove(&change.name),
        };
    }
    // The values are parsed as the share partitions parse them, so the name that is checked is the name that is used.
    let topic_of = |props: &Props| layers.group_value(props, TOPIC_NAME);
    let copies = |props: &Props| layers.group_value(props, COPY_RECORDS) == Value::Boolean(true);
    let writes_more = topic_of(&next) != topic_of(&current) || (copies(&next) && !copies(&current));
    let topic = match topic_of(&next) {
        Value::Text(topic) if writes_more && !topic.is_empty() => topic,
        _ => return Ok(()),
    };
    let require = |operation: Operation| {
        if cx.authorize(operation, Resource::Topic(&topic)) {
            return Ok(());
        }
        let message =
            format!("Topic authorization failed: {TOPIC_NAME} needs {} on that topic.", operation.name());
        Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, message))
    };
    require(Operation::Write)?;
    if image.topics().get(&topic).is_none() && !cx.is_allowed(Operation::Create, Resource::Cluster) {
        require(Operation::Create)?;
    }
    Ok(())
}
