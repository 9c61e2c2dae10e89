//! DescribeLag: high watermarks and record timestamps for the lag metrics. A private RPC between brokers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::api::{Api, Broker, On, RequestContext};
use crate::schema::messages::describe_lag::{DescribeLagRequest, DescribeLagResponse, LagQuery, LagResult};
use crate::types::{ErrorCode, Ms, NodeId, Offset, TopicId};

/// The most timestamps that one request reads from the disk.
const LAG_LOOKUPS_MAX: usize = 2000;
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Key 10011.
pub(crate) struct DescribeLag;

impl Api for DescribeLag {
    type Request = DescribeLagRequest;
    type Response = DescribeLagResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: DescribeLagRequest) -> DescribeLagResponse {
        describe_lag(&cx.broker, request).await
    }
}

/// What a leader reports about a partition. The offsets are -1 if unknown.
pub struct LeaderOffsets {
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub timestamps: Vec<Ms>,
}

impl LeaderOffsets {
    /// The records after `committed` that have not been deleted.
    pub fn lag(log_start: Offset, high_watermark: Offset, committed: Offset) -> i64 {
        high_watermark.saturating_sub(committed.max(log_start)).max(0)
    }
}

/// Sends `request` to `leader`, which may be this broker. The result is empty if the leader does not respond.
pub async fn ask_leader_for_lag(
    broker: &Broker,
    leader: NodeId,
    request: &DescribeLagRequest,
) -> Vec<LeaderOffsets> {
    // An older release knows no negative partition, and returns -1 for these.
    let starts = request.partitions.iter().map(|it| LagQuery {
        topic_id: it.topic_id,
        partition: !it.partition,
        offsets: Vec::new(),
    });
    let (count, mut request) = (request.partitions.len(), request.clone());
    request.partitions.extend(starts);
    let response = if leader == broker.config.node_id {
        timeout(LEADER_TIMEOUT, describe_lag(broker, request)).await.ok()
    } else {
        let response = broker.brokers.call(leader, "lag", 0, &request, Instant::now() + LEADER_TIMEOUT).await;
        response
            .inspect_err(|error| tracing::debug!("DescribeLag request to broker {leader} failed: {error}"))
            .ok()
    };
    let mut ends = response.map(|response| response.partitions).unwrap_or_default();
    let starts = ends.split_off(count.min(ends.len()));
    let offsets = ends.into_iter().zip(starts).map(|(end, start)| LeaderOffsets {
        log_start: start.high_watermark,
        high_watermark: end.high_watermark,
        timestamps: end.timestamps,
    });
    offsets.collect()
}

async fn describe_lag(broker: &Broker, request: DescribeLagRequest) -> DescribeLagResponse {
    let replicas = Arc::clone(&broker.replicas);
    let mut lookups_left = LAG_LOOKUPS_MAX;
    let describe = move |query: LagQuery| {
        let index = query.partition.max(!query.partition);
        let partition = replicas.topic_by_id(TopicId(query.topic_id))?.partition(index).ok()?;
        let status = partition.status().filter(|status| status.is_leader)?;
        if query.partition < 0 {
            return Some(LagResult { high_watermark: status.log_start_offset, timestamps: Vec::new() });
        }
        let offsets = &query.offsets[..query.offsets.len().min(lookups_left)];
        lookups_left -= offsets.len();
        let timestamps = offsets.iter().map(|offset| partition.first_timestamp_from(*offset).unwrap_or(-1));
        Some(LagResult { high_watermark: status.high_watermark, timestamps: timestamps.collect() })
    };
    let describe_all =
        move || request.partitions.into_iter().map(describe).map(Option::unwrap_or_default).collect();
    match broker.tasks.run_blocking(describe_all).await {
        Some(partitions) => DescribeLagResponse { error_code: 0, partitions },
        None => {
            DescribeLagResponse { error_code: ErrorCode::BrokerNotAvailable.code(), partitions: Vec::new() }
        }
    }
}
