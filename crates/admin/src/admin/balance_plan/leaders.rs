//! Chooses the preferred leaders. That reorders replicas, and copies no data.

use super::model::{Groups, PlanPartition, Tally, thresholds};

pub(super) fn balance(brokers: usize, groups: &Groups, partitions: &mut [PlanPartition]) {
    let mut led = vec![Vec::new(); brokers];
    for members in groups.members.iter().filter(|it| it.len() > 1) {
        led.iter_mut().for_each(Vec::clear);
        for &index in members {
            partitions[index].replicas.iter().take(1).for_each(|&leader| led[leader].push(index));
        }
        spread_group(&mut led, partitions);
    }
    balance_loads(brokers, groups, partitions);
}

fn prefer(partition: &mut PlanPartition, leader: usize) {
    partition.replicas.sort_by_key(|broker| *broker != leader);
}

/// Moves leaderships until no broker can pass one on to a broker that has two fewer, even through others. `led` has each broker's share.
fn spread_group(led: &mut [Vec<usize>], partitions: &mut [PlanPartition]) {
    let mut is_settled = vec![false; led.len()];
    while let Some(from) =
        (0..led.len()).filter(|it| !is_settled[*it] && led[*it].len() > 1).max_by_key(|it| led[*it].len())
    {
        // For each broker that the search has reached: the leader from which it takes a partition, and its position there.
        let mut reached_by: Vec<Option<(usize, usize)>> = vec![None; led.len()];
        let (mut reached, mut next, mut found) = (vec![from], 0, None);
        while let Some(&leader) = reached.get(next).filter(|_| found.is_none()) {
            for (position, &index) in led[leader].iter().enumerate().rev() {
                let known = reached.len();
                for &to in &partitions[index].replicas[1..] {
                    if to != from && !is_settled[to] && reached_by[to].is_none() {
                        reached_by[to] = Some((leader, position));
                        reached.push(to);
                    }
                }
                let emptiest = reached[known..].iter().copied().min_by_key(|to| led[*to].len());
                found = emptiest.filter(|to| led[*to].len() + 1 < led[from].len());
                if found.is_some() {
                    break;
                }
            }
            next += 1;
        }
        let Some(mut to) = found else {
            reached.iter().for_each(|broker| is_settled[*broker] = true);
            continue;
        };
        while let Some((leader, position)) = reached_by[to] {
            let index = led[leader].swap_remove(position);
            prefer(&mut partitions[index], to);
            led[to].push(index);
            to = leader;
        }
    }
}

/// Evens out the weight that the brokers lead, with the moves that keep the spread of each group.
fn balance_loads(brokers: usize, groups: &Groups, partitions: &mut [PlanPartition]) {
    let mut tally = Tally::new(brokers, groups);
    for (index, partition) in partitions.iter().enumerate() {
        partition.replicas.iter().take(1).for_each(|&leader| tally.add(index, leader));
    }
    let successor = |tally: &Tally<'_>, index: usize, partition: &PlanPartition, gain: u64| {
        let (&from, followers) = partition.replicas.split_first()?;
        let lighter = followers.iter().copied().filter(|&to| {
            tally.load[to] + groups.weights[index] + gain < tally.load[from]
                && tally.count(index, to) < tally.count(index, from)
        });
        lighter.min_by_key(|to| tally.load[*to])
    };
    let [start, stop] = thresholds(partitions.iter().map(PlanPartition::mib).sum(), brokers);
    let mut must_repeat =
        groups.order.iter().any(|&index| successor(&tally, index, &partitions[index], start).is_some());
    while std::mem::take(&mut must_repeat) {
        for &index in &groups.order {
            if let Some(to) = successor(&tally, index, &partitions[index], stop) {
                tally.remove(index, partitions[index].replicas[0]);
                tally.add(index, to);
                prefer(&mut partitions[index], to);
                must_repeat = true;
            }
        }
    }
}
