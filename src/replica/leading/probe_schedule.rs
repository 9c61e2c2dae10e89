//! Decides which brokers are probed, and when.
//!
//! Promises only matter without a controller lease, so a broker with a fresh lease sends one probe per lease period, whatever the size of
//! the cluster. That keeps the connections open and their latency known. When the lease runs low it probes its *peers*: the followers of
//! its partitions and a fixed number of other brokers. It probes all brokers only when it needs their majority. A controller that responds
//! late is no reason for that, so the probes cannot sustain the overload that delays it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::confirmations::sample;
use super::probes::Prober;
use crate::env::Tasks;
use crate::metadata::MetadataImage;
use crate::types::{BrokerEpoch, NodeId, Offset};

/// The state of one broker's probing.
struct Schedule {
    prober: Arc<Prober>,
    tasks: Tasks,
    /// Until when each broker's task sends probes. Dropping an entry ends the task.
    wanted_until: BTreeMap<NodeId, watch::Sender<Instant>>,
    peers: BTreeSet<NodeId>,
    /// The broker epoch in which each follower got its first probe.
    connected: BTreeMap<NodeId, BrokerEpoch>,
    /// The metadata offset for which `peers` was computed.
    peers_offset: Offset,
    /// The peer that got the last idle probe, and when the next one is due.
    idle_turn: (NodeId, Instant),
    /// Since when the lease has been running low.
    low_since: Option<Instant>,
}

impl Prober {
    /// Probes other brokers for as long as the node runs.
    pub(crate) async fn run(self, tasks: Tasks) {
        let prober = Arc::new(self);
        let mut schedule = Schedule {
            prober: Arc::clone(&prober),
            tasks,
            wanted_until: BTreeMap::new(),
            peers: BTreeSet::new(),
            connected: BTreeMap::new(),
            peers_offset: -1,
            idle_turn: (-1, Instant::now()),
            low_since: None,
        };
        let mut next_step = Instant::now();
        loop {
            let image = prober.publisher.image();
            prober.replicas.lease().applied(image.offset());
            if Instant::now() >= next_step {
                next_step = Instant::now() + schedule.step(&image);
            }
            if timeout_at(next_step, prober.publisher.wait_for(image.offset() + 1)).await.is_ok() {
                // A step scans the local partitions, so a burst of changes shares one.
                next_step = next_step.min(Instant::now() + prober.timing.interval);
            }
        }
    }
}

impl Schedule {
    /// Requests the probes that are needed now, and returns the time until the next step.
    fn step(&mut self, image: &MetadataImage) -> Duration {
        let prober = Arc::clone(&self.prober);
        let (lease, me, now) = (prober.replicas.lease(), prober.me.node_id, Instant::now());
        // A lease period has four intervals, and a fresh lease has more than two of them left.
        let interval = prober.timing.interval;
        let (tick, briefly) = (interval / 4, now + interval / 2);
        if prober.replicas.shared.predecessors.replaced_at(me) > self.peers_offset {
            // A successor that cannot ask this broker to step down learns from a probe that it has.
            self.probe(self.peers.clone(), now + interval);
        }
        self.update_peers(image);
        let margin = lease.remaining().saturating_sub(interval * 2);
        let mut needs_all = lease.are_requests_blocked();
        if margin.is_zero() {
            self.probe(self.peers.clone(), briefly);
            let has_waited = now >= *self.low_since.get_or_insert(now) + interval / 2;
            // A promise is renewed with two intervals left, so one with less than this is late.
            needs_all |= has_waited && lease.needs_majority(&self.peers, interval * 3 / 2);
        } else {
            self.low_since = None;
            let (last, due) = self.idle_turn;
            let next = self.peers.iter().find(|peer| **peer > last).or(self.peers.first());
            if let Some(peer) = next.copied().filter(|_| now >= due) {
                self.idle_turn = (peer, now + interval * 4);
                self.probe([peer], briefly);
            }
        }
        if needs_all {
            self.probe(image.brokers().iter().map(|broker| broker.id).filter(|id| *id != me), briefly);
        }
        if needs_all || margin.is_zero() { tick } else { margin.min(interval * 2) }
    }

    fn update_peers(&mut self, image: &MetadataImage) {
        if std::mem::replace(&mut self.peers_offset, image.offset()) == image.offset() {
            return;
        }
        let me = self.prober.me.node_id;
        self.peers = sample(me, image.brokers()).into_iter().collect();
        let mut in_sync = BTreeSet::new();
        // The replicas come from the image, because a hung disk can hold a partition's lock.
        for topic in self.prober.replicas.topics() {
            let local =
                topic.iter().filter_map(|it| image.topics().get_by_id(it.topic_id())?.partition(it.index()));
            for partition in local.filter(|partition| partition.leader == me) {
                self.peers.extend(partition.replicas.iter().copied());
                in_sync.extend(partition.isr.iter().copied().filter(|id| *id != me));
            }
        }
        self.peers.retain(|id| *id != me && image.brokers().get(*id).is_some());
        self.wanted_until.retain(|id, _| image.brokers().get(*id).is_some());
        self.connected.retain(|id, _| image.brokers().get(*id).is_some());
        // Once the lease runs low, there is no time for a TLS handshake and a login on a slow link.
        for broker in in_sync.into_iter().filter_map(|id| image.brokers().get(id)) {
            if self.connected.insert(broker.id, broker.epoch) != Some(broker.epoch) {
                self.probe([broker.id], Instant::now() + self.prober.timing.interval / 2);
            }
        }
    }

    /// Has each of `brokers` probed once per interval until `until`.
    fn probe(&mut self, brokers: impl IntoIterator<Item = NodeId>, until: Instant) {
        for broker in brokers {
            let wanted = self.wanted_until.entry(broker).or_insert_with(|| {
                let (sender, receiver) = watch::channel(until);
                self.tasks.spawn("leadership probes", Arc::clone(&self.prober).probe(broker, receiver));
                sender
            });
            wanted.send_modify(|wanted| *wanted = until.max(*wanted));
        }
    }
}
