//! ListOffsets: the offset at a time, at an end of the log, or of the newest record.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use super::access::described_topic;
use crate::api::operations::consumer_start::client_hash;
use crate::api::{Api, On, RequestContext};
use crate::replica::{Isolation, OffsetAsker, OffsetAt, OffsetQuery, Partition, TierOffset};
use crate::schema::api::list_offsets_request::ListOffsetsPartition;
use crate::schema::api::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use crate::schema::api::{ListOffsetsRequest, ListOffsetsResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, NodeId};

/// Each lookup in remote storage holds up to one batch in memory.
const TIERED_LOOKUPS_AT_ONCE: usize = 16;

/// Special timestamps of the request, with the version that brought them.
mod special {
    pub(super) const LATEST: i64 = -1;
    pub(super) const EARLIEST: i64 = -2;
    /// The record with the largest timestamp (KIP-734).
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    /// The first offset on local disks (KIP-405).
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    /// The last offset in tiered storage (KIP-1005).
    pub(super) const LATEST_TIERED: i64 = -5;
    /// The first offset that is not yet in tiered storage (KIP-1023).
    pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;
}

/// Who asks, as the request's replica id says.
fn asker(replica_id: NodeId) -> OffsetAsker {
    match replica_id {
        -1 => OffsetAsker::Consumer,
        -2 => OffsetAsker::Debugger,
        _ => OffsetAsker::Follower,
    }
}

/// Key 2.
pub struct ListOffsets;

impl Api for ListOffsets {
    type Request = ListOffsetsRequest;
    type Response = ListOffsetsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=11;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let isolation = Isolation::from_level(request.isolation_level);
        let claimed = asker(request.replica_id.0);
        let is_node =
            claimed == OffsetAsker::Follower && cx.is_allowed(Operation::ClusterAction, Resource::Cluster);
        let asker =
            if claimed == OffsetAsker::Follower && !is_node { OffsetAsker::Consumer } else { claimed };
        let deadline = remote_deadline(cx, request.timeout_ms);
        let client = client_hash(&cx.client_id, &format!("/{}", cx.connection.peer.ip()));
        // The health trial consumes nothing, and its lookups would evict those of consumers.
        let is_consumer = !is_node && *cx.client_id != *crate::admin::health::CLIENT_ID;
        let record = move |partition: &Partition, found: &Option<OffsetAt>| {
            if let Some(at) = found.filter(|at| at.offset >= 0 && is_consumer) {
                partition.record_offset_lookup(client, at.offset);
            }
        };
        let mut response = ListOffsetsResponse::default();
        let mut seen = std::collections::BTreeSet::new();
        // Lookups that may wait for remote storage run together, after the others.
        let mut tiered = Vec::new();
        for topic in request.topics {
            let found = described_topic(cx, is_node, &topic.name);
            let mut answers = Vec::with_capacity(topic.partitions.len());
            for wanted in &topic.partitions {
                let looked_up = if let Err(denied @ ErrorCode::TopicAuthorizationFailed) = found {
                    Err(denied)
                } else if !seen.insert((topic.name.clone(), wanted.partition_index)) {
                    // Asking twice for one partition is a client's mistake, as Kafka sees it, also where its topic is named
                    // twice. For each answer a large batch may have to be decompressed.
                    Err(ErrorCode::InvalidRequest)
                } else {
                    match found
                        .as_ref()
                        .map_err(|error| *error)
                        .and_then(|topic| topic.partition(wanted.partition_index))
                    {
                        Ok(partition) if partition.is_tiered() => {
                            tiered.push(((response.topics.len(), answers.len()), partition, wanted.clone()));
                            Ok(None)
                        }
                        Ok(partition) => look_up(cx, &partition, wanted, (isolation, asker), deadline)
                            .await
                            .inspect(|found| record(&partition, found)),
                        Err(error) => Err(error),
                    }
                };
                answers.push(partition_response(cx, wanted, looked_up));
            }
            response.topics.push(ListOffsetsTopicResponse { name: topic.name, partitions: answers });
        }
        let lookups = stream::iter(tiered).map(|(place, partition, wanted)| async move {
            let looked_up = look_up(cx, &partition, &wanted, (isolation, asker), deadline)
                .await
                .inspect(|found| record(&partition, found));
            (place, partition_response(cx, &wanted, looked_up))
        });
        let mut lookups = lookups.buffered(TIERED_LOOKUPS_AT_ONCE);
        while let Some(((topic, partition), found)) = lookups.next().await {
            response.topics[topic].partitions[partition] = found;
        }
        response
    }
}

