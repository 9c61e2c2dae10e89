//! Compares the records of partitions in two clusters.
//!
//! Equal batches are compared as bytes, and only the others are decoded. The keys of the records that one log lacks are collected, and
//! looked up in a second pass whenever they fill their memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use futures_util::StreamExt as _;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::cursor::{Cursor, FIRST_FETCH_BYTES, Outcome, ReadError, StoredBatch, fetch_bytes_for};
use super::fetcher::Fetcher;
use super::keys::{KeyedRecord, UnmatchedKeys};
use super::report::{FindingKind, Progress};
use super::site::Site;
use crate::admin::AdminError;
use crate::admin::record::{self, StoredRecord};
use crate::types::{Offset, ProducerId, TopicPartition};
use crate::wire::batch::BatchHeader;

const CONCURRENT_PARTITIONS: usize = 64;
/// This many small logs take the place and the buffer of one partition.
const SMALL_LOGS_PER_PARTITION: usize = 4;
/// The partitions that are being compared share this, in each cluster.
const BUFFER_BYTES: usize = 64 << 20;
const FETCH_BYTES_MAX: usize = 8 << 20;
/// Each partition may collect this many keys. A few at a time may collect more, in about 50 MB each.
const FEW_KEYS: usize = 4096;
const MANY_KEYS: usize = 800_000;
const PARTITIONS_WITH_MANY_KEYS: usize = 2;
/// A partition's last range of a kind grows to include the further ones.
const RANGES_MAX: usize = 20;
/// How often the second pass follows the end of a log that grows.
const EXTENSIONS_MAX: usize = 8;

/// What to compare of one partition.
pub(in crate::admin::mirrors) struct LogPair {
    pub(in crate::admin::mirrors) partition: TopicPartition,
    pub(in crate::admin::mirrors) is_compacted: bool,
    /// The log start offset and the high watermark in each cluster.
    pub(in crate::admin::mirrors) source: Range<Offset>,
    pub(in crate::admin::mirrors) copy: Range<Offset>,
    /// The offsets that must be equal. They are in the source's log, and may begin before the copy's.
    pub(in crate::admin::mirrors) offsets: Range<Offset>,
    /// Set for a quick verification.
    pub(in crate::admin::mirrors) parts: Option<Parts>,
    /// Set for a failback, after which the copy decides all outcomes: the first offset of each transaction that its failover aborted.
    pub(in crate::admin::mirrors) aborted_by_failover: Option<BTreeMap<ProducerId, Offset>>,
}

/// What a quick verification compares.
pub(in crate::admin::mirrors) enum Parts {
    /// All offsets of a log whose copy has this size.
    SmallLog { bytes: usize },
    /// In the order of their offsets.
    Ranges(Vec<Range<Offset>>),
}

impl LogPair {
    /// Its share of the comparisons that run at once.
    fn weight(&self) -> usize {
        if matches!(self.parts, Some(Parts::SmallLog { .. })) { 1 } else { SMALL_LOGS_PER_PARTITION }
    }
}

#[derive(Default)]
pub(in crate::admin::mirrors) struct Compared {
    pub(in crate::admin::mirrors) differences: BTreeMap<FindingKind, Vec<Range<Offset>>>,
    /// The offsets that could not be compared, and the cause.
    pub(in crate::admin::mirrors) failure: Option<(Range<Offset>, AdminError)>,
    /// The copy has compacted a value away that the source still has, because of a tombstone.
    pub(in crate::admin::mirrors) has_cleaned_deletion: bool,
    /// The copy has removed records of a transaction that is open at the source, so its marker may be gone too.
    pub(in crate::admin::mirrors) has_cleaned_open_transaction: bool,
}

struct Shared<'a> {
    fetchers: [Fetcher<'a>; 2],
    fetch_bytes: usize,
    many_keys: Semaphore,
    progress: &'a Progress,
}

const SOURCE: usize = 0;
const COPY: usize = 1;
/// The finding for a record that only this side has.
const ONLY_IN: [FindingKind; 2] = [FindingKind::RecordsMissing, FindingKind::RecordsExtra];

