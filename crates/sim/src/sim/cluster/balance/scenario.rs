//! What a seed chooses: the cluster, its disks, the topics with their load, and the operator's steps.

use std::time::Duration;

use crate::schema::balance::BalanceMode;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::model::Slot;
use crate::types::{NodeId, Rng};

pub(super) const MIB: u64 = 1 << 20;
/// The highest replication factor. So many brokers always stay.
pub(super) const FACTOR_MAX: usize = 3;
const TOPICS: u32 = 3;
/// A small disk has enough free space for the producers, also when other files have nearly filled it.
const SMALL_DISK_BYTES: u64 = 48 * MIB;
const SMALL_DISKS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Scenario {
    /// The number of racks, or 0.
    pub(super) racks: u64,
    pub(super) mode: BalanceMode,
    pub(super) interval: Duration,
    pub(super) replace_after: Option<Duration>,
    /// The brokers that start with the cluster. They have the lowest ids.
    pub(super) first_brokers: NodeId,
    pub(super) disks: Vec<DiskPlan>,
    pub(super) topics: Vec<TopicPlan>,
    pub(super) steps: Vec<Step>,
}

/// The file system of some of a broker's log directories.
#[derive(Debug)]
pub(super) struct DiskPlan {
    pub(super) broker: NodeId,
    /// The index of its log directory, or `None` for all of them.
    pub(super) log_dir: Option<usize>,
    pub(super) capacity: u64,
    /// Another file fills it to this share once the topics have their data.
    pub(super) filled_percent: Option<u64>,
}

