//! The state of a node for one scrape. Each partition is locked once, however many series it has.

use std::sync::Arc;

use tokio::time::Instant;

use super::Monitor;
use super::lag::GroupsReport;
use super::window::Totals;
use crate::admin::mirrors::{MirrorView, merge};
use crate::api::Broker;
use crate::controller::ControllerStats;
use crate::env::process::RuntimeLoad;
use crate::metadata::MetadataImage;
use crate::quorum::QuorumStatus;
use crate::replica::ReplicaStatus;
use crate::schema::mirror::BrokerMirrorReport;
use crate::telemetry::Histogram;
use crate::types::{PartitionIndex, TopicName};

pub(super) struct Snapshot {
    pub(super) monitor: Arc<Monitor>,
    pub(super) broker: Arc<Broker>,
    pub(super) image: Arc<MetadataImage>,
    pub(super) replicas: Vec<(TopicName, Vec<(PartitionIndex, ReplicaStatus)>)>,
    pub(super) quorum: QuorumStatus,
    pub(super) is_active_controller: bool,
    pub(super) groups: Arc<GroupsReport>,
    /// Only this broker's part. It is empty while a disk hangs.
    pub(super) mirrors: Vec<MirrorView>,
    pub(super) load: RuntimeLoad,
    pub(super) now: Arc<Totals>,
    /// The totals at the start of the window for quantiles.
    pub(super) earlier: Arc<Totals>,
    /// `metrics.kafka.exporter.enable`.
    pub(super) has_exporter_series: bool,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

impl Snapshot {
    /// May wait briefly for partition locks.
    pub(super) fn take(
        monitor: &Arc<Monitor>,
        broker: Arc<Broker>,
        load: RuntimeLoad,
        mirrors: BrokerMirrorReport,
    ) -> Snapshot {
        let (mut replicas, mut unmeasured) = (Vec::new(), Vec::new());
        for topic in broker.replicas.topics() {
            let statuses = topic.iter().filter_map(|partition| {
                let mut status = partition.status()?;
                // A copy's transaction stays open for as long as its mirror is paused.
                status.open_txn_write_time =
                    status.open_txn_write_time.filter(|_| partition.mirrored().is_none());
                unmeasured.extend(status.bytes.is_none().then(|| Arc::clone(partition)));
                Some((partition.index(), status))
            });
            replicas.push((Arc::clone(&topic.name), statuses.collect()));
        }
        monitor.log_sizes.measure(unmeasured);
        let controller = broker.controller.stats();
        let histogram = |pick: fn(&ControllerStats) -> Histogram| controller.map(pick).unwrap_or_default();
        let now = Arc::new(Totals {
            at: Instant::now(),
            requests: monitor.requests.requests(),
            busy_time: load.busy_time,
            event_queue_time: histogram(|stats| stats.queue_time.lock().clone()),
            event_processing_time: histogram(|stats| stats.processing_time.lock().clone()),
            commit_time: histogram(|stats| stats.commit_time.lock().clone()),
        });
        let quorum = broker.quorum.status();
        let is_leader = quorum.leader == Some(broker.config.node_id);
        Snapshot {
            monitor: Arc::clone(monitor),
            image: broker.image(),
            replicas,
            quorum,
            is_active_controller: is_leader && controller.is_some_and(ControllerStats::is_active),
            groups: monitor.lag.report(&monitor.requests),
            mirrors: merge(vec![mirrors]).mirrors,
            load,
            earlier: monitor.window.lock().advance(&now),
            now,
            has_exporter_series: broker.layers.load().boolean("metrics.kafka.exporter.enable"),
            broker: Arc::clone(&broker),
        }
    }
}
