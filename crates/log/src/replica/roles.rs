//! From metadata to partitions: who leads, what is new, what goes.
//!
//! The publisher calls [`ReplicaManager::apply`] for every change of the image, one after another. It looks at what has
//! changed and at nothing else, so that a change costs the same however many partitions there are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use uuid::Uuid;

use super::kept_logs::{is_restored, kept_directory};
use super::manager::{ReplicaManager, Slot, TopicReplicas};
use super::partition::Partition;
use super::settings::PartitionSettings;
use super::upkeep::damage::may_be_fetched_again;
use crate::config::schema_validation::SchemaValidation;
use crate::health::Code;
use crate::metadata::topics::directory;
use crate::metadata::{
    ConfigResource, MetadataDelta, MetadataImage, Partition as Registration, ResourceType, Topic,
};
use crate::schema::mirror::TopicState;
use crate::storage::{Log, StorageError};
use crate::types::{
    CollectBTree, ErrorCode, NodeId, Offset, PartitionIndex, ShrinkIfSparse as _, TopicId, TopicName,
    TopicPartition,
};

/// How many damaged places of one log are cut away at the start, each before the last one.
const CUTS_MAX: usize = 16;

/// Works out a topic's settings from the image and the broker's own configuration.
pub type SettingsOf = Box<dyn Fn(&MetadataImage, &str) -> PartitionSettings + Send + Sync>;

