//! What goes: entries that another leader does not have, and those that a snapshot holds.

use std::io;

use super::{MetadataLog, MetadataLogError, Place, at_path, segment_name};
use crate::quorum::types::LogId;
use crate::types::Offset;

impl MetadataLog {
    /// Drops the entries after `last`, or all. Durable on return.
    pub(in crate::quorum) fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), MetadataLogError> {
        self.check()?;
        let Some(first) = self.contents.truncate_after(last) else { return Ok(()) };
        let Place { segment: cut_segment, position: cut_position } = first.held;
        let result = (|| -> Result<(), MetadataLogError> {
            self.forget_synced_tail()?;
            while let Some((&base, _)) = self.segments.last_key_value().filter(|(b, _)| **b > cut_segment) {
                self.segments.remove(&base);
                self.remove_segment_files(base)?;
                // One after another from the end on, and before the cut: a power loss may leave more, but no hole.
                self.disk.sync_dir(&self.dir).map_err(at_path(&self.dir))?;
            }
            let path = self.dir.join(segment_name(cut_segment));
            if let Some(segment) = self.segments.get_mut(&cut_segment) {
                segment.file.set_len(cut_position).map_err(at_path(&path))?;
                segment.file.sync().map_err(at_path(&path))?;
                (segment.len, segment.reserved) = (cut_position, 0);
            }
            Ok(())
        })();
        self.failed |= result.is_err();
        result?;
        self.keep_room();
        self.recount_epochs();
        self.write_epochs()
    }

    /// Drops the entries up to `upto`, which a snapshot holds. Segments that have nothing else are removed. `upto` may lie
    /// after the end: then the log becomes empty and goes on after it, at `offset`, the snapshot's end.
    pub(in crate::quorum) fn purge(
        &mut self,
        upto: LogId,
        offset: Option<Offset>,
    ) -> Result<(), MetadataLogError> {
        self.check()?;
        if !self.contents.purge(upto, offset) {
            return Ok(());
        }
        // First what is gone, then the going: a crash between leaves segments that are skipped and removed later.
        let result = self.write_start(false).and_then(|()| {
            let end = self.contents.end;
            let has_older = self.segments.last_key_value().is_some_and(|(base, _)| *base < end);
            if self.contents.slots.is_empty() && has_older {
                self.roll(end)?;
            }
            let bases: Vec<Offset> = self.segments.keys().copied().collect();
            for pair in bases.windows(2) {
                if pair[1] <= self.contents.start.offset {
                    self.segments.remove(&pair[0]);
                    self.remove_segment_files(pair[0])?;
                }
            }
            Ok(())
        });
        self.failed |= result.is_err();
        result?;
        self.recount_epochs();
        self.write_epochs()
    }

    /// Drops everything; the log goes on behind entry `last`, at `offset`, where a snapshot ends that is on disk already
    /// and that came from elsewhere. Durable on return.
    pub(in crate::quorum) fn reset_to(
        &mut self,
        last: LogId,
        offset: Offset,
    ) -> Result<(), MetadataLogError> {
        self.check()?;
        self.contents.reset_to(last, offset);
        let result = self.forget_synced_tail().and_then(|()| self.write_start(true)).and_then(|()| {
            while let Some((base, _)) = self.segments.pop_last() {
                self.remove_segment_files(base)?;
            }
            self.roll(offset)?;
            self.write_start(false)
        });
        self.failed |= result.is_err();
        result?;
        self.recount_epochs();
        self.write_epochs()
    }

    /// Removes a segment's file, and the indexes that Kafka may have left beside it.
    pub(super) fn remove_segment_files(&self, base: Offset) -> Result<(), MetadataLogError> {
        for suffix in ["index", "timeindex", "txnindex", "log"] {
            let path = self.dir.join(format!("{base:020}.{suffix}"));
            match self.disk.remove_file(&path) {
                Ok(()) => {}
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(at_path(&path)(e)),
            }
        }
        Ok(())
    }
}
