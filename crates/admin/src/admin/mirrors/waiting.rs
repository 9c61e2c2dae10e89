//! Polls a mirror until a deadline, and reports what the command waits for.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{MirrorView, SwitchRequest, describe_one};
use crate::admin::items::has_code;
use crate::admin::{AdminClient, AdminError};
use crate::types::ErrorCode;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);
const FIRST_REPORT_DELAY: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// A verification gets at least this long, so that a command without time to wait can still succeed.
pub(super) const CHECK_TIME_MIN: Duration = Duration::from_secs(2);
const SUMMARY_ITEMS_MAX: usize = 5;

/// The first few of `items`, on one line.
pub(super) fn summary(items: &[String]) -> String {
    match items.split_at(items.len().min(SUMMARY_ITEMS_MAX)) {
        (shown, []) => shown.join("; "),
        (shown, rest) => format!("{}; and {} more", shown.join("; "), rest.len()),
    }
}

pub(super) struct Waiter<'a> {
    client: &'a AdminClient,
    request: &'a SwitchRequest,
    started: Instant,
    timeout: Duration,
    report_at: Instant,
}

impl<'a> Waiter<'a> {
    pub(super) fn new(client: &'a AdminClient, request: &'a SwitchRequest, timeout: Duration) -> Self {
        let started = Instant::now();
        Waiter { client, request, started, timeout, report_at: started + FIRST_REPORT_DELAY }
    }

    pub(super) fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.started.elapsed())
    }

    /// Sleeps until the next poll. False if the time is up.
    pub(super) async fn pause(&mut self, reasons: &[String]) -> bool {
        if self.remaining().is_zero() {
            return false;
        }
        if Instant::now() >= self.report_at {
            (self.request.on_progress)(&format!("Waiting: {}", summary(reasons)));
            self.report_at = Instant::now() + REPORT_INTERVAL;
        }
        sleep((self.started.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        true
    }

    /// Returns `error` unless another attempt may succeed in time.
    pub(super) async fn retry(&mut self, error: AdminError) -> Result<(), AdminError> {
        if error.is_retriable() && self.pause(&[error.to_string()]).await { Ok(()) } else { Err(error) }
    }

    pub(super) async fn view(&mut self) -> Result<MirrorView, AdminError> {
        loop {
            let result =
                describe_one(self.client, &self.request.mirror, self.request.topics.as_deref()).await;
            // The brokers learn of a new mirror after the controller has responded.
            if has_code(&result, ErrorCode::ResourceNotFound)
                && self.pause(&["no broker knows the mirror".to_owned()]).await
            {
                continue;
            }
            match result {
                Ok(view) => return Ok(view),
                Err(error) => self.retry(error).await?,
            }
        }
    }

    /// Polls until `pending` returns no reason or the time is up, and returns the last view.
    pub(super) async fn until(
        &mut self,
        pending: &(dyn Fn(&MirrorView) -> Vec<String> + Sync),
    ) -> Result<MirrorView, AdminError> {
        loop {
            let view = self.view().await?;
            let reasons = pending(&view);
            if reasons.is_empty() || !self.pause(&reasons).await {
                return Ok(view);
            }
        }
    }
}
