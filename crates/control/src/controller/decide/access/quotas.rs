//! Sets and removes client quotas (KIP-546, KIP-599, KIP-612).

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use super::{AccessDecision, AccessFacts, check_item_count, check_length, excerpt, invalid_request};
use crate::controller::command::ApiError;
use crate::metadata::quotas::QuotaEntity;
use crate::schema::metadata::{ClientQuotaRecord, EntityData, MetadataRecord};

pub const USER: &str = "user";
pub const CLIENT_ID: &str = "client-id";
pub const IP: &str = "ip";

/// The changes to one entity.
pub struct QuotaAlteration {
    /// Sorted by entity type.
    pub entity: QuotaEntity,
    /// A value of `None` removes the quota.
    pub ops: Vec<(String, Option<f64>)>,
}

/// One result for each distinct entity.
pub type QuotaResults = BTreeMap<QuotaEntity, Result<(), ApiError>>;

/// An entity is changed completely or not at all.
pub fn alter(
    facts: &AccessFacts<'_>,
    alterations: &[QuotaAlteration],
    validate_only: bool,
) -> Result<AccessDecision<QuotaResults>, ApiError> {
    check_item_count(alterations.iter().map(|alteration| alteration.ops.len().max(1)).sum())?;
    let mut outcomes = BTreeMap::new();
    for alteration in alterations {
        let outcome = if outcomes.contains_key(&alteration.entity) {
            Err(invalid_request(format!("Ignoring duplicate entity {}", describe(&alteration.entity))))
        } else {
            alter_entity(facts, alteration)
        };
        outcomes.insert(&alteration.entity, outcome);
    }
    let (mut records, mut results) = (Vec::new(), QuotaResults::new());
    for (entity, outcome) in outcomes {
        results.insert(entity.clone(), outcome.map(|changes| records.extend(changes)));
    }
    let mut decision = AccessDecision::new(records, results)?;
    if validate_only {
        decision.records.clear();
    }
    Ok(decision)
}

fn alter_entity(
    facts: &AccessFacts<'_>,
    alteration: &QuotaAlteration,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let QuotaAlteration { entity, ops } = alteration;
    let current = facts.image.quotas().get(entity);
    // An entity that Kafka accepted stays removable, even if it names a host instead of an address.
    if current.is_none() || ops.iter().any(|(_, value)| value.is_some()) {
        validate_entity(entity)?;
    }
    let is_ip = entity.iter().any(|(kind, _)| &**kind == IP);
    let (mut records, mut keys) = (Vec::new(), BTreeSet::new());
    for (key, value) in ops {
        if !keys.insert(key) {
            return Err(invalid_request(format!(
                "Duplicate quota key {} not updating quota for this entity {}",
                excerpt(key),
                describe(entity)
            )));
        }
        if let Some(value) = value {
            validate_value(is_ip, key, *value)?;
        }
        if current.and_then(|values| values.get(key.as_str())) == value.as_ref() {
            continue;
        }
        let parts = entity.iter().map(|(kind, name)| EntityData {
            entity_type: kind.to_string(),
            entity_name: name.as_deref().map(str::to_owned),
        });
        let record = ClientQuotaRecord {
            entity: parts.collect(),
            key: key.clone(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        };
        records.push(record.into());
    }
    Ok(records)
}

fn validate_entity(entity: &QuotaEntity) -> Result<(), ApiError> {
    if entity.is_empty() {
        return Err(invalid_request("Invalid empty client quota entity"));
    }
    let mut kinds = BTreeSet::new();
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&&**kind) {
            return Err(invalid_request(format!("Unhandled client quota entity type: {}", excerpt(kind))));
        }
        if !kinds.insert(kind) {
            return Err(invalid_request(format!(
                "Invalid client quota entity, duplicate entity entry {kind}"
            )));
        }
        check_length(kind, name.as_deref().unwrap_or_default())?;
        if name.as_deref() == Some("") {
            return Err(invalid_request(format!("Empty {kind} not supported")));
        }
    }
    match entity.iter().find(|(kind, _)| &**kind == IP) {
        Some(_) if entity.len() > 1 => Err(invalid_request(
            "Invalid quota entity combination, IP entity should not be combined with User or ClientId",
        )),
        Some((_, Some(name))) if name.parse::<IpAddr>().is_err() => Err(invalid_request(format!(
            "{} is not a valid IP or resolvable host. Host names are not resolved: use an IP address.",
            excerpt(name)
        ))),
        _ => Ok(()),
    }
}

fn validate_value(is_ip: bool, key: &str, value: f64) -> Result<(), ApiError> {
    let integer_type = match (is_ip, key) {
        (false, "producer_byte_rate" | "consumer_byte_rate") => Some(("a LONG", i64::MAX as f64)),
        (false, "request_percentage" | "controller_mutation_rate") => None,
        (true, "connection_creation_rate") => Some(("an INT", f64::from(i32::MAX))),
        _ => return Err(invalid_request(format!("Invalid configuration key {}", excerpt(key)))),
    };
    if value.is_nan() || value <= 0.0 {
        return Err(invalid_request(format!("Quota {key} must be greater than 0")));
    }
    match integer_type {
        Some((name, max)) if value > max => {
            Err(invalid_request(format!("Proposed value for {key} is too large for {name}.")))
        }
        Some(_) if value.fract() > 1e-6 => {
            Err(invalid_request(format!("{key} cannot be a fractional value.")))
        }
        _ => Ok(()),
    }
}

/// The entity as Kafka's messages print it.
fn describe(entity: &QuotaEntity) -> String {
    let parts = entity.iter().take(3);
    let parts =
        parts.map(|(kind, name)| format!("{}={}", excerpt(kind), name.as_deref().map_or("null", excerpt)));
    format!("ClientQuotaEntity(entries={{{}}})", parts.collect::<Vec<_>>().join(", "))
}
