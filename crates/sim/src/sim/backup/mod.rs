//! Backups of a cluster under faults, and restores that are compared with the run's own ledger. See `docs/simulator.md`.

mod checks;
mod faults;
mod late_ends;
pub(super) mod ledger;
mod operator;
mod plan;
mod points;
mod restores;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, try_join_all};
use tokio::time::sleep;

use self::ledger::{LATE, NEVER, SharedLedger, TOPICS};
use self::plan::{Destination, Plan};
use self::points::WrittenPoint;
use super::clock::SimClock;
use super::cluster_options::ClusterOptions;
use super::commands::{self, operator_env};
use super::model::Model;
use super::net::SimNet;
use super::options::Options;
use super::runner::{Outcome, play};
use super::site::{Host, Site};
use super::workload::backed_up::{LedgerClient, Role, Workers};
use crate::backup::format::PointId;
use crate::env::{Clock as _, Env};
pub use crate::types::WriteBug;
use crate::types::{Ms, NodeId, Rng, Threshold};

/// The planted bugs that these runs must find.
pub const BUGS: [WriteBug; 5] = [
    WriteBug::BackupReadsOffsetsLast,
    WriteBug::BackupKeepsLateCommits,
    WriteBug::BackupIgnoresTopicId,
    WriteBug::PruneMarksOnlyLastPoint,
    WriteBug::RestoreSkipsLastChunk,
];
const REACHED: &str = "reached: ";
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
const ROLES: [Role; 9] = [
    Role::Plain { acks: -1 },
    Role::Plain { acks: 1 },
    Role::Idempotent,
    Role::Member(0),
    Role::AtLeastOnce(1),
    Role::Transactional { is_version_2: false, group: Some(2) },
    Role::Transactional { is_version_2: true, group: Some(3) },
    Role::Transactional { is_version_2: true, group: None },
    Role::LongTransactions,
];

type Part<'a> = LocalBoxFuture<'a, Result<(), String>>;

struct World {
    plan: Plan,
    source: Site,
    /// It starts only if the source is lost.
    replacement: Site,
    net: SimNet,
    /// The operator's machine, whose clock is exact.
    env: Env,
    /// Keeps the trace and the first violation.
    model: Model,
    ledger: SharedLedger,
    /// The points that a backup process has reported as written.
    points: RefCell<BTreeMap<PointId, WrittenPoint>>,
    /// No prune may have deleted a point that is younger than this.
    pruned_before: Cell<Ms>,
    /// Faults and changes end when this is set.
    is_calm: Cell<bool>,
    situations: RefCell<Vec<&'static str>>,
    rng: RefCell<Rng>,
}

/// Runs one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    let (options, model, ledger) = (options(seed, 3), OnceCell::new(), SharedLedger::default());
    let run = async {
        let model = model.get_or_init(|| Model::new(&options.base, Arc::new(SimClock::new()), true));
        let world = World::new(&options, model, &ledger);
        let result = tokio::select! {
            biased;
            result = world.watch() => result,
            result = Box::pin(world.run_script()) => result,
        };
        result.unwrap_or_else(|why| model.violated(why));
        for host in world.hosts() {
            host.machine.lock().await.kill().await;
        }
    };
    let mut outcome = play(&options.base, None, &model, Box::pin(run));
    Threshold::set_all(Vec::new());
    let ledger = ledger.lock();
    outcome.counts.acked = [(0, ledger.acked_batches)].into();
    outcome.counts.read = [(0, ledger.read_records)].into();
    let commits = ledger.transactions.iter().filter_map(|it| it.commit);
    outcome.counts.transactions = commits.filter(|it| it.ended != NEVER).count() as u64;
    outcome
}

/// The situations that a run has reached, each once.
pub fn situations(outcome: &Outcome) -> impl Iterator<Item = &str> {
    outcome.trace.iter().filter_map(|line| line.split_once(REACHED)?.1.strip_suffix("\")"))
}

/// With these settings, no fault may lose a record that was acknowledged at `acks=all`.
fn options(seed: u64, nodes: NodeId) -> ClusterOptions {
    let drawn = ClusterOptions::from_seed(seed);
    let base = Options {
        fsync: true,
        topics: 0,
        transformers: 0,
        compacts: false,
        transaction_ms: 5000,
        roll_ms: drawn.base.roll_ms.max(3000),
        retention_ms: None,
        upgrade: None,
        reads_nearby: false,
        ..drawn.base
    };
    let (controllers, in_sync_min) = if nodes < 3 { (1, 1) } else { (3, 2) };
    ClusterOptions { base, nodes, controllers, isolated: false, log_dirs: 1, in_sync_min, ..drawn }
}

