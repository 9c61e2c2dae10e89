//! Warns of what a switch does to dead letters. Only this cluster is contacted.

use std::time::Duration;

use tokio::time::timeout;

use super::MirrorView;
use crate::admin::configs::{self, ConfigKind};
use crate::admin::dead_letters::default_state_topic;
use crate::admin::{AdminClient, AdminError};
use crate::schema::mirror::TopicState;
use crate::types::ErrorCode;

/// The check only serves a warning, so it must not hold up a switch.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// A warning for each mirrored group whose dead-letter topic does not exist here.
pub(super) async fn missing_topics(client: &AdminClient, view: &MirrorView) -> Vec<String> {
    timeout(CHECK_TIMEOUT, find_missing_topics(client, view))
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default()
}

async fn find_missing_topics(client: &AdminClient, view: &MirrorView) -> Result<Vec<String>, AdminError> {
    let groups = view.sync.iter().flat_map(|it| &it.groups).filter(|it| view.concerns(&it.topics));
    let groups = Vec::from_iter(groups.map(|it| it.group.clone()));
    let described = configs::describe(client, ConfigKind::Group, &groups).await?;
    let mut warnings = Vec::new();
    for (group, settings) in groups.iter().zip(&described) {
        let topic =
            settings.as_ref().ok().and_then(|it| configs::value(it, "errors.deadletterqueue.topic.name"));
        let Some(topic) = topic.filter(|it| !it.is_empty() && view.topic(it).is_none()) else { continue };
        let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
        if metadata.topics.iter().any(|it| it.error_code == ErrorCode::UnknownTopicOrPartition.code()) {
            warnings.push(format!(
                "The dead-letter topic {topic} of share group {group} does not exist here, so its letters stay at the source, and \
                 records that fail here stay unsettled. Mirror it, or create it with errors.deadletterqueue.group.enable=true"
            ));
        }
    }
    Ok(warnings)
}

/// The state of a replay is copied at once, but the start offset that it has moved back only with the next sync of the groups.
pub(super) fn recent_replays(view: &MirrorView) -> impl Iterator<Item = String> {
    let is_copied = |name: &str| view.topic(name).is_some_and(|it| it.topic.state != TopicState::Stopped);
    view.topics.iter().filter(move |it| is_copied(&default_state_topic(&it.name))).map(|it| {
        format!(
            "Dead letters that were replayed after the last sync count as replayed here, but may never be delivered. If there were \
             any, run `ottla dead-letters replay {} --again --replayed-since TIME`",
            it.name
        )
    })
}
