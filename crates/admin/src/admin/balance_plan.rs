//! Plans replica moves. The planner is a pure function of the current assignment and the partition sizes.
//!
//! A replica weighs its size plus a quarter of the mean size, so that empty partitions are spread too. A broker's load is the weight of
//! its replicas. Each step runs until it finds no improvement and undoes no earlier step, so a second plan is empty.
//!
//! Brokers are identified by their index. `benches/balance.rs` includes this file, so it imports only `crate::types`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::types::CollectBTree;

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
    /// The size of one replica.
    pub bytes: u64,
    /// The first replica is the preferred leader.
    pub replicas: Vec<usize>,
}

impl PlanPartition {
    fn mib(&self) -> u64 {
        PARTITION_MIB_MAX.min(self.bytes >> 20)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Only moves replicas off the drained brokers.
    Drain,
    /// Also spreads each partition over the racks, and evens out loads and preferred leaders.
    Balance,
}

/// Returns the new assignment, or the index of a partition with a replica that no broker can take. The partitions of a topic must be
/// adjacent.
pub(crate) fn plan(
    brokers: &[PlanBroker],
    partitions: &[PlanPartition],
    goal: Goal,
) -> Result<Vec<PlanPartition>, usize> {
    let mut planner = Planner::new(brokers, partitions);
    let order = planner.visiting_order();
    for &index in &order {
        for &from in &partitions[index].replicas {
            if brokers[from].placement == Placement::Drained {
                let to = planner.best_destination(index, from).ok_or(index)?;
                planner.apply(index, from, to);
            }
        }
    }
    if goal == Goal::Balance {
        for &index in &order {
            while let Some((from, to)) = planner.rack_move(index) {
                planner.apply(index, from, to);
            }
        }
        planner.balance_loads(&order);
        planner.balance_leaders(&order);
    }
    Ok(planner.partitions)
}

struct Planner<'a> {
    brokers: &'a [PlanBroker],
    partitions: Vec<PlanPartition>,
    weights: Vec<u64>,
    load: Vec<u64>,
    /// The brokers that accept replicas, the least loaded first.
    open: Vec<usize>,
    mib_per_broker: u64,
}

impl<'a> Planner<'a> {
    fn new(brokers: &'a [PlanBroker], partitions: &[PlanPartition]) -> Planner<'a> {
        let mean = partitions.iter().map(PlanPartition::mib).sum::<u64>() / partitions.len().max(1) as u64;
        let weights: Vec<u64> = partitions.iter().map(|it| it.mib() + (mean / 4).max(1)).collect();
        let (mut load, mut total_mib) = (vec![0_u64; brokers.len()], 0_u64);
        for (partition, weight) in partitions.iter().zip(&weights) {
            for &broker in &partition.replicas {
                load[broker] += *weight;
                total_mib += partition.mib();
            }
        }
        let mut open: Vec<usize> =
            (0..brokers.len()).filter(|it| brokers[*it].placement == Placement::Open).collect();
        open.sort_by_key(|broker| load[*broker]);
        let mib_per_broker = total_mib / open.len().max(1) as u64;
        Planner { brokers, partitions: partitions.to_vec(), weights, load, open, mib_per_broker }
    }

    /// Large partitions come first, because they fit only while the gaps are wide. The others are in the order of their Fibonacci
    /// hashes, of which every prefix is an even sample: a new broker gets a share of each topic instead of a few whole topics.
    fn visiting_order(&self) -> Vec<usize> {
        let large = self.mib_per_broker * STOP_PERCENT / 100;
        let mut order: Vec<usize> = (0..self.partitions.len()).collect();
        order.sort_by_cached_key(|&index| {
            (
                Reverse(self.partitions[index].mib().max(large)),
                (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15),
            )
        });
        order
    }

    fn apply(&mut self, index: usize, from: usize, to: usize) {
        self.partitions[index]
            .replicas
            .iter_mut()
            .filter(|broker| **broker == from)
            .for_each(|broker| *broker = to);
        self.load[from] -= self.weights[index];
        self.load[to] += self.weights[index];
        self.open.sort_by_key(|broker| self.load[*broker]);
    }

    /// The number of the partition's replicas, other than `from`, in the rack of `broker`.
    fn rack_peers(&self, index: usize, from: usize, broker: usize) -> usize {
        let is_peer =
            |other: &&usize| **other != from && self.brokers[**other].rack == self.brokers[broker].rack;
        self.partitions[index].replicas.iter().filter(is_peer).count()
    }

    /// The least loaded broker in the racks that have the fewest replicas of the partition.
    fn best_destination(&self, index: usize, from: usize) -> Option<usize> {
        let candidates = self.open.iter().copied().filter(|to| !self.partitions[index].replicas.contains(to));
        candidates.min_by_key(|to| self.rack_peers(index, from, *to))
    }

    /// The source and destination of a move that improves the partition's rack spread.
    fn rack_move(&self, index: usize) -> Option<(usize, usize)> {
        let replicas = self.partitions[index].replicas.iter().copied();
        let from = replicas.max_by_key(|&from| (self.rack_peers(index, from, from), self.load[from]))?;
        let to = self.best_destination(index, from)?;
        (self.rack_peers(index, from, to) < self.rack_peers(index, from, from)).then_some((from, to))
    }

    /// A move that keeps the rack spread, between open brokers whose loads differ by more than `gap`.
    fn load_move(&self, index: usize, gap: u64) -> Option<(usize, usize)> {
        let replicas = &self.partitions[index].replicas;
        let sources =
            replicas.iter().copied().filter(|from| self.brokers[*from].placement == Placement::Open);
        let moves = sources.filter_map(|from| {
            let peers = self.rack_peers(index, from, from);
            let mut lighter =
                self.open.iter().copied().take_while(|to| self.load[*to] + gap < self.load[from]);
            let to =
                lighter.find(|to| !replicas.contains(to) && self.rack_peers(index, from, *to) <= peers)?;
            Some((from, to))
        });
        moves.max_by_key(|&(from, to)| self.load[from] - self.load[to])
    }

    fn balance_loads(&mut self, order: &[usize]) {
        let [start, stop] = [START_PERCENT, STOP_PERCENT].map(|percent| self.mib_per_broker * percent / 100);
        if order.iter().all(|&index| self.load_move(index, self.weights[index] + start).is_none()) {
            return;
        }
        // The widest gaps close first, and without overshooting. Otherwise a broker would lose replicas only to get others.
        let mut gap = self.load.iter().copied().max().unwrap_or(0);
        while gap > stop {
            gap = gap * 3 / 4;
            self.close_gaps(order, &|weight| gap.max(weight + stop).max(2 * weight - 1));
        }
        self.close_gaps(order, &|weight| weight + stop);
    }

    /// Moves replicas until none can cross a gap wider than `gap(weight)`. That is at least the weight, so every move lowers the sum
    /// of the squared loads, and the loop ends.
    fn close_gaps(&mut self, order: &[usize], gap: &dyn Fn(u64) -> u64) {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            for &index in order {
                if let Some((from, to)) = self.load_move(index, gap(self.weights[index])) {
                    self.apply(index, from, to);
                    has_moved = true;
                }
            }
        }
    }

