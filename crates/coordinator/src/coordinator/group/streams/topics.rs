//! What a topology needs of the cluster: which topics are there, how many partitions those that Kafka Streams keeps for
//! itself are to have, and how many tasks there are.
//!
//! Partition counts follow Kafka's rules: a repartition topic has as many as it says, or as the largest topic that its
//! writers read; topics that are read together have equally many; a changelog has as many as there are tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::record::Topology;
use super::status::Status;
use super::tasks::{SubtopologyId, TaskId};
use crate::coordinator::group::modern::hash;
use crate::metadata::MetadataImage;
use crate::schema::groups::{StreamsGroupTopologyTopicInfo as TopicInfo, Subtopology};
use crate::types::{CollectBTree, TopicName};

/// How many topics a message names at most.
const NAMED_MAX: usize = 3;

/// The most tasks that a group may have. Each costs hundreds of bytes while they are given out, and other groups wait for
/// that. Thousands of subtopologies that read the same large topic have tens of millions.
const TASKS_MAX: i64 = 100_000;

/// A topology beside the topics that there are.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topics {
    /// The hash of those that are there.
    pub hash: i64,
    /// What runs; empty while that is not clear.
    pub subtopologies: BTreeMap<SubtopologyId, Size>,
    /// How many partitions internal topics have or are to have.
    pub internal: BTreeMap<String, i32>,
    /// Internal topics that are to be made.
    pub missing: Vec<InternalTopic>,
    /// Why nothing can run yet.
    pub problem: Option<(Status, String)>,
}

/// How large a subtopology is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// How many tasks it has.
    pub tasks: i32,
    /// True if they have state.
    pub is_stateful: bool,
}

/// A topic that Kafka Streams keeps for itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    /// Its name.
    pub name: String,
    /// How many partitions it is to have.
    pub partitions: i32,
    /// How many replicas; -1 leaves it to the broker.
    pub replication_factor: i16,
    /// Its settings.
    pub configs: Vec<(String, String)>,
}

impl Topics {
    /// True if all topics are there as they should be.
    pub fn are_ready(&self) -> bool {
        self.problem.is_none()
    }

    /// True if there is such a task.
    pub(super) fn have(&self, (subtopology, partition): &TaskId) -> bool {
        self.subtopologies.get(subtopology).is_some_and(|size| (0..size.tasks).contains(partition))
    }
}

/// All topics that a topology needs: what it reads, and what it keeps for itself.
pub(super) fn required(topology: &Topology) -> BTreeSet<TopicName> {
    let of = |s: &Subtopology| -> Vec<TopicName> {
        let internal = s.repartition_source_topics.iter().chain(&s.state_changelog_topics);
        let names = s.source_topics.iter().chain(internal.map(|topic| &topic.name));
        names.map(|name| name.as_str().into()).collect()
    };
    topology.subtopologies.iter().flat_map(of).collect_btree()
}

/// Looks at the topics of a topology. An error is one of the topology itself, whatever topics there are.
pub(super) fn resolve(topology: &Topology, image: &MetadataImage) -> Result<Topics, String> {
    let hash = hash::group_hash(required(topology).iter(), image);
    let mut resolver = Resolver::new(topology, image);
    let found = match resolver.resolve() {
        Ok(found) => found,
        Err(Problem::Topics(status, why)) => Topics { problem: Some((status, why)), ..Topics::default() },
        Err(Problem::Topology(why)) => return Err(why),
    };
    Ok(Topics { hash, ..found })
}

enum Problem {
    /// Topics are missing or of the wrong size.
    Topics(Status, String),
    /// The topology makes no sense.
    Topology(String),
}

struct Resolver<'a> {
    image: &'a MetadataImage,
    /// In the order in which Kafka Streams numbers them, which is mostly that in which records go through.
    subtopologies: Vec<&'a Subtopology>,
    /// What has been decided of internal topics.
    decided: BTreeMap<&'a str, i32>,
}

