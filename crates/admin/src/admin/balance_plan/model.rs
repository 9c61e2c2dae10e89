//! The planner's input, and what it derives from the sizes.

use std::cmp::Reverse;

use crate::types::FastMap;

/// Balancing starts if a move gains more than this share of a broker's mean bytes.
const START_PERCENT: u64 = 10;
/// It then continues down to this share, so that ordinary growth does not start it again.
const STOP_PERCENT: u64 = 5;
/// Sizes come from brokers. This limit of 1 PiB keeps their sums from overflowing.
const PARTITION_MIB_MAX: u64 = 1 << 30;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Open,
    /// The broker may keep its replicas, but gets no new ones.
    Cordoned,
    /// The broker must lose its replicas.
    Drained,
}

pub(crate) struct PlanBroker {
    /// Brokers in the same rack have the same number.
    pub rack: usize,
    pub placement: Placement,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlanPartition {
    /// The partitions of a topic have the same number.
    pub topic: usize,
    /// How many replicas the partition should have.
    pub replication_factor: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// The first replica is the preferred leader.
    pub replicas: Vec<usize>,
}

impl PlanPartition {
    pub(super) fn mib(&self) -> u64 {
        PARTITION_MIB_MAX.min(self.bytes >> 20)
    }
}

/// The gains in MiB at which balancing starts and stops, if `brokers` share `total_mib`.
pub(super) fn thresholds(total_mib: u64, brokers: usize) -> [u64; 2] {
    [START_PERCENT, STOP_PERCENT].map(|percent| total_mib / brokers.max(1) as u64 * percent / 100)
}

/// [`thresholds`] for the replicas of `partitions`.
pub(super) fn replica_thresholds(brokers: &[PlanBroker], partitions: &[PlanPartition]) -> [u64; 2] {
    let total_mib = partitions.iter().map(|it| it.mib() * it.replication_factor as u64).sum();
    thresholds(total_mib, brokers.iter().filter(|it| it.placement == Placement::Open).count())
}

/// The sets of partitions that are spread by count. A topic has one for its large partitions and one for the others, so that neither
/// other topics nor its own idle partitions hide an uneven spread.
pub(super) struct Groups {
    /// The group of each partition.
    pub(super) of: Vec<usize>,
    /// The partitions of each group, in the order of `order`.
    pub(super) members: Vec<Vec<usize>>,
    /// Each partition's size plus a quarter of the mean size, so that empty partitions are spread too.
    pub(super) weights: Vec<u64>,
    /// All partitions. The largest come first, because they fit only while the gaps are wide. The others are in the order of their
    /// Fibonacci hashes, of which every prefix is an even sample.
    pub(super) order: Vec<usize>,
}

impl Groups {
    pub(super) fn new(brokers: &[PlanBroker], partitions: &[PlanPartition]) -> Groups {
        let mut of = Vec::with_capacity(partitions.len());
        for (number, topic) in partitions.chunk_by(|a, b| a.topic == b.topic).enumerate() {
            let large_above = (mean_mib(topic) + 1) * 3 / 2;
            of.extend(topic.iter().map(|it| 2 * number + usize::from(it.mib() > large_above)));
        }
        let [_, small] = replica_thresholds(brokers, partitions);
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.sort_by_cached_key(|&index| {
            (Reverse(partitions[index].mib().max(small)), (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
        });
        let mut members = vec![Vec::new(); of.last().map_or(0, |last| last + 2)];
        order.iter().for_each(|&index| members[of[index]].push(index));
        let base = (mean_mib(partitions) / 4).max(1);
        Groups { of, members, weights: partitions.iter().map(|it| it.mib() + base).collect(), order }
    }
}

fn mean_mib(partitions: &[PlanPartition]) -> u64 {
    partitions.iter().map(PlanPartition::mib).sum::<u64>() / partitions.len().max(1) as u64
}

/// What each broker holds, as replicas or as leaderships.
pub(super) struct Tally<'a> {
    groups: &'a Groups,
    pub(super) load: Vec<u64>,
    /// For each group, the count on each broker.
    counts: Vec<FastMap<u32, u32>>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(brokers: usize, groups: &'a Groups) -> Tally<'a> {
        Tally { groups, load: vec![0; brokers], counts: vec![FastMap::default(); groups.members.len()] }
    }

    /// How many of the group of `partition` are on `broker`.
    pub(super) fn count(&self, partition: usize, broker: usize) -> u32 {
        self.counts[self.groups.of[partition]].get(&(broker as u32)).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, partition: usize, broker: usize) {
        self.load[broker] += self.groups.weights[partition];
        *self.counts[self.groups.of[partition]].entry(broker as u32).or_default() += 1;
    }

    pub(super) fn remove(&mut self, partition: usize, broker: usize) {
        self.load[broker] -= self.groups.weights[partition];
        *self.counts[self.groups.of[partition]].entry(broker as u32).or_default() -= 1;
    }
}
