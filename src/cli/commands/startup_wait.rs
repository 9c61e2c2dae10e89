//! Waits for a broker that is still starting, as Kafka's tools do. Init containers rely on it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Context;
use crate::admin::{AdminClient, AdminError, ClientSettings};

/// The Java admin client's `default.api.timeout.ms`.
const DEFAULT_WAIT_MS: u64 = 60_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn connect(cx: &Context<'_>, settings: &ClientSettings) -> Result<AdminClient, AdminError> {
    let wait_ms = settings
        .get("default.api.timeout.ms")
        .and_then(|ms| ms.parse::<u32>().ok())
        .map_or(DEFAULT_WAIT_MS, u64::from);
    let (deadline, mut has_warned) = (Instant::now() + Duration::from_millis(wait_ms), false);
    loop {
        match AdminClient::connect(cx.env, settings).await {
            Err(AdminError::Unreachable(why)) if Instant::now() + RETRY_INTERVAL < deadline => {
                if !std::mem::replace(&mut has_warned, true) {
                    cx.out.note(&format!("{why}. Retrying for up to {wait_ms} ms"));
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}
