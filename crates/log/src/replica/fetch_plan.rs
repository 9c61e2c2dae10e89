//! The reads of one fetch: which partitions it reads, how they share the response's bytes, and which of them are deferred.
//!
//! A pass over the partitions never waits for a disk or an object store. It defers such reads, and the caller completes them with
//! [`FetchPlan::read_cold`] and [`FetchPlan::read_remote`].

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use super::fetch_session::{FetchKey, Wanted};
use super::partition::{Deferred, FollowerRead, Isolation, Partition, PartitionRead, Rack, Read};
use super::purgatory::FetchWaiter;
use super::state::SessionNews;
use super::tiering::PendingRead;
use super::upkeep::damage::Reader;
use crate::env::Tasks;
use crate::storage::WaitsFor;
use crate::types::{BrokerEpoch, ErrorCode, NodeId, Offset};

/// One partition that a fetch reads.
pub struct FetchTarget {
    pub key: FetchKey,
    pub wanted: Wanted,
    pub found: Result<Arc<Partition>, ErrorCode>,
    /// The partition's slot in the session, or its position in a full request.
    pub slot: usize,
    /// The last result, while the partition has reported no change since.
    idle: Option<IdleRead>,
}

impl FetchTarget {
    pub fn new(
        slot: usize,
        key: FetchKey,
        wanted: Wanted,
        found: Result<Arc<Partition>, ErrorCode>,
    ) -> FetchTarget {
        FetchTarget { key, wanted, found, slot, idle: None }
    }
}

/// The result of a quiet read, in the compact form that a waiting fetch keeps.
#[derive(Clone, Copy)]
struct IdleRead {
    high_watermark: Offset,
    last_stable_offset: Offset,
    log_start_offset: Offset,
    lists_aborted: bool,
}

impl IdleRead {
    fn of(read: &PartitionRead) -> Option<IdleRead> {
        (read.is_quiet && read.records.is_none()).then_some(IdleRead {
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
            lists_aborted: read.aborted.is_some(),
        })
    }

    fn to_read(self) -> PartitionRead {
        PartitionRead {
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset,
            log_start_offset: self.log_start_offset,
            aborted: self.lists_aborted.then(Vec::new),
            is_quiet: true,
            ..PartitionRead::failed(ErrorCode::None)
        }
    }
}

/// The partitions of one fetch. They are read once, and those that are not idle are read again whenever a waiting fetch is woken.
pub struct FetchPlan {
    pub targets: Vec<FetchTarget>,
    pub bytes_max: u32,
    pub isolation: Isolation,
    /// Set if a follower fetches: its id and the epoch of its registration.
    pub follower: Option<(NodeId, BrokerEpoch)>,
    /// Whether the consumer can read from followers (KIP-392).
    pub from_any_replica: bool,
    /// The consumer's rack, if consumers are sent to replicas in their racks.
    pub rack: Option<String>,
    /// The session of a follower that skips idle partitions.
    pub news: Option<Arc<SessionNews>>,
    /// Set if the targets are the due partitions of a session: its id, and its next epoch when this fetch began.
    pub session: Option<(i32, i32)>,
    /// Set if a consumer's fetch skips idle partitions: the metadata offset at which they were read.
    pub metadata_offset: Option<Offset>,
}

/// The connection that fetches.
#[derive(Clone, Copy)]
pub struct FetchClient<'a> {
    pub waiter: &'a Arc<FetchWaiter>,
    pub listener: &'a str,
    /// Whether the partitions wake the waiter when records arrive after this pass.
    pub waits: bool,
}

/// The result of one pass, in the order of the targets.
pub struct FetchReads {
    pub reads: Vec<PartitionRead>,
    pub bytes: i64,
    /// An error must be returned at once, or waiting would bring no more records.
    is_urgent: bool,
    /// Some reads were deferred because they need the disk.
    pub is_cold: bool,
    /// The reads that were deferred because they need remote storage, by target.
    remote: Vec<(usize, PendingRead)>,
}

