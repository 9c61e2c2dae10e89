//! Warns of what a failback does to records outside the topics that it reverses.

use super::failback::Results;
use crate::config::internal_topics::SCHEMAS_TOPIC;

/// Both clusters have issued schema ids since the switch, and this cluster's are replaced.
pub(super) fn replaced_schemas(results: &Results) -> Option<String> {
    let truncation = results.get(SCHEMAS_TOPIC)?.as_ref().ok()?.as_ref()?;
    let saved = truncation.saved.iter().find(|it| it.records > 0)?;
    Some(format!(
        "The failback removes the schemas that only this cluster has, and their ids may name other schemas in the other cluster. \
         Saved records with those ids then decode wrongly, without an error. Topic {} gets the ids, subjects and schemas: register \
         them in the other cluster, and encode the records again before you replay them",
        saved.topic
    ))
}
