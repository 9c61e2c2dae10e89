//! What comes in, and the room that is kept for it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;

use super::tail::SYNC_WINDOW_BYTES;
use super::{MetadataLog, MetadataLogError, Place, Segment, at_path, is_full, segment_name};
use crate::env::File;
use crate::env::disk::{OpenMode, replace_secret_file};
use crate::quorum::batches;
use crate::quorum::types::{Entry, EntryPayload, Voter, term_of};
use crate::types::{LeaderEpoch, Ms, NodeId, Offset};
use crate::wire::batch::BatchHeader;

/// Bytes that are reserved behind the end of the log: the leaders of tens of thousands of partitions change in as many.
const RESERVED_BYTES: u64 = 4 << 20;
/// So many of them are lent: enough for a few small files.
const LENT_BYTES: u64 = 64 << 10;

impl Segment {
    fn allocate(&mut self, bytes: u64) -> bool {
        let has_room = self.file.allocate(self.len, bytes).is_ok();
        if has_room {
            self.reserved = self.len + bytes;
        }
        has_room
    }
}

/// The batch of an entry that comes at offset `base`: the one that it came in, or else one with the time `now`. `leader`
/// says who leads and who the voters are, for the control batch of a blank entry.
///
/// A batch that does not belong there is refused, and the error says why: whose log gave the same entry another offset has
/// another history.
pub(super) fn batch_of(
    payload: &EntryPayload,
    base: Offset,
    term: u64,
    now: Ms,
    leader: (NodeId, &BTreeMap<NodeId, Voter>),
) -> Result<Bytes, String> {
    let Ok(epoch) = LeaderEpoch::try_from(term) else { return Err(format!("invalid epoch {term}")) };
    let Some(batch) = &payload.batch else {
        // The first entry of all is written by every voter by itself, and must be the same everywhere.
        let now = if term == 0 { 0 } else { now };
        return Ok(batches::encode(&payload.content, base, epoch, now, leader).into());
    };
    let found = BatchHeader::new(batch).map(|h| (h.base_offset(), h.partition_leader_epoch()));
    if found == Some((base, epoch)) {
        return Ok(batch.clone());
    }
    Err(format!("the leader's batch is {found:?}, but offset {base} of epoch {epoch} is expected"))
}

impl MetadataLog {
    /// Writes entries at the end, each as its batch: see [`batch_of`]. They are not durable before the
    /// [file](MetadataLog::file_to_sync) is synced.
    pub(in crate::quorum) fn append(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        now: Ms,
        leader: NodeId,
        voters: &BTreeMap<NodeId, Voter>,
    ) -> Result<(), MetadataLogError> {
        self.check()?;
        let mut new_epoch = false;
        for entry in entries {
            if self.contents.begin_at(entry.log_id) {
                self.write_start(false)?;
            }
            let (base, term) = (self.contents.end, term_of(&entry.log_id));
            let batch = match batch_of(&entry.payload, base, term, now, (leader, voters)) {
                Ok(batch) => batch,
                Err(what) => {
                    self.failed = true;
                    return Err(MetadataLogError::Damaged { path: self.dir.clone(), position: 0, what });
                }
            };
            let place = self.write(base, &batch)?;
            let epoch = term as LeaderEpoch;
            if self.epochs.last().is_none_or(|(last, _)| *last != epoch) {
                self.epochs.push((epoch, base));
                new_epoch = true;
            }
            self.contents.push(term, batch.len(), entry.payload.content.offsets(), place);
        }
        if new_epoch {
            self.write_epochs()?;
        }
        Ok(())
    }

    /// Adds `batches`, which go on where the log ends, as a segment of their own that comes into place in one step: a power loss leaves all
    /// of them or none. Durable on return, and the log is to be opened anew.
    pub(in crate::quorum) fn end_with(mut self, batches: &[u8]) -> Result<(), MetadataLogError> {
        self.check()?;
        // Only the last segment can have a torn end.
        self.sync_last()?;
        let path = self.dir.join(segment_name(self.contents.end));
        replace_secret_file(&*self.disk, &path, batches).map_err(at_path(&path))
    }

