//! Dynamic configuration: changed key by key, or replaced as a whole.

use std::collections::BTreeMap;

use crate::config::Props;
use crate::config::alter::{self, Op, Resource, TEXT_BYTES_MAX};
use crate::config::schema_validation::{SWITCHES, is_on};
use crate::metadata::supported::SCHEMA_VALIDATION;
use crate::metadata::versions::CORDONED_LOG_DIRS;
use crate::metadata::{ConfigResource, ResourceType};
use crate::schema::metadata::{ConfigRecord, MetadataRecord};
use crate::types::{ErrorCode, NodeId};

use super::super::command::{ApiError, ConfigChange, ConfigOp, Reply};
use super::topic_policy::{self, PolicyCheck};
use super::topics::invalid_name;
use super::{
    Decision, Facts, RECORDS_PER_COMMAND_MAX, check_size, deletion, elr, features, internal_topics, mirrors,
    pending, too_large,
};

pub(super) fn alter_incrementally(
    facts: &Facts<'_>,
    changes: &[(ConfigResource, Vec<ConfigChange>)],
    validate_only: bool,
) -> Result<Decision, ApiError> {
    finish(facts, changes, validate_only, |resource, changes| {
        let set = changes.iter().filter(|it| !matches!(it.op, ConfigOp::Delete));
        let named: Vec<_> = set.map(|it| it.name.as_str()).collect();
        mirrors::with_local_settings(facts.image, resource, &named, alter_one(facts, resource, changes)?)
    })
}

pub(super) fn replace(
    facts: &Facts<'_>,
    configs: &[(ConfigResource, Vec<(String, Option<String>)>)],
    validate_only: bool,
) -> Result<Decision, ApiError> {
    finish(facts, configs, validate_only, |resource, values| {
        // The request must repeat every value that stays, so only a changed one shows what the operator wants.
        mirrors::with_local_settings(facts.image, resource, &[], replace_one(facts, resource, values)?)
    })
}

fn finish<T>(
    facts: &Facts<'_>,
    wanted: &[(ConfigResource, T)],
    validate_only: bool,
    mut one: impl FnMut(&ConfigResource, &T) -> Result<Vec<MetadataRecord>, ApiError>,
) -> Result<Decision, ApiError> {
    // Each is checked with all that applies to it, which takes time also where no record comes of it.
    if wanted.len() > RECORDS_PER_COMMAND_MAX {
        return Err(too_large());
    }
    let mut records = Vec::new();
    let mut answers = Vec::with_capacity(wanted.len());
    let mut policy = PolicyCheck::of(facts);
    for (resource, what) in wanted {
        let answer = one(resource, what).and_then(|mut new_records| {
            policy.admit_settings(resource, &new_records)?;
            records.append(&mut new_records);
            Ok(())
        });
        answers.push((resource.clone(), answer));
    }
    check_size(&records)?;
    if validate_only {
        records.clear();
    }
    records.extend(elr::after_changes(facts, &records));
    records.extend(pending::after_changes(facts, &records));
    Ok(Decision { records, reply: Reply::AlterConfigs(answers) })
}

fn record(resource: &ConfigResource, name: &str, value: Option<&str>) -> MetadataRecord {
    ConfigRecord {
        resource_type: resource.kind.code(),
        resource_name: resource.name.to_string(),
        name: name.to_owned(),
        value: value.map(str::to_owned),
    }
    .into()
}

pub(super) fn alter_one(
    facts: &Facts<'_>,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Result<Vec<MetadataRecord>, ApiError> {
    let current = current(facts, resource);
    let mut ops = Vec::with_capacity(changes.len());
    for ConfigChange { name, op, value } in changes {
        let op = match (op, value) {
            (ConfigOp::Delete, _) => Op::Delete,
            (ConfigOp::Set, Some(value)) => Op::Set(value.clone()),
            (ConfigOp::Append, Some(value)) => Op::Append(value.clone()),
            (ConfigOp::Subtract, Some(value)) => Op::Subtract(value.clone()),
            (ConfigOp::Set | ConfigOp::Append | ConfigOp::Subtract, None) => {
                let message = format!("Null value not supported for : {name}");
                return Err(ApiError::new(ErrorCode::InvalidRequest, message));
            }
        };
        ops.push((name.clone(), op));
    }
    let layers = facts.layers();
    let after = alter::apply(&layers, kind_of(resource)?, &current, &ops)?;
    validate(facts, resource, &after)?;
    must_exist(facts, resource)?;
    let mut records = Vec::new();
    for (name, _) in &ops {
        let (before, now) = (current.get(name), after.get(name));
        // A broker reloads what a key points to (a key store) also when the value stays.
        if before != now || resource.kind == ResourceType::Broker {
            records.push(record(resource, name, now.map(String::as_str)));
        }
    }
    elr::check(facts, &records)?;
    Ok(records)
}

