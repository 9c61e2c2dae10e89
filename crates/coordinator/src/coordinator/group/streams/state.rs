//! A streams group as the topic has it. Changed by replay only.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::member::{Current, Member};
use super::record::{Change, Epoch, Topology};
use super::tasks::{Assignment, Role, SubtopologyId, TaskId};
use super::topics::sources_of;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::modern::GroupEpochs;
use crate::types::{Ms, TopicName};

/// A streams group. A copy shares what it has not changed, for changes are decided on one.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsGroup {
    /// Where it stands.
    pub epochs: GroupEpochs,
    /// The epoch of the topology if all its topics were there when the group's epoch rose last; -1 if not.
    pub validated_topology: i32,
    /// The settings that the group's epoch was made with.
    pub settings: BTreeMap<String, String>,
    /// See [`Epoch::descriptions`].
    pub descriptions: [i32; 2],
    /// What the application does.
    pub topology: Option<Arc<Topology>>,
    /// Which subtopology reads a topic, as the topology has it. A request may ask for it a million times.
    readers: Arc<BTreeMap<TopicName, SubtopologyId>>,
    members: OrdMap<MemberId, Arc<Member>>,
    targets: OrdMap<MemberId, Arc<Assignment>>,
    /// Which tasks members have, in any role, be it that they have to give them up.
    held: OrdSet<(TaskId, MemberId)>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        StreamsGroup {
            epochs: GroupEpochs::default(),
            validated_topology: -1,
            settings: BTreeMap::new(),
            descriptions: [-1; 2],
            topology: None,
            readers: Arc::default(),
            members: OrdMap::new(),
            targets: OrdMap::new(),
            held: OrdSet::new(),
        }
    }
}

impl StreamsGroup {
    /// Who is in it, by id.
    pub fn members(&self) -> &OrdMap<MemberId, Arc<Member>> {
        &self.members
    }

    /// The static member of that name.
    pub fn static_member(&self, instance_id: &str) -> Option<(&MemberId, &Arc<Member>)> {
        self.members.iter().find(|(_, member)| member.metadata.instance_id.as_deref() == Some(instance_id))
    }

    /// What everybody is to have in the end.
    pub fn targets(&self) -> &OrdMap<MemberId, Arc<Assignment>> {
        &self.targets
    }

    /// What a member is to have in the end.
    pub fn target(&self, id: &str) -> Arc<Assignment> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    /// Who has a task in any role, be it that it has to give it up.
    pub(super) fn holders(&self, task: &TaskId) -> impl Iterator<Item = (&MemberId, &Arc<Member>)> {
        let from = (task.clone(), MemberId::default());
        let held = self.held.range(from..).take_while(move |(held, _)| held == task);
        held.filter_map(move |(_, id)| self.members.get_key_value(id))
    }

    /// Kafka's name for where it stands.
    pub fn state(&self) -> &'static str {
        let is_valid = self.topology.as_ref().is_some_and(|t| t.epoch == self.validated_topology);
        if self.members.is_empty() {
            "Empty"
        } else if !is_valid {
            "NotReady"
        } else if self.epochs.group > self.epochs.target {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled_to(self.epochs.target)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// When the last member left, 0 if that is not known; `None` while there are members.
    pub fn left_at(&self) -> Option<Ms> {
        self.members.is_empty().then_some(self.epochs.assigned_at)
    }

    /// True if somebody in the group reads the topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.subtopology_reading(topic).is_some()
    }

    /// The topics that its topology reads.
    pub(in super::super) fn source_topics(&self) -> impl Iterator<Item = &str> {
        self.readers.keys().map(|name| &**name)
    }

    /// The subtopology that reads a topic.
    pub fn subtopology_reading(&self, topic: &str) -> Option<&str> {
        self.readers.get(topic).map(|subtopology| &**subtopology)
    }