impl<'a> Resolver<'a> {
    fn new(topology: &'a Topology, image: &'a MetadataImage) -> Resolver<'a> {
        let mut subtopologies: Vec<&Subtopology> = topology.subtopologies.iter().collect();
        subtopologies.sort_by_key(|s| (s.subtopology_id.len(), s.subtopology_id.as_str()));
        Resolver { image, subtopologies, decided: BTreeMap::new() }
    }

    fn resolve(&mut self) -> Result<Topics, Problem> {
        let sources = self.subtopologies.iter().flat_map(|s| &s.source_topics);
        let missing: BTreeSet<&str> =
            sources.map(|s| &**s).filter(|s| self.existing(s).is_none()).collect_btree();
        if !missing.is_empty() {
            let why = format!("Source topics {} are missing.", listed(&missing));
            return Err(Problem::Topics(Status::MissingSourceTopics, why));
        }
        self.size_repartition_topics()?;
        let said =
            self.repartition_topics().map(|topic| (topic.name.as_str(), topic.partitions)).collect_btree();
        for subtopology in self.subtopologies.clone() {
            for group in copartitioned(subtopology)? {
                self.level(&group, &said)?;
            }
        }
        let mut found = Topics::default();
        for subtopology in self.subtopologies.clone() {
            let sizes = sources_of(subtopology).filter_map(|name| self.size(name));
            let why = || format!("No source topics found for subtopology {}", subtopology.subtopology_id);
            let tasks = sizes.max().ok_or_else(|| Problem::Topology(why()))?;
            let changelogs = &subtopology.state_changelog_topics;
            self.decided.extend(changelogs.iter().map(|topic| (topic.name.as_str(), tasks)));
            let size = Size { tasks, is_stateful: !changelogs.is_empty() };
            found.subtopologies.insert(subtopology.subtopology_id.as_str().into(), size);
        }
        let tasks: i64 = found.subtopologies.values().map(|size| i64::from(size.tasks)).sum();
        if tasks > TASKS_MAX {
            let why = format!("The topology has {tasks} tasks; at most {TASKS_MAX} are possible.");
            return Err(Problem::Topics(Status::IncorrectlyPartitionedTopics, why));
        }
        self.find_internal(&mut found)?;
        Ok(found)
    }

    /// How many partitions a topic has that is there.
    fn existing(&self, name: &str) -> Option<i32> {
        let topic = self.image.topics().get(name)?;
        i32::try_from(topic.partitions.len()).ok()
    }

    fn size(&self, name: &str) -> Option<i32> {
        self.existing(name).or_else(|| self.decided.get(name).copied())
    }

    fn repartition_topics(&self) -> impl Iterator<Item = &'a TopicInfo> {
        self.subtopologies.clone().into_iter().flat_map(|s| &s.repartition_source_topics)
    }

    /// Repartition topics that do not say how large they are follow what their writers read.
    fn size_repartition_topics(&mut self) -> Result<(), Problem> {
        let fixed = self.repartition_topics().filter(|topic| topic.partitions != 0);
        self.decided = fixed.map(|topic| (topic.name.as_str(), topic.partitions)).collect_btree();
        // What a subtopology reads is looked at once a round, not once for each topic that it writes: there may be
        // thousands of all three.
        let mut open = self.subtopologies.clone();
        while !open.is_empty() {
            let before = open.len();
            open.retain(|&subtopology| {
                let internal = subtopology.repartition_source_topics.iter();
                let internal = internal.filter_map(|topic| self.decided.get(topic.name.as_str()).copied());
                let external = subtopology.source_topics.iter().filter_map(|name| self.existing(name));
                let size = internal.chain(external).max();
                let mut sinks = subtopology.repartition_sink_topics.iter().map(String::as_str);
                let Some(size) = size else { return sinks.any(|sink| !self.decided.contains_key(sink)) };
                for sink in sinks {
                    self.decided.entry(sink).or_insert(size);
                }
                false
            });
            if open.len() == before {
                let why = "Failed to compute number of partitions for all repartition topics. There may be loops in the \
                           topology that cannot be resolved.";
                return Err(Problem::Topology(why.to_owned()));
            }
        }
        if self.repartition_topics().any(|topic| !self.decided.contains_key(topic.name.as_str())) {
            let why = "Failed to compute number of partitions for all repartition topics, because a repartition source \
                       topic is never used as a sink topic.";
            return Err(Problem::Topology(why.to_owned()));
        }
        Ok(())
    }

    /// Gives topics that are read together equally many partitions. `said` is how many repartition topics say they have.
    fn level(&mut self, together: &BTreeSet<&'a str>, said: &BTreeMap<&'a str, i32>) -> Result<(), Problem> {
        let size_of = |name: &&'a str| Some((*name, self.size(name)?));
        // Topics of others cannot be changed, nor can those that say how large they are; if there are none, the largest
        // counts.
        let of_others = together.iter().filter(|name| !said.contains_key(*name)).filter_map(size_of);
        let mut binding: BTreeMap<&str, i32> = of_others.collect_btree();
        if binding.is_empty() {
            let fixed = together.iter().filter(|name| said.get(*name).is_some_and(|size| *size != 0));
            binding = fixed.filter_map(size_of).collect_btree();
        }
        let largest = || together.iter().filter_map(size_of).map(|(_, size)| size).max();
        let Some(size) = binding.values().next().copied().or_else(largest) else { return Ok(()) };
        let wrong = |why| Err(Problem::Topics(Status::IncorrectlyPartitionedTopics, why));
        if binding.values().any(|other| *other != size) {
            let named: Vec<String> = binding.iter().map(|(name, size)| format!("{name}={size}")).collect();
            let why = "Following topics do not have the same number of partitions";
            return wrong(format!("{why}: [{{{}}}]", named.join(", ")));
        }
        for name in together.iter().filter(|name| said.contains_key(*name)) {
            if said[name] != 0 && said[name] != size {
                return wrong(format!(
                    "Number of partitions [{}] of repartition topic [{name}] doesn't match number of partitions [{size}] \
                     of the source topic.",
                    said[name]
                ));
            }
            self.decided.insert(name, size);
        }
        Ok(())
    }

    /// Which internal topics there are, and which are to be made.
    fn find_internal(&self, found: &mut Topics) -> Result<(), Problem> {
        let changelogs = self.subtopologies.iter().flat_map(|s| &s.state_changelog_topics);
        let internal: BTreeMap<&str, &TopicInfo> = self
            .repartition_topics()
            .chain(changelogs)
            .map(|topic| (topic.name.as_str(), topic))
            .collect_btree();
        for (name, topic) in internal {
            let Some(&partitions) = self.decided.get(name) else { continue };
            found.internal.insert(name.to_owned(), partitions);
            match self.existing(name) {
                Some(has) if has == partitions => {}
                Some(has) => {
                    let why = format!(
                        "Existing topic {name} has different number of partitions: expected {partitions}, found {has}"
                    );
                    return Err(Problem::Topics(Status::IncorrectlyPartitionedTopics, why));
                }
                None => found.missing.push(InternalTopic {
                    name: name.to_owned(),
                    partitions,
                    replication_factor: if topic.replication_factor == 0 {
                        -1
                    } else {
                        topic.replication_factor
                    },
                    configs: topic.topic_configs.iter().map(|c| (c.key.clone(), c.value.clone())).collect(),
                }),
            }
        }
        if !found.missing.is_empty() {
            let names = found.missing.iter().map(|topic| topic.name.as_str()).collect_btree();
            let why = format!("Internal topics are missing: {}", listed(&names));
            found.problem = Some((Status::MissingInternalTopics, why));
        }
        Ok(())
    }
}