fn site(name: &'static str, options: &ClusterOptions, net: &SimNet, rng: &mut Rng) -> Site {
    let (mut site, replicas) = (Site::new(name, options, net, rng), options.nodes.min(3));
    for host in &mut site.hosts {
        host.machine.get_mut().set(&[
            "auto.create.topics.enable=false",
            "log.initial.task.delay.ms=0",
            "log.cleaner.backoff.ms=800",
            "log.cleaner.min.cleanable.ratio=0.1",
            &format!("default.replication.factor={replicas}"),
            &format!("offsets.topic.replication.factor={replicas}"),
            &format!("transaction.state.log.replication.factor={replicas}"),
            &format!("transaction.state.log.min.isr={}", options.in_sync_min),
        ]);
    }
    site
}

impl World {
    fn new(source: &ClusterOptions, model: &Model, ledger: &SharedLedger) -> World {
        let mut rng = Rng::new(source.base.seed ^ 0x6261_636b_7570_2121);
        let plan = Plan::draw(source.base.seed, &mut rng);
        model.note(format!("{plan:?}"));
        Threshold::set_all(Vec::from_iter(plan.page_chunks.map(|it| (Threshold::BackupPageChunks, it))));
        let net = SimNet::new(rng.split(), source.base.net_delay_ms_max).host("client");
        let nodes = if let Destination::NewCluster(nodes) = plan.destination { nodes } else { 1 };
        World {
            plan,
            source: site("a", source, &net, &mut rng),
            replacement: site("b", &options(source.base.seed, nodes), &net, &mut rng),
            env: operator_env(&net, &mut rng),
            net,
            model: model.clone(),
            ledger: Arc::clone(ledger),
            points: RefCell::default(),
            pruned_before: Cell::new(0),
            is_calm: Cell::new(false),
            situations: RefCell::default(),
            rng: RefCell::new(rng),
        }
    }

    async fn run_script(&self) -> Result<(), String> {
        self.start_site(&self.source).await?;
        for topic in (0..TOPICS).filter(|it| *it != LATE) {
            self.create_topic(topic).await?;
        }
        let workers = self.spawn_workers();
        let end = async {
            sleep(self.plan.duration).await;
            self.is_calm.set(true);
            drop(workers);
            Ok(())
        };
        let mut parts: Vec<Part<'_>> = vec![
            Box::pin(end),
            Box::pin(self.change_topics()),
            Box::pin(self.purge_records()),
            Box::pin(self.prune_repeatedly()),
            Box::pin(self.disturb_store(2500)),
            Box::pin(self.disturb_links()),
        ];
        parts.extend(
            self.plan
                .has_source_faults
                .then(|| Box::pin(self.disturb_site(&self.source, 3000, usize::MAX)) as Part<'_>),
        );
        parts.extend(
            (0..self.plan.processes.len()).map(|index| Box::pin(self.run_process(index)) as Part<'_>),
        );
        try_join_all(parts).await?;
        self.read_source().await?;
        self.check_store().await?;
        Box::pin(self.restore_points()).await
    }

    /// Ends the run once a violation is recorded or a node has failed.
    async fn watch(&self) -> Result<(), String> {
        while self.model.violation().is_none() {
            self.hosts().try_for_each(Host::check_alive)?;
            sleep(WATCH_INTERVAL).await;
        }
        Ok(())
    }

    fn spawn_workers(&self) -> Workers {
        let busy = self.plan.is_busy.then_some(Role::BusyTransactions);
        Workers::spawn(ROLES.into_iter().chain(busy).map(|role| (role, self.client(&self.source))))
    }

    fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.source.hosts.iter().chain(&self.replacement.hosts)
    }

    fn client(&self, site: &Site) -> LedgerClient {
        LedgerClient::new(&site.cx, &self.model, &self.ledger, self.rng.borrow_mut().split())
    }

    fn reached(&self, situation: &'static str) {
        if !self.situations.borrow().contains(&situation) {
            self.situations.borrow_mut().push(situation);
            self.model.note(format!("{REACHED}{situation}"));
        }
    }

    fn reached_if(&self, holds: bool, situation: &'static str) {
        if holds {
            self.reached(situation);
        }
    }

    fn now(&self) -> Ms {
        self.model.clock().now()
    }

    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    fn chance(&self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    async fn sleep_up_to(&self, ms: u64) {
        sleep(Duration::from_millis(self.below(ms))).await;
    }

    /// Sleeps between two faults or changes. Returns false as soon as none may follow.
    async fn goes_on_after(&self, ms_max: u64) -> bool {
        let until = self.now() + self.below(ms_max) as Ms;
        while !self.is_calm.get() && self.now() < until {
            sleep(WATCH_INTERVAL.min(Duration::from_millis((until - self.now()) as u64))).await;
        }
        !self.is_calm.get()
    }

    async fn retry<T>(
        &self,
        what: &str,
        attempt: impl AsyncFn() -> Result<T, Box<dyn Error>>,
    ) -> Result<T, String> {
        commands::retry(&self.model, what, attempt).await
    }
}
