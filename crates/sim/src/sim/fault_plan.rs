//! The fault episodes of a cluster run, drawn from its seed.
//!
//! The scripts of [`super::cluster_options`] hit each machine independently and overlap freely. An episode instead starts from a
//! healthy cluster and coordinates several nodes, so that the simulator knows what the cluster must survive. Episodes run before and
//! after the scripts, in seeds from [`EPISODES_FROM`] on.

use super::cluster::security::is_secured;
use super::options::Options;
use crate::coordinator::routing::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::quorum::METADATA_LOG_DIR;
use crate::types::{NodeId, Rng};

/// The first seed that has episodes. Tests pin earlier seeds for the runs that they produce without.
pub const EPISODES_FROM: u64 = 300_000;
/// The first seed that also draws sizes, address swaps, descriptor shortages and credential rotations.
pub(super) const EXTENDED_FROM: u64 = 700_000;
/// The number of kinds of [`Episode`] that all seeds with episodes draw from. Any so many consecutive seeds have one of each.
pub const EPISODE_KINDS: u64 = 7;
/// The longest round trip between nodes, in milliseconds.
const ROUND_TRIP_MS_MAX: u64 = 300;
/// The longest controller outage, in milliseconds.
const OUTAGE_MS_MAX: u64 = 30_000;
/// A snapshot threshold that the metadata log reaches every few seconds.
const FREQUENT_SNAPSHOT_BYTES: u64 = 1500;
/// A snapshot threshold that no run reaches, so that the newest snapshot stays the one from before the other voters joined.
const RARE_SNAPSHOT_BYTES: u64 = 20 << 20;

/// Returns true if only the process restarts after a failed fsync, so that the page cache keeps the pages that never reached the disk.
/// In earlier seeds the machine loses power.
pub(super) fn restarts_after_failed_sync(seed: u64) -> bool {
    seed >= EPISODES_FROM
}

/// The nodes of a cluster and their roles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Topology {
    pub(super) nodes: NodeId,
    pub(super) controllers: NodeId,
    /// The controllers are not brokers.
    pub(super) dedicated: bool,
}

const fn combined(nodes: NodeId, controllers: NodeId) -> Topology {
    Topology { nodes, controllers, dedicated: false }
}

const fn dedicated(controllers: NodeId) -> Topology {
    Topology { nodes: 3 + controllers, controllers, dedicated: true }
}

/// Topologies whose quorum survives the loss of one controller.
const REDUNDANT: [Topology; 6] =
    [combined(3, 3), combined(3, 3), combined(4, 3), combined(5, 5), dedicated(3), dedicated(3)];
/// Topologies in which some partitions have a live ISR during a controller outage.
const FOR_OUTAGES: [Topology; 5] =
    [combined(3, 3), combined(4, 1), combined(5, 3), dedicated(1), dedicated(3)];

/// How the set of voters is defined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum QuorumKind {
    /// By `controller.quorum.voters`.
    Static,
    /// The first controller is formatted standalone, and the others use `controller.quorum.auto.join.enable`.
    AutoJoin,
    /// The first controller is formatted standalone, and an operator adds the others with AddRaftVoter.
    OperatorManaged,
}

/// How a node is taken out of service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Disruption {
    /// kill -9.
    Kill,
    /// A graceful shutdown.
    Stop,
    /// A power loss.
    PowerLoss,
    /// The process is suspended.
    Pause,
    /// No packet passes between the node and the other nodes.
    CutOff,
}

/// What delays a controller that catches up with the metadata log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CatchUp {
    /// Nothing.
    Undisturbed,
    /// The active controller is paused for so many milliseconds as soon as the first metadata have arrived.
    LeaderPaused(u64),
    /// Whatever the other nodes send takes up to so many milliseconds.
    SlowLinks(u64),
}

/// The controller that a voter change is interrupted on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum VoterRole {
    /// The active controller.
    Leader,
    /// The controller that is added or removed.
    Subject,
    /// Voters that are neither, as many as it takes to keep the change from committing.
    Bystander,
}

