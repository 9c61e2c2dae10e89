//! Decides which mirrors of the other cluster a failback of all topics reverses (pure).

use std::collections::BTreeSet;

use super::{Overview, TopicView};
use crate::admin::topics::Topic;
use crate::schema::mirror::MirrorOptions;
use crate::types::{CollectBTree, TopicId};

/// Removes the topics of the mirrors that an earlier failback has reversed into another mirror than `name`, unless nothing else is
/// left. In a two-way set-up they remain from a failover of the other direction.
pub(super) fn omit_reversed_mirrors(theirs: &mut Overview, ours: &Overview, name: &str, locals: &[Topic]) {
    let copies = ours.topics().filter(|it| it.topic.mirror != name && it.topic.state.is_copy());
    let originals: BTreeSet<TopicId> = copies.filter_map(|it| it.topic.source_id).collect_btree();
    let local_ids: BTreeSet<&str> = locals.iter().map(|it| it.id.as_str()).collect_btree();
    let is_left = |it: &&TopicView| {
        let has_original = it.topic.source_id.is_some_and(|id| local_ids.contains(&*id.to_string()));
        !originals.contains(&it.topic.id) && (has_original || it.topic.state.is_copy())
    };
    let mirror_of = |it: &TopicView| it.topic.mirror.clone();
    let left: BTreeSet<String> = theirs.topics().filter(is_left).map(mirror_of).collect_btree();
    let reversed = theirs.topics().filter(|it| originals.contains(&it.topic.id)).map(mirror_of);
    let reversed: BTreeSet<String> =
        reversed.filter(|it| !left.is_empty() && !left.contains(it)).collect_btree();
    theirs.detached_topics.retain(|it| !reversed.contains(&it.topic.mirror));
}

/// Removes the topics of the mirrors that have switched none, and returns a note for each such mirror. In a two-way set-up they carry
/// the other direction, and must keep running.
///
/// A mirror stays if the `existing` reverse mirror selects all of its topics, because the operator has then left out its switch. All
/// stay if none would.
pub(super) fn omit_running_mirrors(
    theirs: &mut Overview,
    existing: Option<&MirrorOptions>,
) -> Result<Vec<String>, String> {
    let selected = existing.map(|it| it.topics.compile()).transpose()?;
    let switched = theirs.topics().filter(|it| !it.topic.state.is_copy());
    let mut reversed: BTreeSet<String> = switched.map(|it| it.topic.mirror.clone()).collect_btree();
    let mut running: BTreeSet<String> = theirs.topics().map(|it| it.topic.mirror.clone()).collect_btree();
    if let Some(selected) = selected {
        let is_selected = |mirror: &&String| {
            theirs
                .topics()
                .filter(|it| it.topic.mirror == **mirror)
                .all(|it| selected.selects_topic(&it.name))
        };
        reversed.extend(running.iter().filter(is_selected).cloned());
    }
    running.retain(|it| !reversed.is_empty() && !reversed.contains(it));
    theirs.detached_topics.retain(|it| !running.contains(&it.topic.mirror));
    let note = |name: &String| {
        format!(
            "Mirror {name} of the other cluster keeps copying from this one, and its topics stay writable here"
        )
    };
    Ok(running.iter().map(note).collect())
}
