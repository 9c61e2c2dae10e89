//! What a run of a whole cluster does, drawn from one seed.

use super::fault_plan::FaultPlan;
use super::model::Step as TxnStep;
use super::node::LOG_DIRS;
use super::options::{FullDisk, Options, Upgrade, draw_step};
use crate::controller::liveness::LEASE_ALONE_MS;
use crate::metadata::versions::CONTROLLER_REGISTRATION;
use crate::types::{Bug, Ms, NodeId, Rng};

/// The number of the first fault's earliest moment, in milliseconds after all nodes serve.
const CALM_MS: u64 = 500;
/// Records rot from this seed on: tests name earlier ones for what these did before.
const ROT_FROM: u64 = 2000;
/// No records rot before that, in milliseconds after all nodes serve: too few segments are closed.
const ROT_AFTER_MS: u64 = 4000;
/// Preferred leaders are elected by themselves from this seed on: earlier ones were run without.
const BALANCES_FROM: u64 = 100_000;
/// Clusters that are upgraded begin with nodes of the older release from this seed on: earlier ones were run without.
const OLD_NODES_FROM: u64 = 150_000;
/// From this seed on it is held against a leader that was replaced, and lives, if it tells what is old, and clusters are drawn in which
/// that would show. Those before were run when it could.
pub(super) const GIVES_WAY_FROM: u64 = 200_000;
/// `broker.lease.ms` is below that.
pub(super) const LEASE_MS_MAX: u64 = 2000;
/// How long a node that was cut off hears late, in milliseconds.
pub(super) const LATE_MS: u64 = 3000;
/// How long a message takes at most where all nodes are slow to hear each other, in milliseconds: less than half of what a heartbeat
/// of the metadata quorum may take with its answer, so that nobody is given up for it.
pub(super) const SLOW_NODES_MS: u64 = 80;
/// The default of `broker.lease.ms`.
const DEFAULT_LEASE_MS: u64 = 1500;
/// The lowest `replica.lag.time.max.ms` of a cluster with link latency.
const LAG_MS_MIN_WITH_LATENCY: u64 = 2500;
/// How long after the one before it a node of a rolling restart stops at least, in milliseconds.
const ROLLING_MS: u64 = 1500;
/// Higher seeds of a cluster add fault plans, security and tiered storage.
const PLAIN_SEEDS: u64 = 100_000;

/// How a machine goes down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Down {
    /// kill -9.
    Killed,
    /// An orderly stop.
    Stopped,
    /// The power goes.
    WithoutPower,
}

