//! Keeps TCP's exponential backoff from prolonging a network partition.
//!
//! After a partition of n seconds the kernel may wait up to n more seconds before it retransmits a SYN or a segment. New connection
//! attempts do not inherit that backoff, so they find out promptly that the path has healed.

use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::conn::Connection;
use crate::env::{Conn, Net};

/// The time between the starts of two overlapping connection attempts.
const ATTEMPT_EVERY: Duration = Duration::from_millis(500);
/// How long connecting may take. This also limits the sockets that are open for it to ten.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long a call may receive nothing before its path is checked. Fetches wait for half as long by default.
const SILENCE: Duration = Duration::from_secs(1);
/// The pause after a check that failed at once, as it does without a route to the host.
const CHECK_AGAIN: Duration = Duration::from_millis(200);
/// The sustained rate of checks that find a working path, and how many more may come at once.
const NEEDLESS_CHECK_EVERY: Duration = Duration::from_millis(200);
const NEEDLESS_CHECK_BURST: u32 = 20;

/// Limits the checks of paths to peers that are only slow. In an overloaded cluster, their connections would sustain the overload.
#[derive(Default)]
pub(super) struct CheckBudget {
    /// When the needless checks so far are paid for.
    paid_at: Mutex<Option<Instant>>,
}

impl CheckBudget {
    fn allows_check(&self) -> bool {
        self.paid_at.lock().is_none_or(|at| at < Instant::now() + NEEDLESS_CHECK_EVERY * NEEDLESS_CHECK_BURST)
    }

    fn count_needless_check(&self) {
        let mut paid_at = self.paid_at.lock();
        *paid_at = (*paid_at).max(Some(Instant::now())).map(|at| at + NEEDLESS_CHECK_EVERY);
    }
}

/// Connects, starting another attempt every [`ATTEMPT_EVERY`]. Earlier attempts continue, so a slow link connects too.
/// Returns the connection and the time that the successful attempt took.
pub(super) async fn connect(net: &dyn Net, host: &str, port: u16) -> io::Result<(Box<dyn Conn>, Duration)> {
    let give_up_at = Instant::now() + CONNECT_MAX;
    let mut attempts = FuturesUnordered::new();
    while Instant::now() < give_up_at {
        let began = Instant::now();
        attempts.push(async move { Ok((net.connect(host, port).await?, began.elapsed())) });
        tokio::select! {
            biased;
            Some(outcome) = attempts.next() => return outcome,
            () = sleep_until(began + ATTEMPT_EVERY) => {}
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out"))
}

/// Returns when the path of `connection` has been down and is up again, and the connection still delivers nothing.
///
/// A peer that is only slow never causes this, because its kernel accepts connections promptly.
pub(super) async fn until_stale(
    net: &dyn Net,
    host: &str,
    port: u16,
    connection: &Connection,
    budget: &CheckBudget,
) {
    loop {
        let reads = connection.reads();
        sleep(SILENCE).await;
        if !budget.allows_check() {
            continue;
        }
        let mut was_down = false;
        while connection.reads() == reads {
            let began = Instant::now();
            let round_trip = match connect(net, host, port).await {
                Ok((_conn, took)) => took,
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => began.elapsed().min(ATTEMPT_EVERY),
                Err(_unreachable) => {
                    was_down = true;
                    sleep(CHECK_AGAIN).await;
                    continue;
                }
            };
            // The path was also down if a later attempt overtook the first one.
            if !was_down && began.elapsed() < round_trip + ATTEMPT_EVERY / 2 {
                budget.count_needless_check();
                break;
            }
            // A response that is already on its way arrives within a round trip.
            sleep(round_trip.min(ATTEMPT_EVERY)).await;
            if connection.reads() == reads {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn needless_checks_are_limited_to_a_burst_and_a_rate() {
        let budget = CheckBudget::default();
        for expected in [20, 5, 5] {
            let allowed =
                (0..100).take_while(|_| budget.allows_check()).inspect(|_| budget.count_needless_check());
            assert_eq!(allowed.count(), expected);
            sleep(SILENCE).await;
        }
    }
}
