//! Metadata and rule sets. The registry stores, inherits and merges them, and clients run the rules.

use std::collections::BTreeSet;

use serde_json::Value;

use super::bounded_json::{BYTES_PER_CONTAINER, BoundedJson};
use super::command::JsonObject;
use crate::types::CollectBTree;

/// The property that holds a schema's own version number.
const VERSION_PROPERTY: &str = "confluent:version";
pub(super) const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
pub(super) const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];
/// Confluent's registry stores these in a rule that omits them.
pub(super) const RULE_DEFAULTS: [(&str, &str); 2] = [("kind", "TRANSFORM"), ("mode", "WRITEREAD")];
const CONTRACT_BYTES_MAX: usize = 256 << 10;
/// Far below the depth at which replay could not read the record.
const CONTRACT_DEPTH_MAX: usize = 8;
const CONTRACT_CONTAINERS_MAX: usize = CONTRACT_BYTES_MAX / BYTES_PER_CONTAINER;

/// The metadata or the rule set of a request.
pub(crate) type ContractJson = BoundedJson<CONTRACT_BYTES_MAX, CONTRACT_DEPTH_MAX>;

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
            comparable_metadata(metadata)
        };
        let agrees = |wanted: &DataContract| {
            (self.metadata.is_none() || comparable(wanted.metadata()) == comparable(stored.metadata()))
                && (self.rule_set.is_none()
                    || comparable_rules(wanted.rule_set()) == comparable_rules(stored.rule_set()))
        };
        agrees(self) || agrees(&self.merged(None, config))
    }

    /// Unlike `==`, this tells an empty part from a missing one, as Confluent's registry does.
    pub(super) fn is_identical(&self, other: &DataContract) -> bool {
        let parts = |it: &DataContract| (it.metadata.is_some(), it.rule_set.is_some());
        parts(self) == parts(other) && self == other
    }

    /// Inheritance would otherwise let the metadata of a subject grow with every version. A migrated contract can be inherited at any size.
    pub(super) fn check_merged(&self, previous: Option<&DataContract>, version: i32) -> Result<(), String> {
        let checked = check_size(&self.metadata()).and_then(|()| check_size(&self.rule_set()));
        checked.or_else(|why| {
            if previous.is_some_and(|it| it.with_version(version) == *self) { Ok(()) } else { Err(why) }
        })
    }
}

impl PartialEq for DataContract {
    fn eq(&self, other: &DataContract) -> bool {
        (self.metadata == other.metadata
            || comparable_metadata(self.metadata()) == comparable_metadata(other.metadata()))
            && (self.rule_set == other.rule_set
                || comparable_rules(self.rule_set()) == comparable_rules(other.rule_set()))
    }
}

fn comparable_metadata(mut metadata: Value) -> Value {
    quote_scalars(metadata.get_mut("properties"));
    canonical(metadata)
}

fn comparable_rules(mut rule_set: Value) -> Value {
    for list in RULE_LISTS {
        let rules = rule_set.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for rule in rules.filter_map(Value::as_object_mut) {
            rule.retain(|field, value| !RULE_DEFAULTS.iter().any(|it| it.0 == field && *value == it.1));
            quote_scalars(rule.get_mut("params"));
        }
    }
    canonical(rule_set)
}

/// Confluent's registry stores the numbers and booleans of a map as strings.
fn quote_scalars(map: Option<&mut Value>) {
    let values = map.and_then(Value::as_object_mut).into_iter().flat_map(|it| it.values_mut());
    values.filter(|it| it.is_number() || it.is_boolean()).for_each(|it| *it = it.to_string().into());
}

fn property(metadata: &Value, name: &str) -> Option<String> {
    metadata["properties"].get(name).map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned))
}

fn tree(text: Option<&str>) -> Value {
    text.and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

/// Removes what clients spell differently: null, false and empty fields, and the order of sets of strings.
pub(super) fn canonical(mut value: Value) -> Value {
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

/// The further checks of `validateRules`, for a rule set that has passed [`check_rule_set`]. Only clients can check an expression.
pub(super) fn check_rule_semantics(rule_set: &Value) -> Result<(), String> {
    for list in RULE_LISTS {
        for (index, rule) in rule_set[list].as_array().into_iter().flatten().enumerate() {
            let text = |field: &str| rule[field].as_str().unwrap_or_default();
            let is_valid_name = text("name").starts_with(|it: char| it.is_alphabetic() || it == '_')
                && text("name").chars().all(|it| it.is_alphanumeric() || it == '_' || it == '-');
            let has_two_phases = matches!(text("mode"), "" | "WRITEREAD" | "UPDOWN");
            let fault = if !is_valid_name {
                "a name that is not an identifier"
            } else if text("type").is_empty() {
                "no type"
            } else if !has_two_phases && (text("onSuccess").contains(',') || text("onFailure").contains(','))
            {
                "two actions, which need the mode WRITEREAD or UPDOWN"
            } else {
                continue;
            };
            return Err(format!("{list}[{index}] has {fault}"));
        }
    }
    Ok(())
}

fn check_size(value: &Value) -> Result<(), String> {
    /// `None` if the value is too deep.
    fn containers(value: &Value, depth: usize) -> Option<usize> {
        let count = |children: &mut dyn Iterator<Item = &Value>| {
            let depth = depth.checked_sub(1)?;
            Some(1 + children.map(|it| containers(it, depth)).sum::<Option<usize>>()?)
        };
        match value {
            Value::Array(items) => count(&mut items.iter()),
            Value::Object(fields) => count(&mut fields.values()),
            _ => Some(0),
        }
    }
    let fits = containers(value, CONTRACT_DEPTH_MAX).is_some_and(|it| it <= CONTRACT_CONTAINERS_MAX)
        && value.to_string().len() <= CONTRACT_BYTES_MAX;
    if fits { Ok(()) } else { Err(contract_too_large()) }
}

pub(super) fn contract_too_large() -> String {
    format!(
        "metadata and rule sets are limited to {CONTRACT_BYTES_MAX} bytes, {CONTRACT_DEPTH_MAX} levels and \
         {CONTRACT_CONTAINERS_MAX} arrays and objects"
    )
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