/// How one partition is read.
#[derive(Clone, Copy)]
struct Attempt {
    /// What a follower reports about itself counts only in the first pass.
    is_first: bool,
    waits_for: WaitsFor,
    bytes_max: u32,
    /// The first partition with records returns a batch of any size, or the fetch could never get past it.
    whole_batch: bool,
}

impl FetchReads {
    pub fn satisfy(&self, min_bytes: i64) -> bool {
        self.is_urgent || (self.bytes >= min_bytes && !self.has_only_remote())
    }

    /// Whether the fetch has nothing to return until a remote read finishes.
    pub fn has_only_remote(&self) -> bool {
        !self.remote.is_empty() && self.bytes == 0 && !self.is_urgent
    }

    /// Until when the response should wait for remote reads that the cache may be about to serve.
    pub fn remote_deadline(&self) -> Option<Instant> {
        self.remote
            .iter()
            .map(|(_, read)| read.worth_waiting_until)
            .max()
            .filter(|until| *until > Instant::now())
    }
}

impl FetchPlan {
    /// Makes the next pass read the targets whose slots have changed.
    pub fn invalidate(&mut self, has_changed: impl Fn(usize) -> bool) {
        self.targets
            .iter_mut()
            .filter(|target| has_changed(target.slot))
            .for_each(|target| target.idle = None);
    }

    /// Returns a result for every target, without touching idle partitions. The first pass defers what is not in memory.
    pub fn read_all(&mut self, client: FetchClient<'_>, is_first: bool) -> FetchReads {
        let waits_for = if is_first { WaitsFor::Nothing } else { WaitsFor::Disk };
        let reads = Vec::with_capacity(self.targets.len());
        let mut result = FetchReads { reads, bytes: 0, is_urgent: false, is_cold: false, remote: Vec::new() };
        for index in 0..self.targets.len() {
            let target = &self.targets[index];
            if let Some(idle) = target.idle {
                result.is_urgent |= self.has_new_start(&target.wanted, idle.log_start_offset);
                result.reads.push(idle.to_read());
                continue;
            }
            let attempt = Attempt {
                is_first,
                waits_for,
                bytes_max: self.space(&result),
                whole_batch: result.bytes == 0,
            };
            let read = self.read(client, index, attempt, &mut result);
            self.targets[index].idle = IdleRead::of(&read);
            result.reads.push(read);
        }
        result
    }

    /// Completes the first pass. Only as many cold partitions as fill the response are read from the disk: a follower that is behind on
    /// thousands has space for ten.
    pub async fn read_cold(&self, client: FetchClient<'_>, tasks: &Tasks, reads: &mut FetchReads) {
        let cold = self.targets.iter().zip(&reads.reads).filter(|(_, read)| read.is_cold);
        let cold: Vec<_> = cold
            .filter_map(|(target, _)| Some((Arc::clone(target.found.as_ref().ok()?), target.wanted)))
            .collect();
        let (isolation, mut space) = (self.isolation, self.space(reads));
        let warm = move || {
            let mut warmed = 0usize;
            for (partition, wanted) in &cold {
                let bytes_max = (wanted.max_bytes.max(0) as u32).min(space);
                space -= partition.warm_up(wanted.fetch_offset, isolation, bytes_max).min(bytes_max);
                warmed += 1;
                if space == 0 {
                    break;
                }
            }
            warmed
        };
        // A node that has died meanwhile sends no response.
        let mut warmed = tasks.run_blocking(warm).await.unwrap_or(usize::MAX);
        let mut has_records = false;
        for index in 0..self.targets.len() {
            if reads.reads[index].is_cold {
                let is_warm = warmed > 0;
                warmed = warmed.saturating_sub(1);
                let bytes_max = if is_warm { self.space(reads) } else { 0 };
                let attempt = Attempt {
                    is_first: true,
                    waits_for: WaitsFor::Disk,
                    bytes_max,
                    whole_batch: is_warm && !has_records,
                };
                reads.reads[index] = self.read(client, index, attempt, reads);
            }
            // Records of later partitions do not count, because those may always have some.
            has_records |= reads.reads[index].records.is_some();
        }
    }

