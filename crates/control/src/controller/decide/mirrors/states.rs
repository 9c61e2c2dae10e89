//! The state machine of a mirrored topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::batch::{Batch, ItemResult, REASON_BYTES_MAX};
use super::lifecycle::set_new_topics;
use super::{epochs, source_topics};
use crate::controller::decide::Facts;
use crate::metadata::mirrors::topic_records;
use crate::metadata::{MetadataImage, Topic};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::TopicState::{
    self, Draining, Failed, Forwarding, Mirroring, Paused, Sealing, Stopped, Truncating,
};
use crate::schema::mirror::{ABORTED_MAX, Failure, Mirror, MirroredTopic, Switch, TopicAction, TopicChange};
use crate::telemetry::text::shortened;
use crate::types::{Ms, Offset, Rng, TopicId};

pub(super) fn new_entry(
    facts: &Facts<'_>,
    mirror: &Mirror,
    ids: (TopicId, Option<TopicId>),
    state: TopicState,
    now: Ms,
) -> MirroredTopic {
    entry_for(facts, (&mirror.name, &mirror.source_cluster_id), ids, state, now)
}

/// The first generation is a metadata offset, so it exceeds those of any earlier entry of the topic.
pub(super) fn entry_for(
    facts: &Facts<'_>,
    (mirror, source_cluster_id): (&str, &str),
    (id, source_id): (TopicId, Option<TopicId>),
    state: TopicState,
    now: Ms,
) -> MirroredTopic {
    MirroredTopic {
        id,
        mirror: mirror.to_owned(),
        source_cluster_id: source_cluster_id.to_owned(),
        restore: None,
        source_id: source_id.filter(|id| !id.is_nil()),
        state,
        generation: facts.next_offset,
        created_at: now,
        changed_at: now,
        previous: None,
        deadline: None,
        failure: None,
        accepts_gap: false,
        local_settings: BTreeSet::new(),
        initial_ends: Vec::new(),
        switch: None,
        offsets: Vec::new(),
    }
}

pub(super) fn entry_in(
    image: &MetadataImage,
    mirror: &Mirror,
    topic: &Topic,
) -> Result<Arc<MirroredTopic>, String> {
    let entry = image.mirrored_topic(topic.id).filter(|entry| entry.mirror == mirror.name);
    entry.ok_or_else(|| format!("The topic is not in mirror '{}'.", mirror.name))
}

pub(super) fn wrong_state(entry: &MirroredTopic) -> String {
    if entry.restore.is_some() {
        return "The topic is being restored from a backup.".to_owned();
    }
    format!("The topic is {} in mirror '{}'.", entry.state.name(), entry.mirror)
}

pub(super) fn wrong_generation(entry: &MirroredTopic) -> String {
    format!("The state of the topic has changed since the request, and is now {}.", entry.state.name())
}

pub(super) fn check_offsets(topic: &Topic, offsets: &[Offset]) -> Result<(), String> {
    if offsets.len() != topic.partitions.len() || offsets.iter().any(|offset| *offset < 0) {
        return Err(format!(
            "Each of the {} partitions needs an offset of at least 0.",
            topic.partitions.len()
        ));
    }
    Ok(())
}

/// The state in which new topics start after a pause of the whole mirror: they forward if all others do.
pub(super) fn state_after_pause(image: &MetadataImage, mirror: &Mirror) -> TopicState {
    let mut copies =
        image.mirrored_topics().filter(|it| it.mirror == mirror.name && it.state.is_copy()).peekable();
    let forwards = copies.peek().is_some() && copies.all(|it| it.running_state() == Forwarding);
    running(forwards)
}

fn running(forwards: bool) -> TopicState {
    if forwards { Forwarding } else { Mirroring }
}

pub(super) fn act_on_topics(
    batch: &mut Batch<'_>,
    mirror: &Mirror,
    names: &[String],
    action: TopicAction,
    now: Ms,
) {
    for name in names {
        batch.item(name, &mut |facts| {
            let topic = facts.image.topics().get(name).ok_or("The topic does not exist.")?;
            let entry = entry_in(facts.image, mirror, topic)?;
            act(facts.image, topic, &entry, action, now)
        });
    }
}

/// Skips the topics that have been switched.
pub(super) fn act_on_mirror(batch: &mut Batch<'_>, mirror: &Mirror, action: TopicAction, now: Ms) {
    let image = batch.before.image;
    for entry in image.mirrored_topics().filter(|it| it.mirror == mirror.name && it.state.is_copy()) {
        batch.topic(entry.id, &mut |facts, topic| act(facts.image, topic, &entry, action, now));
    }
    let new_topics = mirror.new_topics.and_then(|state| match (action, state) {
        (TopicAction::Failover, _) => None,
        (TopicAction::Promote { .. }, _) if !batch.has_rejections() => None,
        (TopicAction::Pause, _) => Some(Paused),
        (TopicAction::Resume { .. }, Paused) => Some(state_after_pause(image, mirror)),
        (TopicAction::Forward { enabled }, Mirroring | Forwarding) => Some(running(enabled)),
        _ => Some(state),
    });
    batch.push(set_new_topics(image, mirror, new_topics));
}

