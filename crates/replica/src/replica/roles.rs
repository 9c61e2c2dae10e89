//! From metadata to partitions: who leads, what is new, what goes.
//!
//! The publisher calls [`ReplicaManager::apply`] for every change of the image, one after another. It looks at what has
//! changed and at nothing else, so that a change costs the same however many partitions there are.
//!
//! The controller and the heartbeats depend on that caller, so it only decides, and changes the table of slots. What needs a partition's
//! lock or the disk runs in `queues`, or in `late_opens`.

mod applied;
mod late_opens;
mod leadership;
mod log_names;
mod queues;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use imbl::Vector;
use uuid::Uuid;

use self::applied::LateOpens;
use super::election::assign::assign_role;
use super::election::successor::is_last_electable;
use super::integrity::verification::TAIL_BYTES;
use super::kept_logs::{is_restored, kept_directory};
use super::log_dirs::assignments::DirAssigner;
use super::log_dirs::moves::Placement;
use super::manager::{ReplicaManager, Slot, TopicReplicas};
use super::partition::{Partition, may_be_fetched_again};
use super::settings::PartitionSettings;
use super::tiering::{TieredPartition, topic_tiering};
use crate::config::remote_storage::TopicTiering;
use crate::config::schema_validation::SchemaValidation;
use crate::health::Code;
use crate::metadata::racks::{self, RackRules};
use crate::metadata::topics::directory;
use crate::metadata::{
    ConfigResource, MetadataDelta, MetadataImage, Partition as Registration, ResourceType, Topic,
};
use crate::schema::mirror::TopicState;
use crate::storage::OpenCheck;
use crate::storage::dir::LogDir;
use crate::storage::{Log, StorageError, StrayLog};
use crate::types::{
    CollectBTree, ErrorCode, NodeId, Offset, PartitionIndex, ShrinkIfSparse as _, TopicId, TopicPartition,
};

pub(super) use applied::Applied;
pub use applied::SettingsOf;
pub(super) use log_names::{LogNames, NameHold};
pub(super) use queues::{ChangeQueues, QueueId, QueuePlace};

/// How many damaged places of one log are cut away at the start, each before the last one.
const CUTS_MAX: usize = 16;

/// What the new replicas of a topic are configured with.
struct NewReplicaConfig {
    settings: PartitionSettings,
    tiering: TopicTiering,
    validation: Option<Arc<SchemaValidation>>,
}

impl NewReplicaConfig {
    fn of(replicas: &ReplicaManager, image: &MetadataImage, topic: &str) -> NewReplicaConfig {
        NewReplicaConfig {
            settings: (replicas.settings_of)(image, topic),
            tiering: topic_tiering(replicas, image, topic),
            validation: schema_validation(image, topic),
        }
    }
}

impl ReplicaManager {
    /// Makes the partitions of this broker what `image` says they are. Those of a log directory that is slow or hangs follow later.
    pub fn apply(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let mut applied = self.applied.lock();
        let image = &Arc::new(image.clone());
        applied.image = Arc::clone(image);
        if !delta.brokers.is_empty() {
            self.shared.brokers.store(Arc::new(image.brokers().clone()));
        }
        self.store_rack_rules(image, delta);
        self.shared.predecessors.note(self.node_id, image, delta);
        applied.late_opens.retain(|(id, _), _| !delta.topics_deleted.contains_key(id));
        if !delta.topics_deleted.is_empty() {
            self.logs.dirs().iter().for_each(|dir| dir.note_deleted_topic());
        }
        let deleted =
            delta.topics_deleted.iter().filter_map(|(id, name)| self.delete_topic(image, delta, *id, name));
        self.update_kept_logs(image, delta, &deleted.collect::<Vec<_>>());
        // A topic becomes read-only before its roles change, and writable only after that.
        let is_read_only =
            |id: &TopicId| image.copied_topic(*id).is_some_and(|it| it.state != TopicState::Stopped);
        let (read_only, writable): (Vec<_>, Vec<_>) = delta.mirrored_topics_changed().partition(is_read_only);
        self.update_mirroring(image, &read_only);
        self.raise_min_isr(image, delta);
        for (id, changed) in &delta.partitions {
            if let Some(topic) = image.topics().get_by_id(*id) {
                self.update_topic(image, delta, topic, changed, &mut applied.late_opens);
            }
        }
        self.update_mirroring(image, &writable);
        if !delta.brokers.is_empty() && !self.logs.has_all_dirs() {
            let image = Arc::clone(image);
            self.submit(QueueId::OfflineReplicas, move |replicas| {
                DirAssigner::new(replicas).check_offline_replicas(&image)
            });
        }
        self.update_settings(image, delta);
        self.update_waivers(delta);
        self.log_role_changes(image, delta);
        drop(applied);
        self.changes.wait_briefly(|dir| self.shared.dirs[dir].is_hung());
    }

