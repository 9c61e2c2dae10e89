//! Plans replica moves. The planner is a pure function of the current assignment and the partition sizes.
//!
//! In order of precedence, a plan empties the drained brokers, spreads each partition over the racks, spreads each [group](Groups) over the
//! brokers, and evens out their loads. A broker's load is the weight of its replicas. Each step runs until it finds no improvement and
//! undoes no earlier step, so a second plan is empty. `replicas` has these steps, and `leaders` repeats the last two for preferred leaders.
//!
//! Brokers are identified by their index. `benches/balance.rs` includes this module, so it imports only `crate::types`.

mod leaders;
mod model;
mod replicas;

use model::Groups;
pub(crate) use model::{Placement, PlanBroker, PlanPartition};
use replicas::Planner;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Only gives each partition its replication factor, on brokers that are not drained.
    Place,
    /// Also spreads the replicas and the preferred leaders.
    Balance,
}

/// Returns the new assignment, or the index of a partition with a replica that no broker can take. The partitions of a topic must be
/// adjacent.
pub(crate) fn plan(
    brokers: &[PlanBroker],
    partitions: &[PlanPartition],
    goal: Goal,
) -> Result<Vec<PlanPartition>, usize> {
    let (groups, mut planned) = (Groups::new(brokers, partitions), partitions.to_vec());
    let mut planner = Planner::new(brokers, &groups, &mut planned);
    planner.place()?;
    if goal == Goal::Balance {
        planner.balance();
        leaders::balance(brokers.len(), &groups, &mut planned);
    }
    assert!(
        planned.iter().all(|it| it.replicas.len() == it.replication_factor),
        "a move keeps the replication factor"
    );
    Ok(planned)
}