fn act(
    image: &MetadataImage,
    topic: &Topic,
    entry: &MirroredTopic,
    action: TopicAction,
    now: Ms,
) -> ItemResult {
    use TopicAction::{Failover, Forward, Pause, Promote, Resume};
    let next = match (action, entry.state) {
        (Pause, Paused)
        | (Resume { .. }, Mirroring | Forwarding | Draining)
        | (Forward { enabled: true }, Forwarding)
        | (Forward { enabled: false }, Mirroring)
        | (Promote { .. }, Draining | Sealing | Stopped)
        | (Failover, Sealing | Stopped) => return Ok(Vec::new()),
        (Pause, Mirroring | Forwarding) => entry.interrupted(Paused, now),
        (Resume { accept_gap }, Paused | Failed) => {
            MirroredTopic { accepts_gap: accept_gap, ..entry.entering(entry.running_state(), now) }
        }
        (Forward { enabled }, Mirroring | Forwarding) => entry.entering(running(enabled), now),
        (Forward { enabled }, Paused | Failed) => {
            MirroredTopic { previous: Some(running(enabled)), ..entry.clone() }
        }
        (Promote { timeout_ms: ..=0 }, _) => return Err("The timeout must be positive.".to_owned()),
        (Promote { timeout_ms }, Mirroring | Forwarding) => MirroredTopic {
            deadline: Some(now.saturating_add(timeout_ms)),
            ..entry.interrupted(Draining, now)
        },
        (Failover, Mirroring | Paused | Forwarding | Draining | Failed) => {
            return Ok(seal(image, topic, entry, true, now));
        }
        _ => return Err(wrong_state(entry)),
    };
    Ok(topic_records(image, &next))
}

pub(super) fn seal(
    image: &MetadataImage,
    topic: &Topic,
    entry: &MirroredTopic,
    is_failover: bool,
    now: Ms,
) -> Vec<MetadataRecord> {
    let first_local_epoch = epochs::first_local(topic);
    let switch = Some(Switch { is_failover, first_local_epoch, aborted: Vec::new() });
    let mut records = epochs::jump(topic, &|_| first_local_epoch);
    records.extend(topic_records(image, &MirroredTopic { switch, ..entry.entering(Sealing, now) }));
    records
}

/// Decides a broker's change, which is based on `generation`.
pub(super) fn change(
    facts: &Facts<'_>,
    topic: &Topic,
    entry: &MirroredTopic,
    (generation, change): (i64, &TopicChange),
    now: Ms,
    rng: &mut Rng,
) -> ItemResult {
    use TopicChange::{AbandonPromotion, Configure, Fail, Grow, RaiseEpochs, Seal, Stop, Truncated};
    let image = facts.image;
    if generation != entry.generation {
        let is_reached = matches!(
            (change, entry.state),
            (Fail(_), Failed)
                | (AbandonPromotion | Truncated, Mirroring | Forwarding)
                | (Seal, Sealing)
                | (Stop { .. }, Stopped)
        );
        let is_retry = is_reached && generation == entry.generation - 1;
        return if is_retry { Ok(Vec::new()) } else { Err(wrong_generation(entry)) };
    }
    match (change, entry.state) {
        (Grow(count), Mirroring | Forwarding | Draining | Paused) => {
            source_topics::grow(facts, topic, *count, rng)
        }
        (Configure(values), state) if state.is_copy() => {
            source_topics::configure(facts, topic, entry, values)
        }
        (RaiseEpochs(source_epoch), state) if state.is_copy() => {
            let raised = epochs::above(*source_epoch)?;
            Ok(epochs::jump(topic, &|epoch| if epoch > *source_epoch { epoch } else { raised }))
        }
        (Fail(_), Failed) => Ok(Vec::new()),
        (Fail(Failure { cause, message }), Mirroring | Forwarding | Draining | Paused) => {
            let failure =
                Some(Failure { cause: *cause, message: shortened(message, REASON_BYTES_MAX).into_owned() });
            Ok(without_switch(image, entry, &MirroredTopic { failure, ..entry.interrupted(Failed, now) }))
        }
        (AbandonPromotion, Draining) => {
            Ok(without_switch(image, entry, &entry.entering(entry.running_state(), now)))
        }
        (Seal, Draining) => Ok(seal(image, topic, entry, false, now)),
        (Stop { offsets, aborted }, Sealing) => {
            check_offsets(topic, offsets)?;
            let aborted = aborted.iter().take(ABORTED_MAX).cloned().collect();
            let switch = entry.switch.clone().map(|switch| Switch { aborted, ..switch });
            Ok(topic_records(
                image,
                &MirroredTopic { switch, offsets: offsets.clone(), ..entry.entering(Stopped, now) },
            ))
        }
        (Truncated, Truncating) => Ok(topic_records(image, &entry.entering(Mirroring, now))),
        _ => Err(wrong_state(entry)),
    }
}

/// Stores `next`. If that ends a pending promotion of the whole mirror, the discovery of topics resumes.
fn without_switch(image: &MetadataImage, entry: &MirroredTopic, next: &MirroredTopic) -> Vec<MetadataRecord> {
    let mut records = topic_records(image, next);
    if let Some(mirror) =
        image.mirror(&entry.mirror).filter(|it| entry.state == Draining && it.new_topics.is_none())
    {
        records.extend(set_new_topics(image, &mirror, entry.previous));
    }
    records
}

/// The records that follow the restore of `topic`. A copy returns paused, because following the source's log start could delete the
/// restored records. Under another name it has no source topic, and is failed over.
pub(in crate::controller::decide) fn after_restore(
    image: &MetadataImage,
    topic: &Topic,
    is_renamed: bool,
    has_new_retention: bool,
    now: Ms,
) -> Vec<MetadataRecord> {
    // The restore of a backup continues where it was.
    match image.mirror_entry(topic.id).filter(|entry| entry.restore.is_none()) {
        None => Vec::new(),
        Some(entry) if is_renamed && entry.state.is_copy() => seal(image, topic, entry, true, now),
        Some(entry) => {
            let mut next = entry.suspended(now);
            next.local_settings.extend(has_new_retention.then(|| "retention.ms".to_owned()));
            topic_records(image, &next)
        }
    }
}