/// What befalls one machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// kill -9: what was written stays. It starts again after so many milliseconds.
    Kill(u64),
    /// The power goes, and comes back after so many milliseconds.
    PowerLoss(u64),
    /// The power goes during the disk call that comes so many calls later.
    PowerLossAtCall {
        /// Calls that still succeed.
        calls: u64,
        /// How long it is gone, in milliseconds.
        down_ms: u64,
    },
    /// An orderly stop. It starts again after so many milliseconds.
    Stop(u64),
    /// The same, and from then on the node is of the newest release.
    Upgrade(u64),
    /// The node does nothing for so many milliseconds, and does not know.
    Pause(u64),
    /// The disk takes its time.
    SlowDisk {
        /// For how long, in milliseconds.
        ms: u64,
        /// The longest that a call takes, in milliseconds.
        delay_ms_max: u64,
    },
    /// The disk is full for a while.
    FullDisk {
        /// Bytes that still fit.
        after: u64,
        /// How long, in milliseconds.
        ms: u64,
    },
    /// The disk is full, and still when the machine comes back.
    DownWhileFull {
        /// How full, and for how long.
        full: FullDisk,
        /// How it goes down.
        how: Down,
        /// How long it is down, in milliseconds.
        down_ms: u64,
    },
    /// A sync fails. Then the process restarts, or in seeds below 300000 the machine loses power.
    FailedSync {
        /// Syncs that still succeed.
        after: u64,
        /// How long it is down, in milliseconds.
        down_ms: u64,
    },
    /// A batch rots in each log that has one which others have on their disks. What is drawn from this number says which.
    Rot(u64),
    /// Somebody sets the wall clock.
    ClockJump(Ms),
    /// kill -9, or a loss of power, when the node is asked for a step of a transaction.
    InTransaction {
        /// Which step.
        step: TxnStep,
        /// How long after it was asked for, in milliseconds.
        after_ms: u64,
        /// The power goes.
        power: bool,
        /// How long it is down, in milliseconds.
        down_ms: u64,
    },
    /// kill -9 as soon as another replica has joined the in-sync set of the first partition, if the node leads that.
    KillAtJoin {
        /// How long that is waited for, in milliseconds.
        ms: u64,
        /// How long it is down, in milliseconds.
        down_ms: u64,
    },
    /// The disk takes its time, and then the power goes.
    PowerLossWhileSlow {
        /// For how long the disk is slow, in milliseconds.
        ms: u64,
        /// The longest that a call takes, in milliseconds.
        delay_ms_max: u64,
        /// How long the power is gone, in milliseconds.
        down_ms: u64,
    },
    /// Others are to lead what the node leads, and it learns nothing of that, nor anything else of the cluster, though the others hear
    /// it. For so many milliseconds clients do not, but for one on its own machine, and then they do for a quarter of that. Only for a
    /// node that is no controller.
    OldMetadata(u64),
    /// One of several log directories answers nothing but I/O errors, and the node goes on with the others (KIP-112). Then it is
    /// switched off, and comes back with a disk that works.
    FailedDir {
        /// Which, by its place in [`LOG_DIRS`]. Without the first one, which has the metadata, there is no node.
        dir: usize,
        /// How long the node goes on, in milliseconds.
        ms: u64,
        /// It is started again before the disk is back, and goes on for so many milliseconds.
        again_ms: Option<u64>,
        /// The disk is lost, and an empty one takes its place if others have all that was on it. Else it comes back as it was.
        is_lost: bool,
        /// How long the node is down, in milliseconds.
        down_ms: u64,
    },
}

/// A fault and when it comes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// Milliseconds after all nodes serve for the first time; later if the one before takes longer.
    pub at: u64,
    /// What.
    pub fault: Fault,
}

/// What befalls the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// A node and the other nodes do not hear each other.
    CutOff {
        /// Which.
        node: NodeId,
        /// Nor do clients and the node.
        clients_too: bool,
    },
    /// Whoever leads the first partition when it begins and the other nodes do not hear each other; clients are heard.
    CutOffLeader,
    /// What nodes send each other takes its time. Clients are heard and answered as ever, so they are ahead of what nodes have yet to
    /// tell each other.
    SlowNodes,
    /// Whoever would lead the first partition next and the other nodes do not hear each other; and when they do again, it
    /// hears from its leader late.
    CutOffNext {
        /// How late at most, in milliseconds.
        delay_ms_max: u64,
    },
    /// What one node sends does not arrive at another.
    OneWay {
        /// The sender.
        from: NodeId,
        /// The other.
        to: NodeId,
    },
    /// What one node sends takes up to so many milliseconds to another.
    Slow {
        /// The sender.
        from: NodeId,
        /// The other.
        to: NodeId,
        /// The longest, in milliseconds.
        delay_ms_max: u64,
    },
    /// All connections between two nodes are reset, once.
    Reset {
        /// One.
        from: NodeId,
        /// The other.
        to: NodeId,
    },
}

/// A fault of the network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkStep {
    /// Milliseconds after all nodes serve for the first time.
    pub at: u64,
    /// How long it lasts, in milliseconds.
    pub ms: u64,
    /// What.
    pub fault: LinkFault,
}

