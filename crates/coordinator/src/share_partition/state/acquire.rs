//! Records are handed out.

use std::ops::ControlFlow;

use super::span::{Cause, MemberId, Phase, Span};
use super::{Limits, ShareState, given_up};
use crate::types::{Ms, Offset};

/// How closely the number of records is kept to (KIP-1206).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Batches of the log stay whole, so a few more records may be handed out than asked for.
    BatchOptimized,
    /// Never more records than asked for.
    RecordLimit,
}

impl Mode {
    /// Kafka's number.
    pub fn from_code(code: i8) -> Option<Mode> {
        match code {
            0 => Some(Mode::BatchOptimized),
            1 => Some(Mode::RecordLimit),
            _ => None,
        }
    }
}

/// What a batch of the log holds for the member that asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Records.
    Records,
    /// The marker of a transaction. It comes with the records before it or not at all: a client that was given nothing else would
    /// fetch nothing more until it is polled again.
    Marker,
    /// The marker of a transaction whose records were taken back. It comes in their place, as in Kafka.
    LoneMarker,
    /// Nothing: what transactions took back, or compaction has emptied.
    Nothing,
}

/// A batch of the log that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Its base offset.
    pub first: Offset,
    /// Offset of its last record.
    pub last: Offset,
    /// What is in it.
    pub content: Content,
}

/// What a member asks for, and what the log has.
#[derive(Clone, Copy, Debug)]
pub struct Acquire<'a> {
    /// Who asks.
    pub member: &'a MemberId,
    /// Where the log was read from: [`ShareState::next_fetch_offset`] then.
    pub from: Offset,
    /// What was found there, in order.
    pub fetched: &'a [Fetched],
    /// The most records.
    pub records_max: i64,
    /// Records per range that is handed out, where they can be told apart by batches of the log.
    pub batch_records: i64,
    /// How closely to keep to that.
    pub mode: Mode,
}

/// A range of records that a member holds now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// Offset of the first.
    pub first: Offset,
    /// Offset of the last.
    pub last: Offset,
    /// How often they were delivered, this time included.
    pub count: i16,
}

/// What was handed out so far.
struct Taken {
    ranges: Vec<Acquired>,
    records: i64,
    /// New records that may still be brought in.
    room: i64,
    /// How many may come together, once there are some that have failed often.
    few: Option<i64>,
    /// The available ranges that are acquired (true) or given up (false). They are changed together at the end.
    again: Vec<(Offset, Offset, bool)>,
}

impl ShareState {
    /// Hands out records: first those that are available again, then new ones. All of them are acquired by the member for
    /// the lock's duration.
    ///
    /// Records that have failed often are handed out in smaller and smaller ranges, and alone for the last time, so that one
    /// that cannot be processed does not take others with it.
    pub fn acquire(&mut self, ask: &Acquire<'_>, now: Ms, limits: &Limits) -> Vec<Acquired> {
        let (Some(front), true) = (ask.fetched.first(), ask.records_max > 0) else { return Vec::new() };
        // What was expected before the first batch has been compacted away.
        self.archive_available(ask.from, front.first - 1);
        if self.spans.is_empty() && front.first > self.end {
            (self.start, self.end) = (front.first, front.first);
        }
        let (end, room) = (self.end, self.capacity(limits));
        let mut taken = Taken { ranges: Vec::new(), records: 0, room, few: None, again: Vec::new() };
        let mut before = front.first - 1;
        for batch in ask.fetched {
            self.archive_available(before + 1, batch.first - 1);
            before = batch.last;
            if batch.last < self.start {
                continue;
            }
            if self.acquire_of_batch(ask, batch, now, limits, &mut taken).is_break() {
                break;
            }
        }
        self.spans.update_ranges(&taken.again, |span, is_acquired| {
            if is_acquired {
                span.phase = Phase::Acquired { member: ask.member.clone(), until: now + limits.lock_ms };
                span.count += 1;
                span.has_backed_off = false;
            } else {
                span.phase = given_up(Cause::DeliveryCount, limits);
                span.unsaved = true;
            }
        });
        let new = taken.ranges.iter().filter(|range| range.last >= end);
        let new: Vec<_> = new.map(|it| (it.first.max(end), it.last, it.last - it.first + 1)).collect();
        self.spans.update_ranges(&new, |span, together| span.together = together);
        self.advance_start();
        taken.ranges
    }

