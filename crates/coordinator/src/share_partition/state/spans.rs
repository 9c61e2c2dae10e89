//! The spans of a share partition, with the indexes that make a request's cost depend only on the spans that it changes.
//!
//! A request that accepts some records and releases others changes hundreds of adjacent spans. The spans are therefore stored in
//! short arrays, which such a request passes through once, and the indexes have one entry for each of these chunks.

use std::collections::{BTreeSet, VecDeque};

use super::span::{Phase, Span};
use crate::types::{Ms, Offset};

/// The unit tests use small chunks, so that their few spans cross boundaries.
const CHUNK_SPANS_MAX: usize = if cfg!(test) { 8 } else { 32 };

/// Spans in the order of their first offsets. Neighbours that are alike are always joined.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans {
    chunks: VecDeque<Chunk>,
    indexes: Indexes,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    /// It is not empty.
    spans: Vec<(Offset, Span)>,
    /// After a change of `spans`, it is outdated until [`Spans::repair`].
    entry: Entry,
}

/// Chunks by their first offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Indexes {
    available: BTreeSet<Offset>,
    /// The chunks with a span for which [`Span::is_pending`] holds.
    pending: BTreeSet<Offset>,
    /// The chunks with an acquired span that has no acknowledgement, by the end of their first lock.
    locks: BTreeSet<(Ms, Offset)>,
    /// The chunks with a span that backs off, by the end of their first wait.
    backoffs: BTreeSet<(Ms, Offset)>,
    settled_spans: i64,
    settled_records: i64,
    backing_off_records: i64,
}

/// What the indexes hold for one chunk. The default stands for no chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Entry {
    first: Offset,
    has_available: bool,
    has_pending: bool,
    lock: Option<Ms>,
    backoff: Option<Ms>,
    settled_spans: i64,
    settled_records: i64,
    backing_off_records: i64,
}

impl Entry {
    fn of(spans: &[(Offset, Span)]) -> Entry {
        let mut entry = Entry { first: spans[0].0, ..Entry::default() };
        let earlier = |old: Option<Ms>, new: Ms| Some(old.map_or(new, |old| old.min(new)));
        for (first, span) in spans {
            let records = span.last - first + 1;
            entry.has_pending |= span.is_pending();
            match span.phase {
                Phase::Available => entry.has_available = true,
                Phase::Acquired { until, .. } if span.wanted.is_none() => {
                    entry.lock = earlier(entry.lock, until)
                }
                Phase::BackingOff { until } => {
                    entry.backoff = earlier(entry.backoff, until);
                    entry.backing_off_records += records;
                }
                Phase::Acknowledged | Phase::Archived => {
                    entry.settled_spans += 1;
                    entry.settled_records += records;
                }
                Phase::Acquired { .. } | Phase::Archiving { .. } => {}
            }
        }
        entry
    }
}

impl Indexes {
    fn replace(&mut self, old: Entry, new: Entry) {
        let [available, pending] = [|it: Entry| it.has_available, |it: Entry| it.has_pending]
            .map(|is_set| [old, new].map(|it| is_set(it).then_some(it.first)));
        replace_key(&mut self.available, available);
        replace_key(&mut self.pending, pending);
        replace_key(&mut self.locks, [old, new].map(|it| Some((it.lock?, it.first))));
        replace_key(&mut self.backoffs, [old, new].map(|it| Some((it.backoff?, it.first))));
        self.settled_spans += new.settled_spans - old.settled_spans;
        self.settled_records += new.settled_records - old.settled_records;
        self.backing_off_records += new.backing_off_records - old.backing_off_records;
    }
}

fn replace_key<K: Ord>(index: &mut BTreeSet<K>, [old, new]: [Option<K>; 2]) {
    if old != new {
        if let Some(old) = old {
            index.remove(&old);
        }
        index.extend(new);
    }
}

impl Chunk {
    /// True if the two chunks fit into one, or if the spans at their boundary have to be joined.
    fn absorbs(&self, next: &Chunk) -> bool {
        self.spans.len() + next.spans.len() <= CHUNK_SPANS_MAX
            || self.spans.last().zip(next.spans.first()).is_some_and(|(span, next)| joins(span, next))
    }

