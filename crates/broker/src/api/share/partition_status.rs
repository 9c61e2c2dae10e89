//! DescribeSharePartitions: a leader reports the share partitions that it leads. A private RPC between brokers.
//!
//! A share partition that is not loaded is read from its share coordinator, and stays unloaded. Whatever the limits of one request leave
//! out has the error `REQUEST_TIMED_OUT`, or no timestamp.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::api::{Api, Broker, On, RequestContext};
use crate::config::property::ShareOffsetReset;
use crate::coordinator::routing::{SHARE_GROUP_STATE, partition_of};
use crate::coordinator::share::ShareKey;
use crate::metadata::MetadataImage;
use crate::replica::{Isolation, Partition, ReplicaStatus};
use crate::schema::messages::describe_queue::{
    DescribeSharePartitionsRequest, DescribeSharePartitionsResponse, RecordHolder, SharePartitionQuery,
    SharePartitionStatus,
};
use crate::share_partition::QueueStatus;
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, NodeId, Offset, TopicId};

/// The most partitions in one request.
pub(super) const PARTITIONS_MAX: usize = 10_000;
/// The most states that one request reads from share coordinators.
const STATE_READS_MAX: usize = 1000;
/// These reads share a connection with the writes of acknowledgements, which would wait behind a longer queue.
const CONCURRENT_STATE_READS: usize = 4;
/// The most timestamps that one request reads from the disk.
const LOOKUPS_MAX: usize = 2000;
const LOOKUPS_PER_THREAD: usize = 50;
/// Both count from the start of the request, and end before its sender gives up.
const STATES_TIMEOUT: Duration = Duration::from_millis(1500);
const LOOKUPS_TIMEOUT: Duration = Duration::from_millis(2500);
const HOLDERS_MAX: usize = 5;
const CAUSE_BYTES_MAX: usize = 500;

/// Key 10033.
pub(crate) struct DescribeSharePartitions;

impl Api for DescribeSharePartitions {
    type Request = DescribeSharePartitionsRequest;
    type Response = DescribeSharePartitionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        match describe(&cx.broker, &request).await {
            Ok(partitions) => DescribeSharePartitionsResponse { error_code: 0, partitions },
            Err(error) => {
                DescribeSharePartitionsResponse { error_code: error.code(), partitions: Vec::new() }
            }
        }
    }
}

pub(super) fn unknown(error: ErrorCode) -> SharePartitionStatus {
    SharePartitionStatus { error_code: error.code(), ..Default::default() }
}

/// A share partition of the request whose log this broker leads.
struct Led<'a> {
    key: ShareKey,
    query: &'a SharePartitionQuery,
    log: Arc<Partition>,
    offset_reset: ShareOffsetReset,
    status: &'a mut SharePartitionStatus,
}

pub(super) async fn describe(
    broker: &Broker,
    request: &DescribeSharePartitionsRequest,
) -> Result<Vec<SharePartitionStatus>, ErrorCode> {
    let began = Instant::now();
    let has_group =
        |it: &SharePartitionQuery| usize::try_from(it.group).is_ok_and(|index| index < request.groups.len());
    if request.partitions.len().max(request.groups.len()) > PARTITIONS_MAX
        || !request.partitions.iter().all(has_group)
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let logs = timeout_at(began + STATES_TIMEOUT, led_logs(broker, &request.partitions)).await;
    let logs = logs.map_err(|_| ErrorCode::RequestTimedOut)?.ok_or(ErrorCode::BrokerNotAvailable)?;
    let mut statuses = vec![unknown(ErrorCode::NotLeaderOrFollower); logs.len()];
    let (mut led, mut settings) = (Vec::new(), BTreeMap::new());
    for ((query, log), status) in request.partitions.iter().zip(logs).zip(&mut statuses) {
        let Some((log, replica)) = log else { continue };
        let group = Arc::clone(&request.groups[query.group as usize]);
        let settings = settings.entry(query.group).or_insert_with(|| broker.share.settings_of()(&group));
        let unstable = replica.stable_lag.filter(|_| settings.isolation == Isolation::ReadCommitted);
        *status = SharePartitionStatus {
            log_start: replica.log_start_offset,
            log_end: replica.high_watermark,
            readable_end: replica.high_watermark - unstable.unwrap_or(0),
            ..unknown(ErrorCode::RequestTimedOut)
        };
        let key = ShareKey { group, topic: TopicId(query.topic_id), partition: query.partition };
        led.push(Led { key, query, log, offset_reset: settings.offset_reset, status });
    }
    // After a timeout, the partitions that were not reached keep their error, or have no timestamp.
    let _timed_out = timeout_at(began + STATES_TIMEOUT, add_states(broker, &mut led)).await;
    let _timed_out = timeout_at(began + LOOKUPS_TIMEOUT, add_timestamps(broker, &mut led)).await;
    Ok(statuses)
}

/// Returns `None` if the node stops.
async fn led_logs(
    broker: &Broker,
    queries: &[SharePartitionQuery],
) -> Option<Vec<Option<(Arc<Partition>, ReplicaStatus)>>> {
    let (replicas, queries) = (Arc::clone(&broker.replicas), queries.to_vec());
    let find = move |query: SharePartitionQuery| {
        let log = replicas.topic_by_id(TopicId(query.topic_id))?.partition(query.partition).ok()?;
        let status = log.status().filter(|it| it.is_leader)?;
        Some((log, status))
    };
    broker.tasks.run_blocking(move || queries.into_iter().map(find).collect()).await
}

