//! Repairs the log of an only voter whose epoch restarted at 1. Releases up to 0.2.0 write such a log after `quorum-state` is removed.
//!
//! The records are committed and in order, and no other voter has them, so they get the preceding epoch. No checksum covers that field.

use std::io::{self, IoSlice};

use super::stored_batch::{ReadError, read_batch};
use super::{MetadataLog, MetadataLogError, Place, at_path, segment_bases, segment_name};
use crate::env::File;
use crate::env::disk::OpenMode;
use crate::quorum::batches;
use crate::quorum::types::term_of;
use crate::types::LeaderEpoch;
use crate::wire::batch::{Batch, BatchHeader};

/// Where a batch stores its leader epoch.
const EPOCH_AT: u64 = 12;

impl MetadataLog {
    /// If the epoch restarts with `batch`, the next one to load, raises it in the rest of the log and returns true.
    pub(super) fn repair_restarted_epoch(
        &self,
        batch: &Batch<'_>,
        at: Place,
    ) -> Result<bool, MetadataLogError> {
        let header = batch.header();
        // Epoch 1 rightly follows the first entry. A higher epoch in that entry is corruption.
        let previous = self.contents.last_log_id().filter(|last| last.index() > 0);
        let epoch = previous.map_or(0, |last| term_of(&last)) as LeaderEpoch;
        let restarts =
            header.partition_leader_epoch() == 1 && epoch > 1 && header.base_offset() == self.contents.end;
        if !restarts || !batches::elects_only_voter(batch) {
            return Ok(false);
        }
        tracing::warn!(
            "The epoch of the metadata log in {} restarts at offset {}, because quorum-state was removed. Assigning epoch {epoch} \
             to the records from there on",
            self.dir.display(),
            self.contents.end
        );
        // The batch that shows the restart changes last, so an interrupted repair runs again.
        for base in
            segment_bases(&*self.disk, &self.dir)?.into_iter().rev().filter(|base| *base >= at.segment)
        {
            let path = self.dir.join(segment_name(base));
            let repair = || {
                let file = self.disk.open_secret(&path, OpenMode::Write)?;
                if base > at.segment {
                    return raise_epochs(&*file, 0, epoch);
                }
                raise_epochs(&*file, at.position + batch.bytes().len() as u64, epoch)?;
                raise_epochs(&*file, at.position, epoch)
            };
            repair().map_err(at_path(&path))?;
        }
        Ok(true)
    }
}

/// Durably raises the epoch of the valid batches from `position` on to at least `epoch`.
fn raise_epochs(file: &dyn File, mut position: u64, epoch: LeaderEpoch) -> io::Result<()> {
    let len = file.len()?;
    while position < len {
        let batch = match read_batch(file, position, len) {
            Ok(batch) => batch,
            Err(ReadError::Io(error)) => return Err(error),
            Err(ReadError::Torn(_)) => break,
        };
        if BatchHeader::new(&batch).is_some_and(|header| header.partition_leader_epoch() < epoch) {
            file.write_at(position + EPOCH_AT, &[IoSlice::new(&epoch.to_be_bytes())])?;
        }
        position += batch.len() as u64;
    }
    file.sync()
}
