//! Serves the share group calls of MirrorGroups, at the coordinator of each group.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;

use super::{ask, make_state_topic, share_groups_enabled};
use crate::admin::CLIENT_SOFTWARE_NAME;
use crate::api::RequestContext;
use crate::coordinator::group::Command;
use crate::coordinator::group::mirror::rpc::{
    GroupsResult, LocalShareGroup, LocalShareOffset, ShareCall, ShareWrite,
};
use crate::coordinator::group::mirror::share;
use crate::coordinator::routing::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, partition_of};
use crate::coordinator::share::command::Summary;
use crate::metadata::MetadataImage;
use crate::schema::mirror::{ShareOrigins, to_json};
use crate::types::{CollectBTree, PartitionIndex, TopicId};

/// A mirror sends a tenth of this.
pub(in crate::api) const SHARE_CALLS_MAX: usize = 1000;

pub(in crate::api) async fn serve_mirror(
    cx: &RequestContext,
    calls: Vec<(String, ShareCall)>,
) -> GroupsResult {
    let served = calls.into_iter().map(|(name, call)| serve(cx, name, call));
    join_all(served).await.into_iter().fold(GroupsResult::default(), GroupsResult::merge)
}

async fn serve(cx: &RequestContext, name: String, call: ShareCall) -> GroupsResult {
    let (id, mut result) = (Arc::<str>::from(name.as_str()), GroupsResult::default());
    let outcome = match call {
        ShareCall::Describe(topics) => {
            describe(cx, id, &topics).await.map(|it| _ = result.share_groups.insert(name.clone(), it))
        }
        ShareCall::Write(offsets) => {
            // If the write were cancelled halfway, the first member would start at `share.auto.offset.reset`.
            let (owned, (sender, written)) = (cx.clone(), oneshot::channel());
            cx.broker.tasks.spawn("mirror share offsets", async move {
                _ = sender.send(write(&owned, id, offsets).await);
            });
            written.await.unwrap_or_else(|_| Err("the broker is stopping".to_owned()))
        }
    };
    match outcome {
        Ok(()) => result.names.push(name),
        Err(why) => _ = result.rejected.insert(name, why),
    }
    result
}

fn shard_of(cx: &RequestContext, id: &str) -> Result<PartitionIndex, String> {
    partition_of(&cx.broker.image(), CONSUMER_OFFSETS, id)
        .ok_or_else(|| format!("{CONSUMER_OFFSETS} does not exist yet"))
}

async fn describe(cx: &RequestContext, id: Arc<str>, topics: &[TopicId]) -> Result<LocalShareGroup, String> {
    let unusable = |why: &str| Ok(LocalShareGroup { obstacle: Some(why.to_owned()), ..Default::default() });
    if !share_groups_enabled(cx) {
        return unusable("share groups are disabled in this cluster: share.version is 0");
    } else if !cx.broker.config.group_share_state_is_kept {
        return unusable(
            "this cluster stores no share group state: group.share.persister.class.name is empty",
        );
    }
    let group = Arc::clone(&id);
    let called = cx
        .broker
        .groups
        .call(shard_of(cx, &id)?, move |hard, _, cx, _| share::describe(hard, cx.cluster, &group));
    let described = called.await.map_err(|why| format!("its coordinator is not available: {why}"))?;
    let Some((mut initialized, mut local)) = described else { return unusable(share::OTHER_TYPE) };
    let mut partitions = Vec::new();
    for topic in topics {
        partitions
            .extend(initialized.remove(topic).into_iter().flat_map(|it| it.1).map(|index| (*topic, index)));
    }
    for (topic, index, summary) in cx.broker.share.states().summarize(id, partitions).await {
        let summary = summary.map_err(|code| format!("{SHARE_GROUP_STATE} returns {}", code.name()))?;
        let start = (summary.start_offset >= 0).then_some(summary.start_offset);
        let offset = start.map(|start| LocalShareOffset { start, is_used: is_used(&summary) });
        local.offsets.entry(topic).or_default().extend(offset.map(|it| (index, it)));
    }
    Ok(local)
}