fn current(facts: &Facts<'_>, resource: &ConfigResource) -> Props {
    facts.image.configs().props(resource)
}

/// The resource as configuration knows it.
fn kind_of(resource: &ConfigResource) -> Result<Resource, ApiError> {
    Ok(match resource.kind {
        ResourceType::Topic => Resource::Topic,
        ResourceType::Broker if resource.name.is_empty() => Resource::AllBrokers,
        ResourceType::Broker => Resource::Broker,
        ResourceType::Group => Resource::Group,
        ResourceType::ClientMetrics => Resource::ClientMetrics,
        ResourceType::BrokerLogger => {
            return Err(ApiError::new(ErrorCode::InvalidRequest, "Unknown resource type BROKER_LOGGER"));
        }
        ResourceType::Unknown(code) => {
            return Err(ApiError::new(ErrorCode::InvalidRequest, format!("Unknown resource type {code}")));
        }
    })
}

fn replace_one(
    facts: &Facts<'_>,
    resource: &ConfigResource,
    values: &[(String, Option<String>)],
) -> Result<Vec<MetadataRecord>, ApiError> {
    let current = facts.image.configs().of(resource);
    let mut after = BTreeMap::new();
    let mut records = Vec::new();
    for (name, value) in values {
        let Some(value) = value else {
            let message = format!("Null value not supported for : {name}");
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        };
        if after.insert(name.clone(), value.clone()).is_some() {
            let message = format!("Error due to duplicate config keys: {name}");
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let same = current.get(name.as_str()).is_some_and(|now| **now == **value);
        if !same || resource.kind == ResourceType::Broker {
            records.push(record(resource, name, Some(value)));
        }
    }
    for name in current.keys().filter(|name| !after.contains_key(&***name)) {
        records.push(record(resource, name, None));
    }
    validate(facts, resource, &after)?;
    must_exist(facts, resource)?;
    elr::check(facts, &records)?;
    Ok(records)
}

/// Only what is there can be configured; groups and client metrics may come later than their configuration.
fn must_exist(facts: &Facts<'_>, resource: &ConfigResource) -> Result<(), ApiError> {
    match resource.kind {
        ResourceType::Topic if facts.image.topics().get(&resource.name).is_none() => Err(ApiError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("The topic '{}' does not exist.", resource.name),
        )),
        ResourceType::Broker if !resource.name.is_empty() && !is_node(facts, &resource.name) => {
            let message = format!("No node with id {} found.", resource.name);
            Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, message))
        }
        ResourceType::Topic
        | ResourceType::Broker
        | ResourceType::BrokerLogger
        | ResourceType::ClientMetrics
        | ResourceType::Group
        | ResourceType::Unknown(_) => Ok(()),
    }
}

/// True for the id of a broker or controller that is registered, or of a controller that the configuration names.
fn is_node(facts: &Facts<'_>, id: &str) -> bool {
    let (brokers, controllers) = (facts.image.brokers(), facts.image.controllers());
    id.parse::<NodeId>().is_ok_and(|id| {
        brokers.get(id).is_some()
            || controllers.get(id).is_some()
            || features::configured_voters(&facts.rules.layers).any(|voter| voter == id)
    })
}