    /// Joins the spans that are alike.
    fn join(&mut self) {
        self.spans.dedup_by(|next, span| {
            let is_joined = joins(span, next);
            if is_joined {
                span.1.last = next.1.last;
            }
            is_joined
        });
    }
}

fn joins((_, span): &(Offset, Span), (next_first, next): &(Offset, Span)) -> bool {
    span.last + 1 == *next_first && span.is_like(next)
}

fn spans_of<'a>(chunks: impl Iterator<Item = &'a Chunk>) -> impl Iterator<Item = (Offset, &'a Span)> {
    chunks.flat_map(|chunk| &chunk.spans).map(|(first, span)| (*first, span))
}

impl Spans {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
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
        spans_of(self.chunks.iter())
    }

    pub(super) fn available(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.indexed(&self.indexes.available).filter(|(_, span)| span.is_available())
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = (Offset, &Span)> {
        self.indexed(&self.indexes.pending).filter(|(_, span)| span.is_pending())
    }

    fn indexed<'a>(&'a self, index: &'a BTreeSet<Offset>) -> impl Iterator<Item = (Offset, &'a Span)> {
        spans_of(index.iter().map(|first| &self.chunks[self.chunk_index(*first)]))
    }

    /// The span that has `offset`.
    pub(super) fn get(&self, offset: Offset) -> Option<&Span> {
        self.overlapping(offset, offset).next().map(|(_, span)| span)
    }

    /// The spans that have a record from `first` to `last`.
    pub(super) fn overlapping(&self, first: Offset, last: Offset) -> impl Iterator<Item = (Offset, &Span)> {
        spans_of(self.chunks.range(self.chunk_index(first)..))
            .skip_while(move |(_, span)| span.last < first)
            .take_while(move |(at, _)| *at <= last)
    }

    /// The index of the chunk that has `offset`, or of the nearest one.
    fn chunk_index(&self, offset: Offset) -> usize {
        self.chunks.partition_point(|chunk| chunk.entry.first <= offset).saturating_sub(1)
    }

    /// Adds a span whose offsets no other has.
    pub(super) fn insert(&mut self, first: Offset, span: Span) {
        assert!(span.last >= first, "a span is not empty");
        let new = (first, span);
        // A fetch appends a span for each batch of the log. Extending an acquired span leaves its chunk's entry as it is.
        if let Some(end) = self.chunks.back_mut().and_then(|chunk| chunk.spans.last_mut())
            && matches!(new.1.phase, Phase::Acquired { .. })
            && joins(end, &new)
        {
            end.1.last = new.1.last;
            return;
        }
        assert!(self.overlapping(first, new.1.last).next().is_none(), "spans do not overlap");
        if self.chunks.is_empty() {
            self.chunks.push_back(Chunk::default());
        }
        let index = self.chunk_index(first);
        let spans = &mut self.chunks[index].spans;
        spans.insert(spans.partition_point(|(at, _)| *at < first), new);
        self.repair(&[index]);
    }

    /// Changes the records from `first` to `last`.
    pub(super) fn update(&mut self, first: Offset, last: Offset, mut change: impl FnMut(&mut Span)) {
        self.update_ranges(&[(first, last, ())], |span, ()| change(span));
    }

    /// Changes the records of each range, which has its first offset, its last offset and an argument for `change`.
    /// The ranges are ascending.
    pub(super) fn update_ranges<T: Copy>(
        &mut self,
        mut ranges: &[(Offset, Offset, T)],
        mut change: impl FnMut(&mut Span, T),
    ) {
        assert!(ranges.iter().all(|range| range.0 <= range.1), "a range is not empty");
        assert!(ranges.is_sorted_by(|range, next| range.1 < next.0), "ranges do not overlap");
        let mut changed = Vec::new();
        while let Some(range) = ranges.first() {
            let index = self.chunk_index(range.0).max(changed.last().map_or(0, |index| index + 1));
            let Some(chunk) = self.chunks.get_mut(index) else { break };
            changed.push(index);
            let untouched = chunk.spans.partition_point(|(_, span)| span.last < range.0);
            let old = chunk.spans.split_off(untouched);
            let end = old.last().map_or(Offset::MIN, |(_, span)| span.last);
            chunk.spans.reserve(old.len() + ranges.partition_point(|range| range.0 <= end) + 1);
            for (mut first, mut span) in old {
                // Each turn splits off the records before the next range, or those in it.
                while let Some(&(range_first, range_last, argument)) =
                    ranges.first().filter(|range| range.0 <= span.last)
                {
                    let is_inside = range_first <= first;
                    let last = if is_inside { range_last } else { range_first - 1 };
                    if is_inside && range_last <= span.last {
                        ranges = &ranges[1..];
                    }
                    if last >= span.last {
                        change(&mut span, argument);
                        break;
                    }
                    if last >= first {
                        let mut part = Span { last, ..span.clone() };
                        if is_inside {
                            change(&mut part, argument);
                        }
                        chunk.spans.push((first, part));
                        first = last + 1;
                    }
                }
                chunk.spans.push((first, span));
            }
        }
        self.repair(&changed);
    }

    /// Changes the pending spans that `filter` selects.
    pub(super) fn update_pending(&mut self, filter: impl Fn(&Span) -> bool, change: impl FnMut(&mut Span)) {
        let firsts = self.indexes.pending.iter().copied().collect();
        self.update_each(firsts, |span| filter(span) && span.is_pending(), change);
    }

    /// Changes the spans that `filter` selects among those whose lock ends by `time`. Returns false if there are none.
    pub(super) fn update_locks(
        &mut self,
        time: Ms,
        filter: impl Fn(&Span) -> bool,
        change: impl FnMut(&mut Span),
    ) -> bool {
        let is_due = |span: &Span| {
            matches!(span.phase, Phase::Acquired { until, .. } if until <= time) && span.wanted.is_none()
        };
        self.update_each(due(&self.indexes.locks, time), |span| is_due(span) && filter(span), change)
    }

    /// Changes the spans whose back-off ends by `time`. Returns false if there are none.
    pub(super) fn update_backoffs(&mut self, time: Ms, change: impl FnMut(&mut Span)) -> bool {
        let is_due = |span: &Span| matches!(span.phase, Phase::BackingOff { until } if until <= time);
        self.update_each(due(&self.indexes.backoffs, time), is_due, change)
    }

    /// Changes the spans that `filter` selects in the chunks that begin at `firsts`.
    fn update_each(
        &mut self,
        firsts: Vec<Offset>,
        filter: impl Fn(&Span) -> bool,
        mut change: impl FnMut(&mut Span),
    ) -> bool {
        let mut changed = Vec::new();
        for first in firsts {
            let (index, mut is_changed) = (self.chunk_index(first), false);
            for (_, span) in self.chunks[index].spans.iter_mut().filter(|(_, span)| filter(span)) {
                change(span);
                is_changed = true;
            }
            changed.extend(is_changed.then_some(index));
        }
        changed.sort_unstable();
        self.repair(&changed);
        !changed.is_empty()
    }

    /// Removes the records before `offset`.
    pub(super) fn remove_before(&mut self, offset: Offset) {
        while let Some(chunk) = self.chunks.front_mut() {
            chunk.spans.drain(..chunk.spans.partition_point(|(_, span)| span.last < offset));
            if let Some((first, _)) = chunk.spans.first_mut() {
                *first = offset.max(*first);
                return self.repair(&[0]);
            }
            self.indexes.replace(chunk.entry, Entry::default());
            self.chunks.pop_front();
        }
    }

    /// Joins, merges, splits and indexes the chunks at the ascending positions `changed`.
    fn repair(&mut self, changed: &[usize]) {
        // A repair moves the chunks behind it, so the last one comes first.
        for mut index in changed.iter().rev().copied() {
            self.chunks[index].join();
            if index > 0 && self.chunks[index - 1].absorbs(&self.chunks[index]) {
                index -= 1;
            }
            while self.chunks.get(index + 1).is_some_and(|next| self.chunks[index].absorbs(next)) {
                let next = self.chunks.remove(index + 1).expect("a next chunk exists");
                self.indexes.replace(next.entry, Entry::default());
                self.chunks[index].spans.extend(next.spans);
                self.chunks[index].join();
            }
            let parts = self.chunks[index].spans.len().div_ceil(CHUNK_SPANS_MAX);
            for left in (2..=parts).rev() {
                let spans = &mut self.chunks[index].spans;
                let spans = spans.split_off(spans.len() - spans.len() / left);
                self.chunks.insert(index + 1, Chunk { spans, entry: Entry::default() });
            }
            for chunk in self.chunks.range_mut(index..index + parts) {
                let entry = Entry::of(&chunk.spans);
                self.indexes.replace(std::mem::replace(&mut chunk.entry, entry), entry);
                chunk.spans.shrink_to(2 * CHUNK_SPANS_MAX);
            }
        }
    }

    /// Panics unless the indexes match the spans, and neighbours differ. It skips large states, whose tests would take minutes.
    pub(super) fn check(&self) {
        if self.iter().nth(500).is_some() {
            return;
        }
        let mut expected = Indexes::default();
        for chunk in &self.chunks {
            assert!(chunk.spans.len() <= CHUNK_SPANS_MAX, "a long chunk is split");
            assert_eq!(chunk.entry, Entry::of(&chunk.spans), "the entry matches its chunk");
            expected.replace(Entry::default(), chunk.entry);
        }
        assert_eq!(self.indexes, expected, "the indexes match the chunks");
        let mut neighbours = self.iter().zip(self.iter().skip(1));
        assert!(!neighbours.any(|(span, next)| span.1.is_like(next.1)), "spans that are alike are joined");
    }
}

