//! Collects the leaders' progress while topics are draining, sealing or truncating.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{LocalTopic, MirrorCoordinator};
use crate::metadata::Partition;
use crate::schema::mirror::{MirrorQuery, PartitionStatus, StepDone, TopicState, TopicVersion};
use crate::types::{CollectBTree, NodeId, PartitionIndex, TopicId};

const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// A step can wait for days, as for an offline broker. The poll interval is its age divided by this.
const POLLS_PER_AGE: u32 = 100;

/// A topic whose state ends when all its leaders have done their part.
pub(super) struct PendingStep {
    pub(super) local: LocalTopic,
    /// When this coordinator first saw the state.
    pub(super) since: Instant,
    /// The result of each partition, or what the first unfinished one waits for.
    pub(super) done: Result<Vec<StepDone>, String>,
}

type LeaderReport = Result<BTreeMap<(TopicId, PartitionIndex), PartitionStatus>, String>;

fn is_step(state: TopicState) -> bool {
    matches!(state, TopicState::Draining | TopicState::Sealing | TopicState::Truncating)
}

impl MirrorCoordinator {
    /// Publishes the pending steps after each poll. A request to a dead broker stays in flight while the others are polled again.
    pub(super) async fn poll_leaders(self: Arc<Self>) {
        let mut images = self.context.images();
        let (mut calls, mut asked, mut reports) = (FuturesUnordered::new(), BTreeSet::new(), BTreeMap::new());
        let mut first_seen: BTreeMap<TopicVersion, Instant> = BTreeMap::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let (pending, now) = (self.topics(&image, is_step), Instant::now());
            first_seen = pending
                .iter()
                .map(|it| it.entry.version())
                .map(|it| (it, first_seen.get(&it).copied().unwrap_or(now)))
                .collect_btree();
            let age = first_seen.values().max().map_or(Duration::ZERO, |since| now - *since);
            let next_poll = now + (age / POLLS_PER_AGE).clamp(POLL_MIN, POLL_MAX);
            for (leader, names) in names_by_leader(&pending) {
                if asked.insert(leader) {
                    calls.push(self.ask_leader(leader, names));
                }
            }
            while let Ok(Some((leader, report))) = timeout_at(next_poll, calls.next()).await {
                asked.remove(&leader);
                reports.insert(leader, report);
            }
            let steps: Vec<_> = pending
                .into_iter()
                .map(|local| PendingStep {
                    since: first_seen[&local.entry.version()],
                    done: progress(&local, &reports),
                    local,
                })
                .collect();
            self.steps.send_replace(Arc::new(steps));
            // With many partitions a poll takes longer than the interval, and must leave CPU time for the leaders.
            sleep_until(next_poll.max(Instant::now() + now.elapsed().min(POLL_MAX))).await;
            if first_seen.is_empty() && calls.is_empty() {
                reports.clear();
                if images.changed().await.is_err() {
                    return;
                }
            }
        }
    }

    async fn ask_leader(&self, leader: NodeId, names: Vec<String>) -> (NodeId, LeaderReport) {
        let query = MirrorQuery { mirror: Some(self.mirror.clone()), topics: Some(names) };
        let report = self.context.report_of(leader, &query).await.map(|report| {
            let mut statuses = BTreeMap::new();
            for topic in report.topics {
                statuses.extend(topic.partitions.into_iter().map(|it| ((topic.topic.id, it.partition), it)));
            }
            statuses
        });
        (leader, report)
    }
}

fn names_by_leader(topics: &[LocalTopic]) -> BTreeMap<NodeId, Vec<String>> {
    let mut names: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for local in topics {
        let leaders: BTreeSet<NodeId> = local.topic.partitions.iter().map(|it| it.leader).collect_btree();
        for leader in leaders.range(0..) {
            names.entry(*leader).or_default().push(local.name().to_owned());
        }
    }
    names
}

fn progress(local: &LocalTopic, reports: &BTreeMap<NodeId, LeaderReport>) -> Result<Vec<StepDone>, String> {
    let results = local.topic.iter().map(|(index, partition)| {
        let result =
            partition_progress(local.entry.version(), index, partition, reports.get(&partition.leader));
        result.map_err(|why| format!("partition {index} {why}"))
    });
    results.collect()
}

/// Only the present leader counts: after an election, the log may end elsewhere.
fn partition_progress(
    topic: TopicVersion,
    index: PartitionIndex,
    partition: &Partition,
    report: Option<&LeaderReport>,
) -> Result<StepDone, String> {
    let leader = partition.leader;
    let status = match report {
        _ if leader < 0 => return Err("has no leader".to_owned()),
        Some(Err(why)) => return Err(format!("has no report from broker {leader}: {why}")),
        Some(Ok(statuses)) => {
            statuses.get(&(topic.id, index)).filter(|it| it.leader_epoch == partition.leader_epoch)
        }
        None => None,
    };
    let status = status.ok_or_else(|| format!("has no report from broker {leader}"))?;
    match (&status.done, &status.error, status.open_transactions.first(), status.source_end) {
        (Some(done), ..) if done.generation == topic.generation => Ok(done.clone()),
        (_, Some(error), ..) => Err(format!("is retrying: {error}")),
        (_, _, Some(open), _) => Err(format!("has an open transaction of producer {}", open.producer_id)),
        (.., Some(end)) if end > status.high_watermark => {
            Err(format!("is at offset {} of {end}", status.high_watermark))
        }
        _ => Err("waits for the writes to the source to end".to_owned()),
    }
}
