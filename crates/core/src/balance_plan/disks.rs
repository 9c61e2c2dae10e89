//! Relieves nearly full disks, with moves between brokers or between the log directories of one broker.
//!
//! Relief starts above `nearly_full` and continues towards `fill`, so that ordinary growth does not start it again at once.

use std::cmp::Reverse;

use super::assignment::{Assignment, lowest};
use super::loads::Role;
use super::{Cause, DirMove, DiskLimits, DiskUse, PlanDir, SMALL_REPLICA_BYTES};

fn bytes_above(disk: DiskUse, percent: u64) -> u64 {
    let allowed = u128::from(disk.capacity) * u128::from(percent) / 100;
    u128::from(disk.used).saturating_sub(allowed) as u64
}

/// Orders `replicas`, each with its size, so that the first ones relieve `disk` with few moves and few bytes beyond its excess.
fn candidates(
    disk: DiskUse,
    limits: DiskLimits,
    replicas: impl Iterator<Item = (usize, u64)>,
) -> Vec<(usize, u64)> {
    if !disk.exceeds(limits.nearly_full) {
        return Vec::new();
    }
    // A small replica fits on any disk, so balancing could move it back.
    let mut replicas: Vec<_> = replicas.filter(|(_, bytes)| *bytes >= SMALL_REPLICA_BYTES).collect();
    replicas.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let oversized = replicas.partition_point(|(_, bytes)| *bytes > bytes_above(disk, limits.fill));
    replicas[..oversized].reverse();
    let others = replicas[oversized..].iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
    if others >= bytes_above(disk, limits.nearly_full) {
        replicas.rotate_left(oversized);
    }
    replicas
}

/// True if a candidate of this size should still leave `disk`.
fn should_leave(disk: DiskUse, limits: DiskLimits, bytes: u64) -> bool {
    disk.exceeds(limits.nearly_full) || bytes <= bytes_above(disk, limits.fill)
}

fn used_share(disk: DiskUse) -> f64 {
    disk.used as f64 / disk.capacity.max(1) as f64
}

impl Assignment<'_> {
    /// Relieves the fullest broker first.
    pub(super) fn relieve_disks(&mut self) {
        let limits = self.limits;
        let disks = (0..self.brokers.len()).filter_map(|broker| Some((broker, self.final_disk(broker)?)));
        let mut disks: Vec<_> = disks.filter(|(_, disk)| disk.exceeds(limits.nearly_full)).collect();
        disks.sort_by(|a, b| used_share(b.1).total_cmp(&used_share(a.1)));
        for (from, disk) in disks {
            let held =
                self.planned.iter().enumerate().filter(|(_, it)| it.is_free && it.replicas.contains(&from));
            for (index, bytes) in
                candidates(disk, limits, held.map(|(index, _)| (index, self.partitions[index].bytes)))
            {
                if self.final_disk(from).is_some_and(|disk| should_leave(disk, limits, bytes))
                    && let Some(position) = self.planned[index].replicas.iter().position(|it| *it == from)
                {
                    self.select(index);
                    let offer = self.loads.offer(&self.partitions[index], Role::at(position), 0.0);
                    let allowed = self.open.iter().copied().filter(|to| self.may_move(index, position, *to));
                    if let Some(to) = lowest(allowed, |to| offer.cost(*to)) {
                        self.replace(index, Cause::Disk, position, to);
                    }
                }
            }
        }
    }
}

/// The moves that relieve the nearly full log directories of one broker. Each goes to the emptiest directory on which it fits.
pub fn plan_dirs(dirs: &[PlanDir], limits: DiskLimits) -> Vec<DirMove> {
    let (mut filled, mut moves) = (Vec::from_iter(dirs.iter().map(|it| it.disk)), Vec::new());
    for (from, dir) in dirs.iter().enumerate() {
        let mut disk = dir.disk;
        for (replica, bytes) in candidates(disk, limits, dir.replicas.iter().copied().enumerate()) {
            let allowed =
                (0..dirs.len()).filter(|&to| !dirs[to].is_cordoned && filled[to].fits(bytes, limits.fill));
            if should_leave(disk, limits, bytes)
                && let Some(to) = lowest(allowed, |to| used_share(filled[*to]))
            {
                filled[to].used += bytes;
                disk.used = disk.used.saturating_sub(bytes);
                moves.push(DirMove { from, replica, to });
            }
        }
    }
    moves
}