/// What a run of a cluster does.
#[derive(Clone, PartialEq, Debug)]
pub struct ClusterOptions {
    /// What clients do, and the settings that a node alone has as well.
    pub base: Options,
    /// How many nodes.
    pub nodes: NodeId,
    /// How many of them are controllers: the first ones, which are brokers too, or the last ones if they are isolated.
    pub controllers: NodeId,
    /// The controllers are no brokers.
    pub isolated: bool,
    /// How many log directories each node has.
    pub log_dirs: usize,
    /// `broker.lease.ms`.
    pub lease_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: u64,
    /// `min.insync.replicas`.
    pub in_sync_min: u32,
    /// How far off the wall clocks are at the beginning, in milliseconds.
    pub skews: Vec<Ms>,
    /// What befalls each machine.
    pub scripts: Vec<Vec<Step>>,
    /// What befalls the network.
    pub links: Vec<LinkStep>,
}

impl ClusterOptions {
    /// What `seed` stands for.
    pub fn from_seed(seed: u64) -> ClusterOptions {
        let mut rng = Rng::new(seed ^ 0x636c_7573_7465_7231);
        let rng = &mut rng;
        let mut base = Options::draw(seed);
        // The faults of one node alone, and what is drawn for clusters by itself.
        (base.lives, base.trims, base.retention_ms) = (Vec::new(), false, None);
        base.net_delay_ms_max = base.net_delay_ms_max.min(4);
        let (nodes, controllers) = match rng.below(6) {
            0 => (4, 3),
            1 => (5, 5),
            _ => (3, 3),
        };
        let plan = FaultPlan::from_seed(seed);
        plan.iter().for_each(|plan| plan.adapt(&mut base));
        let topology = plan.as_ref().and_then(|plan| plan.topology);
        let (nodes, controllers, isolated) =
            topology.map_or((nodes, controllers, false), |of| (of.nodes, of.controllers, of.dedicated));
        let mut options = ClusterOptions {
            base,
            nodes,
            controllers,
            isolated,
            log_dirs: 1,
            lease_ms: 600 + rng.below(LEASE_MS_MAX - 600),
            lag_ms_max: 500 + rng.below(3000),
            // Kafka's default is 1: a leader goes on alone, and what it acknowledges then nobody else has.
            in_sync_min: if Rng::new(seed ^ 0x6d69_6e69_7372_3131).chance(3) { 1 } else { 2 },
            skews: (0..nodes).map(|_| draw_skew(rng)).collect(),
            scripts: vec![Vec::new(); nodes as usize],
            links: Vec::new(),
        };
        let span = 2_000 + rng.below(10_000);
        for _ in 0..2 + rng.below(7) {
            let at = CALM_MS + rng.below(span);
            options.draw(rng, at);
        }
        options.draw_newer(&mut Rng::new(seed ^ 0x6661_756c_7473_3032), span);
        options.draw_newest(&mut Rng::new(seed ^ 0x6661_756c_7473_3033), span);
        options.draw_removals(&mut Rng::new(seed ^ 0x7472_696d_7336_3836));
        if topology.is_none() {
            options.draw_lone_controller(&mut Rng::new(seed ^ 0x6c6f_6e65_5f5f_3030));
        }
        options.draw_log_dirs(&mut Rng::new(seed ^ 0x6469_7273_3031_3038), span);
        if topology.is_none() {
            options.draw_isolated_controllers(&mut Rng::new(seed ^ 0x6170_6172_7430_3534), span);
        }
        if plan.as_ref().is_none_or(FaultPlan::allows_upgrade) {
            options.draw_upgrade(&mut Rng::new(seed ^ 0x6e65_7765_7234_3937), span);
        }
        options.draw_full_disks(&mut Rng::new(seed ^ 0x6469_736b_7330_3033), span);
        options.draw_rot(&mut Rng::new(seed ^ 0x726f_7474_656e_3031), span);
        options.draw_balance(&mut Rng::new(seed ^ 0x6261_6c61_6e63_6531));
        if plan.as_ref().is_some_and(FaultPlan::has_latency) {
            // Latency must be harmless with default settings. The drawn ones may be shorter than a few round trips, and a preferred
            // election would look like a leader change that the latency has caused.
            options.lease_ms = DEFAULT_LEASE_MS;
            options.lag_ms_max = options.lag_ms_max.max(LAG_MS_MIN_WITH_LATENCY);
            options.base.balances = false;
        }
        options.scripts.iter_mut().for_each(|script| script.sort_by_key(|step| step.at));
        options.links.sort_by_key(|step| step.at);
        options
    }

