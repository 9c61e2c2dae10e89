//! Reads a topic in bounded steps, forwards or backwards. A [`Cursor`] carries all that is left to read from one step to the next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::conversion::Decoder;
use super::{StoredRecord, TxnStatus};
use crate::admin::fetching::{self, FetchOptions};
use crate::admin::items::{Partition, by_topic};
use crate::admin::leaders::{Leaders, check_partition, missing_partition, missing_topic};
use crate::admin::{AdminClient, AdminError};
use crate::schema::api::fetch_response::PartitionData;
use crate::types::{CollectBTree, Ms, Offset, PartitionIndex, TopicPartition};

/// A step starts no fetch after this time.
const STEP_TIME: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// What one round of fetches asks for, over all partitions.
const ROUND_BYTES: usize = 4 << 20;
const PARTITION_BYTES_MIN: usize = 4 << 10;
/// Scans run inside a node, several at once, so a batch gets less memory than in a command.
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;

/// A range of offsets in each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor(pub BTreeMap<PartitionIndex, Range<Offset>>);

impl Cursor {
    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Result<Cursor, AdminError> {
        let entry = |entry: &str| {
            let (partition, range) = entry.split_once('_')?;
            let (start, end) = range.split_once('_')?;
            let (start, end): (Offset, Offset) = (start.parse().ok()?, end.parse().ok()?);
            (0..=end).contains(&start).then_some((partition.parse().ok()?, start..end))
        };
        let invalid = || AdminError::Usage("Invalid cursor: start the search again".to_owned());
        // `collect` would first copy all entries to a growing list, which takes more memory than the map.
        let mut ranges = BTreeMap::new();
        for item in text.split_terminator('.') {
            let (partition, range) = entry(item).ok_or_else(invalid)?;
            ranges.insert(partition, range);
        }
        Ok(Cursor(ranges))
    }

    /// Drops the offsets that the logs no longer have. A partition that `extent` lacks keeps its range.
    pub fn within(mut self, extent: &Cursor) -> Cursor {
        for (partition, range) in &mut self.0 {
            if let Some(log) = extent.0.get(partition) {
                *range = range.start.clamp(log.start, log.end)..range.end.clamp(log.start, log.end);
            }
        }
        self
    }

    /// The number of offsets in all ranges.
    pub fn offsets(&self) -> i64 {
        self.0.values().fold(0, |sum, range| sum.saturating_add(range.end - range.start))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|(partition, range)| write!(f, "{partition}_{}_{}.", range.start, range.end))
    }
}

/// How to read a topic.
pub struct Scan<'a> {
    pub client: &'a AdminClient,
    pub topic: &'a str,
    pub read_committed: bool,
    pub is_backward: bool,
    /// The most records that a step returns.
    pub records_max: usize,
    /// A step ends when it has read this many bytes of records, once it has advanced at all.
    pub bytes_max: usize,
    /// A record is offered for selection only once this can decode it.
    pub decoder: Option<Box<dyn Decoder>>,
}

/// The result of one step.
pub struct Step<T> {
    /// In the order of the scan within each partition, and merged by timestamp as far as the step has read.
    pub records: Vec<T>,
    pub rest: Cursor,
    /// Why partitions could not be read. Their ranges remain in `rest`.
    pub errors: Vec<AdminError>,
}

