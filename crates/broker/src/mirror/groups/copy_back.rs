//! Prepares the offsets that a group has committed on the source's copies of local topics (pure). The group's coordinator decides which
//! of them replace a local offset.

use super::plan::{Planner, each, get, position_at};
use super::source_groups::SourceGroup;
use crate::coordinator::group::mirror::rpc::{ByPartition, CopyBack, GroupsResult, SourceCommit};
use crate::schema::mirror::SkippedGroup;
use crate::types::Ms;

const CONFLICT: &str =
    "the group has also committed in this cluster. To copy them, run `ottla groups delete-offsets` here";
const HIDDEN: &str = "the mirror's user lacks Describe on the source's copies of these topics";

/// `elapsed_ms` is the time since the read of `source` began. A partition without a leader waits for the next round.
pub(super) fn plan(planner: &Planner<'_>, source: &SourceGroup, elapsed_ms: Ms) -> Option<CopyBack> {
    let mut offsets = ByPartition::new();
    for (topic, index, commit) in each(&source.commits_on_copies) {
        let partition = planner.image.topics().partition_by_id(topic, index);
        let Some((partition, &(start, end))) = partition.zip(get(planner.bounds, topic, index)) else {
            continue;
        };
        // A consumer whose offset is outside the log applies `auto.offset.reset`, whose default skips every record.
        let position = position_at(commit.position.offset.min(end).max(start), &commit.position, partition);
        let age_ms = commit.age_ms.saturating_add(elapsed_ms);
        offsets.entry(topic).or_default().insert(index, SourceCommit { position, age_ms });
    }
    (!offsets.is_empty()).then_some(CopyBack { has_followed: source.has_followed, offsets })
}

/// What is not copied back for the group `name`, after its write has returned `result`. `failure` is set if that did not apply.
pub(super) fn skipped(
    planner: &Planner<'_>,
    (name, source): (&str, &SourceGroup),
    result: &GroupsResult,
    failure: Option<&str>,
) -> Option<SkippedGroup> {
    let (reason, topics) = if let Some(why) = failure {
        (why, Vec::from_iter(source.commits_on_copies.keys()))
    } else if let Some(topics) = result.conflicts.get(name) {
        (CONFLICT, Vec::from_iter(topics))
    } else {
        (HIDDEN, Vec::from_iter(&source.hidden_originals))
    };
    let names =
        topics.into_iter().filter_map(|id| Some(planner.image.topics().get_by_id(*id)?.name.to_string()));
    Some(SkippedGroup { reason: super::printable(reason), topics: names.collect() })
        .filter(|it| !it.topics.is_empty())
}
