//! Plans replica moves. The planner is a pure function of the current assignment.
//!
//! It balances replica counts, not bytes. Brokers are identified by their index.

use std::cmp::Reverse;

pub(crate) struct PlanBroker {
    /// Brokers in the same rack have the same number.
    pub(crate) rack: usize,
    /// False for a broker that must lose its replicas.
    pub(crate) is_eligible: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlanPartition {
    /// Partitions of the same topic have the same number.
    pub(crate) topic: usize,
    /// The first replica is the preferred leader.
    pub(crate) replicas: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Only moves replicas off the brokers that are not eligible.
    Drain,
    /// Also spreads each partition over the racks, and evens out replicas and preferred leaders.
    Balance,
}

/// Returns the new assignment, or the index of a partition that has more replicas than there are eligible brokers.
pub(crate) fn plan(
    brokers: &[PlanBroker],
    partitions: &[PlanPartition],
    goal: Goal,
) -> Result<Vec<PlanPartition>, usize> {
    let topics = partitions.iter().map(|partition| partition.topic + 1).max().unwrap_or(0);
    let mut planner = Planner {
        brokers,
        partitions: partitions.to_vec(),
        load: vec![0; brokers.len()],
        topic_load: vec![vec![0; brokers.len()]; topics],
    };
    for partition in partitions {
        for &broker in &partition.replicas {
            planner.load[broker] += 1;
            planner.topic_load[partition.topic][broker] += 1;
        }
    }
    for (index, partition) in partitions.iter().enumerate() {
        for &from in partition.replicas.iter().filter(|broker| !brokers[**broker].is_eligible) {
            let to = planner.best_destination(index, from).ok_or(index)?;
            planner.apply(index, from, to);
        }
    }
    if goal == Goal::Balance {
        (0..partitions.len()).for_each(|index| planner.spread_over_racks(index));
        while let Some((index, from, to)) = planner.next_move() {
            planner.apply(index, from, to);
        }
        planner.balance_leaders();
    }
    Ok(planner.partitions)
}

struct Planner<'a> {
    brokers: &'a [PlanBroker],
    partitions: Vec<PlanPartition>,
    load: Vec<i64>,
    topic_load: Vec<Vec<i64>>,
}

