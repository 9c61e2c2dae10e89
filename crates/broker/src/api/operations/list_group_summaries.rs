//! ListGroupSummaries: a page of the groups that this broker coordinates, with their current lag. A private RPC.
//!
//! Only the groups of the page cost a timestamp lookup. The order by lag needs the high watermarks of all matching groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;

use crate::api::data::{LeaderOffsets, ask_leader_for_lag};
use crate::api::share::{QueuePartition, measure_queues};
use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::group::summary::{GroupOverview, overview};
use crate::metadata::MetadataImage;
use crate::schema::messages::describe_lag::{DescribeLagRequest, LagQuery};
use crate::schema::messages::list_group_summaries::{
    ListGroupSummariesRequest, ListGroupSummariesResponse, SummarizedGroup,
};
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, Offset, PartitionIndex, TopicId, TopicName};

/// The most groups in one response.
const GROUPS_MAX: usize = 100_000;
/// The most topic names of one group in a response.
const TOPICS_MAX: usize = 10;

/// Key 10028.
pub(crate) struct ListGroupSummaries;

impl Api for ListGroupSummaries {
    type Request = ListGroupSummariesRequest;
    type Response = ListGroupSummariesResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: ListGroupSummariesRequest) -> ListGroupSummariesResponse {
        let (broker, filter) = (&cx.broker, Filter::new(cx, &request));
        let (mut rows, mut error) = (Vec::new(), ErrorCode::None);
        let topic = (!request.topic.is_empty()).then(|| TopicName::from(request.topic.as_str()));
        for shard in broker.groups.partitions() {
            let topic = topic.clone();
            match broker.groups.inspect(shard, move |hard, soft| overview(hard, soft, topic.as_ref())).await {
                Some(groups) => rows.extend(groups.into_iter().filter_map(|group| filter.row(group))),
                None if broker.groups.partitions().contains(&shard) => {
                    error = ErrorCode::CoordinatorLoadInProgress
                }
                // Another broker coordinates these groups now.
                None => {}
            }
        }
        let total = i32::try_from(rows.len()).unwrap_or(i32::MAX);
        rows.sort_unstable_by(|a, b| a.group.id.cmp(&b.group.id));
        if request.order_by_lag {
            measure_lag(broker, &mut rows, false).await;
            rows.sort_by_key(|row| Reverse(row.group.lag_records));
        }
        rows.truncate(usize::try_from(request.limit).unwrap_or(0).min(GROUPS_MAX));
        if request.with_details && !request.without_lag {
            measure_lag(broker, &mut rows, true).await;
        }
        let groups = rows.into_iter().map(|row| row.group).collect();
        cx.listed(ListGroupSummariesResponse { error_code: error.code(), total, groups })
    }
}

/// A group with the offsets that count towards its lag.
struct Row {
    group: SummarizedGroup,
    offsets: Vec<Committed>,
    /// Takes the place of the offsets in a share group.
    queue: Vec<QueuePartition>,
}

struct Committed {
    partition: (TopicId, PartitionIndex),
    leader: NodeId,
    offset: Offset,
}

/// Applies the filters of a request and the ACLs of its client.
struct Filter<'a> {
    cx: &'a RequestContext,
    request: &'a ListGroupSummariesRequest,
    image: Arc<MetadataImage>,
    lowercase_name: String,
    ids: BTreeSet<&'a str>,
    /// As with ListGroups, Describe on the cluster reveals every group's name and state.
    lists_all: bool,
}

impl<'a> Filter<'a> {
    fn new(cx: &'a RequestContext, request: &'a ListGroupSummariesRequest) -> Filter<'a> {
        Filter {
            cx,
            request,
            image: cx.broker.image(),
            lowercase_name: request.name_contains.to_lowercase(),
            ids: request.group_ids.iter().map(|id| &**id).collect_btree(),
            lists_all: cx.is_allowed(Operation::Describe, Resource::Cluster),
        }
    }

    fn row(&self, group: GroupOverview) -> Option<Row> {
        let GroupOverview { summary, subscribed: mut topics, is_paused } = group;
        let (listed, wanted_topic) = (summary.group, self.request.topic.as_str());
        let is_wanted = (self.ids.is_empty() || self.ids.contains(&*listed.id))
            && (self.lowercase_name.is_empty() || listed.id.to_lowercase().contains(&self.lowercase_name));
        if !is_wanted {
            return None;
        }
        let may_describe = self.cx.is_allowed(Operation::Describe, Resource::Group(&listed.id));
        topics.extend(summary.offsets.iter().map(|(topic, _)| Arc::clone(topic)));
        topics.extend(summary.share_positions.values().map(|(topic, _)| Arc::clone(topic)));
        topics
            .retain(|topic| may_describe && self.cx.is_allowed(Operation::Describe, Resource::Topic(topic)));
        let reads_topic = wanted_topic.is_empty() || topics.contains(wanted_topic);
        if !(reads_topic && (may_describe || self.lists_all)) {
            return None;
        }
        let mut offsets = Vec::new();
        for (name, committed) in &summary.offsets {
            let counts = topics.contains(name) && (wanted_topic.is_empty() || **name == *wanted_topic);
            let Some(topic) = self.image.topics().get(name).filter(|_| counts) else { continue };
            offsets.extend(committed.iter().filter(|(_, offset)| *offset >= 0).filter_map(
                |&(index, offset)| {
                    Some(Committed {
                        partition: (topic.id, index),
                        leader: topic.partition(index)?.leader,
                        offset,
                    })
                },
            ));
        }
        let mut queue = QueuePartition::all(&self.image, &listed.id, &summary.share_positions);
        queue.retain(|it| {
            topics.contains(&it.topic) && (wanted_topic.is_empty() || *it.topic == *wanted_topic)
        });
        let mut group = SummarizedGroup { id: listed.id, ..SummarizedGroup::default() };
        if self.request.with_details {
            (group.kind, group.state) = (listed.kind.to_owned(), listed.state.to_owned());
            group.protocol_type = listed.protocol_type;
            group.members = if may_describe { summary.members as i32 } else { -1 };
            group.is_paused = is_paused && may_describe;
            let counted = topics.iter().filter(|name| wanted_topic.is_empty() || name[..] == *wanted_topic);
            let partitions: usize =
                counted.filter_map(|name| self.image.topics().get(name)).map(|it| it.partitions.len()).sum();
            group.uncommitted_partitions = partitions.saturating_sub(offsets.len() + queue.len()) as i32;
            group.topic_count = topics.len() as i32;
            group.topics = topics.into_iter().take(TOPICS_MAX).collect();
        }
        Some(Row { group, offsets, queue })
    }
}