async fn add_states(broker: &Broker, led: &mut [Led<'_>]) {
    let (image, mut reads_left) = (broker.image(), STATE_READS_MAX);
    let mut by_coordinator = BTreeMap::<NodeId, Vec<&mut Led<'_>>>::new();
    for it in led {
        if let Some(state) = broker.share.get(&it.key).and_then(|share| share.status()) {
            it.set_state(state);
        } else if it.query.is_added {
            it.set_unstarted(ShareOffsetReset::Earliest);
        } else if reads_left > 0 {
            match share_coordinator(&image, &it.key) {
                Some(coordinator) => {
                    reads_left -= 1;
                    by_coordinator.entry(coordinator).or_default().push(it);
                }
                None => it.status.error_code = ErrorCode::CoordinatorNotAvailable.code(),
            }
        }
    }
    // A coordinator that hangs delays only its own partitions.
    let mut reads = Vec::new();
    for partitions in by_coordinator.into_values() {
        reads.push(read_states(broker, partitions));
    }
    join_all(reads).await;
}

fn share_coordinator(image: &MetadataImage, key: &ShareKey) -> Option<NodeId> {
    let shard = partition_of(image, SHARE_GROUP_STATE, &key.to_string())?;
    Some(image.topics().partition(SHARE_GROUP_STATE, shard)?.leader).filter(|it| image.is_active(*it))
}

async fn read_states(broker: &Broker, mut partitions: Vec<&mut Led<'_>>) {
    for chunk in partitions.chunks_mut(CONCURRENT_STATE_READS) {
        let mut reads = Vec::new();
        for it in chunk {
            reads.push(it.read_state(broker));
        }
        join_all(reads).await;
    }
}

impl Led<'_> {
    async fn read_state(&mut self, broker: &Broker) {
        // The error stays if the request times out during the read. The partition then loses its turn, and cannot starve the others.
        self.status.error_code = ErrorCode::CoordinatorNotAvailable.code();
        match broker.share.stored_status(&self.key).await {
            Ok(Some(state)) => self.set_state(state),
            Ok(None) => self.set_unstarted(self.offset_reset),
            Err(error) => self.status.error_code = error.code(),
        }
    }

    fn set_unstarted(&mut self, offset_reset: ShareOffsetReset) {
        let status = &mut *self.status;
        let (error, start) = match offset_reset {
            ShareOffsetReset::Earliest => (ErrorCode::None, status.log_start),
            ShareOffsetReset::Latest => (ErrorCode::None, status.log_end),
            // The search could download segments from remote storage.
            ShareOffsetReset::ByDuration(_) => (ErrorCode::OffsetNotAvailable, -1),
        };
        (status.error_code, status.start, status.end) = (error.code(), start, start);
    }

    fn set_state(&mut self, mut state: QueueStatus) {
        state.holders.sort_by_key(|(_, records)| Reverse(*records));
        let holders = state.holders.into_iter().take(HOLDERS_MAX);
        let (dead_letter_failure_ms, dead_letter_failure) =
            state.dead_letter_failure.map_or((-1, String::new()), |it| {
                (it.for_ms, shortened(&it.cause, CAUSE_BYTES_MAX).into_owned())
            });
        *self.status = SharePartitionStatus {
            error_code: 0,
            has_started: true,
            start: state.start,
            end: state.end,
            available: state.available,
            acquired: state.acquired,
            backing_off: state.backing_off,
            awaiting_dead_letter: state.awaiting_dead_letter,
            is_at_lock_limit: state.is_at_lock_limit,
            is_at_backoff_limit: state.is_at_backoff_limit,
            is_oldest_backing_off: state.is_oldest_backing_off,
            next_redelivery_in_ms: state.next_redelivery_in_ms.unwrap_or(-1),
            holders: holders.map(|(member_id, records)| RecordHolder { member_id, records }).collect(),
            dead_letter_failure_ms,
            dead_letter_failure,
            ..*self.status
        };
    }

    /// The offset whose timestamp the sender lacks. Without the state, that is the sender's last known offset.
    fn lookup(&self) -> Option<Offset> {
        let (status, query) = (&*self.status, self.query);
        let start = if status.is_known() { status.start } else { query.last_oldest };
        let offset = start.max(status.log_start);
        let is_cached = query.has_timestamp && offset == query.last_oldest;
        (start >= 0 && offset < status.log_end && !is_cached).then_some(offset)
    }
}

async fn add_timestamps(broker: &Broker, led: &mut [Led<'_>]) {
    let mut wanted: Vec<_> = led.iter_mut().filter_map(|it| Some((it.lookup()?, it))).collect();
    wanted.truncate(LOOKUPS_MAX);
    for chunk in wanted.chunks_mut(LOOKUPS_PER_THREAD) {
        let lookups: Vec<_> = chunk.iter().map(|(offset, it)| (*offset, Arc::clone(&it.log))).collect();
        let read =
            move || Vec::from_iter(lookups.iter().map(|(offset, log)| log.first_timestamp_from(*offset)));
        let Some(timestamps) = broker.tasks.run_blocking(read).await else { return };
        for ((_, it), timestamp) in chunk.iter_mut().zip(timestamps) {
            it.status.oldest_timestamp = timestamp.unwrap_or(-1);
        }
    }
}
