//! The GUID of a schema, which records carry in their headers. Confluent's registry does not store it, so it must be computed alike.

use md5::{Digest, Md5};
use serde_json::Value;

use super::contract::{DataContract, RULE_DEFAULTS, RULE_FIELDS, RULE_LISTS, canonical};
use super::version::{Guid, Reference};

const METADATA_FIELDS: [&str; 3] = ["tags", "properties", "sensitive"];

/// Returns Confluent's GUID, and the one that earlier releases of ottla gave out. They are equal without metadata and rules.
pub(super) fn guids(text: &str, references: &[Reference], contract: &DataContract) -> (Guid, Guid) {
    let mut md5 = Md5::new_with_prefix(text);
    for reference in references {
        md5.update(&reference.name);
        md5.update(&reference.subject);
        md5.update(reference.version.to_be_bytes());
    }
    let (metadata, rule_set, mut earlier) = (contract.metadata(), contract.rule_set(), md5.clone());
    hash_contract(&metadata, &rule_set, &mut md5);
    hash_contract_as_earlier_releases(&canonical(metadata), &canonical(rule_set), &mut earlier);
    (md5.finalize().into(), earlier.finalize().into())
}

fn hash_contract(metadata: &Value, rule_set: &Value, md5: &mut Md5) {
    if !metadata.is_null() {
        md5.update([1]);
        METADATA_FIELDS.iter().for_each(|field| hash_in_java_order(&metadata[*field], md5));
    }
    if rule_set.is_null() {
        return;
    }
    md5.update([1]);
    for rule in rules(rule_set) {
        for field in RULE_FIELDS {
            match (&rule[field], RULE_DEFAULTS.iter().find(|it| it.0 == field)) {
                (Value::Null, Some((_, default))) => md5.update(default),
                (Value::Bool(true), _) => md5.update([1]),
                (Value::Bool(false), _) => {}
                (value, _) => hash_in_java_order(value, md5),
            }
        }
    }
    hash_in_java_order(&rule_set["enableAt"], md5);
}

/// Java keeps these in sorted sets and maps, and compares strings by their UTF-16 units.
fn hash_in_java_order(value: &Value, md5: &mut Md5) {
    let mut entries: Vec<(&str, &Value)> = match value {
        Value::Null => return,
        Value::String(text) => return md5.update(text),
        Value::Array(items) => items.iter().filter_map(|it| Some((it.as_str()?, &Value::Null))).collect(),
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.as_str(), value)).collect(),
        other => return md5.update(other.to_string()),
    };
    entries.sort_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
    entries.dedup_by_key(|it| it.0);
    for (name, value) in entries {
        md5.update(name);
        hash_in_java_order(value, md5);
    }
}

fn hash_contract_as_earlier_releases(metadata: &Value, rule_set: &Value, md5: &mut Md5) {
    fn hash(value: &Value, md5: &mut Md5) {
        match value {
            Value::Null => {}
            Value::String(text) => md5.update(text),
            Value::Array(items) => items.iter().for_each(|it| hash(it, md5)),
            Value::Object(fields) => {
                for (name, field) in fields {
                    md5.update(name);
                    hash(field, md5);
                }
            }
            other => md5.update(other.to_string()),
        }
    }
    METADATA_FIELDS.iter().for_each(|field| hash(&metadata[*field], md5));
    for rule in rules(rule_set) {
        RULE_FIELDS.iter().for_each(|field| hash(&rule[*field], md5));
    }
    hash(&rule_set["enableAt"], md5);
}

fn rules(rule_set: &Value) -> impl Iterator<Item = &Value> {
    RULE_LISTS.iter().filter_map(|list| rule_set[*list].as_array()).flatten()
}
