//! Yields the CPU to other threads, unless that has become too expensive.
//!
//! A yield normally returns within microseconds, once the other threads block. A process that never blocks keeps the CPU for a whole
//! time slice instead, and a thread that yields after every request would get almost no CPU time beside it.

#![allow(clippy::disallowed_methods)] // A yield takes real time, also in the simulator.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// A yield that takes this long has lost a time slice.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// A thread stops yielding for the rest of a period once its slow yields in that period add up to this.
const BUDGET: Duration = Duration::from_millis(8);
const PERIOD: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Default)]
struct YieldBudget {
    period_start: Option<Instant>,
    spent: Duration,
}

impl YieldBudget {
    fn allows(&mut self, now: Instant) -> bool {
        if self.period_start.is_none_or(|start| now - start >= PERIOD) {
            *self = YieldBudget { period_start: Some(now), spent: Duration::ZERO };
        }
        self.spent < BUDGET
    }

    fn charge(&mut self, duration: Duration) {
        if duration >= SLOW_YIELD {
            self.spent += duration;
        }
    }
}

thread_local! {
    static THREAD_BUDGET: Cell<YieldBudget> = Cell::default();
}

pub(super) fn yield_thread() {
    let (mut budget, now) = (THREAD_BUDGET.get(), Instant::now());
    if budget.allows(now) {
        std::thread::yield_now();
        budget.charge(now.elapsed());
    }
    THREAD_BUDGET.set(budget);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Works in steps of 50 µs for 10 s, with a yield of the given length after each. Returns the share of the time spent yielding.
    fn share_of_yields(yield_time: Duration) -> f64 {
        let (mut budget, start) = (YieldBudget::default(), Instant::now());
        let (mut elapsed, mut yielded) = (Duration::ZERO, Duration::ZERO);
        while elapsed < Duration::from_secs(10) {
            elapsed += Duration::from_micros(50);
            if budget.allows(start + elapsed) {
                budget.charge(yield_time);
                elapsed += yield_time;
                yielded += yield_time;
            }
        }
        yielded.as_secs_f64() / elapsed.as_secs_f64()
    }

    #[test]
    fn short_yields_are_never_skipped() {
        assert!((share_of_yields(Duration::from_micros(50)) - 0.5).abs() < 1e-6);
    }

    #[test]
    fn lost_time_slices_are_bounded_and_yields_resume_in_each_period() {
        assert!((0.03..0.06).contains(&share_of_yields(Duration::from_millis(3))));
    }
}
