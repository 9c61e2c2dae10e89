//! Warns of what a failback does to records and consumers outside the topics that it reverses.

use std::collections::BTreeSet;

use super::Overview;
use super::failback::Results;
use super::waiting::summary;
use crate::admin::groups::{self, Group, GroupType};
use crate::admin::topics::Topic;
use crate::admin::{AdminClient, AdminError, group_offsets};
use crate::types::CollectBTree;

/// Both clusters have issued schema ids since the switch, and this cluster's are replaced.
pub(super) fn replaced_schemas(results: &Results) -> Option<String> {
    let truncation = results.get("_schemas")?.as_ref().ok()?.as_ref()?;
    let saved = truncation.saved.iter().find(|it| it.records > 0)?;
    Some(format!(
        "The failback removes the schemas that only this cluster has, and their ids may name other schemas in the other cluster. \
         Saved records with those ids then decode wrongly, without an error. Topic {} gets the ids, subjects and schemas: register \
         them in the other cluster, and encode the records again before you replay them",
        saved.topic
    ))
}

/// A hold stops a group on all of its topics, including the `locals` that stay writable here.
pub(super) async fn held_groups(
    client: &AdminClient,
    ours: &Overview,
    locals: &[Topic],
    results: &Results,
) -> Vec<String> {
    let reversed: BTreeSet<&String> =
        results.iter().filter(|it| matches!(it.1, Ok(Some(_)))).map(|it| it.0).collect_btree();
    let mut writable: BTreeSet<&String> =
        locals.iter().filter(|it| !it.is_internal).map(|it| &it.name).collect_btree();
    let copies = ours.topics().filter(|it| it.topic.state.is_copy()).map(|it| &it.name);
    for name in copies.chain(reversed.iter().copied()) {
        writable.remove(name);
    }
    if reversed.is_empty() || writable.is_empty() {
        return Vec::new();
    }
    Box::pin(readers_of_both(client, &reversed, &writable)).await.unwrap_or_else(|error| {
        vec![format!("Cannot check whether the failback stops a group on its other topics: {error}")]
    })
}

async fn readers_of_both(
    client: &AdminClient,
    reversed: &BTreeSet<&String>,
    writable: &BTreeSet<&String>,
) -> Result<Vec<String>, AdminError> {
    let mut warnings = Vec::new();
    for listed in groups::list(client).await? {
        if listed.group_type == GroupType::Share.name() || listed.state == "Empty" {
            continue;
        }
        let group = Group { id: listed.id, ..Group::default() };
        let positions = group_offsets::committed(client, &group).await?;
        let mut topics: Vec<String> = positions.into_keys().map(|it| it.0).collect();
        topics.dedup();
        let is_held = topics.iter().any(|it| reversed.contains(it));
        topics.retain(|it| writable.contains(it));
        if is_held && !topics.is_empty() {
            warnings.push(format!(
                "The failback holds group {}, which also stops its members here on {} while it has members in the other cluster. \
                 Give the consumers of those topics a group id of their own",
                group.id,
                summary(&topics)
            ));
        }
    }
    Ok(warnings)
}