/// True if a member has fetched from this partition of a copy. The leader then stores its epoch, which is above 0 on every copy.
fn is_used(summary: &Summary) -> bool {
    summary.leader_epoch > 0
}

async fn write(cx: &RequestContext, id: Arc<str>, write: ShareWrite) -> Result<(), String> {
    make_state_topic(cx).await;
    if cx.broker.image().topics().get(SHARE_GROUP_STATE).is_none() {
        return Err(format!(
            "{SHARE_GROUP_STATE} does not exist yet. Check share.coordinator.state.topic.replication.factor if this persists"
        ));
    }
    let (group, offsets) = (Arc::clone(&id), write.offsets.clone());
    let called = cx.broker.groups.call(shard_of(cx, &id)?, move |hard, soft, cx, out| {
        share::begin_write(hard, soft, cx, &group, &write, out)
    });
    let state_epoch = called.await.map_err(|why| format!("its coordinator is not available: {why}"))??;
    let mut starts = BTreeMap::new();
    for (topic, of_topic) in offsets {
        starts.extend(of_topic.into_iter().map(|(index, start)| ((topic, index), start)));
    }
    let (mut initialized, mut result) = (Vec::new(), Ok(()));
    for (topic, index, outcome) in cx.broker.share.states().reset(Arc::clone(&id), state_epoch, &starts).await
    {
        match outcome {
            Ok(()) => initialized.push((topic, index)),
            Err(code) => result = Err(format!("{SHARE_GROUP_STATE} returns {}", code.name())),
        }
    }
    let recorded = ask(cx, &id, Command::ShareInitialized(Arc::clone(&id), initialized)).await;
    result.and(recorded.map(drop).map_err(|why| format!("its coordinator is not available: {why}")))
}

/// Collects the [`ShareOrigins`] of a DescribeShareGroupOffsets response.
pub(super) struct OriginsReport(ShareOrigins);

impl OriginsReport {
    pub(super) fn new(image: &MetadataImage, group: &str) -> OriginsReport {
        let followed = image.mirrors().filter(|it| image.mirrored_share_group(&it.name, group).is_some());
        let followed_clusters = followed.map(|it| it.source_cluster_id.clone()).collect_btree();
        OriginsReport(ShareOrigins { followed_clusters, ..ShareOrigins::default() })
    }

    pub(super) fn add(
        &mut self,
        image: &MetadataImage,
        (id, index): (TopicId, PartitionIndex),
        summary: &Summary,
    ) {
        let Some(topic) = image.topics().get_by_id(id) else { return };
        if summary.delivery_complete_count == -1 && summary.start_offset >= 0 {
            self.0
                .initial_offsets
                .entry(topic.name.to_string())
                .or_default()
                .insert(index, summary.start_offset);
        }
        let copy = image.mirrored_topic(id).filter(|it| it.state.is_copying() && is_used(summary));
        self.0.used_copies.extend(copy.and_then(|it| it.source_id).map(|it| (topic.name.to_string(), it)));
    }

    /// Without the initial offsets, the receiver starts at the log start offset, so they are left out of a message that is too long.
    pub(super) fn into_message(self, cx: &RequestContext) -> Option<StrBytes> {
        let is_own_client =
            cx.connection.software.lock().as_ref().is_some_and(|it| it.0.as_str() == CLIENT_SOFTWARE_NAME);
        if !is_own_client || self.0 == ShareOrigins::default() {
            return None;
        }
        let whole = to_json(&self.0);
        let shortened = to_json(&ShareOrigins { initial_offsets: BTreeMap::new(), ..self.0 });
        [whole, shortened].into_iter().find(|it| i16::try_from(it.len()).is_ok()).map(StrBytes::from_string)
    }
}
