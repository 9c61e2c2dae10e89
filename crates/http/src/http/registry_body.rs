//! Reads the body of a request to the schema registry. Memory is reserved as bytes arrive, never for an announced length.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::shared_bytes::{Owner, Reservation, SharedBytes};
use crate::schema_registry::rest::{BODY_BYTES_MAX, body_too_large};
use crate::schema_registry::state::RegistryError;

/// Each connection may hold a body of this size outside the budgets, so that slow clients cannot block ordinary requests.
pub(super) const SMALL_BODY_BYTES: usize = 16 << 10;
/// The time that a request waits for memory does not count.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A sender is stalled if it needs longer than this for [`PROGRESS_BYTES`]. It then loses its memory to any request that waits for it.
const STALL_TIME: Duration = Duration::from_millis(500);
const PROGRESS_BYTES: usize = 64 << 10;

/// The reservation covers the body, unless that is small.
pub(super) async fn read(
    body: &mut Body,
    budget: &Arc<SharedBytes>,
    owner: &Owner,
) -> Result<(Bytes, Option<Reservation>), RegistryError> {
    let announced = body.size_hint().exact().unwrap_or(BODY_BYTES_MAX as u64);
    let (mut bytes, mut reserved, mut reservation) = (Vec::new(), 0, None::<Reservation>);
    let (mut deadline, mut stalls_at) = (Instant::now() + BODY_TIMEOUT, Instant::now() + STALL_TIME);
    loop {
        let frame = tokio::select! {
            biased;
            frame = timeout_at(deadline, body.frame()) => frame.map_err(|_| {
                RegistryError::new(408, format!("The request body did not arrive within {} s", BODY_TIMEOUT.as_secs()))
            })?,
            () = blocks_others(reservation.as_ref(), stalls_at) => {
                return Err(RegistryError::new(408, "The request body has stalled, and other requests need its memory. Try again"));
            }
        };
        let Some(frame) = frame else { return Ok((bytes.into(), reservation)) };
        let frame = frame.map_err(|_| RegistryError::new(400, "The request body is incomplete"))?;
        let data = frame.into_data().unwrap_or_default();
        let length = bytes.len() + data.len();
        if announced.max(length as u64) > BODY_BYTES_MAX as u64 {
            return Err(body_too_large(BODY_BYTES_MAX));
        }
        if length / PROGRESS_BYTES > bytes.len() / PROGRESS_BYTES {
            stalls_at = Instant::now() + STALL_TIME;
        }
        // Doubling keeps the copies few, and reserves less than twice of what has arrived.
        let capacity = length.next_power_of_two().min(announced as usize).max(length);
        if capacity > SMALL_BODY_BYTES.max(reserved) {
            let began = Instant::now();
            reservation.get_or_insert_with(|| budget.reservation(owner)).grow(capacity - reserved).await;
            (reserved, deadline, stalls_at) =
                (capacity, deadline + began.elapsed(), stalls_at + began.elapsed());
        }
        bytes.reserve_exact(capacity - bytes.len());
        bytes.extend_from_slice(&data);
    }
}

async fn blocks_others(reservation: Option<&Reservation>, stalls_at: Instant) {
    let Some(reservation) = reservation else { return std::future::pending().await };
    sleep_until(stalls_at).await;
    reservation.is_wanted().await;
}

/// Reads the rest of a rejected body. Closing the connection instead would reset it before the client has read the error.
pub(super) async fn discard(mut body: Body) {
    let (deadline, mut bytes) = (Instant::now() + Duration::from_secs(2), 0);
    while bytes <= 4 * BODY_BYTES_MAX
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
    ) -> (i32, Duration) {
        let frames = stream::iter(0..kib / 8).then(|_| async {
            tokio::task::yield_now().await;
            Ok::<_, std::io::Error>(Bytes::from_static(FRAME))
        });
        let mut body =
            if ends { Body::from_stream(frames) } else { Body::from_stream(frames.chain(stream::pending())) };
        let began = Instant::now();
        let result = read(&mut body, budget, &owner.map(Arc::from)).await;
        (result.map_or_else(|error| error.code, |_| 200), began.elapsed())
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
