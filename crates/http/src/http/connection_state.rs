//! What a listener and its service know about a connection, and how both end their work when the node stops.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::env::Signal;
use crate::security::sasl::Login;

#[derive(Default)]
pub(super) struct ConnectionState {
    /// Each request and each stream holds a clone.
    uses: Arc<()>,
    pub(super) last_login: Mutex<Option<RecentLogin>>,
    /// Set by the service. It returns true while no other client needs what a response that is not read holds.
    pub(super) may_stall: Mutex<Option<Box<dyn Fn() -> bool + Send>>>,
}

/// A proxy sends the requests of many clients on one connection, so this names everything that the login was checked with.
pub(super) struct RecentLogin {
    pub(super) authorization: HeaderValue,
    pub(super) address: IpAddr,
    pub(super) login: Login,
    pub(super) checked_at: Instant,
}

/// While it exists, the listener closes other connections first to make room for a new one.
pub(super) struct InUse {
    _use: Arc<()>,
}

impl ConnectionState {
    pub(super) fn begin_use(&self) -> InUse {
        InUse { _use: Arc::clone(&self.uses) }
    }

    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.uses) == 1
    }
}

/// The graceful shutdown of a service. Clones share it.
#[derive(Clone, Default)]
pub struct Drain {
    pub(super) begun: Signal,
    /// Each connection or task that the shutdown waits for has a receiver.
    work: watch::Sender<()>,
}

impl Drain {
    /// The shutdown waits until the result is dropped.
    pub(super) fn track(&self) -> impl Send + use<> {
        self.work.subscribe()
    }

    /// Closes the listener, ends long polls and streams, and waits up to `limit` for the responses in progress.
    pub async fn run(&self, limit: Duration) {
        self.begun.give();
        _ = timeout(limit, self.work.closed()).await;
    }
}
