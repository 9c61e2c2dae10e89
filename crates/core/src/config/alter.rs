//! Checks of AlterConfigs and IncrementalAlterConfigs, and what they make of a resource's settings.
//!
//! Pure: what is stored goes in, what is to be stored comes out. Errors carry Kafka's code ([`ConfigError::code`]); a
//! broker's settings are refused with INVALID_REQUEST whatever is wrong with them, as Kafka does (KAFKA-13609).
//!
//! A request may name hundreds of thousands of keys, and lists with as many members, and the only controller has it in
//! hand: nothing here may take time in proportion to their square.

use std::collections::BTreeSet;

use super::broker::security_check;
use super::layers::{Layers, Props};
use super::property::{ConfigError, Kind, Property, Update, Value, one_line, split_list};
use super::{broker, client_metrics, group, remote_storage, schema_validation, topic, topic_policy};
use crate::types::{CollectBTree, ErrorCode};

/// Bytes of a value, or of its key, at most: Kafka's records and older answers of DescribeConfigs have no room for more.
pub const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// What is said of a value, or a key, of more than [`TEXT_BYTES_MAX`] bytes.
pub fn too_long() -> ConfigError {
    ConfigError::Conflict(format!(
        "The configuration value cannot be added because it exceeds the maximum value size of {TEXT_BYTES_MAX} bytes."
    ))
}

/// A kind of resource that has settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    /// A topic.
    Topic,
    /// One broker.
    Broker,
    /// All brokers.
    AllBrokers,
    /// A group.
    Group,
    /// A client-metrics subscription.
    ClientMetrics,
}

/// What IncrementalAlterConfigs does with a key (KIP-339).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Gives it this value.
    Set(String),
    /// Takes its value away.
    Delete,
    /// Adds these members to its list.
    Append(String),
    /// Takes these members from its list.
    Subtract(String),
}

impl Resource {
    /// What the resource's key is; `None` if it has no such key.
    pub fn property(self, key: &str) -> Option<&'static Property> {
        match self {
            Resource::Topic => topic::property(key),
            Resource::Broker | Resource::AllBrokers => {
                broker::property(key).or_else(|| broker::split_listener_prefix(key).map(|(_, p)| p))
            }
            Resource::Group => group::property(key),
            Resource::ClientMetrics => client_metrics::property(key),
        }
    }
}

/// The settings that a resource has after `ops`, each key at most once. `current` is what it has now. Not yet
/// validated: that is [`validate`]'s part.
pub fn apply(
    layers: &Layers,
    resource: Resource,
    current: &Props,
    ops: &[(String, Op)],
) -> Result<Props, ConfigError> {
    let mut next = current.clone();
    let mut seen = BTreeSet::new();
    for (key, op) in ops {
        if !seen.insert(key) {
            return Err(ConfigError::Request("Error due to duplicate config keys".to_owned()));
        }
        let changed = match op {
            Op::Set(value) => Some(value.clone()),
            Op::Delete => None,
            Op::Append(members) | Op::Subtract(members) => {
                let append = matches!(op, Op::Append(_));
                let Some(property) = resource.property(key).filter(|p| p.kind == Kind::List) else {
                    let verb = if append { "APPEND" } else { "SUBTRACT" };
                    let why = format!("Can't {verb} to key {key} because its type is not LIST.");
                    return Err(ConfigError::Conflict(why));
                };
                if members.len() > TEXT_BYTES_MAX {
                    return Err(too_long());
                }
                let members = split_list(members);
                let mut list = match current.get(key) {
                    Some(text) => split_list(text),
                    None => inherited(layers, resource, property),
                };
                list.retain(|member| !member.is_empty());
                if append {
                    let mut known: BTreeSet<String> = list.iter().cloned().collect_btree();
                    list.extend(members.into_iter().filter(|member| known.insert(member.clone())));
                } else {
                    let gone: BTreeSet<String> = members.into_iter().collect_btree();
                    list.retain(|member| !gone.contains(member));
                }
                Some(list.join(","))
            }
        };
        match changed {
            Some(value) => next.insert(key.clone(), value),
            None => next.remove(key),
        };
    }
    Ok(next)
}

