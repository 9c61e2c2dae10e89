//! Finds the topics that a failback of all topics would skip because a user may not describe them.
//!
//! A listing omits such topics. They would pass for deleted ones, and stay writable in both clusters.

use std::collections::BTreeSet;

use super::Overview;
use super::waiting::summary;
use crate::admin::topics::{self, Topic};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::types::{CollectBTree, ErrorCode};

/// Fails if the user of `client` may not describe a topic that the other cluster has copied.
pub(super) async fn reject_local(
    client: &AdminClient,
    theirs: &Overview,
    locals: &[Topic],
) -> Result<(), AdminError> {
    let is_absent = |name: &&String| locals.binary_search_by(|it| it.name.cmp(name)).is_err();
    let absent: Vec<_> = theirs.topics().map(|it| &it.name).filter(is_absent).cloned().collect();
    let hidden = denied(client, &absent).await?;
    if hidden.is_empty() {
        return Ok(());
    }
    let why = format!(
        "A failback of all topics needs Describe on {}. Select the others with --topics",
        summary(&hidden)
    );
    Err(KafkaError::new(ErrorCode::TopicAuthorizationFailed, why).into())
}

/// Names the local topics that the user of `other` may not describe there. A denial does not show that a topic exists, so this only warns.
pub(super) async fn warn_of_remote(
    other: &AdminClient,
    theirs: &Overview,
    locals: &[Topic],
) -> Result<Option<String>, AdminError> {
    let copied: BTreeSet<&String> = theirs.topics().map(|it| &it.name).collect_btree();
    let filters: Result<Vec<_>, _> =
        theirs.mirrors.iter().map(|it| it.mirror.options.topics.compile()).collect();
    let filters = filters.map_err(AdminError::Other)?;
    // The selection of a deleted mirror is not known.
    let may_be_copied = |name: &str| filters.is_empty() || filters.iter().any(|it| it.selects_topic(name));
    let unlisted = locals.iter().filter(|it| !it.is_internal && !copied.contains(&it.name));
    let names: Vec<_> = unlisted.filter(|it| may_be_copied(&it.name)).map(|it| it.name.clone()).collect();
    let hidden = denied(other, &names).await?;
    Ok((!hidden.is_empty()).then(|| {
        format!(
            "The failback skips {}, which the user of --source-config may not describe. A topic that the other cluster took over \
             stays writable in both clusters: grant Describe and Read there, and run the failback again",
            summary(&hidden)
        )
    }))
}

async fn denied(client: &AdminClient, names: &[String]) -> Result<Vec<String>, AdminError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut found = topics::describe(client, Some(names)).await?;
    found.retain(|it| it.error.as_ref().is_some_and(|it| it.code == ErrorCode::TopicAuthorizationFailed));
    Ok(found.into_iter().map(|it| it.name).collect())
}
