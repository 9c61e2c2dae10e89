//! A controller that does not run, and that can be made the only voter where the others have lost the metadata for good.
//!
//! Its log gets a set of voters that names nobody else, at its end and in a new epoch, as if a leader had written it. No majority has
//! agreed to that, so it is for an operator to say.
//!
//! What only the others had is lost, but brokers may have acted on it. So nothing that was given out there is given out again: the epochs
//! of the quorum and of the partitions, and the producer ids, go on far behind. By that a broker whose metadata reach further finds that
//! its log differs, and ends with its records; and replicas see where their logs differ from their leader's.
//!
//! All of it comes into place as one segment of the log, after the vote: a crash leaves the old voters or the only one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Publisher;
use super::applier::Applier;
use super::log::MetadataLog;
use super::log_store::is_before_leaders;
use super::observer::apply_stored;
use super::types::{self, Payload, RaftId, Vote, Voter, term_of};
use super::voter_state::{self, VoterState};
use super::{METADATA_LOG_DIR, QuorumError, batches, lost_state, propose, quorum_state};
use crate::env::Disk;
use crate::metadata::snapshot::partition_record;
use crate::metadata::supported::features;
use crate::metadata::{MetadataImage, Partition, pending_deletions};
use crate::schema::metadata::{MetadataRecord, ProducerIdsRecord};
use crate::types::{LeaderEpoch, Ms, NodeId, ProducerId};
use crate::wire::batch::BatchHeader;

/// More epochs than there were without this controller.
const EPOCHS_SKIPPED: LeaderEpoch = 1_000_000;
/// More producer ids than were given out without it.
const PRODUCER_IDS_SKIPPED: ProducerId = 1 << 40;
/// Records in one entry.
const RECORDS_AT_ONCE: usize = 1000;

/// A controller that does not run, with the metadata that it has.
pub struct StoppedController {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    me: NodeId,
    log: MetadataLog,
    image: MetadataImage,
}

impl StoppedController {
    /// Opens the log in `log_dir`, as a start does; `None` if there is nothing of any leader in it. Whoever calls this holds the lock of
    /// the directory. Blocks.
    pub fn open(
        disk: Arc<dyn Disk>,
        log_dir: &Path,
        me: NodeId,
    ) -> Result<Option<StoppedController>, QuorumError> {
        let dir = log_dir.join(METADATA_LOG_DIR);
        // One that is not there would be made.
        if !disk.exists(&dir) {
            return Ok(None);
        }
        let log = MetadataLog::open(Arc::clone(&disk), &dir, u64::MAX)?;
        if is_before_leaders(log.contents.last_log_id()) {
            return Ok(None);
        }
        let mut applier = Applier::new(Publisher::new(), features());
        apply_stored(&*disk, &dir, &log, &mut applier)?;
        applier.check_levels()?;
        let image = applier.image().clone();
        Ok(Some(StoppedController { disk, dir, me, log, image }))
    }

    /// Returns the size of the incomplete or corrupt end that the log had when it was opened.
    #[doc(hidden)]
    pub fn bad_tail_bytes(&self) -> u64 {
        self.log.bad_tail_bytes
    }

    /// Returns a message if the log lacks records that were synced. Blocks.
    #[doc(hidden)]
    pub fn missing_records(&self) -> Result<Option<String>, QuorumError> {
        let missing = lost_state::missing_records(&*self.disk, &self.dir, &self.log)?;
        Ok(missing.map(|what| format!("The metadata log {what}.")))
    }

    /// All that is in the log, committed or not.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// When the last entry was written; `None` if only a snapshot is left.
    pub fn last_written(&self) -> Result<Option<Ms>, QuorumError> {
        let end = self.log.contents.next_index();
        let last = self.log.entries(end.saturating_sub(1), end)?;
        let batch = last.first().and_then(|entry| entry.payload.batch.as_deref());
        Ok(batch.and_then(BatchHeader::new).map(|header| header.max_timestamp()))
    }

