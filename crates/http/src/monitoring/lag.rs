//! Computes the lag of the groups that this broker coordinates.
//!
//! Each round reads the committed offsets and then asks the partition leaders for their high watermarks. A partition whose leader does not
//! respond keeps its last known high watermark, so a lag alert does not clear because a broker is down.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::Broker;
use crate::api::data::{LeaderOffsets, ask_leader_for_lag};
use crate::api::share::{DeadLetterTopic, QueuePartition, count_dead_letters, measure_queues};
use crate::api::stats::RequestStats;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::group::summary::{GroupSummary, summarize};
use crate::metadata::{MetadataImage, Topic};
use crate::schema::messages::describe_lag::{DescribeLagRequest, LagQuery};
use crate::telemetry::text::{counted, shortened};
use crate::types::{CollectBTree, Ms, NodeId, Offset, PartitionIndex, TopicId, TopicName};

/// Timestamps are read from the disk, so they are only looked up this long after a scrape or the console has read the lag.
const SCRAPED_LATELY: Duration = Duration::from_secs(600);
/// The most groups without series that the log and the health check name.
const NAMED_GROUPS_MAX: usize = 5;
const NAME_BYTES_MAX: usize = 200;

/// The groups of this broker after the last round.
#[derive(Default)]
pub(super) struct GroupsReport {
    /// The number of groups by protocol and state.
    pub(super) counts: BTreeMap<(&'static str, &'static str), usize>,
    pub(super) groups: Vec<GroupLag>,
    /// The partitions of the share groups that have series.
    pub(super) queues: Vec<QueuePartition>,
    pub(super) dead_letters: Vec<DeadLetterTopic>,
    /// The wall clock at the end of the round.
    pub(super) measured_at: Ms,
    pub(super) omitted_offsets: usize,
    /// The groups without series and their numbers of members, the most active first.
    omitted_groups: Vec<(GroupId, usize)>,
}

pub(super) struct GroupLag {
    pub(super) id: GroupId,
    pub(super) members: usize,
    pub(super) topics: Vec<(TopicName, Vec<PartitionLag>)>,
}

pub(super) struct PartitionLag {
    pub(super) index: PartitionIndex,
    /// -1 if the group has no offset for this partition of a topic that it reads.
    pub(super) committed: Offset,
    pub(super) records: Option<i64>,
    pub(super) seconds: Option<f64>,
}

/// What a leader has reported about a partition.
#[derive(Default)]
struct Known {
    log_start: Offset,
    high_watermark: Option<Offset>,
    /// The timestamp of the first record at or after each committed offset. `None` if there is no such record.
    timestamps: BTreeMap<Offset, Option<Ms>>,
}

type PartitionKey = (TopicId, PartitionIndex);

/// For each group, the sum of its offsets, and the last round in which it had members or that sum changed.
#[derive(Default)]
struct Activity {
    round: u64,
    groups: BTreeMap<GroupId, (Offset, u64)>,
}

impl Activity {
    /// Puts groups with members first, then the others by their last activity: the lag of a group that has just crashed matters most.
    fn rank(&mut self, summaries: &mut [GroupSummary]) {
        self.round += 1;
        let observe = |it: &GroupSummary| {
            let offsets = it.offsets.iter().flat_map(|(_, offsets)| offsets);
            let sum = offsets.fold(0, |sum: Offset, (_, offset)| sum.wrapping_add(*offset));
            let (last_sum, active_in) = self.groups.get(&it.group.id).copied().unwrap_or((sum, 0));
            let is_active = it.members > 0 || sum != last_sum;
            (it.group.id.clone(), (sum, if is_active { self.round } else { active_in }))
        };
        self.groups = summaries.iter().map(observe).collect_btree();
        summaries.sort_by_cached_key(|it| (it.members == 0, Reverse(self.groups[&it.group.id].1)));
    }
}

#[derive(Default)]
pub(super) struct Lag {
    report: Mutex<Arc<GroupsReport>>,
}

impl Lag {
    pub(super) fn report(&self, stats: &RequestStats) -> Arc<GroupsReport> {
        stats.lag.lock().read_at = Some(Instant::now());
        Arc::clone(&self.report.lock())
    }