    /// Takes in what a record says. False if the group is gone with it.
    pub fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Epoch(Some(epoch)) => {
                self.epochs.group = epoch.epoch;
                self.epochs.metadata_hash = epoch.metadata_hash;
                self.validated_topology = epoch.validated_topology;
                self.settings.clone_from(&epoch.settings);
                self.descriptions = epoch.descriptions;
            }
            Change::Epoch(None) => return false,
            Change::Topology(topology) => {
                self.topology.clone_from(topology);
                self.readers = Arc::new(topology.as_deref().map(readers).unwrap_or_default());
            }
            Change::Member(id, Some(metadata)) => {
                self.member_mut(id).metadata = metadata.clone();
            }
            Change::Member(id, None) => {
                self.hold(id, Current::default());
                self.members.remove(id);
            }
            Change::TargetEpoch(record) => self.epochs.put_target(*record),
            Change::Target(id, Some(target)) => {
                self.targets.insert(id.clone(), Arc::new(target.clone()));
            }
            Change::Target(id, None) => {
                self.targets.remove(id);
            }
            Change::Current(id, Some(current)) => self.hold(id, current.clone()),
            Change::Current(id, None) => {
                // The member's own tombstone follows; until then it holds nothing.
                if self.members.contains_key(id) {
                    self.hold(id, Current::default());
                }
            }
        }
        true
    }

    /// Gives a member other tasks.
    fn hold(&mut self, id: &MemberId, current: Current) {
        let before = std::mem::take(&mut self.member_mut(id).current);
        for task in before.tasks() {
            self.held.remove(&(task.clone(), id.clone()));
        }
        self.held.extend(current.tasks().map(|task| (task.clone(), id.clone())));
        self.member_mut(id).current = current;
    }

    fn member_mut(&mut self, id: &MemberId) -> &mut Member {
        Arc::make_mut(self.members.entry(id.clone()).or_default())
    }

    /// The record of the group's next epoch, for `topology` if its topics are there.
    pub(super) fn next_epoch(&self) -> Epoch {
        Epoch {
            epoch: self.epochs.group + 1,
            metadata_hash: self.epochs.metadata_hash,
            validated_topology: self.validated_topology,
            settings: self.settings.clone(),
            descriptions: self.descriptions,
        }
    }

    /// Panics if the group contradicts itself: for tests of any depth.
    pub fn check(&self) {
        let mut active: BTreeMap<&TaskId, &MemberId> = BTreeMap::new();
        let mut on_process: BTreeMap<(&str, &TaskId), &MemberId> = BTreeMap::new();
        for (id, member) in &self.members {
            let current = &member.current;
            for (task, role) in current.assigned.iter().chain(current.revoking.iter()) {
                if role == Role::Active {
                    assert_eq!(active.insert(task, id), None, "{task:?} is processed by one");
                    assert!(current.since(task).is_some_and(|since| since <= self.epochs.group));
                }
                // What one gives up in one role it may keep in another.
                let holder = on_process.insert((&member.metadata.process_id, task), id);
                assert!(holder.is_none_or(|holder| holder == id), "{task:?} has one directory in a process");
            }
            assert!(current.epochs.current <= self.epochs.target, "{id} is not ahead of the target");
        }
        let held =
            self.members.iter().flat_map(|(id, member)| member.current.tasks().map(move |task| (task, id)));
        let held: OrdSet<(TaskId, MemberId)> = held.map(|(task, id)| (task.clone(), id.clone())).collect();
        assert_eq!(held, self.held, "who has which task is known");
        let mut targets = BTreeMap::new();
        for (id, target) in &self.targets {
            assert!(self.members.contains_key(id), "the target of {id}, who is not a member");
            for task in &target.active {
                assert_eq!(targets.insert(task, id), None, "the target gives {task:?} to one");
            }
        }
        assert!(self.epochs.target <= self.epochs.group, "no target for what has not been");
    }
}

/// The first subtopology that reads each topic.
pub(in super::super) fn readers(topology: &Topology) -> BTreeMap<TopicName, SubtopologyId> {
    let mut readers = BTreeMap::new();
    for subtopology in &topology.subtopologies {
        let id = SubtopologyId::from(subtopology.subtopology_id.as_str());
        for topic in sources_of(subtopology) {
            readers.entry(topic.into()).or_insert_with(|| Arc::clone(&id));
        }
    }
    readers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::groups::Subtopology;

    /// For each partition of an OffsetCommit it is asked who reads the topic. Looked for among all that is read, this takes
    /// minutes, in which the coordinator serves no other group.
    #[test]
    fn who_reads_a_topic_is_found_at_once_in_large_topologies() {
        let of = |at: usize| Subtopology {
            subtopology_id: at.to_string(),
            source_topics: vec![format!("t{at}"), "all".to_owned()],
            ..Subtopology::default()
        };
        let mut group = StreamsGroup::default();
        let topology = Topology { epoch: 0, subtopologies: (0..3000).map(of).collect() };
        group.apply(&Change::Topology(Some(Arc::new(topology))));
        assert!((0..1_000_000).all(|_| group.subtopology_reading("t2999") == Some("2999")));
        assert_eq!((group.subtopology_reading("all"), group.subtopology_reading("none")), (Some("0"), None));
        group.apply(&Change::Topology(None));
        assert_eq!(group.subtopology_reading("all"), None);
    }
}