/// Turns a record that is wanted into an item of the result.
pub type Select<'a, T> = &'a dyn Fn(&TopicPartition, &StoredRecord<'_>) -> Option<T>;

impl Scan<'_> {
    /// The offsets of one or all partitions from the time `since`, or else from the log start, to the end. Partitions without a
    /// leader are returned separately.
    pub async fn extent(
        &self,
        partition: Option<PartitionIndex>,
        since: Option<Ms>,
    ) -> Result<(Cursor, Vec<PartitionIndex>), AdminError> {
        let leaders = self.leaders().await?;
        let count = leaders.partitions(self.topic).count();
        if let Some(index) = partition.filter(|index| !usize::try_from(*index).is_ok_and(|it| it < count)) {
            return Err(missing_partition(self.topic, index, count));
        }
        let selected = leaders.partitions(self.topic).filter(|index| partition.is_none_or(|it| it == *index));
        let (online, offline): (Vec<_>, Vec<_>) = selected
            .map(|index| TopicPartition::new(self.topic, index))
            .partition(|it| leaders.of(it).is_ok());
        let since = since.map_or(fetching::EARLIEST, |ms| ms.max(0));
        let starts = fetching::list_offsets(self.client, &online, since, self.read_committed).await?;
        let ends =
            fetching::list_offsets(self.client, &online, fetching::LATEST, self.read_committed).await?;
        let ranges = ends.iter().map(|(partition, &end)| {
            let start = starts.get(partition).copied().filter(|start| (0..end).contains(start));
            (partition.partition, start.unwrap_or(end)..end)
        });
        Ok((Cursor(ranges.collect_btree()), offline.iter().map(|it| it.partition).collect()))
    }

    async fn leaders(&self) -> Result<Leaders, AdminError> {
        let leaders = Leaders::fetch(self.client, Some(&[self.topic.to_owned()]), false).await?;
        if leaders.0.contains_key(self.topic) { Ok(leaders) } else { Err(missing_topic(self.topic)) }
    }

    pub async fn step<T>(&self, cursor: &Cursor, select: Select<'_, T>) -> Result<Step<T>, AdminError> {
        let (leaders, started) = (self.leaders().await?, Instant::now());
        let count = leaders.partitions(self.topic).count();
        let ranges =
            cursor.0.iter().filter(|(index, it)| !it.is_empty() && (0..count as i32).contains(index));
        // The first window is read whatever it costs, so with many partitions it must be small.
        let width = self.records_max.min(self.records_max.saturating_mul(4) / cursor.0.len().max(1)).max(1);
        let new_reader = |(index, range): (&i32, &Range<Offset>)| {
            (*index, PartitionReader::new(self, *index, range.clone(), width))
        };
        let mut readers: BTreeMap<_, _> = ranges.map(new_reader).collect_btree();
        let mut budget = Budget { bytes_left: self.bytes_max, has_advanced: false, started };
        let (mut errors, mut buffer) = (Vec::new(), Vec::new());
        while !(budget.is_spent() || budget.has_advanced && started.elapsed() >= STEP_TIME) {
            let active: Vec<&PartitionReader<T>> =
                readers.values().filter(|reader| reader.is_active(self)).collect();
            let Some(share) = ROUND_BYTES.checked_div(active.len()) else { break };
            let partition_bytes = fetching::PARTITION_BYTES.min(share.max(PARTITION_BYTES_MIN) as i32);
            let fetches = [false, true].map(|read_committed| {
                let selected = active.iter().filter(|it| it.fetches_committed(self) == read_committed);
                let wanted: Vec<_> = selected.map(|it| (&it.partition, &it.position)).collect();
                // The wait lets a leader bring records from remote storage.
                let options = FetchOptions { max_wait_ms: 500, partition_bytes, read_committed };
                let (client, leaders) = (self.client, &leaders);
                async move { fetching::fetch(client, leaders, &wanted, options).await }
            });
            let late =
                |_| AdminError::Unreachable(format!("A leader of {} did not respond in time", self.topic));
            let results = timeout(FETCH_TIMEOUT, join_all(fetches)).await;
            let mut silent: BTreeSet<_> = active.iter().map(|it| it.partition.partition).collect_btree();
            let mut has_moved = false;
            for result in results.map_err(late)?.into_iter().flatten() {
                let read = async {
                    let (partition, data) = result?;
                    let Some(reader) = readers.get_mut(&partition.partition) else { return Ok(()) };
                    let before = (reader.position, reader.unread.clone(), reader.stable_end);
                    reader.read(self, data.clone(), select, &mut budget, &mut buffer)?;
                    while let Some(decoder) = &self.decoder
                        && decoder.load().await?
                    {
                        reader.read(self, data.clone(), select, &mut budget, &mut buffer)?;
                    }
                    has_moved |= before != (reader.position, reader.unread.clone(), reader.stable_end);
                    silent.remove(&partition.partition);
                    Ok::<_, AdminError>(())
                };
                errors.extend(read.await.err());
            }
            readers.iter_mut().for_each(|(index, reader)| reader.has_failed |= silent.contains(index));
            if !has_moved {
                break;
            }
        }
        let records = self.merge(&mut readers);
        let rest = readers.into_iter().map(|(index, reader)| (index, reader.rest(self)));
        Ok(Step {
            records,
            rest: Cursor(rest.filter(|(_, range)| !range.is_empty()).collect_btree()),
            errors,
        })
    }

    fn merge<T>(&self, readers: &mut BTreeMap<PartitionIndex, PartitionReader<T>>) -> Vec<T> {
        let rank = |reader: &PartitionReader<T>| {
            let timestamp = reader.found.front()?.timestamp;
            Some((if self.is_backward { !timestamp } else { timestamp }, reader.partition.partition))
        };
        let mut heads: BTreeSet<_> = readers.values().filter_map(rank).collect_btree();
        let mut records = Vec::new();
        while records.len() < self.records_max
            && let Some(reader) = heads.pop_first().and_then(|(_, index)| readers.get_mut(&index))
        {
            records.extend(reader.found.pop_front().map(|found| found.item));
            heads.extend(rank(reader));
        }
        records
    }
}

