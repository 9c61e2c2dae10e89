//! Records for a member: what the log has, and what of it the member gets.

use std::ops::Range;
use std::sync::Arc;

use super::partition::{Inner, Phase, SharePartition, StateCheck};
use super::settings::GroupSettings;
use super::state::{Acquire, Acquired, Content, Fetched, MemberId, Mode};
use crate::replica::{FetchWaiter, PartitionRead, Read};
use crate::storage::{FileSlice, WaitsFor};
use crate::types::{ErrorCode, Offset, ProducerId};
use crate::wire::batch::{BatchHeader, HEADER_BYTES};

/// Bytes read at once where batches are told apart, which covers many small ones. After a larger batch, only the next header is read.
const WINDOW_BYTES: usize = 4096;

/// What a member wants of each partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetch<'a> {
    /// Who asks.
    pub member: &'a MemberId,
    /// The most records.
    pub records_max: i64,
    /// Records per range, where they can be told apart by batches of the log.
    pub batch_records: i64,
    /// How closely to keep to these.
    pub mode: Mode,
}

/// What there is for a member.
#[allow(clippy::large_enum_variant)] // It lives on the stack, for one look.
pub enum Found {
    /// It cannot be looked at now: it is being loaded, another fetch looks at it, or the group has as much as it may.
    Busy,
    /// The log has nothing for the group.
    Nothing,
    /// An error.
    Failed(ErrorCode),
    /// Records, perhaps.
    Records(FetchFrom),
}

/// What the log has. Nobody else reads for the group until it is dropped.
pub struct FetchFrom {
    share: Arc<SharePartition>,
    from: Offset,
    read: PartitionRead,
    settings: GroupSettings,
}

impl FetchFrom {
    /// Bytes of records found.
    pub fn bytes(&self) -> u32 {
        self.read.records_len()
    }

    /// True if it is no use to wait for more: see [`PartitionRead::goes_on`].
    pub fn goes_on(&self) -> bool {
        self.read.goes_on
    }
}

impl Drop for FetchFrom {
    fn drop(&mut self) {
        let mut inner = self.share.inner.lock();
        inner.is_read = false;
        // They have to look for themselves, if only to be told of what arrives. The others have: if they were woken too, some
        // would come by again while another reads, and so on for ever.
        inner.passed_by.wake_all();
        if inner.retires {
            drop(inner);
            self.share.has_changed();
        }
    }
}

impl SharePartition {
    /// Looks for records that a member may have. `waiter` is told when there may be others.
    pub fn look(self: &Arc<Self>, bytes_max: u32, waiter: Option<&Arc<FetchWaiter>>) -> Found {
        let settings = self.settings();
        if !self.partition().is_responsive() || !self.partition().is_readable() {
            return Found::Busy;
        }
        // The partition's lock may get stuck, and must not take that of the share partition with it.
        let Ok((log_start, _)) = self.partition().try_log_offsets() else { return Found::Busy };
        let from = {
            let mut inner = self.inner.lock();
            let Inner { phase, waiters, is_read, passed_by, check, .. } = &mut *inner;
            if let Some(waiter) = waiter {
                waiters.add(waiter);
            }
            match phase {
                Phase::Loading => return Found::Busy,
                Phase::Ended(error) => return Found::Failed(*error),
                Phase::Active(_) if *check != StateCheck::Passed => return Found::Busy,
                Phase::Active(_) if *is_read => {
                    if let Some(waiter) = waiter {
                        passed_by.add(waiter);
                    }
                    return Found::Busy;
                }
                Phase::Active(state) => {
                    if state.log_start_moved(log_start) {
                        // There may be nothing left to hand out, with which it would be kept.
                        self.has_changed();
                    }
                    if !state.can_acquire(&settings.limits) {
                        return Found::Busy;
                    }
                    *is_read = true;
                    state.next_fetch_offset()
                }
            }
        };
        let read = self.partition().read(&Read {
            offset: from,
            bytes_max,
            whole_batch: true,
            isolation: settings.isolation,
            current_leader_epoch: self.leader_epoch(),
            last_fetched_epoch: -1,
            waiter,
            follower: None,
            from_any_replica: false,
            news: None,
            reader: None,
            waits_for: WaitsFor::Disk,
            rack: None,
        });
        let error = read.error;
        let found = FetchFrom { share: Arc::clone(self), from, read, settings };
        match error {
            ErrorCode::None if found.bytes() == 0 => Found::Nothing,
            ErrorCode::None => Found::Records(found),
            // If the log start offset has moved meanwhile, the next fetch follows it.
            ErrorCode::OffsetOutOfRange => {
                self.warn_if_beyond_end(from);
                Found::Nothing
            }
            error => Found::Failed(error),
        }
    }

