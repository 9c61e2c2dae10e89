//! Large requests take turns where all of them together would take too much memory.
//!
//! The guard bounds what one request may cost with its answer, and the [budget](super::answer_budget) what is said in it.
//! Both leave room for the largest clusters, and for a moment it is several times as much. A few connections that ask for
//! the most at once would have more than a small machine. So what costs more than a little is counted for the whole node;
//! small requests are not, and wait for nobody here.
//!
//! While anything is left, a request is taken in whole, however large. The others wait in the order in which they came, and
//! have nothing meanwhile but the bytes that arrived. Once an answer is encoded, only its own bytes count, until they are
//! written.
//!
//! Produces and fetches do not take part: their records are in what arrived or in files, and the rest is done in one go.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Decodable;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::answer_budget::{ANSWER_BYTES_MAX, AnswerBudget};
use super::data::{ListOffsets, OffsetForLeaderEpoch};
use super::share::{
    DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary,
    WriteShareGroupState,
};
use super::transactions::{AddPartitionsToTxn, WriteTxnMarkers};
use super::{Api, On, RequestContext, Response};

/// A request that costs less is not counted.
pub(super) const LARGE: usize = 1 << 20;

/// What a long description costs until it is encoded: at least twice its bytes.
const DESCRIPTION: usize = 2 * ANSWER_BYTES_MAX;

/// How long the next request waits for memory. What is under way by then waits too: for other requests, other nodes, or a
/// client that does not read. It must not keep everybody else waiting with it.
const PATIENCE: Duration = Duration::from_secs(10);

/// What brokers ask of one another on a listener that may be for clients too, besides what only they may ask.
const BETWEEN_BROKERS: &[i16] = &[
    ListOffsets::KEY,
    OffsetForLeaderEpoch::KEY,
    AddPartitionsToTxn::KEY,
    WriteTxnMarkers::KEY,
    InitializeShareGroupState::KEY,
    ReadShareGroupState::KEY,
    WriteShareGroupState::KEY,
    DeleteShareGroupState::KEY,
    ReadShareGroupStateSummary::KEY,
];

/// What the large requests of a node cost together.
pub struct LargeRequests {
    /// Bytes left; below zero after a request that costs more than there was.
    left: AtomicI64,
    allowed: i64,
    freed: Notify,
    /// Whose turn is next. The others wait for this.
    next: Semaphore,
    /// Held by the one produce that may keep scarce request memory through a long validation.
    pub(super) slow_validation: Semaphore,
}

impl LargeRequests {
    /// Less than the guard allows one request, so the largest are alone. What is usual in clusters of ten thousand
    /// partitions costs a few megabytes.
    #[doc(hidden)]
    pub const ALLOWED: usize = 128 << 20;

    /// None is under way.
    pub fn new() -> Arc<LargeRequests> {
        LargeRequests::with_budget(Self::ALLOWED)
    }

    /// The same with `bytes` in place of [`LargeRequests::ALLOWED`].
    #[doc(hidden)]
    pub fn with_budget(bytes: usize) -> Arc<LargeRequests> {
        let allowed = bytes as i64;
        Arc::new(LargeRequests {
            left: allowed.into(),
            allowed,
            freed: Notify::new(),
            next: Semaphore::new(1),
            slow_validation: Semaphore::new(1),
        })
    }

    /// Counts a request once it is its turn.
    pub(crate) async fn turn(self: &Arc<Self>, cost: usize) -> Share {
        // Nobody closes it.
        let _next = self.next.acquire().await;
        let room = async {
            while self.left.load(Ordering::Acquire) <= 0 {
                self.freed.notified().await;
            }
        };
        if timeout(PATIENCE, room).await.is_err() {
            // Whoever comes next would wait for the same ones again, and the last of many for hours.
            self.left.fetch_max(self.allowed / 8, Ordering::AcqRel);
        }
        self.take(cost)
    }

    /// Counts a request that does not wait.
    #[doc(hidden)]
    pub fn take(self: &Arc<Self>, cost: usize) -> Share {
        self.left.fetch_sub(cost as i64, Ordering::AcqRel);
        Share { of: Arc::clone(self), cost }
    }

    /// Bytes that are counted now.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn taken(&self) -> i64 {
        self.allowed - self.left.load(Ordering::Acquire)
    }
}

/// What one request costs, until it is dropped.
pub struct Share {
    of: Arc<LargeRequests>,
    cost: usize,
}

impl Share {
    /// Gives back all but `cost`.
    pub(super) fn shrink_to(&mut self, cost: usize) {
        self.give_back(self.cost.saturating_sub(cost));
    }

