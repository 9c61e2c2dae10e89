//! An fsync fails, and the process restarts while the page cache keeps the pages that never reached the disk. What the node acknowledges
//! after the restart must survive a later power loss.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::time::timeout;

use super::episodes::Stage;
use super::files;
use crate::quorum::METADATA_LOG_DIR;
use crate::sim::disk::{Call, Fault};
use crate::sim::fault_plan::{Disruption, pick};
use crate::sim::model::topic_name;
use crate::sim::node::LOG_DIRS;
use crate::sim::runner::FAULT_PATIENCE;
use crate::sim::workload::probe::PROBED_TOPICS;
use crate::types::NodeId;

/// How long a replica in the ISR takes at most to sync what it has appended.
const SYNC_MS: u64 = 2000;

/// The content of segment files.
type Segments = BTreeMap<PathBuf, Vec<u8>>;

impl Stage<'_> {
    pub(super) async fn failed_sync(&mut self, path: &str, all_lose_power: bool) -> Result<(), String> {
        let is_metadata = path == METADATA_LOG_DIR;
        let victim = if is_metadata { self.pick_controller(&[]) } else { pick(&[1, 2, 3], &mut self.rng) };
        let impaired = self.cluster.monitor.impair(&[victim]);
        let after = if is_metadata { 0 } else { self.rng.below(4) };
        let fault = Fault { path_contains: path.to_owned(), call: Call::Sync, after, times: 1 };
        self.member(victim).machine.disk.inject(fault);
        if is_metadata {
            self.create_marker_topic(victim).await;
        }
        let is_graceful = self.rng.chance(2);
        let member = self.member_mut(victim);
        member.may_fail = true;
        // A node with other log directories keeps running.
        if let Ok(why) = timeout(FAULT_PATIENCE, member.machine.failed()).await {
            member.note(format!("fails after the fsync: {why}"));
        }
        if is_graceful {
            member.try_to_stop().await?;
        } else {
            member.kill().await;
        }
        member.machine.disk.heal();
        member.may_fail = false;
        drop(impaired);
        self.settle().await?;

        let mut synced = self.segments(victim);
        self.wait(SYNC_MS).await?;
        let current = self.segments(victim);
        synced.retain(|path, bytes| current.get(path).is_some_and(|now| now.starts_with(bytes)));
        let nodes: Vec<NodeId> =
            (1..=self.cluster.options.nodes).filter(|id| all_lose_power || *id == victim).collect();
        let down_ms = self.rng.below(1000);
        self.disrupt(&nodes, Disruption::PowerLoss, down_ms).await?;
        let survived = self.segments(victim);
        match synced
            .iter()
            .find(|(path, bytes)| !survived.get(*path).is_some_and(|now| now.starts_with(bytes)))
        {
            Some((path, _)) => Err(format!(
                "node {victim} acknowledged batches of {} after a failed fsync, and a power loss destroyed them",
                path.display()
            )),
            None => Ok(()),
        }
    }

    /// Reads the batches of a node's logs that are only appended to and that are synced all the time.
    fn segments(&self, node: NodeId) -> Segments {
        let image = self.cluster.monitor.newest();
        let is_steady = |topic: &str| {
            PROBED_TOPICS.iter().any(|number| topic == topic_name(*number))
                || (self.is_workload_topic(topic) && !self.is_reassigned(topic))
        };
        let mut dirs: Vec<PathBuf> = Vec::new();
        for topic in image.topics().iter().filter(|topic| is_steady(&topic.name)) {
            for (index, _) in topic.iter() {
                dirs.extend(LOG_DIRS.map(|dir| Path::new(dir).join(format!("{}-{index}", topic.name))));
            }
        }
        if self.cluster.options.is_controller(node) {
            dirs.push(self.metadata_log_dir());
        }
        let mut segments = Segments::new();
        for dir in dirs {
            let files = files::read_all(&self.member(node).machine.disk, &dir).unwrap_or_default();
            for batch in files::batches_of(&files) {
                segments.entry(dir.join(batch.file)).or_default().extend(batch.bytes);
            }
        }
        segments
    }
}
