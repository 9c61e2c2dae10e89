//! Two clusters and a mirror between them, which is switched, reversed and switched back under faults. See `docs/simulator.md`.

mod agreement;
#[doc(hidden)]
pub mod empty_responses;
mod faults;
pub(super) mod history;
#[cfg(test)]
mod mirror_test;
mod operator;
mod plan;
mod replicas;
mod script;
mod site;
mod source_faults;

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use self::empty_responses::EmptyResponses;
use self::faults::Faults;
use self::history::SharedHistory;
use self::plan::Plan;
use self::site::Site;
use super::clock::SimClock;
use super::cluster_options::ClusterOptions;
use super::commands::operator_env;
use super::model::Model;
use super::net::SimNet;
use super::options::Options;
use super::runner::{Outcome, play};
use crate::env::Env;
use crate::types::Rng;

const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// How the copy becomes writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SwitchKind {
    Promotion,
    /// The drain begins while the copy is behind, as if the source was written to just after the CLI's checks.
    LaggingPromotion,
    Failover,
}

impl SwitchKind {
    fn first_of(seed: u64) -> SwitchKind {
        match seed % 4 {
            0 => SwitchKind::Promotion,
            2 => SwitchKind::LaggingPromotion,
            _ => SwitchKind::Failover,
        }
    }
}

struct World {
    sites: [Site; 2],
    /// Keeps the trace and the first violation.
    model: Model,
    history: SharedHistory,
    faults: Faults,
    plan: Plan,
    empty_responses: Arc<EmptyResponses>,
    /// The operator's machine.
    env: Env,
    rng: RefCell<Rng>,
}

/// Runs one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    let (options, model, history) = (options(seed), OnceCell::new(), SharedHistory::default());
    let run = async {
        let model = model.get_or_init(|| Model::new(&options.base, Arc::new(SimClock::new()), true));
        let world = World::new(&options, model, &history);
        let parts: [LocalBoxFuture<'_, Result<(), String>>; 7] = [
            Box::pin(world.run_script(SwitchKind::first_of(seed))),
            Box::pin(world.inject_faults()),
            Box::pin(world.inject_faults()),
            Box::pin(world.disturb_switches(0)),
            Box::pin(world.disturb_switches(1)),
            Box::pin(world.disturb_source()),
            Box::pin(world.watch()),
        ];
        let first = FuturesUnordered::from_iter(parts).next().await;
        if let Some(Err(why)) = first {
            model.violated(why);
        }
        for host in world.sites.iter().flat_map(|site| &site.hosts) {
            host.machine.lock().await.kill().await;
        }
    };
    let mut outcome = play(&options.base, None, &model, Box::pin(run));
    let starts = outcome.counts.starts;
    outcome.counts = history.lock().counts.clone();
    outcome.counts.starts = starts;
    outcome
}

/// The settings of both clusters. With them, no fault may lose an acknowledged record.
fn options(seed: u64) -> ClusterOptions {
    let drawn = ClusterOptions::from_seed(seed);
    let base = Options {
        fsync: true,
        topics: 0,
        partitions: 2,
        transformers: 1,
        transaction_ms: 4000,
        roll_ms: drawn.base.roll_ms.max(3000),
        retention_ms: None,
        upgrade: None,
        compacts: true,
        reads_nearby: false,
        ..drawn.base
    };
    ClusterOptions { base, nodes: 3, controllers: 3, isolated: false, log_dirs: 1, in_sync_min: 2, ..drawn }
}

impl World {
    fn new(options: &ClusterOptions, model: &Model, history: &SharedHistory) -> World {
        let mut rng = Rng::new(options.base.seed ^ 0x6d69_7272_6f72_7321);
        let net = SimNet::new(rng.split(), options.base.net_delay_ms_max).host("client");
        let mut sites = ["a", "b"].map(|name| Site::new(name, options, &net, &mut rng));
        let (plan, empty_responses) = (Plan::from_seed(options.base.seed), Arc::<EmptyResponses>::default());
        if plan.is_varied {
            model.note(format!("{plan:?}"));
            history.lock().groups_read_trimmed = true;
            for (side, other) in ["b-", "a-"].into_iter().enumerate() {
                for machine in sites[side].hosts.iter_mut().map(|it| it.machine.get_mut()) {
                    let control = Arc::clone(&empty_responses);
                    machine.set(&plan.properties(side));
                    machine.wrap_net = Some(Box::new(move |net| control.wrap(net, other)));
                }
            }
        }
        let round_trip_ms = [0, 2, 20, 80][rng.below(4) as usize];
        model.note(format!("the round trip between the sites takes {round_trip_ms} ms"));
        for (one, other) in faults::links(&sites[0].hosts, &sites[1].hosts) {
            one.net.set_round_trip(&other.net, round_trip_ms);
        }
        let env = operator_env(&net, &mut rng);
        let (model, history) = (model.clone(), Arc::clone(history));
        World {
            sites,
            model,
            history,
            faults: Faults::default(),
            plan,
            empty_responses,
            env,
            rng: RefCell::new(rng),
        }
    }

    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    async fn sleep_up_to(&self, ms: u64) {
        sleep(Duration::from_millis(self.below(ms))).await;
    }

    /// Ends the run once a violation is recorded or a node has failed.
    async fn watch(&self) -> Result<(), String> {
        while self.model.violation().is_none() {
            self.sites.iter().flat_map(|site| &site.hosts).try_for_each(site::Host::check_alive)?;
            sleep(WATCH_INTERVAL).await;
        }
        Ok(())
    }
}
