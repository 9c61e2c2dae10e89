//! The spans of a share partition, with the indexes that make a request's cost depend only on the spans that it changes.

use std::collections::{BTreeMap, BTreeSet};

use super::span::{Phase, Span};
use crate::types::{Ms, Offset};

/// Spans by their first offset. Neighbours that are alike are always joined.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans {
    all: BTreeMap<Offset, Span>,
    indexes: Indexes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Indexes {
    available: BTreeSet<Offset>,
    /// The spans for which [`Span::is_pending`] holds.
    pending: BTreeSet<Offset>,
    /// The acquired spans without an acknowledgement, by the end of their lock.
    locks: BTreeSet<(Ms, Offset)>,
    /// The spans that back off, by the end of their wait.
    backoffs: BTreeSet<(Ms, Offset)>,
    settled_spans: i64,
    settled_records: i64,
    backing_off_records: i64,
}

/// What the indexes hold for one span. The default stands for no span.
#[derive(Clone, Copy, Default)]
struct Entry {
    is_available: bool,
    is_pending: bool,
    lock: Option<Ms>,
    backoff: Option<Ms>,
    settled_records: i64,
    backing_off_records: i64,
}

impl Entry {
    fn of(first: Offset, span: &Span) -> Entry {
        let records = span.last - first + 1;
        let mut entry = Entry { is_pending: span.is_pending(), ..Entry::default() };
        match span.phase {
            Phase::Available => entry.is_available = true,
            Phase::Acquired { until, .. } => entry.lock = span.wanted.is_none().then_some(until),
            Phase::BackingOff { until } => {
                (entry.backoff, entry.backing_off_records) = (Some(until), records)
            }
            Phase::Acknowledged | Phase::Archived => entry.settled_records = records,
            Phase::Archiving { .. } => {}
        }
        entry
    }
}

impl Indexes {
    fn replace(&mut self, first: Offset, old: Entry, new: Entry) {
        let (flagged, timed) =
            (|is_set: bool| is_set.then_some(first), |until: Option<Ms>| Some((until?, first)));
        replace_key(&mut self.available, flagged(old.is_available), flagged(new.is_available));
        replace_key(&mut self.pending, flagged(old.is_pending), flagged(new.is_pending));
        replace_key(&mut self.locks, timed(old.lock), timed(new.lock));
        replace_key(&mut self.backoffs, timed(old.backoff), timed(new.backoff));
        self.settled_spans += new.settled_records.signum() - old.settled_records.signum();
        self.settled_records += new.settled_records - old.settled_records;
        self.backing_off_records += new.backing_off_records - old.backing_off_records;
    }
}

fn replace_key<K: Ord>(index: &mut BTreeSet<K>, old: Option<K>, new: Option<K>) {
    if old != new {
        if let Some(old) = old {
            index.remove(&old);
        }
        index.extend(new);
    }
}

impl Spans {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn settled_spans(&self) -> i64 {
        self.indexes.settled_spans
    }

    pub(super) fn settled_records(&self) -> i64 {
        self.indexes.settled_records
    }

    pub(super) fn backing_off_records(&self) -> i64 {
        self.indexes.backing_off_records
    }

    pub(super) fn first_lock_end(&self) -> Option<Ms> {
        self.indexes.locks.first().map(|it| it.0)
    }

