//! Decides the start offset of one share partition (pure).
//!
//! No mirror holds a share group, so its members may have worked in either cluster. Lowering an offset only repeats records. It is
//! raised only to an offset below which the source's group has settled every record.

use crate::coordinator::group::mirror::rpc::LocalShareOffset;
use crate::types::Offset;

#[derive(Clone, Copy)]
pub(super) struct Facts {
    pub(super) local: Option<LocalShareOffset>,
    pub(super) has_local_members: bool,
    /// `None` if the source reports no start offset.
    pub(super) source: Option<Offset>,
    pub(super) has_source_members: bool,
    /// [`Facts::target`] in the previous round.
    pub(super) previous: Option<Offset>,
    /// The local log start offset and high watermark.
    pub(super) bounds: (Offset, Offset),
}

impl Facts {
    /// The source's offset, limited to the local log. After a failover, new records take the offsets above that.
    pub(super) fn target(&self) -> Option<Offset> {
        self.source.map(|it| it.min(self.bounds.1))
    }

    /// The offset to write, if any.
    pub(super) fn decide(&self) -> Option<Offset> {
        let Some(local) = self.local else { return self.target().or(Some(self.bounds.0)) };
        if self.has_local_members {
            return None;
        }
        // Kafka also reports no offset while a share coordinator is unavailable, so an earlier one stays.
        let target = self.target().unwrap_or(local.start.min(self.bounds.1));
        // Once members have worked here, an idle source must undo neither their progress nor a reset.
        let follows = !local.is_used
            || self.has_source_members
            || local.start > self.bounds.1
            || self.previous.is_some_and(|it| target.cmp(&it) == target.cmp(&local.start));
        (follows && target != local.start).then_some(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(local: Offset, is_used: bool, source: Offset) -> Facts {
        Facts {
            local: Some(LocalShareOffset { start: local, is_used }),
            has_local_members: false,
            source: Some(source),
            has_source_members: false,
            previous: Some(source),
            bounds: (2, 100),
        }
    }

    #[test]
    fn an_unused_partition_follows_in_both_directions_within_the_log() {
        for (source, written) in [(50, None), (70, Some(70)), (10, Some(10)), (500, Some(100))] {
            assert_eq!(Facts { previous: None, ..facts(50, false, source) }.decide(), written);
        }
    }

    #[test]
    fn an_unknown_source_offset_gives_the_log_start_but_replaces_nothing() {
        let unknown = Facts { source: None, has_source_members: true, ..facts(50, false, 0) };
        assert_eq!(unknown.decide(), None);
        assert_eq!(Facts { local: None, ..unknown }.decide(), Some(2));
    }

    #[test]
    fn members_here_get_only_missing_offsets() {
        let active = Facts { has_local_members: true, has_source_members: true, ..facts(50, true, 70) };
        assert_eq!(active.decide(), None);
        assert_eq!(Facts { local: None, ..active }.decide(), Some(70));
    }

    #[test]
    fn a_used_partition_follows_only_a_source_that_works_or_moves_past_it() {
        for source in [10, 70] {
            assert_eq!(facts(50, true, source).decide(), None);
            assert_eq!(Facts { previous: None, ..facts(50, true, source) }.decide(), None);
            assert_eq!(Facts { has_source_members: true, ..facts(50, true, source) }.decide(), Some(source));
        }
        for (previous, source, written) in
            [(60, 70, Some(70)), (20, 10, Some(10)), (10, 20, None), (80, 70, None)]
        {
            assert_eq!(Facts { previous: Some(previous), ..facts(50, true, source) }.decide(), written);
        }
    }

    #[test]
    fn an_offset_beyond_the_log_is_lowered() {
        assert_eq!(facts(120, true, 90).decide(), Some(90));
        assert_eq!(Facts { source: None, ..facts(120, true, 0) }.decide(), Some(100));
    }
}
