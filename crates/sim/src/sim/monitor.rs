//! The true state of a simulated cluster: which nodes are healthy, which controller is active, and what each node has applied.
//!
//! Clients cannot know these things, so the checkers that need them are fed here and not by [`super::model`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::checkers::live_isr_progress::{Conditions, Demand, LiveIsrProgress, demand};
use super::checkers::metadata_kept::MetadataKept;
use super::checkers::one_controller_per_epoch::OneControllerPerEpoch;
use super::client::Client;
use super::model::Model;
use super::net::SimNet;
use super::node::CONTROLLER_PORT;
use crate::metadata::MetadataImage;
use crate::schema::api::DescribeQuorumRequest;
use crate::schema::api::describe_quorum_request::{PartitionData, TopicData};
use crate::types::{CLUSTER_METADATA, LeaderEpoch, Ms, NodeId, PartitionIndex};

/// How often each controller is asked whether it is active.
const DESCRIBE_INTERVAL: Duration = Duration::from_millis(200);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
const DESCRIBE_QUORUM_VERSION: i16 = 2;
/// How long a controller counts as active after it has reported that.
const REPORT_MS_MAX: Ms = 500;
/// How often the progress of partitions is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A partition that a probe works on: topic name and index.
pub(super) type Probed = (String, PartitionIndex);

/// What an active controller reported in DescribeQuorum.
#[derive(Clone, Debug)]
pub(super) struct QuorumReport {
    pub(super) leader: NodeId,
    pub(super) epoch: LeaderEpoch,
    /// The directory id of each voter.
    pub(super) voters: BTreeMap<NodeId, Uuid>,
    /// When the request was sent, in milliseconds of the run.
    pub(super) asked: Ms,
}

/// The state of one cluster. Clones share it.
#[derive(Clone)]
pub(super) struct Monitor {
    model: Model,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    serving: BTreeSet<NodeId>,
    /// One entry for each fault that affects a node.
    impaired: Vec<NodeId>,
    images: BTreeMap<NodeId, Arc<MetadataImage>>,
    newest: Option<Arc<MetadataImage>>,
    report: Option<QuorumReport>,
    is_strict: bool,
    /// The probes that succeeded under [`Demand::Uninterrupted`].
    strict_successes: u64,
    probes: BTreeMap<Probed, Probe>,
    metadata: MetadataKept,
    controllers: OneControllerPerEpoch,
}

struct Probe {
    min_isr: usize,
    demand: Option<Demand>,
    progress: LiveIsrProgress,
}

/// Marks nodes as affected by a fault until it is dropped.
pub(super) struct Impairment {
    monitor: Monitor,
    nodes: Vec<NodeId>,
}

impl Drop for Impairment {
    fn drop(&mut self) {
        let impaired = &mut self.monitor.state.lock().impaired;
        for node in &self.nodes {
            if let Some(at) = impaired.iter().position(|other| other == node) {
                impaired.swap_remove(at);
            }
        }
    }
}

impl Monitor {
    pub(super) fn new(model: &Model) -> Monitor {
        Monitor { model: model.clone(), state: Arc::default() }
    }

    pub(super) fn now(&self) -> Ms {
        self.model.clock().elapsed()
    }

    /// Records whether a node has started and is expected to work.
    pub(super) fn set_serving(&self, node: NodeId, is_serving: bool) {
        let serving = &mut self.state.lock().serving;
        if is_serving {
            serving.insert(node);
        } else {
            serving.remove(&node);
        }
    }

    #[must_use]
    pub(super) fn impair(&self, nodes: &[NodeId]) -> Impairment {
        self.state.lock().impaired.extend(nodes);
        Impairment { monitor: self.clone(), nodes: nodes.to_vec() }
    }

    /// Begins or ends a period in which a live ISR must not be interrupted. Returns how many probes succeeded under that demand since
    /// the previous call.
    pub(super) fn set_strict(&self, is_strict: bool) -> u64 {
        let mut state = self.state.lock();
        state.is_strict = is_strict;
        std::mem::take(&mut state.strict_successes)
    }

    /// Records an image that a node has applied.
    pub(super) fn see_image(&self, node: NodeId, image: &Arc<MetadataImage>) {
        let mut state = self.state.lock();
        state.images.insert(node, Arc::clone(image));
        if state.newest.as_ref().is_none_or(|newest| newest.offset() < image.offset()) {
            state.newest = Some(Arc::clone(image));
        }
        if let Err(why) = state.metadata.see(node, image) {
            self.violated("metadata_kept", &why);
        }
    }

    /// Returns the newest metadata that any node has applied.
    pub(super) fn newest(&self) -> Arc<MetadataImage> {
        self.state.lock().newest.clone().unwrap_or_else(|| Arc::new(MetadataImage::empty()))
    }

    /// Returns the latest report of the active controller, unless it is out of date.
    pub(super) fn active_controller(&self) -> Option<QuorumReport> {
        self.state.lock().report.clone().filter(|report| self.now() - report.asked <= REPORT_MS_MAX)
    }

