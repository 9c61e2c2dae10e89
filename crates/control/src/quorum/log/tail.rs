//! The end of the log after a crash: what is truncated, and how the rest is made durable.

use std::io;
use std::path::Path;

use super::stored_batch::{ReadError, SECTOR_BYTES, read_batch};
use super::{MetadataLog, MetadataLogError, at_path, is_full, segment_name};
use crate::env::File;
use crate::env::disk::read_exact_at;
use crate::env::rewrite::rewrite;
use crate::quorum::voter_state::{LogStatus, VoterState};
use crate::wire::batch::{BatchHeader, HEADER_BYTES, MAGIC};

/// A segment is synced before the first batch that starts in a new window of this size. That bounds what an open has to rewrite.
pub(super) const SYNC_WINDOW_BYTES: u64 = 1 << 20;
/// Where a batch stores its checksum, and where the bytes start that the checksum covers.
const CRC_AT: usize = 17;
const CRC_FROM: usize = 21;

/// Why the end of a segment is unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TailFault {
    /// A write was interrupted. It was never synced, so it was never acknowledged.
    Torn,
    /// The bytes were written in full and have changed since. They may have been acknowledged.
    Corrupt,
}

impl TailFault {
    /// Classifies the unreadable bytes from `position` to `end`. An interrupted write leaves a short file or sectors of zeros.
    pub(super) fn of(file: &dyn File, position: u64, end: u64) -> io::Result<TailFault> {
        let mut chunk = vec![0; (end - position).min(SYNC_WINDOW_BYTES) as usize];
        if chunk.len() < HEADER_BYTES {
            return Ok(TailFault::Torn);
        }
        read_exact_at(file, position, &mut chunk[..HEADER_BYTES])?;
        let header = BatchHeader::new(&chunk).filter(|header| header.magic() == MAGIC);
        let is_short =
            header.and_then(|h| h.total_bytes()).is_some_and(|total| total as u64 > end - position);
        let stored_crc = chunk[CRC_AT..CRC_FROM].to_vec();
        let (mut from, mut crc, mut has_zero_sector) = (position, 0, false);
        while from < end {
            let to = ((from / SYNC_WINDOW_BYTES + 1) * SYNC_WINDOW_BYTES).min(end);
            let bytes = &mut chunk[..(to - from) as usize];
            read_exact_at(file, from, bytes)?;
            let (first, rest) =
                bytes.split_at((SECTOR_BYTES - from as usize % SECTOR_BYTES).min(bytes.len()));
            has_zero_sector |=
                [first].into_iter().chain(rest.chunks(SECTOR_BYTES)).any(|s| s.iter().all(|byte| *byte == 0));
            let skipped = (position + CRC_FROM as u64).saturating_sub(from).min(to - from);
            crc = crc32c::crc32c_append(crc, &bytes[skipped as usize..]);
            from = to;
        }
        // The checksum does not cover the length or the magic byte.
        let is_whole = crc.to_be_bytes()[..] == stored_crc[..];
        Ok(if !is_whole && (is_short || has_zero_sector) { TailFault::Torn } else { TailFault::Corrupt })
    }
}

impl MetadataLog {
    /// Truncates the last segment at `position`. The loss of a corrupt tail is recorded first, so that a voter does not pass the shorter log
    /// off as complete.
    pub(super) fn truncate_tail(
        &self,
        (file, path): (&dyn File, &Path),
        position: u64,
        fault: TailFault,
        what: &str,
    ) -> Result<(), MetadataLogError> {
        let (shown, offset) = (path.display(), self.contents.end);
        let record_loss = || {
            let state = VoterState::read(&*self.disk, &self.dir)?;
            let log = if state.log == LogStatus::Complete || self.reaches(state.log) {
                LogStatus::Truncated
            } else {
                state.log
            };
            VoterState { log, ..state }.write(&*self.disk, &self.dir)
        };
        if fault == TailFault::Corrupt {
            tracing::error!(
                "Truncating the metadata log to offset {offset}: {shown} is corrupt at byte {position} ({what}). The rest is \
                 replicated again from the active controller; if this is the only controller, it is lost"
            );
            match record_loss() {
                // Setting the length that the file already has frees the space that is reserved behind it.
                Err(e) if is_full(&e) => {
                    file.len().and_then(|len| file.set_len(len)).and_then(|()| record_loss())
                }
                recorded => recorded,
            }
            .map_err(at_path(&self.dir))?;
            self.forget_synced_tail()?;
        } else {
            tracing::warn!(
                "Truncating the metadata log to offset {offset}: {shown} ends with an incomplete write at byte {position} ({what})"
            );
        }
        file.set_len(position).and_then(|()| file.sync()).map_err(at_path(path))
    }

    /// True if `status` waits for an entry that the log had reached before the truncation.
    fn reaches(&self, status: LogStatus) -> bool {
        matches!(status, LogStatus::Requires(entry) if entry.index() <= self.contents.next_index())
    }

    /// Rewrites and syncs whatever the previous process may have left unsynced, before any of it counts towards a commit.
    ///
    /// A sync alone is not enough after a failed fsync: see [`crate::env::rewrite`].
    pub(super) fn make_tail_durable(&self) -> Result<(), MetadataLogError> {
        let Some((&base, segment)) = self.segments.last_key_value() else { return Ok(()) };
        let from = segment.last_batch / SYNC_WINDOW_BYTES * SYNC_WINDOW_BYTES;
        let store = || {
            match rewrite(&*segment.file, from..segment.len) {
                // A full copy-on-write file system rejects even an overwrite, and the node must still start to free space.
                Err(e) if !is_full(&e) => return Err(e),
                Ok(_) | Err(_) => segment.file.sync()?,
            }
            // A page that was evicted since the log was loaded has been replaced with what the disk had.
            let slots = self.contents.slots.iter().rev();
            for slot in slots
                .take_while(|it| it.held.segment == base && it.held.position + u64::from(it.bytes) > from)
            {
                match read_batch(&*segment.file, slot.held.position, segment.len) {
                    Ok(_) => {}
                    Err(ReadError::Io(e)) => return Err(e),
                    Err(ReadError::Torn(what)) => {
                        return Err(io::Error::other(format!(
                            "a failed sync has lost the batch at offset {} ({what}). Start the node again to truncate it",
                            slot.base
                        )));
                    }
                }
            }
            Ok(())
        };
        store().map_err(at_path(&self.dir.join(segment_name(base))))?;
        // The same holds for a vote, a snapshot or a segment that was renamed into place.
        self.disk.sync_dir(&self.dir).map_err(at_path(&self.dir))
    }
}
