//! A timeout that widens after late events and narrows again when they stop.

use super::Ms;

/// An observation counts for at least this long, and for less than twice as long.
const WINDOW_MS: Ms = 15_000;
/// The timeout is this multiple of the longest recent delay.
const MARGIN: Ms = 3;

/// How long to wait for a recurring event, such as a heartbeat, before treating its source as failed.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    min: Ms,
    max: Ms,
    window_began: Ms,
    /// The longest delays of the current and the previous window.
    peaks: [Ms; 2],
}

impl Allowance {
    /// A timeout that starts at `min` and never exceeds `max`.
    pub fn new(min: Ms, max: Ms) -> Allowance {
        Allowance { min, max: max.max(min), window_began: 0, peaks: [0; 2] }
    }

    /// The timeout at `now`.
    pub fn get(&self, now: Ms) -> Ms {
        let [current, previous] = self.peaks_at(now);
        (current.max(previous) * MARGIN).clamp(self.min, self.max)
    }

    /// Records an event that took `delay`. One event at most doubles the timeout, and a delay above the maximum is an outage and is
    /// ignored, so that a single failure does not slow down the detection of the next one much.
    pub fn observe(&mut self, delay: Ms, now: Ms) {
        if delay > self.max {
            return;
        }
        let delay = delay.min(self.get(now) * 2 / MARGIN);
        let [current, previous] = self.peaks_at(now);
        self.peaks = [current.max(delay), previous];
        self.window_began = now - now % WINDOW_MS;
    }

    fn peaks_at(&self, now: Ms) -> [Ms; 2] {
        match (now - self.window_began) / WINDOW_MS {
            ..=0 => self.peaks,
            1 => [0, self.peaks[0]],
            _ => [0; 2],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_events_widen_it_up_to_the_maximum_and_are_forgotten() {
        let mut allowance = Allowance::new(1500, 9000);
        allowance.observe(375, 0);
        assert_eq!(allowance.get(0), 1500);
        allowance.observe(700, 1000);
        assert_eq!(allowance.get(1000), 2100);
        allowance.observe(20_000, 1000);
        assert_eq!(allowance.get(1000), 2100, "an outage is not a delay");
        for expected in [4200, 8400, 9000] {
            allowance.observe(8000, 2000);
            assert_eq!(allowance.get(2000), expected);
        }
        allowance.observe(375, 2000 + WINDOW_MS);
        assert_eq!(allowance.get(2000 + WINDOW_MS), 9000);
        assert_eq!(allowance.get(2 * WINDOW_MS), 1500);
    }
}