/// What a leader has reported about a partition.
struct PartitionEnd {
    log_start: Offset,
    high_watermark: Offset,
    /// The timestamp of the first record at or after each committed offset, or -1 if there is none.
    timestamps: BTreeMap<Offset, Ms>,
}

/// The lag of a share group is its unsettled records, and the age of the oldest.
async fn measure_queue_lag(broker: &Broker, rows: &mut [Row]) {
    let partitions = rows.iter_mut().flat_map(|row| &mut row.queue).collect();
    measure_queues(broker, partitions).await;
    let now = broker.clock.now();
    for Row { group, queue, .. } in rows {
        if !queue.is_empty() && queue.iter().all(|it| it.status.is_known()) {
            group.lag_records = queue.iter().map(|it| it.status.unsettled()).fold(0, i64::saturating_add);
            let oldest =
                queue.iter().try_fold(0, |most: Ms, it| Some(most.max(it.status.oldest_age_ms(now)?)));
            group.lag_ms = oldest.unwrap_or(-1);
        }
    }
}

/// Sets the lag of `rows`. It stays unknown for a group with a partition whose leader does not respond, because a partial sum would
/// look like progress.
async fn measure_lag(broker: &Broker, rows: &mut [Row], with_time: bool) {
    measure_queue_lag(broker, rows).await;
    let mut wanted = BTreeMap::<_, BTreeSet<Offset>>::new();
    for committed in rows.iter().flat_map(|row| &row.offsets).filter(|it| it.leader >= 0) {
        wanted
            .entry((committed.leader, committed.partition))
            .or_default()
            .extend(with_time.then_some(committed.offset));
    }
    let mut requests = BTreeMap::<NodeId, DescribeLagRequest>::new();
    for ((leader, (topic_id, partition)), offsets) in wanted {
        let query = LagQuery { topic_id: topic_id.0, partition, offsets: offsets.into_iter().collect() };
        requests.entry(leader).or_default().partitions.push(query);
    }
    let results =
        join_all(requests.iter().map(|(leader, request)| ask_leader_for_lag(broker, *leader, request))).await;
    let mut ends = BTreeMap::new();
    for (request, results) in requests.into_values().zip(results) {
        for (query, result) in
            request.partitions.into_iter().zip(results).filter(|(_, it)| it.high_watermark >= 0)
        {
            let timestamps = query.offsets.into_iter().zip(result.timestamps).collect_btree();
            let end = PartitionEnd {
                log_start: result.log_start,
                high_watermark: result.high_watermark,
                timestamps,
            };
            ends.insert((TopicId(query.topic_id), query.partition), end);
        }
    }
    let now = broker.clock.now();
    let records = |it: &Committed| {
        ends.get(&it.partition).map(|end| LeaderOffsets::lag(end.log_start, end.high_watermark, it.offset))
    };
    let age = |it: &Committed| match records(it)? {
        0 => Some(0),
        _ => {
            let first = *ends.get(&it.partition)?.timestamps.get(&it.offset)?;
            Some(if first < 0 { 0 } else { now.saturating_sub(first).max(0) })
        }
    };
    for Row { group, offsets, .. } in rows.iter_mut().filter(|row| !row.offsets.is_empty()) {
        group.lag_records =
            offsets.iter().try_fold(0, |sum: i64, it| Some(sum.saturating_add(records(it)?))).unwrap_or(-1);
        group.lag_ms = offsets.iter().try_fold(0, |most: Ms, it| Some(most.max(age(it)?))).unwrap_or(-1);
    }
}
