//! Metadata and rule sets. The registry stores, inherits and merges them, and clients run the rules.

use std::collections::BTreeSet;

use md5::{Digest, Md5};
use serde_json::Value;

use super::command::JsonObject;
use crate::types::CollectBTree;

/// The property that holds a schema's own version number.
const VERSION_PROPERTY: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];
const CONTRACT_BYTES_MAX: usize = 256 << 10;
/// Far below the depth at which replay could not read the record.
const CONTRACT_DEPTH_MAX: usize = 8;

/// Both parts are kept as JSON text, because a tree can take a hundred times the memory that the registry's limit counts.
#[derive(Clone, Debug)]
pub(super) struct DataContract {
    metadata: Option<Box<str>>,
    rule_set: Option<Box<str>>,
}

impl DataContract {
    pub(super) fn new(metadata: &Value, rule_set: &Value) -> DataContract {
        let text = |value: &Value| (!value.is_null()).then(|| value.to_string().into());
        DataContract { metadata: text(metadata), rule_set: text(rule_set) }
    }

    pub(super) fn metadata(&self) -> Value {
        tree(self.metadata.as_deref())
    }

    pub(super) fn rule_set(&self) -> Value {
        tree(self.rule_set.as_deref())
    }

    pub(super) fn property(&self, name: &str) -> Option<String> {
        property(&self.metadata(), name)
    }

    pub(super) fn has_properties(&self, wanted: &[(&str, &str)]) -> bool {
        let metadata = self.metadata();
        wanted.iter().all(|(name, value)| property(&metadata, name).as_deref() == Some(value))
    }

    /// What a request with this contract stores: the config's defaults, then its own parts or else the previous version's, then the overrides.
    pub(super) fn merged(&self, previous: Option<&DataContract>, config: &JsonObject) -> DataContract {
        let layered = |default: &str, own: Option<&str>, overriding: &str| {
            let mut result = config.get(default).cloned().unwrap_or_default();
            merge(&mut result, &tree(own));
            merge(&mut result, config.get(overriding).unwrap_or(&Value::Null));
            result
        };
        let metadata = self.metadata.as_deref().or_else(|| previous?.metadata.as_deref());
        let rule_set = self.rule_set.as_deref().or_else(|| previous?.rule_set.as_deref());
        DataContract::new(
            &layered("defaultMetadata", metadata, "overrideMetadata"),
            &layered("defaultRuleSet", rule_set, "overrideRuleSet"),
        )
    }

    pub(super) fn requested_version(&self) -> Option<i32> {
        self.property(VERSION_PROPERTY)?.parse().ok()
    }

    /// Updates the version property, if there is one.
    pub(super) fn with_version(&self, version: i32) -> DataContract {
        let mut metadata = self.metadata();
        if let Some(property) = metadata.get_mut("properties").and_then(|it| it.get_mut(VERSION_PROPERTY)) {
            *property = version.to_string().into();
        }
        DataContract::new(&metadata, &self.rule_set())
    }

    /// Whether a request with this contract means `stored`. A part that it omits matches any, because serializers send only the schema.
    pub(super) fn matches(&self, stored: &DataContract, config: &JsonObject) -> bool {
        let is_version_pinned = self.requested_version().is_some_and(|it| it > 0);
        let comparable = |mut metadata: Value| {
            if !is_version_pinned && let Some(Value::Object(properties)) = metadata.get_mut("properties") {
                properties.remove(VERSION_PROPERTY);
            }
            canonical(metadata)
        };
        let agrees = |wanted: &DataContract| {
            (self.metadata.is_none() || comparable(wanted.metadata()) == comparable(stored.metadata()))
                && (self.rule_set.is_none() || canonical(wanted.rule_set()) == canonical(stored.rule_set()))
        };
        agrees(self) || agrees(&self.merged(None, config))
    }

    pub(super) fn hash(&self, md5: &mut Md5) {
        let (metadata, rule_set) = (canonical(self.metadata()), canonical(self.rule_set()));
        for field in ["tags", "properties", "sensitive"] {
            hash_value(&metadata[field], md5);
        }
        for rule in RULE_LISTS.iter().filter_map(|list| rule_set[*list].as_array()).flatten() {
            for field in RULE_FIELDS {
                hash_value(&rule[field], md5);
            }
        }
        hash_value(&rule_set["enableAt"], md5);
    }
}

impl PartialEq for DataContract {
    fn eq(&self, other: &DataContract) -> bool {
        canonical(self.metadata()) == canonical(other.metadata())
            && canonical(self.rule_set()) == canonical(other.rule_set())
    }
}

fn property(metadata: &Value, name: &str) -> Option<String> {
    metadata["properties"].get(name).map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned))
}

