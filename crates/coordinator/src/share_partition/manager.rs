//! All share partitions of this broker, and the sessions that fetch from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::client::StateClient;
use super::dead_letters::DeadLetters;
use super::partition::SharePartition;
use super::session::{Ended, SessionKey, Sessions, TopicIdPartition};
use super::settings::{SettingsOf, release_backoff};
use crate::coordinator::share::ShareKey;
use crate::env::{Clock, Tasks};
use crate::metadata::MetadataImage;
use crate::replica::{FetchWaiter, ReplicaManager};
use crate::types::{ErrorCode, LeaderEpoch, Ms, PartitionIndex, TopicId};

/// See the module.
pub struct SharePartitions {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tasks: Tasks,
    pub(super) states: Arc<StateClient>,
    pub(super) dead_letters: Arc<DeadLetters>,
    replicas: Arc<ReplicaManager>,
    settings_of: SettingsOf,
    began: Instant,
    sessions: Mutex<Sessions>,
    partitions: Mutex<BTreeMap<ShareKey, Arc<SharePartition>>>,
    /// When each partition first served a share group in its current leader epoch.
    first_loads: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, Ms)>>,
}

impl SharePartitions {
    /// None yet; at most `sessions_max` sessions.
    pub fn new(
        (clock, tasks): (Arc<dyn Clock>, Tasks),
        replicas: Arc<ReplicaManager>,
        states: Arc<StateClient>,
        dead_letters: Arc<DeadLetters>,
        settings_of: SettingsOf,
        sessions_max: usize,
    ) -> Arc<SharePartitions> {
        Arc::new(SharePartitions {
            clock,
            tasks,
            states,
            dead_letters,
            replicas,
            settings_of,
            began: Instant::now(),
            sessions: Mutex::new(Sessions::new(sessions_max)),
            partitions: Mutex::default(),
            first_loads: Mutex::default(),
        })
    }

    /// The way to share coordinators.
    pub fn states(&self) -> &Arc<StateClient> {
        &self.states
    }

    /// Gives groups' settings.
    pub fn settings_of(&self) -> &SettingsOf {
        &self.settings_of
    }

    /// The sessions.
    pub fn sessions(&self) -> &Mutex<Sessions> {
        &self.sessions
    }