    /// A cluster with default timeouts that keeps all its records, for a run that has a script of its own.
    pub(super) fn without_faults(
        seed: u64,
        nodes: NodeId,
        controllers: NodeId,
        isolated: bool,
    ) -> ClusterOptions {
        ClusterOptions {
            base: Options { retention_ms: None, lives: Vec::new(), ..Options::draw(seed % PLAIN_SEEDS) },
            nodes,
            controllers,
            isolated,
            log_dirs: 1,
            lease_ms: DEFAULT_LEASE_MS,
            lag_ms_max: 30_000,
            in_sync_min: 1,
            skews: vec![0; nodes as usize],
            scripts: vec![Vec::new(); nodes as usize],
            links: Vec::new(),
        }
    }

    /// The same with a bug.
    pub fn with_bug(mut self, bug: Bug) -> ClusterOptions {
        self.base.bug = Some(bug);
        self
    }

    /// True if nodes are of an older release until they are upgraded.
    pub fn has_old_nodes(&self) -> bool {
        self.base.upgrade.as_ref().is_some_and(|upgrade| upgrade.old_nodes)
    }

    /// True if a node is a controller.
    pub fn is_controller(&self, node: NodeId) -> bool {
        if self.isolated { node > self.nodes - self.controllers } else { node <= self.controllers }
    }

    /// True if a node is a broker.
    pub fn is_broker(&self, node: NodeId) -> bool {
        !(self.isolated && self.is_controller(node))
    }

    fn node(&self, rng: &mut Rng) -> NodeId {
        1 + rng.below(self.nodes as u64) as NodeId
    }

    fn other(&self, than: NodeId, rng: &mut Rng) -> NodeId {
        1 + (than + rng.below(self.nodes as u64 - 1) as NodeId) % self.nodes
    }

    fn add(&mut self, node: NodeId, at: u64, fault: Fault) {
        self.scripts[node as usize - 1].push(Step { at, fault });
    }

    /// Faults that came later are drawn apart, so that seeds without them do what they did.
    fn draw_newer(&mut self, rng: &mut Rng, span: u64) {
        if rng.chance(6) && self.base.fsync {
            // What was acknowledged too early is lost only if everybody loses it.
            let (at, delay_ms_max) = (CALM_MS + rng.below(span), 100 + rng.below(500));
            for node in 1..=self.nodes {
                let (ms, down_ms) = (delay_ms_max, rng.below(1000));
                self.add(node, at, Fault::PowerLossWhileSlow { ms, delay_ms_max, down_ms });
            }
        }
        if self.base.transformers > 0 {
            for _ in 0..1 + rng.below(3) {
                let (node, at) = (self.node(rng), CALM_MS + rng.below(span));
                let ((step, after_ms), power) = (draw_step(rng), self.base.fsync && rng.chance(2));
                let down_ms = rng.below(3000);
                self.add(node, at, Fault::InTransaction { step, after_ms, power, down_ms });
            }
        }
        if rng.chance(6) {
            // Of interest where the leader misses its followers before it has to give up.
            self.lag_ms_max = 500 + rng.below(self.lease_ms / 2);
            let (at, ms) = (CALM_MS + rng.below(span), 2000 + rng.below(2000));
            self.links.push(LinkStep { at, ms, fault: LinkFault::CutOffLeader });
        }
        if rng.chance(5) {
            // Who comes back must not be taken for in sync before it has everything: it leads soon.
            self.lag_ms_max = self.lag_ms_max.min(1000);
            let (at, ms) = (CALM_MS + rng.below(span), 2500 + rng.below(1000));
            let fault = LinkFault::CutOffNext { delay_ms_max: 300 + rng.below(700) };
            self.links.push(LinkStep { at, ms, fault });
            for node in 1..=self.nodes {
                let down_ms = 1000 + rng.below(2000);
                self.add(node, at + ms, Fault::KillAtJoin { ms: LATE_MS, down_ms });
            }
        }
    }

