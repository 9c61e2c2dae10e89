//! Decides whether a promotion would finish quickly, and would leave no client behind at the source.

use std::collections::BTreeMap;

use super::omissions::above_high_watermark;
use super::{MirrorView, TopicView};
use crate::admin::text::duration;
use crate::schema::mirror::TopicState;
use crate::telemetry::text::counted;
use crate::types::Ms;

const LAG_MAX_MS: Ms = 1000;
const QUIET_MIN_MS: Ms = 5000;
const CONTACT_AGE_MAX_MS: Ms = 10_000;
const GROUPS_AGE_MAX_MS: Ms = 30_000;

/// What the promotion waits for, by topic. A topic that is ready or writable has no entry.
pub(super) fn blockers(view: &MirrorView) -> BTreeMap<String, Vec<String>> {
    let fresh = view.sync.as_ref().filter(|it| it.groups_age_ms.is_some_and(|age| age <= GROUPS_AGE_MAX_MS));
    let mut readers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for group in fresh.iter().flat_map(|it| &it.groups).filter(|it| it.source_members > 0) {
        let members = counted(group.source_members as usize, "member");
        for topic in &group.topics {
            readers
                .entry(topic)
                .or_default()
                .push(format!("group {} has {members} at the source", group.group));
        }
    }
    for topic in fresh.iter().flat_map(|it| &it.read_by_hidden_groups) {
        readers
            .entry(topic)
            .or_default()
            .push(format!("a group that this user may not describe reads {topic} at the source"));
    }
    let mut blockers = BTreeMap::new();
    for topic in view.topics.iter().filter(|it| !is_writable(it)) {
        let mut reasons = Vec::new();
        if matches!(topic.topic.state, TopicState::Mirroring | TopicState::Forwarding) {
            reasons = copy_blockers(topic);
            reasons.extend(view.sync.as_ref().and_then(|it| above_high_watermark(it, &topic.name)));
            reasons.extend(readers.remove(topic.name.as_str()).unwrap_or_default());
            if fresh.is_none() {
                let error = view.sync.as_ref().and_then(|it| it.errors.first()).map(|it| format!(" ({it})"));
                reasons.push(format!("the source's groups are not synced{}", error.unwrap_or_default()));
            }
        } else {
            reasons.push(state_of(topic));
        }
        if !reasons.is_empty() {
            blockers.insert(topic.name.clone(), reasons);
        }
    }
    blockers
}

pub(super) fn is_writable(topic: &TopicView) -> bool {
    topic.topic.state == TopicState::Stopped && topic.is_settled
}

/// Says where a topic stands, for a command that needs it in another state.
pub(super) fn state_of(topic: &TopicView) -> String {
    let detail = match topic.topic.state {
        _ if !topic.is_settled => ", which a broker has yet to apply".to_owned(),
        TopicState::Paused => ", and needs `ottla mirror resume`".to_owned(),
        _ => topic.errors().first().map(|it| format!(" ({it})")).unwrap_or_default(),
    };
    format!("{} is {}{detail}", topic.name, topic.topic.state.name())
}

fn copy_blockers(topic: &TopicView) -> Vec<String> {
    let (name, lag, mut reasons) = (&topic.name, topic.lag(), topic.errors());
    if !reasons.is_empty() {
        return reasons;
    }
    let (Some(records), Some(..=CONTACT_AGE_MAX_MS)) = (lag.records, lag.contact_age_ms) else {
        return vec![format!("{name} has no contact with the source")];
    };
    let partitions = || topic.partitions.iter().flatten();
    if partitions()
        .any(|it| it.source_end > Some(it.high_watermark) && it.lag_ms.is_none_or(|ms| ms > LAG_MAX_MS))
    {
        let eta = lag.eta_ms.map(|ms| format!(" (about {} left)", duration(ms))).unwrap_or_default();
        reasons.push(format!("{name} is {} behind{eta}", counted(records as usize, "record")));
    }
    if let Some(it) = partitions().find(|it| it.quiet_ms.is_none_or(|ms| ms < QUIET_MIN_MS)) {
        reasons.push(format!(
            "{name}-{} needs {} without a direct write to the source",
            it.partition,
            duration(QUIET_MIN_MS)
        ));
    }
    if let Some(it) = partitions().find_map(|it| it.open_transactions.first()) {
        reasons.push(format!(
            "{name}-{} has an open transaction of producer {} from offset {}",
            it.partition, it.producer_id, it.first_offset
        ));
    }
    reasons
}
