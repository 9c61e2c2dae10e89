//! The series of the balancer. Only the planning broker has a status, so a sum over the nodes counts nothing twice.

use std::fmt;

use crate::admin::health::{Code, balance_conditions, open_goals};
use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::snapshot::Snapshot;
use crate::schema::balance::{GoalStatus, Imbalance};

fn state(goal: &GoalStatus) -> &'static str {
    match goal.blocked {
        _ if goal.is_stalled => "stalled",
        Some(_) => "waiting",
        None => "active",
    }
}

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let Some(status) = snapshot.monitor.services.balancer().and_then(|it| it.latest_status()) else {
        return Ok(());
    };
    if !status.waits_for_upgrade.is_empty() {
        // Nothing has been measured, and the defaults would describe a cluster that is perfectly even.
        return out.single(metric::BALANCE_PAUSED, true);
    }
    out.single(metric::BALANCE_PAUSED, balance_conditions(&status).has(Code::BalancePaused))?;

    let Imbalance { bytes, traffic, leaders } = status.imbalance;
    let mut family = out.family(metric::BALANCE_IMBALANCE)?;
    for (kind, ratio) in [("bytes", bytes), ("traffic", traffic), ("leaders", leaders)] {
        family.sample(&[Text(kind)], ratio)?;
    }
    let mut family = out.family(metric::BALANCE_GOALS)?;
    for name in ["active", "waiting", "stalled"] {
        family.sample(&[Text(name)], open_goals(&status).filter(|it| state(it) == name).count())?;
    }

    let stalled = status.moves.iter().filter(|it| it.stall.is_some()).count();
    out.single(metric::BALANCE_RUNNING_MOVES, status.moves.len() - stalled)?;
    out.single(metric::BALANCE_STALLED_MOVES, stalled)?;
    out.single(metric::BALANCE_REMAINING_MOVES, status.remaining.partitions + status.remaining.leaders)?;
    out.single(metric::BALANCE_REMAINING_BYTES, status.remaining.bytes)?;
    out.single(metric::BALANCE_RATE, status.copy_rate)?;
    out.single(metric::BALANCE_ADVISED_BYTES, status.advice.as_ref().map_or(0, |it| it.work.bytes))?;
    status.seconds_left.map_or(Ok(()), |seconds| out.single(metric::BALANCE_ETA, seconds))
}
