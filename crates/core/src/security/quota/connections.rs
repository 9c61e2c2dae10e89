//! Limits on the rate of new connections: of the broker, of a listener (KIP-612) and of a client address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::ClientQuotas;
use super::budgets::{BudgetKey, Budgets};
use super::rate::SampledRate;
use crate::config::Layers;
use crate::env::Env;

const RATE_KEY: &str = "max.connection.creation.rate";

#[derive(Default)]
pub(super) struct ConnectionRates {
    broker: Mutex<SampledRate>,
    by_listener: Mutex<BTreeMap<Arc<str>, SampledRate>>,
    pub(super) by_address: Budgets<SampledRate>,
    /// The quotas of the addresses behind host names.
    of_hosts: Arc<ArcSwap<BTreeMap<IpAddr, f64>>>,
    resolving: Mutex<Option<JoinHandle<()>>>,
}

impl ConnectionRates {
    /// Resolves the host names of `ip` entities in the background, so that DNS cannot delay the metadata.
    pub(super) fn resolve_hosts(&self, env: &Env, by_host: BTreeMap<Arc<str>, f64>) {
        let mut resolving = self.resolving.lock();
        if let Some(outdated) = resolving.take() {
            outdated.abort();
        }
        if by_host.is_empty() {
            self.of_hosts.store(Arc::default());
            return;
        }
        let (net, of_hosts) = (Arc::clone(&env.net), Arc::clone(&self.of_hosts));
        *resolving = Some(env.tasks.spawn("quota host names", async move {
            let mut rates = BTreeMap::new();
            for (host, rate) in by_host {
                match net.resolve(&host).await {
                    Ok(addresses) => rates.extend(addresses.iter().map(|it| (it.to_canonical(), rate))),
                    Err(e) => {
                        let host: String = host.chars().take(253).collect();
                        tracing::warn!("Ignoring the connection_creation_rate of ip {host:?}: {e}");
                    }
                }
            }
            of_hosts.store(Arc::new(rates));
        }));
    }
}

/// What a listener does with a connection that it has accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConnectionThrottle {
    /// The listener pauses for this long, which may be zero, and then serves the connection.
    Delay(Duration),
    /// The address exceeds its quota. The connection is held for this long, so that the client does not retry at once, and closed.
    Reject(Duration),
}

impl ClientQuotas {
    /// Records a new connection. A listener that `is_for_nodes` is exempt from the broker-wide rate, so that clients cannot delay
    /// replication. A rejected connection counts against no rate.
    pub fn record_connection(
        &self,
        layers: &Layers,
        listener: &Arc<str>,
        is_for_nodes: bool,
        address: IpAddr,
    ) -> ConnectionThrottle {
        let (rates, address) = (&self.connections, address.to_canonical());
        let record = |rate: &mut SampledRate, quota: f64, now: Instant| {
            rate.record(1.0, self.windows, now);
            rate.throttle_time(quota, self.windows, now).min(self.windows.size)
        };
        if let Some(quota) = self.table.load().connection_rate(address, &rates.of_hosts.load()) {
            // Clients behind a node's address must not be able to keep that node out of the cluster.
            let key = BudgetKey::new(self.salt(), (address, is_for_nodes));
            let throttle = rates.by_address.with(key, self.windows, |rate, now| {
                let throttle = record(rate, quota, now);
                if !throttle.is_zero() {
                    rate.record(-1.0, self.windows, now);
                }
                throttle
            });
            if !throttle.is_zero() {
                return ConnectionThrottle::Reject(throttle);
            }
        }
        let configured = |key: &str| layers.lookup(key)?.0.trim().parse::<u32>().ok().map(f64::from);
        let mut delay = Duration::ZERO;
        if !is_for_nodes && let Some(quota) = configured(RATE_KEY) {
            delay = record(&mut rates.broker.lock(), quota, Instant::now());
        }
        if let Some(quota) =
            configured(&format!("listener.name.{}.{RATE_KEY}", listener.to_ascii_lowercase()))
        {
            let mut by_listener = rates.by_listener.lock();
            delay = delay.max(record(
                by_listener.entry(Arc::clone(listener)).or_default(),
                quota,
                Instant::now(),
            ));
        }
        ConnectionThrottle::Delay(delay)
    }
}
