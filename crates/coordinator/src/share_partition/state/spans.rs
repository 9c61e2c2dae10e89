//! The spans of a share partition, with the indexes that keep a request's cost independent of how many records back off.

use std::collections::{BTreeMap, BTreeSet};

use super::span::{Phase, Span};
use crate::types::{Ms, Offset};

/// Spans by their first offset. Neighbours that are alike are always joined.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans {
    all: BTreeMap<Offset, Span>,
    /// The spans for which [`Span::is_active`] holds.
    active: BTreeSet<Offset>,
    /// The spans that back off, by the end of their wait.
    waiting: BTreeSet<(Ms, Offset)>,
    settled_spans: i64,
    settled_records: i64,
    backing_off_records: i64,
}

impl Spans {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn settled_spans(&self) -> i64 {
        self.settled_spans
    }

    pub(super) fn settled_records(&self) -> i64 {
        self.settled_records
    }

    pub(super) fn backing_off_records(&self) -> i64 {
        self.backing_off_records
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.all.iter().map(|(&first, span)| (first, span))
    }

    pub(super) fn active(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.active.iter().map(|first| (*first, &self.all[first]))
    }

    /// The spans that have a record from `first` to `last`.
    pub(super) fn overlapping(&self, first: Offset, last: Offset) -> impl Iterator<Item = (Offset, &Span)> {
        let before = self.all.range(..first).next_back().filter(|(_, span)| span.last >= first);
        before.into_iter().chain(self.all.range(first..=last)).map(|(&first, span)| (first, span))
    }

    /// The end of the first back-off, with the range of its records.
    pub(super) fn first_waiting(&self) -> Option<(Ms, Offset, Offset)> {
        self.waiting.first().map(|&(until, first)| (until, first, self.all[&first].last))
    }

    /// Adds a span whose offsets no other has.
    pub(super) fn insert(&mut self, mut first: Offset, mut span: Span) {
        let before = self.all.range(..first).next_back();
        if let Some((&at, _)) = before.filter(|(_, before)| before.last + 1 == first && before.is_like(&span))
        {
            span = Span { last: span.last, ..self.take(at) };
            first = at;
        }
        if self.all.get(&(span.last + 1)).is_some_and(|next| span.is_like(next)) {
            span.last = self.take(span.last + 1).last;
        }
        self.put(first, span);
    }

    /// Changes the records from `first` to `last`.
    pub(super) fn update(&mut self, first: Offset, last: Offset, mut change: impl FnMut(&mut Span)) {
        for (first, mut span) in self.remove(first, last) {
            change(&mut span);
            self.insert(first, span);
        }
    }

    /// Changes the active spans that `filter` selects. Returns false if there are none.
    pub(super) fn update_active(
        &mut self,
        filter: impl Fn(&Span) -> bool,
        mut change: impl FnMut(&mut Span),
    ) -> bool {
        let selected: Vec<Offset> = self.active().filter(|it| filter(it.1)).map(|it| it.0).collect();
        let removed: Vec<_> = selected.iter().map(|&first| (first, self.take(first))).collect();
        for (first, mut span) in removed {
            change(&mut span);
            self.insert(first, span);
        }
        !selected.is_empty()
    }

    /// Removes the records from `first` to `last`, and returns their spans.
    pub(super) fn remove(&mut self, first: Offset, last: Offset) -> Vec<(Offset, Span)> {
        self.split(first);
        self.split(last + 1);
        let firsts: Vec<Offset> = self.all.range(first..=last).map(|(&first, _)| first).collect();
        firsts.into_iter().map(|first| (first, self.take(first))).collect()
    }

    /// Removes the first span if it is settled, and returns its last offset.
    pub(super) fn pop_settled(&mut self) -> Option<Offset> {
        let (&first, _) = self.all.first_key_value().filter(|(_, span)| span.phase.is_terminal())?;
        Some(self.take(first).last)
    }

    /// Makes `offset` the first of a span, if a span has it.
    fn split(&mut self, offset: Offset) {
        let covering = self.all.range(..offset).next_back().filter(|(_, span)| span.last >= offset);
        let Some((&first, _)) = covering else { return };
        let rest = self.take(first);
        self.put(first, Span { last: offset - 1, ..rest.clone() });
        self.put(offset, rest);
    }

    fn put(&mut self, first: Offset, span: Span) {
        assert!(span.last >= first, "a span is not empty");
        if span.is_active() {
            self.active.insert(first);
        }
        if let Phase::BackingOff { until } = span.phase {
            self.waiting.insert((until, first));
        }
        self.count(first, &span, 1);
        let replaced = self.all.insert(first, span);
        assert!(replaced.is_none(), "spans do not overlap");
    }

    fn take(&mut self, first: Offset) -> Span {
        let span = self.all.remove(&first).expect("a span begins there");
        self.active.remove(&first);
        if let Phase::BackingOff { until } = span.phase {
            self.waiting.remove(&(until, first));
        }
        self.count(first, &span, -1);
        span
    }

    fn count(&mut self, first: Offset, span: &Span, sign: i64) {
        let records = sign * (span.last - first + 1);
        if span.phase.is_terminal() {
            self.settled_spans += sign;
            self.settled_records += records;
        } else if matches!(span.phase, Phase::BackingOff { .. }) {
            self.backing_off_records += records;
        }
    }
}
