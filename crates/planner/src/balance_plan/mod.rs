//! Plans replica moves and leader changes. The planner is a pure function of the assignment, the sizes and the traffic.
//!
//! Its steps, in order of precedence, are in `placement` (drains, replication factors and racks), `disks` and `spread`. `log_dirs` adds
//! drains and spreading within a broker. No step undoes an earlier one.
//!
//! The cluster executes only the first moves of a plan and then plans again, so no move relies on the disk space that another one frees.

mod assignment;
mod disks;
mod interface;
mod loads;
mod log_dirs;
#[cfg(test)]
mod log_dirs_test;
mod placement;
#[cfg(test)]
mod placement_test;
#[cfg(test)]
mod plan_test;
#[cfg(test)]
mod rounds_test;
mod space;
mod spread;

use assignment::Assignment;

pub use interface::*;

/// The moves that take `partitions` to the goals of `scope`.
pub fn plan(brokers: &[PlanBroker], partitions: &[PlanPartition], scope: Scope, limits: DiskLimits) -> Plan {
    let mut assignment = Assignment::new(brokers, partitions, limits);
    let mut unplaced = assignment.place();
    unplaced.extend(assignment.empty_log_dirs());
    // Running moves show that an earlier round has started the work.
    let is_running = partitions.iter().any(|it| it.mobility == Mobility::Fixed);
    if scope == Scope::Balance {
        assignment.span_racks();
        assignment.relieve_disks();
        assignment.spread(is_running);
        assignment.spread_over_log_dirs(is_running);
    }
    let dir_moves = std::mem::take(&mut assignment.dir_moves);
    let mut moves = assignment.into_moves();
    // These leaders suit copies that later rounds may plan differently, so they would change again and again.
    if is_running && moves.iter().any(|it| it.cause != Cause::Leader) {
        moves.retain(|it| it.cause != Cause::Leader);
    }
    Plan { moves, dir_moves, unplaced }
}
