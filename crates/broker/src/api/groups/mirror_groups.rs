//! MirrorGroups: a mirror's coordinator reads and writes the groups of this broker. A private RPC between brokers.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::api::auto_create::auto_create;
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::mirror;
use crate::coordinator::group::mirror::rpc::{GroupsCall, GroupsResult, ShardCall};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::replica::{Isolation, OffsetQuery, ReplicaManager};
use crate::schema::messages::mirror::{MirrorGroupsRequest, MirrorResponse};
use crate::types::{CollectBTree, ErrorCode, NodeId, PartitionIndex, TopicId};

/// Key 10043.
#[doc(hidden)]
pub struct MirrorGroups;

impl Api for MirrorGroups {
    type Request = MirrorGroupsRequest;
    type Response = MirrorResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: MirrorGroupsRequest) -> MirrorResponse {
        let result = match request.body::<GroupsCall>() {
            Err(why) => return MirrorResponse::error(ErrorCode::InvalidRequest, &why),
            Ok(GroupsCall::CreateOffsetsTopic) => {
                auto_create(cx, [CONSUMER_OFFSETS].into_iter()).await;
                GroupsResult::default()
            }
            Ok(GroupsCall::Bounds(topics)) => {
                let replicas = Arc::clone(&cx.broker.replicas);
                cx.broker.tasks.run_blocking(move || bounds(&replicas, &topics)).await.unwrap_or_default()
            }
            Ok(GroupsCall::Shards { mirror, sender, calls }) => {
                let calls = calls
                    .into_iter()
                    .map(|(shard, call)| call_shard(cx, shard, mirror.clone(), sender, call));
                join_all(calls).await.into_iter().fold(GroupsResult::default(), GroupsResult::merge)
            }
        };
        MirrorResponse::ok(&result)
    }
}

async fn call_shard(
    cx: &RequestContext,
    shard: PartitionIndex,
    name: String,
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