/// The first offsets of the chunks in `deadlines` that are due by `time`.
fn due(deadlines: &BTreeSet<(Ms, Offset)>, time: Ms) -> Vec<Offset> {
    deadlines.range(..=(time, Offset::MAX)).map(|it| it.1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Rng;

    /// Compares the spans with a model that has a delivery count for each record.
    #[test]
    fn changes_of_any_ranges_reach_exactly_their_records() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut below = |limit: Offset| rng.below(limit as u64) as Offset;
            let (mut spans, mut start, mut model) = (Spans::default(), 0, Vec::new());
            for _ in 0..60 {
                let (end, count) = (model.len() as Offset, below(3) as i16);
                model.extend(std::iter::repeat_n(count, 1 + below(30) as usize));
                spans.insert(end, Span::new(model.len() as Offset - 1, Phase::Acknowledged, count));

                let (mut ranges, mut first, step) = (Vec::new(), below(end + 1), 1 + below(40));
                for _ in 0..below(40) {
                    let last = first + below(step);
                    ranges.push((first, last, below(3) as i16));
                    first = last + 1 + below(step);
                }
                spans.update_ranges(&ranges, |span, add| span.count = (span.count + add) % 3);
                for &(first, last, add) in &ranges {
                    let records = model.iter_mut().take(last as usize + 1).skip(first as usize);
                    records.for_each(|count| *count = (*count + add) % 3);
                }
                if below(8) == 0 {
                    let all = spans.chunks.iter().map(|chunk| chunk.entry.first).collect();
                    spans.update_each(all, |span| span.count == count, |span| span.count = 0);
                    model.iter_mut().filter(|it| **it == count).for_each(|it| *it = 0);
                }
                start += below(20).min(model.len() as Offset - start);
                spans.remove_before(start);

                spans.check();
                let records =
                    spans.iter().flat_map(|(first, span)| (first..=span.last).map(|at| (at, span.count)));
                assert!(records.eq((0..).zip(model.iter().copied()).skip(start as usize)), "seed {seed}");
                let (lengths, mut small) = (spans.chunks.iter().map(|chunk| chunk.spans.len()), 0);
                for length in lengths {
                    small = if length <= CHUNK_SPANS_MAX / 4 { small + 1 } else { 0 };
                    assert!(small <= 1, "seed {seed}: small chunks are merged");
                }
            }
        }
    }
}
