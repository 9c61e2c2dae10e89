//! The brokers' file systems, and the rule that no move fills one.

use std::io;
use std::path::Path;

use super::scenario::{DiskPlan, MIB};
use crate::env::Disk as _;
use crate::env::disk::OpenMode;
use crate::schema::balance::{MoveReason, StartedMove};
use crate::sim::disk::SimDisk;
use crate::sim::model::Model;
use crate::sim::node::LOG_DIRS;
use crate::types::NodeId;

/// The default of `cluster.balance.disk.max.percent`.
pub(super) const NEARLY_FULL_PERCENT: u64 = 80;
/// Not even a drain may take a disk above this.
pub(super) const FULL_PERCENT: u64 = 90;
/// The operator frees space on a disk that producers have filled above this.
const ALERT_PERCENT: u64 = 96;
/// What producers and small replicas may add to a disk after the planner has measured it.
pub(super) const GROWTH_BYTES: u64 = 3 * MIB / 2;
/// A replica below 1 MiB may go to any disk that has the space. This is well above that.
pub(super) const LARGE_BYTES: u64 = 5 * MIB / 4;
const FOREIGN_FILE: &str = "foreign-file";

pub(super) struct FileSystem {
    pub(super) broker: NodeId,
    disk: SimDisk,
    log_dirs: &'static [&'static str],
    capacity: u64,
    filled_percent: Option<u64>,
}

impl FileSystem {
    /// The node must not have started yet.
    pub(super) fn create(plan: &DiskPlan, disk: &SimDisk, log_dirs: usize) -> FileSystem {
        let DiskPlan { broker, log_dir, capacity, filled_percent } = *plan;
        let log_dirs = log_dir.map_or(&LOG_DIRS[..log_dirs], |index| &LOG_DIRS[index..=index]);
        match log_dir {
            Some(_) => disk.mount(Path::new(log_dirs[0]), capacity),
            None => disk.set_capacity(Some(capacity)),
        }
        FileSystem { broker, disk: disk.clone(), log_dirs, capacity, filled_percent }
    }

    fn path(&self) -> &'static Path {
        Path::new(self.log_dirs[0])
    }

    fn used(&self) -> u64 {
        self.disk.used_space(self.path()).expect("a simulated disk always reports its space")
    }

    /// True if `bytes` more keep it within `percent`.
    pub(super) fn fits(&self, bytes: u64, percent: u64) -> bool {
        (self.used() + bytes) * 100 <= self.capacity * percent
    }

    pub(super) fn is_small(&self) -> bool {
        self.filled_percent.is_some()
    }

    /// True if it has the log of `partition`, such as `orders-0`.
    pub(super) fn has_log(&self, partition: &str) -> bool {
        self.log_dirs.iter().any(|dir| self.disk.exists(&Path::new(dir).join(partition)))
    }

    fn has_future_log(&self, partition: &str) -> bool {
        let mut entries =
            self.log_dirs.iter().flat_map(|dir| self.disk.list(Path::new(dir)).unwrap_or_default());
        entries.any(|it| it.name.starts_with(&format!("{partition}.")) && it.name.ends_with("-future"))
    }

    pub(super) fn add_foreign_file(&self) -> io::Result<()> {
        let Some(percent) = self.filled_percent else { return Ok(()) };
        let file = self.disk.open(&self.path().join(FOREIGN_FILE), OpenMode::CreateNew)?;
        file.allocate(0, (self.capacity * percent / 100).saturating_sub(self.used()))?;
        file.sync()?;
        self.disk.sync_dir(self.path())
    }

    pub(super) fn remove_foreign_file(&self, model: &Model) -> Result<(), String> {
        let path = self.path().join(FOREIGN_FILE);
        if self.disk.exists(&path) {
            model.note(format!("the operator frees space on {self}"));
            let removed = self.disk.remove_file(&path).and_then(|()| self.disk.sync_dir(self.path()));
            removed.map_err(|error| format!("{} cannot be removed: {error}", path.display()))?;
        }
        Ok(())
    }

    /// Fails if it has the copy that `started` writes of `partition`, and is fuller than that move may make it.
    pub(super) fn check_copy(&self, started: &StartedMove, partition: &str) -> Result<(), String> {
        let percent = match started.reason {
            MoveReason::Disk | MoveReason::Spread | MoveReason::Leader => NEARLY_FULL_PERCENT,
            _ => FULL_PERCENT,
        };
        let is_filled = started.destinations().any(|it| it == self.broker)
            && self.used() > self.capacity * percent / 100 + GROWTH_BYTES
            && (self.has_future_log(partition)
                || (!started.is_between_log_dirs() && self.has_log(partition)));
        if is_filled { Err(format!("the move of {partition} fills {self}: {started:?}")) } else { Ok(()) }
    }

    pub(super) fn free_space_if_needed(&self, model: &Model) -> Result<(), String> {
        if self.is_small() && !self.fits(0, ALERT_PERCENT) { self.remove_foreign_file(model) } else { Ok(()) }
    }
}

impl std::fmt::Display for FileSystem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (percent, mib) = (self.used() * 100 / self.capacity, self.capacity / MIB);
        write!(f, "{} of broker {} ({percent}% of {mib} MiB)", self.log_dirs[0], self.broker)
    }
}
