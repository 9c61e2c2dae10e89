//! Lets a command clean up before a signal ends it.

use tokio::signal::unix::{SignalKind, signal};

use crate::admin::AdminError;

/// Installs handlers for SIGINT, SIGTERM and SIGHUP at once. The future completes when one of them arrives.
pub(super) fn interrupted() -> Result<impl Future<Output = ()>, AdminError> {
    let listen =
        |kind| signal(kind).map_err(|error| AdminError::Other(format!("Cannot handle signals: {error}")));
    let (mut interrupt, mut terminate, mut hangup) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?, listen(SignalKind::hangup())?);
    Ok(async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}