    /// False while the caller of [`ReplicaManager::apply`] does all the work: in the simulator, and until the broker has opened its logs.
    pub(super) fn defers_changes(&self) -> bool {
        self.env.tasks.has_threads() && self.is_caught_up.load(Ordering::Acquire)
    }

    /// Runs `job` after the earlier jobs of `queue`.
    pub(super) fn submit(&self, queue: QueueId, job: impl FnOnce(&ReplicaManager) + Send + 'static) {
        if !self.defers_changes() {
            return job(self);
        }
        let replicas = self.arc();
        self.changes.submit(queue, Box::new(move || job(&replicas)));
    }

    /// Runs `job` on a thread of its own.
    pub(super) fn submit_unordered(&self, job: impl FnOnce(&ReplicaManager) + Send + 'static) {
        if !self.defers_changes() {
            return job(self);
        }
        let replicas = self.arc();
        self.changes.submit_unordered(move || job(&replicas));
    }

    /// Runs `job` after the earlier jobs of `partition`. With `changes_role`, the partition does not serve as the leader until then.
    fn submit_for(
        &self,
        partition: &Arc<Partition>,
        changes_role: bool,
        job: impl FnOnce(&ReplicaManager, &Arc<Partition>) + Send + 'static,
    ) {
        if !self.defers_changes() {
            return job(self, partition);
        }
        debug_assert!(self.applied.is_locked(), "jobs are submitted in the order of the metadata");
        let queue = partition.queue_place().add_job(|| partition.dir_work().index);
        if changes_role {
            partition.state_lock().begin_role_change();
        }
        let partition = Arc::clone(partition);
        self.submit(queue, move |replicas| {
            job(replicas, &partition);
            if changes_role {
                partition.state_lock().end_role_change();
            }
            partition.queue_place().end_job();
        });
    }

    /// [`ReplicaManager::submit_for`] with a job that is skipped if the replica has been removed meanwhile.
    fn update(
        &self,
        partition: &Arc<Partition>,
        changes_role: bool,
        job: impl FnOnce(&ReplicaManager, &Arc<Partition>) + Send + 'static,
    ) {
        self.submit_for(partition, changes_role, move |replicas, partition| {
            if !partition.queue_place().is_removed() {
                job(replicas, partition);
            }
        });
    }

    /// Takes `partition` out of service at once, and runs `job` as its last one.
    pub(super) fn remove(
        &self,
        partition: &Arc<Partition>,
        job: impl FnOnce(&ReplicaManager, &Arc<Partition>) + Send + 'static,
    ) {
        partition.queue_place().mark_removed();
        partition.published_role().set_assigned_leader(false);
        if let Some(fetchers) = self.fetchers.get() {
            fetchers.leave(partition.topic_id(), partition.index());
        }
        self.submit_for(partition, true, job);
    }