/// Checks the name of a resource and all values that it would have.
pub(super) fn validate(facts: &Facts<'_>, resource: &ConfigResource, values: &Props) -> Result<(), ApiError> {
    let request = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let kind = kind_of(resource)?;
    match kind {
        Resource::Topic => {
            if resource.name.is_empty() {
                return request("Default topic resources are not allowed.");
            }
            if let Some(why) = invalid_name(&resource.name) {
                return Err(ApiError::new(ErrorCode::InvalidTopicException, why));
            }
        }
        Resource::Broker => match resource.name.parse::<i32>() {
            Err(_) => return request("Unable to parse broker name as a base 10 number."),
            Ok(..0) => return request("Invalid negative broker ID."),
            Ok(_) => {}
        },
        Resource::AllBrokers => {}
        Resource::Group if resource.name.is_empty() => {
            return request("Default group resources are not allowed.");
        }
        Resource::ClientMetrics if resource.name.is_empty() => {
            return request("Subscription name can't be empty");
        }
        Resource::Group | Resource::ClientMetrics => {}
    }
    let current = current(facts, resource);
    let is_too_long = |(key, value): (&String, &String)| {
        key.len().max(value.len()) > TEXT_BYTES_MAX && current.get(key) != Some(value)
    };
    if values.iter().any(is_too_long) {
        return Err(alter::too_long().into());
    }
    match kind {
        // Whether they go with its file the broker has said when it passed them on. This node has another one.
        Resource::Broker | Resource::AllBrokers => {
            alter::validate_broker_keys(kind, &current, values)?;
            check_cordons(facts, &current, values)?;
            check_jaas(&current, values)?;
        }
        Resource::Topic | Resource::Group | Resource::ClientMetrics => {
            alter::validate(&facts.layers(), kind, &current, values)?;
        }
    }
    internal_topics::check_settings(facts, resource, &current, values)?;
    if kind == Resource::Topic {
        check_schema_validation(facts, &current, values)?;
    }
    if kind == Resource::AllBrokers {
        topic_policy::check_setting(facts, &current, values)?;
    }
    super::racks::check_setting(facts, resource, &current, values)?;
    deletion::check_settings(facts, &current, values)
}

/// Rejects turning schema validation on while a broker would ignore the setting, and accept invalid records.
fn check_schema_validation(facts: &Facts<'_>, current: &Props, values: &Props) -> Result<(), ApiError> {
    if let Some(key) = SWITCHES.iter().find(|key| is_on(values, key) && !is_on(current, key))
        && let Some(broker) = facts
            .image
            .brokers()
            .iter()
            .find(|it| it.features.iter().all(|it| &*it.name != SCHEMA_VALIDATION))
    {
        let message = format!(
            "Cannot set {key}: broker {} runs an older release, or a build without the cargo feature schema-registry.",
            broker.id
        );
        return Err(ApiError::new(ErrorCode::InvalidConfig, message));
    }
    Ok(())
}

/// Rejects a changed `sasl.jaas.config` that is malformed or names an unknown login module, such as the JNDI one.
fn check_jaas(current: &Props, values: &Props) -> Result<(), ApiError> {
    for (key, value) in values.iter().filter(|(key, _)| key.ends_with("sasl.jaas.config")) {
        // A config provider's reference is resolved on the broker.
        if current.get(key) != Some(value) && !value.trim_start().starts_with("${") {
            let invalid =
                |why| ApiError::new(ErrorCode::InvalidRequest, format!("Invalid sasl.jaas.config: {why}"));
            crate::security::sasl::jaas::check_property(value).map_err(invalid)?;
        }
    }
    Ok(())
}

/// Refuses to cordon directories (KIP-1066) where no record can say so yet: topics would still be placed on a broker that is
/// to be emptied.
fn check_cordons(facts: &Facts<'_>, current: &Props, values: &Props) -> Result<(), ApiError> {
    let key = "cordoned.log.dirs";
    let is_set =
        values.get(key).is_some_and(|dirs| !dirs.trim().is_empty() && current.get(key) != Some(dirs));
    if !is_set || facts.image.features().metadata_version() >= CORDONED_LOG_DIRS {
        return Ok(());
    }
    let why = "configuration value cannot be set because it requires metadata.version >= 4.3-IV0";
    Err(ApiError::new(ErrorCode::InvalidConfig, format!("The {key} {why}")))
}

#[cfg(test)]
#[path = "schema_validation_test.rs"]
mod schema_validation_tests;