/// The timestamp of the first record in each range, or `None` if a range has only transaction markers. A partition that cannot be
/// read is left out.
pub async fn first_timestamps(
    client: &AdminClient,
    ranges: BTreeMap<Partition, Range<Offset>>,
) -> Result<BTreeMap<Partition, Option<Ms>>, AdminError> {
    let leaders =
        Leaders::fetch(client, Some(&Vec::from_iter(by_topic(ranges.keys()).into_keys())), false).await?;
    let mut pending = BTreeMap::from_iter(
        ranges.into_iter().map(|((topic, index), it)| (TopicPartition::new(topic, index), it)),
    );
    let options = FetchOptions { max_wait_ms: 500, partition_bytes: 64 << 10, read_committed: false };
    let (mut found, mut buffer, mut has_moved) = (BTreeMap::new(), Vec::new(), true);
    // A response has a batch beyond the limit only for its first partition, so large batches take several rounds.
    while std::mem::take(&mut has_moved) {
        let wanted: Vec<_> = pending.iter().map(|(partition, range)| (partition, &range.start)).collect();
        for (partition, data) in
            fetching::fetch(client, &leaders, &wanted, options).await.into_iter().flatten()
        {
            let Some(range) = pending.remove(&partition).filter(|_| data.error_code == 0) else { continue };
            let (mut position, mut timestamp) = (range.start, None);
            let mut take = |record: &StoredRecord<'_>| {
                timestamp = Some(record.timestamp);
                false
            };
            let read = fetching::read(
                data,
                false,
                &mut position,
                range.end,
                &mut buffer,
                DECOMPRESSED_BYTES_MAX,
                &mut take,
            );
            has_moved |= timestamp.is_some() || position > range.start;
            if timestamp.is_some_and(|ms| ms >= 0) || position >= range.end {
                found.insert((partition.topic.to_string(), partition.partition), timestamp);
            } else if read.is_ok() && timestamp.is_none() {
                pending.insert(partition, position..range.end);
            }
        }
    }
    Ok(found)
}

struct Budget {
    bytes_left: usize,
    has_advanced: bool,
    started: Instant,
}

impl Budget {
    fn is_spent(&self) -> bool {
        self.bytes_left == 0 && self.has_advanced
    }
}

struct Found<T> {
    offset: Offset,
    timestamp: Ms,
    item: T,
}

/// A log can only be fetched forwards, so a backward scan reads one window after another from the end of `unread`.
struct PartitionReader<T> {
    partition: TopicPartition,
    unread: Range<Offset>,
    window_start: Offset,
    /// The next offset to fetch.
    position: Offset,
    /// The last stable offset once a transactional record was found below it, and 0 before.
    stable_end: Offset,
    /// The last records that were selected in the unfinished window, and its bytes so far.
    window: VecDeque<Found<T>>,
    window_bytes: usize,
    /// In the order of the scan.
    found: VecDeque<Found<T>>,
    has_failed: bool,
}

impl<T> PartitionReader<T> {
    fn new(
        scan: &Scan<'_>,
        index: PartitionIndex,
        unread: Range<Offset>,
        width: usize,
    ) -> PartitionReader<T> {
        let window_start = match scan.is_backward {
            true => unread.start.max(unread.end - width.min(i32::MAX as usize) as i64),
            false => unread.start,
        };
        PartitionReader {
            partition: TopicPartition::new(scan.topic, index),
            unread,
            window_start,
            position: window_start,
            stable_end: 0,
            window: VecDeque::new(),
            window_bytes: 0,
            found: VecDeque::new(),
            has_failed: false,
        }
    }