    /// Adds the remote reads that finish before [`FetchReads::remote_deadline`]. Without this, a consumer whose other partitions always
    /// have records could miss every prepared result.
    pub async fn read_remote(&self, client: FetchClient<'_>, reads: &mut FetchReads) {
        let Some(deadline) = reads.remote_deadline() else { return };
        for (index, pending) in std::mem::take(&mut reads.remote) {
            if timeout_at(deadline, pending.done.cancelled()).await.is_ok() {
                let attempt = Attempt {
                    is_first: false,
                    waits_for: WaitsFor::Disk,
                    bytes_max: self.space(reads),
                    whole_batch: reads.bytes == 0,
                };
                reads.reads[index] = self.read(client, index, attempt, reads);
            }
        }
    }

    /// A waiting follower learns of a new log start offset at once.
    fn has_new_start(&self, wanted: &Wanted, log_start_offset: Offset) -> bool {
        self.follower.is_some() && log_start_offset > wanted.log_start_offset
    }

    /// How many more bytes of records the response may have.
    fn space(&self, reads: &FetchReads) -> u32 {
        self.bytes_max.saturating_sub(u32::try_from(reads.bytes).unwrap_or(u32::MAX))
    }

    /// Reads one partition and adds it to the totals of `reads`.
    fn read(
        &self,
        client: FetchClient<'_>,
        index: usize,
        attempt: Attempt,
        reads: &mut FetchReads,
    ) -> PartitionRead {
        let FetchTarget { wanted, found, slot, .. } = &self.targets[index];
        let partition = match found {
            Ok(partition) => partition,
            Err(error) => {
                reads.is_urgent = true;
                return PartitionRead::failed(*error);
            }
        };
        let is_throttled = self.follower.is_some_and(|(node, _)| partition.holds_back(node));
        let request = Read {
            offset: wanted.fetch_offset,
            bytes_max: if is_throttled { 0 } else { (wanted.max_bytes.max(0) as u32).min(attempt.bytes_max) },
            whole_batch: attempt.whole_batch && !is_throttled,
            isolation: self.isolation,
            current_leader_epoch: wanted.current_leader_epoch,
            last_fetched_epoch: wanted.last_fetched_epoch,
            waiter: client.waits.then_some(client.waiter),
            from_any_replica: self.from_any_replica,
            rack: self.rack.as_deref().map(|name| Rack { name, listener: client.listener }),
            waits_for: attempt.waits_for,
            news: self.news.as_ref(),
            reader: attempt.is_first.then(|| match self.follower {
                Some((node, _)) => Reader::follower(node),
                None => client.waiter.reader(),
            }),
            follower: self.follower.map(|(node, broker_epoch)| FollowerRead {
                node,
                broker_epoch,
                log_start: wanted.log_start_offset,
                synced: wanted.synced_end_offset,
                is_first: attempt.is_first,
            }),
        };
        let is_watching = self.metadata_offset.is_some() && (client.waits || self.session.is_some());
        let (read, deferred) =
            partition.read_or_defer(&request, is_watching.then_some((client.waiter, *slot)));
        match deferred {
            Some(Deferred::Cold) => reads.is_cold = true,
            Some(Deferred::Remote(pending)) => reads.remote.push((index, pending)),
            None => {}
        }
        if self.follower.is_some() {
            partition.sent_to_follower(read.records_len());
        }
        reads.bytes += i64::from(read.records_len());
        let has_new_start = !attempt.is_first && self.has_new_start(wanted, read.log_start_offset);
        reads.is_urgent |= read.is_urgent() || read.goes_on || has_new_start;
        read
    }
}
