//! Decides which mirrors of the other cluster a failback of all topics reverses (pure).

use std::collections::BTreeSet;

use super::Overview;
use crate::schema::mirror::MirrorOptions;
use crate::types::CollectBTree;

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