    fn is_active(&self, scan: &Scan<'_>) -> bool {
        !self.has_failed && !self.unread.is_empty() && self.found.len() < scan.records_max
    }

    /// Only a `read_committed` response tells which records are aborted, but it ends at the last stable offset.
    fn fetches_committed(&self, scan: &Scan<'_>) -> bool {
        scan.read_committed || self.position < self.stable_end
    }

    fn read(
        &mut self,
        scan: &Scan<'_>,
        data: PartitionData,
        select: Select<'_, T>,
        budget: &mut Budget,
        buffer: &mut Vec<u8>,
    ) -> Result<(), AdminError> {
        check_partition(&self.partition, data.error_code, None)?;
        let wanted = scan.records_max - self.found.len();
        let (lists_aborts, last_stable_offset) = (self.fetches_committed(scan), data.last_stable_offset);
        let mut take = |record: &StoredRecord<'_>| {
            if budget.is_spent() || !scan.is_backward && self.window.len() >= wanted {
                return false;
            }
            if record.txn_status == TxnStatus::Stable && !lists_aborts {
                // The next round fetches this record again, with its outcome.
                self.stable_end = last_stable_offset;
                return false;
            }
            if let Some(decoder) = &scan.decoder {
                if !decoder.is_ready(scan.topic, record) {
                    return false;
                }
                // The size of a record does not bound the time that decoding it takes.
                if budget.started.elapsed() >= STEP_TIME {
                    budget.bytes_left = 0;
                }
            }
            let bytes = record.size();
            budget.bytes_left = budget.bytes_left.saturating_sub(bytes);
            budget.has_advanced |= !scan.is_backward;
            self.window_bytes += bytes;
            if let Some(item) = select(&self.partition, record) {
                self.window.push_back(Found { offset: record.offset, timestamp: record.timestamp, item });
                // One record beyond the wanted ones marks where the next step continues.
                if self.window.len() - 1 > wanted {
                    self.window.pop_front();
                }
            }
            true
        };
        let read = fetching::read(
            data,
            scan.read_committed,
            &mut self.position,
            self.unread.end,
            buffer,
            DECOMPRESSED_BYTES_MAX,
            &mut take,
        );
        if let Err(why) = read {
            return Err(AdminError::Other(format!(
                "Cannot read {} at offset {}: {why}. Start after this batch, or read it with `ottla consume`",
                self.partition, self.position
            )));
        }
        if !scan.is_backward {
            budget.has_advanced |= self.position > self.window_start;
            self.unread.start = self.position;
            self.found.append(&mut self.window);
        } else if self.position >= self.unread.end {
            budget.has_advanced = true;
            self.next_window();
        }
        Ok(())
    }

    /// Windows grow until they fill a fetch, so that small records and gaps from compaction take few round trips.
    fn next_window(&mut self) {
        let growth = if self.window_bytes < fetching::PARTITION_BYTES as usize / 4 { 4 } else { 1 };
        let width = (self.unread.end - self.window_start).saturating_mul(growth);
        self.found.extend(self.window.drain(..).rev());
        self.unread.end = self.window_start.max(self.unread.start);
        self.window_start = self.unread.start.max(self.unread.end - width);
        (self.position, self.window_bytes) = (self.window_start, 0);
    }

    /// What is unread, together with what was found but not returned.
    fn rest(self, scan: &Scan<'_>) -> Range<Offset> {
        match self.found.front() {
            Some(next) if scan.is_backward => self.unread.start.min(next.offset)..next.offset + 1,
            Some(next) => next.offset..self.unread.end,
            None => self.unread,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_text_form_and_rejects_bad_ranges() {
        let cursor = Cursor([(0, 5..9), (7, 0..Offset::MAX)].into());
        assert_eq!(Cursor::parse(&cursor.to_string()).unwrap(), cursor);
        assert_eq!(cursor.offsets(), i64::MAX);
        assert_eq!(cursor.within(&Cursor([(7, 3..4)].into())), Cursor([(0, 5..9), (7, 3..4)].into()));
        for text in ["0_9_5.", "0_-1_5.", "0_1.", "x_1_2", ".."] {
            assert!(Cursor::parse(text).is_err(), "{text}");
        }
    }
}
