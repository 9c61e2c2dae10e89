//! Keeps TCP's exponential backoff from prolonging a network partition.
//!
//! After a partition of n seconds the kernel may wait up to n more seconds before it retransmits a SYN or a segment. New connection
//! attempts do not inherit that backoff, so they find out promptly that the path has healed.

use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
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
pub(super) async fn until_stale(net: &dyn Net, host: &str, port: u16, connection: &Connection) {
    loop {
        let reads = connection.reads();
        sleep(SILENCE).await;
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
