//! The series of the REST API.

use std::fmt;
use std::sync::atomic::Ordering;

use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::snapshot::Snapshot;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let Some(stats) = snapshot.monitor.rest.get() else { return Ok(()) };
    out.single(metric::REST_WAITING, stats.waiting.load(Ordering::Relaxed))?;
    let requests = stats.requests.lock().clone();
    let mut family = out.family(metric::REST_REQUESTS)?;
    for ((route, status), count) in requests {
        family.sample(&[Text(route), Text(&status.to_string())], count)?;
    }
    Ok(())
}