    /// Returns the leader of a partition by the newest metadata.
    pub(super) fn leader_of(&self, (topic, index): &Probed) -> Option<NodeId> {
        self.newest().topics().partition(topic, *index).map(|of| of.leader).filter(|leader| *leader >= 0)
    }

    /// Has the progress of a partition checked from now on.
    pub(super) fn add_probe(&self, probed: Probed, min_isr: usize) {
        let probe = Probe { min_isr, demand: None, progress: LiveIsrProgress::default() };
        self.state.lock().probes.insert(probed, probe);
    }

    pub(super) fn probe_succeeded(&self, probed: &Probed) {
        let state = &mut *self.state.lock();
        if let Some(probe) = state.probes.get_mut(probed) {
            probe.progress.succeeded(self.now());
            state.strict_successes += u64::from(probe.demand == Some(Demand::Uninterrupted));
        }
    }

    /// Returns a partition whose probe has not succeeded after `since`.
    pub(super) fn stalled_probe(&self, since: Ms) -> Option<Probed> {
        let state = self.state.lock();
        let stalled = state.probes.iter().find(|(_, probe)| probe.progress.last_success() <= since);
        stalled.map(|(probed, _)| probed.clone())
    }

    /// Checks the progress of the probed partitions until the task is killed.
    pub(super) async fn check_progress(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(why) = self.check_progress_once() {
                return self.violated("live_isr_progress", &why);
            }
        }
    }

    fn check_progress_once(&self) -> Result<(), String> {
        let (newest, active, now) = (self.newest(), self.active_controller(), self.now());
        let State { serving, impaired, images, probes, is_strict, .. } = &mut *self.state.lock();
        let healthy: BTreeSet<NodeId> =
            serving.iter().copied().filter(|node| !impaired.contains(node)).collect();
        let controller = active.map(|report| report.leader).filter(|leader| healthy.contains(leader));
        for ((topic, index), probe) in probes {
            let Some(partition) = newest.topics().partition(topic, *index) else { continue };
            let has_applied = |node: &NodeId| {
                let known = images.get(node).and_then(|image| image.topics().partition(topic, *index));
                known.is_some_and(|known| known.partition_epoch == partition.partition_epoch)
            };
            let conditions = Conditions {
                healthy: &healthy,
                has_controller: controller.is_some(),
                is_strict: *is_strict,
                min_isr: probe.min_isr,
                is_propagated: partition.isr.iter().filter(|node| healthy.contains(node)).all(has_applied),
            };
            probe.demand = demand(partition, &conditions);
            probe.progress.check(probe.demand, now).map_err(|why| {
                format!(
                    "{topic}-{index}: {why} (leader {}, ISR {:?}, healthy nodes {healthy:?}, active controller {controller:?})",
                    partition.leader, partition.isr
                )
            })?;
        }
        Ok(())
    }

    /// Asks a controller whether it is active until the task is killed. `net` is the controller's own host, so that no network fault
    /// hides a second active controller, and it is asked even while its broker has not finished starting.
    pub(super) async fn watch_controller(self, node: NodeId, net: SimNet) {
        loop {
            // Errors are expected: the node may be down or paused.
            let _ = self.describe_repeatedly(node, &net).await;
            sleep(DESCRIBE_INTERVAL).await;
        }
    }

    async fn describe_repeatedly(&self, node: NodeId, net: &SimNet) -> io::Result<()> {
        let client = timeout(DESCRIBE_TIMEOUT, Client::connect(net, CONTROLLER_PORT)).await??;
        let mut client = client.with_patience(DESCRIBE_TIMEOUT);
        let topic = TopicData::default()
            .with_topic_name(StrBytes::from_static_str(CLUSTER_METADATA).into())
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        loop {
            let asked = self.now();
            let response = client.call(DESCRIBE_QUORUM_VERSION, &request).await?;
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            if let Some(quorum) = partition.filter(|of| of.error_code == 0 && of.leader_id.0 == node) {
                let voters = quorum.current_voters.iter();
                let voters = voters.map(|voter| (voter.replica_id.0, voter.replica_directory_id)).collect();
                self.see_report(QuorumReport { leader: node, epoch: quorum.leader_epoch, voters, asked });
            }
            sleep(DESCRIBE_INTERVAL).await;
        }
    }

    fn see_report(&self, report: QuorumReport) {
        let mut state = self.state.lock();
        if let Err(why) = state.controllers.see(report.leader, report.epoch, report.asked) {
            self.violated("one_controller_per_epoch", &why);
        }
        let known = state.report.as_ref();
        if known.is_some_and(|known| known.epoch > report.epoch) {
            return;
        }
        if known.is_none_or(|known| (known.epoch, &known.voters) != (report.epoch, &report.voters)) {
            let (QuorumReport { leader, epoch, .. }, voters) = (&report, report.voters.keys());
            self.model.note(format!("controller {leader} is active in epoch {epoch} with voters {voters:?}"));
        }
        state.report = Some(report);
    }

    fn violated(&self, checker: &str, why: &str) {
        if self.model.violation().is_none() {
            self.model.violated(format!("{checker}: {why}"));
        }
    }
}
