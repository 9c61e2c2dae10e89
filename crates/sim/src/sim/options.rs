//! Everything that differs between runs, drawn from one seed.

use super::model::Step;
use super::sabotage::Sabotage;
use crate::cli::releases;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::{KRAFT_VERSION, SUPPORTED, SupportedFeature};
use crate::metadata::versions::{METADATA_VERSION_MAX, METADATA_VERSION_MIN};
use crate::types::{Bug, Ms, Rng};

/// A segment has room for the largest batch that producers send.
const SEGMENT_BYTES_MIN: u32 = 4000;

/// How a run ends a life of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The power goes during the disk call that comes so many calls later.
    PowerLossAtCall(u64),
    /// The power goes at some moment between two calls.
    PowerLoss,
    /// kill -9: what was written stays.
    Kill,
    /// An orderly stop.
    Stop,
    /// A sync of a file fails, so many syncs later; then the process restarts, or in seeds below 300000 the machine
    /// loses power.
    FailedSync(u64),
    /// The disk is full for so many milliseconds once so many bytes more are written; then there is room
    /// again. The node lives on.
    FullDisk {
        /// Bytes that still fit.
        after: u64,
        /// How long, in milliseconds.
        ms: u64,
    },
}

impl Ending {
    /// True if what was not synced may be gone.
    fn loses_power(self) -> bool {
        matches!(self, Ending::PowerLossAtCall(_) | Ending::PowerLoss | Ending::FailedSync(_))
    }
}

/// A disk that is full when a node goes down, and still when it has started again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FullDisk {
    /// Bytes that still fit.
    pub after: u64,
    /// For how long before it goes down, in milliseconds.
    pub before_ms: u64,
    /// For how long from the next start on, in milliseconds.
    pub again_ms: u64,
}

impl FullDisk {
    pub(super) fn draw(rng: &mut Rng) -> FullDisk {
        FullDisk {
            after: rng.below(5000),
            before_ms: 100 + rng.below(1500),
            // A little room is found at the start, and has to be filled again.
            again_ms: 1000 + rng.below(4000),
        }
    }
}

/// One life of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Life {
    /// How long nothing happens to it, in milliseconds after it serves.
    pub ms: u64,
    /// How the disk is full from then on, if it is, until the next life is under way.
    pub full: Option<FullDisk>,
    /// And until so many milliseconds after a step of a transaction was asked for, if any is.
    pub in_transaction: Option<(Step, u64)>,
    /// What happens then.
    pub ending: Ending,
    /// How long it is down, in milliseconds.
    pub down_ms: u64,
    /// At which disk call of the next start the power goes once more.
    pub power_loss_in_start: Option<u64>,
    /// By how much somebody sets the machine's clock meanwhile, in milliseconds.
    pub clock_jump: Ms,
}

/// A feature that gets its next level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Raise {
    /// Milliseconds after all nodes serve for the first time; later if the one before takes longer.
    pub at: u64,
    /// Which.
    pub feature: &'static str,
    /// The level.
    pub level: i16,
}

/// How feature levels are raised.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upgrade {
    /// The `metadata.version` that the cluster begins with. The other features are as that release has them.
    pub from: i16,
    /// Whether nodes are of that release, too, each until it is upgraded. Else they are of the newest one from the beginning.
    pub old_nodes: bool,
    /// One feature after another, up to the newest levels.
    pub raises: Vec<Raise>,
}

impl Upgrade {
    /// An upgrade that begins at `at` or later.
    pub(super) fn draw(rng: &mut Rng, mut at: u64) -> Upgrade {
        let mut below = |level: i16| rng.below((METADATA_VERSION_MAX - level) as u64) as i16;
        let from = METADATA_VERSION_MIN + below(METADATA_VERSION_MIN);
        let next = from + 1 + below(from);
        let mut levels = vec![(METADATA_VERSION, next)];
        if next < METADATA_VERSION_MAX {
            levels.push((METADATA_VERSION, METADATA_VERSION_MAX));
        }
        // The others may need that, and do not need each other.
        let known = releases::levels(from, &[]).unwrap_or_default();
        let is_other =
            |feature: &&SupportedFeature| ![METADATA_VERSION, KRAFT_VERSION].contains(&feature.name);
        let mut others: Vec<&SupportedFeature> = SUPPORTED.iter().filter(is_other).collect();
        while !others.is_empty() {
            let SupportedFeature { name, max, .. } = *others.remove(rng.below(others.len() as u64) as usize);
            let level = known.iter().find(|(known, _)| *known == name).map_or(0, |(_, level)| *level);
            levels.extend((level + 1..=max).map(|level| (name, level)));
        }
        let raise = |(feature, level)| {
            at += rng.below(1500);
            Raise { at, feature, level }
        };
        Upgrade { from, old_nodes: false, raises: levels.into_iter().map(raise).collect() }
    }
}