/// The topics that a subtopology reads.
pub(super) fn sources_of(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let internal = subtopology.repartition_source_topics.iter().map(|topic| topic.name.as_str());
    subtopology.source_topics.iter().map(String::as_str).chain(internal)
}

/// The sets of topics that a subtopology reads together.
fn copartitioned(subtopology: &Subtopology) -> Result<Vec<BTreeSet<&str>>, Problem> {
    let at = |at: &i16| usize::try_from(*at).ok();
    let group = |group: &crate::schema::groups::CopartitionGroup| -> Option<BTreeSet<&str>> {
        let source = |index| Some(subtopology.source_topics.get(at(index)?)?.as_str());
        let internal = |index| Some(subtopology.repartition_source_topics.get(at(index)?)?.name.as_str());
        let sources = group.source_topics.iter().map(source);
        sources.chain(group.repartition_source_topics.iter().map(internal)).collect()
    };
    let groups: Option<_> = subtopology.copartition_groups.iter().map(group).collect();
    let why =
        || format!("Subtopology {} copartitions topics that it does not read", subtopology.subtopology_id);
    groups.ok_or_else(|| Problem::Topology(why()))
}

/// The first of some topics, and how many more there are.
fn listed(names: &BTreeSet<&str>) -> String {
    let first = names.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} additional topics"),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::{image_of, topic_records};

    #[test]
    fn more_tasks_than_can_be_given_out_do_not_begin() {
        let image = image_of(&topic_records("t", Uuid::from_u128(1), 100));
        let read_by = |subtopologies: i64| {
            let of = |at: i64| Subtopology {
                subtopology_id: at.to_string(),
                source_topics: vec!["t".to_owned()],
                ..Subtopology::default()
            };
            let topology = Topology { epoch: 0, subtopologies: (0..subtopologies).map(of).collect() };
            resolve(&topology, &image).unwrap()
        };
        assert!(read_by(TASKS_MAX / 100).are_ready());
        let topics = read_by(TASKS_MAX / 100 + 1);
        assert_eq!(topics.problem.map(|(status, _)| status), Some(Status::IncorrectlyPartitionedTopics));
        assert!(topics.subtopologies.is_empty());
    }

    /// Each round decides one topic of the chain. Where every topic that the first subtopology writes is looked at with all
    /// that it reads each time, this takes minutes.
    #[test]
    fn long_chains_beside_large_subtopologies_cost_little() {
        let name = |at: usize| format!("r{at}");
        let read = |name: String, partitions: i32| TopicInfo { name, partitions, ..TopicInfo::default() };
        let large = Subtopology {
            subtopology_id: "0".to_owned(),
            repartition_source_topics: vec![read("never".to_owned(), 0); 3000],
            repartition_sink_topics: (0..3000).map(|at| format!("s{at}")).collect(),
            ..Subtopology::default()
        };
        let link = |at: usize| Subtopology {
            subtopology_id: at.to_string(),
            repartition_source_topics: vec![read(name(at + 1), i32::from(at == 1000))],
            repartition_sink_topics: vec![name(at)],
            ..Subtopology::default()
        };
        let subtopologies = std::iter::once(large).chain((1..=1000).map(link)).collect();
        let why = resolve(&Topology { epoch: 0, subtopologies }, &MetadataImage::empty()).unwrap_err();
        assert!(why.contains("There may be loops"), "{why}");
    }
}
