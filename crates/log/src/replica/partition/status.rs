//! The state of a partition for metrics.

use std::sync::atomic::Ordering;

use super::{Isolation, Partition, Role};
use crate::env::disk::read_exact_at;
use crate::replica::stats::TopicTraffic;
use crate::storage::{Log, WaitsFor};
use crate::types::{Ms, Offset};
use crate::wire::batch::{BatchHeader, HEADER_BYTES};

/// The most transaction markers that are skipped in search of a record.
const MARKERS_MAX: usize = 16;

/// A replica at one moment.
#[derive(Clone, Copy)]
pub struct ReplicaStatus {
    pub log_start_offset: Offset,
    pub log_end_offset: Offset,
    pub high_watermark: Offset,
    /// `None` for a log that is not open, until [`Partition::measure_unopened_log`] has run.
    pub bytes: Option<u64>,
    pub is_leader: bool,
    /// The size of the ISR on the leader, and 0 on a follower.
    pub isr_size: u16,
    /// The number of replicas, without those that a reassignment is adding.
    pub replication_factor: u16,
    /// `min.insync.replicas`, capped at the replication factor.
    pub min_isr: u16,
    /// How far a follower is behind the leader's high watermark.
    pub follower_lag: u32,
    /// How far the last stable offset is behind the high watermark. `None` for a log that is not open.
    pub stable_lag: Option<Offset>,
    /// On the leader, when the producer of the first open transaction last wrote.
    pub open_txn_write_time: Option<Ms>,
    /// The number of producer ids in memory.
    pub producer_ids: usize,
}

impl Partition {
    #[doc(hidden)]
    pub fn traffic(&self) -> &TopicTraffic {
        &self.traffic
    }

    /// Returns `None` if the replica is gone or its lock is stuck. Does not read the disk.
    #[doc(hidden)]
    pub fn status(&self) -> Option<ReplicaStatus> {
        let state = self.lock_unless_stalled()?;
        let log = state.log.get()?;
        let small = |count: usize| u16::try_from(count).unwrap_or(u16::MAX);
        let replicas =
            state.registration.as_ref().map_or(0, |it| it.replicas.len().saturating_sub(it.adding.len()));
        let isr_size = if let Role::Leader(leader) = &state.role { Some(leader.isr().len()) } else { None };
        let unopened_bytes = || u64::try_from(self.unopened_bytes.load(Ordering::Relaxed)).ok();
        Some(ReplicaStatus {
            log_start_offset: log.log_start_offset(),
            log_end_offset: log.log_end_offset(),
            high_watermark: state.commit.high_watermark(),
            bytes: log.size_if_known().or_else(unopened_bytes),
            is_leader: isr_size.is_some(),
            isr_size: small(isr_size.unwrap_or(0)),
            replication_factor: small(replicas),
            min_isr: small(self.settings.load().min_insync_replicas.min(replicas)),
            follower_lag: if isr_size.is_some() { 0 } else { state.follower.lag() },
            stable_lag: log.stable_lag_if_known(state.commit.high_watermark()),
            open_txn_write_time: isr_size.and_then(|_| log.first_open_txn_write_time()),
            producer_ids: log.producer_id_count(),
        })
    }

    /// Adds up the segment files of a log without opening it, which would cost memory and file descriptors. Blocks.
    #[doc(hidden)]
    pub fn measure_unopened_log(&self) {
        let dir = self.log_dir.load();
        let (disk, path) = (dir.disk(), dir.path_of(&self.name()));
        let segments =
            disk.list(&path).unwrap_or_default().into_iter().filter(|file| file.name.ends_with(".log"));
        let bytes: u64 =
            segments.filter_map(|file| disk.metadata(&path.join(file.name)).ok()).map(|it| it.len).sum();
        self.unopened_bytes.store(i64::try_from(bytes).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// The timestamp of the first batch of records at or after `offset`. `None` if only transaction markers follow, or if the batch
    /// cannot be read. Blocks.
    #[doc(hidden)]
    pub fn first_timestamp_from(&self, mut offset: Offset) -> Option<Ms> {
        let is_remote = |log: &mut Log| log.is_remote(offset.max(log.log_start_offset())).unwrap_or(false);
        if self.remote.get().is_some() && self.lock_for_request().ok()?.log_if_any().is_some_and(is_remote) {
            // A scrape must not download records. The segment's newest timestamp understates the lag by at most one segment.
            return self.remote_timestamp(offset);
        }
        for _ in 0..MARKERS_MAX {
            self.warm(offset, Isolation::ReadUncommitted);
            let slice = {
                let mut state = self.lock_for_request().ok()?;
                let upto = state.commit.high_watermark();
                let log = state.log_if_any()?;
                let from = Some(offset.max(log.log_start_offset())).filter(|from| *from < upto)?;
                log.read_with(from, 1, upto, true, WaitsFor::Disk).ok()?.slice?
            };
            let mut bytes = [0; HEADER_BYTES];
            read_exact_at(&*slice.file, slice.position, &mut bytes).ok()?;
            let header = BatchHeader::of(&bytes);
            if !header.is_control() {
                let has_no_first = header.is_log_append_time() || header.has_delete_horizon();
                let timestamp = if has_no_first { header.max_timestamp() } else { header.base_timestamp() };
                return Some(timestamp).filter(|timestamp| *timestamp >= 0);
            }
            offset = header.next_offset();
        }
        None
    }
}
