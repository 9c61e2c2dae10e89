//! Reads the partitions of a planned fetch, and waits until they have enough records.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

use super::fetch_reply::{Reply, respond};
use super::fetch_targets;
use crate::api::{Answer, RequestContext, Response, Wait};
use crate::replica::{FetchClient, FetchPlan, FetchReads};
use crate::types::Ms;

/// How long a fetch waits, and for how many bytes.
pub(super) struct FetchWait {
    max_wait_ms: i32,
    min_bytes: i64,
    /// It is a follower's, and names no partition.
    pub(super) is_idle: bool,
    woken: Pin<Box<OwnedNotified>>,
}

impl FetchWait {
    /// Arms the connection's waiter. Call it before the fetch is planned, so that no change in between is missed.
    pub(super) fn arm(cx: &RequestContext, max_wait_ms: i32, min_bytes: i64) -> FetchWait {
        let mut wait = FetchWait {
            max_wait_ms,
            min_bytes,
            is_idle: false,
            woken: Box::pin(cx.connection.fetch_waiter.woken()),
        };
        if wait.may_wait() {
            wait.woken.as_mut().enable();
            cx.connection.fetch_waiter.arm(min_bytes);
        }
        wait
    }

    fn may_wait(&self) -> bool {
        self.max_wait_ms > 0 && self.min_bytes > 0
    }
}

pub(super) fn serve(mut cx: RequestContext, wait: FetchWait, reply: Reply, mut pass: FetchPlan) -> Answer {
    let now_or_never = !wait.may_wait() || (pass.targets.is_empty() && pass.session.is_none());
    let FetchWait { max_wait_ms, min_bytes, is_idle, mut woken } = wait;
    let is_done =
        move |reads: &FetchReads| (now_or_never && !reads.has_only_remote()) || reads.satisfy(min_bytes);
    let reads = pass.read_all(client(&cx, !now_or_never), true);
    let is_deferred = reads.is_cold || reads.has_only_remote() || reads.remote_deadline().is_some();
    if !is_deferred {
        if is_done(&reads) {
            return Answer::Ready(respond(&cx, &reply, &pass, reads));
        }
        cx.connection.fetch_waiter.found(reads.bytes);
    }
    // The box keeps the reads out of the future of every waiting fetch.
    let deferred = is_deferred.then(|| Box::new(reads));
    let is_follower = pass.follower.is_some();
    let wait = match is_idle {
        true => aligned_wait(cx.broker.clock.now(), max_wait_ms),
        false => Duration::from_millis(max_wait_ms.max(0) as u64),
    };
    let mut deadline = Instant::now() + wait;
    // It is a part of the request, whose memory would be kept for as long as the client likes to wait.
    cx.client_id = StrBytes::from_static_str(cx.copier_id().unwrap_or_default());
    let mut parked = Parked::new(cx, pass);
    let answer = Box::pin(async move {
        let waiter = Arc::clone(&parked.cx.connection.fetch_waiter);
        if let Some(mut reads) = deferred {
            if reads.is_cold {
                Box::pin(parked.pass.read_cold(client(&parked.cx, !now_or_never), &mut reads)).await;
            }
            if is_done(&reads) {
                return Some(Box::pin(parked.finish(&reply, *reads)).await);
            }
            waiter.found(reads.bytes);
            if reads.has_only_remote() {
                // `remote.fetch.max.wait.ms` replaces the client's wait, even one of zero.
                let tiering = parked.cx.broker.replicas.tiering();
                deadline = tiering.map_or(deadline, |it| Instant::now() + it.settings().fetch_wait);
                if now_or_never {
                    // The first pass has not registered the waiter, so a second one follows at once.
                    woken.as_mut().enable();
                    waiter.arm(0);
                    waiter.found(1);
                }
            }
        }
        loop {
            let woken_in_time = {
                let wait = pin!(waiter.wait(woken.as_mut(), deadline));
                match reply.stream.is_some_and(|limits| !limits.is_last) {
                    true => parked.cx.connection.fetch_stream.unless_superseded(wait).await,
                    false => Some(wait.await),
                }
            };
            let Some(woken_in_time) = woken_in_time else {
                return Some(parked.supersede());
            };
            if woken_in_time && is_follower {
                let_others_append().await;
            }
            let in_time = woken_in_time && !waiter.is_over();
            if in_time {
                woken.set(waiter.woken());
                woken.as_mut().enable();
                waiter.arm(min_bytes);
            }
            let in_time = fetch_targets::refresh(&parked.cx, &mut parked.pass, !in_time) && in_time;
            let mut reads = parked.pass.read_all(client(&parked.cx, in_time), false);
            if reads.is_cold {
                reads = Box::pin(parked.read_cold(reads, in_time)).await;
            }
            if !in_time || is_done(&reads) {
                if reads.remote_deadline().is_some() {
                    return Some(Box::pin(parked.finish(&reply, reads)).await);
                }
                parked.is_over = true;
                return Some(respond(&parked.cx, &reply, &parked.pass, reads));
            }
            waiter.found(reads.bytes);
        }
    });
    Answer::Later { answer, wait: Wait::Parked }
}