    /// Breaks once nothing more is to be handed out.
    fn acquire_of_batch(
        &mut self,
        ask: &Acquire<'_>,
        batch: &Fetched,
        now: Ms,
        limits: &Limits,
        taken: &mut Taken,
    ) -> ControlFlow<()> {
        if taken.records >= ask.records_max {
            return ControlFlow::Break(());
        }
        let first = batch.first.max(self.start);
        let until = now + limits.lock_ms;
        // A range is not begun anew within a batch, unless something is in between.
        let begins = taken.ranges.last().is_some_and(|range| batch.first - range.first >= ask.batch_records);
        let mut split_here = begins && ask.mode == Mode::BatchOptimized;
        if batch.content != Content::Records {
            self.archive_available(first, batch.last);
            let is_new = batch.last >= self.end && taken.room > 0;
            let comes = match batch.content {
                Content::LoneMarker => true,
                Content::Marker => taken.records > 0,
                Content::Records | Content::Nothing => false,
            };
            if is_new && comes {
                self.fill_to(first, Phase::Archived);
                self.acquire_new(ask.member, batch.last, until, true, taken, &mut split_here);
            } else if is_new {
                self.fill_to(batch.last + 1, Phase::Archived);
            }
            return ControlFlow::Continue(());
        }
        self.acquire_again(ask, batch, limits, taken, &mut split_here)?;
        if batch.last < self.end {
            return ControlFlow::Continue(());
        }
        if taken.room == 0 || taken.few.is_some() {
            return ControlFlow::Break(());
        }
        // In between is nothing that the log still has.
        self.fill_to(first, Phase::Archived);
        let from = self.end;
        let mut last = batch.last;
        if ask.mode == Mode::RecordLimit {
            last = last.min(from + (ask.records_max - taken.records).min(taken.room) - 1);
        }
        if last < from {
            return ControlFlow::Break(());
        }
        self.acquire_new(ask.member, last, until, false, taken, &mut split_here);
        ControlFlow::Continue(())
    }

    /// Hands out what is available again. Breaks once nothing more is to be handed out.
    fn acquire_again(
        &self,
        ask: &Acquire<'_>,
        batch: &Fetched,
        limits: &Limits,
        taken: &mut Taken,
        split_here: &mut bool,
    ) -> ControlFlow<()> {
        // No checksum covers a base offset, so a corrupt batch can overlap the one before it.
        let begin = taken.again.last().map_or(batch.first, |before| batch.first.max(before.1 + 1));
        if begin > batch.last || begin >= self.end {
            return ControlFlow::Continue(());
        }
        for (first, span) in self.spans.overlapping(begin, batch.last).filter(|it| it.1.is_available()) {
            let (from, last, count) = (first.max(begin), span.last.min(batch.last), span.count);
            let together = span.together.max(batch.last - batch.first + 1);
            if count >= limits.deliveries_max {
                taken.again.push((from, last, false));
                continue;
            }
            let few = isolated(count, together, limits);
            if taken.records > 0 && few.is_some() != taken.few.is_some() {
                return ControlFlow::Break(());
            }
            taken.few = few.map(|few| few.min(taken.few.unwrap_or(few)));
            let left = taken.few.map_or(last - from + 1, |few| few - taken.records);
            if left <= 0 {
                return ControlFlow::Break(());
            }
            let mut to = last.min(from + left - 1);
            if ask.mode == Mode::RecordLimit {
                to = to.min(from + (ask.records_max - taken.records) - 1);
            }
            taken.again.push((from, to, true));
            taken.add(Acquired { first: from, last: to, count: count + 1 }, split_here);
            if to < last || ask.mode == Mode::RecordLimit && taken.records >= ask.records_max {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Hands out for the first time what is behind the end, up to `last`.
    fn acquire_new(
        &mut self,
        member: &MemberId,
        last: Offset,
        until: Ms,
        is_marker: bool,
        taken: &mut Taken,
        split_here: &mut bool,
    ) {
        let from = self.end;
        let phase = Phase::Acquired { member: member.clone(), until };
        self.spans.insert(from, Span { is_marker, ..Span::new(last, phase, 1) });
        self.end = last + 1;
        taken.room = (taken.room - (last - from + 1)).max(0);
        taken.add(Acquired { first: from, last, count: 1 }, split_here);
    }

    /// Archives what is available between two offsets.
    fn archive_available(&mut self, first: Offset, last: Offset) {
        let first = first.max(self.start);
        if last < first || first >= self.end {
            return;
        }
        self.spans.update(first, last, |span| {
            if span.is_available() {
                span.phase = Phase::Archived;
                span.unsaved = true;
            }
        });
    }
}

impl Taken {
    fn add(&mut self, range: Acquired, split_here: &mut bool) {
        self.records += range.last - range.first + 1;
        match self.ranges.last_mut() {
            Some(before) if before.last + 1 == range.first && before.count == range.count && !*split_here => {
                before.last = range.last;
            }
            _ => self.ranges.push(range),
        }
        *split_here = false;
    }
}

/// How many records that were delivered `count` times may be handed out together, if fewer than usual, and then nothing
/// else with them. The first time `together` came, be they in one batch of the log or in several.
fn isolated(count: i16, together: i64, limits: &Limits) -> Option<i64> {
    // With two deliveries, every second one would be alone.
    if limits.deliveries_max <= 2 {
        return None;
    }
    if count >= limits.deliveries_max - 1 {
        return Some(1);
    }
    let throttled_from = (limits.deliveries_max + 1) / 2;
    (count >= throttled_from).then(|| (together >> (count - throttled_from + 1).min(62)).max(1))
}