    /// Logs once that the group is ahead of the log. Unlike a consumer, a share consumer gets no error for that.
    fn warn_if_beyond_end(&self, from: Offset) {
        let Ok((_, end)) = self.partition().try_log_offsets() else { return };
        if from <= end || std::mem::replace(&mut self.inner.lock().has_warned_beyond_end, true) {
            return;
        }
        let key = self.key();
        tracing::warn!(
            "Share group {} is at offset {from} of {}-{}, beyond the log end offset {end}, and will skip the records in between. \
             If the log lost records, stop the group's consumers and run `ottla groups reset-offsets`",
            key.group,
            self.partition().topic(),
            key.partition
        );
    }
}

impl FetchFrom {
    /// Hands records out to a member, with the part of the log that they are in. True at the end if another look may find
    /// records though these were none.
    pub fn acquire(self, fetch: &Fetch<'_>) -> (Vec<Acquired>, Option<FileSlice>, bool) {
        let Some(slice) = &self.read.records else { return (Vec::new(), None, false) };
        // Batches beyond what can be handed out are of no interest.
        let most = fetch.records_max.min(self.settings.limits.records_max);
        let enough = match &self.share.inner.lock().phase {
            Phase::Active(state) => state.fetch_end(most, &self.settings.limits),
            Phase::Loading | Phase::Ended(_) => return (Vec::new(), None, false),
        };
        let aborted = self.read.aborted.as_deref().unwrap_or_default();
        let batches = match self.share.partition().reading(|| tell_apart(slice, enough, aborted)) {
            Ok(batches) => batches,
            Err(e) => {
                tracing::error!("Failed to read the records of share partition {}: {e}", self.share.key());
                return (Vec::new(), None, false);
            }
        };
        let fetched: Vec<Fetched> = batches.iter().map(|(batch, _)| *batch).collect();
        let ask = Acquire {
            member: fetch.member,
            from: self.from,
            fetched: &fetched,
            records_max: fetch.records_max,
            batch_records: fetch.batch_records,
            mode: fetch.mode,
        };
        let mut inner = self.share.inner.lock();
        let Phase::Active(state) = &mut inner.phase else { return (Vec::new(), None, false) };
        let acquired = state.acquire(&ask, self.share.now(), &self.settings.limits);
        let moved = state.next_fetch_offset() != self.from;
        drop(inner);
        self.share.has_changed();
        let slice = slice_of(slice, &batches, &acquired);
        let again = acquired.is_empty() && moved;
        (acquired, slice, again)
    }
}

/// Batches and where they are in the slice.
type Placed = Vec<(Fetched, Range<u32>)>;

/// Tells the batches of a slice apart by their headers, up to the first that begins at `enough` or behind it; but the first
/// of all counts wherever it begins, since what was before it may be compacted away. The last one of the slice may be cut
/// off, and is left out then.
fn tell_apart(
    slice: &FileSlice,
    enough: Offset,
    aborted: &[(ProducerId, Offset)],
) -> std::io::Result<Placed> {
    let mut placed = Vec::new();
    let mut window = Window { slice, at: 0, bytes: Vec::new() };
    let mut at = 0u32;
    let mut open: Vec<ProducerId> = Vec::new();
    let mut aborted: Vec<_> = aborted.to_vec();
    aborted.sort_by_key(|&(_, first)| first);
    let mut aborted = aborted.into_iter().peekable();
    let mut read_bytes = WINDOW_BYTES;
    while let Some(header) = window.header(at, read_bytes)? {
        let header = BatchHeader::of(&header);
        let total = header.total_bytes().and_then(|total| u32::try_from(total).ok());
        let Some(end) = total.and_then(|total| at.checked_add(total)).filter(|&end| end <= slice.len) else {
            break;
        };
        let (first, last) = (header.base_offset(), header.last_offset());
        if (first >= enough && !placed.is_empty()) || last < first {
            break;
        }
        while let Some((producer, _)) = aborted.next_if(|&(_, from)| from <= last) {
            open.push(producer);
        }
        let is_aborted = header.is_transactional() && open.contains(&header.producer_id());
        if header.is_control() {
            // Whatever the marker says, the transaction ends with it.
            if let Some(at) = open.iter().position(|&producer| producer == header.producer_id()) {
                open.swap_remove(at);
            }
        }
        let content = match (header.is_control(), is_aborted) {
            // Compaction has left nothing but its offsets.
            _ if header.records_count() == 0 => Content::Nothing,
            (false, false) => Content::Records,
            (false, true) => Content::Nothing,
            (true, false) => Content::Marker,
            (true, true) => Content::LoneMarker,
        };
        placed.push((Fetched { first, last, content }, at..end));
        read_bytes = if (end - at) as usize >= WINDOW_BYTES { HEADER_BYTES } else { WINDOW_BYTES };
        at = end;
    }
    Ok(placed)
}

