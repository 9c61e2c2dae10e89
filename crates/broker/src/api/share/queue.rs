//! DescribeQueue: the group coordinator's view of a share group's records, for clients and the metrics. A private RPC.
//!
//! The coordinator knows the group's partitions even if no leader has loaded them, so a queue without workers is still reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::Instant;

use super::dead_letter_count::{DeadLetterTopic, count_dead_letters};
use super::offsets::{describable_positions, may_describe};
use super::partition_status::{self, PARTITIONS_MAX, unknown};
use super::redeliver::can_redeliver;
use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::group::share::Topics;
use crate::coordinator::share::ShareKey;
use crate::metadata::MetadataImage;
use crate::schema::messages::describe_queue::{
    DescribeQueueRequest, DescribeQueueResponse, DescribeSharePartitionsRequest, DescribedQueuePartition,
    SharePartitionQuery, SharePartitionStatus,
};
use crate::types::{ErrorCode, NodeId, TopicName};

const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Key 10032.
pub(crate) struct DescribeQueue;

impl Api for DescribeQueue {
    type Request = DescribeQueueRequest;
    type Response = DescribeQueueResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: DescribeQueueRequest) -> DescribeQueueResponse {
        let group = Arc::from(request.group_id);
        let positions = match describable_positions(cx, &group).await {
            Ok(positions) => positions,
            Err(error) => return DescribeQueueResponse { error_code: error.code(), ..Default::default() },
        };
        let mut partitions = QueuePartition::all(&cx.broker.image(), &group, &positions);
        partitions.retain(|it| may_describe(cx, &it.topic));
        let dead_letters = DeadLetterTopic::of(&cx.broker, &group);
        let has_dead_letter_topic = dead_letters.is_some();
        let mut dead_letters = dead_letters.filter(|it| may_describe(cx, &it.name));
        let measuring = measure_queues(&cx.broker, partitions.iter_mut().collect());
        join(measuring, count_dead_letters(&cx.broker, dead_letters.as_mut_slice())).await;
        let described = partitions.into_iter().map(|it| DescribedQueuePartition {
            topic: it.topic,
            partition: it.key.partition,
            status: it.status,
        });
        cx.listed(DescribeQueueResponse {
            error_code: 0,
            now_ms: cx.broker.clock.now(),
            partitions: described.collect(),
            has_dead_letter_topic,
            dead_letters: dead_letters.as_ref().and_then(|it| it.count).map_or(-1, |it| it.retained),
            dead_letter_topic: dead_letters.map(|it| it.name).unwrap_or_default(),
        })
    }
}

/// One partition of a share group, with the last status that its leader reported.
#[derive(Clone)]
pub struct QueuePartition {
    pub key: ShareKey,
    pub topic: TopicName,
    pub status: SharePartitionStatus,
    is_added: bool,
    /// When the group's state was last read, or failed to be read for a reason of its own.
    attempted_at: Option<Instant>,
}

impl QueuePartition {
    /// All partitions of the topics in `positions`, with an unknown status.
    pub fn all(image: &MetadataImage, group: &Arc<str>, positions: &Topics) -> Vec<QueuePartition> {
        let mut partitions = Vec::new();
        for (id, (_, initialized)) in positions {
            let Some(topic) = image.topics().get_by_id(*id) else { continue };
            partitions.extend(topic.iter().map(|(index, _)| QueuePartition {
                key: ShareKey { group: Arc::clone(group), topic: *id, partition: index },
                topic: Arc::clone(&topic.name),
                status: unknown(ErrorCode::RequestTimedOut),
                is_added: !initialized.contains(&index),
                attempted_at: None,
            }));
        }
        partitions
    }

    /// Continues from an earlier measurement of the same partition.
    pub fn resume(&mut self, earlier: &QueuePartition) {
        assert_eq!(self.key, earlier.key, "a status belongs to one share partition");
        (self.status, self.attempted_at) = (earlier.status.clone(), earlier.attempted_at);
    }

    fn query(&self, group: i32) -> SharePartitionQuery {
        SharePartitionQuery {
            group,
            topic_id: self.key.topic.0,
            partition: self.key.partition,
            is_added: self.is_added,
            last_oldest: if self.status.is_known() { self.status.oldest_offset() } else { -1 },
            has_timestamp: self.status.oldest_timestamp >= 0,
        }
    }

    /// A failure keeps the last known state, so that an alert does not clear because a leader or a share coordinator is down.
    fn update(&mut self, mut new: SharePartitionStatus, now: Instant) {
        if new.error_code != ErrorCode::RequestTimedOut.code() {
            self.attempted_at = Some(now);
        }
        let last = &self.status;
        if !new.is_known() && last.is_known() {
            // A group that has not started would start elsewhere in a longer log.
            if new.log_end < 0 || !last.has_started {
                return;
            }
            let SharePartitionStatus { log_start, log_end, readable_end, oldest_timestamp, .. } = new;
            new = SharePartitionStatus { log_start, log_end, readable_end, oldest_timestamp, ..last.clone() };
        }
        if last.is_known() && new.oldest_timestamp < 0 && new.oldest_offset() == last.oldest_offset() {
            new.oldest_timestamp = last.oldest_timestamp;
        }
        self.status = new;
    }
}