    /// The same once more.
    fn draw_newest(&mut self, rng: &mut Rng, span: u64) {
        if self.nodes > self.controllers && !self.isolated && rng.chance(2) {
            // Who is in sync holds up what it does not know of, for longer than it can lead, even if the controller pauses.
            self.lag_ms_max = self.lag_ms_max.max(self.lease_ms + 1500);
            let (at, ms) = (CALM_MS + rng.below(span), 5000 + rng.below(5000));
            self.add(self.nodes, at, Fault::OldMetadata(ms));
        }
        if self.base.transformers > 0 && rng.chance(3) {
            // The end of a transaction is told to its producer at once, and so much later to the group whose offsets it holds.
            let (at, ms) = (CALM_MS + rng.below(span), 3000 + rng.below(3000));
            self.links.push(LinkStep { at, ms, fault: LinkFault::SlowNodes });
        }
    }

    /// What removes old records.
    fn draw_removals(&mut self, rng: &mut Rng) {
        self.base.trims = rng.chance(4);
        // Who works on every record must not find some of them gone.
        if rng.chance(4) && self.base.transformers == 0 && self.base.sharers == 0 {
            self.base.retention_ms = Some(1000 + rng.below(5000));
            self.set_clocks_right();
        }
    }

    /// For where retention removes records: by a clock that is minutes ahead everything is old at once, and nothing could be demanded.
    fn set_clocks_right(&mut self) {
        self.skews.fill(0);
        for script in &mut self.scripts {
            script.retain(|step| !matches!(step.fault, Fault::ClockJump(_)));
        }
    }

    /// A single controller beside several brokers, which goes and comes back.
    fn draw_lone_controller(&mut self, rng: &mut Rng) {
        if !rng.chance(6) {
            return;
        }
        self.controllers = 1;
        let mut at = CALM_MS;
        for _ in 0..1 + rng.below(2) {
            at += 3000 + rng.below(2000);
            let fault = match rng.below(4) {
                0 => Fault::Kill,
                1 if self.base.fsync => Fault::PowerLoss,
                _ => Fault::Stop,
            };
            // Shorter than brokers lead on without it after an orderly stop, or longer.
            let down = rng.below(LEASE_ALONE_MS.unsigned_abs() + 3000);
            self.add(1, at, fault(down));
            at += down;
            // Who does not hear that it is back may lead on, and nobody may lead in its stead.
            self.links.push(LinkStep { at, ms: 3000 + rng.below(3000), fault: LinkFault::CutOffLeader });
        }
        // A node comes back before all is healed only for the next thing that befalls it.
        self.add(1, at + 3000, Fault::Pause(rng.below(1000)));
        if !self.leads_on_unheard() {
            return;
        }
        // So nobody replaces leaders that live.
        self.base.moves = false;
        for script in &mut self.scripts {
            script.retain(|step| !matches!(step.fault, Fault::OldMetadata(_)));
        }
    }

    /// True if a leader that was replaced and does not hear of it may lead on for long: beside a single controller, for nine seconds after
    /// its start.
    fn leads_on_unheard(&self) -> bool {
        self.controllers == 1 && self.base.seed < GIVES_WAY_FROM
    }