/// One coordinated fault. The nodes that it hits are chosen when it runs, since that depends on who leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Episode {
    /// All links between nodes are slow, and nothing else is wrong.
    Latency {
        /// The round trip, in milliseconds.
        round_trip_ms: u64,
        /// The duration, in milliseconds.
        ms: u64,
    },
    /// A majority of the controllers, or the only one, is unavailable.
    ControllerOutage {
        /// What happens to those nodes. With `None` all nodes run, and a firewall drops the traffic of every controller listener.
        how: Option<Disruption>,
        /// The duration, in milliseconds.
        ms: u64,
    },
    /// A controller restarts with a shorter metadata log in the same directory.
    RestoredMetadata {
        /// Its last batch is corrupted. Otherwise an older copy of the log's directory is restored.
        corrupts_last_batch: bool,
        /// What delays its recovery.
        catch_up: CatchUp,
    },
    /// A controller restarts with an empty disk.
    EmptiedMetadata {
        /// Another voter has missed the latest changes, and the voter that has them is cut off when the emptied one starts.
        with_stale_voter: bool,
        /// What delays its recovery.
        catch_up: CatchUp,
    },
    /// A voter is removed and added again, and one of the two changes is interrupted.
    VoterChange {
        /// RemoveRaftVoter is interrupted. Otherwise AddRaftVoter is.
        interrupts_removal: bool,
        /// The controller that is disrupted.
        target: VoterRole,
        /// What happens to it.
        how: Disruption,
    },
    /// An fsync fails, the process restarts while the page cache survives, and the power fails later.
    FailedSync {
        /// The path of the file contains this text.
        path: &'static str,
        /// All nodes lose power. Otherwise only the affected one does.
        all_lose_power: bool,
    },
    /// A bit flips in one replica of an internal topic, and that replica is then elected leader.
    InternalCorruption {
        /// The topic.
        topic: &'static str,
        /// How the broker is down while the bit flips; `None` if it is running.
        down: Option<Disruption>,
    },
    /// Nodes restart on each other's addresses, and their names follow later.
    #[non_exhaustive]
    AddressSwap {
        /// All nodes move. Otherwise two do.
        moves_all: bool,
        /// How they are shut down.
        how: Disruption,
        /// How long the names keep the old addresses, in milliseconds.
        lag_ms: u64,
    },
    /// Opening a file, accepting and connecting fail with `EMFILE`.
    #[non_exhaustive]
    DescriptorShortage {
        /// All nodes are affected. Otherwise one is.
        affects_all: bool,
        /// Only some calls fail, so that operations fail halfway.
        is_intermittent: bool,
        /// The duration, in milliseconds.
        ms: u64,
    },
    /// A SCRAM password is replaced, and all nodes restart.
    #[non_exhaustive]
    CredentialRotation {
        /// One node is down while the password changes.
        with_absent_node: bool,
        /// The nodes restart one at a time. Otherwise all are down together.
        is_rolling: bool,
        /// How they are shut down.
        how: Disruption,
    },
}

/// The episodes of a run, and the cluster settings that they need.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FaultPlan {
    /// The episodes that run before the scripts.
    pub before: Vec<Episode>,
    /// The episodes that run after the scripts.
    pub after: Vec<Episode>,
    /// The scripts begin while the quorum still recovers from the last episode before them.
    pub overlaps: bool,
    /// The round trip between nodes from their first start until the last fault, in milliseconds.
    pub round_trip_ms: u64,
    /// How the set of voters is defined.
    pub quorum: QuorumKind,
    /// `metadata.log.max.record.bytes.between.snapshots`, where no log is kept behind a snapshot and so snapshots are installed.
    pub snapshot_bytes: Option<u64>,
    /// Nodes have a `metadata.log.dir` of their own, which can be emptied without losing replicas.
    pub separate_metadata_dir: bool,
    /// `None` leaves the topology to [`super::cluster_options`].
    pub(super) topology: Option<Topology>,
}

