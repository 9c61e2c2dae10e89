//! Turns local topics into copies. Each step starts a new leader epoch, in which followers check their logs against the leader's.

use std::collections::BTreeSet;

use super::batch::Batch;
use super::epochs;
use super::lifecycle::set_new_topics;
use super::states::{check_offsets, entry_in, new_entry, wrong_generation, wrong_state};
use crate::metadata::Topic;
use crate::metadata::mirrors::{MirrorKey, topic_records};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::TopicState::{Fenced, Mirroring, Stopped, Truncating};
use crate::schema::mirror::{Mirror, MirroredTopic, TopicVersion, is_internal_topic};
use crate::types::{Ms, Offset, TopicId};

pub(super) fn fence(batch: &mut Batch<'_>, mirror: &Mirror, topics: &[(TopicId, TopicId)], now: Ms) {
    for &(id, source_id) in topics {
        batch.topic(id, &mut |facts, topic| {
            if is_internal_topic(&topic.name) {
                return Err("Internal topics are not mirrored.".to_owned());
            }
            let fenced = new_entry(facts, mirror, (id, Some(source_id)), Fenced, now);
            match facts.image.copied_topic(id).filter(|old| old.state != Stopped) {
                None => {
                    let mut records = topic_records(facts.image, &fenced);
                    // A failback may reuse a mirror whose earlier switch has ended the discovery of topics.
                    if facts.image.mirror(&mirror.name).is_some_and(|it| it.new_topics.is_none()) {
                        records.extend(set_new_topics(facts.image, mirror, Some(Mirroring)));
                    }
                    Ok(in_next_epoch(topic, records))
                }
                Some(old)
                    if old.state == Fenced
                        && old.mirror == mirror.name
                        && old.source_id == fenced.source_id =>
                {
                    Ok(Vec::new())
                }
                Some(old) => Err(wrong_state(&old)),
            }
        });
    }
}

pub(super) fn unfence(batch: &mut Batch<'_>, mirror: &Mirror, topics: &[TopicId]) {
    for &id in topics {
        batch.topic(id, &mut |facts, topic| match facts.image.mirrored_topic(id) {
            None => Ok(Vec::new()),
            Some(entry) if entry.state == Fenced && entry.mirror == mirror.name => {
                Ok(in_next_epoch(topic, MirrorKey::Topic(id).remove(facts.image)))
            }
            Some(entry) => Err(wrong_state(&entry)),
        });
    }
    // A mirror without a copy must not keep creating topics, or copying the ACLs of topics that are writable again.
    let is_left = |it: &MirroredTopic| it.mirror == mirror.name && it.state != Stopped;
    let (image, cancelled) = (batch.before.image, BTreeSet::from_iter(topics));
    let left: Vec<_> = image.mirror_entries().filter(|it| is_left(it)).collect();
    if !left.is_empty() && left.iter().all(|it| it.state == Fenced && cancelled.contains(&it.id)) {
        batch.push(set_new_topics(image, mirror, None));
    }
}

pub(super) fn truncate(
    batch: &mut Batch<'_>,
    mirror: &Mirror,
    topics: &[(TopicVersion, Vec<Offset>)],
    now: Ms,
) {
    for (version, offsets) in topics {
        batch.topic(version.id, &mut |facts, topic| {
            let entry = entry_in(facts.image, mirror, topic)?;
            match (entry.state, entry.generation.saturating_sub(version.generation)) {
                (Fenced, 0) => {
                    check_offsets(topic, offsets)?;
                    let next = MirroredTopic { offsets: offsets.clone(), ..entry.entering(Truncating, now) };
                    Ok(in_next_epoch(topic, topic_records(facts.image, &next)))
                }
                (Truncating, 1) if entry.offsets == *offsets => Ok(Vec::new()),
                // The truncation has ended before the retry or the next batch.
                (state, 2) if state.is_copying() => Ok(Vec::new()),
                (_, 0) => Err(wrong_state(&entry)),
                _ => Err(wrong_generation(&entry)),
            }
        });
    }
}

fn in_next_epoch(topic: &Topic, mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    records.extend(epochs::jump(topic, &|epoch| epoch.saturating_add(1)));
    records
}
