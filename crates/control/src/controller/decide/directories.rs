//! Log directories of brokers: which replicas lie in them, and what follows when one fails or is full (KIP-858).
//!
//! A replica in a failed directory is as good as gone: it leaves the in-sync replicas, and another one leads. That is
//! written into the registration, so it holds until the broker starts again.
//!
//! A full directory is Kafka's brokers' end, and here it need not be: nothing in it is lost, and what is there can be read.
//! So its replicas give way where others are in sync, and a leader only where they are enough for `min.insync.replicas`:
//! else nothing would be acknowledged either, and what was could be out of sight of readers, whom a new leader has to keep waiting.
//! It leads on then, and appends to it fail until there is room. Nothing of this is kept. A replica that has given way is in
//! sync again once it has caught up, which it cannot before there is room; the broker tells of a full directory for as long as
//! it is full, so that those who come into sync later take over then.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::config::internal_topics::REMOTE_LOG_METADATA;
use crate::metadata::topics::directory;
use crate::metadata::versions::{CORDONED_LOG_DIRS, LOG_DIRS};
use crate::metadata::{Broker, MetadataDelta, NO_LEADER, Partition, ReplicaInDir};
use crate::schema::metadata::{BrokerRegistrationChangeRecord, MetadataRecord, PartitionChangeRecord};
use crate::types::{BrokerEpoch, ErrorCode, NodeId, PartitionIndex, TopicId};

use super::super::command::{ApiError, LogDirsState, Reply};
use super::brokers::{change_where, records};
use super::change::Electorate;
use super::{Decision, Facts};

/// True if a broker says that no log directory is left to it.
pub(super) fn have_all_failed(broker: &Broker, dirs: &LogDirsState) -> bool {
    !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|dir| dirs.offline.contains(dir))
}

/// What follows from a heartbeat's word about directories, as far as it is new.
pub(super) fn news(facts: &Facts<'_>, broker: &Broker, dirs: &LogDirsState) -> Vec<MetadataRecord> {
    if have_all_failed(broker, dirs) {
        return Vec::new();
    }
    // Before this version partitions do not say which directories they are in, and only what is true of all can be told.
    let are_named = facts.image.features().metadata_version() >= LOG_DIRS;
    let mut news = if are_named { failed(facts, broker, &dirs.offline) } else { Vec::new() };
    if news.is_empty() && !broker.fenced {
        news = without_room(facts, broker.id, &dirs.full);
    }
    news.extend(cordoned(facts, broker, dirs.cordoned.as_deref()));
    news
}

fn cordoned(facts: &Facts<'_>, broker: &Broker, cordoned: Option<&[Uuid]>) -> Option<MetadataRecord> {
    let is_known = broker.cordoned_log_dirs.as_deref().unwrap_or_default() == cordoned?;
    if is_known || facts.image.features().metadata_version() < CORDONED_LOG_DIRS {
        return None;
    }
    let change = BrokerRegistrationChangeRecord {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        cordoned_log_dirs: cordoned.map(<[Uuid]>::to_vec),
        ..BrokerRegistrationChangeRecord::default()
    };
    Some(change.into())
}

fn failed(facts: &Facts<'_>, broker: &Broker, offline: &[Uuid]) -> Vec<MetadataRecord> {
    let left: Vec<Uuid> = broker.log_dirs.iter().copied().filter(|dir| !offline.contains(dir)).collect();
    if left.len() == broker.log_dirs.len() {
        return Vec::new();
    }
    let change: MetadataRecord = BrokerRegistrationChangeRecord {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        log_dirs: left,
        ..BrokerRegistrationChangeRecord::default()
    }
    .into();
    // Who may lead is decided on the cluster as it will be.
    let mut after = facts.image.clone();
    if after.apply(&change, &mut MetadataDelta::default()).is_err() {
        debug_assert!(false, "the broker is registered in this epoch");
        return Vec::new();
    }
    let after = Facts { image: &after, ..*facts };
    let electorate = Electorate::of(&after);
    let concerns = |p: &Partition| {
        (p.leader == broker.id || p.isr.contains(&broker.id))
            && p.directory_of(broker.id).is_some_and(|dir| !electorate.is_online(broker.id, dir))
    };
    let changes = change_where(&after, &electorate, concerns, |change| change.leave_isr(broker.id));
    std::iter::once(change).chain(records(changes)).collect()
}