impl ReplicaManager {
    /// Makes the partitions of this broker what `image` says they are.
    pub fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        if !delta.brokers.is_empty() {
            self.shared.brokers.store(Arc::new(image.brokers().clone()));
        }
        self.shared.predecessors.note(self.node_id, image, delta);
        let deleted =
            delta.topics_deleted.iter().filter_map(|(id, name)| self.delete_topic(image, delta, *id, name));
        self.update_kept_logs(image, delta, &deleted.collect::<Vec<_>>());
        // A topic becomes read-only before its roles change, and writable only after that.
        let is_read_only =
            |id: &TopicId| image.mirrored_topic(*id).is_some_and(|it| it.state != TopicState::Stopped);
        let (read_only, writable): (Vec<_>, Vec<_>) = delta.mirrored_topics_changed().partition(is_read_only);
        self.update_mirroring(image, &read_only);
        for (id, changed) in &delta.partitions {
            if let Some(topic) = image.topics().get_by_id(*id) {
                let is_restored = is_restored(delta, *id);
                self.update_topic(image, delta, topic, changed, is_restored);
                if is_restored {
                    self.report_open_transactions(*id);
                }
            }
        }
        self.update_mirroring(image, &writable);
        if !delta.brokers.is_empty() {
            self.check_offline_replicas(image);
        }
        self.update_settings(image, delta);
        self.log_role_changes(image, delta);
    }

    fn update_mirroring(&self, image: &MetadataImage, topics: &[TopicId]) {
        for topic in topics.iter().filter_map(|id| self.topic_by_id(*id)) {
            topic.iter().for_each(|partition| partition.set_mirroring(image));
        }
    }

    /// Logs one line for all partitions whose leadership this broker gains or loses.
    fn log_role_changes(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let (mut gained, mut lost) = (0, 0);
        for (id, changed) in &delta.partitions {
            // The controller logs the creation of a topic.
            let [Some(before), Some(after)] = [&delta.before, image].map(|it| it.topics().get_by_id(*id))
            else {
                continue;
            };
            for index in changed {
                let [led, leads] = [before, after]
                    .map(|it| it.partition(*index).is_some_and(|it| it.leader == self.node_id));
                gained += usize::from(leads && !led);
                lost += usize::from(led && !leads);
            }
        }
        if gained + lost > 0 {
            let (gained, offset) = (crate::telemetry::text::counted(gained, "partition"), image.offset());
            tracing::info!(
                "Became the leader of {gained} and stopped leading {lost} at metadata offset {offset}"
            );
        }
    }

    /// Costs what has changed, however many partitions the topic has.
    fn update_topic(
        &self,
        image: &MetadataImage,
        delta: &MetadataDelta,
        topic: &Topic,
        changed: &BTreeSet<PartitionIndex>,
        is_restored: bool,
    ) {
        let known = self.topic_by_id(topic.id);
        let mut partitions = known.map(|known| known.partitions.clone()).unwrap_or_default();
        // What a log tells out of order is part of the topic only once those before it have come.
        let new = partitions.len()..topic.partitions.len();
        partitions.extend(new.clone().map(|_| Slot::Elsewhere));
        let new = new.filter_map(|at| PartitionIndex::try_from(at).ok());
        let touched: BTreeSet<PartitionIndex> = changed.iter().copied().chain(new).collect_btree();
        let mut settings = None;
        let mut left = Vec::new();
        for index in touched {
            let (Some(registration), Ok(at)) = (topic.partition(index), usize::try_from(index)) else {
                continue;
            };
            let slot = match (partitions.get(at), registration.is_on(self.node_id)) {
                (Some(slot @ (Slot::Here(_) | Slot::Offline)), true) => slot.clone(),
                (Some(Slot::Damaged), true) if !may_be_fetched_again(registration, self.node_id) => {
                    Slot::Damaged
                }
                (Some(Slot::Elsewhere | Slot::Damaged) | None, true) => {
                    let (settings, tiering, validation) = settings.get_or_insert_with(|| {
                        (
                            (self.settings_of)(image, &topic.name),
                            self.topic_tiering(image, &topic.name),
                            schema_validation(image, &topic.name),
                        )
                    });
                    let slot = self.open(image, (topic, index), registration, settings, is_restored);
                    if let Slot::Here(partition) = &slot {
                        partition.set_tiering(*tiering);
                        partition.set_schema_validation(validation.clone());
                        partition.set_mirroring(image);
                    }
                    slot
                }
                (Some(Slot::Here(partition)), false) => {
                    left.push(Arc::clone(partition));
                    Slot::Elsewhere
                }
                (Some(Slot::Elsewhere | Slot::Offline | Slot::Damaged) | None, false) => Slot::Elsewhere,
            };
            if let Slot::Here(partition) = &slot {
                self.assign_role(partition, registration, is_restored);
                if let Some(fetchers) = self.fetchers.get() {
                    fetchers.assign(partition, registration);
                }
            }
            self.check_directory(image, (topic, index), registration, &slot);
            partitions.set(at, slot);
        }
        let replicas = Arc::new(TopicReplicas { name: Arc::clone(&topic.name), id: topic.id, partitions });
        {
            let mut topics = self.topics.write();
            topics.by_id.insert(topic.id, Arc::clone(&replicas));
            topics.by_name.insert(Arc::clone(&topic.name), replicas);
        }
        if let Some(first) = left.first().filter(|_| !delta.is_snapshot) {
            tracing::info!(
                "Deleting {} reassigned replicas of topic {}, such as {}",
                left.len(),
                topic.name,
                first.name()
            );
        }
        self.drop_logs(delta, &topic.name, left.iter(), ErrorCode::NotLeaderOrFollower);
    }

    fn open(
        &self,
        image: &MetadataImage,
        (topic, index): (&Topic, PartitionIndex),
        registration: &Registration,
        settings: &PartitionSettings,
        is_restored: bool,
    ) -> Slot {
        let name = TopicPartition::new(Arc::clone(&topic.name), index);
        let failures = &self.shared.conditions.open_failures;
        failures.lock().remove(&name);
        if self.logs.is_unrestored(topic.id, index) {
            tracing::error!("Partition {name} is offline on this broker: its kept log could not be restored");
            return Slot::Offline;
        }
        let is_new_here = !is_restored && self.is_caught_up.load(Ordering::Acquire);
        let needed = needed_dir(registration, self.node_id);
        // Were it made anew, the others would take it for what they all have lost. Kafka's brokers refuse it as well.
        if !is_new_here && let Some(fault) = self.unreachable_log(&name, registration, needed) {
            tracing::error!(
                "Partition {name} is offline on this broker: its log may be in a failed log directory: {fault}"
            );
            return Slot::Offline;
        }
        if !may_be_fetched_again(registration, self.node_id)
            && let Some(dir) = registration.directory_of(self.node_id)
            && let Some(copy) = self.logs.only_copy(&name, topic.id, dir)
        {
            tracing::error!(
                "Partition {name} is offline on this broker: it was being moved out of a log directory that is now missing. Restore that directory. To use the incomplete copy instead, stop the broker and rename {} to {name}",
                copy.display()
            );
            failures
                .lock()
                .insert(name, (Code::ReplicaMoveInterrupted, format!("the copy is {}", copy.display())));
            return Slot::Damaged;
        }
        if !is_new_here && let Some(loss) = self.logs.missing_log(&name, needed) {
            if !may_be_fetched_again(registration, self.node_id) {
                tracing::error!(
                    "Partition {name} is offline on this broker: {loss}. If no other replica can lead, stop the broker and restore the \
                     directory, or run `ottla repair`"
                );
                failures.lock().insert(name, (Code::LogFilesMissing, loss));
                return Slot::Damaged;
            }
            tracing::warn!("Fetching {name} from the leader again: {loss}");
        }
        let is_tiered = is_restored && image.is_tiered(&topic.name);
        let kept_high_watermark = self.logs.prepare_restored(&name, topic.id, is_tiered);
        let preferred = self.preferred_dir(&name, registration);
        let open = || self.logs.log(&name, topic.id, Arc::clone(&settings.log), preferred.as_deref());
        let opened = open().or_else(|fault| match fault {
            // A kept log that could not be renamed must not become a stray.
            StorageError::TopicId { found, .. } if self.is_kept(image, found, index) => Err(fault),
            // A topic of the same name was deleted while this broker was away, or the power went before anything was durable.
            StorageError::TopicId { .. } => {
                self.logs.set_aside(&name, self.rng.lock().uuid())?;
                open()
            }
            // What lies in the way of a partition that is new here is of an earlier one.
            fault @ StorageError::Corrupt { .. }
                if is_new_here || may_be_fetched_again(registration, self.node_id) =>
            {
                self.open_cut(&name, fault, open)
            }
            other => Err(other),
        });
        match opened {
            Ok(mut log) => {
                log.verify_first_segment();
                let identity = (Arc::clone(&topic.name), topic.id, index);
                // Where there is one replica, what is readable follows from what is there.
                let known = (registration.replicas.len() > 1)
                    .then(|| kept_high_watermark.or_else(|| self.known_high_watermark(&name)));
                if let Some(high_watermark) = known.flatten().filter(|_| !is_new_here) {
                    log.mark_if_shorter_than(high_watermark);
                }
                let shared = Arc::clone(&self.shared);
                let partition = Partition::new(shared, identity, log, known.flatten(), settings.clone());
                self.go_on_moving(&partition);
                Slot::Here(partition)
            }
            Err(fault) => {
                tracing::error!("Partition {name} is offline on this broker: {fault}");
                if fault.is_missing_file(&*self.env.disk) {
                    failures.lock().insert(name.clone(), (Code::LogFilesMissing, fault.to_string()));
                }
                if matches!(fault, StorageError::Corrupt { .. }) { Slot::Damaged } else { Slot::Offline }
            }
        }
    }

    /// Opens what is left of a log before the places where it is corrupt. Its fetcher sees to the rest.
    fn open_cut(
        &self,
        name: &TopicPartition,
        mut fault: StorageError,
        open: impl Fn() -> Result<Log, StorageError>,
    ) -> Result<Log, StorageError> {
        for _ in 0..CUTS_MAX {
            self.logs.cut_at_damage(name, fault, self.rng.lock().uuid())?;
            fault = match open() {
                Err(next @ StorageError::Corrupt { .. }) => next,
                opened => return opened,
            };
        }
        Err(fault)
    }

    /// Settles which log counts where several directories have one of the same partition: the one where `image` has the replica.
    ///
    /// To be called before any log is recovered, with an image that is as new as the broker's registration: what this broker has told of
    /// its replicas before is in it, and nobody else tells of them.
    ///
    /// # Errors
    ///
    /// [`StorageError::Twice`] if `image` has a replica in none of its directories.
    pub fn settle_doubles(&self, image: &MetadataImage) -> Result<(), StorageError> {
        let named = |name: &TopicPartition, id: TopicId| {
            let Some(topic) = image.topics().get_by_id(id) else {
                return kept_directory(image, id, name.partition, self.node_id);
            };
            let partition = topic.partition(name.partition).filter(|p| p.is_on(self.node_id))?;
            Some(partition.directory_of(self.node_id).unwrap_or(directory::UNASSIGNED))
        };
        self.logs.settle_doubles(named, || self.rng.lock().uuid())
    }

    /// Everything that was here before has been applied: what comes from now on is new here. Only the first call does anything.
    ///
    /// Sets logs aside that `image` gives to no partition of this broker, as Kafka's brokers do at the start: the topic was
    /// deleted, or moved away, while this broker could not take part. To be called after [`ReplicaManager::apply`] of
    /// an image that is as new as the broker's registration: no topic that had logs here before is missing from it.
    pub fn caught_up(&self, image: &MetadataImage) {
        if self.is_caught_up.swap(true, Ordering::AcqRel) {
            return;
        }
        let is_here = |name: &TopicPartition, id: Option<TopicId>| {
            if id.is_some_and(|id| self.is_kept(image, id, name.partition)) {
                return true;
            }
            // One that has lost its id, and is still here, may have what nobody else has.
            let topic = match id {
                Some(id) => image.topics().get_by_id(id),
                None => image.topics().get(&name.topic),
            };
            let topic = topic.filter(|topic| topic.name == name.topic);
            topic.and_then(|topic| topic.partition(name.partition)).is_some_and(|p| p.is_on(self.node_id))
        };
        self.logs.retain_missing(|name| is_here(name, None));
        let count = self.logs.set_strays_aside(is_here, || self.rng.lock().uuid());
        if count > 0 {
            tracing::warn!(
                "Found {count} stray logs that belong to no topic of this broker, and renamed them. Delete them if they are not needed"
            );
        }
    }

    pub(super) fn known_high_watermark(&self, name: &TopicPartition) -> Option<Offset> {
        self.high_watermarks.get_or_init(|| self.logs.read_high_watermarks()).get(name).copied()
    }

    /// Returns the topic's replicas if their logs are to be kept.
    fn delete_topic(
        &self,
        image: &MetadataImage,
        delta: &MetadataDelta,
        id: TopicId,
        name: &str,
    ) -> Option<Arc<TopicReplicas>> {
        let gone = {
            let mut topics = self.topics.write();
            let gone = topics.by_id.remove(&id);
            // The name may have been taken by a new topic already.
            if topics.by_name.get(name).is_some_and(|topic| topic.id == id) {
                topics.by_name.remove(name);
            }
            topics.by_id.shrink_if_sparse();
            topics.by_name.shrink_if_sparse();
            gone
        };
        self.shared.stats.remove_topic(id);
        let gone = gone?;
        // The same change may restore the topic.
        if image.deleted_topic(id).is_some() || image.topics().get_by_id(id).is_some() {
            return Some(gone);
        }
        tracing::debug!("Deleting the replicas of deleted topic {name}");
        self.drop_logs(delta, &gone.name, gone.iter(), ErrorCode::UnknownTopicOrPartition);
        None
    }

    /// Deletes the logs of partitions that are not here any more. From here on their requests are refused with `error`.
    fn drop_logs<'a>(
        &self,
        delta: &MetadataDelta,
        topic: &TopicName,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
        error: ErrorCode,
    ) {
        // The names go now: the partition may come back, or a topic of the same name be made, and written to, in the very
        // next change.
        let mut retired = Vec::new();
        for partition in partitions {
            if let Some(fetchers) = self.fetchers.get() {
                fetchers.leave(partition.topic_id(), partition.index());
            }
            let Some(log) = partition.give_up_log(error) else { continue };
            let unique = self.rng.lock().uuid();
            // A snapshot only lacks the replica, and may come from controllers that have lost metadata.
            let outcome = match delta.is_snapshot {
                true => self
                    .logs
                    .retire_as_stray(
                        log,
                        unique,
                        "the controller's snapshot has no such replica on this broker",
                    )
                    .map(|()| None),
                false => self.logs.retire(log, unique),
            };
            match outcome {
                Ok(log) => retired.extend(log),
                Err(fault) => {
                    tracing::error!("Failed to delete the log of {topic}-{}: {fault}", partition.index())
                }
            }
        }
        self.logs.delete_in_background(&self.env, retired);
    }

    /// Brings changed topic configurations into use; a change of this broker's configuration may concern every topic.
    fn update_settings(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let of_this_broker = [ConfigResource::cluster(), ConfigResource::broker(self.node_id)];
        let topics = if of_this_broker.iter().any(|resource| delta.configs.contains(resource)) {
            self.topics()
        } else {
            let changed = delta.configs.iter().filter(|resource| resource.kind == ResourceType::Topic);
            let names: BTreeSet<_> = changed.map(|resource| Arc::clone(&resource.name)).collect_btree();
            names.iter().filter_map(|name| self.topic(name)).collect()
        };
        for topic in topics {
            let settings = (self.settings_of)(image, &topic.name);
            let tiering = self.topic_tiering(image, &topic.name);
            let validation = schema_validation(image, &topic.name);
            for partition in topic.iter() {
                partition.set_settings(settings.clone());
                partition.set_tiering(tiering);
                partition.set_schema_validation(validation.clone());
            }
        }
    }
}

fn schema_validation(image: &MetadataImage, topic: &str) -> Option<Arc<SchemaValidation>> {
    let rules = SchemaValidation::of(topic, &image.configs().props(&ConfigResource::topic(topic)))?;
    if !cfg!(feature = "schema-registry") {
        tracing::warn!(
            "Records of topic {topic} are not validated: this build lacks the cargo feature schema-registry"
        );
        return None;
    }
    Some(Arc::new(rules))
}

/// The log directory that the replica on `me` is needed from, if the metadata name one. An old disk that is back has a log of the partition
/// too, from before the replica was made anew in another directory, and would lead with it. Where somebody else leads, and nobody counts
/// on this replica, any log will do: it is made equal.
fn needed_dir(registration: &Registration, me: NodeId) -> Option<Uuid> {
    // A log that was damaged in a good directory is called lost as well, and may have been mended since.
    let unnamed = [directory::UNASSIGNED, directory::LOST, directory::MIGRATING];
    let is_named = |dir: &Uuid| !unnamed.contains(dir);
    registration.directory_of(me).filter(is_named).filter(|_| !may_be_fetched_again(registration, me))
}

#[cfg(test)]
#[path = "roles_test.rs"]
mod tests;