    pub(super) async fn run(&self, broker: &Broker, stats: &RequestStats) {
        let number = |key| broker.layers.load().number(key).unsigned_abs();
        let (mut known, mut activity) = (BTreeMap::new(), Activity::default());
        loop {
            tokio::time::sleep(Duration::from_millis(number("metrics.consumer.lag.interval.ms"))).await;
            let (image, mut report) = (broker.image(), GroupsReport::default());
            let mut capacity =
                usize::try_from(number("metrics.consumer.lag.max.series")).unwrap_or(usize::MAX);
            let mut summaries = Vec::new();
            for partition in broker.groups.partitions() {
                // A shard that is loading, or has moved away, has no series here.
                summaries.extend(broker.groups.inspect(partition, summarize).await.unwrap_or_default());
            }
            activity.rank(&mut summaries);
            // A limit of 0 turns the series off.
            let is_enabled = capacity > 0;
            summaries.into_iter().for_each(|summary| report.add(&image, summary, &mut capacity));
            let omitted = report.describe_omitted().filter(|_| is_enabled);
            let previous = std::mem::replace(&mut stats.lag.lock().omitted, omitted.clone());
            if let Some(groups) = omitted.filter(|it| previous.as_ref() != Some(it))
                && broker.repeats.is_due("omitted lag series")
            {
                tracing::warn!(
                    "No lag metrics for {groups}. Delete abandoned groups, or raise metrics.consumer.lag.max.series"
                );
            }
            let wants_timestamps = stats.lag.lock().read_at.is_some_and(|at| at.elapsed() < SCRAPED_LATELY);
            if !wants_timestamps {
                // Only a scrape reads these, and they cost requests to the share coordinators.
                report.queues.clear();
            }
            let last = Arc::clone(&self.report.lock());
            report.resume_queues(broker, &last);
            let lags = refresh(broker, &image, committed_offsets(&image, &report), known, wants_timestamps);
            let queues = report.queues.iter_mut().collect();
            let dead_letters = count_dead_letters(broker, &mut report.dead_letters);
            (known, (), ()) = join3(lags, measure_queues(broker, queues), dead_letters).await;
            report.measured_at = broker.clock.now();
            report.fill_in(&image, &known, report.measured_at);
            report.publish_totals(stats);
            *self.report.lock() = Arc::new(report);
        }
    }
}

impl GroupsReport {
    /// Counts a group, and lists it if its series fit into `capacity`.
    fn add(&mut self, image: &MetadataImage, summary: GroupSummary, capacity: &mut usize) {
        *self.counts.entry((summary.group.kind, summary.group.state)).or_default() += 1;
        let existing = || {
            summary.offsets.iter().filter_map(|(name, offsets)| Some((image.topics().get(name)?, offsets)))
        };
        let queue = QueuePartition::all(image, &summary.group.id, &summary.share_positions);
        let partitions = queue.len() + existing().map(|(topic, _)| topic.partitions.len()).sum::<usize>();
        let Some(left) = capacity.checked_sub(1 + partitions) else {
            self.omitted_offsets += queue.len() + existing().map(|(_, offsets)| offsets.len()).sum::<usize>();
            self.omitted_groups.push((summary.group.id.clone(), summary.members));
            return;
        };
        *capacity = left;
        self.queues.extend(queue);
        let topic_lag = |(topic, offsets): (&Arc<Topic>, &Vec<(PartitionIndex, Offset)>)| {
            let committed = |index| {
                offsets.binary_search_by_key(&index, |(at, _)| *at).map_or(-1, |at| offsets[at].1.max(-1))
            };
            let lag = |(index, _)| PartitionLag {
                index,
                committed: committed(index),
                records: None,
                seconds: None,
            };
            (Arc::clone(&topic.name), topic.iter().map(lag).collect())
        };
        let topics = existing().map(topic_lag).collect();
        self.groups.push(GroupLag { id: summary.group.id, members: summary.members, topics });
    }

    /// Starts the share groups from their last known figures, which stay if a leader does not respond.
    fn resume_queues(&mut self, broker: &Broker, last: &GroupsReport) {
        let earlier: BTreeMap<_, _> = last.queues.iter().map(|it| (&it.key, it)).collect_btree();
        for it in &mut self.queues {
            if let Some(earlier) = earlier.get(&it.key).copied() {
                it.resume(earlier);
            }
        }
        let counts: BTreeMap<_, _> =
            last.dead_letters.iter().map(|it| ((&*it.group, &*it.name), it.count)).collect_btree();
        for partitions in self.queues.chunk_by(|a, b| a.key.group == b.key.group) {
            let Some(topic) = DeadLetterTopic::of(broker, &partitions[0].key.group) else { continue };
            let count = counts.get(&(&*topic.group, &*topic.name)).copied().flatten();
            self.dead_letters.push(DeadLetterTopic { count, ..topic });
        }
    }

    fn describe_omitted(&self) -> Option<String> {
        let groups = &self.omitted_groups;
        let names: Vec<_> =
            groups.iter().take(NAMED_GROUPS_MAX).map(|(id, _)| shortened(id, NAME_BYTES_MAX)).collect();
        let more = if groups.len() > names.len() { ", ..." } else { "" };
        let live = groups.iter().filter(|(_, members)| *members > 0).count();
        (!groups.is_empty()).then(|| {
            format!("{}, {live} with members ({}{more})", counted(groups.len(), "group"), names.join(", "))
        })
    }

