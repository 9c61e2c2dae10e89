//! `queued.max.request.bytes`: the memory of requests, while they arrive and until they are processed.
//!
//! A quarter of the budget is taken without a lock or a queue, and serves all requests of a node that is not under pressure. When it is
//! used up, a request claims memory in the [pool](super::pool) of its [class](RequestClass), and may have to wait there. Classes never
//! wait for each other. See `docs/architecture/request-lifecycle.md`.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, Sleep, sleep};

use super::pool::{BLOCKED_AFTER, ClaimId, Pool};
use crate::api::memory_gauge::{Charge, MemoryGauge};
use crate::api::stats::RequestMemoryUsage;

/// A request of this size arrives soon even over a slow link.
const SMALL_PRODUCE_BYTES_MAX: usize = 128 << 10;
/// Clients keep their requests below this size unless they are configured otherwise.
const ORDINARY_PRODUCE_BYTES_MAX: usize = 2 << 20;
/// From this size on, a request other than Produce keeps its memory while it waits alone.
pub(super) const LARGE_CLIENT_BYTES_MIN: usize = 1 << 20;
/// The interval over which a sender's progress is measured.
const STALL_WINDOW: Duration = Duration::from_secs(1);
/// A sender has stalled if its request would take more windows than this, which is longer than clients wait.
const WINDOWS_PER_CLAIM_MAX: usize = 64;
/// Whatever the size of its request, a sender has stalled below the first number of bytes in a window, and has not above the second.
const STALL_BYTES: (usize, usize) = (8 << 10, 64 << 10);

/// The requests that share a pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestClass {
    SmallProduce,
    Produce,
    LargeProduce,
    /// Every other request of a client.
    Client,
    LargeClient,
    /// Every request of another node, except Produce.
    Node,
}

/// Larger requests take longer to arrive or are kept for longer, so each size has its own class.
impl RequestClass {
    pub(super) fn of_produce(bytes: usize) -> RequestClass {
        match bytes {
            ..=SMALL_PRODUCE_BYTES_MAX => RequestClass::SmallProduce,
            _ if bytes <= ORDINARY_PRODUCE_BYTES_MAX => RequestClass::Produce,
            _ => RequestClass::LargeProduce,
        }
    }

    pub(super) fn of_client(bytes: usize) -> RequestClass {
        if bytes < LARGE_CLIENT_BYTES_MIN { RequestClass::Client } else { RequestClass::LargeClient }
    }
}

/// The memory that the connections of a node share for their requests and responses.
pub struct RequestMemory {
    pub(super) unqueued: Arc<MemoryGauge>,
    /// In the order of [`RequestClass`].
    pools: [Mutex<Pool>; 6],
    /// The bytes in memory of responses that wait for their sockets.
    pub(super) responses: Arc<MemoryGauge>,
    waited_us: AtomicU64,
}

// The public API promises this trait. The pools only count bytes, and no request's content depends on them.
impl std::panic::RefUnwindSafe for RequestMemory {}

impl RequestMemory {
    /// `limit` in bytes; zero or less means no limit, as `queued.max.request.bytes` says it.
    pub fn new(limit: i64) -> Arc<RequestMemory> {
        let request_bytes = usize::try_from(limit).ok().filter(|it| *it > 0);
        RequestMemory::with_budgets(request_bytes.unwrap_or(usize::MAX), usize::MAX)
    }

    #[doc(hidden)]
    pub fn with_budgets(request_bytes: usize, response_bytes: usize) -> Arc<RequestMemory> {
        let sixteenth = request_bytes / 16;
        Arc::new(RequestMemory {
            unqueued: MemoryGauge::new(4 * sixteenth),
            pools: [1, 5, 3, 1, 1, 1].map(|share| Mutex::new(Pool::new(share * sixteenth))),
            responses: MemoryGauge::new(response_bytes),
            waited_us: AtomicU64::new(0),
        })
    }

    #[doc(hidden)]
    pub fn usage(&self) -> RequestMemoryUsage {
        let waited = Duration::from_micros(self.waited_us.load(Ordering::Relaxed));
        let mut usage = RequestMemoryUsage { used_bytes: self.unqueued.used(), waiting_requests: 0, waited };
        for pool in &self.pools {
            let pool = pool.lock();
            usage.used_bytes += pool.claimed_bytes();
            usage.waiting_requests += pool.waiting();
        }
        usage
    }
}

/// The memory of one request in a pool, until this is dropped.
pub(super) struct Claim {
    memory: Arc<RequestMemory>,
    class: RequestClass,
    id: ClaimId,
    /// A sender that delivers no more than this in a window has stalled.
    stall_bytes: usize,
    waiting_since: Option<Instant>,
    /// Ends the current window of progress, or the current interval of a wait.
    timer: Pin<Box<Sleep>>,
    /// The bytes that have arrived in the current window.
    received: usize,
    is_stalled: bool,
    /// See [`RequestPermit::track`].
    frame: Option<Bytes>,
}