/// Asks all leaders at once, and takes at most 3 s. The partitions with the oldest status come first, so that repeated calls reach all
/// of them despite the leaders' limits.
pub async fn measure_queues(broker: &Broker, mut partitions: Vec<&mut QueuePartition>) {
    partitions.sort_by_key(|it| it.attempted_at);
    let (image, mut by_leader) = (broker.image(), BTreeMap::<NodeId, Vec<&mut QueuePartition>>::new());
    for it in partitions {
        let leader =
            image.topics().partition_by_id(it.key.topic, it.key.partition).map_or(-1, |it| it.leader);
        by_leader.entry(leader).or_default().push(it);
    }
    let mut calls = Vec::new();
    for (leader, mut partitions) in by_leader {
        partitions.truncate(PARTITIONS_MAX);
        calls.push(measure_at(broker, &image, leader, partitions));
    }
    join_all(calls).await;
}

async fn measure_at(
    broker: &Broker,
    image: &MetadataImage,
    leader: NodeId,
    partitions: Vec<&mut QueuePartition>,
) {
    let (mut request, mut indexes) = (DescribeSharePartitionsRequest::default(), BTreeMap::new());
    for it in &partitions {
        let group = *indexes.entry(Arc::clone(&it.key.group)).or_insert_with(|| {
            request.groups.push(Arc::clone(&it.key.group));
            request.groups.len() as i32 - 1
        });
        request.partitions.push(it.query(group));
    }
    let statuses = ask_leader(broker, image, leader, &request).await;
    let statuses = statuses.unwrap_or_else(|error| vec![unknown(error); partitions.len()]);
    let now = Instant::now();
    for (partition, status) in partitions.into_iter().zip(statuses) {
        partition.update(status, now);
    }
}

async fn ask_leader(
    broker: &Broker,
    image: &MetadataImage,
    leader: NodeId,
    request: &DescribeSharePartitionsRequest,
) -> Result<Vec<SharePartitionStatus>, ErrorCode> {
    if leader == broker.config.node_id {
        return partition_status::describe(broker, request).await;
    }
    let registration = image.brokers().get(leader).ok_or(ErrorCode::LeaderNotAvailable)?;
    // A release without this feature also lacks the RPC. It would close the connection, which looks like a broker that has failed.
    if !can_redeliver(registration) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    match broker.brokers.call(leader, "queues", 0, request, Instant::now() + LEADER_TIMEOUT).await {
        Ok(response) if response.error_code == 0 => Ok(response.partitions),
        Ok(response) => Err(ErrorCode::from_answer(response.error_code)),
        Err(error) => {
            tracing::debug!("DescribeSharePartitions request to broker {leader} failed: {error}");
            Err(ErrorCode::BrokerNotAvailable)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TopicId;

    fn partition(status: SharePartitionStatus) -> QueuePartition {
        let key = ShareKey { group: "workers".into(), topic: TopicId::NIL, partition: 0 };
        QueuePartition { key, topic: "jobs".into(), status, is_added: false, attempted_at: None }
    }

    fn at(start: i64, log_end: i64, oldest_timestamp: i64) -> SharePartitionStatus {
        SharePartitionStatus {
            log_start: 0,
            log_end,
            oldest_timestamp,
            has_started: true,
            start,
            end: start,
            ..Default::default()
        }
    }

    #[test]
    fn a_failure_keeps_the_last_state_and_follows_the_log() {
        let (mut it, now) = (partition(at(5, 5, -1)), Instant::now());
        let without_state = unknown(ErrorCode::CoordinatorNotAvailable);
        it.update(
            SharePartitionStatus { log_start: 0, log_end: 8, oldest_timestamp: 100, ..without_state },
            now,
        );
        assert_eq!((it.status.waiting(), it.status.oldest_age_ms(700)), (3, Some(600)));
        it.update(unknown(ErrorCode::LeaderNotAvailable), now);
        assert_eq!((it.status.waiting(), it.status.oldest_age_ms(900)), (3, Some(800)));
    }

    #[test]
    fn a_timestamp_is_kept_only_for_its_offset() {
        let (mut it, now) = (partition(at(5, 8, 100)), Instant::now());
        it.update(at(5, 9, -1), now);
        assert_eq!(it.status.oldest_age_ms(700), Some(600));
        it.update(at(6, 9, -1), now);
        assert_eq!(it.status.oldest_age_ms(700), None);
    }

    #[test]
    fn a_partition_that_the_leader_did_not_reach_keeps_its_turn() {
        let (mut it, now) = (partition(at(5, 8, 100)), Instant::now());
        it.update(unknown(ErrorCode::RequestTimedOut), now);
        assert_eq!(it.attempted_at, None);
        it.update(at(5, 8, -1), now);
        assert_eq!(it.attempted_at, Some(now));
    }
}
