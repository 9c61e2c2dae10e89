//! The state on its way to the share coordinator.

use super::ShareState;
use super::span::{AckId, Span};
use crate::coordinator::share::StateBatch;
use crate::coordinator::share::command::Write;
use crate::types::{ErrorCode, Offset};

impl ShareState {
    /// What has to be kept now, if anything has and no write is under way. It shows the state in which the partition will be
    /// once it is kept.
    pub fn begin_write(&mut self) -> Option<Write> {
        if self.writing.is_some() {
            return None;
        }
        let has_changed = self.start > self.start_written
            || self.resync
            || !self.open_acks.is_empty()
            || self.spans.pending().any(|(_, span)| span.unsaved);
        if !has_changed && !self.tells_start {
            return None;
        }
        let mut start = self.start;
        for (_, span) in self.spans.iter().take_while(|(_, span)| span.prospect().is_terminal()) {
            start = span.last + 1;
        }
        let mut write = Write {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: start,
            // There may be nothing new to say of records. As long as nobody has said more, the group has read nothing, and
            // administrators are told of no start.
            delivery_complete_count: -1,
            batches: Vec::new(),
        };
        // Every record before the new start offset is settled or about to be.
        let mut complete = self.spans.settled_records() - (start - self.start);
        let (mut all, mut pending) = (self.spans.iter(), self.spans.pending());
        let spans: &mut dyn Iterator<Item = (Offset, &Span)> = if self.resync { &mut all } else { &mut pending };
        for (first, span) in spans {
            if span.wanted.is_some() && span.prospect().is_terminal() {
                complete += span.last - first + 1;
            }
            if span.last >= start && (span.wanted.is_some() || span.unsaved || self.resync) {
                let (state, last) = (span.prospect().code(), span.last);
                push(&mut write.batches, StateBatch { first, last, state, count: span.count });
            }
        }
        drop((all, pending));
        self.spans.update_pending(|span| span.unsaved, |span| span.unsaved = false);
        if has_changed {
            write.delivery_complete_count = i32::try_from(complete).unwrap_or(i32::MAX);
        }
        self.writing = Some(AckId(self.last_ack));
        self.start_written = start;
        (self.tells_start, self.resync) = (false, false);
        Some(write)
    }

    /// The write that was under way has ended. Names the acknowledgements that went with it. After a failure their records are
    /// held as before; whether the coordinator has them is not known.
    pub fn end_write(&mut self, outcome: Result<(), ErrorCode>) -> Vec<(AckId, Result<(), ErrorCode>)> {
        let Some(up_to) = self.writing.take() else { return Vec::new() };
        let is_written = |span: &Span| span.wanted.as_ref().is_some_and(|wanted| wanted.ack <= up_to);
        self.spans.update_pending(is_written, |span| {
            if let Some(wanted) = span.wanted.take().filter(|_| outcome.is_ok()) {
                span.phase = wanted.phase;
            }
        });
        self.resync |= outcome.is_err();
        self.advance_start();
        self.open_acks.extract_if(.., |ack| *ack <= up_to).map(|ack| (ack, outcome)).collect()
    }
}

/// Adds a batch, joined with the one before if they are alike.
fn push(batches: &mut Vec<StateBatch>, batch: StateBatch) {
    match batches.last_mut() {
        Some(before)
            if before.last + 1 == batch.first
                && (before.state, before.count) == (batch.state, batch.count) =>
        {
            before.last = batch.last;
        }
        _ => batches.push(batch),
    }
}
