//! The series of the transactions that this broker coordinates.

use std::fmt;

use crate::coordinator::txn::state::State;
use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::snapshot::Snapshot;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let report = snapshot.monitor.transactions.lock().clone();
    out.single(metric::TRANSACTION_AGE, report.open_ms_max as f64 / 1e3)?;
    out.single(metric::TRANSACTIONS_AWAITING_LEADER, report.awaiting_leader)?;
    let mut family = out.family(metric::TRANSACTIONS)?;
    for state in (0..).map_while(State::from_code) {
        family.sample(&[Text(state.name())], report.counts.get(&state).copied().unwrap_or(0))?;
    }
    Ok(())
}
