//! Which partitions are found at which instance, for interactive queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::EndpointPartitions;
use super::member::Endpoint;
use super::record::Topology;
use super::state::StreamsGroup;
use super::tasks::{Tasks, by_subtopology};
use super::topics::{self, Topics};
use crate::metadata::MetadataImage;
use crate::schema::groups::Subtopology;
use crate::types::{CollectBTree, PartitionIndex, TopicName};

/// A group as it is when a member is to be told who has what. The list is as long as the group is large, and each change in
/// the group has everybody told: so it is made where no other group waits for it.
#[derive(Clone, Debug, PartialEq)]
pub struct Endpoints {
    pub(super) group: StreamsGroup,
    pub(super) topology: Arc<Topology>,
    pub(super) topics: Arc<Topics>,
    pub(super) image: MetadataImage,
}

impl Endpoints {
    /// All instances that say where they are reached. Each thread of one is a member, and clients keep only the last that they are told of
    /// an instance (KAFKA-20782).
    pub fn all(&self) -> Vec<EndpointPartitions> {
        let subtopologies = self.topology.subtopologies.iter();
        let subtopologies: BTreeMap<&str, &Subtopology> =
            subtopologies.map(|of| (of.subtopology_id.as_str(), of)).collect_btree();
        let partitions = |tasks: &Tasks| partitions(tasks, &subtopologies, &self.topics, &self.image);
        let mut reached: BTreeMap<&Endpoint, (Tasks, Tasks)> = BTreeMap::new();
        for member in self.group.members().values() {
            let Some(endpoint) = &member.metadata.endpoint else { continue };
            let has = &member.current.assigned;
            let (active, copies) = reached.entry(endpoint).or_default();
            active.extend(has.active.iter().cloned());
            copies.extend(has.standby.union(&has.warmup).cloned());
        }
        let all = reached.into_iter().map(|(endpoint, (active, copies))| EndpointPartitions {
            endpoint: endpoint.clone(),
            active: partitions(&active),
            standby: partitions(&copies),
        });
        all.collect()
    }
}

/// What tasks read. A topic that is smaller than others of its subtopology has nothing for the last tasks.
fn partitions(
    tasks: &Tasks,
    subtopologies: &BTreeMap<&str, &Subtopology>,
    topics: &Topics,
    image: &MetadataImage,
) -> BTreeMap<TopicName, Vec<PartitionIndex>> {
    let mut read: BTreeMap<TopicName, Vec<PartitionIndex>> = BTreeMap::new();
    if !topics.are_ready() {
        return read;
    }
    for (id, partitions) in by_subtopology(tasks) {
        let of = subtopologies.get(&**id).copied();
        for name in of.into_iter().flat_map(topics::sources_of) {
            let there = partitions.iter().copied().filter(|&p| image.topics().partition(name, p).is_some());
            let there: Vec<PartitionIndex> = there.collect();
            if !there.is_empty() {
                read.insert(name.into(), there);
            }
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::member::{Current, Metadata};
    use super::super::record::Change;
    use super::super::tasks::Assignment;
    use super::*;
    use crate::coordinator::group::classic::MemberId;
    use crate::metadata::test_image::{image_of, topic_records};

    /// A group in which each member processes one partition in every subtopology of `ids`, and is reached at `port`.
    fn endpoints(ids: &[String], members: PartitionIndex, port: impl Fn(PartitionIndex) -> u16) -> Endpoints {
        let of = |id: &String| Subtopology {
            subtopology_id: id.clone(),
            source_topics: vec!["t".to_owned()],
            ..Subtopology::default()
        };
        let topology = Topology { epoch: 0, subtopologies: ids.iter().map(of).collect() };
        let image = image_of(&topic_records("t", Uuid::from_u128(1), members));
        let mut group = StreamsGroup::default();
        for partition in 0..members {
            let member = MemberId::from(partition.to_string());
            let endpoint = Some(Endpoint { host: "h".into(), port: port(partition) });
            let metadata = Metadata { endpoint, ..Metadata::default() };
            group.apply(&Change::Member(member.clone(), Some(metadata)));
            let active = ids.iter().map(|id| (id.as_str().into(), partition)).collect();
            let assigned = Assignment { active, ..Assignment::default() };
            group.apply(&Change::Current(member, Some(Current { assigned, ..Current::default() })));
        }
        let topics = topics::resolve(&topology, &image).unwrap();
        Endpoints { group, topology: Arc::new(topology), topics: Arc::new(topics), image }
    }

    #[test]
    fn what_the_threads_of_an_instance_have_is_told_together() {
        let all = endpoints(&["0".to_owned()], 3, |partition| if partition == 1 { 7 } else { 8 }).all();
        let read: Vec<_> = all.iter().map(|of| (of.endpoint.port, of.active["t"].clone())).collect();
        assert_eq!(read, [(7, vec![1]), (8, vec![0, 2])]);
    }

    /// Each member has a task of each subtopology. Where that is looked for among all of them each time, this takes many
    /// seconds, and members may ask with every heartbeat.
    #[test]
    fn what_many_members_of_a_large_topology_read_is_found_at_once() {
        let ids: Vec<String> = (0..5000).map(|at| at.to_string()).collect();
        let all = endpoints(&ids, 20, |partition| partition as u16).all();
        let mut read: Vec<_> = all.iter().map(|of| of.active["t"].clone()).collect();
        read.sort_unstable();
        assert_eq!(read, (0..20).map(|partition| vec![partition]).collect::<Vec<_>>());
    }
}
