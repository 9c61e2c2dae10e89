//! Repeats the diagnosis while the node is being scraped, so that a scrape reports the findings without waiting for them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::diagnosis::{Scope, diagnose};
use super::{Monitor, NodeState};
use crate::admin::health::Code;
use crate::api::Broker;

const INTERVAL: Duration = Duration::from_secs(15);
/// The diagnosis repeats for this long after a scrape, so that the next scrape gets a recent result whatever its interval is.
const DEMAND_LIFETIME: Duration = Duration::from_secs(300);
/// An older result is not reported, which fires an alert of its own.
const RESULT_LIFETIME: Duration = Duration::from_secs(120);
/// How many brokers check the whole cluster. Each connects to every broker, and one of them may be the broker that is isolated.
const CHECKING_BROKERS: usize = 3;

#[derive(Default)]
pub(super) struct Findings {
    scraped: Notify,
    scraped_at: Mutex<Option<Instant>>,
    latest: Mutex<Option<(Instant, Vec<Code>)>>,
}

impl Findings {
    pub(super) fn on_scrape(&self) {
        *self.scraped_at.lock() = Some(Instant::now());
        self.scraped.notify_one();
    }

    /// The codes that the last diagnosis found, unless there is no recent one.
    pub(super) fn current(&self) -> Option<Vec<Code>> {
        self.latest.lock().clone().filter(|(at, _)| at.elapsed() <= RESULT_LIFETIME).map(|(_, codes)| codes)
    }

    /// Never returns.
    pub(super) async fn run(&self, monitor: &Monitor) {
        loop {
            while self.scraped_at.lock().is_none_or(|at| at.elapsed() > DEMAND_LIFETIME) {
                self.scraped.notified().await;
            }
            let started = Instant::now();
            let codes = match monitor.broker().filter(|it| is_only_local(monitor, it)) {
                Some(broker) => diagnose(broker, monitor, Scope::Node).await.items.into_keys().collect(),
                None => monitor.cluster_health().await.items.keys().copied().collect(),
            };
            *self.latest.lock() = Some((Instant::now(), codes));
            // A slow diagnosis must leave the brokers alone for most of the time.
            sleep_until(started + (4 * started.elapsed()).clamp(INTERVAL, RESULT_LIFETIME / 2)).await;
        }
    }
}

/// False on the active brokers with the lowest ids, and on a node that is still starting, whose diagnosis says why.
fn is_only_local(monitor: &Monitor, broker: &Broker) -> bool {
    let (me, image) = (broker.config.node_id, broker.image());
    let rank = image.brokers().unfenced().filter(|it| it.id < me).count();
    monitor.state() != NodeState::Starting && (!broker.config.is_broker || rank >= CHECKING_BROKERS)
}