    /// Reorders replicas, which copies no data, until no broker can pass a leadership on to one that has two fewer.
    fn balance_leaders(&mut self, order: &[usize]) {
        let count = self.brokers.len();
        let mut leaders = Leaders {
            counts: vec![0; count],
            followers: vec![BTreeMap::new(); count],
            unsettled: (0..count).filter(|broker| self.load[*broker] > 0).collect_btree(),
        };
        for (position, &index) in order.iter().enumerate() {
            leaders.insert(position, &self.partitions[index].replicas);
        }
        while let Some(chain) = leaders.next_chain() {
            for (position, to) in chain {
                let replicas = &mut self.partitions[order[position]].replicas;
                leaders.remove(position, replicas);
                replicas.sort_by_key(|broker| *broker != to);
                leaders.insert(position, replicas);
            }
        }
    }
}

/// The preferred leaders, indexed so that a search visits brokers instead of partitions.
struct Leaders {
    counts: Vec<usize>,
    /// The partitions of each leader by follower, as positions in the visiting order.
    followers: Vec<BTreeMap<usize, BTreeSet<usize>>>,
    /// The brokers whose counts may still change.
    unsettled: BTreeSet<usize>,
}

impl Leaders {
    fn insert(&mut self, partition: usize, replicas: &[usize]) {
        let Some((&leader, followers)) = replicas.split_first() else { return };
        self.counts[leader] += 1;
        for &follower in followers {
            self.followers[leader].entry(follower).or_default().insert(partition);
        }
    }

    fn remove(&mut self, partition: usize, replicas: &[usize]) {
        let Some((&leader, followers)) = replicas.split_first() else { return };
        self.counts[leader] -= 1;
        for &follower in followers {
            self.followers[leader].entry(follower).or_default().remove(&partition);
        }
    }

    /// A chain of (partition, new leader) that takes one leadership from the busiest broker to the least busy one that it can reach.
    /// If that gains nothing, the chain is empty and the reached brokers are settled. Returns `None` once all are settled.
    fn next_chain(&mut self) -> Option<Vec<(usize, usize)>> {
        let from = self.unsettled.iter().copied().max_by_key(|broker| self.counts[*broker])?;
        let fewest = self.unsettled.iter().map(|broker| self.counts[*broker]).min()?;
        let mut reached_by: Vec<Option<(usize, usize)>> = vec![None; self.counts.len()];
        let (mut reached, mut next, mut best) = (vec![from], 0, from);
        while next < reached.len() && self.counts[best] > fewest {
            let leader = reached[next];
            for (&to, partitions) in &self.followers[leader] {
                if to != from
                    && reached_by[to].is_none()
                    && let Some(&partition) = partitions.first()
                {
                    reached_by[to] = Some((partition, leader));
                    reached.push(to);
                    if self.counts[to] < self.counts[best] {
                        best = to;
                    }
                }
            }
            next += 1;
        }
        let mut chain = Vec::new();
        if self.counts[from] > self.counts[best] + 1 {
            while let Some((partition, leader)) = reached_by[best] {
                chain.push((partition, best));
                best = leader;
            }
        } else {
            self.unsettled.retain(|broker| !reached.contains(broker));
        }
        Some(chain)
    }
}
