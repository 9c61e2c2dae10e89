//! DescribeLag: high watermarks and record timestamps for the lag metrics. A private RPC between brokers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::api::{Api, Broker, On, RequestContext};
use crate::schema::messages::describe_lag::{DescribeLagRequest, DescribeLagResponse, LagQuery, LagResult};
use crate::types::{ErrorCode, NodeId, TopicId};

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

/// Sends `request` to `leader`, which may be this broker. The result is empty if the leader does not respond.
pub async fn ask_leader_for_lag(
    broker: &Broker,
    leader: NodeId,
    request: &DescribeLagRequest,
) -> Vec<LagResult> {
    let response = if leader == broker.config.node_id {
        timeout(LEADER_TIMEOUT, describe_lag(broker, request.clone())).await.ok()
    } else {
        let response = broker.brokers.call(leader, "lag", 0, request, Instant::now() + LEADER_TIMEOUT).await;
        response
            .inspect_err(|error| tracing::debug!("DescribeLag request to broker {leader} failed: {error}"))
            .ok()
    };
    response.map(|response| response.partitions).unwrap_or_default()
}

async fn describe_lag(broker: &Broker, request: DescribeLagRequest) -> DescribeLagResponse {
    let replicas = Arc::clone(&broker.replicas);
    let mut lookups_left = LAG_LOOKUPS_MAX;
    let describe = move |query: LagQuery| {
        let partition = replicas.topic_by_id(TopicId(query.topic_id))?.partition(query.partition).ok()?;
        let status = partition.status().filter(|status| status.is_leader)?;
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