/// What a run does.
#[derive(Clone, PartialEq, Debug)]
pub struct Options {
    /// All else is drawn from it.
    pub seed: u64,
    /// Whether [`Options::with_few_kinds_of_clients`] has left out what came later.
    pub few_kinds: bool,
    /// Topics in use.
    pub topics: u32,
    /// `num.partitions`.
    pub partitions: i32,
    /// `acks.all.durability` = `fsync`, in place of `replicated`.
    pub fsync: bool,
    /// `log.roll.ms`.
    pub roll_ms: u64,
    /// `log.retention.ms`, if old records are to go.
    pub retention_ms: Option<u64>,
    /// `log.index.interval.bytes`.
    pub index_interval_bytes: u32,
    /// Idempotent producers with acks=all.
    pub idempotent_producers: u32,
    /// Producers without idempotence and with acks=1 or 0.
    pub plain_producers: u32,
    /// Consumers that follow everything.
    pub consumers: u32,
    /// Members of one group that commit offsets.
    pub committers: u32,
    /// Batches that a producer has under way at most.
    pub in_flight_max: usize,
    /// Records in a batch at most.
    pub batch_records_max: u32,
    /// Bytes of a record's value at least.
    pub value_bytes: usize,
    /// The longest that a producer waits between two batches, in milliseconds.
    pub think_ms_max: u64,
    /// The longest that a write travels, in milliseconds.
    pub net_delay_ms_max: u64,
    /// The longest that a blocking call of the node takes, in milliseconds.
    pub disk_delay_ms_max: u64,
    /// The lives, one after another.
    pub lives: Vec<Life>,
    /// Members of a group that divide the partitions among themselves.
    pub members: u32,
    /// How long a member may be silent before its group goes on without it, in milliseconds.
    pub session_ms: i32,
    /// Whether somebody makes and removes topics.
    pub short_lived_topics: bool,
    /// Whether somebody has old records removed.
    pub trims: bool,
    /// Whether a disk is full in the end until records are removed, where some are.
    pub makes_room: bool,
    /// Where segments of topics roll by size, in bytes.
    pub segment_bytes: Option<u32>,
    /// Members of a group that make outputs of inputs, in transactions.
    pub transformers: u32,
    /// Members of a group of the newer protocol.
    pub crew: u32,
    /// Members of a streams group.
    pub streamers: u32,
    /// Whether the members of groups are static, but for those of the streams group.
    pub static_members: bool,
    /// Whether somebody moves partitions, where there are several nodes.
    pub moves: bool,
    /// Whether consumers read from replicas in their racks, where there are several nodes (KIP-392).
    pub reads_nearby: bool,
    /// Whether clients take nobody for a leader after they have heard of a newer one, as Kafka's do. Others go by whom they asked last, as
    /// if they had just begun.
    pub remembers_leaders: bool,
    /// Whether nodes remember what consumers fetch (KIP-227), as with Kafka's. Others name every partition each time.
    pub keeps_sessions: bool,
    /// Members of a share group.
    pub sharers: u32,
    /// Whether somebody writes to a topic that is compacted.
    pub compacts: bool,
    /// Whether records rot on the disk of one node, where there are several.
    pub rots: bool,
    /// Whether preferred leaders are elected by themselves, where there are several nodes. By default no run is long enough for that.
    pub balances: bool,
    /// How long a transaction may take, in milliseconds.
    pub transaction_ms: i32,
    /// How the cluster's feature levels are raised while it runs, if it does not begin with the newest ones.
    pub upgrade: Option<Upgrade>,
    /// A bug of the node where it meets the outside, which the run must find.
    pub sabotage: Option<Sabotage>,
    /// A bug in every node, which the run must find.
    pub bug: Option<Bug>,
}

