//! Decides below which offset a pass may remove expired tombstones and transaction markers: the lowest one that every assigned replica has
//! compacted.
//!
//! A replica that has not got there may still hold the value that a tombstone deletes, or may not have fetched the tombstone yet. Each pass
//! asks all other replicas anew, so no result has to survive a restart, an election, a reassignment or a truncation. A replica without a
//! report holds up every removal.
//!
//! A log whose pass had to keep expired records is asked about periodically. That makes the other replicas compact, whatever their dirty
//! ratio, and starts another pass once they have.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::compaction_reports::{LOCK_ATTEMPTS, NoReport, QUERIES_MAX, Query, Report};
use crate::health::{Code, Conditions};
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, State};
use crate::storage::{Cleaning, Expiry, Log};
use crate::types::{NodeId, Offset, TopicPartition};

/// How long a pass waits for the reports.
const REPORT_WAIT: Duration = Duration::from_secs(5);
/// A replica that responds gets this long to compact before a finding names it.
const GRACE: Duration = Duration::from_secs(60);

/// What one replica knows about the removal of its tombstones and markers.
#[derive(Default)]
pub(in crate::replica) struct RemovalState {
    /// Below this offset the log may lack some, because this replica or one that it was copied from has removed them.
    pub(super) removed_below: Offset,
    /// The running pass may remove them below this offset.
    pub(super) removing_below: Offset,
    /// Another replica waits until this one is compacted up to this offset.
    pub(super) awaited: Offset,
    /// Those that the last pass had to keep can be removed now.
    pub(super) is_pass_due: bool,
}

impl RemovalState {
    pub(super) fn may_lack_below(&self) -> Offset {
        self.removed_below.max(self.removing_below)
    }
}

impl State {
    /// A log that was compacted before may have kept expired records for other replicas.
    pub(in crate::replica) fn on_compaction_enabled(&mut self) {
        self.upkeep.removal.is_pass_due |= self.log.get().is_some_and(Log::may_be_compacted);
    }
}

/// How far the replicas of a partition are compacted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Progress(Vec<(NodeId, Result<Offset, NoReport>)>);

impl Progress {
    /// `own` is the report of replica `me`. Another report counts only for the same assignment: a replica that knows a newer one may be
    /// serving a follower that is not among `others`.
    fn of(me: NodeId, own: Option<Report>, others: Vec<(NodeId, Result<Report, NoReport>)>) -> Progress {
        let epochs = |report: Report| (report.leader_epoch, report.partition_epoch);
        let offset = |report: Report| {
            report
                .compacted_to
                .filter(|_| own.map(epochs) == Some(epochs(report)))
                .ok_or(NoReport::Unavailable)
        };
        let all = [(me, own.ok_or(NoReport::Unavailable))].into_iter().chain(others);
        Progress(all.map(|(node, report)| (node, report.and_then(offset))).collect())
    }

    fn is_complete(&self) -> bool {
        self.0.iter().all(|(_, offset)| offset.is_ok())
    }

    fn limit(&self) -> Offset {
        self.0.iter().map(|(_, offset)| offset.unwrap_or(0)).min().unwrap_or(0)
    }
}

/// A log with expired tombstones or markers that wait for other replicas.
struct Held {
    partition: Weak<Partition>,
    /// The offset after the last of them.
    below: Offset,
    since: Instant,
    progress: Progress,
}

/// The logs of a broker in which removal is held up.
#[derive(Default)]
pub(super) struct HeldLogs(Mutex<BTreeMap<TopicPartition, Held>>);

impl HeldLogs {
    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Records the result of a complete pass.
    pub(super) fn note_pass(&self, partition: &Arc<Partition>, expiry: Expiry, progress: Progress) {
        let mut logs = self.0.lock();
        let before = logs.remove(&partition.name());
        if expiry.held_below > 0 {
            assert!(expiry.held_below > expiry.limit, "only records at or above the limit are held");
            let since = before.filter(|it| it.below > expiry.limit).map_or_else(Instant::now, |it| it.since);
            let held =
                Held { partition: Arc::downgrade(partition), below: expiry.held_below, since, progress };
            logs.insert(partition.name(), held);
        }
    }

    /// Names each replica that holds up a removal.
    pub(super) fn add_to(&self, conditions: &mut Conditions) {
        for (name, held) in self.0.lock().iter() {
            for (node, offset) in &held.progress.0 {
                let is_overdue = held.since.elapsed() >= GRACE;
                let why = match *offset {
                    Ok(offset) if offset < held.below && is_overdue => {
                        format!("has compacted up to offset {offset}, and has to reach {}", held.below)
                    }
                    Err(why) if why != NoReport::Unavailable || is_overdue => why.to_string(),
                    Ok(_) | Err(_) => continue,
                };
                conditions
                    .add(Code::TombstoneRemovalHeld, &format!("{name}: the replica on broker {node} {why}"));
            }
        }
    }
}

