//! A cluster whose workload has failed for 10 s is not healthy.
//!
//! A [`Worker`] has failed for as long as it has had no success. It retries without end, so only the cluster can stop it. After a fault
//! ends, a worker may still wait for its request timeout while the cluster is rightly healthy. One `healthy` therefore proves nothing:
//! the property breaks if every check in [`RECOVERY_MS`] reports it, and the worker still has no success.

use crate::sim::model::Worker;
use crate::types::Ms;

/// How long a worker may fail in a healthy cluster.
pub(in crate::sim) const FAILURE_MS: Ms = 10_000;
/// How long a worker needs to notice that the cluster works again: its request timeout of 6 s, and a new connection.
pub(in crate::sim) const RECOVERY_MS: Ms = 8_000;

#[derive(Default)]
pub(in crate::sim) struct HealthAgrees {
    /// When the first check of an unbroken series of healthy ones began.
    healthy_since: Option<Ms>,
}

impl HealthAgrees {
    /// Ends the series, because a check was not healthy or the checks are paused.
    pub(in crate::sim) fn reset(&mut self) {
        self.healthy_since = None;
    }

    /// Takes a check that ran from `began` to `now` and reported `healthy`, and the worker whose last success is the oldest.
    pub(in crate::sim) fn see_healthy(
        &mut self,
        (began, now): (Ms, Ms),
        (worker, last_success): (Worker, Ms),
    ) -> Result<(), String> {
        let since = *self.healthy_since.get_or_insert(began);
        if began - last_success < FAILURE_MS || began - since < RECOVERY_MS {
            return Ok(());
        }
        Err(format!(
            "{worker:?} has had no success for {} ms, but every check in the last {} ms has reported a healthy cluster",
            now - last_success,
            now - since
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the property breaks, for one check a second and a worker that last succeeded at 0.
    fn breaks_at(is_healthy: impl Fn(Ms) -> bool) -> Option<Ms> {
        let mut checker = HealthAgrees::default();
        (1..40).find(|second| {
            if !is_healthy(*second) {
                checker.reset();
                return false;
            }
            checker.see_healthy((second * 1000, second * 1000 + 5), (Worker::Producer(0), 0)).is_err()
        })
    }

    #[test]
    fn a_worker_gets_time_to_recover_but_no_more() {
        assert_eq!(breaks_at(|_| true), Some(10));
        assert_eq!(breaks_at(|_| false), None);
        assert_eq!(breaks_at(|second| second >= 20), Some(28));
    }
}