/// When lookups in remote storage time out. From version 10 the client can choose (KIP-1075).
fn remote_deadline(cx: &RequestContext, timeout_ms: i32) -> Instant {
    let configured = cx.broker.replicas.tiering().map(|tiering| tiering.settings().list_offsets_timeout);
    let requested = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
    Instant::now() + requested.or(configured).unwrap_or_default()
}

fn partition_response(
    cx: &RequestContext,
    wanted: &ListOffsetsPartition,
    looked_up: Result<Option<OffsetAt>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let at = looked_up.ok().flatten().unwrap_or(OffsetAt::UNKNOWN);
    ListOffsetsPartitionResponse {
        partition_index: wanted.partition_index,
        error_code: looked_up.err().map_or(ErrorCode::None, |error| known_in(cx.version, error)).code(),
        timestamp: at.timestamp,
        offset: at.offset,
        leader_epoch: at.leader_epoch,
    }
}

/// Clients before version 5 know another error for what a new leader cannot tell yet (KIP-207).
fn known_in(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::OffsetNotAvailable if version < 5 => ErrorCode::LeaderNotAvailable,
        other => other,
    }
}

async fn look_up(
    cx: &RequestContext,
    partition: &std::sync::Arc<Partition>,
    wanted: &ListOffsetsPartition,
    (isolation, asker): (Isolation, OffsetAsker),
    deadline: Instant,
) -> Result<Option<OffsetAt>, ErrorCode> {
    let least_version = match wanted.timestamp {
        special::MAX_TIMESTAMP => 7,
        special::EARLIEST_LOCAL => 8,
        special::LATEST_TIERED => 9,
        special::EARLIEST_PENDING_UPLOAD => 11,
        timestamp if timestamp < special::EARLIEST_PENDING_UPLOAD => i16::MAX,
        _ => 0,
    };
    if cx.version < least_version {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if !partition.is_readable() {
        Box::pin(partition.until_readable()).await?;
    }
    if asker == OffsetAsker::Consumer {
        partition.check_not_replaced()?;
    }
    let epoch = wanted.current_leader_epoch;
    let tier_offset = |bound| Box::pin(partition.find_tier_offset(asker, bound, epoch, deadline));
    let query = match wanted.timestamp {
        special::LATEST => OffsetQuery::Latest(isolation),
        special::EARLIEST => OffsetQuery::Earliest,
        special::MAX_TIMESTAMP => OffsetQuery::MaxTimestamp(isolation),
        special::EARLIEST_LOCAL => return tier_offset(TierOffset::EarliestLocal).await,
        special::LATEST_TIERED => return tier_offset(TierOffset::LatestTiered).await,
        special::EARLIEST_PENDING_UPLOAD => return tier_offset(TierOffset::EarliestPendingUpload).await,
        timestamp => OffsetQuery::AtOrAfter(timestamp, isolation),
    };
    // A replica is told of what is there, readable or not.
    if asker == OffsetAsker::Consumer && query != OffsetQuery::Earliest {
        partition.settled().await;
    }
    if !query.reads_the_disk() {
        return partition.find_offset_for(asker, query, epoch);
    }
    Box::pin(partition.search_offset(asker, query, epoch, deadline)).await
}