fn without_room(facts: &Facts<'_>, broker: NodeId, full: &[Uuid]) -> Vec<MetadataRecord> {
    if full.is_empty() {
        return Vec::new();
    }
    let electorate = Electorate::without(facts, broker);
    let concerns = |p: &Partition| {
        p.isr.len() > 1
            && p.isr.contains(&broker)
            && !(p.leader == broker && full.contains(&LogDirsState::IS_NEWLY_FULL))
            && p.directory_of(broker).is_some_and(|dir| full.contains(&dir))
    };
    let mut records = Vec::new();
    // Uploads free the disks, and need this topic to keep its minimum ISR.
    let has_reserve = |topic: &str| topic == REMOTE_LOG_METADATA && full.contains(&LogDirsState::HAS_RESERVE);
    for topic in facts.image.topics().iter().filter(|topic| !has_reserve(&topic.name)) {
        for (index, partition) in topic.iter().filter(|(_, partition)| concerns(partition)) {
            // An election without loss: room is no reason for any.
            let mut change = electorate.change(topic, index, partition);
            change.leave_isr(broker);
            if partition.leader != broker || change.is_isr_enough() {
                let record = change.record().filter(|record| record.leader != NO_LEADER);
                records.extend(record.map(MetadataRecord::from));
            }
        }
    }
    records
}

/// A broker says which directories its replicas lie in.
pub(super) fn assign(
    facts: &Facts<'_>,
    broker: NodeId,
    epoch: BrokerEpoch,
    replicas: &[ReplicaInDir],
) -> Result<Decision, ApiError> {
    facts.broker_in_epoch(broker, epoch)?;
    if facts.image.features().metadata_version() < LOG_DIRS {
        let why = "Directory assignment is not supported yet.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    let electorate = Electorate::of(facts);
    let mut seen: BTreeSet<(TopicId, PartitionIndex)> = BTreeSet::new();
    let mut records = Vec::new();
    let mut answers = Vec::with_capacity(replicas.len());
    for replica in replicas {
        let answer = if seen.insert((replica.topic, replica.partition)) {
            assign_one(facts, &electorate, broker, replica)
                .map(|record| records.extend(record.map(MetadataRecord::from)))
        } else {
            Err(ErrorCode::InvalidRequest)
        };
        answers.push((*replica, answer));
    }
    Ok(Decision { records, reply: Reply::AssignReplicasToDirs(answers) })
}

/// The record that puts the replica there, with what follows: it may lead now, or may not any more.
fn assign_one(
    facts: &Facts<'_>,
    electorate: &Electorate<'_>,
    broker: NodeId,
    replica: &ReplicaInDir,
) -> Result<Option<PartitionChangeRecord>, ErrorCode> {
    let topic = facts.image.topics().get_by_id(replica.topic).ok_or(ErrorCode::UnknownTopicId)?;
    let before = topic.partition(replica.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let at = before.replicas.iter().position(|node| *node == broker);
    let mut after = Partition::clone(before);
    match at.and_then(|at| after.directories.get_mut(at)) {
        Some(dir) => *dir = replica.dir,
        None => return Err(ErrorCode::NotLeaderOrFollower),
    }
    let mut change = electorate.change(topic, replica.partition, &after);
    change.election = electorate.election(topic);
    if !electorate.is_online(broker, replica.dir) {
        change.leave_isr(broker);
    }
    if electorate.has_elr() && replica.dir == directory::LOST {
        change.untrusted = Some(broker);
    }
    let mut record = change.record();
    if after.directories != before.directories {
        let record = record.get_or_insert_with(|| PartitionChangeRecord {
            partition_id: replica.partition,
            topic_id: replica.topic.0,
            ..PartitionChangeRecord::default()
        });
        record.directories.get_or_insert_with(|| after.directories.to_vec());
    }
    Ok(record)
}

#[cfg(test)]
#[path = "directories_test.rs"]
mod tests;
