//! What goes out: entries as they lie in the files.

use super::contents::Slot;
use super::stored_batch::{ReadError, read_batch};
use super::{MetadataLog, MetadataLogError, Place, at_path, segment_name};
use crate::quorum::batches;
use crate::quorum::types::{Entry, EntryPayload, log_id};
use crate::wire::batch::Batch;

impl MetadataLog {
    /// Entries from `from` up to but not including `to`, as many as are there, each with its batch.
    pub(in crate::quorum) fn entries(&self, from: u64, to: u64) -> Result<Vec<Entry>, MetadataLogError> {
        let from = from.max(self.contents.first_index());
        let to = to.min(self.contents.next_index());
        let mut entries = Vec::with_capacity(to.saturating_sub(from).min(4096) as usize);
        for index in from..to {
            let Some(slot) = self.contents.slot(index) else { break };
            entries.push(Entry { log_id: log_id(slot.term, index), payload: self.read(slot)? });
        }
        Ok(entries)
    }

    fn read(&self, slot: &Slot<Place>) -> Result<EntryPayload, MetadataLogError> {
        let Place { segment, position } = slot.held;
        let path = self.dir.join(segment_name(segment));
        let damaged = |what: String| MetadataLogError::Damaged { path: path.clone(), position, what };
        let Some(segment) = self.segments.get(&segment) else {
            return Err(damaged("the segment is gone".to_owned()));
        };
        let whole = match read_batch(&*segment.file, position, position + u64::from(slot.bytes)) {
            Ok(whole) => whole,
            Err(ReadError::Io(e)) => return Err(at_path(&path)(e)),
            Err(ReadError::Torn(what)) => return Err(damaged(what)),
        };
        let batch = Batch::first_of(&whole).map_err(|e| damaged(e.to_string()))?;
        if batch.header().base_offset() != slot.base {
            return Err(damaged("the batch differs from the one that was written".to_owned()));
        }
        let content = batches::decode(&batch, &whole).map_err(|e| damaged(e.to_string()))?;
        Ok(EntryPayload { content, batch: Some(whole) })
    }
}
