//! Reads the body of a request to the schema registry or the REST API. Memory is reserved as bytes arrive, never for an announced length.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::shared_bytes::{Owner, Reservation, SharedBytes};

/// Each connection may hold a body of this size outside the budgets, so that slow clients cannot block ordinary requests.
pub(super) const SMALL_BODY_BYTES: usize = 16 << 10;
/// The time that a request waits for memory does not count.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A sender is stalled if it needs longer than this for [`PROGRESS_BYTES`]. It then loses its memory to any request that waits for it.
const STALL_TIME: Duration = Duration::from_millis(500);
const PROGRESS_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
pub(super) struct BodyLimits {
    pub(super) bytes_max: usize,
    /// Grants [`BODY_TIMEOUT`] again after every [`PROGRESS_BYTES`].
    pub(super) allows_slow_senders: bool,
    pub(super) memory_wait: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyError {
    TooLarge,
    TimedOut,
    Stalled,
    Incomplete,
    NoMemory,
}

impl BodyError {
    pub(super) fn status(self) -> u16 {
        match self {
            BodyError::TooLarge => 413,
            BodyError::TimedOut | BodyError::Stalled => 408,
            BodyError::Incomplete => 400,
            BodyError::NoMemory => 503,
        }
    }
}

impl std::fmt::Display for BodyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BodyError::TooLarge => f.write_str("The request body is too large"),
            BodyError::TimedOut => {
                write!(f, "The request body did not arrive within {} s", BODY_TIMEOUT.as_secs())
            }
            BodyError::Stalled => {
                f.write_str("The request body has stalled, and other requests need its memory. Try again")
            }
            BodyError::Incomplete => f.write_str("The request body is incomplete"),
            BodyError::NoMemory => {
                f.write_str("Other requests have used up the memory for request bodies. Try again")
            }
        }
    }
}

/// The reservation covers the body, unless that is small.
pub(super) async fn read(
    body: &mut Body,
    budget: &Arc<SharedBytes>,
    owner: &Owner,
    limits: BodyLimits,
) -> Result<(Bytes, Option<Reservation>), BodyError> {
    read_until(body, budget, owner, limits, None, &mut |_| false).await
}

/// Reads `first` and then the body, until it ends or `is_enough` returns true for the bytes so far.
pub(super) async fn read_until(
    body: &mut Body,
    budget: &Arc<SharedBytes>,
    owner: &Owner,
    limits: BodyLimits,
    mut first: Option<Bytes>,
    is_enough: &mut (dyn FnMut(&[u8]) -> bool + Send),
) -> Result<(Bytes, Option<Reservation>), BodyError> {
    let announced = body.size_hint().exact().unwrap_or(limits.bytes_max as u64);
    if announced > limits.bytes_max as u64 {
        return Err(BodyError::TooLarge);
    }
    let (mut bytes, mut reserved, mut reservation) = (Vec::new(), 0, None::<Reservation>);
    let began = Instant::now();
    let (mut deadline, mut stalls_at) = (began + BODY_TIMEOUT, began + STALL_TIME);
    loop {
        let data = match first.take() {
            Some(data) => data,
            None => {
                let frame = tokio::select! {
                    biased;
                    frame = timeout_at(deadline, body.frame()) => frame.map_err(|_| BodyError::TimedOut)?,
                    () = blocks_others(reservation.as_ref(), stalls_at) => return Err(BodyError::Stalled),
                };
                let Some(frame) = frame else { break };
                frame.map_err(|_| BodyError::Incomplete)?.into_data().unwrap_or_default()
            }
        };
        let length = bytes.len() + data.len();
        if length > limits.bytes_max {
            return Err(BodyError::TooLarge);
        }
        if length / PROGRESS_BYTES > bytes.len() / PROGRESS_BYTES {
            stalls_at = Instant::now() + STALL_TIME;
            deadline = if limits.allows_slow_senders { Instant::now() + BODY_TIMEOUT } else { deadline };
        }
        // Doubling keeps the copies few, and reserves less than twice of what has arrived.
        let capacity = length.next_power_of_two().min(announced as usize).max(length);
        if capacity > SMALL_BODY_BYTES.max(reserved) {
            let began = Instant::now();
            let growth =
                reservation.get_or_insert_with(|| budget.reservation(owner)).grow(capacity - reserved);
            timeout(limits.memory_wait, growth).await.map_err(|_| BodyError::NoMemory)?;
            (reserved, deadline, stalls_at) =
                (capacity, deadline + began.elapsed(), stalls_at + began.elapsed());
        }
        bytes.reserve_exact(capacity - bytes.len());
        bytes.extend_from_slice(&data);
        if body.is_end_stream() || is_enough(&bytes) {
            break;
        }
    }
    Ok((bytes.into(), reservation))
}