impl Planner<'_> {
    fn apply(&mut self, index: usize, from: usize, to: usize) {
        let partition = &mut self.partitions[index];
        partition.replicas.iter_mut().filter(|broker| **broker == from).for_each(|broker| *broker = to);
        for load in [&mut self.load, &mut self.topic_load[partition.topic]] {
            load[from] -= 1;
            load[to] += 1;
        }
    }

    /// The number of the partition's replicas, other than `from`, in the rack of `broker`.
    fn rack_peers(&self, index: usize, from: usize, broker: usize) -> usize {
        let is_peer =
            |other: &&usize| **other != from && self.brokers[**other].rack == self.brokers[broker].rack;
        self.partitions[index].replicas.iter().filter(is_peer).count()
    }

    fn best_destination(&self, index: usize, from: usize) -> Option<usize> {
        let PlanPartition { topic, replicas } = &self.partitions[index];
        let candidates =
            (0..self.brokers.len()).filter(|to| self.brokers[*to].is_eligible && !replicas.contains(to));
        candidates
            .min_by_key(|&to| (self.rack_peers(index, from, to), self.load[to], self.topic_load[*topic][to]))
    }

    fn spread_over_racks(&mut self, index: usize) {
        let mut replicas = self.partitions[index].replicas.clone();
        replicas.sort_by_key(|broker| Reverse(self.load[*broker]));
        for from in replicas {
            let peers = |broker| self.rack_peers(index, from, broker);
            if let Some(to) = self.best_destination(index, from).filter(|to| peers(*to) < peers(from)) {
                self.apply(index, from, to);
            }
        }
    }

    /// A move from the fullest broker to the emptiest one that keeps the rack spread, in the topic where the two differ most.
    fn next_move(&self) -> Option<(usize, usize, usize)> {
        let mut order: Vec<_> =
            (0..self.brokers.len()).filter(|broker| self.brokers[*broker].is_eligible).collect();
        order.sort_by_key(|broker| self.load[*broker]);
        let pairs = order.iter().rev().flat_map(|from| order.iter().map(|to| (*from, *to)));
        pairs.filter(|(from, to)| self.load[*from] > self.load[*to] + 1).find_map(|(from, to)| {
            let movable = self.partitions.iter().enumerate().filter(|(index, it)| {
                it.replicas.contains(&from)
                    && !it.replicas.contains(&to)
                    && self.rack_peers(*index, from, to) <= self.rack_peers(*index, from, from)
            });
            let best =
                movable.min_by_key(|(_, it)| self.topic_load[it.topic][to] - self.topic_load[it.topic][from]);
            best.map(|(index, _)| (index, from, to))
        })
    }

    /// Reorders replicas, which copies no data, until no broker can pass a leadership on to one that has two fewer.
    fn balance_leaders(&mut self) {
        let mut led = vec![Vec::new(); self.brokers.len()];
        for (index, partition) in self.partitions.iter().enumerate() {
            partition.replicas.first().into_iter().for_each(|leader| led[*leader].push(index));
        }
        while let Some(chain) = (0..led.len()).find_map(|from| self.leader_chain(&led, from)) {
            for (index, to) in chain {
                let replicas = &mut self.partitions[index].replicas;
                led[replicas[0]].retain(|other| *other != index);
                led[to].push(index);
                replicas.sort_by_key(|broker| *broker != to);
            }
        }
    }

    /// The shortest chain of (partition, new leader) that takes one leadership from `from` to a broker that has at least two fewer.
    fn leader_chain(&self, led: &[Vec<usize>], from: usize) -> Option<Vec<(usize, usize)>> {
        let (mut chains, mut next) = (vec![(from, Vec::new())], 0);
        while let Some((broker, chain)) = chains.get(next).cloned() {
            if led[from].len() > led[broker].len() + 1 {
                return Some(chain);
            }
            for &index in &led[broker] {
                for &to in &self.partitions[index].replicas {
                    if chains.iter().all(|(seen, _)| *seen != to) {
                        chains.push((to, [chain.as_slice(), &[(index, to)]].concat()));
                    }
                }
            }
            next += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn brokers(racks: &[usize]) -> Vec<PlanBroker> {
        racks.iter().map(|&rack| PlanBroker { rack, is_eligible: true }).collect()
    }

    /// Twelve partitions, round-robin on brokers 0 to 2.
    fn partitions(factor: usize) -> Vec<PlanPartition> {
        (0..12)
            .map(|n| PlanPartition { topic: n / 6, replicas: (n..n + factor).map(|it| it % 3).collect() })
            .collect()
    }

    fn loads(partitions: &[PlanPartition], leaders_only: bool) -> [usize; 4] {
        let holds = |it: &PlanPartition, broker| {
            if leaders_only { it.replicas[0] == broker } else { it.replicas.contains(&broker) }
        };
        [0, 1, 2, 3].map(|broker| partitions.iter().filter(|it| holds(it, broker)).count())
    }

    #[test]
    fn a_new_broker_gets_its_share_with_the_fewest_moves() {
        let (brokers, before) = (brokers(&[0; 4]), partitions(3));
        let after = plan(&brokers, &before, Goal::Balance).expect("a plan");
        assert_eq!((loads(&after, false), loads(&after, true)), ([9; 4], [3; 4]));
        let moves = before
            .iter()
            .zip(&after)
            .flat_map(|(old, new)| new.replicas.iter().filter(|it| !old.replicas.contains(it)));
        assert_eq!(moves.count(), 9);
        assert_eq!(plan(&brokers, &after, Goal::Balance), Ok(after));
    }

    #[test]
    fn racks_take_precedence_over_even_counts() {
        let after = plan(&brokers(&[0, 0, 0, 1]), &partitions(2), Goal::Balance).expect("a plan");
        assert_eq!(loads(&after, false), [4, 4, 4, 12]);
    }

    #[test]
    fn a_drain_moves_only_the_replicas_of_the_drained_broker() {
        let (mut brokers, before) = (brokers(&[0; 4]), partitions(2));
        brokers[0].is_eligible = false;
        let after = plan(&brokers, &before, Goal::Drain).expect("a plan");
        assert_eq!(loads(&after, false), [0, 8, 8, 8]);
        assert!(before.iter().zip(&after).all(|(old, new)| old == new || old.replicas.contains(&0)));
        assert_eq!(plan(&brokers[..3], &partitions(3), Goal::Drain), Err(0));
    }
}