/// Returns a result for each pair, and the bytes that were fetched from the source.
pub(in crate::admin::mirrors) async fn compare(
    [source, copy]: [&Site; 2],
    pairs: &[LogPair],
    bytes_per_second: Option<u64>,
    progress: &Progress,
) -> (Vec<Compared>, u64) {
    let shared = Shared {
        fetchers: [Fetcher::new(source, bytes_per_second), Fetcher::new(copy, bytes_per_second)],
        fetch_bytes: FETCH_BYTES_MAX.min(BUFFER_BYTES / pairs.len().clamp(1, CONCURRENT_PARTITIONS)),
        many_keys: Semaphore::new(PARTITIONS_WITH_MANY_KEYS),
        progress,
    };
    pairs.iter().for_each(|it| progress.expect(it.offsets.end - it.offsets.start));
    let mut results: Vec<_> = pairs.iter().map(|_| Compared::default()).collect();
    let comparing = async {
        let (mut waiting, mut running) = (pairs.iter().enumerate().peekable(), FuturesUnordered::new());
        let mut free = CONCURRENT_PARTITIONS * SMALL_LOGS_PER_PARTITION;
        loop {
            while let Some((at, pair)) = waiting.next_if(|it| it.1.weight() <= free) {
                free -= pair.weight();
                running.push(Box::pin(Comparison::new(&shared, pair).run(at)));
            }
            let Some((at, compared)) = running.next().await else { return };
            results[at] = compared;
            free += pairs[at].weight();
        }
    };
    tokio::select! {
        biased;
        () = comparing => {}
        never = shared.fetchers[SOURCE].serve() => match never {},
        never = shared.fetchers[COPY].serve() => match never {},
    }
    (results, shared.fetchers[SOURCE].fetched_bytes.load(Ordering::Relaxed))
}

struct Comparison<'a> {
    shared: &'a Shared<'a>,
    pair: &'a LogPair,
    /// What is left of the present range.
    range: Range<Offset>,
    reported_to: Offset,
    /// By the side that has the records.
    unmatched: [UnmatchedKeys; 2],
    many_keys: Option<SemaphorePermit<'a>>,
    /// Counts the records and batches that both logs have.
    run: u32,
    /// The last difference of each kind, by its run.
    last_runs: BTreeMap<FindingKind, u32>,
    /// The copy lacks a transaction marker. Only the records of its transaction show whether a cleaner has removed it.
    lacks_marker: bool,
    result: Compared,
}

impl<'a> Comparison<'a> {
    fn new(shared: &'a Shared<'a>, pair: &'a LogPair) -> Comparison<'a> {
        Comparison {
            shared,
            pair,
            range: pair.offsets.clone(),
            reported_to: pair.offsets.start,
            unmatched: Default::default(),
            many_keys: None,
            run: 0,
            last_runs: BTreeMap::new(),
            lacks_marker: false,
            result: Compared::default(),
        }
    }

    fn cursor(&self, side: usize) -> Cursor<'a> {
        let (shared, pair) = (self.shared, self.pair);
        let first_bytes = match pair.parts {
            Some(Parts::SmallLog { bytes }) => fetch_bytes_for(bytes),
            _ => FIRST_FETCH_BYTES,
        };
        let bytes = shared.fetch_bytes / SMALL_LOGS_PER_PARTITION * pair.weight();
        Cursor::new(&shared.fetchers[side], &pair.partition, pair.is_compacted, first_bytes, bytes)
    }

    async fn run(mut self, at: usize) -> (usize, Compared) {
        let (pair, whole) = (self.pair, std::slice::from_ref(&self.pair.offsets));
        let parts = match &pair.parts {
            Some(Parts::Ranges(ranges)) => Some(ranges.as_slice()),
            _ => None,
        };
        let mut outcome = self.compare_ranges(parts.unwrap_or(whole)).await;
        if outcome.is_ok() && self.lacks_marker && parts.is_some() {
            self.result.differences.clear();
            outcome = self.compare_ranges(whole).await;
        }
        if let Err(error) = outcome {
            let undecided = self.unmatched.iter().filter_map(UnmatchedKeys::first_offset);
            let from = undecided.fold(self.range.start, Offset::min).min(pair.offsets.end - 1);
            self.result.failure = Some((from..pair.offsets.end, error));
        }
        self.advance_to(pair.offsets.end);
        self.result.has_cleaned_deletion = self.unmatched[SOURCE].has_cleaned_deletion;
        (at, self.result)
    }