    pub(super) fn first_backoff_end(&self) -> Option<Ms> {
        self.indexes.backoffs.first().map(|it| it.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.all.iter().map(|(&first, span)| (first, span))
    }

    pub(super) fn available(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.indexes.available.iter().map(|first| (*first, &self.all[first]))
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.indexes.pending.iter().map(|first| (*first, &self.all[first]))
    }

    /// The span that has `offset`.
    pub(super) fn get(&self, offset: Offset) -> Option<&Span> {
        self.all.range(..=offset).next_back().map(|it| it.1).filter(|span| span.last >= offset)
    }

    /// The spans that have a record from `first` to `last`, the last one first.
    pub(super) fn overlapping(&self, first: Offset, last: Offset) -> impl Iterator<Item = &Span> {
        self.all.range(..=last).rev().map(|it| it.1).take_while(move |span| span.last >= first)
    }

    /// Adds a span whose offsets no other has.
    pub(super) fn insert(&mut self, first: Offset, span: Span) {
        let last = span.last;
        self.put(first, span);
        self.join(first, last);
    }

    /// Changes the records from `first` to `last`.
    pub(super) fn update(&mut self, first: Offset, last: Offset, mut change: impl FnMut(&mut Span)) {
        assert!(first <= last, "a range is not empty");
        // The parts that begin at `first` and after `last`, where a span has to be split.
        let (mut inside, mut behind) = (None, None);
        for (&at, span) in self.all.range_mut(..=last).rev().take_while(|it| it.1.last >= first) {
            let old = Entry::of(at, span);
            if span.last > last {
                behind = Some(span.clone());
                span.last = last;
            }
            if at < first {
                change(inside.insert(span.clone()));
                span.last = first - 1;
            } else {
                change(span);
            }
            self.indexes.replace(at, old, Entry::of(at, span));
        }
        if let Some(span) = inside {
            self.put(first, span);
        }
        if let Some(span) = behind {
            self.put(last + 1, span);
        }
        self.join(first, last);
    }

    /// Changes the pending spans that `filter` selects.
    pub(super) fn update_pending(&mut self, filter: impl Fn(&Span) -> bool, change: impl FnMut(&mut Span)) {
        self.update_each(self.indexes.pending.iter().copied().collect(), filter, change);
    }

    /// Changes the spans that `filter` selects among those whose lock ends by `time`. Returns false if there are none.
    pub(super) fn update_locks(
        &mut self,
        time: Ms,
        filter: impl Fn(&Span) -> bool,
        change: impl FnMut(&mut Span),
    ) -> bool {
        self.update_each(due(&self.indexes.locks, time), filter, change)
    }

    /// Changes the spans whose back-off ends by `time`. Returns false if there are none.
    pub(super) fn update_backoffs(&mut self, time: Ms, change: impl FnMut(&mut Span)) -> bool {
        self.update_each(due(&self.indexes.backoffs, time), |_| true, change)
    }

    fn update_each(
        &mut self,
        firsts: Vec<Offset>,
        filter: impl Fn(&Span) -> bool,
        mut change: impl FnMut(&mut Span),
    ) -> bool {
        let mut changed: Vec<(Offset, Offset)> = Vec::new();
        for first in firsts {
            let span = self.all.get_mut(&first).expect("an indexed span exists");
            if !filter(span) {
                continue;
            }
            let old = Entry::of(first, span);
            change(span);
            self.indexes.replace(first, old, Entry::of(first, span));
            match changed.last_mut() {
                Some((_, last)) if *last + 1 == first => *last = span.last,
                _ => changed.push((first, span.last)),
            }
        }
        // Joining any earlier would remove spans that `firsts` still names.
        changed.iter().for_each(|&(first, last)| self.join(first, last));
        !changed.is_empty()
    }

    /// Removes the records before `offset`.
    pub(super) fn remove_before(&mut self, offset: Offset) {
        while let Some((&first, _)) = self.all.first_key_value().filter(|it| *it.0 < offset) {
            let span = self.take(first);
            if span.last >= offset {
                self.put(offset, span);
            }
        }
    }

    /// Removes the first span if it is settled, and returns its last offset.
    pub(super) fn pop_settled(&mut self) -> Option<Offset> {
        let (&first, _) = self.all.first_key_value().filter(|(_, span)| span.phase.is_terminal())?;
        Some(self.take(first).last)
    }

    /// Panics unless the indexes match the spans, and neighbours differ. It skips large states, whose tests would take minutes.
    pub(super) fn check(&self) {
        if self.all.len() > 500 {
            return;
        }
        let mut expected = Indexes::default();
        self.iter()
            .for_each(|(first, span)| expected.replace(first, Entry::default(), Entry::of(first, span)));
        assert_eq!(self.indexes, expected, "the indexes match the spans");
        let mut neighbours = self.all.values().zip(self.all.values().skip(1));
        assert!(!neighbours.any(|(span, next)| span.is_like(next)), "spans that are alike are joined");
    }

    /// Joins the spans from `first` to `last` with each other and with their neighbours, where they are alike.
    fn join(&mut self, first: Offset, last: Offset) {
        let (mut spans, mut joined) = (self.all.range(..=last + 1).rev().peekable(), Vec::new());
        while let Some((&at, span)) = spans.next().filter(|it| *it.0 >= first)
            && let Some(&(&before_at, before)) = spans.peek()
        {
            if before.last + 1 == at && before.is_like(span) {
                joined.push((before_at, at));
            }
        }
        for (before_at, at) in joined {
            let last = self.take(at).last;
            let before = self.all.get_mut(&before_at).expect("spans are joined from the last to the first");
            let old = Entry::of(before_at, before);
            before.last = last;
            self.indexes.replace(before_at, old, Entry::of(before_at, before));
        }
    }

    fn put(&mut self, first: Offset, span: Span) {
        assert!(span.last >= first, "a span is not empty");
        self.indexes.replace(first, Entry::default(), Entry::of(first, &span));
        let replaced = self.all.insert(first, span);
        assert!(replaced.is_none(), "spans do not overlap");
    }

    fn take(&mut self, first: Offset) -> Span {
        let span = self.all.remove(&first).expect("a span begins there");
        self.indexes.replace(first, Entry::of(first, &span), Entry::default());
        span
    }
}

/// The first offsets of the spans in `deadlines` that are due by `time`.
fn due(deadlines: &BTreeSet<(Ms, Offset)>, time: Ms) -> Vec<Offset> {
    deadlines.range(..=(time, Offset::MAX)).map(|it| it.1).collect()
}