impl Claim {
    /// Asks for the memory of a whole request. If the claim [is waiting](Claim::is_waiting), poll [`Claim::poll_granted`].
    pub(super) fn new(memory: &Arc<RequestMemory>, class: RequestClass, bytes: usize) -> Box<Claim> {
        let (id, is_granted) = memory.pools[class as usize].lock().open(bytes);
        Box::new(Claim {
            memory: Arc::clone(memory),
            class,
            id,
            stall_bytes: (bytes / WINDOWS_PER_CLAIM_MAX).clamp(STALL_BYTES.0, STALL_BYTES.1),
            waiting_since: (!is_granted).then(Instant::now),
            timer: Box::pin(sleep(if is_granted { STALL_WINDOW } else { BLOCKED_AFTER })),
            received: 0,
            is_stalled: false,
            frame: None,
        })
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.memory.pools[self.class as usize].lock()
    }

    fn restart_timer(&mut self, interval: Duration) {
        self.received = 0;
        self.timer.as_mut().reset(Instant::now() + interval);
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    pub(super) fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // A request that is blocked in a disk call cannot release its claim, so the requests that wait do it.
        while self.timer.as_mut().poll(cx).is_ready() {
            self.pool().write_off_blocked(Instant::now());
            self.restart_timer(BLOCKED_AFTER);
        }
        if !self.pool().poll_granted(self.id, cx.waker()) {
            return Poll::Pending;
        }
        let waited = self.waiting_since.take().map_or(Duration::ZERO, |since| since.elapsed());
        self.memory.waited_us.fetch_add(waited.as_micros() as u64, Ordering::Relaxed);
        self.restart_timer(STALL_WINDOW);
        Poll::Ready(())
    }

    pub(super) fn on_received(&mut self, bytes: usize) {
        self.received += bytes;
        if self.received > self.stall_bytes {
            self.resume();
            self.restart_timer(STALL_WINDOW);
        }
    }

    fn resume(&mut self) {
        if std::mem::take(&mut self.is_stalled) {
            self.pool().resume(self.id);
        }
    }

    /// Ready once the sender has stalled and other requests need its memory. Poll it only when there is nothing to read, so that a
    /// delay in this node does not count against the sender.
    pub(super) fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.timer.as_mut().poll(cx).is_ready() {
            self.is_stalled = true;
            self.restart_timer(STALL_WINDOW);
        }
        if self.is_stalled && self.pool().poll_evicted(self.id, cx.waker()) {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    pub(super) fn into_permit(mut self: Box<Self>) -> RequestPermit {
        assert!(!self.is_waiting(), "a request arrives only in memory that was granted");
        self.resume();
        RequestPermit::Claimed(self)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // The memory is freed before the next request gets it.
        self.frame = None;
        self.pool().close(self.id);
    }
}

/// The memory of a request that has arrived, until this is dropped.
pub(super) enum RequestPermit {
    Unqueued { _charge: Charge },
    Claimed(Box<Claim>),
}

impl RequestPermit {
    /// Runs a step of the request that may block in a disk call. If it does, its claim is written off, so that a hung log directory
    /// cannot use up a pool. The calls that can block at a time are few: one for each partition.
    pub(super) fn during_disk_call<T>(permit: Option<&RequestPermit>, step: impl FnOnce() -> T) -> T {
        let Some(RequestPermit::Claimed(claim)) = permit else { return step() };
        claim.pool().enter_call(claim.id, Instant::now());
        let result = step();
        claim.pool().leave_call(claim.id);
        result
    }

    /// Keeps a reference to the request, by which [`RequestPermit::is_unused`] sees when its handler has let go of it.
    pub(super) fn track(&mut self, frame: &Bytes) {
        if let RequestPermit::Claimed(claim) = self {
            claim.frame = Some(frame.clone());
        }
    }

    pub(super) fn is_unused(&self) -> bool {
        matches!(self, RequestPermit::Claimed(claim) if claim.frame.as_ref().is_some_and(Bytes::is_unique))
    }

    pub(super) fn is_claimed(&self) -> bool {
        matches!(self, RequestPermit::Claimed(_))
    }

    pub(super) fn is_of_node(&self) -> bool {
        matches!(self, RequestPermit::Claimed(claim) if claim.class == RequestClass::Node)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    const MIB: usize = 1 << 20;

    fn produce(memory: &Arc<RequestMemory>, bytes: usize) -> Box<Claim> {
        Claim::new(memory, RequestClass::of_produce(bytes), bytes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_request_on_a_slow_link_is_evicted_only_when_it_stops() {
        let memory = RequestMemory::with_budgets(32 * MIB, usize::MAX);
        let (mut sender, waiting) = (produce(&memory, 30 * MIB), produce(&memory, 30 * MIB));
        assert!(!sender.is_waiting() && waiting.is_waiting());
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..10 {
            sleep(STALL_WINDOW / 2).await;
            assert!(sender.poll_evicted(&mut cx).is_pending());
            sender.on_received(100_000);
        }
        sleep(STALL_WINDOW * 2).await;
        assert!(sender.poll_evicted(&mut cx).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn small_requests_do_not_wait_behind_larger_ones() {
        let memory = RequestMemory::with_budgets(32 * MIB, usize::MAX);
        let claim =
            |bytes| [produce(&memory, bytes), Claim::new(&memory, RequestClass::of_client(bytes), bytes)];
        let large: Vec<_> = (0..20).map(|_| claim(MIB)).collect();
        assert!(large[19].iter().all(|it| it.is_waiting()));
        assert!(claim(20_000).iter().all(|it| !it.is_waiting()));
    }
}
