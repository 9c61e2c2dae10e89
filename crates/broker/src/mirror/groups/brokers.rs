//! Sends MirrorGroups to this cluster's group coordinators and partition leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::Serialize;
use tokio::time::timeout;

use crate::coordinator::group::mirror::rpc::{
    GroupsCall, GroupsResult, LocalShareGroup, ShardCall, ShareCall,
};
use crate::coordinator::routing::{CONSUMER_OFFSETS, partition_of};
use crate::metadata::MetadataImage;
use crate::mirror::context::MirrorContext;
use crate::schema::messages::mirror::MirrorGroupsRequest;
use crate::schema::mirror::to_json;
use crate::types::{NodeId, PartitionIndex, TopicId};

const TIMEOUT_MS: u16 = 5_000;
/// A quarter of what a request may have.
const WRITE_BYTES_MAX: usize = 4 << 20;

pub(super) struct LocalBrokers<'a> {
    pub(super) context: &'a MirrorContext,
    pub(super) mirror: &'a str,
    pub(super) image: &'a MetadataImage,
}

impl LocalBrokers<'_> {
    pub(super) async fn call(&self, broker: NodeId, call: GroupsCall) -> GroupsResult {
        if !self.image.brokers().unfenced().any(|it| it.id == broker) {
            return GroupsResult::failed("a partition has no leader".to_owned());
        }
        // A broker serves the requests of one connection in turn.
        let lane = if matches!(call, GroupsCall::ShareGroups { .. }) {
            "mirror-share-groups"
        } else {
            "mirror-groups"
        };
        let request = MirrorGroupsRequest::new(&call, TIMEOUT_MS.into());
        let limit = Duration::from_millis(TIMEOUT_MS.into());
        let result = match timeout(limit, self.context.call_broker(broker, lane, &request)).await {
            Ok(Ok(response)) => response.result().map_err(|(_, why)| why),
            Ok(Err(why)) => Err(why),
            Err(_) => Err(format!("no response within {TIMEOUT_MS} ms")),
        };
        result.unwrap_or_else(|why| GroupsResult::failed(format!("broker {broker}: {why}")))
    }

    async fn call_all(&self, calls: Vec<(NodeId, GroupsCall)>) -> GroupsResult {
        let calls = calls.into_iter().map(|(broker, call)| self.call(broker, call));
        join_all(calls).await.into_iter().fold(GroupsResult::default(), GroupsResult::merge)
    }

    async fn call_shards(&self, calls: Vec<(PartitionIndex, ShardCall)>) -> GroupsResult {
        let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (shard, call) in calls {
            let leader = self.image.topics().partition(CONSUMER_OFFSETS, shard).map_or(-1, |it| it.leader);
            by_leader.entry(leader).or_default().push((shard, call));
        }
        let sender = self.context.node_id;
        let call =
            |(leader, calls)| (leader, GroupsCall::Shards { mirror: self.mirror.to_owned(), sender, calls });
        self.call_all(by_leader.into_iter().map(call).collect()).await
    }

    pub(super) async fn call_every_shard(&self, call: &(dyn Fn() -> ShardCall + Sync)) -> GroupsResult {
        let Some(topic) = self.image.topics().get(CONSUMER_OFFSETS) else { return GroupsResult::default() };
        let calls = topic.iter().map(|(shard, _)| (shard, call())).collect();
        self.call_shards(calls).await
    }

    fn shard_of(&self, group: &str) -> PartitionIndex {
        partition_of(self.image, CONSUMER_OFFSETS, group).unwrap_or(-1)
    }

    pub(super) async fn describe(&self, names: &[String]) -> GroupsResult {
        let mut by_shard: BTreeMap<PartitionIndex, Vec<String>> = BTreeMap::new();
        for name in names {
            by_shard.entry(self.shard_of(name)).or_default().push(name.clone());
        }
        self.call_shards(by_shard.into_iter().map(|(shard, it)| (shard, ShardCall::Describe(it))).collect())
            .await
    }

    /// Sends `writes` in the calls that `call` creates.
    pub(super) async fn write<W: Serialize>(
        &self,
        mut writes: Vec<(String, W)>,
        call: fn(Vec<(String, W)>) -> ShardCall,
    ) -> GroupsResult {
        let mut result = GroupsResult::default();
        while !writes.is_empty() {
            let (mut by_shard, mut bytes) = (BTreeMap::<PartitionIndex, Vec<_>>::new(), 0);
            while bytes < WRITE_BYTES_MAX
                && let Some(write) = writes.pop()
            {
                bytes += to_json(&write).len();
                by_shard.entry(self.shard_of(&write.0)).or_default().push(write);
            }
            let calls = by_shard.into_iter().map(|(shard, it)| (shard, call(it))).collect();
            result = result.merge(self.call_shards(calls).await);
        }
        result
    }

    /// Returns the described groups, and the reason for each call that failed.
    pub(super) async fn call_share_groups(
        &self,
        calls: Vec<(String, ShareCall)>,
    ) -> (BTreeMap<String, LocalShareGroup>, BTreeMap<String, String>) {
        let (mut failed, mut by_leader) = (BTreeSet::new(), BTreeMap::<NodeId, Vec<_>>::new());
        for (name, call) in calls {
            let partition = self.image.topics().partition(CONSUMER_OFFSETS, self.shard_of(&name));
            failed.insert(name.clone());
            by_leader.entry(partition.map_or(-1, |it| it.leader)).or_default().push((name, call));
        }
        let sender = self.context.node_id;
        let call = |(leader, calls)| {
            (leader, GroupsCall::ShareGroups { mirror: self.mirror.to_owned(), sender, calls })
        };
        let mut result = self.call_all(by_leader.into_iter().map(call).collect()).await;
        result.names.iter().for_each(|name| _ = failed.remove(name));
        let unavailable = format!("its coordinator is not available: {}", result.error.unwrap_or_default());
        for name in failed {
            result.rejected.entry(name).or_insert_with(|| unavailable.clone());
        }
        (result.share_groups, result.rejected)
    }

    pub(super) async fn bounds(&self, topics: BTreeSet<TopicId>) -> GroupsResult {
        let mut by_leader: BTreeMap<NodeId, BTreeSet<TopicId>> = BTreeMap::new();
        for topic in topics.into_iter().filter_map(|id| self.image.topics().get_by_id(id)) {
            for (_, partition) in topic.iter() {
                by_leader.entry(partition.leader).or_default().insert(topic.id);
            }
        }
        let calls =
            by_leader.into_iter().map(|(leader, it)| (leader, GroupsCall::Bounds(Vec::from_iter(it))));
        self.call_all(calls.collect()).await
    }
}
