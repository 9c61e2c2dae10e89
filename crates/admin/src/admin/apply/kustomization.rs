//! Recognizes a kustomization whose result differs from the files in its folder.

use std::path::{Component, Path};

use super::document::{self, Node};
use crate::env::Disk;

/// These keys neither add nor change a topic or a user.
const HARMLESS_KEYS: [&str; 11] = [
    "apiVersion",
    "kind",
    "metadata",
    "resources",
    "namespace",
    "labels",
    "commonLabels",
    "images",
    "configMapGenerator",
    "secretGenerator",
    "generatorOptions",
];

pub(super) fn is_kustomization(name: &str) -> bool {
    ["kustomization.yaml", "kustomization.yml", "kustomization.json", "kustomization"]
        .iter()
        .any(|it| name.eq_ignore_ascii_case(it))
}

/// True if it only lists files that exist in `folder`. A patch looks like a whole resource that omits everything else.
pub(super) fn is_plain(disk: &dyn Disk, folder: &Path, content: &[u8]) -> bool {
    let is_inside = |node: &Node| {
        node.text().map(Path::new).is_ok_and(|path| {
            path.components().all(|it| matches!(it, Component::Normal(_) | Component::CurDir))
                && disk.exists(&folder.join(path))
        })
    };
    let Ok(documents) = document::parse(0, content, &mut 0) else { return false };
    documents.iter().all(|it| {
        it.entries().is_ok_and(|entries| entries.keys().all(|key| HARMLESS_KEYS.contains(&key.as_str())))
            && it.get("resources").map(Node::items).unwrap_or_default().iter().all(is_inside)
    })
}
