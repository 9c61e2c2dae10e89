//! Where a log begins that has lost its front.

use std::io;
use std::sync::Arc;

use super::contents::Start;
use super::{MetadataLog, MetadataLogError, at_path, is_full, segment_name};
use crate::env::disk::{read_file, replace_file};
use crate::quorum::snapshot;
use crate::quorum::types::{log_id, term_of};
use crate::quorum::voter_state::VoterState;
use crate::types::Offset;

/// Names the first offset and index of a log that has lost its front.
pub(super) const START_FILE: &str = "ottla-log-start";
/// Stands in it while the log is emptied to go on behind a snapshot that came from elsewhere.
const RESET_LINE: &str = "reset";

impl MetadataLog {
    /// Where the log begins, and whether everything in it is to be dropped.
    pub(super) fn read_start(&self) -> Result<Option<(Start, bool)>, MetadataLogError> {
        let path = self.dir.join(START_FILE);
        let text = match read_file(&*self.disk, &path, 4096) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(at_path(&path)(e)),
        };
        let version = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if version != b"0" && !version.is_empty() && version.iter().all(u8::is_ascii_digit) {
            let what = format!("version {}, which requires a newer release", version.escape_ascii());
            return Err(MetadataLogError::Newer { path, what });
        }
        let parse = || {
            let text = std::str::from_utf8(&text).ok()?;
            let mut lines = text.lines();
            if lines.next()? != "0" {
                return None;
            }
            let mut numbers = lines.next()?.split(' ').map(|n| n.parse::<i64>().ok().filter(|n| *n >= 0));
            let (offset, index, term) = (numbers.next()??, numbers.next()??, numbers.next()??);
            let start = Start {
                offset,
                purged: Some(log_id(term as u64, u64::try_from(index).ok()?.checked_sub(1)?)),
            };
            Some((start, lines.next() == Some(RESET_LINE)))
        };
        match parse() {
            Some(start) => Ok(Some(start)),
            None => {
                let what = "expected a version, an offset, an index and a term".to_owned();
                Err(MetadataLogError::Damaged { path, position: 0, what })
            }
        }
    }

    /// Fails unless a log that has no start file may be renumbered from its `first` segment.
    pub(super) fn check_start_without_file(&self, first: Offset) -> Result<(), MetadataLogError> {
        let (disk, dir) = (&*self.disk, &self.dir);
        // A new start file would have the next start delete the earlier segments, after an operator has restored them.
        let is_covered = snapshot::list(disk, dir).map_err(at_path(dir))?.iter().any(|id| id.end >= first);
        // All voters must give an entry the same index, which only that file records.
        let has_peers = VoterState::read(disk, dir).map_err(at_path(dir))?.registered.is_some();
        if is_covered && !has_peers {
            return Ok(());
        }
        let what =
            format!("the log starts at offset {first}, so {START_FILE} or {} is missing", segment_name(0));
        Err(MetadataLogError::Damaged { path: dir.join(segment_name(first)), position: 0, what })
    }

    pub(super) fn write_start(&mut self, is_reset: bool) -> Result<(), MetadataLogError> {
        let path = self.dir.join(START_FILE);
        let Some(text) = start_text(self.contents.start, is_reset) else { return Ok(()) };
        let disk = Arc::clone(&self.disk);
        let write = || replace_file(&*disk, &path, text.as_bytes());
        let written = match write() {
            // The log has room that it does not need yet.
            Err(e) if is_full(&e) => self.lend_room(write),
            written => written,
        };
        written.map_err(at_path(&path))
    }
}

/// The content of the file; `None` for a log that still has its first entry, which needs no file.
pub(super) fn start_text(start: Start, is_reset: bool) -> Option<String> {
    let purged = start.purged?;
    let mut text = format!("0\n{} {} {}\n", start.offset, purged.index() + 1, term_of(&purged));
    if is_reset {
        text.push_str(RESET_LINE);
        text.push('\n');
    }
    Some(text)
}