impl Options {
    /// What `seed` stands for on one node.
    pub fn from_seed(seed: u64) -> Options {
        let mut options = Options::draw(seed);
        if !options.fsync && options.lives.iter().any(|life| life.ending.loses_power()) {
            // Nothing is promised to transactions whose coordinator has lost what it knew.
            options.transformers = 0;
            options.lives.iter_mut().for_each(|life| life.in_transaction = None);
        }
        options
    }

    /// All that is drawn from `seed`.
    pub(super) fn draw(seed: u64) -> Options {
        let mut rng = Rng::new(seed ^ 0x6e6f_6465_7369_6d31);
        let rng = &mut rng;
        let fsync = !rng.chance(4);
        let retention = rng.chance(4);
        let lives = 1 + rng.below(5);
        Options {
            seed,
            few_kinds: false,
            topics: 1 + rng.below(2) as u32,
            partitions: 1 + rng.below(3) as i32,
            fsync,
            roll_ms: 200 + rng.below(3000),
            retention_ms: retention.then(|| 1000 + rng.below(5000)),
            index_interval_bytes: 64 + rng.below(4096) as u32,
            idempotent_producers: 1 + rng.below(3) as u32,
            plain_producers: rng.below(2) as u32,
            consumers: 1 + rng.below(2) as u32,
            committers: rng.below(3) as u32,
            in_flight_max: 1 + rng.below(5) as usize,
            batch_records_max: 1 + rng.below(6) as u32,
            value_bytes: rng.below(400) as usize,
            think_ms_max: 5 + rng.below(60),
            net_delay_ms_max: rng.below(8),
            disk_delay_ms_max: rng.below(12),
            lives: (0..lives).map(|_| Life::draw(rng, fsync)).collect(),
            members: rng.below(4) as u32,
            session_ms: 150 + rng.below(1000) as i32,
            short_lived_topics: rng.chance(2),
            trims: rng.chance(3),
            makes_room: false,
            segment_bytes: rng.chance(3).then(|| SEGMENT_BYTES_MIN + rng.below(20_000) as u32),
            transformers: 0,
            crew: 0,
            streamers: 0,
            static_members: false,
            moves: false,
            reads_nearby: false,
            remembers_leaders: false,
            keeps_sessions: false,
            sharers: 0,
            compacts: false,
            rots: false,
            balances: false,
            transaction_ms: 0,
            upgrade: None,
            sabotage: None,
            bug: None,
        }
        .with_newer_clients()
        .with_newest_clients()
        .with_newest_removals()
        .with_newest_habits()
        .with_full_disks()
    }

    /// Clients that came later are drawn apart, so that seeds without them do what they did.
    fn with_newer_clients(mut self) -> Options {
        let mut rng = Rng::new(self.seed ^ 0x6c61_7465_636f_6d65);
        if rng.chance(3) && self.retention_ms.is_none() {
            self.transformers = 1 + rng.below(3) as u32;
            for life in &mut self.lives {
                life.in_transaction = rng.chance(2).then(|| draw_step(&mut rng));
            }
        }
        if rng.chance(4) && self.retention_ms.is_none() && !self.trims {
            self.sharers = 1 + rng.below(3) as u32;
        }
        if rng.chance(4) {
            self.crew = 1 + rng.below(3) as u32;
        }
        self.moves = rng.chance(4);
        self.transaction_ms = 1500 + rng.below(3000) as i32;
        self
    }

    fn with_newest_clients(mut self) -> Options {
        let mut rng = Rng::new(self.seed ^ 0x6b69_702d_3130_3731);
        if rng.chance(4) {
            self.streamers = 1 + rng.below(3) as u32;
        }
        self.static_members = rng.chance(3);
        self
    }

    fn with_newest_removals(mut self) -> Options {
        let mut rng = Rng::new(self.seed ^ 0x6b65_7973_2d30_3331);
        self.trims |= rng.chance(2) && self.sharers > 0;
        self.compacts = rng.chance(4);
        self
    }

