//! Empty files whose names record how far a voter has come, so that a lost or outdated `quorum-state` or segment is detected.
//!
//! A number in a name changes atomically and needs neither disk space nor an fsync of its own. Kafka and older releases ignore the files.

use std::io;
use std::path::{Path, PathBuf};

use crate::env::Disk;
use crate::env::disk::OpenMode;

/// The highest epoch in which this controller may have voted. It becomes durable together with `quorum-state`.
pub(super) const VOTED_EPOCH: Marker = Marker("ottla-voted-epoch-");
/// An offset up to which the log was synced. It is raised after the sync, so a power loss can only leave it too low.
pub(super) const SYNCED_OFFSET: Marker = Marker("ottla-synced-offset-");

/// A kind of marker, by the prefix of its name. Every method blocks.
#[derive(Clone, Copy)]
pub(super) struct Marker(&'static str);

impl Marker {
    pub(super) fn path(self, dir: &Path, value: u64) -> PathBuf {
        dir.join(format!("{}{value}", self.0))
    }

    /// The values in `dir`, ascending. A backup that is copied over the directory leaves more than one.
    fn values(self, disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
        let parse = |name: &str| {
            let digits = name.strip_prefix(self.0)?;
            digits.parse().ok().filter(|value: &u64| value.to_string() == digits)
        };
        let mut values: Vec<u64> = disk.list(dir)?.iter().filter_map(|entry| parse(&entry.name)).collect();
        values.sort_unstable();
        Ok(values)
    }

    pub(super) fn read(self, disk: &dyn Disk, dir: &Path) -> io::Result<Option<u64>> {
        Ok(self.values(disk, dir)?.pop())
    }

    /// Sets the value. The next sync of `dir` makes it durable.
    pub(super) fn set(self, disk: &dyn Disk, dir: &Path, value: u64) -> io::Result<()> {
        let mut values = self.values(disk, dir)?;
        let highest = values.pop();
        values.into_iter().try_for_each(|old| disk.remove_file(&self.path(dir, old)))?;
        match highest {
            Some(old) if old == value => Ok(()),
            Some(old) => disk.rename(&self.path(dir, old), &self.path(dir, value)),
            None => disk.open(&self.path(dir, value), OpenMode::Create).map(drop),
        }
    }

    /// Durably removes the marker if it exceeds `limit`. Unlike a rename, that also works on a full disk.
    pub(super) fn remove_above(self, disk: &dyn Disk, dir: &Path, limit: u64) -> io::Result<()> {
        for value in self.values(disk, dir)?.into_iter().filter(|value| *value > limit) {
            disk.remove_file(&self.path(dir, value))?;
            disk.sync_dir(dir)?;
        }
        Ok(())
    }
}