#[derive(Debug)]
pub(super) struct TopicPlan {
    pub(super) factor: usize,
    pub(super) min_isr: u64,
    pub(super) is_opted_out: bool,
    pub(super) leader_rack: Option<u64>,
    /// All partitions start on the same brokers, with the same leader.
    pub(super) is_piled: bool,
    pub(super) partitions: Vec<PartitionPlan>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionPlan {
    pub(super) acks: i16,
    pub(super) initial_bytes: u64,
    /// The bytes per second before and after [`Step::ShiftLoad`].
    pub(super) rates: [u64; 2],
}

/// The operator chooses a step's brokers and partitions when it gets there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Join,
    ShiftLoad,
    Command(Command),
    /// A controlled shutdown and a start.
    Restart,
    /// A broker is killed and never returns.
    Death,
    Fault(Victim, Fault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Balance,
    Drain,
    Decommission,
    ChangeFactor,
    CancelGoals,
    /// Cancels one of the balancer's moves with Kafka's RPC.
    CancelMove,
    Reassign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Planner,
    Controller,
    /// A broker that a move copies to.
    Destination,
    Any,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    PowerLoss,
    Partition,
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> Option<T> {
    (!items.is_empty()).then(|| items[rng.below(items.len() as u64) as usize])
}

fn one_of<T: Copy, const N: usize>(rng: &mut Rng, items: [T; N]) -> T {
    items[rng.below(N as u64) as usize]
}

pub(super) fn draw_options(seed: u64) -> ClusterOptions {
    let rng = &mut Rng::new(seed ^ 0x6261_6c61_6e63_6532);
    let (nodes, controllers, isolated) =
        one_of(rng, [(4, 3, false), (5, 3, false), (6, 3, false), (5, 1, true), (6, 1, true)]);
    let mut options = ClusterOptions::without_faults(seed, nodes, controllers, isolated);
    options.log_dirs = 1 + rng.below(2) as usize;
    options.lag_ms_max = one_of(rng, [3000, 30_000]);
    // This would give the brokers racks.
    options.base.reads_nearby = false;
    options
}

impl Scenario {
    pub(super) fn draw(options: &ClusterOptions) -> Scenario {
        let rng = &mut Rng::new(options.base.seed ^ 0x7363_656e_6172_696f);
        let brokers = (1..=options.nodes).filter(|id| options.is_broker(*id)).count() as NodeId;
        let first_brokers = brokers - NodeId::from(rng.chance(2));
        let has_faults = !rng.chance(4);
        let has_death = has_faults && rng.chance(3);
        let racks = one_of(rng, [0, 0, 2, 3]);
        let topics = (0..TOPICS).map(|topic| draw_topic(rng, topic, racks, has_faults, has_death)).collect();

        let mut steps: Vec<Step> = (0..3 + rng.below(4)).map(|_| Step::Command(draw_command(rng))).collect();
        let faults = (0..if has_faults { 2 + rng.below(3) } else { 0 }).map(|_| draw_fault(rng, options));
        let mut others: Vec<Step> = faults.chain([Step::ShiftLoad]).collect();
        others.extend(rng.chance(3).then_some(Step::Restart));
        others.extend(has_death.then_some(Step::Death));
        for step in others {
            steps.insert(1 + rng.below(steps.len() as u64) as usize, step);
        }
        if first_brokers < brokers {
            steps.insert(rng.below(steps.len() as u64 / 2) as usize, Step::Join);
        }
        Scenario {
            racks,
            mode: one_of(rng, [BalanceMode::On, BalanceMode::On, BalanceMode::Advise, BalanceMode::Off]),
            interval: Duration::from_millis(one_of(rng, [200, 300, 500])),
            replace_after: (has_death && !rng.chance(3)).then(|| Duration::from_secs(4 + rng.below(5))),
            first_brokers,
            disks: draw_disks(rng, brokers, first_brokers, options.log_dirs),
            topics,
            steps,
        }
    }

    pub(super) fn rack_of(&self, broker: NodeId) -> Option<u64> {
        u64::from(broker.unsigned_abs()).checked_rem(self.racks)
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (Slot, PartitionPlan)> {
        let topics = (0..).zip(&self.topics);
        topics.flat_map(|(topic, plan)| {
            (0..).zip(&plan.partitions).map(move |(index, it)| ((topic, index), *it))
        })
    }

    /// A broker's death would take the only replica of a partition with it.
    pub(super) fn factor_min(&self) -> usize {
        1 + usize::from(self.steps.contains(&Step::Death))
    }
}

fn draw_topic(rng: &mut Rng, topic: u32, racks: u64, has_faults: bool, has_death: bool) -> TopicPlan {
    let count = 3 + rng.below(5);
    let mut partitions: Vec<PartitionPlan> = (0..count)
        .map(|_| PartitionPlan {
            acks: if has_faults { -1 } else { one_of(rng, [1, -1]) },
            initial_bytes: rng.below(40_000),
            rates: [0; 2],
        })
        .collect();
    // The planner ignores sizes below about 1 MiB, and differences in traffic below 32 kB/s. Consumers multiply these rates.
    for _ in topic..TOPICS {
        partitions[rng.below(count) as usize].initial_bytes = 5 * MIB / 4 + rng.below(2 * MIB);
    }
    // The first two topics take turns in being the busy one.
    for _ in 0..if topic < 2 { 3 } else { 0 } {
        partitions[rng.below(count) as usize].rates[topic as usize] = 10_000 + rng.below(15_000);
    }
    TopicPlan {
        factor: (1 + rng.below(FACTOR_MAX as u64) as usize).max(1 + usize::from(has_death)),
        min_isr: 1 + rng.below(2),
        is_opted_out: rng.chance(6),
        leader_rack: (racks > 0 && rng.chance(5)).then(|| rng.below(racks)),
        is_piled: rng.chance(2),
        partitions,
    }
}

fn draw_disks(rng: &mut Rng, brokers: NodeId, first_brokers: NodeId, log_dirs: usize) -> Vec<DiskPlan> {
    let mut disks = Vec::new();
    for broker in 1..=brokers {
        let is_shared = log_dirs == 1 || rng.chance(4);
        for log_dir in if is_shared { vec![None] } else { (0..log_dirs).map(Some).collect() } {
            let capacity = one_of(rng, [96, 128, 256]) * MIB;
            disks.push(DiskPlan { broker, log_dir, capacity, filled_percent: None });
        }
    }
    let first_disks = disks.iter().filter(|it| it.broker <= first_brokers).count();
    for _ in 0..rng.below(SMALL_DISKS_MAX as u64 + 1) {
        let disk = &mut disks[rng.below(first_disks as u64) as usize];
        (disk.capacity, disk.filled_percent) = (SMALL_DISK_BYTES, Some(one_of(rng, [72, 78, 84, 88])));
    }
    disks
}

pub(super) fn draw_command(rng: &mut Rng) -> Command {
    use Command::*;
    one_of(
        rng,
        [
            Balance,
            Balance,
            Drain,
            Drain,
            Decommission,
            Decommission,
            ChangeFactor,
            ChangeFactor,
            ChangeFactor,
            CancelGoals,
            CancelMove,
            Reassign,
        ],
    )
}

fn draw_fault(rng: &mut Rng, options: &ClusterOptions) -> Step {
    let victim = one_of(rng, [Victim::Planner, Victim::Controller, Victim::Destination, Victim::Any]);
    // Only `fsync` durability promises that a single replica survives a power loss.
    let power_loss = if options.base.fsync { Fault::PowerLoss } else { Fault::Kill };
    Step::Fault(victim, one_of(rng, [Fault::Kill, power_loss, Fault::Partition]))
}