    fn update_mirroring(&self, image: &Arc<MetadataImage>, topics: &[TopicId]) {
        for topic in topics.iter().filter_map(|id| self.topic_by_id(*id)) {
            let is_read_only = image.copied_topic(topic.id).is_some_and(|it| it.state != TopicState::Stopped);
            for partition in topic.iter() {
                let (image, stops_writes) =
                    (Arc::clone(image), is_read_only && partition.mirrored().is_none());
                self.update(partition, stops_writes, move |_, partition| partition.set_mirroring(&image));
            }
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
        image: &Arc<MetadataImage>,
        delta: &MetadataDelta,
        topic: &Topic,
        changed: &BTreeSet<PartitionIndex>,
        late_opens: &mut LateOpens,
    ) {
        let is_restored = is_restored(delta, topic.id);
        let before = delta.before.topics().get_by_id(topic.id);
        let mut partitions = self.slots_of(topic.id);
        // What a log tells out of order is part of the topic only once those before it have come.
        let new = partitions.len()..topic.partitions.len();
        partitions.extend(new.clone().map(|_| Slot::Elsewhere));
        let new = new.filter_map(|at| PartitionIndex::try_from(at).ok());
        let touched: BTreeSet<PartitionIndex> = changed.iter().copied().chain(new).collect_btree();
        let mut config = None;
        let (mut left, mut late) = (Vec::new(), Vec::new());
        for index in touched {
            let (Some(registration), Ok(at)) = (topic.partition(index), usize::try_from(index)) else {
                continue;
            };
            if !registration.is_on(self.node_id) {
                late_opens.remove(&(topic.id, index));
            } else if late_opens.contains_key(&(topic.id, index)) {
                // It gets its role from the newest image once it is open.
                continue;
            }
            let mut before = before.and_then(|it| it.partition(index));
            let slot = match (partitions.get(at), registration.is_on(self.node_id)) {
                (Some(slot @ (Slot::Here(_) | Slot::Offline)), true) => slot.clone(),
                (Some(Slot::Damaged), true) if !may_be_fetched_again(registration, self.node_id) => {
                    Slot::Damaged
                }
                (Some(Slot::Elsewhere | Slot::Damaged) | None, true) if self.opens_late(topic, index) => {
                    late_opens.insert((topic.id, index), image.offset());
                    late.push(index);
                    continue;
                }
                (Some(Slot::Elsewhere | Slot::Damaged) | None, true) => {
                    let config = config.get_or_insert_with(|| NewReplicaConfig::of(self, image, &topic.name));
                    let slot = self.open(image, (topic, index), registration, &config.settings, is_restored);
                    if let Slot::Here(partition) = &slot {
                        self.configure_new(partition, image, config);
                    }
                    before = None;
                    slot
                }
                (Some(Slot::Here(partition)), false) => {
                    left.push(Arc::clone(partition));
                    Slot::Elsewhere
                }
                (Some(Slot::Elsewhere | Slot::Offline | Slot::Damaged) | None, false) => Slot::Elsewhere,
            };
            self.update_slot(image, before.map(|it| &**it), (topic, index), &slot, is_restored);
            partitions.set(at, slot);
        }
        self.set_slots(topic, partitions);
        if let Some(first) = left.first().filter(|_| !delta.is_snapshot) {
            tracing::info!(
                "Deleting {} reassigned replicas of topic {}, such as {}",
                left.len(),
                topic.name,
                first.name()
            );
        }
        self.drop_logs(image, delta, left.iter(), ErrorCode::NotLeaderOrFollower);
        if !late.is_empty() {
            self.open_late(image, topic.id, late, is_restored);
        } else if is_restored {
            self.report_open_transactions(topic.id);
        }
    }

    fn slots_of(&self, id: TopicId) -> Vector<Slot> {
        self.topic_by_id(id).map(|known| known.partitions.clone()).unwrap_or_default()
    }

    fn set_slots(&self, topic: &Topic, partitions: Vector<Slot>) {
        let replicas = Arc::new(TopicReplicas { name: Arc::clone(&topic.name), id: topic.id, partitions });
        let mut topics = self.topics.write();
        topics.by_id.insert(topic.id, Arc::clone(&replicas));
        topics.by_name.insert(Arc::clone(&topic.name), replicas);
    }

    fn configure_new(
        &self,
        partition: &Arc<Partition>,
        image: &Arc<MetadataImage>,
        config: &NewReplicaConfig,
    ) {
        let (image, tiering) = (Arc::clone(image), config.tiering);
        // The settings of a log that was opened late may have changed meanwhile.
        let is_current = Arc::ptr_eq(&partition.settings().log, &config.settings.log);
        let settings = (!is_current).then(|| config.settings.clone());
        partition.schema_rules().set(config.validation.clone());
        self.update(partition, true, move |_, partition| {
            settings.into_iter().for_each(|settings| partition.set_settings(settings));
            TieredPartition::new(partition).apply_tiering(tiering);
            partition.set_mirroring(&image);
        });
    }

    /// Gives a replica the role that `image` assigns, and checks its log directory. `before` is the registration that it had.
    fn update_slot(
        &self,
        image: &Arc<MetadataImage>,
        before: Option<&Registration>,
        (topic, index): (&Topic, PartitionIndex),
        slot: &Slot,
        is_restored: bool,
    ) {
        let Some(registration) = topic.partition(index).cloned() else { return };
        let (id, image) = (topic.id, Arc::clone(image));
        match slot {
            Slot::Here(partition) => {
                assert_eq!(
                    (partition.topic_id(), partition.index()),
                    (id, index),
                    "a slot has its own partition"
                );
                assert!(
                    registration.is_on(self.node_id),
                    "the metadata has a replica of {} here",
                    partition.name()
                );
                // The leader epoch also rises by one where the leader stays.
                let keeps_role = before.is_some_and(|before| {
                    before.leader == registration.leader
                        && registration.leader_epoch <= before.leader_epoch + 1
                });
                partition.published_role().set_assigned_leader(registration.leader == self.node_id);
                self.update(partition, !keeps_role, move |replicas, partition| {
                    assign_role(replicas, partition, &registration, is_restored);
                    if let Some(fetchers) = replicas.fetchers.get() {
                        fetchers.assign(partition, &registration);
                    }
                });
                self.update(partition, false, move |replicas, partition| {
                    replicas.check_directory_in(&image, id, index, &Slot::Here(Arc::clone(partition)));
                });
            }
            Slot::Offline | Slot::Damaged if self.defers_changes() => {
                self.submit(QueueId::OfflineReplicas, move |replicas| {
                    // The slot may have changed since, so the newest state is checked.
                    let (image, slot) = {
                        let applied = replicas.applied.lock();
                        (Arc::clone(&applied.image), replicas.slots_of(id).get(index as usize).cloned())
                    };
                    if let Some(slot @ (Slot::Offline | Slot::Damaged)) = slot {
                        replicas.check_directory_in(&image, id, index, &slot);
                    }
                });
            }
            _ => DirAssigner::new(self).check_directory(&image, (topic, index), &registration, slot),
        }
    }

    fn check_directory_in(&self, image: &MetadataImage, id: TopicId, index: PartitionIndex, slot: &Slot) {
        if let Some(topic) = image.topics().get_by_id(id)
            && let Some(registration) = topic.partition(index)
        {
            DirAssigner::new(self).check_directory(image, (topic, index), registration, slot);
        }
    }

    /// The best log directory for a new log among those that respond, if another one does not.
    fn responsive_dir(&self) -> Option<PathBuf> {
        let hangs = |dir: &LogDir| {
            let work = self.shared.dirs.iter().find(|work| work.dir.path() == dir.path());
            work.is_some_and(|work| {
                work.is_hung() || self.changes.is_overdue(QueueId::Dir(work.index as u32))
            })
        };
        self.logs.dirs().iter().find(|dir| hangs(dir))?;
        self.logs.best_dir(hangs).map(|dir| dir.path().to_owned())
    }

    /// The generator is shared, so its lock must not last into the disk call that takes the id.
    fn unique_id(&self) -> Uuid {
        self.rng.lock().uuid()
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
        if !is_new_here
            && let Some(fault) = DirAssigner::new(self).unreachable_log(&name, registration, needed)
        {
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
        let preferred =
            DirAssigner::new(self).preferred_dir(&name, registration).or_else(|| self.responsive_dir());
        // Only a replica whose log has not been handed out can look for a successor.
        let check = match is_last_electable(registration, self.node_id) {
            false => OpenCheck::None,
            // The election of this replica may complete a reassignment, which deletes the others.
            true if registration.removing.iter().any(|node| *node != self.node_id) => {
                OpenCheck::Tail(TAIL_BYTES)
            }
            true => OpenCheck::End,
        };
        let open =
            || self.logs.take_log(&name, topic.id, Arc::clone(&settings.log), preferred.as_deref(), check);
        let opened = open().or_else(|fault| match fault {
            // A kept log that could not be renamed must not become a stray.
            StorageError::TopicId { found, .. } if self.is_kept(image, found, index) => Err(fault),
            // A topic of the same name was deleted while this broker was away, or the power went before anything was durable.
            StorageError::TopicId { .. } => {
                self.logs.set_aside(&name, self.unique_id())?;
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
                log.verifier().verify_first_segment();
                let identity = (Arc::clone(&topic.name), topic.id, index);
                // Where there is one replica, what is readable follows from what is there.
                let known = (registration.replicas.len() > 1)
                    .then(|| kept_high_watermark.or_else(|| self.known_high_watermark(&name)));
                if let Some(high_watermark) = known.flatten().filter(|_| !is_new_here) {
                    log.repair().mark_if_shorter_than(high_watermark);
                }
                let shared = Arc::clone(&self.shared);
                let partition = Partition::new(shared, identity, log, known.flatten(), settings.clone());
                Placement::new(self).go_on_moving(&partition);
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
            self.logs.cut_at_damage(name, fault, self.unique_id())?;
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
        if self.env.tasks.has_threads() {
            // The first replicated partition would otherwise read the checkpoints on the task that applies the metadata.
            self.high_watermarks.at_start(&self.logs);
        }
        let is_here = |name: &TopicPartition, id: Option<TopicId>| {
            if id.is_some_and(|id| self.is_kept(image, id, name.partition)) {
                return true;
            }
            // One that has lost its id, and is still here, may have what nobody else has.
            let topic = match id {
                Some(id) => image.topics().get_by_id(id).or_else(|| {
                    image
                        .topics()
                        .get(&name.topic)
                        .filter(|topic| crate::storage::checkpoint::is_corrupted_id(id, topic.id))
                }),
                None => image.topics().get(&name.topic),
            };
            let topic = topic.filter(|topic| topic.name == name.topic);
            topic.and_then(|topic| topic.partition(name.partition)).is_some_and(|p| p.is_on(self.node_id))
        };
        self.logs.retain_missing(|name| is_here(name, None));
        let on_stray = |name: TopicPartition, topic_id, dir, path| {
            let high_watermark = self.known_high_watermark(&name).unwrap_or(0);
            let stray = StrayLog { name, topic_id, dir, path };
            self.replaced_logs.add(image, stray, high_watermark);
        };
        let count = self.logs.rename_strays(is_here, || self.rng.lock().uuid(), on_stray);
        if count > 0 {
            tracing::warn!(
                "Found {count} stray logs that belong to no topic of this broker, and renamed them. The broker deletes the records that a \
                 partition's leader has. Delete the rest if it is not needed"
            );
        }
    }

    pub(super) fn known_high_watermark(&self, name: &TopicPartition) -> Option<Offset> {
        self.high_watermarks.at_start(&self.logs).get(name).copied()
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
        self.drop_logs(image, delta, gone.iter(), ErrorCode::UnknownTopicOrPartition);
        None
    }

    /// Deletes the logs of partitions that are not here any more. From here on their requests are refused with `error`.
    fn drop_logs<'a>(
        &self,
        image: &MetadataImage,
        delta: &MetadataDelta,
        partitions: impl Iterator<Item = &'a Arc<Partition>>,
        error: ErrorCode,
    ) {
        for partition in partitions {
            // The partition may come back, or a topic of the same name be created, in the very next change.
            let hold = self.log_names.hold_for_deletion(partition.name(), partition.topic_id());
            let doubt = match image.topics().get_by_id(partition.topic_id()) {
                // A snapshot only lacks the replica, and may come from controllers that have lost metadata.
                _ if delta.is_snapshot => {
                    Some("the controller's snapshot has no such replica on this broker")
                }
                // An unclean election may have come first, so that only this log has some committed records.
                Some(_) if image.brokers().get(self.node_id).is_none_or(|it| it.fenced) => {
                    Some("its replica was reassigned while this broker was fenced or unregistered")
                }
                _ => None,
            };
            let doubt = doubt.map(|why| (why, image.clone()));
            self.remove(partition, move |replicas, partition| {
                let high_watermark = partition.high_watermark();
                let Some(log) = partition.give_up_log(error) else { return };
                let (logs, unique) = (&replicas.logs, replicas.unique_id());
                let outcome = match doubt {
                    Some((why, image)) => logs.retire_as_stray(log, unique, why).map(|renamed| {
                        let (dir, path) = renamed?;
                        let stray =
                            StrayLog { name: partition.name(), topic_id: partition.topic_id(), dir, path };
                        replicas.replaced_logs.add(&image, stray, high_watermark);
                        None
                    }),
                    None => logs.retire(log, unique),
                };
                drop(hold);
                match outcome {
                    Ok(log) => logs.delete_in_background(&replicas.env, log.into_iter().collect()),
                    Err(fault) => {
                        tracing::error!("Failed to delete the log of {}: {fault}", partition.name())
                    }
                }
            });
        }
    }

    /// Brings changed topic configurations into use; a change of this broker's configuration may concern every topic.
    fn update_settings(&self, image: &Arc<MetadataImage>, delta: &MetadataDelta) {
        for topic in self.reconfigured_topics(delta) {
            let settings = (self.settings_of)(image, &topic.name);
            let tiering = topic_tiering(self, image, &topic.name);
            let validation = schema_validation(image, &topic.name);
            for partition in topic.iter() {
                let settings = settings.clone();
                self.update(partition, false, move |_, partition| {
                    partition.update_rack_rule();
                    partition.set_settings(settings);
                    TieredPartition::new(partition).apply_tiering(tiering);
                });
                partition.schema_rules().set(validation.clone());
            }
        }
    }

    /// Applies a higher `min.insync.replicas` before the ISR changes of the same delta. With the old value, a leader would acknowledge
    /// records without the replicas that those changes have made eligible. A lower value must wait, because this leader may be replaced.
    fn raise_min_isr(&self, image: &MetadataImage, delta: &MetadataDelta) {
        for topic in self.reconfigured_topics(delta) {
            if !delta.partitions.contains_key(&topic.id) {
                continue;
            }
            let min_insync_replicas = (self.settings_of)(image, &topic.name).min_insync_replicas;
            for partition in topic.iter() {
                self.update(partition, false, move |_, partition| {
                    let old = PartitionSettings::clone(&partition.settings());
                    if old.min_insync_replicas < min_insync_replicas {
                        partition.set_settings(PartitionSettings { min_insync_replicas, ..old });
                    }
                });
            }
        }
    }

    /// Sets `min.insync.racks` of this broker's file. To be called before any metadata is applied.
    #[doc(hidden)]
    pub fn set_static_min_racks(&self, min_racks: usize) {
        self.shared.static_min_racks.store(min_racks, Ordering::Release);
    }

    /// Precedes the changes of partitions, so that no leader applies a waiver that has ended to an ISR that has shrunk since.
    fn store_rack_rules(&self, image: &MetadataImage, delta: &MetadataDelta) {
        if !delta.brokers.is_empty() || !delta.configs.is_empty() {
            let min_racks = self.shared.static_min_racks.load(Ordering::Acquire);
            self.shared.racks.store(Arc::new(RackRules::with_static_default(image, min_racks)));
        }
    }

    fn update_waivers(&self, delta: &MetadataDelta) {
        if delta.configs.iter().any(|it| it.kind == racks::RESOURCE_TYPE) {
            for partition in self.topics().iter().flat_map(|topic| topic.iter()) {
                self.update(partition, false, |_, partition| partition.update_rack_rule());
            }
        }
    }

    /// The topics whose settings `delta` may have changed.
    fn reconfigured_topics(&self, delta: &MetadataDelta) -> Vec<Arc<TopicReplicas>> {
        let of_this_broker = [ConfigResource::cluster(), ConfigResource::broker(self.node_id)];
        if of_this_broker.iter().any(|resource| delta.configs.contains(resource)) {
            self.topics()
        } else {
            let changed = delta.configs.iter().filter(|resource| resource.kind == ResourceType::Topic);
            let names: BTreeSet<_> = changed.map(|resource| Arc::clone(&resource.name)).collect_btree();
            names.iter().filter_map(|name| self.topic(name)).collect()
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
