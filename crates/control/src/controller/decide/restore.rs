//! Restores a deleted topic under its old topic id.
//!
//! Nothing is written to a deleted topic, so the ISR and the ELR of its deletion still have every acknowledged record, except for replicas
//! that have since had an unclean shutdown or lost their log directory.

use std::sync::Arc;

use crate::config::Props;
use crate::config::remote_storage::is_true;
use crate::config::topic_policy::TopicShape;
use crate::metadata::deleted_topics::{DeletedTopic, config_record};
use crate::metadata::snapshot::partition_record;
use crate::metadata::{ConfigResource, MetadataDelta, NO_LEADER, Partition, Topic};
use crate::schema::metadata::{MetadataRecord, TopicRecord};
use crate::types::{ErrorCode, Ms, NodeId, PartitionIndex};

use super::super::command::ApiError;
use super::change::Electorate;
use super::deletion::{DeletedTopicRef, forget};
use super::topic_policy::PolicyCheck;
use super::{Facts, configs, mirrors, topics};

/// What to restore, and what to change about it.
#[derive(Clone, Debug)]
pub struct Restore {
    pub topic: DeletedTopicRef,
    pub new_name: Option<String>,
    /// Replaces the topic's `retention.ms`.
    pub retention_ms: Option<Ms>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub deleted: DeletedTopic,
    /// The age at which the restored topic's records are deleted; -1 if they never are.
    pub retention_ms: Ms,
}

pub fn restore(
    facts: &Facts<'_>,
    wanted: &Restore,
    now: Ms,
) -> Result<(Vec<MetadataRecord>, Restored), ApiError> {
    let deleted = wanted.topic.find(facts.image)?;
    let malformed = || {
        let message = format!("The metadata of the deleted topic '{}' cannot be read.", deleted.name);
        ApiError::new(ErrorCode::UnknownServerError, message)
    };
    let mut state = deleted.state(facts.image).ok_or_else(malformed)?;
    let name = wanted.new_name.as_deref().unwrap_or(&deleted.name);
    check_name(facts, &deleted, name, &state.configs)?;
    let resource = ConfigResource::topic(name);
    let old_configs = state.configs.clone();
    if let Some(ms) = wanted.retention_ms {
        state.configs.insert("retention.ms".to_owned(), ms.to_string());
        configs::validate(facts, &resource, &state.configs)?;
    }
    // The policy judges only what the restore changes, so a topic can always return as it was.
    let [before, after] = [(&*deleted.name, &old_configs), (name, &state.configs)]
        .map(|(name, settings)| TopicShape { settings: Some(settings), ..TopicShape::named(name) });
    PolicyCheck::of(facts).admit(Some(&before), &after)?;
    let config = facts.layers().topic(&state.configs);
    let retention_ms = if config.cleanup_delete { config.retention_ms } else { -1 };
    let age_ms = now.saturating_sub(deleted.deleted_at);
    if (0..=age_ms).contains(&retention_ms) {
        let message = format!(
            "Topic '{}' was deleted {age_ms} ms ago, so retention.ms={retention_ms} would delete all its records \
             at once. Restore it with a longer retention (--retention-ms; -1 for no limit).",
            deleted.name
        );
        return Err(ApiError::new(ErrorCode::PolicyViolation, message));
    }

    let mut records = vec![TopicRecord { name: name.to_owned(), topic_id: deleted.id.0 }.into()];
    records.extend(state.configs.iter().map(|(key, value)| config_record(&resource, key, Some(value))));
    // Elections go by the topic's own settings, so they run on an image that has the topic as it was.
    let (mut image, mut delta) = (facts.image.clone(), MetadataDelta::default());
    let old_partitions: Vec<MetadataRecord> = state.partitions.into_iter().map(Into::into).collect();
    for record in records.iter().chain(&old_partitions) {
        image.apply(record, &mut delta).map_err(|_| malformed())?;
    }
    let topic = image.topics().get_by_id(deleted.id).map(Arc::clone).ok_or_else(malformed)?;
    let with_topic = Facts { image: &image, ..*facts };
    let electorate = Electorate::of(&with_topic);
    let is_unclean = |broker| deleted.has_unclean_replica_on(facts.image, broker);
    let mut elected = Topic::clone(&topic);
    for (index, old) in topic.iter() {
        let partition = elect(&electorate, &topic, index, old, is_unclean).ok_or_else(malformed)?;
        records.push(partition_record(deleted.id.0, index, &partition));
        elected.partitions.set(index as usize, Arc::new(partition));
    }
    records.extend(mirrors::after_restore(
        facts.image,
        &elected,
        name != &*deleted.name,
        wanted.retention_ms.is_some(),
        now,
    ));
    records.extend(forget(facts.image, std::slice::from_ref(&deleted)));
    Ok((records, Restored { deleted, retention_ms }))
}

fn check_name(
    facts: &Facts<'_>,
    deleted: &DeletedTopic,
    name: &str,
    configs: &Props,
) -> Result<(), ApiError> {
    let is_set = |key: &str| is_true(configs.get(key).map(String::as_str));
    let is_tiered = is_set("remote.storage.enable") || is_set("remote.log.delete.on.disable");
    if is_tiered && name != &*deleted.name {
        let message = format!(
            "Topic '{}' can only be restored under its own name, which is part of the keys of its remote segments.",
            deleted.name
        );
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    topics::check_new_name(facts, name).map_err(|error| match error.code {
        ErrorCode::TopicAlreadyExists => {
            let way_out = if is_tiered { "" } else { ", or restore under another name (--as)" };
            ApiError::new(error.code, format!("Topic '{name}' already exists. Delete it first{way_out}."))
        }
        _ => error,
    })
}

/// The state in which a partition returns: in the next leader epoch, and led by a replica that has every acknowledged record. If no such
/// replica is available, the partition has no leader until one is.
fn elect(
    electorate: &Electorate<'_>,
    topic: &Topic,
    index: PartitionIndex,
    old: &Partition,
    is_unclean: impl Fn(NodeId) -> bool,
) -> Option<Partition> {
    let has_log =
        |broker: NodeId| old.directory_of(broker).is_some_and(|it| electorate.is_online(broker, it));
    let trusted = |brokers: &[NodeId]| -> Box<[NodeId]> {
        brokers.iter().copied().filter(|broker| has_log(*broker) && !is_unclean(*broker)).collect()
    };
    let mut start = Partition { isr: trusted(&old.isr), elr: trusted(&old.elr), ..old.clone() };
    if start.isr.is_empty() && start.elr.is_empty() {
        // As after a power loss of the whole ISR, one replica is chosen. If recovery truncates its log, it fetches the missing records
        // from the others before it leads, which it does only as the sole ISR member.
        let candidates = old.isr.iter().chain(&old.elr).copied();
        let best =
            candidates.min_by_key(|it| (!has_log(*it), !electorate.may_lead(old, *it), *it != old.leader));
        start.isr = best.into_iter().collect();
    }
    if !start.isr.contains(&start.leader) {
        start.leader = NO_LEADER;
    }
    let mut change = electorate.change(topic, index, &start);
    change.isr.retain(|broker| electorate.may_lead(old, *broker));
    let elected = match change.record() {
        Some(record) => start.after(&record).ok()?,
        None => start,
    };
    Some(Partition {
        leader_epoch: old.leader_epoch.saturating_add(1),
        partition_epoch: old.partition_epoch.saturating_add(1),
        ..elected
    })
}