    fn write(&mut self, base: Offset, bytes: &[u8]) -> Result<Place, MetadataLogError> {
        let full = |s: &Segment| s.len > 0 && s.len + bytes.len() as u64 > self.segment_bytes;
        if self.segments.last_key_value().is_none_or(|(_, segment)| full(segment)) {
            self.roll(base)?;
        }
        let enters_window = |s: &Segment| s.len / SYNC_WINDOW_BYTES != s.last_batch / SYNC_WINDOW_BYTES;
        if self.segments.last_key_value().is_some_and(|(_, segment)| enters_window(segment)) {
            self.sync_last()?;
        }
        self.reserve();
        let Some((&name, segment)) = self.segments.iter_mut().next_back() else {
            return Err(MetadataLogError::Failed);
        };
        let position = segment.len;
        if let Err(e) = segment.file.write_at(position, &[IoSlice::new(bytes)]) {
            self.failed = true;
            return Err(at_path(&self.dir.join(segment_name(name)))(e));
        }
        segment.len += bytes.len() as u64;
        segment.last_batch = position;
        Ok(Place { segment: name, position })
    }

    /// Creates the first segment of a new log, which holds its reserved space. A node can wait long for its first entry, and the disk can
    /// fill up meanwhile.
    pub(in crate::quorum) fn reserve_if_new(&mut self) -> Result<(), MetadataLogError> {
        if !self.segments.is_empty() || self.contents.end > 0 {
            return Ok(());
        }
        match self.roll(0) {
            // No entry is at risk, and the first append tries again.
            Err(MetadataLogError::Io { source, .. }) if is_full(&source) => {
                self.failed = false;
                Ok(())
            }
            rolled => rolled,
        }
    }

    /// Sees to it that there is room behind the end, if the disk has any.
    fn reserve(&mut self) {
        let wanted = RESERVED_BYTES.min(self.segment_bytes);
        let Some(segment) = self.segments.values_mut().next_back() else { return };
        if segment.reserved < segment.len + wanted / 2 && !segment.allocate(wanted) {
            // Others would fill the little that there is.
            self.keep_room();
        }
    }

    /// Begins a segment. The one before is made durable first, so that only the last one can have a torn end.
    pub(super) fn roll(&mut self, base: Offset) -> Result<(), MetadataLogError> {
        self.sync_last()?;
        // What is reserved is for the new one.
        self.give_back_room();
        let path = self.dir.join(segment_name(base));
        let made = self.disk.open_secret(&path, OpenMode::Create).and_then(|file| {
            // What is in it is synced before any of it counts; its name must not be lost then.
            file.set_len(0)?;
            self.disk.sync_dir(&self.dir)?;
            Ok(file)
        });
        match made {
            Ok(file) => {
                self.segments.insert(base, Segment::new(file, 0));
                self.keep_room();
                // Without a sync, a power loss drops the reservation, and a node whose disk fills up meanwhile cannot store its vote.
                self.sync_last()
            }
            Err(e) => {
                self.failed = true;
                Err(at_path(&path)(e))
            }
        }
    }

    fn sync_last(&mut self) -> Result<(), MetadataLogError> {
        let Some((&base, segment)) = self.segments.last_key_value() else { return Ok(()) };
        if let Err(e) = segment.file.sync() {
            self.failed = true;
            return Err(at_path(&self.dir.join(segment_name(base)))(e));
        }
        Ok(())
    }

    /// The file to sync so that all that was appended is durable; `None` if there is nothing. Whoever syncs it says
    /// [`MetadataLog::fail`] if that fails.
    pub(in crate::quorum) fn file_to_sync(&self) -> Option<Arc<dyn File>> {
        Some(self.segments.last_key_value()?.1.file.clone())
    }

    /// Does `write`, which cannot wait and has found no room, with a little of what is reserved. Where that is not enough it has all of it
    /// for a moment: a quota may leave less than the file system has.
    pub(in crate::quorum) fn lend_room(&mut self, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
        self.give_back_room();
        self.keep_room();
        match write() {
            Err(e) if is_full(&e) => {}
            written => return written,
        }
        self.give_back_room();
        let written = write();
        self.keep_room();
        written
    }

    /// Reserves room behind the end at once where some was given back, or others would fill it: all that there is and is wanted, but for
    /// what can be lent.
    pub(super) fn keep_room(&mut self) {
        let free = self.disk.free_space(&self.dir).unwrap_or(0).saturating_sub(LENT_BYTES);
        let mut bytes = RESERVED_BYTES.min(self.segment_bytes).min(free);
        let Some(mut last) = self.segments.last_entry() else { return };
        // A quota may leave less than the file system has.
        while bytes >= LENT_BYTES && !last.get_mut().allocate(bytes) {
            bytes /= 2;
        }
    }

    /// Gives back the room that is reserved. False if there is none for sure.
    pub(super) fn give_back_room(&mut self) -> bool {
        let Some(mut last) = self.segments.last_entry() else { return false };
        let segment = last.get_mut();
        segment.reserved = 0;
        // To the length that it has: what lies behind it is given back. An earlier process may have reserved it.
        segment.file.set_len(segment.len).is_ok()
    }
}
