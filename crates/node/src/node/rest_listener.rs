//! Opens the REST API's listener before recovery, so that a port in use fails the start early and clients get a retriable error.

use std::sync::Arc;
use std::time::Duration;

use super::NodeError;
use super::monitoring::{self, Monitoring};
use crate::config::Setup;
use crate::config::rest::RestSettings;
use crate::env::{Env, Signal};
use crate::http::{Backend, Drain, HttpListener, TrustedProxies, rest_service};
use crate::monitoring::RestStats;

/// How long a broker that stops waits for the HTTP requests in progress.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct RestListener {
    settings: RestSettings,
    listener: HttpListener,
    proxies: TrustedProxies,
}

pub(super) struct RestApi {
    /// For the log.
    pub(super) address: String,
    /// Until it is given, requests get 503.
    pub(super) has_started: Signal,
    drain: Drain,
}

impl RestListener {
    /// Returns `None` if the node does not serve the REST API.
    pub(super) async fn bind(env: &Env, setup: &Setup) -> Result<Option<RestListener>, NodeError> {
        let Some(settings) = monitoring::rest_settings(setup)? else { return Ok(None) };
        let (listener, proxies) = monitoring::bind(env, setup, &settings.endpoint).await?;
        Ok(Some(RestListener { settings, listener, proxies }))
    }

    /// Serves requests until the node stops or the broker loses its registration.
    pub(super) fn start(self, env: &Env, backend: Backend, monitoring: &Monitoring) -> RestApi {
        let RestListener { settings, listener, proxies } = self;
        let address = settings.endpoint.url(&backend.broker.config, listener.address)
            + &monitoring::fallback_note(&settings.endpoint, &listener);
        let stats = monitoring
            .monitor
            .as_ref()
            .map_or_else(Arc::<RestStats>::default, |it| Arc::clone(it.rest.get_or_init(Arc::default)));
        let (api, unregistered) = (
            RestApi { address, has_started: Signal::default(), drain: Drain::default() },
            backend.services.unregistered.clone(),
        );
        let service = rest_service(
            env,
            backend,
            &monitoring.authenticator,
            settings,
            stats,
            (api.has_started.clone(), api.drain.clone()),
        );
        listener.start_until(env, service, proxies, &unregistered);
        api
    }
}

impl RestApi {
    /// Call it while the broker still serves Kafka requests, which the HTTP requests in progress need.
    pub(super) async fn stop(&self) {
        self.drain.run(DRAIN_TIME_MAX).await;
    }
}
