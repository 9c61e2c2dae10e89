//! Prints lists of items. Tables are derived from the JSON of the items, so the two formats cannot disagree.

use serde::Serialize;
use serde_json::Value;

use super::json;
use super::output::Output;
use crate::admin::items::{ItemResult, Partition};
use crate::telemetry::text::json_value;

impl Output {
    /// Adds the `error` field to the fields of an item.
    pub(super) fn item<T>(&self, fields: impl Serialize, result: &ItemResult<T>) -> Value {
        json_value(&json::Item { fields, error: self.item_error(result.as_ref().err()) })
    }

    /// Prints `{key: items}`, or a table with the fields that `columns` names. The first column identifies a failed item.
    pub(super) fn listing(&self, key: &str, items: &[Value], columns: &[&str]) {
        self.result(&json::Listing::new(key, items), |out| out.item_table(items, columns));
    }

    /// Prints the outcome of changes: `{key: items, dry_run}`, or a line for each item. `verbs` are the infinitive and the past tense.
    pub(super) fn changes(
        &self,
        key: &str,
        items: &[Value],
        dry_run: bool,
        verbs: [&str; 2],
        object: &dyn Fn(&Value) -> String,
    ) {
        self.result(&json::Listing { dry_run: Some(dry_run), ..json::Listing::new(key, items) }, |out| {
            if items.is_empty() {
                out.line(&format!("Nothing to {}", verbs[0]));
            }
            for item in items {
                match item["error"]["message"].as_str() {
                    Some(why) => out.note(&format!("ottla: Cannot {} {}: {why}", verbs[0], object(item))),
                    None if dry_run => out.line(&format!("Would {} {}", verbs[0], object(item))),
                    None => out.line(&format!("{} {}", verbs[1], object(item))),
                }
            }
        });
    }

    /// Prints a table of the items that succeeded, and the errors of the others on stderr.
    pub(super) fn item_table(&self, items: &[Value], columns: &[&str]) {
        let succeeded: Vec<_> = items.iter().filter(|item| item["error"].is_null()).collect();
        if !succeeded.is_empty() || items.is_empty() {
            self.field_table(succeeded, columns);
        }
        self.item_errors(items, columns[0]);
    }

    pub(super) fn field_table(&self, items: Vec<&Value>, columns: &[&str]) {
        let header: Vec<_> = columns.iter().map(|it| it.replace('_', "-").to_ascii_uppercase()).collect();
        let rows = items.into_iter().map(|item| columns.iter().map(|column| cell(&item[column])).collect());
        self.table(&header.iter().map(String::as_str).collect::<Vec<_>>(), rows);
    }

    pub(super) fn item_errors(&self, items: &[Value], name_field: &str) {
        for item in items {
            if let Some(why) = item["error"]["message"].as_str() {
                let name =
                    if item["partition"].is_null() { cell(&item[name_field]) } else { partition_name(item) };
                self.note(&format!("ottla: {name}: {why}"));
            }
        }
    }
}

/// A JSON value as the text of a table cell.
pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) if !items.is_empty() => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().map(|(key, value)| format!("{key}={}", cell(value))).collect::<Vec<_>>().join(" ")
        }
        Value::Number(number) => number
            .as_f64()
            .filter(|_| number.is_f64())
            .map_or_else(|| number.to_string(), |it| it.to_string()),
        Value::Bool(flag) => flag.to_string(),
        _ => "-".to_owned(),
    }
}

/// The elements of an array field.
pub(super) fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Adds the `topic` and `partition` fields.
pub(super) fn in_partition<T>((topic, index): &Partition, fields: T) -> json::InPartition<'_, T> {
    json::InPartition { topic, partition: *index, fields }
}

pub(super) fn partition_name(item: &Value) -> String {
    format!("{}-{}", cell(&item["topic"]), item["partition"])
}
