//! Compares each read of a group with the previous one, to find where its clients work (pure).
//!
//! OffsetFetch returns no commit times, so only a change shows that a client works at the source. A new mirror coordinator starts
//! without this history. It then replaces no offset that was committed here, and reports it if the source's is ahead.
//! Copied offsets need no history, because the group coordinator stores their origin. Nor does a group that has moved to the source
//! through an opposite mirror, because the source then reports the ages of its commits.

use std::collections::BTreeMap;

use super::plan::get;
use super::source_groups::SourceGroup;
use crate::coordinator::group::mirror::rpc::{COMMITTER_ACTIVE_MS, LocalGroup, is_superseded};
use crate::types::{Ms, Offset, PartitionIndex, TopicId};

#[derive(Default)]
pub(super) struct GroupHistory {
    partitions: BTreeMap<(TopicId, PartitionIndex), PartitionHistory>,
    had_source_members: bool,
    /// When a client last committed at the source while the group had no members there.
    non_member_commit_at: Option<Ms>,
}

#[derive(Clone, Copy)]
struct PartitionHistory {
    source_offset: Offset,
    local_version: Option<Offset>,
    follows: bool,
    /// True if the source's offset was lowered after the last local commit.
    is_rewound: bool,
}

impl GroupHistory {
    /// Records a read of both clusters, and sets [`SourceGroup::has_committer`]. `writes_back` selects the topics whose local
    /// commits the mirror repeats at the source.
    pub(super) fn observe(
        &mut self,
        local: &LocalGroup,
        source: &mut SourceGroup,
        writes_back: &dyn Fn(TopicId) -> bool,
        now: Ms,
    ) {
        let (mut before, mut has_commit) = (std::mem::take(&mut self.partitions), false);
        // A held group with members at the source is the common case, and needs no history.
        let needs_history = local.unheld.is_some() || source.members == 0;
        for (&topic, positions) in source.offsets.iter().filter(|_| needs_history) {
            let adopts = local.unheld.as_ref().is_some_and(|group| {
                let is_unused = group.offsets.get(&topic).is_none_or(|it| it.values().all(|it| it.is_copied));
                group.has_followed || ((local.members == 0 || group.reads_only_local_topics) && is_unused)
            });
            for (&index, position) in positions {
                let (offset, earlier) = (position.offset, before.remove(&(topic, index)));
                let stored = local.unheld.as_ref().and_then(|it| get(&it.offsets, topic, index)).copied();
                let is_written_back = writes_back(topic) && stored.is_some_and(|it| offset <= it.offset);
                let is_committed = earlier.is_some_and(|it| it.source_offset != offset) && !is_written_back;
                has_commit |= is_committed;
                let local_version = stored.map(|it| it.version);
                let unchanged = earlier.filter(|it| it.local_version == local_version);
                let follows = match local.unheld.as_ref().zip(stored) {
                    None => adopts,
                    Some((_, stored)) if stored.is_copied => true,
                    Some((group, stored)) => {
                        // A local commit is never lowered. It is given up once the source has the same offset, or has passed it.
                        let is_newer = source.has_followed
                            && get(&source.commit_ages_ms, topic, index)
                                .is_some_and(|it| is_superseded(stored.age_ms, *it));
                        let is_passed = offset > stored.offset
                            && (is_newer || unchanged.is_some_and(|it| it.follows || is_committed));
                        group.has_followed && (offset == stored.offset || is_passed)
                    }
                };
                let is_rewound = !follows
                    && unchanged
                        .is_some_and(|it| it.is_rewound || (is_committed && offset < it.source_offset));
                self.partitions.insert(
                    (topic, index),
                    PartitionHistory { source_offset: offset, local_version, follows, is_rewound },
                );
            }
        }
        // The source hides an offset while a transaction commits it.
        self.partitions.extend(before.into_iter().filter(|(key, _)| source.unstable.contains(&key.0)));
        if has_commit && source.members == 0 && !self.had_source_members {
            self.non_member_commit_at = Some(now);
        }
        self.had_source_members = source.members > 0;
        source.has_committer = self.non_member_commit_at.is_some_and(|at| now - at < COMMITTER_ACTIVE_MS);
    }

    /// True if the offset of a group that is not held is copied.
    pub(super) fn follows(&self, topic: TopicId, index: PartitionIndex) -> bool {
        self.partitions.get(&(topic, index)).is_some_and(|it| it.follows)
    }

    /// True if the local commit is older than a rewind at the source.
    pub(super) fn is_rewound(&self, topic: TopicId, index: PartitionIndex) -> bool {
        self.partitions.get(&(topic, index)).is_some_and(|it| it.is_rewound)
    }
}
