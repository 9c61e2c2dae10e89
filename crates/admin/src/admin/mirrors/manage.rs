//! Creates a mirror and changes its settings, each after a check of the source.

use std::time::Duration;

use super::requests::check_source;
use super::waiting::{Waiter, summary};
use super::{MirrorView, SwitchRequest, change};
use crate::admin::{AdminClient, AdminError};
use crate::schema::mirror::{
    Mirror, MirrorChange, MirrorCommandResult, MirrorOptions, NameFilter, SourceAccess, SourceCheck,
    SourceCheckResult, TopicAction,
};

/// Creates a mirror, and waits until its topics exist.
pub async fn create(
    client: &AdminClient,
    name: &str,
    source: &SourceAccess,
    options: &MirrorOptions,
    dry_run: bool,
) -> Result<SourceCheckResult, AdminError> {
    let checked = check_settings(client, name, Some(source), options).await?;
    reject_conflicts(&checked)?;
    let source_cluster_id = checked.cluster_id.clone();
    let creation =
        MirrorChange::Create { source: source.clone(), source_cluster_id, options: options.clone() };
    change(client, name, creation, dry_run).await?;
    if dry_run {
        return Ok(checked);
    }
    let view = wait(client, name, &|view| undiscovered(view, &checked)).await?;
    match undiscovered(&view, &checked).as_slice() {
        [] => Ok(checked),
        missing => Err(AdminError::Other(format!(
            "Mirror {name} was created and keeps trying, but {}. Check `ottla mirror describe`",
            summary(missing)
        ))),
    }
}

/// Replaces the settings of `mirror`, and returns the warnings. The source is contacted only if the change needs more of it.
pub async fn alter(
    client: &AdminClient,
    mirror: &Mirror,
    source: Option<SourceAccess>,
    options: MirrorOptions,
    dry_run: bool,
) -> Result<Vec<String>, AdminError> {
    let mut warnings = Vec::new();
    let old = &mirror.options;
    if source.is_some()
        || options.topics.include != old.topics.include
        || (options.copy_acls && !old.copy_acls)
    {
        let checked = check_settings(client, &mirror.name, source.as_ref(), &options).await?;
        expect_cluster(&checked, &mirror.source_cluster_id)?;
        warnings.extend(reject_conflicts(&checked).err().map(|it| it.to_string()));
        warnings.extend(checked.warnings);
    }
    change(client, &mirror.name, MirrorChange::Update { source, options: Some(options) }, dry_run).await?;
    Ok(warnings)
}

/// Pauses, resumes or forwards the named topics or the whole mirror, and waits until the brokers have applied that.
pub async fn change_state(
    client: &AdminClient,
    before: &MirrorView,
    names: Option<Vec<String>>,
    action: TopicAction,
    dry_run: bool,
) -> Result<MirrorCommandResult, AdminError> {
    let mirror = &before.mirror.name;
    if action == (TopicAction::Forward { enabled: true }) {
        let mut options = before.mirror.options.clone();
        options.topics = names.as_deref().map_or(options.topics, filter_of);
        check_source(
            client,
            &SourceCheck { mirror: mirror.clone(), source: None, options, for_forwarding: true },
        )
        .await?;
    }
    let mut result = change(client, mirror, MirrorChange::Topics { names, action }, dry_run).await?;
    if dry_run {
        return Ok(result);
    }
    let is_pending = |view: &MirrorView, name: &str| {
        let versions = view.topic(name).zip(before.topic(name));
        versions.is_some_and(|(new, old)| !new.is_settled || new.topic == old.topic)
    };
    let view = wait(client, mirror, &|view| {
        result.changed.iter().filter(|it| is_pending(view, it)).cloned().collect()
    })
    .await?;
    for name in result.changed.extract_if(.., |it| is_pending(&view, it)) {
        result.rejected.insert(name, "The change is stored, but a broker has yet to apply it".to_owned());
    }
    Ok(result)
}

/// Waits silently, for up to the client's timeout, until `pending` returns nothing.
async fn wait(
    client: &AdminClient,
    mirror: &str,
    pending: &(dyn Fn(&MirrorView) -> Vec<String> + Sync),
) -> Result<MirrorView, AdminError> {
    let timeout = Duration::from_millis(client.timeout_ms().unsigned_abs().into());
    let request = SwitchRequest {
        mirror: mirror.to_owned(),
        topics: None,
        dry_run: false,
        accepts_differences: false,
        accepts_acl_differences: false,
        timeout,
        on_progress: |_| {},
    };
    Waiter::new(client, &request, timeout).until(pending).await
}

pub(super) async fn check_settings(
    client: &AdminClient,
    mirror: &str,
    source: Option<&SourceAccess>,
    options: &MirrorOptions,
) -> Result<SourceCheckResult, AdminError> {
    let check = SourceCheck {
        mirror: mirror.to_owned(),
        source: source.cloned(),
        options: options.clone(),
        for_forwarding: false,
    };
    check_source(client, &check).await
}

pub(super) fn expect_cluster(checked: &SourceCheckResult, id: &str) -> Result<(), AdminError> {
    if checked.cluster_id == id {
        return Ok(());
    }
    Err(AdminError::Other(format!(
        "The brokers find cluster {} at the source's address, but the mirror's source is cluster {id}",
        checked.cluster_id
    )))
}

pub(super) fn reject_conflicts(checked: &SourceCheckResult) -> Result<(), AdminError> {
    if checked.conflicts.is_empty() {
        return Ok(());
    }
    Err(AdminError::Other(format!(
        "These source topics cannot be mirrored, because their names exist in this cluster: {}. Delete them here, or leave them out of \
         the mirror with --exclude-topics",
        summary(&checked.conflicts)
    )))
}

/// A reason for each selected source topic that some broker does not mirror yet.
pub(super) fn undiscovered(view: &MirrorView, checked: &SourceCheckResult) -> Vec<String> {
    let missing = checked.topics.keys().filter(|name| !view.topic(name).is_some_and(|it| it.is_settled));
    let reasons = missing.map(|name| match view.sync.as_ref().and_then(|it| it.skipped_topics.get(name)) {
        Some(why) => format!("source topic {name} is not mirrored ({why})"),
        None => format!("source topic {name} is not mirrored yet"),
    });
    reasons.collect()
}

/// A filter that matches exactly `names`.
pub(super) fn filter_of(names: &[String]) -> NameFilter {
    let patterns: Vec<_> = names.iter().map(|name| regex::escape(name)).collect();
    NameFilter { include: patterns, exclude: Vec::new() }
}