    fn publish_totals(&self, stats: &RequestStats) {
        let lags = self.groups.iter().flat_map(|group| &group.topics).flat_map(|(_, partitions)| partitions);
        let records =
            lags.clone().filter_map(|lag| lag.records).fold(0, |sum: i64, it| sum.saturating_add(it.max(0)));
        let seconds_max = lags.filter_map(|lag| lag.seconds).fold(0.0, f64::max);
        let mut totals = stats.lag.lock();
        (totals.records, totals.seconds_max) = (records, seconds_max);
    }

    fn fill_in(&mut self, image: &MetadataImage, known: &BTreeMap<PartitionKey, Known>, now: Ms) {
        for (topic, partitions) in self.groups.iter_mut().flat_map(|group| &mut group.topics) {
            let topic_id = image.topics().id_of(topic);
            for lag in partitions {
                let Some(known) = known.get(&(topic_id, lag.index)).filter(|_| lag.committed >= 0) else {
                    lag.records = Some(-1);
                    continue;
                };
                lag.records =
                    known.high_watermark.map(|end| LeaderOffsets::lag(known.log_start, end, lag.committed));
                let age = |first: &Option<Ms>| {
                    first.map_or(0, |first| now.saturating_sub(first).max(0)) as f64 / 1e3
                };
                lag.seconds = if lag.records == Some(0) {
                    Some(0.0)
                } else {
                    known.timestamps.get(&lag.committed).map(age)
                };
            }
        }
    }
}

fn committed_offsets(
    image: &MetadataImage,
    report: &GroupsReport,
) -> BTreeMap<PartitionKey, BTreeSet<Offset>> {
    let mut offsets = BTreeMap::<_, BTreeSet<_>>::new();
    for (topic, partitions) in report.groups.iter().flat_map(|group| &group.topics) {
        let topic_id = image.topics().id_of(topic);
        for lag in partitions.iter().filter(|lag| lag.committed >= 0) {
            offsets.entry((topic_id, lag.index)).or_default().insert(lag.committed);
        }
    }
    offsets
}

/// Asks all leaders at once. The result has only the partitions and offsets of `committed`.
async fn refresh(
    broker: &Broker,
    image: &MetadataImage,
    committed: BTreeMap<PartitionKey, BTreeSet<Offset>>,
    mut previous: BTreeMap<PartitionKey, Known>,
    wants_timestamps: bool,
) -> BTreeMap<PartitionKey, Known> {
    let (mut known, mut requests) = (BTreeMap::new(), BTreeMap::<NodeId, DescribeLagRequest>::new());
    for ((topic_id, partition), offsets) in committed {
        let mut entry = previous.remove(&(topic_id, partition)).unwrap_or_default();
        entry.timestamps.retain(|offset, _| offsets.contains(offset));
        // A record's timestamp does not change, so a group that is stuck costs no further reads. Offsets that were never looked up come
        // first, because a leader limits the lookups of one request.
        let never_seen = offsets.iter().filter(|offset| !entry.timestamps.contains_key(offset));
        let without_record =
            entry.timestamps.iter().filter(|(_, first)| first.is_none()).map(|(offset, _)| offset);
        let offsets = never_seen.chain(without_record).filter(|_| wants_timestamps).copied().collect();
        let leader = image.topics().partition_by_id(topic_id, partition).map(|it| it.leader);
        if let Some(leader) = leader.filter(|leader| *leader >= 0) {
            requests.entry(leader).or_default().partitions.push(LagQuery {
                topic_id: topic_id.0,
                partition,
                offsets,
            });
        }
        known.insert((topic_id, partition), entry);
    }
    let results =
        join_all(requests.iter().map(|(leader, request)| ask_leader_for_lag(broker, *leader, request))).await;
    for (request, results) in requests.values().zip(results) {
        for (query, result) in
            request.partitions.iter().zip(results).filter(|(_, result)| result.high_watermark >= 0)
        {
            let entry = known.entry((TopicId(query.topic_id), query.partition)).or_default();
            if result.log_start > entry.log_start {
                // The first unconsumed record of these offsets may have been deleted.
                entry.timestamps.retain(|offset, _| *offset >= result.log_start);
            }
            (entry.log_start, entry.high_watermark) = (result.log_start, Some(result.high_watermark));
            let timestamps =
                result.timestamps.into_iter().map(|timestamp| Some(timestamp).filter(|it| *it >= 0));
            entry.timestamps.extend(query.offsets.iter().copied().zip(timestamps));
        }
    }
    known
}
