//! Opening the log: every batch is read, a torn end is cut, damage is refused.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::contents::{Contents, Start};
use super::import::import_from_kafka;
use super::start_file::START_FILE;
use super::stored_batch::{ReadError, is_torn_end, read_batch};
use super::tail::TailFault;
use super::{
    MetadataLog, MetadataLogError, Place, SEGMENT_BYTES_MAX, Segment, at_path, segment_bases, segment_name,
};
use crate::env::Disk;
use crate::env::disk::OpenMode;
use crate::quorum::batches::{self, BatchContentError};
use crate::quorum::types::{log_id, term_of};
use crate::quorum::{quorum_state, snapshot};
use crate::types::Offset;
use crate::wire::batch::{Batch, BatchHeader};

impl MetadataLog {
    /// Opens the log in `dir`, which is made if it is not there. `segment_bytes` is `metadata.log.segment.bytes`.
    pub(in crate::quorum) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
    ) -> Result<MetadataLog, MetadataLogError> {
        disk.create_dir_all(dir).map_err(at_path(dir))?;
        if let Some(parent) = dir.parent() {
            disk.sync_dir(parent).map_err(at_path(parent))?;
        }
        let truncated_bytes = import_from_kafka(&disk, dir)?;
        let mut log = MetadataLog::recover(disk, dir, segment_bytes)?;
        log.bad_tail_bytes += truncated_bytes;
        Ok(log)
    }

    /// Loads the segments in `dir`, and completes whatever a crash interrupted.
    pub(super) fn recover(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
    ) -> Result<MetadataLog, MetadataLogError> {
        let mut log = MetadataLog {
            segment_bytes: segment_bytes.clamp(1 << 10, SEGMENT_BYTES_MAX),
            contents: Contents::new(),
            segments: BTreeMap::new(),
            epochs: Vec::new(),
            failed: false,
            bad_tail_bytes: 0,
            dir: dir.to_owned(),
            disk,
        };
        let (start, is_reset) = match log.read_start()? {
            Some((start, is_reset)) => (Some(start), is_reset),
            None => (None, false),
        };
        let mut bases = segment_bases(&*log.disk, dir)?;
        match start {
            Some(start) => log.contents.start = start,
            None => {
                if let Some(&first) = bases.first().filter(|first| **first > 0) {
                    log.check_start_without_file(first)?;
                    // A log that Kafka has shortened: the entries before it are counted as one.
                    log.contents.start = Start { offset: first, purged: Some(log_id(0, 0)) };
                }
            }
        }
        log.contents.end = log.contents.start.offset;
        if is_reset {
            // The node stopped within `reset_to`: what lies here is not what comes before the start.
            for base in bases.drain(..) {
                log.remove_segment_files(base)?;
            }
            // None of them may come back once the log begins here.
            log.disk.sync_dir(dir).map_err(at_path(dir))?;
            log.write_start(false)?;
        }
        // Segments that end before the start were being deleted when the node stopped.
        while bases.get(1).is_some_and(|next| *next <= log.contents.start.offset) {
            log.remove_segment_files(bases.remove(0))?;
        }
        // The log that leads to a snapshot was synced before that was written, and a segment before the next one began.
        let snapshots = snapshot::list(&*log.disk, dir).map_err(at_path(dir))?;
        let snapshot_end = snapshots.last().map_or(0, |newest| newest.end);
        let last = bases.last().copied();
        for base in bases {
            log.load_segment(base, if Some(base) == last { snapshot_end } else { Offset::MAX })?;
        }
        if start.is_none() && log.contents.start.offset > 0 {
            // Its term is that of the first batch at most, which is what matters for order.
            let term = log.contents.slots.front().map_or(0, |slot| slot.term);
            log.contents.start.purged = Some(log_id(term, 0));
            log.write_start(false)?;
        }
        log.make_tail_durable()?;
        log.recount_epochs();
        log.mend_epochs()?;
        Ok(log)
    }

    /// Checks the fields of a batch that its checksum does not cover. A voter stores its vote before any entry of that epoch, so a jump beyond
    /// the vote is corruption, and would win elections.
    fn can_follow(&self, header: &BatchHeader<'_>, offset: Offset) -> bool {
        let previous = self.contents.last_log_id().map_or(0, |last| term_of(&last));
        let voted = quorum_state::highest_epoch(&*self.disk, &self.dir)
            .ok()
            .flatten()
            .filter(|voted| *voted >= previous);
        let epochs = previous..=voted.unwrap_or(u64::MAX);
        header.base_offset() == offset
            && u64::try_from(header.partition_leader_epoch()).is_ok_and(|epoch| epochs.contains(&epoch))
    }

    /// Reads one segment and takes its batches in. Those before offset `synced` were on the disk, so they cannot be torn.
    fn load_segment(&mut self, base: Offset, synced: Offset) -> Result<(), MetadataLogError> {
        let path = self.dir.join(segment_name(base));
        let file = self.disk.open_secret(&path, OpenMode::Write).map_err(at_path(&path))?;
        let len = file.len().map_err(at_path(&path))?;
        let damaged =
            |position: u64, what: String| MetadataLogError::Damaged { path: path.clone(), position, what };
        if base > self.contents.end {
            let end = self.contents.end;
            let suspects = self.describe_tail();
            let start_file =
                if self.segments.is_empty() { format!(" or {START_FILE}") } else { String::new() };
            let what = format!(
                "the log ends at offset {end} before it, so {suspects}{start_file} is missing, truncated or an older copy"
            );
            return Err(damaged(0, what));
        }
        let mut next = base;
        let mut position = 0u64;
        let mut good = 0u64;
        let mut last_batch = 0u64;
        while position < len {
            let whole = match read_batch(&*file, position, len) {
                Ok(whole) => whole,
                Err(ReadError::Io(e)) => return Err(at_path(&path)(e)),
                Err(ReadError::Torn(what)) => {
                    if next < synced || !is_torn_end(&*file, position, len, next).map_err(at_path(&path))? {
                        return Err(damaged(position, what));
                    }
                    let fault = TailFault::of(&*file, position, len).map_err(at_path(&path))?;
                    self.truncate_tail((&*file, &path), position, fault, &what)?;
                    break;
                }
            };
            let batch = Batch::first_of(&whole).map_err(|e| damaged(position, e.to_string()))?;
            let header = batch.header();
            if self.repair_restarted_epoch(&batch, Place { segment: base, position })? {
                continue;
            }
            let is_tail = next >= synced && position + whole.len() as u64 == len;
            if is_tail && position > 0 && !self.can_follow(&header, next) {
                let what = "the last batch has an impossible offset or epoch";
                self.truncate_tail((&*file, &path), position, TailFault::Corrupt, what)?;
                break;
            }
            if header.base_offset() != next {
                return Err(damaged(position, format!("offset {} instead of {next}", header.base_offset())));
            }
            let payload = batches::decode(&batch, &whole).map_err(|e| match e {
                BatchContentError::Newer(..) => {
                    MetadataLogError::Newer { path: path.clone(), what: e.to_string() }
                }
                _ => damaged(position, e.to_string()),
            })?;
            let term = u64::try_from(header.partition_leader_epoch())
                .map_err(|_| damaged(position, "a batch without an epoch".to_owned()))?;
            next += payload.offsets();
            if header.base_offset() >= self.contents.start.offset {
                if self.contents.last_log_id().is_some_and(|last| term_of(&last) > term) {
                    return Err(damaged(position, format!("epoch {term} after a later one")));
                }
                self.contents.end = header.base_offset();
                self.contents.push(term, whole.len(), payload.offsets(), Place { segment: base, position });
            }
            last_batch = position;
            position += whole.len() as u64;
            good = position;
        }
        self.bad_tail_bytes += len - good;
        self.contents.end = self.contents.end.max(next);
        self.segments.insert(base, Segment { last_batch, ..Segment::new(file, good) });
        if good < len {
            // What was reserved behind the torn end went with it.
            self.keep_room();
        }
        Ok(())
    }
}