    fn with_newest_habits(mut self) -> Options {
        self.reads_nearby = Rng::new(self.seed ^ 0x6e65_6172_6279_3532).chance(4);
        self.remembers_leaders = Rng::new(self.seed ^ 0x6570_6f63_6873_3133).chance(3);
        self.keeps_sessions = Rng::new(self.seed ^ 0x7365_7373_3130_3630).chance(2);
        self
    }

    fn with_full_disks(mut self) -> Options {
        let mut rng = Rng::new(self.seed ^ 0x6675_6c6c_5f30_3435);
        self.makes_room = rng.chance(3);
        if rng.chance(3) {
            for life in &mut self.lives {
                let full = FullDisk::draw(&mut rng);
                let has_room_again = matches!(life.ending, Ending::FullDisk { .. });
                life.full = (rng.chance(2) && !has_room_again).then_some(full);
            }
        }
        self
    }

    /// The same with producers, consumers and committers alone, and disks that have room at each start: what a seed stood for when the
    /// others were not there yet.
    pub fn with_few_kinds_of_clients(mut self) -> Options {
        self.few_kinds = true;
        self.makes_room = false;
        self.lives.iter_mut().for_each(|life| life.full = None);
        (self.members, self.short_lived_topics, self.trims, self.segment_bytes) = (0, false, false, None);
        (self.transformers, self.sharers, self.crew, self.moves) = (0, 0, 0, false);
        (self.streamers, self.static_members, self.compacts) = (0, false, false);
        (self.reads_nearby, self.remembers_leaders, self.keeps_sessions) = (false, false, false);
        self
    }

    /// The same with a bug.
    pub fn with_bug(mut self, bug: Bug) -> Options {
        self.bug = Some(bug);
        self
    }

    /// The same with a broken node.
    pub fn with_sabotage(mut self, sabotage: Sabotage) -> Options {
        self.sabotage = Some(sabotage);
        match sabotage {
            Sabotage::ForgetsProducers => {}
            // Only a promise that survives power loss shows these.
            _ => self.fsync = true,
        }
        self
    }
}

/// A step of a transaction, and a moment after it in milliseconds.
pub(super) fn draw_step(rng: &mut Rng) -> (Step, u64) {
    let step = Step::ALL[rng.below(Step::ALL.len() as u64) as usize];
    (step, rng.below(30))
}

impl Life {
    fn draw(rng: &mut Rng, fsync: bool) -> Life {
        let ending = match rng.below(12) {
            0..4 => Ending::PowerLossAtCall(1 + rng.below(60)),
            4..6 => Ending::PowerLoss,
            6..8 => Ending::Kill,
            8 => Ending::Stop,
            9..11 => Ending::FailedSync(rng.below(10)),
            _ => Ending::FullDisk { after: rng.below(5000), ms: 200 + rng.below(1500) },
        };
        // What `replicated` promises ends with the power, and is of more interest without.
        let ending = if fsync || rng.chance(4) { ending } else { Ending::Kill };
        Life {
            ms: rng.below(2500),
            full: None,
            in_transaction: None,
            ending,
            down_ms: rng.below(500),
            power_loss_in_start: (fsync && rng.chance(4)).then(|| 1 + rng.below(120)),
            clock_jump: if rng.chance(5) { rng.below(4_000_000) as Ms - 2_000_000 } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_upgrade_lowers_nothing_and_leaves_nothing_out() {
        for seed in 0..200 {
            let upgrade = Upgrade::draw(&mut Rng::new(seed), 0);
            let known = releases::levels(upgrade.from, &[]).expect("a release");
            let mut levels: BTreeMap<&str, i16> = known.into_iter().collect();
            levels.insert(METADATA_VERSION, upgrade.from);
            for Raise { feature, level, .. } in upgrade.raises {
                assert!(levels.insert(feature, level) < Some(level), "{feature} {level}");
            }
            for feature in SUPPORTED.iter().filter(|feature| feature.name != KRAFT_VERSION) {
                assert_eq!(levels.get(feature.name), Some(&feature.max), "{}", feature.name);
            }
        }
    }
}
