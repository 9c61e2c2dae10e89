//! Decides AlterRestore: a topic is restored from a backup as a copy that has no mirror, and whose steps the client drives.

use std::sync::Arc;

use super::batch::{Batch, ItemResult};
use super::{epochs, lifecycle, reason, source_topics, states};
use crate::controller::command::{ApiError, NewTopic};
use crate::controller::decide::features::not_supported;
use crate::controller::decide::{Facts, topics};
use crate::metadata::mirrors::topic_records;
use crate::metadata::supported::BACKUP_RESTORE;
use crate::metadata::{MetadataImage, Topic};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::TopicState::{Mirroring, Sealing, Stopped};
use crate::schema::mirror::{MirrorCommandResult, MirroredTopic, TopicChange, is_internal_topic};
use crate::schema::restore::{NewRestore, RESTORE_MIRROR, RestoreChange, RestoreTarget, RestoredTopic};
use crate::types::{CollectBTree, ErrorCode, Ms, Rng};

const ORIGIN_BYTES_MAX: usize = 255;

pub fn describe(facts: &Facts<'_>) -> RestoreTarget {
    let restored = |topic: &Topic| {
        let entry = facts.image.restored_topic(topic.id)?;
        let replicas = topic.iter().next().map_or(0, |(_, it)| it.replication_factor());
        Some(RestoredTopic {
            id: topic.id,
            origin: entry.restore.clone()?,
            state: entry.state,
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        })
    };
    RestoreTarget {
        broker_count: facts.usable_brokers().count(),
        default_replication_factor: facts.rules.default_replication_factor,
        topics: facts.image.topics().iter().map(|it| (it.name.to_string(), restored(it))).collect_btree(),
    }
}

pub fn alter(
    facts: &Facts<'_>,
    (change, validate_only): (&RestoreChange, bool),
    now: Ms,
    rng: &mut Rng,
) -> Result<(Vec<MetadataRecord>, MirrorCommandResult), ApiError> {
    let mut batch = Batch::new(facts, validate_only);
    match change {
        RestoreChange::Begin(wanted) => {
            if let Some(node) = not_supported(facts, BACKUP_RESTORE, 1) {
                let node = node.trim_end_matches('.');
                let message = format!("Upgrade every node before you restore a backup ({node}).");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
            // A dry run has no batch limit.
            let counts = wanted.iter().map(|it| i64::from(it.partition_count.max(1)));
            let total = i32::try_from(counts.sum::<i64>().max(1)).unwrap_or(i32::MAX);
            source_topics::check_new_partitions(total)
                .map_err(|why| ApiError::new(ErrorCode::PolicyViolation, why))?;
            for new in wanted {
                batch.item(&new.name, &mut |facts| begin(facts, new, now, rng));
            }
        }
        RestoreChange::Seal(ids) => {
            for id in ids {
                batch.topic(*id, &mut |facts, topic| {
                    let entry = entry_of(facts.image, topic)?;
                    let is_due = entry.state == Mirroring;
                    Ok(if is_due { states::seal(facts.image, topic, &entry, true, now) } else { Vec::new() })
                });
            }
        }
        RestoreChange::Finish(topics) => {
            for (id, offsets) in topics {
                batch.topic(*id, &mut |facts, topic| {
                    let entry = entry_of(facts.image, topic)?;
                    let stop = TopicChange::Stop { offsets: offsets.clone(), aborted: Vec::new() };
                    match entry.state {
                        Stopped => Ok(Vec::new()),
                        Sealing => states::change(facts, topic, &entry, (entry.generation, &stop), now, rng),
                        _ => Err("The topic is not sealed.".to_owned()),
                    }
                });
            }
        }
    }
    batch.finish()
}

fn entry_of(image: &MetadataImage, topic: &Topic) -> Result<Arc<MirroredTopic>, String> {
    image.restored_topic(topic.id).ok_or_else(|| "The topic is not being restored.".to_owned())
}

/// Creates the topic in one batch with its entry, so that it is never writable.
fn begin(facts: &Facts<'_>, new: &NewRestore, now: Ms, rng: &mut Rng) -> ItemResult {
    let (image, origin) = (facts.image, &new.origin);
    let configs = new.configs.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
    if let Some(topic) = image.topics().get(&new.name)
        && let Some(entry) = image.restored_topic(topic.id)
        && entry.restore.as_ref().is_some_and(|it| it.point == origin.point && it.topic == origin.topic)
    {
        let is_finished = entry.state == Stopped;
        return if is_finished {
            Ok(Vec::new())
        } else {
            source_topics::configure(facts, topic, &entry, &configs.collect_btree())
        };
    }
    if is_internal_topic(&new.name) {
        return Err("Internal topics are not restored.".to_owned());
    }
    for (subject, text) in [("The point's key", &origin.point), ("The source topic", &origin.topic)] {
        lifecycle::check_text(subject, text, ORIGIN_BYTES_MAX).map_err(reason)?;
    }
    source_topics::check_new_partitions(new.partition_count)?;
    let epoch = epochs::above(new.leader_epoch)?;
    let definition = NewTopic {
        name: new.name.clone(),
        partitions: new.partition_count,
        replication_factor: new.replication_factor,
        configs: configs.collect(),
        ..NewTopic::default()
    };
    let (created, records) = topics::create_one(facts, &definition, rng).map_err(reason)?;
    let entry = states::entry_for(facts, (RESTORE_MIRROR, ""), (created.id, None), Mirroring, now);
    let mut all = if image.has_mirroring_state() { Vec::new() } else { lifecycle::enable(image, rng) };
    all.extend(topic_records(image, &MirroredTopic { restore: Some(origin.clone()), ..entry }));
    all.extend(epochs::start_in(epoch, records));
    Ok(all)
}
