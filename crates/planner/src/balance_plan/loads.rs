//! Measures how uneven the brokers are, and what a move gains.
//!
//! Unevenness is one number: the sum of the brokers' squared loads, over each kind of load, for the cluster and for each topic. Every
//! optional move lowers it by more than the noise of the measurements could explain, so the moves end and none is reversed.

use std::array::from_fn;
use std::ops::Range;

use super::{PlanPartition, SMALL_REPLICA_BYTES};

/// Replicas, bytes, traffic, leaders, and the bytes of the leaders. The values are whole numbers, so sums have no rounding errors.
pub(super) type Load = [f64; KINDS];
const KINDS: usize = 5;
const REPLICAS: usize = 0;
const BYTES: usize = 1;
/// Only the first kinds justify copying a replica.
const COPIED_KINDS: usize = 3;

/// The constants of one kind of load.
///
/// They are empirical, and only their ratios matter. A set of values is acceptable if it passes `rounds_test.rs`, which limits the
/// busiest broker and the copied bytes after a broker joins, and `cargo dev sim --balance`, which requires an even cluster in which
/// nothing moves under steady load. docs/architecture/balancing.md says which way to change each.
struct Tuning {
    /// Relative to that of bytes.
    importance: f64,
    /// The importance of a topic's own spread, relative to that of the cluster.
    topic_importance: f64,
    /// The share by which a broker's load may be wrong.
    noise: f64,
    /// How much caution adds to the noise.
    caution: f64,
    /// The caution that does not apply to a topic's own load.
    topic_confidence: f64,
    /// How much caution delays a weight for its own size. Otherwise a huge partition would move away from small ones.
    inertia: f64,
    /// A smaller difference between two brokers is no reason for a move. It is never zero, so that a rounding error cannot make a
    /// neutral move look like a gain.
    negligible: f64,
}

/// Counts matter little, except for idle partitions, which have no other load. They are exact and do not drift. Other topics must not
/// hide a topic's uneven counts, which therefore weigh so much that any doubt about them would hide a large difference in the cluster.
const REPLICA_COUNT: Tuning = Tuning {
    importance: 0.003,
    topic_importance: 10.0,
    noise: 0.001,
    caution: 0.5,
    topic_confidence: START,
    inertia: 0.0,
    negligible: 1e-4,
};
/// A leader does more work than a follower.
const LEADER_COUNT: Tuning = Tuning { importance: 0.006, ..REPLICA_COUNT };
/// Sizes change with every append and every deleted segment.
const STORED_KIB: Tuning = Tuning {
    importance: 1.0,
    topic_importance: 0.35,
    noise: 0.015,
    caution: 0.7,
    topic_confidence: 0.0,
    inertia: 0.7,
    negligible: 1024.0,
};
/// It only predicts the reads of consumers that are behind.
const LED_KIB: Tuning = Tuning { importance: 0.05, noise: 0.02, ..STORED_KIB };
/// Traffic is what overloads a broker, and it is the least steady measurement.
const BYTES_PER_SECOND: Tuning = Tuning {
    importance: 2.0,
    noise: 0.04,
    caution: 1.0,
    inertia: 1.0,
    negligible: 32.0 * 1024.0,
    ..STORED_KIB
};
/// In the order of a [`Load`].
const TUNING: [Tuning; KINDS] = [REPLICA_COUNT, STORED_KIB, BYTES_PER_SECOND, LEADER_COUNT, LED_KIB];

/// Balancing starts only if a move gains at this caution. It ends at none, so that noise and growth do not start it again.
pub(super) const START: f64 = 0.05;
/// A kind of load loses importance if its mean is below this multiple of [`Tuning::negligible`].
const SIGNIFICANT: f64 = 16.0;
/// The price of copying bytes that need not move for their own sake. It limits the copies that only exchange load.
const TOLL: f64 = 0.35;
/// Bytes need to move from a broker above the mean to one below it, or if two brokers differ by this share in the cluster.
const WIDE_GAP: f64 = 0.15;
/// The same within a topic, whose few partitions cannot be spread as evenly.
const WIDE_GAP_IN_TOPIC: f64 = 0.5;
/// This much of a partition's traffic does not count. Only the exact counts then place a nearly idle partition, whose few records
/// would otherwise decide between two brokers differently in each round.
const IDLE_BYTES_PER_SECOND: u64 = 1024;
/// Sizes and rates come from brokers. This limit keeps their sums exact.
const WEIGHT_MAX: u64 = 1 << 36;

