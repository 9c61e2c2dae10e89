//! The task that sends a follower's sync notices. The leader receives them in `ReplicaManager::on_synced`.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::leader_endpoint::LeaderEndpoint;
use super::sync_notices::SyncNotices;
use crate::env::net::BoxFuture;

/// The most notices of one fetcher that await a response. Later offsets are merged into the next notice or fetch.
const IN_FLIGHT_MAX: usize = 4;
/// The minimum interval between overlapping notices. A checkpoint reports its partitions one by one, and would otherwise fill the
/// window with notices of one partition each.
const OVERLAP_AFTER: Duration = Duration::from_micros(250);

/// Sends the notices of one fetcher. They may arrive in any order, because the leader keeps the highest offset.
pub(super) async fn send_notices(endpoint: Arc<dyn LeaderEndpoint>, notices: Arc<SyncNotices>) {
    let mut in_flight = Vec::with_capacity(IN_FLIGHT_MAX);
    let mut sent_at = Instant::now();
    loop {
        let not_before = (!in_flight.is_empty()).then_some(sent_at + OVERLAP_AFTER);
        let may_send = in_flight.len() < IN_FLIGHT_MAX;
        let ready = async {
            notices.ready().await;
            if let Some(at) = not_before.filter(|at| Instant::now() < *at) {
                sleep_until(at).await;
            }
        };
        tokio::select! {
            biased;
            () = poll_fn(|cx| remove_finished(&mut in_flight, cx)) => {}
            () = ready, if may_send => {
                sent_at = Instant::now();
                in_flight.push(Box::pin(send(&*endpoint, &notices)));
            }
        }
    }
}

/// Ready if a call has finished. `FuturesUnordered` would wake its task after polling all calls, and that wakes a second thread.
fn remove_finished(calls: &mut Vec<BoxFuture<'_, ()>>, cx: &mut Context<'_>) -> Poll<()> {
    let count = calls.len();
    calls.retain_mut(|call| call.as_mut().poll(cx).is_pending());
    if calls.len() < count { Poll::Ready(()) } else { Poll::Pending }
}

/// Sends what is queued. The offsets are sent as soon as they are taken, because they cannot be retracted afterwards.
async fn send(endpoint: &dyn LeaderEndpoint, notices: &SyncNotices) {
    let (notice, ends_wait) = notices.take(Instant::now());
    let report = async {
        if !notice.is_empty()
            && let Err(why) = endpoint.synced(&notice).await
        {
            tracing::debug!("Failed to report synced offsets to the leader: {why}");
            notices.failed(&notice);
        }
    };
    let end_wait = async {
        if ends_wait && let Err(why) = endpoint.end_wait().await {
            // The wait still ends after `replica.fetch.wait.max.ms`.
            tracing::debug!("Failed to end the wait of a follower fetch: {why}");
        }
    };
    tokio::join!(report, end_wait);
}

#[cfg(test)]
#[path = "notice_delivery_test.rs"]
mod tests;