/// The list that a resource which sets none has.
fn inherited(layers: &Layers, resource: Resource, property: &'static Property) -> Vec<String> {
    let of_topic =
        || layers.topic_entries(&Props::new()).into_iter().find(|entry| entry.name == property.name);
    let text = match resource {
        Resource::Topic => of_topic().and_then(|entry| entry.value),
        // Not what a broker's file says: broker and controller each work this out, and have another file.
        Resource::Broker | Resource::AllBrokers | Resource::Group | Resource::ClientMetrics => {
            property.default_text().map(str::to_owned)
        }
    };
    split_list(&text.unwrap_or_default())
}

/// Checks the settings that a resource is to have. `current` is what it has now: what does not change is not refused
/// for being read-only, nor for being a key that topics had in an older Kafka.
pub fn validate(
    layers: &Layers,
    resource: Resource,
    current: &Props,
    next: &Props,
) -> Result<(), ConfigError> {
    match resource {
        Resource::Topic => {
            let mut asked = next.clone();
            // A topic that was taken over may name a custom subject name strategy.
            let is_checked =
                |key: &str| topic::property(key).is_some() && !schema_validation::STRATEGIES.contains(&key);
            asked.retain(|key, text| is_checked(key) || current.get(key) != Some(&*text));
            validate_topic(layers, &asked)?;
            remote_storage::validate_change(current, next)
        }
        Resource::Broker | Resource::AllBrokers => {
            validate_broker_keys(resource, current, next)?;
            // The values must go together with the rest of the node's, those that are set dynamically too.
            let combined = match resource {
                Resource::AllBrokers => layers.with_cluster(next.clone()),
                _ => layers.with_broker(next.clone()),
            };
            broker::view::BrokerConfig::new(&combined).map(|_| ()).map_err(broker_error)
        }
        Resource::Group => validate_group(layers, next),
        Resource::ClientMetrics => {
            for (key, text) in next {
                let unknown = || {
                    ConfigError::Request(format!("Unknown client metrics configuration: {}", one_line(key)))
                };
                let p = client_metrics::property(key).ok_or_else(unknown)?;
                client_metrics::check(p, &p.parse(text)?)?;
            }
            Ok(())
        }
    }
}

/// Checks the settings that a topic is to have, as CreateTopics and the alterations do.
pub fn validate_topic(layers: &Layers, own: &Props) -> Result<(), ConfigError> {
    for (key, text) in own {
        topic::property(key)
            .ok_or_else(|| ConfigError::Unknown { resource: "topic", key: key.clone() })?
            .parse(text)?;
    }
    let config = layers.topic(own);
    config.validate()?;
    if config.remote_storage_enable && !layers.boolean("remote.log.storage.system.enable") {
        return Err(ConfigError::Conflict(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
             storage."
                .to_owned(),
        ));
    }
    schema_validation::validate_context(own)?;
    remote_storage::validate_topic(layers, own)
}

/// Checks the settings that a broker is to have, or all brokers, each by itself: that is all that one can say who does not
/// have the broker's file.
pub fn validate_broker_keys(resource: Resource, current: &Props, next: &Props) -> Result<(), ConfigError> {
    check_broker_keys(resource, current, next).map_err(broker_error)
}

fn broker_error(error: ConfigError) -> ConfigError {
    match error.code() {
        ErrorCode::InvalidRequest => error,
        _ => ConfigError::Request(error.to_string()),
    }
}

