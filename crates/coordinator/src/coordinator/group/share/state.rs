//! A share group as the topic has it. Changed by replay only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;

use super::record::{Change, Subscription};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::modern::{GroupEpochs, MemberEpochs, Partitions, TopicIdPartition};
use crate::types::{PartitionIndex, TopicId, TopicName};

/// A member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Member {
    /// What it wants.
    pub subscription: Subscription,
    /// Where it stands.
    pub epochs: MemberEpochs,
    /// What it was told to read.
    pub assigned: Partitions,
}

/// Partitions by topic, with the topics' names.
pub type Topics = BTreeMap<TopicId, (TopicName, BTreeSet<PartitionIndex>)>;

/// For which partitions share coordinators keep a state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StatePartitions {
    /// Where it was asked for.
    pub initializing: Topics,
    /// Where it is there.
    pub initialized: Topics,
    /// Topics of which it is being forgotten.
    pub deleting: BTreeMap<TopicId, TopicName>,
}

/// A share group. A copy shares what it has not changed, for each heartbeat is decided on one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareGroup {
    /// Where it stands.
    pub epochs: GroupEpochs,
    /// Who is in it.
    pub members: OrdMap<MemberId, Arc<Member>>,
    /// What each member is to read.
    pub targets: OrdMap<MemberId, Partitions>,
    /// Where its positions are kept.
    pub states: Arc<StatePartitions>,
    /// How many members want which topic.
    subscribers: OrdMap<TopicName, usize>,
    /// How many members are to read which partition.
    readers: OrdMap<TopicIdPartition, usize>,
}

impl ShareGroup {
    /// Kafka's name for where it stands.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    /// Topics that members want, each once and in order.
    pub fn subscribed(&self) -> impl Iterator<Item = &TopicName> {
        self.subscribers.keys()
    }

    /// True if somebody is to read the partition.
    pub(super) fn is_read(&self, partition: TopicIdPartition) -> bool {
        self.readers.contains_key(&partition)
    }

    /// How many partitions somebody is to read.
    pub(super) fn read_count(&self) -> usize {
        self.readers.len()
    }

    /// Takes a record in; false if the group is gone with it.
    pub(in super::super) fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Epoch(Some((epoch, hash))) => {
                self.epochs.group = *epoch;
                self.epochs.metadata_hash = *hash;
            }
            Change::Epoch(None) => return false,
            Change::Member(id, Some(subscription)) => {
                let mut member = self.members.get(id).map(|member| (**member).clone()).unwrap_or_default();
                count(&mut self.subscribers, member.subscription.names.iter().cloned(), false);
                count(&mut self.subscribers, subscription.names.iter().cloned(), true);
                member.subscription = subscription.clone();
                self.members.insert(id.clone(), Arc::new(member));
            }
            Change::Member(id, None) => {
                if let Some(member) = self.members.remove(id) {
                    count(&mut self.subscribers, member.subscription.names.iter().cloned(), false);
                }
            }
            Change::TargetEpoch(record) => self.epochs.put_target(*record),
            Change::Target(id, partitions) => {
                let had = match partitions {
                    Some(partitions) => self.targets.insert(id.clone(), partitions.clone()),
                    None => self.targets.remove(id),
                };
                count(&mut self.readers, had.iter().flat_map(|had| had.iter()), false);
                count(&mut self.readers, partitions.iter().flat_map(|now| now.iter()), true);
            }
            Change::Current(id, Some((epochs, assigned))) => {
                let mut member = self.members.get(id).map(|member| (**member).clone()).unwrap_or_default();
                (member.epochs, member.assigned) = (*epochs, assigned.clone());
                self.members.insert(id.clone(), Arc::new(member));
            }
            Change::Current(id, None) => {
                // The member's own tombstone follows.
                if let Some(member) = self.members.get(id) {
                    let subscription = member.subscription.clone();
                    self.members.insert(id.clone(), Arc::new(Member { subscription, ..Member::default() }));
                }
            }
            Change::States(states) => self.states = Arc::new(states.clone().unwrap_or_default()),
        }
        true
    }
}

/// Counts each of `all` once more, or once less. What nobody counts any more is gone.
fn count<T: Ord + Clone>(counts: &mut OrdMap<T, usize>, all: impl Iterator<Item = T>, add: bool) {
    for one in all {
        let before = counts.get(&one).copied().unwrap_or(0);
        let count = if add { before + 1 } else { before.saturating_sub(1) };
        if count == 0 {
            counts.remove(&one);
        } else {
            counts.insert(one, count);
        }
    }
}

/// True if `topics` has the partition.
pub(super) fn has(topics: &Topics, (topic, partition): TopicIdPartition) -> bool {
    topics.get(&topic).is_some_and(|(_, partitions)| partitions.contains(&partition))
}

/// Every partition.
pub(super) fn each(topics: &Topics) -> impl Iterator<Item = TopicIdPartition> + '_ {
    topics.iter().flat_map(|(&topic, (_, partitions))| partitions.iter().map(move |&p| (topic, p)))
}