    /// Several log directories, one of which fails on two of the nodes.
    fn draw_log_dirs(&mut self, rng: &mut Rng, span: u64) {
        // Others lead what was there while the node lives.
        if !rng.chance(6) || self.leads_on_unheard() {
            return;
        }
        self.log_dirs = 2 + rng.below(LOG_DIRS.len() as u64 - 1) as usize;
        // A replica that leaves a node and comes back while its directory is out of use is made anew in another one, and a node does
        // not start with both until the metadata say which one counts (docs/runbooks/duplicate-log.md).
        self.base.moves = false;
        let first = self.node(rng);
        let second = self.other(first, rng);
        // Two lost disks may be all that had something.
        for (node, is_lost) in [(first, rng.chance(2)), (second, false)] {
            let fault = Fault::FailedDir {
                dir: 1 + rng.below(self.log_dirs as u64 - 1) as usize,
                ms: 500 + rng.below(3000),
                again_ms: rng.chance(3).then(|| 500 + rng.below(2000)),
                is_lost,
                down_ms: rng.below(2000),
            };
            self.add(node, CALM_MS + rng.below(span), fault);
        }
    }

    /// Three controllers beside three brokers. What was drawn so far befalls the brokers.
    fn draw_isolated_controllers(&mut self, rng: &mut Rng, span: u64) {
        if !rng.chance(5) || (self.nodes, self.controllers) != (3, 3) {
            return;
        }
        (self.nodes, self.isolated) = (6, true);
        self.skews.extend((0..3).map(|_| draw_skew(rng)));
        self.scripts.resize(6, Vec::new());
        for _ in 0..2 + rng.below(5) {
            let at = CALM_MS + rng.below(span);
            self.draw(rng, at);
        }
        if rng.chance(2) {
            // No controller is left, for less or more than a lease.
            let at = CALM_MS + rng.below(span);
            let fault = if self.base.fsync && rng.chance(2) { Fault::PowerLoss } else { Fault::Kill };
            (4..=6).for_each(|node| self.add(node, at, fault(rng.below(3000))));
        }
        if self.base.retention_ms.is_some() {
            self.set_clocks_right();
        }
    }

    /// Feature levels of an older release, which are raised while one node after another is started again, and later.
    fn draw_upgrade(&mut self, rng: &mut Rng, span: u64) {
        // Below 3.7-IV2 the metadata do not say which directory a replica lies in, so an empty one would pass for the one that was lost.
        // And nodes that stop give away what they lead.
        if !rng.chance(6) || self.log_dirs > 1 || self.leads_on_unheard() {
            return;
        }
        let mut at = CALM_MS + rng.below(span);
        let old_nodes = self.base.seed >= OLD_NODES_FROM;
        // Nothing can be raised before the last node is of the newest release, whenever that is asked for.
        let raised_from = if old_nodes { 0 } else { at };
        let mut upgrade = Upgrade::draw(rng, raised_from);
        // Below that level controllers that are no brokers cannot say what they know: the operator has to look.
        upgrade.old_nodes = old_nodes && (!self.isolated || upgrade.from >= CONTROLLER_REGISTRATION);
        let stop = if upgrade.old_nodes { Fault::Upgrade } else { Fault::Stop };
        self.base.upgrade = Some(upgrade);
        for node in 1..=self.nodes {
            self.add(node, at, stop(rng.below(500)));
            // A node comes back before all is healed only for the next thing that befalls it.
            self.add(node, at + 3000, Fault::Pause(rng.below(100)));
            at += ROLLING_MS + rng.below(1000);
        }
    }

    /// Machines that go down and come back while their disks are full: one, or all together.
    fn draw_full_disks(&mut self, rng: &mut Rng, span: u64) {
        // Others lead what is on a full disk.
        if !rng.chance(4) || self.leads_on_unheard() {
            return;
        }
        let only = if rng.chance(3) { None } else { Some(self.node(rng)) };
        let at = CALM_MS + rng.below(span);
        for node in (1..=self.nodes).filter(|node| only.is_none_or(|only| only == *node)) {
            let how = match rng.below(4) {
                0 => Down::Stopped,
                1 if self.base.fsync => Down::WithoutPower,
                _ => Down::Killed,
            };
            let (full, down_ms) = (FullDisk::draw(rng), rng.below(1500));
            self.add(node, at, Fault::DownWhileFull { full, how, down_ms });
        }
    }

