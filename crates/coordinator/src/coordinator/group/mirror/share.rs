//! The group coordinator's part in copying the start offsets of a share group. The share coordinators store the offsets themselves.

use std::collections::BTreeSet;

use super::calls::TOPIC_CHANGED;
use super::rpc::{LocalShareGroup, ShareWrite};
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::shard::{GroupShard, Soft};
use crate::coordinator::group::share::{Topics, offsets};
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::shard::{Cx, Output};
use crate::metadata::MetadataImage;
use crate::types::CollectBTree;

pub const OTHER_TYPE: &str =
    "this cluster has a consumer group of that name. Delete it, or exclude the group";

/// The partitions that have a state, and the group without its offsets. `None` if the name belongs to another type of group.
pub fn describe(hard: &Hard, image: &MetadataImage, id: &str) -> Option<(Topics, LocalShareGroup)> {
    let Some(group) = hard.share(id) else { return (!hard.groups.contains_key(id)).then(Default::default) };
    let subscribed = group.subscribed().filter_map(|name| image.topics().get(name)).map(|it| it.id);
    let members = group.members.len().try_into().unwrap_or(u32::MAX);
    let local = LocalShareGroup { members, subscribed: subscribed.collect_btree(), ..Default::default() };
    Some((offsets::positions(group), local))
}

/// Creates the group if necessary, and returns the state epoch for the new offsets. Unlike a reset, this allows members, because
/// they may read other topics.
pub fn begin_write(
    hard: &Hard,
    soft: &mut Soft,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
    write: &ShareWrite,
    out: &mut Output<GroupShard>,
) -> Result<i32, &'static str> {
    let (initialized, _) = describe(hard, cx.cluster, id).ok_or(OTHER_TYPE)?;
    let is_current = write
        .topics
        .iter()
        .all(|it| cx.cluster.mirrored_topic(it.id).is_some_and(|own| own.generation <= it.generation));
    if !is_current {
        return Err(TOPIC_CHANGED);
    }
    let (mut topics, mut has_new_partition) = (Topics::new(), false);
    for (topic, starts) in &write.offsets {
        let topic = cx.cluster.topics().get_by_id(*topic).ok_or(TOPIC_CHANGED)?;
        if starts.keys().any(|index| topic.partition(*index).is_none()) {
            return Err(TOPIC_CHANGED);
        }
        let indexes: BTreeSet<_> = starts.keys().copied().collect_btree();
        has_new_partition |= initialized.get(&topic.id).is_none_or(|it| !indexes.is_subset(&it.1));
        topics.insert(topic.id, (topic.name.clone(), indexes));
    }
    if has_new_partition {
        // A member that joins meanwhile would otherwise initialize these partitions again, at `share.auto.offset.reset`.
        soft.positions_asked.insert(id.clone(), cx.monotonic);
    }
    Ok(offsets::reinitialize(id, &hard.share(id).cloned().unwrap_or_default(), &topics, &mut out.records))
}