impl FaultPlan {
    /// Returns the plan of a seed, or `None` for a seed below [`EPISODES_FROM`].
    pub fn from_seed(seed: u64) -> Option<FaultPlan> {
        let kind = seed.checked_sub(EPISODES_FROM)? % EPISODE_KINDS;
        let rng = &mut Rng::new(seed ^ 0x6570_6973_6f64_6573);
        let mut episodes = vec![Episode::draw(kind, rng)];
        if rng.chance(3) {
            episodes.push(Episode::draw(rng.below(EPISODE_KINDS), rng));
        }
        let has = |is: fn(&Episode) -> bool| episodes.iter().any(is);
        let changes_quorum = has(Episode::changes_quorum);
        let topology = if changes_quorum {
            Some(pick(&REDUNDANT, rng))
        } else {
            has(|episode| matches!(episode, Episode::ControllerOutage { .. }))
                .then(|| pick(&FOR_OUTAGES, rng))
        };
        let dynamic = [QuorumKind::AutoJoin, QuorumKind::AutoJoin, QuorumKind::OperatorManaged];
        let is_dynamic = has(|episode| matches!(episode, Episode::VoterChange { .. }))
            || (topology.is_some_and(|topology| topology.controllers > 1) && rng.chance(2));
        let quorum = if is_dynamic { pick(&dynamic, rng) } else { QuorumKind::Static };
        let snapshot_bytes = match rng.below(4) {
            0 => None,
            1 | 2 if is_dynamic => Some(RARE_SNAPSHOT_BYTES),
            _ => Some(FREQUENT_SNAPSHOT_BYTES),
        };
        // Without a quorum the emptied broker cannot be removed from the ISRs first, so it has to keep its replicas.
        let separate_metadata_dir =
            has(|episode| matches!(episode, Episode::EmptiedMetadata { with_stale_voter: true, .. }))
                || (changes_quorum && rng.chance(3));
        let round_trip_ms = match episodes[0] {
            Episode::Latency { round_trip_ms, .. } if rng.chance(2) => round_trip_ms,
            _ if rng.chance(8) => draw_round_trip_ms(rng),
            _ => 0,
        };
        let (before, after): (Vec<Episode>, Vec<Episode>) =
            episodes.into_iter().partition(|_| !rng.chance(3));
        let overlaps = before.last().is_some_and(Episode::changes_quorum) && rng.chance(3);
        let plan = FaultPlan {
            before,
            after,
            overlaps,
            round_trip_ms,
            quorum,
            snapshot_bytes,
            separate_metadata_dir,
            topology,
        };
        let plan = if rng.chance(2) { plan.with_stale_snapshot_for_emptied_disks() } else { plan };
        Some(if seed >= EXTENDED_FROM { plan.extended(seed) } else { plan })
    }

    /// Adds an address swap or a descriptor shortage, and in most secured clusters a credential rotation instead.
    fn extended(mut self, seed: u64) -> FaultPlan {
        let rng = &mut Rng::new(seed ^ 0x6578_7465_6e64_6564);
        let how = pick(&[Disruption::Kill, Disruption::Stop, Disruption::PowerLoss], rng);
        let episode = if is_secured(seed) && !rng.chance(4) {
            Episode::CredentialRotation { with_absent_node: rng.chance(3), is_rolling: rng.chance(3), how }
        } else if rng.chance(2) {
            Episode::AddressSwap { moves_all: rng.chance(2), how, lag_ms: 500 + rng.below(8000) }
        } else {
            Episode::DescriptorShortage {
                affects_all: rng.chance(4),
                is_intermittent: rng.chance(2),
                ms: 1000 + rng.below(6000),
            }
        };
        // The last episode before the scripts must stay the last, because they may overlap with its recovery.
        if rng.chance(2) {
            self.before.insert(0, episode)
        } else {
            self.after.push(episode)
        }
        self
    }

    /// An emptied controller is most dangerous if it installs a snapshot that names it as the only voter. Independent draws rarely
    /// combine to that.
    fn with_stale_snapshot_for_emptied_disks(mut self) -> FaultPlan {
        if self.episodes().any(|episode| matches!(episode, Episode::EmptiedMetadata { .. })) {
            self.snapshot_bytes = Some(RARE_SNAPSHOT_BYTES);
            if self.quorum == QuorumKind::Static {
                self.quorum = QuorumKind::AutoJoin;
            }
        }
        self
    }

    /// Returns all episodes, in the order in which they run.
    pub fn episodes(&self) -> impl Iterator<Item = &Episode> {
        self.before.iter().chain(&self.after)
    }

    /// Returns true if links between nodes are slow at any time.
    pub(super) fn has_latency(&self) -> bool {
        self.round_trip_ms > 0 || self.episodes().any(|episode| matches!(episode, Episode::Latency { .. }))
    }

    /// Returns true if the newest snapshot of a dynamic quorum names only its first voter.
    pub(super) fn has_stale_snapshot(&self) -> bool {
        self.snapshot_bytes == Some(RARE_SNAPSHOT_BYTES)
    }

    /// Returns true if the cluster may begin with the feature levels of an older release. Repairing a replica and replacing a disk need
    /// the newest levels, and a standalone controller is formatted with them.
    pub(super) fn allows_upgrade(&self) -> bool {
        let is_allowed = |episode: &Episode| {
            matches!(
                episode,
                Episode::Latency { .. }
                    | Episode::ControllerOutage { .. }
                    | Episode::AddressSwap { .. }
                    | Episode::DescriptorShortage { .. }
            )
        };
        self.quorum == QuorumKind::Static && self.episodes().all(is_allowed)
    }

