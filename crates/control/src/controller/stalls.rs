//! Measures the time in which the active controller could not receive heartbeats, which must not count against brokers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::Clock;

/// The controller's loop runs at least once per `tick` while sessions can expire. Any longer pause is a stall: the process was
/// stopped or starved of CPU time, or waited for a commit.
pub(super) struct Stalls {
    clock: Arc<dyn Clock>,
    tick: Duration,
    checked_at: Instant,
    since_boot: Option<Duration>,
}

/// What happened between two checks.
pub(super) struct Stall {
    pub(super) length: Duration,
    /// The machine was suspended. Raft's timers have not seen that time, so another controller may be active by now.
    pub(super) was_suspended: bool,
}

impl Stalls {
    pub(super) fn new(clock: Arc<dyn Clock>, tick: Duration) -> Stalls {
        Stalls { since_boot: clock.since_boot(), clock, tick, checked_at: Instant::now() }
    }

    /// When the loop has to run again at the latest.
    pub(super) fn next_tick(&self) -> Instant {
        self.checked_at + self.tick
    }

    /// The stall since the last check.
    pub(super) fn check(&mut self) -> Stall {
        // The order of the reads keeps a preemption between them from looking like a suspend.
        let since_boot = self.clock.since_boot();
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.checked_at, now);
        let before = std::mem::replace(&mut self.since_boot, self.clock.since_boot());
        let with_suspend = since_boot.zip(before).map_or(elapsed, |(now, before)| now.saturating_sub(before));
        let is_late = elapsed > self.tick + self.tick / 4;
        Stall {
            length: if is_late { elapsed - self.tick } else { Duration::ZERO },
            was_suspended: with_suspend > elapsed + self.tick,
        }
    }
}
