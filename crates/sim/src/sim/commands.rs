//! What a simulated operator needs to run the commands of the admin client.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::clock::SimClock;
use super::disk::SimDisk;
use super::model::Model;
use super::net::SimNet;
use crate::env::{Env, Seeds, Tasks};
use crate::types::Rng;

/// Covers a step's faults, a request that they leave without a response, and the recovery.
const STEP_TIMEOUT: Duration = Duration::from_secs(90);
const BACKOFF: Duration = Duration::from_millis(200);

/// The operator's machine.
pub(super) fn operator_env(net: &SimNet, rng: &mut Rng) -> Env {
    Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net.clone()),
        seeds: Seeds::from_seed(rng.next_u64()),
        tasks: Tasks::simulated(),
    }
}

/// Repeats `attempt` until it succeeds. Running out of time is a violation.
pub(super) async fn retry<T>(
    model: &Model,
    what: &str,
    attempt: impl AsyncFn() -> Result<T, Box<dyn Error>>,
) -> Result<T, String> {
    model.note(format!("step: {what}"));
    let (deadline, mut last) = (Instant::now() + STEP_TIMEOUT, String::new());
    while Instant::now() < deadline {
        match timeout_at(deadline, Box::pin(attempt())).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) if error.to_string() != last => {
                last = error.to_string();
                model.note(format!("retry: {what}: {last}"));
            }
            _ => {}
        }
        sleep(BACKOFF).await;
    }
    Err(format!("no progress: {what}: {last}"))
}
