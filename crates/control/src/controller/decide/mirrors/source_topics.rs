//! Follows the source's topics, partition counts and settings.

use std::collections::BTreeMap;

use super::batch::{Batch, ItemResult};
use super::{epochs, reason, states};
use crate::controller::command::{ConfigChange, ConfigOp, NewPartitions, NewTopic};
use crate::controller::decide::{Facts, RECORDS_PER_COMMAND_MAX, configs, elr, partitions, pending, topics};
use crate::metadata::mirrors::topic_records;
use crate::metadata::{ConfigResource, Topic};
use crate::schema::mirror::{Mirror, MirroredTopic, SourceTopic, TopicState};
use crate::types::{Ms, Rng};

/// Creates each topic in one batch with its entry, so that it is never writable.
pub(super) fn add(batch: &mut Batch<'_>, mirror: &Mirror, sources: &[SourceTopic], now: Ms, rng: &mut Rng) {
    let is_paused = mirror.new_topics == Some(TopicState::Paused);
    let previous = is_paused.then(|| states::state_after_pause(batch.before.image, mirror));
    for source in sources {
        batch.item(&source.name, &mut |facts| {
            let image = facts.image;
            if image
                .mirrored_topic(image.topics().id_of(&source.name))
                .is_some_and(|it| it.mirror == mirror.name)
            {
                return Ok(Vec::new());
            }
            let state = mirror.new_topics.filter(|_| image.mirror_selects(&mirror.name, &source.name));
            let state = state.ok_or("The mirror does not select the topic.")?;
            let epoch = epochs::above(source.leader_epoch)?;
            let (created, records) =
                topics::create_one(facts, &definition(facts, source)?, rng).map_err(reason)?;
            let entry = states::new_entry(facts, mirror, (created.id, source.source_id), state, now);
            let count = source.ends.iter().rposition(|end| *end > 0).map_or(0, |last| last + 1);
            let initial_ends = source.ends[..count.min(source.partition_count as usize)].to_vec();
            let mut all = topic_records(image, &MirroredTopic { previous, initial_ends, ..entry });
            all.extend(epochs::start_in(epoch, records));
            Ok(all)
        });
    }
}

fn definition(facts: &Facts<'_>, source: &SourceTopic) -> Result<NewTopic, String> {
    check_new_partitions(source.partition_count)?;
    // Fenced brokers count, so that a restart does not leave a topic with too few replicas.
    let brokers = i16::try_from(facts.usable_brokers().count()).unwrap_or(i16::MAX);
    let wanted = source.replication_factor.max(facts.rules.default_replication_factor);
    Ok(NewTopic {
        name: source.name.clone(),
        partitions: source.partition_count,
        replication_factor: wanted.min(brokers).max(1),
        configs: source.configs.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect(),
        ..NewTopic::default()
    })
}

pub(super) fn check_new_partitions(count: i32) -> Result<(), String> {
    match usize::try_from(count) {
        Ok(1..=RECORDS_PER_COMMAND_MAX) => Ok(()),
        _ => {
            Err(format!("Cannot create {count} partitions at once. The limit is {RECORDS_PER_COMMAND_MAX}."))
        }
    }
}

pub(super) fn grow(facts: &Facts<'_>, topic: &Topic, count: i32, rng: &mut Rng) -> ItemResult {
    let additional = count.saturating_sub(topic.partitions.len() as i32);
    if additional <= 0 {
        return Ok(Vec::new());
    }
    check_new_partitions(additional)?;
    let wanted = NewPartitions { topic: topic.name.clone(), count, assignments: None };
    let records = partitions::create_for(facts, &wanted, rng).map_err(reason)?;
    Ok(epochs::start_in(epochs::highest(topic), records))
}

/// Skips the operator's keys. The coordinator may have read the entry before they were set, or may run an older release.
pub(super) fn configure(
    facts: &Facts<'_>,
    topic: &Topic,
    entry: &MirroredTopic,
    values: &BTreeMap<String, Option<String>>,
) -> ItemResult {
    let changes = values.iter().filter(|it| !entry.local_settings.contains(it.0)).map(|(name, value)| {
        let op = if value.is_some() { ConfigOp::Set } else { ConfigOp::Delete };
        ConfigChange { name: name.clone(), op, value: value.clone() }
    });
    let resource = ConfigResource::topic(topic.name.clone());
    let mut records = configs::alter_one(facts, &resource, &changes.collect::<Vec<_>>()).map_err(reason)?;
    records.extend(elr::after_changes(facts, &records));
    records.extend(pending::after_changes(facts, &records));
    Ok(records)
}