fn check_broker_keys(resource: Resource, current: &Props, next: &Props) -> Result<(), ConfigError> {
    for (key, text) in next {
        if current.get(key) == Some(text) {
            continue;
        }
        if broker::DYNAMIC_ONLY.contains(&key.as_str()) {
            let why = match text.trim().parse::<i64>() {
                Ok(0..) => continue,
                Ok(_) => "Value must be at least 0".to_owned(),
                Err(_) => "Not a number of type LONG".to_owned(),
            };
            return Err(ConfigError::Value { key: key.clone(), value: one_line(text), why });
        }
        // The value would apply only while this broker happens to plan the moves, or to run the diagnosis.
        if resource == Resource::Broker && (key.starts_with("cluster.balance.") || key.starts_with("health."))
        {
            return Err(ConfigError::Request(format!("{key} can be set only for all brokers")));
        }
        if key.starts_with(topic_policy::PREFIX) {
            // A misspelt rule would be stored, and never enforced.
            if broker::property(key).is_none() {
                return Err(ConfigError::Unknown { resource: "topic policy", key: one_line(key) });
            }
            if resource == Resource::Broker {
                return Err(ConfigError::Request(format!("{key} can be set only for all brokers")));
            }
        }
        security_check::check_change(key, text)?;
        match broker::update_mode(key) {
            // A key that nobody knows is kept: a plug-in might ask for it.
            None => continue,
            Some(Update::ReadOnly) => return Err(ConfigError::ReadOnly(format!("[{key}]"))),
            Some(_) if broker::NOT_DYNAMIC_YET.contains(&key.as_str()) => {
                return Err(ConfigError::ReadOnly(format!("[{key}]")));
            }
            Some(Update::PerBroker) if key.starts_with("ssl.") => {
                return Err(ConfigError::Request(format!(
                    "These security configs can be dynamically updated only per-listener using the listener prefix: \
                     [{key}]"
                )));
            }
            Some(Update::PerBroker) if resource == Resource::AllBrokers => {
                return Err(ConfigError::Request(format!(
                    "Cannot update these configs at default cluster level, broker id must be specified: [{key}]"
                )));
            }
            Some(_) => {}
        }
        if let Some(property) = resource.property(key) {
            let value = property.parse(text)?;
            if let Value::Number(number) = value
                && let Some(why) = broker::unmet(property.name, number)
            {
                return Err(ConfigError::Conflict(format!("requirement failed: {why}")));
            }
            if property.name == "max.connections" && value == Value::Number(0) {
                let why = "no client could connect to revert it".to_owned();
                return Err(ConfigError::Value { key: key.clone(), value: one_line(text), why });
            }
        }
    }
    Ok(())
}

/// The tags by which copies of a streams group's state are spread.
const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";

fn validate_group(layers: &Layers, next: &Props) -> Result<(), ConfigError> {
    for (key, text) in next {
        let property = group::property(key)
            .ok_or_else(|| ConfigError::Unknown { resource: "group", key: key.clone() })?;
        let parsed = property.parse(text)?;
        let tags = split_list(text);
        if key == RACK_TAGS && tags.iter().collect_btree::<BTreeSet<_>>().len() < tags.len() {
            return Err(ConfigError::Conflict(format!("{key} must not contain duplicate tag keys.")));
        }
        let Value::Number(n) = parsed else { continue };
        let bounds = group::broker_bounds(key)
            .map(|bound| bound.and_then(|bound| Some((bound.name, layers.broker_number(bound)?))));
        let why = match bounds {
            [Some((name, min)), _] if n < min => {
                format!("{key} must be greater than or equal to {name}")
            }
            [_, Some((name, max))] if n > max => {
                format!("{key} must be less than or equal to {name}")
            }
            _ => continue,
        };
        return Err(ConfigError::Conflict(why));
    }
    // Who was just heard of must not be out of time before it is to speak again.
    for protocol in ["consumer", "share", "streams"] {
        let named = |key: &str| format!("{protocol}.{key}");
        let (session, heartbeat) = (named("session.timeout.ms"), named("heartbeat.interval.ms"));
        if group_number(layers, next, &session) <= group_number(layers, next, &heartbeat) {
            return Err(ConfigError::Conflict(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

/// What a group has for a number: its own value, or the broker's.
fn group_number(layers: &Layers, own: &Props, key: &str) -> Option<i64> {
    let own = own.get(key).and_then(|text| text.trim().parse().ok());
    own.or_else(|| layers.broker_number(broker::property(&format!("group.{key}"))?))
}

#[cfg(test)]
#[path = "alter_test.rs"]
mod tests;
