//! Keeps what fails over and over from filling the log: it is said at once, and then once a minute for as long as it goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::LogLimiter;

/// For how long no more is said of a thing.
const SILENCE: Duration = Duration::from_secs(60);
/// Things that are told apart; of more nothing is said. Their names may come from clients.
const THINGS_MAX: usize = 1000;

/// What was spoken of lately, and when.
#[derive(Default)]
pub struct Repeats(Mutex<BTreeMap<String, LogLimiter>>);

impl Repeats {
    /// True if nothing was said of `what` for a while: then it is to be said now.
    pub fn is_due(&self, what: &str) -> bool {
        let now = Instant::now();
        let mut limiters = self.0.lock();
        if let Some(limiter) = limiters.get_mut(what) {
            return limiter.admit(now);
        }
        limiters.retain(|_, limiter| !limiter.has_expired(now));
        limiters.len() < THINGS_MAX
            && limiters.entry(what.to_owned()).or_insert(LogLimiter::new(1, SILENCE)).admit(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_thing_is_said_once_a_minute() {
        let repeats = Repeats::default();
        assert_eq!(["a", "a", "b"].map(|what| repeats.is_due(what)), [true, false, true]);
        tokio::time::advance(SILENCE).await;
        assert!(repeats.is_due("a"));
        let said = (0..2 * THINGS_MAX).filter(|thing| repeats.is_due(&thing.to_string())).count();
        assert_eq!(said, THINGS_MAX - 1, "a is one of them");
    }
}