/// The load that a broker bears for a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Follower,
    Leader,
    /// What the leader bears beyond a follower.
    Leadership,
}

impl Role {
    pub(super) fn at(position: usize) -> Role {
        if position == 0 { Role::Leader } else { Role::Follower }
    }

    #[inline]
    pub(super) fn weight(self, partition: &PlanPartition) -> Load {
        let kib = if partition.bytes < SMALL_REPLICA_BYTES { 0 } else { partition.bytes >> 10 };
        let [bytes_in, bytes_out] =
            [partition.bytes_in, partition.bytes_out].map(|it| it.saturating_sub(IDLE_BYTES_PER_SECOND));
        let [kib, bytes_in, bytes_out] =
            [kib, bytes_in, bytes_out].map(|it| it.min(WEIGHT_MAX) as i64 as f64);
        match self {
            Role::Follower => [1.0, kib, bytes_in, 0.0, 0.0],
            Role::Leader => [1.0, kib, 2.0 * bytes_in + bytes_out, 1.0, kib],
            Role::Leadership => [0.0, 0.0, bytes_in + bytes_out, 1.0, kib],
        }
    }
}

/// The loads of the brokers from all partitions, or from those of one topic.
#[derive(Clone)]
struct Table {
    rows: Vec<Load>,
    /// Converts the product of a weight and a load into unevenness.
    scale: Load,
    /// The bytes of a broker in an even assignment.
    fair_kib: f64,
}

struct Topic {
    /// The rows that are not empty, while another topic is selected.
    rows: Vec<(usize, Load)>,
    scale: Load,
    fair_kib: f64,
}

pub(super) struct Loads {
    cluster: Table,
    /// One table serves all topics, because a table for each would take brokers times topics in memory.
    topic: Table,
    topics: Vec<Topic>,
    selected: Option<usize>,
}

impl Loads {
    /// Empty loads, with the scales for `topics`, which are ranges of `partitions`, on `sharing` of the `brokers`.
    pub(super) fn new(
        brokers: usize,
        sharing: usize,
        partitions: &[PlanPartition],
        topics: &[Range<usize>],
    ) -> Loads {
        let mean = |total: Load| total.map(|it| it / sharing.max(1) as f64);
        let significant = |load: Load| from_fn(|k| load[k].max(SIGNIFICANT * TUNING[k].negligible).max(1.0));
        let cluster_fair = mean(total_and_largest(partitions).0);
        let cluster_mean: Load = significant(cluster_fair);
        let topics = topics.iter().map(|range| {
            let (total, largest) = total_and_largest(&partitions[range.clone()]);
            // No assignment takes every broker below the largest replica.
            let fair: Load = from_fn(|k| mean(total)[k].max(largest[k]));
            let topic_mean: Load = significant(fair);
            let scale = from_fn(|k| {
                TUNING[k].topic_importance * TUNING[k].importance / (cluster_mean[k] * topic_mean[k])
            });
            Topic { rows: Vec::new(), scale, fair_kib: fair[BYTES] }
        });
        let scale = from_fn(|k| TUNING[k].importance / (cluster_mean[k] * cluster_mean[k]));
        let cluster = Table { rows: vec![[0.0; KINDS]; brokers], scale, fair_kib: cluster_fair[BYTES] };
        Loads { topic: cluster.clone(), cluster, topics: topics.collect(), selected: None }
    }

    /// The other methods apply to the partitions of the selected topic.
    pub(super) fn select(&mut self, topic: usize) {
        match self.selected.replace(topic) {
            Some(last) if last == topic => return,
            Some(last) => self.topics[last].rows.retain_mut(|(broker, row)| {
                *row = std::mem::take(&mut self.topic.rows[*broker]);
                row[REPLICAS] > 0.0
            }),
            None => {}
        }
        let Topic { rows, scale, fair_kib } = &self.topics[topic];
        rows.iter().for_each(|&(broker, row)| self.topic.rows[broker] = row);
        (self.topic.scale, self.topic.fair_kib) = (*scale, *fair_kib);
    }

    /// Adds the load of `partition` on `replicas` if `sign` is 1, and removes it if `sign` is -1.
    pub(super) fn count(&mut self, partition: &PlanPartition, replicas: &[usize], sign: f64) {
        let listed = &mut self.topics[self.selected.expect("a topic is selected")].rows;
        for (position, &broker) in replicas.iter().enumerate() {
            if self.topic.rows[broker][REPLICAS] == 0.0 && listed.iter().all(|it| it.0 != broker) {
                listed.push((broker, [0.0; KINDS]));
            }
            let weight = Role::at(position).weight(partition);
            for table in [&mut self.cluster, &mut self.topic] {
                table.rows[broker] = from_fn(|k| table.rows[broker][k] + sign * weight[k]);
            }
        }
    }