fn client(cx: &RequestContext, waits: bool) -> FetchClient<'_> {
    FetchClient { waiter: &cx.connection.fetch_waiter, listener: &cx.connection.listener.name, waits }
}

/// The time until the wall clock reaches the next multiple of `wait_ms`. The idle fetches that a broker serves, and those that it sends,
/// then end together and share their wake-ups.
fn aligned_wait(now: Ms, wait_ms: i32) -> Duration {
    let period = Ms::from(wait_ms.max(1));
    Duration::from_millis((period - now.rem_euclid(period)).unsigned_abs())
}

/// Lets pending produces append before a follower gets its response, which costs both brokers as much with one batch as with many.
/// The first yield runs the ready tasks and polls the sockets. The second runs the requests that have arrived.
async fn let_others_append() {
    for _ in 0..2 {
        tokio::task::yield_now().await;
    }
}

/// A waiting fetch. If it is dropped early, it unregisters from its partitions: an idle partition would otherwise keep the waiters of
/// all clients that have disconnected.
struct Parked {
    cx: RequestContext,
    pass: FetchPlan,
    is_over: bool,
}

impl Parked {
    fn new(cx: RequestContext, pass: FetchPlan) -> Parked {
        if let Some((node, _)) = pass.follower {
            cx.broker.replicas.follower_waits().add(node, &cx.connection.fetch_waiter);
        }
        Parked { cx, pass, is_over: false }
    }

    /// Takes `reads` by value, so that they are stored in this future and not in that of every waiting fetch.
    async fn read_cold(&mut self, mut reads: FetchReads, waits: bool) -> FetchReads {
        self.pass.read_cold(client(&self.cx, waits), &mut reads).await;
        reads
    }

    /// Ends the wait without a response. The partitions keep the waiter, because the stream's next request needs it again.
    fn supersede(&mut self) -> Response {
        self.is_over = true;
        Response::nothing()
    }

    /// The response, with the remote reads that are about to finish.
    async fn finish(&mut self, reply: &Reply, mut reads: FetchReads) -> Response {
        self.pass.read_remote(client(&self.cx, false), &mut reads).await;
        self.is_over = true;
        respond(&self.cx, reply, &self.pass, reads)
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        if self.pass.follower.is_some() {
            self.cx.broker.replicas.follower_waits().remove(&self.cx.connection.fetch_waiter);
        }
        if self.is_over {
            return;
        }
        for partition in self.pass.targets.iter().filter_map(|target| target.found.as_ref().ok()) {
            partition.forget_waiter(&self.cx.connection.fetch_waiter);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_waits_end_together_and_never_exceed_the_requested_one() {
        let ends = [1000, 1001, 1499, 1500].map(|now| now + aligned_wait(now, 500).as_millis() as Ms);
        assert_eq!(ends, [1500, 1500, 1500, 2000]);
    }
}