    /// The partition for the group; it is loaded if it is not there.
    ///
    /// # Errors
    ///
    /// `UNKNOWN_TOPIC_OR_PARTITION` and `NOT_LEADER_OR_FOLLOWER` as for any fetch.
    pub fn get_or_load(
        self: &Arc<Self>,
        group: &Arc<str>,
        topic: TopicId,
        index: PartitionIndex,
    ) -> Result<Arc<SharePartition>, ErrorCode> {
        let replicas = self.replicas.topic_by_id(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let partition = replicas.partition(index)?;
        let epoch = partition.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
        let key = ShareKey { group: Arc::clone(group), topic, partition: index };
        let mut partitions = self.partitions.lock();
        if let Some(known) = partitions.get(&key) {
            if known.is_of(&partition, epoch) {
                known.set_retires(false);
                return Ok(Arc::clone(known));
            }
            known.end(ErrorCode::NotLeaderOrFollower);
        }
        let (settings_of, dead_letters) = (Arc::clone(&self.settings_of), Arc::clone(&self.dead_letters));
        let share = SharePartition::new(key.clone(), partition, epoch, settings_of, dead_letters, self.began);
        partitions.insert(key, Arc::clone(&share));
        drop(partitions);
        self.tasks.spawn("share partition", Arc::clone(&share).run(Arc::clone(self)));
        Ok(share)
    }

    /// The partition for the group, if it is there.
    pub fn get(&self, key: &ShareKey) -> Option<Arc<SharePartition>> {
        self.partitions.lock().get(key).cloned()
    }

    /// The share partitions that are loaded or loading.
    #[doc(hidden)]
    pub fn loaded(&self) -> Vec<Arc<SharePartition>> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Lets a share partition that was loaded without a session retire when its work is done.
    #[doc(hidden)]
    pub fn retire_if_unused(&self, share: &SharePartition) {
        // The lock is held so that no session begins between the check and the change.
        let sessions = self.sessions.lock();
        if !sessions.has_group(&share.key().group) {
            share.set_retires(true);
        }
    }

    /// The earliest time at which this leader can have loaded `share`. A group that returns later has already waited since then.
    pub(super) fn leads_since(&self, share: &SharePartition) -> Ms {
        let current = (share.leader_epoch(), share.now());
        let mut first_loads = self.first_loads.lock();
        let first = first_loads.entry((share.key().topic, share.key().partition)).or_insert(current);
        if first.0 != current.0 {
            *first = current;
        }
        first.1
    }

    /// Makes the next load of a share partition that has failed start its back-offs again, as a new leader does.
    pub(super) fn restart_backoffs(&self, key: &ShareKey) {
        self.first_loads.lock().remove(&(key.topic, key.partition));
    }

    /// The former name of [`SharePartitions::check_states`].
    #[deprecated(note = "use `check_states`")]
    pub fn session_begun(&self, group: &Arc<str>, partitions: &[TopicIdPartition]) {
        self.check_states(group, partitions);
    }

    /// Checks the cached states of these partitions with the share coordinator. The group may have been recreated, or its offsets
    /// reset, since they were loaded.
    #[doc(hidden)]
    pub fn check_states(&self, group: &Arc<str>, partitions: &[TopicIdPartition]) {
        for &(topic, partition) in partitions {
            if let Some(share) = self.get(&ShareKey { group: Arc::clone(group), topic, partition }) {
                share.check_state();
            }
        }
    }

    /// Ends a session and takes back what its member holds. With `connection`, only if it was begun there. False if there is
    /// no such session.
    pub fn end_session(&self, key: &SessionKey, connection: Option<&Arc<FetchWaiter>>) -> bool {
        // Locked to the end: the member may begin another session at once, and keeps what it is given there.
        let mut sessions = self.sessions.lock();
        let Some(Ended { partitions, is_last }) = sessions.end(key, connection) else { return false };
        let (group, member) = key;
        for (topic, partition) in partitions {
            let key = ShareKey { group: Arc::clone(group), topic, partition };
            if let Some(share) = self.get(&key) {
                share.release_member(member);
            }
        }
        if is_last {
            self.of_group(group).iter().for_each(|share| share.set_retires(true));
        }
        true
    }

    /// Ends the sessions of a connection that is gone.
    pub fn connection_ended(&self, connection: &Arc<FetchWaiter>) {
        let gone = self.sessions.lock().of_connection(connection);
        for key in gone {
            // A session that has moved to another connection meanwhile goes on.
            let _ended = self.end_session(&key, Some(connection));
        }
    }

    fn of_group(&self, group: &Arc<str>) -> Vec<Arc<SharePartition>> {
        let from = ShareKey { group: Arc::clone(group), topic: TopicId::NIL, partition: 0 };
        let partitions = self.partitions.lock();
        let of_group = partitions.range(from..).take_while(|(key, _)| key.group == *group);
        of_group.map(|(_, share)| Arc::clone(share)).collect()
    }

    /// The cluster has changed: ends what this broker does not lead any more.
    pub fn metadata_changed(&self) {
        let image = self.dead_letters.image.load();
        self.first_loads.lock().retain(|(topic, _), _| image.topics().get_by_id(*topic).is_some());
        for share in self.loaded() {
            Arc::clone(share.partition()).when_role_is_current(move |leader_epoch| {
                if leader_epoch.is_none_or(|epoch| !share.leads_on(epoch)) {
                    share.end(ErrorCode::NotLeaderOrFollower);
                }
            });
        }
    }

    /// Applies the groups' back-offs in `image`, which is not published yet.
    #[doc(hidden)]
    pub fn adopt_backoffs(&self, image: &MetadataImage) {
        let layers = self.dead_letters.layers.load();
        for share in self.loaded() {
            let backoff = release_backoff(&layers, image, &share.key().group);
            share.adopt_backoff(&mut share.inner.lock(), backoff);
        }
    }

    /// Ends all: the node stops.
    pub fn stop(&self) {
        self.loaded().iter().for_each(|share| share.end(ErrorCode::NotLeaderOrFollower));
    }

    /// Ends a share partition at rest that nobody has a session for. False if somebody has come back.
    pub(super) fn retire(&self, share: &SharePartition) -> bool {
        // In this order, as where it is given out: who finds it there has it kept.
        let _partitions = self.partitions.lock();
        share.end_if_at_rest()
    }

    /// Forgets a share partition that has ended.
    pub(super) fn forget(&self, share: &Arc<SharePartition>) {
        let mut partitions = self.partitions.lock();
        if partitions.get(share.key()).is_some_and(|known| Arc::ptr_eq(known, share)) {
            partitions.remove(share.key());
        }
    }
}
