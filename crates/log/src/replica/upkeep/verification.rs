//! Verifies batches before they are served, on blocking threads and without holding the partition's lock.
//!
//! The log knows which bytes this process has verified ([`crate::storage::Log::read_verified`]). A read of other bytes gets them in one
//! of three ways:
//!
//! * The first pass of a Fetch reports the partition as cold, and [`Partition::warm_up`] verifies the bytes before the second pass.
//! * Other reads on socket threads return the verified prefix. The verifier lanes do the rest and wake the waiting fetches.
//! * Coordinators and other callers on blocking threads verify the bytes themselves.
//!
//! Verified bytes can become corrupt later. A reader that asks for the same offset twice has them verified again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Isolation, Partition, State};
use crate::storage::dir::LogDir;
use crate::storage::{Log, LogRead, StorageError, VerifyJob, WaitsFor};
use crate::types::Offset;

/// Reads of one partition that can wait for the lanes. Further reads are woken with them and ask again.
const WAITING_READS_MAX: usize = 8;
/// Jobs for one read. It needs several where verified and unverified ranges alternate.
const JOBS_PER_READ_MAX: usize = 4;
/// What a lane verifies at least, so that the next reads of a consumer do not wait.
const READ_AHEAD_BYTES: u32 = 4 << 20;
/// So many bytes at the end of each replicated log are verified after a start, whether or not anything reads them.
pub(in crate::replica) const TAIL_BYTES: u32 = 64 << 20;
/// The size of one step of that.
const TAIL_STEP_BYTES: u32 = 1 << 20;
/// The pause after a whole step, which limits the rate to about 32 MiB/s.
const TAIL_STEP_PAUSE: Duration = Duration::from_millis(30);
/// How long after the start it begins.
const TAIL_DELAY: Duration = Duration::from_secs(1);

impl Partition {
    /// [`Partition::warm`], and verifies the next `bytes`. Blocks.
    pub(crate) fn warm_up(&self, offset: Offset, isolation: Isolation, bytes: u32) -> u32 {
        let available = self.warm(offset, isolation);
        self.verify(offset, bytes, 0, false);
        available
    }

    /// Verifies what a read of `bytes` from `from` returns, and at least `ahead` bytes if it has to read at all. With `distrust` it
    /// includes bytes that were verified before. Blocks. The read itself reports any error.
    pub(in crate::replica) fn verify(&self, from: Offset, bytes: u32, ahead: u32, distrust: bool) {
        for round in 0..JOBS_PER_READ_MAX {
            let job = |log: &mut Log| {
                let (from, upto) = (from.max(log.local_start_offset().ok()?), log.log_end_offset());
                let waits_for = WaitsFor::Disk;
                let read = LogRead { from, max_bytes: bytes, upto, min_one_message: true, waits_for };
                log.verifier().verify_job(read, ahead, distrust && round == 0).ok().flatten()
            };
            if self.run_verify_job(job).is_none() {
                return;
            }
        }
    }

    /// Starts the repair if the segment that `fault` names is corrupt. Blocks.
    pub(in crate::replica) fn verify_after(self: &Arc<Self>, fault: &StorageError) {
        self.run_verify_job(|log| log.verifier().verify_job_for(fault).ok().flatten());
        self.start_repair_if_corrupt(&mut self.lock());
    }

    /// Runs a job without the lock. Returns its size, or `None` if there was none or the disk failed. Blocks.
    fn run_verify_job(&self, job: impl FnOnce(&mut Log) -> Option<VerifyJob>) -> Option<u32> {
        let job = self.lock().log_if_any().and_then(job)?;
        let bytes = job.bytes();
        let done = job.run();
        // The log has logged a failure of the disk.
        self.lock().log_if_any()?.verifier().apply_verification(done).ok()?;
        Some(bytes)
    }

    /// Queues the verification of a read that cannot wait for it. Waiting fetches are woken when it is done.
    pub(in crate::replica) fn request_verification(
        self: &Arc<Self>,
        state: &mut State,
        from: Offset,
        bytes: u32,
    ) {
        let waiting = &mut state.damage.to_verify;
        if waiting.is_empty() {
            self.dir_work().verifier.request(Arc::clone(self));
        }
        if waiting.len() < WAITING_READS_MAX && !waiting.contains(&(from, bytes)) {
            waiting.push((from, bytes));
        }
    }

    /// The work of a verifier lane. Blocks.
    pub(in crate::replica) fn verify_requested(self: &Arc<Self>) {
        let waiting = std::mem::take(&mut self.lock().damage.to_verify);
        for (from, bytes) in waiting {
            self.verify(from, bytes, READ_AHEAD_BYTES, false);
        }
        let mut state = self.lock();
        self.start_repair_if_corrupt(&mut state);
        state.wake_fetches();
    }

    /// Verifies one step of the log's tail. Returns its size, or `None` if nothing is left to do. Blocks.
    fn verify_tail_step(self: &Arc<Self>) -> Option<u32> {
        let bytes = self.run_verify_job(|log| {
            log.verifier().verify_job_in_tail(TAIL_BYTES, TAIL_STEP_BYTES).ok().flatten()
        });
        let mut state = self.lock();
        self.start_repair_if_corrupt(&mut state);
        bytes.filter(|_| !state.damage.is_known())
    }

    /// True if the log has records and another replica could repair it.
    fn has_tail_to_verify(&self) -> bool {
        let mut state = self.lock();
        state.registration.as_ref().is_some_and(|known| known.replicas.len() > 1)
            && state.log_if_any().is_some_and(|log| log.log_end_offset() > log.log_start_offset())
    }
}

impl ReplicaManager {
    /// Verifies the newest records of every replicated log in `dir` once, so that a corrupt follower is repaired before it has to lead.
    pub(super) async fn verify_tails(&self, dir: &Arc<LogDir>) {
        while !self.is_caught_up.load(Ordering::Acquire) {
            sleep(TAIL_DELAY).await;
        }
        // Partitions that are created later hold nothing that this process has not verified.
        let (topics, dir) = (self.topics(), Arc::clone(dir));
        let list = move || -> Vec<_> {
            let all = topics.iter().flat_map(|topic| topic.iter());
            let here = all.filter(|it| Arc::ptr_eq(&it.log_dir.load(), &dir));
            here.filter(|it| it.has_tail_to_verify()).map(Arc::downgrade).collect()
        };
        let partitions = self.env.tasks.run_blocking(list).await;
        sleep(TAIL_DELAY).await;
        for partition in partitions.into_iter().flatten() {
            loop {
                let partition = partition.clone();
                let step = self.env.tasks.run_blocking(move || partition.upgrade()?.verify_tail_step());
                let Some(bytes) = step.await.flatten() else { break };
                sleep(TAIL_STEP_PAUSE * bytes / TAIL_STEP_BYTES).await;
            }
        }
    }
}

#[cfg(test)]
#[path = "verification_test.rs"]
mod tests;
