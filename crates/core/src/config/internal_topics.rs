//! The settings that internal topics must have, because reads of other topics depend on their records.
//!
//! The controller rejects a change that conflicts with them. Brokers also override conflicting values, which can come from a broker
//! default, from CreateTopics or from Kafka.

use super::layers::{Layers, Props};
use super::property::ConfigError;
use super::remote_storage::metadata_topic_setting;
use super::values::Values;
use crate::types::Ms;

pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
pub const TRANSACTION_STATE: &str = "__transaction_state";
pub const SHARE_GROUP_STATE: &str = "__share_group_state";
pub const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";
pub const INTERNAL_TOPICS: [&str; 4] =
    [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE, REMOTE_LOG_METADATA];
/// The schema registry's topic. As with Confluent's registry, clients see it as an ordinary topic.
pub const SCHEMAS_TOPIC: &str = "_schemas";

#[derive(Clone, Copy)]
enum Required {
    False,
    Policy(&'static str),
    Exactly(i64),
    AtLeast(i64),
}

/// The topics, a key, and the value that it must have.
const REQUIREMENTS: &[(&[&str], &str, Required)] = &[
    // A coordinator loads only local segments.
    (&INTERNAL_TOPICS, "remote.storage.enable", Required::False),
    // A coordinator must be able to append.
    (&INTERNAL_TOPICS, "message.timestamp.before.max.ms", Required::AtLeast(60_000)),
    (&[CONSUMER_OFFSETS], "max.message.bytes", Required::AtLeast(1024)),
    (
        &[TRANSACTION_STATE, SHARE_GROUP_STATE, REMOTE_LOG_METADATA],
        "max.message.bytes",
        Required::AtLeast(65_536),
    ),
    // A forgotten transaction blocks `read_committed` consumers forever.
    (&[TRANSACTION_STATE], "cleanup.policy", Required::Policy("compact")),
    // The state is the sum of all records.
    (&[SHARE_GROUP_STATE, REMOTE_LOG_METADATA], "cleanup.policy", Required::Policy("delete")),
    (&[SHARE_GROUP_STATE, REMOTE_LOG_METADATA], "retention.bytes", Required::Exactly(-1)),
    (&[SHARE_GROUP_STATE, REMOTE_LOG_METADATA], "retention.ms", Required::Exactly(-1)),
    // Local segments are evicted on the strength of these records, so no power loss or election may undo them.
    (&[REMOTE_LOG_METADATA], "flush.messages", Required::Exactly(1)),
    (&[REMOTE_LOG_METADATA], "unclean.leader.election.enable", Required::False),
];

impl Required {
    fn is_met(self, values: &Values, key: &str) -> bool {
        match self {
            Required::False => !values.boolean(key),
            Required::Policy(policy) => values.list(key).iter().all(|it| it == policy),
            Required::Exactly(value) => values.long(key) == value,
            Required::AtLeast(min) => values.long(key) >= min,
        }
    }

    fn value(self) -> String {
        match self {
            Required::False => "false".to_owned(),
            Required::Policy(policy) => policy.to_owned(),
            Required::Exactly(value) | Required::AtLeast(value) => value.to_string(),
        }
    }

    fn reason(self, topic: &str) -> String {
        let bound = if matches!(self, Required::AtLeast(_)) { "at least " } else { "" };
        format!(
            "it must be {bound}{} for {topic}, because reads of other topics depend on that topic",
            self.value()
        )
    }
}

/// The requirements that `topic` would not meet with these values of its own.
fn unmet(layers: &Layers, topic: &str, own: &Props) -> Vec<(&'static str, Required)> {
    if !INTERNAL_TOPICS.contains(&topic) {
        return Vec::new();
    }
    let values = layers.topic_values(own);
    // The node's file can choose a retention for the remote log metadata, as in Kafka.
    let is_chosen = |key: &str| {
        (topic, key) == (REMOTE_LOG_METADATA, "retention.ms")
            && metadata_topic_setting::<Ms>(layers, key).ok().flatten() == Some(values.long(key))
    };
    let of_topic = REQUIREMENTS.iter().filter(|(topics, ..)| topics.contains(&topic));
    of_topic
        .map(|&(_, key, required)| (key, required))
        .filter(|(key, required)| !required.is_met(&values, key) && !is_chosen(key))
        .collect()
}

/// A topic's own values, with the overrides that its requirements need.
pub fn enforced(layers: &Layers, topic: &str, mut own: Props) -> Props {
    for (key, required) in unmet(layers, topic, &own) {
        own.insert(key.to_owned(), required.value());
    }
    own
}

/// Whether the boolean `key` is false for `topic`, whatever is set.
pub fn is_always_false(topic: &str, key: &str) -> bool {
    REQUIREMENTS.iter().any(|it| matches!(it.2, Required::False) && it.1 == key && it.0.contains(&topic))
}

/// A warning for each of the topic's own values that [`enforced`] overrides.
pub fn warnings(layers: &Layers, topic: &str, own: &Props) -> Vec<String> {
    let overridden = unmet(layers, topic, own).into_iter().filter(|(key, _)| own.contains_key(*key));
    overridden
        .map(|(key, required)| {
            format!("Topic configuration {key} has no effect: {}.", required.reason(topic))
        })
        .collect()
}

/// Rejects a new value that [`enforced`] would override.
pub fn validate_change(
    layers: &Layers,
    topic: &str,
    current: &Props,
    next: &Props,
) -> Result<(), ConfigError> {
    for (key, required) in unmet(layers, topic, next) {
        if let Some(value) = next.get(key).filter(|value| current.get(key) != Some(*value)) {
            return Err(ConfigError::Value {
                key: key.to_owned(),
                value: value.trim().to_owned(),
                why: required.reason(topic),
            });
        }
    }
    Ok(())
}
