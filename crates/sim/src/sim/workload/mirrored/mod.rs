//! The clients of a run with a mirror. Each stays at one site, and records what it is promised in the history that both sites share.

pub(in crate::sim) mod consumer;
mod producers;
pub(in crate::sim) mod reader;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

pub(super) use self::producers::init_producer_id;
pub(in crate::sim) use self::producers::write_to_leader;
use super::{Context, Phase, trim};
use crate::env::Tasks;
use crate::sim::mirror::history::SharedHistory;
use crate::sim::model::{Model, Slot};
use crate::sim::route::Routed;
use crate::types::{Offset, Rng};

/// The longest pause between two operations of a client. It determines much of a seed's CPU time.
const PAUSE_MS_MAX: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum Role {
    Producer,
    Transactions,
    /// The only member of this group at its site.
    Consumer(u32),
}

/// A running client. Dropping it kills the client.
pub(in crate::sim) struct Worker {
    pub(in crate::sim) role: Role,
    tasks: Tasks,
    phase: watch::Sender<Phase>,
    successes: Arc<AtomicU64>,
}

struct SiteClient {
    site: &'static str,
    cx: Context,
    model: Model,
    history: SharedHistory,
    rng: Rng,
    successes: Arc<AtomicU64>,
}

impl Worker {
    pub(in crate::sim) fn spawn(
        role: Role,
        site: &'static str,
        cx: &Context,
        model: &Model,
        history: &SharedHistory,
        rng: Rng,
    ) -> Worker {
        let (phase, watched) = watch::channel(Phase::Work);
        let (tasks, successes) = (Tasks::simulated(), Arc::new(AtomicU64::new(0)));
        let client = SiteClient {
            site,
            cx: Context { phase: watched, ..cx.another() },
            model: model.clone(),
            history: Arc::clone(history),
            rng,
            successes: Arc::clone(&successes),
        };
        tasks.spawn("client", async move {
            match role {
                Role::Producer => client.produce().await,
                Role::Transactions => client.transact().await,
                Role::Consumer(group) => client.consume(group).await,
            }
        });
        Worker { role, tasks, phase, successes }
    }

    pub(in crate::sim) fn successes(&self) -> u64 {
        self.successes.load(Ordering::Relaxed)
    }

    /// Waits until the client has completed what it has begun.
    pub(in crate::sim) async fn finish(&self) {
        self.phase.send_replace(Phase::Finish);
        self.phase.closed().await;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.tasks.kill();
    }
}

impl SiteClient {
    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.below(PAUSE_MS_MAX))).await;
    }

    fn note(&self, what: &str) {
        self.model.note(format!("at {}: {what}", self.site));
    }

    fn succeeded(&self, what: &str) {
        self.note(what);
        self.successes.fetch_add(1, Ordering::Relaxed);
    }
}

/// Connects to the next node, and looks up the leaders of `topics` without creating them.
pub(super) async fn connect(cx: &Context, topics: &[u32]) -> io::Result<Routed> {
    let mut client = Routed::connect(&cx.net, cx.next_place(), cx.patience()).await?;
    client.ask(topics, false).await?;
    Ok(client)
}

pub(in crate::sim) async fn delete_records(cx: &Context, slot: Slot, before: Offset) -> io::Result<()> {
    trim::remove(cx, &mut connect(cx, &[slot.0]).await?, slot, before).await
}
