//! DescribeLag: high watermarks and record timestamps for the lag metrics. A private RPC between brokers.

use std::sync::Arc;

use crate::api::{Api, Broker, On, RequestContext};
use crate::schema::messages::describe_lag::{DescribeLagRequest, DescribeLagResponse, LagQuery, LagResult};
use crate::types::{ErrorCode, TopicId};

/// The most timestamps that one request reads from the disk.
const LAG_LOOKUPS_MAX: usize = 2000;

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

/// Serves the request, which may also come from this broker itself.
pub(crate) async fn describe_lag(broker: &Broker, request: DescribeLagRequest) -> DescribeLagResponse {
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
