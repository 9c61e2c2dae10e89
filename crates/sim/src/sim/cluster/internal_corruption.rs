//! A bit flips in one replica of an internal topic, and that replica is elected leader. The coordinator must stay available, and the
//! replica must be repaired from the intact ones.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, timeout};

use super::TAKE_OVER;
use super::episodes::{RECOVERY, Stage};
use super::files::{self, Files};
use crate::env::Disk as _;
use crate::env::disk::read_file;
use crate::schema::api::TopicName;
use crate::sim::client::Client;
use crate::sim::fault_plan::{Disruption, pick};
use crate::sim::leaders;
use crate::sim::node::{LOG_DIRS, PORT, host_name};
use crate::types::{NodeId, PartitionIndex};

/// How long clients may take to write the first records to the topic.
const FIRST_RECORDS: Duration = Duration::from_secs(20);
/// How long a new leader gets to load the partition and notice the corruption.
const LOAD_MS: u64 = 2000;

/// A corrupted segment.
struct Corruption {
    path: PathBuf,
    /// The content of the file up to the end of the corrupted batch.
    prefix: Vec<u8>,
}

impl Stage<'_> {
    pub(super) async fn internal_corruption(
        &mut self,
        topic: &'static str,
        down: Option<Disruption>,
    ) -> Result<(), String> {
        let Ok(written) = self.until(FIRST_RECORDS, || self.written_partitions(topic)).await else {
            self.note(format!("{topic} has no records to corrupt"));
            return self.cluster.violation();
        };
        // The topic may have been created only just now.
        self.settle().await?;
        let index = pick(&written, &mut self.rng);
        let replicas = self.replicas(topic, index);
        let victim = pick(&replicas, &mut self.rng);
        if let Some(how) = down {
            let ms = self.rng.below(1500);
            self.disrupt(&[victim], how, ms).await?;
        }
        let Some(corruption) = self.corrupt(topic, index, victim) else {
            self.note(format!("{topic}-{index} has no batch that all replicas share"));
            return Ok(());
        };
        self.cluster.start_all().await?;

        let (disk, deadline) = (self.member(victim).machine.disk.clone(), Instant::now() + RECOVERY);
        let mut has_followed = false;
        // A running node may serve the intact batch from its tail, and finds the corruption only when it reads the file.
        let may_be_in_tail = down.is_none() && disk.supports_direct(&corruption.path);
        let mut restart_at = may_be_in_tail.then(|| Instant::now() + RECOVERY / 4);
        while read_file(&disk, &corruption.path, u64::MAX)
            .is_ok_and(|now| now.starts_with(&corruption.prefix))
        {
            if Instant::now() > deadline {
                return Err(format!("after {RECOVERY:?}, node {victim} has not repaired {topic}-{index}"));
            }
            if restart_at.take_if(|at| Instant::now() > *at).is_some() {
                self.disrupt(&[victim], Disruption::Stop, 0).await?;
                self.cluster.start_all().await?;
            }
            let leads = self.cluster.monitor.leader_of(&(topic.to_owned(), index)) == Some(victim);
            // A victim that led before the bit flipped must step down once. After that, moving the leadership away would hide an outage.
            if !leads || !has_followed {
                self.elect(topic, index, |node| (node == victim) != leads).await;
            }
            has_followed |= !leads;
            self.wait(LOAD_MS).await?;
        }
        self.member(victim).note(format!("{topic}-{index} is repaired"));
        Ok(())
    }

    fn replicas(&self, topic: &str, index: PartitionIndex) -> Vec<NodeId> {
        let image = self.cluster.monitor.newest();
        image.topics().partition(topic, index).map_or_else(Vec::new, |partition| partition.replicas.to_vec())
    }

    /// Returns the directory and the files of a replica.
    fn replica(&self, topic: &str, index: PartitionIndex, node: NodeId) -> Option<(PathBuf, Files)> {
        let disk = &self.member(node).machine.disk;
        let dirs = LOG_DIRS.map(|dir| Path::new(dir).join(format!("{topic}-{index}")));
        let dir = dirs.into_iter().find(|dir| disk.exists(dir))?;
        let files = files::read_all(disk, &dir).ok()?;
        Some((dir, files))
    }

    /// Returns the partitions of a topic that have records on all replicas. Fails if there are none.
    fn written_partitions(&self, topic: &str) -> Result<Vec<PartitionIndex>, String> {
        let image = self.cluster.monitor.newest();
        let has_records = |index, node| {
            self.replica(topic, index, node).is_some_and(|(_, files)| !files::batches_of(&files).is_empty())
        };
        let partitions = image.topics().get(topic).into_iter().flat_map(|topic| topic.iter());
        let written =
            partitions.filter(|(index, of)| of.replicas.iter().all(|node| has_records(*index, *node)));
        let written: Vec<PartitionIndex> = written.map(|(index, _)| index).collect();
        if written.is_empty() { Err(format!("{topic} has no records")) } else { Ok(written) }
    }

    /// Flips a bit in a batch of the victim that all other replicas have too.
    fn corrupt(&mut self, topic: &str, index: PartitionIndex, victim: NodeId) -> Option<Corruption> {
        let (dir, own) = self.replica(topic, index, victim)?;
        let mut shared = files::batches_of(&own);
        for other in self.replicas(topic, index).into_iter().filter(|node| *node != victim) {
            let (_, files) = self.replica(topic, index, other)?;
            let theirs = files::batches_of(&files);
            shared.retain(|batch| theirs.iter().any(|their| their.bytes == batch.bytes));
        }
        let batch = shared.get(self.rng.below(shared.len().max(1) as u64) as usize)?;
        let (disk, path) = (self.member(victim).machine.disk.clone(), dir.join(batch.file));
        batch.corrupt(&disk, &dir, &mut self.rng).then_some(())?;
        self.member(victim).note(format!("{topic}-{index} is corrupted at offset {}", batch.offset));
        let mut prefix = read_file(&disk, &path, u64::MAX).ok()?;
        prefix.truncate(batch.position + batch.bytes.len());
        Some(Corruption { path, prefix })
    }

    /// Requests that a replica which `is_wanted` leads the partition.
    async fn elect(&self, topic: &'static str, index: PartitionIndex, is_wanted: impl Fn(NodeId) -> bool) {
        let mut replicas = self.replicas(topic, index);
        replicas.sort_by_key(|node| !is_wanted(*node));
        let wanted = [(TopicName(StrBytes::from_static_str(topic)), index, replicas)];
        let host = host_name(1);
        let elect = async {
            leaders::ask(&mut Client::connect_to(&self.cluster.admin, &host, PORT).await?, &wanted).await
        };
        // A request that fails is repeated in the next round.
        let _ = timeout(TAKE_OVER, elect).await;
    }
}
