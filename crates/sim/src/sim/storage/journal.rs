//! The storage workload's use of the journal: commits and checkpoints in any order with everything else, and planted bugs.

use std::path::Path;
use std::sync::Arc;

use super::{Stop, World};
use crate::env::Disk;
use crate::sim::disk::SimDisk;
use crate::sim::sabotage::{BrokenDisk, Sabotage};
use crate::storage::{JournalConfig, WriteMode};
use crate::types::{Rng, Threshold, TopicPartition};

/// A bug that a journal could have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(test), expect(dead_code, reason = "only unit tests plant these"))]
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
        let tail_bytes = [4096, 16_384, 1 << 20][rng.below(3) as usize];
        JournalPlan {
            config: JournalConfig { bytes, append_bytes_max, tail_bytes, checkpoint_after_ms: 2500 },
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

/// Gives three of four seeds a disk with direct I/O, and tails that a few small batches fill.
pub(in crate::sim) fn tail_thresholds(seed: u64) -> Vec<(Threshold, u16)> {
    let mut rng = Rng::new(seed ^ 0x7461_696c_7369_7a65);
    if rng.chance(4) {
        return Vec::new();
    }
    let choices = [
        (Threshold::DirectBlockBytes, [512, 512]),
        (Threshold::TailChunkBytes, [512, 1024]),
        // 2000 mixes small appends with those that begin a tail. Tests pin earlier seeds for their schedules.
        (Threshold::DirectWriteBytes, [if seed < 900_000 { 0 } else { 2000 }, 100]),
        (Threshold::AppendsBeforeTail, [0, 1]),
    ];
    choices.map(|(threshold, values)| (threshold, values[rng.below(2) as usize])).into()
}

impl World {
    pub(super) fn journal_step(&mut self, tp: &TopicPartition) -> Result<(), Stop> {
        self.parts(tp)?.0.set_write_mode(WriteMode::Deferred);
        match self.rng.below(16) {
            0..=1 => self.journal_or_sync(tp),
            2..=7 => {
                self.append(tp)?;
                self.journal_or_sync(tp)?;
                self.commit()?;
                if self.rng.chance(4) {
                    self.begin_checkpoints()?;
                    self.parts(tp)?.0.log_dir().end_journal_checkpoint()?;
                }
                Ok(())
            }
            8 => self.append_during_sync(tp),
            9 => self.begin_checkpoints(),
            10..=12 => {
                self.append(tp)?;
                self.journal_or_sync(tp)?;
                // The next commit writes its own frame before this one.
                Ok(self.parts(tp)?.0.log_dir().begin_journal_commit()?)
            }
            13 => self.append_with_leader_ack(tp),
            _ => Ok(self.manager()?.dirs().iter().try_for_each(|dir| dir.end_journal_checkpoint())?),
        }
    }

    fn append_with_leader_ack(&mut self, tp: &TopicPartition) -> Result<(), Stop> {
        self.parts(tp)?.0.set_write_mode(WriteMode::Immediate);
        // The journal takes the first few, and writes those to the segment in any case.
        (0..=self.rng.below(6)).try_for_each(|_| self.append(tp))?;
        let (log, model) = self.parts(tp)?;
        model.written = model.end;
        log.set_write_mode(WriteMode::Deferred);
        Ok(())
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
