//! Adopts a log that Apache Kafka wrote last, so that all controllers give its entries the same Raft indexes.
//!
//! An index counts batches, and Kafka does not record how many batches it has deleted. Offsets are the only numbering that its controllers
//! share. So the log starts at the newest snapshot, with the snapshot's end offset as its first index, and every later batch is split into
//! batches of one record. The index of each imported entry then equals its offset, wherever the local log starts or ends.
//!
//! Offsets, epochs, timestamps and records do not change, and Kafka can open the log after every step. An import that is interrupted runs
//! again, because `quorum-state` stays Kafka's until this node votes or follows a leader.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::contents::Start;
use super::scan::scan;
use super::start_file::{START_FILE, start_text};
use super::stored_batch::{ReadError, read_batch};
use super::{MetadataLog, MetadataLogError, Segment, at_path, segment_name};
use crate::env::disk::{OpenMode, replace_file};
use crate::env::{Disk, File};
use crate::quorum::types::log_id;
use crate::quorum::{quorum_state, snapshot};
use crate::types::{CollectBTree, Offset};
use crate::wire::batch::Batch;
use crate::wire::records::{BatchBuilder, Records};

/// How many bytes of a rewritten segment are buffered before they are written.
const WRITE_BYTES: usize = 1 << 20;

/// Imports the log in `dir` if Kafka wrote it last, and changes nothing otherwise. Returns the size of the unreadable end that it
/// truncated. Blocks.
pub(super) fn import_from_kafka(disk: &Arc<dyn Disk>, dir: &Path) -> Result<u64, MetadataLogError> {
    let state = dir.join(quorum_state::FILE_NAME);
    let Some(kafka_epoch) = quorum_state::kafka_epoch(&**disk, dir).map_err(at_path(&state))? else {
        return Ok(0);
    };
    let newest = snapshot::list(&**disk, dir).map_err(at_path(dir))?.pop().filter(|id| id.end > 0);
    // A broker without the controller role never replaces Kafka's `quorum-state`, so a later epoch shows that it already follows ottla.
    if newest.is_some_and(|id| id.epoch > kafka_epoch) {
        return Ok(0);
    }
    let found = scan(&**disk, dir, newest, |_, _| Ok(()))?;
    if found.last_epoch > kafka_epoch {
        return Ok(0);
    }
    // An existing start file is from before the cluster went back to Kafka, which does not maintain it.
    let path = dir.join(START_FILE);
    match newest {
        Some(id) => {
            // The segments before the snapshot are about to be deleted, so it must be readable.
            snapshot::read(&**disk, dir, id).map_err(at_path(dir))?;
            let start = Start { offset: id.end, purged: Some(log_id(id.epoch as u64, id.end as u64 - 1)) };
            let text = start_text(start, !found.continues_snapshot).unwrap_or_default();
            replace_file(&**disk, &path, text.as_bytes()).map_err(at_path(&path))?;
        }
        None => remove_if_present(&**disk, &path).map_err(at_path(&path))?,
    }
    let log = MetadataLog::recover(Arc::clone(disk), dir, u64::MAX)?;
    for base in log.segments_to_split() {
        log.split_segment(base).map_err(at_path(&dir.join(segment_name(base))))?;
    }
    let (start, end) = (log.contents.start_offset(), log.contents.end_offset());
    tracing::info!(
        "Imported Kafka's metadata log in {}: start offset {start}, end offset {end}, epoch {}",
        dir.display(),
        found.last_epoch
    );
    Ok(log.bad_tail_bytes)
}

impl MetadataLog {
    /// The segments that have an entry with more than one record.
    fn segments_to_split(&self) -> BTreeSet<Offset> {
        let slots = &self.contents.slots;
        let ends = slots.iter().skip(1).map(|next| next.base).chain([self.contents.end]);
        slots
            .iter()
            .zip(ends)
            .filter(|(slot, end)| end - slot.base > 1)
            .map(|(slot, _)| slot.held.segment)
            .collect_btree()
    }

    /// Replaces a segment atomically. This log must be opened again afterwards, because positions change.
    fn split_segment(&self, base: Offset) -> io::Result<()> {
        let path = self.dir.join(segment_name(base));
        let temporary = path.with_extension("log.tmp");
        let target = self.disk.open_secret(&temporary, OpenMode::Create)?;
        if let Err(error) = write_split(&self.segments[&base], self.contents.start_offset(), &*target) {
            // The partial copy must not keep a full disk full. The first error is the one to report.
            let _ = self.disk.remove_file(&temporary);
            return Err(error);
        }
        // Kafka's indexes hold positions in the old file. It rebuilds those that are missing.
        for suffix in ["index", "timeindex"] {
            remove_if_present(&*self.disk, &path.with_extension(suffix))?;
        }
        self.disk.sync_dir(&self.dir)?;
        self.disk.rename(&temporary, &path)?;
        self.disk.sync_dir(&self.dir)
    }
}

/// Copies `segment` to `target` and syncs it. Each record from offset `start` on gets a batch of its own.
fn write_split(segment: &Segment, start: Offset, target: &dyn File) -> io::Result<()> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    target.set_len(0)?;
    let (mut position, mut written, mut buffer) = (0, 0, Vec::new());
    while position < segment.len {
        let whole = read_batch(&*segment.file, position, segment.len).map_err(|error| match error {
            ReadError::Io(error) => error,
            ReadError::Torn(why) => invalid(why),
        })?;
        position += whole.len() as u64;
        let batch = Batch::first_of(&whole).map_err(|e| invalid(e.to_string()))?;
        let header = batch.header();
        if header.base_offset() < start || header.records_count() == 1 {
            buffer.extend_from_slice(&whole);
        } else {
            let records = Records::new(batch.payload(), header.records_count());
            for (offset, record) in (header.base_offset()..).zip(records) {
                let record = record.map_err(|e| invalid(e.to_string()))?;
                let single = BatchBuilder::new(offset).leader_epoch(header.partition_leader_epoch());
                let mut single = if header.is_control() { single.control() } else { single };
                single.append(record.timestamp(header.base_timestamp()), record.key, record.value);
                buffer.extend(single.finish());
            }
        }
        if buffer.len() >= WRITE_BYTES || position == segment.len {
            target.write_at(written, &[IoSlice::new(&buffer)])?;
            written += buffer.len() as u64;
            buffer.clear();
        }
    }
    target.sync()
}

fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
