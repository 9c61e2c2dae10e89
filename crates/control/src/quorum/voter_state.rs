//! `ottla-voter-state`: what a controller must remember about its own metadata log across restarts.
//!
//! The file is optional. Without it the log counts as complete and the directory as not yet registered, which is how every directory
//! starts. Kafka and older releases ignore it. It is replaced atomically:
//!
//! ```text
//! 0
//! log complete | empty | truncated | requires <epoch> <index>
//! registered <directory id>        (optional)
//! ```

use std::io;
use std::path::Path;

use uuid::Uuid;

use super::types::{LogId, log_id, term_of};
use crate::env::Disk;
use crate::env::disk::{read_file, replace_file};
use crate::types::{uuid_from_base64, uuid_to_base64};

/// The file's name in the metadata log's directory.
pub(super) const FILE_NAME: &str = "ottla-voter-state";
const VERSION: &str = "0";
const BYTES_MAX: u64 = 4096;

/// Whether the log still holds every entry that this voter may have acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LogStatus {
    /// It does.
    #[default]
    Complete,
    /// The log started empty in a cluster that already had one, and no leader has reported its commit point yet.
    Empty,
    /// A corrupt tail was truncated, and no leader has reported its commit point yet.
    Truncated,
    /// The log is complete once it contains this committed entry.
    Requires(LogId),
}

/// The content of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VoterState {
    pub(super) log: LogStatus,
    /// The directory id under which a committed voter set has named this controller.
    pub(super) registered: Option<Uuid>,
}

impl VoterState {
    /// Reads the file in `dir`. A corrupt file counts as a truncated log, a state that the next leader resolves. Blocks.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<VoterState> {
        let path = dir.join(FILE_NAME);
        let bytes = match read_file(disk, &path, BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(VoterState::default()),
            Err(e) => return Err(io::Error::new(e.kind(), format!("{}: {e}", path.display()))),
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines();
        let version = lines.next().unwrap_or_default();
        if version != VERSION && version.parse::<u32>().is_ok() {
            let why =
                format!("{} has version {version}, which only a newer release can read", path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        let parsed = VoterState::parse(lines).filter(|_| version == VERSION);
        Ok(parsed.unwrap_or(VoterState { log: LogStatus::Truncated, registered: None }))
    }

    fn parse<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<VoterState> {
        let words: Vec<&str> = lines.next()?.split(' ').collect();
        let log = match words[..] {
            ["log", "complete"] => LogStatus::Complete,
            ["log", "empty"] => LogStatus::Empty,
            ["log", "truncated"] => LogStatus::Truncated,
            ["log", "requires", epoch, index] => {
                LogStatus::Requires(log_id(epoch.parse().ok()?, index.parse().ok()?))
            }
            _ => return None,
        };
        let registered = match lines.next() {
            Some(line) => Some(uuid_from_base64(line.strip_prefix("registered ")?)?),
            None => None,
        };
        Some(VoterState { log, registered })
    }

    /// Replaces the file in `dir`. Durable on return. Blocks.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let log = match self.log {
            LogStatus::Complete => "complete".to_owned(),
            LogStatus::Empty => "empty".to_owned(),
            LogStatus::Truncated => "truncated".to_owned(),
            LogStatus::Requires(entry) => format!("requires {} {}", term_of(&entry), entry.index()),
        };
        let registered = self.registered.map(|id| format!("registered {}\n", uuid_to_base64(id)));
        let text = format!("{VERSION}\nlog {log}\n{}", registered.unwrap_or_default());
        replace_file(disk, &dir.join(FILE_NAME), text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::disk::SimDisk;

    #[test]
    fn every_state_round_trips_and_a_corrupt_file_is_distrusted() {
        let (disk, dir) = (SimDisk::new(), Path::new("/log"));
        disk.create_dir_all(dir).unwrap();
        assert_eq!(VoterState::read(&disk, dir).unwrap(), VoterState::default());
        for log in
            [LogStatus::Complete, LogStatus::Empty, LogStatus::Truncated, LogStatus::Requires(log_id(3, 70))]
        {
            for registered in [None, Some(Uuid::from_u128(5))] {
                let state = VoterState { log, registered };
                state.write(&disk, dir).unwrap();
                assert_eq!(VoterState::read(&disk, dir).unwrap(), state);
            }
        }
        for corrupt in
            ["", "0\n", "0\nlog requires 3\n", "0\nlog complete\nregistered ?\n", "x\nlog complete\n"]
        {
            replace_file(&disk, &dir.join(FILE_NAME), corrupt.as_bytes()).unwrap();
            assert_eq!(VoterState::read(&disk, dir).unwrap().log, LogStatus::Truncated, "{corrupt:?}");
        }
        replace_file(&disk, &dir.join(FILE_NAME), b"1\n").unwrap();
        assert!(VoterState::read(&disk, dir).unwrap_err().to_string().contains("newer release"));
    }
}