    /// Records that rot on the disk of one node.
    fn draw_rot(&mut self, rng: &mut Rng, span: u64) {
        // Others must have them on their disks, and lead in place of a broker that lives. Below the newest feature levels only who is in
        // sync can.
        let is_kept = self.base.fsync && self.in_sync_min > 1 && self.log_dirs == 1;
        let is_led = !self.leads_on_unheard() && self.base.upgrade.is_none();
        if !rng.chance(3) || self.base.seed < ROT_FROM || !is_kept || !is_led {
            return;
        }
        self.base.rots = true;
        // Some segments have to be closed by then.
        self.base.roll_ms = self.base.roll_ms.min(800);
        // The first three nodes are brokers, whoever the controllers are.
        let (node, at) = (1 + rng.below(3) as NodeId, ROT_AFTER_MS + rng.below(span));
        self.add(node, at, Fault::Rot(rng.next_u64()));
    }

    /// Preferred leaders that are elected by themselves.
    fn draw_balance(&mut self, rng: &mut Rng) {
        // Who is replaced by them lives. If it told a group's old offsets, transformers would make the same outputs again.
        let tells_nothing_old = self.base.seed >= GIVES_WAY_FROM || self.base.transformers == 0;
        let may_be_replaced = tells_nothing_old && !self.leads_on_unheard();
        self.base.balances = rng.chance(2) && self.base.seed >= BALANCES_FROM && may_be_replaced;
    }

    fn draw(&mut self, rng: &mut Rng, at: u64) {
        // `replicated` promises that what is written on some machines is kept, not that it survives the power.
        let fsync = self.base.fsync;
        let node = self.node(rng);
        let down = rng.below(3000);
        match rng.below(20) {
            0..3 => self.add(node, at, Fault::Kill(down)),
            3..5 if fsync => self.add(node, at, Fault::PowerLoss(down)),
            5..7 if fsync => {
                let calls = 1 + rng.below(80);
                self.add(node, at, Fault::PowerLossAtCall { calls, down_ms: down });
            }
            7 if fsync => self.add(node, at, Fault::FailedSync { after: rng.below(10), down_ms: down }),
            8 => self.add(node, at, Fault::FullDisk { after: rng.below(5000), ms: 200 + rng.below(1500) }),
            9 => self.add(node, at, Fault::Stop(down)),
            10 => self.add(node, at, Fault::ClockJump(rng.below(2_400_000) as Ms - 1_200_000)),
            11 => {
                let fault = Fault::SlowDisk { ms: 500 + down, delay_ms_max: 20 + rng.below(300) };
                self.add(node, at, fault);
            }
            12 => {
                // Everything at once.
                let fault = if fsync && rng.chance(2) { Fault::PowerLoss } else { Fault::Kill };
                (1..=self.nodes).for_each(|node| self.add(node, at, fault(rng.below(1000))));
            }
            13 => {
                for node in 1..=self.nodes {
                    let at = at + (node as u64 - 1) * (ROLLING_MS + rng.below(1000));
                    self.add(node, at, Fault::Stop(rng.below(500)));
                }
            }
            3..8 | 14 => self.add(node, at, Fault::Pause(200 + down)),
            _ => {
                let to = self.other(node, rng);
                let fault = match rng.below(8) {
                    0..3 => LinkFault::CutOff { node, clients_too: rng.chance(2) },
                    3..5 => LinkFault::OneWay { from: node, to },
                    5 => LinkFault::Slow { from: node, to, delay_ms_max: 50 + rng.below(1000) },
                    _ => LinkFault::Reset { from: node, to },
                };
                self.links.push(LinkStep { at, ms: 300 + down, fault });
            }
        }
    }
}

/// How far off a wall clock is, in milliseconds.
fn draw_skew(rng: &mut Rng) -> Ms {
    rng.below(1_200_000) as Ms - 600_000
}
