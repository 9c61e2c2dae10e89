//! The storage workload's use of the journal: commits and checkpoints in any order with everything else, and planted bugs.
#![cfg_attr(not(test), expect(dead_code, reason = "only tests give the workload a journal"))]

use std::path::Path;
use std::sync::Arc;

use super::{Stop, World};
use crate::env::Disk;
use crate::sim::disk::SimDisk;
use crate::sim::sabotage::{BrokenDisk, Sabotage};
use crate::storage::JournalConfig;
use crate::types::{Rng, TopicPartition};

/// A bug that a journal could have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum JournalBug {
    /// A commit is reported without a sync.
    CommitsWithoutSync,
    /// A checkpoint frees the journal although the segments are not synced.
    RetiresUnsyncedSegments,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JournalPlan {
    pub(super) config: JournalConfig,
    pub(super) bug: Option<JournalBug>,
}

impl JournalPlan {
    /// The smallest journals fill up after a few commits, and the smallest limit rejects most batches.
    pub(super) fn from_seed(seed: u64) -> JournalPlan {
        let mut rng = Rng::new(seed ^ 0x6a6f_7572_6e61_6c21);
        let bytes = [8000, 20_000, 200_000][rng.below(3) as usize];
        let append_bytes_max = [150, 400, 5000][rng.below(3) as usize];
        JournalPlan {
            config: JournalConfig { bytes, append_bytes_max, checkpoint_after_ms: 2500 },
            bug: None,
        }
    }

    pub(super) fn disk(self, disk: &SimDisk) -> Arc<dyn Disk> {
        let breaks: fn(&Path) -> bool = match self.bug {
            None => return Arc::new(disk.clone()),
            Some(JournalBug::CommitsWithoutSync) => |path| path.to_string_lossy().contains("/journal."),
            Some(JournalBug::RetiresUnsyncedSegments) => BrokenDisk::is_segment,
        };
        Arc::new(BrokenDisk { disk: disk.clone(), sabotage: Sabotage::SyncsNothing, breaks })
    }
}

impl World {
    pub(super) fn journal_step(&mut self, tp: &TopicPartition) -> Result<(), Stop> {
        match self.rng.below(12) {
            0..=1 => self.journal_or_sync(tp),
            2..=7 => {
                self.append(tp)?;
                self.journal_or_sync(tp)?;
                self.commit()
            }
            8 => self.append_during_sync(tp),
            9 => self.begin_checkpoints(),
            _ => Ok(self.manager()?.dirs().iter().try_for_each(|dir| dir.end_journal_checkpoint())?),
        }
    }

    fn journal_or_sync(&mut self, tp: &TopicPartition) -> Result<(), Stop> {
        if self.parts(tp)?.0.journal_tail() { Ok(()) } else { self.sync(tp) }
    }

    fn commit(&mut self) -> Result<(), Stop> {
        self.manager()?.dirs().iter().try_for_each(|dir| dir.commit_journal().map(drop))?;
        for (tp, log) in &mut self.logs {
            log.journal_committed()?;
            if let Some(model) = self.models.get_mut(tp) {
                model.synced = log.synced_end_offset();
            }
        }
        Ok(())
    }

    fn append_during_sync(&mut self, tp: &TopicPartition) -> Result<(), Stop> {
        let Some(job) = self.parts(tp)?.0.sync_job() else { return Ok(()) };
        let done = job.run();
        self.append(tp)?;
        self.parts(tp)?.0.synced(done)?;
        self.journal_or_sync(tp)?;
        self.commit()
    }

    /// Leaves some logs for the end of the checkpoint to sync.
    fn begin_checkpoints(&mut self) -> Result<(), Stop> {
        for dir in self.manager()?.dirs().to_vec() {
            for tp in dir.begin_journal_checkpoint()? {
                if self.logs.contains_key(&tp) && self.rng.chance(2) {
                    self.sync(&tp)?;
                }
            }
        }
        Ok(())
    }
}
