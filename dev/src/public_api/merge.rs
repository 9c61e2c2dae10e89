//! Merges the rustdoc JSON of several crates into that of one crate.
//!
//! cargo-semver-checks does not follow a re-export into another crate. After the merge, the items of the inner crates are local to
//! `ottla`, in modules that only its re-exports reach.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// The ids of each crate are shifted into a range of this size.
const IDS_PER_CRATE: u64 = 1 << 24;

/// The entries of a table whose keys are ids.
fn entries<'a>(document: &'a Value, table: &str) -> impl Iterator<Item = (u64, &'a Value)> {
    let entries = document[table].as_object().into_iter().flatten();
    entries.map(|(id, value)| (id.parse().expect("rustdoc's ids are numbers"), value))
}

/// Names an item in the same way in every crate that refers to it.
fn key(summary: &Value) -> String {
    format!("{} {}", summary["kind"], summary["path"])
}

/// Returns the first document with the items of all the others.
pub(super) fn merged(documents: &[Value]) -> Value {
    let offsets = || (0..).map(|n| n * IDS_PER_CRATE).zip(documents);
    let mut defined = BTreeMap::new();
    for (offset, document) in offsets() {
        let local = entries(document, "paths").filter(|(_, summary)| summary["crate_id"] == 0);
        defined.extend(local.map(|(id, summary)| (key(summary), offset + id)));
    }
    let [mut index, mut paths, mut crates] = <[Map<String, Value>; 3]>::default();
    for (offset, document) in offsets() {
        let foreign = entries(document, "paths").filter(|(_, summary)| summary["crate_id"] != 0);
        let elsewhere =
            foreign.filter_map(|(id, summary)| Some((id, *defined.get(&key(summary))?))).collect();
        let ids = Ids { offset, elsewhere };
        for (table, all) in [("index", &mut index), ("paths", &mut paths)] {
            for (id, entry) in entries(document, table).filter(|(id, _)| !ids.elsewhere.contains_key(id)) {
                let mut entry = entry.clone();
                ids.translate(&mut entry);
                if offset > 0
                    && let Some(is_crate) = entry.pointer_mut("/inner/module/is_crate")
                {
                    *is_crate = json!(false);
                }
                all.insert((offset + id).to_string(), entry);
            }
        }
        let external = entries(document, "external_crates");
        crates.extend(external.map(|(id, entry)| ((offset + id).to_string(), entry.clone())));
    }
    let mut merged = documents[0].clone();
    for (table, all) in [("index", index), ("paths", paths), ("external_crates", crates)] {
        merged[table] = Value::Object(all);
    }
    merged
}

/// Maps the ids of one document to those of the merged one.
struct Ids {
    offset: u64,
    /// The items that another of the documents defines.
    elsewhere: BTreeMap<u64, u64>,
}

impl Ids {
    /// In an item, every number is the id of an item, except in its span and its `crate_id`.
    fn translate(&self, value: &mut Value) {
        match value {
            Value::Number(id) => {
                let id =
                    id.as_u64().filter(|id| *id < IDS_PER_CRATE).expect("an id in the range of its crate");
                *value = json!(self.elsewhere.get(&id).copied().unwrap_or(self.offset + id));
            }
            Value::Array(values) => values.iter_mut().for_each(|value| self.translate(value)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    match (name.as_str(), value.as_u64()) {
                        ("span" | "attrs", _) | ("crate_id", Some(0)) => {}
                        ("crate_id", Some(id)) => *value = json!(self.offset + id),
                        _ => self.translate(value),
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }
}
