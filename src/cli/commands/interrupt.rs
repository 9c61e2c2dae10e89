//! Lets a command clean up before a signal ends it.

use tokio::signal::unix::{SignalKind, signal};

use crate::admin::AdminError;

/// Installs handlers for SIGINT, SIGTERM and SIGHUP at once. The future completes when one of them arrives.
/// A command that was started with `nohup` keeps ignoring SIGHUP.
pub(super) fn interrupted() -> Result<impl Future<Output = ()>, AdminError> {
    let listen =
        |kind| signal(kind).map_err(|error| AdminError::Other(format!("Cannot handle signals: {error}")));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let hangup = (!is_ignored(SignalKind::hangup())).then(|| listen(SignalKind::hangup())).transpose()?;
    Ok(async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Some(()) = async move { hangup?.recv().await } => {}
        }
    })
}

fn is_ignored(kind: SignalKind) -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the current one.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(kind.as_raw_value(), std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