    fn give_back(&mut self, bytes: usize) {
        self.cost -= bytes;
        // Some of it may be there already, since nobody waits for it any more.
        let more = |left: i64| Some((left + bytes as i64).min(self.of.allowed));
        let _before = self.of.left.try_update(Ordering::AcqRel, Ordering::Acquire, more);
        self.of.freed.notify_one();
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.give_back(self.cost);
    }
}

/// Answers the request in `body` once it is its turn. It is not decoded before.
pub(super) async fn answer<A: Api>(mut cx: RequestContext, mut body: Bytes) -> Option<Response> {
    let is_urgent = is_between_nodes(&cx, A::KEY, A::ON);
    let share = admit(&mut cx, A::DESCRIBES, is_urgent).await;
    let request = A::Request::decode(&mut body, cx.version).inspect_err(log_undecodable).ok()?;
    drop(body);
    Some(super::answer::<A>(&cx, request).await?.counted(share))
}

/// Counts a large request, after waiting for its turn unless it is urgent.
async fn admit(cx: &mut RequestContext, describes: bool, is_urgent: bool) -> Share {
    cx.budget = describes.then(AnswerBudget::whole);
    let large_requests = &cx.broker.large_requests;
    let cost = if describes { cx.cost + DESCRIPTION } else { cx.cost };
    if is_urgent { large_requests.take(cost) } else { large_requests.turn(cost).await }
}

fn log_undecodable(error: &anyhow::Error) {
    tracing::debug!("Cannot decode a large request: {error:#}");
}

/// Answers `request`, which is small, at once if there is little to say, and else when it is the turn of `body`, where it
/// came from.
pub(super) async fn answer_if_short<A: Api>(
    mut cx: RequestContext,
    request: A::Request,
    body: Bytes,
) -> Option<Response> {
    let budget = AnswerBudget::short();
    cx.budget = Some(Arc::clone(&budget));
    let response = super::answer::<A>(&cx, request).await;
    if !budget.is_cut() {
        return response;
    }
    drop(response);
    answer::<A>(cx, body).await
}

/// True for what nodes ask of one another, where they ask it: replication and the quorum must not wait for clients, nor
/// requests of two nodes for each other.
fn is_between_nodes(cx: &RequestContext, key: i16, on: On) -> bool {
    let is_for_brokers = cx.connection.is_inter_broker(&cx.broker.config);
    let is_node_request = match on {
        On::Controller | On::InterBroker => true,
        On::Broker | On::Both => is_for_brokers && BETWEEN_BROKERS.contains(&key),
    };
    // A client must not get around the memory limit by using the listener of the nodes.
    is_node_request && cx.has_node_principal()
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::api::Part;
    use crate::wire::guard::Limits;

    #[tokio::test(start_paused = true)]
    async fn twenty_of_the_largest_requests_have_no_more_memory_than_one() {
        let large_requests = LargeRequests::new();
        let worst = Limits::default().memory + Limits::default().answer;
        let mut requests = JoinSet::new();
        for _ in 0..20 {
            let large_requests = Arc::clone(&large_requests);
            requests.spawn(async move {
                let _share = large_requests.turn(worst).await;
                sleep(Duration::from_secs(1)).await;
                large_requests.taken()
            });
        }
        while let Some(taken) = requests.join_next().await {
            assert_eq!(taken.unwrap(), worst as i64);
        }
        assert_eq!(large_requests.taken(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_usual_does_not_wait() {
        let large_requests = LargeRequests::new();
        let began = Instant::now();
        let mut shares = Vec::new();
        for _ in 0..20 {
            shares.push(large_requests.turn(5 << 20).await);
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_never_done_is_waited_for_once() {
        let large_requests = LargeRequests::new();
        let began = Instant::now();
        let stuck = large_requests.take(LargeRequests::ALLOWED);
        for _ in 0..100 {
            drop(large_requests.turn(LARGE).await);
        }
        assert!(began.elapsed() <= PATIENCE + Duration::from_secs(1));
        drop(stuck);
        assert_eq!(large_requests.taken(), 0, "nothing is there twice");
    }

    #[test]
    fn an_answer_counts_by_its_bytes_until_the_last_of_them_is_written() {
        let large_requests = LargeRequests::new();
        let response = Response::from_bytes(Bytes::from_static(&[7; 100]));
        let response = response.counted(large_requests.take(LARGE));
        assert_eq!(large_requests.taken(), 100);
        let Some(Part::Bytes(bytes)) = response.into_parts().next() else { panic!("bytes") };
        let rest = bytes.slice(99..);
        drop(bytes);
        assert_eq!((&rest[..], large_requests.taken()), (&[7][..], 100));
        drop(rest);
        assert_eq!(large_requests.taken(), 0);
    }
}
