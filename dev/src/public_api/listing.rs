//! Lists the documented API in rustdoc's JSON: the paths that a program can import, with the members of each type.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns every path such as `ottla::storage::Log::append` that is public and not `#[doc(hidden)]`.
pub(super) fn documented_paths(document: &Value) -> BTreeSet<String> {
    let mut listing = Listing { index: &document["index"], paths: BTreeSet::new() };
    listing.add_members(listing.item(&document["root"]), "ottla");
    listing.paths
}

struct Listing<'a> {
    index: &'a Value,
    paths: BTreeSet<String>,
}

impl<'a> Listing<'a> {
    /// Returns null for an item of a crate that the document does not cover.
    fn item(&self, id: &Value) -> &'a Value {
        &self.index[id.to_string()]
    }

    fn items(&self, ids: Option<&Value>) -> Vec<&'a Value> {
        ids.and_then(Value::as_array).into_iter().flatten().map(|id| self.item(id)).collect()
    }

    fn add_members(&mut self, parent: &'a Value, path: &str) {
        let Some((_, inner)) = parent["inner"].as_object().and_then(|kinds| kinds.iter().next()) else {
            return;
        };
        let lists = ["/items", "/variants", "/kind/plain/fields", "/kind/tuple"];
        let mut members: Vec<&Value> =
            lists.iter().flat_map(|list| self.items(inner.pointer(list))).collect();
        for block in self.items(inner.get("impls")) {
            if block["inner"]["impl"]["trait"].is_null() && !is_hidden(block) {
                members.extend(self.items(block.pointer("/inner/impl/items")));
            }
        }
        for member in members {
            // Variants and the items of traits have the default visibility.
            let is_public = member["visibility"] == "public" || member["visibility"] == "default";
            let (name, item) = match member.pointer("/inner/use") {
                Some(export) => (&export["name"], self.item(&export["id"])),
                None => (&member["name"], member),
            };
            if !is_public || is_hidden(member) || is_hidden(item) {
                continue;
            }
            if member["inner"]["use"]["is_glob"] == true && !item.is_null() {
                self.add_members(item, path);
            } else {
                let path = format!("{path}::{}", name.as_str().unwrap_or_default());
                self.add_members(item, &path);
                self.paths.insert(path);
            }
        }
    }
}

fn is_hidden(item: &Value) -> bool {
    item["attrs"].to_string().contains("doc(hidden)")
}