/// The part of the slice that the acquired records are in.
fn slice_of(slice: &FileSlice, batches: &Placed, acquired: &[Acquired]) -> Option<FileSlice> {
    let (first, last) = (acquired.first()?.first, acquired.last()?.last);
    let mut within = batches.iter().filter(|(batch, _)| batch.last >= first && batch.first <= last);
    let from = within.next()?.1.clone();
    let to = within.next_back().map_or(from.end, |(_, place)| place.end);
    Some(FileSlice {
        file: Arc::clone(&slice.file),
        position: slice.position + u64::from(from.start),
        len: to - from.start,
        is_new: slice.is_new,
    })
}

/// A part of the slice in memory.
struct Window<'a> {
    slice: &'a FileSlice,
    at: u32,
    bytes: Vec<u8>,
}

impl Window<'_> {
    /// The header at `at`; `None` if the slice ends before its end.
    fn header(&mut self, at: u32, read_bytes: usize) -> std::io::Result<Option<[u8; HEADER_BYTES]>> {
        let has = |window: &Window<'_>| {
            let from = at.checked_sub(window.at)? as usize;
            window.bytes.get(from..)?.first_chunk().copied()
        };
        if let Some(header) = has(self) {
            return Ok(Some(header));
        }
        let len = (self.slice.len.saturating_sub(at)).min(read_bytes as u32);
        let part = FileSlice {
            file: Arc::clone(&self.slice.file),
            position: self.slice.position + u64::from(at),
            len,
            is_new: self.slice.is_new,
        };
        (self.at, self.bytes) = (at, part.read()?);
        Ok(has(self))
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use super::*;
    use crate::env::Disk as _;
    use crate::env::disk::OpenMode;
    use crate::sim::disk::SimDisk;
    use crate::wire::batch::{Batch, without_records};
    use crate::wire::control::{EndTxnMarker, end_txn_batch};
    use crate::wire::records::BatchBuilder;

    fn log_with(bytes: &[u8]) -> FileSlice {
        let file = SimDisk::new().open(Path::new("/log"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
        FileSlice { file, position: 0, len: bytes.len() as u32, is_new: true }
    }

    #[test]
    fn a_hole_that_compaction_has_left_is_no_end() {
        let mut bytes = Vec::new();
        for base in [700, 900] {
            let mut batch = BatchBuilder::new(base);
            batch.append(0, Some(b"key"), Some(b"value"));
            bytes.extend(batch.finish());
        }
        let slice = log_with(&bytes);
        let firsts = |enough| -> Vec<Offset> {
            let placed = tell_apart(&slice, enough, &[]).unwrap();
            placed.iter().map(|(batch, _)| batch.first).collect()
        };
        // A group that was at 100 and takes 500 records at a time.
        assert_eq!(firsts(600), [700]);
        assert_eq!(firsts(900), [700]);
        assert_eq!(firsts(901), [700, 900]);
    }

    #[test]
    fn what_compaction_has_emptied_is_for_nobody() {
        let batch = |at| {
            let mut builder = BatchBuilder::new(at);
            builder.append(0, Some(b"k"), Some(b"v")).append(0, Some(b"k"), Some(b"w"));
            builder.finish()
        };
        let (whole, old) = (batch(10), batch(4));
        let emptied = without_records(Batch::first_of(&old).unwrap().header());
        let found = tell_apart(&log_with(&[&emptied[..], &whole].concat()), Offset::MAX, &[]).unwrap();
        let found: Vec<_> = found.iter().map(|(batch, _)| (batch.first, batch.last, batch.content)).collect();
        assert_eq!(found, [(4, 5, Content::Nothing), (10, 11, Content::Records)]);
    }

    #[test]
    fn the_marker_of_a_transaction_is_told_by_what_became_of_its_records() {
        use Content::{LoneMarker, Marker, Nothing, Records};
        let mut bytes = Vec::new();
        for (at, commit) in [(0, true), (2, false)] {
            let mut records = BatchBuilder::new(at).producer(1, 0, 0).transactional();
            records.append(0, Some(b"k"), Some(b"v"));
            bytes.extend(records.finish());
            bytes.extend(end_txn_batch(at + 1, 0, 1, 0, EndTxnMarker { commit, coordinator_epoch: 0 }, 0));
        }
        let slice = log_with(&bytes);
        let contents = |aborted: &[(ProducerId, Offset)]| -> Vec<Content> {
            let placed = tell_apart(&slice, Offset::MAX, aborted).unwrap();
            placed.iter().map(|(batch, _)| batch.content).collect()
        };
        assert_eq!(contents(&[(1, 2)]), [Records, Marker, Nothing, LoneMarker]);
        assert_eq!(contents(&[]), [Records, Marker, Records, Marker], "for who reads everything");
    }
}
