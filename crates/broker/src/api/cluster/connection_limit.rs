//! Reports a broker that keeps new connections waiting because it is at `max.connections`.
//!
//! A diagnosis may be unable to connect to such a broker, and so may its peers if they share a listener with clients. Its outgoing
//! connections still work, so it announces the cause to the other brokers, which relay it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::admin::health::{Code, Conditions, ReportQuery};
use crate::api::Broker;
use crate::types::NodeId;

/// A shorter wait does not keep a client out.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A wait that begins this soon after the last one continues it: the connection was in the backlog meanwhile.
const GAP_MAX: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(6);

/// The connections that wait at this node's listeners, and at other brokers.
#[derive(Default)]
pub struct ConnectionWaits {
    listeners: Mutex<BTreeMap<Arc<str>, Wait>>,
    announced_at: Mutex<Option<Instant>>,
    peers: Mutex<BTreeMap<NodeId, (Instant, String)>>,
}

struct Wait {
    since: Instant,
    ended_at: Option<Instant>,
    cause: String,
}

impl Wait {
    fn is_ongoing(&self) -> bool {
        self.ended_at.is_none_or(|at| at.elapsed() <= GAP_MAX)
    }
}

/// Ends a listener's wait when it is dropped.
struct WaitGuard<'a>(&'a ConnectionWaits, &'a Arc<str>);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        if let Some(wait) = self.0.listeners.lock().get_mut(self.1) {
            wait.ended_at = Some(Instant::now());
        }
    }
}

impl ConnectionWaits {
    /// Records that a connection waits at `listener`, until the future is dropped. `cause` names the limit.
    pub(crate) async fn report_wait(
        &self,
        broker: &Arc<Broker>,
        listener: &Arc<str>,
        cause: impl Fn() -> String,
    ) -> Infallible {
        let _guard = WaitGuard(self, listener);
        loop {
            self.record(listener, cause());
            self.announce(broker);
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn record(&self, listener: &Arc<str>, cause: String) {
        let mut listeners = self.listeners.lock();
        let since =
            listeners.get(listener).filter(|it| it.is_ongoing()).map_or_else(Instant::now, |it| it.since);
        listeners.insert(Arc::clone(listener), Wait { since, ended_at: None, cause });
    }

    /// Why this node keeps connections out, if it does.
    fn own(&self) -> Option<String> {
        let listeners = self.listeners.lock();
        let full = listeners.iter().filter(|(_, it)| it.is_ongoing() && it.since.elapsed() >= WAIT_MAX);
        let causes: Vec<_> = full
            .map(|(name, it)| format!("new connections to listener {name} wait, because {}", it.cause))
            .collect();
        (!causes.is_empty()).then(|| causes.join("; "))
    }

    fn announce(&self, broker: &Arc<Broker>) {
        let Some(cause) = self.own() else { return };
        {
            let mut announced_at = self.announced_at.lock();
            if announced_at.is_some_and(|at| at.elapsed() < ANNOUNCE_INTERVAL) {
                return;
            }
            *announced_at = Some(Instant::now());
        }
        if broker.repeats.is_due("connection limit") {
            tracing::warn!(
                "Connection limit reached: {cause}. Raise the limit, or stop the clients that leak connections"
            );
        }
        if broker.config.is_broker {
            broker.tasks.spawn("connection limit", send_to_peers(Arc::clone(broker), cause));
        }
    }

    /// Only registered brokers are remembered, which bounds the memory.
    pub(super) fn on_announcement(&self, broker: &Broker, sender: NodeId, cause: String) {
        let (image, mut peers) = (broker.image(), self.peers.lock());
        peers.insert(sender, (Instant::now(), cause));
        peers.retain(|id, _| image.brokers().get(*id).is_some());
    }

    /// Why broker `id`, which may be this one, keeps connections out, if it is known to.
    pub fn cause_at(&self, broker: &Broker, id: NodeId) -> Option<String> {
        if id == broker.config.node_id {
            return self.own();
        }
        let peers = self.peers.lock();
        peers.get(&id).filter(|(at, _)| at.elapsed() < ANNOUNCEMENT_LIFETIME).map(|(_, cause)| cause.clone())
    }

    pub(super) fn add_condition(&self, conditions: &mut Conditions, broker: &Broker, id: NodeId) {
        if let Some(cause) = self.cause_at(broker, id) {
            conditions.add(Code::ConnectionLimitReached, &cause);
        }
    }
}

/// A peer that misses the announcement receives the next one.
async fn send_to_peers(broker: Arc<Broker>, cause: String) {
    let (me, deadline) = (broker.config.node_id, Instant::now() + ANNOUNCE_INTERVAL);
    let request = ReportQuery::AtConnectionLimit(me, cause).request();
    let mut peers: Vec<NodeId> = broker.image().brokers().unfenced().map(|it| it.id).collect();
    peers.retain(|id| *id != me);
    join_all(peers.into_iter().map(|id| broker.brokers.call(id, "connection limit", 0, &request, deadline)))
        .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn short_waits_count_only_if_they_follow_each_other() {
        let (waits, listener) = (ConnectionWaits::default(), Arc::from("A"));
        for (pause, keeps_clients_out) in [(WAIT_MAX / 2, false), (Duration::ZERO, true)] {
            for _ in 0..20 {
                sleep(pause).await;
                let _guard = WaitGuard(&waits, &listener);
                waits.record(&listener, "it is full".to_owned());
                sleep(WAIT_MAX / 10).await;
            }
            assert_eq!(waits.own().is_some(), keeps_clients_out);
        }
        sleep(2 * GAP_MAX).await;
        assert_eq!(waits.own(), None);
    }
}