    /// Values the move of a role. `caution` is a share of each load that is added to its noise.
    #[inline]
    pub(super) fn offer(&self, partition: &PlanPartition, role: Role, caution: f64) -> Offer<'_> {
        let weight = role.weight(partition);
        let tables = [&self.cluster, &self.topic];
        let doubts: [Load; 2] = [[0.0; KINDS], TUNING.map(|it| it.topic_confidence)].map(|confidence| {
            from_fn(|k| TUNING[k].noise + (caution - confidence[k]).max(0.0) * TUNING[k].caution)
        });
        let threshold = |table: usize, k: usize| {
            weight[k] * (1.0 - doubts[table][k] + caution * TUNING[k].inertia) + TUNING[k].negligible
        };
        let prices: [Load; 2] = tables.map(|table| from_fn(|k| weight[k] * table.scale[k]));
        Offer {
            kib: weight[BYTES],
            toll: TOLL * self.cluster.fair_kib * self.cluster.scale[BYTES],
            fair_kib: tables.map(|it| it.fair_kib),
            rows: tables.map(|it| &*it.rows),
            relief: from_fn(|table| from_fn(|k| prices[table][k] * (1.0 - doubts[table][k]))),
            cost: from_fn(|table| from_fn(|k| prices[table][k] * (1.0 + doubts[table][k]))),
            threshold: from_fn(|k| prices[0][k] * threshold(0, k) + prices[1][k] * threshold(1, k)),
        }
    }
}

fn total_and_largest(partitions: &[PlanPartition]) -> (Load, Load) {
    partitions.iter().fold(Default::default(), |(total, largest): (Load, Load), it| {
        let (leader, follower) = (Role::Leader.weight(it), Role::Follower.weight(it));
        let followers = it.replication_factor.saturating_sub(1) as f64;
        (from_fn(|k| total[k] + leader[k] + followers * follower[k]), from_fn(|k| largest[k].max(leader[k])))
    })
}

/// A weight that may move. A move gains the `relief` of its source minus the `cost` of its destination.
pub(super) struct Offer<'a> {
    /// The rows of the cluster and of the topic. The next two fields have their factors.
    rows: [&'a [Load]; 2],
    relief: [Load; 2],
    cost: [Load; 2],
    /// A move gains nothing unless the brokers differ by more than the weight itself.
    threshold: Load,
    kib: f64,
    /// The price of each KiB that need not move.
    toll: f64,
    fair_kib: [f64; 2],
}

impl Offer<'_> {
    #[inline]
    fn value(&self, factors: &[Load; 2], broker: usize, kinds: usize) -> f64 {
        let (cluster, topic) = (&self.rows[0][broker], &self.rows[1][broker]);
        (0..kinds).map(|k| factors[0][k] * cluster[k] + factors[1][k] * topic[k]).sum()
    }

    /// The least by which unevenness falls if the weight leaves `broker`.
    #[inline]
    pub(super) fn relief(&self, broker: usize) -> f64 {
        self.value(&self.relief, broker, KINDS) - self.threshold.iter().sum::<f64>()
    }

    /// The most by which unevenness rises if the weight comes to `broker`.
    #[inline]
    pub(super) fn cost(&self, broker: usize) -> f64 {
        self.value(&self.cost, broker, KINDS)
    }

    /// False if the move only evens out leaders, or gains too little for the bytes that it copies.
    pub(super) fn justifies_copy(&self, from: usize, to: usize) -> bool {
        let gain = self.value(&self.relief, from, COPIED_KINDS) - self.value(&self.cost, to, COPIED_KINDS);
        let kib = |table: usize, broker: usize| self.rows[table][broker][BYTES];
        let excess = |table, gap: f64| (kib(table, from) - kib(table, to) - gap * self.fair_kib[table]) / 2.0;
        let mean = self.fair_kib[0];
        let needed = (kib(0, from) - mean)
            .min(mean - kib(0, to))
            .max(excess(0, WIDE_GAP))
            .max(excess(1, WIDE_GAP_IN_TOPIC));
        let toll = self.toll * (self.kib - needed.clamp(0.0, self.kib));
        gain > self.threshold[..COPIED_KINDS].iter().sum::<f64>() + toll
    }
}