    fn advance_to(&mut self, offset: Offset) {
        self.range.start = self.range.start.max(offset);
        let offset = offset.clamp(self.reported_to, self.reported_to.max(self.pair.offsets.end));
        self.shared.progress.advance(offset - std::mem::replace(&mut self.reported_to, offset));
    }

    async fn compare_ranges(&mut self, ranges: &[Range<Offset>]) -> Result<(), AdminError> {
        let (mut cursors, mut deleted_below) = ([self.cursor(SOURCE), self.cursor(COPY)], 0);
        for range in ranges {
            (self.range, self.run) = (range.start.max(deleted_below)..range.end, self.run.wrapping_add(1));
            loop {
                match self.compare_range(&mut cursors).await {
                    Ok(()) => break,
                    Err(ReadError::Failed(error)) => return Err(error),
                    Err(ReadError::StartMoved(start)) => {
                        deleted_below = start;
                        self.unmatched.iter_mut().for_each(|it| it.forget_below(start));
                        self.advance_to(start);
                    }
                }
            }
        }
        drop(cursors);
        Box::pin(self.resolve_keys()).await
    }

    async fn compare_range(&mut self, [source, copy]: &mut [Cursor<'a>; 2]) -> Result<(), ReadError> {
        source.seek(self.range.clone());
        copy.seek(self.range.start.max(self.pair.copy.start)..self.range.end);
        let (mut ours, mut theirs) = (None, None);
        loop {
            let filled = join(fill(&mut ours, source), fill(&mut theirs, copy)).await;
            filled.0.and(filled.1)?;
            let start_of =
                |it: &Option<StoredBatch>| it.as_ref().map_or(self.range.end, |it| it.offsets.start);
            let (source_start, copy_start) = (start_of(&ours), start_of(&theirs));
            let passed = if let Some(batch) =
                ours.take_if(|it| theirs.is_none() || it.offsets.end <= copy_start)
            {
                if self.pair.is_compacted {
                    self.only_in(SOURCE, &batch, copy.last_stable_offset)?;
                    batch.offsets.end
                } else {
                    // One record proves the loss, and the rest of the gap may be large.
                    self.differs(FindingKind::RecordsMissing, batch.offsets.start..copy_start);
                    source.seek(copy_start..self.range.end);
                    copy_start
                }
            } else if let Some(batch) = theirs.take_if(|it| ours.is_none() || it.offsets.end <= source_start)
            {
                self.only_in(COPY, &batch, None)?;
                batch.offsets.end
            } else if let (Some(original), Some(copied)) = (&ours, &theirs) {
                self.compare_batches([original, copied], copy.last_stable_offset)?;
                let end = original.offsets.end.min(copied.offsets.end);
                ours.take_if(|it| it.offsets.end == end);
                theirs.take_if(|it| it.offsets.end == end);
                end
            } else {
                return Ok(());
            };
            self.advance_to(passed);
            self.limit_keys().await?;
        }
    }

    fn differs(&mut self, kind: FindingKind, offsets: Range<Offset>) {
        let offsets = offsets.start.max(self.range.start)..offsets.end.min(self.range.end);
        if !offsets.is_empty() {
            let continues = self.last_runs.insert(kind, self.run) == Some(self.run);
            add_range(self.result.differences.entry(kind).or_default(), offsets, continues);
        }
    }

    fn outcome(&self, side: usize, stored: &StoredBatch) -> Outcome {
        let header = stored.batch().header();
        let first = self.pair.aborted_by_failover.as_ref().and_then(|it| it.get(&header.producer_id()));
        let is_aborted = side == SOURCE
            && header.is_transactional()
            && first.is_some_and(|it| *it <= stored.offsets.start);
        if is_aborted { Outcome::Aborted } else { stored.outcome }
    }

    fn only_in(
        &mut self,
        side: usize,
        stored: &StoredBatch,
        copy_stable: Option<Offset>,
    ) -> Result<(), AdminError> {
        let mut buffer = Vec::new();
        for record in records(stored, &mut buffer)? {
            self.record_only_in(side, stored, &record?, copy_stable);
        }
        Ok(())
    }

    /// Only a topic that is compacted now may lack a record. Earlier compaction cannot be told from a loss.
    fn record_only_in(
        &mut self,
        side: usize,
        stored: &StoredBatch,
        record: &StoredRecord<'_>,
        copy_stable: Option<Offset>,
    ) {
        let offset = record.offset;
        if !self.range.contains(&offset) {
            return;
        }
        self.result.has_cleaned_open_transaction |= side == SOURCE && stored.outcome == Outcome::Open;
        let is_explained = match (self.outcome(side, stored), record.key) {
            _ if !self.pair.is_compacted => false,
            _ if stored.batch().header().is_control() => {
                self.lacks_marker |= side == SOURCE;
                // No cleaner passes the last stable offset.
                copy_stable.is_none_or(|stable| side == COPY || offset < stable)
            }
            (Outcome::Aborted, _) => true,
            // The marker that the source has acted on may be beyond the copy's end.
            (Outcome::Open, _) if side == COPY => true,
            // A cleaner removes the records without a key.
            (_, None) => true,
            (_, Some(key)) => {
                self.unmatched[side]
                    .add(KeyedRecord { offset, key, is_tombstone: record.value.is_none() }, self.run);
                true
            }
        };
        if !is_explained {
            self.differs(ONLY_IN[side], offset..offset + 1);
        }
    }

    /// Compares two batches whose offsets overlap.
    fn compare_batches(
        &mut self,
        pair: [&StoredBatch; 2],
        copy_stable: Option<Offset>,
    ) -> Result<(), AdminError> {
        let [original, copied] = pair;
        let overlap =
            original.offsets.start.max(copied.offsets.start)..original.offsets.end.min(copied.offsets.end);
        let is_equal = original.bytes == copied.bytes;
        if !is_equal && identity(original.batch().header()) != identity(copied.batch().header()) {
            self.differs(FindingKind::RecordsChanged, overlap);
            return Ok(());
        }
        let outcomes = pair.map(|it| it.outcome);
        if outcomes[0] != outcomes[1]
            && !outcomes.contains(&Outcome::Open)
            && self.pair.aborted_by_failover.is_none()
        {
            self.differs(FindingKind::TransactionOutcome, overlap);
        } else if is_equal {
            self.run = self.run.wrapping_add(1);
        }
        if is_equal { Ok(()) } else { self.compare_records(pair, copy_stable) }
    }

    fn compare_records(
        &mut self,
        pair: [&StoredBatch; 2],
        copy_stable: Option<Offset>,
    ) -> Result<(), AdminError> {
        let (mut source_buffer, mut copy_buffer) = (Vec::new(), Vec::new());
        let (mut source, mut copy) =
            (records(pair[SOURCE], &mut source_buffer)?, records(pair[COPY], &mut copy_buffer)?);
        let (mut original, mut copied) = (source.next().transpose()?, copy.next().transpose()?);
        loop {
            let Some(offset) = original.iter().chain(&copied).map(|it| it.offset).min() else {
                return Ok(());
            };
            match (original.take_if(|it| it.offset == offset), copied.take_if(|it| it.offset == offset)) {
                (Some(a), Some(b))
                    if (a.timestamp, a.key, a.value) == (b.timestamp, b.key, b.value)
                        && a.headers.eq(b.headers) =>
                {
                    self.run = self.run.wrapping_add(1);
                }
                (Some(_), Some(_)) => {
                    self.differs(FindingKind::RecordsChanged, offset..offset.saturating_add(1))
                }
                (Some(record), None) => self.record_only_in(SOURCE, pair[SOURCE], &record, copy_stable),
                (None, Some(record)) => self.record_only_in(COPY, pair[COPY], &record, None),
                (None, None) => unreachable!("the offset is that of one of the records"),
            }
            if original.is_none() {
                original = source.next().transpose()?;
            }
            if copied.is_none() {
                copied = copy.next().transpose()?;
            }
        }
    }

    async fn limit_keys(&mut self) -> Result<(), AdminError> {
        let count = self.unmatched[SOURCE].len() + self.unmatched[COPY].len();
        if count > FEW_KEYS && self.many_keys.is_none() {
            self.many_keys = self.shared.many_keys.acquire().await.ok();
        }
        if count > MANY_KEYS { Box::pin(self.resolve_keys()).await } else { Ok(()) }
    }

    /// The second pass. It reads beyond the compared offsets, because a cleaner also acts on later records.
    async fn resolve_keys(&mut self) -> Result<(), AdminError> {
        let bounds = [self.pair.source.clone(), self.pair.copy.clone()];
        for (holding, lacking) in [(SOURCE, COPY), (COPY, SOURCE)] {
            let Some(first) = self.unmatched[holding].first_offset() else { continue };
            let split = first.max(bounds[lacking].start);
            self.scan(holding, lacking, split..bounds[lacking].end, true).await?;
            self.scan(holding, lacking, bounds[lacking].start..split, false).await?;
            self.unmatched[holding].remove_deleted();
            self.scan(holding, holding, first..bounds[holding].end, true).await?;
            for range in self.unmatched[holding].take_differences() {
                add_range(self.result.differences.entry(ONLY_IN[holding]).or_default(), range, false);
            }
        }
        self.many_keys = None;
        Ok(())
    }

    /// Passes the committed records of `side` to the keys of `holding`.
    async fn scan(
        &mut self,
        holding: usize,
        side: usize,
        mut offsets: Range<Offset>,
        follows_end: bool,
    ) -> Result<(), AdminError> {
        let (mut cursor, mut extensions) = (self.cursor(side), 0);
        cursor.seek(offsets.clone());
        while self.unmatched[holding].len() > 0 {
            match cursor.next().await {
                Ok(Some(stored)) => self.note_keys(holding, side, &stored)?,
                Ok(None)
                    if follows_end && cursor.high_watermark > offsets.end && extensions < EXTENSIONS_MAX =>
                {
                    (offsets, extensions) = (offsets.end..cursor.high_watermark, extensions + 1);
                    cursor.seek(offsets.clone());
                }
                Ok(None) => break,
                Err(ReadError::StartMoved(start)) => {
                    self.unmatched[holding].forget_below(start);
                    offsets = start..offsets.end.max(start);
                    cursor.seek(offsets.clone());
                }
                Err(ReadError::Failed(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn note_keys(&mut self, holding: usize, side: usize, stored: &StoredBatch) -> Result<(), AdminError> {
        let is_relevant =
            stored.outcome == Outcome::Committed || (side == holding && stored.outcome == Outcome::Open);
        if !is_relevant || stored.batch().header().is_control() {
            return Ok(());
        }
        let (keys, mut buffer) = (&mut self.unmatched[holding], Vec::new());
        for record in records(stored, &mut buffer)? {
            let StoredRecord { offset, key: Some(key), value, .. } = record? else { continue };
            let record = KeyedRecord { offset, key, is_tombstone: value.is_none() };
            if side == holding { keys.note_holding(record) } else { keys.note_lacking(record) }
        }
        Ok(())
    }
}

async fn fill(head: &mut Option<StoredBatch>, cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
    if head.is_none() {
        *head = cursor.next().await?;
    }
    Ok(())
}

fn records<'a>(
    stored: &'a StoredBatch,
    buffer: &'a mut Vec<u8>,
) -> Result<impl Iterator<Item = Result<StoredRecord<'a>, AdminError>>, AdminError> {
    let invalid =
        |why| AdminError::Other(format!("The batch at offset {} is invalid: {why}", stored.offsets.start));
    Ok(record::records(&stored.batch(), buffer).map_err(invalid)?.map(move |it| it.map_err(invalid)))
}

/// What compaction leaves unchanged in a batch.
fn identity(it: BatchHeader<'_>) -> impl PartialEq + use<> {
    let producer = (it.producer_id(), it.producer_epoch(), it.base_sequence());
    (it.base_offset(), it.next_offset(), producer, it.is_transactional(), it.is_control())
}

fn add_range(ranges: &mut Vec<Range<Offset>>, range: Range<Offset>, continues: bool) {
    let is_full = ranges.len() >= RANGES_MAX;
    match ranges.last_mut().filter(|last| continues || is_full || last.end == range.start) {
        Some(last) => *last = last.start.min(range.start)..last.end.max(range.end),
        None => ranges.push(range),
    }
}
