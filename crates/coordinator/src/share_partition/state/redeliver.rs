//! Delivers settled records again, for the replay of dead letters to one group.

use super::span::{Phase, Span};
use super::{ShareState, TRACKED_MAX};
use crate::coordinator::share::command::Write;
use crate::coordinator::share::reopen;
use crate::types::Offset;

impl ShareState {
    /// Grows with every redelivery and every reset of the offsets.
    pub(crate) fn state_epoch(&self) -> i32 {
        self.state_epoch
    }

    /// The offsets that cannot be delivered again yet: the unsettled ones, or all if too many records are tracked.
    pub(crate) fn not_redeliverable(&self, offsets: &[Offset]) -> Vec<Offset> {
        let is_full = self.tracked() + 2 * offsets.len() as i64 > TRACKED_MAX;
        let is_settled = |offset: Offset| {
            offset < self.start || self.spans.get(offset).is_some_and(|span| span.phase.is_terminal())
        };
        offsets.iter().copied().filter(|&offset| is_full || !is_settled(offset)).collect()
    }

    /// The write that reopens `offsets` in the share coordinator. No other write may be in flight until its outcome is known.
    pub(crate) fn redelivery_write(&self, offsets: &[Offset]) -> Write {
        assert!(self.writing.is_none(), "one write at a time");
        reopen::request(self.state_epoch, self.leader_epoch, offsets)
    }

    /// The share coordinator has reopened `offsets`, which are ascending.
    pub(crate) fn redelivered(&mut self, offsets: &[Offset]) {
        self.state_epoch += 1;
        if let Some(&first) = offsets.first().filter(|&&first| first < self.start) {
            // The coordinator may not know yet that the start offset had passed these records.
            self.spans.insert(first, Span { unsaved: true, ..Span::new(self.start - 1, Phase::Archived, 0) });
            self.start = first;
            self.start_written = self.start_written.min(first);
        }
        for &offset in offsets {
            self.spans.update(offset, offset, |span| *span = Span::new(offset, Phase::Available, 0));
        }
        self.check();
    }
}