impl ReplicaManager {
    /// Sets the limit of a pass that has just begun.
    pub(super) async fn limit_removal(&self, partition: &Arc<Partition>, pass: &mut Cleaning) -> Progress {
        let ask = async || {
            let progress = self.ask_replicas(&[(Arc::clone(partition), 0)]).await.pop();
            progress.expect("there is a result for each partition")
        };
        let mut progress = ask().await;
        let (announced, mut attempts) = (progress.limit(), LOCK_ATTEMPTS);
        let removed_below = partition.with_lock_soon(&mut attempts, |state| {
            state.upkeep.removal.removing_below = announced;
            state.upkeep.removal.removed_below
        });
        let removed_below = removed_below.await;
        // A replica that is truncated after its report learns of the limit before it fetches again. One that was truncated before the
        // limit was announced shows that in the second round.
        if announced > 0 && progress.0.len() > 1 {
            progress = ask().await;
        }
        let limit = removed_below.map_or(0, |_| announced.min(progress.limit()));
        pass.limit_removal(limit, removed_below.unwrap_or(0));
        progress
    }

    /// Asks about the logs in which removal is held up, and makes a pass due where it no longer is.
    pub(super) async fn check_held_logs(&self) {
        let (mut held, mut ends) = (Vec::new(), Vec::new());
        self.cleaner.held.0.lock().retain(|name, it| {
            let current = self.partition(&name.topic, name.partition).ok();
            let partition = it.partition.upgrade().filter(|partition| {
                current.is_some_and(|current| Arc::ptr_eq(&current, partition))
                    && partition.settings.load().log.cleanup.compact
            });
            let Some(partition) = partition else { return false };
            // Extra passes on the other replicas achieve nothing while one of them does not report.
            held.push((partition, if it.progress.is_complete() { it.below } else { 0 }));
            ends.push(it.below);
            true
        });
        for (some, ends) in held.chunks(QUERIES_MAX).zip(ends.chunks(QUERIES_MAX)) {
            let mut attempts = LOCK_ATTEMPTS;
            for (((partition, _), below), progress) in
                some.iter().zip(ends).zip(self.ask_replicas(some).await)
            {
                let release = partition.with_lock_soon(&mut attempts, |state| {
                    // A truncation may have removed the records.
                    let is_gone = state.log.get().is_none_or(|log| log.log_end_offset() < *below);
                    state.upkeep.removal.is_pass_due |= progress.limit() >= *below;
                    is_gone || progress.limit() >= *below
                });
                let is_released = release.await == Some(true);
                let (name, mut logs) = (partition.name(), self.cleaner.held.0.lock());
                match logs.get_mut(&name).filter(|it| it.below == *below) {
                    Some(_) if is_released => drop(logs.remove(&name)),
                    Some(held) => held.progress = progress,
                    None => {}
                }
            }
        }
    }

    /// Collects the progress of each partition, with one request to each broker. The offsets are those of [`Query::awaited`].
    async fn ask_replicas(&self, partitions: &[(Arc<Partition>, Offset)]) -> Vec<Progress> {
        let (mut found, mut attempts) = (Vec::with_capacity(partitions.len()), LOCK_ATTEMPTS);
        let mut by_broker: BTreeMap<NodeId, (Vec<usize>, Vec<Query>)> = BTreeMap::new();
        for (i, (partition, awaited)) in partitions.iter().enumerate() {
            let own = partition.with_lock_soon(&mut attempts, |state| {
                Some((state.report_compaction(*awaited)?, Arc::clone(state.registration.as_ref()?)))
            });
            let own = own.await.flatten();
            let replicas = own.iter().flat_map(|(_, registration)| &registration.replicas);
            for &node in replicas.filter(|&&node| node != self.node_id) {
                let (places, queries) = by_broker.entry(node).or_default();
                places.push(i);
                queries
                    .push(Query { partition: (partition.topic_id(), partition.index()), awaited: *awaited });
            }
            found.push((own.map(|(report, _)| report), Vec::new()));
        }
        let requests = by_broker.iter().map(|(&node, (_, queries))| self.ask_broker(node, queries));
        let responses = join_all(requests.collect::<Vec<_>>()).await;
        for ((&node, (places, _)), reports) in by_broker.iter().zip(responses) {
            assert_eq!(places.len(), reports.len(), "no replica is left out");
            places.iter().zip(reports).for_each(|(&i, report)| found[i].1.push((node, report)));
        }
        found.into_iter().map(|(own, others)| Progress::of(self.node_id, own, others)).collect()
    }

    async fn ask_broker(&self, node: NodeId, queries: &[Query]) -> Vec<Result<Report, NoReport>> {
        let peers = &self.shared.upkeep.peers;
        let is_fenced = self.shared.brokers.load().get(node).is_none_or(|broker| broker.fenced);
        if is_fenced || peers.is_silent(node) {
            return vec![Err(NoReport::Unreachable); queries.len()];
        }
        peers.ask(node, queries, REPORT_WAIT).await
    }
}

#[cfg(test)]
#[path = "removal_test.rs"]
mod tests;