    /// Adds the clients and the durability without which an episode would test nothing.
    pub(super) fn adapt(&self, options: &mut Options) {
        for episode in self.episodes() {
            match *episode {
                Episode::FailedSync { .. }
                | Episode::AddressSwap { how: Disruption::PowerLoss, .. }
                | Episode::CredentialRotation { how: Disruption::PowerLoss, .. }
                | Episode::ControllerOutage { how: Some(Disruption::PowerLoss), .. } => {
                    options.fsync = true;
                }
                Episode::InternalCorruption { topic: TRANSACTION_STATE, .. } => {
                    options.transformers = options.transformers.max(1);
                }
                Episode::InternalCorruption { topic: SHARE_GROUP_STATE, .. } => {
                    options.sharers = options.sharers.max(1);
                }
                Episode::InternalCorruption { .. } => options.committers = options.committers.max(1),
                _ => {}
            }
        }
        // Episodes make a run several times as long, and its CPU time grows with the number of requests.
        options.think_ms_max *= 4;
    }
}

impl Episode {
    fn draw(kind: u64, rng: &mut Rng) -> Episode {
        use Disruption::{CutOff, Kill, Pause, PowerLoss, Stop};
        match kind {
            0 => Episode::Latency { round_trip_ms: draw_round_trip_ms(rng), ms: 4000 + rng.below(8000) },
            1 => {
                let how = pick(
                    &[None, None, Some(Kill), Some(Stop), Some(PowerLoss), Some(Pause), Some(CutOff)],
                    rng,
                );
                let ms_max = pick(&[OUTAGE_MS_MAX / 5, OUTAGE_MS_MAX], rng);
                Episode::ControllerOutage { how, ms: 1 + rng.below(ms_max) }
            }
            2 => {
                Episode::RestoredMetadata { corrupts_last_batch: rng.chance(2), catch_up: CatchUp::draw(rng) }
            }
            3 => Episode::EmptiedMetadata { with_stale_voter: rng.chance(4), catch_up: CatchUp::draw(rng) },
            4 => Episode::VoterChange {
                interrupts_removal: rng.chance(3),
                target: pick(
                    &[VoterRole::Bystander, VoterRole::Bystander, VoterRole::Leader, VoterRole::Subject],
                    rng,
                ),
                how: pick(&[Pause, CutOff, Kill], rng),
            },
            5 => Episode::FailedSync {
                path: pick(&["events-", "events-", METADATA_LOG_DIR, CONSUMER_OFFSETS], rng),
                all_lose_power: rng.chance(2),
            },
            _ => Episode::InternalCorruption {
                topic: pick(&[CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE], rng),
                down: pick(&[None, Some(Stop), Some(Kill)], rng),
            },
        }
    }

    /// Returns true if the episode takes a voter's log or its vote away.
    pub(super) fn changes_quorum(&self) -> bool {
        matches!(
            self,
            Episode::RestoredMetadata { .. } | Episode::EmptiedMetadata { .. } | Episode::VoterChange { .. }
        )
    }
}

impl CatchUp {
    fn draw(rng: &mut Rng) -> CatchUp {
        match rng.below(4) {
            0 => CatchUp::Undisturbed,
            1 => CatchUp::SlowLinks(100 + rng.below(700)),
            _ => CatchUp::LeaderPaused(500 + rng.below(2000)),
        }
    }
}

/// Draws the limit in half of the cases, since timeouts fail there first.
fn draw_round_trip_ms(rng: &mut Rng) -> u64 {
    if rng.chance(2) { ROUND_TRIP_MS_MAX } else { 20 + rng.below(ROUND_TRIP_MS_MAX - 20) }
}

/// Draws one of `choices`, which must not be empty.
pub(super) fn pick<T: Copy>(choices: &[T], rng: &mut Rng) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use std::mem::discriminant;

    use super::*;
    use crate::sim::cluster_options::ClusterOptions;

    #[test]
    fn earlier_seeds_have_no_plan() {
        assert_eq!(FaultPlan::from_seed(EPISODES_FROM - 1), None);
    }

    #[test]
    fn consecutive_seeds_cover_every_kind_of_episode() {
        let mut kinds = Vec::new();
        for seed in EPISODES_FROM + 5..EPISODES_FROM + 5 + EPISODE_KINDS {
            for kind in FaultPlan::from_seed(seed).unwrap().episodes().map(discriminant) {
                if !kinds.contains(&kind) {
                    kinds.push(kind);
                }
            }
        }
        assert_eq!(kinds.len() as u64, EPISODE_KINDS);
    }

    #[test]
    fn a_controller_loses_its_log_or_vote_only_where_others_form_a_majority() {
        for seed in EPISODES_FROM..EPISODES_FROM + 500 {
            let (plan, options) = (FaultPlan::from_seed(seed).unwrap(), ClusterOptions::from_seed(seed));
            if plan.episodes().any(Episode::changes_quorum) {
                assert!(options.controllers >= 3, "seed {seed}");
            }
            assert_eq!(options.scripts.len(), options.nodes as usize, "seed {seed}");
        }
    }
}