fn tree(text: Option<&str>) -> Value {
    text.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

/// Removes what clients spell differently: null, false and empty fields, and the order of sets of strings.
fn canonical(mut value: Value) -> Value {
    let is_empty = match &mut value {
        Value::Object(fields) => {
            fields.retain(|_, field| {
                *field = canonical(field.take());
                !field.is_null()
            });
            fields.is_empty()
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|it| *it = canonical(it.take()));
            items.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            items.is_empty()
        }
        other => *other == false,
    };
    if is_empty { Value::Null } else { value }
}

fn hash_value(value: &Value, md5: &mut Md5) {
    match value {
        Value::Null => {}
        Value::String(text) => md5.update(text),
        Value::Array(items) => items.iter().for_each(|it| hash_value(it, md5)),
        Value::Object(fields) => {
            for (name, field) in fields {
                md5.update(name);
                hash_value(field, md5);
            }
        }
        other => md5.update(other.to_string()),
    }
}

/// A property, a path's tags or a rule of `upper` replaces the one of the same name.
fn merge(base: &mut Value, upper: &Value) {
    fn name(item: &Value) -> Option<&str> {
        item.as_str().or(item["name"].as_str())
    }
    let Value::Object(upper) = upper else { return };
    if !base.is_object() {
        *base = JsonObject::new().into();
    }
    for (field, value) in upper.iter().filter(|(_, value)| !value.is_null()) {
        match (&mut base[field.as_str()], value) {
            (Value::Object(old), Value::Object(new)) => old.extend(new.clone()),
            (Value::Array(old), Value::Array(new)) => {
                let replaced: BTreeSet<_> = new.iter().map(name).collect_btree();
                old.retain(|it| !replaced.contains(&name(it)));
                old.extend_from_slice(new);
            }
            (old, new) => *old = new.clone(),
        }
    }
}

/// Rejects metadata that clients could not read back. Later versions would inherit it.
pub(super) fn check_metadata(metadata: &Value) -> Result<(), String> {
    check_size(metadata)?;
    let is_valid = is_map_of(metadata, |_| true)
        && is_map_of(&metadata["tags"], is_string_list)
        && is_map_of(&metadata["properties"], is_scalar)
        && is_string_list(&metadata["sensitive"]);
    let shape = r#"metadata must look like {"tags":{"path":["tag"]},"properties":{"name":"value"},"sensitive":["name"]}"#;
    if is_valid { Ok(()) } else { Err(shape.to_owned()) }
}

pub(super) fn check_rule_set(rule_set: &Value) -> Result<(), String> {
    check_size(rule_set)?;
    if !is_map_of(rule_set, |_| true) {
        return Err("a rule set must be an object".to_owned());
    }
    for list in RULE_LISTS.into_iter().filter(|list| !rule_set[*list].is_null()) {
        let mut names = BTreeSet::new();
        for (index, rule) in
            rule_set[list].as_array().ok_or_else(|| format!("{list} must be a list"))?.iter().enumerate()
        {
            let is_valid = |field: &str, value: &Value| match field {
                "name" => value.as_str().is_some_and(|it| !it.is_empty()),
                _ if value.is_null() => true,
                "kind" => matches!(value.as_str(), Some("TRANSFORM" | "CONDITION")),
                "mode" => matches!(
                    value.as_str(),
                    Some("UPGRADE" | "DOWNGRADE" | "UPDOWN" | "WRITE" | "READ" | "WRITEREAD")
                ),
                "tags" => is_string_list(value),
                "params" => is_map_of(value, is_scalar),
                "disabled" => value.is_boolean(),
                _ => value.is_string(),
            };
            if let Some(field) = RULE_FIELDS.into_iter().find(|field| !is_valid(field, &rule[*field])) {
                return Err(format!("{list}[{index}] has no valid {field}"));
            }
            if !names.insert(rule["name"].as_str()) {
                return Err(format!("{list}[{index}] has the name of an earlier rule"));
            }
        }
    }
    Ok(())
}

fn check_size(value: &Value) -> Result<(), String> {
    fn fits(value: &Value, depth: usize) -> bool {
        match value {
            Value::Array(items) => depth > 0 && items.iter().all(|it| fits(it, depth - 1)),
            Value::Object(fields) => depth > 0 && fields.values().all(|it| fits(it, depth - 1)),
            _ => true,
        }
    }
    if fits(value, CONTRACT_DEPTH_MAX) && value.to_string().len() <= CONTRACT_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "metadata and rule sets are limited to {CONTRACT_BYTES_MAX} bytes and {CONTRACT_DEPTH_MAX} levels"
    ))
}

fn is_scalar(value: &Value) -> bool {
    !value.is_array() && !value.is_object()
}

fn is_string_list(value: &Value) -> bool {
    value.as_array().map_or(value.is_null(), |it| it.iter().all(Value::is_string))
}

fn is_map_of(value: &Value, is_valid: fn(&Value) -> bool) -> bool {
    value.as_object().map_or(value.is_null(), |it| it.values().all(is_valid))
}
