//! `leader-epoch-checkpoint`: where each epoch begins, for Kafka and its tools.

use std::io;

use super::{MetadataLog, MetadataLogError, at_path, is_full};
use crate::env::disk::{put_in_place, read_file, write_beside};
use crate::types::LeaderEpoch;

pub(super) const EPOCHS_FILE: &str = "leader-epoch-checkpoint";
/// A larger file of epochs is written anew.
const EPOCHS_BYTES_MAX: u64 = 16 << 20;

impl MetadataLog {
    pub(super) fn recount_epochs(&mut self) {
        self.epochs.clear();
        for slot in &self.contents.slots {
            let epoch = slot.term as LeaderEpoch;
            if self.epochs.last().is_none_or(|(last, _)| *last != epoch) {
                self.epochs.push((epoch, slot.base));
            }
        }
    }

    /// Writes the epochs down for Kafka and its tools. They are never read here but counted anew when the log is opened,
    /// so that a start and an election need not wait for them to be on disk.
    pub(super) fn write_epochs(&mut self) -> Result<(), MetadataLogError> {
        let path = self.dir.join(EPOCHS_FILE);
        let text = self.epochs_text();
        let written = write_beside(&*self.disk, &path, text.as_bytes()).map(drop);
        match written.and_then(|()| put_in_place(&*self.disk, &path)) {
            // The next start mends it.
            Err(e) if is_full(&e) => Ok(()),
            Err(e) => {
                self.failed = true;
                Err(at_path(&path)(e))
            }
            Ok(()) => Ok(()),
        }
    }

    fn epochs_text(&self) -> String {
        let mut text = format!("0\n{}\n", self.epochs.len());
        for (epoch, start) in &self.epochs {
            text.push_str(&format!("{epoch} {start}\n"));
        }
        text
    }

    /// Mends the file of the epochs where a power loss took what was not synced.
    pub(super) fn mend_epochs(&mut self) -> Result<(), MetadataLogError> {
        let path = self.dir.join(EPOCHS_FILE);
        let found = match read_file(&*self.disk, &path, EPOCHS_BYTES_MAX) {
            Ok(found) => found,
            Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => Vec::new(),
            Err(e) => return Err(at_path(&path)(e)),
        };
        if self.epochs.is_empty() || found == self.epochs_text().as_bytes() {
            return Ok(());
        }
        self.write_epochs()
    }
}
