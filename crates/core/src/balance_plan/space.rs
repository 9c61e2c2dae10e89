//! The disk use of each log directory, with the changes of the plan.

use super::assignment::lowest;
use super::{DiskLimits, DiskUse, PlanBroker, SMALL_REPLICA_BYTES};

/// A broker, and the position of one of its log directories.
pub(super) type Dir = (usize, usize);

pub(super) struct Space<'a> {
    brokers: &'a [PlanBroker],
    /// For each directory, the bytes that the plan copies to it, and those that it removes.
    changes: Vec<Vec<[i128; 2]>>,
}

impl<'a> Space<'a> {
    pub(super) fn new(brokers: &'a [PlanBroker]) -> Space<'a> {
        Space { brokers, changes: brokers.iter().map(|it| vec![[0; 2]; it.dirs.len()]).collect() }
    }

    /// Negative values take back an earlier call. An unknown directory is ignored.
    pub(super) fn count(&mut self, (broker, dir): Dir, arriving: i128, leaving: i128) {
        if let Some(sums) = self.changes[broker].get_mut(dir) {
            *sums = [sums[0] + arriving, sums[1] + leaving];
        }
    }

    /// The disk when the plan's copies and `more` bytes have arrived, and before any replica has left.
    fn filled(&self, (broker, dir): Dir, more: i128) -> DiskUse {
        let disk = self.brokers[broker].dirs[dir].disk;
        let used = i128::from(disk.used) + self.changes[broker][dir][0] + more;
        DiskUse { used: used.clamp(0, u64::MAX.into()) as u64, ..disk }
    }

    /// The disk after the whole plan.
    pub(super) fn after_plan(&self, dir: Dir) -> DiskUse {
        self.filled(dir, -self.changes[dir.0][dir.1][1])
    }

    fn open_dirs(&self, broker: usize) -> impl Iterator<Item = Dir> {
        let dirs = self.brokers[broker].dirs.iter().enumerate();
        dirs.filter(|(_, it)| !it.is_cordoned).map(move |(dir, _)| (broker, dir))
    }

    /// The directory that gets a copy: the open one that is emptiest with it.
    pub(super) fn target(&self, broker: usize, bytes: u64) -> Option<Dir> {
        lowest(self.open_dirs(broker), |dir| used_share(self.filled(*dir, bytes.into())))
    }

    fn has_dir(&self, broker: usize, test: impl Fn(Dir) -> bool) -> bool {
        self.brokers[broker].dirs.is_empty() || self.open_dirs(broker).any(test)
    }

    /// True if a copy keeps a directory of `broker` within `percent`.
    pub(super) fn stays_within(&self, broker: usize, bytes: u64, percent: u64) -> bool {
        self.has_dir(broker, |dir| !self.filled(dir, bytes.into()).exceeds(percent))
    }

    /// True if a required copy fits, if only because it is small.
    pub(super) fn takes_required(&self, broker: usize, bytes: u64, limits: DiskLimits) -> bool {
        self.has_dir(broker, |dir| self.filled(dir, 0).fits(bytes, limits.full))
    }

    /// A small replica may be new and busy, and the broker chooses its directory, so none may be nearly full.
    pub(super) fn takes_optional(&self, broker: usize, bytes: u64, limits: DiskLimits) -> bool {
        self.has_dir(broker, |dir| self.filled(dir, 0).fits(bytes, limits.fill))
            && (bytes >= SMALL_REPLICA_BYTES
                || self.open_dirs(broker).all(|dir| !self.filled(dir, 0).exceeds(limits.nearly_full)))
    }
}

pub(super) fn used_share(disk: DiskUse) -> f64 {
    disk.used as f64 / disk.capacity.max(1) as f64
}