    /// Makes this controller the only voter, which is `voter`. Durable on return. Blocks.
    pub fn go_on_alone(self, voter: Voter, now: Ms) -> Result<(), QuorumError> {
        let StoppedController { disk, dir, me, log, image } = self;
        let voted = quorum_state::highest_epoch(&*disk, &dir)?.unwrap_or(0);
        let last = log.contents.last_log_id().map_or(0, |last| term_of(&last));
        let term = voted.max(last) + EPOCHS_SKIPPED as u64;
        let epoch = LeaderEpoch::try_from(term).map_err(|_| io::Error::other("no epoch is left"))?;

        let directory = voter.directory;
        let voters = BTreeMap::from([(me, voter)]);
        let mut payloads = vec![Payload::Blank, Payload::Membership(types::membership(voters.clone()))];
        let mut changes = pending_deletions::suspend(&image, EPOCHS_SKIPPED).map_err(io::Error::other)?;
        changes.extend(later(&image, me));
        for records in changes.chunks(RECORDS_AT_ONCE) {
            let encoded = propose::encode(records, image.features().metadata_version());
            payloads.push(Payload::Normal(encoded.map_err(io::Error::other)?));
        }
        let (mut end, mut bytes) = (log.contents.end_offset(), Vec::<u8>::new());
        for payload in &payloads {
            bytes.extend(batches::encode(payload, end, epoch, now, (me, &voters)));
            end += payload.offsets();
        }
        // Alone it does no harm: nobody else was ever asked for a vote in that epoch.
        quorum_state::write(&*disk, &dir, &Vote::new_committed(term, RaftId(me)), directory)?;
        log.forget_synced_tail()?;
        log.end_with(&bytes)?;
        // The operator has declared this log the one that counts, whatever it lacks.
        if disk.exists(&dir.join(voter_state::FILE_NAME)) {
            VoterState::default().write(&*disk, &dir)?;
        }
        Ok(())
    }
}

/// What has partitions and producer ids go on behind all that may have been given out.
fn later(image: &MetadataImage, me: NodeId) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in image.topics().iter() {
        for (index, partition) in topic.iter() {
            let later = Partition {
                leader_epoch: partition.leader_epoch.saturating_add(EPOCHS_SKIPPED),
                partition_epoch: partition.partition_epoch.saturating_add(EPOCHS_SKIPPED),
                ..Partition::clone(partition)
            };
            records.push(partition_record(topic.id.0, index, &later));
        }
    }
    let next_producer_id = image.producer_ids().next().saturating_add(PRODUCER_IDS_SKIPPED);
    records.push(ProducerIdsRecord { broker_id: me, broker_epoch: -1, next_producer_id }.into());
    records
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::topic_records;
    use crate::metadata::versions::METADATA_VERSION_MAX;
    use crate::quorum::types::{Entry, log_id};
    use crate::sim::disk::SimDisk;
    use crate::types::Rng;

    const LOG_DIR: &str = "/data";

    /// The disk of one of three voters.
    fn disk_of_one() -> SimDisk {
        let (disk, dir) = (SimDisk::new(), Path::new(LOG_DIR).join(METADATA_LOG_DIR));
        let mut log = MetadataLog::open(Arc::new(disk.clone()), &dir, 1 << 20).unwrap();
        let records = topic_records("orders", Uuid::from_u128(7), 2);
        let records = propose::encode(&records, METADATA_VERSION_MAX).unwrap();
        let voters = types::membership((1..=3).map(|id| (id, Voter::default())));
        let payloads = [Payload::Membership(voters), Payload::Normal(records)];
        let entry = |(at, payload): (u64, Payload)| Entry { log_id: log_id(at, at), payload: payload.into() };
        log.append((0..).zip(payloads).map(entry), 0, 1, &BTreeMap::new()).unwrap();
        drop(log);
        disk.settle();
        disk
    }

    fn open(disk: &SimDisk) -> StoppedController {
        StoppedController::open(Arc::new(disk.clone()), Path::new(LOG_DIR), 1).unwrap().unwrap()
    }

    /// Who votes, and the leader epoch of the last partition.
    fn state(disk: &SimDisk) -> (Vec<NodeId>, LeaderEpoch) {
        let stopped = open(disk);
        let entries = stopped.log.entries(0, u64::MAX).unwrap();
        let voters = entries.iter().rev().find_map(|entry| match &entry.payload.content {
            Payload::Membership(voters) => Some(voters.voter_ids().map(|id| id.0).collect::<Vec<NodeId>>()),
            _ => None,
        });
        let topic = stopped.image().topics().get("orders").unwrap();
        (voters.unwrap(), topic.partition(1).unwrap().leader_epoch)
    }

    #[test]
    fn a_power_loss_leaves_the_old_voters_or_the_only_one() {
        for seed in 0..10 {
            for call in 1.. {
                let disk = disk_of_one();
                let before = state(&disk);
                assert_eq!(before.0, [1, 2, 3]);
                let after = (vec![1], before.1 + EPOCHS_SKIPPED);
                let stopped = open(&disk);
                disk.lose_power_at(disk.calls() + call);
                let done = stopped.go_on_alone(Voter::default(), 5);
                let is_over = !disk.is_without_power();
                assert!(!is_over || done.is_ok());
                disk.crash(&mut Rng::new(seed));

                let found = state(&disk);
                assert!(found == after || (found == before && done.is_err()), "{found:?} at call {call}");
                if is_over {
                    assert!(call > 5, "{call}");
                    break;
                }
            }
        }
    }
}
