//! Decides which brokers have each partition's replicas.

use std::collections::BinaryHeap;
use std::iter::Copied;
use std::slice::Iter;

use super::model::{Groups, Placement, PlanBroker, PlanPartition, Tally, replica_thresholds};
use crate::types::FastMap;

/// The source of a replica that replaces no other.
const NO_BROKER: usize = usize::MAX;

pub(super) struct Planner<'a> {
    brokers: &'a [PlanBroker],
    groups: &'a Groups,
    partitions: &'a mut [PlanPartition],
    tally: Tally<'a>,
    /// The brokers that accept replicas, the least loaded first.
    open: Vec<usize>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        brokers: &'a [PlanBroker],
        groups: &'a Groups,
        partitions: &'a mut [PlanPartition],
    ) -> Planner<'a> {
        let mut tally = Tally::new(brokers.len(), groups);
        for (index, partition) in partitions.iter().enumerate() {
            partition.replicas.iter().for_each(|&broker| tally.add(index, broker));
        }
        let mut open: Vec<usize> =
            (0..brokers.len()).filter(|it| brokers[*it].placement == Placement::Open).collect();
        open.sort_by_key(|broker| tally.load[*broker]);
        Planner { brokers, groups, partitions, tally, open }
    }

    /// Fails with a partition that needs more brokers than are open.
    pub(super) fn place(&mut self) -> Result<(), usize> {
        for &index in &self.groups.order {
            while let Some(surplus) = self.surplus_replica(index) {
                self.partitions[index].replicas.retain(|broker| *broker != surplus);
                self.tally.remove(index, surplus);
                self.reorder(surplus);
            }
            while let Some(from) =
                self.replicas(index).find(|it| self.brokers[*it].placement == Placement::Drained)
            {
                self.apply(index, from, self.best_destination(index, from).ok_or(index)?);
            }
            while self.partitions[index].replicas.len() < self.partitions[index].replication_factor {
                let to = self.best_destination(index, NO_BROKER).ok_or(index)?;
                self.partitions[index].replicas.push(to);
                self.tally.add(index, to);
                self.reorder(to);
            }
        }
        Ok(())
    }

    pub(super) fn balance(&mut self) {
        // A move can allow one of higher precedence.
        while self.spread_over_racks() | self.spread_groups() | self.balance_loads() {}
    }

    fn replicas(&self, index: usize) -> Copied<Iter<'_, usize>> {
        self.partitions[index].replicas.iter().copied()
    }

    fn apply(&mut self, index: usize, from: usize, to: usize) {
        let replicas = &mut self.partitions[index].replicas;
        assert!(!replicas.contains(&to), "a broker has at most one replica of a partition");
        replicas.iter_mut().filter(|broker| **broker == from).for_each(|broker| *broker = to);
        self.tally.remove(index, from);
        self.reorder(from);
        self.tally.add(index, to);
        self.reorder(to);
    }

    /// Restores the order of `open` after the load of `broker` has changed.
    fn reorder(&mut self, broker: usize) {
        let Some(position) = self.open.iter().position(|it| *it == broker) else { return };
        self.open.remove(position);
        let load = &self.tally.load;
        self.open.insert(self.open.partition_point(|other| load[*other] <= load[broker]), broker);
    }

    /// The number of the partition's replicas, other than `from`, in the rack of `broker`.
    fn rack_peers(&self, index: usize, from: usize, broker: usize) -> usize {
        self.replicas(index)
            .filter(|other| *other != from && self.brokers[*other].rack == self.brokers[broker].rack)
            .count()
    }

    /// The replica that a partition with too many should lose. It keeps its preferred leader.
    fn surplus_replica(&self, index: usize) -> Option<usize> {
        let partition = &self.partitions[index];
        self.replicas(index)
            .skip(1)
            .filter(|_| partition.replicas.len() > partition.replication_factor)
            .max_by_key(|&it| {
                (
                    self.rack_peers(index, it, it),
                    self.brokers[it].placement != Placement::Open,
                    self.crowding(index, it),
                )
            })
    }

    /// Orders the replicas of a partition by how much is gained if they leave.
    fn crowding(&self, index: usize, broker: usize) -> (usize, u32, u64) {
        (self.rack_peers(index, broker, broker), self.tally.count(index, broker), self.tally.load[broker])
    }

    /// In the racks with the fewest replicas of the partition, the broker with the fewest of its group, and then with the lowest load.
    fn best_destination(&self, index: usize, from: usize) -> Option<usize> {
        let candidates = self.open.iter().copied().filter(|to| !self.partitions[index].replicas.contains(to));
        candidates.min_by_key(|&to| (self.rack_peers(index, from, to), self.tally.count(index, to)))
    }

    fn keeps_rack_spread(&self, index: usize, from: usize, to: usize) -> bool {
        self.brokers[from].rack == self.brokers[to].rack
            || self.rack_peers(index, from, to) <= self.rack_peers(index, from, from)
    }

    fn may_move(&self, index: usize, from: usize, to: usize) -> bool {
        !self.partitions[index].replicas.contains(&to) && self.keeps_rack_spread(index, from, to)
    }

    fn spread_over_racks(&mut self) -> bool {
        let mut has_moved = false;
        if self.brokers.iter().any(|it| it.rack != self.brokers[0].rack) {
            for index in 0..self.partitions.len() {
                while let Some((from, to)) = self.rack_move(index) {
                    self.apply(index, from, to);
                    has_moved = true;
                }
            }
        }
        has_moved
    }

    /// The source and destination of a move that improves the partition's rack spread.
    fn rack_move(&self, index: usize) -> Option<(usize, usize)> {
        let crowded = self.replicas(index).filter(|&from| self.rack_peers(index, from, from) > 0);
        let from = crowded.max_by_key(|&from| self.crowding(index, from))?;
        let to = self.best_destination(index, from)?;
        (self.rack_peers(index, from, to) < self.rack_peers(index, from, from)).then_some((from, to))
    }

    /// Lists for each broker those of `partitions` that it has.
    fn list_held(&self, partitions: &[usize], held: &mut [Vec<usize>]) {
        held.iter_mut().for_each(Vec::clear);
        for &index in partitions {
            self.replicas(index).for_each(|broker| held[broker].push(index));
        }
    }

    fn spread_groups(&mut self) -> bool {
        let (mut has_moved, mut held) = (false, vec![Vec::new(); self.brokers.len()]);
        for members in self.groups.members.iter().filter(|it| it.len() > 1) {
            self.list_held(members, &mut held);
            has_moved |= self.spread_group(&mut held);
        }
        has_moved
    }

    /// Moves replicas from the brokers with the most of a group to those with at least two fewer. `held` has each broker's share.
    fn spread_group(&mut self, held: &mut [Vec<usize>]) -> bool {
        let mut targets = self.open.clone();
        targets.sort_by_key(|it| held[*it].len());
        let fewest = targets.first().map_or(0, |it| held[*it].len());
        let fuller = targets.iter().copied().filter(|it| held[*it].len() > fewest + 1);
        let mut sources: BinaryHeap<_> = fuller.map(|it| (held[it].len(), self.tally.load[it], it)).collect();
        // Whether any replica of a broker can move to a rack.
        let (mut has_moved, mut reaches) = (false, FastMap::default());
        while let Some((count, _, from)) = sources.pop() {
            let mut emptier = targets.iter().enumerate().take_while(|(_, to)| held[**to].len() + 1 < count);
            let found = emptier.find_map(|(target, &to)| {
                let has_any = || held[from].iter().any(|&index| self.keeps_rack_spread(index, from, to));
                reaches.entry((from, self.brokers[to].rack)).or_insert_with(has_any).then_some(())?;
                Some((target, held[from].iter().rposition(|&index| self.may_move(index, from, to))?))
            });
            let Some((target, position)) = found else { continue };
            let (index, to) = (held[from].remove(position), targets.remove(target));
            self.apply(index, from, to);
            held[to].push(index);
            targets.insert(targets.partition_point(|it| held[*it].len() <= held[to].len()), to);
            sources.push((count - 1, self.tally.load[from], from));
            has_moved = true;
        }
        has_moved
    }

    /// The lightest broker that is more than `gap` below `from`, and can take its replica without harm to the spread of the group.
    fn lighter_broker(&self, index: usize, from: usize, gap: u64) -> Option<usize> {
        let (tally, load) = (&self.tally, &self.tally.load);
        let mut lighter = self.open.iter().copied().take_while(|to| load[*to] + gap < load[from]);
        lighter
            .find(|&to| self.may_move(index, from, to) && tally.count(index, to) < tally.count(index, from))
    }

    /// A replica crosses only gaps that are wider than its weight. So every move lowers the sum of the squared loads, and the search ends.
    fn balance_loads(&mut self) -> bool {
        let [start, stop] = replica_thresholds(self.brokers, self.partitions);
        let is_worthwhile = (0..self.partitions.len()).any(|index| {
            let mut sources =
                self.replicas(index).filter(|from| self.brokers[*from].placement == Placement::Open);
            sources.any(|from| self.lighter_broker(index, from, self.groups.weights[index] + start).is_some())
        });
        if is_worthwhile {
            // The first moves do not overshoot. Otherwise a broker would lose replicas only to get others.
            self.close_gaps(&|weight| (weight + stop).max(2 * weight - 1));
            self.close_gaps(&|weight| weight + stop);
        }
        is_worthwhile
    }

    /// Offers each replica once, those of the heaviest broker first, to the brokers that are more than `gap(weight)` lighter.
    fn close_gaps(&mut self, gap: &dyn Fn(u64) -> u64) {
        let mut held = vec![Vec::new(); self.brokers.len()];
        self.list_held(&self.groups.order, &mut held);
        let mut offers: Vec<_> = held.into_iter().map(Vec::into_iter).collect();
        while let Some(&from) = self.open.iter().rfind(|it| offers[**it].len() > 0) {
            let taken = offers[from].find_map(|index| {
                Some((index, self.lighter_broker(index, from, gap(self.groups.weights[index]))?))
            });
            if let Some((index, to)) = taken {
                self.apply(index, from, to);
            }
        }
    }
}
