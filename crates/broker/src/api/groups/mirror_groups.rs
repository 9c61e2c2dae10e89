//! MirrorGroups: a mirror's coordinator reads and writes the groups of this broker. A private RPC between brokers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::api::auto_create::auto_create;
use crate::api::share::{SHARE_CALLS_MAX, serve_mirror};
use crate::api::{Api, On, RequestContext, large_json};
use crate::coordinator::group::mirror;
use crate::coordinator::group::mirror::rpc::{GroupsCall, GroupsResult, ShardCall};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::replica::{Isolation, OffsetQuery, ReplicaManager};
use crate::schema::messages::mirror::{MirrorGroupsRequest, MirrorResponse};
use crate::types::{CollectBTree, ErrorCode, NodeId, PartitionIndex, TopicId};

/// Bounds the memory of a request that names partitions which do not exist.
const CONCURRENT_SHARDS: usize = 1024;
/// A description takes hundreds of bytes, even of a group that does not exist. A mirror asks for 500 at a time.
const DESCRIBED_GROUPS_MAX: usize = 10_000;

/// Key 10043.
#[doc(hidden)]
pub struct MirrorGroups;

impl Api for MirrorGroups {
    type Request = MirrorGroupsRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: MirrorGroupsRequest) -> MirrorResponse {
        let result =
            match large_json::parse(cx, request.json.len(), move || request.body::<GroupsCall>()).await {
                Err(why) => return MirrorResponse::error(ErrorCode::InvalidRequest, &why),
                Ok(GroupsCall::CreateOffsetsTopic) => {
                    auto_create(cx, [CONSUMER_OFFSETS].into_iter()).await;
                    GroupsResult::default()
                }
                Ok(GroupsCall::Bounds(topics)) => {
                    let replicas = Arc::clone(&cx.broker.replicas);
                    cx.broker.tasks.run_blocking(move || bounds(&replicas, &topics)).await.unwrap_or_default()
                }
                Ok(GroupsCall::ShareGroups { mirror, sender, calls }) => {
                    if calls.len() > SHARE_CALLS_MAX {
                        let why = format!("A request names at most {SHARE_CALLS_MAX} share groups.");
                        return MirrorResponse::error(ErrorCode::InvalidRequest, &why);
                    }
                    if cx.broker.image().mirror_coordinator(&mirror) == Some(sender) {
                        Box::pin(serve_mirror(cx, calls)).await
                    } else {
                        GroupsResult::failed(format!("broker {sender} does not coordinate the mirror"))
                    }
                }
                Ok(GroupsCall::Shards { mirror, sender, calls }) => {
                    if let Some(shard) = repeated_shard(&calls) {
                        let why = format!("The request names {CONSUMER_OFFSETS}-{shard} more than once.");
                        return MirrorResponse::error(ErrorCode::InvalidRequest, &why);
                    }
                    let described = calls.iter().map(|(_, call)| match call {
                        ShardCall::Describe(names) => names.len(),
                        _ => 0,
                    });
                    if described.sum::<usize>() > DESCRIBED_GROUPS_MAX {
                        let why = format!("A request describes at most {DESCRIBED_GROUPS_MAX} groups.");
                        return MirrorResponse::error(ErrorCode::InvalidRequest, &why);
                    }
                    let (mirror, mut calls, mut result) =
                        (Arc::<str>::from(mirror), calls.into_iter(), GroupsResult::default());
                    // The sender treats a result with an error as incomplete.
                    while calls.len() > 0 && result.error.is_none() {
                        let mut running = Vec::new();
                        for (shard, call) in calls.by_ref().take(CONCURRENT_SHARDS) {
                            running.push(call_shard(cx, shard, Arc::clone(&mirror), sender, call));
                        }
                        result = join_all(running).await.into_iter().fold(result, GroupsResult::merge);
                    }
                    result
                }
            };
        MirrorResponse::ok(&result)
    }
}

fn repeated_shard(calls: &[(PartitionIndex, ShardCall)]) -> Option<PartitionIndex> {
    let mut seen = BTreeSet::new();
    calls.iter().map(|it| it.0).find(|shard| !seen.insert(*shard))
}

async fn call_shard(
    cx: &RequestContext,
    shard: PartitionIndex,
    name: Arc<str>,
    sender: NodeId,
    call: ShardCall,
) -> GroupsResult {
    let called = cx
        .broker
        .groups
        .call(shard, move |hard, soft, cx, out| mirror::handle(hard, soft, cx, (&name, sender), call, out));
    called.await.unwrap_or_else(|why| GroupsResult::failed(format!("{CONSUMER_OFFSETS}-{shard}: {why}")))
}

/// Leaves out the partitions whose high watermark may be stale, as ListOffsets does.
fn bounds(replicas: &ReplicaManager, topics: &[TopicId]) -> GroupsResult {
    let mut result = GroupsResult::default();
    for &id in topics {
        let Some(topic) = replicas.topic_by_id(id) else { continue };
        let led = topic.iter().filter_map(|partition| {
            let end = partition.find_offset(OffsetQuery::Latest(Isolation::ReadUncommitted), -1).ok()??;
            Some((partition.index(), (partition.try_log_offsets().ok()?.0, end.offset)))
        });
        result.bounds.insert(id, led.collect_btree());
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_shard_is_found() {
        let repeated = |shards: [PartitionIndex; 3]| repeated_shard(&shards.map(|it| (it, ShardCall::List)));
        assert_eq!([repeated([-1, 0, 1]), repeated([1, 0, 1])], [None, Some(1)]);
    }
}