async fn blocks_others(reservation: Option<&Reservation>, stalls_at: Instant) {
    let Some(reservation) = reservation else { return std::future::pending().await };
    sleep_until(stalls_at).await;
    reservation.is_wanted().await;
}

/// Reads the rest of a rejected body. Closing the connection instead would reset it before the client has read the error.
pub(super) async fn discard(mut body: Body, bytes_max: usize) {
    let (deadline, mut bytes) = (Instant::now() + Duration::from_secs(2), 0);
    while bytes <= 4 * bytes_max
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use futures_util::{StreamExt as _, stream};
    use tokio::time::sleep;

    use super::*;

    const FRAME: &[u8] = &[b' '; 8 << 10];

    /// Sends `kib` KiB and then ends or stalls. Returns the error code, or 200, and the time that the request took.
    async fn upload(
        budget: &Arc<SharedBytes>,
        owner: Option<&str>,
        kib: usize,
        ends: bool,
    ) -> (u16, Duration) {
        let frames = stream::iter(0..kib / 8).then(|_| async {
            tokio::task::yield_now().await;
            Ok::<_, std::io::Error>(Bytes::from_static(FRAME))
        });
        let mut body =
            if ends { Body::from_stream(frames) } else { Body::from_stream(frames.chain(stream::pending())) };
        let began = Instant::now();
        let limits =
            BodyLimits { bytes_max: 4 << 20, allows_slow_senders: false, memory_wait: 2 * BODY_TIMEOUT };
        let result = read(&mut body, budget, &owner.map(Arc::from), limits).await;
        (result.map_or_else(BodyError::status, |_| 200), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_senders_do_not_hold_up_a_request() {
        // Another user does not wait at all. Without logins, the request waits until the senders count as stalled.
        for (stalled, other, wait_max) in [(Some("a"), Some("b"), Duration::ZERO), (None, None, STALL_TIME)] {
            let budget = SharedBytes::new(1 << 20, 256 << 10);
            let later = async {
                sleep(Duration::from_millis(10)).await;
                upload(&budget, other, 64, true).await
            };
            let (stalled, (status, wait)) =
                tokio::join!(join_all((0..4).map(|_| upload(&budget, stalled, 256, false))), later);
            assert!(status == 200 && wait <= wait_max, "{status} after {wait:?}");
            assert!(stalled.iter().all(|(status, _)| *status == 408));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_that_exceed_the_budget_together_all_finish() {
        let budget = SharedBytes::new(256 << 10, 128 << 10);
        let results = join_all(
            [Some("a"), Some("b"), None].repeat(4).into_iter().map(|it| upload(&budget, it, 512, true)),
        )
        .await;
        assert_eq!(results, [(200, Duration::ZERO); 12]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_sender_keeps_memory_that_no_request_waits_for() {
        let (status, wait) = upload(&SharedBytes::new(1 << 20, 1 << 20), Some("a"), 64, false).await;
        assert!(status == 408 && wait >= BODY_TIMEOUT);
    }
}
